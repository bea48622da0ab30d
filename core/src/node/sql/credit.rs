//! Flow control for changes of pages: a change enters the log only if every member has room for it.
//!
//! A member must apply whatever is committed, so the proposer has to ask first. Each report of a
//! member grants *credit*: its room, and one [`WINDOW`] at most. The next report is asked for when
//! half of that is spent, so a usual commit waits for none.
//!
//! A patch of a few bytes rewrites a whole page. So a member could take entries far faster than it
//! applies them, and its clients of keys would wait behind those. The window bounds that lag too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;

use crate::ids::NodeId;
use crate::node::guards::sql_guard::SqlGuard;
use crate::proto::peer::SqlSpace;
use crate::proto::store::SqlChange;
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant, watch};
use crate::sql::{SqlError, store};

/// The most credit from one report, in bytes. It is half of the guard's margin.
const WINDOW: u64 = 16 << 20;
/// The credit before a member's first report.
const FIRST_CREDIT: u64 = 256 << 10;
/// The age at which a report is renewed, and the longest wait for a member that lags.
const REPORT_LIFE: Duration = Duration::from_secs(1);
/// The least time between two requests to a member that lags or has little room.
const RETRY: Duration = Duration::from_millis(20);
/// A change is refused when a member has gained no room for so long.
const ROOM_TIMEOUT: Duration = Duration::from_millis(1500);
/// A change of so many parts needs no room if its database does not grow. That is enough to drop a
/// table of 2 GiB.
const OVERDRAFT_PARTS: u32 = 4;
/// Each page of such a change waits so long. The guards free space faster than that.
const OVERDRAFT_PACE: Duration = Duration::from_millis(8);

/// The credit that this node has with the members that hold data.
pub(super) struct Credit {
    replica: Arc<Replica>,
    guard: Arc<SqlGuard>,
    ledger: Mutex<Ledger>,
    reported: watch::Sender<()>,
    /// Held by the change that waits for its overdraft.
    overdraft: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Ledger {
    /// The bytes of all parts that were admitted.
    spent: u64,
    /// The bytes of those that have an outcome.
    landed: u64,
    accounts: BTreeMap<NodeId, Account>,
}

#[derive(Default)]
struct Account {
    /// How far `spent` may go. A member that does not report sets no limit.
    limit: u64,
    /// The member's last figures. Its limit on growth counts while it is silent, because it has to
    /// take the databases when it returns.
    space: Option<SqlSpace>,
    /// When the last request ended.
    asked: Option<Instant>,
    is_asking: bool,
}

/// Why a part has to wait.
enum Obstacle {
    /// The next report may bring credit.
    Window,
    /// This member has no room for it.
    Full(NodeId, SqlSpace),
}

/// The credit of a part in flight.
pub(super) struct Spent<'c>(&'c Credit, u64);

impl Drop for Spent<'_> {
    fn drop(&mut self) {
        self.0.ledger.lock().landed += self.1;
    }
}

impl Credit {
    pub(super) fn new(replica: Arc<Replica>, guard: Arc<SqlGuard>) -> Arc<Self> {
        Arc::new(Self {
            replica,
            guard,
            ledger: Mutex::default(),
            reported: watch::channel(()).0,
            overdraft: tokio::sync::Mutex::default(),
        })
    }

    /// Waits until all members have room for `part`. If its database grows, all databases together
    /// count as `grown` bytes.
    ///
    /// # Errors
    /// `SQLITE_FULL` when a member has no room and gains none.
    pub(super) async fn spend(
        self: &Arc<Self>,
        part: &SqlChange,
        grown: Option<u64>,
    ) -> Result<Spent<'_>, SqlError> {
        // Each page goes into the write-ahead log and into the file.
        let pages = part.patches.len() as u32;
        let bytes = 2 * store::stored_bytes(pages) + part.encoded_len() as u64;
        let (mut reported, mut best) = (self.reported.subscribe(), None::<(u64, Instant)>);
        while let Err(obstacle) = self.try_spend(bytes, grown) {
            if let Obstacle::Full(node, space) = obstacle {
                if grown.is_none() && part.part < OVERDRAFT_PARTS {
                    let _turn = self.overdraft.lock().await;
                    runtime::sleep(OVERDRAFT_PACE * pages).await;
                    self.ledger.lock().spent += bytes;
                    break;
                }
                // This falls while the member sweeps or shrinks, even if the room stays at zero.
                let lack = space.stored.saturating_add(space.reusable / 2);
                match best {
                    Some((least, since)) if lack >= least => {
                        if runtime::now() - since >= ROOM_TIMEOUT {
                            return Err(self.refusal(node, space));
                        }
                    }
                    _ => best = Some((lack, runtime::now())),
                }
            }
            let _ = runtime::timeout(RETRY, reported.changed()).await;
        }
        Ok(Spent(self, bytes))
    }

    /// Spends `bytes` if all members allow that, and asks for the reports that are due.
    fn try_spend(self: &Arc<Self>, bytes: u64, grown: Option<u64>) -> Result<(), Obstacle> {
        let (peers, now) = (self.replica.peers(), runtime::now());
        let mut holders = peers.view().holders(peers.identity().node);
        holders.push(peers.identity().node);
        let mut ledger = self.ledger.lock();
        ledger.accounts.retain(|node, _| holders.contains(node));
        let (spent, landed, mut obstacle) = (ledger.spent, ledger.landed, None);
        for node in holders {
            let account = ledger.accounts.entry(node).or_insert_with(|| Account {
                limit: spent + FIRST_CREDIT,
                ..Account::default()
            });
            let left = account.limit.saturating_sub(spent);
            let full = account
                .space
                .filter(|it| grown > Some(it.live_limit) || left.max(it.room) < bytes);
            let life = if full.is_some() || left < WINDOW / 2 {
                RETRY
            } else {
                REPORT_LIFE
            };
            if !account.is_asking && account.asked.is_none_or(|at| now - at >= life) {
                account.is_asking = true;
                runtime::spawn_detached(Box::pin(Arc::clone(self).renew(node, landed)));
            }
            let window = (left < bytes).then_some(Obstacle::Window);
            obstacle = full
                .map(|it| Obstacle::Full(node, it))
                .or(obstacle)
                .or(window);
        }
        obstacle.map_or(Ok(()), Err)?;
        ledger.spent += bytes;
        Ok(())
    }

    /// Renews the credit with `node`, by a report that covers the parts that have `landed`.
    async fn renew(self: Arc<Self>, node: NodeId, landed: u64) {
        let (space, now) = (self.ask(node).await, runtime::now());
        if let Some(account) = self.ledger.lock().accounts.get_mut(&node) {
            *account = Account {
                limit: space.map_or(u64::MAX, |it| landed + it.room.min(WINDOW)),
                space: space.or(account.space),
                asked: Some(now),
                is_asking: false,
            };
        }
        // No part may be waiting.
        let _ = self.reported.send(());
    }

    /// The figures of `node`, once it has applied what this node has, or has had time for that.
    async fn ask(&self, node: NodeId) -> Option<SqlSpace> {
        let (peers, index) = (self.replica.peers(), self.replica.highest_index());
        if node == peers.identity().node {
            return self.guard.report().await.ok()?.sql;
        }
        let timeout = REPORT_LIFE.max(peers.pace().timing_to(node).election().1);
        let deadline = runtime::now() + REPORT_LIFE;
        loop {
            let report = runtime::timeout(timeout, peers.report(node, timeout))
                .await
                .ok()??;
            let lags = report.applied.is_none_or(|applied| applied.index < index);
            if !lags || report.sql.is_none() || runtime::now() >= deadline {
                return report.sql;
            }
            runtime::sleep(RETRY).await;
        }
    }

    fn refusal(&self, node: NodeId, space: SqlSpace) -> SqlError {
        let (name, live, budget) = (
            self.replica.peers().name(node),
            space.live_limit >> 20,
            space.budget >> 20,
        );
        let why = format!(
            "the disk of {name} has no room for this change: all databases may take {live} MiB there, and {budget} MiB with old pages and temporary files"
        );
        SqlError::fatal("SQLITE_FULL", why)
    }
}
