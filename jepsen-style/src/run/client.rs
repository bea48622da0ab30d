//! Clients: how a test calls the system, and what a response means.

use std::future::Future;
use std::pin::Pin;

use crate::history::{Outcome, Process, Value};
use crate::run::generator::Ask;

/// A boxed future. The clients of a run have different types.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A connection of one process to the system under test. The nemesis has a client too, which
/// injects faults.
///
/// If a client cannot tell whether an operation took effect, it returns [`Response::unknown`]. A
/// client never retries, because both requests of one operation could take effect.
pub trait Client: Send {
    /// Calls the system and waits for the response. The client chooses its own timeout.
    fn invoke<'a>(&'a mut self, ask: &'a Ask) -> Pending<'a, Response>;
}

/// Creates clients. A process whose operation had an unknown outcome is never used again. Its
/// thread continues as a new process with a new client.
pub trait Clients: Send {
    /// Creates a client for `process`.
    fn open(&mut self, process: Process) -> Box<dyn Client>;
}

impl<F: FnMut(Process) -> Box<dyn Client> + Send> Clients for F {
    fn open(&mut self, process: Process) -> Box<dyn Client> {
        self(process)
    }
}

/// The response to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The outcome of the operation.
    pub outcome: Outcome,
    /// The value in the response.
    pub output: Value,
    /// Why the operation failed or its outcome is unknown.
    pub error: Value,
    /// The node that received the operation.
    pub node: Value,
}

impl Response {
    /// The operation took effect and was answered with `output`.
    pub fn ok(output: impl Into<Value>) -> Self {
        Self {
            outcome: Outcome::Ok,
            output: output.into(),
            error: Value::Nil,
            node: Value::Nil,
        }
    }

    /// The operation did not take effect and never will, because of `error`.
    pub fn failed(error: impl Into<Value>) -> Self {
        Self {
            outcome: Outcome::Failed,
            output: Value::Nil,
            error: error.into(),
            node: Value::Nil,
        }
    }

    /// The outcome is unknown because of `error`.
    pub fn unknown(error: impl Into<Value>) -> Self {
        Self {
            outcome: Outcome::Unknown,
            output: Value::Nil,
            error: error.into(),
            node: Value::Nil,
        }
    }

    /// Sets the node that received the operation.
    #[must_use]
    pub fn from_node(mut self, node: impl Into<Value>) -> Self {
        self.node = node.into();
        self
    }

    /// Converts the response of a read. A read changes nothing, so one without a response has
    /// failed.
    #[must_use]
    pub fn of_read(mut self) -> Self {
        if self.outcome == Outcome::Unknown {
            self.outcome = Outcome::Failed;
        }
        self
    }
}
