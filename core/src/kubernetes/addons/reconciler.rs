//! The leader's task that applies the records and prunes.
//!
//! A deposed leader may still work for a moment. It deletes nothing that a newer revision has,
//! because it checks the record between reading an object and deleting that version of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::record::{OWNER_LABEL, Phase, REVISION_LABEL, Record, Reference, delete};
use super::restart;
use crate::kubernetes::context::Context;
use crate::kubernetes::error::Error::{self, NeedsOperator, Transient};
use crate::kubernetes::nodes::get;
use crate::kubernetes::purpose::Purpose;
use crate::runtime::{self, Instant};

const INTERVAL: Duration = Duration::from_secs(3);
/// Every add-on is applied again this often, which undoes changes by hand. It is also the longest
/// backoff after a failure.
const RESYNC_INTERVAL: Duration = Duration::from_secs(600);
/// The most bytes of a manifest as JSON.
const LARGEST_JSON: usize = 32 << 20;

/// When a failed add-on is tried again.
struct Retry {
    due: Instant,
    backoff: Duration,
}

pub(in crate::kubernetes) async fn run(context: Arc<Context>) {
    let leads = || context.node.replica().leads();
    let mut resynced = runtime::now();
    loop {
        let deposed = async {
            while leads() {
                runtime::sleep(INTERVAL / 12).await;
            }
        };
        // The end of `lead` kills its kubectl.
        tokio::select! {
            biased;
            () = deposed => {}
            () = lead(&context, &mut resynced) => {}
        }
        runtime::sleep(INTERVAL).await;
    }
}

async fn lead(context: &Context, resynced: &mut Instant) {
    let mut retries = BTreeMap::<String, Retry>::new();
    // The CA under which all pods are known to have started.
    let mut known = String::new();
    loop {
        runtime::sleep(INTERVAL).await;
        let resyncs = runtime::now() - *resynced >= RESYNC_INTERVAL;
        let authority = restart::authority(context);
        let listed = match resyncs || known != authority {
            true => Record::all(context).await,
            false => Record::unsettled(context).await,
        };
        // `status` reads the same list, and shows this error.
        let Ok(records) = listed else { continue };
        let has_failed = |it: &&Record| matches!(it.phase, Phase::Failed(_));
        retries.retain(|name, _| records.iter().filter(has_failed).any(|it| it.name == *name));
        if !records.iter().any(|it| restart::is_due(it, &authority)) {
            known.clone_from(&authority);
        }
        for record in records {
            if restart::is_due(&record, &authority) {
                // After an error the add-on stays pending, and the next round tries again.
                let _ = restart::perform(context, &record, &authority).await;
                continue;
            }
            let retry = retries.get(&record.name);
            let rests = record.phase == Phase::Applied && !resyncs;
            if rests || retry.is_some_and(|it| runtime::now() < it.due) {
                continue;
            }
            let backoff = retry.map_or(INTERVAL, |it| RESYNC_INTERVAL.min(it.backoff * 2));
            if let Err(error) = settle(context, &record).await {
                tracing::debug!(name = record.name, %error, "the record of an add-on is not updated");
            }
            let due = runtime::now() + backoff;
            retries.insert(record.name, Retry { due, backoff });
        }
        if resyncs {
            *resynced = runtime::now();
        }
    }
}

/// Applies and prunes one add-on, and stores the outcome.
async fn settle(context: &Context, record: &Record) -> Result<(), Error> {
    let manifest = record.manifest(context).await?;
    let attempt = || async {
        apply(context, record, manifest.clone()).await?;
        runtime::fault_point!("buggify/kubernetes.pruning");
        // Workloads usually follow their rights in a manifest, so they go first.
        for object in record.former.iter().rev() {
            let pruned = prune(context, record, object).await;
            pruned
                .map_err(|error| error.reworded(|why| format!("{object} is not deleted: {why}")))?;
        }
        Ok(())
    };
    let mut outcome = attempt().await;
    if outcome.is_err() && !matches!(record.phase, Phase::Failed(_)) {
        // An object is refused until the server knows its kind, which the same manifest may define.
        runtime::sleep(INTERVAL).await;
        record.manifest(context).await?;
        outcome = attempt().await;
    }
    let mut next = record.clone();
    match outcome {
        Ok(()) if record.is_disabled() => return record.remove(context).await,
        Ok(()) => (next.phase, next.former) = (Phase::Applied, Vec::new()),
        Err(NeedsOperator(why) | Transient(why)) => next.phase = Phase::Failed(why),
    }
    if next == *record {
        return Ok(());
    }
    // The message may quote a Secret of the manifest, so it is not logged.
    let is_applied = next.phase == Phase::Applied;
    tracing::info!(name = record.name, is_applied, "an add-on has changed");
    next.store(context, None).await
}

async fn apply(context: &Context, record: &Record, compressed: Vec<u8>) -> Result<(), Error> {
    if record.is_disabled() {
        return Ok(());
    }
    let inflate =
        move || miniz_oxide::inflate::decompress_to_vec_with_limit(&compressed, LARGEST_JSON);
    let json = runtime::blocking(inflate).await;
    let json =
        json.map_err(|error| NeedsOperator(format!("the stored manifest is unreadable: {error}")))?;
    let line = format!(
        "apply --server-side --force-conflicts --field-manager=quorate-{}",
        record.name
    );
    context.host.kubectl(&line, json).await.map(drop)
}

/// Deletes an object if an earlier revision of this add-on was the last to apply it.
async fn prune(context: &Context, record: &Record, object: &Reference) -> Result<(), Error> {
    let read = |path: String| async move {
        get::<Value>(context, Purpose::Admin, &path)
            .await
            .map(Option::unwrap_or_default)
    };
    let api = read(object.api()).await?;
    let Some(path) = path_of(object, &api) else {
        return Ok(());
    };
    let live = read(path.clone()).await?;
    let (metadata, labels) = (&live["metadata"], &live["metadata"]["labels"]);
    if labels[OWNER_LABEL] != record.name || labels[REVISION_LABEL] == record.revision {
        return Ok(());
    }
    record.manifest(context).await?;
    delete(
        context,
        &path,
        metadata["resourceVersion"].as_str().unwrap_or_default(),
    )
    .await
}

/// The path of an object by the discovery document of its API. `None` if its kind does not exist.
fn path_of(object: &Reference, api: &Value) -> Option<String> {
    let mut resources = api["resources"]
        .as_array()?
        .iter()
        .filter(|it| it["kind"] == object.kind);
    resources.find_map(|resource| {
        let plural = resource["name"].as_str().filter(|it| !it.contains('/'))?;
        let scope = match resource["namespaced"] == true {
            true => format!("/namespaces/{}", object.metadata.namespace()),
            false => String::new(),
        };
        Some(format!(
            "{}{scope}/{plural}/{}",
            object.api(),
            object.metadata.name
        ))
    })
}
