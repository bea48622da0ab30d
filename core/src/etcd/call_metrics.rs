//! Counts, status codes and durations of client calls, under gRPC's own metric names.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use tonic::Status;

use crate::metrics::{CALL_SECONDS, Counter, DISK_SECONDS, Exposition, Histogram, Kind};
use crate::proto::schema::{METHODS, Method, Shape};
use crate::runtime::{self, Instant};
use crate::transport::Body;

/// The names of gRPC's codes in metrics, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const OK: usize = 0;
const CANCELED: usize = 1;
const UNKNOWN: usize = 2;

/// The header with the gRPC code of a failed JSON response.
pub(super) const JSON_CODE: &str = "quorate-code";

/// Counts the calls of each method.
pub(super) struct CallMetrics(Vec<MethodMetrics>);

struct MethodMetrics {
    started: Counter,
    ended: [Counter; CODES.len()],
    took: Histogram,
    /// How long failed and successful requests took, for methods that [`request_type`] names.
    requests: Option<[Histogram; 2]>,
}

/// The name of a method in `etcd_server_request_duration_seconds`, if etcd counts it there.
fn request_type(method: &Method) -> Option<&'static str> {
    match method.names() {
        ("etcdserverpb.KV", "Compact") => Some("Compaction"),
        (
            "etcdserverpb.KV" | "etcdserverpb.Lease",
            name @ ("Range" | "Put" | "DeleteRange" | "Txn" | "LeaseGrant" | "LeaseRevoke"),
        ) => Some(name),
        _ => None,
    }
}

/// Whether a call lasts for as long as another client likes. etcd's alert about slow calls would
/// take its duration for the node's.
fn waits_for_its_turn(method: &Method) -> bool {
    matches!(method.names(), (_, "Lock" | "Campaign"))
}

impl CallMetrics {
    pub(super) fn new() -> Arc<Self> {
        let method = |method: &Method| MethodMetrics {
            started: Counter::default(),
            ended: Default::default(),
            took: Histogram::new(CALL_SECONDS),
            requests: request_type(method).map(|_| [(); 2].map(|()| Histogram::new(DISK_SECONDS))),
        };
        Arc::new(Self(METHODS.iter().map(method).collect()))
    }

    /// Counts the start of a call. Returns None for an unknown method, because a stranger could
    /// otherwise create any number of metrics.
    pub(super) fn begin(self: &Arc<Self>, path: &str) -> Option<Call> {
        let method = Method::find(path)?;
        self.0[method].started.increment();
        Some(Call {
            metrics: Arc::clone(self),
            method,
            began: runtime::now(),
            has_ended: false,
        })
    }

    /// How many calls of all methods have begun.
    pub(super) fn begun(&self) -> u64 {
        self.0.iter().map(|method| method.started.get()).sum()
    }

    pub(super) fn write(&self, page: &mut Exposition) {
        let methods = || METHODS.iter().zip(&self.0);
        let name = "grpc_server_started_total";
        let mut started = page.metric(name, Kind::Counter, "Calls that clients have begun.");
        for (method, metrics) in methods() {
            started.add(&labels(method), metrics.started.get());
        }
        let name = "grpc_server_handled_total";
        let mut ended = page.metric(name, Kind::Counter, "Calls that have ended, by their code.");
        for (method, metrics) in methods() {
            // Each series starts at 0, or `rate()` would miss its first call.
            for (code, count) in CODES.iter().zip(&metrics.ended) {
                let [kind, service, method] = labels(method);
                ended.add(&[("grpc_code", *code), kind, service, method], count.get());
            }
        }
        let name = "grpc_server_handling_seconds";
        let help = "How long calls took that were not given up by their clients.";
        let mut took = page.metric(name, Kind::Histogram, help);
        for (method, metrics) in methods() {
            if metrics.started.get() > 0 && !waits_for_its_turn(method) {
                took.add_histogram(&labels(method), &metrics.took);
            }
        }
        let name = "etcd_server_range_duration_seconds";
        let mut took = page.metric(name, Kind::Histogram, "How long ranges took, by success.");
        let ranges = methods().filter(|(method, _)| request_type(method) == Some("Range"));
        for [failed, succeeded] in ranges.filter_map(|(_, metrics)| metrics.requests.as_ref()) {
            took.add_histogram(&[("success", "true")], succeeded);
            took.add_histogram(&[("success", "false")], failed);
        }
        let name = "etcd_server_request_duration_seconds";
        let help = "How long requests took, by type and success.";
        let mut took = page.metric(name, Kind::Histogram, help);
        for (method, metrics) in methods() {
            let Some((kind, [failed, succeeded])) =
                request_type(method).zip(metrics.requests.as_ref())
            else {
                continue;
            };
            for (success, histogram) in [("true", succeeded), ("false", failed)] {
                if histogram.count() > 0 {
                    took.add_histogram(&[("success", success), ("type", kind)], histogram);
                }
            }
        }
    }
}

fn labels(method: &Method) -> [(&'static str, &'static str); 3] {
    let (service, name) = method.names();
    let kind = match method.shape {
        Shape::Unary => "unary",
        Shape::ServerStream => "server_stream",
        Shape::ClientStream => "client_stream",
        Shape::BidiStream => "bidi_stream",
    };
    [
        ("grpc_type", kind),
        ("grpc_service", service),
        ("grpc_method", name),
    ]
}

/// A call in progress. A call that is dropped before its end was cancelled by the client.
pub(super) struct Call {
    metrics: Arc<CallMetrics>,
    method: usize,
    began: Instant,
    has_ended: bool,
}

impl Call {
    /// Counts the end of the call, which may be the end of its response.
    pub(super) fn respond(mut self, response: Response<Body>) -> Response<Body> {
        if let Some(code) = code_in(response.headers()) {
            self.end(code);
        } else if METHODS[self.method].shape == Shape::Unary {
            self.end(OK);
        } else {
            return response.map(|body| {
                let counted = CountedBody { body, call: self };
                Body::from(tonic::body::Body::new(counted))
            });
        }
        response
    }

    fn end(&mut self, code: usize) {
        let metrics = &self.metrics.0[self.method];
        let took = runtime::now() - self.began;
        metrics.ended[code].increment();
        metrics.took.observe(took);
        if let Some(requests) = &metrics.requests {
            requests[usize::from(code == OK)].observe(took);
        }
        self.has_ended = true;
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // No duration is recorded, because a task cannot read the clock while its simulated node
        // ends.
        if !self.has_ended {
            self.metrics.0[self.method].ended[CANCELED].increment();
        }
    }
}

/// The code in headers or trailers, if they have one.
fn code_in(headers: &HeaderMap) -> Option<usize> {
    let code = headers
        .get("grpc-status")
        .or_else(|| headers.get(JSON_CODE));
    let code = code?.to_str().ok();
    let code = code.and_then(|code| code.parse().ok());
    Some(code.filter(|code| *code < CODES.len()).unwrap_or(UNKNOWN))
}

/// A stream of responses, whose trailers end the call.
struct CountedBody {
    body: Body,
    call: Call,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(code) = frame.trailers_ref().and_then(code_in)
        {
            self.call.end(code);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::etcd_error::EtcdError;

    fn ended(metrics: &CallMetrics, path: &str) -> Vec<(&'static str, u64)> {
        let method = &metrics.0[Method::find(path).unwrap()];
        let codes = CODES.iter().zip(&method.ended);
        let counted = codes.map(|(code, count)| (*code, count.get()));
        counted.filter(|(_, count)| *count > 0).collect()
    }

    #[tokio::test]
    async fn each_call_ends_once_and_with_its_code() {
        let metrics = CallMetrics::new();
        let begin = |path| metrics.begin(path).unwrap();
        let (put, watch) = ("/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch");
        begin(put).respond(Response::new(Body::default()));
        begin(put).respond(Status::from(EtcdError::NoLeader).into_http());
        drop(begin(put));
        let expected = [("OK", 1), ("Canceled", 1), ("Unavailable", 1)];
        assert_eq!(ended(&metrics, put), expected);

        let trailers = Status::from(EtcdError::Stopped)
            .into_http::<()>()
            .headers()
            .clone();
        let frames = futures_util::stream::iter([Ok::<_, Status>(Frame::trailers(trailers))]);
        let body = tonic::body::Body::new(http_body_util::StreamBody::new(frames));
        let response = begin(watch).respond(Response::new(body.into()));
        assert!(ended(&metrics, watch).is_empty());
        response.into_body().collect().await.unwrap();
        assert_eq!(ended(&metrics, watch), [("Unavailable", 1)]);
        drop(begin(watch).respond(Response::new(Body::page("an event"))));
        let expected = [("Canceled", 1), ("Unavailable", 1)];
        assert_eq!(ended(&metrics, watch), expected);
        assert!(metrics.begin("/any/thing").is_none());
    }
}
