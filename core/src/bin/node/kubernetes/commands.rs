//! `quorate kubectl`, `ctr`, `kubeconfig` and `rotate-kubernetes-keys`, and what other commands add
//! for Kubernetes.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use clap::Args;
use quorate::kubernetes::{ADMIN_CONFIG, REMOTE_CONFIG, RUNTIME_SOCKET};
use quorate::proto::admin::{
    DrainRequest, KubernetesStatusReply, KubernetesStatusRequest, RotateKubernetesKeysRequest,
    SecretsKeyRequest,
};
use quorate::storage::data_dir::KUBERNETES;
use tonic::Code;

use super::images::CTR_TARGET;
use super::programs::{KUBECTL_LINK, Programs};
use super::trust;
use crate::commands::admin::client::{Client, call};
use crate::commands::admin::cluster::Target;
use crate::exit::{Context, Exit, Failure};
use crate::print::{self, say};

/// The long help of `quorate kubeconfig`.
pub(crate) const ABOUT_KUBECONFIG: &str = "\
Print a kubeconfig with all rights, and with a context for each API server.

It holds a private key, so treat it as a password. It is valid for more than three months.

If the cluster has --api-address, the file names that address and outlives every member. \
`quorate rotate-kubernetes-keys` revokes it. Otherwise it ends when this node is removed.";

/// The long help of `quorate rotate-kubernetes-keys`.
pub(crate) const ABOUT_ROTATE: &str = "\
Replace the CAs of Kubernetes and its key for service accounts, as after the theft of a machine.

Remove the stolen member and run `quorate rotate-ca --now` first. Each member stops \
using the old keys as soon as it hears of the new ones. It restarts its programs, so the API is \
away for a moment. Pods keep running, but those that use the API must be restarted.";

/// The long help of `quorate kubernetes secrets-key`.
pub(super) const ABOUT_SECRETS_KEY: &str = "\
Print the key that encrypts the Secrets in the store.

No snapshot has the key, and `quorate restore --secrets-key FILE` needs it. It never changes, so \
save it once, apart from the machines and from the snapshots.";

/// `quorate kubernetes secrets-key`
#[derive(Debug, Args)]
pub(crate) struct SecretsKeyArguments {
    #[command(flatten)]
    target: Target,
    /// If the cluster has no key, create one and encrypt all Secrets. This cannot be undone
    #[arg(long)]
    create: bool,
}

/// `quorate kubectl` and `quorate ctr`
#[derive(Debug, Args)]
pub(crate) struct ToolArguments {
    #[command(flatten)]
    target: Target,
    /// The arguments of the program.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Reads a kubeconfig that the node keeps up to date.
fn read_config(file: &Path) -> Result<String, Failure> {
    let shown = file.display();
    std::fs::read_to_string(file).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure::new(
            Exit::Unreachable,
            format!(
                "{shown} does not exist. Run this on a control plane of a cluster that was started with --kubernetes, after `quorate status --wait-ready`. Name its directory with --data-dir"
            ),
        ),
        _ => Failure::new(Exit::Failed, format!("reading {shown}: {error}")),
    })
}

/// `quorate kubectl`: becomes kubectl, and returns only with an error.
pub(crate) fn kubectl(arguments: &ToolArguments) -> Result<(), Failure> {
    let directory = arguments.target.data_dir.join(KUBERNETES);
    let config = directory.join(ADMIN_CONFIG);
    read_config(&config)?;
    if !trust::check(&config)? {
        return Err("the file has disappeared").context(Exit::Usage, config.display());
    }
    let programs = Programs::new(None, &directory)?;
    let linked = Some(directory.join(KUBECTL_LINK)).filter(|link| link.is_file());
    let kubectl = linked.map_or_else(|| programs.file("kubectl"), Ok);
    let kubectl = kubectl.context(Exit::Failed, "looking for kubectl")?;
    trust::check(&kubectl)?;
    let mut command = Command::new(&kubectl);
    let error = command
        .args(&arguments.arguments)
        .env("KUBECONFIG", config)
        .exec();
    Err(error).context(Exit::Failed, kubectl.display())
}

/// `quorate ctr`: becomes ctr, and returns only with an error.
pub(crate) fn ctr(arguments: &ToolArguments) -> Result<(), Failure> {
    let advice = "Run this as root, on a machine whose node runs pods";
    if let Err(error) = std::os::unix::net::UnixStream::connect(RUNTIME_SOCKET) {
        return Err(format!("{error}. {advice}")).context(Exit::Unreachable, RUNTIME_SOCKET);
    }
    let ctr = Programs::new(None, &arguments.target.data_dir.join(KUBERNETES))?.file("ctr");
    let ctr = ctr.context(Exit::Failed, "looking for ctr")?;
    let error = Command::new(&ctr)
        .args(CTR_TARGET)
        .args(&arguments.arguments)
        .exec();
    Err(error).context(Exit::Failed, ctr.display())
}

/// `quorate kubeconfig`
pub(crate) fn kubeconfig(target: &Target) -> Result<(), Failure> {
    let file = target.data_dir.join(KUBERNETES).join(REMOTE_CONFIG);
    print::text(&read_config(&file)?);
    Ok(())
}

/// `quorate rotate-kubernetes-keys`
pub(crate) fn rotate_keys(target: &Target) -> Result<(), Failure> {
    let done = call(&target.data_dir, async |mut node| {
        Ok(node
            .rotate_kubernetes_keys(RotateKubernetesKeysRequest {})
            .await?)
    })?;
    say!("{}", done.into_inner().text);
    Ok(())
}

/// `quorate kubernetes secrets-key`
pub(super) fn secrets_key(arguments: &SecretsKeyArguments) -> Result<(), Failure> {
    let create = arguments.create;
    let done = call(&arguments.target.data_dir, async |mut node| {
        Ok(node
            .export_secrets_key(SecretsKeyRequest { create })
            .await?)
    })?;
    say!("{}", done.into_inner().text);
    Ok(())
}

/// The state of Kubernetes. `None` if the node does not run it.
pub(crate) async fn status(node: &mut Client) -> Option<KubernetesStatusReply> {
    let reply = node.kubernetes_status(KubernetesStatusRequest {}).await;
    reply.ok().map(tonic::Response::into_inner)
}

/// Drains this member's Node, if it has one. Returns whether it has.
pub(crate) fn drain(target: &Target) -> Result<bool, Failure> {
    let text = call(&target.data_dir, async |mut node| {
        match node.drain(DrainRequest {}).await {
            Ok(done) => Ok(done.into_inner().text),
            // The node does not run Kubernetes.
            Err(status) if status.code() == Code::Unavailable => Ok(String::new()),
            Err(status) => Err(status.into()),
        }
    })?;
    if !text.is_empty() {
        say!("{text}");
    }
    Ok(!text.is_empty())
}

/// Says what is left to do for Kubernetes after a removal or a rotation of the CAs.
pub(crate) fn advise(target: &Target, has_rotated: bool) {
    let state = call(&target.data_dir, async |mut node| {
        Ok(status(&mut node).await)
    });
    match state.ok().flatten() {
        Some(state) if state.keys_exposed => say!(
            "A removed control plane knows the keys of Kubernetes. If its disk is not safe, run `quorate rotate-ca --now` \
             unless you just did, and then `quorate rotate-kubernetes-keys`."
        ),
        Some(_) if has_rotated => {
            say!(
                "The keys of Kubernetes are unchanged. `quorate rotate-kubernetes-keys` replaces them."
            );
        }
        _ => {}
    }
}
