//! The paths of the SQL port. It serves libSQL's protocol, and no path of the other ports.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Version};
use http_body::Frame;
use http_body_util::BodyExt as _;

use super::client::{Client, FREE_BYTES, Port, TRANSFER_TIME, is_urgent};
use super::{json, socket};
use crate::etcd::AllowedHosts;
use crate::node::sql::service::{REQUEST_BYTES, SqlService, overloaded, refusal, unauthorized};
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::runtime::{self, BoxFuture};
use crate::sql::SqlError;
use crate::transport::{
    Body, Connection, Handler, Permit, Request, RequestBody, Response, hold_until_sent,
};

/// The header that names a transaction.
const TRANSACTION_ID: &str = "quorate-transaction-id";
/// How long the body of a refused request is discarded.
const LINGER: Duration = Duration::from_secs(1);

/// Serves the clients of SQL.
pub(crate) struct SqlListener {
    port: Arc<Port>,
    hosts: AllowedHosts,
}

impl SqlListener {
    pub(crate) fn new(service: Arc<SqlService>, hosts: AllowedHosts) -> Self {
        let port = Arc::new(Port::new(service));
        Self { port, hosts }
    }

    async fn serve(
        &self,
        connection: Arc<Connection>,
        (head, body): (&Parts, &mut RequestBody),
        place: &mut Option<Permit>,
    ) -> Result<Response, SqlReply> {
        let stale = head.uri.path().strip_prefix("/stale");
        // Version 1 has a path for each type of request, and one field in its body.
        let single = match (&head.method, stale.unwrap_or(head.uri.path())) {
            (&Method::GET, "" | "/") if head.headers.contains_key(UPGRADE) => {
                let port = Arc::clone(&self.port);
                return socket::accept(port, connection, &head.headers, stale.is_some())
                    .ok_or_else(|| {
                        bad_request("this is no WebSocket for hrana1, hrana2 or hrana3")
                    });
            }
            // Clients find the versions of the protocol in this way.
            (&Method::GET, "/v1" | "/v2" | "/v3") => return Ok(response(200, Body::default())),
            (&Method::POST, "/v1/execute") => Some(("execute", "stmt")),
            (&Method::POST, "/v1/batch") => Some(("batch", "batch")),
            (&Method::POST, "/v2/pipeline" | "/v3/pipeline" | "/v3/cursor") => None,
            _ => {
                let why = "this port serves only libSQL's protocol, with JSON";
                return Err(refusal(&SqlError::fatal("NOT_FOUND", why)));
            }
        };
        let token = bearer(head).ok_or_else(|| refusal(&unauthorized()))?;
        let id = head
            .headers
            .get(TRANSACTION_ID)
            .map_or(Ok(""), HeaderValue::to_str);
        let id = id.map_err(|_| bad_request("a transaction id is in ASCII"))?;
        let client = Client::new(&self.port, &connection, token, stale.is_some());
        client.admit().await?;
        *place = self.port.places.take(&client.database, 1).ok();
        let (mut body, _memory) = receive(&client, head, body, place.is_some()).await?;
        if let Some((kind, name)) = single {
            let value = json::field(&body, name).unwrap_or(b"null");
            let request = [
                format!(r#"{{"type":"{kind}","{name}":"#).as_bytes(),
                value,
                b"}",
            ]
            .concat();
            body = json::pipeline(b"null", &[&request, json::CLOSE.as_bytes()]);
        }
        let reply = client.call(has_urgent_baton(&body), || SqlRequest {
            body,
            transaction_id: id.to_owned(),
            ..SqlRequest::default()
        });
        let reply = reply.await?;
        Ok(match single.map(|_| json::outcome(&reply.body, 0, 1)) {
            Some(Ok(result)) => response(200, Body::page(result)),
            Some(Err(error)) => response(400, Body::page(error)),
            None if reply.rest.is_empty() => response(200, Body::page(reply.body)),
            None => response(200, pieces(client, reply)),
        })
    }
}

impl Handler for SqlListener {
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        if let Some(refused) = self.hosts.refuse_web_page(&request) {
            return Box::pin(std::future::ready(refused));
        }
        Box::pin(async move {
            let ((head, mut body), mut place) = (request.into_parts(), None);
            let served = self.serve(connection, (&head, &mut body), &mut place).await;
            if served.is_err() && head.version < Version::HTTP_2 {
                // Unread bytes would reset the connection, and the client would lose the response.
                let discarded = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = runtime::timeout(LINGER, discarded).await;
            }
            let mut response = served.unwrap_or_else(|it| response(it.status, Body::page(it.body)));
            if let Some(place) = place {
                hold_until_sent(&mut response, place);
            }
            response
        })
    }

    fn lets_newcomers_wait(&self) -> bool {
        true
    }
}

fn bearer(head: &Parts) -> Option<&str> {
    let (scheme, token) = head
        .headers
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

fn has_urgent_baton(body: &[u8]) -> bool {
    json::field(body, "baton").is_some_and(is_urgent)
}

/// Receives a body when there is memory for all of it. Bodies that had taken a part each could wait
/// for one another for ever.
async fn receive(
    client: &Client,
    head: &Parts,
    body: &mut RequestBody,
    has_place: bool,
) -> Result<(Bytes, Option<Permit>), SqlReply> {
    let mut bytes = Vec::new();
    // A `COMMIT` needs no place over HTTP/1.1, where the connections bound the requests.
    let may_read = has_place || head.version < Version::HTTP_2;
    let is_whole = may_read && read(body, &mut bytes, FREE_BYTES).await?;
    let is_urgent = has_urgent_baton(&bytes);
    if !(has_place || is_whole && is_urgent) {
        return Err(refusal(&overloaded()));
    }
    if is_whole {
        return Ok((bytes.into(), None));
    }
    let length = head
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|it| it.to_str().ok()?.parse().ok());
    let length = length.unwrap_or(REQUEST_BYTES);
    if length <= REQUEST_BYTES {
        let mut memory = client.port.wait(client.reserve(length, is_urgent)).await?;
        if read(body, &mut bytes, length).await? {
            memory.shrink(length - bytes.len());
            return Ok((bytes.into_boxed_slice().into(), Some(memory)));
        }
    }
    Err(bad_request(&format!(
        "a request has {} MiB at most",
        REQUEST_BYTES >> 20
    )))
}

/// Reads until the body ends, or until there are more than `most` bytes. Returns whether it ended.
async fn read(body: &mut RequestBody, bytes: &mut Vec<u8>, most: usize) -> Result<bool, SqlReply> {
    let reading = async {
        while bytes.len() <= most {
            let Some(frame) = body.frame().await else {
                return Ok(true);
            };
            let frame = frame.map_err(|status| bad_request(status.message()))?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Ok(false)
    };
    let read = runtime::timeout(TRANSFER_TIME, reading).await;
    read.map_err(|_| bad_request("the body did not arrive"))?
}

/// The body of a cursor. It asks for a piece when the connection has taken the one before.
fn pieces(client: Client, first: SqlReply) -> Body {
    let later = stream::unfold((client, first.rest), async |(client, rest)| {
        if rest.is_empty() {
            return None;
        }
        let piece = client.piece(rest).await;
        Some((piece.body, (client, piece.rest)))
    });
    Body::stream(
        stream::iter([first.body])
            .chain(later)
            .map(|lines| Ok(Frame::data(lines))),
    )
}

fn bad_request(why: &str) -> SqlReply {
    refusal(&SqlError::fatal("BAD_REQUEST", why))
}

fn response(status: u32, body: Body) -> Response {
    let status = u16::try_from(status).ok();
    let status = status.and_then(|status| StatusCode::from_u16(status).ok());
    let mut response = Response::new(body);
    *response.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}
