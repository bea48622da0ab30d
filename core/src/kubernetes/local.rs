//! The settings of Kubernetes that belong to one node. The caller has checked them.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use super::drop_ins::DropIns;
use crate::membership::{addresses, are_local};
use crate::proto::store::{KubernetesSettings, Member, Seat};

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct Local {
    /// The absolute path of the directory for keys and generated files.
    pub directory: PathBuf,
    /// The URL of this node's socket for the API server.
    pub store: String,
    /// The settings that this node proposes if the cluster has none.
    pub enable: Option<KubernetesSettings>,
    /// What the operator adds.
    pub options: Options,
    /// The address that the operator has chosen.
    pub node_ip: Option<Ipv4Addr>,
    /// The address that is used if the member table has no better one.
    pub machine_ip: Option<Ipv4Addr>,
    /// The port of the API server. The balancer has the next one.
    pub api_port: u16,
    /// Whether the controllers and the scheduler listen. Only one node of a machine has the ports.
    pub has_health_ports: bool,
    /// The minor version of the API server. 0 on a worker.
    pub api_minor: u32,
    /// The version of the programs, for people.
    pub version: String,
    /// `None` if this node runs no pods.
    pub pods: Option<Pods>,
}

/// The operator's additions on one node.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Further arguments in the form of [`Argument`](super::Argument). They follow the cluster's.
    pub arguments: Vec<String>,
    /// The labels with which the kubelet registers its Node.
    pub labels: Vec<String>,
    /// The taints with which the kubelet registers its Node.
    pub taints: Vec<String>,
    /// The names that this node adds to the cluster's `api_names` at its start.
    pub api_names: Vec<String>,
    /// Whether a Kubernetes that this node creates has no key for its Secrets.
    pub keeps_secrets_plain: bool,
}

/// The facts about a machine that runs pods.
#[derive(Clone, Debug, Default)]
pub struct Pods {
    /// The minor version of the kubelet.
    pub minor: u32,
    /// The directory of the CNI plugins.
    pub plugins: PathBuf,
    /// The operator's additions to the generated files.
    pub drop_ins: DropIns,
    /// The name of the pause image.
    pub pause_image: String,
    /// The machine's memory in MiB.
    pub memory_mib: u64,
    /// Whether systemd manages the cgroups.
    pub has_systemd: bool,
    /// Whether the node lacks the capability to lower OOM scores, as in a container.
    pub is_confined: bool,
    /// A `resolv.conf` with name servers for names outside the cluster.
    pub resolver: Option<String>,
}

impl Local {
    /// Where the balancer listens.
    #[must_use]
    pub fn balancer(&self) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, self.api_port.saturating_add(1))
    }

    /// The address of the API server and the kubelet, for a member with these peer addresses. A
    /// node without pods stays on loopback for as long as its peer port does.
    #[must_use]
    pub fn address(&self, peer_addresses: &[String]) -> Ipv4Addr {
        let peers = addresses(peer_addresses);
        let mut ips = peers
            .iter()
            .filter_map(|it| it.host().parse::<Ipv4Addr>().ok());
        let is_reached = self.pods.is_some() || !are_local(&peers);
        self.node_ip
            .or_else(|| ips.find(|ip| !ip.is_loopback()))
            .or(self.machine_ip.filter(|_| is_reached))
            .unwrap_or(Ipv4Addr::LOCALHOST)
    }

    /// The seat that this node asks for. The state assigns the subnet.
    #[must_use]
    pub fn seat(&self, row: &Member) -> Seat {
        Seat {
            node: row.id,
            address: self.address(&row.peer_addresses).into(),
            api_port: self.api_port.into(),
            api_minor: if row.spare_only { 0 } else { self.api_minor },
            kubelet_minor: self.pods.as_ref().map_or(0, |pods| pods.minor),
            subnet: 0,
        }
    }
}
