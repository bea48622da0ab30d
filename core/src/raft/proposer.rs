//! Writes: from any node into the log, in batches, with an outcome that never lies.
//!
//! Commands wait in one queue, the lane, and leave it in batches, a few batches at a time. They go
//! to openraft when this node leads, and to the leader in one message when it does not. Under load
//! the batches grow, which spreads the cost of a message, a channel and a task.
//!
//! A command is retried only when it *certainly* was not appended: openraft returned
//! `ForwardToLeader`, or the message never left this node. In every other case the outcome is
//! unknown. No node sends the command again, and the client gets "outcome unknown". Two helper
//! functions of openraft would report "try the leader" for an entry that may still commit, so they
//! are not used.

use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use openraft::errors::ClientWriteError;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::Request;

use super::failover;
use super::log::full_disk::FullDisk;
use super::rpc::peers::Peers;
use super::rpc::response_codec::response_in;
use super::types::{NodeRaft, Proposal};
use crate::ids::NodeId;
use crate::metrics::Counter;
use crate::proto::peer::{self, propose_outcome};
use crate::proto::store::command::Body;
use crate::proto::store::{self};
use crate::runtime::{self, Instant, planted};
use crate::state::{Response, check};
use crate::transport::{RESPONSE_BYTES, was_not_sent};

/// The log id of a command that is in no log yet.
const NOWHERE: store::LogId = store::LogId { term: 0, index: 0 };
/// The most commands in flight on a node. Beyond this a write is rejected at once.
const MAX_COMMANDS: usize = 5_000;
/// The most bytes of commands in flight on a node. A command counts as half of this at most.
const MAX_BYTES: usize = 32 << 20;
/// The most lease revocations that are accepted beyond those bounds, whether from this node's
/// clients or from the leader's expiry. Revocations free memory, so they go first under overload,
/// as in etcd.
const MAX_REVOCATIONS: usize = 500;
/// The most bytes in a batch, well below what a peer decodes.
const BATCH_BYTES: usize = 1 << 20;
/// The most commands in a batch.
const BATCH_COMMANDS: usize = 512;
/// The most bytes of responses to a peer's batch, which travel in one message. Further responses
/// are left out, and the peer hears that their outcome is unknown.
const BATCH_RESPONSE_BYTES: usize = 64 << 20;
/// The most batches in flight. With more, each batch would stay small. With fewer, batches would
/// wait for each other's fsyncs.
const BATCHES: usize = 4;
/// How often a slow batch checks whether its leader still leads.
const LEADER_CHECK: Duration = Duration::from_millis(250);

/// Why a command got no response from the state machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Rejected: too many commands or bytes are in flight.
    #[error("too many requests")]
    Overloaded,
    /// Rejected: no leader was found before the deadline.
    #[error("no leader")]
    NoLeader,
    /// Rejected: this node is not the leader. Holds a leader hint.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// Rejected: the disk is nearly full.
    #[error("no space")]
    NoSpace,
    /// Rejected: some member runs a version that would stop at the command.
    #[error("not every member understands this command yet: upgrade all nodes first")]
    NotCapable,
    /// Rejected: this node cannot write at the moment. Holds the reason.
    #[error("{0}")]
    Refused(String),
    /// The command may or may not take effect.
    #[error("the outcome is unknown")]
    Unknown,
}

/// The way into the log.
#[derive(Clone)]
pub struct Proposer {
    shared: Arc<ProposerShared>,
}

struct ProposerShared {
    raft: NodeRaft,
    peers: Arc<Peers>,
    disk: FullDisk,
    pause: Pause,
    bounds: Bounds,
    lane: Mutex<Lane>,
    /// The backoff between two attempts to reach a leader.
    backoff: Duration,
    failed: Counter,
}

#[derive(Default)]
struct Lane {
    waiting: Vec<Waiting>,
    batches: usize,
}

struct Waiting {
    command: Bytes,
    deadline: Instant,
    reply: oneshot::Sender<Result<Response, ProposeError>>,
    /// Held until the command has an outcome, whether or not a client still waits for it.
    _reservation: Reservation,
}

/// While a pause is on, a leader adds no commands to its log. The commands wait as if there were no
/// leader.
#[derive(Clone, Default)]
pub struct Pause(Arc<AtomicUsize>);

/// Keeps a [`Pause`] on until it is dropped. Several of these guards may exist at once.
pub struct Paused(Pause);

impl Pause {
    /// Begins a pause.
    #[must_use]
    pub fn begin(&self) -> Paused {
        self.0.fetch_add(1, Ordering::SeqCst);
        Paused(self.clone())
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The bounds on what is in flight.
struct Bounds {
    commands: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    revocations: Arc<Semaphore>,
    /// Bytes of entries that wait for this node's disk. They count also when their client has given
    /// up.
    unwritten: Arc<AtomicUsize>,
}

/// A share of the bounds. It is given back when dropped.
struct Reservation(#[expect(dead_code, reason = "it is only held")] Vec<OwnedSemaphorePermit>);

fn take_permits(
    semaphore: &Arc<Semaphore>,
    amount: usize,
) -> Result<OwnedSemaphorePermit, ProposeError> {
    let amount = u32::try_from(amount).map_err(|_| ProposeError::Overloaded)?;
    let taken = Arc::clone(semaphore).try_acquire_many_owned(amount);
    taken.map_err(|_| ProposeError::Overloaded)
}

impl Bounds {
    fn new(unwritten: Arc<AtomicUsize>) -> Self {
        Self {
            commands: Arc::new(Semaphore::new(MAX_COMMANDS)),
            bytes: Arc::new(Semaphore::new(MAX_BYTES)),
            revocations: Arc::new(Semaphore::new(MAX_REVOCATIONS)),
            unwritten,
        }
    }

    /// Reserves room for `count` commands with `bytes` together.
    fn reserve(&self, count: usize, bytes: usize) -> Result<Reservation, ProposeError> {
        if self.unwritten.load(Ordering::Relaxed) > MAX_BYTES {
            return Err(ProposeError::Overloaded);
        }
        let command = take_permits(&self.commands, count)?;
        // The largest request has to find room beside the usual ones.
        let bytes = take_permits(&self.bytes, bytes.min(MAX_BYTES / 2))?;
        Ok(Reservation(vec![command, bytes]))
    }

    /// Reserves room for a revocation when the common bounds are exhausted.
    fn reserve_for_revocation(&self) -> Result<Reservation, ProposeError> {
        let permit = take_permits(&self.revocations, 1)?;
        Ok(Reservation(vec![permit]))
    }
}

impl Proposer {
    /// Makes the proposer of a running Raft. After the request timeout the outcome of a command is
    /// unknown. Between two attempts to reach a leader it waits for `backoff`.
    #[must_use]
    pub fn new(
        raft: NodeRaft,
        peers: Arc<Peers>,
        disk: FullDisk,
        unwritten: Arc<AtomicUsize>,
        pause: Pause,
        backoff: Duration,
    ) -> Self {
        Self {
            shared: Arc::new(ProposerShared {
                raft,
                peers,
                disk,
                pause,
                bounds: Bounds::new(unwritten),
                lane: Mutex::default(),
                backoff,
                failed: Counter::default(),
            }),
        }
    }

    /// Commands that wait for their outcome.
    #[must_use]
    pub fn pending(&self) -> usize {
        MAX_COMMANDS - self.shared.bounds.commands.available_permits()
    }

    /// The number of commands from this node's clients that got no response from the state machine.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.shared.failed.get()
    }

    /// Appends a command to the log, through the leader wherever it is, and returns the state
    /// machine's response.
    ///
    /// # Errors
    /// See [`ProposeError`]: only [`ProposeError::Unknown`] leaves open whether it takes effect.
    pub async fn propose(&self, command: &store::Command) -> Result<Response, ProposeError> {
        let outcome = self.carry_out(command).await;
        if outcome.is_err() {
            self.shared.failed.increment();
        }
        outcome
    }

    async fn carry_out(&self, command: &store::Command) -> Result<Response, ProposeError> {
        let is_admitted = self.shared.disk.admits(command).await;
        let is_revocation = matches!(command.body, Some(Body::LeaseRevoke(_)));
        let command = Bytes::from(command.encode_to_vec());
        // A command that the replicas could not decode must never enter the log: it would stop
        // every replica.
        check(NOWHERE, &command).map_err(|error| ProposeError::Refused(error.to_string()))?;
        if !is_admitted {
            return Err(ProposeError::NoSpace);
        }
        let bounds = &self.shared.bounds;
        let (reservation, goes_first) = match bounds.reserve(1, command.len()) {
            Err(ProposeError::Overloaded) if is_revocation => {
                (bounds.reserve_for_revocation()?, true)
            }
            reserved => (reserved?, false),
        };
        let timeout = self.shared.timeout();
        let deadline = runtime::now() + timeout;
        let (reply, replied) = oneshot::channel();
        let command = Waiting {
            command,
            deadline,
            reply,
            _reservation: reservation,
        };
        {
            let waiting = &mut self.shared.lane.lock().waiting;
            let place = if goes_first { 0 } else { waiting.len() };
            waiting.insert(place, command);
        }
        ProposerShared::start_batch(&self.shared);
        // The batch may report only after the deadline that it never sent the command. Waiting a
        // moment longer turns "unknown" into "no leader" in that case.
        let limit = timeout + self.shared.backoff * 2;
        match runtime::timeout(limit, replied).await {
            Ok(Ok(outcome)) => outcome,
            // The lane ended with its node, or the command is still on its way.
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// Proposes commands that a peer sent here, if this node leads. That peer may run a newer
    /// version. If one of its commands is not known here, the whole batch is rejected.
    pub async fn propose_here(&self, commands: Vec<Bytes>) -> Vec<Result<Response, ProposeError>> {
        let refused = self.shared.disk.refused(&commands).await;
        if refused.is_empty() {
            return self.propose_all(commands).await;
        }
        let places = 0..commands.len();
        let admitted = places.clone().zip(commands);
        let admitted = admitted.filter(|(place, _)| !refused.contains(place));
        let admitted = admitted.map(|(_, command)| command).collect();
        let mut outcomes = self.propose_all(admitted).await.into_iter();
        let outcome = |place| {
            if refused.contains(&place) {
                Err(ProposeError::NoSpace)
            } else {
                outcomes.next().unwrap_or(Err(ProposeError::Unknown))
            }
        };
        places.map(outcome).collect()
    }

    async fn propose_all(&self, commands: Vec<Bytes>) -> Vec<Result<Response, ProposeError>> {
        let count = commands.len();
        if let Some(error) = commands
            .iter()
            .find_map(|command| check(NOWHERE, command).err())
        {
            return vec![Err(ProposeError::Refused(error.to_string())); count];
        }
        let bytes = commands.iter().map(Bytes::len).sum();
        let reservation = match self.shared.bounds.reserve(count, bytes) {
            Ok(reservation) => reservation,
            Err(error) => return vec![Err(error); count],
        };
        let deadline = runtime::now() + self.shared.timeout();
        let (mut outcomes, mut bytes) = (Vec::with_capacity(count), 0);
        let respond = |outcome: Result<Response, ProposeError>| {
            let fits = bytes < BATCH_RESPONSE_BYTES;
            bytes += outcome.as_ref().map_or(0, Response::weight);
            outcomes.push(if fits {
                outcome
            } else {
                Err(ProposeError::Unknown)
            });
        };
        self.shared.write_here(commands, deadline, respond).await;
        drop(reservation);
        outcomes
    }
}

impl ProposerShared {
    fn timeout(&self) -> Duration {
        self.peers.pace().timing().request_timeout()
    }

    /// Starts a batch, unless [`BATCHES`] are in flight already.
    fn start_batch(shared: &Arc<Self>) {
        {
            let mut lane = shared.lane.lock();
            if lane.batches >= BATCHES || lane.waiting.is_empty() {
                return;
            }
            lane.batches += 1;
        }
        drop(runtime::spawn(Arc::clone(shared).run_batches()));
    }

    /// Sends batch after batch until no command waits.
    async fn run_batches(self: Arc<Self>) {
        loop {
            let batch = {
                let mut lane = self.lane.lock();
                let batch = cut_batch(&mut lane.waiting);
                if batch.is_empty() {
                    lane.batches -= 1;
                    return;
                }
                batch
            };
            let leader = self.raft.current_leader().await;
            let mut carrying = pin!(self.carry(batch));
            while runtime::timeout(LEADER_CHECK, &mut carrying).await.is_err() {
                // A deposed leader whose disk stalls responds only at the deadline. Until then its
                // batches must not keep later commands from the next leader.
                if self.raft.current_leader().await != leader {
                    self.lane.lock().batches -= 1;
                    Self::start_batch(&self);
                    return carrying.await;
                }
            }
        }
    }

    /// Carries a batch to the leader. Commands that certainly were not appended are retried until
    /// their deadline.
    async fn carry(&self, mut batch: Vec<Waiting>) {
        loop {
            let now = runtime::now();
            batch.retain(|waiting| !waiting.reply.is_closed());
            let (late, live): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .partition(|waiting| waiting.deadline <= now);
            fail_all(late, &ProposeError::NoLeader);
            // The latest deadline counts. A caller with less time stops waiting by itself. The
            // other commands still get their outcomes.
            let Some(deadline) = live.iter().map(|waiting| waiting.deadline).max() else {
                return;
            };
            let commands: Vec<Bytes> = live.iter().map(|waiting| waiting.command.clone()).collect();
            batch = Vec::new();
            let mut live = live.into_iter();
            // Each caller gets its response at once, because the responses of a whole batch may be
            // large.
            let respond = |outcome| {
                let waiting = live.next().expect("no command has two outcomes");
                match outcome {
                    Err(ProposeError::NotLeader(_) | ProposeError::NoLeader) => batch.push(waiting),
                    outcome => drop(waiting.reply.send(outcome)),
                }
            };
            match self.raft.current_leader().await {
                Some(leader) if leader == self.peers.identity().node => {
                    self.write_here(commands, deadline, respond).await;
                }
                Some(leader) => {
                    let outcomes = self.write_there(leader, commands, deadline).await;
                    outcomes.into_iter().for_each(respond);
                }
                None => commands
                    .iter()
                    .map(|_| Err(ProposeError::NoLeader))
                    .for_each(respond),
            }
            if batch.is_empty() {
                return;
            }
            runtime::sleep(self.backoff).await;
        }
    }

    /// Writes as the leader, into this node's own log. Each command has one outcome, in order.
    async fn write_here(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
        mut respond: impl FnMut(Result<Response, ProposeError>),
    ) {
        let mut left = commands.len();
        if self.pause.is_on() {
            (0..left).for_each(|_| respond(Err(ProposeError::NotLeader(None))));
            return;
        }
        let written = runtime::timeout(deadline - runtime::now(), async {
            let proposals = commands.into_iter().map(Proposal);
            let Ok(mut responses) = self.raft.client_write_many(proposals).await else {
                return;
            };
            while left > 0
                && let Some(Ok(written)) = responses.next().await
            {
                left -= 1;
                respond(match written {
                    Ok(written) => match written.response {
                        Response::ResponseTooLarge => Err(ProposeError::Unknown),
                        response => Ok(response),
                    },
                    // Only this variant means "not appended". `LogEntryDiscarded` also names a
                    // leader, but means "perhaps committed".
                    Err(ClientWriteError::ForwardToLeader(forward)) => {
                        Err(ProposeError::NotLeader(forward.leader_id))
                    }
                    Err(_) => Err(ProposeError::Unknown),
                });
            }
        });
        let _ = written.await;
        (0..left).for_each(|_| respond(Err(ProposeError::Unknown)));
    }

    /// Writes through the leader: one message there, one response back.
    async fn write_there(
        &self,
        leader: NodeId,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Response, ProposeError>> {
        let count = commands.len();
        let route = Some(self.peers.identity().route(leader));
        let mut request = Request::new(peer::ProposeRequest { route, commands });
        request.set_timeout(deadline - runtime::now());
        let client = self.peers.client(leader);
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES);
        let response = tokio::select! {
            biased;
            response = client.propose(request) => response,
            () = failover::lost(&self.raft, &self.peers, leader) => {
                return vec![Err(ProposeError::Unknown); count];
            }
        };
        let mut outcomes: Vec<_> = match response {
            Ok(response) => {
                let response = response.into_inner();
                if !planted!("bug/read.misses-own-write") {
                    self.peers.pass_on(response.index);
                }
                response.outcomes.into_iter().map(outcome_in).collect()
            }
            Err(status) if was_not_sent(&status) => vec![Err(ProposeError::NotLeader(None)); count],
            Err(_) => Vec::new(),
        };
        outcomes.resize_with(count, || Err(ProposeError::Unknown));
        outcomes
    }
}

fn fail_all(batch: Vec<Waiting>, error: &ProposeError) {
    for waiting in batch {
        // A caller that has given up does not listen any more.
        let _ = waiting.reply.send(Err(error.clone()));
    }
}

/// Takes commands off the front until a bound is met, and at least one if there is one.
fn cut_batch(waiting: &mut Vec<Waiting>) -> Vec<Waiting> {
    let mut bytes = 0;
    let fits = |waiting: &Waiting| {
        let first = bytes == 0;
        bytes += waiting.command.len().max(1);
        first || bytes <= BATCH_BYTES
    };
    let count = waiting
        .iter()
        .take(runtime::limit!("limit/batch.entries", BATCH_COMMANDS))
        .map(fits)
        .take_while(|fits| *fits)
        .count();
    if count == waiting.len() {
        take(waiting)
    } else {
        waiting.drain(..count).collect()
    }
}

fn outcome_in(outcome: peer::ProposeOutcome) -> Result<Response, ProposeError> {
    match outcome.outcome {
        Some(propose_outcome::Outcome::Applied(response)) => {
            response_in(response).map_err(|_| ProposeError::Unknown)
        }
        Some(propose_outcome::Outcome::NotLeader(node)) => Err(ProposeError::NotLeader(
            Some(NodeId(node)).filter(|node| node.0 != 0),
        )),
        Some(propose_outcome::Outcome::NoSpace(_)) => Err(ProposeError::NoSpace),
        Some(propose_outcome::Outcome::Overloaded(_)) => Err(ProposeError::Overloaded),
        Some(propose_outcome::Outcome::Refused(why)) => Err(ProposeError::Refused(why)),
        Some(propose_outcome::Outcome::Unknown(_)) | None => Err(ProposeError::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(bytes: usize) -> Waiting {
        Waiting {
            command: Bytes::from(vec![0; bytes]),
            deadline: Instant::default(),
            reply: oneshot::channel().0,
            _reservation: Reservation(Vec::new()),
        }
    }

    #[test]
    fn under_overload_only_revocations_are_taken_and_not_all_of_them() {
        let bounds = Bounds::new(Arc::default());
        let full = bounds.reserve(MAX_COMMANDS, 1).unwrap();
        assert!(bounds.reserve(1, 1).is_err());
        let revocations: Vec<_> = (0..=MAX_REVOCATIONS)
            .map(|_| bounds.reserve_for_revocation())
            .collect();
        let taken = revocations.iter().filter(|taken| taken.is_ok()).count();
        assert_eq!(taken, MAX_REVOCATIONS);
        drop(full);
        assert!(bounds.reserve(1, 1).is_ok());
    }

    fn cut(sizes: &[usize]) -> Vec<usize> {
        let mut lane: Vec<_> = sizes.iter().map(|bytes| waiting(*bytes)).collect();
        let mut batches = Vec::new();
        while !lane.is_empty() {
            batches.push(cut_batch(&mut lane).len());
        }
        batches
    }

    #[test]
    fn batches_are_bounded_and_never_empty() {
        assert_eq!(cut(&[10; 3]), [3]);
        assert_eq!(
            cut(&[BATCH_BYTES * 2, 1, 1]),
            [1, 2],
            "a large command travels alone"
        );
        assert_eq!(cut(&[BATCH_BYTES / 2; 5]), [2, 2, 1]);
        assert_eq!(cut(&[1; BATCH_COMMANDS + 1]), [BATCH_COMMANDS, 1]);
    }
}
