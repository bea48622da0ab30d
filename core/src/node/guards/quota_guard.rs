//! Raises the alarm `NOSPACE` when the database of this node is larger than its quota.
//!
//! Free pages in the file do not count. The database uses them before it grows, so compaction is
//! enough to get below the quota. The alarm stays until an operator ends it, as in etcd.

use std::sync::Arc;
use std::time::Duration;

use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::store::command::Body;
use crate::raft::replica::Replica;
use crate::runtime;
use crate::state::{Reader, StateError, alarms};

/// How often a node looks at the size of its database.
const ROUND: Duration = Duration::from_secs(1);
/// The interval when less than a tenth of the quota is left.
const SCARCE_ROUND: Duration = Duration::from_millis(100);

/// Watches the size of the database.
pub(crate) struct QuotaGuard {
    pub(crate) replica: Arc<Replica>,
    /// The largest size in bytes.
    pub(crate) quota: u64,
}

/// The result of one check of the database.
struct Found {
    bytes: u64,
    /// Whether this node has raised the alarm already.
    is_raised: bool,
}

impl QuotaGuard {
    pub(crate) async fn run(self) {
        let mut round = ROUND;
        let mut seen = None;
        loop {
            runtime::sleep(round).await;
            let progress = self.replica.progress();
            let applied = progress.map(|progress| *progress.applied.borrow());
            // An idle node reads nothing.
            if applied == seen {
                continue;
            }
            let Ok(Some(found)) = self.look().await else {
                continue;
            };
            if found.bytes > self.quota && !found.is_raised && self.raise().await.is_none() {
                continue;
            }
            seen = applied;
            round = if found.bytes > self.quota / 10 * 9 {
                SCARCE_ROUND
            } else {
                ROUND
            };
        }
    }

    async fn look(&self) -> Result<Option<Found>, StateError> {
        let Some(readers) = self.replica.committed() else {
            return Ok(None);
        };
        let node = self.replica.peers().identity().node.0;
        let is_own = move |alarm: &AlarmMember| {
            alarm.member_id == node && alarm.alarm() == AlarmType::Nospace
        };
        let look = move |reader: &Reader| {
            let (_, bytes) = reader.size()?;
            let is_raised = alarms(reader.connection())?.iter().any(is_own);
            Ok(Some(Found { bytes, is_raised }))
        };
        runtime::blocking(move || readers.with(look)).await
    }

    /// Raises the alarm. Returns `None` if the command failed; the caller then retries.
    async fn raise(&self) -> Option<()> {
        let alarm = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: self.replica.peers().identity().node.0,
            alarm: AlarmType::Nospace.into(),
        };
        self.replica.command(Body::Alarm(alarm)).await.ok()?;
        tracing::error!(
            quota = self.quota,
            "the database is larger than its quota: the cluster takes no writes. Raise --quota-backend-bytes, or delete, compact and defragment. Then end the alarm: etcdctl alarm disarm"
        );
        Some(())
    }
}
