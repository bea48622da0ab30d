//! `enable` and `disable`. Both change only the record, and may be repeated.

use std::net::Ipv4Addr;

use serde_json::Value;

use super::record::{OWNER_LABEL, REVISION_LABEL, Record, Reference, hash};
use super::{catalog, restart};
use crate::kubernetes::context::{Context, Seated};
use crate::kubernetes::error::Error::{self, NeedsOperator};
use crate::kubernetes::nodes::get;
use crate::kubernetes::purpose::Purpose;
use crate::proto::admin::{AddonAction, AddonRequest};
use crate::runtime;
use crate::state::kubernetes::check_name;

/// The longest value of a label.
const LONGEST_NAME: usize = 63;
/// The most bytes of a compressed manifest. One response holds the records of all add-ons.
const LARGEST_MANIFEST: usize = 512 << 10;
const MOST_ADDONS: usize = 16;
const MOST_OBJECTS: usize = 500;

/// Carries out a command. Returns the text for the operator.
pub(in crate::kubernetes) async fn perform(
    context: &Context,
    request: AddonRequest,
) -> Result<String, Error> {
    if context.local.api_minor == 0 {
        return Err(NeedsOperator(
            "this is a worker: run the command on a control plane".to_owned(),
        ));
    }
    let name = &request.name;
    check_name(name).map_err(NeedsOperator)?;
    if name.len() > LONGEST_NAME {
        return Err(NeedsOperator(format!(
            "the name of an add-on has at most {LONGEST_NAME} characters"
        )));
    }
    let kept = match request.action() {
        AddonAction::Print => return manifest(context, &request),
        AddonAction::Enable => enable(context, name, manifest(context, &request)?).await?,
        AddonAction::Disable => disable(context, name).await?,
    };
    let lines = kept
        .iter()
        .map(|it| format!("{it} stays, because it may hold data"));
    Ok(Vec::from_iter(lines).join("\n"))
}

/// Checks that the load balancer cannot give `address` to a Service.
pub(in crate::kubernetes) async fn check_outside_pools(
    context: &Context,
    address: Ipv4Addr,
) -> Result<(), Error> {
    let pools = get::<Value>(
        context,
        Purpose::Admin,
        "/apis/metallb.io/v1beta1/ipaddresspools",
    );
    let pools = pools.await?.unwrap_or_default();
    let pools = pools["items"].as_array().into_iter().flatten();
    let mut ranges = pools
        .filter_map(|it| it["spec"]["addresses"].as_array())
        .flatten()
        .filter_map(Value::as_str);
    match ranges.find(|it| catalog::read_range(it).is_some_and(|it| it.contains(&address))) {
        Some(range) => Err(NeedsOperator(format!(
            "{address} is in {range}, the range of the load balancer: choose another address"
        ))),
        None => Ok(()),
    }
}

fn manifest(context: &Context, request: &AddonRequest) -> Result<String, Error> {
    if let Some(own) = &request.manifest {
        catalog::check_own(&request.name, own).map_err(NeedsOperator)?;
        return Ok(own.clone());
    }
    let view = context.view();
    let me =
        Seated::of(&view, context.me()).ok_or_else(|| Error::transient("Kubernetes starts"))?;
    let machines = me.seats.iter().map(|seat| Ipv4Addr::from(seat.address));
    let taken = Vec::from_iter(machines.chain(me.ranges.api_address));
    catalog::render(&request.name, &request.addresses, me.ranges, &taken).map_err(NeedsOperator)
}

async fn enable(context: &Context, name: &str, manifest: String) -> Result<Vec<Reference>, Error> {
    let records = Record::all(context).await?;
    let (mut own, others): (Vec<_>, Vec<_>) = records.into_iter().partition(|it| it.name == name);
    if others.len() >= MOST_ADDONS {
        return Err(NeedsOperator(format!(
            "a cluster has at most {MOST_ADDONS} add-ons"
        )));
    }
    let revision = hash(manifest.as_bytes());
    // kubectl reads the YAML, so it means the same here as in `kubectl apply`.
    let line = format!(
        "label --local --overwrite --output=json {OWNER_LABEL}={name} {REVISION_LABEL}={revision}"
    );
    let json = context.host.kubectl(&line, manifest.into_bytes()).await?;
    let (objects, compressed) = runtime::blocking(move || pack(&json))
        .await
        .map_err(NeedsOperator)?;
    for other in &others {
        let is_shared =
            |new: &&Reference| !new.holds_data() && other.objects.iter().any(|it| it.is(new));
        if let Some(shared) = objects.iter().find(is_shared) {
            return Err(NeedsOperator(format!(
                "{shared} belongs to the add-on {0}. To change that add-on, name the file {0}.yaml",
                other.name
            )));
        }
    }
    let mut record = own.pop().unwrap_or_else(|| Record {
        name: name.to_owned(),
        authority: restart::authority(context),
        ..Record::default()
    });
    let is_kept = |old: &Reference| objects.iter().any(|new| new.is(old));
    if !record.is_disabled() && !record.objects.iter().any(is_kept) {
        return Err(NeedsOperator(format!(
            "another add-on has the name {name}, and none of these objects: rename the file, or run `quorate disable {name}` first"
        )));
    }
    let kept = record.revise(revision, objects);
    record.store(context, Some(&compressed)).await?;
    Ok(kept)
}

/// The objects of a stream of JSON, and the compressed stream.
fn pack(json: &[u8]) -> Result<(Vec<Reference>, Vec<u8>), String> {
    let objects: Result<Vec<Reference>, _> = serde_json::Deserializer::from_slice(json)
        .into_iter()
        .collect();
    let objects = objects.map_err(|_| "each object needs apiVersion, kind and metadata.name")?;
    // These words become the path of a request when the object is pruned.
    let is_segment = |word: &str| {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._:@".contains(it);
        !matches!(word, "" | "." | "..") && word.chars().all(is_plain)
    };
    for object in &objects {
        let names = [&object.metadata.name, object.metadata.namespace()];
        if !object
            .api_version
            .splitn(2, '/')
            .chain(names)
            .all(is_segment)
        {
            return Err(format!(
                "{:?} has an invalid name or apiVersion",
                object.to_string()
            ));
        }
    }
    let compressed = miniz_oxide::deflate::compress_to_vec(json, 6);
    match objects.len() {
        0 => Err("the manifest has no object".to_owned()),
        count if count > MOST_OBJECTS || compressed.len() > LARGEST_MANIFEST => Err(format!(
            "a manifest has at most {MOST_OBJECTS} objects, and {} KiB after compression: split it",
            LARGEST_MANIFEST >> 10
        )),
        _ => Ok((objects, compressed)),
    }
}

async fn disable(context: &Context, name: &str) -> Result<Vec<Reference>, Error> {
    let record = Record::all(context)
        .await?
        .into_iter()
        .find(|it| it.name == name);
    let mut record = record.ok_or_else(|| {
        NeedsOperator(format!(
            "{name} is not enabled: `quorate status` lists the add-ons"
        ))
    })?;
    let kept = record.revise(String::new(), Vec::new());
    record.store(context, Some(&[])).await?;
    Ok(kept)
}
