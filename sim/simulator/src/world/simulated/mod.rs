//! A world of simulated machines over one of the engines. `actions` implements what can be done to
//! it.

mod actions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime as runtime;
use tokio::sync::mpsc;

use super::{ImageId, Later, Outcome, SimulatedTime, World};
use crate::disk::{CrashMode, Image, seed_sqlite};
use crate::engine::{Engine, Init, MachineTask, Scheduler};
use crate::host::HostId;
use crate::log::NodeLog;
use crate::machine::Machine;
use crate::moments::Moments;
use crate::net::Network;
use crate::observer::Observer;
use crate::outages::Outages;
use crate::process::{EngineTime, Process, ProcessTask};
use crate::seed::Seed;
use crate::simulated_runtime::SimulatedRuntime;
use crate::trace::{Detail, Keep, Place, Trace};

/// The program of a machine. Called at each start, it makes the first task of the process.
pub type Program = Arc<dyn Fn() -> MachineTask + Send + Sync>;

/// A machine that is plugged in.
struct Plugged {
    machine: Arc<Machine>,
    program: Program,
    /// Where the machine's init finds the process that it is to run.
    launch: Arc<Mutex<Option<Launch>>>,
    running: Option<Running>,
    /// How much of the disk's unsynced changes survives until the next start. If it is `None`, the
    /// seed decides.
    crash_mode: Option<CrashMode>,
}

impl Plugged {
    /// Whether the power went while a process ran.
    fn has_lost_power(&self) -> bool {
        self.running.is_some() && !self.machine.disk().is_powered()
    }
}

/// A running process, and the channel by which it is given tasks.
struct Running {
    process: Arc<Process>,
    tasks: mpsc::UnboundedSender<MachineTask>,
}

/// A process that a machine's init is to run, and the channel by which its tasks arrive.
struct Launch {
    process: Arc<Process>,
    tasks: mpsc::UnboundedReceiver<MachineTask>,
}

/// A world of simulated machines over the engine `E`, watched by the observer `O`.
pub struct SimulatedWorld<E: Engine, O: Observer = ()> {
    scheduler: E::Scheduler,
    seed: Seed,
    trace: Trace,
    log: NodeLog,
    observer: Arc<O>,
    network: Network,
    outages: Outages,
    moments: Moments,
    machines: BTreeMap<HostId, Plugged>,
    agenda: BTreeMap<(Duration, u64), Later>,
    planned: u64,
    /// Saved disks that may be restored.
    images: BTreeMap<(HostId, ImageId), Image>,
    saved: u64,
    fired: BTreeMap<&'static str, u64>,
    /// How long a machine stays without power after a planned power cut (`Disk::set_fuse`).
    restarts: BTreeMap<HostId, Duration>,
    /// Machines whose disks may hold something else than they should.
    suspect: BTreeSet<HostId>,
    crash_modes: rand::rngs::SmallRng,
}

/// Runs `body` in a new world, on a thread of its own. A reused thread would keep state of an
/// earlier run, such as the keys of its hash maps, and that state would change the next run.
///
/// # Panics
/// When `body` panics.
pub fn simulate<E: Engine, T: Send>(
    seed: Seed,
    keep: Keep,
    body: impl FnOnce(&mut SimulatedWorld<E>) -> T + Send,
) -> T {
    simulate_with(seed, keep, (), body)
}

/// As [`simulate`], with an observer that receives the events of all programs.
///
/// # Panics
/// When `body` panics.
pub fn simulate_with<E: Engine, O: Observer, T: Send>(
    seed: Seed,
    keep: Keep,
    observer: O,
    body: impl FnOnce(&mut SimulatedWorld<E, O>) -> T + Send,
) -> T {
    let run = move || {
        let _entered = runtime::enter(SimulatedRuntime::<E>::INSTANCE);
        seed_sqlite(seed.number());
        let mut world = SimulatedWorld::new(seed, keep, observer);
        let (log, observer) = (world.log.clone(), Arc::clone(&world.observer));
        match keep {
            Keep::All => log.keeping::<E, _>(observer, || body(&mut world)),
            Keep::Last(_) => body(&mut world),
        }
    };
    let joined = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(format!("{} {seed}", E::NAME));
        thread
            .spawn_scoped(scope, run)
            .expect("the operating system can start a thread")
            .join()
    });
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Stops all machines, because madsim never drops tasks that still wait. A soak would otherwise run
/// out of memory.
impl<E: Engine, O: Observer> Drop for SimulatedWorld<E, O> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            for host in self.hosts() {
                self.drop_process(host);
            }
        }
    }
}

impl<E: Engine, O: Observer> SimulatedWorld<E, O> {
    fn new(seed: Seed, keep: Keep, observer: O) -> Self {
        let trace = Trace::new(keep);
        let network = Network::new(seed.labelled("network"), trace.clone());
        Self {
            scheduler: E::Scheduler::new(seed.labelled("scheduler")),
            seed,
            trace,
            log: NodeLog::default(),
            observer: Arc::new(observer),
            network,
            outages: Outages::default(),
            moments: Moments::default(),
            machines: BTreeMap::new(),
            agenda: BTreeMap::new(),
            planned: 0,
            images: BTreeMap::new(),
            saved: 0,
            fired: BTreeMap::new(),
            restarts: BTreeMap::new(),
            suspect: BTreeSet::new(),
            crash_modes: seed.labelled("crash modes").rng(),
        }
    }

    /// The seed of the run.
    #[must_use]
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// Takes all further draws of links, disks, fault points and programs from another seed. The
    /// engine keeps its stream, but orders other tasks with it as soon as one delay differs.
    pub fn reseed(&mut self, seed: Seed) {
        self.network.reseed(seed.labelled("network"));
        self.crash_modes = seed.labelled("crash modes").rng();
        for (host, plugged) in &self.machines {
            plugged.machine.reseed(seed.indexed(host.number().into()));
        }
    }

    /// The triggers, and the record of moments.
    #[must_use]
    pub fn moments(&self) -> &Moments {
        &self.moments
    }

    /// Lets time pass, but no longer than until a trigger has tripped.
    pub fn advance_to_trigger(&mut self, duration: Duration) {
        let target = self.now() + duration;
        while self.now() < target && !self.moments.has_tripped() {
            self.run_towards(target);
        }
    }

    /// The trace of the run.
    #[must_use]
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// The log lines of the programs. Only a world that keeps its whole trace keeps them.
    #[must_use]
    pub fn log(&self) -> &NodeLog {
        &self.log
    }

    /// The network.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The observer, which has received all events so far.
    #[must_use]
    pub fn observer(&self) -> &O {
        &self.observer
    }

    /// All machines, by number.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostId> {
        self.machines.keys().copied().collect()
    }

    /// Plugs in a machine that will run `program` once it is started.
    pub fn plug(&mut self, host: HostId, program: Program) {
        let seed = self.seed.labelled("machines").indexed(host.number().into());
        let machine = Machine::new(
            host,
            seed,
            self.network.clone(),
            self.trace.clone(),
            Arc::<O>::clone(&self.observer),
            self.moments.clone(),
            self.outages.clone(),
        );
        let clocked = Arc::downgrade(&machine);
        machine.disk().set_clock(Arc::new(move || {
            let wall = |machine: Arc<Machine>| machine.clock().wall(E::elapsed());
            clocked.upgrade().map_or(Duration::ZERO, |machine| {
                Duration::from_millis(wall(machine).millis())
            })
        }));
        let launch = Arc::new(Mutex::new(None));
        self.scheduler.plug(host, init::<E>(Arc::clone(&launch)));
        self.machines.insert(
            host,
            Plugged {
                machine,
                program,
                launch,
                running: None,
                crash_mode: None,
            },
        );
    }

    /// The machine of this number.
    ///
    /// # Panics
    /// When there is none, which is a mistake of the test.
    #[must_use]
    pub fn machine(&self, host: HostId) -> &Arc<Machine> {
        &self
            .machines
            .get(&host)
            .expect("the machine was plugged in")
            .machine
    }

    /// Starts a task in the running process of a machine. If no process runs, the task is dropped
    /// and has no result.
    pub fn spawn<T: Send + 'static>(
        &self,
        host: HostId,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Pending<T> {
        let result = Pending::awaited();
        let told = result.clone();
        let task: MachineTask = Box::pin(async move {
            told.give(task.await);
        });
        if let Some(running) = self
            .machines
            .get(&host)
            .and_then(|plugged| plugged.running.as_ref())
        {
            // The receiver lives as long as the process.
            let _ = running.tasks.send(task);
        }
        result
    }

    /// Lets the world run until `condition` returns a value, but no longer than `bound`.
    pub fn until<T>(
        &mut self,
        bound: Duration,
        mut condition: impl FnMut(&Self) -> Option<T>,
    ) -> Option<T> {
        let deadline = self.now() + bound;
        loop {
            if let Some(value) = condition(self) {
                return Some(value);
            }
            if self.now() >= deadline {
                return None;
            }
            self.step();
        }
    }

    /// Runs a task on a machine to its end, but no longer than `bound`.
    pub fn run<T: Send + 'static>(
        &mut self,
        host: HostId,
        bound: Duration,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let result = self.spawn(host, task);
        self.until(bound, |_| result.take())
    }

    /// Cuts the power of a machine and starts it over an older image of its disk. The disk then
    /// lacks what the program acknowledged after the image was saved, and the observer is notified.
    pub fn put_back(&mut self, host: HostId, image: Image) {
        let _ = self.crash(host, CrashMode::Nothing);
        self.machine(host).disk().restore(image);
        if let Some(plugged) = self.machines.get_mut(&host) {
            plugged.crash_mode = None;
        }
        self.observer.disk_replaced(host);
        self.suspect.insert(host);
        let _ = self.start(host);
    }

    /// Machines whose disks may hold wrong data: an older image was restored, bits were flipped, or
    /// writes went wrong.
    #[must_use]
    pub fn suspect(&self) -> &BTreeSet<HostId> {
        &self.suspect
    }

    /// Turns the fault points on or off.
    pub fn set_buggify(&mut self, on: bool) {
        let run = on.then(|| self.seed.labelled("buggify"));
        for plugged in self.machines.values() {
            plugged.machine.points().switch(run, self.now());
        }
    }

    /// How often each fault struck. A fault of links is counted for each message or connection that
    /// it struck.
    #[must_use]
    pub fn fired(&self) -> BTreeMap<&'static str, u64> {
        let mut fired = self.fired.clone();
        fired.extend(self.network.struck());
        for plugged in self.machines.values() {
            for (fault, times) in plugged.machine.disk().fired() {
                *fired.entry(fault.name()).or_default() += times;
            }
            for (point, times) in plugged.machine.points().fired() {
                *fired.entry(point).or_default() += times;
            }
            fired.extend(plugged.machine.deeds());
            let late = plugged.machine.late_polls();
            if late > 0 {
                *fired.entry("polled-late").or_default() += late;
            }
        }
        fired
    }

    /// The messages of all panics, each with its machine.
    #[must_use]
    pub fn panics(&self) -> Vec<(HostId, String)> {
        let mut all = Vec::new();
        for (host, plugged) in &self.machines {
            let panics = plugged.machine.panics();
            all.extend(panics.into_iter().map(|text| (*host, text)));
        }
        all
    }

    /// A machine that is plugged in, or the outcome of an action that has no target.
    fn plugged(&self, host: HostId) -> Result<&Arc<Machine>, Outcome> {
        let plugged = self.machines.get(&host);
        plugged
            .map(|plugged| &plugged.machine)
            .ok_or(Outcome::Skipped("no such machine"))
    }

    /// A machine whose process runs, or the outcome of an action that has no target.
    fn running(&self, host: HostId) -> Result<&Arc<Machine>, Outcome> {
        let machine = self.plugged(host)?;
        let runs = self.is_running(host);
        runs.then_some(machine).ok_or(Outcome::Skipped("is down"))
    }

    /// Counts a fault that struck `connections` connections. A fault that struck none did not
    /// happen.
    fn count_connections(
        &mut self,
        one: HostId,
        other: HostId,
        fault: &'static str,
        connections: usize,
    ) -> Outcome {
        if connections == 0 {
            return Outcome::Skipped("no connection");
        }
        self.count(Place::Link(one, other), fault, connections.to_string());
        Outcome::Installed
    }

    /// Writes the end of a fault to the trace. The entry names the impairment, as the entry of its
    /// beginning does.
    fn note_end(&self, host: HostId, kind: &'static str, impairment: String) {
        self.record(Place::Host(host), kind, Detail::Text(impairment));
    }

    fn record(&self, place: Place, kind: &'static str, detail: Detail) {
        self.trace.record(self.now(), place, kind, detail);
    }

    fn step(&mut self) {
        self.keep_appointments();
        self.scheduler.step();
        self.notice_power_losses();
    }

    /// Runs until `target`, the next appointment, a loss of power or a trigger.
    fn run_towards(&mut self, target: Duration) {
        self.keep_appointments();
        let next = self.agenda.keys().next().map(|(due, _)| *due);
        let until = next.map_or(target, |due| due.min(target));
        self.scheduler.run(until, &self.outages);
        self.notice_power_losses();
    }

    /// Releases the machines that triggers have held, and does what is due.
    fn keep_appointments(&mut self) {
        for plugged in self.machines.values() {
            plugged.machine.release();
        }
        while let Some(entry) = self.agenda.first_entry()
            && entry.key().0 <= self.scheduler.elapsed()
        {
            let due = entry.remove();
            let _ = self.carry_out(due);
        }
    }

    /// Stops machines that have lost their power from inside. Their tasks have been idle since the
    /// loss, and are now dropped.
    fn notice_power_losses(&mut self) {
        let dark: Vec<HostId> = self
            .machines
            .values()
            .filter(|plugged| plugged.has_lost_power())
            .map(|plugged| plugged.machine.id())
            .collect();
        for host in dark {
            self.count(Place::Host(host), "power-lost", String::new());
            self.drop_process(host);
            let of_point = self.machine(host).points().take_dark();
            if let Some(delay) = self.restarts.remove(&host).or(of_point) {
                self.later(delay, Later::Start(host));
            }
        }
    }

    /// Stops the process of a machine. Without power its links are silenced first, so that no task
    /// can close a connection.
    fn drop_process(&mut self, host: HostId) {
        if let Some(plugged) = self.machines.get_mut(&host)
            && let Some(running) = plugged.running.take()
        {
            running.process.end();
            if !plugged.machine.disk().is_powered() {
                self.network.power_lost(host);
            }
            plugged.machine.resume();
            self.scheduler.stop(host);
        }
    }
}

/// The future result of a task on a machine.
pub struct Pending<T> {
    value: Arc<Mutex<Option<T>>>,
}

impl<T> Clone for Pending<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
        }
    }
}

impl<T> Pending<T> {
    /// A result that another task will [give](Self::give).
    #[must_use]
    pub fn awaited() -> Self {
        Self {
            value: Arc::new(Mutex::new(None)),
        }
    }

    /// Stores the result.
    pub fn give(&self, value: T) {
        *self.value.lock() = Some(value);
    }

    /// Takes the result, if it has arrived.
    #[must_use]
    pub fn take(&self) -> Option<T> {
        self.value.lock().take()
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.value.lock().is_some() {
            "Pending(there)"
        } else {
            "Pending(awaited)"
        })
    }
}

/// The init of a machine. It runs the tasks that the machine's process is given. Without a process
/// it waits.
fn init<E: Engine>(launch: Arc<Mutex<Option<Launch>>>) -> Init {
    Arc::new(move || {
        let launch = launch.lock().take();
        Box::pin(async move {
            if let Some(Launch { process, mut tasks }) = launch {
                let run = async move {
                    while let Some(task) = tasks.recv().await {
                        runtime::spawn_detached(task);
                    }
                };
                let (first, _control) =
                    ProcessTask::new(process, Box::pin(run), EngineTime::of::<E>());
                first.await;
            }
            std::future::pending::<()>().await;
        })
    })
}
