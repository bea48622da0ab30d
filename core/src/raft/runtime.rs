//! openraft's asynchronous runtime over ours.

use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use openraft_rt::watch::{RecvError, SendError};
use openraft_rt::{OptionalSend, OptionalSync};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::timing::pace::Pace;
use crate::runtime::{self, Elapsed, Instant, Sleep, Task, TaskEnd, watch};

/// The offset of openraft's clock. openraft computes instants in the past, even in a simulation
/// that has just started.
const HEADROOM: Duration = Duration::from_secs(3600);

/// After a write openraft sleeps for at most this long, to batch notifications. That is no tick.
const BATCHING: Duration = Duration::from_micros(1);

/// A sleep looks at openraft's clock again after this long, because the clock's rate may change.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

tokio::task_local! {
    /// The clock of openraft's tasks. See [`with_pace`].
    static PACE: Arc<Pace>;
}

/// Runs `start`, which starts openraft, so that openraft reads the clock of `pace` and ticks about
/// once per heartbeat.
///
/// By default openraft ticks every 13/64 of a heartbeat, and each tick wakes a thread and two tasks
/// of an idle node. Ticks only check whether an election or a heartbeat is due by the clock.
/// Between ticks openraft sleeps *until* the next multiple of the period. A sleep that is longer by
/// eleven tenths of a heartbeat leaves every sixth tick, 1.22 heartbeats apart, and at each of them
/// a heartbeat is sent.
///
/// No election is due within nine heartbeats of a leader's last message. So a follower that hears
/// its leader ticks with the node's periodic tasks, and has no wake-up of its own.
pub async fn with_pace<T>(pace: Arc<Pace>, start: impl Future<Output = T>) -> T {
    PACE.scope(pace, start).await
}

/// Completes when the clock of the current task reaches `deadline`.
fn wake_at(deadline: RaftInstant) -> Sleep {
    let Ok(pace) = PACE.try_with(Arc::clone) else {
        return runtime::sleep(deadline - RaftInstant::real(runtime::now()));
    };
    Box::pin(async move {
        loop {
            let timing = pace.timing();
            let left = timing.stretch(deadline - pace.now());
            runtime::sleep(left.min(LOOK_AGAIN)).await;
            if left <= LOOK_AGAIN && pace.timing().heartbeat() <= timing.heartbeat() {
                return;
            }
        }
    })
}

/// Our instants under openraft's trait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftInstant(Instant);

impl RaftInstant {
    /// The reading of a clock that has never been slowed.
    pub(super) fn real(now: Instant) -> Self {
        Self(now + HEADROOM)
    }
}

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
        // Outside its own tasks openraft only takes times for statistics and for local waits.
        PACE.try_with(|pace| pace.now())
            .unwrap_or_else(|_| Self::real(runtime::now()))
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
        // A task inherits the clock from the openraft task that spawns it.
        match PACE.try_with(Arc::clone) {
            Ok(pace) => runtime::spawn(PACE.scope(pace, future)),
            Err(_) => runtime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Sleep {
        runtime::sleep(duration)
    }

    fn sleep_until(deadline: RaftInstant) -> Sleep {
        let Ok(pace) = PACE.try_with(Arc::clone) else {
            return wake_at(deadline);
        };
        let left = deadline - pace.now();
        if left <= BATCHING {
            return runtime::sleep(left);
        }
        let floor = pace.timing().floor();
        if pace.has_followed(floor * 2) {
            return runtime::next_round(floor * 2);
        }
        wake_at(deadline + floor * 11 / 10)
    }

    fn timeout<T, F: Future<Output = T> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<T, F> {
        // In its own tasks openraft limits only calls to peers this way, a heartbeat to one
        // interval. Our network limits each call by the link to its peer instead.
        let sleep = match PACE.try_with(|_| ()) {
            Ok(()) => Box::pin(std::future::pending()),
            Err(_) => runtime::sleep(duration),
        };
        Timeout { future, sleep }
    }

    fn timeout_at<T, F: Future<Output = T> + OptionalSend>(
        deadline: RaftInstant,
        future: F,
    ) -> Self::Timeout<T, F> {
        Timeout {
            future,
            sleep: wake_at(deadline),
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
