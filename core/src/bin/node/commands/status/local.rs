//! The cluster as its leader sees it, asked through this machine's node.

use super::Report;
use crate::commands::admin::client::call;
use crate::exit::{Exit, Failure};
use crate::kubernetes;
use quorate::proto::admin::{AvailabilityCode, KubernetesStatusReply, StatusReply, StatusRequest};
use serde_json::json;
use std::path::Path;

/// With `needs_kubernetes`, a Kubernetes that is not ready on this node is a refusal.
pub(super) fn ask(data_dir: &Path, needs_kubernetes: bool) -> Result<Report, Failure> {
    let (response, kubernetes) = call(data_dir, async |mut node| {
        let response = node.status(StatusRequest {}).await;
        Ok((response, kubernetes::commands::status(&mut node).await))
    })?;
    let mut report = seen(&response?.into_inner());
    if let Some(kubernetes) = kubernetes {
        add_kubernetes(&mut report, &kubernetes);
        if needs_kubernetes && !kubernetes.ready && report.refusal.is_none() {
            let message = match kubernetes.blocked_paths {
                0 => "Kubernetes is not ready on this node",
                _ => "network paths of Kubernetes are blocked",
            };
            report.refusal = Some(Failure::new(Exit::Unreachable, message));
        }
    }
    Ok(report)
}

/// High availability also needs a second API server, and network paths that are known to work.
fn add_kubernetes(report: &mut Report, kubernetes: &KubernetesStatusReply) {
    report.text = [report.text.trim_end(), &kubernetes.text].join("\n");
    report.json["kubernetes"] = serde_json::from_str(&kubernetes.json).unwrap_or_default();
    if kubernetes.blocked_paths > 0 {
        let headline = "quorate is running, but network paths of Kubernetes are blocked\n";
        report.text = report.text.replacen("quorate is running\n", headline, 1);
    }
    // A node of an older version has no such field.
    let is_impaired = report.json["kubernetes"]["highly_available"] == false;
    if (is_impaired || kubernetes.api_servers_ready < 2) && report.json["high_availability"] == true
    {
        report.text = report
            .text
            .replace("high-availability: yes", "high-availability: no");
        report.json["high_availability"] = json!(false);
        report.json["availability"] = json!("available");
    }
}

fn seen(reply: &StatusReply) -> Report {
    let json: serde_json::Value = serde_json::from_str(&reply.json).unwrap_or_default();
    let refusal = match reply.availability() {
        AvailabilityCode::ReadOnly if json["alarms"][0].is_object() => Some(Failure::new(
            Exit::NotWritable,
            "an alarm is raised: nothing can be written",
        )),
        AvailabilityCode::HighlyAvailable | AvailabilityCode::Available => None,
        AvailabilityCode::ReadOnly => Some(Failure::new(
            Exit::NotWritable,
            "the leader's disk is nearly full: nothing can be written",
        )),
        AvailabilityCode::Unavailable | AvailabilityCode::Unspecified => Some(Failure::new(
            Exit::NotWritable,
            "too few voters answer: nothing can be written",
        )),
    };
    Report {
        text: reply.text.clone(),
        json,
        refusal,
    }
}
