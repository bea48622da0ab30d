//! Changes of Raft's membership, each together with the command that changes the member table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ChangeMembershipRequest;
use openraft::{ChangeMembers, EmptyNode, Precondition};
use prost::Message as _;

use super::instance::CurrentInstance;
use super::types::{Payload, StoredMembership};
use crate::event::Event;
use crate::ids::NodeId;
use crate::proto::store;
use crate::runtime;

/// Changes who votes and who receives the log.
pub struct Reconfigure {
    instance: Arc<CurrentInstance>,
}

impl Reconfigure {
    pub(super) fn new(instance: Arc<CurrentInstance>) -> Self {
        Self { instance }
    }

    /// Makes one step of the configuration: these voters, these standbys, and `command` in the same
    /// log entry.
    ///
    /// The joint entry, when there is one, carries no command, so that nothing happens twice. The
    /// step is refused when the membership is not `expected` any more.
    ///
    /// # Errors
    /// Returns openraft's message. After a step that failed half way, the current membership shows
    /// how far it got.
    pub async fn change(
        &self,
        voters: BTreeSet<NodeId>,
        standbys: BTreeSet<NodeId>,
        command: &store::Command,
        expected: &StoredMembership,
    ) -> Result<(), String> {
        let wanted: BTreeSet<NodeId> = voters.union(&standbys).copied().collect();
        let membership = expected.membership();
        let present: BTreeSet<NodeId> = membership.nodes().map(|(node, _)| *node).collect();
        let new: BTreeMap<_, _> = wanted
            .difference(&present)
            .map(|node| (*node, EmptyNode {}))
            .collect();
        let gone: BTreeSet<NodeId> = present.difference(&wanted).copied().collect();
        let mut changes = Vec::new();
        if !new.is_empty() {
            changes.push(ChangeMembers::AddNodes(new));
        }
        let voted: BTreeSet<NodeId> = membership.voter_ids().collect();
        if voters != voted {
            changes.push(ChangeMembers::ReplaceAllVoters(voters));
        }
        if !gone.is_empty() {
            changes.push(ChangeMembers::RemoveNodes(gone));
        }
        self.write(ChangeMembers::Batch(changes), command, expected)
            .await
    }

    /// Ends a joint configuration that an earlier change left unfinished. Its last set of voters
    /// becomes the only one, and `command` records the new roles.
    ///
    /// # Errors
    /// Returns openraft's message.
    pub async fn finish_joint(
        &self,
        command: &store::Command,
        expected: &StoredMembership,
    ) -> Result<(), String> {
        runtime::observe(|| Event::Recovered {
            path: "joint configuration finished",
        });
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.write(nothing, command, expected).await
    }

    async fn write(
        &self,
        change: ChangeMembers<NodeId, EmptyNode>,
        command: &store::Command,
        expected: &StoredMembership,
    ) -> Result<(), String> {
        let raft = self.instance.raft().ok_or("raft does not run")?;
        let payload = Payload {
            command: Some(command.encode_to_vec().into()),
            membership: None,
        };
        let request = ChangeMembershipRequest::new(change, true)
            .with_payload(Payload::default(), payload)
            .with_preconditions([Precondition::LastMembershipLogId {
                last_membership_log_id: *expected.log_id(),
            }]);
        match raft.change_membership_with_payload(request).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err("this node does not lead".to_owned())
            }
            Err(error) => Err(error.to_string()),
        }
    }
}
