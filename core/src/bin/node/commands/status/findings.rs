//! The leader's findings, for `--endpoints`. The etcd API has no place for them, so they are read
//! from the data of a node's status page.

use super::Report;
use crate::client::{Channel, Endpoint};
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use std::time::Duration;
use tonic::body::Body;
use tower::ServiceExt as _;

/// A node waits up to three seconds for its leader.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);
const MOST_BYTES: usize = 4 << 20;

/// Adds the findings from the first endpoint that reaches a leader. A real etcd has none.
pub(super) async fn add(report: &mut Report, endpoints: &[Endpoint]) {
    for endpoint in endpoints {
        if let Ok(Some(findings)) = tokio::time::timeout(RESPONSE_LIMIT, fetch(endpoint)).await {
            report.text.extend(findings.iter().filter_map(line));
            report.json["findings"] = findings.into();
            return;
        }
    }
    report
        .text
        .push_str("no findings are known: no endpoint has a status from a leader\n");
}

async fn fetch(endpoint: &Endpoint) -> Option<Vec<Value>> {
    let channel = Channel::connect(endpoint).await.ok()?;
    let request = http::Request::get(format!("http://{endpoint}/status.json"));
    let response = channel
        .oneshot(request.body(Body::empty()).ok()?)
        .await
        .ok()?;
    let content = Limited::new(response.into_body(), MOST_BYTES)
        .collect()
        .await
        .ok()?;
    let data: Value = serde_json::from_slice(&content.to_bytes()).ok()?;
    data["status"]["leader"].as_str()?;
    data["status"]["findings"].as_array().cloned()
}

/// A finding as the leader prints it, without control characters.
fn line(finding: &Value) -> Option<String> {
    let subject = finding["member"].as_str().unwrap_or("cluster");
    let (problem, advice) = (finding["trouble"].as_str()?, finding["advice"].as_str()?);
    let line = format!("{subject}: {problem}. {advice}");
    Some(line.replace(char::is_control, " ") + "\n")
}
