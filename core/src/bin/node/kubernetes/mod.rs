//! Kubernetes on the real machine.
//!
//! * `preflight`: checks the settings and the machine before anything is changed
//! * `options`: the operator's arguments, labels and taints for this machine
//! * `set`: changes the settings of the cluster
//! * `fetch`: downloads the programs that `releases` lists
//! * `programs`: finds the programs, and reads their versions
//! * `drop_ins`, `images`: the operator's folders of settings and of images
//! * `machine`: facts about the machine
//! * `trust`: the files that root may run
//! * `account`: the users and the files of programs without root
//! * `survivors`: the processes that outlive a node
//! * `remains`: removes what pods have left on a machine
//! * `host`: the real [`Host`](quorate::kubernetes::Host), with `process`, `http` and `changes`
//! * `kubectl`: runs kubectl for the node
//! * `addons`: `enable` and `disable`
//! * `network`: routes and rules, with `firewall`, `host_ports`, `probe_pod` and `api_address`
//! * `commands`: `kubectl`, `ctr`, `kubeconfig` and `rotate-kubernetes-keys`

mod account;
pub(crate) mod addons;
mod api_address;
mod changes;
pub(crate) mod commands;
mod drop_ins;
pub(crate) mod fetch;
mod firewall;
mod host;
mod host_ports;
mod http;
mod images;
mod kubectl;
mod machine;
mod network;
mod options;
mod preflight;
mod probe_pod;
pub(crate) mod process;
mod programs;
mod releases;
pub(crate) mod remains;
mod set;
mod survivors;
mod trust;

use std::sync::Arc;

use clap::ValueEnum;
use quorate::kubernetes::{Kubernetes, Local};
use quorate::node::NodeHandle;
use quorate::runtime::{self, Listener};
use serde::Deserialize;

use crate::exit::{Context, Exit, Failure};
use host::RealHost;
pub(crate) use preflight::{Joining, configure, has_kubernetes};
use programs::Programs;

/// Whether a node runs pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunsPods {
    /// Pods too. This needs root.
    Yes,
    /// Only the control plane.
    No,
}

/// Who connects the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PodNetwork {
    /// A bridge on each machine, and routes between the machines.
    Bridge,
    /// A plugin that you install, such as Calico or Cilium.
    None,
}

/// How soon the pods of a failed machine move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Timers {
    /// A Node fails after 16 s of silence, and its pods move 10 s later.
    Fast,
    /// The defaults of Kubernetes.
    Upstream,
}

/// A Kubernetes that has passed its checks.
pub(crate) struct Checked {
    local: Local,
    programs: Programs,
}

/// What a node runs of Kubernetes.
pub(crate) struct Runs {
    pub(crate) version: String,
    pub(crate) is_worker: bool,
    pub(crate) has_pods: bool,
}

/// A Kubernetes that only waits for its node.
pub(crate) struct Listening {
    checked: Checked,
    balancer: Box<dyn Listener>,
}

impl Checked {
    /// What this node runs, for the operator.
    pub(crate) fn runs(&self) -> Runs {
        Runs {
            version: self.local.version.clone(),
            is_worker: self.local.api_minor == 0,
            has_pods: self.local.pods.is_some(),
        }
    }

    /// Opens the balancer's port.
    pub(crate) async fn listen(self) -> Result<Listening, Failure> {
        let address = self.local.balancer().to_string();
        let balancer = runtime::listen(&address).await;
        Ok(Listening {
            balancer: balancer.context(Exit::InUse, format!("listening on {address}"))?,
            checked: self,
        })
    }
}

impl Listening {
    /// Starts Kubernetes beside a running node.
    pub(crate) fn start(self, node: Arc<NodeHandle>) -> Result<Kubernetes, Failure> {
        let Checked { local, programs } = self.checked;
        // Another user may have created the data directory since the first check.
        trust::check(&local.directory)?;
        if let Err(error) = options::remember(&local) {
            tracing::warn!(%error, "the next start needs --node-labels and --node-taints again");
        }
        if let Err(error) = programs.remember(&local.directory) {
            tracing::warn!(%error, "the next start needs --kubernetes-dir again");
        }
        let host = Arc::new(RealHost::new(programs, local.directory.join("logs")));
        tracing::info!(version = local.version, "starting Kubernetes");
        Ok(Kubernetes::start(node, host, local, Some(self.balancer)))
    }
}
