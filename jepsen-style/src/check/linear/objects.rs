//! Judges the objects of a history on several threads. The first illegal object ends the search.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::bounds::{Bounds, Budget, Exhausted, now};
use super::plan::Plan;
use super::search::{Found, Lookahead, search};
use super::{Judgement, Objects, Partition};
use crate::deadline;
use crate::history::Value;
use crate::model::{Decision, Model, Timed};

/// Judges all objects.
pub(super) fn judge<M: Model>(
    model: &M,
    objects: &Objects<'_, M::Call>,
    partition: Partition,
    bounds: &Bounds,
) -> Judgement {
    let started = now();
    let apart = judge_each(model, objects, bounds, started);
    if partition == Partition::ByObject
        || objects.calls.len() < 2
        || matches!(apart, Judgement::Illegal { .. })
    {
        return apart;
    }
    let plan = Plan::new(model, &objects.calls);
    match search(model, &plan, Lookahead::On, Budget::new(bounds, started)) {
        Found::Order(_) => Judgement::Linearizable,
        Found::Nothing(_) => Judgement::Illegal {
            object: Value::Nil,
            reason: String::new(),
        },
        Found::GaveUp(exhausted) => Judgement::Unknown(exhausted.to_string()),
    }
}

/// Steps that every search may take in its first turn, for each call of the object. A search that
/// finds an order without a detour takes about one step a call.
const FIRST_TURN: u64 = 16;

/// How much longer each turn of an object is than the turn before.
const GROWTH: u64 = 8;

/// An object that has no verdict yet, with the length of its next turn.
#[derive(Clone, Copy)]
struct Turn {
    object: usize,
    /// `None` before the first turn.
    steps: Option<u64>,
}

/// Judges each object by itself. Objects take turns that grow longer, so that one that is hard to
/// decide does not delay the failure of another. Repeated searches add a seventh to the time of the
/// longest.
fn judge_each<M: Model>(
    model: &M,
    objects: &Objects<'_, M::Call>,
    bounds: &Bounds,
    started: Instant,
) -> Judgement {
    let stop = AtomicBool::new(false);
    let first = (0..objects.calls.len()).map(|object| Turn {
        object,
        steps: None,
    });
    let turns = Mutex::new(first.collect());
    let threads = bounds.jobs.min(objects.calls.len());
    let work = || take_turns(model, objects, bounds, started, &turns, &stop);
    if threads < 2 {
        return work();
    }
    let deadline = deadline::current();
    let verdict = Mutex::new(Judgement::Linearizable);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                let found = deadline::within(deadline, work)
                    .unwrap_or_else(|_| Judgement::Unknown(Exhausted::Time.to_string()));
                let mut verdict = verdict.lock();
                if rank(&found) > rank(&verdict) {
                    *verdict = found;
                }
            });
        }
    });
    verdict.into_inner()
}

/// Judges objects in turn until all have a verdict or one is illegal.
///
/// A thread that finds no object waiting can end: each object that may come back belongs to a
/// thread that is still at work.
fn take_turns<M: Model>(
    model: &M,
    objects: &Objects<'_, M::Call>,
    bounds: &Bounds,
    started: Instant,
    turns: &Mutex<VecDeque<Turn>>,
    stop: &AtomicBool,
) -> Judgement {
    let mut verdict = Judgement::Linearizable;
    let waiting = || turns.lock();
    loop {
        let Some(turn) = waiting().pop_front() else {
            return verdict;
        };
        let calls = &objects.calls[turn.object];
        let steps = match turn.steps {
            Some(steps) => steps,
            None => FIRST_TURN * (calls.len() as u64 + 256),
        };
        let budget = Budget::new(bounds, started).for_turn(steps, stop);
        match judge_one(model, calls, turn, budget) {
            Ok(Decision::Linearizable) => {}
            Ok(Decision::Illegal(reason)) => {
                stop.store(true, Ordering::Relaxed);
                return Judgement::Illegal {
                    object: objects.keys[turn.object].clone(),
                    reason,
                };
            }
            Err(Exhausted::Stopped) => return verdict,
            Err(Exhausted::Steps) => waiting().push_back(Turn {
                steps: Some(steps.saturating_mul(GROWTH)),
                ..turn
            }),
            // Another object may still be illegal, and that verdict is stronger.
            Err(exhausted) => verdict = Judgement::Unknown(exhausted.to_string()),
        }
    }
}

fn judge_one<M: Model>(
    model: &M,
    calls: &Vec<Timed<M::Call>>,
    turn: Turn,
    budget: Budget<'_>,
) -> Result<Decision, Exhausted> {
    // If the model could decide the object, it has done so in the first turn.
    if turn.steps.is_none()
        && let Some(decision) = model.decide(calls)
    {
        return Ok(decision);
    }
    let plan = Plan::new(model, std::slice::from_ref(calls));
    match search(model, &plan, Lookahead::On, budget) {
        Found::Order(_) => Ok(Decision::Linearizable),
        Found::Nothing(_) => Ok(Decision::Illegal(String::new())),
        Found::GaveUp(exhausted) => Err(exhausted),
    }
}

/// Orders judgements by strength.
fn rank(judgement: &Judgement) -> u8 {
    match judgement {
        Judgement::Linearizable => 0,
        Judgement::Unknown(_) => 1,
        Judgement::Illegal { .. } => 2,
    }
}
