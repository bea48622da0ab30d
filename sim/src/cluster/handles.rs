//! Handles on a node and on a cut. Their methods can be chained.

use std::time::Duration;

use super::Cluster;
use crate::disk::CrashMode;
use crate::engine::Engine;
use crate::host::HostId;
use crate::net::RuleId;
use crate::world::{Later, Outcome, World};

/// A handle on a node. Most methods return the handle again, so that calls can be chained.
pub struct NodeHandle<'cluster, 'world, E: Engine> {
    pub(super) cluster: &'cluster mut Cluster<'world, E>,
    pub(super) host: HostId,
}

impl<E: Engine> NodeHandle<'_, '_, E> {
    /// Cuts the power of the machine. Nothing that was not synced survives.
    pub fn crash(self) -> Self {
        self.crash_with(CrashMode::Nothing)
    }

    /// Cuts the power of the machine. `mode` says which unsynced changes survive.
    pub fn crash_with(self, mode: CrashMode) -> Self {
        let _ = self.cluster.world.crash(self.host, mode);
        self
    }

    /// Kills the process.
    pub fn kill(self) -> Self {
        let _ = self.cluster.world.kill(self.host);
        self
    }

    /// Stops the process without ending it.
    pub fn pause(self) -> Self {
        let _ = self.cluster.world.pause(self.host);
        self
    }

    /// Lets the paused process go on.
    pub fn resume(self) -> Self {
        let _ = self.cluster.world.resume(self.host);
        self
    }

    /// Starts the machine.
    pub fn start(self) -> Self {
        let _ = self.cluster.world.start(self.host);
        self
    }

    /// Starts the machine after `delay`.
    pub fn start_after(self, delay: Duration) {
        self.cluster.world.later(delay, Later::Start(self.host));
    }

    /// Replaces the disk of the machine by an empty one. The machine must be down.
    pub fn wipe(self) -> Outcome {
        self.cluster.world.wipe(self.host)
    }
}

/// Rules on links that are in force.
pub struct Cut<'cluster, 'world, E: Engine> {
    pub(super) cluster: &'cluster mut Cluster<'world, E>,
    pub(super) rules: Vec<RuleId>,
}

impl<E: Engine> Cut<'_, '_, E> {
    /// Removes the rules after `delay`.
    pub fn heal_after(self, delay: Duration) {
        self.cluster.world.later(delay, Later::Mend(self.rules));
    }

    /// The numbers of the rules, by which they can be removed.
    #[must_use]
    pub fn rules(self) -> Vec<RuleId> {
        self.rules
    }
}
