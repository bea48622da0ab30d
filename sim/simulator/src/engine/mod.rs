//! The two engines below a simulated world: [`Madsim`] and [`Turmoil`].
//!
//! An engine gives time, tasks and connections, and nothing else. Everything that fails is built
//! above it and means the same over both. [`Engine`] is what the tasks of a machine call, and the
//! runtime is built on it ([`SimulatedRuntime`](crate::simulated_runtime::SimulatedRuntime)).
//! [`Scheduler`] is what a world calls to run its machines.

mod madsim;
mod turmoil;

use std::fmt::Debug;
use std::future::Future;
use std::hash::Hash;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

pub use self::madsim::{Madsim, MadsimScheduler};
pub use self::turmoil::{Turmoil, TurmoilScheduler};

use crate::host::HostId;
use crate::outages::Outages;
use crate::seed::Seed;

/// Simulated time.
pub trait Time: 'static {
    /// A wait in progress.
    type Wait: Future<Output = ()> + Send + 'static;

    /// How long the world has run.
    fn elapsed() -> Duration;

    /// Completes after `duration`.
    fn wait(duration: Duration) -> Self::Wait;

    /// Calls the waker after `duration` or earlier. A task that is woken early looks again and
    /// waits for the rest.
    fn wake_after(_duration: Duration, waker: &Waker) {
        waker.wake_by_ref();
    }
}

/// An engine as the tasks of a machine see it.
pub trait Engine: Time + Debug + Clone + Copy + Default + Eq + Ord + Hash + Send + Sync {
    /// A connection as the engine made it.
    type Socket: Send + Unpin + 'static;
    /// A port that is listened on.
    type Acceptor: Send + Sync + 'static;
    /// The engine as a world sees it.
    type Scheduler: Scheduler;

    /// The name on command lines and in reports.
    const NAME: &'static str;

    /// Starts a task of the machine that the caller runs on.
    fn spawn(task: impl Future<Output = ()> + Send + 'static);

    /// Listens on a port of the machine that the caller runs on.
    fn bind(port: u16) -> impl Future<Output = io::Result<Self::Acceptor>> + Send;

    /// The next connection, the machine that dialled it, and the number that the dialler's end has.
    fn accept(
        acceptor: &Self::Acceptor,
    ) -> impl Future<Output = io::Result<(Self::Socket, (HostId, u64))>> + Send;

    /// Connects to a port of a machine.
    ///
    /// Also returns a number by which both ends know the connection. No other connection from this
    /// machine to that port ever has the same number. Otherwise an end that died before the other
    /// was accepted could be taken for a later one.
    fn connect(
        host: HostId,
        port: u16,
    ) -> impl Future<Output = io::Result<(Self::Socket, u64)>> + Send;
}

/// A task of a machine, before it is spawned.
pub type MachineTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The first program of a machine, which the engine runs from power on. It starts the machine's
/// process and never ends.
pub type Init = Arc<dyn Fn() -> MachineTask + Send + Sync>;

/// An engine as a world drives it. Machines can be stopped, and time goes on in steps.
pub trait Scheduler: Sized + 'static {
    /// A scheduler without machines.
    fn new(seed: Seed) -> Self;

    /// Adds a machine and runs its `init`.
    fn plug(&mut self, host: HostId, init: Init);

    /// Drops all tasks of a machine.
    fn stop(&mut self, host: HostId);

    /// Runs the `init` of a machine again.
    fn restart(&mut self, host: HostId);

    /// Lets a little time pass.
    fn step(&mut self);

    /// Lets time pass until the world has run for `until` or a machine has lost its power.
    fn run(&mut self, until: Duration, outages: &Outages) {
        while self.elapsed() < until && !outages.take() {
            self.step();
        }
    }

    /// How long the world has run.
    fn elapsed(&self) -> Duration;
}
