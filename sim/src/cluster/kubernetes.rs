//! What must hold for Kubernetes after the heal.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::kubernetes::host::Program;
use quorate::membership::MemberView;
use quorate::proto::admin::KubernetesStatusReply;
use quorate::runtime::{self, Found};
use quorate::storage::data_dir::KUBERNETES;

use super::Cluster;
use super::fake::{Fakes, Versions};
use super::fake_files::{Files, read};
use super::requests::TIMEOUT;
use crate::disk::DiskFault;
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;

/// The number of programs on a worker.
const WORKER_PROGRAMS: usize = 4;
/// The number of programs on a control plane.
const ALL_PROGRAMS: usize = 7;

impl<E: Engine> Cluster<'_, E> {
    /// Whether the machine joins as a worker.
    #[must_use]
    pub fn is_worker(&self, host: HostId) -> bool {
        self.operator.lock().worker == Some(host)
    }

    /// Installs these minor versions of the control plane and of the kubelet on a machine. Its node
    /// takes them at its next start.
    pub fn install_kubernetes(&mut self, number: u16, api: u32, kubelet: u32) {
        let fakes = Arc::clone(&self.operator.lock().fakes);
        let versions = Versions { api, kubelet };
        fakes.lock().installed.insert(HostId::new(number), versions);
    }

    /// Turns a firewall on or off that leaves only the store's port open.
    pub fn set_firewall(&mut self, number: u16, is_on: bool) {
        self.operator
            .lock()
            .fakes
            .lock()
            .host(HostId::new(number))
            .has_firewall = is_on;
    }

    /// Makes a running program slow or fast. Returns whether it was slow, which a restart ends.
    pub fn set_slow(&mut self, number: u16, program: Program, is_slow: bool) -> bool {
        let fakes = Arc::clone(&self.operator.lock().fakes);
        let mut fakes = fakes.lock();
        let run = fakes.runs.get_mut(&(HostId::new(number), program));
        run.is_some_and(|run| std::mem::replace(&mut run.is_slow, is_slow))
    }

    /// Whether a machine has taken the API address, and has neither released it nor started again.
    #[must_use]
    pub fn holds_api_address(&self, host: HostId) -> bool {
        self.operator
            .lock()
            .fakes
            .lock()
            .host(host)
            .address_turns
            .is_some()
    }

    /// What `quorate status` says about Kubernetes on a machine. `None` if its node is down.
    pub fn kubernetes_status(&mut self, host: HostId) -> Option<KubernetesStatusReply> {
        let reporter = self
            .operator
            .lock()
            .fakes
            .lock()
            .host(host)
            .reporter
            .clone()?;
        self.world.run(host, TIMEOUT, reporter.gather())?
    }

    /// Whether a removed member is cleaning this machine.
    pub(super) fn is_cleaning(&self, host: HostId) -> bool {
        self.operator.lock().fakes.lock().host(host).is_cleaning
    }

    /// Checks the programs, Nodes, routes and files against the members.
    pub(super) fn kubernetes_converged(&mut self) -> Result<(), NotYet> {
        if !self.options.kubernetes {
            return Ok(());
        }
        let Some(first) = self.nodes.iter().find_map(|host| self.inner(*host)) else {
            return Err(NotYet::Kubernetes("no node is up".to_owned()));
        };
        let fakes = Arc::clone(&self.operator.lock().fakes);
        let view = first.replica().peers().view();
        drop(first);
        self.check_programs(&fakes.lock(), &view)
            .map_err(NotYet::Kubernetes)?;
        self.check_machines(&mut fakes.lock())
            .map_err(NotYet::Kubernetes)?;
        for host in self.nodes.clone() {
            let check = check_files(&mut fakes.lock(), host, Arc::clone(&view));
            let checked = self.world.run(host, TIMEOUT, check);
            let checked = checked.unwrap_or_else(|| Err("the node is down".to_owned()));
            checked.map_err(|why| NotYet::Kubernetes(format!("on {host} {why}")))?;
        }
        let holders = self
            .nodes
            .iter()
            .filter(|it| self.holds_api_address(**it))
            .count();
        let status = self.kubernetes_status(self.nodes[0]).unwrap_or_default();
        if holders != 1 || !status.ready {
            let why = format!("{holders} machines hold the API address; {}", status.text);
            return Err(NotYet::Kubernetes(why));
        }
        Ok(())
    }

    fn check_machines(&self, fakes: &mut Fakes) -> Result<(), String> {
        fakes.objects.converged()?;
        for (host, left) in &fakes.leftovers {
            // An error of the disk ends the removal of files.
            let fired = self.world.machine(*host).disk().fired();
            if !(left.starts_with('/') && fired.contains_key(&DiskFault::SyncError)) {
                return Err(format!("a removed member has left {left} on {host}"));
            }
        }
        // The routes of a machine and its own subnet are the same table everywhere.
        let mut tables = BTreeSet::new();
        for &host in &self.nodes {
            let state = fakes.host(host);
            let network = state
                .network
                .as_ref()
                .ok_or(format!("{host} has no pod network"))?;
            let routes = network
                .routes
                .iter()
                .map(|(to, via)| (*to, via.to_string()));
            let table =
                BTreeSet::from_iter(routes.chain(network.own.map(|own| (own, self.peer_ip(host)))));
            let is_whole = table.len() == self.nodes.len();
            tables.insert(table);
            if !is_whole || tables.len() > 1 {
                return Err(format!("{host} has other routes than the members need"));
            }
            if !state.has_service_rules {
                return Err(format!("{host} lacks the rules for Services"));
            }
            if !state.has_image {
                return Err(format!("{host} lacks the pause image"));
            }
        }
        Ok(())
    }

    fn check_programs(&self, fakes: &Fakes, view: &MemberView) -> Result<(), String> {
        let mut keys = BTreeSet::new();
        for &host in &self.nodes {
            let wanted = match self.is_worker(host) {
                true => WORKER_PROGRAMS,
                false => ALL_PROGRAMS,
            };
            let own = fakes.runs.iter().filter(|((at, _), _)| *at == host);
            own.clone()
                .try_for_each(|(key, run)| super::fake_settings::check(key.1, &run.files, view))?;
            let well = own.filter(|(_, run)| run.is_well()).count();
            if well != wanted {
                return Err(format!("{well} of {wanted} programs are well on {host}"));
            }
            let Some(server) = fakes.runs.get(&(host, Program::ApiServer)) else {
                continue;
            };
            keys.insert(server.files.of("--service-account-signing-key-file"));
            // A member that was removed after the start may still have open watches.
            let denies = |group: String| !server.authorized.contains(&group);
            let mut removed = view.tombstones.keys();
            if let Some(id) = removed.find(|id| !denies(format!("member:{:016x}", id.0))) {
                return Err(format!("{host} may serve the removed member {id}"));
            }
        }
        if keys.len() > 1 {
            return Err("the API servers have different keys".to_owned());
        }
        // New keys void every kubeconfig. A member that is gone may have been their only holder.
        let reasons = fakes.reasons_for_keys + view.tombstones.len() + self.damaged.len();
        let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
        if keys.is_some_and(|keys| keys.generation > 1 + reasons as u64) {
            return Err("the keys were replaced without a reason".to_owned());
        }
        if let Some(row) = view
            .members
            .values()
            .find(|it| fakes.evicted.contains(&it.id))
        {
            return Err(format!("the Node of the member {} was deleted", row.name));
        }
        let members = view.members.values().map(|row| row.name.clone());
        let (members, nodes): (BTreeSet<_>, _) = (members.collect(), &fakes.nodes);
        if *nodes != members {
            return Err(format!(
                "the Nodes are {nodes:?}, and the members {members:?}"
            ));
        }
        Ok(())
    }
}

/// A task for `host` that compares its files with what its programs and its operator need.
fn check_files(
    fakes: &mut Fakes,
    host: HostId,
    view: Arc<MemberView>,
) -> impl Future<Output = Result<(), String>> + use<> {
    let subnet = fakes.host(host).network.as_ref().and_then(|it| it.own);
    let runs = fakes.runs.iter().filter(|((at, _), _)| *at == host);
    let mut readers = Vec::from_iter(runs.map(|(key, run)| (key.1.name(), run.files.clone())));
    async move {
        let path = |name| format!("/data/{KUBERNETES}/{name}");
        let plugins = read(&path("net.d/10-pods.conflist")).unwrap_or_default();
        if !subnet.is_some_and(|subnet| plugins.contains(&subnet.to_string())) {
            return Err("pods get no addresses of its subnet".to_owned());
        }
        if readers.len() == ALL_PROGRAMS {
            let configs = Files::read(&["etc/admin.conf", "etc/remote.conf"].map(path));
            readers.push(("kubectl", configs.or(Err("a kubeconfig is missing"))?));
            if !matches!(
                runtime::disk().find(path("pki/secrets").as_ref()),
                Ok(Found::File)
            ) {
                return Err("the keys are only in memory".to_owned());
            }
        }
        let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
        let keys = keys.ok_or("programs run without keys")?;
        readers
            .iter()
            .try_for_each(|(name, files)| files.check(keys).map_err(|why| format!("{name} {why}")))
    }
}
