//! A cluster of real processes: it is formed, disturbed and healed.

use std::time::Duration;

use quorate::runtime;
use quorate_sim::faults::{Fault, MemberChange};
use quorate_sim::host::HostId;
use quorate_sim::world::{Outcome, World};
use tokio::sync::oneshot;

use super::Program;
use super::monitor::{self, Hash, Monitor};
use super::tracer::Tracer;
use super::world::ProcessWorld;
use crate::scenario::Setup;
use crate::worlds::disturb::ClusterUnderTest;

/// How soon a node has to serve after its first start.
const FORMS_WITHIN: Duration = Duration::from_secs(60);
/// How often the world looks at its agenda and its processes.
const TICK: Duration = Duration::from_millis(10);
/// The time between two attempts at a request.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most voters that a node wants by default.
const MOST_VOTERS: usize = 5;

pub(super) struct Cluster {
    world: ProcessWorld,
    monitor: Monitor,
}

/// Starts a task on the thread of the clients. The receiver gets its result.
pub(super) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    let task = Box::pin(task);
    runtime::spawn_detached(Box::pin(async move {
        // Nobody may wait for the result any more.
        let _ = sender.send(task.await);
    }));
    receiver
}

impl Cluster {
    /// Creates the machines and links of a run. No process runs yet.
    pub(super) fn new(
        setup: &Setup<'_>,
        program: &Program,
        tracer: &Tracer,
    ) -> Result<Self, String> {
        let nodes = Vec::from_iter((1..=setup.options.nodes).map(HostId::new));
        Ok(Self {
            world: ProcessWorld::new(program, tracer, &nodes, &setup.kinds(), setup.seed)?,
            monitor: Monitor::start(&nodes, tracer),
        })
    }

    /// Starts all nodes, and waits until they serve and have their votes.
    pub(super) fn form(&mut self) -> Result<(), String> {
        let (nodes, program) = (self.nodes(), self.world.program.clone());
        let first = nodes[0];
        for host in nodes.iter().copied() {
            if program.is_etcd() {
                self.world.start(host);
                continue;
            }
            let line = (host != first).then(|| program.join_line(first));
            self.world.launch(host, line.transpose()?.as_deref());
            self.retry(FORMS_WITHIN, |cluster| cluster.hash(host))?;
        }
        // The number of voters is odd.
        let wanted = (nodes.len().min(MOST_VOTERS) - 1) | 1;
        self.retry(FORMS_WITHIN, |cluster| {
            match cluster.run(FORMS_WITHIN, monitor::voters(first)) {
                Some(Ok(voters)) if voters >= wanted && cluster.leader().is_some() => Ok(()),
                _ => Err(format!(
                    "{first} does not list {wanted} voters and a leader"
                )),
            }
        })?;
        self.converge(FORMS_WITHIN)
    }

    /// Ends all faults, and starts the nodes that are down.
    pub(super) fn heal(&mut self) {
        if let Some(due) = self.world.rollback_due() {
            self.wait_until(due);
        }
        self.world.heal();
        for host in self.nodes() {
            self.world.start(host);
        }
    }

    /// Waits until all nodes serve a linearizable read and have the same revisions. Different keys
    /// at these revisions are a breach.
    pub(super) fn converge(&mut self, bound: Duration) -> Result<(), String> {
        let nodes = self.nodes();
        let hashes = self.retry(bound, |cluster| {
            let hashes = nodes.iter().map(|host| cluster.hash(*host));
            let hashes: Vec<Hash> = hashes.collect::<Result<_, _>>()?;
            let is_apart = |hash: &Hash| hash.revisions != hashes[0].revisions;
            match hashes.iter().position(is_apart) {
                Some(place) => Err(format!("{} has other revisions: {hashes:?}", nodes[place])),
                None => Ok(hashes),
            }
        })?;
        if let Some(place) = hashes.iter().position(|hash| *hash != hashes[0]) {
            let (host, revision) = (nodes[place], hashes[0].revisions.1);
            let reason = format!(
                "{host} has other keys than {} at revision {revision}",
                nodes[0]
            );
            self.world.tracer.breach(host, reason);
        }
        Ok(())
    }

    /// Kills all nodes. Returns the first failure of a tool during the run.
    pub(super) fn finish(self) -> Result<(), String> {
        self.world.finish()
    }

    /// Lets the cluster run until `look` finds something, but no longer than `bound`.
    pub(super) fn until<T>(
        &mut self,
        bound: Duration,
        mut look: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let deadline = self.now() + bound;
        loop {
            self.world.tick();
            let found = look();
            if found.is_some() || self.now() >= deadline {
                return found;
            }
            std::thread::sleep(TICK);
        }
    }

    /// Lets the cluster run until a task of the clients has ended, but no longer than `bound`.
    pub(super) fn run<T: Send + 'static>(
        &mut self,
        bound: Duration,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let mut result = spawn(task);
        self.until(bound, || result.try_recv().ok())
    }

    /// Repeats an attempt until it succeeds. After `bound` its last error is returned.
    fn retry<T>(
        &mut self,
        bound: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = self.now() + bound;
        loop {
            match attempt(self) {
                Err(_) if self.now() < deadline => self.until(RETRY_INTERVAL, || None::<()>),
                result => return result,
            };
        }
    }

    fn hash(&mut self, host: HostId) -> Result<Hash, String> {
        let hash = self.run(FORMS_WITHIN, monitor::hash(host));
        let hash = hash.ok_or_else(|| format!("{host} does not respond"))?;
        hash.map_err(|status| {
            let line = self.world.tracer.last_line(host);
            let error = status.message();
            format!("{host} serves no read: {error}; its last log line is: {line}")
        })
    }
}

impl ClusterUnderTest for Cluster {
    fn now(&mut self) -> Duration {
        self.world.tracer.now()
    }

    fn wait_until(&mut self, moment: Duration) {
        let left = moment.saturating_sub(self.now());
        self.until(left, || None::<()>);
    }

    fn nodes(&self) -> Vec<HostId> {
        self.world.nodes()
    }

    fn leader(&self) -> Option<HostId> {
        let leader = self.monitor.leader();
        leader.filter(|leader| self.world.is_running(*leader))
    }

    fn inject(&mut self, fault: &Fault, lasts: Duration) -> Outcome {
        match fault {
            Fault::Member(MemberChange::Restart(host)) => self.world.restart(*host),
            Fault::Member(MemberChange::Lead(host)) => {
                drop(spawn(self.monitor.clone().transfer(*host)));
                Outcome::Installed
            }
            _ => fault.inject(&mut self.world, lasts),
        }
    }

    fn world(&mut self) -> &mut dyn World {
        &mut self.world
    }

    fn has_struck(&mut self, marks: &[&str]) -> bool {
        let has_fired = |tracer: &Tracer| marks.iter().any(|mark| tracer.has_fired(mark));
        if !has_fired(&self.world.tracer) {
            self.world.count_packets();
        }
        has_fired(&self.world.tracer)
    }
}
