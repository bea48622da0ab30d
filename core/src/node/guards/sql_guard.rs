//! Keeps SQL within its budget on this node's disk, and gives its space back.
//!
//! The budget follows from the free space of the file system. So it also covers what SQL adds to
//! the Raft log and to the write-ahead log. `core/docs/sql.md` states the rules.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::event::Event;
use crate::proto::peer::{ReportResponse, SqlSpace};
use crate::raft::log::size::FreeSpace;
use crate::raft::replica::Replica;
use crate::runtime::{self, limit};
use crate::sql::Scratch;

/// How often a node looks at its SQL databases while they rest, and while they change.
const ROUNDS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(200));
/// SQL stays at least so many bytes away from the point at which the keys are refused.
const MARGIN: u64 = 32 << 20;
/// The bytes that the keys need beside their quota, for the logs.
const LOG_BYTES: u64 = 256 << 20;
/// The databases take this fraction of the budget. `VACUUM` needs two more copies, and one database
/// gets only a share of the temporary space. A snapshot that is received needs one more copy.
const COPIES: u64 = 4;
/// SQL has no room when less than this fraction of its budget is left.
const LAST_FRACTION: u64 = 8;
/// The least time for which a reader may keep old pages. An export has no deadline of its own.
const PIN_LIFE: Duration = Duration::from_secs(600);

/// The settings from which the budget follows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SqlBudget {
    pub(crate) min_free: u64,
    pub(crate) quota: Option<u64>,
}

impl SqlBudget {
    /// Adds the budget to the use in `space`, on a disk with `free` bytes and `keys` bytes of keys.
    fn divide(self, space: SqlSpace, keys: u64, free: u64) -> SqlSpace {
        let used = space.stored + space.temporary;
        let shared = free
            .saturating_add(space.reusable + used)
            .saturating_sub(self.min_free);
        let wanted = self.quota.unwrap_or(u64::MAX).saturating_sub(keys);
        let for_keys = wanted.saturating_add(LOG_BYTES).min(shared / 2).max(MARGIN);
        let budget = shared.saturating_sub(for_keys).min(most_bytes());
        // Free pages of the state help neither the logs nor temporary files.
        let outside = free.saturating_sub(self.min_free + MARGIN);
        SqlSpace {
            budget,
            live_limit: budget / COPIES,
            room: budget.saturating_sub(used).min(outside),
            ..space
        }
    }
}

/// The budget that a simulator has set.
fn most_bytes() -> u64 {
    match limit!("limit/sql.budget-bytes", usize::MAX) {
        usize::MAX => u64::MAX,
        bytes => bytes as u64,
    }
}

/// Watches the space that SQL takes on this node.
pub(crate) struct SqlGuard {
    replica: Arc<Replica>,
    budget: SqlBudget,
    pub(crate) scratch: Scratch,
    /// The last figures, and the bytes of the keys.
    last: Mutex<Option<(SqlSpace, u64)>>,
}

impl SqlGuard {
    pub(crate) fn new(replica: Arc<Replica>, budget: SqlBudget) -> Self {
        let scratch = Scratch::new(runtime::disk(), replica.databases().directory());
        scratch.set_room(0);
        Self {
            replica,
            budget,
            scratch,
            last: Mutex::default(),
        }
    }

    /// The replica's report, with the budget of SQL.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) async fn report(&self) -> std::io::Result<ReportResponse> {
        let mut report = self.replica.report().await?;
        report.sql = report
            .sql
            .and_then(|space| self.settle(space, report.database_bytes_in_use));
        Ok(report)
    }

    /// The figures of the last round or report.
    pub(crate) fn space(&self) -> Option<SqlSpace> {
        self.last.lock().map(|(space, _)| space)
    }

    /// Divides the disk anew, and gives the temporary files their room.
    fn settle(&self, space: SqlSpace, keys: u64) -> Option<SqlSpace> {
        let free = runtime::disk()
            .free_bytes(self.replica.databases().directory())
            .ok()?;
        let temporary = self.scratch.used();
        let space = self
            .budget
            .divide(SqlSpace { temporary, ..space }, keys, free);
        self.scratch.set_room(temporary + space.room);
        let before = self.last.lock().replace((space, keys));
        if before.map_or(0, |(before, _)| before.stored) != space.stored {
            runtime::observe(|| Event::SqlStored {
                bytes: space.stored,
            });
        }
        Some(space)
    }

    async fn next_round(&self) {
        let is_busy = self.scratch.used() > 0
            || self.replica.databases().sql().needs_sweep() && self.replica.committed().is_some();
        runtime::next_round(if is_busy { ROUNDS.1 } else { ROUNDS.0 }).await;
    }

    /// Follows the free space while the node runs, and shortens the files if SQL needs that.
    pub(crate) async fn watch(self: Arc<Self>) {
        let upkeep = self.replica.upkeep();
        loop {
            let last = *self.last.lock();
            let space = match last {
                // An idle node reads nothing.
                Some((space, keys)) if !self.replica.databases().sql().needs_sweep() => {
                    self.settle(space, keys)
                }
                _ => self.report().await.ok().and_then(|report| report.sql),
            };
            // A full disk has a guard of its own, and a damaged file has to stay as it is.
            if let Some(space) = space.filter(|it| it.stored > 0 && !self.replica.avoids_disk()) {
                let is_scarce = space.budget < (2 * MARGIN).min(most_bytes());
                if is_scarce {
                    upkeep.shorten_log(FreeSpace::Scarce).await;
                }
                let unused = space.budget.saturating_sub(space.stored + space.temporary);
                let has_changed = last.is_none_or(|(last, _)| last != space);
                if (is_scarce && has_changed || space.room < unused)
                    && let Some(defragmenter) = upkeep.defragmenter()
                    && let Err(error) = defragmenter.step().await
                {
                    tracing::debug!(%error, "the files could not be made smaller for SQL");
                }
            }
            self.next_round().await;
        }
    }

    /// Deletes old pages for as long as the node runs. A transaction lasts `longest` at most.
    pub(crate) async fn sweep(self: Arc<Self>, longest: Duration) {
        let (replica, longest) = (&self.replica, PIN_LIFE.max(longest));
        let mvcc = replica.databases().sql();
        loop {
            self.next_round().await;
            while mvcc.needs_sweep() && replica.problem().damage().is_none() {
                let Ok(sweep) = replica.upkeep().sweep_sql().await else {
                    break;
                };
                let space = self.report().await.ok().and_then(|report| report.sql);
                let has_room = space.is_none_or(|it| it.room > it.budget / LAST_FRACTION);
                if !sweep.expire_pins(mvcc, runtime::now(), longest, has_room) {
                    break;
                }
                runtime::observe(|| Event::Recovered {
                    path: "old reader of SQL expired",
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_keep_their_quota_or_half_of_the_disk() {
        let settings = SqlBudget {
            min_free: 64 << 20,
            quota: Some(2048 << 20),
        };
        // In MiB: free, keys, stored and reusable; budget and room.
        for (given, expected) in [
            ([10_064, 0, 0, 0], [7696, 7696]),
            ([8064, 2000, 0, 0], [7696, 7696]),
            ([3064, 0, 7000, 0], [7696, 696]),
            ([1064, 0, 0, 0], [500, 500]),
            ([100, 0, 0, 964], [500, 4]),
            ([96, 0, 0, 0], [0, 0]),
            ([0, 0, 264, 0], [100, 0]),
        ] {
            let [free, keys, stored, reusable] = given.map(|mib: u64| mib << 20);
            let space = settings.divide(
                SqlSpace {
                    stored,
                    reusable,
                    ..SqlSpace::default()
                },
                keys,
                free,
            );
            assert_eq!(
                [space.budget >> 20, space.room >> 20],
                expected,
                "{given:?}"
            );
        }
    }
}
