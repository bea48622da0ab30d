//! Sequential models of systems: a state, and the effect and response of each call.
//!
//! | file | noun |
//! |---|---|
//! | [`register`] | one value with read, write and compare-and-set |
//! | [`kv`] | keys with string values: get, put, append |
//! | [`map`] | transactions over several keys |
//! | [`lock`] | a lock with fencing tokens |
//!
//! Linearizability needs nothing but a [`Model`] of the system. A small one:
//!
//! ```
//! use quorate_jepsen_style::check::{Checker, Verdict, linear::Linearizability};
//! use quorate_jepsen_style::history::{Operation, read::read};
//! use quorate_jepsen_style::model::Model;
//!
//! struct Light; // It can be switched and observed.
//!
//! impl Model for Light {
//!     type State = bool;
//!     type Call = Option<bool>; // The state that a look saw. A switch sees nothing.
//!     fn init(&self) -> bool { false }
//!     fn call(&self, operation: &Operation) -> Result<Option<Self::Call>, String> {
//!         match operation.function.as_str() {
//!             "switch" => Ok(Some(None)),
//!             "look" => Ok(operation.output.as_bool().map(Some)),
//!             other => Err(format!("a light cannot {other}")),
//!         }
//!     }
//!     fn step(&self, on: &bool, call: &Self::Call) -> Option<bool> {
//!         call.map_or(Some(!on), |seen| (seen == *on).then_some(*on))
//!     }
//! }
//! let log = r#"{"process":1,"type":"invoke","f":"switch"}
//! {"process":1,"type":"ok","f":"switch"}
//! {"process":2,"type":"invoke","f":"look"}
//! {"process":2,"type":"ok","f":"look","value":false}"#;
//! let report = Linearizability::of(Light).check(&read(log.as_bytes(), None).unwrap());
//! assert_eq!(report.verdict, Verdict::Fail);
//! ```

pub mod kv;
pub mod lock;
pub mod map;
pub mod register;

use std::hash::Hash;

use crate::history::{History, Operation, Shape, Value};

/// A sequential specification.
///
/// The methods `init`, `call` and `step` are required and define the meaning. All others are hints
/// that make the search faster. A wrong hint leads to wrong verdicts.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Model: Send + Sync {
    /// The state of the system.
    type State: Clone + Eq + Hash;
    /// A call with its response, or without one if the outcome is unknown.
    type Call: Clone + Eq + Hash + Send + Sync;

    /// The initial state.
    fn init(&self) -> Self::State;

    /// Converts a recorded operation. A failed operation did not happen. It is converted as one of
    /// unknown outcome, only to see whether the model understands it.
    ///
    /// `Ok(None)` means that an operation without a response says nothing, for example a read. An
    /// error, or `None` for an operation that has succeeded, makes the history a
    /// [misfit](crate::check::Report::misfit).
    fn call(&self, operation: &Operation) -> Result<Option<Self::Call>, String>;

    /// Returns the state after `call`, or `None` if the recorded response is wrong in `state`. A
    /// call of unknown outcome has no response that could be wrong.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;

    /// The object that an operation is about. Objects are judged separately, because a history is
    /// linearizable exactly if the history of each object is (Herlihy & Wing 1990, section 3.1).
    fn object<'a>(&self, operation: &'a Operation) -> Option<&'a Value> {
        None
    }

    /// Whether the response of `call` is wrong in some state. A history without such a response
    /// proves nothing, and its verdict is *unknown*.
    fn can_be_wrong(&self, call: &Self::Call) -> bool {
        true
    }

    /// Like [`Model::can_be_wrong`], for rules that need several operations. It is asked only about
    /// a linearizable history. An error makes that history a misfit.
    fn has_evidence(&self, history: &History) -> Result<bool, String> {
        Ok(true)
    }

    /// Whether `call` never changes the state. The search places such a call as soon as its
    /// response is right, and tries nothing else.
    fn is_read_only(&self, call: &Self::Call) -> bool {
        false
    }

    /// Whether the response of `call` excludes many earlier states, so that [`Model::can_reach`] is
    /// worth asking.
    fn is_goal(&self, call: &Self::Call) -> bool {
        false
    }

    /// Whether some calls can lead from `state` to a state in which the response of `goal` is
    /// right. Calls that [reset](Model::resets) the state for `goal` are not considered.
    fn can_reach(&self, state: &Self::State, goal: &Self::Call) -> bool {
        true
    }

    /// Whether `call` can make the response of `goal` possible whatever the state before it was.
    fn resets(&self, call: &Self::Call, goal: &Self::Call) -> bool {
        true
    }

    /// Decides the history of one object without a search, if an algorithm for histories of this
    /// kind is known. `calls` are in the order of their invocations. Open calls are of unknown
    /// outcome and have no response.
    fn decide(&self, calls: &[Timed<Self::Call>]) -> Option<Decision> {
        None
    }

    /// Approximate number of heap bytes of `state`. The memory bound of a search counts them.
    fn heap_bytes(&self, state: &Self::State) -> usize {
        0
    }

    /// `state` as text for a person.
    fn describe(&self, state: &Self::State) -> String {
        String::new()
    }

    /// The part of `state` that `call` is about, as text for a person. A report shows it after each
    /// operation, so a model with a large state should not describe all of it.
    fn describe_for(&self, state: &Self::State, call: &Self::Call) -> String {
        self.describe(state)
    }
}

/// Checks the shapes of the functions that several models have.
fn check_shapes(operation: &Operation) -> Result<(), String> {
    match operation.function.as_str() {
        "read" | "get" => Shape::Nothing.argument(operation),
        "acquire" if matches!(operation.output, Value::Integer(0..)) => Ok(()),
        "write" | "put" | "append" | "acquire" | "release" => {
            Shape::Confirmation.response(operation)
        }
        "use" if operation.is_ok() && operation.output.as_bool().is_none() => {
            Err("the response must be true or false".to_owned())
        }
        "cas" | "use" => Shape::Decision.response(operation),
        "txn" => Shape::Steps.response(operation),
        _ => Ok(()),
    }
}

/// A call with its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timed<C> {
    /// The call.
    pub call: C,
    /// Position of the invocation among all events.
    pub invoked: u32,
    /// Position of the return among all events, or [`OPEN`] for an unknown outcome.
    pub returned: u32,
    /// Index of the operation in the history.
    pub operation: u32,
}

/// The return of a call of unknown outcome. It is later than every event, because the call may take
/// effect at any time.
pub const OPEN: u32 = u32::MAX;

impl<C> Timed<C> {
    /// Whether the outcome is unknown.
    pub fn is_open(&self) -> bool {
        self.returned == OPEN
    }
}

/// The result of [`Model::decide`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// There is an order that explains every response.
    Linearizable,
    /// No order explains every response, for this reason.
    Illegal(String),
}
