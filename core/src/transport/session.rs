//! The life of one connection.
//!
//! First come the handshake and the first bytes, within a time limit. Then requests are served, as
//! many at a time as allowed, each until its deadline. The connection ends when the client closes
//! it, when it is idle for too long, or when the server stops. In the last two cases the client
//! gets a GOAWAY, and requests in progress may finish within a time limit.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::Version;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use super::hyper_rt::{InlineExecutor, RuntimeTimer};
use super::idle::IdleTracker;
use super::protocol_sniff::{self, Protocol, Replayed};
use super::server::Server;
use super::tracked::Tracked;
use super::write_buffer::{Gathered, Sending};
use super::{
    Body, Connection, Handler, Http1, OWN_SERVICES, Request, RequestBody, Secure, ServerOptions,
    deadline,
};
use crate::etcd_error::EtcdError;
use crate::runtime::{self, Stream};

/// The smallest buffer that hyper allows for HTTP/1.1 headers.
const HTTP1_BUFFER_MIN: usize = 8192;

/// A connection that has just been accepted.
pub(super) struct Arrival<S> {
    /// Its number in the registry.
    pub(super) number: u64,
    pub(super) stream: S,
    /// The address of the other side.
    pub(super) remote: String,
    /// Completes when the connection should end.
    pub(super) stop: oneshot::Receiver<()>,
}

/// Serves one connection until it ends.
pub(super) async fn run<S, H>(server: &Server<S, H>, arrival: Arrival<Box<dyn Stream>>)
where
    S: Secure<Box<dyn Stream>>,
    H: Handler<S::Peer>,
{
    let Server {
        secure,
        handler,
        options,
        registry,
        request_slots,
        own_request_slots,
    } = server;
    let name = options.name;
    let Arrival {
        number,
        stream,
        remote,
        mut stop,
    } = arrival;
    let accepted = tokio::select! {
        biased;
        accepted = runtime::timeout(options.handshake_timeout, accept::<S>(secure, stream)) => accepted,
        _ = &mut stop => return,
    };
    let (protocol, stream, peer) = match accepted {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => {
            if let Some(unlogged) = registry.refused(&remote, &error.to_string(), runtime::now()) {
                tracing::info!(listener = name, remote, %error, unlogged, "handshake rejected");
            }
            return;
        }
        Err(_elapsed) => {
            return tracing::debug!(listener = name, remote, "handshake took too long");
        }
    };
    registry.finish_handshake(number, secure.member(&peer));
    let is_stranger = secure.is_stranger(&peer);
    let permit = is_stranger.then(|| registry.stranger());
    if let Some(None) = permit {
        return tracing::debug!(listener = name, remote, "too many strangers");
    }
    let connection = Arc::new(Connection::new(remote, peer));
    let session = Session {
        handler: Arc::clone(handler),
        connection: Arc::clone(&connection),
        activity: Arc::default(),
        request_slots: Arc::clone(request_slots),
        own_request_slots: Arc::clone(own_request_slots),
        streams: if is_stranger {
            options.strangers.max_concurrent_streams
        } else {
            options.max_concurrent_streams
        },
        life: is_stranger.then_some(options.strangers.life),
        options,
    };
    let served = async {
        match (protocol, options.http1) {
            (Protocol::Http2, _) => session.http2(stream, stop).await,
            (Protocol::Http1, Http1::Served) => session.http1(stream, stop).await,
            (Protocol::Http1, Http1::Refused) => {
                tracing::debug!(listener = name, connection.remote, "not HTTP/2");
                None
            }
        }
    };
    let ended = tokio::select! {
        biased;
        ended = served => ended,
        () = connection.holding.is_cut() => {
            return tracing::info!(listener = name, connection.remote, "connection cut: it did not read its responses, and others needed the memory");
        }
        () = secure.unauthorized(&connection.peer) => {
            return tracing::info!(listener = name, connection.remote, "connection cut: the peer is not authorized any more");
        }
    };
    if let Some(Err(error)) = ended {
        tracing::debug!(listener = name, connection.remote, %error, "connection failed");
    }
}

async fn accept<S>(
    secure: &S,
    stream: Box<dyn Stream>,
) -> io::Result<(Protocol, Replayed<S::Stream>, S::Peer)>
where
    S: Secure<Box<dyn Stream>>,
{
    let (stream, peer) = secure.accept(stream).await?;
    let (protocol, stream) = protocol_sniff::detect(stream).await?;
    Ok((protocol, stream, peer))
}

struct Session<'a, P, H> {
    handler: Arc<H>,
    connection: Arc<Connection<P>>,
    activity: Arc<IdleTracker>,
    request_slots: Arc<Semaphore>,
    own_request_slots: Arc<Semaphore>,
    streams: u32,
    /// How long it may last. None for as long as it is used.
    life: Option<Duration>,
    options: &'a ServerOptions,
}

impl<P, H> Session<'_, P, H>
where
    P: Send + Sync + 'static,
    H: Handler<P>,
{
    async fn http2<IO: Stream>(
        &self,
        stream: IO,
        stop: oneshot::Receiver<()>,
    ) -> Option<hyper::Result<()>> {
        let mut builder = hyper::server::conn::http2::Builder::new(InlineExecutor);
        builder
            .timer(RuntimeTimer)
            .auto_date_header(false)
            .max_concurrent_streams(self.streams)
            .initial_connection_window_size(self.options.windows.connection)
            .initial_stream_window_size(self.options.windows.stream)
            .max_header_list_size(self.options.max_header_bytes)
            .keep_alive_interval(self.options.keepalive_interval)
            .keep_alive_timeout(self.options.keepalive_timeout);
        let service = service_fn(|request| self.answer(request));
        let stream = Gathered::new(stream);
        let connection = builder.serve_connection(TokioIo::new(stream.share()), service);
        let connection = pin!(connection);
        let http = pin!(Sending { connection, stream });
        // A closure beside the call would not know the type of the connection.
        self.drive(
            http,
            |mut http| {
                hyper::server::conn::http2::Connection::graceful_shutdown(http.connection.as_mut());
            },
            stop,
        )
        .await
    }

    async fn http1<IO: Stream>(
        &self,
        stream: IO,
        stop: oneshot::Receiver<()>,
    ) -> Option<hyper::Result<()>> {
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder
            .timer(RuntimeTimer)
            .auto_date_header(false)
            .header_read_timeout(self.options.handshake_timeout)
            .max_buf_size((self.options.max_header_bytes as usize).max(HTTP1_BUFFER_MIN));
        let service = service_fn(|request| self.answer(request));
        let http = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let goaway =
            |http: Pin<&mut _>| hyper::server::conn::http1::Connection::graceful_shutdown(http);
        self.drive(http, goaway, stop).await
    }

    /// Answers one request within its deadline. An HTTP/2 request counts towards the limit until
    /// its response is sent. HTTP/1.1 has one request at a time, and health probes must not depend
    /// on other requests.
    fn answer(
        &self,
        request: http::Request<Incoming>,
    ) -> impl Future<Output = Result<http::Response<Tracked>, Infallible>> + Send + use<P, H> {
        let request: Request = request.map(RequestBody::from);
        let limit = deadline::from_headers(request.headers());
        let in_use = self.activity.begin();
        let connection = Arc::clone(&self.connection.holding);
        let slots = if request.uri().path().starts_with(OWN_SERVICES) {
            &self.own_request_slots
        } else {
            &self.request_slots
        };
        let slot = match request.version() {
            Version::HTTP_2 => Arc::clone(slots).try_acquire_owned().map(Some),
            _ => Ok(None),
        };
        let handled = slot.is_ok().then(|| {
            let handler = Arc::clone(&self.handler);
            deadline::within(limit, handler.handle(Arc::clone(&self.connection), request))
        });
        async move {
            let response = match handled {
                Some(handled) => handled.await.unwrap_or_else(|_elapsed| out_of_time()),
                None => Status::from(EtcdError::TooManyRequests).into_http(),
            };
            let slot = slot.ok().flatten().map(Arc::new);
            Ok(response.map(|body| Tracked {
                body,
                in_use,
                slot,
                connection,
            }))
        }
    }

    /// Polls a connection to its end. Sends GOAWAY when the server stops or the connection is idle.
    async fn drive<F: Future>(
        &self,
        mut http: Pin<&mut F>,
        send_goaway: impl FnOnce(Pin<&mut F>),
        stop: oneshot::Receiver<()>,
    ) -> Option<F::Output> {
        tokio::select! {
            biased;
            ended = http.as_mut() => return Some(ended),
            // An error means that the server is gone.
            _ = stop => {}
            () = self.idle_timeout() => {}
            () = self.end_of_life() => {}
        }
        send_goaway(http.as_mut());
        runtime::timeout(self.options.drain_timeout, http)
            .await
            .ok()
    }

    async fn end_of_life(&self) {
        match self.life {
            Some(life) => runtime::sleep(life).await,
            None => std::future::pending().await,
        }
    }

    /// Completes when no request was in progress for the whole idle timeout.
    async fn idle_timeout(&self) {
        let mut before = None;
        loop {
            runtime::sleep(self.options.idle_timeout).await;
            let now = self.activity.quiet_after();
            if now.is_some() && now == before {
                return;
            }
            before = now;
        }
    }
}

/// The response of etcd's server when the context of a call ends.
fn out_of_time() -> http::Response<Body> {
    Status::from(EtcdError::DeadlineExceeded).into_http()
}
