//! Linearizability: does one order of all operations respect real time and explain every response?
//!
//! | file | noun |
//! |---|---|
//! | [`bounds`] | time, memory and threads that a search may use |
//! | `plan` | the calls of a history, prepared for the search |
//! | `states` | every state that a search has reached, under a small number |
//! | `min_tree` | the next number in a list that is below a bound |
//! | `mask` | bit sets of open calls |
//! | `used_sets` | sets of calls of unknown outcome that took effect |
//! | `search` | the search itself, and how it avoids trying every order |
//! | `objects` | the objects of a history on several threads; the first illegal one ends all |
//! | [`explain`] | the shortest prefix that fails, and why it fails |
//! | [`linearization`] | the whole order with the state after each operation, for reports |
//! | [`shrink`] | a smaller history with the same verdict |
//!
//! # From a history to a verdict
//!
//! 1. Failed operations are dropped, because they did not happen. The model reads the others, and
//!    they are split by object ([`Model::object`]). A history is linearizable exactly if the
//!    history of each object is.
//! 2. The model may decide an object without a search ([`Model::decide`]). A register with unique
//!    values takes O(n log n).
//! 3. Every other object is searched, several at a time on several threads.
//! 4. Bisection finds the shortest prefix of a failing history that fails too. This works because
//!    every prefix of a linearizable history is linearizable. That prefix is then explained.
//!
//! With [`Partition::Off`] all objects are searched together, as one state. Each object is judged
//! alone first, because a history cannot be linearizable if one of its objects is not.

pub mod bounds;
pub mod explain;
pub mod linearization;
mod mask;
mod min_tree;
mod objects;
mod plan;
mod search;
pub mod shrink;
mod states;
mod used_sets;

use rustc_hash::FxHashMap;

pub use bounds::Bounds;
pub use explain::Explanation;
pub use linearization::Linearization;

use self::bounds::{Budget, Exhausted};
use self::search::{Found, Lookahead};
use super::{Checker, Report};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Process, Value};
use crate::model::{Model, OPEN, Timed};

/// Whether objects are judged separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partition {
    /// Each object is judged separately.
    ByObject,
    /// All objects are judged in one search.
    Off,
}

/// Judges whether a history is linearizable with respect to a model.
pub struct Linearizability<M> {
    model: M,
    partition: Partition,
    bounds: Bounds,
}

/// The result of judging a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// An order explains every response.
    Linearizable,
    /// No order explains every response. The history of `object` alone shows it.
    Illegal {
        /// The object. It is [`Value::Nil`] if the model has one object only, or if all were
        /// searched together.
        object: Value,
        /// The reason, if the model decided without a search. Otherwise it is empty.
        reason: String,
    },
    /// A bound was reached, or the model cannot read the history. The text says which.
    Unknown(String),
}

impl<M: Model> Linearizability<M> {
    /// Judges histories with respect to `model`, each object separately, with
    /// [generous](Bounds::generous) bounds.
    pub fn of(model: M) -> Self {
        Self {
            model,
            partition: Partition::ByObject,
            bounds: Bounds::generous(),
        }
    }

    /// Sets the bounds.
    #[must_use]
    pub fn within(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Sets whether objects are judged separately.
    #[must_use]
    pub fn partitioned(mut self, partition: Partition) -> Self {
        self.partition = partition;
        self
    }

    /// Judges a history without an explanation.
    pub fn judge(&self, history: &History) -> Judgement {
        self.judge_within(history, &self.bounds)
    }

    fn judge_within(&self, history: &History, bounds: &Bounds) -> Judgement {
        match self.objects(history.operations()) {
            Ok(objects) => objects::judge(&self.model, &objects, self.partition, bounds),
            Err(reason) => Judgement::Unknown(reason),
        }
    }

    /// Returns an order that explains every response, as indexes into `history`. An operation of
    /// unknown outcome is left out unless the order needs it. Returns `None` if no order exists or
    /// a bound was reached.
    pub fn order(&self, history: &History) -> Option<Vec<usize>> {
        let objects = self.objects(history.operations()).ok()?;
        let order = self.find_order(&objects.calls, &self.bounds)?.ok()?;
        Some(
            order
                .into_iter()
                .map(|(number, _)| number as usize)
                .collect(),
        )
    }

    /// Returns an order that explains every response, as operations with their calls, or `None` if
    /// no order exists.
    ///
    /// # Errors
    /// When the search reached a bound.
    fn find_order(
        &self,
        objects: &[Vec<Timed<M::Call>>],
        bounds: &Bounds,
    ) -> Option<Result<Order<M::Call>, Exhausted>> {
        let plan = plan::Plan::new(&self.model, objects);
        let budget = Budget::new(bounds, bounds::now());
        match search::search(&self.model, &plan, Lookahead::On, budget) {
            Found::Order(order) => Some(Ok(plan.with_calls(&order))),
            Found::Nothing(_) => None,
            Found::GaveUp(exhausted) => Some(Err(exhausted)),
        }
    }

    /// Whether a history has a response that could be wrong. The error names the first operation
    /// that the model does not understand.
    fn can_fail(&self, history: &History) -> Result<bool, String> {
        history.clients().try_fold(false, |can_fail, operation| {
            let call = match operation.outcome {
                Outcome::Failed => self.model.call(&Operation {
                    outcome: Outcome::Unknown,
                    ..operation.clone()
                }),
                Outcome::Ok | Outcome::Unknown => self.model.call(operation),
            };
            match call.map_err(|error| format!("{operation}: {error}"))? {
                _ if !operation.is_ok() => Ok(can_fail),
                Some(call) => Ok(can_fail || self.model.can_be_wrong(&call)),
                None => Err(format!("{operation}: the model does not judge it")),
            }
        })
    }

    /// Reads the operations with the model and splits them by object.
    fn objects<'a>(&self, operations: &'a [Operation]) -> Result<Objects<'a, M::Call>, String> {
        let mut objects = Objects {
            keys: Vec::new(),
            calls: Vec::new(),
        };
        let mut known: FxHashMap<&Value, usize> = FxHashMap::default();
        for (number, operation) in (0..).zip(operations) {
            deadline::look();
            if operation.process == Process::Nemesis || operation.outcome == Outcome::Failed {
                continue;
            }
            let read = self
                .model
                .call(operation)
                .map_err(|error| format!("{operation}: {error}"))?;
            let Some(call) = read else { continue };
            let key = self.model.object(operation).unwrap_or(NIL);
            // Consecutive operations are often about the same object, so the last one is compared
            // first.
            let object = match objects.keys.last() {
                Some(last) if *last == key => objects.keys.len() - 1,
                _ => *known.entry(key).or_insert_with(|| {
                    objects.keys.push(key);
                    objects.calls.push(Vec::new());
                    objects.keys.len() - 1
                }),
            };
            objects.calls[object].push(Timed {
                call,
                invoked: operation.invoked.order,
                returned: operation.returned().map_or(OPEN, |moment| moment.order),
                operation: number,
            });
        }
        Ok(objects)
    }
}

const NIL: &Value = &Value::Nil;

/// An order, as operations with their calls.
type Order<C> = Vec<(u32, C)>;

/// The calls of each object, in the order of their invocations.
struct Objects<'a, C> {
    keys: Vec<&'a Value>,
    calls: Vec<Vec<Timed<C>>>,
}

impl<M: Model> Checker for Linearizability<M> {
    fn check(&self, history: &History) -> Report {
        let can_fail = match self.can_fail(history) {
            Ok(can_fail) => can_fail,
            Err(reason) => return Report::misfit(reason),
        };
        let report = match self.judge(history) {
            Judgement::Linearizable => match self.model.has_evidence(history) {
                Ok(true) if can_fail => Report::pass().counting(history.clients()),
                Ok(_) => Report::unknown(
                    "no operation has a response that could be wrong, so nothing was judged",
                ),
                Err(reason) => Report::misfit(reason),
            },
            Judgement::Unknown(reason) => Report::unknown(reason),
            Judgement::Illegal { object, reason } => {
                // The verdict is known. If the deadline passes during the explanation, the failure
                // is reported without one.
                let explained =
                    deadline::within(deadline::current(), || self.explain(history, &object));
                let explained =
                    explained.map(|explanation| self.with_cause(explanation, history, &object));
                let said = match &explained {
                    _ if !reason.is_empty() => reason,
                    Ok(explanation) => explanation.reason(),
                    Err(_) => "not linearizable; the time ended before an explanation was found"
                        .to_owned(),
                };
                let said = if object.is_nil() {
                    said
                } else {
                    format!("object {object}: {said}")
                };
                match explained {
                    Err(_) => Report::fail(said),
                    Ok(explanation) => {
                        let picture = serde_json::to_value(&explanation).unwrap_or_default();
                        Report::fail(said)
                            .with_evidence(explanation.lines())
                            .with("explanation", picture)
                    }
                }
            }
        };
        report.with("operations", history.len())
    }
}
