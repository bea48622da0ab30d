//! The search for an order that explains every response.
//!
//! The algorithm is Wing and Gong's search with Lowe's cache of configurations, and five changes:
//!
//! 1. **Placement just in time.** At each level one call must be placed before its return. It is
//!    tried first. Other open calls are placed before it only if it is impossible now or everything
//!    after it fails.
//! 2. **Reads cost nothing.** A call that changes no state is placed as soon as its response is
//!    right. No order is lost, because the call can be moved to this place from any later one.
//! 3. **Unknown outcomes are a resource.** A call of unknown outcome may take effect or not. A
//!    configuration that has used fewer of these calls can do everything that one with more can do.
//!    So after a failure with few, the same configuration with more is not tried.
//! 4. **Goals.** A later response can rule out a state long before that response is placed. For
//!    example, a string that was read starts with everything that was there before. See
//!    [`Model::can_reach`].
//! 5. **One object at a time.** When several objects are searched together, a call on one object is
//!    never placed to make a call on another object possible.

use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;

use super::bounds::{Budget, Exhausted};
use super::mask::Mask;
use super::plan::{KNOWN_OUTCOME, Plan};
use super::states::StateTable;
use super::used_sets::{UsedSet, UsedSets};
use crate::model::Model;

/// The result of a search.
pub(super) enum Found {
    /// An order that explains every response, as entries of the plan.
    Order(Vec<u32>),
    /// No order explains every response.
    Nothing(Stuck),
    /// A bound was reached, or another thread found the verdict.
    GaveUp(Exhausted),
}

/// How far a failed search came.
#[derive(Default)]
pub(super) struct Stuck {
    /// The highest level that was reached.
    pub(super) level: u32,
    /// An order of the calls that were placed on the way there.
    pub(super) order: Vec<u32>,
    /// The states in which the call of that level was tried, for the object that it is about.
    pub(super) states: Vec<String>,
}

/// Whether later responses rule out states. Without lookahead, a failed search reaches the highest
/// level that any order reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookahead {
    On,
    Off,
}

/// Number of states that a failed search reports.
const STATES_SHOWN: usize = 5;

/// Searches with the smallest mask that holds all slots of the plan.
pub(super) fn search<M: Model>(
    model: &M,
    plan: &Plan<M::Call>,
    lookahead: Lookahead,
    budget: Budget<'_>,
) -> Found {
    match plan.slots {
        0..=64 => Search::<M, 1>::new(model, plan, lookahead, budget).run(),
        65..=256 => Search::<M, 4>::new(model, plan, lookahead, budget).run(),
        257..=2048 => Search::<M, 32>::new(model, plan, lookahead, budget).run(),
        2049..=32768 => Search::<M, 512>::new(model, plan, lookahead, budget).run(),
        _ => Found::GaveUp(Exhausted::Open),
    }
}

/// A configuration: the calls that have been placed, and the state after them.
#[derive(Clone, Copy)]
struct Configuration<const W: usize> {
    level: u32,
    state: u32,
    mask: Mask<W>,
    /// The calls of unknown outcome that took effect.
    used: UsedSet,
}

/// A configuration with the next step to try.
struct Frame<const W: usize> {
    configuration: Configuration<W>,
    /// Length of the order at this configuration.
    placed: u32,
    /// The next step to try. Numbers below [`Plan::write_count`] are writes, and the numbers after
    /// them are groups of unknown calls.
    next: u32,
    /// The objects that caused the failures after this configuration.
    blamed: Blamed,
}

/// A set of objects, by their indexes modulo 64. Objects that share a bit are blamed together,
/// which costs time but is never wrong.
type Blamed = u64;

fn blame(object: u32) -> Blamed {
    1 << (object % 64)
}

/// The part of a configuration that is hashed. The used unknown calls are compared apart.
#[derive(PartialEq, Eq, Hash)]
struct CacheKey<const W: usize> {
    level: u32,
    state: u32,
    mask: Mask<W>,
}

struct Search<'a, M: Model, const W: usize> {
    plan: &'a Plan<M::Call>,
    states: StateTable<'a, M>,
    lookahead: Lookahead,
    budget: Budget<'a>,
    frames: Vec<Frame<W>>,
    order: Vec<u32>,
    /// Configurations that failed, with the objects that caused it. Used if every outcome is known.
    dead: FxHashMap<CacheKey<W>, Blamed>,
    used_sets: UsedSets,
    /// Configurations that failed, with the smallest sets of used unknown calls. Used if some
    /// outcome is unknown.
    dead_unknown: FxHashMap<CacheKey<W>, Vec<UsedSet>>,
    /// Number of sets that were ever stored in `dead_unknown`. It is an upper bound of the number
    /// that are there.
    kept_sets: u64,
    stuck: Stuck,
    stuck_states: Vec<u32>,
}

impl<'a, M: Model, const W: usize> Search<'a, M, W> {
    fn new(
        model: &'a M,
        plan: &'a Plan<M::Call>,
        lookahead: Lookahead,
        budget: Budget<'a>,
    ) -> Self {
        Self {
            plan,
            states: StateTable::new(model, &plan.calls, plan.goals.len()),
            lookahead,
            budget,
            frames: Vec::new(),
            order: Vec::new(),
            dead: FxHashMap::default(),
            used_sets: UsedSets::new(plan.unknown_groups.len()),
            dead_unknown: FxHashMap::default(),
            kept_sets: 0,
            stuck: Stuck::default(),
            stuck_states: Vec::new(),
        }
    }

    fn run(mut self) -> Found {
        let mut start = Configuration {
            level: 0,
            state: 0,
            mask: Mask::EMPTY,
            used: UsedSet::EMPTY,
        };
        self.place_reads(&mut start, None);
        if start.level == self.plan.levels() {
            return Found::Order(self.order);
        }
        self.push(start);
        while let Some(frame) = self.frames.last() {
            let (configuration, next, placed) = (frame.configuration, frame.next, frame.placed);
            self.undo(placed);
            if let Err(exhausted) = self.spend() {
                return Found::GaveUp(exhausted);
            }
            let (step, next) = self.next_step(&configuration, next);
            if let Some(frame) = self.frames.last_mut() {
                frame.next = next;
            }
            match step {
                NextStep::Exhausted => self.backtrack(),
                NextStep::Blocked => {}
                NextStep::To(entry, state) => {
                    let mut configuration = configuration;
                    configuration.state = state;
                    self.put(&mut configuration, entry);
                    self.place_reads(&mut configuration, Some(entry));
                    if configuration.level == self.plan.levels() {
                        return Found::Order(self.order);
                    }
                    if self.is_ruled_out(&configuration, entry) {
                        self.blame_here(blame(self.plan.entries[entry as usize].object));
                    } else if let Err(blamed) = self.remember(&configuration) {
                        self.blame_here(blamed);
                    } else {
                        self.push(configuration);
                    }
                }
            }
        }
        self.stuck.states = self
            .stuck_states
            .iter()
            .map(|state| self.states.describe(*state))
            .collect();
        Found::Nothing(self.stuck)
    }

    #[inline]
    fn spend(&mut self) -> Result<(), Exhausted> {
        self.budget.spend()?;
        if self.budget.should_check_memory() && self.bytes() > self.budget.memory() {
            return Err(Exhausted::Memory);
        }
        Ok(())
    }

    /// Places a write.
    fn put(&mut self, configuration: &mut Configuration<W>, number: u32) {
        let entry = &self.plan.entries[number as usize];
        if entry.group == KNOWN_OUTCOME {
            configuration.mask.set(entry.slot);
        } else {
            configuration.used = self.used_sets.add(configuration.used, entry.group);
        }
        self.order.push(number);
    }

    /// Removes all but the first `placed` calls from the order.
    fn undo(&mut self, placed: u32) {
        if !self.plan.unknown_groups.is_empty() {
            for number in &self.order[placed as usize..] {
                let group = self.plan.entries[*number as usize].group;
                if group != KNOWN_OUTCOME {
                    self.used_sets.remove_last(group);
                }
            }
        }
        self.order.truncate(placed as usize);
    }

    fn push(&mut self, configuration: Configuration<W>) {
        let placed = self.order.len() as u32;
        self.frames.push(Frame {
            configuration,
            placed,
            next: self.plan.first_write(configuration.level),
            blamed: 0,
        });
    }

    /// Gives up a configuration after all its steps failed.
    ///
    /// The steps from a configuration all change the same object. If a failure after one of them
    /// was not about that object, it repeats after every other step. So those steps are skipped
    /// (conflict-directed backjumping).
    fn backtrack(&mut self) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        let blamed = frame.blamed | blame(self.object_returning_at(frame.configuration.level));
        self.note_stuck(&frame.configuration);
        self.mark_dead(&frame.configuration, blamed);
        while let Some(before) = self.frames.last_mut() {
            before.blamed |= blamed;
            let configuration = before.configuration;
            if blamed & blame(self.object_returning_at(configuration.level)) != 0 {
                return;
            }
            self.frames.pop();
            self.mark_dead(&configuration, blamed);
        }
    }

    /// Stores a failed configuration with the objects that caused the failure.
    fn mark_dead(&mut self, configuration: &Configuration<W>, blamed: Blamed) {
        if self.plan.unknown_groups.is_empty() {
            self.dead.insert(self.cache_key(configuration), blamed);
        }
    }

    fn cache_key(&self, configuration: &Configuration<W>) -> CacheKey<W> {
        CacheKey {
            level: configuration.level,
            state: configuration.state,
            mask: configuration.mask,
        }
    }

    fn blame_here(&mut self, blamed: Blamed) {
        if let Some(frame) = self.frames.last_mut() {
            frame.blamed |= blamed;
        }
    }

    /// The object of the call that returns at `level`.
    fn object_returning_at(&self, level: u32) -> u32 {
        self.plan.entries[self.plan.returning(level) as usize].object
    }

    /// Records how far the search came. This happens only when a configuration is given up, because
    /// copying the order is expensive.
    fn note_stuck(&mut self, configuration: &Configuration<W>) {
        if configuration.level > self.stuck.level || self.stuck_states.is_empty() {
            self.stuck.level = configuration.level;
            self.stuck.order.clone_from(&self.order);
            self.stuck_states.clear();
        }
        if configuration.level == self.stuck.level && self.stuck_states.len() < STATES_SHOWN {
            let entry = &self.plan.entries[self.plan.returning(configuration.level) as usize];
            let object = self.states.of_object(configuration.state, entry);
            if !self.stuck_states.contains(&object) {
                self.stuck_states.push(object);
            }
        }
    }

    /// Returns the next step from a configuration, and the number of the step after it.
    fn next_step(&mut self, configuration: &Configuration<W>, next: u32) -> (NextStep, u32) {
        let writes = self.plan.write_count();
        if next < writes
            && let Some((number, entry)) = self.plan.next_write(next, configuration.level)
        {
            return (self.try_entry(configuration, entry), number + 1);
        }
        let group = next.saturating_sub(writes);
        (self.next_unknown(configuration, group), writes + group + 1)
    }

    /// Tries the next unused call of a group of unknown calls.
    fn next_unknown(&mut self, configuration: &Configuration<W>, group: u32) -> NextStep {
        let plan = self.plan;
        let Some(unknown) = plan.unknown_groups.get(group as usize) else {
            return NextStep::Exhausted;
        };
        let Some(&entry) = unknown.get(self.used_sets.used(group) as usize) else {
            return NextStep::Blocked;
        };
        let returning = &plan.entries[plan.returning(configuration.level) as usize];
        if plan.entries[entry as usize].invoked > returning.returned {
            return NextStep::Blocked;
        }
        match self.try_entry(configuration, entry) {
            // An unknown call that changes nothing here is kept for later.
            NextStep::To(_, state) if state == configuration.state => NextStep::Blocked,
            step => step,
        }
    }

    #[inline]
    fn try_entry(&mut self, configuration: &Configuration<W>, number: u32) -> NextStep {
        let entry = &self.plan.entries[number as usize];
        let returning = &self.plan.entries[self.plan.returning(configuration.level) as usize];
        let is_placed = entry.group == KNOWN_OUTCOME && configuration.mask.has(entry.slot);
        if entry.object != returning.object || is_placed {
            return NextStep::Blocked;
        }
        self.states
            .step(configuration.state, entry)
            .map_or(NextStep::Blocked, |state| NextStep::To(number, state))
    }

    /// Places every open read whose response is right, and rises to the next level while the call
    /// of this level has been placed. `changed` is the write that led to this state. Reads of other
    /// objects were tried before it.
    fn place_reads(&mut self, configuration: &mut Configuration<W>, changed: Option<u32>) {
        let plan = self.plan;
        let object = changed.map(|entry| plan.entries[entry as usize].object);
        if configuration.level < plan.levels() {
            for number in plan.open_reads(configuration.level) {
                if object.is_none_or(|object| object == plan.entries[number as usize].object) {
                    self.try_read(configuration, number);
                }
            }
        }
        while configuration.level < plan.levels() {
            let returning = &plan.entries[plan.returning(configuration.level) as usize];
            if !configuration.mask.has(returning.slot) {
                return;
            }
            configuration.mask.clear(returning.slot);
            configuration.level += 1;
            if configuration.level < plan.levels() {
                // Reads that were open at the previous level have been tried in this state.
                for number in plan.invoked_since(configuration.level) {
                    let entry = &plan.entries[number as usize];
                    if entry.read_only {
                        self.try_read(configuration, number);
                    }
                }
            }
        }
    }

    /// Places a read if its response is right in this state.
    #[inline]
    fn try_read(&mut self, configuration: &mut Configuration<W>, number: u32) {
        let entry = &self.plan.entries[number as usize];
        if !configuration.mask.has(entry.slot)
            && self.states.step(configuration.state, entry).is_some()
        {
            configuration.mask.set(entry.slot);
            self.order.push(number);
        }
    }

    /// Whether the next goal of the object of `entry` has become impossible.
    fn is_ruled_out(&self, configuration: &Configuration<W>, entry: u32) -> bool {
        if self.lookahead == Lookahead::Off {
            return false;
        }
        let plan = self.plan;
        let entry = &plan.entries[entry as usize];
        let goals = &plan.goals[entry.object as usize];
        let first = goals.partition_point(|level| *level < configuration.level);
        let Some(level) = goals[first..]
            .iter()
            .find(|level| !self.is_placed(configuration, plan.returning(**level)))
        else {
            return false;
        };
        let goal = &plan.entries[plan.returning(*level) as usize];
        let object = self.states.of_object(configuration.state, entry);
        !self.states.can_reach(object, goal.call) && !self.may_be_reset(configuration, *level)
    }

    /// Whether a call that has not been placed can make the goal of `level` possible again.
    fn may_be_reset(&self, configuration: &Configuration<W>, level: u32) -> bool {
        let plan = self.plan;
        let goal = &plan.entries[plan.returning(level) as usize];
        let resets = |number: u32| {
            let entry = &plan.entries[number as usize];
            entry.object == goal.object
                && entry.invoked < goal.returned
                && !entry.read_only
                && !self.is_placed(configuration, number)
                && self.states.resets(entry.call, goal.call)
        };
        let returning_before = &plan.returns[configuration.level as usize..level as usize];
        returning_before.iter().copied().any(resets)
            || plan.open_writes(level).any(resets)
            || plan.unknown_groups.iter().flatten().copied().any(resets)
    }

    /// Whether a call that returns at this level or later has been placed. Its slot belongs to
    /// another call until it is invoked.
    fn is_placed(&self, configuration: &Configuration<W>, number: u32) -> bool {
        let entry = &self.plan.entries[number as usize];
        if entry.group != KNOWN_OUTCOME {
            return entry.slot < self.used_sets.used(entry.group);
        }
        let returning = &self.plan.entries[self.plan.returning(configuration.level) as usize];
        entry.invoked < returning.returned && configuration.mask.has(entry.slot)
    }

    /// Remembers a configuration. Returns an error with the blamed objects if the same
    /// configuration, or one with fewer used unknown calls, has failed before.
    fn remember(&mut self, configuration: &Configuration<W>) -> Result<(), Blamed> {
        let known = self.cache_key(configuration);
        if self.plan.unknown_groups.is_empty() {
            return match self.dead.entry(known) {
                Entry::Occupied(dead) => Err(*dead.get()),
                Entry::Vacant(vacant) => {
                    vacant.insert(Blamed::MAX);
                    Ok(())
                }
            };
        }
        let least = self.dead_unknown.entry(known).or_default();
        if least.iter().any(|other| self.used_sets.is_in_use(*other)) {
            return Err(Blamed::MAX);
        }
        least.retain(|other| !self.used_sets.is_subset(configuration.used, *other));
        least.push(configuration.used);
        self.kept_sets += 1;
        Ok(())
    }

    /// Approximate number of bytes that the search holds.
    fn bytes(&self) -> u64 {
        let known = size_of::<CacheKey<W>>() as u64;
        self.plan.bytes()
            + self.states.bytes()
            + self.used_sets.bytes()
            + self.dead.capacity() as u64 * (known + 9)
            + self.dead_unknown.capacity() as u64 * (known + 25)
            // Most lists hold one set, and a list allocates room for four.
            + self.kept_sets * 4 * size_of::<UsedSet>() as u64
            + self.frames.capacity() as u64 * size_of::<Frame<W>>() as u64
            + self.order.capacity() as u64 * size_of::<u32>() as u64
    }
}

/// A step from a configuration.
enum NextStep {
    /// All steps have been tried.
    Exhausted,
    /// This step is impossible.
    Blocked,
    /// Placing this entry leads to this state.
    To(u32, u32),
}
