//! A polygraph: the known dependencies, and a choice for each two writers of a key (Papadimitriou,
//! "The Serializability of Concurrent Database Updates", 1979).
//!
//! If a version is the older of two, its writer and its readers come before the other writer. The
//! search has three steps:
//!
//! 1. If one order of two versions closes a forbidden cycle, take the other. Repeat that until
//!    nothing is new.
//! 2. Guess all other choices by the order of invocations. Most histories end here.
//! 3. If the guesses leave no order for two versions, drop the guesses and try both orders of these
//!    two. So the search does not branch on choices that have no part in a contradiction.

use super::anomaly::CycleKind;
use super::closure::{Closure, Dependency};
use super::graph::{EdgeKind, Node};
use crate::deadline;

/// How many of the next choices step 1 visits after each guess.
const LOOKAHEAD: usize = 256;
/// The most choices of a search.
pub(super) const MOST_CHOICES: usize = 4 << 20;
/// The most branches that are open at a time. Each has a copy of the closure.
const DEEPEST: usize = 48;

/// A search has reached a limit.
pub(super) struct GaveUp;

/// The steps that searches may still take.
pub(super) struct Work(pub(super) usize);

impl Work {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), GaveUp> {
        deadline::look();
        self.0 = self.0.saturating_sub(steps);
        if self.0 == 0 { Err(GaveUp) } else { Ok(()) }
    }
}

/// Two versions of a key, as indexes. The first is presumably the older.
type Choice = (u32, u32);

/// Known dependencies and open choices.
#[derive(Default)]
pub(super) struct Polygraph {
    pub(super) known: Vec<Dependency>,
    /// The writer and the readers of each version.
    pub(super) versions: Vec<(Node, Vec<Node>)>,
    /// The search takes the last choice first.
    pub(super) choices: Vec<Choice>,
}

/// The choices that were made, as their dependencies, and those that are open.
#[derive(Clone)]
struct State {
    closure: Closure,
    open: Vec<Choice>,
}

impl Polygraph {
    /// Whether some choices leave `count` transactions without a forbidden cycle.
    pub(super) fn has_order(
        mut self,
        count: Node,
        forbidden: CycleKind,
        work: &mut Work,
    ) -> Result<bool, GaveUp> {
        let Some(closure) = Closure::of(count, &self.known, forbidden) else {
            return Ok(false);
        };
        let open = std::mem::take(&mut self.choices);
        self.solve(State { closure, open }, 0, work)
    }

    /// The dependencies that follow if the first version is the older.
    pub(super) fn dependencies(&self, (older, newer): Choice) -> impl Iterator<Item = Dependency> {
        let ((writer, readers), next) = (
            &self.versions[older as usize],
            self.versions[newer as usize].0,
        );
        let readers = readers.iter().filter(move |reader| **reader != next);
        let missed = readers.map(move |reader| (*reader, EdgeKind::ReadWrite, next));
        [(*writer, EdgeKind::WriteWrite, next)]
            .into_iter()
            .chain(missed)
    }

    fn solve(&self, mut state: State, depth: usize, work: &mut Work) -> Result<bool, GaveUp> {
        work.spend(state.closure.size())?;
        if self.infer(&mut state, usize::MAX, work)?.is_some() {
            return Ok(false);
        }
        let Some((one, other)) = self.guess(state.clone(), work)? else {
            return Ok(true);
        };
        if depth == DEEPEST {
            return Err(GaveUp);
        }
        for choice in [(one, other), (other, one)] {
            let mut branch = state.clone();
            self.take(choice, &mut branch.closure, work)?;
            if self.solve(branch, depth + 1, work)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Step 1 for the next `most` choices. Returns a choice for which no order is left.
    fn infer(
        &self,
        state: &mut State,
        most: usize,
        work: &mut Work,
    ) -> Result<Option<Choice>, GaveUp> {
        loop {
            let next = state.open.split_off(state.open.len().saturating_sub(most));
            let mut left = Vec::new();
            for (one, other) in next.iter().rev().copied() {
                let readers = |version: u32| self.versions[version as usize].1.len();
                work.spend(8 + readers(one) + readers(other))?;
                // All dependencies of a choice lead to one transaction, so no cycle needs two.
                let allows = |choice| self.dependencies(choice).all(|it| state.closure.allows(it));
                match (allows((one, other)), allows((other, one))) {
                    (true, true) => left.push((one, other)),
                    (true, false) => self.take((one, other), &mut state.closure, work)?,
                    (false, true) => self.take((other, one), &mut state.closure, work)?,
                    (false, false) => return Ok(Some((one, other))),
                }
            }
            state.open.extend(left.iter().rev());
            if left.len() == next.len() {
                return Ok(None);
            }
        }
    }

    /// Step 2. Returns a choice for which no order is left.
    fn guess(&self, mut state: State, work: &mut Work) -> Result<Option<Choice>, GaveUp> {
        while let Some(choice) = state.open.pop() {
            self.take(choice, &mut state.closure, work)?;
            if let Some(stuck) = self.infer(&mut state, LOOKAHEAD, work)? {
                return Ok(Some(stuck));
            }
        }
        Ok(None)
    }

    fn take(&self, choice: Choice, closure: &mut Closure, work: &mut Work) -> Result<(), GaveUp> {
        self.dependencies(choice)
            .try_for_each(|one| work.spend(closure.add(one)))
    }
}
