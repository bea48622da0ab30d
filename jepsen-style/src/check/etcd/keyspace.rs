//! The model of the keys: every version of every key, and the effect of an operation at a revision.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::recording::Conditions;
use super::request::{Compare, Delete, Field, Keys, Op, Put, Range, Relation, Target, Txn};
use super::response::{Event, Found, KeyValue, Refusal, Response};

/// The whole history of the keys. It is never compacted.
pub(super) struct Keyspace {
    first: i64,
    is_etcd: bool,
    /// The versions of each key, oldest first. A deletion has version 0.
    versions: BTreeMap<String, Vec<KeyValue>>,
    /// The events of each revision after the first.
    changes: Vec<Vec<Event>>,
}

/// What an operation does at one revision, if the leases and old revisions that it names exist.
#[derive(Default)]
pub(super) struct Effect {
    pub(super) events: Vec<Event>,
    /// The reasons to refuse the operation. With one of them it changes nothing.
    pub(super) refusals: Vec<Refusal>,
    /// The leases that it attaches keys to.
    pub(super) leases: Vec<i64>,
    /// The old revisions that it reads.
    pub(super) reads: Vec<i64>,
}

impl Keyspace {
    pub(super) fn new(conditions: &Conditions) -> Self {
        Self {
            first: conditions.revision,
            is_etcd: conditions.is_etcd,
            versions: conditions
                .keys
                .iter()
                .map(|kv| (kv.key.clone(), vec![kv.clone()]))
                .collect(),
            changes: Vec::new(),
        }
    }

    /// The last revision that is known.
    pub(super) fn last(&self) -> i64 {
        self.first + self.changes.len() as i64
    }

    /// Adds the next revision.
    pub(super) fn push(&mut self, events: Vec<Event>) {
        for event in &events {
            self.versions
                .entry(event.kv.key.clone())
                .or_default()
                .push(event.kv.clone());
        }
        self.changes.push(events);
    }

    /// The events of the known revisions from `first` to `last`.
    pub(super) fn events(&self, first: i64, last: i64) -> impl Iterator<Item = &Event> {
        let place = |revision: i64| (revision.clamp(self.first, self.last()) - self.first) as usize;
        let span = self
            .changes
            .get(place(first.saturating_sub(1))..place(last));
        span.unwrap_or_default().iter().flatten()
    }

    /// The keys that exist at a revision, in their order.
    pub(super) fn at<'a, 'k>(
        &'a self,
        keys: &'k Keys,
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> + use<'a, 'k> {
        let from = self.versions.range(keys.key.clone()..);
        from.take_while(|(key, _)| keys.contains(key))
            .filter_map(move |(_, versions)| {
                let older = versions.partition_point(|kv| kv.modified <= revision);
                versions[..older].last().filter(|kv| kv.version > 0)
            })
    }

    /// The keys of a lease at a revision.
    pub(super) fn attached(&self, lease: i64, revision: i64) -> Vec<String> {
        let all = Keys::all();
        let attached = self.at(&all, revision).filter(|kv| kv.lease == lease);
        attached.map(|kv| kv.key.clone()).collect()
    }

    /// Performs an operation on the keys of a revision. Keys that a sort finds equal may come in
    /// any order, so they get the order that they have in `ties`.
    pub(super) fn perform(&self, op: &Op, revision: i64, ties: &[KeyValue]) -> (Response, Effect) {
        let mut draft = Draft {
            keyspace: self,
            revision,
            ties,
            effect: Effect::default(),
        };
        (draft.perform(op), draft.effect)
    }
}

/// An operation in progress.
struct Draft<'a> {
    keyspace: &'a Keyspace,
    /// The revision before the operation.
    revision: i64,
    ties: &'a [KeyValue],
    effect: Effect,
}

impl Draft<'_> {
    fn perform(&mut self, op: &Op) -> Response {
        match op {
            Op::Get(range) => Response::Get(self.get(range)),
            Op::Put(put) => Response::Put(self.put(put)),
            Op::Delete(delete) => Response::Delete(self.delete(delete)),
            Op::Txn(txn) => self.txn(txn),
        }
    }

    /// The keys with the changes so far.
    fn present(&self, keys: &Keys) -> Vec<KeyValue> {
        let mut found: Vec<KeyValue> = self.keyspace.at(keys, self.revision).cloned().collect();
        for event in self
            .effect
            .events
            .iter()
            .filter(|event| keys.contains(&event.kv.key))
        {
            found.retain(|kv| kv.key != event.kv.key);
            if !event.deleted {
                found.insert(
                    found.partition_point(|kv| kv.key < event.kv.key),
                    event.kv.clone(),
                );
            }
        }
        found
    }

    fn get(&mut self, range: &Range) -> Found {
        let mut kvs = if range.revision > 0 {
            if range.revision > self.revision {
                self.effect.refusals.push(Refusal::FUTURE);
            }
            self.effect.reads.push(range.revision);
            self.keyspace
                .at(&range.keys, range.revision)
                .cloned()
                .collect()
        } else {
            self.present(&range.keys)
        };
        // The count ignores filters and limit.
        let count = kvs.len() as i64;
        let within = |number, least, most| number >= least && (most == 0 || number <= most);
        kvs.retain(|kv| {
            !range.count_only
                && within(kv.modified, range.min_modified, range.max_modified)
                && within(kv.created, range.min_created, range.max_created)
        });
        if let Some(field) = range.sort {
            let place =
                |kv: &KeyValue| self.ties.iter().take_while(|tie| tie.key != kv.key).count();
            kvs.sort_by(|one, other| {
                let (low, high) = if range.descending {
                    (other, one)
                } else {
                    (one, other)
                };
                order(field, low, high).then_with(|| place(one).cmp(&place(other)))
            });
        }
        let more = range.limit > 0 && kvs.len() as i64 > range.limit;
        if more {
            kvs.truncate(range.limit as usize);
        }
        if range.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
            // etcd 3.7 reads such a range from its index, which knows no leases.
            if self.keyspace.is_etcd && range.sort != Some(Field::Value) {
                kvs.iter_mut().for_each(|kv| kv.lease = 0);
            }
        }
        Found { kvs, count, more }
    }

    fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let previous = self.present(&Keys::one(&put.key)).pop();
        if previous.is_none() && (put.keep_value || put.keep_lease) {
            self.effect.refusals.push(Refusal::NO_KEY);
        }
        self.effect
            .leases
            .extend((put.lease != 0).then_some(put.lease));
        let (old, modified) = (previous.clone().unwrap_or_default(), self.revision + 1);
        let kv = KeyValue {
            key: put.key.clone(),
            value: if put.keep_value {
                old.value
            } else {
                put.value.clone()
            },
            created: if previous.is_some() {
                old.created
            } else {
                modified
            },
            modified,
            version: old.version + 1,
            lease: if put.keep_lease { old.lease } else { put.lease },
        };
        self.effect.events.push(Event {
            deleted: false,
            kv,
            previous: previous.clone(),
        });
        previous.filter(|_| put.previous)
    }

    fn delete(&mut self, delete: &Delete) -> Found {
        let kvs = self.present(&delete.keys);
        let modified = self.revision + 1;
        self.effect
            .events
            .extend(kvs.iter().map(|kv| deletion(kv, modified)));
        Found {
            count: kvs.len() as i64,
            kvs: if delete.previous { kvs } else { Vec::new() },
            more: false,
        }
    }

    fn txn(&mut self, txn: &Txn) -> Response {
        let succeeded = txn.compares.iter().all(|compare| self.holds(compare));
        let branch = if succeeded { &txn.then } else { &txn.otherwise };
        let responses = branch.iter().map(|op| match self.perform(op) {
            // The header of a nested transaction is empty.
            nested @ Response::Txn(..) => (0, nested),
            other => (
                self.revision + i64::from(!self.effect.events.is_empty()),
                other,
            ),
        });
        Response::Txn(succeeded, responses.collect())
    }

    /// Conditions see the keys before the whole operation, those of nested transactions too.
    fn holds(&self, Compare(keys, relation, target): &Compare) -> bool {
        let holds_for = |kv: &KeyValue| {
            let ordering = match target {
                Target::Version(operand) => kv.version.cmp(operand),
                Target::Created(operand) => kv.created.cmp(operand),
                Target::Modified(operand) => kv.modified.cmp(operand),
                Target::Lease(operand) => kv.lease.cmp(operand),
                Target::Value(operand) => kv.value.cmp(operand),
            };
            match relation {
                Relation::Equal => ordering.is_eq(),
                Relation::NotEqual => ordering.is_ne(),
                Relation::Less => ordering.is_lt(),
                Relation::Greater => ordering.is_gt(),
            }
        };
        let mut found = self.keyspace.at(keys, self.revision).peekable();
        match found.peek() {
            // A missing key has zero in each number, and no value at all.
            None => !matches!(target, Target::Value(_)) && holds_for(&KeyValue::default()),
            Some(_) => found.all(holds_for),
        }
    }
}

/// The event that deletes `kv` at a revision.
pub(super) fn deletion(kv: &KeyValue, modified: i64) -> Event {
    Event {
        deleted: true,
        kv: KeyValue {
            key: kv.key.clone(),
            modified,
            ..KeyValue::default()
        },
        previous: Some(kv.clone()),
    }
}

fn order(field: Field, one: &KeyValue, other: &KeyValue) -> Ordering {
    match field {
        Field::Key => one.key.cmp(&other.key),
        Field::Version => one.version.cmp(&other.version),
        Field::Created => one.created.cmp(&other.created),
        Field::Modified => one.modified.cmp(&other.modified),
        Field::Value => one.value.cmp(&other.value),
    }
}

/// The most operations in a branch of a transaction.
const MOST_OPERATIONS: usize = 128;

/// The reason to refuse an operation in any state. The operation has one such fault at most.
pub(super) fn fault(op: &Op) -> Option<Refusal> {
    let text = match op {
        Op::Get(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) if keys.key.is_empty() => {
            "key is not provided"
        }
        Op::Put(put) if put.key.is_empty() => "key is not provided",
        Op::Put(put) if put.keep_value && !put.value.is_empty() => "value is provided",
        Op::Put(put) if put.keep_lease && put.lease != 0 => "lease is provided",
        Op::Txn(txn) if txn.then.len().max(txn.otherwise.len()) > MOST_OPERATIONS => {
            "too many operations in txn request"
        }
        Op::Txn(txn) if changes_twice(&txn.then) || changes_twice(&txn.otherwise) => {
            "duplicate key given in txn request"
        }
        Op::Txn(txn) => return txn.both().find_map(fault),
        _ => return None,
    };
    Some(Refusal::invalid(text))
}

/// Whether a branch puts a key that it also puts or deletes elsewhere.
fn changes_twice(branch: &[Op]) -> bool {
    let changes = |op: &Op, key: &str| match op {
        Op::Put(put) => put.key == key,
        Op::Delete(delete) => delete.keys.contains(key),
        _ => false,
    };
    branch.iter().any(|op| {
        matches!(op, Op::Put(put) if branch.iter().filter(|op| changes(op, &put.key)).count() > 1)
    })
}
