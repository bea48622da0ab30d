//! The server's side of a gRPC call.
//!
//! The etcd API and [our own services](Service) are served in the same way.
//!
//! tonic serves a unary call through a stream decoder and a stream encoder. That costs two buffers
//! of 8 KiB and five allocations, and a decoded value keeps the whole buffer alive while it waits
//! in the log. Most calls here are unary and small. This path copies the message once, into an
//! allocation of exactly its size, and encodes the response into another one. [`Limits`] bounds the
//! memory of messages.
//!
//! The generic functions only decode and convert. The work is done on bytes, and is compiled once.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use prost::Message;
use tonic::Status;

use super::messages::{Messages, decode, receive_only};
use super::{
    Body, ClientMemory, Connection, Holder, Limits, Outgoing, Request, RequestBody, Response,
};
use crate::runtime::{self, BoxFuture, Instant};
use crate::tls::handshake::Peer;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const OK: HeaderValue = HeaderValue::from_static("0");

/// Checks an encoded message before it is decoded.
pub type Inspect<'a> = &'a (dyn Fn(&[u8]) -> Result<(), Status> + Sync);

/// What a method returns to its caller.
pub enum Reply {
    /// One message.
    Message(Box<dyn Outgoing>),
    /// A stream. Its next item is produced when the client has taken the previous one.
    Stream(BoxStream<'static, Result<Box<dyn Outgoing>, Status>>),
}

impl Reply {
    /// A stream of messages, or of the parts of one message.
    pub fn stream<R: Outgoing + 'static>(
        responses: impl Stream<Item = Result<R, Status>> + Send + 'static,
    ) -> Self {
        Self::Stream(responses.map_ok(|response| Box::new(response) as _).boxed())
    }
}

impl<M: Message + 'static> From<M> for Reply {
    fn from(message: M) -> Self {
        Self::Message(Box::new(message))
    }
}

/// A call whose messages have not been read yet.
pub struct Call<'a> {
    /// The body of the request.
    body: RequestBody,
    limits: &'a Arc<Limits>,
    client: &'a Arc<ClientMemory>,
    address: &'a Holder,
    inspect: Inspect<'a>,
}

impl<'a> Call<'a> {
    /// A call whose messages count towards `limits` and towards the share of its connection.
    pub fn new(body: RequestBody, limits: &'a Arc<Limits>, connection: &'a Connection) -> Self {
        Self {
            body,
            limits,
            client: &connection.memory,
            address: &connection.address,
            inspect: &|_| Ok(()),
        }
    }

    /// The machine that makes the call.
    #[must_use]
    pub const fn address(&self) -> &'a Holder {
        self.address
    }

    /// Lets `inspect` refuse the message before [`Self::unary`] decodes it. A decoded message may
    /// take far more memory than its bytes.
    #[must_use]
    pub fn inspect(self, inspect: Inspect<'a>) -> Self {
        Self { inspect, ..self }
    }

    /// Serves a call with one request message.
    ///
    /// # Errors
    /// When the message is invalid, `method` fails, or a message gets no memory.
    pub async fn unary<Q, R, F>(self, method: impl FnOnce(Q) -> F) -> Result<Response, Status>
    where
        Q: Message + Default,
        R: Into<Reply>,
        F: Future<Output = Result<R, Status>>,
    {
        let (message, memory) = receive_only(self.body, self.limits, self.client).await?;
        (self.inspect)(&message)?;
        let called = method(decode(message)?);
        let reply = called.await?.into();
        // The request has been consumed, so its memory is free again.
        drop(memory);
        respond(reply, self.limits, self.client).await
    }

    /// Serves a call with a stream of request messages.
    ///
    /// # Errors
    /// When `method` fails, or its response gets no memory.
    pub async fn streaming<Q, R, F>(
        self,
        method: impl FnOnce(Messages<Q>) -> F,
    ) -> Result<Response, Status>
    where
        R: Into<Reply>,
        F: Future<Output = Result<R, Status>>,
    {
        let called = method(Messages::new(self.body, self.limits, self.client));
        let reply = called.await?.into();
        respond(reply, self.limits, self.client).await
    }
}

/// One of our own gRPC services.
pub trait Service: Send + Sync {
    /// Serves a call of `peer` to the method at `path`.
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a>;
}

/// The future of a call to a [`Service`].
pub type Served<'a> = BoxFuture<'a, Result<Response, Status>>;

/// Serves a request with `service`. Its messages count towards `limits`.
pub async fn serve(
    service: &dyn Service,
    limits: Arc<Limits>,
    connection: &Connection,
    mut request: Request,
) -> Response {
    let uri = std::mem::take(request.uri_mut());
    let call = Call::new(request.into_body(), &limits, connection);
    let served = service.call(uri.path(), &connection.peer, call).await;
    served.unwrap_or_else(Status::into_http)
}

async fn respond(
    reply: Reply,
    limits: &Arc<Limits>,
    client: &Arc<ClientMemory>,
) -> Result<Response, Status> {
    let mut response = Response::new(match reply {
        Reply::Message(message) => {
            let message = limits.responses.encode(&*message, client).await?;
            Body::message(message, ok_trailers())
        }
        Reply::Stream(responses) => encode_stream(responses, limits, client),
    });
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    Ok(response)
}

fn encode_stream(
    responses: BoxStream<'static, Result<Box<dyn Outgoing>, Status>>,
    limits: &Arc<Limits>,
    client: &Arc<ClientMemory>,
) -> Body {
    let state = Some((responses, Arc::clone(limits), Arc::clone(client)));
    Body::stream(stream::unfold(state, async |state| {
        let (mut responses, limits, client) = state?;
        let encoded = match responses.next().await {
            Some(Ok(response)) => limits.responses.encode(&*response, &client).await,
            Some(Err(status)) => Err(status),
            None => return Some((Ok(Frame::trailers(ok_trailers())), None)),
        };
        Some(match encoded {
            Ok(bytes) => (Ok(Frame::data(bytes)), Some((responses, limits, client))),
            Err(status) => (error_trailers(&status), None),
        })
    }))
}

/// Ends a response with `status` if it is not complete at `deadline`.
#[must_use]
pub fn end_at(body: Body, deadline: Instant, status: Status) -> Body {
    if body.is_end_stream() {
        return body;
    }
    Body::stream(stream::unfold(
        Some((body, status)),
        move |state| async move {
            let (mut body, status) = state?;
            match runtime::timeout(deadline.since(runtime::now()), body.frame()).await {
                Ok(frame) if runtime::now() < deadline => Some((frame?, Some((body, status)))),
                _ => Some((error_trailers(&status), None)),
            }
        },
    ))
}

fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, OK);
    trailers
}

/// The trailers that end a response which failed midway.
///
/// # Errors
/// When `status` does not fit into headers.
pub fn error_trailers(status: &Status) -> Result<Frame<bytes::Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

/// Whether a request speaks gRPC.
#[must_use]
pub fn is_grpc(request: &Request) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    request.version() == http::Version::HTTP_2
        && request.method() == http::Method::POST
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The error for a path that names no method. A long path is cut, because no pool counts an error
/// that its client does not read.
pub fn unknown_method(path: &str) -> Status {
    Status::unimplemented(format!("unknown service or method {path:.100}"))
}
