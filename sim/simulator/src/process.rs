//! A process on a simulated machine: what runs from a start to the next stop.
//!
//! A program asks for time and tasks without a handle. So each thread remembers the *current
//! process*, whose task it polls. [`ProcessTask`] wraps every task to keep that true. The wrapper
//! also handles a machine without power, a paused machine and a panic, in the same way over both
//! engines.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::{Instant, TaskEnd};
use tokio::sync::oneshot;

use crate::disk::Mount;
use crate::engine::{MachineTask, Time};
use crate::machine::Machine;

/// A process, with what its tasks share.
pub(crate) struct Process {
    /// No other simulated process of any simulation has the same number.
    number: u64,
    pub(crate) machine: Arc<Machine>,
    pub(crate) mount: Mount,
    over: AtomicBool,
    /// The futures of all tasks, by the number of the task.
    futures: Mutex<BTreeMap<u64, Weak<SharedFuture>>>,
}

impl Process {
    pub(crate) fn new(machine: Arc<Machine>) -> Arc<Self> {
        static PROCESSES: AtomicU64 = AtomicU64::new(0);
        let mount = machine.disk().mount();
        Arc::new(Self {
            number: PROCESSES.fetch_add(1, Ordering::Relaxed),
            machine,
            mount,
            over: AtomicBool::new(false),
            futures: Mutex::default(),
        })
    }

    /// Ends the process. None of its tasks is polled any more.
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_ended() || !self.machine.disk().is_powered()
    }

    fn is_ended(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Drops the futures of all tasks, in the order in which the tasks were made.
    ///
    /// A future that is dropped closes its connections, and a trace shows in which order. An engine
    /// does not keep the same order in each run. For example, tokio keeps tasks in lists by the
    /// last bits of their numbers (`OwnedTasks`), and those count the tasks of all simulations.
    fn drop_all(self: &Arc<Self>) {
        let futures = std::mem::take(&mut *self.futures.lock());
        let _entered = enter(self);
        for future in futures.into_values() {
            if let Some(future) = future.upgrade() {
                future.drop_future();
            }
        }
    }
}

/// The future of a task until the task has ended. It is locked while it is polled.
struct SharedFuture(Mutex<Option<MachineTask>>);

impl SharedFuture {
    fn drop_future(&self) {
        // A future that is being polled is dropped by its task.
        let future = self.0.try_lock().and_then(|mut held| held.take());
        // Not under the lock, because a destructor may do anything.
        drop(future);
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<Process>>> = const { RefCell::new(None) };
    /// How long the world has run, once the current task has asked.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The monotonic clock of the current machine, once the current task has asked.
    static SHOWN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// How long the world has run. A poll asks often and takes no simulated time, so `ask` is called
/// only once in a poll.
pub(crate) fn elapsed_by(ask: impl FnOnce() -> Duration) -> Duration {
    if let Some(elapsed) = ELAPSED.get() {
        return elapsed;
    }
    let elapsed = ask();
    if CURRENT.with_borrow(Option::is_some) {
        ELAPSED.set(Some(elapsed));
    }
    elapsed
}

/// The monotonic clock of the current process, which `read` reads once in a poll. `None` if there
/// is no current process.
pub(crate) fn shown_by(read: impl FnOnce(&Process) -> Instant) -> Option<Instant> {
    if SHOWN.get().is_none() {
        SHOWN.set(with_current(read));
    }
    SHOWN.get()
}

/// The process whose task is being polled.
pub(crate) fn current() -> Option<Arc<Process>> {
    CURRENT.with_borrow(Clone::clone)
}

/// The number of the process whose task is being polled, unless that process has ended.
pub(crate) fn running_process() -> Option<u64> {
    with_current(|process| (!process.is_ended()).then_some(process.number)).flatten()
}

/// Applies `read` to the process whose task is being polled. `read` must not change the current
/// process.
pub(crate) fn with_current<T>(read: impl FnOnce(&Process) -> T) -> Option<T> {
    CURRENT.with_borrow(|process| process.as_deref().map(read))
}

/// Makes `process` the current one until the guard is dropped.
fn enter(process: &Arc<Process>) -> Entered {
    forget_time();
    Entered(CURRENT.replace(Some(Arc::clone(process))))
}

/// The next poll, and another process, ask for the time again.
fn forget_time() {
    ELAPSED.set(None);
    SHOWN.set(None);
}

struct Entered(Option<Arc<Process>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
        forget_time();
    }
}

/// A request to a task to end.
#[derive(Default)]
pub(crate) struct Abort {
    asked: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Abort {
    fn remember(&self, waker: &Waker) {
        let mut known = self.waker.lock();
        if !known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    pub(crate) fn ask(&self) {
        self.asked.store(true, Ordering::SeqCst);
        if let Some(waker) = self.waker.lock().take() {
            waker.wake();
        }
    }
}

/// A wait of the engine, of any type.
type Wait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The time of the engine that runs a process.
#[derive(Clone, Copy)]
pub(crate) struct EngineTime {
    elapsed: fn() -> Duration,
    wait: fn(Duration) -> Wait,
}

impl EngineTime {
    pub(crate) fn of<T: Time>() -> Self {
        Self {
            elapsed: T::elapsed,
            wait: |duration| Box::pin(T::wait(duration)),
        }
    }
}

/// A task of a process. Its process is the current one while the task is polled.
pub(crate) struct ProcessTask {
    process: Arc<Process>,
    number: u64,
    future: Arc<SharedFuture>,
    result: Option<oneshot::Sender<Result<(), TaskEnd>>>,
    abort: Arc<Abort>,
    time: EngineTime,
    /// The wait for a slow processor.
    late: Option<Wait>,
}

/// The handle on a task: its result, and a way to abort it.
pub(crate) struct TaskControl {
    pub(crate) result: oneshot::Receiver<Result<(), TaskEnd>>,
    pub(crate) abort: Arc<Abort>,
}

impl ProcessTask {
    pub(crate) fn new(
        process: Arc<Process>,
        future: MachineTask,
        time: EngineTime,
    ) -> (Self, TaskControl) {
        let (sender, result) = oneshot::channel();
        let abort = Arc::new(Abort::default());
        let number = process.machine.next_task();
        let shared = Arc::new(SharedFuture(Mutex::new(Some(future))));
        let mut futures = process.futures.lock();
        futures.insert(number, Arc::downgrade(&shared));
        process.machine.note_tasks(futures.len());
        drop(futures);
        let control = TaskControl {
            result,
            abort: Arc::clone(&abort),
        };
        (
            Self {
                process,
                number,
                future: shared,
                result: Some(sender),
                abort,
                time,
                late: None,
            },
            control,
        )
    }

    /// Whether the task still has to wait for a slow processor. After a wait it is polled once.
    fn is_late(&mut self, context: &mut Context<'_>) -> bool {
        if self.late.is_none() {
            let wait = self.process.machine.next_wait();
            self.late = wait.map(self.time.wait);
        }
        let late = self.late.as_mut();
        let waits = late.is_some_and(|late| late.as_mut().poll(context).is_pending());
        if !waits {
            self.late = None;
        }
        waits
    }

    fn end(&mut self, outcome: Result<(), TaskEnd>) {
        self.drop_future();
        if let Some(result) = self.result.take() {
            // The maker may have dropped its end.
            let _ = result.send(outcome);
        }
    }

    /// The process has to be the current one, because a destructor may ask for the time or spawn a
    /// task.
    fn drop_future(&mut self) {
        self.process.futures.lock().remove(&self.number);
        let _entered = enter(&self.process);
        self.future.drop_future();
    }
}

impl Future for ProcessTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        // Most tasks are never aborted, because their handles are dropped.
        if Arc::strong_count(&this.abort) > 1 {
            this.abort.remember(context.waker());
        }
        // A machine without power does nothing. The world will drop this task.
        if this.process.is_over() {
            return Poll::Pending;
        }
        if this.process.machine.holds_back(this.number, context) {
            return Poll::Pending;
        }
        if this.is_late(context) {
            return Poll::Pending;
        }
        if this.abort.asked.load(Ordering::SeqCst) {
            this.end(Err(TaskEnd::Aborted));
            return Poll::Ready(());
        }
        let polled = {
            let mut held = this.future.0.lock();
            let Some(future) = held.as_mut() else {
                return Poll::Ready(());
            };
            let _entered = enter(&this.process);
            catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)))
        };
        match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(())) => this.end(Ok(())),
            Err(payload) => {
                this.process
                    .machine
                    .panicked(payload.as_ref(), (this.time.elapsed)());
                this.end(Err(TaskEnd::Panicked));
            }
        }
        Poll::Ready(())
    }
}

impl Drop for ProcessTask {
    /// The first task of an ended process that is dropped drops the futures of all others.
    fn drop(&mut self) {
        if self.process.is_ended() {
            self.process.drop_all();
        }
        self.drop_future();
    }
}
