//! Calls with one request message.
//!
//! tonic serves a unary call through a stream decoder and a stream encoder. That costs two buffers
//! of 8 KiB and five allocations, and a decoded value keeps the whole buffer alive while it waits
//! in the log. Most calls here are unary and small. This path copies the message once, into an
//! allocation of exactly its size, and encodes the response into another one. [`Limits`] bounds the
//! memory of messages.

use std::future::Future;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message;
use tonic::Status;

use super::deadline::within;
use super::request_budget::{HEAD, RequestMemory, UNCOUNTED_BYTES};
use super::{Body, Holding, Limits, Outgoing, Part, Request, RequestBody};
use crate::etcd_error::EtcdError;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const OK: HeaderValue = HeaderValue::from_static("0");

/// Looks at an encoded message before it is decoded.
pub type Inspect = fn(&[u8]) -> Result<(), Status>;

/// Serves a call with one request message and one response.
pub async fn unary<Q, A, F>(
    request: Request,
    limits: &Limits,
    holding: &Arc<Holding>,
    call: impl FnOnce(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<A, Status>> + Send,
{
    inspected(request, limits, holding, |_| Ok(()), call).await
}

/// Like [`unary`], for a message that may take far more memory than bytes on the wire. `inspect`
/// refuses such a message before it is decoded.
pub async fn inspected<Q, A, F>(
    request: Request,
    limits: &Limits,
    holding: &Arc<Holding>,
    inspect: Inspect,
    call: impl FnOnce(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<A, Status>> + Send,
{
    let answered = async {
        let (message, room) = message::<Q>(request, limits, holding, inspect).await?;
        let answer = call(message).await?;
        // The message must not outlive its permit.
        drop(room);
        limits.answers().encode(&answer, holding).await
    };
    match answered.await {
        Ok(message) => respond(message),
        Err(status) => status.into_http(),
    }
}

/// The one response to a call.
pub enum Reply<A> {
    /// It is in memory.
    Whole(A),
    /// Each part is made when the client has taken the one before.
    InParts(BoxStream<'static, Result<Part<A>, Status>>),
}

/// Like [`unary`], for a response that may be too long to be in memory.
pub async fn long_unary<Q, A, F>(
    request: Request,
    limits: &Limits,
    holding: &Arc<Holding>,
    call: impl FnOnce(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: Message + Default,
    A: Message + 'static,
    F: Future<Output = Result<Reply<A>, Status>> + Send,
{
    let answered = async {
        let (message, room) = message::<Q>(request, limits, holding, |_| Ok(())).await?;
        let reply = call(message).await?;
        drop(room);
        Ok(match reply {
            Reply::Whole(answer) => respond(limits.answers().encode(&answer, holding).await?),
            Reply::InParts(parts) => respond_stream(parts, limits, holding),
        })
    };
    answered.await.unwrap_or_else(Status::into_http)
}

/// Serves a call with one request message and a stream of responses.
pub async fn server_streaming<Q, A, S, F>(
    request: Request,
    limits: &Limits,
    holding: &Arc<Holding>,
    call: impl FnOnce(Q) -> F + Send,
) -> http::Response<Body>
where
    Q: Message + Default,
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<S, Status>> + Send,
{
    let answers = match message::<Q>(request, limits, holding, |_| Ok(())).await {
        Ok((message, _room)) => call(message).await,
        Err(status) => Err(status),
    };
    match answers {
        Ok(answers) => respond_stream(answers, limits, holding),
        Err(status) => status.into_http(),
    }
}

/// Receives and decodes the message of a call within the time limit.
async fn message<'a, Q: Message + Default>(
    request: Request,
    limits: &'a Limits,
    holding: &'a Holding,
    inspect: Inspect,
) -> Result<(Q, RequestMemory<'a>), Status> {
    let mut room = limits.room(holding);
    let receiving = receive(request.into_body(), limits, &mut room);
    let message = within(Some(limits.bounds().receive), receiving)
        .await
        .map_err(|_elapsed| {
            Status::deadline_exceeded("the request message did not arrive in time")
        })??;
    limits.count_received(HEAD + message.len());
    inspect(&message)?;
    Ok((decode(message)?, room))
}

/// Receives the bytes of the message of a call.
async fn receive(
    mut body: RequestBody,
    limits: &Limits,
    room: &mut RequestMemory<'_>,
) -> Result<Bytes, Status> {
    let first = next(&mut body).await?.unwrap_or_default();
    if let Some(message) = whole(&first, limits)? {
        if body.is_end_stream() || next(&mut body).await?.is_none() {
            return Ok(message);
        }
        return Err(more_than_one());
    }
    let mut buffer = BytesMut::from(first);
    while buffer.len() < HEAD {
        buffer.extend_from_slice(&next(&mut body).await?.ok_or_else(cut_off)?);
    }
    let length = length(&buffer, limits)?;
    room.claim(length).await?;
    room.grow(buffer.len()).await?;
    let whole = HEAD + length;
    fill(&mut buffer, whole, &mut body, room, false).await?;
    if room.is_beyond() {
        // Other messages wait half as long, and those on the same connection may block this one for
        // that time.
        let hurried = fill(&mut buffer, whole, &mut body, room, true);
        within(Some(limits.bounds().timeout * 2), hurried)
            .await
            .map_err(|_elapsed| EtcdError::TooManyRequests)??;
    }
    if buffer.len() > whole || next(&mut body).await?.is_some() {
        return Err(more_than_one());
    }
    buffer.advance(HEAD);
    Ok(buffer.freeze())
}

/// Receives until there are `whole` bytes, or until the message needs to exceed the budget and
/// `beyond` is false. The buffer grows as bytes arrive, so a length that was only claimed takes no
/// memory.
pub(super) async fn fill(
    buffer: &mut BytesMut,
    whole: usize,
    body: &mut RequestBody,
    room: &mut RequestMemory<'_>,
    beyond: bool,
) -> Result<(), Status> {
    while buffer.len() < whole && room.is_beyond() == beyond {
        let chunk = next(body).await?.ok_or_else(cut_off)?;
        // First kept, then counted: a caller may drop this future while it waits for room.
        buffer.extend_from_slice(&chunk);
        room.grow(buffer.len()).await?;
    }
    Ok(())
}

/// The message when `chunk` holds exactly one, which is the usual case. It is copied, because the
/// chunk is part of the connection's read buffer. A value that waits in the log would keep the
/// whole buffer alive.
fn whole(chunk: &Bytes, limits: &Limits) -> Result<Option<Bytes>, Status> {
    if chunk.len() < HEAD {
        return Ok(None);
    }
    let length = length(chunk, limits)?;
    Ok((chunk.len() == HEAD + length && length <= UNCOUNTED_BYTES)
        .then(|| Bytes::copy_from_slice(&chunk[HEAD..])))
}

/// The message length from the five bytes before the message.
pub(super) fn length(bytes: &[u8], limits: &Limits) -> Result<usize, Status> {
    let mut head = &bytes[..HEAD];
    if head.get_u8() != 0 {
        return Err(Status::unimplemented(
            "grpc: compressed messages are not supported",
        ));
    }
    let length = head.get_u32() as usize;
    let limit = limits.bounds().message;
    if length > limit {
        return Err(Status::resource_exhausted(format!(
            "grpc: received message larger than max ({length} vs. {limit})"
        )));
    }
    Ok(length)
}

/// The next bytes of a body. Trailers end it.
pub(super) async fn next(body: &mut RequestBody) -> Result<Option<Bytes>, Status> {
    while let Some(frame) = body.frame().await {
        match frame?.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => return Ok(Some(data)),
            Err(_trailers) => return Ok(None),
        }
    }
    Ok(None)
}

pub(super) fn cut_off() -> Status {
    Status::internal("grpc: the request ended inside a message")
}

fn more_than_one() -> Status {
    Status::internal("grpc: more than one request message for a unary call")
}

pub(super) fn decode<Q: Message + Default>(message: Bytes) -> Result<Q, Status> {
    Q::decode(message)
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

fn respond(message: Bytes) -> http::Response<Body> {
    let mut response = http::Response::new(Body::message(message, all_is_well()));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// Encodes each response when the client has taken the one before.
pub(super) fn respond_stream<A: Outgoing + 'static>(
    answers: impl Stream<Item = Result<A, Status>> + Send + 'static,
    limits: &Limits,
    holding: &Arc<Holding>,
) -> http::Response<Body> {
    let (room, connection) = (Arc::clone(limits.answers()), Arc::clone(holding));
    let encoded = answers.then(move |answer| {
        let (room, connection) = (Arc::clone(&room), Arc::clone(&connection));
        async move { room.encode(&answer?, &connection).await }
    });
    let frames = stream::unfold(Some(Box::pin(encoded)), async |encoded| {
        let mut encoded = encoded?;
        Some(match encoded.next().await {
            Some(Ok(message)) => (Ok(Frame::data(message)), Some(encoded)),
            Some(Err(status)) => (ended(&status), None),
            None => (Ok(Frame::trailers(all_is_well())), None),
        })
    });
    let body = tonic::body::Body::new(StreamBody::new(frames));
    let mut response = http::Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

fn all_is_well() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, OK);
    trailers
}

/// The trailers that end a response which failed midway.
pub fn ended(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}
