//! The calls of one object, or of several that are searched together, prepared for the search.
//!
//! The search proceeds by *levels*. At level `l` the first `l` calls in the order of their returns
//! have been placed. All other placed calls are open at that moment, and a system has at most one
//! open call for each client. So each call gets a *slot*: a bit that becomes free when the call
//! returns. This keeps a configuration small however long the history is.
//!
//! Calls of unknown outcome are open for ever and have no slot. Equal calls form a group, and the
//! search remembers how many calls of each group took effect.
//!
//! The open calls of a level are not stored, since that would take levels × open calls of memory.
//! They are computed: from the level on, in the order of returns, the calls that were invoked
//! before the return at that level.

use std::hash::Hash;

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use super::min_tree::MinTree;
use crate::deadline;
use crate::model::{Model, Timed};

/// A call with its times and its slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    /// Index into [`Plan::calls`].
    pub(super) call: u32,
    /// Index of the object.
    pub(super) object: u32,
    /// The bit that tells whether the call has been placed. For an unknown outcome it is the index
    /// within the group.
    pub(super) slot: u32,
    /// Index into [`Plan::unknown_groups`], or [`KNOWN_OUTCOME`] if the call returned.
    pub(super) group: u32,
    pub(super) invoked: u32,
    pub(super) returned: u32,
    pub(super) operation: u32,
    pub(super) read_only: bool,
}

/// The group of a call whose outcome is known.
pub(super) const KNOWN_OUTCOME: u32 = u32::MAX;

/// Equal calls of unknown outcome. They are interchangeable, so the search uses them in the order
/// of their invocations.
pub(super) type UnknownGroup = Vec<u32>;

pub(super) struct Plan<C> {
    /// The distinct calls.
    pub(super) calls: IndexSet<C, FxBuildHasher>,
    /// All entries in the order of their invocations.
    pub(super) entries: Vec<Entry>,
    /// The entries that returned, in the order of their returns. Each is one level.
    pub(super) returns: Vec<u32>,
    /// For each object, the levels at which a [goal](Model::is_goal) returns.
    pub(super) goals: Vec<Vec<u32>>,
    pub(super) unknown_groups: Vec<UnknownGroup>,
    /// Number of slots.
    pub(super) slots: u32,
    /// Calls that returned and may change the state.
    writes: Returning,
    /// Calls that returned and do not change the state.
    reads: Returning,
    /// For each level, the number of entries that were invoked before its return.
    entered: Vec<u32>,
}

/// A selection of the calls that returned, in the order of their returns.
struct Returning {
    entries: Vec<u32>,
    /// The invocation of each.
    invoked: MinTree,
    /// For each level, the number of them that returned earlier.
    before: Vec<u32>,
}

impl Returning {
    /// Selects from `returns`.
    fn of(entries: &[Entry], returns: &[u32], wanted: impl Fn(&Entry) -> bool) -> Self {
        let mut chosen = Vec::new();
        let mut before = Vec::with_capacity(returns.len());
        for &number in returns {
            before.push(chosen.len() as u32);
            if wanted(&entries[number as usize]) {
                chosen.push(number);
            }
        }
        chosen.shrink_to_fit();
        let invoked = chosen
            .iter()
            .map(|number| entries[*number as usize].invoked);
        Self {
            invoked: MinTree::new(invoked.collect()),
            entries: chosen,
            before,
        }
    }

    fn bytes(&self) -> usize {
        (self.entries.len() + self.before.len()) * size_of::<u32>() + self.invoked.bytes()
    }
}

impl<C: Clone + Eq + Hash> Plan<C> {
    /// Prepares `objects`, which holds the calls of each object.
    pub(super) fn new<M: Model<Call = C>>(model: &M, objects: &[Vec<Timed<C>>]) -> Self {
        let total = objects.iter().map(Vec::len).sum();
        let mut calls: IndexSet<C, FxBuildHasher> = IndexSet::default();
        let mut entries = Vec::with_capacity(total);
        for (object, timed) in (0..).zip(objects) {
            for timed in timed {
                deadline::look();
                let call = match calls.get_index_of(&timed.call) {
                    Some(known) => known,
                    None => calls.insert_full(timed.call.clone()).0,
                };
                entries.push(Entry {
                    call: call as u32,
                    object,
                    slot: 0,
                    group: KNOWN_OUTCOME,
                    invoked: timed.invoked,
                    returned: timed.returned,
                    operation: timed.operation,
                    read_only: model.is_read_only(&timed.call),
                });
            }
        }
        // A read of unknown outcome says nothing and changes nothing.
        entries.retain(|entry| !(entry.read_only && entry.returned == crate::model::OPEN));
        if objects.len() > 1 {
            entries.sort_unstable_by_key(|entry| entry.invoked);
        }
        let returns = returns(&entries);
        let mut plan = Self {
            writes: Returning::of(&entries, &returns, |entry| !entry.read_only),
            reads: Returning::of(&entries, &returns, |entry| entry.read_only),
            entered: Vec::new(),
            calls,
            entries,
            returns,
            goals: vec![Vec::new(); objects.len()],
            unknown_groups: Vec::new(),
            slots: 0,
        };
        plan.assign_slots();
        plan.group_unknown();
        plan.find_goals(model);
        plan
    }

    /// Number of calls that must be placed.
    pub(super) fn levels(&self) -> u32 {
        self.returns.len() as u32
    }

    /// The entry that returns at `level`.
    #[inline]
    pub(super) fn returning(&self, level: u32) -> u32 {
        self.returns[level as usize]
    }

    /// The event at which the call of `level` returns.
    #[inline]
    fn end(&self, level: u32) -> u32 {
        self.entries[self.returning(level) as usize].returned
    }

    /// Number of calls that returned and may change the state.
    pub(super) fn write_count(&self) -> u32 {
        self.writes.entries.len() as u32
    }

    /// Index of the first write that may be open at `level`.
    #[inline]
    pub(super) fn first_write(&self, level: u32) -> u32 {
        self.writes.before[level as usize]
    }

    /// The next write, from index `from` on, that is open when the call of `level` returns. Returns
    /// its index and its entry.
    #[inline]
    pub(super) fn next_write(&self, from: u32, level: u32) -> Option<(u32, u32)> {
        let number = self
            .writes
            .invoked
            .next_below(from as usize, self.end(level))?;
        Some((number as u32, self.writes.entries[number]))
    }

    /// All writes that are open when the call of `level` returns.
    pub(super) fn open_writes(&self, level: u32) -> impl Iterator<Item = u32> {
        Self::open(&self.writes, level, self.end(level))
    }

    /// All reads that are open when the call of `level` returns.
    pub(super) fn open_reads(&self, level: u32) -> impl Iterator<Item = u32> {
        Self::open(&self.reads, level, self.end(level))
    }

    fn open(among: &Returning, level: u32, end: u32) -> impl Iterator<Item = u32> {
        let mut from = among.before[level as usize] as usize;
        std::iter::from_fn(move || {
            let number = among.invoked.next_below(from, end)?;
            from = number + 1;
            Some(among.entries[number])
        })
    }

    /// Entries that were invoked between the previous return and the return at `level`.
    #[inline]
    pub(super) fn invoked_since(&self, level: u32) -> std::ops::Range<u32> {
        let before = level
            .checked_sub(1)
            .map_or(0, |before| self.entered[before as usize]);
        before..self.entered[level as usize]
    }

    /// Maps entries to operations of the history with their calls.
    pub(super) fn with_calls(&self, entries: &[u32]) -> Vec<(u32, C)> {
        let with_call = |entry: &u32| {
            let entry = &self.entries[*entry as usize];
            (entry.operation, self.calls[entry.call as usize].clone())
        };
        entries.iter().map(with_call).collect()
    }

    /// Bytes that the plan takes.
    pub(super) fn bytes(&self) -> u64 {
        let numbers = self.returns.len() + self.entered.len();
        (self.entries.len() * size_of::<Entry>()
            + numbers * size_of::<u32>()
            + self.writes.bytes()
            + self.reads.bytes()) as u64
    }

    /// Replays the history once. An invocation takes a free slot, and a return frees it.
    fn assign_slots(&mut self) {
        let mut free: Vec<u32> = Vec::new();
        let mut next = 0;
        self.entered.reserve_exact(self.returns.len());
        for &returning in &self.returns {
            deadline::look();
            let now = self.entries[returning as usize].returned;
            while let Some(entry) = self
                .entries
                .get_mut(next)
                .filter(|entry| entry.invoked < now)
            {
                if entry.returned != crate::model::OPEN {
                    entry.slot = free.pop().unwrap_or_else(|| {
                        self.slots += 1;
                        self.slots - 1
                    });
                }
                next += 1;
            }
            self.entered.push(next as u32);
            free.push(self.entries[returning as usize].slot);
        }
    }

    fn group_unknown(&mut self) {
        let mut unknown_groups: Vec<u32> = (0..self.entries.len() as u32)
            .filter(|entry| self.entries[*entry as usize].returned == crate::model::OPEN)
            .collect();
        unknown_groups.sort_by_key(|entry| {
            let entry = &self.entries[*entry as usize];
            (entry.object, entry.call, entry.invoked)
        });
        let mut last = None;
        for number in unknown_groups {
            let entry = &mut self.entries[number as usize];
            if last != Some((entry.object, entry.call)) {
                self.unknown_groups.push(Vec::new());
            }
            last = Some((entry.object, entry.call));
            entry.group = self.unknown_groups.len() as u32 - 1;
            let group = self.unknown_groups.last_mut().expect("pushed before");
            entry.slot = group.len() as u32;
            group.push(number);
        }
    }

    fn find_goals<M: Model<Call = C>>(&mut self, model: &M) {
        let goal: Vec<bool> = self.calls.iter().map(|call| model.is_goal(call)).collect();
        for (level, entry) in (0..).zip(&self.returns) {
            let entry = &self.entries[*entry as usize];
            if goal[entry.call as usize] {
                self.goals[entry.object as usize].push(level);
            }
        }
    }
}

fn returns(entries: &[Entry]) -> Vec<u32> {
    let mut returns: Vec<u32> = (0..entries.len() as u32)
        .filter(|entry| entries[*entry as usize].returned != crate::model::OPEN)
        .collect();
    returns.sort_unstable_by_key(|entry| entries[*entry as usize].returned);
    returns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Value;
    use crate::model::OPEN;
    use crate::model::register::{Call, CasRegister};

    fn timed(number: u32, call: Call, invoked: u32, returned: u32) -> Timed<Call> {
        Timed {
            call,
            invoked,
            returned,
            operation: number,
        }
    }

    fn write(value: u32) -> Call {
        Call::Write(Value::Integer(i64::from(value)))
    }

    /// `size` writes and `size` reads that are all open at one moment, and `size` writes of unknown
    /// outcome.
    fn all_open(size: u32) -> Plan<Call> {
        let mut calls = Vec::new();
        for number in 0..size {
            calls.push(timed(number, write(number), number, 3 * size + number));
        }
        for number in size..2 * size {
            let read = Call::Read(Value::Nil);
            calls.push(timed(number, read, number, 3 * size + number));
        }
        for number in 2 * size..3 * size {
            calls.push(timed(number, write(number), number, OPEN));
        }
        Plan::new(&CasRegister::default(), &[calls])
    }

    #[test]
    fn the_memory_of_a_plan_does_not_depend_on_how_many_calls_are_open() {
        let (small, large) = (all_open(500), all_open(8000));
        assert_eq!((small.slots, large.slots), (1000, 16_000));
        assert!(large.bytes() <= small.bytes() * 17, "{}", large.bytes());
        assert!(large.bytes() < 24_000 * 80, "{}", large.bytes());
    }

    #[test]
    fn open_calls_were_invoked_before_the_return_of_the_level_and_return_later() {
        let plan = all_open(20);
        for level in 0..plan.levels() {
            let end = plan.end(level);
            let is_open = |entry: &&u32| {
                let entry = &plan.entries[**entry as usize];
                entry.invoked < end && entry.returned >= end
            };
            let open: Vec<u32> = plan.returns.iter().filter(is_open).copied().collect();
            let (reads, writes): (Vec<u32>, Vec<u32>) = open
                .into_iter()
                .partition(|entry| plan.entries[*entry as usize].read_only);
            assert_eq!(plan.open_writes(level).collect::<Vec<_>>(), writes);
            assert_eq!(plan.open_reads(level).collect::<Vec<_>>(), reads);
        }
    }
}
