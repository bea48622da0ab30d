//! One process of a member, and its disk.

use std::time::Duration;

use quorate::ids::NodeId;
use quorate::raft::log::segments::PeerPosition;
use quorate::raft::rollback::election_restriction::ElectionRestriction;
use quorate::raft::rollback::fence::Fence;
use quorate::runtime::Instant;

use crate::log::{Id, Log, wide};

/// The model has no clock. A wait has either just begun, or this time is over.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);

/// What a process does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// It has never started, or has ended as a second copy.
    #[default]
    Absent,
    /// It runs the rollback check.
    Starting,
    /// It has voted in its term, and has accepted no leader yet.
    Voter,
    Follower,
    /// The members in this bit set have granted their votes, which may still be in flight.
    Candidate(u8),
    Leader,
    /// It has left Raft, and may have asked for a fence with this id.
    Flawed(Option<Id>),
}

/// What an image holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    /// As in openraft, a node enters a term by its one vote in that term.
    pub(crate) term: u8,
    pub(crate) log: Log,
    pub(crate) committed: u8,
    pub(crate) fence: Id,
    /// The term and the entry that each member is known to have reached.
    pub(crate) positions: [(u8, Id); 5],
}

impl Disk {
    pub(crate) fn applied(&self) -> Log {
        self.log.prefix(self.committed)
    }

    pub(crate) fn held(&self) -> PeerPosition {
        Fence(wide(self.fence)).raise(position((self.term, self.log.last())))
    }

    pub(crate) fn remembered(&self, member: usize) -> PeerPosition {
        position(self.positions[member])
    }

    pub(crate) fn remember(&mut self, member: usize, last: Id) {
        self.positions[member] = self.positions[member].max((self.term, last));
    }

    /// Takes the leader's log. Like openraft, it does not compare entries that it has committed.
    pub(crate) fn follow(&mut self, leader: &Self) {
        for index in self.committed + 1..=leader.log.len {
            if self.log.id(index) != leader.log.id(index) {
                self.log = self.log.prefix(index - 1);
                self.log.push(leader.log.entry(index));
            }
        }
        self.term = leader.term;
        self.committed = self.committed.max(leader.committed);
    }
}

/// A disk and the memory beside it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pub(crate) phase: Phase,
    pub(crate) disk: Disk,
    /// The end of the longest log that the rollback check has seen, while the restriction holds.
    pub(crate) longest: Option<Id>,
    /// Whether the admitted incarnation of the cloned member is the copy.
    pub(crate) admits_copy: bool,
}

impl Process {
    pub(crate) fn new(phase: Phase, disk: Disk) -> Self {
        Self {
            phase,
            disk,
            ..Self::default()
        }
    }

    pub(crate) fn is_in_raft(&self) -> bool {
        !matches!(
            self.phase,
            Phase::Absent | Phase::Starting | Phase::Flawed(_)
        )
    }

    pub(crate) fn has_vote_of(&self, member: usize) -> bool {
        matches!(self.phase, Phase::Candidate(votes) if votes >> member & 1 == 1)
    }

    pub(crate) fn restriction_allows(&self, last: Id) -> bool {
        self.longest.is_none_or(|longest| {
            let mut restriction = ElectionRestriction::default();
            restriction.add(NodeId(0), wide(longest));
            restriction.begin(Instant::default(), TIMEOUT);
            restriction.allows(Instant::default(), wide(last))
        })
    }
}

fn position((term, last): (u8, Id)) -> PeerPosition {
    PeerPosition {
        term: term.into(),
        last: wide(last),
    }
}
