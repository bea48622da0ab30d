//! Keeps the database of this node within its quota, and raises the alarm `NOSPACE`.
//!
//! The node refuses a write of its own clients that would cross the quota. It also measures its
//! database once a second, because other nodes may have a larger quota or may lag. Most writes need
//! no measurement: an estimate from the last one shows that they fit.
//!
//! Free pages and compacted history do not count, so a compaction is enough to get below the quota.
//! The node ends its own alarm when the refused write would leave a tenth of the quota free.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;

use super::alarm_note::AlarmNote;
use crate::etcd::WriteError;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::store::Command;
use crate::proto::store::command::Body;
use crate::raft::replica::Replica;
use crate::runtime;
use crate::state::{Usage, adds_data};

/// How often a node measures its database while entries are applied.
const ROUND: Duration = Duration::from_secs(1);
/// The bytes that a write takes beside its request.
const WRITE_BYTES: u64 = 256;

/// Watches the size of the database.
pub(crate) struct QuotaGuard {
    replica: Arc<Replica>,
    /// The largest size in bytes.
    quota: u64,
    ledger: Mutex<Ledger>,
    note: AlarmNote,
    /// Held by the write that measures. The writes behind it use its result.
    turn: tokio::sync::Mutex<()>,
}

/// The last measurement, and the writes since.
#[derive(Debug, Default)]
struct Ledger {
    /// The bytes in use, and the state's count of written bytes at that moment.
    measured: Option<(u64, u64)>,
    /// The bytes of the writes that were admitted and have no outcome yet.
    in_flight: u64,
    /// The bytes of the writes that have got their outcome since. This node may not have applied
    /// them yet.
    finished: u64,
}

impl Ledger {
    /// An upper estimate of the size, when the state has counted `written` bytes. A version may
    /// leave half of a page empty. `None` if the measurement is not of this state.
    fn estimate(&self, written: u64) -> Option<u64> {
        let (bytes, written_before) = self.measured?;
        let added = written.checked_sub(written_before)? + self.in_flight + self.finished;
        Some(bytes + 2 * added)
    }
}

/// The room of a write in flight.
pub(crate) struct Reservation<'g> {
    guard: &'g QuotaGuard,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut ledger = self.guard.ledger.lock();
        ledger.in_flight -= self.bytes;
        ledger.finished += self.bytes;
    }
}

impl QuotaGuard {
    pub(crate) fn new(replica: Arc<Replica>, quota: u64) -> Self {
        Self {
            note: AlarmNote::read(replica.databases()),
            replica,
            quota,
            ledger: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// The largest size in bytes.
    pub(crate) fn quota(&self) -> u64 {
        self.quota
    }

    /// Reserves room for a client's command, if it writes values or grants a lease.
    ///
    /// # Errors
    /// When the command would cross the quota, or the node cannot find that out in time.
    pub(crate) async fn admit(
        &self,
        command: &Command,
    ) -> Result<Option<Reservation<'_>>, WriteError> {
        if let Some(Body::Alarm(asked)) = &command.body
            && (asked.action(), asked.alarm()) == (AlarmAction::Activate, AlarmType::Nospace)
            && asked.member_id == self.own_alarm().member_id
        {
            // The alarm is the client's from now on.
            Box::pin(self.note.set(None)).await;
        }
        let grows = matches!(
            command.body,
            Some(Body::Put(_) | Body::Txn(_) | Body::LeaseGrant(_))
        );
        if !grows || !adds_data(command) {
            return Ok(None);
        }
        let bytes = command.encoded_len() as u64 + WRITE_BYTES;
        if let Some(reservation) = self.reserve_by_estimate(bytes) {
            return Ok(Some(reservation));
        }
        // In a box, so that the future of a usual write stays small.
        let reserving = Box::pin(self.reserve_by_measure(bytes));
        let reserved = runtime::timeout(self.replica.timing().request_timeout(), reserving).await;
        reserved.map_err(|_elapsed| WriteError::Overloaded)?
    }

    fn reserve_by_estimate(&self, bytes: u64) -> Option<Reservation<'_>> {
        let written = self.replica.feed()?.written();
        self.reserve(bytes, |ledger| Some(ledger.estimate(written)? + bytes))
    }

    async fn reserve_by_measure(&self, bytes: u64) -> Result<Option<Reservation<'_>>, WriteError> {
        // The measurement has to show every acknowledged write and compaction.
        let read_index = self.replica.read_index().ok_or(WriteError::Stopped)?;
        read_index.pass().await.map_err(|_| WriteError::NoLeader)?;
        let _turn = self.turn.lock().await;
        if let Some(reservation) = self.reserve_by_estimate(bytes) {
            return Ok(Some(reservation));
        }
        let usage = self.measure_with(bytes).await;
        let usage = usage.ok_or(WriteError::Stopped)?;
        match self.reserve(bytes, |ledger| Some(usage.bytes + ledger.in_flight)) {
            Some(reservation) => Ok(Some(reservation)),
            None => {
                // The write is refused also if the alarm cannot be raised.
                let _ = self.raise(&usage, bytes).await;
                Err(WriteError::NoSpace)
            }
        }
    }

    /// Reserves `bytes`, if they fit beside those that are `used`.
    fn reserve(
        &self,
        bytes: u64,
        used: impl FnOnce(&Ledger) -> Option<u64>,
    ) -> Option<Reservation<'_>> {
        let mut ledger = self.ledger.lock();
        (used(&ledger)? + bytes <= self.quota).then(|| {
            ledger.in_flight += bytes;
            Reservation { guard: self, bytes }
        })
    }

    /// Measures the database for as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut seen = None;
        loop {
            runtime::next_round(ROUND).await;
            let progress = self.replica.progress();
            let applied = progress.map(|progress| *progress.applied.borrow());
            // An idle node reads nothing.
            if applied == seen {
                continue;
            }
            let Some(usage) = self.measure_with(0).await else {
                continue;
            };
            let settled = match usage.bytes > self.quota {
                true => self.raise(&usage, 0).await,
                false => self.end_alarm().await,
            };
            if settled.is_some() {
                seen = applied;
            }
        }
    }

    /// Measures the database. If `more` bytes do not fit, compacted history is deleted first.
    async fn measure_with(&self, more: u64) -> Option<Usage> {
        let upkeep = self.replica.upkeep();
        let mut usage = upkeep.usage().await?;
        if usage.bytes + self.ledger.lock().in_flight + more > self.quota {
            upkeep.sweep().await.ok()?;
            // An operator may have compacted and ended the alarm since the sweep. The alarms of the
            // first measurement are kept, so that no alarm returns then.
            let swept = upkeep.usage().await?;
            (usage.bytes, usage.written) = (swept.bytes, swept.written);
        }
        let mut ledger = self.ledger.lock();
        (ledger.measured, ledger.finished) = (Some((usage.bytes, usage.written)), 0);
        Some(usage)
    }

    /// Ends the alarm if this node has raised it and has room. `None` if that has to be repeated.
    async fn end_alarm(&self) -> Option<()> {
        let Some(refused) = self.note.refused() else {
            return Some(());
        };
        let needed = refused.saturating_add(self.quota / 10).min(self.quota);
        // No write raises the alarm meanwhile, and the measurement shows one that was raised.
        let _turn = self.turn.lock().await;
        self.replica.read_index()?.pass().await.ok()?;
        let usage = self.measure_with(needed).await?;
        if usage.alarms.contains(&self.own_alarm()) {
            if usage.bytes + needed > self.quota {
                return Some(());
            }
            self.change_alarm(AlarmAction::Deactivate).await?;
            tracing::info!(
                in_use = usage.bytes,
                "the database has room again: this node has ended its alarm"
            );
        }
        self.note.set(None).await;
        Some(())
    }

    fn own_alarm(&self) -> AlarmMember {
        AlarmMember {
            member_id: self.replica.peers().identity().node.0,
            alarm: AlarmType::Nospace.into(),
        }
    }

    async fn change_alarm(&self, action: AlarmAction) -> Option<()> {
        let (AlarmMember { member_id, alarm }, action) = (self.own_alarm(), action.into());
        let request = AlarmRequest {
            action,
            member_id,
            alarm,
        };
        self.replica
            .command(Body::Alarm(request))
            .await
            .ok()
            .map(drop)
    }

    /// Raises the alarm, unless it was raised at the measurement. `None` if the command failed.
    async fn raise(&self, usage: &Usage, refused: u64) -> Option<()> {
        if usage.alarms.contains(&self.own_alarm()) {
            return Some(());
        }
        self.note.set(Some(refused)).await;
        self.change_alarm(AlarmAction::Activate).await?;
        tracing::error!(
            quota = self.quota,
            in_use = usage.bytes,
            "the database has reached its quota: the cluster takes no writes. Delete keys and compact, or raise --quota-backend-bytes"
        );
        Some(())
    }
}
