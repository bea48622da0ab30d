//! Checks the operator's arguments, labels and taints for one machine, and its optional ports.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io};

use quorate::kubernetes::{Argument, CONTROLLERS_PORT, Local, Options, SCHEDULER_PORT};
use quorate::runtime::{self, Access};
use quorate::state::kubernetes::check_name;

use crate::settings::Settings;

/// The labels and taints of the last start. `join --prepare` ends before a kubelet has used them.
const REMEMBERED: &str = "registration.json";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// The options as typed. `earlier` is the directory of Kubernetes, if this member has used it.
pub(super) fn read(typed: &Settings, earlier: Option<&Path>, errors: &mut Vec<String>) -> Options {
    let file = earlier.and_then(|directory| fs::read(directory.join(REMEMBERED)).ok());
    let (labels, taints) = file
        .and_then(|it| serde_json::from_slice(&it).ok())
        .unwrap_or_default();
    let options = Options {
        arguments: typed.arg.clone().unwrap_or_default(),
        labels: typed.node_labels.clone().unwrap_or(labels),
        taints: typed.node_taints.clone().unwrap_or(taints),
        api_names: typed.api_names.clone().unwrap_or_default(),
        keeps_secrets_plain: typed.encrypt_secrets == Some(false),
    };
    let wrong = options
        .arguments
        .iter()
        .filter_map(|it| Argument::parse(it).err());
    errors.extend(wrong.map(|error| format!("--arg {error}")));
    for label in options.labels.iter().filter(|it| !is_label(it)) {
        errors.push(format!("--node-labels {label:?}: write KEY=VALUE. A kubelet may not set most keys of kubernetes.io and k8s.io: use `kubectl label` for those"));
    }
    for taint in options.taints.iter().filter(|it| !is_taint(it)) {
        errors.push(format!(
            "--node-taints {taint:?}: write KEY=VALUE:EFFECT, with one of {}",
            EFFECTS.join(", ")
        ));
    }
    options
}

/// Keeps the labels and taints for the next start.
pub(super) fn remember(local: &Local) -> io::Result<()> {
    let content = serde_json::to_vec(&(&local.options.labels, &local.options.taints))?;
    runtime::disk().create_directory(&local.directory)?;
    runtime::disk().write(&local.directory.join(REMEMBERED), &content, Access::Private)
}

/// Whether this node gets the ports of the controllers and of the scheduler. The programs open them
/// much later, so a socket without a file tells other nodes of the machine that they are taken.
pub(super) fn has_health_ports() -> bool {
    static CLAIM: LazyLock<io::Result<UnixListener>> = LazyLock::new(|| {
        UnixListener::bind_addr(&SocketAddr::from_abstract_name("quorate-health-ports")?)
    });
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    CLAIM.is_ok() && is_free(CONTROLLERS_PORT) && is_free(SCHEDULER_PORT)
}

/// Whether a text has the form `[DOMAIN/]NAME[=VALUE]`.
fn is_pair(pair: &str) -> bool {
    let is_word = |word: &str| {
        let is_framed = word.trim_matches(['-', '_', '.']) == word && word.len() < 64;
        is_framed
            && word
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
    };
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    let (domain, name) = key.split_once('/').unwrap_or(("none", key));
    check_name(domain).is_ok() && !name.is_empty() && is_word(name) && is_word(value)
}

fn is_label(label: &str) -> bool {
    let domain = format!(".{}", label.split_once('/').unwrap_or_default().0);
    let is_in = |domains: [&str; 2]| domains.iter().any(|it| domain.ends_with(it));
    let key = label.split_once('=').unwrap_or_default().0;
    let is_allowed = !is_in([".kubernetes.io", ".k8s.io"])
        || is_in([".node.kubernetes.io", ".kubelet.kubernetes.io"])
        || matches!(
            key,
            "topology.kubernetes.io/zone" | "topology.kubernetes.io/region"
        );
    !key.is_empty() && is_pair(label) && is_allowed
}

fn is_taint(taint: &str) -> bool {
    taint
        .split_once(':')
        .is_some_and(|(pair, effect)| is_pair(pair) && EFFECTS.contains(&effect))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_taints_are_those_that_a_kubelet_takes() {
        assert!(
            ["disk=ssd", "a.io/b=", "topology.kubernetes.io/zone=x"]
                .into_iter()
                .all(is_label)
        );
        assert!(
            !["disk", "a=b c", "=b", "node-role.kubernetes.io/x="]
                .into_iter()
                .any(is_label)
        );
        assert!(is_taint("gpu=yes:NoSchedule") && is_taint("gpu:NoExecute"));
        assert!(!is_taint("gpu=yes") && !is_taint("gpu:Never"));
    }
}
