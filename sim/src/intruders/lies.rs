//! The numbers and messages of a liar.

use prost::Message as _;
use quorate::ids::{Identity, NodeId};
use quorate::proto::etcdserverpb::DeleteRangeRequest;
use quorate::proto::join::MemberView;
use quorate::proto::peer::{
    AppendRequest, Memory, Route, SnapshotHead, SnapshotRequest, TransferRequest, VoteRequest,
    snapshot_request,
};
use quorate::proto::store::command::Body;
use quorate::proto::store::{
    Command, Entry, LogId, MemberRemove, Membership, NodeSet, Role, Target, Vote,
};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};

/// Draws what a node says.
pub(super) struct Lies {
    pub(super) rng: SmallRng,
    pub(super) identity: Identity,
}

impl Lies {
    /// A small number, or one near the limit of what can be stored or sent.
    pub(super) fn number(&mut self) -> u64 {
        let near = self.rng.random_range(0..3);
        match self.rng.random_range(0..6) {
            0 => u64::MAX - near,
            1 => i64::MAX.unsigned_abs() + 1 - near,
            2 => self.rng.random_range(0..100_000),
            _ => self.rng.random_range(0..200),
        }
    }

    pub(super) fn bytes(&mut self, most: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.rng.random_range(0..=most)];
        self.rng.fill_bytes(&mut bytes);
        bytes
    }

    /// Mostly the right route, so that the node examines the message.
    pub(super) fn route(&mut self, to: NodeId) -> Option<Route> {
        let mut route = self.identity.route(to);
        match self.rng.random_range(0..20) {
            0 => return None,
            1 => route.from = to.0,
            2 => route.to = self.number(),
            3 => route.epoch = self.number(),
            4 => route.cluster = self.number(),
            _ => {}
        }
        Some(route)
    }

    fn vote(&mut self, committed: bool) -> Option<Vote> {
        let own = self.identity.node.0;
        let node = if self.rng.random_bool(0.9) {
            own
        } else {
            self.number()
        };
        Some(Vote {
            term: self.number(),
            node,
            committed: committed ^ self.rng.random_bool(0.1),
        })
    }

    fn log_id(&mut self) -> Option<LogId> {
        let (term, index) = (self.number(), self.number());
        self.rng.random_bool(0.7).then_some(LogId { term, index })
    }

    /// A command that destroys data or members, or one that no node knows.
    pub(super) fn command(&mut self) -> Vec<u8> {
        let body = match self.rng.random_range(0..4) {
            0 => return self.bytes(64),
            1 => None,
            2 => Some(Body::MemberRemove(MemberRemove {
                id: self.number(),
                ..MemberRemove::default()
            })),
            _ => Some(Body::DeleteRange(everything())),
        };
        let command = Command {
            format: 1,
            feature_level: 1,
            target: Target::Keyspace.into(),
            body,
            ..Command::default()
        };
        command.encode_to_vec()
    }

    /// A membership in which the liar votes alone.
    fn membership(&self) -> Membership {
        Membership {
            voters: vec![NodeSet {
                nodes: vec![self.identity.node.0],
            }],
            standbys: Vec::new(),
        }
    }

    fn entry(&mut self, id: Option<LogId>) -> Entry {
        let alone = self.rng.random_bool(0.2);
        Entry {
            id,
            command: (!alone).then(|| self.command().into()),
            membership: alone.then(|| self.membership()),
        }
    }

    /// Entries that mostly follow one another.
    pub(super) fn append(&mut self, to: NodeId) -> AppendRequest {
        let previous = self.log_id();
        let (term, first) = previous.map_or((0, 0), |id| (id.term, id.index.wrapping_add(1)));
        let count = self.rng.random_range(0..4);
        let entries = (0..count).map(|number| {
            let index = first.wrapping_add(number);
            let id = if self.rng.random_bool(0.9) {
                Some(LogId { term, index })
            } else {
                self.log_id()
            };
            self.entry(id)
        });
        let entries = entries.collect();
        AppendRequest {
            acknowledged: None,
            route: self.route(to),
            vote: self.vote(true),
            previous,
            entries,
            committed: self.log_id(),
            durable: self.log_id(),
            digest: Some(quorate::proto::peer::DigestRequest {
                round: u64::MAX,
                index: u64::MAX,
                agreed: Some(quorate::proto::peer::StateDigest::default()),
            }),
            quorum_missed_micros: u64::MAX,
            heartbeat_micros: u64::MAX,
        }
    }

    pub(super) fn candidacy(&mut self, to: NodeId) -> VoteRequest {
        VoteRequest {
            route: self.route(to),
            vote: self.vote(false),
            last: self.log_id(),
            leadership_transfer: self.rng.random_bool(0.5),
        }
    }

    pub(super) fn snapshot(&mut self, to: NodeId) -> Vec<SnapshotRequest> {
        let head = snapshot_request::Part::Head(SnapshotHead {
            route: self.route(to),
            vote: self.vote(true),
            last: self.log_id(),
            membership_id: self.log_id(),
            membership: Some(self.membership()),
        });
        let count = self.rng.random_range(0..4);
        let chunks: Vec<_> = (0..count)
            .map(|_| snapshot_request::Part::Chunk(self.bytes(4096).into()))
            .collect();
        let parts = std::iter::once(head).chain(chunks);
        parts
            .map(|part| SnapshotRequest { part: Some(part) })
            .collect()
    }

    pub(super) fn transfer(&mut self, to: NodeId) -> TransferRequest {
        TransferRequest {
            heartbeat_micros: u64::MAX,
            route: self.route(to),
            from_leader: self.vote(true),
            to: if self.rng.random_bool(0.5) {
                to.0
            } else {
                self.identity.node.0
            },
            last: self.log_id(),
        }
    }

    pub(super) fn memory(&mut self) -> Option<Memory> {
        let memory = Memory {
            term: self.number(),
            last: self.log_id(),
            own_term: self.number(),
            own_last: self.log_id(),
        };
        self.rng.random_bool(0.8).then_some(memory)
    }

    /// A view in which the liar leads and the roles are drawn.
    pub(super) fn view(&mut self, mut view: MemberView) -> MemberView {
        view.index = self.number();
        view.leader = self.identity.node.0;
        for member in &mut view.members {
            let roles = [Role::Voter, Role::Standby, Role::Spare];
            let role = roles.choose(&mut self.rng).copied();
            member.role = role.unwrap_or_default().into();
        }
        view
    }
}

/// All keys.
pub(super) fn everything() -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..DeleteRangeRequest::default()
    }
}
