//! What a leader has seen of the members in its term, and when it asks each of them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::ids::NodeId;
use crate::membership::health::Health;
use crate::membership::status::NodeReport;
use crate::proto::store;
use crate::runtime::Instant;

/// Interval between status requests to a member that holds data, or to a spare with an outdated
/// member view.
const ASK: Duration = Duration::from_secs(1);
/// Interval between status requests to a spare with the newest member view. A cluster may have a
/// hundred spares.
const ASK_SPARE: Duration = Duration::from_secs(5);

/// Observations of a leader.
pub(super) struct LeaderObservations {
    /// The term in which this node leads. The observations are dropped when the term changes.
    pub(super) term: u64,
    /// How often the cluster's tables had changed when the members were read; none before the first
    /// read.
    pub(super) read_at: Option<u64>,
    pub(super) members: Arc<[store::Member]>,
    pub(super) health: Health,
    /// Members that said that they hold the signing key.
    pub(super) signers: BTreeSet<NodeId>,
    /// The members' reports of themselves.
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
    /// The last status request to each member.
    pub(super) asked: BTreeMap<NodeId, Asked>,
    /// The status requests that have no response yet.
    pub(super) pending: MemberReports,
}

impl LeaderObservations {
    pub(super) fn new(term: u64) -> Self {
        Self {
            term,
            read_at: None,
            members: Arc::new([]),
            health: Health::new(),
            signers: BTreeSet::new(),
            reports: BTreeMap::new(),
            asked: BTreeMap::new(),
            pending: MemberReports::default(),
        }
    }
}

/// A status request to a member.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub(super) at: Instant,
    /// Log index of the member view that a spare holds. `None` if it is unknown, and for members
    /// that receive the log.
    pub(super) informed: Option<u64>,
}

impl Asked {
    /// Whether the next status request to the member is due. `changed_at` is the log index of the
    /// last membership change. A spare that has seen that change is asked less often.
    pub(super) fn is_over(self, changed_at: u64, now: Instant) -> bool {
        let pace = match self.informed {
            Some(index) if index >= changed_at => ASK_SPARE,
            _ => ASK,
        };
        now.since(self.at) >= pace
    }
}
