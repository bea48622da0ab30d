//! The state of the nodes, and whether they have converged.

use std::sync::Arc;
use std::time::Duration;

use quorate::node::NodeHandle;
use quorate::raft::replica::Replica;
use quorate::runtime::WallTime;

use super::service::{NodeState, STARTING};
use super::{Cluster, FIRST, Impairment};
use crate::engine::Engine;
use crate::host::HostId;
use crate::invariants::{Finding, Violation};
use crate::liveness::{NodeStatus, NotYet, Presence, converged, states_equal};
use crate::world::{SimulatedTime, World};

/// The most tasks of a node at a time. Each task takes memory, so their number has to be bounded,
/// no matter who connects and what is sent.
const MOST_TASKS: usize = 5_000;

impl<E: Engine> Cluster<'_, E> {
    /// Nodes that had more tasks at a time than a node may have.
    #[must_use]
    pub fn crowded(&self) -> Vec<String> {
        let of = |host: &HostId| {
            let tasks = self.world.machine(*host).most_tasks();
            (tasks > MOST_TASKS).then(|| format!("{host} had {tasks} tasks at a time"))
        };
        self.nodes.iter().filter_map(of).collect()
    }

    /// The node that believes it leads. If several do, this is the one of the latest term, which
    /// the others have not heard of yet.
    #[must_use]
    pub fn leader(&self) -> Option<u16> {
        let leads = |host: &HostId| {
            let replica = self.replica(*host)?;
            (replica.leader() == Some(replica.peers().identity().node))
                .then(|| (replica.metrics().map(|m| m.current_term), host.number()))
        };
        self.nodes
            .iter()
            .filter_map(leads)
            .max()
            .map(|(_, number)| number)
    }

    /// The leader's machine and its node.
    pub(super) fn leading_node(&self) -> Option<(HostId, Arc<NodeHandle>)> {
        let host = HostId::new(self.leader()?);
        Some((host, self.inner(host)?))
    }

    /// The machines of all other nodes.
    pub(super) fn nodes_except(&self, hosts: &[HostId]) -> Vec<HostId> {
        let nodes = self.nodes.iter().copied();
        nodes.filter(|host| !hosts.contains(host)).collect()
    }

    pub(super) fn inner(&self, host: HostId) -> Option<Arc<NodeHandle>> {
        if !self.world.is_running(host) {
            return None;
        }
        match self.registry.lock().get(&host) {
            Some(NodeState::Up(inner)) => inner.upgrade(),
            Some(NodeState::Starting(_)) | None => None,
        }
    }

    pub(super) fn replica(&self, host: HostId) -> Option<Arc<Replica>> {
        self.inner(host).map(|inner| Arc::clone(inner.replica()))
    }

    /// When the certificate of a node expires. Nothing if the node is not up.
    #[must_use]
    pub fn certificate_expires(&self, number: u16) -> Option<WallTime> {
        let inner = self.inner(HostId::new(number))?;
        Some(inner.replica().peers().tls().validity().not_after)
    }

    /// What a node has mended from its peers. Nothing if the node is not up.
    #[must_use]
    pub fn repairs(&self, number: u16) -> quorate::proto::peer::RepairReport {
        self.inner(HostId::new(number))
            .map(|node| node.repairs())
            .unwrap_or_default()
    }

    /// Whether a node is up.
    #[must_use]
    pub fn is_up(&self, number: u16) -> bool {
        self.inner(HostId::new(number)).is_some()
    }

    /// Whether a node is up and may vote, because enough peers have confirmed that its log is
    /// complete.
    #[must_use]
    pub fn may_vote(&self, number: u16) -> bool {
        let replica = self.replica(HostId::new(number));
        replica.is_some_and(|replica| replica.rollback_check().passed())
    }

    /// Whether a node is a voter, as far as it knows.
    #[must_use]
    pub fn votes(&self, number: u16) -> bool {
        let replica = self.replica(HostId::new(number));
        let metrics = replica.as_ref().and_then(|replica| replica.metrics());
        let me = replica.map(|replica| replica.peers().identity().node);
        metrics.zip(me).is_some_and(|(metrics, me)| {
            let membership = metrics.membership_config.membership();
            membership.voter_ids().any(|voter| voter == me)
        })
    }

    /// The state of each node on a line, with what the leader's planner waits for. This is for the
    /// report of a failure.
    #[must_use]
    pub fn describe(&self) -> String {
        let describe = |host: &HostId| {
            let status = self.status_of(*host);
            let planned = self.inner(*host).and_then(|inner| inner.own_status());
            match planned {
                Some(planned) => format!("{status}, planner: {}", planned.planner_says),
                None => status.to_string(),
            }
        };
        self.nodes
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// The state of each node.
    #[must_use]
    pub fn status(&self) -> Vec<NodeStatus> {
        self.nodes
            .iter()
            .map(|host| self.status_of(*host))
            .collect()
    }

    /// Why the node of a machine does not start, if it has met an error.
    pub(super) fn refusal(&self, host: HostId) -> Option<String> {
        match self.status_of(host).presence {
            Presence::Starting(why) if why != STARTING => Some(why),
            _ => None,
        }
    }

    pub(super) fn status_of(&self, host: HostId) -> NodeStatus {
        let presence = match self.registry.lock().get(&host) {
            _ if !self.world.is_running(host) => Presence::Down,
            Some(NodeState::Up(_)) => Presence::Up,
            Some(NodeState::Starting(why)) => Presence::Starting(why.clone()),
            None => Presence::Starting(String::new()),
        };
        let inner = self.inner(host);
        let replica = self.replica(host);
        let metrics = replica.as_ref().and_then(|replica| replica.metrics());
        let metrics = metrics.as_ref();
        let membership = metrics.map(|metrics| metrics.membership_config.membership());
        NodeStatus {
            host,
            presence,
            keeps_log: inner.as_ref().is_none_or(|inner| inner.holds_log()),
            term: metrics.map_or(0, |metrics| metrics.current_term),
            members: inner.as_ref().map_or_else(Vec::new, |inner| {
                let view = inner.view().get();
                let rows = view.members.values();
                rows.map(|member| (member.id, member.role)).collect()
            }),
            leader: inner
                .and_then(|inner| inner.leader())
                .map(|leader| leader.0),
            applied: metrics
                .and_then(|metrics| metrics.last_applied.as_ref())
                .map_or(0, |id| id.index),
            voters: membership.map_or(0, |it| it.voter_ids().count()),
            joint: membership.is_some_and(|it| it.get_joint_config().len() > 1),
            problem: replica
                .and_then(|replica| replica.problem().reason().or_else(|| replica.ended())),
            digest: None,
        }
    }

    /// The state of each node, with the digest of its data.
    pub fn status_with_digests(&mut self) -> Vec<NodeStatus> {
        let mut nodes = self.status();
        for node in nodes.iter_mut().filter(|node| node.keeps_log) {
            let digest = self.on(node.host.number(), |replica| async move {
                replica.digest().await
            });
            node.digest = digest.ok().and_then(Result::ok).map(|digest| {
                let covered = digest.log_id.map_or(0, |id| id.index);
                (covered, digest.to_string())
            });
        }
        nodes
    }

    /// Waits until the cluster has converged and a new write succeeds on every node.
    ///
    /// # Errors
    /// Returns the first reason why the cluster has not converged within `bound`.
    pub fn converge(&mut self, bound: Duration) -> Result<(), NotYet> {
        let deadline = self.world.now() + bound;
        loop {
            match self.converged_now() {
                Ok(()) => return Ok(()),
                Err(reason) if self.world.now() >= deadline => return Err(reason),
                Err(_) => self.world.advance(self.timing.heartbeat() * 4),
            }
        }
    }

    fn converged_now(&mut self) -> Result<(), NotYet> {
        self.changes_done()?;
        let wanted = self.world.observer().highest_applied();
        converged(&self.status(), wanted)?;
        self.kubernetes_converged()?;
        self.certificates_are_fresh()?;
        for NodeStatus {
            host, keeps_log, ..
        } in self.status()
        {
            if self.is_worker(host) {
                continue;
            }
            let number = host.number();
            let value = number.to_string();
            let fresh = if keeps_log {
                self.put(number, "converged", &value).map(drop)
            } else {
                self.put_as_client(number, "converged", &value)
            };
            fresh.map_err(|failure| NotYet::WriteFails(format!("through {host}: {failure:?}")))?;
        }
        let wanted = self.world.observer().highest_applied();
        for _ in 0..20 {
            if converged(&self.status(), wanted).is_ok() {
                break;
            }
            self.world.advance(self.timing.heartbeat());
        }
        let nodes = self.status_with_digests();
        converged(&nodes, wanted)?;
        states_equal(&nodes)?;
        self.memory_agrees()?;
        // The digests took time, in which a change of the members may have begun.
        converged(&self.status(), wanted)?;
        if self.world.observer().is_joint() {
            return Err(NotYet::Joint(FIRST));
        }
        Ok(())
    }

    /// All violations of invariants, and the panics of all nodes.
    #[must_use]
    pub fn findings(&self) -> (Vec<Finding>, Vec<(HostId, String)>) {
        // A leader counts the time of leases on its own clock, and the invariant allows one
        // percent. What a fast clock has taken from a lease shows when that lease ends.
        let fast = self.timeline.impairments().filter(|(impairment, ..)| {
            *impairment == Impairment::Jump
                || *impairment == Impairment::Drift && self.options.drift() > 3_000
        });
        let fast_since = fast.map(|(_, from, _)| from).min().unwrap_or(Duration::MAX);
        let mut findings = self.world.observer().findings();
        findings.retain(|it| {
            it.time < fast_since || !matches!(it.violation, Violation::LeaseEarly { .. })
        });
        (findings, self.world.panics())
    }

    /// Checks that no invariant is broken, no node has panicked, and none had too many tasks.
    ///
    /// # Panics
    /// With all findings and the trace, if there are any.
    pub fn assert_sound(&self) {
        let (findings, panics) = self.findings();
        let findings: Vec<String> = findings.iter().map(Finding::to_string).collect();
        let crowded = self.crowded();
        assert!(
            findings.is_empty() && panics.is_empty() && crowded.is_empty(),
            "{} seed={} {}\n{findings:#?}\n{panics:#?}\n{crowded:#?}\n{}",
            E::NAME,
            self.world.seed(),
            self.options,
            self.world.trace().lines().join("\n")
        );
    }
}
