//! The JSON gateway: the etcd API for everyone who speaks HTTP and no gRPC.
//!
//! A request becomes a gRPC request and takes the same path as all others, so limits, authorization
//! and errors are the same. The response becomes JSON again. Both conversions follow the tables of
//! [`schema`](crate::proto::schema) and work on the encoded message, so no message needs code of
//! its own.
//!
//! | file | what it holds |
//! |---|---|
//! | `mod.rs` | [`Gateway`]: the request there, the response back |
//! | `json_body.rs` | the body of a request: JSON objects, each of which becomes a message |
//! | `from_json.rs` | a JSON object as a message |
//! | `to_json.rs` | a message as a JSON object |
//! | `whole_lines.rs` | each message of a stream as one HTTP chunk |

mod from_json;
mod json_body;
mod to_json;
mod whole_lines;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Method as Verb, Response, StatusCode, Uri, Version};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use serde_json::json;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::call_metrics::JSON_CODE;
use crate::paths;
use crate::proto::schema::{METHODS, Method, Shape};
use crate::transport::{Body, FORWARDED_INDEX, FORWARDED_USER, Permit, Request, RequestBody};
use json_body::Objects;
use to_json::JsonText;
use whole_lines::whole_lines;

/// The most bytes of lines that were joined and not yet sent, over all responses. The event of the
/// longest value fits together with the previous value.
const LINE_BYTES: usize = 128 << 20;

/// Headers with this prefix are those of the gRPC call, without the prefix.
const METADATA: &str = "grpc-metadata-";

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Turns JSON requests into gRPC requests.
pub(super) struct Gateway {
    lines: Arc<Semaphore>,
    /// The largest object of a request.
    pub(super) object_bytes: usize,
}

/// The gRPC method behind a path of the gateway.
pub(super) fn method(path: &str) -> Option<&'static Method> {
    Some(&METHODS[Method::find(paths::behind_json(path)?)?])
}

/// Whether a path begins like those of the gateway.
pub(super) fn is_below_prefix(path: &str) -> bool {
    paths::JSON_PREFIXES
        .iter()
        .any(|prefix| path.starts_with(prefix))
}

impl Gateway {
    /// For messages of at most `message_bytes`.
    pub(super) fn new(message_bytes: usize) -> Self {
        // base64 writes three bytes as four, and names and numbers are short.
        let object_bytes = message_bytes / 3 * 4 + 64 * 1024;
        Self {
            lines: Arc::new(Semaphore::new(LINE_BYTES)),
            object_bytes,
        }
    }

    /// Makes each message of a stream one chunk, if the request's version of HTTP has chunks.
    pub(super) fn in_whole_lines(
        &self,
        response: Response<Body>,
        method: &Method,
        version: Version,
    ) -> Response<Body> {
        let is_stream = method.shape != Shape::Unary && response.status() == StatusCode::OK;
        if !is_stream || version >= Version::HTTP_2 {
            return response;
        }
        response.map(|body| whole_lines(body, Arc::clone(&self.lines)))
    }

    /// The gRPC messages for the JSON objects of `body`. `room` grows by the bytes in memory.
    pub(super) fn messages(&self, body: RequestBody, method: &Method, room: Permit) -> RequestBody {
        let objects = Objects::new(body, method, room, self.object_bytes);
        let frames = futures_util::stream::try_unfold(objects, async |mut objects| {
            let message = objects.next().await?;
            Ok::<_, Status>(message.map(|message| (Frame::data(message), objects)))
        });
        RequestBody::new(StreamBody::new(frames))
    }
}

/// The head of the gRPC request for a JSON request, and the method that it calls. The body is still
/// JSON: see [`Gateway::messages`].
///
/// # Errors
/// When there is no such path, or the request is no POST.
pub(super) fn request(mut request: Request) -> Result<(Request, &'static Method), Status> {
    let method = method(request.uri().path());
    let method = method.ok_or_else(|| Status::not_found("Not Found"))?;
    if request.method() != Verb::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }
    *request.uri_mut() = Uri::from_static(method.path);
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = metadata(request.headers());
    Ok((request, method))
}

/// The headers of the gRPC call. Only a member may name a user or a log index, and it does so
/// without the prefix: a member that forwards a request passes the client's own headers on.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        if name == AUTHORIZATION || name == FORWARDED_USER || name == FORWARDED_INDEX {
            metadata.append(name, value.clone());
        } else if let Some(name) = name.as_str().strip_prefix(METADATA)
            && let Ok(name) = HeaderName::from_bytes(name.as_bytes())
            && name != FORWARDED_USER
            && name != FORWARDED_INDEX
        {
            metadata.append(name, value.clone());
        }
    }
    metadata
}

/// The JSON response for a gRPC response.
pub(super) async fn respond(response: Response<Body>, method: &'static Method) -> Response<Body> {
    let is_stream = method.shape != Shape::Unary;
    let refused = Status::from_header_map(response.headers());
    let mut texts = Texts {
        body: response.into_body(),
        method,
        arrived: None,
        text: None,
        has_ended: false,
    };
    // An error in place of the first message determines the HTTP status.
    let first = match refused {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => texts.next_text().await,
    };
    let first = match first {
        Ok(first) => first.unwrap_or_default(),
        Err(status) if is_stream => {
            let content = ending(&status);
            return failure(&status, content);
        }
        Err(status) => return refuse(&status),
    };
    if texts.text.is_none() && !is_stream {
        return json_response(StatusCode::OK, Body::page(first));
    }
    let state = (Some(first), texts);
    let pieces = futures_util::stream::try_unfold(state, async |(first, mut texts)| {
        let piece = match first {
            Some(first) => Some(first),
            None => texts.next_or_end().await?,
        };
        Ok::<_, Status>(piece.map(|piece| (Frame::data(piece), (None, texts))))
    });
    let body = tonic::body::Body::new(StreamBody::new(pieces));
    json_response(StatusCode::OK, Body::from(body))
}

/// The response to a request that failed.
pub(super) fn refuse(status: &Status) -> Response<Body> {
    // etcd 3.5 and older clients read `error`. Later versions read the other two fields.
    let content = json!({
        "error": status.message(),
        "code": status.code() as i32,
        "message": status.message(),
    });
    failure(status, content.to_string().into())
}

/// A failed response. A spare that forwards it counts the call by the code in its headers.
fn failure(status: &Status, content: Bytes) -> Response<Body> {
    let mut response = json_response(http_status(status.code()), Body::page(content));
    let code = HeaderValue::from(status.code() as i32);
    response.headers_mut().insert(JSON_CODE, code);
    response
}

/// The last line of a stream that failed.
fn ending(status: &Status) -> Bytes {
    let error = json!({
        "code": status.code() as i32,
        "message": status.message(),
    });
    Bytes::from(format!("{}\n", json!({ "error": error })))
}

fn json_response(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// The HTTP status for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // "Client closed request", which has no name of its own.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The messages of a response as JSON, in pieces, so that a large message is never in memory twice.
struct Texts {
    body: Body,
    method: &'static Method,
    /// The bytes of the last frame that `text` has not taken.
    arrived: Option<Bytes>,
    /// The message that is being written.
    text: Option<JsonText>,
    has_ended: bool,
}

impl Texts {
    /// The next piece. None at the end of a response that succeeded.
    async fn next_text(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(text) = self.text.as_mut().filter(|text| !text.needs_part()) {
                let piece = text.next_piece()?;
                if text.is_done() {
                    self.text = None;
                }
                return Ok(Some(piece));
            }
            if self.has_ended {
                return Ok(None);
            }
            if let Some(arrived) = self.arrived.take() {
                self.take(arrived);
                continue;
            }
            match self.body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(arrived)) => self.take(arrived),
                Some(Err(frame)) => {
                    self.has_ended = true;
                    let trailers = frame.into_trailers().unwrap_or_default();
                    let status = Status::from_header_map(&trailers);
                    if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
                        return Err(status);
                    }
                }
                None => self.has_ended = true,
            }
        }
    }

    /// Goes on with the present message, or begins the next one.
    fn take(&mut self, mut arrived: Bytes) {
        if let Some(text) = &mut self.text {
            return text.go_on_with(arrived);
        }
        let (before, behind) = match self.method.shape {
            Shape::Unary => ("", ""),
            _ => ("{\"result\":", "}\n"),
        };
        let kind = self.method.response;
        self.text = Some(JsonText::new(&mut arrived, kind, before, behind));
        // Even an empty slice may keep its frame in memory.
        self.arrived = Some(arrived).filter(|rest| !rest.is_empty());
    }

    /// Like [`Self::next_text`]. An error between two messages becomes the last line. An error
    /// inside a message aborts the response.
    async fn next_or_end(&mut self) -> Result<Option<Bytes>, Status> {
        match self.next_text().await {
            Err(status) if self.text.is_none() => {
                self.has_ended = true;
                Ok(Some(ending(&status)))
            }
            piece => piece,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_of_a_spare_cannot_name_its_user() {
        let headers = [
            ("authorization", "token"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-quorate-user", "root"),
            ("grpc-metadata-quorate-index", "0"),
            ("quorate-user", "ann"),
            ("content-length", "7"),
        ];
        let headers = headers.map(|(name, value)| {
            let name = HeaderName::from_static(name);
            (name, HeaderValue::from_static(value))
        });
        let metadata = metadata(&headers.into_iter().collect());
        assert_eq!(metadata.len(), 3);
        assert_eq!(metadata["authorization"], "token");
        assert_eq!(metadata["hasleader"], "true");
        assert_eq!(metadata["quorate-user"], "ann");
    }
}
