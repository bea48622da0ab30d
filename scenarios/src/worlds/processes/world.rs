//! All machines and links of a run, as faults see them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sim::disk::{Impairment, ImpairmentId};
use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;
use quorate_sim::net::{Rule, RuleId};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Place;
use quorate_sim::world::{ImageId, Later, Outcome, PauseId, World};

use super::Program;
use super::machine::{End, Machine};
use super::network::Network;
use super::sandbox::{ROOT, furnish};
use super::tracer::Tracer;

/// How long a node stays down after it has ended by itself, as under a service manager.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The outcome of an action that a tool has failed to do. The run then counts as not run.
const BROKEN: Outcome = Outcome::Skipped("the harness has failed");

pub(super) struct ProcessWorld {
    pub(super) program: Program,
    pub(super) tracer: Tracer,
    network: Network,
    machines: BTreeMap<HostId, Machine>,
    /// The actions that are due later, with their times.
    agenda: Vec<(Duration, Later)>,
    /// The last number of a pause, a limit or an image.
    numbered: u64,
    /// The first failure of a tool.
    failure: Option<String>,
}

impl ProcessWorld {
    /// Creates the machines and links of a run with these kinds of faults. No process runs yet.
    pub(super) fn new(
        program: &Program,
        tracer: &Tracer,
        nodes: &[HostId],
        kinds: &[Kind],
        seed: Seed,
    ) -> Result<Self, String> {
        furnish()?;
        let machine = |host: &HostId| Ok((*host, Machine::new(*host, tracer)?));
        Ok(Self {
            program: program.clone(),
            tracer: tracer.clone(),
            network: Network::new(nodes, kinds, seed)?,
            machines: nodes.iter().map(machine).collect::<Result<_, String>>()?,
            agenda: Vec::new(),
            numbered: 0,
            failure: None,
        })
    }

    pub(super) fn nodes(&self) -> Vec<HostId> {
        self.machines.keys().copied().collect()
    }

    /// Starts a node, which joins if it gets a join line.
    pub(super) fn launch(&mut self, host: HostId, join_line: Option<&str>) -> Outcome {
        let (program, peers) = (self.program.clone(), self.network.peers());
        let arguments = program.arguments(host, &peers, join_line);
        let Some(machine) = self.machine(host).filter(|one| !one.is_running()) else {
            return Outcome::Skipped("runs already");
        };
        let started = machine.start(&program, &arguments);
        self.record(host, "start");
        self.outcome(started.map_err(|error| format!("{host} cannot be started: {error}")))
    }

    /// Stops a node with SIGTERM. It is started again when it has ended.
    pub(super) fn restart(&mut self, host: HostId) -> Outcome {
        match self.machine(host).is_some_and(Machine::stop) {
            true => Outcome::Installed,
            false => Outcome::Skipped("does not run"),
        }
    }

    /// Carries out what is due, and notices the processes that have ended.
    pub(super) fn tick(&mut self) {
        let now = self.tracer.now();
        let due = Vec::from_iter(self.agenda.extract_if(.., |(at, _)| *at <= now));
        for (_, action) in due {
            self.carry_out(action);
        }
        for host in self.nodes() {
            let Some(end) = self.machine(host).and_then(Machine::ended) else {
                continue;
            };
            self.tracer.tell(host, "exit", String::new());
            match end {
                End::Stopped => {
                    self.count(Place::Host(host), "restarted", String::new());
                    self.start(host);
                    continue;
                }
                End::Unexplained(how) if !self.program.is_etcd() => {
                    let reason = format!("{host} ended by itself with {how}");
                    self.tracer.breach(host, reason);
                }
                End::Unexplained(_) | End::Excused => {}
            }
            self.later(RESTART_DELAY, Later::Start(host));
        }
    }

    /// When the disks are rolled back, if that is still to come.
    pub(super) fn rollback_due(&self) -> Option<Duration> {
        let mut agenda = self.agenda.iter();
        agenda
            .find(|(_, action)| matches!(action, Later::PutBack(..)))
            .map(|(at, _)| *at)
    }

    /// Copies the counts of the filter and the relay into the tracer.
    pub(super) fn count_packets(&mut self) {
        let counted = self.network.struck().map(|struck| {
            for (name, times) in struck {
                self.tracer.set_count(name, times);
            }
        });
        self.outcome(counted);
    }

    /// Kills all nodes. Returns the first failure of a tool during the run.
    pub(super) fn finish(mut self) -> Result<(), String> {
        self.tick();
        self.count_packets();
        for machine in self.machines.values_mut() {
            machine.kill();
        }
        self.failure.map_or(Ok(()), Err)
    }

    fn machine(&mut self, host: HostId) -> Option<&mut Machine> {
        self.machines.get_mut(&host)
    }

    fn number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    fn record(&self, host: HostId, kind: &'static str) {
        self.tracer.record(Place::Host(host), kind, String::new());
    }

    fn outcome(&mut self, result: Result<(), String>) -> Outcome {
        match result {
            Ok(()) => Outcome::Installed,
            Err(reason) => {
                self.failure.get_or_insert(reason);
                BROKEN
            }
        }
    }

    fn wake(&mut self, host: HostId, is_over: impl Fn(PauseId) -> bool) -> Outcome {
        if !self.machine(host).is_some_and(|one| one.resume(is_over)) {
            return Outcome::Skipped("is not in this pause");
        }
        self.record(host, "resume");
        Outcome::Installed
    }

    fn relieve(&mut self, host: HostId, is_over: impl Fn(ImpairmentId) -> bool) -> Outcome {
        let relieved = self.machine(host).map(|one| one.relieve(is_over));
        self.outcome(relieved.unwrap_or(Ok(())))
    }
}

fn image_path(image: ImageId) -> String {
    format!("{ROOT}/{image:?}")
}

impl World for ProcessWorld {
    fn start(&mut self, host: HostId) -> Outcome {
        self.launch(host, None)
    }

    fn kill(&mut self, host: HostId) -> Outcome {
        if !self.machine(host).is_some_and(Machine::kill) {
            return Outcome::Skipped("is down");
        }
        self.count(Place::Host(host), "kill", String::new());
        Outcome::Installed
    }

    fn pause(&mut self, host: HostId) -> (Outcome, Option<PauseId>) {
        let pause = PauseId::new(self.number());
        if !self.machine(host).is_some_and(|one| one.pause(pause)) {
            return (Outcome::Skipped("does not run"), None);
        }
        self.count(Place::Host(host), "pause", String::new());
        (Outcome::Installed, Some(pause))
    }

    fn resume(&mut self, host: HostId) -> Outcome {
        self.wake(host, |_| true)
    }

    fn end_pause(&mut self, host: HostId, pause: PauseId) -> Outcome {
        self.wake(host, |present| present == pause)
    }

    fn is_running(&self, host: HostId) -> bool {
        self.machines.get(&host).is_some_and(Machine::is_running)
    }

    fn heal(&mut self) -> Outcome {
        self.agenda.clear();
        for host in self.nodes() {
            self.resume(host);
            self.relieve(host, |_| true);
        }
        let removed = self.network.remove(|_| true);
        self.tracer.record(Place::World, "heal", String::new());
        self.outcome(removed)
    }

    fn later(&mut self, delay: Duration, what: Later) {
        let due = self.tracer.now() + delay;
        // Copies take time. A node that was rolled back before the others would catch up again.
        if matches!(what, Later::PutBack(..)) {
            let earlier = self
                .agenda
                .iter_mut()
                .filter(|(_, one)| matches!(one, Later::PutBack(..)));
            earlier.for_each(|(at, _)| *at = due);
        }
        self.agenda.push((due, what));
    }

    fn count(&mut self, place: Place, fault: &'static str, detail: String) {
        self.tracer.count(place, fault, detail);
    }

    fn cut(&mut self, rules: Vec<Rule>) -> (Outcome, Vec<RuleId>) {
        let Some(first) = rules.first() else {
            return (Outcome::Skipped("cuts no link"), Vec::new());
        };
        let (kind, detail) = (first.effect.name(), format!("{rules:?}"));
        self.tracer.record(Place::World, kind, detail);
        match self.network.add(rules) {
            Ok(numbers) => (Outcome::Installed, numbers),
            Err(reason) => (self.outcome(Err(reason)), Vec::new()),
        }
    }

    fn mend(&mut self, rules: &[RuleId]) -> Outcome {
        let removed = self.network.remove(|number| rules.contains(number));
        let detail = rules.len().to_string();
        self.tracer.record(Place::World, "mend", detail);
        self.outcome(removed)
    }

    fn stored(&self, host: HostId) -> Result<u64, Outcome> {
        let machine = self.machines.get(&host).filter(|one| one.is_running());
        let stored = machine.and_then(Machine::stored);
        stored.ok_or(Outcome::Skipped("is down"))
    }

    fn begin_disk_impairment(
        &mut self,
        host: HostId,
        impairment: Impairment,
    ) -> (Outcome, Option<ImpairmentId>) {
        let Impairment::Full(bytes) = impairment else {
            return (Outcome::Unsupported, None);
        };
        let number = ImpairmentId::new(self.number());
        match self.machine(host).map(|one| one.limit(number, bytes)) {
            Some(Ok(())) => (Outcome::Installed, Some(number)),
            _ => (Outcome::Skipped("stores more already"), None),
        }
    }

    fn end_disk_impairment(&mut self, host: HostId, impairment: ImpairmentId) -> Outcome {
        let detail = format!("{impairment:?}");
        self.tracer.record(Place::Host(host), "disk-over", detail);
        self.relieve(host, |number| number == impairment)
    }

    fn save_disk(&mut self, host: HostId) -> (Outcome, Option<ImageId>) {
        let image = ImageId::new(self.number());
        let saved = self.machine(host).map(|one| one.save(&image_path(image)));
        let outcome = self.outcome(saved.unwrap_or(Ok(())));
        (outcome.clone(), (outcome != BROKEN).then_some(image))
    }

    /// The node starts only later, so that all nodes can be rolled back before one of them runs.
    fn restore_disk(&mut self, host: HostId, image: ImageId) -> Outcome {
        self.kill(host);
        let machine = self.machine(host);
        let restored = machine.map(|one| one.restore(&image_path(image)));
        self.count(Place::Host(host), "disk-stale-image", String::new());
        self.later(RESTART_DELAY, Later::Start(host));
        self.outcome(restored.unwrap_or(Ok(())))
    }
}
