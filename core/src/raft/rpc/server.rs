//! The receiving half of the messages between members.
//!
//! A message is refused unless it is addressed to this node, this cluster and this epoch. While
//! Raft is not running (at start, or after an IO error) only `report` responds.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::try_unfold;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tonic::Status;

use super::message_checks::{append_in, check_led, named_ids, vote_in};
use super::response_codec::response_out;
use crate::event::Event;
use crate::ids::NodeId;
use crate::proto::peer::{
    self, append_response, propose_outcome, read_index_response, snapshot_request,
};
use crate::raft::apply::batch::check_known;
use crate::raft::convert;
use crate::raft::log::segments::PeerPosition;
use crate::raft::proposer::{ProposeError, Proposer};
use crate::raft::read_index::{ReadError, ReadIndex};
use crate::raft::replica::Replica;
use crate::raft::rollback::incarnations::Check;
use crate::raft::stores::StartError;
use crate::raft::timing::pace::micros;
use crate::raft::types::{LogId, NodeRaft, Snapshot, SnapshotMeta, Types, Vote};
use crate::runtime;
use crate::tls::handshake::Peer;
use crate::transport::Messages;
use crate::transport::grpc::{Call, Reply, Served, Service, unknown_method};

/// The most commands in a forwarded batch, so that a peer cannot make this node hold more.
const MAX_COMMANDS: usize = 4096;

/// Makes this node's response to `report`. The node knows more of itself than its replica does.
pub type MakeReport =
    Arc<dyn Fn() -> BoxFuture<'static, io::Result<peer::ReportResponse>> + Send + Sync>;

/// The service, over a replica that may not run at the moment.
#[derive(Clone)]
pub struct PeerService {
    make_report: MakeReport,
    replica: Arc<Replica>,
}

impl PeerService {
    /// Serves `replica`, and responds to `report` with what `make_report` returns.
    #[must_use]
    pub fn new(replica: Arc<Replica>, make_report: MakeReport) -> Self {
        Self {
            make_report,
            replica,
        }
    }

    async fn append_one(
        &self,
        sender: NodeId,
        message: peer::AppendRequest,
    ) -> Result<peer::AppendResponse, Status> {
        let leader = self.check(sender, message.route.as_ref())?;
        let (durable, heartbeat) = (message.durable, message.heartbeat_micros);
        let missed = Duration::from_micros(message.quorum_missed_micros);
        let arrived = runtime::now();
        let own = self.replica.vote();
        let mut append = append_in(leader, &message, own.as_ref()).map_err(malformed)?;
        let term = append.vote.leader_id.term;
        self.check_leader(leader, term, message.route).await?;
        let (previous, acknowledged) = (message.previous, message.acknowledged);
        let raft = self.checked_raft()?;
        self.check_agrees(&append.vote, named_ids(&message))?;
        let digest = message
            .digest
            .filter(|_| own <= Some(append.vote))
            .zip(self.replica.own_digest());
        if let Some((request, own_digest)) = &digest {
            own_digest.follow(term, request);
        }
        drop(message);
        let unknown = append
            .entries
            .iter()
            .find_map(|entry| check_known(entry).err());
        if unknown.is_some() {
            // openraft judges the vote first. Only the current leader may stop this node with an
            // unknown command; a deposed leader may not.
            append.entries.clear();
            append.leader_commit = None;
        }
        let response = raft.append_entries(append).await.map_err(stopped)?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.replica.peers().hear_leader(leader, heartbeat, missed);
        }
        if let (AppendEntriesResponse::Success, Some(error)) = (&response, unknown) {
            let refused = Status::failed_precondition(error.to_string());
            self.replica.problem().note_fatal(error.into());
            return Err(refused);
        }
        if let (AppendEntriesResponse::Conflict, Some(missing), Some(acknowledged)) =
            (&response, previous, acknowledged)
        {
            let last = (acknowledged.term, acknowledged.index);
            self.check_kept(
                leader,
                (missing.term, missing.index),
                PeerPosition { term, last },
            )?;
        }
        // The leader counts its own disk towards the quorum, but sends no acknowledgement for it.
        // So each follower remembers the last log id that the leader reports as durable, for the
        // leader's rollback check.
        if let (AppendEntriesResponse::Success, Some(last)) = (&response, durable) {
            let last = (last.term, last.index);
            let position = PeerPosition { term, last };
            self.replica.rollback_check().remember(leader, position);
        }
        let digest = digest.filter(|_| !matches!(response, AppendEntriesResponse::HigherVote(_)));
        let outcome = match response {
            AppendEntriesResponse::Success => append_response::Outcome::Success(peer::Nothing {}),
            AppendEntriesResponse::PartialSuccess(last) => {
                append_response::Outcome::Partial(peer::PartialSuccess {
                    last: last.as_ref().map(convert::log_id_out),
                })
            }
            AppendEntriesResponse::Conflict => append_response::Outcome::Conflict(peer::Nothing {}),
            AppendEntriesResponse::HigherVote(vote) => {
                append_response::Outcome::HigherVote(convert::vote_out(&vote))
            }
        };
        Ok(peer::AppendResponse {
            outcome: Some(outcome),
            digest: digest.and_then(|(request, own_digest)| {
                own_digest.respond(term, &request, self.replica.copy_mark.is_set())
            }),
            watched: self.replica.is_watched(),
            held_micros: micros(runtime::now() - arrived),
            sync_micros: micros(self.replica.usual_sync()),
        })
    }

    /// Checks the ids that a leader has named against this node's log. A divergence ends its part
    /// in Raft.
    fn check_agrees(&self, vote: &Vote, named: impl Iterator<Item = LogId>) -> Result<(), Status> {
        let own = self.replica.own_log();
        let Some(divergence) = own.and_then(|own| own.divergence(vote, named)) else {
            return Ok(());
        };
        let leader = self.replica.peers().name(vote.leader_id.voted_for);
        let error = StartError::Diverged { leader, divergence };
        let refusal = Status::failed_precondition(error.to_string());
        self.replica.problem().note_fatal(error);
        Err(refusal)
    }

    /// Checks that a `missing` entry is none that this node has acknowledged. A machine that
    /// resumes from an image of its memory has forgotten entries, and has run no rollback check.
    fn check_kept(
        &self,
        leader: NodeId,
        missing: (u64, u64),
        remembered: PeerPosition,
    ) -> Result<(), Status> {
        let fence = self
            .replica
            .rollback_check()
            .fence()
            .ok_or_else(not_running)?;
        if !fence.has_forgotten(missing, remembered.last) {
            return Ok(());
        }
        let peer = self.replica.peers().name(leader);
        self.replica
            .problem()
            .note_fatal(StartError::Forgotten { peer, remembered });
        Err(not_running())
    }

    /// Checks the incarnation of the leader of `term`. A quorum has admitted the winner of a new
    /// term, so this node does too. Otherwise two copies of one member could lead for ever.
    async fn check_leader(
        &self,
        leader: NodeId,
        term: u64,
        route: Option<peer::Route>,
    ) -> Result<(), Status> {
        let (peers, caller) = (self.replica.peers(), route.unwrap_or_default().incarnation);
        if self
            .replica
            .vote()
            .is_none_or(|own| (own.leader_id.term, own.committed) < (term, true))
        {
            peers.incarnations().admit(leader, caller);
        }
        peers
            .check_incarnation(leader, caller, Check::IfChanged)
            .await
    }

    fn proposer(&self) -> Result<Proposer, Status> {
        self.replica.proposer().ok_or_else(not_running)
    }

    fn index_of_reads(&self) -> Result<ReadIndex, Status> {
        self.replica.read_index().ok_or_else(not_running)
    }

    /// Returns the sender and the message of a call, after checking that the route names the true
    /// sender and this node.
    fn accept<M: Routed>(&self, sender: NodeId, message: M) -> Result<(NodeId, M), Status> {
        let from = self.check(sender, message.route())?;
        Ok((from, message))
    }

    /// Raft, and the vote that a candidate asks it for.
    async fn ballot(
        &self,
        sender: NodeId,
        request: peer::VoteRequest,
    ) -> Result<(NodeRaft, VoteRequest<Types>), Status> {
        let (candidate, message) = self.accept(sender, request)?;
        let caller = message.route.unwrap_or_default().incarnation;
        self.replica
            .peers()
            .check_incarnation(candidate, caller, Check::IfChanged)
            .await?;
        let own = self.replica.vote();
        let vote = vote_in(candidate, &message, own.as_ref()).map_err(malformed)?;
        let raft = self.checked_raft()?;
        let last = vote.last_log_id.as_ref();
        if !self.replica.rollback_check().allows_candidate(last) {
            return Err(Status::unavailable(
                "another voter has a longer log, and this node may have forgotten its end",
            ));
        }
        Ok((raft, vote))
    }

    /// Checks the route of a message that arrived on a connection of `sender`. A peer may speak
    /// only for the node that its certificate names.
    fn check(&self, sender: NodeId, route: Option<&peer::Route>) -> Result<NodeId, Status> {
        let here = self.replica.peers().identity();
        let from = here.check(route).map_err(Status::failed_precondition)?;
        if from == sender {
            Ok(from)
        } else {
            Err(Status::permission_denied(format!(
                "node {sender} speaks for node {from}"
            )))
        }
    }

    /// Raft, once the rollback check has passed.
    ///
    /// Until then this node accepts nothing from a leader either: it may have forgotten a later
    /// term.
    fn checked_raft(&self) -> Result<NodeRaft, Status> {
        if self.replica.problem().is_fatal() {
            return Err(not_running());
        }
        if let Some(raft) = self.replica.checked_raft() {
            return Ok(raft);
        }
        if self.replica.raft().is_none() {
            return Err(not_running());
        }
        Err(Status::unavailable(
            "this node has yet to learn whether its log is what its peers remember",
        ))
    }
}

/// A message that says from which node to which it goes.
trait Routed {
    fn route(&self) -> Option<&peer::Route>;
}

/// Implements [`Routed`] for messages with a field `route`.
macro_rules! routed {
    ($($message:ident),*) => {$(
        impl Routed for peer::$message {
            fn route(&self) -> Option<&peer::Route> {
                self.route.as_ref()
            }
        }
    )*};
}

routed!(
    VoteRequest,
    TransferRequest,
    RecallRequest,
    IdentifyRequest,
    ProposeRequest,
    ReadIndexRequest,
    ReportRequest
);

/// The node whose certificate the connection of a request showed.
///
/// # Errors
/// When the connection showed no node's certificate. Access control rejects such requests before
/// this service.
pub fn sender(peer: &Peer) -> Result<NodeId, Status> {
    peer.member()
        .ok_or_else(|| Status::unauthenticated("only members may call this"))
}

fn vote_out(response: &VoteResponse<Types>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(convert::vote_out(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(convert::log_id_out),
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that map_err wants"
)]
fn malformed(error: io::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn not_running() -> Status {
    Status::unavailable("this node does not take part in Raft at the moment")
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft: {error}"))
}

impl Service for PeerService {
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a> {
        Box::pin(async move {
            let sender = sender(peer)?;
            match path {
                "/quorate.peer.v1.Peer/Append" => {
                    call.streaming(|it| self.append(sender, it)).await
                }
                "/quorate.peer.v1.Peer/Vote" => call.unary(|it| self.vote(sender, it)).await,
                "/quorate.peer.v1.Peer/PreVote" => call.unary(|it| self.pre_vote(sender, it)).await,
                "/quorate.peer.v1.Peer/InstallSnapshot" => {
                    call.streaming(|it| self.install_snapshot(sender, it)).await
                }
                "/quorate.peer.v1.Peer/TransferLeader" => {
                    call.unary(|it| self.transfer_leader(sender, it)).await
                }
                "/quorate.peer.v1.Peer/Recall" => call.unary(|it| self.recall(sender, it)).await,
                "/quorate.peer.v1.Peer/Propose" => call.unary(|it| self.propose(sender, it)).await,
                "/quorate.peer.v1.Peer/ReadIndex" => {
                    call.unary(|it| self.read_index(sender, it)).await
                }
                "/quorate.peer.v1.Peer/Report" => call.unary(|it| self.report(sender, it)).await,
                "/quorate.peer.v1.Peer/Identify" => {
                    call.unary(|it| self.identify(sender, it)).await
                }
                _ => Err(unknown_method(path)),
            }
        })
    }
}

impl PeerService {
    async fn append(
        &self,
        sender: NodeId,
        request: Messages<peer::AppendRequest>,
    ) -> Result<Reply, Status> {
        let view = self.replica.peers().shared_view().clone();
        let at_first = view.get();
        let service = self.clone();
        let responses = try_unfold(request, move |mut appends| {
            let (service, view) = (service.clone(), view.clone());
            let at_first = Arc::clone(&at_first);
            async move {
                let Some(message) = appends.next().await? else {
                    return Ok(None);
                };
                if !Arc::ptr_eq(&view.get(), &at_first) {
                    return Err(Status::aborted("the members have changed: ask anew"));
                }
                runtime::observe(|| Event::CallAccepted {
                    node: sender.0,
                    method: if message.entries.is_empty() {
                        "heartbeat"
                    } else {
                        "Append"
                    },
                });
                let response = service.append_one(sender, message).await?;
                Ok(Some((response, appends)))
            }
        });
        Ok(Reply::stream(responses))
    }

    async fn vote(
        &self,
        sender: NodeId,
        request: peer::VoteRequest,
    ) -> Result<peer::VoteResponse, Status> {
        let (raft, vote) = self.ballot(sender, request).await?;
        let response = raft.vote(vote).await.map_err(stopped)?;
        Ok(vote_out(&response))
    }

    async fn pre_vote(
        &self,
        sender: NodeId,
        request: peer::VoteRequest,
    ) -> Result<peer::VoteResponse, Status> {
        let (raft, vote) = self.ballot(sender, request).await?;
        let response = raft.pre_vote(vote).await.map_err(stopped)?;
        Ok(vote_out(&response))
    }

    async fn install_snapshot(
        &self,
        sender: NodeId,
        mut parts: Messages<peer::SnapshotRequest>,
    ) -> Result<peer::SnapshotResponse, Status> {
        let first = parts.next().await?.and_then(|message| message.part);
        let Some(snapshot_request::Part::Head(head)) = first else {
            return Err(Status::invalid_argument("a snapshot begins with its head"));
        };
        let leader = self.check(sender, head.route.as_ref())?;
        let raft = self.checked_raft()?;
        let own = self.replica.vote();
        let vote = convert::leaders_vote(head.vote.as_ref(), own.as_ref(), leader);
        let vote = vote.map_err(malformed)?;
        if let Some(own) = own.filter(|own| own.leader_id.term > vote.leader_id.term) {
            // The sender is a deposed leader, so its snapshot is not received.
            return Ok(peer::SnapshotResponse {
                vote: Some(convert::vote_out(&own)),
            });
        }
        let last_log_id = convert::numbered(head.last.as_ref()).map_err(malformed)?;
        check_led(vote.leader_id.term, last_log_id).map_err(malformed)?;
        self.check_agrees(&vote, last_log_id.into_iter())?;
        convert::numbered(head.membership_id.as_ref()).map_err(malformed)?;
        let mut incoming = self.replica.receive_snapshot().map_err(stopped)?;
        while let Some(message) = parts.next().await? {
            let Some(snapshot_request::Part::Chunk(chunk)) = message.part else {
                return Err(Status::invalid_argument("a snapshot has one head"));
            };
            incoming.write(chunk).await.map_err(stopped)?;
        }
        self.replica
            .copy_mark
            .set(last_log_id.map_or(0, |id| id.index))
            .map_err(stopped)?;
        let content = incoming.finish(last_log_id).map_err(stopped)?;
        let membership = head.membership.unwrap_or_default();
        let stored = head.membership_id.map(|id| (id, membership));
        let meta = SnapshotMeta {
            last_log_id,
            last_membership: convert::stored_membership_in(stored.as_ref()),
        };
        let snapshot = Snapshot {
            meta,
            snapshot: content,
        };
        // The log may hold the snapshot's entries and later ones, if responses to appends were
        // lost. An installation would then move openraft's position in the log backwards. An empty
        // append commits such entries, so that openraft skips the snapshot.
        let own_last = raft.metrics().borrow().last_log_index;
        if own_last > last_log_id.map(|last| last.index) {
            let commit = AppendEntriesRequest {
                vote,
                prev_log_id: last_log_id,
                entries: Vec::new(),
                leader_commit: last_log_id,
            };
            let _matches_or_not = raft.append_entries(commit).await.map_err(stopped)?;
        }
        let response = raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(stopped)?;
        // openraft skips a snapshot of entries that are committed here, and responds at once. These
        // entries may be in memory only, but after the response the leader counts on the disk.
        if let Some(last) = last_log_id.filter(|_| response.vote == vote) {
            let durable = self.replica.wait_durable(last.index).await;
            durable.map_err(stopped)?;
        }
        Ok(peer::SnapshotResponse {
            vote: Some(convert::vote_out(&response.vote)),
        })
    }

    async fn transfer_leader(
        &self,
        sender: NodeId,
        request: peer::TransferRequest,
    ) -> Result<peer::TransferResponse, Status> {
        let (_, message) = self.accept(sender, request)?;
        let own = self.replica.vote();
        let from = convert::required_vote(message.from_leader.as_ref(), own.as_ref());
        let from = from.map_err(malformed)?;
        let last = convert::numbered(message.last.as_ref()).map_err(malformed)?;
        if own == Some(from) && from.leader_id.voted_for == sender {
            self.replica.peers().pace().follow(message.heartbeat_micros);
        }
        let transfer = TransferLeaderRequest::new(from, NodeId(message.to), last);
        let outcome = self
            .checked_raft()?
            .handle_transfer_leader(transfer)
            .await
            .map_err(stopped)?;
        let vote = self.replica.vote().as_ref().map(convert::vote_out);
        Ok(peer::TransferResponse {
            accepted: outcome.is_ok(),
            vote,
        })
    }

    async fn recall(
        &self,
        sender: NodeId,
        request: peer::RecallRequest,
    ) -> Result<peer::RecallResponse, Status> {
        let (from, message) = self.accept(sender, request)?;
        // A node that starts sends its memory. One that measures its links sends none.
        let when = message.memory.map_or(Check::IfChanged, |_| Check::IfNew);
        let caller = message.route.unwrap_or_default().incarnation;
        self.replica
            .peers()
            .check_incarnation(from, caller, when)
            .await?;
        let check = self.replica.rollback_check();
        let response = check.respond(from, message.memory.as_ref());
        response.ok_or_else(not_running)
    }

    async fn identify(
        &self,
        sender: NodeId,
        request: peer::IdentifyRequest,
    ) -> Result<peer::IdentifyResponse, Status> {
        let (from, message) = self.accept(sender, request)?;
        Ok(self.replica.peers().incarnations().respond(from, &message))
    }

    async fn propose(
        &self,
        sender: NodeId,
        request: peer::ProposeRequest,
    ) -> Result<peer::ProposeResponse, Status> {
        let (_, message) = self.accept(sender, request)?;
        if message.commands.len() > MAX_COMMANDS {
            return Err(Status::invalid_argument("too many commands in one batch"));
        }
        let commands = message.commands.iter().map(convert::command_in).collect();
        let responses = self.proposer()?.propose_here(commands).await;
        let outcomes = responses.into_iter().map(|response| peer::ProposeOutcome {
            outcome: Some(outcome_out(response)),
        });
        Ok(peer::ProposeResponse {
            outcomes: outcomes.collect(),
            index: self.replica.highest_index(),
        })
    }

    async fn read_index(
        &self,
        sender: NodeId,
        request: peer::ReadIndexRequest,
    ) -> Result<peer::ReadIndexResponse, Status> {
        self.accept(sender, request)?;
        let outcome = match self.index_of_reads()?.index_here().await {
            Ok(index) => read_index_response::Outcome::Index(index),
            Err(ReadError::NotLeader(leader)) => {
                read_index_response::Outcome::NotLeader(leader.map_or(0, |leader| leader.0))
            }
            Err(ReadError::NoLeader | ReadError::NoQuorum | ReadError::Late) => {
                read_index_response::Outcome::NoQuorum(peer::Nothing {})
            }
        };
        Ok(peer::ReadIndexResponse {
            outcome: Some(outcome),
        })
    }

    async fn report(
        &self,
        sender: NodeId,
        request: peer::ReportRequest,
    ) -> Result<peer::ReportResponse, Status> {
        let (from, message) = self.accept(sender, request)?;
        // A spare gets no appends, so it takes the interval from here.
        let peers = self.replica.peers();
        if self.replica.raft().is_none() && peers.view().voters().contains(&from) {
            peers.pace().follow(message.heartbeat_micros);
        }
        (self.make_report)().await.map_err(stopped)
    }
}

fn outcome_out(result: Result<crate::state::Response, ProposeError>) -> propose_outcome::Outcome {
    match result {
        Ok(response) => propose_outcome::Outcome::Applied(response_out(response)),
        Err(ProposeError::NotLeader(leader)) => {
            propose_outcome::Outcome::NotLeader(leader.map_or(0, |leader| leader.0))
        }
        Err(ProposeError::NoLeader) => propose_outcome::Outcome::NotLeader(0),
        Err(ProposeError::Overloaded) => propose_outcome::Outcome::Overloaded(peer::Nothing {}),
        Err(ProposeError::NoSpace) => propose_outcome::Outcome::NoSpace(peer::Nothing {}),
        Err(ProposeError::Refused(why)) => propose_outcome::Outcome::Refused(why),
        Err(error @ ProposeError::NotCapable) => {
            propose_outcome::Outcome::Refused(error.to_string())
        }
        Err(ProposeError::Unknown) => propose_outcome::Outcome::Unknown(peer::Nothing {}),
    }
}
