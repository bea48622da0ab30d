//! The time by the members' clocks, for tokens and certificates. One wrong clock must neither
//! expire all tokens of a cluster nor sign anything.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tonic::Status;

use super::own_clock::OwnClock;
use crate::join::clock_skew::{Gap, median};
use crate::node::discovery::known_members::KnownMembers;
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant, WallTime};

/// How long the other members' clock readings are cached. Without a cache, each stranger that asks
/// to join would make the leader query all members.
const FRESH: Duration = Duration::from_secs(10);
/// How soon a node notices that a clock was set.
const ROUND: Duration = Duration::from_secs(1);

/// This machine's clock is wrong, and no other member knows the time.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the clock of the node that signs is in the past, and no other member knows the time: set the clock first"
)]
pub struct UnknownTime;

impl From<UnknownTime> for Status {
    fn from(error: UnknownTime) -> Self {
        Self::unavailable(error.to_string())
    }
}

/// Compares this node's clock with its certificate, and with the clocks of the other members.
pub(crate) struct MemberClocks {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    own: Mutex<OwnClock>,
    /// The lock is held while the members are asked, so that many callers share one round.
    compared: tokio::sync::Mutex<Option<Comparison>>,
}

/// The clocks at one moment. Those that are known to be wrong do not count.
#[derive(Clone, Copy)]
struct Comparison {
    own: OwnClock,
    median: Option<WallTime>,
    /// Whether this node's clock is wrong, by its floor or by the other clocks.
    is_overruled: bool,
}

impl Comparison {
    fn of(own: OwnClock, mut clocks: Vec<WallTime>) -> Self {
        clocks.extend(own.behind().is_none().then_some(own.shown));
        let median = clocks
            .split_first()
            .map(|(one, rest)| median(*one, rest.iter().copied()));
        let differing = clocks
            .iter()
            .filter_map(|other| Gap::between(own.shown, *other));
        let is_overruled = own.behind().is_some() || differing.count() * 2 > clocks.len();
        Self {
            own,
            median,
            is_overruled,
        }
    }

    fn is_fresh(self, own: OwnClock) -> bool {
        let life = if self.is_overruled { ROUND } else { FRESH };
        own.set_at == self.own.set_at && own.at - self.own.at < life
    }

    fn now(self) -> Option<WallTime> {
        Some(self.median? + (runtime::now() - self.own.at))
    }
}

impl MemberClocks {
    pub(crate) fn new(replica: Arc<Replica>, members: Arc<KnownMembers>) -> Self {
        let certified = replica.peers().tls().validity().not_before;
        Self {
            own: Mutex::new(OwnClock::new(runtime::now(), runtime::wall(), certified)),
            replica,
            members,
            compared: tokio::sync::Mutex::default(),
        }
    }

    fn own(&self) -> OwnClock {
        let certified = self.replica.peers().tls().validity().not_before;
        let mut own = self.own.lock();
        own.read(runtime::now(), runtime::wall(), certified);
        *own
    }

    /// A time that has passed, and that this node's clock has not reached. `None` if the clock may
    /// be right.
    pub(crate) fn behind(&self) -> Option<WallTime> {
        self.own().behind()
    }

    /// Completes when this node's clock has been set since `moment`.
    pub(crate) async fn set_since(&self, moment: Instant) {
        loop {
            runtime::next_round(ROUND).await;
            if self.own().set_at >= Some(moment) {
                return;
            }
        }
    }

    /// The median of this node's clock and the clocks of the responding members that hold data. It
    /// is this node's clock if all of them are known to be wrong.
    pub(crate) async fn now(&self) -> WallTime {
        self.compare().await.now().unwrap_or_else(runtime::wall)
    }

    /// The time by which this node signs: its own, or the members' if its own is wrong.
    ///
    /// # Errors
    /// When all clocks are known to be wrong.
    pub(crate) async fn signing_time(&self) -> Result<WallTime, UnknownTime> {
        match self.compare().await {
            compared if compared.is_overruled => compared.now().ok_or(UnknownTime),
            _ => Ok(runtime::wall()),
        }
    }

    /// How far this node's clock is from the others'. None if the difference does no harm.
    pub(crate) async fn gap(&self) -> Option<Gap> {
        let now = self.now().await;
        Gap::between(runtime::wall(), now)
    }

    async fn compare(&self) -> Comparison {
        let mut compared = self.compared.lock().await;
        if let Some(known) = compared.filter(|known| known.is_fresh(self.own())) {
            return known;
        }
        let peers = self.replica.peers();
        let limit = |node| peers.pace().timing_to(node).election().1;
        let others = self.members.holders().into_iter();
        let reports = join_all(others.map(|node| peers.report(node, limit(node)))).await;
        let sound = reports
            .iter()
            .flatten()
            .filter(|report| report.clock_floor_ms == 0);
        let clocks = sound.map(|report| WallTime::from_millis(report.wall_ms));
        *compared.insert(Comparison::of(self.own(), clocks.collect()))
    }
}
