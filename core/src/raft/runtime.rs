//! openraft's asynchronous runtime over ours.

use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use openraft_rt::watch::{RecvError, SendError};
use openraft_rt::{OptionalSend, OptionalSync};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use crate::runtime::{self, Elapsed, Instant, Sleep, Task, TaskEnd, watch};

/// The offset of openraft's clock. openraft computes instants in the past, even in a simulation
/// that has just started.
const HEADROOM: Duration = Duration::from_secs(3600);

tokio::task_local! {
    /// Extra delay of openraft's tasks when they sleep *until* an instant. See [`with_rare_ticks`].
    static LATER: Duration;
}

/// Runs `start`, which starts openraft, so that openraft ticks about once per `heartbeat`.
///
/// By default openraft ticks every 13/64 of a heartbeat, and each tick wakes a thread and two tasks
/// of an idle node. Ticks only check whether an election or a heartbeat is due by the clock.
/// openraft sleeps *until* a time only between ticks, towards the next multiple of the period. A
/// sleep that is longer by eleven tenths of a heartbeat leaves every sixth tick, 1.22 heartbeats
/// apart, and at each of them a heartbeat is sent.
pub async fn with_rare_ticks<T>(heartbeat: Duration, start: impl Future<Output = T>) -> T {
    LATER.scope(heartbeat * 11 / 10, start).await
}

/// Our instants under openraft's trait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftInstant(Instant);

impl Add<Duration> for RaftInstant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for RaftInstant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

impl openraft_rt::Instant for RaftInstant {
    fn now() -> Self {
        Self(runtime::now() + HEADROOM)
    }
}

pin_project_lite::pin_project! {
    /// A future with a deadline.
    pub struct Timeout<F> {
        #[pin]
        future: F,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(value) = this.future.poll(context) {
            return Poll::Ready(Ok(value));
        }
        this.sleep.as_mut().poll(context).map(|()| Err(Elapsed))
    }
}

/// The `AsyncRuntime` of openraft over the current runtime.
#[derive(Debug)]
pub struct RaftRuntime;

impl openraft_rt::AsyncRuntime for RaftRuntime {
    type JoinError = TaskEnd;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = Sleep;
    type Instant = RaftInstant;
    type TimeoutError = Elapsed;
    type Timeout<T, F: Future<Output = T> + OptionalSend> = Timeout<F>;
    type ThreadLocalRng = SmallRng;

    fn spawn<F>(future: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        // A task inherits the extra delay from the openraft task that spawns it.
        match LATER.try_with(|later| *later) {
            Ok(later) => runtime::spawn(LATER.scope(later, future)),
            Err(_) => runtime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Sleep {
        runtime::sleep(duration)
    }

    fn sleep_until(deadline: RaftInstant) -> Sleep {
        let later = LATER.try_with(|later| *later).unwrap_or_default();
        runtime::sleep(deadline - <RaftInstant as openraft_rt::Instant>::now() + later)
    }

    fn timeout<T, F: Future<Output = T> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<T, F> {
        Timeout {
            future,
            sleep: runtime::sleep(duration),
        }
    }

    fn timeout_at<T, F: Future<Output = T> + OptionalSend>(
        deadline: RaftInstant,
        future: F,
    ) -> Self::Timeout<T, F> {
        Timeout {
            future,
            sleep: Self::sleep_until(deadline),
        }
    }

    fn is_panic(end: &TaskEnd) -> bool {
        *end == TaskEnd::Panicked
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(runtime::random())
    }

    type Mpsc = openraft_rt_tokio::TokioMpsc;
    type Watch = FifoWatch;
    type Oneshot = openraft_rt_tokio::TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = openraft_rt_tokio::TokioMutex<T>;

    fn new(_threads: usize) -> Self {
        // Only openraft's own tests make a runtime; a node runs in an existing runtime.
        Self
    }

    fn block_on<F, T>(&mut self, _future: F) -> T
    where
        F: Future<Output = T>,
    {
        unreachable!("a node never blocks a thread on a future")
    }

    async fn spawn_blocking<F, T>(job: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(runtime::blocking(job).await)
    }
}

/// Our watch channel under openraft's trait.
pub struct FifoWatch;

impl openraft_rt::Watch for FifoWatch {
    type Sender<T: OptionalSend + OptionalSync> = watch::Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = watch::Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(
        initial: T,
    ) -> (watch::Sender<T>, watch::Receiver<T>) {
        watch::channel(initial)
    }
}

impl<T: OptionalSend + OptionalSync> openraft_rt::WatchSender<FifoWatch, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        Self::send(self, value).map_err(SendError)
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        Self::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        Self::subscribe(self)
    }
}

impl<T: OptionalSend + OptionalSync> openraft_rt::WatchReceiver<FifoWatch, T>
    for watch::Receiver<T>
{
    async fn changed(&mut self) -> Result<(), RecvError> {
        Self::changed(self)
            .await
            .map_err(|watch::Closed| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        Self::borrow_and_update(self)
    }
}
