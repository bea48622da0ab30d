//! The SQL port. It serves libSQL's protocol over HTTP, and no path of the other ports.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;

use super::service::{REQUEST_BYTES, SqlService, overloaded, refusal, unauthorized};
use crate::etcd::AllowedHosts;
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::runtime::{self, BoxFuture};
use crate::sql::SqlError;
use crate::transport::{
    Body, Connection, Handler, Permit, Pool, Request, RequestBody, Response, hold_until_sent,
};

/// The header that names a transaction.
const TRANSACTION_ID: &str = "quorate-transaction-id";
/// The time in which a request's body has to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The memory of all requests in progress.
const POOL_BYTES: usize = 32 << 20;
/// Each request counts this much besides its body. So there are fewer requests than the leader
/// takes calls from one member, and SQL never takes the place of a call of Raft.
const CALL_BYTES: usize = 160 << 10;

/// Serves the clients of SQL.
pub(crate) struct SqlListener {
    service: Arc<SqlService>,
    hosts: AllowedHosts,
    /// Shared by address, because only the leader can tell whether a token is valid.
    memory: Pool,
}

impl SqlListener {
    pub(crate) fn new(service: Arc<SqlService>, hosts: AllowedHosts) -> Self {
        Self {
            service,
            hosts,
            memory: Pool::new(POOL_BYTES, 0),
        }
    }

    async fn serve(
        &self,
        connection: &Connection,
        request: Request,
        permit: &mut Permit,
    ) -> Result<SqlReply, SqlError> {
        let (head, body) = request.into_parts();
        let stale = head.uri.path().strip_prefix("/stale");
        let is_post = head.method == Method::POST;
        match stale.unwrap_or(head.uri.path()) {
            // Clients find the versions of the protocol in this way.
            "/v2" | "/v3" if head.method == Method::GET => {
                let body = Bytes::new();
                return Ok(SqlReply { status: 200, body });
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
        permit.grow(CALL_BYTES).map_err(|_| overloaded())?;
        let body = runtime::timeout(BODY_TIMEOUT, receive(body, permit)).await;
        let body =
            body.map_err(|_| SqlError::fatal("BAD_REQUEST", "the body did not arrive"))??;
        let request = SqlRequest {
            caller: Some(Caller::Token(token.to_owned())),
            body,
            stale: stale.is_some(),
            transaction_id: id.to_owned(),
        };
        let reply = self.service.route(request).await;
        if reply.status == 200 {
            connection.belongs_to(&connection.address);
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
        permit.grow(data.len()).map_err(|_| overloaded())?;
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
            let mut permit = self.memory.empty_permit(&connection.address);
            let reply = self.serve(&connection, request, &mut permit).await;
            let reply = reply.unwrap_or_else(|error| refusal(&error));
            let status = u16::try_from(reply.status).ok();
            let status = status.and_then(|status| StatusCode::from_u16(status).ok());
            let mut response = http::Response::new(Body::page(reply.body));
            *response.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
            let json = HeaderValue::from_static("application/json");
            response.headers_mut().insert(CONTENT_TYPE, json);
            hold_until_sent(&mut response, permit);
            response
        })
    }
}
