//! The life of one connection.
//!
//! First come the handshake and the first bytes, within a time limit. Then requests are served, as
//! many at a time as allowed, each until its deadline. The connection ends when the client closes
//! it, when it is idle for too long, or when the server stops. In the last two cases the client
//! gets a GOAWAY, and requests in progress may finish within a time limit.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;
use http::header::{CONNECTION, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::connection_registry::Ending;
use super::http2::{self, Settings};
use super::hyper_rt::RuntimeTimer;
use super::protocol_sniff::{self, Protocol};
use super::server::Server;
use super::tracked::Tracked;
use super::websocket::{Upgrade, WebSocket};
use super::{
    Body, Connection, Http1, OWN_SERVICES, Permit, Request, RequestBody, Response, Strangers,
    Windows, call_weight, deadline, grpc,
};
use crate::etcd_error::EtcdError;
use crate::runtime::{self, Stream};
use crate::tls::handshake::{Peer, Purpose};

/// The smallest buffer that hyper allows for HTTP/1.1 headers.
const HTTP1_BUFFER_MIN: usize = 8192;
/// The largest headers of a stranger's request, in bytes.
const STRANGER_HEADER_BYTES: u32 = 16 << 10;

/// Serves one connection until it ends. `number` names the connection in the registry, and `stop`
/// completes when the connection should end.
pub(super) async fn run(
    server: &Server,
    number: u64,
    (stream, remote): (Box<dyn Stream>, String),
    mut stop: oneshot::Receiver<Ending>,
) {
    let (options, registry) = (&server.options, &server.registry);
    let listener = options.name;
    let handshake = async {
        let accepted = server.secure.accept(stream).await?;
        let detected = protocol_sniff::detect(accepted.stream).await?;
        io::Result::Ok((detected, accepted.peer, accepted.unauthorized))
    };
    let accepted = tokio::select! {
        biased;
        accepted = runtime::timeout(options.handshake_timeout, handshake) => accepted,
        _ = &mut stop => return,
    };
    let ((protocol, stream), peer, unauthorized) = match accepted {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => {
            if let Some(unlogged) = registry.refused(&remote, &error.to_string(), runtime::now()) {
                tracing::info!(listener, remote, %error, unlogged, "handshake rejected");
            }
            return;
        }
        Err(_elapsed) => return tracing::debug!(listener, remote, "handshake took too long"),
    };
    let strangers = matches!(peer, Peer::Stranger { .. }).then_some(options.strangers);
    let connection = Arc::new(Connection::numbered(number, remote, peer));
    registry.finish_handshake(number, &connection.owner);
    if strangers.is_some() {
        registry.add_stranger(number);
    }
    let session = Session {
        server,
        number,
        connection,
        activity: Arc::default(),
        refusals: Arc::default(),
        strangers,
    };
    registry.watch(number, Arc::downgrade(&session.activity));
    let (connection, remote) = (&session.connection, &session.connection.remote);
    let served = async {
        match (protocol, options.http1) {
            (Protocol::Http2, _) => session.http2(stream, stop).await.map_err(io::Error::other),
            (Protocol::Http1, Http1::Served) => {
                session.http1(stream, stop).await.map_err(io::Error::other)
            }
            (Protocol::Http1, Http1::Refused) => {
                tracing::debug!(listener, remote, "not HTTP/2");
                Ok(())
            }
        }
    };
    tokio::select! {
        biased;
        ended = served => if let Err(error) = ended {
            tracing::debug!(listener, remote, %error, "connection failed");
        },
        () = connection.memory.cut.notified() => {
            tracing::info!(listener, remote, "connection cut: it did not read its responses, and others needed the memory");
        }
        () = session.server.handler.access_withdrawn() => {
            tracing::info!(listener, remote, "connection cut: the port serves no calls any more");
        }
        () = unauthorized => {
            tracing::info!(listener, remote, "connection cut: the peer is not authorized any more");
        }
    }
}

struct Session<'a> {
    server: &'a Server,
    number: u64,
    connection: Arc<Connection>,
    /// The number of requests so far. Each request in progress holds a clone.
    activity: Arc<AtomicU64>,
    /// Refused calls of our own services for which the connection has not rested yet.
    refusals: Arc<AtomicU32>,
    /// The limits for strangers, if the peer is one.
    strangers: Option<Strangers>,
}

impl Session<'_> {
    async fn http2(
        &self,
        stream: impl Stream,
        mut stop: oneshot::Receiver<Ending>,
    ) -> Result<(), h2::Error> {
        let options = &self.server.options;
        let mut settings = Settings {
            streams: options.max_concurrent_streams,
            windows: options.windows,
            header_bytes: options.max_header_bytes,
        };
        if let Some(limits) = self.strangers {
            settings.streams = limits.max_concurrent_streams;
            settings.header_bytes = STRANGER_HEADER_BYTES;
        }
        if let Peer::Node {
            purpose: Purpose::Forwarding,
            ..
        } = self.connection.peer
        {
            settings.windows = Windows::FORWARDED;
        }
        let respond = |request| self.respond(request);
        http2::serve(
            stream,
            (options, settings),
            respond,
            &self.refusals,
            self.ending(&mut stop),
        )
        .await
    }

    async fn http1(
        &self,
        stream: impl Stream,
        mut stop: oneshot::Receiver<Ending>,
    ) -> hyper::Result<()> {
        let options = &self.server.options;
        let mut builder = http1::Builder::new();
        builder
            .timer(RuntimeTimer)
            .auto_date_header(false)
            // hyper counts this from the end of the last response.
            .header_read_timeout(options.idle_timeout)
            .max_buf_size((options.max_header_bytes as usize).max(HTTP1_BUFFER_MIN));
        let upgrade = &OnceLock::new();
        let service = service_fn(|request: http::Request<Incoming>| {
            let cancelled = |error: hyper::Error| Status::cancelled(error.to_string());
            let request = request.map(|body| RequestBody::new(body.map_err(cancelled)));
            self.respond(request).map(move |mut response| {
                if let Some(next) = response.extensions_mut().remove::<Upgrade>() {
                    upgrade.get_or_init(|| next);
                } else if self.server.registry.is_asked(self.number) {
                    response
                        .headers_mut()
                        .insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            })
        });
        let mut http = builder.serve_connection(TokioIo::new(stream), service);
        let ending = tokio::select! {
            biased;
            ended = &mut http => ended.map(|()| None)?,
            ending = self.ending(&mut stop) => Some(ending),
            () = self.no_first_request() => Some(Ending::Cut),
        };
        if ending == Some(Ending::Drain) {
            Pin::new(&mut http).graceful_shutdown();
            let drained = runtime::timeout(options.drain_timeout, &mut http).await;
            return drained.unwrap_or(Ok(()));
        }
        if let (None, Some(serve)) = (ending, upgrade.get()) {
            let (parts, activity) = (http.into_parts(), Arc::downgrade(&self.activity));
            let socket = WebSocket::new(parts.io.into_inner(), parts.read_buf, activity);
            // A socket has no idle timeout, because its clients do not connect again by themselves.
            let stop = stop.map(drop).shared();
            tokio::select! {
                biased;
                () = serve(socket, Box::pin(stop.clone())) => {}
                () = stop.then(|()| runtime::sleep(options.drain_timeout)) => {}
            }
        }
        Ok(())
    }

    /// Completes if the head of the first request takes longer than a handshake may.
    async fn no_first_request(&self) {
        runtime::sleep(self.server.options.handshake_timeout).await;
        if self.activity.load(Ordering::Relaxed) > 0 {
            std::future::pending::<()>().await;
        }
    }

    /// Serves one request within its deadline. The request keeps its slot until its response is
    /// sent.
    fn respond(
        &self,
        request: Request,
    ) -> impl Future<Output = http::Response<Tracked>> + Send + use<> {
        let limit = deadline::from_headers(request.headers());
        let is_grpc = grpc::is_grpc(&request);
        self.activity.fetch_add(1, Ordering::Relaxed);
        let _activity = Arc::clone(&self.activity);
        let (handler, slots) = (Arc::clone(&self.server.handler), self.server.slots.clone());
        let connection = Arc::clone(&self.connection);
        let refusals = Arc::clone(&self.refusals);
        let serving = async move {
            let take = |units| slots.take(&connection.holder, units).map(Arc::new);
            let is_own = request.uri().path().starts_with(OWN_SERVICES);
            let slot = is_own.then(|| take(call_weight(&request)));
            let slot = slot.transpose().inspect_err(|_| {
                refusals.fetch_add(1, Ordering::Relaxed);
            })?;
            let handled = deadline::within(limit, handler.handle(Arc::clone(&connection), request));
            let late = |_| refusal(EtcdError::DeadlineExceeded, is_grpc);
            let mut response = handled.await.unwrap_or_else(late);
            let mut slot = slot.or_else(|| response.extensions_mut().remove::<Arc<Permit>>());
            // The text of an error, which the client may never read.
            if slot.is_none() && !response.body().is_end_stream() {
                match take(1) {
                    Ok(taken) => slot = Some(taken),
                    Err(full) if response.status().is_success() => return Err(full),
                    // "Too many requests" would deny that the request may have had an effect.
                    Err(_) => *response.body_mut() = Body::default(),
                }
            }
            Ok::<_, EtcdError>((response, slot))
        };
        serving.map(move |served| {
            let refused = |error| (refusal(error, is_grpc).map(|_| Body::default()), None);
            let (response, slot) = served.unwrap_or_else(refused);
            response.map(|body| Tracked {
                body,
                _activity,
                slot,
            })
        })
    }

    /// Completes when the connection has to end.
    async fn ending(&self, stop: &mut oneshot::Receiver<Ending>) -> Ending {
        tokio::select! {
            biased;
            // An error means that the server is gone.
            ending = stop => ending.unwrap_or(Ending::Drain),
            () = self.idle_timeout() => Ending::Drain,
            () = self.end_of_life() => Ending::Drain,
        }
    }

    async fn end_of_life(&self) {
        match self.strangers {
            Some(limits) => runtime::sleep(limits.life).await,
            None => std::future::pending().await,
        }
    }

    /// Completes when no request was in progress for the whole idle timeout.
    async fn idle_timeout(&self) {
        let mut before = None;
        loop {
            runtime::sleep(self.server.options.idle_timeout).await;
            let is_idle = Arc::strong_count(&self.activity) == 1;
            let requests = is_idle.then(|| self.activity.load(Ordering::Relaxed));
            if is_idle && requests == before {
                return;
            }
            before = requests;
        }
    }
}

/// The listener's own error. An error of gRPC has the HTTP status 200, which any other client
/// would take for success.
fn refusal(error: EtcdError, is_grpc: bool) -> Response {
    let status = Status::from(error);
    if is_grpc {
        return status.into_http();
    }
    let content = serde_json::json!({"code": status.code() as i32, "message": status.message()});
    let mut response = Response::new(Body::page(content.to_string()));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    *response.status_mut() = match status.code() {
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::TOO_MANY_REQUESTS,
    };
    response
}
