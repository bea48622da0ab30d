//! Linearizable reads: the index up to which this node must have applied before it responds.
//!
//! The leader confirms with a quorum that it still leads, and names its commit index. This is
//! ReadIndex, from section 6.4 of Ongaro's thesis. A read on any node asks for that index and waits
//! until its own state has it. Leader leases are not used: in this openraft a restarted follower
//! forgets the lease it gave, and the clock of a suspended machine stalls.
//!
//! Confirming costs a round of messages, so reads share it. Reads that arrive while a round is in
//! flight wait for the *next* round, which begins after their arrival, and share its index.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::Request;

use super::failover;
use super::rpc::peers::Peers;
use super::types::{LogId, NodeRaft, term_of};
use crate::ids::NodeId;
use crate::proto::peer::{self, read_index_response};
use crate::runtime::{self, planted, watch};
use crate::runtime::{fails, fault_point};

/// Why there is no read index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is no leader at the moment.
    #[error("no leader")]
    NoLeader,
    /// This node is not the leader. Holds a leader hint.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// The leader could not reach a quorum.
    #[error("no quorum")]
    NoQuorum,
    /// The index is known, but the state did not reach it in time.
    #[error("applying took too long")]
    Late,
}

/// Gets read indexes, one round of messages for many reads.
#[derive(Clone)]
pub struct ReadIndex {
    shared: Arc<ReadIndexShared>,
}

struct ReadIndexShared {
    raft: NodeRaft,
    peers: Arc<Peers>,
    applied: watch::Receiver<u64>,
    /// The backoff between two attempts while there is no leader.
    pause: Duration,
    rounds: Mutex<Rounds>,
}

type Reader = oneshot::Sender<Result<u64, ReadError>>;

/// The readers that wait for the next round, and whether a round is in flight.
#[derive(Default)]
struct Rounds {
    waiting: Vec<Reader>,
    running: bool,
}

impl ReadIndex {
    /// Serves a running Raft. `applied` is the index up to which this node's state is applied.
    #[must_use]
    pub fn new(
        raft: NodeRaft,
        peers: Arc<Peers>,
        applied: watch::Receiver<u64>,
        pause: Duration,
    ) -> Self {
        Self {
            shared: Arc::new(ReadIndexShared {
                raft,
                peers,
                applied,
                pause,
                rounds: Mutex::default(),
            }),
        }
    }

    /// Returns when this node's state holds everything that was acknowledged before the call.
    ///
    /// # Errors
    /// When no leader with a quorum was found in time, or applying took too long.
    pub async fn pass(&self) -> Result<(), ReadError> {
        let deadline = runtime::now() + self.shared.timeout();
        let index = self.index(deadline - runtime::now()).await?;
        if *self.shared.applied.borrow() >= index || planted!("bug/read.does-not-wait-for-apply") {
            return Ok(());
        }
        let mut applied = self.shared.applied.clone();
        let reached = runtime::timeout(
            deadline - runtime::now(),
            applied.wait_for(|applied| *applied >= index),
        )
        .await;
        match reached {
            Ok(Ok(())) => Ok(()),
            Ok(Err(watch::Closed)) | Err(_) => Err(ReadError::Late),
        }
    }

    async fn index(&self, limit: Duration) -> Result<u64, ReadError> {
        let (reader, response) = oneshot::channel();
        let start = {
            let mut rounds = self.shared.rounds.lock();
            rounds.waiting.push(reader);
            !std::mem::replace(&mut rounds.running, true)
        };
        if start {
            drop(runtime::spawn(Arc::clone(&self.shared).run_rounds()));
        }
        match runtime::timeout(limit, response).await {
            Ok(Ok(index)) => index,
            // The task that ran the rounds ended with its node.
            Ok(Err(_)) | Err(_) => Err(ReadError::NoLeader),
        }
    }

    /// Gets the index from this node as the leader, and asks no other node.
    pub async fn index_here(&self) -> Result<u64, ReadError> {
        self.shared.index_here().await
    }
}

impl ReadIndexShared {
    /// How long a read may wait in all.
    fn timeout(&self) -> Duration {
        self.peers.pace().timing().request_timeout()
    }

    /// Runs round after round until no read waits.
    async fn run_rounds(self: Arc<Self>) {
        loop {
            let readers = {
                let mut rounds = self.rounds.lock();
                if rounds.waiting.is_empty() {
                    rounds.running = false;
                    return;
                }
                take(&mut rounds.waiting)
            };
            let response = self.find_index(&readers).await;
            for reader in readers {
                // A reader that has given up does not listen any more.
                let _ = reader.send(response.clone());
            }
        }
    }

    /// Asks the leader until there is a response, the time is over, or no read waits any more.
    async fn find_index(&self, readers: &[Reader]) -> Result<u64, ReadError> {
        let deadline = runtime::now() + self.timeout();
        loop {
            let response = match self.raft.current_leader().await {
                Some(leader) if leader == self.peers.identity().node => self.index_here().await,
                Some(leader) => tokio::select! {
                    biased;
                    response = self.index_from(leader) => response,
                    () = failover::replaced(&self.raft, &self.peers, leader) => continue,
                },
                None => Err(ReadError::NoLeader),
            };
            let over = runtime::now() + self.pause >= deadline
                || readers.iter().all(oneshot::Sender::is_closed);
            match response {
                Ok(index) => return Ok(index),
                Err(error) if over => return Err(error),
                Err(_) => runtime::sleep(self.pause).await,
            }
        }
    }

    async fn index_here(&self) -> Result<u64, ReadError> {
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        fault_point!("buggify/read.index-named");
        if fails!("buggify/read.unsure") {
            return Err(ReadError::NoQuorum);
        }
        match linearizer {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ReadError::NotLeader(forward.leader_id))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadError::NoQuorum)
            }
            Err(RaftError::Fatal(_)) => Err(ReadError::NoLeader),
        }
    }

    async fn index_from(&self, leader: NodeId) -> Result<u64, ReadError> {
        let vote = self.raft.metrics().borrow().vote;
        let route = Some(self.peers.identity().route(leader));
        let mut request = Request::new(peer::ReadIndexRequest { route });
        // The timeout is short: a leader that is cut off must not use up the reader's whole time.
        // The call takes one round trip, and the leader's confirmation up to two more.
        let heartbeat = self.peers.pace().timing_to(leader).heartbeat();
        request.set_timeout(Duration::from_millis(500) + heartbeat * 4);
        let response = self
            .peers
            .client(leader)
            .read_index(request)
            .await
            .map_err(|_| ReadError::NoLeader)?;
        match response.into_inner().outcome {
            Some(read_index_response::Outcome::Index(index)) => {
                // A read index names an entry of the leader's own term. A node that has applied an
                // older entry there has diverged, and the next append will stop it.
                let applied = self.raft.metrics().borrow().last_applied;
                let is_older = |id: LogId| id.index >= index && term_of(&id) < vote.leader_id.term;
                match applied.is_some_and(is_older) {
                    true => Err(ReadError::NoLeader),
                    false => Ok(index),
                }
            }
            Some(read_index_response::Outcome::NotLeader(node)) => Err(ReadError::NotLeader(
                Some(NodeId(node)).filter(|node| node.0 != 0),
            )),
            Some(read_index_response::Outcome::NoQuorum(_)) | None => Err(ReadError::NoQuorum),
        }
    }
}
