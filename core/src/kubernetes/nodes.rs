//! The Node objects: watches this member's own, drains it, labels those of control planes, and
//! deletes those of former members.
//!
//! No change of the members waits for Kubernetes. The leader deletes a Node whenever the API
//! responds. It never marks a Node as not ready, because Services would keep that Node's pods.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use super::context::{Context, OwnNode, Seated};
use super::error::Error;
use super::host::Request;
use super::purpose::Purpose;
use crate::membership::MemberView;
use crate::runtime;
use crate::state::kubernetes::check_name;

/// The label of the Nodes that members have registered.
pub(super) const MEMBER_LABEL: &str = "quorate/member";
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of intervals between two requests while all is well.
const QUIET_ROUNDS: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest drain. The operator's command waits for a minute.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(45);

/// The fields that are read from a Node or a pod. The others are skipped without allocation.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    status: ObjectStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    namespace: String,
    uid: String,
    labels: Labels,
    owner_references: Vec<Owner>,
}

#[derive(Default, Deserialize)]
struct Labels {
    #[serde(rename = "quorate/member")]
    member: Option<IgnoredAny>,
    #[serde(rename = "node-role.kubernetes.io/control-plane")]
    control_plane: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Owner {
    kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectStatus {
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Object>,
}

/// Calls a ready API server with the certificate for `purpose`. `None` for status 404.
pub(super) async fn call<T: DeserializeOwned>(
    context: &Context,
    purpose: Purpose,
    (method, path): (Method, &str),
    body: String,
) -> Result<Option<T>, Error> {
    let view = context.view();
    let me = Seated::of(&view, context.me())
        .ok_or_else(|| Error::transient("this member has no seat"))?;
    let server = context.findings().servers.ready();
    let server = server.ok_or_else(|| Error::transient("no API server is ready"))?;
    let credential = context.held().credentials.get(&purpose).cloned();
    let request = Request {
        credential: Some(
            credential.ok_or_else(|| Error::transient("this node has no certificate yet"))?,
        ),
        method,
        body,
        ..Request::get(server, Some(me.keys.cluster_ca.clone()), path)
    };
    let response = runtime::timeout(TIMEOUT, context.host.request(request)).await;
    match response.map_err(Error::transient)? {
        Ok((200..300, body)) => serde_json::from_slice(&body).map_err(Error::transient),
        Ok((404, _)) => Ok(None),
        // An authorizer or an admission webhook denies the call.
        Ok((403, _)) => Err(Error::NeedsOperator(format!("status 403 for {path}"))),
        Ok((status, _)) => Err(Error::Transient(format!("status {status} for {path}"))),
        Err(error) => Err(Error::transient(error)),
    }
}

pub(super) async fn get<T: DeserializeOwned>(
    context: &Context,
    purpose: Purpose,
    path: &str,
) -> Result<Option<T>, Error> {
    call(context, purpose, (Method::GET, path), String::new()).await
}

pub(super) async fn run(context: Arc<Context>) {
    for round in (0..QUIET_ROUNDS).cycle() {
        let is_ready = context.findings().own_node == OwnNode::Ready;
        if context.local.pods.is_some() && (round == 0 || !is_ready) {
            let own = own_node(&context).await;
            context.findings().own_node = own;
        }
        if !context.node.replica().leads() {
            context.note("nodes", None);
        } else if round == 0 {
            match reconcile(&context).await {
                Err(Error::Transient(error)) => tracing::debug!(%error, "former Nodes may remain"),
                outcome => context.report("nodes", &outcome),
            }
        }
        runtime::sleep(INTERVAL).await;
    }
}

fn own_name(context: &Context) -> String {
    context.view().name(context.me())
}

async fn own_node(context: &Context) -> OwnNode {
    let path = format!("/api/v1/nodes/{}", own_name(context));
    let is_ready = |it: &Condition| it.kind == "Ready" && it.status == "True";
    match get::<Object>(context, Purpose::Kubelet, &path).await {
        Ok(Some(node)) if node.status.conditions.iter().any(is_ready) => OwnNode::Ready,
        Ok(Some(_)) => OwnNode::NotReady,
        Ok(None) => OwnNode::Missing,
        Err(_) => OwnNode::Unknown,
    }
}

/// Whether a Node is that of a former member. A kubelet can remove its label, but not its
/// tombstone. After a restore there is no tombstone, but the label is there.
fn is_former(node: &Metadata, view: &MemberView) -> bool {
    let is_removed = view.tombstones.values().any(|row| row.name == node.name);
    let is_member = view.members.values().any(|row| row.name == node.name);
    (is_removed || node.labels.member.is_some()) && !is_member && check_name(&node.name).is_ok()
}

async fn reconcile(context: &Context) -> Result<(), Error> {
    // The version 0 lets the API server respond from its cache.
    let listed = get::<List>(context, Purpose::Admin, "/api/v1/nodes?resourceVersion=0").await?;
    let nodes = listed.map_or_else(Vec::new, |it| it.items);
    let labeled = label_roles(context, &nodes).await;
    delete_former(context, nodes).await.and(labeled)
}

/// A kubelet may not give its Node a role.
async fn label_roles(context: &Context, nodes: &[Object]) -> Result<(), Error> {
    let view = context.view();
    for Object { metadata, .. } in nodes {
        let row = view.members.values().find(|row| row.name == metadata.name);
        if let Some(row) = row.filter(|it| it.spare_only == metadata.labels.control_plane.is_some())
        {
            let value = (!row.spare_only).then_some("");
            let labels = json!({"node-role.kubernetes.io/control-plane": value});
            let (path, patch) = (
                format!("/api/v1/nodes/{}", row.name),
                json!({"metadata": {"labels": labels}}),
            );
            call::<IgnoredAny>(
                context,
                Purpose::Admin,
                (Method::PATCH, &path),
                patch.to_string(),
            )
            .await?;
        }
    }
    Ok(())
}

async fn delete_former(context: &Context, mut nodes: Vec<Object>) -> Result<(), Error> {
    let view = context.view();
    nodes.retain(|node| is_former(&node.metadata, &view));
    if nodes.is_empty() {
        return Ok(());
    }
    // A deposed leader does not know the newest members.
    let read_index = context.node.replica().read_index();
    let read_index = read_index.ok_or_else(|| Error::transient("this node has no log"))?;
    if read_index.pass().await.is_err() {
        return Err(Error::transient("no quorum responds"));
    }
    let mut outcome = Ok(());
    for Object { metadata, .. } in nodes {
        if is_former(&metadata, &context.node.newest_view()) {
            outcome = outcome.and(delete(context, &metadata).await);
        }
    }
    outcome
}

async fn delete(context: &Context, node: &Metadata) -> Result<(), Error> {
    let path = format!("/api/v1/nodes/{}", node.name);
    // A kubelet can give its Node a finalizer. Its pods and their tokens would stay valid then.
    let freed = json!({"metadata": {"uid": node.uid, "finalizers": null}});
    let deleted = json!({"preconditions": {"uid": node.uid}});
    for (method, body) in [(Method::PATCH, freed), (Method::DELETE, deleted)] {
        call::<IgnoredAny>(context, Purpose::Admin, (method, &path), body.to_string()).await?;
    }
    tracing::info!(name = node.name, "deleted the Node of a former member");
    Ok(())
}

/// Cordons this member's Node, and evicts its pods until the deadline. A kubelet may do both for
/// its own Node, so this works on a worker too. Returns a line for the operator.
pub(super) async fn drain(context: &Context) -> String {
    match runtime::timeout(DRAIN_TIMEOUT, evict_all(context)).await {
        Ok(Ok(())) => "this member's Node is cordoned, and its pods are evicted".to_owned(),
        Ok(Err(error)) => format!("no drain ({error}): the pods will be killed"),
        Err(_) => format!(
            "some pods were not evicted within {} s, and will be killed",
            DRAIN_TIMEOUT.as_secs()
        ),
    }
}

async fn evict_all(context: &Context) -> Result<(), Error> {
    let name = own_name(context);
    let (path, cordon) = (
        format!("/api/v1/nodes/{name}"),
        json!({"spec": {"unschedulable": true}}),
    );
    let patch = (Method::PATCH, path.as_str());
    call::<IgnoredAny>(context, Purpose::Kubelet, patch, cordon.to_string()).await?;
    let own_pods = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
    loop {
        let listed = get::<List>(context, Purpose::Kubelet, &own_pods).await?;
        let mut pods = listed.map_or_else(Vec::new, |list| list.items);
        // The owners of these pods would create them again on this Node.
        let is_bound = |owner: &Owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node");
        pods.retain(|pod| !pod.metadata.owner_references.iter().any(is_bound));
        if pods.is_empty() {
            return Ok(());
        }
        for Object { metadata, .. } in pods {
            let (space, pod) = (metadata.namespace, metadata.name);
            let path = format!("/api/v1/namespaces/{space}/pods/{pod}/eviction");
            let eviction = json!({
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"namespace": space, "name": pod},
            });
            // A disruption budget refuses an eviction for a while, so the next round repeats it.
            let post = (Method::POST, path.as_str());
            let _ = call::<IgnoredAny>(context, Purpose::Kubelet, post, eviction.to_string()).await;
        }
        runtime::sleep(INTERVAL).await;
    }
}
