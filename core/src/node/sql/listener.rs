//! The SQL port. It serves libSQL's protocol over HTTP, and no path of the other ports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::service::{REQUEST_BYTES, SqlService, overloaded, refusal, unauthorized};
use super::streams::continues_transaction;
use crate::etcd::AllowedHosts;
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::runtime::{self, BoxFuture};
use crate::sql::SqlError;
use crate::transport::{
    Body, Connection, Handler, Holder, Permit, Pool, Request, RequestBody, Response,
    hold_until_sent,
};

/// The header that names a transaction.
const TRANSACTION_ID: &str = "quorate-transaction-id";
/// The time in which a request's body has to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// These bytes of each body do not count, so that there is always room for a `COMMIT`.
const FREE_BYTES: usize = 1 << 10;
/// The pools of requests in progress; further ones wait. Together they are fewer than the leader
/// takes from one member, so SQL never takes the place of a call of Raft.
const CALLS: usize = 160;
const STRANGER_CALLS: usize = 16;
const TRANSACTION_CALLS: usize = 40;
/// The pools of memory for bodies.
const BODY_BYTES: usize = 8 * REQUEST_BYTES;
const STRANGER_BODY_BYTES: usize = 4 * REQUEST_BYTES;

/// Serves the clients of SQL.
///
/// Only the leader can tell whether a token is valid. So a new token counts as a stranger's,
/// and takes nothing from the pools of the tokens that the leader has accepted before.
pub(crate) struct SqlListener {
    service: Arc<SqlService>,
    hosts: AllowedHosts,
    /// For each database, the hash of the token that was accepted last.
    accepted: Mutex<BTreeMap<Holder, [u8; 32]>>,
    /// Shared by database.
    clients: Pools,
    /// Shared by address.
    strangers: Pools,
    /// For requests that continue a transaction. All other calls may be waiting for its turn.
    transaction_calls: Pool,
}

struct Pools {
    bodies: Pool,
    calls: Pool,
}

impl SqlListener {
    pub(crate) fn new(service: Arc<SqlService>, hosts: AllowedHosts) -> Self {
        let pools = |bytes, calls| Pools {
            bodies: Pool::new(bytes, 0),
            calls: Pool::new(calls, 0),
        };
        Self {
            service,
            hosts,
            accepted: Mutex::default(),
            clients: pools(BODY_BYTES, CALLS),
            strangers: pools(STRANGER_BODY_BYTES, STRANGER_CALLS),
            transaction_calls: Pool::new(TRANSACTION_CALLS, 0),
        }
    }

    async fn serve(
        &self,
        connection: &Connection,
        request: Request,
        slot: &mut Option<Permit>,
    ) -> Result<SqlReply, SqlError> {
        let (head, body) = request.into_parts();
        let stale = head.uri.path().strip_prefix("/stale");
        let is_post = head.method == Method::POST;
        match stale.unwrap_or(head.uri.path()) {
            // Clients find the versions of the protocol in this way.
            "/v2" | "/v3" if head.method == Method::GET => {
                return Ok(SqlReply {
                    status: 200,
                    ..SqlReply::default()
                });
            }
            "/v2/pipeline" | "/v3/pipeline" | "/v3/cursor" if is_post => {}
            _ => {
                let why = "this port serves only libSQL's protocol over HTTP, with JSON";
                return Err(SqlError::fatal("NOT_FOUND", why));
            }
        }
        let token = head
            .headers
            .get(AUTHORIZATION)
            .and_then(|it| it.to_str().ok());
        let token = token.and_then(|header| header.split_once(' '));
        let token = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let (_, token) = token.ok_or_else(unauthorized)?;
        let id = head
            .headers
            .get(TRANSACTION_ID)
            .map_or(Ok(""), HeaderValue::to_str);
        let id = id.map_err(|_| SqlError::fatal("BAD_REQUEST", "a transaction id is in ASCII"))?;
        let database = Holder::User(token.split('.').next().unwrap_or_default().into());
        let hash: [u8; 32] = Sha256::digest(token).into();
        let is_known = self.accepted.lock().get(&database) == Some(&hash);
        let (pools, holder) = match is_known {
            true => (&self.clients, &database),
            false => (&self.strangers, &connection.address),
        };
        let mut memory = pools.bodies.empty_permit(holder);
        let body = runtime::timeout(BODY_TIMEOUT, receive(body, &mut memory)).await;
        let body =
            body.map_err(|_| SqlError::fatal("BAD_REQUEST", "the body did not arrive"))??;
        let calls = match is_known && continues_transaction(&body) {
            true => &self.transaction_calls,
            false => &pools.calls,
        };
        let longest = self.service.limits().transaction_time;
        let granted = runtime::timeout(longest, calls.turn(holder)).await;
        *slot = Some(granted.map_err(|_| overloaded())?);
        let request = SqlRequest {
            caller: Some(Caller::Token(token.to_owned())),
            body,
            stale: stale.is_some(),
            transaction_id: id.to_owned(),
            ..SqlRequest::default()
        };
        let reply = self.service.route(request).await;
        if reply.status == 200 {
            connection.belongs_to(&database);
            self.accepted.lock().insert(database, hash);
        } else if reply.status == 401 && is_known {
            self.accepted.lock().remove(&database);
        }
        Ok(reply)
    }
}

async fn receive(mut body: RequestBody, permit: &mut Permit) -> Result<Bytes, SqlError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|status| SqlError::fatal("BAD_REQUEST", status.message()))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > REQUEST_BYTES {
            return Err(SqlError::fatal(
                "BAD_REQUEST",
                "a request has 2 MiB at most",
            ));
        }
        let counted = (bytes.len() + data.len()).saturating_sub(FREE_BYTES.max(bytes.len()));
        permit.grow(counted).map_err(|_| overloaded())?;
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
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
            let mut slot = None;
            let reply = self.serve(&connection, request, &mut slot).await;
            let reply = reply.unwrap_or_else(|error| refusal(&error));
            let status = u16::try_from(reply.status).ok();
            let status = status.and_then(|status| StatusCode::from_u16(status).ok());
            let mut response = http::Response::new(Body::page(reply.body));
            *response.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
            let json = HeaderValue::from_static("application/json");
            response.headers_mut().insert(CONTENT_TYPE, json);
            if let Some(slot) = slot {
                hold_until_sent(&mut response, slot);
            }
            response
        })
    }
}
