//! Basic generators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Ask, Context, Generator, Next, sooner};
use crate::history::{Operation, Process, Value};

/// Which processes a generator uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asker {
    Clients,
    Nemesis,
}

impl Asker {
    fn free(self, context: &mut Context<'_>) -> Option<Process> {
        match self {
            Self::Clients => context.client(),
            Self::Nemesis => context
                .free
                .iter()
                .copied()
                .find(|process| *process == Process::Nemesis),
        }
    }
}

/// The operations of a list.
#[derive(Debug, Clone)]
pub struct Each {
    asks: std::vec::IntoIter<Ask>,
    asker: Asker,
}

/// Yields every operation of `asks` once, in order, for any free client.
pub fn each(asks: impl IntoIterator<Item = Ask>) -> Each {
    Each {
        asks: asks.into_iter().collect::<Vec<_>>().into_iter(),
        asker: Asker::Clients,
    }
}

impl Each {
    /// Lets the nemesis invoke the operations.
    #[must_use]
    pub fn by_nemesis(self) -> Self {
        Self {
            asker: Asker::Nemesis,
            ..self
        }
    }
}

impl Generator for Each {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        if self.asks.len() == 0 {
            return Next::Done;
        }
        let Some(process) = self.asker.free(context) else {
            return Next::Blocked;
        };
        self.asks
            .next()
            .map_or(Next::Done, |ask| Next::Ask(process, ask))
    }
}

/// Operations that a function returns.
pub struct FromFn<F> {
    make: F,
    asker: Asker,
}

/// Yields the operations that `make` returns, for any free client, until it returns `None`.
pub fn from_fn<F: FnMut(&mut Context<'_>) -> Option<Ask> + Send>(make: F) -> FromFn<F> {
    FromFn {
        make,
        asker: Asker::Clients,
    }
}

/// Repeats one operation for ever.
pub fn forever(ask: Ask) -> impl Generator {
    from_fn(move |_| Some(ask.clone()))
}

impl<F> FromFn<F> {
    /// Lets the nemesis invoke the operations.
    #[must_use]
    pub fn by_nemesis(self) -> Self {
        Self {
            asker: Asker::Nemesis,
            ..self
        }
    }
}

impl<F: FnMut(&mut Context<'_>) -> Option<Ask> + Send> Generator for FromFn<F> {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        let Some(process) = self.asker.free(context) else {
            return Next::Blocked;
        };
        (self.make)(context).map_or(Next::Done, |ask| Next::Ask(process, ask))
    }
}

/// One operation for each client.
#[derive(Debug, Clone)]
pub struct Everywhere {
    ask: Ask,
    /// When each thread may try again.
    due: BTreeMap<u32, Duration>,
    /// The processes that have succeeded.
    served: BTreeSet<Process>,
}

/// Lets each client repeat `ask` until it succeeds, so that every node is asked. The generator
/// needs a time limit, because a node may never serve.
pub fn everywhere(ask: Ask) -> Everywhere {
    Everywhere {
        ask,
        due: BTreeMap::new(),
        served: BTreeSet::new(),
    }
}

impl Generator for Everywhere {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        const PAUSE: Duration = Duration::from_millis(100);
        let mut soonest = if context.open > 0 {
            Next::Blocked
        } else {
            Next::Done
        };
        for process in context
            .free
            .iter()
            .filter(|process| !self.served.contains(process))
        {
            let Process::Client(number) = process else {
                continue;
            };
            let due = self.due.entry(number % context.clients).or_default();
            if *due <= context.now {
                *due = context.now + PAUSE;
                return Next::Ask(*process, self.ask.clone());
            }
            soonest = sooner(soonest, Next::Wait(*due));
        }
        soonest
    }

    fn completed(&mut self, operation: &Operation) {
        self.served
            .extend(operation.is_ok().then_some(operation.process));
    }
}

/// Values that never repeat. If all written values differ, a read tells which write it saw.
#[derive(Debug, Clone, Default)]
pub struct Unique {
    last: i64,
}

impl Unique {
    /// Returns a new value.
    pub fn value(&mut self) -> Value {
        self.last += 1;
        Value::Integer(self.last)
    }
}
