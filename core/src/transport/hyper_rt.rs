//! hyper's executor and timer, over the current runtime.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use crate::runtime::{self, BoxFuture};

/// Spawns every future as a task, which a client connection needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskExecutor;

/// The runtime's clock, for hyper's keepalive.
#[derive(Clone, Copy, Debug)]
pub(super) struct RuntimeTimer;

impl<F> hyper::rt::Executor<F> for TaskExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        runtime::spawn_detached(Box::pin(future));
    }
}

/// Polls a future once on the spot, and spawns a task only if the future has to wait.
///
/// A connection starts one future for each request when it has read the request's frames. A read of
/// the local state completes in that first poll. A task would cost an allocation, a pass through
/// the scheduler and often the wake-up of another thread, together more than the read itself. The
/// responses to all requests of one packet also leave in one packet. A future that waits, for a
/// proposal or for the rest of a body, is polled again by its task, which registers its own waker.
///
/// A panic ends its own request and nothing else, as in a task.
pub(super) fn run_inline(mut future: BoxFuture<'static, Option<()>>) {
    let mut context = Context::from_waker(Waker::noop());
    // The future is dropped after a panic, so its broken state is never used.
    let poll = AssertUnwindSafe(|| future.as_mut().poll(&mut context));
    match std::panic::catch_unwind(poll) {
        Ok(Poll::Ready(_)) => {}
        Ok(Poll::Pending) => runtime::spawn_detached(Box::pin(future.map(drop))),
        Err(_panic) => tracing::error!("a request ended in a panic"),
    }
}

impl hyper::rt::Timer for RuntimeTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(TimerSleep(Mutex::new(runtime::sleep(duration))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }

    /// By default hyper uses the process's clock. In a simulation `sleep` follows another clock,
    /// and keepalive would fire at random.
    fn now(&self) -> Instant {
        origin() + runtime::now().since_start()
    }
}

/// The runtime's time zero as a [`std::time::Instant`]. Any instant would do, because hyper uses
/// differences only.
fn origin() -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    #[expect(
        clippy::disallowed_methods,
        reason = "the type has no other constructor, and its value cancels out"
    )]
    *ORIGIN.get_or_init(Instant::now)
}

/// A sleep that is `Sync`, as hyper demands. The lock is never taken: all access is through `&mut`.
struct TimerSleep(Mutex<runtime::Sleep>);

impl Future for TimerSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let sleep = self.0.get_mut();
        sleep.as_mut().poll(context)
    }
}

impl hyper::rt::Sleep for TimerSleep {}
