//! The objects of add-ons in the fake API, and a fake kubectl.
//!
//! A broken invariant is a panic of the node: no object is deleted that holds data, or that the
//! stored record of its add-on has.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate::kubernetes::host::Request;
use quorate::proto::admin::{AddonAction, AddonRequest};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
/// The API of all objects of the drawn manifests.
const API: &str = "/apis/fake/v1";
/// The name of the one object that holds data.
const CLAIM: &str = "claim";

/// A command for the add-on `shop`. The bits of `dice` choose its objects.
pub(super) fn command(dice: u64) -> AddonRequest {
    let names = [CLAIM, "a", "b", "c"].into_iter().enumerate();
    let objects = names
        .filter(|(bit, _)| dice >> bit & 1 == 1)
        .map(|(_, name)| {
            let kind = if name == CLAIM {
                "PersistentVolumeClaim"
            } else {
                "Thing"
            };
            json!({"apiVersion": "fake/v1", "kind": kind, "metadata": {"name": name}}).to_string()
        });
    let action = if dice % 5 == 1 {
        AddonAction::Disable
    } else {
        AddonAction::Enable
    };
    AddonRequest {
        action: action.into(),
        name: "shop".to_owned(),
        manifest: Some(objects.collect()),
        addresses: String::new(),
    }
}

/// What all API servers share.
#[derive(Default)]
pub(super) struct Objects {
    /// The record and the applied objects, by their names.
    stored: BTreeMap<String, Value>,
    version: u64,
}

impl Objects {
    const RECORD: &str = "quorate-addon-shop";

    fn put(&mut self, mut object: Value) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        self.stored.insert(name(&object), object);
    }

    /// Does what `kubectl label` or `kubectl apply` does for one object, and returns the output.
    pub(super) fn kubectl(&mut self, line: &str, mut object: Value) -> String {
        if line.starts_with("apply") {
            self.put(object);
            return String::new();
        }
        let labels = line.split(' ').filter(|word| !word.starts_with('-'));
        for (key, value) in labels.filter_map(|word| word.split_once('=')) {
            object["metadata"]["labels"][key] = value.into();
        }
        object.to_string()
    }

    /// `None` for a request that is not about add-ons.
    pub(super) fn respond(&mut self, request: &Request) -> Option<(u16, Value)> {
        let path = request.path.as_str();
        if path.contains("/networkpolicies") || path.contains("labelSelector=quorate/settled") {
            let is_selected = |it: &&Value| {
                path.starts_with(SECRETS) && !(path.ends_with("false") && is_settled(it))
            };
            let items = Vec::from_iter(self.stored.get(Self::RECORD).filter(is_selected));
            return Some((200, json!({"items": items})));
        }
        if path == API {
            let kinds =
                ["Thing", "PersistentVolumeClaim"].map(|it| json!({"kind": it, "name": it}));
            return Some((200, json!({"resources": kinds})));
        }
        let key = if path == SECRETS {
            Self::RECORD
        } else {
            path.rsplit('/').next()?
        };
        if key != Self::RECORD && !path.starts_with(API) {
            return None;
        }
        let mut body: Value = serde_json::from_str(&request.body).unwrap_or_default();
        let expected =
            body.get("preconditions").unwrap_or(&body["metadata"])["resourceVersion"].clone();
        match (request.method.as_str(), self.stored.get(key)) {
            ("POST", None) => self.put(body),
            (_, None) => return Some((404, Value::Null)),
            ("GET", Some(found)) => return Some((200, found.clone())),
            (_, Some(found))
                if !expected.is_null() && found["metadata"]["resourceVersion"] != expected =>
            {
                return Some((409, Value::Null));
            }
            ("DELETE", _) => {
                assert!(
                    key != CLAIM && !self.wanted().contains(key),
                    "the object {key} of an add-on is deleted"
                );
                self.stored.remove(key);
            }
            (_, Some(found)) => {
                if body["data"]["manifest"].is_null() {
                    body["data"]["manifest"] = found["data"]["manifest"].clone();
                }
                self.put(body);
            }
        }
        Some((200, json!({})))
    }

    /// The names of the objects that the record has.
    fn wanted(&self) -> BTreeSet<String> {
        let read = |secret: &Value| {
            let bytes = BASE64.decode(secret["data"]["record"].as_str()?).ok()?;
            let record: Value = serde_json::from_slice(&bytes).ok()?;
            Some(record["objects"].as_array()?.iter().map(name).collect())
        };
        let record = self.stored.get(Self::RECORD);
        record.map_or_else(BTreeSet::new, |it| {
            read(it).expect("a record lists its objects")
        })
    }

    /// Checks that exactly the objects of the record exist, beside the one that holds data.
    pub(super) fn converged(&self) -> Result<(), String> {
        let wanted = self.wanted();
        let counts = |it: &&String| *it != Self::RECORD && (*it != CLAIM || wanted.contains(CLAIM));
        let present = BTreeSet::from_iter(self.stored.keys().filter(counts).cloned());
        match present == wanted && self.stored.get(Self::RECORD).is_none_or(is_settled) {
            true => Ok(()),
            false => Err(format!(
                "the add-on is not settled: it has {present:?}, and needs {wanted:?}"
            )),
        }
    }
}

fn name(object: &Value) -> String {
    object["metadata"]["name"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn is_settled(secret: &Value) -> bool {
    secret["metadata"]["labels"]["quorate/settled"] == "true"
}
