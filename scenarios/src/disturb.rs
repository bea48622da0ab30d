//! Disturbances of a cluster while clients use it.
//!
//! In most scenarios the faults strike that the seed has drawn ([`drawn_faults`]). A scenario that
//! needs something else has a function of its own. It sees the cluster as a [`ClusterUnderTest`],
//! and so is written once for both engines.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sim::cluster::Cluster;
use quorate_sim::engine::Engine;
use quorate_sim::faults::{Atlas, Fault, Schedule, domain_of};
use quorate_sim::host::HostId;
use quorate_sim::liveness::NotYet;
use quorate_sim::world::World;

/// Disturbs a cluster for the given time.
///
/// Returns the machines that lost acknowledged data and are not replaced. If too few others are
/// left, the cluster need not serve any more.
pub type Disturb = fn(&mut dyn ClusterUnderTest, Duration) -> Vec<HostId>;

/// A cluster with clients, over either engine.
pub trait ClusterUnderTest {
    /// The machines that formed the cluster.
    fn nodes(&self) -> &[HostId];

    /// How many of these machines may fail.
    fn spare_failures(&self) -> usize;

    /// The machine of the leader, if there is one.
    fn leader(&self) -> Option<HostId>;

    /// The machines of each failure domain.
    fn domains(&self) -> Vec<Vec<HostId>>;

    /// How many voters every node knows at least. A node that is down knows none, and in a joint
    /// configuration the number is not settled yet.
    fn voters(&self) -> usize;

    /// The next fault that the seed has drawn. It is not injected.
    fn draw(&mut self) -> Option<Fault>;

    /// The machines and links, to which faults can be done.
    fn world(&mut self) -> &mut dyn World;

    /// Lets time pass.
    fn advance(&mut self, time: Duration);

    /// Injects the faults that the seed has drawn, for `time`.
    fn run_faults(&mut self, time: Duration);

    /// Ends every fault and starts what is down.
    fn heal(&mut self);

    /// Waits until the machines that were told to join or to leave have done so. The cluster counts
    /// as stuck if that takes longer than the scenario allows after a heal.
    fn finish_changes(&mut self);
}

/// Lets the faults strike that the seed has drawn, and then ends them.
pub fn drawn_faults(cluster: &mut dyn ClusterUnderTest, time: Duration) -> Vec<HostId> {
    cluster.run_faults(time);
    cluster.heal();
    Vec::new()
}

/// Like [`drawn_faults`], and waits for the changes of members among them.
///
/// A heal does not end such a change. A leader that was told to leave transfers leadership only
/// when a standby may take its vote, which can be much later.
pub fn finished_faults(cluster: &mut dyn ClusterUnderTest, time: Duration) -> Vec<HostId> {
    let lost = drawn_faults(cluster, time);
    cluster.finish_changes();
    lost
}

/// The cluster of a run, with its plan of faults.
pub(crate) struct Disturbed<'run, 'world, E: Engine> {
    pub(crate) cluster: &'run mut Cluster<'world, E>,
    pub(crate) plan: Schedule,
    pub(crate) nodes: &'run [HostId],
    pub(crate) atlas: &'run Atlas,
    pub(crate) marks: &'static [&'static str],
    /// How long changes of members may take after the heal.
    pub(crate) changes_within: Duration,
    /// The change of members that took longer.
    pub(crate) unfinished: Option<NotYet>,
}

impl<E: Engine> ClusterUnderTest for Disturbed<'_, '_, E> {
    fn nodes(&self) -> &[HostId] {
        self.nodes
    }

    fn spare_failures(&self) -> usize {
        self.atlas.spare_failures()
    }

    fn leader(&self) -> Option<HostId> {
        self.cluster.leader().map(HostId::new)
    }

    fn domains(&self) -> Vec<Vec<HostId>> {
        let domains = self.cluster.options().domains;
        let mut by_number: BTreeMap<u16, Vec<HostId>> = BTreeMap::new();
        for host in self.nodes {
            let number = domain_of(*host, domains);
            by_number.entry(number).or_default().push(*host);
        }
        by_number.into_values().collect()
    }

    fn voters(&self) -> usize {
        let nodes = self.cluster.status();
        let settled = nodes.iter().map(|node| match node.joint {
            true => 0,
            false => node.voters,
        });
        settled.min().unwrap_or(0)
    }

    fn draw(&mut self) -> Option<Fault> {
        self.plan.next().map(|planned| planned.fault)
    }

    fn world(&mut self) -> &mut dyn World {
        self.cluster.world()
    }

    fn advance(&mut self, time: Duration) {
        self.cluster.advance(time);
    }

    fn run_faults(&mut self, time: Duration) {
        self.cluster.run_faults(&mut self.plan, time, self.marks);
    }

    fn heal(&mut self) {
        self.cluster.heal();
    }

    fn finish_changes(&mut self) {
        self.unfinished = self.cluster.finish_changes(self.changes_within).err();
    }
}
