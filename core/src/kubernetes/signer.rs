//! Signs approved requests for client certificates, while this node leads.
//!
//! The signer of the controller-manager stays off. It would sign any name, and so make
//! administrators and kubelets that no removal of a member ends.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::context::{Context, Seated};
use super::error::Error;
use super::nodes::{call, get};
use super::provision::signing_time;
use super::purpose::{FRONT_PROXY, Purpose};
use super::secrets::Secrets;
use crate::runtime::{self, WallTime};
use crate::tls::user_request::UserRequest;
use crate::tls::{TlsError, pem};

const INTERVAL: Duration = Duration::from_secs(3);
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The beginnings of the users and groups of Kubernetes and of `purpose.rs`.
const RESERVED: [&str; 5] = ["system:", "quorate:", "member:", "admin:", FRONT_PROXY];
/// The usages that a request may have. It must have the first one.
const USAGES: [&str; 3] = ["client auth", "digital signature", "key encipherment"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct List {
    items: Vec<Value>,
}

pub(super) async fn run(context: Arc<Context>) {
    loop {
        runtime::sleep(INTERVAL).await;
        let is_due = context.node.replica().leads() && context.findings().servers.ready().is_some();
        match if is_due {
            sign_all(&context).await
        } else {
            Ok(())
        } {
            Err(Error::Transient(error)) => tracing::debug!(%error, "requests may be unsigned"),
            outcome => context.report("signer", &outcome),
        }
    }
}

async fn sign_all(context: &Context) -> Result<(), Error> {
    let path = format!("{REQUESTS}?resourceVersion=0&fieldSelector=spec.signerName%3D{SIGNER}");
    let list = get::<List>(context, Purpose::Admin, &path)
        .await?
        .unwrap_or_default();
    let mut outcome = Ok(());
    for request in list.items {
        if awaits_signature(&request) {
            outcome = outcome.and(respond(context, &request).await);
        }
    }
    outcome
}

fn conditions(request: &Value) -> &[Value] {
    request["status"]["conditions"]
        .as_array()
        .map_or(&[], Vec::as_slice)
}

pub(super) fn awaits_signature(request: &Value) -> bool {
    let is = |kind: &str| {
        conditions(request)
            .iter()
            .any(|it| it["type"] == kind && it["status"] == "True")
    };
    is("Approved") && !is("Denied") && !is("Failed") && request["status"]["certificate"].is_null()
}

/// Gives a request its certificate, or the reason why it gets none.
async fn respond(context: &Context, request: &Value) -> Result<(), Error> {
    let (now, view, held) = (signing_time(context).await?, context.view(), context.held());
    let me = Seated::of(&view, context.me());
    let secrets = held
        .secrets
        .as_ref()
        .filter(|it| me.is_some_and(|me| it.are(me.keys)));
    let secrets = secrets.ok_or_else(|| Error::transient("the keys are not here"))?;
    let status = match sign(secrets, &request["spec"], now) {
        Ok(certificate) => json!({"certificate": BASE64.encode(certificate)}),
        Err(error) => {
            let mut conditions = conditions(request).to_vec();
            conditions.push(json!({
                "type": "Failed",
                "status": "True",
                "reason": "SignerValidationFailure",
                "message": error.to_string(),
            }));
            json!({"conditions": conditions})
        }
    };
    let metadata = &request["metadata"];
    // The name of a request may have almost any character.
    let name = metadata["name"].as_str().unwrap_or_default().bytes();
    let name = Vec::from_iter(name.map(|byte| format!("%{byte:02x}"))).concat();
    let path = format!("{REQUESTS}/{name}/status");
    // The version keeps the certificate from a later request of the same name.
    let patch =
        json!({"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": status});
    call::<IgnoredAny>(
        context,
        Purpose::Admin,
        (Method::PATCH, &path),
        patch.to_string(),
    )
    .await
    .map(drop)
}

/// The certificate for the `spec` of a request, as PEM.
pub(super) fn sign(secrets: &Secrets, spec: &Value, now: WallTime) -> Result<String, TlsError> {
    let usages = Vec::<&str>::deserialize(&spec["usages"]).unwrap_or_default();
    if !usages.contains(&USAGES[0]) || !usages.iter().all(|it| USAGES.contains(it)) {
        return Err(TlsError::Request("has other usages than those of a client"));
    }
    let text = BASE64
        .decode(spec["request"].as_str().unwrap_or_default())
        .unwrap_or_default();
    let request = UserRequest::from_pem(&String::from_utf8_lossy(&text))?;
    // An aggregated API gets the names in headers, which lose the spaces around them.
    let is_reserved = |name: &String| RESERVED.iter().any(|it| name.trim().starts_with(it));
    if request
        .groups
        .iter()
        .chain([&request.user])
        .any(is_reserved)
    {
        return Err(TlsError::Request(
            "names a user or a group of Kubernetes or Quorate",
        ));
    }
    let life = Duration::from_secs(spec["expirationSeconds"].as_u64().unwrap_or(u64::MAX));
    Ok(pem::certificate_to_pem(
        &secrets.certify_user(&request, now, life)?,
    ))
}
