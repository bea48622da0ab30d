//! Counts the time of the leases while this node leads, and revokes those that expire.
//!
//! A new leader starts every lease with its full time to live, or with what a checkpoint in the log
//! says ([`LeaseClock`]), so none expires early. A renewal gets its response after the leader has
//! confirmed its quorum. The command that revokes a lease names the term in which it expired. The
//! command does nothing in a later term, because the next leader has started the lease again. It
//! also names the grant, because a client may have revoked the lease and granted its id again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::RwLock;

use super::renewal_relay::{RenewalRelay, Renewed, as_root};
use crate::etcd_error::EtcdError;
use crate::ids::{LeaseId, NodeId};
use crate::node::discovery::leader::Leader;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};
use crate::proto::store::command::Body;
use crate::proto::store::{LeaseCheckpoint, LeaseRevoke, LeaseTimeLeft};
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant};
use crate::state::{Feed, LeaseClock, Reader, Renewal, Response, TimeLeft};
use crate::transport::RESPONSE_BYTES;

/// Leases that are revoked at the same time.
const REVOKED_TOGETHER: usize = 100;

/// Leases with a checkpoint in the same command.
const WRITTEN_TOGETHER: usize = 1_000;

/// The longest backoff before a failed command is retried. The state machine refuses revocations
/// for as long as an operator needs to end the alarm `CORRUPT`.
const LONGEST_BACKOFF: Duration = Duration::from_secs(5);

/// The leases as the leader sees them.
pub(crate) struct LeaseKeeper {
    replica: Arc<Replica>,
    leading: Mutex<Option<Leading>>,
    /// Held exclusively while checkpoints are written, and shared by renewals that take a
    /// checkpoint back. The log thus has these commands in the order in which the clock saw them.
    checkpoints: RwLock<()>,
    leader: Arc<Leader>,
    relay: Arc<RenewalRelay>,
}

/// The clock of one term.
struct Leading {
    term: u64,
    clock: LeaseClock,
    feed: Feed,
    /// The first change of a lease that the clock does not know.
    next_change: u64,
}

impl Leading {
    /// Applies the changes since the last call. Returns `false` if the feed has already dropped
    /// some of them.
    fn catch_up(&mut self, now: Instant) -> bool {
        let Some(changes) = self.feed.lease_changes(self.next_change) else {
            return false;
        };
        self.next_change += changes.len() as u64;
        for change in changes {
            self.clock.apply(change, now);
        }
        true
    }
}

impl LeaseKeeper {
    /// For the node of `replica`.
    #[must_use]
    pub(crate) fn new(replica: Arc<Replica>, leader: Arc<Leader>) -> Self {
        Self {
            relay: RenewalRelay::new(Arc::clone(replica.peers())),
            replica,
            leading: Mutex::new(None),
            checkpoints: RwLock::new(()),
            leader,
        }
    }

    /// Runs `act` with an up-to-date clock; `None` if this node does not lead.
    async fn with_clock<T>(
        &self,
        act: impl FnOnce(&mut LeaseClock, u64) -> T,
    ) -> Result<Option<T>, EtcdError> {
        loop {
            let term = self.replica.term();
            if !self.replica.leads() {
                *self.leading.lock() = None;
                return Ok(None);
            }
            {
                let mut leading = self.leading.lock();
                if let Some(leading) = leading.as_mut().filter(|leading| leading.term == term)
                    && leading.catch_up(runtime::now())
                {
                    return Ok(Some(act(&mut leading.clock, term)));
                }
                *leading = None;
            }
            let Some(started) = self.start(term).await? else {
                return Ok(None);
            };
            // If another task has started a clock first, that clock is kept: it may have renewed a
            // lease already.
            self.leading.lock().get_or_insert(started);
        }
    }

    /// Starts all leases of the state. `None` while there is no state.
    async fn start(&self, term: u64) -> Result<Option<Leading>, EtcdError> {
        let Some(feed) = self.replica.feed() else {
            return Ok(None);
        };
        // The position in the feed is taken before the state is read. A change that the state
        // already has is then applied to the clock once more, which does nothing.
        let next_change = feed.next_lease_change();
        // Earlier leaders may have taken checkpoints back. The state must have applied all of those
        // commands.
        self.confirm().await?;
        self.replica.wait_until_readable().await;
        let readers = self.replica.serving_readers().await;
        let Some(readers) = readers.map_err(|_| EtcdError::Stopped)? else {
            return Ok(None);
        };
        let leases = runtime::blocking(move || readers.with(Reader::leases)).await;
        let leases = leases.map_err(|_| EtcdError::Stopped)?;
        Ok(Some(Leading {
            term,
            clock: LeaseClock::start(leases, runtime::now()),
            feed,
            next_change,
        }))
    }

    /// Renews leases here or at the leader.
    ///
    /// # Errors
    /// When there is no leader with a quorum.
    pub(crate) async fn renew(&self, ids: &[LeaseId]) -> Result<Renewed, EtcdError> {
        let as_usual = async {
            if self.replica.leads() {
                let renewed = self.renew_here(ids).await;
                // A node whose stall has just ended learns only now that another one leads.
                if renewed.is_ok() || self.replica.leads() {
                    return renewed;
                }
            }
            self.relay.renew(self.leader().await?, ids).await
        };
        let renewing = async {
            let leader = tokio::select! {
                biased;
                leader = self.leader.elected_during_stall() => leader,
                renewed = as_usual => return renewed,
            };
            self.relay.renew(leader, ids).await
        };
        let renewed = runtime::timeout(self.replica.timing().request_timeout(), renewing).await;
        renewed.map_err(|_elapsed| EtcdError::Timeout)?
    }

    /// Streams that renew at the same time share the quorum round of the read index.
    async fn renew_here(&self, ids: &[LeaseId]) -> Result<Renewed, EtcdError> {
        let mut ttls = vec![None; ids.len()];
        // The leases without a result, and their places.
        let mut open: Vec<_> = ids.iter().copied().enumerate().collect();
        while !open.is_empty() {
            let mut feed = self.replica.feed().ok_or(EtcdError::Stopped)?;
            self.confirm().await?;
            // Only later changes can end the wait for a revocation.
            let _ = feed.wakeups().borrow_and_update();
            let (mut shortened, mut is_ending) = (Vec::new(), false);
            let term = self.with_clock(|clock, term| {
                let now = runtime::now();
                clock.serve(now);
                open.retain(|&(place, id)| match clock.renew(id, now) {
                    Renewal::Unknown => false,
                    Renewal::Ending => {
                        is_ending = true;
                        true
                    }
                    Renewal::Renewed {
                        has_checkpoint: true,
                        ..
                    } => {
                        shortened.push(LeaseTimeLeft {
                            id: id.0,
                            seconds: 0,
                            granted_at: clock.granted_at(id),
                        });
                        true
                    }
                    Renewal::Renewed { ttl_seconds, .. } => {
                        ttls[place] = Some(ttl_seconds);
                        false
                    }
                });
                term
            });
            let term = term.await?.ok_or(EtcdError::LeaderChanged)?;
            if !shortened.is_empty() {
                // The next round renews these leases again, because the clock may have been started
                // again meanwhile, with the checkpoints.
                self.take_checkpoints_back(shortened, term).await?;
            } else if is_ending {
                // The log decides whether a lease ends. A client that hears that the lease is gone
                // must not see the lease's keys any more.
                let changed = feed.wakeups().changed().await;
                changed.map_err(|_closed| EtcdError::Stopped)?;
            }
        }
        Ok(ttls)
    }

    /// Tells the next leader that leases were renewed after their checkpoints. Until this is
    /// committed, the client must not rely on the renewals.
    async fn take_checkpoints_back(
        &self,
        leases: Vec<LeaseTimeLeft>,
        term: u64,
    ) -> Result<(), EtcdError> {
        let _order = self.checkpoints.read().await;
        self.write_checkpoints(leases.clone(), term).await?;
        let forgotten = self.with_clock(|clock, _| {
            for lease in leases {
                let id = LeaseId(lease.id);
                if clock.granted_at(id) == lease.granted_at {
                    clock.forget_checkpoint(id);
                    // The next checkpoint must not count from before this renewal.
                    clock.renew(id, runtime::now());
                }
            }
        });
        forgotten.await?.ok_or(EtcdError::LeaderChanged)
    }

    async fn write_checkpoints(
        &self,
        leases: Vec<LeaseTimeLeft>,
        counted_in_term: u64,
    ) -> Result<(), EtcdError> {
        let checkpoint = LeaseCheckpoint {
            leases,
            counted_in_term,
        };
        let response = self.replica.command(Body::LeaseCheckpoint(checkpoint));
        match response.await {
            Ok(Response::System(_)) => Ok(()),
            // A renewal may be repeated, so every failure may be called temporary.
            _ => Err(EtcdError::LeaderChanged),
        }
    }

    /// The time that a lease has left; `None` if there is no such lease.
    ///
    /// # Errors
    /// When there is no leader with a quorum.
    pub(crate) async fn time_left(&self, id: LeaseId) -> Result<Option<TimeLeft>, EtcdError> {
        if !self.replica.leads() {
            return self.time_left_at_leader(id).await;
        }
        self.confirm().await?;
        let now = runtime::now();
        let left = self.with_clock(|clock, _| clock.time_left(id, now));
        left.await?.ok_or(EtcdError::LeaderChanged)
    }

    /// The ids of all leases in the order in which they expire, which only the leader knows.
    ///
    /// # Errors
    /// When no leader responds.
    pub(crate) async fn by_expiry(&self) -> Result<Vec<LeaseId>, EtcdError> {
        if let Some(order) = self.with_clock(|clock, _| clock.by_expiry()).await? {
            return Ok(order);
        }
        let leader = LeaseClient::new(self.replica.peers().channel(self.leader().await?));
        let mut leader = leader.max_decoding_message_size(RESPONSE_BYTES);
        let asking = leader.lease_leases(as_root(LeaseLeasesRequest {}));
        let response = runtime::timeout(self.replica.timing().request_timeout(), asking).await;
        let response = response.map_err(|_elapsed| EtcdError::Timeout)?;
        let response = response.map_err(|_status| EtcdError::LeaderChanged)?;
        let leases = response.into_inner().leases.into_iter();
        Ok(leases.map(|lease| LeaseId(lease.id)).collect())
    }

    /// Makes certain that this node still leads, and has applied every lease that was granted.
    async fn confirm(&self) -> Result<(), EtcdError> {
        let read_index = self.replica.read_index().ok_or(EtcdError::Stopped)?;
        read_index
            .pass()
            .await
            .map_err(|_| EtcdError::LeaderChanged)
    }

    async fn leader(&self) -> Result<NodeId, EtcdError> {
        if self.replica.leader().is_none() {
            // This waits for a leader, as every read does.
            self.confirm().await?;
        }
        self.replica.leader().ok_or(EtcdError::NoLeader)
    }

    async fn time_left_at_leader(&self, id: LeaseId) -> Result<Option<TimeLeft>, EtcdError> {
        let mut leader = LeaseClient::new(self.replica.peers().channel(self.leader().await?));
        let request = LeaseTimeToLiveRequest {
            id: id.0,
            keys: false,
        };
        let asking = leader.lease_time_to_live(as_root(request));
        let response = runtime::timeout(self.replica.timing().request_timeout(), asking).await;
        let response = response.map_err(|_elapsed| EtcdError::Timeout)?;
        let response = response
            .map_err(|_status| EtcdError::LeaderChanged)?
            .into_inner();
        Ok((response.ttl >= 0).then_some(TimeLeft {
            granted_seconds: response.granted_ttl,
            seconds: response.ttl,
        }))
    }

    /// Expires and checkpoints the leases for as long as the node runs.
    pub(crate) async fn run(&self) {
        let shortest_backoff = self.replica.timing().floor() * 4;
        let mut backoff = shortest_backoff;
        loop {
            let Some(mut feed) = self.replica.feed() else {
                runtime::sleep(shortest_backoff).await;
                continue;
            };
            // This loop ends with the Raft instance.
            loop {
                let next = self.look().await;
                if next.is_err() {
                    // Changes do not end this backoff, because a command that the state machine
                    // refuses counts as a change too.
                    runtime::sleep(backoff).await;
                    backoff = (backoff * 2).min(LONGEST_BACKOFF);
                } else {
                    backoff = shortest_backoff;
                }
                let due = async {
                    match next {
                        Ok(Some(at)) => runtime::sleep(at - runtime::now()).await,
                        Ok(None) => std::future::pending().await,
                        Err(_) => {}
                    }
                };
                let is_open = tokio::select! {
                    biased;
                    changed = feed.wakeups().changed() => changed.is_ok(),
                    () = due => true,
                };
                if !is_open {
                    break;
                }
            }
        }
    }

    /// Revokes the leases whose time is over, if this node leads. Returns when to look again.
    async fn look(&self) -> Result<Option<Instant>, EtcdError> {
        let timing = self.replica.timing();
        let next = self.with_clock(|clock, _| {
            clock.allow_for((timing.heartbeat() - timing.floor()) * 3);
            clock.next_round()
        });
        let next = next.await?;
        match next.flatten() {
            Some(at) if at <= runtime::now() => {}
            later => return Ok(later),
        }
        // Without a quorum no client is able to renew. The clock gives that time back.
        self.confirm().await?;
        let looked = self.with_clock(|clock, term| {
            let now = runtime::now();
            clock.serve(now);
            let expired = clock.expire(now, REVOKED_TOGETHER);
            let revoke = |id: LeaseId| LeaseRevoke {
                id: id.0,
                expired_in_term: term,
                granted_at: clock.granted_at(id),
            };
            expired.into_iter().map(revoke).collect::<Vec<_>>()
        });
        let Some(expired) = looked.await? else {
            return Ok(None);
        };
        let revoke = |revoke| self.replica.command(Body::LeaseRevoke(revoke));
        let revoked = join_all(expired.into_iter().map(revoke)).await;
        let is_revoked = |response: &_| matches!(response, Ok(Response::LeaseRevoke(_)));
        if !revoked.iter().all(is_revoked) {
            // The caller retries after a backoff.
            return Err(EtcdError::Timeout);
        }
        self.checkpoint().await?;
        // More leases may have expired than one round revokes.
        Ok(Some(runtime::now()))
    }

    /// Writes down how much time leases have left, for the next leader.
    async fn checkpoint(&self) -> Result<(), EtcdError> {
        // A renewal that takes a checkpoint back goes first. The next round tries again.
        let Ok(_order) = self.checkpoints.try_write() else {
            return Ok(());
        };
        let due = self.with_clock(|clock, term| {
            (
                clock.checkpoint(
                    runtime::now(),
                    runtime::limit!("limit/batch.entries", WRITTEN_TOGETHER),
                ),
                term,
            )
        });
        match due.await? {
            Some((leases, term)) if !leases.is_empty() => {
                self.write_checkpoints(leases, term).await
            }
            _ => Ok(()),
        }
    }
}
