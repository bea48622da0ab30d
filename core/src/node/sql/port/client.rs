//! A token, and its database's share of the port.
//!
//! Only the leader can tell whether a token is valid. So the port sends an empty request for a new
//! token first. Until then the client is a stranger, and takes nothing from the pools of databases.
//!
//! A request takes a place, memory for its body, a call, and memory for its response, in this
//! order. It waits for each of the last three.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::node::sql::baton::Holding;
use crate::node::sql::service::{REQUEST_BYTES, SqlService, overloaded, refusal};
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::runtime::{self, Instant};
use crate::sql::SqlError;
use crate::sql::store::{MOST_DATABASES, MOST_TOKENS};
use crate::transport::{Connection, Holder, Permit, Pool, ResponseBudget, UserMemory};

/// The time in which a body has to arrive, and in which a response has to be read while others
/// wait for its memory.
pub(super) const TRANSFER_TIME: Duration = Duration::from_secs(10);
/// A token that the leader has not accepted for this long is checked again. So the holder of a
/// revoked token loses its database's share, even if it never completes a request.
pub(super) const TRUSTED_FOR: Duration = Duration::from_secs(60);
/// These bytes of each body do not count, so that there is always room for a `COMMIT`.
pub(super) const FREE_BYTES: usize = 1 << 10;
/// The pools of requests that wait or run. One database or address gets half of a pool.
const PLACES: usize = 4096;
const LEAST_PLACES: usize = 16;
/// The pools of calls in progress. Together they are fewer than the leader takes from one member,
/// so SQL never takes the place of a call of Raft.
const CALLS: usize = 160;
const STRANGER_CALLS: usize = 16;
const TRANSACTION_CALLS: usize = 40;
const CURSOR_CALLS: usize = 16;
/// The memory of responses that are not sent yet. As many bytes again may wait for it.
const RESPONSE_BYTES: usize = 128 << 20;
/// The pool for what sockets keep between their requests: streams and stored statements.
const KEPT_BYTES: usize = 64 << 20;

/// What all clients of the port share.
pub(super) struct Port {
    service: Arc<SqlService>,
    /// When the leader last accepted a token, by the token's hash.
    accepted: Mutex<BTreeMap<[u8; 32], Instant>>,
    stranger_places: Pool,
    stranger_calls: Pool,
    pub(super) places: Pool,
    pub(super) kept: Pool,
    ordinary: Lane,
    /// For requests that continue a transaction. All others may be waiting for them.
    urgent: Lane,
    /// For the later pieces of cursors, which expire if they wait behind writers.
    cursor_calls: Pool,
    responses: ResponseBudget,
    shares: UserMemory,
}

struct Lane {
    bodies: Pool,
    calls: Pool,
}

/// A token on a connection.
pub(super) struct Client {
    pub(super) port: Arc<Port>,
    pub(super) database: Holder,
    connection: Arc<Connection>,
    token: String,
    hash: [u8; 32],
    is_stale: bool,
}

impl Port {
    pub(super) fn new(service: Arc<SqlService>) -> Self {
        let lane = |bodies: usize, calls| Lane {
            bodies: Pool::new(bodies * REQUEST_BYTES, 0),
            calls: Pool::new(calls, 0),
        };
        Self {
            service,
            accepted: Mutex::default(),
            stranger_places: Pool::new(PLACES, 1),
            stranger_calls: Pool::new(STRANGER_CALLS, 0),
            places: Pool::new(PLACES, LEAST_PLACES),
            kept: Pool::new(KEPT_BYTES, 0),
            ordinary: lane(8, CALLS),
            urgent: lane(4, TRANSACTION_CALLS),
            cursor_calls: Pool::new(CURSOR_CALLS, 0),
            responses: ResponseBudget::new(RESPONSE_BYTES, TRANSFER_TIME),
            shares: UserMemory::default(),
        }
    }

    fn lane(&self, is_urgent: bool) -> &Lane {
        if is_urgent {
            &self.urgent
        } else {
            &self.ordinary
        }
    }

    /// Waits for a share of a pool, as long as a request may.
    pub(super) async fn wait(
        &self,
        share: impl Future<Output = Permit>,
    ) -> Result<Permit, SqlReply> {
        let granted = runtime::timeout(self.service.limits().transaction_time, share).await;
        granted.map_err(|_| refusal(&overloaded()))
    }
}

/// Whether other requests may be waiting for the stream of this baton, which is JSON.
pub(super) fn is_urgent(baton: &[u8]) -> bool {
    matches!(
        holding(baton),
        Some(Holding::Snapshot | Holding::Turn | Holding::Cursor | Holding::Query)
    )
}

/// What the stream of this baton holds on the leader, if anything.
pub(super) fn holding(baton: &[u8]) -> Option<Holding> {
    Holding::of(serde_json::from_slice(baton).ok()?)
}

impl Client {
    pub(super) fn new(
        port: &Arc<Port>,
        connection: &Arc<Connection>,
        token: &str,
        is_stale: bool,
    ) -> Self {
        Self {
            port: Arc::clone(port),
            database: Holder::User(token.split('.').next().unwrap_or_default().into()),
            connection: Arc::clone(connection),
            token: token.to_owned(),
            hash: Sha256::digest(token).into(),
            is_stale,
        }
    }

    /// Makes sure that the leader has accepted the token lately. The error is the response.
    pub(super) async fn admit(&self) -> Result<(), SqlReply> {
        let port = &self.port;
        let accepted = || port.accepted.lock().get(&self.hash).copied();
        let is_trusted = || accepted().is_some_and(|at| runtime::now().since(at) < TRUSTED_FOR);
        if !is_trusted() {
            let (places, calls, holder) = match accepted() {
                Some(_) => (&port.places, &port.urgent.calls, &self.database),
                None => (
                    &port.stranger_places,
                    &port.stranger_calls,
                    &self.connection.address,
                ),
            };
            let _place = places.take(holder, 1).map_err(|_| refusal(&overloaded()))?;
            let _call = port.wait(calls.turn(holder)).await?;
            // In a burst, the first requests ask for all.
            if !is_trusted() {
                let body = "{}".into();
                let empty = SqlRequest {
                    body,
                    ..SqlRequest::default()
                };
                self.route(empty).await?;
            }
        }
        self.connection.belongs_to(&self.database);
        Ok(())
    }

    /// Waits for the memory of a body of this length.
    pub(super) async fn reserve(&self, length: usize, is_urgent: bool) -> Permit {
        let bodies = &self.port.lane(is_urgent).bodies;
        bodies
            .wait(&self.database, length.saturating_sub(FREE_BYTES))
            .await
    }

    /// Waits for a call, and then makes and sends a request. The error is a refusal.
    pub(super) async fn call(
        &self,
        is_urgent: bool,
        request: impl FnOnce() -> SqlRequest,
    ) -> Result<SqlReply, SqlReply> {
        self.call_in(&self.port.lane(is_urgent).calls, request)
            .await
    }

    async fn call_in(
        &self,
        calls: &Pool,
        request: impl FnOnce() -> SqlRequest,
    ) -> Result<SqlReply, SqlReply> {
        let port = &self.port;
        let _call = port.wait(calls.turn(&self.database)).await?;
        let reply = self.route(request()).await?;
        let connection = port.shares.charge(&self.database, &self.connection);
        let Some(body) = port.responses.count(reply.body, &connection).await else {
            let why = "the request has run, but too many large responses are unread";
            return Err(refusal(&SqlError::fatal("RESPONSE_DROPPED", why)));
        };
        Ok(SqlReply { body, ..reply })
    }

    /// The next piece of a cursor. A refusal becomes the cursor's last line.
    pub(super) async fn piece(&self, rest: String) -> SqlReply {
        let piece = self.call_in(&self.port.cursor_calls, || SqlRequest {
            rest,
            ..SqlRequest::default()
        });
        piece.await.unwrap_or_else(|refused| {
            let line = [
                br#"{"type":"error","error":"#,
                refused.body.trim_ascii_end(),
                b"}\n",
            ];
            SqlReply {
                body: Bytes::from(line.concat()),
                ..refused
            }
        })
    }

    async fn route(&self, mut request: SqlRequest) -> Result<SqlReply, SqlReply> {
        (request.caller, request.stale) = (Some(Caller::Token(self.token.clone())), self.is_stale);
        let reply = Box::pin(self.port.service.route(request)).await;
        let (mut accepted, now) = (self.port.accepted.lock(), runtime::now());
        if reply.status == 401 {
            accepted.remove(&self.hash);
        }
        if reply.status != 200 {
            return Err(reply);
        }
        if accepted.insert(self.hash, now).is_none()
            && accepted.len() > MOST_DATABASES * MOST_TOKENS
        {
            accepted.retain(|_, at| now.since(*at) < TRUSTED_FOR);
        }
        Ok(reply)
    }
}
