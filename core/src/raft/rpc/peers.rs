//! The other nodes: the member view, the channels to each node, and whether each responds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tonic::{Request, Status};

use super::reachability::{Change, Reachability};
use crate::ids::{Identity, NodeId};
use crate::membership::{MemberView, SharedView};
use crate::metrics::{Histogram, ROUND_TRIP_SECONDS};
use crate::proto::join::membership_client::MembershipClient;
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{ReportRequest, ReportResponse, Route};
use crate::raft::integrity::comparison::Comparison;
use crate::raft::rollback::incarnations::Incarnations;
use crate::raft::runtime::RaftInstant;
use crate::raft::timing::config::{LONGEST_ROUND_TRIP, Timing};
use crate::raft::timing::pace::Pace;
use crate::runtime::{self, Instant};
use crate::tls::handshake::NodeTls;
use crate::transport::{Channel, ChannelOptions, PEER_MESSAGE_BYTES, Windows};

/// A client of a peer's service.
pub type Client = PeerClient<Channel>;

/// The nodes that this node talks to. It owns the member view, which lists them.
pub struct Peers {
    identity: Identity,
    incarnations: Incarnations,
    view: SharedView,
    options: ChannelOptions,
    tls: NodeTls,
    channels: Mutex<BTreeMap<(NodeId, Purpose), Channel>>,
    reachability: Mutex<BTreeMap<NodeId, Reachability>>,
    /// The round-trip times of heartbeats.
    round_trips: Mutex<BTreeMap<NodeId, Arc<Histogram>>>,
    pace: Arc<Pace>,
    comparison: Mutex<Comparison>,
    /// When a leader was last heard from, and which one.
    heard_leader: Mutex<(RaftInstant, Option<NodeId>)>,
    /// For how long that leader had missed its quorum then, on openraft's clock.
    quorum_missed: Mutex<Duration>,
    /// The highest log index behind a response that this node has passed on from a peer.
    passed_on: AtomicU64,
}

/// The calls that share a connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// This node's own calls.
    Own,
    /// Requests of clients, on the connection with this number and these flow-control windows.
    Forwarding(usize, Windows),
}

/// A call to a peer. A call that is dropped without an outcome counts as timed out.
pub(crate) struct Call {
    peers: Arc<Peers>,
    node: NodeId,
    ended: bool,
}

impl Call {
    /// Notes how the call ended.
    pub(crate) fn end<T>(mut self, outcome: &Result<T, Status>) {
        self.ended = true;
        let failure = outcome.as_ref().err();
        self.peers
            .note_call(self.node, failure.map(Status::message));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.ended {
            self.peers.note_call(self.node, Some("no response in time"));
        }
    }
}

impl Peers {
    /// Talks to the members of `view` as the node `identity`. `tls` has to authorize by the same
    /// view. `timing` is the configured one, from which the timeouts grow.
    #[must_use]
    pub fn new(identity: Identity, view: SharedView, tls: NodeTls, timing: Timing) -> Self {
        let timeout = timing.election().1;
        Self {
            identity,
            incarnations: Incarnations::default(),
            view,
            options: ChannelOptions {
                connect_timeout: timeout,
                call_timeout: timeout * 4,
                // A connection keeps these two for its life, so they allow for a long link.
                keepalive_interval: timeout * 2,
                keepalive_timeout: timeout * 4,
                backoff_min: timeout / 8,
                backoff_max: timeout,
            },
            tls,
            channels: Mutex::default(),
            reachability: Mutex::default(),
            round_trips: Mutex::default(),
            comparison: Mutex::default(),
            pace: Arc::new(Pace::new(timing)),
            heard_leader: Mutex::new((RaftInstant::real(Instant::default()), None)),
            quorum_missed: Mutex::default(),
            passed_on: AtomicU64::new(0),
        }
    }

    /// The identity of this node.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The routing header of a message to `to`, with this node's incarnation.
    #[must_use]
    pub fn route(&self, to: NodeId) -> Route {
        Route {
            incarnation: self.incarnations.own(),
            ..self.identity.route(to)
        }
    }

    /// The incarnations of this node and of its peers.
    #[must_use]
    pub fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    /// The timing that follows the links to the peers.
    #[must_use]
    pub fn pace(&self) -> &Arc<Pace> {
        &self.pace
    }

    /// The keys and certificates by which this node and its peers authenticate each other.
    #[must_use]
    pub fn tls(&self) -> &NodeTls {
        &self.tls
    }

    /// What this node has learned of the members' states as their leader.
    pub fn comparison(&self) -> MutexGuard<'_, Comparison> {
        self.comparison.lock()
    }

    /// The newest member view.
    #[must_use]
    pub fn view(&self) -> Arc<MemberView> {
        self.view.get()
    }

    /// The handle by which the member view is replaced or followed.
    #[must_use]
    pub fn shared_view(&self) -> &SharedView {
        &self.view
    }

    /// Drops the channels, counters and learned addresses of removed members. Also drops the
    /// learned addresses of members whose listed addresses have changed since `before`.
    pub fn forget_outdated(&self, before: &MemberView) {
        let members = &self.view().members;
        self.channels
            .lock()
            .retain(|(node, _), _| members.contains_key(node));
        self.reachability
            .lock()
            .retain(|node, _| members.contains_key(node));
        self.round_trips
            .lock()
            .retain(|node, _| members.contains_key(node));
        self.incarnations.retain(|node| members.contains_key(node));
        self.pace.links().retain(|node| members.contains_key(&node));
        self.view.address_book().retain(|node| {
            let rows = members.get(&node).zip(before.members.get(&node));
            rows.is_some_and(|(new, old)| new.peer_addresses == old.peer_addresses)
        });
    }

    /// The histogram of the round-trip times of heartbeats to `node`.
    #[must_use]
    pub fn round_trips_to(&self, node: NodeId) -> Arc<Histogram> {
        let mut round_trips = self.round_trips.lock();
        let to = round_trips.entry(node);
        Arc::clone(to.or_insert_with(|| Arc::new(Histogram::new(ROUND_TRIP_SECONDS))))
    }

    /// How many of Raft's calls to each node failed.
    #[must_use]
    pub fn failed_calls(&self) -> Vec<(NodeId, u64)> {
        let all = self.reachability.lock();
        let failures = all.iter().map(|(node, calls)| (*node, calls.failures));
        failures.collect()
    }

    /// Begins a call whose outcome says whether `node` responds.
    pub(crate) fn call(self: &Arc<Self>, node: NodeId) -> Call {
        Call {
            peers: Arc::clone(self),
            node,
            ended: false,
        }
    }

    fn note_call(&self, node: NodeId, failure: Option<&str>) {
        let now = runtime::now();
        let timeout = self.pace.timing().stretch(self.options.call_timeout);
        let mut all = self.reachability.lock();
        let calls = all.entry(node).or_default();
        let change = calls.note(failure.is_none(), now, timeout);
        drop(all);
        let Some(change) = change else { return };
        let (name, reason) = (self.name(node), failure.unwrap_or_default());
        match change {
            Change::Lost => tracing::warn!(%node, "{name} does not answer: {reason}"),
            Change::Back => tracing::info!(%node, "{name} answers again"),
        }
    }

    /// The name of a member, as [`MemberView::name`] gives it.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        self.view().name(node)
    }

    /// Drops all channels, so that new connections present this node's new certificate. Calls in
    /// progress finish on their old connections.
    pub fn redial(&self) {
        self.channels.lock().clear();
    }

    /// The other members that may have a log. A spare-only member never has one. Its claim of a log
    /// would delay the rollback check and prevent a recovery.
    #[must_use]
    pub fn others(&self) -> Vec<NodeId> {
        let view = self.view();
        let members = view.members.iter().filter(|(_, row)| !row.spare_only);
        let members = members.map(|(node, _)| *node);
        members.filter(|node| *node != self.identity.node).collect()
    }

    /// A client of `node`. It dials when it is used, at the address that is known then.
    #[must_use]
    pub fn client(&self, node: NodeId) -> Client {
        PeerClient::new(self.channel(node))
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }

    /// Asks a node for its report. `None` if it does not respond within `timeout`.
    pub async fn report(&self, node: NodeId, timeout: Duration) -> Option<ReportResponse> {
        let route = Some(self.identity.route(node));
        let request = ReportRequest {
            route,
            heartbeat_micros: self.pace.micros_for(node),
        };
        let mut client = self.client(node);
        let report = client.report(with_timeout(request, timeout)).await;
        Some(report.ok()?.into_inner())
    }

    /// Asks a node that gets no heartbeats for its report, and measures the round trip to it.
    pub async fn measured_report(&self, node: NodeId) -> Option<ReportResponse> {
        self.channel(node).reach().await.ok()?;
        let began = runtime::now();
        let report = self.report(node, LONGEST_ROUND_TRIP).await?;
        self.pace.note(node, began, 0, 0);
        Some(report)
    }

    /// Notes that `leader` has sent entries or a heartbeat, and takes the interval that it gives.
    /// It has `missed` its quorum for so long.
    pub(crate) fn hear_leader(&self, leader: NodeId, heartbeat_micros: u64, missed: Duration) {
        self.pace.follow(heartbeat_micros);
        *self.heard_leader.lock() = (self.pace.now(), Some(leader));
        *self.quorum_missed.lock() = self.pace.timing().shrink(missed);
    }

    /// For how long this node has heard of no leader with a quorum, on openraft's clock.
    pub(crate) fn quorum_silence(&self) -> Duration {
        let (heard, _) = self.heard_leader();
        (self.pace.now() - heard).saturating_add(*self.quorum_missed.lock())
    }

    /// When a leader last sent entries or a heartbeat to this node, and which one.
    pub(crate) fn heard_leader(&self) -> (RaftInstant, Option<NodeId>) {
        *self.heard_leader.lock()
    }

    /// Notes that a client is about to get a peer's response, which shows the log up to `index`.
    pub fn pass_on(&self, index: u64) {
        self.passed_on.fetch_max(index, Ordering::SeqCst);
    }

    /// Forgets that index, which belongs to a history that the cluster has lost.
    pub(in crate::raft) fn forget_passed_on(&self) {
        self.passed_on.store(0, Ordering::SeqCst);
    }

    /// The highest index that [`Self::pass_on`] was given.
    #[must_use]
    pub fn passed_on(&self) -> u64 {
        self.passed_on.load(Ordering::SeqCst)
    }

    /// A client of the membership service at `node`.
    #[must_use]
    pub fn membership(&self, node: NodeId) -> MembershipClient<Channel> {
        MembershipClient::new(self.channel(node))
    }

    /// The channel for this node's own calls to `node`.
    #[must_use]
    pub fn channel(&self, node: NodeId) -> Channel {
        self.channel_for(node, Purpose::Own)
    }

    /// A channel to `node` for requests of clients. Each `number` has a connection of its own.
    #[must_use]
    pub fn forwarding_channel(&self, node: NodeId, number: usize, windows: Windows) -> Channel {
        self.channel_for(node, Purpose::Forwarding(number, windows))
    }

    fn channel_for(&self, node: NodeId, purpose: Purpose) -> Channel {
        let open = || {
            let (dial, options) = (self.tls.dial(node), self.options.clone());
            let (dial, windows) = match purpose {
                Purpose::Own => (dial, Windows::RESPONSES),
                Purpose::Forwarding(_, windows) => (dial.forwarding(), windows),
            };
            let pace = Arc::clone(&self.pace);
            let stretch = move |timeout| pace.timing_to(node).stretch(timeout);
            Channel::stretched(dial, options, windows, stretch)
        };
        self.channels
            .lock()
            .entry((node, purpose))
            .or_insert_with(open)
            .clone()
    }
}

/// Wraps `message` in a request that fails after `timeout`.
pub fn with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}
