//! Fake programs of Kubernetes.
//!
//! A program starts slowly, and keeps what it has read then. Until the heal it may end, or hang and
//! ignore SIGTERM, and a change of the machine may fail. A program makes a step whenever its
//! supervisor looks at it. The API servers share one set of Nodes, and requests reach them through
//! no network.
//!
//! These invariants hold at all times, and a broken one is a panic of the node:
//!
//! * No program runs twice on a machine.
//! * No start breaks the rules of version skew.
//! * No certificate expires while its program runs.
//! * A worker has neither a program nor a key of the control plane.
//! * No two members share a pod subnet.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::kubernetes::host::{
    Credential, Host, MachineChange, Network, Probe, Process, Program, Request,
};
use quorate::kubernetes::{Error, Reporter};
use quorate::node::NodeHandle;
use quorate::runtime::{self, BoxFuture, WallTime};
use quorate::tls::pem::certificates_from_pem;

use super::fake_files::{Files, flag, login, read};
use super::fake_objects::Objects;
use super::fake_settings::Settings;
use crate::host::HostId;

/// The beginnings of the names of all files that a worker may have in `pki`.
const WORKER_KEYS: [&str; 4] = ["kubelet.", "kubelet-server.", "proxy.", "dns."];
/// One step in this many ends a program, and one more makes it hang.
const STEPS_PER_FAULT: u64 = 300;

/// All programs of a world, and the objects of their API.
#[derive(Default)]
pub(super) struct Fakes {
    /// Whether programs have stopped failing.
    pub(super) is_healed: bool,
    /// The versions on each machine that has been upgraded.
    pub(super) installed: BTreeMap<HostId, Versions>,
    pub(super) runs: BTreeMap<(HostId, Program), Run>,
    pub(super) nodes: BTreeSet<String>,
    settings: Settings,
    pub(super) hosts: BTreeMap<HostId, HostState>,
    /// What removed members have left on their machines.
    pub(super) leftovers: BTreeMap<HostId, String>,
    /// How often an operator has asked for new keys, or a file with the keys was lost.
    pub(super) reasons_for_keys: usize,
    /// The members whose Node a supervisor has deleted while their kubelet ran.
    pub(super) evicted: BTreeSet<u64>,
    pub(super) objects: Objects,
    /// The machine that has last renewed the API address.
    pub(super) last_holder: Option<HostId>,
    starts: u64,
}

/// What a supervisor sets on its machine beside files.
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
#[derive(Default)]
pub(super) struct HostState {
    pub(super) reporter: Option<Reporter>,
    pub(super) member: u64,
    pub(super) network: Option<Network>,
    /// Whether the kernel has the rules that kube-proxy writes at its start.
    pub(super) has_service_rules: bool,
    /// Whether it drops the packets of pods and of other machines, except those of the store.
    pub(super) has_firewall: bool,
    /// While it holds the API address: its renewals in a row that followed another machine's.
    pub(super) address_turns: Option<u32>,
    /// Whether the present containerd has the pause image.
    pub(super) has_image: bool,
    pub(super) has_pods: bool,
    /// Whether the node of a removed member is cleaning the machine.
    pub(super) is_cleaning: bool,
}

impl Fakes {
    pub(super) fn host(&mut self, host: HostId) -> &mut HostState {
        self.hosts.entry(host).or_default()
    }

    fn change(&mut self, host: HostId, change: MachineChange, dice: u64) -> Result<(), Error> {
        let fails = !self.is_healed && dice.is_multiple_of(8);
        let has_kubelet = self.runs.contains_key(&(host, Program::Kubelet));
        let state = self.host(host);
        match change {
            // A kubelet starts the pods again.
            MachineChange::RemovePods => state.has_pods = has_kubelet,
            MachineChange::RemoveNetwork => state.network = None,
            MachineChange::RemoveServiceRules => state.has_service_rules = false,
            MachineChange::ReleaseAddress(_) => state.address_turns = None,
            // Renewals are frequent, so they fail more rarely.
            MachineChange::HoldAddress(_) if !(fails && dice.is_multiple_of(64)) => {
                self.hold_address(host);
            }
            MachineChange::AnnounceAddress(_) => {
                assert!(state.address_turns.is_some(), "no address to announce");
            }
            _ if fails => return Err(Error::Transient("a tool has failed".to_owned())),
            MachineChange::PrepareRuntime => state.has_image = true,
            MachineChange::SetRoutes(_)
            | MachineChange::RestoreHostPorts(_)
            | MachineChange::FindImage { .. }
            | MachineChange::PrepareAddress(..)
            | MachineChange::HoldAddress(_)
            | MachineChange::RemoveAddressRules => {}
            MachineChange::SetNetwork(network) => {
                let mut subnets = BTreeSet::from_iter(network.own);
                let are_distinct = network.routes.iter().all(|route| subnets.insert(route.0));
                assert!(are_distinct, "two members share a pod subnet");
                state.network = Some(network);
            }
        }
        Ok(())
    }

    /// Checks the running programs by the rules of Kubernetes, and not by the node's code.
    fn assert_no_skew(&self) {
        let minors = |wanted: Program| {
            let runs = self.runs.iter().filter(move |((_, it), _)| *it == wanted);
            runs.map(|(_, run)| run.minor)
        };
        for api in minors(Program::ApiServer) {
            let is_near = minors(Program::ApiServer).all(|other| other.abs_diff(api) <= 1)
                && minors(Program::Kubelet).all(|kubelet| (api - 3..=api).contains(&kubelet));
            assert!(is_near, "a version is too far from kube-apiserver 1.{api}");
        }
    }
}

/// The minor versions of a machine's programs.
#[derive(Clone, Copy)]
pub(super) struct Versions {
    pub(super) api: u32,
    pub(super) kubelet: u32,
}

impl Versions {
    pub(super) const FIRST: Self = Self {
        api: 34,
        kubelet: 34,
    };
}

/// The state of a running program.
#[derive(Default)]
pub(super) struct Run {
    /// The number of its start.
    id: u64,
    minor: u32,
    steps_to_ready: u64,
    /// Present after a signal that the program obeys.
    steps_to_end: Option<u64>,
    hangs: bool,
    /// Whether it works, but responds to nothing in time.
    pub(super) is_slow: bool,
    cpu_time: u64,
    /// What it has read at its start.
    pub(super) files: Files,
    /// The file in which an API server finds the members.
    authorization: String,
    /// All versions of that file since its start. Their members may have open watches.
    pub(super) authorized: String,
}

impl Run {
    pub(super) fn is_well(&self) -> bool {
        self.steps_to_ready == 0 && !self.hangs && !self.is_slow && self.steps_to_end.is_none()
    }
}

/// A machine, for the life of one node.
pub(super) struct Machine {
    pub(super) node: Arc<NodeHandle>,
    pub(super) host: HostId,
    pub(super) directory: PathBuf,
    pub(super) is_worker: bool,
    pub(super) versions: Versions,
    pub(super) fakes: Arc<Mutex<Fakes>>,
    pub(super) running: Arc<Mutex<BTreeSet<Program>>>,
}

/// Verifies the certificate of a program, and returns its end. containerd has none.
fn verify(program: Program, arguments: &[String]) -> io::Result<Option<WallTime>> {
    let file = |name| read(flag(arguments, name));
    let config = match program {
        Program::Containerd => return Ok(None),
        Program::ApiServer => None,
        Program::Dns => Some(read(file("-conf")?.split('"').nth(1).unwrap_or_default())?),
        _ => Some(file("--kubeconfig")?),
    };
    let (authority, own) = match config {
        None => (file("--client-ca-file")?, file("--tls-cert-file")?),
        Some(config) => login(&config)?,
    };
    let authority = certificates_from_pem(&authority).map_err(io::Error::other)?;
    let own = Credential::from_pem(own.as_bytes(), &authority[0]);
    match own.map(|own| own.validity.not_after) {
        Some(end) if runtime::wall() < end => Ok(Some(end)),
        _ => Err(io::Error::other("its certificate is invalid")),
    }
}

impl Host for Machine {
    fn start(&self, program: Program, arguments: &[String]) -> io::Result<Box<dyn Process>> {
        let is_control_plane = matches!(
            program,
            Program::ApiServer | Program::ControllerManager | Program::Scheduler
        );
        assert!(
            !(is_control_plane && self.is_worker),
            "a worker starts {program}"
        );
        let expires = verify(program, arguments)?;
        let mut run = Run {
            minor: match is_control_plane {
                true => self.versions.api,
                false => self.versions.kubelet,
            },
            steps_to_ready: 1 + runtime::random() % 20,
            files: Files::read(arguments)?,
            ..Run::default()
        };
        let (member, view) = (
            self.node.identity().node.0,
            self.node.replica().peers().view(),
        );
        self.fakes
            .lock()
            .settings
            .start(program, &run.files, member, &view)?;
        let is_first = self.running.lock().insert(program);
        assert!(is_first, "{program} runs twice on {}", self.host);
        run.id = {
            let mut fakes = self.fakes.lock();
            fakes.starts += 1;
            fakes.starts
        };
        let process = FakeProcess {
            key: (self.host, program),
            expires,
            id: run.id,
            arguments: arguments.to_vec(),
            fakes: Arc::clone(&self.fakes),
            running: Arc::clone(&self.running),
        };
        // After `process`, whose drop in a panic needs the lock.
        let mut fakes = self.fakes.lock();
        fakes.runs.insert(process.key, run);
        fakes.host(self.host).has_image &= program != Program::Containerd;
        fakes.host(self.host).has_pods |= program == Program::Kubelet;
        fakes.assert_no_skew();
        Ok(Box::new(process))
    }

    fn request(&self, request: Request) -> BoxFuture<'_, io::Result<(u16, Vec<u8>)>> {
        Box::pin(async move {
            let (status, body) = self.respond(&request).ok_or(io::ErrorKind::TimedOut)?;
            Ok((status, body.into_bytes()))
        })
    }

    fn kubectl<'a>(
        &'a self,
        line: &'a str,
        manifest: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let mut output = String::new();
            for object in serde_json::Deserializer::from_slice(&manifest).into_iter() {
                let dice = runtime::random() % 200;
                runtime::sleep(std::time::Duration::from_millis(dice)).await;
                let mut fakes = self.fakes.lock();
                if dice < 10 && !fakes.is_healed {
                    return Err(Error::NeedsOperator("an object is refused".to_owned()));
                }
                output += &fakes
                    .objects
                    .kubectl(line, object.expect("the manifest is JSON"));
            }
            Ok(output.into_bytes())
        })
    }

    fn probe(&self, probe: Probe) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(std::future::ready(
            self.fakes.lock().probe(self.host, probe),
        ))
    }

    fn perform(&self, change: MachineChange) -> BoxFuture<'_, Result<(), Error>> {
        let dice = runtime::random();
        let outcome = self.fakes.lock().change(self.host, change, dice);
        if self.is_worker {
            let keys = runtime::disk().list(&self.directory.join("pki"));
            for name in keys.unwrap_or_default() {
                let is_own = WORKER_KEYS.iter().any(|own| name.starts_with(own));
                assert!(is_own, "a worker has the key {name}");
            }
        }
        Box::pin(std::future::ready(outcome))
    }
}

impl Machine {
    fn respond(&self, request: &Request) -> Option<(u16, String)> {
        let mut fakes = self.fakes.lock();
        let is_asked = |(host, program): &(HostId, Program)| match request.authority {
            Some(_) if request.address.ip().is_loopback() => {
                let asked = (*program, request.address.port());
                *host == self.host
                    && matches!(
                        asked,
                        (Program::ControllerManager, 10257) | (Program::Scheduler, 10259)
                    )
            }
            Some(_) => {
                let ip = *request.address.ip();
                *program == Program::ApiServer
                    && (host.ip() == ip.to_string()
                        || quorate_simulator::dhcp_address(Some(*host)) == ip)
            }
            None if request.path == "/metrics" => *host == self.host && *program == Program::Proxy,
            None => *host == self.host && *program == Program::Kubelet,
        };
        let mut runs = fakes.runs.iter();
        let (_, server) = runs.find(|(key, run)| is_asked(key) && run.is_well())?;
        if request.path == "/metrics" {
            let metric = "kubeproxy_sync_proxy_rules_last_timestamp_seconds 1.7e+09";
            return Some((200, metric.to_owned()));
        }
        let Some(rest) = request.path.strip_prefix("/api/v1/nodes") else {
            let response = fakes.objects.respond(request);
            let (status, body) = response.unwrap_or((200, serde_json::json!({})));
            return Some((status, body.to_string()));
        };
        let client = request.credential.as_ref()?;
        if client
            .subject
            .groups
            .iter()
            .any(|it| it.starts_with("member:") && !server.authorization.contains(it))
        {
            return Some((500, String::new()));
        }
        let object = |name: &str| {
            let metadata = format!(r#"{{"name":"{name}","labels":{{"quorate/member":""}}}}"#);
            let status = r#"{"conditions":[{"type":"Ready","status":"True"}]}"#;
            format!(r#"{{"metadata":{metadata},"status":{status}}}"#)
        };
        Some(match rest.strip_prefix('/') {
            None => {
                let items: Vec<_> = fakes.nodes.iter().map(|name| object(name)).collect();
                (200, format!(r#"{{"items":[{}]}}"#, items.join(",")))
            }
            Some(name) if !fakes.nodes.contains(name) => (404, String::new()),
            Some(name) => {
                if request.method.as_str() == "DELETE" {
                    fakes.nodes.remove(name);
                    let kubelet = fakes.runs.iter().find(|((host, program), run)| {
                        host.to_string() == name && *program == Program::Kubelet && run.is_well()
                    });
                    let member = kubelet.map(|((host, _), _)| fakes.hosts[host].member);
                    fakes.evicted.extend(member);
                }
                (200, object(name))
            }
        })
    }
}

/// The supervisor's handle on a program.
struct FakeProcess {
    key: (HostId, Program),
    /// The end of the certificate that it has read.
    expires: Option<WallTime>,
    id: u64,
    arguments: Vec<String>,
    fakes: Arc<Mutex<Fakes>>,
    running: Arc<Mutex<BTreeSet<Program>>>,
}

impl Process for FakeProcess {
    fn terminate(&mut self) {
        let steps = runtime::random() % 8;
        let mut fakes = self.fakes.lock();
        if let Some(run) = fakes.runs.get_mut(&self.key).filter(|run| !run.hangs) {
            run.steps_to_end = Some(steps);
        }
    }

    fn kill(&mut self) {
        if let Some(run) = self.fakes.lock().runs.get_mut(&self.key) {
            run.steps_to_end = Some(0);
        }
    }

    fn cpu_time(&self) -> u64 {
        self.fakes
            .lock()
            .runs
            .get(&self.key)
            .map_or(0, |run| run.cpu_time)
    }

    fn ended(&mut self) -> Option<String> {
        let (program, dice) = (self.key.1, runtime::random() % STEPS_PER_FAULT);
        // A read may cut the power, which drops programs. So the lock is taken afterwards.
        let reloaded = (program == Program::ApiServer)
            .then(|| read(flag(&self.arguments, "--authorization-config")).ok());
        let has_expired = |end: Option<WallTime>| end.is_some_and(|end| end <= runtime::wall());
        if program == Program::ApiServer && has_expired(self.expires) {
            // Only this program reads its certificate again.
            self.expires = verify(program, &self.arguments).unwrap_or(self.expires);
        }
        assert!(
            !has_expired(self.expires),
            "the certificate of {program} has expired"
        );
        let mut fakes = self.fakes.lock();
        let may_fail = !fakes.is_healed;
        let run = fakes.runs.get_mut(&self.key)?;
        if let Some(steps) = &mut run.steps_to_end {
            *steps = steps.saturating_sub(1);
            return (*steps == 0).then(|| "after a signal".to_owned());
        }
        if run.hangs {
            return None;
        }
        run.cpu_time += 1;
        if let Some(file) = reloaded.flatten().filter(|it| *it != run.authorization) {
            run.authorized += &file;
            run.authorization = file;
        }
        // The others are not probed, so their hanging could not be noticed.
        let is_probed = !matches!(program, Program::Containerd | Program::Proxy | Program::Dns);
        run.hangs = may_fail && is_probed && run.is_well() && dice == 1;
        let becomes_ready = run.steps_to_ready == 1;
        run.steps_to_ready = run.steps_to_ready.saturating_sub(1);
        if becomes_ready && program == Program::Kubelet {
            let name = flag(&self.arguments, "--hostname-override");
            fakes.nodes.insert(name.to_owned());
        }
        fakes.host(self.key.0).has_service_rules |= becomes_ready && program == Program::Proxy;
        (may_fail && dice == 0).then(|| "by itself".to_owned())
    }
}

impl Drop for FakeProcess {
    fn drop(&mut self) {
        self.running.lock().remove(&self.key.1);
        self.fakes.lock().runs.retain(|_, run| run.id != self.id);
    }
}
