//! The [`Runtime`] over an engine. Both engines share this code, so that a fault means the same
//! over both.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_runtime::{
    BoxFuture, Disk, Instant, Job, JobQueue, Listener, Runtime, Sleep, Stream, TaskEnd, TaskHandle,
    WallTime,
};
use rand::Rng;
use tokio::sync::{mpsc, oneshot};

use crate::buggify::PointEffect;
use crate::clock::MachineClock;
use crate::engine::Engine;
use crate::host::HostId;
use crate::net::{Dhcp, Network};
use crate::process::{
    EngineTime, Process, ProcessTask, TaskControl, current, shown_by, with_current,
};

/// A shorter wait is added to the next one, because engines wait for at least a millisecond.
const SHORTEST_WAIT: Duration = Duration::from_micros(500);

/// How soon a job goes on after the end of a stall.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The runtime over the engine `E`.
#[derive(Debug)]
pub(crate) struct SimulatedRuntime<E>(PhantomData<fn() -> E>);

impl<E: Engine> SimulatedRuntime<E> {
    /// The runtime that the thread of a simulation enters.
    pub(crate) const INSTANCE: &'static dyn Runtime = &Self(PhantomData);
}

/// The current process.
fn here() -> Arc<Process> {
    current().expect("a task of a simulated program is started by runtime::spawn")
}

/// The address that [`Dhcp`] has given to `host`, or else to the caller's machine.
///
/// # Panics
/// Outside of a simulated program.
#[must_use]
pub fn dhcp_address(host: Option<HostId>) -> Ipv4Addr {
    let machine = &here().machine;
    machine
        .network()
        .dhcp()
        .address(host.unwrap_or(machine.id()))
}

impl<E: Engine> Runtime for SimulatedRuntime<E> {
    /// The clock of the machine, or that of the world in a destructor that runs after its machine
    /// is gone.
    fn now(&self) -> Instant {
        let right = || MachineClock::new().now(E::elapsed());
        shown_by(|process| process.machine.clock().now(E::elapsed())).unwrap_or_else(right)
    }

    fn wall(&self) -> WallTime {
        let right = || MachineClock::new().wall(E::elapsed());
        with_current(|process| process.machine.clock().wall(E::elapsed())).unwrap_or_else(right)
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        let process = here();
        let deadline = self.now() + duration;
        let real = process.machine.clock().real(duration);
        Box::pin(SimulatedSleep::<E> {
            process,
            deadline,
            wait: Box::pin(E::wait(real)),
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> Box<dyn TaskHandle> {
        let process = here();
        let over = process.is_over();
        let (task, control) = ProcessTask::new(process, task, EngineTime::of::<E>());
        // A destructor on a machine that is being stopped may spawn a task. Nothing would run that
        // task.
        if !over {
            E::spawn(task);
        }
        Box::new(control)
    }

    fn random(&self) -> u64 {
        here().machine.jitter().next_u64()
    }

    fn secret(&self, bytes: &mut [u8]) {
        here().machine.secrets().fill_bytes(bytes);
    }

    fn listen<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let machine = Arc::clone(&here().machine);
            let port = match Dhcp::parse(address).map(|it| machine.network().dhcp().resolve(it)) {
                Some(Some((host, port))) if host == machine.id() => port,
                Some(_) => return Err(io::ErrorKind::AddrNotAvailable.into()),
                None => split(address)?.1,
            };
            let port = if port == 0 {
                machine.network().free_port(machine.id())
            } else {
                port
            };
            let acceptor = E::bind(port).await?;
            Ok(Box::new(SimulatedListener::<E> {
                acceptor,
                host: machine.id(),
                port,
                network: machine.network().clone(),
            }) as _)
        })
    }

    fn connect<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let machine = Arc::clone(&here().machine);
            let (to, port) =
                match Dhcp::parse(address).map(|it| machine.network().dhcp().resolve(it)) {
                    Some(Some((host, port))) => (Some(host), port),
                    Some(None) => std::future::pending().await,
                    None => split(address)?,
                };
            let from = machine.id();
            let stream = machine
                .network()
                .connect::<E>(from, to.unwrap_or(from), port);
            Ok(Box::new(stream.await?) as _)
        })
    }

    fn blocking(&self, job: Job) -> BoxFuture<'static, ()> {
        let process = here();
        job();
        Box::pin(async move { pay::<E>(&process).await })
    }

    fn worker(&self, _name: &str) -> Arc<dyn JobQueue> {
        let (jobs, queue) = mpsc::unbounded_channel();
        // A dropped handle does not end the task. The task ends when no sender of jobs is left.
        let _task = self.spawn(Box::pin(work::<E>(here(), queue)));
        Arc::new(SimulatedWorker { jobs })
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(here().mount.clone())
    }

    fn fault_point(&self, point: &'static str) -> Option<Sleep> {
        match here().machine.pass_point(point, E::elapsed())? {
            PointEffect::Fail => None,
            PointEffect::Yield => Some(Box::pin(yield_once())),
            PointEffect::Delay(time) => Some(Box::pin(E::wait(time))),
            // The world will drop this task when it sees that the power is gone.
            PointEffect::Crash(_) => Some(Box::pin(std::future::pending())),
        }
    }

    fn fails(&self, point: &'static str) -> bool {
        here().machine.fails(point, E::elapsed())
    }

    fn is_simulated(&self) -> bool {
        true
    }

    fn is_observed(&self) -> bool {
        true
    }

    fn observe(&self, event: &dyn Any) {
        // Events from destructors on a machine that is being stopped say nothing about the program.
        if let Some(process) = current().filter(|process| !process.is_over()) {
            process.machine.observe(E::elapsed(), event);
        }
    }
}

/// Lets all other ready tasks run first.
async fn yield_once() {
    let mut yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Splits `host:port`. `None` means the caller's own machine, which `0.0.0.0` and loopback
/// addresses stand for.
fn split(address: &str) -> io::Result<(Option<HostId>, u16)> {
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{address}: no host:port of this world"),
        )
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().map_err(|_| invalid())?;
    let host = match host {
        "0.0.0.0" | "127.0.0.1" | "localhost" | "[::]" => None,
        host => Some(HostId::at(host).ok_or_else(invalid)?),
    };
    Ok((host, port))
}

/// Waits for as long as the disk took for the jobs so far.
async fn pay<E: Engine>(process: &Process) {
    let disk = process.machine.disk();
    let has_met_stall = disk.take_met_stall();
    if let Some(owed) = disk.take_owed_from(SHORTEST_WAIT) {
        E::wait(owed).await;
    }
    while has_met_stall && disk.is_stalled() {
        E::wait(STALL_POLL_INTERVAL).await;
    }
}

/// A wait by the clock of a machine.
struct SimulatedSleep<E: Engine> {
    process: Arc<Process>,
    deadline: Instant,
    wait: Pin<Box<E::Wait>>,
}

impl<E: Engine> Future for SimulatedSleep<E> {
    type Output = ();

    /// The rate of the machine's clock may have changed during the wait. Then the wait goes on
    /// until that clock has reached the deadline.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.wait.as_mut().poll(context));
            let left = {
                let clock = self.process.machine.clock();
                clock.real(self.deadline - clock.now(E::elapsed()))
            };
            if left.is_zero() {
                return Poll::Ready(());
            }
            self.wait = Box::pin(E::wait(left));
        }
    }
}

impl Future for TaskControl {
    type Output = Result<(), TaskEnd>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A task without a result was dropped with its machine.
        Pin::new(&mut self.result)
            .poll(context)
            .map(|result| result.unwrap_or(Err(TaskEnd::Aborted)))
    }
}

impl TaskHandle for TaskControl {
    fn abort(&self) {
        self.abort.ask();
    }
}

/// A job, and the channel that reports when the disk is done with it.
type Queued = (Job, oneshot::Sender<()>);

/// Runs jobs one after the other. Each takes as long as the disk took for it.
struct SimulatedWorker {
    jobs: mpsc::UnboundedSender<Queued>,
}

async fn work<E: Engine>(process: Arc<Process>, mut queue: mpsc::UnboundedReceiver<Queued>) {
    while let Some((job, done)) = queue.recv().await {
        job();
        pay::<E>(&process).await;
        // The caller may have stopped waiting. The effect of the job stays.
        let _ = done.send(());
    }
}

impl JobQueue for SimulatedWorker {
    fn run(&self, job: Job) -> BoxFuture<'static, ()> {
        let (done, is_done) = oneshot::channel();
        // If the queue is closed, `done` is dropped with the job.
        let _ = self.jobs.send((job, done));
        Box::pin(async {
            if is_done.await.is_err() {
                // The machine is being stopped, or a job has panicked. No caller goes on then.
                std::future::pending::<()>().await;
            }
        })
    }
}

/// A port of a simulated machine that is listened on.
struct SimulatedListener<E: Engine> {
    acceptor: E::Acceptor,
    host: HostId,
    port: u16,
    network: Network,
}

impl<E: Engine> Listener for SimulatedListener<E> {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async {
            let (stream, (host, port)) = self
                .network
                .accept::<E>(self.host, self.port, &self.acceptor)
                .await?;
            Ok((Box::new(stream) as _, format!("{}:{port}", host.ip())))
        })
    }

    fn local_address(&self) -> String {
        format!("{}:{}", self.host.ip(), self.port)
    }
}
