//! The record of an add-on. Every write names the version that was read, so no change is lost.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::kubernetes::context::Context;
use crate::kubernetes::error::Error;
use crate::kubernetes::nodes::{call, get};
use crate::kubernetes::purpose::Purpose;

/// The label that names the add-on of an object.
pub(super) const OWNER_LABEL: &str = "quorate/addon";
/// The label that names the revision which last applied an object.
pub(super) const REVISION_LABEL: &str = "quorate/revision";
/// The label of records. It says whether the leader has work to do.
const SETTLED_LABEL: &str = "quorate/settled";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

/// Names an object of a manifest. It has the shape of the object's own JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reference {
    pub(super) api_version: String,
    pub(super) kind: String,
    pub(super) metadata: Name,
}

/// The name of an object. An object without a namespace has `default`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Name {
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    namespace: String,
}

impl Name {
    pub(super) fn namespace(&self) -> &str {
        if self.namespace.is_empty() {
            "default"
        } else {
            &self.namespace
        }
    }
}

impl Reference {
    /// Whether a deletion could take a user's data with it. Such an object is never pruned.
    pub(super) fn holds_data(&self) -> bool {
        let kinds = [
            "Namespace",
            "PersistentVolume",
            "PersistentVolumeClaim",
            "CustomResourceDefinition",
        ];
        kinds.contains(&self.kind.as_str())
    }

    /// Whether both name one object, in whatever version of its API.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }

    fn identity(&self) -> [&str; 4] {
        let group = self.api_version.split_once('/').map_or("", |it| it.0);
        [
            &self.metadata.name,
            &self.kind,
            group,
            self.metadata.namespace(),
        ]
    }

    /// The path of the object's group and version.
    pub(super) fn api(&self) -> String {
        let root = if self.api_version.contains('/') {
            "apis"
        } else {
            "api"
        };
        format!("/{root}/{}", self.api_version)
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name { name, namespace } = &self.metadata;
        let slash = if namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {namespace}{slash}{name}", self.kind)
    }
}

/// How far the leader is with a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    Pending,
    Applied,
    /// With the message of kubectl or of the API server. The leader tries again.
    Failed(String),
}

/// What an add-on should be, and what it was.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) name: String,
    /// A hash of the manifest. Empty if the add-on is disabled.
    pub(super) revision: String,
    pub(super) objects: Vec<Reference>,
    /// The objects of earlier revisions that are not pruned yet.
    pub(super) former: Vec<Reference>,
    pub(super) phase: Phase,
    /// A hash of the CA under which the pods have started.
    pub(super) authority: String,
    /// The resource version of the Secret. Empty if there is none yet.
    #[serde(skip)]
    pub(super) version: String,
}

#[derive(Deserialize)]
struct Secrets {
    items: Vec<Secret>,
}

#[derive(Deserialize)]
struct Secret {
    metadata: Value,
    #[serde(default)]
    data: Data,
}

/// The manifest is skipped without allocation.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Data {
    record: String,
}

impl Record {
    pub(super) fn is_disabled(&self) -> bool {
        self.revision.is_empty()
    }

    /// Changes to another revision. Returns the objects that it leaves behind for good.
    pub(super) fn revise(&mut self, revision: String, objects: Vec<Reference>) -> Vec<Reference> {
        let earlier = self.former.drain(..).chain(self.objects.drain(..));
        let dropped = earlier.filter(|old| !objects.iter().any(|new| new.is(old)));
        let (kept, former) = dropped.partition(Reference::holds_data);
        (self.revision, self.objects, self.former) = (revision, objects, former);
        self.phase = Phase::Pending;
        kept
    }

    /// Reads all records.
    pub(super) async fn all(context: &Context) -> Result<Vec<Self>, Error> {
        Self::list(context, "").await
    }

    /// Reads the records that are pending or have failed.
    pub(super) async fn unsettled(context: &Context) -> Result<Vec<Self>, Error> {
        Self::list(context, "%3Dfalse").await
    }

    async fn list(context: &Context, condition: &str) -> Result<Vec<Self>, Error> {
        let path = format!("{SECRETS}?labelSelector={SETTLED_LABEL}{condition}");
        let listed = get::<Secrets>(context, Purpose::Admin, &path).await?;
        let read = |Secret { metadata, data }| {
            let bytes = BASE64.decode(data.record).unwrap_or_default();
            let record = serde_json::from_slice(&bytes).map_err(|_| {
                let name = &metadata["name"];
                Error::NeedsOperator(format!(
                    "the Secret {name} in kube-system is no record of an add-on: delete it"
                ))
            })?;
            let version = metadata["resourceVersion"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            Ok(Self { version, ..record })
        };
        listed
            .into_iter()
            .flat_map(|it| it.items)
            .map(read)
            .collect()
    }

    fn secret(&self) -> String {
        format!("quorate-addon-{}", self.name)
    }

    /// Reads the compressed manifest.
    ///
    /// # Errors
    /// Also when the stored record has changed since this one was read.
    pub(super) async fn manifest(&self, context: &Context) -> Result<Vec<u8>, Error> {
        let path = format!("{SECRETS}/{}", self.secret());
        let secret: Value = get(context, Purpose::Admin, &path)
            .await?
            .unwrap_or_default();
        if secret["metadata"]["resourceVersion"] != self.version {
            return Err(Error::transient("the add-on has changed meanwhile"));
        }
        let encoded = secret["data"]["manifest"].as_str().unwrap_or_default();
        BASE64.decode(encoded).map_err(Error::transient)
    }

    /// Stores the record, and a new compressed manifest if one is given.
    pub(super) async fn store(
        &self,
        context: &Context,
        manifest: Option<&[u8]>,
    ) -> Result<(), Error> {
        let mut secret = json!({
            "metadata": {
                "name": self.secret(),
                "resourceVersion": self.version,
                "labels": {SETTLED_LABEL: (self.phase == Phase::Applied).to_string()},
            },
            "data": {"record": BASE64.encode(json!(self).to_string())},
        });
        if let Some(manifest) = manifest {
            secret["data"]["manifest"] = BASE64.encode(manifest).into();
        }
        let own = format!("{SECRETS}/{}", self.secret());
        let target = match self.version.is_empty() {
            true => (Method::POST, SECRETS),
            false => (Method::PATCH, own.as_str()),
        };
        let stored =
            call::<IgnoredAny>(context, Purpose::Admin, target, secret.to_string()).await?;
        stored
            .map(drop)
            .ok_or_else(|| Error::transient("the add-on was removed meanwhile"))
    }

    /// Deletes the record, unless it has changed since it was read.
    pub(super) async fn remove(&self, context: &Context) -> Result<(), Error> {
        delete(
            context,
            &format!("{SECRETS}/{}", self.secret()),
            &self.version,
        )
        .await
    }
}

/// A short hash that fits into a label.
pub(super) fn hash(bytes: &[u8]) -> String {
    let hash = Sha256::digest(bytes)
        .iter()
        .fold(0, |hash, byte| hash << 8 | u64::from(*byte));
    format!("{hash:016x}")
}

/// Deletes an object with what it owns, if it still has this resource version.
pub(super) async fn delete(context: &Context, path: &str, version: &str) -> Result<(), Error> {
    let options =
        json!({"preconditions": {"resourceVersion": version}, "propagationPolicy": "Background"});
    let target = (Method::DELETE, path);
    call::<IgnoredAny>(context, Purpose::Admin, target, options.to_string())
        .await
        .map(drop)
}
