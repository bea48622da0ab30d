//! The replay: each revision gets its cause, and the model performs it.
//!
//! An acknowledged write names its revision. Any other revision is known from an observer, which is
//! a watcher of all keys. It has to be the effect of a call whose outcome is open, or the end of a
//! lease. One call causes one revision at most.

use std::collections::{BTreeMap, BTreeSet};

use super::keyspace::deletion;
use super::recording::{Call, Time};
use super::request::{Keys, Op, Put, Request, Target};
use super::response::{Event, Message, Response};
use super::words::{same, seconds, show};
use super::{Judge, Wrong};

/// An operation that a call may have performed, at a revision that no response names.
struct Open<'a> {
    call: &'a Call,
    op: Op,
}

/// Whether a response shows that its operation has changed a key.
pub(super) fn has_written(response: &Response) -> bool {
    match response {
        Response::Put(_) => true,
        Response::Delete(found) => found.count > 0,
        Response::Txn(_, responses) => responses.iter().any(|(_, inner)| has_written(inner)),
        _ => false,
    }
}

/// Fills the judge's keyspace up to the first revision that nobody has seen.
pub(super) fn replay(judge: &mut Judge<'_>) -> Result<(), Wrong> {
    let calls = judge.calls;
    let (acknowledged, observed) = (acknowledged(calls)?, observed(calls));
    let open: Vec<Open<'_>> = calls.iter().flat_map(open).collect();
    let mut causes = Causes::default();
    loop {
        let revision = judge.keys.last() + 1;
        let events = if let Some((place, op, got)) = acknowledged.get(&revision) {
            let (expected, effect) = judge.keys.perform(op, revision - 1, &[]);
            let what = format!("the response at revision {revision}");
            same(&what, &expected, *got).map_err(|text| Wrong::of(calls, *place, text))?;
            judge.began.insert(revision, calls[*place].began);
            effect.events
        } else if let Some((place, at, events)) = observed.get(&revision) {
            let explained = explain(judge, &open, &mut causes, events);
            explained.map_err(|text| Wrong {
                call: *place,
                at: *at,
                text,
            })?
        } else if judge
            .conditions
            .skipped
            .iter()
            .any(|it| (it.0..=it.1).contains(&revision))
        {
            Vec::new()
        } else {
            return Ok(());
        };
        judge.keys.push(events);
    }
}

type Acknowledged<'a> = BTreeMap<i64, (usize, &'a Op, &'a Response)>;

/// The acknowledged writes by their revisions.
fn acknowledged(calls: &[Call]) -> Result<Acknowledged<'_>, Wrong> {
    let mut writes = BTreeMap::new();
    for (place, call) in calls.iter().enumerate() {
        if let (Request::Kv(op), Ok((header, response))) = (&call.request, &call.result)
            && has_written(response)
            && let Some((other, ..)) = writes.insert(header.revision, (place, op, response))
        {
            let text = format!(
                "it has made revision {}, which the {} has made too, so one write is lost",
                header.revision, calls[other]
            );
            return Err(Wrong::of(calls, place, text));
        }
    }
    Ok(writes)
}

/// The events of each revision as an observer has got them, with the observer's call and the time.
fn observed(calls: &[Call]) -> BTreeMap<i64, (usize, Time, Vec<&Event>)> {
    let mut revisions = BTreeMap::new();
    for (place, call) in calls.iter().enumerate() {
        let mut observers: BTreeMap<i64, Vec<&Event>> = BTreeMap::new();
        for (at, message) in call.messages() {
            match message {
                Message::Create(new)
                    if new.keys == Keys::all() && !new.no_puts && !new.no_deletes =>
                {
                    observers.insert(new.id, Vec::new());
                }
                Message::Notice(notice) => {
                    let Some(events) = observers.get_mut(&notice.id) else {
                        continue;
                    };
                    events.extend(&notice.events);
                    if !notice.fragment {
                        let events = std::mem::take(events);
                        for change in
                            events.chunk_by(|one, next| one.kv.modified == next.kv.modified)
                        {
                            let seen = || (place, *at, change.to_vec());
                            revisions.entry(change[0].kv.modified).or_insert_with(seen);
                        }
                    }
                }
                _ => {}
            }
        }
    }
    revisions
}

fn open(call: &Call) -> Vec<Open<'_>> {
    let ops = match &call.request {
        Request::Kv(op) if call.is_unknown() && op.may_write() => vec![op.clone()],
        // A node gives the place up when the call fails.
        Request::Lock(place) | Request::Campaign(place) => {
            let take = Op::Put(Put::of(place.key(), &place.value, place.lease));
            let give_up = call
                .result
                .is_err()
                .then(|| Op::delete(Keys::one(place.key())));
            [take].into_iter().chain(give_up).collect()
        }
        _ if !call.may_act() => Vec::new(),
        Request::Unlock(place) => vec![Op::delete(Keys::one(place.key()))],
        Request::Proclaim(place) | Request::Resign(place) => {
            let then = match call.request {
                Request::Resign(_) => Op::delete(Keys::one(place.key())),
                _ => Op::Put(Put::of(place.key(), &place.value, place.lease)),
            };
            vec![Op::provided(
                &place.key(),
                Target::Created(place.created),
                then,
                None,
            )]
        }
        _ => Vec::new(),
    };
    ops.into_iter().map(|op| Open { call, op }).collect()
}

/// Whether a call fits a replayed revision that no response names.
pub(super) fn may_have_made(judge: &Judge<'_>, call: &Call, revision: i64) -> bool {
    let gives_it = |open: &Open<'_>| {
        let (_, effect) = judge.keys.perform(&open.op, revision - 1, &[]);
        effect
            .events
            .iter()
            .eq(judge.keys.events(revision, revision))
    };
    judge.conditions.revision < revision
        && revision <= judge.keys.last()
        && judge.bounds.told.before(call.began) < revision
        && open(call).iter().any(gives_it)
}

/// Finds a cause for the observed events of the next revision, and returns the model's events.
fn explain(
    judge: &mut Judge<'_>,
    open: &[Open<'_>],
    causes: &mut Causes,
    seen: &[&Event],
) -> Result<Vec<Event>, String> {
    let before = judge.keys.last();
    let told = judge.bounds.told.reached(before + 1).unwrap_or(Time::MAX);
    let are_seen = |events: &[Event]| {
        let seen = seen.iter().map(|event| (event.deleted, &event.kv));
        events
            .iter()
            .map(|event| (event.deleted, &event.kv))
            .eq(seen)
    };
    let (mut fitting, mut events) = (Vec::new(), Vec::new());
    for (place, Open { call, op }) in open.iter().enumerate() {
        let is_in_time = call.began < told
            && judge.bounds.told.before(call.began) <= before
            && call.header().is_none_or(|header| header.revision > before);
        if is_in_time {
            let (_, effect) = judge.keys.perform(op, before, &[]);
            if effect.refusals.is_empty() && are_seen(&effect.events) {
                fitting.push(place);
                events = effect.events;
            }
        }
    }
    let first = Keys::one(&seen[0].kv.key);
    let lease = judge
        .keys
        .at(&first, before)
        .next()
        .map_or(0, |kv| kv.lease);
    let all = Keys::all();
    let attached = judge
        .keys
        .at(&all, before)
        .filter(|kv| lease != 0 && kv.lease == lease);
    let ending: Vec<Event> = attached.map(|kv| deletion(kv, before + 1)).collect();
    let ends_lease = are_seen(&ending).then(|| judge.leases.may_be_gone(lease, told, told));
    if let Some(Ok(())) = ends_lease {
        if fitting.is_empty() {
            judge.leases.ended(lease, told);
            judge.ends.insert(before + 1, lease);
        }
        return Ok(ending);
    }
    let was_possible = !fitting.is_empty();
    if causes.add(fitting) {
        return Ok(events);
    }
    let why = match ends_lease {
        Some(Err(why)) => why,
        _ if was_possible => {
            "each call that could have caused it has caused another one".to_owned()
        }
        _ => "no call can have caused it".to_owned(),
    };
    Err(format!(
        "revision {} was first told at {}, but {why}; its events are {}",
        before + 1,
        seconds(told),
        show(&seen)
    ))
}

/// A matching of revisions with open operations, kept maximal by augmenting paths. Only deletions
/// and puts without a value of their own fit more than one revision.
#[derive(Default)]
struct Causes {
    /// For each revision, the operations that fit it.
    fitting: Vec<Vec<usize>>,
    /// The revision that each operation has caused, as a place in `fitting`.
    taken: BTreeMap<usize, usize>,
}

impl Causes {
    /// Adds a revision. Returns whether every revision has an operation of its own.
    fn add(&mut self, fitting: Vec<usize>) -> bool {
        self.fitting.push(fitting);
        self.assign(self.fitting.len() - 1, &mut BTreeSet::new())
    }

    fn assign(&mut self, revision: usize, tried: &mut BTreeSet<usize>) -> bool {
        for op in self.fitting[revision].clone() {
            let holder = self.taken.get(&op).copied();
            if tried.insert(op) && holder.is_none_or(|holder| self.assign(holder, tried)) {
                self.taken.insert(op, revision);
                return true;
            }
        }
        false
    }
}
