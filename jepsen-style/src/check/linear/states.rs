//! Every state that a search has reached, under a small number.
//!
//! States such as strings and maps are hashed and compared once, when they are made. Later steps
//! look up numbers. When several objects are searched together, a state is a row with one number
//! for each object.

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::plan::Entry;
use crate::model::Model;

/// Marks a step that the model rejected.
const ILLEGAL: u32 = u32::MAX;

pub(super) struct StateTable<'a, M: Model> {
    model: &'a M,
    calls: &'a IndexSet<M::Call, FxBuildHasher>,
    states: IndexSet<M::State, FxBuildHasher>,
    steps: FxHashMap<u64, u32>,
    /// Rows of states. Unused if there is one object, whose state stands for the row.
    rows: IndexSet<Box<[u32]>, FxBuildHasher>,
    objects: usize,
    /// Heap bytes of all states.
    owned: usize,
}

impl<'a, M: Model> StateTable<'a, M> {
    pub(super) fn new(
        model: &'a M,
        calls: &'a IndexSet<M::Call, FxBuildHasher>,
        objects: usize,
    ) -> Self {
        let mut states = IndexSet::default();
        states.insert(model.init());
        let mut rows = IndexSet::default();
        if objects > 1 {
            rows.insert(vec![0; objects].into_boxed_slice());
        }
        Self {
            model,
            calls,
            states,
            steps: FxHashMap::default(),
            rows,
            objects,
            owned: 0,
        }
    }

    /// The state of the object that `entry` is about.
    #[inline]
    pub(super) fn of_object(&self, state: u32, entry: &Entry) -> u32 {
        if self.objects > 1 {
            self.rows[state as usize][entry.object as usize]
        } else {
            state
        }
    }

    /// The state after `entry`, or `None` if its response is wrong in `state`.
    #[inline]
    pub(super) fn step(&mut self, state: u32, entry: &Entry) -> Option<u32> {
        let before = self.of_object(state, entry);
        let after = self.step_object(before, entry.call)?;
        if self.objects == 1 {
            return Some(after);
        }
        if before == after {
            return Some(state);
        }
        let mut row = self.rows[state as usize].clone();
        row[entry.object as usize] = after;
        Some(self.rows.insert_full(row).0 as u32)
    }

    #[inline]
    fn step_object(&mut self, state: u32, call: u32) -> Option<u32> {
        let key = u64::from(state) << 32 | u64::from(call);
        if let Some(&known) = self.steps.get(&key) {
            return (known != ILLEGAL).then_some(known);
        }
        let after = self
            .model
            .step(&self.states[state as usize], &self.calls[call as usize]);
        let after = after.map(|after| {
            let owned = self.model.heap_bytes(&after);
            let (number, is_new) = self.states.insert_full(after);
            self.owned += if is_new { owned } else { 0 };
            number as u32
        });
        self.steps.insert(key, after.unwrap_or(ILLEGAL));
        after
    }

    /// Whether the model can reach `goal` from a state of its object without a reset.
    pub(super) fn can_reach(&self, object: u32, goal: u32) -> bool {
        self.model
            .can_reach(&self.states[object as usize], &self.calls[goal as usize])
    }

    pub(super) fn resets(&self, call: u32, goal: u32) -> bool {
        self.model
            .resets(&self.calls[call as usize], &self.calls[goal as usize])
    }

    /// The state of one object as text.
    pub(super) fn describe(&self, object: u32) -> String {
        self.model.describe(&self.states[object as usize])
    }

    /// Approximate number of bytes that the states take.
    pub(super) fn bytes(&self) -> u64 {
        let state = size_of::<M::State>() + 24;
        let row = self.objects * 4 + 40;
        (self.owned
            + self.states.len() * state
            + self.steps.capacity() * 17
            + self.rows.len() * row) as u64
    }
}
