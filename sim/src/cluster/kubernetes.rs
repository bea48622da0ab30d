//! Pretended programs of Kubernetes under the real supervisor, and what must hold for them.
//!
//! A program starts slowly. Until the heal it may also end, or hang and ignore SIGTERM. It makes a
//! step whenever its supervisor looks at it. The API servers share one set of Nodes, and requests
//! reach them through no network. A broken invariant is a panic of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate::kubernetes::host::{Chore, Credential, Host, Process, Program, Request};
use quorate::kubernetes::{Kubernetes, Local, Pods};
use quorate::membership::MemberView;
use quorate::node::NodeHandle;
use quorate::proto::store::KubernetesSettings;
use quorate::runtime::{self, BoxFuture};
use quorate::storage::data_dir::KUBERNETES;
use quorate::tls::pem::certificates_from_pem;

use super::Cluster;
use super::service::NodeState;
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::sync::guard;

/// The programs of a control plane with pods.
const PROGRAMS: usize = 7;
/// One step in this many ends a program, and one more makes it hang.
const STEPS_PER_FAULT: u64 = 300;

/// All programs of a world, and the objects of their API.
#[derive(Default)]
pub(super) struct Pretence {
    /// Whether programs have stopped failing.
    pub(super) is_healed: bool,
    runs: BTreeMap<(Ipv4Addr, Program), Run>,
    starts: u64,
    nodes: BTreeSet<String>,
}

/// The state of a running program.
#[derive(Default)]
struct Run {
    /// The number of its start.
    id: u64,
    steps_to_ready: u64,
    /// Present after a signal that the program obeys.
    steps_to_end: Option<u64>,
    hangs: bool,
    /// An API server's key for service accounts.
    accounts_key: String,
    /// The file in which an API server finds the removed members.
    authorization: String,
}

impl Run {
    fn is_well(&self) -> bool {
        self.steps_to_ready == 0 && !self.hangs && self.steps_to_end.is_none()
    }
}

/// Starts Kubernetes beside a node.
pub(super) fn start(node: Arc<NodeHandle>, pretence: Arc<Mutex<Pretence>>) -> Kubernetes {
    let local = local(&node);
    let machine = Machine {
        address: local.address(&node.config().advertise_peer),
        pretence,
        running: Arc::default(),
    };
    Kubernetes::start(node, Arc::new(machine), local, None)
}

fn local(node: &NodeHandle) -> Local {
    Local {
        directory: node.config().data_dir.join(KUBERNETES),
        store: "unix:///pretended".to_owned(),
        enable: Some(KubernetesSettings {
            pod_range: "172.16.0.0/16".to_owned(),
            service_range: "172.17.0.0/16".to_owned(),
            ..KubernetesSettings::default()
        }),
        node_ip: None,
        machine_ip: None,
        api_port: 6443,
        api_minor: 34,
        version: "1.34.0".to_owned(),
        pods: Some(Pods {
            minor: 34,
            ..Pods::default()
        }),
    }
}

/// A machine, for the life of one node.
struct Machine {
    address: Ipv4Addr,
    pretence: Arc<Mutex<Pretence>>,
    running: Arc<Mutex<BTreeSet<Program>>>,
}

fn flag<'a>(arguments: &'a [String], name: &str) -> &'a str {
    let mut values = arguments.iter().filter_map(|it| it.strip_prefix(name));
    values
        .find_map(|it| it.strip_prefix('='))
        .unwrap_or_default()
}

fn read(path: &str) -> io::Result<String> {
    let bytes = runtime::disk().read(Path::new(path))?;
    String::from_utf8(bytes.ok_or(io::ErrorKind::NotFound)?).map_err(io::Error::other)
}

impl Host for Machine {
    fn start(&self, program: Program, arguments: &[String]) -> io::Result<Box<dyn Process>> {
        let mut run = Run {
            steps_to_ready: 1 + runtime::random() % 20,
            ..Run::default()
        };
        if program == Program::ApiServer {
            let authority = read(flag(arguments, "--client-ca-file"))?;
            let authority = certificates_from_pem(&authority).map_err(io::Error::other)?;
            let own = read(flag(arguments, "--tls-cert-file"))?;
            let own = Credential::from_pem(own.as_bytes(), &authority[0]);
            if own.is_none_or(|own| own.validity.not_after < runtime::wall()) {
                return Err(io::Error::other("its certificate is invalid"));
            }
            run.accounts_key = read(flag(arguments, "--service-account-signing-key-file"))?;
        }
        let is_first = guard(&self.running).insert(program);
        assert!(is_first, "{program} runs twice at {}", self.address);
        let mut pretence = guard(&self.pretence);
        pretence.starts += 1;
        run.id = pretence.starts;
        let process = Pretended {
            key: (self.address, program),
            id: run.id,
            arguments: arguments.to_vec(),
            pretence: Arc::clone(&self.pretence),
            running: Arc::clone(&self.running),
        };
        pretence.runs.insert(process.key, run);
        Ok(Box::new(process))
    }

    fn request(&self, request: Request) -> BoxFuture<'_, io::Result<(u16, Vec<u8>)>> {
        Box::pin(async move {
            let (status, body) = self.respond(&request).ok_or(io::ErrorKind::TimedOut)?;
            Ok((status, body.into_bytes()))
        })
    }

    fn perform(&self, chore: Chore) -> BoxFuture<'_, Result<(), String>> {
        if let Chore::SetNetwork(network) = chore {
            let others = network.routes.iter().map(|(subnet, _)| *subnet);
            let subnets: Vec<_> = others.chain(network.own).collect();
            let distinct: BTreeSet<_> = subnets.iter().collect();
            assert_eq!(
                distinct.len(),
                subnets.len(),
                "two members share a pod subnet"
            );
        }
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Machine {
    fn respond(&self, request: &Request) -> Option<(u16, String)> {
        let mut pretence = guard(&self.pretence);
        let key = match request.authority {
            Some(_) => (*request.address.ip(), Program::ApiServer),
            None => (self.address, Program::Kubelet),
        };
        let server = pretence.runs.get(&key).filter(|run| run.is_well())?;
        let Some(rest) = request.path.strip_prefix("/api/v1/nodes") else {
            return Some((200, "{}".to_owned()));
        };
        let client = request.credential.as_ref()?;
        let is_denied = |group: &String| server.authorization.contains(group.as_str());
        if client.subject.groups.iter().any(is_denied) {
            return Some((500, String::new()));
        }
        let object = |name: &str| {
            let metadata = format!(r#"{{"name":"{name}","labels":{{"quorate/member":""}}}}"#);
            let status = r#"{"conditions":[{"type":"Ready","status":"True"}]}"#;
            format!(r#"{{"metadata":{metadata},"status":{status}}}"#)
        };
        Some(match rest.strip_prefix('/') {
            None => {
                let items: Vec<_> = pretence.nodes.iter().map(|name| object(name)).collect();
                (200, format!(r#"{{"items":[{}]}}"#, items.join(",")))
            }
            Some(name) if !pretence.nodes.contains(name) => (404, String::new()),
            Some(name) => {
                if request.method.as_str() == "DELETE" {
                    pretence.nodes.remove(name);
                }
                (200, object(name))
            }
        })
    }
}

/// The supervisor's handle on a program.
struct Pretended {
    key: (Ipv4Addr, Program),
    id: u64,
    arguments: Vec<String>,
    pretence: Arc<Mutex<Pretence>>,
    running: Arc<Mutex<BTreeSet<Program>>>,
}

impl Process for Pretended {
    fn terminate(&mut self) {
        let steps = runtime::random() % 8;
        let mut pretence = guard(&self.pretence);
        if let Some(run) = pretence.runs.get_mut(&self.key).filter(|run| !run.hangs) {
            run.steps_to_end = Some(steps);
        }
    }

    fn kill(&mut self) {
        if let Some(run) = guard(&self.pretence).runs.get_mut(&self.key) {
            run.steps_to_end = Some(0);
        }
    }

    fn ended(&mut self) -> Option<String> {
        let (program, dice) = (self.key.1, runtime::random() % STEPS_PER_FAULT);
        // A read may cut the power, which drops programs. So the lock is taken afterwards.
        let reloaded = (program == Program::ApiServer)
            .then(|| read(flag(&self.arguments, "--authorization-config")).ok());
        let mut pretence = guard(&self.pretence);
        let may_fail = !pretence.is_healed;
        let run = pretence.runs.get_mut(&self.key)?;
        if let Some(steps) = &mut run.steps_to_end {
            *steps = steps.saturating_sub(1);
            return (*steps == 0).then(|| "after a signal".to_owned());
        }
        if run.hangs {
            return None;
        }
        if let Some(file) = reloaded.flatten() {
            run.authorization = file;
        }
        // Only these two are probed, so only their hanging can be noticed.
        let is_probed = matches!(program, Program::ApiServer | Program::Kubelet);
        run.hangs = may_fail && is_probed && run.is_well() && dice == 1;
        let becomes_ready = run.steps_to_ready == 1;
        run.steps_to_ready = run.steps_to_ready.saturating_sub(1);
        if becomes_ready && program == Program::Kubelet {
            let name = flag(&self.arguments, "--hostname-override");
            pretence.nodes.insert(name.to_owned());
        }
        (may_fail && dice == 0).then(|| "by itself".to_owned())
    }
}

impl Drop for Pretended {
    fn drop(&mut self) {
        guard(&self.running).remove(&self.key.1);
        guard(&self.pretence)
            .runs
            .retain(|_, run| run.id != self.id);
    }
}

impl Pretence {
    /// Checks the members at these addresses against the member view.
    fn check(&self, addresses: &[Ipv4Addr], view: &MemberView) -> Result<(), String> {
        let mut keys = BTreeSet::new();
        for address in addresses {
            let own = self.runs.iter().filter(|((at, _), _)| at == address);
            let well = own.filter(|(_, run)| run.is_well()).count();
            let server = self.runs.get(&(*address, Program::ApiServer));
            let Some(server) = server.filter(|_| well == PROGRAMS) else {
                return Err(format!(
                    "{well} of {PROGRAMS} programs are well at {address}"
                ));
            };
            keys.insert(&server.accounts_key);
            for removed in view.tombstones.keys() {
                if !server
                    .authorization
                    .contains(&format!("member:{:016x}", removed.0))
                {
                    return Err(format!("{address} accepts the removed member {removed}"));
                }
            }
        }
        if keys.len() > 1 {
            return Err("the API servers have different keys".to_owned());
        }
        let members = view.members.values().map(|row| row.name.clone());
        let members: BTreeSet<_> = members.collect();
        if self.nodes != members {
            return Err(format!(
                "the Nodes are {:?}, and the members {members:?}",
                self.nodes
            ));
        }
        Ok(())
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// Checks that all programs run, with the same keys, and that the Nodes are the members.
    pub(super) fn kubernetes_converged(&self) -> Result<(), NotYet> {
        if !self.options.kubernetes {
            return Ok(());
        }
        let up = |host: &HostId| match guard(&self.registry).get(host) {
            Some(NodeState::Up(node)) => node.upgrade(),
            _ => None,
        };
        let nodes: Vec<Arc<NodeHandle>> = self.nodes.iter().filter_map(up).collect();
        let address = |node: &Arc<NodeHandle>| local(node).address(&node.config().advertise_peer);
        let addresses: Vec<_> = nodes.iter().map(address).collect();
        let Some(view) = nodes.first().map(|node| node.replica().peers().view()) else {
            return Err(NotYet::Kubernetes("no node is up".to_owned()));
        };
        let pretence = Arc::clone(&guard(&self.operator).pretence);
        let checked = guard(&pretence).check(&addresses, &view);
        checked.map_err(NotYet::Kubernetes)
    }
}
