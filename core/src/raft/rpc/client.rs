//! The sending half of Raft's messages: openraft's network.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend};
use tonic::{Request, Status};

use super::append_stream::AppendStream;
use super::commit_notices::with_notices_held;
use super::peers::{Client, Peers};
use crate::ids::NodeId;
use crate::metrics::Histogram;
use crate::proto::peer::{self, append_response, snapshot_request};
use crate::proto::store;
use crate::raft::apply::snapshot::{Content, Outgoing};
use crate::raft::convert;
use crate::raft::log::Log;
use crate::raft::log::segments::PeerPosition;
use crate::raft::timing::config::LONGEST_ROUND_TRIP;
use crate::raft::timing::pace::micros;
use crate::raft::types::{Entry, Snapshot, Types, Vote, term_of};
use crate::runtime::{self, Elapsed};
use crate::runtime::{fails, fault_point, planted};
use crate::state::Applied;
use crate::transport::Windows;

/// Makes a sender for each target.
pub struct Network {
    /// The other nodes.
    pub peers: Arc<Peers>,
    /// Remembers what the peers acknowledged.
    pub log: Log,
    /// How long a commit notice waits for entries.
    pub notice_hold: Duration,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Sender;

    async fn new_client(&mut self, target: NodeId, _node: &EmptyNode) -> Sender {
        let (peers, log) = (Arc::clone(&self.peers), self.log.clone());
        Sender {
            target,
            client: peers.client(target),
            round_trips: peers.round_trips_to(target),
            peers,
            log,
            notice_hold: self.notice_hold,
            watched: Arc::default(),
            stream: None,
        }
    }
}

/// Sends to one target.
pub struct Sender {
    target: NodeId,
    client: Client,
    round_trips: Arc<Histogram>,
    peers: Arc<Peers>,
    log: Log,
    notice_hold: Duration,
    /// Whether the target had watchers when it last responded.
    watched: Arc<AtomicBool>,
    /// The open stream. None while an append is in flight, or after one got no response.
    stream: Option<AppendStream>,
}

/// The responses to a stream of appends, in their order.
type Responses<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

fn request<M>(message: M, timeout: Duration) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

/// How many round trips an append takes at least, because flow control admits one window in each.
/// With the timeout of a single one, a large entry would never reach a distant follower.
fn round_trips_for(entries: &[Entry]) -> u32 {
    let bytes: usize = entries.iter().map(|entry| entry.payload.weight()).sum();
    u32::try_from(bytes).unwrap_or(u32::MAX) / Windows::PEER.stream + 1
}

/// The deadline of a snapshot. A transfer that makes no progress is given up long before.
const LONGEST_SNAPSHOT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns when `taken` has not grown for `limit`, or for a little longer.
async fn stalls(taken: &AtomicU64, limit: Duration) {
    let mut before = taken.load(Ordering::Relaxed);
    loop {
        runtime::sleep(limit).await;
        let now = taken.load(Ordering::Relaxed);
        if now == before {
            return;
        }
        before = now;
    }
}

/// The error for openraft. openraft backs off from a target that is unreachable, and retries at
/// once after other failures.
fn failed(status: &Status) -> RPCError<Types> {
    match status.code() {
        tonic::Code::DeadlineExceeded
        | tonic::Code::Unavailable
        | tonic::Code::AlreadyExists
        | tonic::Code::FailedPrecondition => RPCError::Unreachable(Unreachable::new(status)),
        _ => RPCError::Network(NetworkError::new(status)),
    }
}

fn malformed(what: &str) -> RPCError<Types> {
    let error = io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    RPCError::Unreachable(Unreachable::new(&error))
}

impl Sender {
    /// The timeout of a call that takes so many round trips. openraft would give an append only one
    /// heartbeat, and a slower follower would be sent the same entries again and again.
    fn timeout(&self, round_trips: u32) -> Duration {
        let each = self.peers.pace().timing_to(self.target).election().0;
        if round_trips > 1 && planted!("bug/append.timeout-ignores-size") {
            return each;
        }
        (each * round_trips).max(LONGEST_ROUND_TRIP)
    }

    fn append_message(&self, append: &AppendEntriesRequest<Types>) -> peer::AppendRequest {
        let committed = append.leader_commit.map_or(0, |id| id.index);
        let missed = self
            .peers
            .pace()
            .quorum_missed(append.vote.leader_id.term, committed);
        let position = self.log.peer_position(self.target);
        let position = position.filter(|position| position.term == append.vote.leader_id.term);
        let digest = self.peers.comparison().request(append.vote.leader_id.term);
        peer::AppendRequest {
            route: Some(self.peers.route(self.target)),
            digest,
            vote: Some(convert::vote_out(&append.vote)),
            previous: append.prev_log_id.as_ref().map(convert::log_id_out),
            entries: append.entries.iter().map(convert::entry_out).collect(),
            committed: append.leader_commit.as_ref().map(convert::log_id_out),
            acknowledged: position.map(convert::last_of),
            durable: self.log.durable().as_ref().map(convert::log_id_out),
            heartbeat_micros: self.peers.pace().micros_for(self.target),
            quorum_missed_micros: micros(missed),
        }
    }

    /// Sends an append on the open stream, or on a new one. The old stream may have ended since it
    /// was last used. Then the append is sent again, which does no harm if it arrives twice.
    async fn ask(
        &mut self,
        append: &AppendEntriesRequest<Types>,
    ) -> Result<peer::AppendResponse, Status> {
        let asked = match self.stream.take() {
            Some(stream) => stream.ask(self.append_message(append)).await.ok(),
            None => None,
        };
        let (response, stream) = match asked {
            Some(responded) => responded,
            None => {
                let message = self.append_message(append);
                AppendStream::open(&mut self.client, message).await?
            }
        };
        self.stream = Some(stream);
        self.watched.store(response.watched, Ordering::Relaxed);
        Ok(response)
    }

    fn vote_message(&self, request: &VoteRequest<Types>) -> peer::VoteRequest {
        peer::VoteRequest {
            route: Some(self.peers.route(self.target)),
            vote: Some(convert::vote_out(&request.vote)),
            last: request.last_log_id.as_ref().map(convert::log_id_out),
            leadership_transfer: request.leadership_transfer,
        }
    }

    /// The vote that a response names.
    fn vote_of_peer(&self, vote: Option<&store::Vote>) -> Result<Vote, RPCError<Types>> {
        let (own, me) = (self.log.vote(), self.peers.identity().node);
        let vote = convert::vote_in_response(vote, own.as_ref(), me);
        vote.map_err(|error| malformed(&error.to_string()))
    }

    fn vote_response(
        &self,
        response: &peer::VoteResponse,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last = convert::numbered(response.last.as_ref());
        Ok(VoteResponse {
            vote: self.vote_of_peer(response.vote.as_ref())?,
            vote_granted: response.granted,
            last_log_id: last.map_err(|error| malformed(&error.to_string()))?,
        })
    }

    fn snapshot_head(&self, vote: &Vote, applied: &Applied) -> peer::SnapshotHead {
        let (membership_id, membership) = applied.membership.clone().unzip();
        peer::SnapshotHead {
            route: Some(self.peers.route(self.target)),
            vote: Some(convert::vote_out(vote)),
            last: applied.log_id,
            membership_id,
            membership,
        }
    }
}

/// Sends the head, then the chunks as they are read, and counts in `taken` the parts that the
/// transport has taken. A read error ends the stream early. The receiver finds no end mark then,
/// and discards what it has.
fn snapshot_parts(
    head: peer::SnapshotHead,
    outgoing: Outgoing,
    taken: Arc<AtomicU64>,
) -> impl Stream<Item = peer::SnapshotRequest> + Send + 'static {
    let part = |part| peer::SnapshotRequest { part: Some(part) };
    let head = part(snapshot_request::Part::Head(head));
    futures_util::stream::unfold((Some(head), Some(outgoing)), move |(head, outgoing)| {
        taken.fetch_add(1, Ordering::Relaxed);
        async move {
            if let Some(head) = head {
                return Some((head, (None, outgoing)));
            }
            match outgoing?.next_message().await {
                Ok(Some((chunk, rest))) => Some((
                    part(snapshot_request::Part::Chunk(chunk)),
                    (None, Some(rest)),
                )),
                Ok(None) => None,
                Err(error) => {
                    tracing::warn!(%error, "a snapshot could not be read to its end");
                    None
                }
            }
        }
    })
}

impl RaftNetworkV2<Types> for Sender {
    type SnapshotData = Content;

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Responses<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let appends = with_notices_held(appends, self.notice_hold, Arc::clone(&self.watched));
        stream_append_sequential(self, appends, option)
    }

    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let term = append.vote.leader_id.term;
        let sent_entries = !append.entries.is_empty();
        if !sent_entries && self.peers.pace().is_paused_in(term) {
            return Err(failed(&Status::unavailable("heartbeats are paused")));
        }
        let last = append
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(append.prev_log_id);
        let limit = self.timeout(round_trips_for(&append.entries));
        let call = self.peers.call(self.target);
        let began = runtime::now();
        let response = match runtime::timeout(limit, self.ask(&append)).await {
            Ok(response) => response,
            Err(Elapsed) => Err(Status::deadline_exceeded("no response in time")),
        };
        call.end(&response);
        let response = response.map_err(|status| failed(&status))?;
        if let Some(report) = response.digest {
            self.peers
                .comparison()
                .note(term, self.target, report, runtime::now());
        }
        // The time of entries depends on their size.
        if !sent_entries {
            self.round_trips.observe(runtime::now() - began);
            let (held, sync) = (response.held_micros, response.sync_micros);
            self.peers.pace().note(self.target, began, held, sync);
        }
        if fails!("buggify/append.response-lost") {
            return Err(failed(&Status::unavailable("the response was lost")));
        }
        // A peer responds only when everything that it accepted before is on its disk. So an append
        // without entries also acknowledges the previous entry, whose own response may have been
        // lost.
        let acknowledged = |last: Option<crate::raft::types::LogId>| {
            if let Some(last) = last {
                let last = (term_of(&last), last.index);
                self.log.remember(self.target, PeerPosition { term, last });
            }
        };
        match response.outcome {
            Some(append_response::Outcome::Success(_)) => {
                acknowledged(last);
                Ok(AppendEntriesResponse::Success)
            }
            Some(append_response::Outcome::Partial(partial)) => {
                let upto = convert::numbered(partial.last.as_ref())
                    .ok()
                    .filter(|upto| *upto <= last)
                    .ok_or_else(|| malformed("more is acknowledged than was sent"))?;
                acknowledged(upto);
                Ok(AppendEntriesResponse::PartialSuccess(upto))
            }
            Some(append_response::Outcome::Conflict(_)) => Ok(AppendEntriesResponse::Conflict),
            Some(append_response::Outcome::HigherVote(vote)) => Ok(
                AppendEntriesResponse::HigherVote(self.vote_of_peer(Some(&vote))?),
            ),
            None => Err(malformed("a response to an append without an outcome")),
        }
    }

    async fn vote(
        &mut self,
        vote: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = request(self.vote_message(&vote), self.timeout(1));
        let call = self.peers.call(self.target);
        let response = self.client.vote(request).await;
        call.end(&response);
        let response = response.map_err(|status| failed(&status))?;
        let response = self.vote_response(response.get_ref())?;
        if response.vote_granted {
            // The vote is on the peer's disk. The log that it names need not be.
            let term = response.vote.leader_id.term;
            self.log
                .remember(self.target, PeerPosition { term, last: (0, 0) });
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        vote: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = request(self.vote_message(&vote), self.timeout(1));
        let call = self.peers.call(self.target);
        let response = self.client.pre_vote(request).await;
        call.end(&response);
        let response = response.map_err(|status| failed(&status))?;
        self.vote_response(response.get_ref())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let holds = snapshot.meta.last_log_id;
        let outgoing = Outgoing::open(snapshot.snapshot).await;
        let outgoing =
            outgoing.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))?;
        if fails!("buggify/snapshot.not-sent") {
            let lost = io::Error::other("the snapshot was lost");
            return Err(StreamingError::Unreachable(Unreachable::new(&lost)));
        }
        fault_point!("buggify/snapshot.opened");
        let taken = Arc::new(AtomicU64::new(0));
        let head = self.snapshot_head(&vote, outgoing.applied());
        let parts = snapshot_parts(head, outgoing, Arc::clone(&taken));
        let sent = self
            .client
            .install_snapshot(request(parts, LONGEST_SNAPSHOT));
        let response = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            response = sent => response.map_err(|status| StreamingError::Unreachable(Unreachable::new(&status)))?,
            () = stalls(&taken, option.hard_ttl()) => {
                let stalled = io::Error::new(io::ErrorKind::TimedOut, "the snapshot stalls");
                return Err(StreamingError::Unreachable(Unreachable::new(&stalled)));
            }
        };
        let (own, me) = (self.log.vote(), self.peers.identity().node);
        let responded = response.get_ref().vote.as_ref();
        let responded = convert::vote_in_response(responded, own.as_ref(), me);
        let responded =
            responded.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))?;
        // Unless the target responded with a higher vote, it has the snapshot on its disk, and this
        // leader relies on that from now on.
        if let Some(last) = holds.filter(|_| responded == vote) {
            let last = (term_of(&last), last.index);
            let term = vote.leader_id.term;
            self.log.remember(self.target, PeerPosition { term, last });
        }
        Ok(SnapshotResponse::new(responded))
    }

    async fn transfer_leader(
        &mut self,
        transfer: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        // The voters have to wait for the heir's election, which takes the time of its link.
        let heartbeat_micros = self.peers.pace().micros_for(*transfer.to_node_id());
        self.peers.pace().follow(heartbeat_micros);
        let message = peer::TransferRequest {
            heartbeat_micros,
            route: Some(self.peers.route(self.target)),
            from_leader: Some(convert::vote_out(transfer.from_leader())),
            to: transfer.to_node_id().0,
            last: transfer.last_log_id().map(convert::log_id_out),
        };
        let request = request(message, self.timeout(1));
        let response = self.client.transfer_leader(request).await;
        let response = response.map_err(|status| failed(&status))?.into_inner();
        if response.accepted {
            return Ok(Ok(()));
        }
        let actual = response
            .vote
            .as_ref()
            .map_or(*transfer.from_leader(), convert::vote_in);
        Ok(Err(TransferLeaderError::VoteChanged {
            expected: *transfer.from_leader(),
            actual,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshot_that_makes_progress_is_not_given_up() {
        let (taken, limit) = (AtomicU64::new(0), Duration::from_secs(600));
        let still = stalls(&taken, limit);
        let goes_on = async {
            for _ in 0..100 {
                runtime::sleep(limit / 2).await;
                taken.fetch_add(1, Ordering::Relaxed);
            }
        };
        tokio::select! {
            biased;
            () = still => panic!("it made progress all the time"),
            () = goes_on => {}
        }
        let waited = runtime::timeout(limit * 3, stalls(&taken, limit));
        assert!(waited.await.is_ok(), "nothing is taken any more");
    }
}
