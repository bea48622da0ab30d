//! The operations on keys in the order of their revisions, with the keys of the model, for pages.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use super::keyspace::Keyspace;
use super::recording::{Call, Recording};
use super::request::{Keys, Op, Request};
use super::{Judge, writes};
use crate::check::Verdict;
use crate::check::linear::linearization::{LONGEST_STATE, Linearization, ObjectOrder, Placed};
use crate::history::Value;

impl Recording {
    /// Each operation on keys that has succeeded, with its keys in the model before and after it.
    /// The order ends at the last revision that the replay reaches. Operations are numbered as in
    /// [`Recording::history`].
    pub fn order(&self) -> Linearization {
        let mut judge = Judge::of(self);
        let verdict = writes::replay(&mut judge).map_or(Verdict::Fail, |()| Verdict::Pass);
        let known = self.conditions.revision..=judge.keys.last();
        let mut steps = Vec::from_iter((1..).zip(&self.calls).filter_map(Step::of));
        steps.retain(|step| known.contains(&step.after));
        // The write of a revision comes before the reads of that revision.
        steps.sort_by_key(|step| (step.after, step.before));

        let mut states = IndexSet::with_hasher(FxBuildHasher);
        let mut state = |keys: &Keys, revision: i64| {
            let text = describe(&judge.keys, keys, revision);
            states.insert_full(text).0
        };
        let order = Vec::from_iter(steps.iter().map(|step| Placed {
            operation: step.operation,
            before: state(&step.keys, step.before),
            state: state(&step.keys, step.after),
        }));
        let all = ObjectOrder {
            object: Value::Nil,
            verdict,
            order,
            unplaced: Vec::new(),
        };
        Linearization {
            objects: vec![all],
            states: Vec::from_iter(states),
        }
    }
}

/// An operation with the keys that it is about, and the revisions before and after it.
struct Step {
    operation: usize,
    keys: Keys,
    before: i64,
    after: i64,
}

impl Step {
    fn of((operation, call): (usize, &Call)) -> Option<Self> {
        let (header, response) = call.result.as_ref().ok()?;
        let keys = match &call.request {
            Request::Kv(Op::Get(range)) | Request::Stream(range) => range.keys.clone(),
            Request::Kv(Op::Put(put)) => Keys::one(&put.key),
            Request::Kv(Op::Delete(delete)) => delete.keys.clone(),
            Request::Kv(Op::Txn(_)) => Keys::all(),
            _ => return None,
        };
        Some(Self {
            operation,
            keys,
            before: header
                .revision
                .saturating_sub(writes::has_written(response).into()),
            after: header.revision,
        })
    }
}

fn describe(model: &Keyspace, keys: &Keys, revision: i64) -> String {
    let pairs = model.at(keys, revision);
    let pairs = Vec::from_iter(pairs.map(|kv| format!("{} = {}", kv.key, kv.value)));
    let text = match pairs.is_empty() {
        true => format!("no key at revision {revision}"),
        false => format!("{} at revision {revision}", pairs.join(", ")),
    };
    text.chars().take(LONGEST_STATE).collect()
}
