//! Checks the settings of Kubernetes and the machine, and names every error at once. It changes
//! nothing, unless the operator lets it fetch missing programs.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};

use quorate::join::identity_files::IdentityFiles;
use quorate::join::line::KubernetesHint;
use quorate::kubernetes::{HEALTH_PORT, KUBELET_PORT, Local, Pods};
use quorate::proto::store::{Kubernetes, KubernetesSettings, Seat};
use quorate::runtime;
use quorate::runtime::tokio::socket_path;
use quorate::state::kubernetes::{Ranges, check_name, check_settings, check_versions};
use quorate::storage::data_dir::KUBERNETES;
use quorate::tls::PeerIdentity;

use super::programs::Programs;
use super::{Checked, PodNetwork, RunsPods, Timers, machine, options};
use crate::exit::{Context, Exit, Failure};
use crate::machine::installed;
use crate::settings::Settings;
use crate::settings::config::{Config, DEFAULT_DATA_DIR};

const DEFAULT_API_PORT: u16 = 6443;
const DEFAULT_POD_RANGE: &str = "10.244.0.0/16";
const DEFAULT_SERVICE_RANGE: &str = "10.96.0.0/16";
/// The most bytes of a Unix socket's path.
const LONGEST_SOCKET: usize = 107;
/// The ports of kube-proxy's metrics and health pages.
const PROXY_PORTS: [u16; 2] = [10249, 10256];

/// What `quorate join` knows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Joining {
    pub(crate) hint: Option<KubernetesHint>,
    pub(crate) is_worker: bool,
    /// The address from which this machine reaches the members.
    pub(crate) address: Option<IpAddr>,
}

/// What the join line or the data directory says about the cluster and this member.
#[derive(Default)]
struct Known {
    /// `None` if the cluster has no Kubernetes, or does not exist.
    hint: Option<KubernetesHint>,
    settings: Option<KubernetesSettings>,
    seat: Option<Seat>,
    /// A member keeps the name with which it has joined.
    name: Option<String>,
    is_worker: bool,
    address: Option<IpAddr>,
}

impl Known {
    /// Reads the data directory. A damaged one is reported when the node starts.
    fn stored(data_dir: &Path) -> Option<Self> {
        let kept = IdentityFiles::new(runtime::disk(), data_dir)
            .read()
            .ok()??;
        let me = PeerIdentity::from_certificate(kept.credentials.certificate())
            .ok()?
            .node;
        let hint = kept.view.kubernetes.as_ref().map(KubernetesHint::of);
        let Kubernetes {
            settings, seats, ..
        } = kept.view.kubernetes.unwrap_or_default();
        let seat = seats.into_iter().find(|seat| seat.node == me.0);
        Some(Self {
            hint,
            settings,
            seat,
            name: kept.view.members.get(&me).map(|row| row.name.clone()),
            address: seat.map(|seat| Ipv4Addr::from(seat.address).into()),
            is_worker: kept.view.members.get(&me).is_some_and(|row| row.spare_only),
        })
    }
}

/// Whether the node in this directory knows that its cluster has Kubernetes.
pub(crate) fn has_kubernetes(data_dir: &Path) -> bool {
    Known::stored(data_dir).is_some_and(|known| known.hint.is_some())
}

/// Checks all settings of a node. It runs Kubernetes if `--kubernetes` says so or its cluster does.
pub(crate) fn configure(
    mut settings: Settings,
    joining: Option<Joining>,
) -> Result<(Config, Option<Checked>), Failure> {
    let data_dir = settings.data_dir.clone();
    let data_dir = data_dir.unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR));
    let known = match joining {
        Some(joining) => Known {
            hint: joining.hint,
            is_worker: joining.is_worker,
            address: joining.address,
            ..Known::default()
        },
        None => Known::stored(&data_dir).unwrap_or_default(),
    };
    let refuse = |message: &str| Err(Failure::new(Exit::Usage, message));
    match (settings.kubernetes, known.hint, joining) {
        (Some(true), None, Some(_)) => {
            return refuse(
                "--kubernetes: the cluster of this line has none. Restart a member with --kubernetes, and run add-node again",
            );
        }
        (Some(true), ..) | (None, Some(_), _) => {}
        _ if settings.kubernetes.is_none() && is_described(&settings) => {
            return refuse("the settings of Kubernetes need --kubernetes");
        }
        (Some(false), Some(_), _) if settings.listen_client.is_none() => {
            return refuse(
                "--kubernetes false needs --listen-client: the store has the Secrets of Kubernetes, and the default port would show them to every local user and to pods. Give unix:PATH",
            );
        }
        _ => return Ok((Config::check(settings)?, None)),
    }
    let directory = std::path::absolute(data_dir.join(KUBERNETES));
    let directory = directory.context(Exit::Usage, "--data-dir")?;
    let socket = match settings.listen_client.as_deref().map(socket_path) {
        None => directory.join("store.socket"),
        Some(Some(path)) => std::path::absolute(path).context(Exit::Usage, "--listen-client")?,
        Some(None) => {
            return refuse(
                "--listen-client: with Kubernetes the store listens only on a Unix socket, because a port would show all Secrets to every pod in the machine's network. Leave the flag out, or give unix:PATH",
            );
        }
    };
    if settings.listen_client.is_none() && socket.as_os_str().len() > LONGEST_SOCKET {
        return refuse(
            "the path of the data directory is too long for the store's socket: give a shorter --data-dir, or --listen-client unix:PATH",
        );
    }
    settings.listen_client = Some(format!("unix:{}", socket.display()));
    settings.kubernetes = Some(true);
    let config = Config::check(settings.clone())?;
    let programs = Programs::new(settings.kubernetes_dir.as_deref(), &directory);
    let mut preflight = Preflight {
        programs: programs?,
        settings,
        known,
        errors: Vec::new(),
    };
    let local = preflight.local(directory, &socket, joining.is_some());
    if let Err(error) = check_name(preflight.known.name.as_ref().unwrap_or(&config.node.name)) {
        preflight.errors.push(format!("--name {error}"));
    }
    let address = local.address(&config.node.advertise_peer);
    preflight.check_address(&local, address);
    let is_only_ports = preflight.errors.is_empty();
    let is_busy = preflight.check_ports(&local, address);
    let Preflight {
        programs, errors, ..
    } = preflight;
    match errors.is_empty() {
        true => Ok((config, Some(Checked { local, programs }))),
        false if is_only_ports && is_busy => {
            Err(Failure::new(Exit::InUse, errors.join("\n       ")))
        }
        false => Err(Failure::usage(&errors)),
    }
}

/// Whether a setting was given that has no effect without Kubernetes.
fn is_described(settings: &Settings) -> bool {
    settings.pods.is_some()
        || settings.node_ip.is_some()
        || settings.api_port.is_some()
        || settings.arg.is_some()
        || settings.node_labels.is_some()
        || settings.node_taints.is_some()
        || settings.encrypt_secrets.is_some()
        || cluster_settings(settings, usual_settings()) != usual_settings()
}

fn usual_settings() -> KubernetesSettings {
    KubernetesSettings {
        pod_range: DEFAULT_POD_RANGE.to_owned(),
        service_range: DEFAULT_SERVICE_RANGE.to_owned(),
        ..KubernetesSettings::default()
    }
}

/// The cluster's settings as typed. Those that were not typed come from `rest`.
fn cluster_settings(typed: &Settings, rest: KubernetesSettings) -> KubernetesSettings {
    let (timers, network) = (typed.kubernetes_timers, typed.pod_network);
    KubernetesSettings {
        arguments: rest.arguments,
        pod_range: typed.pod_range.clone().unwrap_or(rest.pod_range),
        service_range: typed.service_range.clone().unwrap_or(rest.service_range),
        upstream_timers: timers.map_or(rest.upstream_timers, |it| it == Timers::Upstream),
        foreign_network: network.map_or(rest.foreign_network, |it| it == PodNetwork::None),
        api_names: typed.api_names.clone().unwrap_or(rest.api_names),
        api_address: typed.api_address.clone().unwrap_or(rest.api_address),
    }
}

/// The checks in progress.
struct Preflight {
    settings: Settings,
    known: Known,
    programs: Programs,
    errors: Vec<String>,
}

impl Preflight {
    fn local(&mut self, directory: PathBuf, socket: &Path, is_joining: bool) -> Local {
        let cluster = self.cluster();
        let Known {
            hint,
            seat,
            is_worker,
            ..
        } = self.known;
        let typed = self.settings.pods.map(|pods| pods == RunsPods::Yes);
        let before = seat.map(|seat| seat.kubelet_minor != 0);
        let usual = is_worker || hint.is_none_or(|hint| hint.has_pods);
        let has_pods = typed.or(before).unwrap_or(usual);
        if is_worker && !has_pods {
            self.errors
                .push("a worker with --pods no would run nothing".to_owned());
        }
        if let Err(error) = self.fetch_missing(&directory, has_pods) {
            self.errors.push(error.to_string());
        }
        if !is_worker {
            self.programs.require_control_plane();
        }
        let earlier_errors = self.errors.len();
        let mut pods = has_pods.then(|| self.pods());
        self.errors.extend(self.programs.complaint());
        if has_pods && !is_worker && self.errors.len() > earlier_errors {
            let advice = "with --pods no only the control plane runs, which needs neither root nor containerd";
            self.errors.push(advice.to_owned());
        }
        let api = self.version(&[
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
        ]);
        let kubelet = self.version(&["kubelet", "kube-proxy"]);
        let minor = |version: &Option<(String, u32)>| version.as_ref().map_or(0, |it| it.1);
        let own = Seat {
            node: 1,
            api_minor: minor(&api),
            kubelet_minor: minor(&kubelet),
            ..Seat::default()
        };
        // The view in a data directory may be older than an upgrade. The cluster judges a member.
        let others = Seat {
            api_minor: hint.filter(|_| is_joining).map_or(0, |hint| hint.api_minor),
            ..Seat::default()
        };
        self.errors.extend(check_versions(&[others], &own).err());
        if let Some(pods) = &mut pods {
            pods.minor = own.kubelet_minor;
        }
        let port_before = seat.and_then(|seat| u16::try_from(seat.api_port).ok());
        let api_port = self
            .settings
            .api_port
            .or(port_before)
            .unwrap_or(DEFAULT_API_PORT);
        if api_port == 0 || api_port == u16::MAX {
            self.errors.push("--api-port is 1 to 65534".to_owned());
        }
        Local {
            options: options::read(&self.settings, seat.map(|_| &*directory), &mut self.errors),
            directory,
            store: format!("unix://{}", socket.display()),
            enable: Some(cluster).filter(|_| !is_joining),
            node_ip: self.settings.node_ip,
            machine_ip: machine::address(self.known.address),
            api_port,
            has_health_ports: !is_worker && options::has_health_ports(),
            api_minor: own.api_minor,
            version: api.or(kubelet).map_or_else(String::new, |it| it.0),
            pods,
        }
    }

    fn cluster(&mut self) -> KubernetesSettings {
        let stored = self.known.settings.clone();
        let rest = stored.clone().unwrap_or_else(usual_settings);
        let cluster = cluster_settings(&self.settings, rest);
        match stored {
            Some(stored) => {
                // A file of settings may be older than a rollout, and must not stop the node.
                if cluster
                    != (KubernetesSettings {
                        api_names: cluster.api_names.clone(),
                        ..stored.clone()
                    })
                {
                    eprintln!(
                        "quorate: the cluster keeps its settings, which differ from those given here: see `quorate kubernetes set`"
                    );
                }
                let before = Kubernetes {
                    settings: Some(stored),
                    ..Kubernetes::default()
                };
                self.errors.extend(check_settings(&before, &cluster).err());
            }
            None => self.errors.extend(Ranges::of(&cluster).err()),
        }
        let names = cluster.api_names.iter();
        let wrong = names.filter_map(|name| check_name(name).err());
        self.errors
            .extend(wrong.map(|error| format!("--api-names {error}")));
        cluster
    }

    /// Offers to download the missing programs, unless the start would fail anyway.
    fn fetch_missing(&mut self, directory: &Path, has_pods: bool) -> Result<(), Failure> {
        let mut needed = self.programs.clone();
        if !self.known.is_worker {
            needed.require_control_plane();
        }
        if has_pods {
            needed.require_pods();
            needed.require_plugins();
        }
        if self.errors.is_empty() && (!has_pods || rustix::process::geteuid().is_root()) {
            let minor = self.known.hint.map_or(0, |hint| hint.api_minor);
            super::fetch::offer(&needed, directory, minor, self.settings.fetch)?;
            self.programs = Programs::new(self.settings.kubernetes_dir.as_deref(), directory)?;
        }
        Ok(())
    }

    fn pods(&mut self) -> Pods {
        if !rustix::process::geteuid().is_root() {
            let way_out = match installed::is_service() {
                true => "as root, run quoratectl start --kubernetes",
                false => "run this command with sudo",
            };
            self.errors.push(format!("pods need root: {way_out}"));
        }
        self.errors.extend(machine::missing_controllers());
        self.programs.require_pods();
        Pods {
            minor: 0,
            plugins: self.programs.require_plugins().unwrap_or_default(),
            drop_ins: super::drop_ins::read(),
            pause_image: self.programs.pause_image(),
            memory_mib: machine::memory_mib(),
            has_systemd: machine::has_systemd(),
            is_confined: machine::is_confined(),
            resolver: machine::resolver(),
        }
    }

    fn version(&mut self, names: &[&str]) -> Option<(String, u32)> {
        self.programs.version(names).unwrap_or_else(|error| {
            self.errors.push(error.to_string());
            None
        })
    }

    fn check_address(&mut self, local: &Local, address: Ipv4Addr) {
        if local.pods.is_some() && address.is_loopback() {
            let error = "pods need an IPv4 address of this machine that is not loopback, and none was found: give --node-ip";
            self.errors.push(error.to_owned());
        }
        if address.is_loopback() && self.settings.api_address.is_some() {
            let error = "--api-address needs an API server on the network: give --node-ip";
            self.errors.push(error.to_owned());
        }
        if let Some(Ok(ranges)) = local.enable.as_ref().map(Ranges::of) {
            self.errors.extend(ranges.exclude(address).err());
        }
    }

    /// Returns whether a port is in use.
    fn check_ports(&mut self, local: &Local, address: Ipv4Addr) -> bool {
        let way_out = "stop the program that has it, or choose two other ports with --api-port";
        let mut ports = vec![(local.balancer(), way_out)];
        if !self.known.is_worker {
            ports.push((SocketAddrV4::new(address, local.api_port), way_out));
        }
        if local.pods.is_some() {
            let way_out = "stop the other kubelet or kube-proxy, or give --pods no";
            for port in [KUBELET_PORT, HEALTH_PORT].into_iter().chain(PROXY_PORTS) {
                ports.push((SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port), way_out));
            }
        }
        let mut is_busy = false;
        for (port, way_out) in ports {
            match TcpListener::bind(port) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    is_busy = true;
                    self.errors.push(format!("{port} is in use: {way_out}"));
                }
                Err(error) => self.errors.push(format!(
                    "cannot listen on {port}: {error}. Check --node-ip and --api-port"
                )),
            }
        }
        if is_busy && self.known.seat.is_some() {
            let hint = "this node may be running already: see `quorate status`";
            self.errors.push(hint.to_owned());
        }
        is_busy
    }
}
