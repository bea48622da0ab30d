//! The service of a machine. It starts the node, joins it with the line that the operator has made,
//! and starts it again when it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future as _, poll_fn};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::etcd::ApiSettings;
use quorate::join::JoinLine;
use quorate::kubernetes::Ending;
use quorate::membership::Policy;
use quorate::node::config::{ClientAccess, NodeConfig, Retention};
use quorate::node::{Invitation, Node, NodeError, NodeHandle, Wipe, join};
use quorate::proto::join::RoleWanted;
use quorate::raft::timing::config::Timing;
use quorate::runtime::{self, Found};
use quorate::storage::data_dir::Beginning;
use quorate::tls::client_port::{Callers, ClientTls};
use quorate_simulator::dhcp_address;
use tokio::sync::Notify;

use super::disaster::Rescue;
use super::fake::Fakes;
use super::requests::TIMEOUT;
use super::supervised::Supervised;
use super::{CLIENT_PORT, FIRST, RETRY};
use crate::host::HostId;
use crate::options::Tls;

/// The first port for other members on each machine.
const PEER_PORT: u16 = 7001;

/// The state of a node that starts and has met no error yet.
pub(super) const STARTING: &str = "begins";

/// How long a join line is valid. This is the longest life that a node accepts.
const LINE_LIFE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The nodes of a cluster, by machine.
pub(super) type Registry = Arc<Mutex<BTreeMap<HostId, NodeState>>>;

/// The work of the operator that the machines need.
pub(super) type SharedOperator = Arc<Mutex<Operator>>;

/// The operator's join lines, and a way to stop nodes.
#[derive(Default)]
pub(super) struct Operator {
    /// The line of the machines that form the cluster. The first node has made it.
    pub(super) general: Option<JoinLine>,
    /// Lines that were made for one machine.
    pub(super) own: BTreeMap<HostId, JoinLine>,
    /// Machines that join later. Each waits for a line of its own.
    pub(super) later: BTreeSet<HostId>,
    /// Machines that were given one line together, which admits only one of them.
    pub(super) rivals: BTreeSet<HostId>,
    /// How often each machine has moved to another address.
    pub(super) moves: BTreeMap<HostId, u16>,
    /// The machine on which a new history begins at the next start, and how it begins.
    pub(super) rescue: Option<(HostId, Rescue)>,
    /// How often the process of each machine has started.
    pub(super) starts: BTreeMap<HostId, u64>,
    /// The programs of Kubernetes on all machines.
    pub(super) fakes: Arc<Mutex<Fakes>>,
    /// The machine that joins as a worker. With Kubernetes it is the first one in reserve.
    pub(super) worker: Option<HostId>,
    /// The newest node of each machine. It serves on while its programs of Kubernetes stop.
    pub(super) serving: BTreeMap<HostId, Weak<NodeHandle>>,
    /// How to tell a node that is up to stop.
    stops: BTreeMap<HostId, Arc<Notify>>,
}

impl Operator {
    /// The address at which a machine serves other members. Each move takes the next port.
    pub(super) fn peer_address(&self, host: HostId) -> String {
        let moves = self.moves.get(&host).copied().unwrap_or(0);
        format!("{}:{}", host.ip(), PEER_PORT + moves % 10_000)
    }

    /// Writes the present addresses into a node's configuration. A node that moves alone finds the
    /// others. If several have moved, the operator has to say where they are.
    fn address(&self, host: HostId, config: &mut NodeConfig) {
        if config.find_address.is_some() {
            return;
        }
        config.listen_peer = self.peer_address(host);
        config.advertise_peer = vec![self.peer_address(host)];
        let others = self.moves.keys().filter(|other| **other != host);
        config.find_members = others.map(|other| self.peer_address(*other)).collect();
    }

    /// Tells a node to stop. Returns false if it is not up.
    pub(super) fn stop(&self, host: HostId) -> bool {
        let stop = self.stops.get(&host);
        stop.inspect(|stop| stop.notify_one()).is_some()
    }
}

/// The state of a node: starting, with the last error if there was one, or up.
pub(super) enum NodeState {
    Starting(String),
    Up(Weak<NodeHandle>),
}

/// The settings that all nodes of a run share, and the failure domain of one node.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) timing: Timing,
    pub(super) standbys: usize,
    pub(super) kubernetes: bool,
    pub(super) sql: bool,
    pub(super) tls: Tls,
    pub(super) dhcp: bool,
    pub(super) failure_domain: String,
}

/// Runs the node of a machine, and starts it again whenever it has ended.
pub(super) async fn run_service(
    host: HostId,
    settings: Settings,
    registry: Registry,
    operator: SharedOperator,
) {
    let show = |state| drop(registry.lock().insert(host, state));
    show(NodeState::Starting(STARTING.to_owned()));
    *operator.lock().starts.entry(host).or_default() += 1;
    let rescue = operator.lock().rescue.take_if(|(at, _)| *at == host);
    if let Some((_, rescue)) = rescue {
        let mut config = config(host, &settings);
        operator.lock().address(host, &mut config);
        if let Err(reason) = rescue.perform(&config, &operator) {
            show(NodeState::Starting(reason));
            return;
        }
    }
    loop {
        match start_node(host, &settings, &operator).await {
            Ok(mut node) => {
                show(NodeState::Up(Arc::downgrade(&node.handle())));
                operator
                    .lock()
                    .serving
                    .insert(host, Arc::downgrade(&node.handle()));
                let mut supervised = settings
                    .kubernetes
                    .then(|| Supervised::start(node.handle(), host, &operator));
                if host == FIRST {
                    invite(&node, &operator).await;
                }
                let stop = Arc::new(Notify::new());
                operator.lock().stops.insert(host, Arc::clone(&stop));
                let end = failed_or_stopped(&mut node, &stop);
                let ended = match &mut supervised {
                    Some(supervised) => supervised.until(end).await,
                    None => end.await,
                };
                let why = ended.map_or_else(|| STARTING.to_owned(), |error| error.to_string());
                show(NodeState::Starting(why));
                operator.lock().stops.remove(&host);
                if let Some(supervised) = &mut supervised {
                    supervised.stop(Ending::Stopped).await;
                }
                node.stop().await;
            }
            Err(error) => show(NodeState::Starting(error.to_string())),
        }
        runtime::sleep(RETRY).await;
    }
}

/// Waits until a node fails or is told to stop. Returns the error of a node that has failed.
async fn failed_or_stopped(node: &mut Node, stop: &Notify) -> Option<NodeError> {
    let (mut failed, mut told) = (pin!(node.failed()), pin!(stop.notified()));
    poll_fn(|context| match failed.as_mut().poll(context) {
        Poll::Ready(error) => Poll::Ready(Some(error)),
        Poll::Pending => told.as_mut().poll(context).map(|()| None),
    })
    .await
}

/// Starts a node. The first one makes the cluster and the others join it, unless their disks have
/// an identity already.
async fn start_node(
    host: HostId,
    settings: &Settings,
    operator: &SharedOperator,
) -> Result<Node, NodeError> {
    let mut config = config(host, settings);
    operator.lock().address(host, &mut config);
    let (later, made) = {
        let operator = operator.lock();
        (operator.later.contains(&host), operator.general.is_some())
    };
    // Once there is a cluster, this machine joins it like any other.
    if host == FIRST && !later && !made {
        return Node::start(config, Beginning::Usual).await;
    }
    let identity = runtime::disk().find(&config.data_dir.join("identity.json"));
    if !matches!(identity, Ok(Found::File)) {
        let line = loop {
            let found = {
                let operator = operator.lock();
                let general = operator.general.as_ref().filter(|_| !later);
                operator.own.get(&host).or(general).cloned()
            };
            if let Some(line) = found {
                break line;
            }
            runtime::sleep(RETRY).await;
        };
        // An operator copies the line as text.
        let line =
            JoinLine::parse(&line.encode()).expect("a node reads the lines that nodes write");
        let role = match operator.lock().worker == Some(host) {
            true => RoleWanted::Spare,
            false => RoleWanted::Any,
        };
        join(&config, line, role, Wipe::Refuse, TIMEOUT).await?;
    }
    Node::start(config, Beginning::Existing).await
}

/// Asks the first node to make the line with which all others join.
async fn invite(node: &Node, operator: &SharedOperator) {
    while operator.lock().general.is_none() {
        match node.handle().invite(invitation(1_000, String::new())).await {
            Ok((made, _)) => operator.lock().general = Some(made),
            Err(_) => runtime::sleep(RETRY).await,
        }
    }
}

pub(super) fn invitation(uses: u32, name: String) -> Invitation {
    Invitation {
        ttl: LINE_LIFE,
        uses,
        role: RoleWanted::Any,
        name,
    }
}

/// A setting that the workload has drawn among the limits of this run.
fn drawn(name: &str) -> Option<usize> {
    Some(runtime::buggify::limit_or(name, 0)).filter(|value| *value > 0)
}

pub(super) fn config(host: HostId, settings: &Settings) -> NodeConfig {
    let peer_address = format!("{}:{PEER_PORT}", host.ip());
    let secure = |callers| {
        ClientAccess::Tls(ClientTls {
            certificate: None,
            callers,
        })
    };
    let (scheme, client_access) = match settings.tls {
        Tls::Off => ("http", ClientAccess::Anyone),
        Tls::Server => ("https", secure(Callers::Anyone)),
        Tls::Mutual => ("https", secure(Callers::OfCluster)),
    };
    let mut api = ApiSettings::default();
    if let Some(millis) = drawn("limit/watch.progress-millis") {
        api.progress_interval = Duration::from_millis(millis as u64);
    }
    NodeConfig {
        data_dir: PathBuf::from("/data"),
        name: host.to_string(),
        listen_client: format!("{}:{CLIENT_PORT}", host.ip()),
        listen_metrics: Vec::new(),
        sql: super::sql::config(host, settings),
        listen_peer: peer_address.clone(),
        advertise_peer: vec![match settings.dhcp {
            true => format!("{}:{PEER_PORT}", dhcp_address(None)),
            false => peer_address,
        }],
        find_address: settings.dhcp.then_some(|_| Some(dhcp_address(None).into())),
        find_members: vec![],
        advertise_client: vec![format!("{scheme}://{}:{CLIENT_PORT}", host.ip())],
        failure_domain: settings.failure_domain.clone(),
        timing: settings.timing,
        client_access,
        // The clients of a simulation are on other machines, also beside Kubernetes.
        closes_under_kubernetes: false,
        policy: Policy {
            standbys: settings.standbys,
            ..Policy::production()
        },
        jwt: None,
        max_client_connections: 64,
        quota_bytes: drawn("limit/quota.bytes").map(|bytes| bytes as u64),
        retention: drawn("limit/retention.revisions").map(|kept| Retention::Revisions(kept as i64)),
        api,
        min_free_bytes: 64 * 1024,
        reserve_bytes: 16 * 1024,
        drain: Duration::from_secs(1),
    }
}
