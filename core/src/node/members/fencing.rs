//! How a node gets the leader's consent to an empty log: the two ends of the call for a
//! [`Fence`].

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tonic::Status;

use crate::ids::NodeId;
use crate::membership::{self, MemberView, Role};
use crate::node::discovery::known_members::KnownMembers;
use crate::node::error::NodeError;
use crate::proto::join::{FenceReply, FenceRequest};
use crate::raft::convert;
use crate::raft::replica::Replica;
use crate::raft::rollback::divergence::Outline;
use crate::raft::rollback::fence::Fence;
use crate::raft::rpc::peers::with_timeout;
use crate::raft::types::term_of;
use crate::runtime::fault_point;

/// The leader's consent.
pub(super) struct Consent {
    pub(super) fence: Fence,
    /// The leader's member view, which is at least as new as the request.
    pub(super) view: MemberView,
    /// The leader's log, if a comparison was asked for.
    pub(super) outline: Outline,
}

/// Asks whether the other voters would keep a quorum if this node left Raft.
///
/// # Errors
/// [`NodeError::Waits`] if no leader says so.
pub(super) async fn ask_to_be_spared(replica: &Replica) -> Result<(), NodeError> {
    call(
        replica,
        FenceRequest {
            is_trial: true,
            ..FenceRequest::default()
        },
    )
    .await
    .map(drop)
}

/// Asks for a fence. Raft must stay stopped until the new log begins.
///
/// # Errors
/// [`NodeError::Waits`] if no leader gives one.
pub(super) async fn ask(replica: &Replica, compares: bool) -> Result<Consent, NodeError> {
    assert!(
        replica.raft().is_none(),
        "a fence is newer than all that this node has promised"
    );
    let reply = call(
        replica,
        FenceRequest {
            compares,
            ..FenceRequest::default()
        },
    )
    .await?;
    fault_point!("buggify/fence.received");
    let decoded = || {
        let id = |id| convert::numbered(id).ok().flatten();
        let fence = id(reply.fence.as_ref())?;
        let term_ends = reply
            .term_ends
            .iter()
            .map(|end| id(Some(end)))
            .collect::<Option<_>>()?;
        Some(Consent {
            fence: Fence((term_of(&fence), fence.index)),
            view: MemberView::from_message(reply.view.clone()?).ok()?,
            outline: Outline {
                term_ends,
                base: id(reply.base.as_ref()),
            },
        })
    };
    decoded().ok_or_else(|| NodeError::Waits("the leader's response is malformed".to_owned()))
}

/// Calls all other voters, and returns the first consent. Only a leader gives one.
async fn call(replica: &Replica, request: FenceRequest) -> Result<FenceReply, NodeError> {
    let peers = replica.peers();
    let request = FenceRequest {
        incarnation: peers.incarnations().own(),
        ..request
    };
    let mut voters = peers.view().voters();
    voters.remove(&peers.identity().node);
    let mut calls = FuturesUnordered::from_iter(voters.iter().map(|voter| async move {
        let request = with_timeout(request, replica.timing().request_timeout());
        (*voter, peers.membership(*voter).fence(request).await)
    }));
    while let Some((voter, response)) = calls.next().await {
        match response {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(error) => {
                tracing::debug!(%voter, error = error.message(), "no fence");
                peers.note_refusal(voter, &error);
            }
        }
    }
    let mut names = Vec::from_iter(voters.iter().map(|voter| peers.name(*voter)));
    names.sort();
    Err(NodeError::Waits(match names.is_empty() {
        true => "no other member votes".to_owned(),
        false => format!(
            "it waits until {} have a sound leader and a quorum without it",
            names.join(" and ")
        ),
    }))
}

/// As the leader with this `status`: responds to the request of `node`. `write` commits an entry
/// that changes the member view's index and nothing else.
///
/// # Errors
/// When this node's own data are damaged, or no quorum commits the entry without `node`.
pub(crate) async fn give(
    replica: &Replica,
    members: &KnownMembers,
    status: &membership::Status,
    (node, request): (NodeId, FenceRequest),
    write: impl Future<Output = Result<(), Status>>,
) -> Result<FenceReply, Status> {
    let refusal =
        || Status::unavailable("there is no sound leader with a quorum without the caller");
    if replica.problem().damage().is_some() {
        return Err(refusal());
    }
    if request.is_trial {
        let others = status
            .nodes
            .iter()
            .filter(|it| it.role == Role::Voter && it.id != node.to_string());
        let alive = others.filter(|it| it.contact == "responding" && it.caught_up);
        return (alive.count() >= status.voters.needed)
            .then(FenceReply::default)
            .ok_or_else(refusal);
    }
    let before = replica
        .metrics()
        .filter(|_| replica.leads())
        .ok_or_else(refusal)?;
    write.await?;
    let fence = replica.known_committed().ok_or_else(refusal)?;
    let is_new = |(term, index)| term == before.current_term && Some(index) > before.last_log_index;
    // Only a second copy of the caller can have acknowledged a new entry.
    let acknowledged = replica
        .rollback_check()
        .remembered(node)
        .unwrap_or_default();
    if !is_new((term_of(&fence), fence.index)) || is_new(acknowledged.last) {
        return Err(refusal());
    }
    let outline = match request.compares {
        true => replica.outline(fence).await.map_err(|_| refusal())?,
        false => Outline::default(),
    };
    members.read().map_err(|_| refusal())?;
    Ok(FenceReply {
        fence: Some(convert::log_id_out(&fence)),
        view: Some(members.view().to_message()),
        term_ends: outline.term_ends.iter().map(convert::log_id_out).collect(),
        base: outline.base.as_ref().map(convert::log_id_out),
    })
}
