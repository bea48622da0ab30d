//! Members with an older version.
//!
//! All simulated nodes run the same code. But the others know a member's version only by the
//! feature level in its row, and a node announces its level once after each start. So a node whose
//! row is lowered counts as an older one, and its next start is its upgrade.

use quorate::proto::store::command::Body;
use quorate::proto::store::{Member, MemberUpdate};

use super::{Cluster, Failure};
use crate::engine::Engine;
use crate::host::HostId;

impl<E: Engine> Cluster<'_, E> {
    /// The feature level of a node, by its own member view. `None` if the node is not up.
    #[must_use]
    pub fn feature_level(&self, number: u16) -> Option<u32> {
        self.own_row(number).map(|row| row.feature_level)
    }

    /// Makes a node count as one with this feature level, until it starts again.
    ///
    /// # Errors
    /// When the node is not up, or the command was not acknowledged.
    pub fn lower_feature_level(&mut self, number: u16, feature_level: u32) -> Result<(), Failure> {
        let row = self.own_row(number);
        let row = row.ok_or_else(|| Failure::Refused(format!("n{number} is not up")))?;
        let member = Some(Member {
            feature_level,
            ..row
        });
        self.command(number, Body::MemberUpdate(MemberUpdate { member }))
            .map(drop)
    }

    fn own_row(&self, number: u16) -> Option<Member> {
        let replica = self.replica(HostId::new(number))?;
        let peers = replica.peers();
        peers.view().members.get(&peers.identity().node).cloned()
    }
}
