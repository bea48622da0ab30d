//! A simulated machine: what stays when its process stops.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;

use crate::buggify::{PointEffect, Points, event_name};
use crate::clock::MachineClock;
use crate::disk::Disk;
use crate::host::HostId;
use crate::moments::Moments;
use crate::net::Network;
use crate::observer::Observer;
use crate::outages::Outages;
use crate::seed::Seed;
use crate::slowness::{ProcessorImpairmentId, Slowness};
use crate::trace::{Detail, Place, Trace};

/// A machine with its clocks, its disk and its place in the network.
pub struct Machine {
    id: HostId,
    clock: Mutex<MachineClock>,
    disk: Disk,
    network: Network,
    trace: Trace,
    jitter: Mutex<SmallRng>,
    secrets: Mutex<SmallRng>,
    gate: Mutex<Gate>,
    /// Whether the machine is paused, to be read without a lock.
    paused: AtomicBool,
    /// How often each named action was taken on this machine.
    deeds: Mutex<BTreeMap<&'static str, u64>>,
    slowness: Mutex<Slowness>,
    /// Whether the processor is slow, to be read without a lock.
    slow: AtomicBool,
    /// The most tasks that a process had at a time.
    most_tasks: AtomicUsize,
    panics: Mutex<Vec<String>>,
    observer: Arc<dyn Observer>,
    first_panic: Mutex<Option<Duration>>,
    points: Mutex<Points>,
    moments: Moments,
    outages: Outages,
    /// Whether an event has tripped a trigger, and the world has not gone on since.
    held: AtomicBool,
}

/// Holds the tasks of a paused machine back.
#[derive(Default)]
struct Gate {
    /// How often the machine was paused.
    pauses: u64,
    waiting: BTreeMap<u64, Waker>,
    tasks: u64,
}

impl Machine {
    /// A machine with an empty disk, plugged into the network.
    #[must_use]
    pub fn new(
        id: HostId,
        seed: Seed,
        network: Network,
        trace: Trace,
        observer: Arc<dyn Observer>,
        moments: Moments,
        outages: Outages,
    ) -> Arc<Self> {
        let disk = Disk::new(seed.labelled("disk"));
        disk.set_outages(outages.clone());
        network.plug(id, disk.clone());
        Arc::new(Self {
            id,
            clock: Mutex::new(MachineClock::new()),
            disk,
            network,
            trace,
            jitter: Mutex::new(seed.labelled("jitter").rng()),
            secrets: Mutex::new(seed.labelled("secrets").rng()),
            gate: Mutex::new(Gate::default()),
            paused: AtomicBool::new(false),
            deeds: Mutex::default(),
            slowness: Mutex::new(Slowness::new(seed.labelled("slowness"))),
            slow: AtomicBool::new(false),
            most_tasks: AtomicUsize::new(0),
            panics: Mutex::new(Vec::new()),
            observer,
            first_panic: Mutex::default(),
            points: Mutex::new(Points::new(seed.labelled("points"))),
            moments,
            outages,
            held: AtomicBool::new(false),
        })
    }

    /// Takes all further draws of the machine from another seed.
    pub(crate) fn reseed(&self, seed: Seed) {
        self.disk.reseed(seed.labelled("disk"));
        *self.jitter() = seed.labelled("jitter").rng();
        self.slowness.lock().reseed(seed.labelled("slowness"));
        self.points().reseed(seed.labelled("points"));
    }

    /// Notes an event. If it trips a trigger, holds the machine and returns true.
    fn trips(&self, event: &'static str, elapsed: Duration) -> bool {
        let trips = self.moments.trips(elapsed, self.id, event);
        if trips {
            self.held.store(true, Ordering::SeqCst);
            self.outages.tell();
        }
        trips
    }

    /// Lets a machine go on that a trigger has held.
    pub(crate) fn release(&self) {
        if self.held.swap(false, Ordering::SeqCst) && !self.is_paused() {
            self.resume();
        }
    }

    /// The number of the machine.
    #[must_use]
    pub fn id(&self) -> HostId {
        self.id
    }

    /// The disk of the machine.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The clocks of the machine.
    pub fn clock(&self) -> MutexGuard<'_, MachineClock> {
        self.clock.lock()
    }

    /// The network that the machine is plugged into.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Stops polling the machine's tasks. Its clocks go on, and its kernel still receives data.
    pub fn pause(&self) {
        self.paused.store(true, Ordering::SeqCst);
        self.gate.lock().pauses += 1;
    }

    /// How often the machine was paused, which is also the number of the last pause.
    #[must_use]
    pub fn pauses(&self) -> u64 {
        self.gate.lock().pauses
    }

    /// Polls the machine's tasks again.
    pub fn resume(&self) {
        self.paused.store(false, Ordering::SeqCst);
        std::mem::take(&mut self.gate.lock().waiting)
            .into_values()
            .for_each(Waker::wake);
    }

    /// Whether the machine is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::SeqCst)
    }

    /// From now on a task that is ready waits for up to `longest` before it is polled.
    pub fn slow_down(&self, longest: Duration) -> ProcessorImpairmentId {
        self.slow.store(true, Ordering::SeqCst);
        self.slowness.lock().begin(longest)
    }

    /// Ends one slowness, and no other.
    pub fn speed_up(&self, begun: ProcessorImpairmentId) {
        let mut slowness = self.slowness.lock();
        slowness.end(begun);
        self.slow.store(!slowness.is_over(), Ordering::SeqCst);
    }

    /// Ends every slowness.
    pub fn heal_processor(&self) {
        self.slowness.lock().heal();
        self.slow.store(false, Ordering::SeqCst);
    }

    /// How many polls of tasks have come late.
    #[must_use]
    pub fn late_polls(&self) -> u64 {
        self.slowness.lock().late()
    }

    /// How long a task that is ready has to wait for the processor. `None` if it runs at once.
    pub(crate) fn next_wait(&self) -> Option<Duration> {
        let slow = self.slow.load(Ordering::SeqCst);
        slow.then(|| self.slowness.lock().next_wait()).flatten()
    }

    /// The most tasks that a process of the machine had at a time.
    #[must_use]
    pub fn most_tasks(&self) -> usize {
        self.most_tasks.load(Ordering::Relaxed)
    }

    /// Notes how many tasks a process has.
    pub(crate) fn note_tasks(&self, tasks: usize) {
        self.most_tasks.fetch_max(tasks, Ordering::Relaxed);
    }

    /// The messages of all panics on the machine, in all its processes.
    #[must_use]
    pub fn panics(&self) -> Vec<String> {
        self.panics.lock().clone()
    }

    /// The time of the first panic on the machine.
    #[must_use]
    pub fn first_panic(&self) -> Option<Duration> {
        *self.first_panic.lock()
    }

    /// Takes the messages of all panics away, for a test that expects one.
    #[must_use]
    pub fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.panics.lock())
    }

    /// Counts a named action of this machine, such as an attack on another one, and writes it to
    /// the trace.
    pub fn count(&self, deed: &'static str, detail: String, elapsed: Duration) {
        *self.deeds.lock().entry(deed).or_default() += 1;
        self.record(elapsed, deed, Detail::Text(detail));
    }

    /// How often each action was [counted](Self::count).
    #[must_use]
    pub fn deeds(&self) -> BTreeMap<&'static str, u64> {
        self.deeds.lock().clone()
    }

    /// The fault points of this machine.
    pub fn points(&self) -> MutexGuard<'_, Points> {
        self.points.lock()
    }

    /// The effect on a task that passes a fault point.
    pub(crate) fn pass_point(&self, point: &'static str, elapsed: Duration) -> Option<PointEffect> {
        let is_held = self.trips(event_name(point), elapsed);
        let Some(effect) = self.points().pass_point(point, elapsed) else {
            return is_held.then_some(PointEffect::Yield);
        };
        self.record(elapsed, point, Detail::Text(effect.to_string()));
        if let PointEffect::Crash(_) = effect {
            self.disk.cut_power();
        }
        Some(effect)
    }

    /// Whether an operation of a task fails at a fault point.
    pub(crate) fn fails(&self, point: &'static str, elapsed: Duration) -> bool {
        self.trips(event_name(point), elapsed);
        let fails = self.points().fails(point, elapsed);
        if fails {
            self.record(elapsed, point, Detail::Text(PointEffect::Fail.to_string()));
        }
        fails
    }

    fn record(&self, elapsed: Duration, kind: &'static str, detail: Detail) {
        self.trace
            .record(elapsed, Place::Host(self.id), kind, detail);
    }

    /// Hands an event of the program to the observer, and then to the trace.
    pub(crate) fn observe(&self, elapsed: Duration, event: &dyn Any) {
        if let Some((kind, detail)) = self.observer.observe(elapsed, self.id, event) {
            self.record(elapsed, kind, detail);
            self.trips(kind, elapsed);
        }
    }

    pub(crate) fn jitter(&self) -> MutexGuard<'_, SmallRng> {
        self.jitter.lock()
    }

    pub(crate) fn secrets(&self) -> MutexGuard<'_, SmallRng> {
        self.secrets.lock()
    }

    /// Whether `task` has to wait because the machine is paused or held. Its waker is called when
    /// the machine goes on.
    pub(crate) fn holds_back(&self, task: u64, context: &Context<'_>) -> bool {
        let paused = self.is_paused() || self.held.load(Ordering::SeqCst);
        if paused {
            let waker = context.waker().clone();
            self.gate.lock().waiting.insert(task, waker);
        }
        paused
    }

    /// The number of a new task.
    pub(crate) fn next_task(&self) -> u64 {
        let mut gate = self.gate.lock();
        gate.tasks += 1;
        gate.tasks
    }

    /// Keeps the message of a panic.
    pub(crate) fn panicked(&self, payload: &(dyn Any + Send), elapsed: Duration) {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text
            .or_else(|| payload.downcast_ref::<&str>().copied())
            .unwrap_or("no message")
            .to_owned();
        self.record(elapsed, "panic", Detail::Text(text.clone()));
        self.panics.lock().push(text);
        self.first_panic.lock().get_or_insert(elapsed);
    }
}
