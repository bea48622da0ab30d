//! Whether the add-ons work. An applied manifest says little, so the live objects are judged.

use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::catalog::{LOAD_BALANCER, NETWORK_POLICY};
use super::record::{Name, OWNER_LABEL, Phase, Record, Reference};
use super::restart;
use crate::kubernetes::context::{Context, Seated};
use crate::kubernetes::error::Error;
use crate::kubernetes::nodes::get;
use crate::kubernetes::purpose::Purpose;
use crate::runtime;

const TIMEOUT: Duration = Duration::from_secs(3);
/// The kinds whose objects say whether they work.
const JUDGED: [(&str, &str); 5] = [
    ("apps/v1", "Deployment"),
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "StatefulSet"),
    ("v1", "Service"),
    ("apiregistration.k8s.io/v1", "APIService"),
];
const POLICIES: &str = "/apis/networking.k8s.io/v1/networkpolicies?limit=100";

/// The state of one add-on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The leader has not yet applied or removed it.
    Pending,
    /// An object was refused, or could not be deleted.
    Failed,
    /// It is applied, and an object does not work.
    NotReady,
    /// It is applied, and its pods, Services and APIs are ready.
    Ready,
}

/// One add-on in the JSON of `status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The name of the add-on.
    pub name: String,
    /// Its state.
    pub condition: Condition,
    /// The cause, for people. A ready add-on may have a remark.
    pub detail: String,
}

/// What `status` shows.
#[derive(Default)]
pub(in crate::kubernetes) struct Survey {
    /// `None` on a worker, and if the API does not respond.
    pub(in crate::kubernetes) addons: Option<Vec<Health>>,
    /// Lines of the form `SUBJECT: STATE: DETAIL`.
    pub(in crate::kubernetes) problems: Vec<String>,
}

impl Survey {
    /// The list of add-ons. `None` if there is none.
    pub(in crate::kubernetes) fn headline(&self) -> Option<String> {
        let names = self.addons.iter().flatten().map(|it| match it.condition {
            Condition::Ready if it.detail.is_empty() => it.name.clone(),
            Condition::Ready => format!("{} ({})", it.name, it.detail),
            _ => format!("{} (not ready)", it.name),
        });
        let names = Vec::from_iter(names);
        (!names.is_empty()).then(|| format!("add-ons: {}", names.join(", ")))
    }
}

#[derive(Deserialize)]
struct List {
    items: Vec<Live>,
}

/// The fields that are read from a live object.
#[derive(Deserialize)]
struct Live {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Value,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    namespace: Option<String>,
    #[serde(default)]
    generation: u64,
    #[serde(default)]
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    replicas: Option<u64>,
    selector: Value,
    r#type: String,
}

impl Live {
    fn has(&self, name: &Name) -> bool {
        let own = &self.metadata;
        own.name == name.name
            && own
                .namespace
                .as_ref()
                .is_none_or(|it| it == name.namespace())
    }

    fn entries(&self, field: &'static str) -> impl Iterator<Item = &Value> {
        self.status[field].as_array().into_iter().flatten()
    }

    /// What a pod waits for, if its status says so.
    fn obstacle(&self) -> Option<&str> {
        let containers = self
            .entries("initContainerStatuses")
            .chain(self.entries("containerStatuses"));
        let unscheduled = self
            .entries("conditions")
            .filter(|it| it["type"] == "PodScheduled");
        let mut causes = containers
            .map(|it| &it["state"]["waiting"])
            .chain(unscheduled);
        causes.find_map(|it| it["message"].as_str())
    }

    /// Why an object of this kind does not work.
    fn fault(&self, kind: &str) -> Option<String> {
        let count = |field: &str| self.status[field].as_u64().unwrap_or(0);
        let (ready, updated, all) = match kind {
            "Service" => {
                let has_address = !self.status["loadBalancer"]["ingress"][0].is_null();
                return (self.spec.r#type == "LoadBalancer" && !has_address)
                    .then(|| "has no address".to_owned());
            }
            "APIService" => {
                let available = &self.status["conditions"][0];
                let why = available["message"].as_str().unwrap_or("it starts");
                return (available["status"] != "True").then(|| format!("is not available: {why}"));
            }
            "DaemonSet" => (
                "numberReady",
                "updatedNumberScheduled",
                "desiredNumberScheduled",
            ),
            _ => ("readyReplicas", "updatedReplicas", "replicas"),
        };
        let wanted = self.spec.replicas.unwrap_or_else(|| count(all));
        if count("observedGeneration") < self.metadata.generation {
            Some("waits for its controller".to_owned())
        } else if kind == "DaemonSet" && wanted == 0 {
            Some("fits no Node".to_owned())
        } else if count(ready) < wanted {
            Some(format!("has {} of {wanted} pods ready", count(ready)))
        } else {
            (count(updated) < count(all)).then(|| "has pods of an earlier revision".to_owned())
        }
    }
}

async fn list(context: &Context, path: &str) -> Result<Vec<Live>, Error> {
    let listed = get::<List>(context, Purpose::Admin, path).await?;
    Ok(listed.map_or_else(Vec::new, |it| it.items))
}

/// Reads and judges all add-ons, and finds the policies that nothing enforces.
pub(in crate::kubernetes) async fn survey(context: &Context) -> Survey {
    if context.local.api_minor == 0 {
        return Survey::default();
    }
    let read = runtime::timeout(
        TIMEOUT,
        try_join(judge_all(context), list(context, POLICIES)),
    )
    .await;
    let (addons, policies) =
        match read.unwrap_or_else(|_| Err(Error::transient("the API does not respond"))) {
            Ok(both) => both,
            Err(error) => {
                return Survey {
                    addons: None,
                    problems: vec![format!("add-ons: unknown: {error}")],
                };
            }
        };
    let unwell = addons.iter().filter(|it| it.condition != Condition::Ready);
    let mut problems =
        Vec::from_iter(unwell.map(|it| format!("add-on {}: not ready: {}", it.name, it.detail)));
    let view = context.view();
    let has_plugin = Seated::of(&view, context.me()).is_some_and(|me| me.settings.foreign_network);
    let enforcer = addons.iter().find(|it| it.name == NETWORK_POLICY);
    if !has_plugin && enforcer.is_none_or(|it| it.condition != Condition::Ready) {
        problems.extend(policies.into_iter().map(|Live { metadata, .. }| {
            let name = format!(
                "{}/{}",
                metadata.namespace.unwrap_or_default(),
                metadata.name
            );
            match enforcer {
                None => format!(
                    "NetworkPolicy: not enforced: {name} needs `quorate enable {NETWORK_POLICY}`"
                ),
                Some(_) => format!(
                    "NetworkPolicy: may not be enforced: {name} needs the add-on to be ready"
                ),
            }
        }));
    }
    Survey {
        addons: Some(addons),
        problems,
    }
}

async fn judge_all(context: &Context) -> Result<Vec<Health>, Error> {
    let records = Record::all(context).await?;
    let mut lists = Vec::new();
    for kind in 0..JUDGED.len() {
        let mut objects = records.iter().flat_map(|it| &it.objects);
        let path = objects.find(|it| judged_as(it) == Some(kind)).map(|it| {
            format!(
                "{}/{}s?labelSelector={OWNER_LABEL}",
                it.api(),
                it.kind.to_lowercase()
            )
        });
        lists.push(async move {
            match path {
                Some(path) => list(context, &path).await,
                None => Ok(Vec::new()),
            }
        });
    }
    let live = try_join_all(lists).await?;
    let has_balancer = records.iter().any(|it| it.name == LOAD_BALANCER);
    let mut all = Vec::new();
    for record in records {
        let (condition, detail) = match &record.phase {
            _ if restart::is_due(&record, &restart::authority(context)) => (
                Condition::Pending,
                "its pods restart soon, because Kubernetes has new keys".to_owned(),
            ),
            Phase::Pending => (
                Condition::Pending,
                "the change waits for the leader".to_owned(),
            ),
            Phase::Failed(why) => (Condition::Failed, why.clone()),
            Phase::Applied => judge(context, &record.objects, &live, has_balancer).await,
        };
        all.push(Health {
            name: record.name,
            condition,
            detail,
        });
    }
    Ok(all)
}

/// The index of an object's kind in [`JUDGED`].
fn judged_as(object: &Reference) -> Option<usize> {
    JUDGED
        .iter()
        .position(|it| *it == (&object.api_version, &object.kind))
}

/// Judges applied objects. `live` has a list for each kind of [`JUDGED`].
async fn judge(
    context: &Context,
    objects: &[Reference],
    live: &[Vec<Live>],
    has_balancer: bool,
) -> (Condition, String) {
    let mut remark = String::new();
    for object in objects {
        let Some(kind) = judged_as(object) else {
            continue;
        };
        let Some(found) = live[kind].iter().find(|it| it.has(&object.metadata)) else {
            return (
                Condition::NotReady,
                format!("{object} is missing: enable the add-on again"),
            );
        };
        match found.fault(&object.kind) {
            None => {}
            Some(_) if object.kind == "Service" && !has_balancer => {
                remark = format!("only node ports until `quorate enable {LOAD_BALANCER} RANGE`");
            }
            Some(fault) => {
                let cause = waiting_pod(context, found).await.unwrap_or_default();
                return (Condition::NotReady, format!("{object} {fault}{cause}"));
            }
        }
    }
    (Condition::Ready, remark)
}

/// What the kubelet or the scheduler says of a workload's pod that does not run.
async fn waiting_pod(context: &Context, workload: &Live) -> Option<String> {
    let labels = workload.spec.selector["matchLabels"].as_object()?.iter();
    let labels =
        Vec::from_iter(labels.filter_map(|(key, it)| Some(format!("{key}%3D{}", it.as_str()?))));
    let (namespace, labels) = (workload.metadata.namespace.as_ref()?, labels.join(","));
    let path = format!("/api/v1/namespaces/{namespace}/pods?limit=50&labelSelector={labels}");
    let is_ready = |pod: &Live| {
        pod.entries("conditions")
            .any(|it| it["type"] == "Ready" && it["status"] == "True")
    };
    let pod = list(context, &path)
        .await
        .ok()?
        .into_iter()
        .find(|it| !is_ready(it))?;
    let name = &pod.metadata.name;
    if let Some(cause) = pod.obstacle() {
        return Some(format!(". {name}: {cause}"));
    }
    // Only an event tells of a volume that is missing.
    let own = format!("type%3DWarning,involvedObject.uid%3D{}", pod.metadata.uid);
    let path = format!("/api/v1/namespaces/{namespace}/events?limit=20&fieldSelector={own}");
    let events = runtime::timeout(TIMEOUT / 6, get::<Value>(context, Purpose::Admin, &path));
    let events = events.await.ok()?.ok()??;
    Some(format!(
        ". {name}: {}",
        events["items"].as_array()?.last()?["message"].as_str()?
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workload_is_ready_only_with_all_pods_of_its_newest_revision() {
        let fault = |[observed, all, updated, ready]: [u64; 4]| {
            let live = json!({
                "metadata": {"name": "web", "generation": 2}, "spec": {"replicas": 1},
                "status": {
                    "observedGeneration": observed, "replicas": all,
                    "updatedReplicas": updated, "readyReplicas": ready,
                },
            });
            serde_json::from_value::<Live>(live)
                .unwrap()
                .fault("Deployment")
        };
        assert_eq!(fault([2, 1, 1, 1]), None);
        for counts in [[1, 1, 1, 1], [2, 1, 1, 0], [2, 2, 1, 1], [2, 0, 0, 0]] {
            assert!(fault(counts).is_some(), "{counts:?}");
        }
    }
}
