//! Second copies of members: a disk is cloned, and started on another machine.

use std::time::Duration;

use super::{Cluster, plug_service};
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::{NotYet, converged};
use crate::trace::Place;
use crate::world::{Outcome, SimulatedTime as _, World as _};

/// The number of the first clone's machine.
const FIRST_CLONE: u16 = 100;
/// The most clones of a run.
const MOST_CLONES: usize = 3;
/// A clone has so long to meet its cluster before the next fault.
const MEETS_WITHIN: Duration = Duration::from_secs(2);

impl<E: Engine> Cluster<'_, E> {
    /// Plugs a machine in whose disk is a copy of this node's. Returns it without starting it.
    pub fn clone_machine(&mut self, number: u16) -> HostId {
        let clone = HostId::new(FIRST_CLONE + self.clones.len() as u16);
        plug_service(
            self.world,
            clone,
            &self.options,
            &self.registry,
            &self.operator,
        );
        let image = self.world.machine(HostId::new(number)).disk().save();
        self.world.machine(clone).disk().restore(image);
        self.clones.push(clone);
        clone
    }

    /// Starts a clone, unless a fault may hide the original. The clone would then be a member that
    /// has moved.
    pub(super) fn clone_in_calm(&mut self, host: HostId) -> Outcome {
        let now = self.world.now();
        let is_calm = self
            .outages
            .iter()
            .all(|(until, _)| *until + MEETS_WITHIN < now)
            && !self.options.buggify
            && self.changes.is_empty()
            && converged(&self.status(), 0).is_ok();
        if !is_calm || !self.nodes.contains(&host) || self.clones.len() == MOST_CLONES {
            return Outcome::Skipped("the cluster is disturbed, or has enough clones");
        }
        let clone = self.clone_machine(host.number());
        self.world
            .count(Place::Host(host), "cloned", clone.to_string());
        let outcome = self.world.start(clone);
        let _: Option<()> = self.until(MEETS_WITHIN, || None);
        outcome
    }

    /// Whether the node of a machine has ended as a second copy.
    #[must_use]
    pub fn is_refused_as_copy(&self, host: HostId) -> bool {
        self.refusal(host)
            .is_some_and(|why| why.contains("second copy"))
    }

    pub(super) fn clones_are_refused(&self) -> Result<(), NotYet> {
        let runs = self.clones.iter().find(|it| !self.is_refused_as_copy(**it));
        runs.map_or(Ok(()), |host| {
            Err(NotYet::Unchanged(*host, "ended as a second copy"))
        })
    }
}
