//! A recording: every call of a run with its result, and the conditions of the run.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::excuses::{Cause, Excuses};
use super::request::{Op, Request};
use super::response::{Error, Header, KeyValue, Message, Notice, Refusal, Response};
use super::words::{name, seconds, show};

/// Nanoseconds on the clients' clock. No two moments of a recording are equal.
pub type Time = u64;

/// One second.
pub const SECOND: Time = 1_000_000_000;

/// How long after its error a renewal may still arrive, and faults may still have effects.
pub(super) const AFTERMATH: Time = 10 * SECOND;

/// How long after its error a transfer of leadership may still be in progress.
const TRANSFERRED_WITHIN: Time = 3 * SECOND;

/// Everything that the judge knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recording {
    /// The conditions.
    pub conditions: Conditions,
    /// The calls, in the order in which they began.
    pub calls: Vec<Call>,
}

impl Recording {
    /// The excuses of the conditions, and a window for each transfer of leadership that ends
    /// `recovery` after the transfer.
    pub fn excuses(&self, recovery: Time) -> Excuses {
        let mut excuses = self.conditions.excuses.clone();
        for (from, to) in self
            .calls
            .iter()
            .filter_map(|it| it.transfer(&self.conditions))
        {
            excuses.add(Cause::Leader, None, (from, to + recovery));
        }
        excuses
    }
}

/// What is promised in a run, and how the run began.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Conditions {
    /// Whether the servers are etcd, which differs from the model in a few ways.
    pub is_etcd: bool,
    /// When and where faults may make calls fail.
    pub excuses: Excuses,
    /// How much faster or slower a node's clock may run, in millionths. Without a bound nothing is
    /// judged that rests on a node's clock.
    pub drift_per_million: Option<u64>,
    /// Whether a limit is so low that a leader often gives all leases their time again.
    pub leases_restart: bool,
    /// The longest election timeout.
    pub election_timeout: Time,
    /// How long that timeout may have grown on slow links and disks.
    pub stretched_election_timeout: Time,
    /// How long a token is valid at least.
    pub token_life: Time,
    /// A watcher may be ended if its own events of one revision have more bytes than this.
    pub largest_revision: Option<u64>,
    /// The largest size of a database in bytes, if a run can reach it.
    pub quota: Option<u64>,
    /// The nodes compact by themselves, and keep so many revisions before the current one.
    pub retention: Option<i64>,
    /// The revision at the beginning.
    pub revision: i64,
    /// The first and the last revision of each span that the servers have left without a change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<(i64, i64)>,
    /// The compacted revision at the beginning, in a cluster that was recovered or restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compacted: Option<i64>,
    /// The keys at the beginning.
    pub keys: Vec<KeyValue>,
    /// Every member knows for good what was acknowledged before this time.
    pub prepared: Time,
    /// When the last fault ended, if it did.
    pub healed: Option<Time>,
    /// The members that were listed with the address of each node.
    pub members: Vec<(String, i64)>,
}

impl Conditions {
    /// Whether no fault has an effect between two times.
    pub(super) fn is_settled(&self, from: Time, to: Time) -> bool {
        self.excuses.is_fault_free((from, to))
            || self.healed.is_some_and(|healed| healed + AFTERMATH < from)
    }

    /// The node of a member, if a client has seen the member listed.
    pub(super) fn node_of(&self, member: i64) -> Option<&str> {
        let (node, _) = self.members.iter().find(|(_, id)| *id == member)?;
        Some(node)
    }

    /// Whether leases have to end on time once the cluster has settled.
    pub fn are_leases_punctual(&self) -> bool {
        self.drift_per_million.is_some() && !self.leases_restart
    }
}

/// The token of a call, or the certificate that names its user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Login {
    /// Its owner.
    pub user: String,
    /// When the call began that asked for it. This tells tokens apart.
    pub began: Time,
    /// When that call ended.
    pub ended: Time,
}

impl Login {
    /// The certificate with this common name. No call has asked for it.
    pub fn certificate(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn is_certificate(&self) -> bool {
        self.ended == 0
    }
}

/// A call with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The name of the node that was called.
    pub node: String,
    /// The number of the connection, from 1, if it is certain. One connection means one process.
    pub connection: Option<u32>,
    /// The token or the certificate, if the call had one.
    pub login: Option<Login>,
    /// The other headers and the encoding, for a reader. No verdict depends on them.
    pub metadata: String,
    /// The request.
    pub request: Request,
    /// When the client began the call.
    pub began: Time,
    /// When the client had the result.
    pub ended: Time,
    /// The result.
    pub result: Result<(Header, Response), Error>,
}

impl Call {
    /// The name of the request's kind, such as `put` or `add-user`.
    pub fn kind(&self) -> String {
        match &self.request {
            Request::Kv(Op::Get(_)) => "get".to_owned(),
            Request::Kv(Op::Put(_)) => "put".to_owned(),
            Request::Kv(Op::Delete(_)) => "delete".to_owned(),
            Request::Kv(Op::Txn(_)) => "txn".to_owned(),
            Request::Plain(plain) => name(plain),
            Request::Admin(admin) => name(admin),
            other => name(other),
        }
    }

    /// The header of a call that succeeded.
    pub fn header(&self) -> Option<Header> {
        self.result.as_ref().ok().map(|(header, _)| *header)
    }

    /// Whether the call failed, and may take effect all the same.
    pub fn is_unknown(&self) -> bool {
        let Err(error) = &self.result else {
            return false;
        };
        // A node has these errors only for a write that it has not proposed.
        let is_refused = matches!(self.request, Request::Kv(_))
            && (error.is(Refusal::NO_LEADER) || error.is(Refusal::TOO_MANY));
        error.is_outage() && !error.not_sent && !is_refused
    }

    /// Whether the call has taken effect, or may.
    pub(super) fn may_act(&self) -> bool {
        self.result.is_ok() || self.is_unknown()
    }

    /// The time in which this call may leave the cluster without a leader.
    pub(super) fn transfer(&self, conditions: &Conditions) -> Option<(Time, Time)> {
        let Request::MoveLeader(heir) = self.request else {
            return None;
        };
        let stays = conditions.node_of(heir) == Some(&self.node);
        let late = if self.is_unknown() {
            TRANSFERRED_WITHIN
        } else {
            0
        };
        (self.may_act() && !stays).then_some((self.began, self.ended + late))
    }

    /// The request and the result, on a line each.
    pub(super) fn lines(&self) -> [String; 2] {
        let result = match &self.result {
            Ok(reply) => format!("response: {}", show(reply)),
            Err(error) => format!("error: {}: {}", error.code, error.text),
        };
        let request = format!("request: {} {}", show(&self.request), self.metadata);
        [request.trim_end().to_owned(), result]
    }

    /// The messages of a stream of watchers.
    pub(super) fn messages(&self) -> &[(Time, Message)] {
        match &self.result {
            Ok((_, Response::Watch(messages, _))) => messages,
            _ => &[],
        }
    }

    /// The responses of a stream of watchers.
    pub(super) fn notices(&self) -> impl Iterator<Item = (Time, &Notice)> {
        self.messages()
            .iter()
            .filter_map(|(at, message)| match message {
                Message::Notice(notice) => Some((*at, notice)),
                _ => None,
            })
    }
}

impl fmt::Display for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at {}", self.kind(), self.node)?;
        if let Some(login) = &self.login {
            write!(formatter, " as {}", login.user)?;
        }
        write!(
            formatter,
            " from {} to {}",
            seconds(self.began),
            seconds(self.ended)
        )
    }
}
