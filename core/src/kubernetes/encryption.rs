//! The encryption of Secrets in the store. These rules keep every Secret readable:
//!
//! * A cluster has one key for life, apart from its other keys. So the operator saves it once, and
//!   it opens every snapshot. The state has only its name.
//! * API servers write with the key only after all control planes have it, and read with it.
//! * A control plane asks for its seat only when it has the key on disk.
//! * A key in use is never replaced, and no file of another key is overwritten.
//! * A new Kubernetes on a store with encrypted Secrets takes the key that these name.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde::de::IgnoredAny;
use tonic::Code;

use super::arguments::{ENCRYPTION, sets_encryption};
use super::context::{Context, Seated};
use super::error::Error::{self, NeedsOperator, Transient};
use super::provision::{control_planes, in_time, propose, refusal};
use super::purpose::Purpose;
use super::{nodes, progress};
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::join::KubernetesSecretsRequest;
use crate::proto::store::kubernetes_change::Change;
use crate::proto::store::{Encryption, Kubernetes};
use crate::runtime;
use crate::state::kubernetes_secrets::StoredSecrets;
use crate::tls::secrets_key::{FOLDER, SecretsKey};

const INTERVAL: Duration = Duration::from_secs(2);
/// The backoff after a Secret could not be written again. Each attempt reads all Secrets.
const BACKOFF: Duration = Duration::from_secs(30);

fn state(view: &MemberView) -> Option<&Encryption> {
    view.kubernetes.as_ref()?.encryption.as_ref()
}

/// The keys in the folder, whatever the names of their files are.
fn stored(context: &Context) -> Result<Vec<SecretsKey>, Error> {
    let mut keys = Vec::new();
    let folder = context.local.directory.join(FOLDER);
    for name in runtime::disk().list(&folder).unwrap_or_default() {
        let file = context.read(&format!("{FOLDER}/{name}"))?;
        keys.extend(file.and_then(|file| SecretsKey::from_text(&file)));
    }
    Ok(keys)
}

/// The key of this name, if this node has it.
pub(super) fn find(context: &Context, name: &str) -> Result<Option<SecretsKey>, Error> {
    match context
        .held()
        .secrets_key
        .clone()
        .filter(|key| key.name() == name)
    {
        Some(key) => Ok(Some(key)),
        None => Ok(stored(context)?.into_iter().find(|key| key.name() == name)),
    }
}

/// Writes the file of a key, unless it is there and whole.
pub(super) async fn keep(context: &Context, key: &SecretsKey) -> Result<(), Error> {
    context.write(&key.file(), key.to_text().into_bytes()).await
}

/// Reads all Secrets of the store.
async fn survey(context: &Context) -> Result<StoredSecrets, Error> {
    let replica = context.node.replica();
    let (Some(read_index), Some(readers)) = (replica.read_index(), replica.committed()) else {
        return Err(Error::transient(
            "only a member with data can create the key of the Secrets",
        ));
    };
    if read_index.pass().await.is_err() {
        return Err(Error::transient("no quorum responds"));
    }
    runtime::blocking(move || readers.with(StoredSecrets::read))
        .await
        .map_err(Error::transient)
}

/// Whether the operator gives the API server an encryption of their own.
fn is_taken_over(context: &Context, kubernetes: &Kubernetes) -> bool {
    let rollout = kubernetes
        .rollout
        .iter()
        .filter(|it| !it.members.is_empty());
    let mut all = rollout
        .flat_map(|it| &it.settings)
        .chain(&kubernetes.settings);
    sets_encryption(&context.local.options.arguments)
        || all.any(|it| sets_encryption(&it.arguments))
}

/// Proposes a key for a cluster that has none in use. Returns whether the cluster has one now.
async fn create(
    context: &Context,
    kubernetes: &Kubernetes,
    is_wanted: bool,
) -> Result<bool, Error> {
    let _alone = context.proposing.lock().await;
    let mut secrets = survey(context).await?;
    let (key_name, in_use) = match secrets.encrypted.pop_first() {
        Some((name, _)) => (name, true),
        None if !is_wanted || secrets.has_foreign || is_taken_over(context, kubernetes) => {
            return Ok(false);
        }
        None => {
            let key = stored(context)?.pop().unwrap_or_else(SecretsKey::generate);
            keep(context, &key).await?;
            // No other member needs the key first.
            (
                key.name(),
                control_planes(context, &context.node.newest_view()).is_empty(),
            )
        }
    };
    let step = kubernetes.encryption.as_ref().map_or(0, |it| it.step) + 1;
    let encryption = Encryption {
        step,
        key_name,
        in_use,
        is_saved: false,
    };
    propose(context, Change::Encryption(encryption)).await?;
    Ok(true)
}

/// Gives a new Kubernetes its key, and gets the cluster's key for this control plane.
pub(super) async fn obtain(context: &Context, kubernetes: &Kubernetes) -> Result<(), Error> {
    if kubernetes.keys.is_none() && kubernetes.encryption.is_none() {
        create(
            context,
            kubernetes,
            !context.local.options.keeps_secrets_plain,
        )
        .await?;
    }
    let (view, held) = (context.view(), context.held());
    let is_missing = |it: &&Encryption| {
        held.secrets_key
            .as_ref()
            .is_none_or(|key| key.name() != it.key_name)
    };
    let Some(Encryption {
        key_name, in_use, ..
    }) = state(&view).filter(is_missing)
    else {
        return Ok(());
    };
    if sets_encryption(&context.local.options.arguments) {
        return Err(NeedsOperator(format!(
            "--{ENCRYPTION} would make the encrypted Secrets unreadable: leave it out"
        )));
    }
    let key = match find(context, key_name)? {
        Some(key) => Some(key),
        None => fetch(context, &view, key_name).await?,
    };
    match key {
        Some(key) => {
            keep(context, &key).await?;
            Arc::make_mut(&mut context.findings().held).secrets_key = Some(key);
            Ok(())
        }
        None if *in_use => Err(NeedsOperator(format!(
            "no member has {key_name}, the key of the Secrets: put the file from `quorate kubernetes secrets-key` into the folder {}. If it is lost, take a snapshot, and run `quorate restore --without-secrets`",
            context.local.directory.join(FOLDER).display()
        ))),
        None => {
            create(context, kubernetes, true).await?;
            Err(Error::transient(
                "the key of the Secrets was lost before its use, and is replaced",
            ))
        }
    }
}

/// Asks the other control planes for a key. `None` if each one says that it lacks the key.
async fn fetch(
    context: &Context,
    view: &MemberView,
    name: &str,
) -> Result<Option<SecretsKey>, Error> {
    let mut outcome = Ok(None);
    for node in control_planes(context, view) {
        let mut client = context.node.replica().peers().membership(node);
        let request = KubernetesSecretsRequest {
            generation: 0,
            key_name: name.to_owned(),
        };
        let response = client.share_secrets(in_time(context, request)).await;
        match response.map(|it| SecretsKey::from_text(&it.into_inner().secrets_key)) {
            Ok(Some(key)) if key.name() == name => return Ok(Some(key)),
            Err(status) if status.code() != Code::NotFound => {
                outcome = Err(Transient(format!(
                    "no member has handed over the key of the Secrets ({}): start that member",
                    refusal(view, node, status)
                )));
            }
            _ => {}
        }
    }
    outcome
}

/// Whether a removed member may delete its copy, because all other control planes have one.
pub(super) fn is_held_elsewhere(context: &Context) -> bool {
    let view = context.view();
    let others = control_planes(context, &view);
    !others.is_empty() && others.iter().all(|node| Seated::of(&view, *node).is_some())
}

/// The key for the operator. With `creates`, a cluster with plain Secrets begins to encrypt them.
pub(super) async fn export(context: &Context, creates: bool) -> Result<String, Error> {
    let refuse = |line: &str| Err(NeedsOperator(line.to_owned()));
    let kubernetes = context
        .node
        .newest_view()
        .kubernetes
        .clone()
        .unwrap_or_default();
    if creates && kubernetes.encryption.is_none() && !create(context, &kubernetes, true).await? {
        return refuse("the API servers have an encryption configuration of yours");
    }
    let Some(encryption) = state(&context.view()).cloned() else {
        return refuse("this cluster does not encrypt its Secrets: add --create to begin");
    };
    let Some(key) = find(context, &encryption.key_name)? else {
        return refuse("this member does not have the key: ask a control plane");
    };
    if !encryption.is_saved {
        // This only ends a reminder. The operator needs the key most when no quorum is left.
        let _ = propose(context, Change::KeySaved(encryption.key_name)).await;
    }
    Ok(key.to_text())
}

/// The line of `status` about a step that is left to do.
pub(super) fn line(view: &MemberView) -> Option<&'static str> {
    view.kubernetes.as_ref()?.keys.as_ref()?;
    match state(view) {
        None => Some(
            "secrets: Quorate does not encrypt them; to begin, run `quorate kubernetes secrets-key --create > FILE`",
        ),
        Some(it) if !it.in_use => {
            Some("secrets: encryption begins when all control planes are ready with the key")
        }
        Some(it) if !it.is_saved => Some(
            "secrets: a restore needs their key; run `quorate kubernetes secrets-key > FILE`, and keep the file elsewhere",
        ),
        Some(_) => None,
    }
}

/// While this node leads: puts the key into use, and then has the plain Secrets written again.
pub(super) async fn run(context: Arc<Context>) {
    loop {
        runtime::sleep(INTERVAL).await;
        let view = context.view();
        let Some(encryption) = state(&view).filter(|_| context.node.replica().leads()) else {
            context.note("secrets", None);
            continue;
        };
        let mut nodes = control_planes(&context, &view);
        nodes.push(context.me());
        let (responses, epoch) = (
            progress::gather(&context, nodes.clone()).await,
            progress::api_epoch(&view),
        );
        let has_followed = |node: &NodeId| match responses.get(node) {
            Some(response) => response.ready_epoch >= epoch,
            None => encryption.in_use,
        };
        if !nodes.iter().all(has_followed) {
            continue;
        }
        if encryption.in_use {
            let outcome = rewrite(&context).await;
            context.report("secrets", &outcome);
            // A member that is away may still write a plain Secret when it returns.
            if outcome.is_ok() && responses.len() == nodes.len() {
                return;
            }
            runtime::sleep(BACKOFF).await;
        } else {
            let next = Encryption {
                step: encryption.step + 1,
                in_use: true,
                ..encryption.clone()
            };
            // After an error the next round tries again.
            let _ = propose(&context, Change::Encryption(next)).await;
        }
    }
}

/// An API server stores even an empty change if the Secret was not written with its first key.
async fn rewrite(context: &Context) -> Result<(), Error> {
    let (plain, mut outcome) = (survey(context).await?.plain, Ok(()));
    for (done, (namespace, name)) in plain.iter().enumerate() {
        context.note(
            "secrets",
            Some(format!("{} are not encrypted yet", plain.len() - done)),
        );
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        let patch = nodes::call::<IgnoredAny>(
            context,
            Purpose::Admin,
            (Method::PATCH, &path),
            "{}".to_owned(),
        );
        outcome = outcome.and(patch.await.map(drop));
    }
    outcome.map_err(|error| error.reworded(|line| format!("some are not encrypted yet: {line}")))
}
