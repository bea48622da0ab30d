//! The engine madsim. It keeps the ready tasks of all machines in one queue and polls a random one
//! next.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::net::{TcpListener, TcpStream};
use madsim::runtime::Runtime;
use madsim::task::NodeId;
use madsim::time::{Sleep, TimeHandle};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Engine, Init, Scheduler, Time};
use crate::host::HostId;
use crate::outages::Outages;
use crate::process::elapsed_by;
use crate::seed::Seed;

/// The longest time that a connection's number may take to arrive. madsim's own network takes far
/// less.
const HELLO: Duration = Duration::from_millis(1);

thread_local! {
    /// The time of the world that this thread runs. A lookup in madsim would cost more.
    static WORLD: RefCell<Option<TimeHandle>> = const { RefCell::new(None) };
}

/// Sets the time that this thread reads from now on.
fn keep_time(time: TimeHandle) {
    WORLD.set(Some(time));
}

/// The engine madsim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Madsim;

/// A wait that asks madsim only once for each waker.
///
/// madsim keeps and fires one timer for each time it is asked. A limit on a connection's silence is
/// polled with every message.
pub struct Wait {
    sleep: Sleep,
    /// The waker that madsim will wake.
    asked: Option<Waker>,
}

impl Future for Wait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let waker = context.waker();
        let is_asked = self
            .asked
            .as_ref()
            .is_some_and(|asked| asked.will_wake(waker));
        if is_asked && !self.sleep.is_elapsed() {
            return Poll::Pending;
        }
        self.asked = Some(waker.clone());
        Pin::new(&mut self.sleep).poll(context)
    }
}

impl Time for Madsim {
    type Wait = Wait;

    fn elapsed() -> Duration {
        elapsed_by(|| {
            let told = WORLD.with_borrow(|time| time.as_ref().map(TimeHandle::elapsed));
            // A destructor may run after its world is gone. Then there is no time to ask for.
            told.or_else(|| TimeHandle::try_current().map(|time| time.elapsed()))
                .unwrap_or_default()
        })
    }

    fn wait(duration: Duration) -> Self::Wait {
        Wait {
            sleep: madsim::time::sleep(duration),
            asked: None,
        }
    }

    /// A timer fires even if the sleep that asked for it was dropped.
    fn wake_after(duration: Duration, waker: &Waker) {
        let mut sleep = madsim::time::sleep(duration);
        let mut context = Context::from_waker(waker);
        if Pin::new(&mut sleep).poll(&mut context).is_ready() {
            waker.wake_by_ref();
        }
    }
}

impl Engine for Madsim {
    type Socket = TcpStream;
    type Acceptor = TcpListener;
    type Scheduler = MadsimScheduler;

    const NAME: &'static str = "madsim";

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        drop(madsim::task::spawn(task));
    }

    async fn bind(port: u16) -> io::Result<TcpListener> {
        TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port))).await
    }

    /// The first bytes of a connection are its number. A dialler that died on the way sends none,
    /// and its connection is skipped.
    async fn accept(acceptor: &TcpListener) -> io::Result<(TcpStream, (HostId, u64))> {
        loop {
            let (mut stream, from) = acceptor.accept().await?;
            let number = madsim::time::timeout(HELLO, stream.read_u64()).await;
            if let Ok(Ok(number)) = number {
                return Ok((stream, (machine(from)?, number)));
            }
        }
    }

    /// Sends a random number before anything else, by which both ends know the connection. The port
    /// would not do, because madsim gives a dialler the lowest free port, and so the same one again
    /// and again.
    async fn connect(host: HostId, port: u16) -> io::Result<(TcpStream, u64)> {
        let mut stream = TcpStream::connect(format!("{}:{port}", host.ip())).await?;
        let number = madsim::rand::random();
        stream.write_u64(number).await?;
        stream.flush().await?;
        Ok((stream, number))
    }
}

fn machine(address: SocketAddr) -> io::Result<HostId> {
    let host = HostId::at(&address.ip().to_string());
    host.ok_or_else(|| io::Error::other(format!("{address} is no machine")))
}

/// The length of one step.
const TICK: Duration = Duration::from_millis(5);
/// How often ended tasks are forgotten. madsim remembers each task until the tasks are counted.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// Machines and time under madsim.
pub struct MadsimScheduler {
    runtime: Runtime,
    nodes: BTreeMap<HostId, NodeId>,
    elapsed: Duration,
    /// When ended tasks were last forgotten.
    forgotten: Duration,
}

impl Scheduler for MadsimScheduler {
    fn new(seed: Seed) -> Self {
        let mut config = madsim::Config::default();
        // Connections are made over a clean and fast network.
        config.net.send_latency = Duration::ZERO..Duration::from_micros(1);
        let runtime = Runtime::with_seed_and_config(seed.number(), config);
        keep_time(runtime.block_on(async { TimeHandle::current() }));
        Self {
            runtime,
            nodes: BTreeMap::new(),
            elapsed: Duration::ZERO,
            forgotten: Duration::ZERO,
        }
    }

    fn plug(&mut self, host: HostId, init: Init) {
        let ip = host.ip().parse().expect("an address of ours is one");
        let node = self
            .runtime
            .create_node()
            .name(host.to_string())
            .ip(ip)
            .init(move || init())
            .build();
        self.nodes.insert(host, node.id());
    }

    fn stop(&mut self, host: HostId) {
        let (handle, node) = (self.runtime.handle().clone(), self.nodes[&host]);
        self.runtime.block_on(async move { handle.kill(node) });
    }

    fn restart(&mut self, host: HostId) {
        let (handle, node) = (self.runtime.handle().clone(), self.nodes[&host]);
        self.runtime.block_on(async move { handle.restart(node) });
    }

    fn step(&mut self) {
        self.run(self.elapsed + TICK, &Outages::default());
    }

    /// The whole call is one task of madsim, because madsim remembers each task for good. That task
    /// sleeps until the end. Polling the world every few milliseconds would cost as much CPU time
    /// as a busy program.
    fn run(&mut self, until: Duration, outages: &Outages) {
        let (mut forgotten, outages) = (self.forgotten, outages.clone());
        let metrics = self.runtime.handle().metrics();
        (self.elapsed, self.forgotten) = self.runtime.block_on(async move {
            loop {
                let next = until.min(forgotten + FORGET_EVERY);
                let left = next.saturating_sub(Madsim::elapsed());
                let outage = is_cut_short(&outages, Madsim::wait(left)).await;
                let elapsed = Madsim::elapsed();
                if elapsed >= forgotten + FORGET_EVERY {
                    // madsim frees ended tasks when it counts the tasks of the machines.
                    let _ = metrics.num_tasks();
                    forgotten = elapsed;
                }
                if outage || elapsed >= until {
                    return (elapsed, forgotten);
                }
            }
        });
    }

    fn elapsed(&self) -> Duration {
        self.elapsed
    }
}

/// Waits, and returns whether a machine lost its power before the wait was over.
async fn is_cut_short(outages: &Outages, wait: Wait) -> bool {
    let mut wait = pin!(wait);
    poll_fn(|context| match outages.poll(context) {
        Poll::Ready(()) => Poll::Ready(true),
        Poll::Pending => wait.as_mut().poll(context).map(|()| false),
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicU32);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn wait_that_is_polled_often_wakes_each_who_asked_once() {
        let counts: [Arc<Count>; 2] = Default::default();
        let wakers = counts.clone().map(Waker::from);
        Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async move {
            let mut wait = Madsim::wait(Duration::from_millis(10));
            for waker in &wakers {
                for _ in 0..100 {
                    let mut context = Context::from_waker(waker);
                    assert!(Pin::new(&mut wait).poll(&mut context).is_pending());
                }
            }
            Madsim::wait(Duration::from_millis(20)).await;
            let mut context = Context::from_waker(&wakers[1]);
            assert!(Pin::new(&mut wait).poll(&mut context).is_ready());
        });
        assert_eq!(counts.map(|count| count.0.load(Ordering::Relaxed)), [1, 1]);
    }
}
