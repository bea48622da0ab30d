//! Asks the nodes through the etcd API who leads, and whether they have converged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AuthenticateRequest, HashKvRequest, MemberListRequest, MoveLeaderRequest, RangeRequest,
    StatusRequest,
};
use quorate::runtime;
use quorate::transport::Channel;
use quorate_sim::cluster::client_channel;
use quorate_sim::host::HostId;
use quorate_sim::trace::Place;
use tonic::{Code, Request, Status};

use super::tracer::Tracer;
use crate::clients::etcd::{PASSWORDS, ROOT};

/// The time between two status requests to a node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may take for a response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What each node has last said about itself. All clones share it.
#[derive(Clone)]
pub(super) struct Monitor {
    tracer: Tracer,
    nodes: Arc<Mutex<BTreeMap<HostId, Seen>>>,
}

#[derive(Clone, Default)]
struct Seen {
    member: Option<u64>,
    /// The term in which the node leads.
    leads: Option<u64>,
    /// Root's token at this node, while authentication is on.
    token: Option<String>,
}

/// The hash of a node's keys, and the revisions that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hash {
    /// The compacted and the newest revision.
    pub(super) revisions: (i64, i64),
    pub(super) value: u32,
}

fn channel(host: HostId) -> Channel {
    client_channel(host, TIMEOUT)
}

impl Monitor {
    /// Polls these nodes until the run ends, and writes changes of leaders to the trace.
    pub(super) fn start(nodes: &[HostId], tracer: &Tracer) -> Self {
        let monitor = Self {
            tracer: tracer.clone(),
            nodes: Arc::default(),
        };
        for host in nodes {
            tokio::spawn(monitor.clone().poll(*host));
        }
        monitor
    }

    /// The node that leads in the highest term.
    pub(super) fn leader(&self) -> Option<HostId> {
        let nodes = self.nodes.lock();
        let leaders = nodes
            .iter()
            .filter_map(|(host, seen)| Some((seen.leads?, *host)));
        leaders.max().map(|(_, host)| host)
    }

    /// Asks the leader to transfer its leadership, and counts the fault if it does.
    pub(super) async fn transfer(self, heir: HostId) -> Option<()> {
        let leader = self.leader().filter(|leader| *leader != heir)?;
        let target_id = self.seen(heir, |seen| seen.member)?;
        let request = self.request(leader, MoveLeaderRequest { target_id });
        let mut client = MaintenanceClient::new(channel(leader));
        client.move_leader(request).await.ok()?;
        let place = Place::Host(heir);
        self.tracer.count(place, "asked-to-lead", String::new());
        Some(())
    }

    fn seen<T>(&self, host: HostId, access: impl FnOnce(&mut Seen) -> T) -> T {
        access(self.nodes.lock().entry(host).or_default())
    }

    fn request<T>(&self, host: HostId, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = self.seen(host, |seen| seen.token.clone());
        if let Some(token) = token.and_then(|token| token.parse().ok()) {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    async fn poll(self, host: HostId) {
        let channel = channel(host);
        let of_rights = [
            Code::Unauthenticated,
            Code::InvalidArgument,
            Code::PermissionDenied,
        ];
        loop {
            match self.look(host, &channel).await {
                Err(status) if of_rights.contains(&status.code()) => {
                    let token = login(channel.clone()).await;
                    self.seen(host, |seen| seen.token = token);
                }
                _ => {}
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks a node whether it leads. A spare forwards the request, so its response names another
    /// member as the sender. Only the list of members says who the node is.
    async fn look(&self, host: HostId, channel: &Channel) -> Result<(), Status> {
        if self.seen(host, |seen| seen.member.is_none()) {
            let request = self.request(host, MemberListRequest::default());
            let listed = ClusterClient::new(channel.clone())
                .member_list(request)
                .await?;
            let mut members = listed.into_inner().members.into_iter();
            let own = members.find(|member| member.name == host.to_string());
            self.seen(host, |seen| seen.member = own.map(|member| member.id));
        }
        let mut client = MaintenanceClient::new(channel.clone());
        let status = client
            .status(self.request(host, StatusRequest {}))
            .await?
            .into_inner();
        let is_leader = self.seen(host, |seen| seen.member == Some(status.leader));
        let leads = is_leader.then_some(status.raft_term);
        let led = self.seen(host, |seen| std::mem::replace(&mut seen.leads, leads));
        match leads {
            _ if leads == led => {}
            Some(term) => self.tracer.tell(host, "led", format!("{{ term: {term} }}")),
            None => self.tracer.tell(host, "deposed", String::new()),
        }
        Ok(())
    }
}

async fn login(channel: Channel) -> Option<String> {
    let request = AuthenticateRequest {
        name: ROOT.to_owned(),
        password: PASSWORDS[0].to_owned(),
    };
    let response = AuthClient::new(channel).authenticate(request).await.ok()?;
    Some(response.into_inner().token)
}

/// Makes a linearizable read at a node, and returns its hash afterwards.
pub(super) async fn hash(host: HostId) -> Result<Hash, Status> {
    let channel = channel(host);
    let read = RangeRequest {
        key: "any".into(),
        ..RangeRequest::default()
    };
    KvClient::new(channel.clone()).range(read).await?;
    let mut client = MaintenanceClient::new(channel);
    let hashed = client.hash_kv(HashKvRequest::default()).await?.into_inner();
    Ok(Hash {
        revisions: (hashed.compact_revision, hashed.hash_revision),
        value: hashed.hash,
    })
}

/// The number of voters that a node lists.
pub(super) async fn voters(host: HostId) -> Result<usize, Status> {
    let mut client = ClusterClient::new(channel(host));
    let listed = client.member_list(MemberListRequest::default()).await?;
    let members = listed.into_inner().members.into_iter();
    Ok(members.filter(|member| !member.is_learner).count())
}
