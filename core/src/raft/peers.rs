//! The other nodes: their addresses, the channels to each, and whether they answer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tonic::{Request, Status};

use super::reachability::{Change, Reachability};
use crate::ids::{Identity, NodeId};
use crate::metrics::{Histogram, ROUND_TRIP_SECONDS};
use crate::proto::join::membership_client::MembershipClient;
use crate::proto::peer::peer_client::PeerClient;
use crate::proto::peer::{ReportRequest, ReportResponse};
use crate::runtime::{self, Instant};
use crate::tls::handshake::NodeTls;
use crate::transport::{Channel, ChannelOptions, PEER_MESSAGE_BYTES, Windows};

/// A client of a peer's service.
pub type Client = PeerClient<Channel>;

/// The nodes that this one talks to. Their addresses are those of the newest member view.
pub struct Peers {
    identity: Identity,
    options: ChannelOptions,
    tls: NodeTls,
    channels: Mutex<BTreeMap<(NodeId, Purpose), Channel>>,
    reachability: Mutex<BTreeMap<NodeId, Reachability>>,
    /// How long heartbeats and their answers were on their way.
    round_trips: Mutex<BTreeMap<NodeId, Arc<Histogram>>>,
    /// When a leader was last heard from, in nanoseconds of the runtime's clock.
    heard_leader: AtomicU64,
}

/// The calls that share a connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// This node's own calls.
    Own,
    /// Requests of clients, on the connection of this number.
    Forwarding(usize),
}

/// A call to a peer. Dropped without an outcome, it was given up.
pub(super) struct Call {
    peers: Arc<Peers>,
    node: NodeId,
    ended: bool,
}

impl Call {
    /// Notes how the call ended.
    pub(super) fn end<T>(mut self, outcome: &Result<T, Status>) {
        self.ended = true;
        let failure = outcome.as_ref().err();
        self.peers
            .note_call(self.node, failure.map(Status::message));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.ended {
            self.peers.note_call(self.node, Some("no answer in time"));
        }
    }
}

impl Peers {
    /// Talks to others as the node `identity`. `timeout` bounds a dial and the silence on a
    /// connection.
    #[must_use]
    pub fn new(identity: Identity, tls: NodeTls, timeout: Duration) -> Self {
        Self {
            identity,
            options: ChannelOptions {
                connect_timeout: timeout,
                call_timeout: timeout * 4,
                keepalive_interval: timeout * 4,
                keepalive_timeout: timeout * 2,
                backoff_min: timeout / 8,
                backoff_max: timeout,
            },
            tls,
            channels: Mutex::default(),
            reachability: Mutex::default(),
            round_trips: Mutex::default(),
            heard_leader: AtomicU64::new(0),
        }
    }

    /// The identity of this node.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The keys and certificates by which this node and its peers authenticate each other.
    #[must_use]
    pub fn tls(&self) -> &NodeTls {
        &self.tls
    }

    fn channels(&self) -> MutexGuard<'_, BTreeMap<(NodeId, Purpose), Channel>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the channels to nodes that are no members any more.
    pub fn forget_removed(&self) {
        let view = self.tls.view().get();
        self.channels()
            .retain(|(node, _), _| view.members.contains_key(node));
        self.reachability()
            .retain(|node, _| view.members.contains_key(node));
        self.round_trips()
            .retain(|node, _| view.members.contains_key(node));
    }

    fn reachability(&self) -> MutexGuard<'_, BTreeMap<NodeId, Reachability>> {
        self.reachability
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn round_trips(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<Histogram>>> {
        self.round_trips
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Where the round trips of heartbeats to `node` are counted.
    #[must_use]
    pub fn round_trips_to(&self, node: NodeId) -> Arc<Histogram> {
        let mut round_trips = self.round_trips();
        let to = round_trips.entry(node);
        Arc::clone(to.or_insert_with(|| Arc::new(Histogram::new(ROUND_TRIP_SECONDS))))
    }

    /// How many of Raft's calls to each node failed.
    #[must_use]
    pub fn failed_calls(&self) -> Vec<(NodeId, u64)> {
        let reachability = self.reachability();
        let failures = reachability
            .iter()
            .map(|(node, calls)| (*node, calls.failures));
        failures.collect()
    }

    /// Begins a call whose outcome says whether `node` answers.
    pub(super) fn call(self: &Arc<Self>, node: NodeId) -> Call {
        Call {
            peers: Arc::clone(self),
            node,
            ended: false,
        }
    }

    fn note_call(&self, node: NodeId, failure: Option<&str>) {
        let timeout = self.options.call_timeout;
        let noted = self.reachability().entry(node).or_default().note(
            failure.is_none(),
            runtime::now(),
            timeout,
        );
        let Some(change) = noted else {
            return;
        };
        let name = self.name(node);
        match change {
            Change::Lost => {
                let reason = failure.unwrap_or_default();
                tracing::warn!(%node, "{name} does not answer: {reason}");
            }
            Change::Back => tracing::info!(%node, "{name} answers again"),
        }
    }

    /// The name of a member, as [`MemberView::name`](crate::membership::MemberView::name) gives it.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        self.tls.view().get().name(node)
    }

    /// Dials anew from now on, so that the others see this node's new certificate. Calls in
    /// progress end where they began.
    pub fn redial(&self) {
        self.channels().clear();
    }

    /// All other members that are known.
    #[must_use]
    pub fn others(&self) -> Vec<NodeId> {
        let view = self.tls.view().get();
        let members = view.members.keys().copied();
        members.filter(|node| *node != self.identity.node).collect()
    }

    /// A client of `node`. It dials when it is used, at the address that is known then.
    #[must_use]
    pub fn client(&self, node: NodeId) -> Client {
        PeerClient::new(self.channel(node))
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }

    /// Asks a node how it is. None when it does not answer in time.
    pub async fn report(&self, node: NodeId, limit: Duration) -> Option<ReportResponse> {
        let route = Some(self.identity.route(node));
        let mut request = Request::new(ReportRequest { route });
        request.set_timeout(limit);
        let report = self.client(node).report(request).await;
        Some(report.ok()?.into_inner())
    }

    /// Notes that a leader has sent entries or a heartbeat.
    pub fn hear_leader(&self, now: Instant) {
        let nanos = u64::try_from(now.since_start().as_nanos()).unwrap_or(u64::MAX);
        self.heard_leader.store(nanos, Ordering::Relaxed);
    }

    /// When a leader last sent entries or a heartbeat to this node.
    #[must_use]
    pub fn heard_leader(&self) -> Instant {
        let nanos = self.heard_leader.load(Ordering::Relaxed);
        Instant::from_start(Duration::from_nanos(nanos))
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
    pub fn forwarding_channel(&self, node: NodeId, number: usize) -> Channel {
        self.channel_for(node, Purpose::Forwarding(number))
    }

    fn channel_for(&self, node: NodeId, purpose: Purpose) -> Channel {
        let open = || {
            let (dial, options) = (self.tls.dial(node), self.options.clone());
            match purpose {
                Purpose::Own => Channel::new(dial, options),
                Purpose::Forwarding(_) => {
                    Channel::with_windows(dial.forwarding(), options, Windows::FORWARDED)
                }
            }
        };
        self.channels()
            .entry((node, purpose))
            .or_insert_with(open)
            .clone()
    }
}
