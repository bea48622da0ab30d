//! What a node with an empty log demands in place of all that it has forgotten.
//!
//! A node leaves Raft, and then asks the leader to commit a new entry without it: the *fence*. The
//! node begins its new log with a vote for nobody in the fence's term. In elections it acts as if
//! its log reached the fence. `core/docs/raft.md` has the argument why that is enough.

use crate::raft::log::segments::PeerPosition;

/// Term and index of an entry.
type EntryId = (u64, u64);

/// An entry that a quorum has committed without this node, after the node gave up its old log. The
/// default is for the first log of a cluster, and demands nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fence(pub EntryId);

impl Fence {
    /// Whether a candidate whose log ends with `last` may get this node's vote. The candidate may
    /// be this node.
    #[must_use]
    pub fn allows(self, last: EntryId) -> bool {
        last >= self.0
    }

    /// The position that a node stands for, whose disk has `held`.
    #[must_use]
    pub fn raise(self, held: PeerPosition) -> PeerPosition {
        PeerPosition {
            term: held.term.max(self.0.0),
            last: held.last.max(self.0),
        }
    }

    /// Whether a follower has lost entries since the fence. It lacks the leader's entry `missing`,
    /// and has `acknowledged` that leader's log up to the other id.
    #[must_use]
    pub fn has_forgotten(self, missing: EntryId, acknowledged: EntryId) -> bool {
        missing <= acknowledged && acknowledged >= self.0
    }
}
