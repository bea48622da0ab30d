//! The pages `/health`, `/livez`, `/readyz` and `/version`, over HTTP/2 and HTTP/1.1.

use std::time::Duration;

use http::header::{ALLOW, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{Method, Response, StatusCode};

use super::backend::Backend;
use super::{ETCD_CLUSTER_VERSION, ETCD_STORAGE_VERSION, ETCD_VERSION};
use crate::etcd_error::EtcdError;
use crate::metrics::Exposition;
use crate::proto::etcdserverpb::{AlarmType, RangeRequest};
use crate::runtime;
use crate::state::Total;
use crate::transport::Body;

/// The longest time that a probe waits for a quorum.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The reason on `/health` for a node without a leader, as in etcd.
const NO_LEADER: &str = "RAFT NO LEADER";

/// The response for a path without a page.
pub(super) fn not_found() -> Response<Body> {
    text(StatusCode::NOT_FOUND, "404 page not found\n".to_owned())
}

/// Responds to the request for a page.
pub(super) async fn serve<B: Backend>(
    backend: &B,
    method: &Method,
    path: &str,
    query: &str,
) -> Response<Body> {
    if method != Method::GET {
        return not_allowed();
    }
    match path {
        "/version" => version(),
        "/health" => health::<B>(backend, query).await,
        "/livez" => report::<B>(backend, LIVE, query).await,
        "/readyz" => report::<B>(backend, READY, query).await,
        _ => match named(path) {
            Some(check) => report::<B>(backend, &[check], query).await,
            None => not_found(),
        },
    }
}

/// The page for Prometheus.
pub(super) fn metrics(method: &Method, content: String) -> Response<Body> {
    if method != Method::GET {
        return not_allowed();
    }
    let kind = HeaderValue::from_static(Exposition::CONTENT_TYPE);
    page(StatusCode::OK, kind, content)
}

/// A health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    /// A check that etcd lacks. Without it a node could look healthy while its watchers get no
    /// events.
    WatchFeed,
    /// A check that etcd lacks: whether there is room for the calls and watchers of a new client.
    Pools,
}

/// A process that fails these checks should be restarted.
const LIVE: &[Check] = &[Check::SerializableRead];
/// A process that fails these checks should get no clients.
const READY: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
    Check::WatchFeed,
    Check::Pools,
];

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
            Self::WatchFeed => "watch_feed",
            Self::Pools => "pools",
        }
    }

    async fn run<B: Backend>(self, backend: &B) -> Result<(), String> {
        match self {
            Self::DataCorruption => match alarm(backend, AlarmType::Corrupt) {
                None => Ok(()),
                Some(name) => Err(format!("alarm activated: {name}")),
            },
            Self::SerializableRead => read(backend).await,
            Self::LinearizableRead => {
                barrier::<B>(backend).await?;
                read(backend).await
            }
            Self::NonLearner => match backend.status().await {
                Ok(node) if node.learner => Err("not supported for learner".to_owned()),
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            },
            Self::WatchFeed => watch_feed(backend),
            Self::Pools => backend.shortages().used_up().map_or(Ok(()), Err),
        }
    }
}

/// The check of a path such as `/livez/serializable_read`.
fn named(path: &str) -> Option<Check> {
    let (checks, name) = match path.strip_prefix("/livez/") {
        Some(name) => (LIVE, name),
        None => (READY, path.strip_prefix("/readyz/")?),
    };
    checks.iter().copied().find(|check| check.name() == name)
}

/// Runs the checks that are not excluded. Lists their results if asked, or if one failed.
async fn report<B: Backend>(backend: &B, checks: &[Check], query: &str) -> Response<Body> {
    let mut lines = String::new();
    let mut status = StatusCode::OK;
    for check in checks
        .iter()
        .filter(|check| !has(query, "exclude", check.name()))
    {
        match check.run::<B>(backend).await {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(reason) => {
                status = StatusCode::SERVICE_UNAVAILABLE;
                lines += &format!("[-]{} failed: {reason}\n", check.name());
            }
        }
    }
    match (status, parameters(query).any(|(name, _)| name == "verbose")) {
        (StatusCode::OK, false) => text(status, "ok\n".to_owned()),
        (StatusCode::OK, true) => text(status, lines + "ok\n"),
        // As in etcd, an error page ends with an empty line.
        _ => text(status, lines + "\n"),
    }
}

/// The older page: one result for all checks, as JSON.
async fn health<B: Backend>(backend: &B, query: &str) -> Response<Body> {
    // etcd sends this JSON with the content type of plain text.
    match unwell::<B>(backend, query).await {
        Ok(()) => text(
            StatusCode::OK,
            object(&[("health", "true"), ("reason", "")]),
        ),
        Err(reason) => unhealthy(&reason),
    }
}

fn unhealthy(reason: &str) -> Response<Body> {
    let content = object(&[("health", "false"), ("reason", reason)]);
    text(StatusCode::SERVICE_UNAVAILABLE, content + "\n")
}

async fn unwell<B: Backend>(backend: &B, query: &str) -> Result<(), String> {
    for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
        if !has(query, "exclude", kind.as_str_name()) && alarm(backend, kind).is_some() {
            return Err(format!("ALARM {}", kind.as_str_name()));
        }
    }
    if !has(query, "serializable", "true") {
        barrier::<B>(backend)
            .await
            .map_err(|error| match backend.leader() {
                Some(_) => format!("RANGE ERROR:{error}"),
                None => NO_LEADER.to_owned(),
            })?;
    }
    read(backend)
        .await
        .map_err(|error| format!("RANGE ERROR:{error}"))
}

fn version() -> Response<Body> {
    let versions = [
        ("etcdserver", ETCD_VERSION),
        ("etcdcluster", ETCD_CLUSTER_VERSION),
        ("storage", ETCD_STORAGE_VERSION),
    ];
    let kind = HeaderValue::from_static("application/json");
    page(StatusCode::OK, kind, object(&versions))
}

/// Whether the node can serve a linearizable read. Fails as soon as the node has no leader.
pub(super) async fn barrier<B: Backend>(backend: &B) -> Result<(), String> {
    if backend.leader().is_none() {
        return Err(EtcdError::NoLeader.to_string());
    }
    let passed = tokio::select! {
        biased;
        passed = runtime::timeout(TIMEOUT, backend.read_barrier()) => passed,
        () = backend.leader_lost() => return Err(EtcdError::NoLeader.to_string()),
    };
    match passed {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(EtcdError::from(error).to_string()),
        Err(_elapsed) => Err(EtcdError::Timeout.to_string()),
    }
}

/// Whether watchers are told everything that this node has applied.
fn watch_feed<B: Backend>(backend: &B) -> Result<(), String> {
    // The feed gets a change before the applied revision advances.
    let applied = backend.revision();
    let feed = backend
        .feed()
        .ok_or_else(|| EtcdError::Stopped.to_string())?;
    let head = feed.head();
    if head < applied {
        let behind = applied.0 - head.0;
        return Err(format!("watchers are {behind} revisions behind"));
    }
    Ok(())
}

/// Reads one key, which need not exist.
async fn read<B: Backend>(backend: &B) -> Result<(), String> {
    let request = RangeRequest {
        key: bytes::Bytes::from_static(b"health"),
        keys_only: true,
        limit: 1,
        serializable: true,
        ..RangeRequest::default()
    };
    match backend.range(request, Total::Unknown).await {
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn alarm<B: Backend>(backend: &B, kind: AlarmType) -> Option<&'static str> {
    let raised = backend.alarms().iter().any(|alarm| alarm.alarm() == kind);
    raised.then(|| kind.as_str_name())
}

/// The names and values of a query. No parameter that is used here needs unescaping.
fn parameters(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query
        .split('&')
        .map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")))
}

fn has(query: &str, name: &str, value: &str) -> bool {
    parameters(query).any(|parameter| parameter == (name, value))
}

fn text(status: StatusCode, content: String) -> Response<Body> {
    page(
        status,
        HeaderValue::from_static("text/plain; charset=utf-8"),
        content,
    )
}

pub(super) fn not_allowed() -> Response<Body> {
    let content = "Method Not Allowed\n".to_owned();
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, content);
    let get = HeaderValue::from_static("GET");
    response.headers_mut().insert(ALLOW, get);
    response
}

/// A JSON object of strings, in this order.
fn object(fields: &[(&str, &str)]) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{}:{}", serde_json::json!(name), serde_json::json!(value)))
        .collect();
    format!("{{{}}}", fields.join(","))
}

pub(super) fn page(status: StatusCode, kind: HeaderValue, content: String) -> Response<Body> {
    let mut response = Response::new(Body::page(content));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, kind);
    let nosniff = HeaderValue::from_static("nosniff");
    headers.insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}
