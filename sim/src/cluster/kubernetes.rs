//! The real supervisor of Kubernetes over fake programs, and what must hold after the heal.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::kubernetes::host::Program;
use quorate::kubernetes::{Kubernetes, Local, Pods};
use quorate::membership::MemberView;
use quorate::node::NodeHandle;
use quorate::proto::store::KubernetesSettings;
use quorate::storage::data_dir::KUBERNETES;

use super::Cluster;
use super::fake::{Fakes, Machine, Versions};
use super::service::SharedOperator;
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;

/// The number of programs on a worker.
const WORKER_PROGRAMS: usize = 4;
/// The number of programs on a control plane.
const ALL_PROGRAMS: usize = 7;

/// Starts Kubernetes beside a node.
pub(super) fn start(node: Arc<NodeHandle>, host: HostId, operator: &SharedOperator) -> Kubernetes {
    let fakes = Arc::clone(&operator.lock().fakes);
    let is_worker = operator.lock().worker == Some(host);
    let versions = fakes.lock().installed.get(&host).copied();
    let versions = versions.unwrap_or(Versions::FIRST);
    let local = Local {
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
        api_minor: versions.api,
        version: format!("1.{}.0", versions.api),
        pods: Some(Pods {
            minor: versions.kubelet,
            ..Pods::default()
        }),
    };
    let machine = Machine {
        host,
        directory: local.directory.clone(),
        is_worker,
        versions,
        fakes,
        running: Arc::default(),
    };
    Kubernetes::start(node, Arc::new(machine), local, None)
}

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

    /// Checks that all programs run, with the same keys, and that the Nodes are the members.
    pub(super) fn kubernetes_converged(&self) -> Result<(), NotYet> {
        if !self.options.kubernetes {
            return Ok(());
        }
        let Some(first) = self.nodes.iter().find_map(|host| self.inner(*host)) else {
            return Err(NotYet::Kubernetes("no node is up".to_owned()));
        };
        let fakes = Arc::clone(&self.operator.lock().fakes);
        let checked = self.check_programs(&fakes.lock(), &first.replica().peers().view());
        checked.map_err(NotYet::Kubernetes)
    }

    fn check_programs(&self, fakes: &Fakes, view: &MemberView) -> Result<(), String> {
        let mut keys = BTreeSet::new();
        for &host in &self.nodes {
            let wanted = match self.is_worker(host) {
                true => WORKER_PROGRAMS,
                false => ALL_PROGRAMS,
            };
            let own = fakes.runs.iter().filter(|((at, _), _)| *at == host);
            let well = own.filter(|(_, run)| run.is_well()).count();
            if well != wanted {
                return Err(format!("{well} of {wanted} programs are well on {host}"));
            }
            let Some(server) = fakes.runs.get(&(host, Program::ApiServer)) else {
                continue;
            };
            keys.insert(&server.accounts_key);
            let denies = |group: String| server.first_authorization.contains(&group);
            let mut removed = view.tombstones.keys();
            if let Some(id) = removed.find(|id| !denies(format!("member:{:016x}", id.0))) {
                return Err(format!("{host} may serve the removed member {id}"));
            }
        }
        if keys.len() > 1 {
            return Err("the API servers have different keys".to_owned());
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
