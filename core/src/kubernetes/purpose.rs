//! Who gets which certificate. The whole subject follows from the member view.
//!
//! Each client is in the group `member:ID`, by which the API servers refuse a removed member. The
//! exception is [`Purpose::Operator`]. No client is in `system:masters`, because that group passes
//! every authorizer.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::context::Seated;
use super::host::API_NAME;
use crate::proto::store::KubernetesKeys;
use crate::tls::kubernetes::Subject;

/// The group that may do everything.
pub(super) const ADMINS: &str = "quorate:admins";
/// The user of the API server at the kubelets.
pub(super) const KUBELET_CALLER: &str = "quorate:kube-apiserver";
/// The group of the DNS servers.
pub(super) const DNS: &str = "quorate:dns";
/// The user of the API server at aggregated API servers.
pub(super) const FRONT_PROXY: &str = "front-proxy-client";

/// The group of all certificates of one member.
pub(super) fn member_group(id: u64) -> String {
    format!("member:{id:016x}")
}

/// The use of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    ApiServer,
    KubeletCaller,
    FrontProxy,
    /// The server of the controllers and of the scheduler, on loopback. The front proxy's CA signs
    /// it, so that these programs cannot pose as an API server.
    Health,
    ControllerManager,
    Scheduler,
    Admin,
    /// The user at the API address. It outlives its member, and ends with the keys of the cluster.
    Operator,
    Kubelet,
    KubeletServer,
    Proxy,
    Dns,
}

impl Purpose {
    pub(super) const ALL: [Self; 12] = [
        Self::ApiServer,
        Self::KubeletCaller,
        Self::FrontProxy,
        Self::Health,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Admin,
        Self::Operator,
        Self::Kubelet,
        Self::KubeletServer,
        Self::Proxy,
        Self::Dns,
    ];

    /// Its name in calls and files.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "api-server",
            Self::KubeletCaller => "kubelet-caller",
            Self::FrontProxy => "front-proxy",
            Self::Health => "health",
            Self::ControllerManager => "controller-manager",
            Self::Scheduler => "scheduler",
            Self::Admin => "admin",
            Self::Operator => "operator",
            Self::Kubelet => "kubelet",
            Self::KubeletServer => "kubelet-server",
            Self::Proxy => "proxy",
            Self::Dns => "dns",
        }
    }

    /// The file with its key and its certificate.
    pub(super) fn file(self) -> String {
        format!("pki/{}.pem", self.name())
    }

    /// The certificate of the CA that signs for it.
    pub(super) fn authority(self, keys: &KubernetesKeys) -> &[u8] {
        match self {
            Self::FrontProxy | Self::Health => &keys.proxy_ca,
            _ => &keys.cluster_ca,
        }
    }

    /// The subject that a member gets. `None` if it may not have this certificate.
    pub(super) fn subject(self, member: &Seated<'_>) -> Option<Subject> {
        let is_allowed = match self {
            Self::Kubelet | Self::KubeletServer | Self::Proxy | Self::Dns => {
                member.seat.kubelet_minor != 0
            }
            _ => !member.row.spare_only && member.seat.api_minor != 0,
        };
        if !is_allowed {
            return None;
        }
        let address = Ipv4Addr::from(member.seat.address).to_string();
        let node = format!("system:node:{}", member.row.name);
        let client = |name: &str, group: Option<&str>| {
            let groups = [Some(member_group(member.row.id)), group.map(str::to_owned)];
            Subject {
                name: name.to_owned(),
                groups: groups.into_iter().flatten().collect(),
                hosts: BTreeSet::new(),
            }
        };
        let server = |name: &str, hosts: BTreeSet<String>| Subject {
            name: name.to_owned(),
            groups: Vec::new(),
            hosts,
        };
        Some(match self {
            Self::ApiServer => {
                let names = [
                    "kubernetes",
                    "kubernetes.default",
                    API_NAME,
                    "kubernetes.default.svc.cluster.local",
                    "localhost",
                    "127.0.0.1",
                ];
                let mut hosts = BTreeSet::from(names.map(str::to_owned));
                hosts.extend([address, member.ranges.services.first().to_string()]);
                hosts.extend(member.settings.api_names.iter().cloned());
                hosts.extend(member.ranges.api_address.map(|it| it.to_string()));
                server("kube-apiserver", hosts)
            }
            // The operator's clients may verify an API server by one of these addresses.
            Self::KubeletServer
                if member.row.spare_only && member.settings.api_names.contains(&address) =>
            {
                return None;
            }
            Self::KubeletServer => server(&node, [address].into()),
            Self::Health => server("health", [API_NAME.to_owned()].into()),
            Self::KubeletCaller => client(KUBELET_CALLER, None),
            Self::FrontProxy => client(FRONT_PROXY, None),
            Self::ControllerManager => client("system:kube-controller-manager", None),
            Self::Scheduler => client("system:kube-scheduler", None),
            Self::Admin => client(&format!("admin:{}", member.row.name), Some(ADMINS)),
            Self::Operator => member.ranges.api_address.map(|_| Subject {
                groups: vec![ADMINS.to_owned()],
                ..client(&format!("admin:{}", member.row.name), None)
            })?,
            Self::Kubelet => client(&node, Some("system:nodes")),
            Self::Proxy => client("system:kube-proxy", None),
            Self::Dns => client("system:kube-proxy", Some(DNS)),
        })
    }
}
