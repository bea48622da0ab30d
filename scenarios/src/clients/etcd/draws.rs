//! Random operations on keys. They are drawn near what the store holds, so that conditions often
//! hold and ranges often have keys.

use quorate_jepsen_style::check::etcd::{
    Compare, Delete, Field, KeyValue, Keys, Op, Put, Range, Relation, Target, Txn,
};

use super::client::{Client, Identity, ROOT};

/// The folders of the keys that any request may change. Locks and renewers have their own.
pub(super) const FOLDERS: [&str; 3] = ["a", "b", "c"];
/// The bytes of a large value.
const LARGE: usize = 2_000;
/// The id of a lease that nobody grants.
const NO_SUCH_LEASE: i64 = -7;

impl Client {
    pub(super) fn key(&mut self) -> String {
        format!(
            "{}/{}",
            self.pick(&FOLDERS),
            self.below(self.shared.plan.keys)
        )
    }

    /// One key, a folder, a part of a folder, or all folders.
    pub(super) fn keys(&mut self) -> Keys {
        let key = self.key();
        let folder = Keys::below(&key[..1]);
        match self.below(8) {
            0..3 => Keys::one(key),
            3..5 => folder,
            5 => Keys::between(key, folder.end),
            6 => Keys::between(folder.key, key + "\0"),
            _ => Keys::between("a/", "d"),
        }
    }

    /// A value that no other write has.
    pub(super) fn value(&mut self, is_large: bool) -> String {
        let name = format!("v{:07}", self.shared.state().number());
        if is_large {
            format!("{name}+{LARGE}")
        } else {
            name
        }
    }

    /// A lease that was granted lately, or seldom one that never was.
    pub(super) fn lease(&mut self) -> i64 {
        let known = self.shared.state().leases.clone();
        let lease = self.random.among(&known).copied();
        lease.filter(|_| !self.one_in(16)).unwrap_or(NO_SUCH_LEASE)
    }

    /// A recent revision, one at the edge of the compaction, or one in the future.
    pub(super) fn revision(&mut self) -> i64 {
        let (first, compacted, newest) = {
            let state = self.shared.state();
            (
                state.recording.conditions.revision,
                state.compacted,
                state.newest,
            )
        };
        let revision = match self.below(8) {
            0 => newest + 1 + self.below(3) as i64,
            1..3 => compacted - 1 + self.below(3) as i64,
            3 => newest - self.below(100) as i64,
            _ => newest - self.below(12) as i64,
        };
        revision.max(first)
    }

    /// A key as the observers last saw it.
    pub(super) fn seen(&self, key: &str) -> KeyValue {
        self.shared
            .state()
            .keys
            .get(key)
            .cloned()
            .unwrap_or_default()
    }

    /// The first or the last key of a range, as the observers last saw it.
    fn seen_in(&mut self, keys: &Keys) -> KeyValue {
        let is_last = self.one_in(3);
        let state = self.shared.state();
        let mut found = state.keys.values().filter(|kv| keys.contains(&kv.key));
        let one = if is_last {
            found.next_back()
        } else {
            found.next()
        };
        one.cloned().unwrap_or_default()
    }

    pub(super) fn plain_put(&mut self, key: String) -> Put {
        let is_large = self.one_in(self.shared.plan.large_values);
        let value = self.value(is_large);
        Put::of(key, if self.one_in(24) { "" } else { &value }, 0)
    }

    pub(super) fn put(&mut self, key: String) -> Put {
        let mut put = self.plain_put(key);
        put.previous = self.one_in(2);
        match self.below(10) {
            0 => put.keep_lease = true,
            // The judge does not follow the rights on a lease into a transaction.
            1..4 if matches!(self.identity, Identity::User(ROOT)) => put.lease = self.lease(),
            _ => {}
        }
        if self.one_in(10) {
            (put.keep_value, put.value) = (true, String::new());
        }
        put
    }

    pub(super) fn delete(&mut self) -> Delete {
        let keys = if self.one_in(2) {
            self.keys()
        } else {
            Keys::one(self.key())
        };
        Delete {
            keys,
            previous: self.one_in(2),
        }
    }

    /// A range without sort and filters.
    pub(super) fn range(&mut self) -> Range {
        Range {
            limit: if self.one_in(3) {
                1 + self.below(4) as i64
            } else {
                0
            },
            revision: if self.one_in(4) { self.revision() } else { 0 },
            serializable: self.one_in(4),
            keys_only: self.one_in(6),
            count_only: self.one_in(8),
            ..Range::of(match self.below(16) {
                0..2 => Keys::all(),
                2 => Keys::between(self.key(), "\0"),
                // No key is in this range, so no right fits it.
                3 if matches!(self.identity, Identity::User(ROOT)) => Keys::between("c/", "b/"),
                _ => self.keys(),
            })
        }
    }

    /// A range for a stream. etcd sorts each piece alone, so it gets no sort.
    pub(super) fn stream(&mut self) -> Range {
        let is_etcd = self.shared.state().recording.conditions.is_etcd;
        if is_etcd || !self.one_in(3) {
            return self.range();
        }
        Range {
            sort: Some(self.pick(&[Field::Version, Field::Modified, Field::Value])),
            limit: 0,
            ..self.range()
        }
    }

    /// A range with any options.
    pub(super) fn list(&mut self) -> Range {
        let fields = [
            Field::Key,
            Field::Version,
            Field::Created,
            Field::Modified,
            Field::Value,
        ];
        let sort = self.one_in(2).then(|| self.pick(&fields));
        let mut bound = || if self.one_in(8) { self.revision() } else { 0 };
        Range {
            min_modified: bound(),
            max_modified: bound(),
            min_created: bound(),
            max_created: bound(),
            descending: sort.is_some() && self.one_in(2),
            sort,
            ..self.range()
        }
    }

    fn compare(&mut self) -> Compare {
        let keys = match self.below(6) {
            0 => self.keys(),
            1 => Keys::between("a/", "d"),
            _ => Keys::one(self.key()),
        };
        // The compare of a range often holds for one of its keys, and not for the others.
        let seen = self.seen_in(&keys);
        let off = self.pick(&[0, 0, 0, 0, -1, 1]);
        let target = match self.below(5) {
            0 => Target::Version(seen.version + off),
            1 => Target::Created(seen.created + off),
            2 => Target::Modified(seen.modified + off),
            3 => Target::Lease(seen.lease),
            _ => Target::Value(seen.value),
        };
        let relations = [Relation::NotEqual, Relation::Less, Relation::Greater];
        let relation = if self.one_in(2) {
            Relation::Equal
        } else {
            self.pick(&relations)
        };
        Compare(keys, relation, target)
    }

    pub(super) fn txn(&mut self) -> Txn {
        let only_reads = self.one_in(5);
        self.nested(only_reads, &mut Vec::new(), 2)
    }

    /// A transaction with one part, at any place. So one right decides whether it is allowed.
    pub(super) fn sparse_txn(&mut self) -> Txn {
        let mut txn = Txn::default();
        let op = match self.below(6) {
            0 => {
                txn.compares.push(self.compare());
                return txn;
            }
            1 => Op::Txn(self.sparse_txn()),
            2 => Op::Get(self.range()),
            _ => self.change(&mut Vec::new()),
        };
        if self.one_in(2) {
            txn.then.push(op);
        } else {
            txn.otherwise.push(op);
        }
        txn
    }

    /// A transaction of so many `levels` at most, which changes none of the `changed` keys.
    fn nested(&mut self, only_reads: bool, changed: &mut Vec<Keys>, levels: u32) -> Txn {
        let compares = (0..self.below(3)).map(|_| self.compare()).collect();
        let serializable = only_reads && self.one_in(3);
        let mut branch = |most: u64| {
            let ops = (0..self.below(most + 1)).map(|_| match self.below(8) {
                0..5 if !only_reads => self.change(changed),
                5 if !only_reads && levels > 0 => Op::Txn(self.nested(false, changed, levels - 1)),
                _ => {
                    let list = self.list();
                    Op::Get(Range {
                        serializable,
                        // The judge knows the order of ties only outside of transactions.
                        sort: list.sort.map(|_| Field::Key),
                        ..list
                    })
                }
            });
            ops.collect()
        };
        Txn {
            compares,
            then: branch(4),
            otherwise: branch(2),
        }
    }

    /// A put or a deletion of keys that are not `changed` yet, or else a read of these keys.
    fn change(&mut self, changed: &mut Vec<Keys>) -> Op {
        let (keys, op) = if self.one_in(4) {
            let delete = self.delete();
            (delete.keys.clone(), Op::Delete(delete))
        } else {
            let key = self.key();
            (Keys::one(&key), Op::Put(self.put(key)))
        };
        let overlaps = |other: &Keys| other.contains(&keys.key) || keys.contains(&other.key);
        if changed.len() >= 6 || changed.iter().any(overlaps) {
            return Op::Get(Range::of(keys));
        }
        changed.push(keys);
        op
    }

    /// An operation that is wrong in one way.
    pub(super) fn invalid(&mut self) -> Op {
        let key = self.key();
        let put = self.plain_put(key.clone());
        match self.below(7) {
            0 => Op::Get(Range::default()),
            1 => Op::delete(Keys::default()),
            2 => Op::Put(Put {
                keep_value: true,
                ..put
            }),
            3 => Op::Put(Put {
                keep_lease: true,
                lease: NO_SUCH_LEASE,
                ..put
            }),
            4 => all_of(vec![Op::Put(put.clone()), Op::Put(put)]),
            5 => all_of(vec![Op::Put(put), Op::delete(Keys::below(&key[..1]))]),
            _ => all_of(vec![Op::Get(Range::of(Keys::one(key))); 129]),
        }
    }
}

/// A transaction that performs these operations without a condition.
pub(super) fn all_of(then: Vec<Op>) -> Op {
    Op::Txn(Txn {
        then,
        ..Txn::default()
    })
}
