//! Jobs that block a thread, such as calls of SQLite.

use std::fmt;
use std::sync::Arc;

use crate::task::Slot;
use crate::{BoxFuture, current, enter};

/// A blocking job, as a runtime gets it.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs a blocking job without blocking the tasks. The job is queued at the first poll.
pub async fn blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    let (job, result) = erase(job);
    let done = current().blocking(job);
    done.await;
    result.take()
}

/// Starts a worker, which is a dedicated thread in production. Tools show the first 15 bytes of
/// `name`.
#[must_use]
pub fn worker(name: &str) -> Worker {
    Worker(current().worker(name))
}

/// Runs blocking jobs one after the other, in the order in which they were queued. A clone shares
/// the queue.
#[derive(Clone)]
pub struct Worker(Arc<dyn JobQueue>);

impl Worker {
    /// Queues `job` at the first poll and returns its result. A queued job runs even if the future
    /// is dropped.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (job, result) = erase(job);
        self.0.run(job).await;
        result.take()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

/// A runtime's implementation of a [`Worker`].
pub trait JobQueue: Send + Sync {
    /// Queues `job`. The future completes when the job has run, and rethrows its panic.
    fn run(&self, job: Job) -> BoxFuture<'static, ()>;
}

/// Wraps a job so that it runs under the caller's runtime and leaves its result in the slot.
fn erase<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> (Job, Slot<T>) {
    let (input, result) = Slot::pair();
    let runtime = current();
    let job = move || {
        let _entered = enter(runtime);
        input.put(job());
    };
    (Box::new(job), result)
}
