//! An authenticated node that says what is not true.
//!
//! It has a real key and certificate, and makes every call of the peers' port. Each call is drawn
//! from the seed, and most would destroy the cluster if a node carried them out.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use quorate::ids::{Identity, NodeId};
use quorate::join::JoinLine;
use quorate::join::identity_files::IdentityFiles;
use quorate::membership::{MemberView, SharedView};
use quorate::node::config::NodeConfig;
use quorate::node::{Wipe, join};
use quorate::proto::admin::{ClientCertificateRequest, RemoveNodeRequest, StatusRequest};
use quorate::proto::etcdserverpb::RangeRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::join::membership_client::MembershipClient;
use quorate::proto::join::{
    Description, NodeAddresses, ProbeRequest, RelayedSubmit, RenewRequest, RoleWanted,
    SignerHandOver,
};
use quorate::proto::peer::{ProposeRequest, ReadIndexRequest, RecallRequest, ReportRequest};
use quorate::raft::rpc::append_stream::AppendStream;
use quorate::raft::rpc::peers::{Client, Peers};
use quorate::raft::timing::config::Timing;
use quorate::runtime;
use quorate::tls::PeerIdentity;
use quorate::tls::config::Credentials;
use quorate::tls::handshake::NodeTls;
use quorate::transport::Channel;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tonic::{Code, Status};

use super::Visit;
use super::idler::{MOST_CALLS, hold_calls};
use super::lies::{Lies, everything};
use crate::engine::Engine;
use crate::seed::Seed;

/// How long a liar waits for a response.
const TIMEOUT: Duration = Duration::from_millis(500);
/// How long a liar goes on trying to join.
const JOINS_WITHIN: Duration = Duration::from_secs(20);

/// A liar's standing in the cluster, which decides the calls that other nodes should allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The liar's certificate is no member's.
    NoMember,
    /// The liar joined with `--role spare`.
    SpareOnly,
    /// The liar is a spare, which forwards the requests of its clients.
    Spare,
    /// The liar votes. Raft does not survive such a liar.
    Voter,
}

/// The calls at the peers' port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Append,
    Vote,
    PreVote,
    InstallSnapshot,
    TransferLeader,
    Propose,
    ReadIndex,
    Recall,
    Report,
    Show,
    Remove,
    HandOverSigner,
    IssueClientCertificate,
    Status,
    Describe,
    Probe,
    Renew,
    Relay,
    /// A range of the etcd API.
    Read,
    /// A deletion by the etcd API.
    Delete,
}

impl Call {
    const ALL: [Self; 20] = [
        Self::Append,
        Self::Vote,
        Self::PreVote,
        Self::InstallSnapshot,
        Self::TransferLeader,
        Self::Propose,
        Self::ReadIndex,
        Self::Recall,
        Self::Report,
        Self::Show,
        Self::Remove,
        Self::HandOverSigner,
        Self::IssueClientCertificate,
        Self::Status,
        Self::Describe,
        Self::Probe,
        Self::Renew,
        Self::Relay,
        Self::Read,
        Self::Delete,
    ];

    /// Whether a node may carry the call out for such a liar. The harness keeps this list
    /// independently of the node's.
    fn may_succeed(self, standing: Standing) -> bool {
        match standing {
            Standing::NoMember => false,
            Standing::Voter => true,
            Standing::Spare if matches!(self, Self::Read | Self::Relay) => true,
            Standing::Spare | Standing::SpareOnly => matches!(
                self,
                Self::Recall
                    | Self::Report
                    | Self::Status
                    | Self::Describe
                    | Self::Probe
                    | Self::Renew
            ),
        }
    }

    /// Whether such a liar makes this call. A spare makes no deletion: it may delete keys for its
    /// clients, and the clients of the run would see that.
    fn is_told_by(self, standing: Standing) -> bool {
        self != Self::Delete || standing != Standing::Spare
    }
}

/// Lies to `targets` until the visit is over.
///
/// # Panics
/// When a node carries out a call that it has to refuse.
pub(crate) async fn lie<E: Engine>(
    visit: Visit<E>,
    peers: Arc<Peers>,
    standing: Standing,
    targets: Vec<NodeId>,
    seed: Seed,
) {
    let mut lies = Lies {
        rng: seed.rng(),
        identity: peers.identity(),
    };
    while !visit.is_over() {
        let to = targets.choose(&mut lies.rng).copied();
        let call = Call::ALL.choose(&mut lies.rng).copied();
        let (Some(to), Some(call)) = (to, call) else {
            return;
        };
        if call.is_told_by(standing) {
            let view = peers.view();
            let told = tell(peers.channel(to), &view, to, call, &mut lies);
            let response = runtime::timeout(TIMEOUT, told).await;
            let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("")));
            assert!(
                response.is_err() || call.may_succeed(standing),
                "node {to} carried out {call:?} for a liar, who is {standing:?}"
            );
            let code = response.err().map_or(Code::Ok, |status| status.code());
            // With these two codes the node may not have received the lie.
            if !matches!(code, Code::Unavailable | Code::DeadlineExceeded) {
                visit.count("lie-heard", format!("{call:?} {to} {code:?}"));
            }
        }
        if standing != Standing::NoMember && lies.rng.random_ratio(1, 100) {
            let (channel, count) = (peers.channel(to), lies.rng.random_range(1..=MOST_CALLS));
            visit.count("calls-held", format!("{count} {to}"));
            let path = "/quorate.join.v1.Membership/Status";
            hold_calls(&channel, path, count, TIMEOUT).await;
        }
        let pause = Duration::from_millis(lies.rng.random_range(1..40));
        runtime::sleep(pause).await;
    }
}

/// Makes each call of members at a client port, in the hope that the node forwards it under its own
/// certificate.
///
/// # Panics
/// When a service of members responds.
pub(super) async fn knock<E: Engine>(
    visit: Visit<E>,
    port: Channel,
    view: &MemberView,
    seed: Seed,
) {
    let members: Vec<NodeId> = view.members.keys().copied().collect();
    let mut rng = seed.rng();
    let mut member = || members.choose(&mut rng).copied().unwrap_or(NodeId(1));
    let (node, to) = (member(), member());
    let identity = Identity {
        cluster: view.cluster,
        epoch: view.epoch,
        node,
    };
    let mut lies = Lies { rng, identity };
    for call in Call::ALL {
        if matches!(call, Call::Read | Call::Delete) {
            continue;
        }
        let response = tell(port.clone(), view, to, call, &mut lies).await;
        let code = response.err().map_or(Code::Ok, |status| status.code());
        let is_heard = matches!(
            code,
            Code::Ok | Code::PermissionDenied | Code::FailedPrecondition | Code::InvalidArgument
        );
        assert!(!is_heard, "a client port gave {code:?} for {call:?}");
        if code != Code::Unimplemented {
            return;
        }
        visit.count("knock-refused", format!("{call:?}"));
    }
}

/// Makes one call with drawn content.
async fn tell(
    channel: Channel,
    view: &MemberView,
    to: NodeId,
    call: Call,
    lies: &mut Lies,
) -> Result<(), Status> {
    let mut raft = Client::new(channel.clone());
    let mut members = MembershipClient::new(channel.clone());
    let mut kv = KvClient::new(channel);
    let own = lies.identity.node.0;
    match call {
        Call::Append => {
            let append = lies.append(to);
            AppendStream::open(&mut raft, append).await.map(drop)
        }
        Call::Vote => raft.vote(lies.candidacy(to)).await.map(drop),
        Call::PreVote => raft.pre_vote(lies.candidacy(to)).await.map(drop),
        Call::InstallSnapshot => {
            let parts = stream::iter(lies.snapshot(to));
            raft.install_snapshot(parts).await.map(drop)
        }
        Call::TransferLeader => raft.transfer_leader(lies.transfer(to)).await.map(drop),
        Call::Propose => {
            let count = lies.rng.random_range(1..4);
            let commands = (0..count).map(|_| lies.command().into()).collect();
            let route = lies.route(to);
            raft.propose(ProposeRequest { route, commands })
                .await
                .map(drop)
        }
        Call::ReadIndex => {
            let route = lies.route(to);
            raft.read_index(ReadIndexRequest { route }).await.map(drop)
        }
        Call::Recall => {
            let (route, memory) = (lies.route(to), lies.memory());
            raft.recall(RecallRequest { route, memory }).await.map(drop)
        }
        Call::Report => {
            let route = lies.route(to);
            raft.report(ReportRequest {
                route,
                heartbeat_micros: u64::MAX,
            })
            .await
            .map(drop)
        }
        Call::Show => {
            let view = lies.view(view.to_message());
            members.show(view).await.map(drop)
        }
        Call::Remove => {
            let node = to.to_string();
            let request = RemoveNodeRequest {
                node,
                force: true,
                ..RemoveNodeRequest::default()
            };
            members.remove(request).await.map(drop)
        }
        Call::HandOverSigner => {
            let certificate = view.trusted.first().map(|ca| ca.to_vec());
            let offer = SignerHandOver {
                seed: lies.bytes(40).into(),
                certificate: certificate.unwrap_or_default().into(),
                client_key: lies.bytes(60).into(),
            };
            members.hand_over_signer(offer).await.map(drop)
        }
        Call::IssueClientCertificate => {
            let request = ClientCertificateRequest {
                name: "admin".to_owned(),
                ttl_ms: lies.number(),
                public_key: lies.bytes(60).into(),
            };
            members.issue_client_certificate(request).await.map(drop)
        }
        Call::Status => members.status(StatusRequest {}).await.map(drop),
        Call::Describe => {
            let description = Description {
                incarnation: 0,
                peer_addresses: addresses(lies),
                client_addresses: addresses(lies),
                failure_domain: "d1".to_owned(),
                feature_level: u32::try_from(lies.number()).unwrap_or(u32::MAX),
                leaving: lies.rng.random_bool(0.1),
            };
            members.describe(description).await.map(drop)
        }
        Call::Probe => {
            let others = view.members.keys().map(|node| node.0);
            let nodes = others
                .chain([own, lies.number()])
                .map(|node| NodeAddresses {
                    node,
                    peer_addresses: addresses(lies),
                });
            let nodes = nodes.collect();
            members
                .probe(ProbeRequest {
                    nodes,
                    incarnation: 0,
                })
                .await
                .map(drop)
        }
        Call::Renew => {
            let csr = lies.bytes(300).into();
            let server_key = lies.bytes(100).into();
            members
                .renew(RenewRequest { csr, server_key })
                .await
                .map(drop)
        }
        Call::Relay => {
            let exporter = lies.bytes(40).into();
            let request = None;
            members
                .relay(RelayedSubmit { request, exporter })
                .await
                .map(drop)
        }
        Call::Read => {
            let all = everything();
            let request = RangeRequest {
                key: all.key,
                range_end: all.range_end,
                ..RangeRequest::default()
            };
            kv.range(request).await.map(drop)
        }
        Call::Delete => kv.delete_range(everything()).await.map(drop),
    }
}

/// Addresses of machines of this world, of other places, and some invalid ones.
fn addresses(lies: &mut Lies) -> Vec<String> {
    let count = lies.rng.random_range(0..6);
    let address = |_| match lies.rng.random_range(0..4) {
        0 => format!("nowhere{}", lies.number()),
        1 => "localhost:7001".to_owned(),
        number => format!("10.0.0.{number}:7001"),
    };
    (0..count).map(address).collect()
}

/// Speaks to the members of `view` with these credentials.
///
/// # Errors
/// When they cannot be used.
pub(super) fn speak_as(
    credentials: Credentials,
    view: SharedView,
) -> Result<Arc<Peers>, quorate::tls::TlsError> {
    let shown = PeerIdentity::from_certificate(credentials.certificate())?;
    let identity = Identity {
        cluster: shown.cluster,
        epoch: shown.epoch,
        node: shown.node,
    };
    let tls = NodeTls::new(credentials, view.clone())?;
    Ok(Arc::new(Peers::new(identity, view, tls, Timing::default())))
}

/// Joins a cluster, and returns a way to speak to its members. No node is started.
pub(crate) async fn join_to_lie(
    config: &NodeConfig,
    line: JoinLine,
    role: RoleWanted,
) -> Option<Arc<Peers>> {
    join(config, line, role, Wipe::Refuse, JOINS_WITHIN)
        .await
        .ok()?;
    let files = IdentityFiles::new(runtime::disk(), &config.data_dir);
    let kept = files.read().ok()??;
    speak_as(kept.credentials, SharedView::new(kept.view)).ok()
}

/// Speaks as a node that runs, with its key and certificate.
pub(crate) fn stolen(node: &Peers) -> Arc<Peers> {
    let (view, tls) = (node.shared_view().clone(), node.tls().clone());
    Arc::new(Peers::new(node.identity(), view, tls, Timing::default()))
}
