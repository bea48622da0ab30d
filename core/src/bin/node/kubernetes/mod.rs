//! Kubernetes on the real machine.
//!
//! * `preflight`: checks the settings and the machine before anything is changed
//! * `programs`: finds the programs, and reads their versions
//! * `machine`: facts about the machine
//! * `host`: the real [`Host`](quorate::kubernetes::Host), with `process`, `http` and `chores`
//! * `commands`: `kubectl`, `kubeconfig` and `rotate-kubernetes-keys`

mod chores;
pub(crate) mod commands;
mod host;
mod http;
mod machine;
mod preflight;
pub(crate) mod process;
mod programs;

use std::sync::Arc;

use clap::ValueEnum;
use quorate::kubernetes::{Kubernetes, Local};
use quorate::node::NodeHandle;
use quorate::runtime::{self, Listener};
use serde::Deserialize;

use crate::exit::{Context, Exit, Failure};
use host::RealHost;
pub(crate) use preflight::{Joining, configure};
use programs::Programs;

/// The link to kubectl in the node's directory, for commands that lack `--kubernetes-dir`.
const KUBECTL_LINK: &str = "kubectl";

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

/// A Kubernetes that only waits for its node.
pub(crate) struct Listening {
    checked: Checked,
    balancer: Box<dyn Listener>,
}

impl Checked {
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
    pub(crate) fn start(self, node: Arc<NodeHandle>) -> Kubernetes {
        let Checked { local, programs } = self.checked;
        if let Some(kubectl) = programs.found("kubectl") {
            // Without the link, `quorate kubectl` searches as `start` does.
            let link = local.directory.join(KUBECTL_LINK);
            let _ = std::fs::create_dir_all(&local.directory);
            let _ = std::fs::remove_file(&link);
            let _ = std::os::unix::fs::symlink(kubectl, link);
        }
        let host = Arc::new(RealHost::new(programs, local.directory.join("logs")));
        tracing::info!(version = local.version, "starting Kubernetes");
        Kubernetes::start(node, host, local, Some(self.balancer))
    }
}
