//! Rate and limits of a generator.

use std::time::Duration;

use super::{Context, Generator, Next};
use crate::history::Operation;

/// A generator with pauses.
pub struct Stagger<G> {
    mean: Duration,
    due: Option<Duration>,
    inner: G,
}

/// Adds pauses between the operations of `inner`. They are random between zero and twice `mean`.
///
/// A pause starts when the previous operation was due, not when it was invoked. So the load does
/// not drop while the system stalls.
pub fn stagger<G: Generator>(mean: Duration, inner: G) -> Stagger<G> {
    Stagger {
        mean,
        due: None,
        inner,
    }
}

impl<G: Generator> Generator for Stagger<G> {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        let due = *self.due.get_or_insert(context.now);
        if context.now < due {
            return Next::Wait(due);
        }
        let next = self.inner.next(context);
        if matches!(next, Next::Ask(..)) {
            let twice = u64::try_from(self.mean.as_nanos())
                .unwrap_or(u64::MAX)
                .saturating_mul(2);
            self.due =
                Some(due + Duration::from_nanos(context.random.below(twice.saturating_add(1))));
        }
        next
    }

    fn completed(&mut self, operation: &Operation) {
        self.inner.completed(operation);
    }
}

/// A limited number of operations.
pub struct Limit<G> {
    left: u64,
    inner: G,
}

/// Takes the first `number` operations of `inner`.
pub fn limit<G: Generator>(number: u64, inner: G) -> Limit<G> {
    Limit {
        left: number,
        inner,
    }
}

impl<G: Generator> Generator for Limit<G> {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        if self.left == 0 {
            return Next::Done;
        }
        let next = self.inner.next(context);
        if matches!(next, Next::Ask(..)) {
            self.left -= 1;
        }
        next
    }

    fn completed(&mut self, operation: &Operation) {
        self.inner.completed(operation);
    }
}

/// A generator with a time limit.
pub struct TimeLimit<G> {
    time: Duration,
    end: Option<Duration>,
    inner: G,
}

/// Takes the operations of `inner` for `time`, starting with its first step.
pub fn time_limit<G: Generator>(time: Duration, inner: G) -> TimeLimit<G> {
    TimeLimit {
        time,
        end: None,
        inner,
    }
}

impl<G: Generator> Generator for TimeLimit<G> {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        let end = *self.end.get_or_insert(context.now + self.time);
        if context.now >= end {
            return Next::Done;
        }
        match self.inner.next(context) {
            Next::Wait(until) => Next::Wait(until.min(end)),
            // An operation that never completes must not extend the time.
            Next::Blocked => Next::Wait(end),
            next => next,
        }
    }

    fn completed(&mut self, operation: &Operation) {
        self.inner.completed(operation);
    }
}
