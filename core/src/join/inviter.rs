//! The inviting side: what the leader decides about one request to join, as a pure machine.
//!
//! The token is consumed in the same replicated command that admits the member, and the state
//! machine checks the token again when that command is applied. Two requests with one single-use
//! token at the same instant are decided by their order in the log. The checks here, before the
//! proposal, keep hopeless requests out of the log and give the reason. The certificate is signed
//! after the admission has committed, and signing again for the same node and key is harmless, so
//! every step can be repeated.

use super::token::{Claim, LONGEST_LIFE, TokenId};
use crate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use crate::membership::Signer;
use crate::membership::address::{MOST_ADDRESSES, may_be_claimed};
use crate::membership::view::MemberView;
use crate::proto::join::submit_reply::Outcome;
use crate::proto::join::{
    Admitted, Refusal, Refused, RoleWanted, SubmitReply, SubmitRequest, TryAgain,
};
use crate::proto::store::{Member, MemberAdmit, Role, Token};
use crate::runtime::WallTime;
use crate::state::{Rejection, cluster_time};
use crate::tls::handshake::Exporter;
use crate::tls::peer::stored_hash;
use crate::tls::validity::BACK_DATED;
use crate::tls::{NodeSubject, PublicKey, request};

/// Why a leader cannot issue a certificate.
const NO_SIGNING_KEY: &str = "no signing key here yet; see `quorate status` if this lasts";

/// The reason given by a leader without a quorum, which neither admits nor refuses.
pub(super) const UNDECIDED: &str = "the cluster did not decide in time";

/// How long a joiner waits before it asks again, when the member cannot decide yet.
const PAUSE_MS: u64 = 500;
pub(super) const LONGEST_NAME: usize = 63;

/// Whether this node decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node leads.
    Here,
    /// Another node leads, or none.
    Elsewhere,
}

/// The facts that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// Members, tombstones, cluster, epoch.
    pub view: &'a MemberView,
    /// The names of members that have not responded for a long time.
    pub lost: &'a [String],
    /// The token that the request's key belongs to, if there is one.
    pub token: Option<&'a Token>,
    /// The highest wall time that was ever replicated.
    pub highest: WallTime,
    /// When the cluster was created, by the clock of its first node.
    pub created: WallTime,
    /// The time by the members' clocks.
    pub now: WallTime,
    /// The feature level that every member must support.
    pub feature_level: u32,
    /// Whether this node decides.
    pub leadership: Leadership,
    /// Whether this node can sign certificates.
    pub signer: Signer,
}

/// The outcome of the proposal.
#[derive(Clone, Debug)]
pub enum Proposal {
    /// Applied: the node is a member, now or since an earlier request.
    Admitted(Member),
    /// Applied, and refused by the state machine.
    Rejected(Rejection),
    /// The outcome is unknown, or nothing was proposed. The joiner asks again to find out.
    Undecided,
}

/// An action for the caller.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Propose this command, and report the outcome.
    Propose(Box<MemberAdmit>),
    /// Sign a certificate, and report it together with the current view.
    Sign {
        /// The node that the certificate is for.
        subject: NodeSubject,
        /// The key that the certificate is for.
        key: PublicKey,
    },
    /// Send this response. The request is finished.
    Reply(Box<SubmitReply>),
}

impl Effect {
    /// Whether this is a refusal that a newer state could turn into an admission.
    #[must_use]
    pub fn is_refusal_by_state(&self) -> bool {
        let Self::Reply(reply) = self else {
            return false;
        };
        let Some(Outcome::Refused(refused)) = &reply.outcome else {
            return false;
        };
        matches!(
            refused.why(),
            Refusal::TokenUnknown | Refusal::TokenUsed | Refusal::TokenExpired | Refusal::NameTaken
        )
    }
}

/// One request being decided.
#[derive(Debug)]
pub struct Inviter {
    cluster: ClusterId,
    epoch: Epoch,
    /// The index of the leader's view when the request was checked.
    as_of: LogIndex,
    node: NodeId,
    key: PublicKey,
}

impl Inviter {
    /// Checks a request that arrived on a connection with this exporter. If the effect is a reply,
    /// nothing has been changed.
    pub fn begin(
        request: &SubmitRequest,
        exporter: &Exporter,
        facts: &Facts<'_>,
    ) -> (Option<Self>, Effect) {
        match Self::check(request, exporter, facts) {
            Err(reply) => (None, Effect::Reply(reply)),
            Ok(inviter) => {
                let known = facts.view.members.get(&inviter.node);
                let effect = match known {
                    Some(member) => inviter.sign(member),
                    None => Effect::Propose(Box::new(inviter.admission(request, facts))),
                };
                (Some(inviter), effect)
            }
        }
    }

    /// Continues with the outcome of the proposal.
    pub fn proposed(&self, proposal: Proposal) -> Effect {
        match proposal {
            Proposal::Admitted(member) => self.sign(&member),
            Proposal::Rejected(rejection) => {
                let (why, text) = words(&rejection);
                Effect::Reply(refused(why, text))
            }
            Proposal::Undecided => Effect::Reply(try_again(UNDECIDED)),
        }
    }

    /// Builds the response from the signed admission. `admitted` is `None` when signing failed.
    pub fn signed(&self, admitted: Option<Admitted>) -> Box<SubmitReply> {
        match admitted {
            Some(admitted) => reply(Outcome::Admitted(admitted)),
            None => try_again(NO_SIGNING_KEY),
        }
    }

    fn check(
        request: &SubmitRequest,
        exporter: &Exporter,
        facts: &Facts<'_>,
    ) -> Result<Self, Box<SubmitReply>> {
        let view = facts.view;
        if request.cluster != view.cluster.0 {
            return Err(refused(
                Refusal::WrongCluster,
                "the join line is for another cluster",
            ));
        }
        if facts.leadership == Leadership::Elsewhere {
            return Err(try_again("this member does not lead"));
        }
        if request.epoch != view.epoch.0 {
            return Err(refused(
                Refusal::WrongEpoch,
                "the cluster has been recovered since: ask for a new join line",
            ));
        }
        let node = NodeId(request.node);
        if view.tombstones.contains_key(&node) {
            return Err(refused(
                Refusal::NodeRemoved,
                "this node was removed from the cluster: move its data directory aside, and join as a new one",
            ));
        }
        check_shape(request).map_err(|text| refused(Refusal::BadRequest, text))?;
        let key = request::check(&request.csr, view.cluster, node)
            .map_err(|error| refused(Refusal::BadRequest, &error.to_string()))?;
        let role = RoleWanted::try_from(request.role)
            .map_err(|_| refused(Refusal::BadRequest, "it asks for an unknown role"))?;
        let claim = Claim {
            cluster: view.cluster,
            exporter,
            csr: &request.csr,
            node,
            role,
        };
        let token_key = PublicKey::from_slice(&request.token_key).ok();
        let proven = token_key.filter(|key| claim.is_proven(key, &request.proof));
        let Some(token_key) = proven else {
            return Err(refused(
                Refusal::BadProof,
                "the proof does not match the request: there may be a man in the middle",
            ));
        };
        if facts.feature_level > request.feature_level {
            return Err(refused(
                Refusal::FeatureLevel,
                "the node is too old for this cluster: upgrade it first",
            ));
        }
        let inviter = Self {
            cluster: view.cluster,
            epoch: view.epoch,
            as_of: view.index,
            node,
            key,
        };
        match view.members.get(&node) {
            // The node asked before and the response was lost. It gets the same response again,
            // whatever has become of the token.
            Some(member) if member.key_hash == stored_hash(key.hash()) => {}
            Some(_) => return Err(refused(Refusal::IdTaken, "the node id is taken")),
            None => {
                // The token is checked first, so that a caller without one learns nothing of the
                // members' names.
                check_token(&token_key, role, &request.name, facts)?;
                check_name(&request.name, facts)?;
            }
        }
        if facts.signer == Signer::Missing {
            return Err(try_again(NO_SIGNING_KEY));
        }
        Ok(inviter)
    }

    fn admission(&self, request: &SubmitRequest, facts: &Facts<'_>) -> MemberAdmit {
        let token_key =
            PublicKey::from_slice(&request.token_key).expect("its signature was verified");
        let spare_only = request.role == i32::from(RoleWanted::Spare);
        let member = Member {
            id: self.node.0,
            name: request.name.clone(),
            role: Role::Spare.into(),
            peer_addresses: request.peer_addresses.clone(),
            // A spare-only member serves no client, so no client is sent to it.
            client_addresses: match spare_only {
                true => Vec::new(),
                false => request.client_addresses.clone(),
            },
            failure_domain: request.failure_domain.clone(),
            feature_level: request.feature_level,
            key_hash: stored_hash(self.key.hash()),
            spare_only,
            ..Member::default()
        };
        MemberAdmit {
            member: Some(member),
            token_id: TokenId::of(&token_key).0.to_vec().into(),
            at_ms: facts.now.millis(),
        }
    }

    fn sign(&self, member: &Member) -> Effect {
        let subject = NodeSubject::of_member(member, self.epoch, self.as_of);
        Effect::Sign {
            subject,
            key: self.key,
        }
    }

    /// The cluster that is joined.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }
}

fn check_shape(request: &SubmitRequest) -> Result<(), &'static str> {
    if request.node == 0 {
        return Err("a node id is never zero");
    }
    let name = &request.name;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if name.is_empty() || name.len() > LONGEST_NAME || !name.bytes().all(plain) {
        return Err("a name has 1 to 63 letters, digits, hyphens, dots and underscores");
    }
    if request.failure_domain.len() > LONGEST_NAME
        || request.failure_domain.chars().any(char::is_control)
    {
        return Err("a failure domain has up to 63 characters");
    }
    let addresses = || {
        request
            .peer_addresses
            .iter()
            .chain(&request.client_addresses)
    };
    if request.peer_addresses.is_empty() || addresses().count() > MOST_ADDRESSES {
        return Err("a node has at least one address for its peers, and 16 at most in all");
    }
    if !addresses().all(|address| may_be_claimed(address)) {
        return Err("an address cannot be used");
    }
    Ok(())
}

fn check_name(name: &str, facts: &Facts<'_>) -> Result<(), Box<SubmitReply>> {
    if !facts.view.members.values().any(|row| row.name == name) {
        return Ok(());
    }
    let text = if facts.lost.iter().any(|lost| lost == name) {
        format!(
            "the name {name:?} is taken by a member that does not answer. If this machine replaces it, run `quorate remove-node \
             --force {name}` on another member, then the same line here again. If not, choose another name with --name"
        )
    } else {
        format!(
            "the name {name:?} is taken. If this machine replaces that member, run `quorate remove-node {name}` on another \
             member, then the same line here again. If not, choose another name with --name"
        )
    };
    Err(refused(Refusal::NameTaken, &text))
}

fn check_token(
    key: &PublicKey,
    role: RoleWanted,
    name: &str,
    facts: &Facts<'_>,
) -> Result<(), Box<SubmitReply>> {
    let Some(token) = facts.token.filter(|token| token.public_key[..] == key.0) else {
        return Err(refused(
            Refusal::TokenUnknown,
            "the token is unknown: it was revoked, or expired long ago",
        ));
    };
    let (highest, created) = (facts.highest.millis(), facts.created.millis());
    let now = cluster_time(highest, facts.now.millis(), created);
    if token.expires_at_ms <= now {
        return Err(refused(Refusal::TokenExpired, "the token has expired"));
    }
    let latest = WallTime::from_millis(now) + LONGEST_LIFE + BACK_DATED;
    if token.expires_at_ms > latest.millis() {
        return Err(refused(
            Refusal::TokenExpired,
            "the token was made while a clock was far ahead: make another with `quorate add-node`",
        ));
    }
    if token.uses_left == 0 {
        return Err(refused(Refusal::TokenUsed, "the token has been used up"));
    }
    if token.spare_only && role != RoleWanted::Spare {
        return Err(refused(
            Refusal::TokenScope,
            "the token is for spares only: join with --role spare",
        ));
    }
    if !token.node_name.is_empty() && token.node_name != name {
        return Err(refused(
            Refusal::TokenScope,
            "the token is for a node of another name",
        ));
    }
    Ok(())
}

fn words(rejection: &Rejection) -> (Refusal, &'static str) {
    match rejection {
        Rejection::TokenExpired => (Refusal::TokenExpired, "the token has expired"),
        Rejection::TokenUsedUp => (Refusal::TokenUsed, "the token has been used up"),
        Rejection::TokenUnknown => (
            Refusal::TokenUnknown,
            "the token is unknown: it was revoked, or expired long ago",
        ),
        Rejection::TokenForAnother => (
            Refusal::TokenScope,
            "the token is for a node of another name",
        ),
        Rejection::MemberIdUsed => (Refusal::IdTaken, "the node id is taken"),
        Rejection::MemberNameTaken => (
            Refusal::NameTaken,
            "the name is taken: choose another with --name",
        ),
        _ => (
            Refusal::BadRequest,
            "the cluster's state refused the admission",
        ),
    }
}

fn refused(why: Refusal, text: &str) -> Box<SubmitReply> {
    reply(Outcome::Refused(Refused {
        why: why.into(),
        text: text.to_owned(),
    }))
}

/// Nothing was decided: the joiner asks again.
#[must_use]
pub fn try_again(text: &str) -> Box<SubmitReply> {
    reply(Outcome::TryAgain(TryAgain {
        text: text.to_owned(),
        after_ms: PAUSE_MS,
    }))
}

fn reply(outcome: Outcome) -> Box<SubmitReply> {
    Box::new(SubmitReply {
        outcome: Some(outcome),
    })
}
