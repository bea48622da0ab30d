//! The engine turmoil. Each machine has a real tokio runtime with a paused clock. In each step all
//! machines run, in random order.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use turmoil::net::{TcpListener, TcpStream};

use super::{Engine, Init, Scheduler, Time};
use crate::host::HostId;
use crate::process::{elapsed_by, running_process};
use crate::seed::Seed;

/// One moment in two clocks: that of the world and that of a machine's tokio runtime.
#[derive(Clone, Copy)]
struct Known {
    process: u64,
    at: Instant,
    elapsed: Duration,
}

thread_local! {
    /// The last known moment of the machine that asked last.
    static KNOWN: Cell<Option<Known>> = const { Cell::new(None) };
}

/// The engine turmoil.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Turmoil;

impl Time for Turmoil {
    type Wait = tokio::time::Sleep;

    /// Computed from the tokio clock of the machine and one moment at which both clocks were known.
    /// turmoil itself would search for the machine among all others, each time that anything asks
    /// for the time.
    #[expect(
        clippy::disallowed_methods,
        reason = "turmoil is the real tokio with its clock paused: this clock is simulated"
    )]
    fn elapsed() -> Duration {
        // A destructor may run after its world is gone. Then there is no time to ask for.
        let told = || turmoil::sim_elapsed().unwrap_or_default();
        elapsed_by(|| {
            let Some(process) = running_process() else {
                return told();
            };
            match KNOWN.get().filter(|known| known.process == process) {
                Some(known) => known.elapsed + known.at.elapsed(),
                None => {
                    let (elapsed, at) = (told(), Instant::now());
                    KNOWN.set(Some(Known {
                        process,
                        at,
                        elapsed,
                    }));
                    elapsed
                }
            }
        })
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "turmoil is the real tokio with its clock paused: this sleep is simulated"
    )]
    fn wait(duration: Duration) -> Self::Wait {
        tokio::time::sleep(duration)
    }
}

impl Engine for Turmoil {
    type Socket = TcpStream;
    type Acceptor = TcpListener;
    type Scheduler = TurmoilScheduler;

    const NAME: &'static str = "turmoil";

    #[expect(
        clippy::disallowed_methods,
        reason = "turmoil runs each machine's tasks on a tokio runtime of its own"
    )]
    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        drop(tokio::spawn(task));
    }

    async fn bind(port: u16) -> io::Result<TcpListener> {
        TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port))).await
    }

    async fn accept(acceptor: &TcpListener) -> io::Result<(TcpStream, (HostId, u64))> {
        let (stream, from) = acceptor.accept().await?;
        let host = HostId::at(&from.ip().to_string());
        let host = host.ok_or_else(|| io::Error::other(format!("{from} is no machine")))?;
        Ok((stream, (host, from.port().into())))
    }

    /// The port of the dialler is the number of the connection. Ports are given out in turn, so
    /// that one comes again only after tens of thousands of connections.
    async fn connect(host: HostId, port: u16) -> io::Result<(TcpStream, u64)> {
        let stream = TcpStream::connect(format!("{}:{port}", host.ip())).await?;
        let own = stream.local_addr()?.port();
        Ok((stream, own.into()))
    }
}

/// The length of one step. The CPU time of a run is proportional to the number of steps. A message
/// to a machine that runs later in the same step arrives when it is due, any other with the next
/// step.
const TICK: Duration = Duration::from_millis(10);
/// The length of a simulation, after which turmoil would end it. This is longer than any run.
const NEVER: Duration = Duration::from_secs(1 << 40);

/// Machines and time under turmoil.
pub struct TurmoilScheduler {
    simulation: turmoil::Sim<'static>,
}

impl Scheduler for TurmoilScheduler {
    fn new(seed: Seed) -> Self {
        let simulation = turmoil::Builder::new()
            .rng_seed(seed.number())
            .simulation_duration(NEVER)
            .tick_duration(TICK)
            .enable_random_order()
            // Connections are made over a clean and fast network.
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(1))
            // A hundred machines may connect to one at the same moment. turmoil panics when more do
            // than fit.
            .tcp_capacity(1 << 16)
            .epoch(std::time::UNIX_EPOCH)
            .build();
        Self { simulation }
    }

    fn plug(&mut self, host: HostId, init: Init) {
        self.simulation.host(host.ip(), move || {
            let running = init();
            async move {
                running.await;
                Ok(())
            }
        });
    }

    fn stop(&mut self, host: HostId) {
        self.simulation.crash(host.ip());
    }

    fn restart(&mut self, host: HostId) {
        self.simulation.bounce(host.ip());
    }

    fn step(&mut self) {
        self.simulation
            .step()
            .expect("no software of ours ends, let alone with an error");
    }

    fn elapsed(&self) -> Duration {
        self.simulation.elapsed()
    }
}
