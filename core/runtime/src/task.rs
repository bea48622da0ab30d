//! Tasks. A runtime runs futures without a result, and a [`Slot`] carries the result.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use crate::{BoxFuture, current};

/// Starts a task of the current machine. Dropping the handle leaves the task running.
pub fn spawn<F>(future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (input, result) = Slot::pair();
    // An `async` block around the future would store it twice.
    let task = future.map(move |value| input.put(value));
    Task {
        handle: current().spawn(Box::pin(task)),
        result,
    }
}

/// Starts a task that nobody waits for. This is cheaper than [`spawn`].
pub fn spawn_detached(task: BoxFuture<'static, ()>) {
    drop(current().spawn(task));
}

/// A handle on a task. As a future it yields the result of the task.
pub struct Task<T> {
    handle: Box<dyn TaskHandle>,
    result: Slot<T>,
}

impl<T> Task<T> {
    /// Ends the task at its next suspension point.
    pub fn abort(&self) {
        self.handle.abort();
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskEnd>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = self.handle.poll_unpin(context);
        ended.map_ok(|()| self.result.take())
    }
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").finish_non_exhaustive()
    }
}

/// A runtime's own handle on a task. As a future it completes when the task has ended.
pub trait TaskHandle: Future<Output = Result<(), TaskEnd>> + Send + Sync + Unpin {
    /// Ends the task at its next suspension point.
    fn abort(&self);
}

/// Why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskEnd {
    /// The task was aborted, or its machine stopped.
    #[error("the task was aborted")]
    Aborted,
    /// The task panicked.
    #[error("the task panicked")]
    Panicked,
}

/// Holds the result of a task or job until its caller takes it.
pub(crate) struct Slot<T>(Arc<Mutex<Option<T>>>);

impl<T> Slot<T> {
    /// Two handles on one empty slot.
    pub(crate) fn pair() -> (Self, Self) {
        let slot = Arc::default();
        (Self(Arc::clone(&slot)), Self(slot))
    }

    pub(crate) fn put(self, value: T) {
        *self.0.lock() = Some(value);
    }

    pub(crate) fn take(&self) -> T {
        let value = self.0.lock().take();
        value.expect("the runtime reports success only after the result is stored")
    }
}
