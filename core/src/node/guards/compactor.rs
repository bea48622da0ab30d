//! Compacts history without a client, as etcd's `--auto-compaction-retention`.
//!
//! The leader proposes an ordinary compaction, so its setting counts and all replicas compact
//! alike. Every node notes when it had which revision, so a new leader continues at once. The notes
//! are in memory: after a start, a node needs one retention before it can compact.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::ids::Revision;
use crate::proto::etcdserverpb::CompactionRequest;
use crate::proto::store::command::Body;
use crate::proto::store::{Caller, Command};
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant};
use crate::state::{ROOT, Rejection, Response, command};

/// The interval between two compactions by revision.
const REVISION_ROUND: Duration = Duration::from_secs(5);
/// The bounds of the interval between two periodic compactions, which is a tenth of the retention.
const PERIODIC_ROUND: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(360));

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Every revision that was the current one within this time.
    Period(Duration),
    /// This many revisions before the current one.
    Revisions(i64),
}

/// Decides up to which revision history may be compacted.
struct Schedule {
    retention: Retention,
    /// When this node had which revision, the oldest first.
    notes: VecDeque<(Instant, Revision)>,
}

impl Schedule {
    fn round(&self) -> Duration {
        match self.retention {
            Retention::Period(period) => (period / 10).clamp(PERIODIC_ROUND.0, PERIODIC_ROUND.1),
            Retention::Revisions(_) => REVISION_ROUND,
        }
    }

    /// Notes the current revision, and returns the oldest one that has to stay.
    fn step(&mut self, now: Instant, current: Revision) -> Option<Revision> {
        let period = match self.retention {
            Retention::Revisions(kept) => return Some(Revision(current.0 - kept)),
            Retention::Period(period) => period,
        };
        if self.notes.back().is_none_or(|(_, last)| *last < current) {
            self.notes.push_back((now, current));
        }
        let old = self.notes.partition_point(|(at, _)| now - *at >= period);
        // The newest of the old notes stays, because its compaction may fail.
        self.notes.drain(..old.checked_sub(1)?);
        self.notes.front().map(|(_, revision)| *revision)
    }
}

/// Compacts for as long as the node runs.
pub(crate) async fn run(replica: Arc<Replica>, retention: Retention) {
    let mut schedule = Schedule {
        retention,
        notes: VecDeque::new(),
    };
    // An empty keyspace has revision 1, and no history.
    let mut compacted = Revision(1);
    loop {
        runtime::sleep(schedule.round()).await;
        let current = replica.revision();
        let due = current.and_then(|current| schedule.step(runtime::now(), current));
        let Some(revision) = due.filter(|due| *due > compacted && replica.leads()) else {
            continue;
        };
        let request = CompactionRequest {
            revision: revision.0,
            physical: false,
        };
        // A compaction needs the role of root, and that user exists while authentication is on.
        let root = Caller {
            user: ROOT.to_owned(),
            revision: 0,
        };
        let compaction = Command {
            caller: Some(root),
            ..command(Body::Compact(request))
        };
        // A client or an earlier leader may have compacted further. Other failures are retried.
        if let Ok(Response::Compact(_) | Response::Rejected(Rejection::Compacted)) =
            replica.propose(&compaction).await
        {
            compacted = revision;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_stays_for_the_period_after_it_was_the_current_one() {
        let mut schedule = Schedule {
            retention: Retention::Period(Duration::from_secs(10)),
            notes: VecDeque::new(),
        };
        let steps = [(0, 5), (4, 7), (9, 7), (10, 8), (13, 9), (14, 9), (99, 9)];
        let due = steps.map(|(second, revision)| {
            let now = Instant::from_start(Duration::from_secs(second));
            schedule
                .step(now, Revision(revision))
                .map_or(0, |due| due.0)
        });
        assert_eq!(due, [0, 0, 0, 5, 5, 7, 9]);
        assert_eq!(schedule.notes.len(), 1);
    }
}
