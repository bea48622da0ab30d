//! Checks that containerd has the pause image. Without it a Node is ready, but starts no pod.

use std::sync::Arc;
use std::time::Duration;

use super::context::{Context, OwnNode};
use super::host::MachineChange;
use crate::runtime;

const INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PART: &str = "pause image";

/// Pulls a missing image, as the first pod would. Only that shows whether a pod can start.
pub(super) async fn run(context: Arc<Context>) {
    if context.local.pods.is_none() {
        return;
    }
    // An archive may have the image, so the first pull waits for its import.
    let mut next_pull = None;
    loop {
        runtime::sleep(RETRY_INTERVAL / 4).await;
        if !matches!(
            context.findings().own_node,
            OwnNode::NotReady | OwnNode::Ready
        ) {
            continue;
        }
        let Some(name) = configured(&context) else {
            continue;
        };
        let now = runtime::now();
        let pulls = now >= *next_pull.get_or_insert(now + RETRY_INTERVAL);
        let change = MachineChange::FindImage { name, pulls };
        let outcome = context.host.perform(change).await;
        context.findings().has_pause_image = outcome.is_ok();
        // The reason of the last pull says more than a later search.
        if pulls || outcome.is_ok() || !context.findings().problems.contains_key(PART) {
            context.report_start(PART, &outcome);
        }
        if pulls {
            next_pull = Some(runtime::now() + INTERVAL);
        }
        runtime::sleep(if outcome.is_ok() {
            INTERVAL
        } else {
            RETRY_INTERVAL
        })
        .await;
    }
}

/// The name in containerd's configuration. A drop-in may have replaced ours.
fn configured(context: &Context) -> Option<String> {
    let file = String::from_utf8(context.read("etc/containerd.toml").ok()??).ok()?;
    let name = file
        .lines()
        .find_map(|it| it.strip_prefix("sandbox_image = "))?;
    Some(name.trim_matches('"').to_owned())
}
