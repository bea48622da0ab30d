//! The interface between a program and the world: time, randomness, tasks, network and disk.
//!
//! A program calls the functions of this crate for all of these, such as [`now`], [`spawn`] and
//! [`connect`]. They ask the [`Runtime`] of the current thread. That is [`tokio::TokioRuntime`],
//! unless a simulator has [entered](enter) a runtime in which everything follows a seed. So the
//! program is compiled once, and the same machine code runs in production and in simulations.
//!
//! In a simulation each task belongs to a machine, which decides its disk and its clocks. [`spawn`]
//! passes the machine on to the new task, so a task that is started in any other way is a bug.
//!
//! | file | what it holds |
//! |---|---|
//! | `clock.rs` | [`Instant`] and [`WallTime`] |
//! | `task.rs` | [`Task`]: a handle on a spawned future |
//! | `worker.rs` | [`Worker`] and [`blocking`]: jobs that block a thread |
//! | `net.rs` | [`Stream`] and [`Listener`] |
//! | `disk.rs` | [`Disk`] and [`File`]: the files outside SQLite |
//! | `buggify.rs` | fault points and events, which only a simulator uses |
//! | `watch.rs` | a watch channel that wakes its receivers in order |
//! | `tokio.rs` | the production runtime |
//! | `std_disk.rs` | its files |
//! | `contract.rs` | the contract of every runtime, as tests (feature `contract`) |

pub mod buggify;
pub mod clock;
#[cfg(any(test, feature = "contract"))]
pub mod contract;
pub mod disk;
pub mod net;
pub mod std_disk;
mod task;
pub mod tokio;
pub mod watch;
mod worker;

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

pub use self::tokio::yield_now;
pub use buggify::{is_observed, observe};
pub use clock::{Instant, WallTime};
pub use disk::{Access, Disk, File, Found, Lock, Open};
pub use futures_util::future::BoxFuture;
pub use net::{Listener, Stream};
pub use task::{Task, TaskEnd, TaskHandle, spawn, spawn_detached};
pub use worker::{Job, JobQueue, Worker, blocking, worker};

/// A sleep in progress.
pub type Sleep = BoxFuture<'static, ()>;

/// An implementation of the world. The functions of this crate with the same names describe the
/// methods.
pub trait Runtime: Sync {
    /// See [`now`].
    fn now(&self) -> Instant;
    /// See [`wall`].
    fn wall(&self) -> WallTime;
    /// See [`sleep`].
    fn sleep(&self, duration: Duration) -> Sleep;
    /// See [`spawn`].
    fn spawn(&self, task: BoxFuture<'static, ()>) -> Box<dyn TaskHandle>;
    /// See [`random`].
    fn random(&self) -> u64;
    /// See [`secret`].
    fn secret(&self, bytes: &mut [u8]);
    /// See [`listen`].
    fn listen<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// See [`connect`].
    fn connect<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;
    /// See [`blocking`]. The future completes when the job has run, and rethrows its panic.
    fn blocking(&self, job: Job) -> BoxFuture<'static, ()>;
    /// See [`worker()`].
    fn worker(&self, name: &str) -> Arc<dyn JobQueue>;
    /// See [`disk()`].
    fn disk(&self) -> Arc<dyn Disk>;

    /// See [`is_simulated`].
    fn is_simulated(&self) -> bool {
        false
    }

    /// See [`is_observed`].
    fn is_observed(&self) -> bool {
        false
    }

    /// See [`observe`].
    fn observe(&self, _event: &dyn Any) {}

    /// See [`fault_point!`]. Returns the delay that the task has to wait for, if there is one.
    fn fault_point(&self, _point: &'static str) -> Option<Sleep> {
        None
    }

    /// See [`fails!`].
    fn fails(&self, _point: &'static str) -> bool {
        false
    }
}

thread_local! {
    static CURRENT: Cell<&'static dyn Runtime> = const { Cell::new(&tokio::TokioRuntime::REAL) };
}

fn current() -> &'static dyn Runtime {
    CURRENT.get()
}

/// Makes `runtime` the runtime of this thread until the guard is dropped. Blocking jobs inherit
/// it; other threads do not. Only simulators and tests call this.
pub fn enter(runtime: &'static dyn Runtime) -> Entered {
    Entered {
        previous: CURRENT.replace(runtime),
        thread_bound: PhantomData,
    }
}

/// Restores the previous runtime of its thread when it is dropped.
#[must_use = "the runtime is left when the guard is dropped"]
pub struct Entered {
    previous: &'static dyn Runtime,
    thread_bound: PhantomData<*const ()>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

/// The monotonic clock of the current machine.
#[must_use]
pub fn now() -> Instant {
    current().now()
}

/// The wall clock of the current machine.
#[must_use]
pub fn wall() -> WallTime {
    current().wall()
}

/// Completes after `duration` of the current machine's monotonic clock.
pub fn sleep(duration: Duration) -> Sleep {
    current().sleep(duration)
}

/// Completes at the [next multiple](Instant::until_round) of `period`. Periodic tasks whose periods
/// divide each other then share one wake-up of an idle process.
pub fn next_round(period: Duration) -> Sleep {
    sleep(now().until_round(period))
}

/// Randomness for jitter and for spreading load, never for secrets.
#[must_use]
pub fn random() -> u64 {
    current().random()
}

/// Randomness for keys, tokens and ids: from the operating system in production, from the seed in a
/// simulation.
pub fn secret(bytes: &mut [u8]) {
    current().secret(bytes);
}

/// Whether the run has to follow from a seed. Such a run cannot use a library that draws random
/// numbers from the operating system.
#[must_use]
pub fn is_simulated() -> bool {
    current().is_simulated()
}

/// Listens at `address`, which is `host:port`. In production `unix:PATH` works too.
pub fn listen(address: &str) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
    current().listen(address)
}

/// Connects to `address`, as for [`listen`]. This may never complete, because a network can swallow
/// packets.
pub fn connect(address: &str) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
    current().connect(address)
}

/// The disk of the current machine.
#[must_use]
pub fn disk() -> Arc<dyn Disk> {
    current().disk()
}

/// A deadline that passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

/// Runs `future` for at most `duration`. The future is polled first, so a future that is ready wins
/// against a duration of zero.
///
/// # Errors
/// [`Elapsed`] when the time is up first.
pub async fn timeout<F: Future>(duration: Duration, future: F) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut sleep = sleep(duration);
    std::future::poll_fn(|context| {
        if let Poll::Ready(value) = future.as_mut().poll(context) {
            return Poll::Ready(Ok(value));
        }
        sleep.as_mut().poll(context).map(|()| Err(Elapsed))
    })
    .await
}
