//! Passes the renewals of a follower's clients to the leader.
//!
//! A few calls are in flight at a time. Renewals that arrive meanwhile share the next call,
//! whichever streams they come from.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::etcd_error::EtcdError;
use crate::ids::{LeaseId, NodeId};
use crate::proto::etcdserverpb::LeaseKeepAliveRequest;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::raft::rpc::peers::Peers;
use crate::runtime;
use crate::state::ROOT;
use crate::transport::FORWARDED_USER;

/// The most calls in flight to one leader. A call may wait there for the revocation of a lease, and
/// must not stall all renewals.
const CALLS: usize = 4;

/// A call takes no further renewals when it has this many.
const CALL_RENEWALS: usize = 4_096;

/// The time to live of each lease in seconds, or `None` if there is no such lease.
pub(super) type Renewed = Vec<Option<i64>>;

/// The renewals on their way to a leader.
pub(super) struct RenewalRelay {
    peers: Arc<Peers>,
    /// By leader, so that calls to a dead leader do not delay those to the next.
    lanes: Mutex<BTreeMap<NodeId, Lane>>,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Waiting>,
    calls: usize,
}

struct Waiting {
    leases: Vec<LeaseId>,
    reply: oneshot::Sender<Renewed>,
}

/// A call to the leader. The node that the client has called has checked the client's rights.
pub(super) fn as_root<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let root = HeaderValue::from_static(ROOT);
    let headers = HeaderMap::from_iter([(FORWARDED_USER, root)]);
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    request
}

impl RenewalRelay {
    pub(super) fn new(peers: Arc<Peers>) -> Arc<Self> {
        let lanes = Mutex::default();
        Arc::new(Self { peers, lanes })
    }

    /// Renews `leases` at `leader`.
    ///
    /// # Errors
    /// When the call fails. A renewal may be repeated, so every failure is called temporary.
    pub(super) async fn renew(
        self: &Arc<Self>,
        leader: NodeId,
        leases: &[LeaseId],
    ) -> Result<Renewed, EtcdError> {
        let (reply, renewed) = oneshot::channel();
        let is_new_call = {
            let mut lanes = self.lanes.lock();
            let lane = lanes.entry(leader).or_default();
            if lane.waiting.len() == lane.waiting.capacity() {
                // Cancelled renewals must not make the queue grow.
                lane.waiting.retain(|waiting| !waiting.reply.is_closed());
            }
            let leases = leases.to_vec();
            lane.waiting.push_back(Waiting { leases, reply });
            let is_new_call = lane.calls < CALLS;
            lane.calls += usize::from(is_new_call);
            is_new_call
        };
        if is_new_call {
            runtime::spawn_detached(Box::pin(Arc::clone(self).run(leader)));
        }
        renewed.await.map_err(|_failed| EtcdError::LeaderChanged)
    }

    /// Makes call after call until no renewal waits.
    async fn run(self: Arc<Self>, leader: NodeId) {
        while let Some(batch) = self.next_batch(leader) {
            // A failed call drops the replies that it has not sent.
            let _ = self.call(leader, batch).await;
        }
    }

    fn next_batch(&self, leader: NodeId) -> Option<Vec<Waiting>> {
        let mut lanes = self.lanes.lock();
        let lane = lanes.get_mut(&leader)?;
        let (mut batch, mut renewals) = (Vec::new(), 0);
        while renewals < CALL_RENEWALS
            && let Some(waiting) = lane.waiting.pop_front()
        {
            renewals += waiting.leases.len();
            batch.push(waiting);
        }
        if !batch.is_empty() {
            return Some(batch);
        }
        lane.calls -= 1;
        if lane.calls == 0 {
            lanes.remove(&leader);
        }
        None
    }

    async fn call(&self, leader: NodeId, batch: Vec<Waiting>) -> Option<()> {
        let leases = batch.iter().flat_map(|waiting| &waiting.leases);
        let requests: Vec<_> = leases
            .map(|id| LeaseKeepAliveRequest { id: id.0 })
            .collect();
        let requests = as_root(futures_util::stream::iter(requests));
        let mut leader = LeaseClient::new(self.peers.channel(leader));
        let mut responses = leader.lease_keep_alive(requests).await.ok()?.into_inner();
        for Waiting { leases, reply } in batch {
            let mut renewed = Vec::with_capacity(leases.len());
            for _ in leases {
                let ttl = responses.message().await.ok()??.ttl;
                renewed.push((ttl > 0).then_some(ttl));
            }
            // A client that has given up does not listen any more.
            let _ = reply.send(renewed);
        }
        Some(())
    }
}
