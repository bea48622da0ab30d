//! Generators: which operations a test invokes, when, and by which process.
//!
//! | file | noun |
//! |---|---|
//! | [`source`] | basic generators: lists, functions, unique values |
//! | [`mix`](mod@mix) | combinations: by weight, the first that is ready, separate processes |
//! | [`pace`] | rate and limits |
//! | [`phase`] | phases, each after all operations of the one before |
//! | [`keys`] | the same workload on many independent keys |
//!
//! A [`Generator`] is plain data with one method. It never waits, spawns a task or reads a clock.
//! It receives the time and the free processes, and returns the next step ([`Next`]). So a workload
//! depends only on the seed in its [`Context`], and any interpreter can run it.

pub mod keys;
pub mod mix;
pub mod pace;
pub mod phase;
pub mod source;

use std::time::Duration;

pub use keys::per_key;
pub use mix::{any, mix, reserve};
pub use pace::{limit, stagger, time_limit};
pub use phase::phases;
pub use source::{Unique, each, everywhere, forever, from_fn};

use crate::history::{Name, Operation, Process, Value};
use crate::random::Random;

/// An operation that a process should invoke.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ask {
    /// The function: `read`, `write` …
    pub function: Name,
    /// The object, or [`Value::Nil`] if there is only one.
    pub key: Value,
    /// The argument.
    pub input: Value,
}

impl Ask {
    /// Invokes `function` without an argument.
    pub fn new(function: &str) -> Self {
        Self {
            function: function.into(),
            key: Value::Nil,
            input: Value::Nil,
        }
    }

    /// Sets the argument.
    #[must_use]
    pub fn with(mut self, input: impl Into<Value>) -> Self {
        self.input = input.into();
        self
    }

    /// Sets the object.
    #[must_use]
    pub fn of(mut self, key: impl Into<Value>) -> Self {
        self.key = key.into();
        self
    }
}

/// The next step of a generator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// This process should invoke this operation now.
    Ask(Process, Ask),
    /// Nothing before this time, unless an operation completes.
    Wait(Duration),
    /// Nothing until an operation completes.
    Blocked,
    /// The generator is done.
    Done,
}

/// The situation in which a generator is asked.
pub struct Context<'a> {
    /// The time since the start of the run.
    pub now: Duration,
    /// Processes without an open operation, in order.
    pub free: &'a [Process],
    /// Number of open operations.
    pub open: usize,
    /// Number of client processes at a time. Process `p` runs on thread `p % clients`.
    pub clients: u32,
    /// Source of random choices.
    pub random: &'a mut Random,
}

impl Context<'_> {
    /// Draws one of the free clients. The first would get most operations, and so would its node.
    pub fn client(&mut self) -> Option<Process> {
        let clients = self
            .free
            .partition_point(|process| *process != Process::Nemesis);
        self.random.among(&self.free[..clients]).copied()
    }

    /// The same context with only `free` as free processes.
    pub fn among<'b>(&'b mut self, free: &'b [Process]) -> Context<'b> {
        Context {
            now: self.now,
            free,
            open: self.open,
            clients: self.clients,
            random: self.random,
        }
    }
}

/// A source of operations.
pub trait Generator: Send {
    /// Returns the next step. The interpreter invokes every operation that it receives.
    fn next(&mut self, context: &mut Context<'_>) -> Next;

    /// Receives every operation that completed.
    fn completed(&mut self, operation: &Operation) {
        let _ = operation;
    }
}

impl Generator for Box<dyn Generator> {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        (**self).next(context)
    }

    fn completed(&mut self, operation: &Operation) {
        (**self).completed(operation);
    }
}

/// The sooner of two steps. Neither may be an operation.
fn sooner(one: Next, other: Next) -> Next {
    match (one, other) {
        (Next::Wait(one), Next::Wait(other)) => Next::Wait(one.min(other)),
        (Next::Wait(until), _) | (_, Next::Wait(until)) => Next::Wait(until),
        (Next::Done, other) => other,
        (one, _) => one,
    }
}
