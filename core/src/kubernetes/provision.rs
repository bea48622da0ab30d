//! Obtains what the programs need: the cluster's settings, this member's seat, the shared secrets,
//! and the certificates. Each step may be repeated, and does nothing when its result is there.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tonic::{Code, Status};

use super::context::{Context, Held, RESTORE_INTERVAL, Seated};
use super::credential::Credential;
use super::encryption;
use super::error::Error::{self, NeedsOperator, Transient};
use super::purpose::Purpose;
use super::secrets::Secrets;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::join::{CertifyRequest, KubernetesSecrets, KubernetesSecretsRequest};
use crate::proto::store::command::Body;
use crate::proto::store::kubernetes_change::Change;
use crate::proto::store::{Kubernetes, KubernetesChange, KubernetesKeys, Member, Seat};
use crate::raft::rpc::peers::with_timeout;
use crate::runtime::{self, WallTime};
use crate::state::Response;
use crate::state::kubernetes::grant;
use crate::tls::{ApiKey, secrets_key};

const INTERVAL: Duration = Duration::from_millis(500);
/// A transient error this soon after the start is normal, because the store has no leader yet.
const SETTLING: Duration = Duration::from_secs(3);
/// The beginning of a reserved range, which no machine has.
const NOWHERE: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);

/// The secrets that the state names.
const SECRETS: &str = "pki/secrets";

/// The file of the secrets that this node has proposed. A proposal without a response may still
/// commit, so they are on disk first, and are proposed again until their generation is decided.
/// The name has the cluster's id, so that a new cluster in this directory gets new keys.
fn proposed(context: &Context) -> String {
    format!(
        "{SECRETS}.proposed.{:016x}",
        context.node.identity().cluster.0
    )
}

pub(super) async fn run(context: Arc<Context>) {
    let began = runtime::now();
    let mut restored = began;
    loop {
        let before = context.view();
        let mut outcome = provide(&context).await;
        if outcome.is_ok() && runtime::now() - restored >= RESTORE_INTERVAL {
            outcome = restore_keys(&context).await;
            restored = runtime::now();
        }
        context.findings().setup_error = outcome.clone().err();
        if runtime::now() - began < SETTLING {
            context.report_start("setup", &outcome);
        } else {
            context.report("setup", &outcome);
        }
        // A step that has changed the state allows the next one at once.
        if outcome.is_err() || before.kubernetes == context.view().kubernetes {
            runtime::sleep(INTERVAL).await;
        }
    }
}

async fn provide(context: &Context) -> Result<(), Error> {
    let view = context.view();
    let row = view.members.get(&context.me());
    let row = row.ok_or_else(|| Error::transient("this node is not in the member table"))?;
    let Some(kubernetes) = &view.kubernetes else {
        let settings = context.local.enable.clone();
        let settings = settings.ok_or_else(|| Error::transient("the cluster has no Kubernetes"))?;
        return propose(context, Change::Enable(settings)).await;
    };
    if !row.spare_only {
        encryption::obtain(context, kubernetes).await?;
    }
    let asked = context.local.seat(row);
    if !has_seat(&view, asked) {
        let asked = next_seat(kubernetes, row, asked).map_err(NeedsOperator)?;
        return enroll(context, &view, asked).await;
    }
    if row.spare_only {
        // The directory may have been a control plane's before.
        context.prune("pki", |name| name.ends_with(".pem"))?;
        context.prune(secrets_key::FOLDER, |_| false)?;
    } else {
        let Some(keys) = &kubernetes.keys else {
            return replace_keys(context, 1).await;
        };
        obtain_secrets(context, &view, keys).await?;
    }
    let me = Seated::of(&view, context.me())
        .ok_or_else(|| Error::transient("no control plane has created the keys yet"))?;
    obtain_credentials(context, &me).await
}

/// The seat to ask for next, on the way to the `wanted` one.
///
/// A worker cannot take the address of another seat. Workers that have traded addresses would wait
/// for one another, so each first gives its old address up.
pub(super) fn next_seat(
    kubernetes: &Kubernetes,
    row: &Member,
    wanted: Seat,
) -> Result<Seat, String> {
    let Err(refusal) = grant(kubernetes, row, wanted) else {
        return Ok(wanted);
    };
    let seats = || kubernetes.seats.iter();
    let is_in_the_way =
        |it: &Seat| it.node != row.id && it.api_minor == 0 && it.address == wanted.address;
    match seats().find(|it| it.node == row.id && it.address < NOWHERE.to_bits()) {
        Some(own) if row.spare_only && seats().any(is_in_the_way) => Ok(Seat {
            address: NOWHERE.to_bits() + own.subnet,
            ..wanted
        }),
        _ => Err(refusal),
    }
}

/// Writes the held keys again whose files have disappeared.
async fn restore_keys(context: &Context) -> Result<(), Error> {
    let held = context.held();
    for (purpose, credential) in &held.credentials {
        let pem = credential.certificate_pem() + &credential.key_pem();
        context.restore(&purpose.file(), pem.as_bytes()).await?;
    }
    if let Some(key) = &held.secrets_key {
        encryption::keep(context, key).await?;
    }
    if let Some(secrets) = &held.secrets {
        let _alone = context.proposing.lock().await;
        let message = secrets.to_message().encode_to_vec();
        context.restore(SECRETS, &message).await?;
    }
    Ok(())
}

/// Whether the state has granted this seat, with any subnet.
pub(super) fn has_seat(view: &MemberView, asked: Seat) -> bool {
    let mut seats = view.kubernetes.iter().flat_map(|it| &it.seats);
    seats.any(|seat| Seat { subnet: 0, ..*seat } == asked)
}

/// Proposes a change, and updates the member view.
pub(super) async fn propose(context: &Context, change: Change) -> Result<(), Error> {
    let change = Some(change);
    let command = Body::KubernetesChange(KubernetesChange { change });
    match context.node.replica().command(command).await {
        // Another change came first. The next round begins from the new state.
        Ok(Response::Rejected(rejection)) => Err(Error::transient(rejection)),
        Ok(_) => {
            // A follower may get the leader's response before it has applied the entry.
            if let Some(read_index) = context.node.replica().read_index()
                && read_index.pass().await.is_err()
            {
                return Err(Error::transient(
                    "the change is stored, but this node has lost its quorum since",
                ));
            }
            drop(context.node.newest_view());
            Ok(())
        }
        Err(error) => Err(Transient(format!("the store takes no change: {error}"))),
    }
}

/// The other members that are not workers, the leader first.
pub(super) fn control_planes(context: &Context, view: &MemberView) -> Vec<NodeId> {
    let is_other = |row: &&Member| !row.spare_only && row.id != context.me().0;
    let rows = view.members.values().filter(is_other);
    let mut nodes: Vec<_> = rows.map(|row| NodeId(row.id)).collect();
    let leader = context.node.leader();
    nodes.sort_by_key(|node| Some(*node) != leader);
    nodes
}

pub(super) async fn signing_time(context: &Context) -> Result<WallTime, Error> {
    context
        .node
        .clocks
        .signing_time()
        .await
        .map_err(Error::transient)
}

pub(super) fn in_time<T>(context: &Context, message: T) -> tonic::Request<T> {
    with_timeout(message, context.node.replica().timing().request_timeout())
}

pub(super) fn refusal(view: &MemberView, node: NodeId, status: Status) -> Error {
    Error::from(status).reworded(|line| format!("{}: {line}", view.name(node)))
}

async fn enroll(context: &Context, view: &MemberView, seat: Seat) -> Result<(), Error> {
    if context.node.replica().raft().is_some() {
        return propose(context, Change::Seat(seat)).await;
    }
    let mut error = None;
    for node in view.holders(context.me()) {
        let mut client = context.node.replica().peers().membership(node);
        match client.enroll(in_time(context, seat)).await {
            Ok(_) => return Ok(()),
            Err(status) => error = error.or(Some(refusal(view, node, status))),
        }
    }
    Err(error.unwrap_or_else(|| Error::transient("no member holds data")))
}

fn load(context: &Context, file: &str) -> Result<Option<Secrets>, Error> {
    let message = context.read(file)?;
    let message = message.and_then(|bytes| KubernetesSecrets::decode(&bytes[..]).ok());
    Ok(message.and_then(Secrets::open))
}

/// The secrets of `keys`, if one of this node's files has them.
pub(super) fn stored(context: &Context, keys: &KubernetesKeys) -> Result<Option<Secrets>, Error> {
    // In this order, because the proposed file is replaced only after its secrets were copied.
    for file in [proposed(context).as_str(), SECRETS] {
        if let Some(secrets) = load(context, file)?.filter(|secrets| secrets.are(keys)) {
            return Ok(Some(secrets));
        }
    }
    Ok(None)
}

/// Proposes new keys as this generation. The state takes the first proposal of each generation.
pub(super) async fn replace_keys(context: &Context, generation: u64) -> Result<(), Error> {
    if !context.node.holds_log() {
        // The spare may be promoted, or another member may create the keys.
        let line = "a spare cannot create the keys: a member with data has to";
        return Err(Error::transient(line));
    }
    let _alone = context.proposing.lock().await;
    let view = context.node.newest_view();
    let current = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
    if current.is_some_and(|keys| keys.generation >= generation) {
        return Ok(());
    }
    let secrets = match load(context, &proposed(context))? {
        Some(earlier) if earlier.public.generation == generation => earlier,
        earlier => {
            if let Some(used) = earlier.filter(|it| current.is_some_and(|keys| it.are(keys))) {
                let file = used.to_message().encode_to_vec();
                context.write(SECRETS, file).await?;
            }
            Secrets::create(generation, signing_time(context).await?)?
        }
    };
    let file = secrets.to_message().encode_to_vec();
    context.write(&proposed(context), file).await?;
    propose(context, Change::Keys(secrets.public)).await
}

async fn obtain_secrets(
    context: &Context,
    view: &MemberView,
    keys: &KubernetesKeys,
) -> Result<(), Error> {
    let held = context.held();
    if held.secrets.as_ref().is_some_and(|held| held.are(keys)) {
        return Ok(());
    }
    let secrets = match stored(context, keys)? {
        Some(secrets) => secrets,
        None => match fetch(context, view, keys).await? {
            Some(secrets) => secrets,
            None => {
                replace_keys(context, keys.generation + 1).await?;
                tracing::warn!("no member had the keys of Kubernetes: restart all pods");
                return Err(Error::transient("the keys were lost and are replaced"));
            }
        },
    };
    let file = secrets.to_message().encode_to_vec();
    context.write(SECRETS, file).await?;
    context.findings().held = Arc::new(Held {
        secrets: Some(Arc::new(secrets)),
        ..Held::clone(&held)
    });
    Ok(())
}

/// Asks the other control planes for the secrets. `None` if each one says that it lacks them.
async fn fetch(
    context: &Context,
    view: &MemberView,
    keys: &KubernetesKeys,
) -> Result<Option<Secrets>, Error> {
    let mut error = None;
    for node in control_planes(context, view) {
        let mut client = context.node.replica().peers().membership(node);
        let generation = keys.generation;
        let request = in_time(
            context,
            KubernetesSecretsRequest {
                generation,
                key_name: String::new(),
            },
        );
        match client.share_secrets(request).await {
            Ok(reply) => match Secrets::open(reply.into_inner()) {
                Some(secrets) if secrets.are(keys) => return Ok(Some(secrets)),
                _ => error = Some(Transient(format!("{} sent other keys", view.name(node)))),
            },
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) => error = Some(refusal(view, node, status)),
        }
    }
    error.map_or(Ok(None), |error| {
        Err(Transient(format!(
            "no member has handed over the keys ({error}): start that member, or remove it"
        )))
    })
}

/// Renews each certificate that is missing, due, or of another subject or CA. A failed renewal
/// keeps a certificate that still fits, and so does a clock that is known to be wrong.
async fn obtain_credentials(context: &Context, me: &Seated<'_>) -> Result<(), Error> {
    let (before, now) = (context.held(), runtime::wall());
    let mut after = Held::clone(&before);
    let (mut outcome, mut has_changed) = (Ok(()), false);
    for purpose in Purpose::ALL {
        let Some(subject) = purpose.subject(me) else {
            continue;
        };
        let authority = purpose.authority(me.keys);
        if !after.credentials.contains_key(&purpose)
            && let Some(file) = context.read(&purpose.file())?
            && let Some(stored) = Credential::from_pem(&file, authority)
        {
            after.credentials.insert(purpose, stored);
            has_changed = true;
        }
        let known = after.credentials.get(&purpose);
        let is_good = |it: &Credential| match context.node.clocks.behind() {
            Some(_) => it.fits(&subject, authority),
            None => it.is_current(&subject, authority, now),
        };
        if outcome.is_err() || known.is_some_and(is_good) {
            continue;
        }
        let name = purpose.name();
        match renew(context, me, purpose, before.secrets.as_deref()).await {
            Ok(new) => {
                after.credentials.insert(purpose, new);
                has_changed = true;
            }
            Err(error) => {
                outcome = Err(error.reworded(|line| format!("no certificate {name}: {line}")));
            }
        }
    }
    if has_changed {
        context.findings().held = Arc::new(after);
        let is_foreign = |name: &str| {
            let mut purposes = Purpose::ALL.into_iter();
            purposes.any(|it| it.file() == name && it.subject(me).is_none())
        };
        context.prune("pki", |name| !is_foreign(name))?;
    }
    outcome
}

/// Makes a new key, has it certified, and writes both to disk.
async fn renew(
    context: &Context,
    me: &Seated<'_>,
    purpose: Purpose,
    secrets: Option<&Secrets>,
) -> Result<Credential, Error> {
    let key = ApiKey::generate()?;
    let certificate = match secrets {
        Some(secrets) => secrets.certify(me, purpose, &key.spki(), signing_time(context).await?)?,
        None => ask_certificate(context, me.view, purpose, &key)
            .await?
            .into(),
    };
    let credential = Credential::new(key, certificate, purpose.authority(me.keys));
    let credential = credential.filter(|new| Some(&new.subject) == purpose.subject(me).as_ref());
    let credential =
        credential.ok_or_else(|| Error::transient("the signer has another member view"))?;
    // Otherwise each round would renew it and restart its program.
    if credential.validity.needs_renewal(runtime::wall()) {
        let line = "the clocks of this machine and of the signer differ";
        return Err(NeedsOperator(line.to_owned()));
    }
    let file = credential.certificate_pem() + &credential.key_pem();
    context.write(&purpose.file(), file.into_bytes()).await?;
    Ok(credential)
}

async fn ask_certificate(
    context: &Context,
    view: &MemberView,
    purpose: Purpose,
    key: &ApiKey,
) -> Result<Vec<u8>, Error> {
    let request = CertifyRequest {
        purpose: purpose.name().to_owned(),
        public_key: key.spki().into(),
    };
    let mut error = None;
    for node in control_planes(context, view) {
        let mut client = context.node.replica().peers().membership(node);
        match client.certify(in_time(context, request.clone())).await {
            Ok(reply) => return Ok(reply.into_inner().certificate.to_vec()),
            Err(status) => error = error.or(Some(refusal(view, node, status))),
        }
    }
    Err(error.unwrap_or_else(|| Error::transient("the cluster has no control plane")))
}
