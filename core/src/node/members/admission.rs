//! Tokens and admissions, as the leader decides them; any node may be asked.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::member_clocks::{MemberClocks, UnknownTime};
use super::signing_key::SigningKey;
use super::status_board::StatusBoard;
use crate::join::clock_skew::Gap;
use crate::join::inviter::{Leadership, Proposal};
use crate::join::line::KubernetesHint;
use crate::join::service::{Host, Known};
use crate::join::{JoinLine, Token, TokenId, bootstrap, signed_response};
use crate::membership::{Address, MemberView, Signer, addresses};
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::join::{Admitted, RelayedSubmit, RoleWanted, SubmitReply};
use crate::proto::store::command::Body;
use crate::proto::store::key_change::Change;
use crate::proto::store::{self, KeyChange, MemberAdmit, TokenAdd, TokenRevoke};
use crate::raft::proposer::ProposeError;
use crate::raft::replica::Replica;
use crate::runtime::fault_point;
use crate::runtime::{self, Instant, WallTime};
use crate::state::{FEATURE_LEVEL, Rejection, Response, StateError, SystemResponse, cluster_time};
use crate::tls::{NodeSubject, PublicKey, name};

/// The right to join that a new token gives.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// How long the token is valid.
    pub ttl: Duration,
    /// Number of nodes that may join with it.
    pub uses: u32,
    /// The role that they may get.
    pub role: RoleWanted,
    /// The name that the node must have; empty for any.
    pub name: String,
}

/// Why no token was made or revoked.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    /// This machine's clock is far from those of the other members.
    #[error("this machine's clock is {0} the other members': set the one that is wrong first")]
    Clock(Gap),
    /// All clocks are known to be wrong.
    #[error(transparent)]
    Time(#[from] UnknownTime),
    /// The cluster could not be asked, or did not respond in time.
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    /// The cluster refused.
    #[error("{0}")]
    Rejected(Rejection),
    /// The state cannot be read here.
    #[error(transparent)]
    State(#[from] StateError),
    /// No member has an address that can be dialled.
    #[error("no member of the cluster has an address that another machine could dial")]
    NoAddress,
    /// A certificate of a trusted authority cannot be read.
    #[error(transparent)]
    Tls(#[from] crate::tls::TlsError),
}

/// Makes tokens and admits nodes.
pub(crate) struct Admission {
    node: Arc<NodeContext>,
    signing_key: Arc<SigningKey>,
    status: Arc<StatusBoard>,
    /// The members' time, by which tokens expire.
    clocks: Arc<MemberClocks>,
}

impl Admission {
    pub(crate) fn new(
        node: Arc<NodeContext>,
        signing_key: Arc<SigningKey>,
        status: Arc<StatusBoard>,
        clocks: Arc<MemberClocks>,
    ) -> Self {
        Self {
            node,
            signing_key,
            status,
            clocks,
        }
    }

    /// Makes a token, keeps its public half in the cluster, and returns the join line that holds
    /// the other half.
    ///
    /// # Errors
    /// When this machine's clock is wrong, the cluster does not take the token, or the member view
    /// is not enough to make a join line.
    pub(crate) async fn invite(
        &self,
        invitation: Invitation,
    ) -> Result<(JoinLine, store::Token), InviteError> {
        let token = Token::from_secret(*bootstrap::key().seed());
        self.clocks.signing_time().await?;
        if let Some(gap) = self.clocks.gap().await {
            return Err(InviteError::Clock(gap));
        }
        let now = self.clocks.now().await;
        let highest = self.node.members.learn().unwrap_or(now);
        // The state judges the token by this time.
        let at = cluster_time(highest.millis(), now.millis(), self.created().millis());
        let at = WallTime::from_millis(at);
        let stored = store::Token {
            id: token.id().0.to_vec().into(),
            public_key: token.public_key().0.to_vec().into(),
            uses_left: invitation.uses,
            expires_at_ms: (at + invitation.ttl).millis(),
            spare_only: invitation.role == RoleWanted::Spare,
            node_name: invitation.name,
            created_by: self.node.config.name.clone(),
        };
        let line = self.line(token)?;
        let add = TokenAdd {
            token: Some(stored.clone()),
            at_ms: now.millis(),
        };
        propose(&self.node.replica, Body::TokenAdd(add)).await?;
        Ok((line, stored))
    }

    /// When the cluster was created, by the clock of its first node.
    fn created(&self) -> WallTime {
        let roster = self.node.members.roster().ok().flatten();
        let cluster = roster.and_then(|roster| roster.cluster);
        WallTime::from_millis(cluster.map_or(0, |cluster| cluster.created_at_ms))
    }

    /// Revokes a token.
    ///
    /// # Errors
    /// When there is none of this id, or the cluster does not respond.
    pub(crate) async fn revoke(&self, id: TokenId) -> Result<(), InviteError> {
        let revoke = TokenRevoke {
            id: id.0.to_vec().into(),
        };
        let revoked = propose(&self.node.replica, Body::TokenRevoke(revoke)).await;
        revoked.map(drop)
    }

    /// Every token that is known here, also those that are used up or expired.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn tokens(&self) -> Result<Vec<store::Token>, StateError> {
        match self.node.replica.committed() {
            Some(readers) => readers.with(|reader| crate::state::tokens(reader.connection())),
            None => Ok(Vec::new()),
        }
    }

    /// Makes a join line. It lists this node's addresses first, because the operator probably works
    /// on this machine. The other members that hold data follow. A newcomer does not depend on
    /// spares.
    fn line(&self, token: Token) -> Result<JoinLine, InviteError> {
        let view = self.node.members.newest_view();
        let me = self.node.identity().node;
        let nodes = [me].into_iter().chain(self.node.members.holders());
        let members = nodes.filter_map(|node| view.members.get(&node));
        let mut all: Vec<Address> = Vec::new();
        for address in members.flat_map(|member| addresses(&member.peer_addresses)) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        if all.is_empty() {
            return Err(InviteError::NoAddress);
        }
        let pins = view.trusted.iter();
        let pins = pins.map(|ca| name::public_key(ca).map(|key| key.hash()));
        Ok(JoinLine {
            addresses: all,
            token,
            cluster: view.cluster,
            pins: pins.collect::<Result<_, _>>()?,
            kubernetes: view.kubernetes.as_ref().map(KubernetesHint::of),
        })
    }
}

/// Waits until the cluster's first command is applied. Returns false after a timeout.
pub(crate) async fn wait_for_first_command(node: &NodeContext) -> bool {
    let timing = node.replica.timing();
    let deadline = runtime::now() + timing.request_timeout();
    while !matches!(node.members.roster(), Ok(Some(_))) {
        if runtime::now() > deadline {
            return false;
        }
        runtime::sleep(timing.floor()).await;
    }
    true
}

/// Proposes a change of the facts about the CAs at the time `now`, and waits until it is applied.
///
/// # Errors
/// When the cluster rejects it, or does not respond in time.
pub(crate) async fn change_keys(
    node: &NodeContext,
    change: Change,
    now: WallTime,
) -> Result<(), InviteError> {
    let command = KeyChange {
        at_ms: now.millis(),
        change: Some(change),
    };
    propose(&node.replica, Body::KeyChange(command))
        .await
        .map(drop)
}

/// The error of an operator's call.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that map_err wants"
)]
pub(crate) fn refusal(error: InviteError) -> Status {
    let text = error.to_string();
    match error {
        InviteError::Proposal(ProposeError::Unknown) => {
            Status::unknown("the cluster did not answer in time: it may or may not be done")
        }
        InviteError::Proposal(_) | InviteError::Time(_) => Status::unavailable(text),
        InviteError::Clock(_) | InviteError::Rejected(_) | InviteError::NoAddress => {
            Status::failed_precondition(text)
        }
        InviteError::State(_) | InviteError::Tls(_) => Status::internal(text),
    }
}

/// Appends a command about the cluster to the log and waits until it is applied.
///
/// # Errors
/// When the cluster rejects it, or does not respond in time.
pub(crate) async fn propose(replica: &Replica, body: Body) -> Result<SystemResponse, InviteError> {
    match replica.command(body).await? {
        Response::Rejected(rejection) => Err(InviteError::Rejected(rejection)),
        Response::System(response) => Ok(response),
        _ => Ok(SystemResponse::Done),
    }
}

impl Host for Admission {
    async fn look_up(&self, token: TokenId) -> Known {
        let leads = self.node.replica.leads();
        // Tokens come first, so that the view has every member that has used one of them. Otherwise
        // a node that asks again would be refused for its own admission.
        let tokens = self.tokens();
        let highest = self.node.members.read();
        // An unreadable state must not be mistaken for a state without the token.
        let leads = leads && tokens.is_ok() && highest.is_ok();
        let (tokens, highest) = (tokens.unwrap_or_default(), highest.unwrap_or_default());
        let now = if leads {
            self.clocks.now().await
        } else {
            runtime::wall()
        };
        // A leader that cannot sign must not use the token up.
        let lacks_time = leads && self.clocks.signing_time().await.is_err();
        Known {
            view: self.node.members.view(),
            lost: self.status.lost(),
            token: tokens.into_iter().find(|stored| stored.id == token.0[..]),
            highest: highest.unwrap_or(now),
            created: self.created(),
            now,
            feature_level: FEATURE_LEVEL,
            leadership: if leads {
                Leadership::Here
            } else {
                Leadership::Elsewhere
            },
            signer: match lacks_time {
                true => Signer::Missing,
                false => self.signing_key.signer(),
            },
        }
    }

    async fn catch_up(&self) -> bool {
        self.node.catch_up().await.is_ok()
    }

    async fn propose(&self, admission: MemberAdmit) -> Proposal {
        // Otherwise a newcomer would be the only member in the table. The first node would then
        // find the table filled and never add its own row, and only the newcomer would ever vote.
        if !wait_for_first_command(&self.node).await {
            return Proposal::Undecided;
        }
        fault_point!("buggify/join.judged");
        let response = propose(&self.node.replica, Body::MemberAdmit(admission)).await;
        fault_point!("buggify/join.admitted");
        match response {
            Ok(SystemResponse::Admitted(member)) => Proposal::Admitted(member),
            Err(InviteError::Rejected(rejection)) => Proposal::Rejected(rejection),
            Ok(SystemResponse::Done) | Err(_) => Proposal::Undecided,
        }
    }

    async fn sign(
        &self,
        subject: NodeSubject,
        key: PublicKey,
        view: &MemberView,
    ) -> Option<Admitted> {
        let now = self.clocks.signing_time().await.ok()?;
        let authority = self.signing_key.get()?;
        let certificate = authority
            .issue_node(&subject, key, bootstrap::serial(), now)
            .inspect_err(|error| tracing::error!(%error, "a certificate could not be signed"))
            .ok()?;
        Some(signed_response::sign(
            &authority,
            certificate.to_vec(),
            view,
        ))
    }

    async fn relay(&self, request: RelayedSubmit) -> Option<SubmitReply> {
        let Ok(Decider::There(mut leader)) = self.node.leader.decider() else {
            return None;
        };
        let response = leader.relay(self.node.in_time(request)).await;
        response
            .inspect_err(|status| {
                tracing::info!(status = status.message(), "a join could not be relayed");
            })
            .ok()
            .map(tonic::Response::into_inner)
    }

    fn clock(&self) -> Instant {
        runtime::now()
    }
}
