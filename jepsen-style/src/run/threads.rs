//! Runs a test on threads of this machine, against real processes.
//!
//! [`run`] needs no asynchronous runtime. Each operation has a thread of its own, so that a client
//! may block ([`Blocking`]).
//!
//! ```
//! use std::sync::{Arc, Mutex};
//! use quorate_jepsen_style::check::{Checker, Verdict, linear::Linearizability};
//! use quorate_jepsen_style::run::client::{Response, Client};
//! use quorate_jepsen_style::run::generator::{Ask, each};
//! use quorate_jepsen_style::history::{Process, Value};
//! use quorate_jepsen_style::run::interpreter::Settings;
//! use quorate_jepsen_style::model::register::Register;
//! use quorate_jepsen_style::run::threads::{Blocking, run};
//!
//! let store = Arc::new(Mutex::new(Value::Nil)); // The system under test.
//! let mut clients = |_: Process| -> Box<dyn Client> {
//!     let store = Arc::clone(&store);
//!     Box::new(Blocking(move |ask: &Ask| match ask.function.as_str() {
//!         "read" => Response::ok(store.lock().unwrap().clone()),
//!         _ => {
//!             *store.lock().unwrap() = ask.input.clone();
//!             Response::ok(Value::Nil)
//!         }
//!     }))
//! };
//! let mut asks = each([Ask::new("write").with(7), Ask::new("read")]);
//! let history = run(&Settings::of(1), &mut clients, &mut asks, &mut |_| ()).unwrap();
//! let report = Linearizability::of(Register::default()).check(&history);
//! assert_eq!((history.len(), report.verdict), (2, Verdict::Pass));
//! ```

use std::cell::Cell;
use std::future::{Future, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::deadline::now;
use crate::history::{Event, History, PairError};
use crate::run::client::{Client, Clients, Pending, Response};
use crate::run::generator::{Ask, Generator};
use crate::run::interpreter::{self, Runtime, Settings};

/// Runs `generator` against the clients of `clients` in real time, and passes every event to
/// `recorder` at once. See [`interpreter::run`].
///
/// # Errors
/// When a generator invokes an operation of a process that has one open.
pub fn run(
    settings: &Settings,
    clients: &mut dyn Clients,
    generator: &mut dyn Generator,
    recorder: &mut (dyn FnMut(&Event) + Send),
) -> Result<History, PairError> {
    let threads = Threads { started: now() };
    block_on(interpreter::run(
        &threads, settings, clients, generator, recorder,
    ))
}

/// A client that is a function. It may block, because each call has a thread of its own.
pub struct Blocking<F>(pub F);

impl<F: FnMut(&Ask) -> Response + Send> Client for Blocking<F> {
    fn invoke<'a>(&'a mut self, ask: &'a Ask) -> Pending<'a, Response> {
        Box::pin(ready((self.0)(ask)))
    }
}

/// Real time, and a thread for each task.
struct Threads {
    started: Instant,
}

impl Runtime for Threads {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn sleep(&self, time: Duration) -> Pending<'static, ()> {
        Box::pin(Sleep(now() + time))
    }

    fn spawn(&self, task: Pending<'static, ()>) {
        #[expect(
            clippy::disallowed_methods,
            reason = "this is the runtime for real processes, and no simulation has it"
        )]
        thread::spawn(|| block_on(task));
    }
}

thread_local! {
    /// When the thread has to poll its future again, unless it is woken before.
    static DUE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Completes at this time. It works only in [`block_on`].
struct Sleep(Instant);

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if now() >= self.0 {
            return Poll::Ready(());
        }
        DUE.set(Some(DUE.get().map_or(self.0, |due| due.min(self.0))));
        Poll::Pending
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        DUE.set(None);
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        match DUE.get() {
            Some(due) => thread::park_timeout(due.saturating_duration_since(now())),
            None => thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Operation, Process, Value};
    use crate::run::generator::{forever, limit, stagger};

    #[test]
    fn calls_that_block_do_not_wait_for_each_other() {
        let barrier = Arc::new(std::sync::Barrier::new(4));
        let mut clients = |_: Process| -> Box<dyn Client> {
            let barrier = Arc::clone(&barrier);
            Box::new(Blocking(move |_: &Ask| {
                // No client passes before all four are here.
                barrier.wait();
                Response::ok(Value::Nil)
            }))
        };
        let reads = limit(
            8,
            stagger(Duration::from_micros(10), forever(Ask::new("read"))),
        );
        let history = run(&Settings::of(4), &mut clients, &mut { reads }, &mut |_| ());
        assert!(history.unwrap().operations().iter().all(Operation::is_ok));
    }
}
