//! Restarts the built-in add-ons when Kubernetes has new keys, as after a rotation or a restore.
//!
//! A pod reads the CA only at its start. It would stay ready, and never hear of a change again.

use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::catalog::BUILT_IN;
use super::record::{Record, hash};
use crate::kubernetes::context::Context;
use crate::kubernetes::error::Error;
use crate::kubernetes::nodes::{call, get};
use crate::kubernetes::purpose::Purpose;
use crate::tls::pem::certificates_from_pem;

/// A hash of the cluster's present CA.
pub(super) fn authority(context: &Context) -> String {
    let view = context.view();
    let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
    keys.map_or_else(String::new, |it| hash(&it.cluster_ca))
}

/// Whether the pods of an add-on may have started under another CA.
pub(super) fn is_due(record: &Record, authority: &str) -> bool {
    record.authority != authority
        && !record.is_disabled()
        && BUILT_IN.iter().any(|it| it.0 == record.name)
}

/// Replaces the pods in turn, as `kubectl rollout restart` does. A repetition has no effect.
pub(super) async fn perform(
    context: &Context,
    record: &Record,
    authority: &str,
) -> Result<(), Error> {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {"quorate/authority": authority}}}}});
    for object in record
        .objects
        .iter()
        .filter(|it| matches!(&*it.kind, "Deployment" | "DaemonSet"))
    {
        let scope = format!("namespaces/{}", object.metadata.namespace());
        let published = format!("/api/v1/{scope}/configmaps/kube-root-ca.crt");
        if let Some(map) = get::<Value>(context, Purpose::Admin, &published).await? {
            let certificates =
                certificates_from_pem(map["data"]["ca.crt"].as_str().unwrap_or_default());
            if !certificates
                .iter()
                .flatten()
                .any(|it| hash(it) == authority)
            {
                return Err(Error::transient("new pods would still get the old CA"));
            }
        }
        let path = format!(
            "{}/{scope}/{}s/{}",
            object.api(),
            object.kind.to_lowercase(),
            object.metadata.name
        );
        call::<IgnoredAny>(
            context,
            Purpose::Admin,
            (Method::PATCH, &path),
            patch.to_string(),
        )
        .await?;
    }
    let restarted = Record {
        authority: authority.to_owned(),
        ..record.clone()
    };
    restarted.store(context, None).await
}
