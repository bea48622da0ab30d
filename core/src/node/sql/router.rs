//! Finds the node that serves a request.
//!
//! The leader serves all requests, so that the writers of a database wait in one queue. A node with
//! data serves stale reads itself, unless its disk has failed. A request goes to the next leader if
//! it has certainly committed nothing, and if its stream was not on the old one.

use std::sync::Arc;

use super::baton::Holding;
use super::engine::OUTCOME_UNKNOWN;
use super::service::{SqlService, read_call, refusal, sized};
use crate::node::discovery::leader::Decider;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::raft::rpc::peers::with_timeout;
use crate::runtime;
use crate::sql::SqlError;
use crate::transport::was_not_sent;

/// The status of HTTP for `UNAVAILABLE`.
pub(super) const UNAVAILABLE: u32 = 503;
/// A request waits for the next leader for so many election timeouts.
const ELECTIONS: u32 = 5;

/// What the text of a request says about its failure.
struct Stakes {
    may_commit: bool,
    /// Whether its stream waits on one node.
    is_bound: bool,
}

impl Stakes {
    async fn of(request: &SqlRequest) -> Self {
        if !request.rest.is_empty() {
            let may_commit = !request.stale && Holding::of(&request.rest) == Some(Holding::Cursor);
            return Self {
                may_commit,
                is_bound: true,
            };
        }
        let (body, may_write) = (request.body.clone(), !request.stale);
        let judge = move || {
            // A newer leader may understand what this node does not.
            let Ok(call) = read_call(&body) else {
                return Self {
                    may_commit: may_write,
                    is_bound: true,
                };
            };
            let holding = call.baton.as_deref().and_then(Holding::of);
            Self {
                may_commit: may_write
                    && holding
                        .map(Holding::risk)
                        .unwrap_or_default()
                        .may_commit(&call),
                is_bound: holding.is_some(),
            }
        };
        sized(request.body.len(), judge).await
    }
}

impl SqlService {
    /// Serves a request of this node's client, here or at the leader.
    pub(crate) async fn route(self: &Arc<Self>, request: SqlRequest) -> SqlReply {
        let mut reply = self.attempt(&request).await;
        if reply.status != UNAVAILABLE || Stakes::of(&request).await.is_bound {
            return reply;
        }
        let election = self.node.replica.timing().election().1;
        let end = runtime::now() + election * ELECTIONS;
        while reply.status == UNAVAILABLE && runtime::now() < end {
            runtime::sleep(election / 3).await;
            reply = self.attempt(&request).await;
        }
        reply
    }

    async fn attempt(self: &Arc<Self>, request: &SqlRequest) -> SqlReply {
        // A stale stream needs one node for all its requests, so it stays while the state follows.
        let replica = &self.node.replica;
        let follows = replica.on_probation().is_none() && replica.problem().damage().is_none();
        if request.stale && self.node.has_state() && (follows || self.node.leader.get().is_none()) {
            return self.serve(request.clone()).await;
        }
        let leader = match self.node.leader.decider() {
            Ok(Decider::Here) => return self.serve(request.clone()).await,
            Ok(Decider::There(leader)) => leader,
            Err(status) => return refusal(&SqlError::unavailable(status.message())),
        };
        let limits = self.limits();
        let mut leader = leader.max_decoding_message_size(2 * limits.response_bytes);
        let sent = with_timeout(request.clone(), 2 * limits.transaction_time);
        let status = match Box::pin(leader.sql(sent)).await {
            Ok(reply) => return reply.into_inner(),
            Err(status) => status,
        };
        let why = status.message();
        refusal(
            &match !was_not_sent(&status) && Stakes::of(request).await.may_commit {
                true => SqlError::fatal(
                    OUTCOME_UNKNOWN,
                    format!(
                        "the leader was lost ({why}): the transactions of this request may or may not commit"
                    ),
                ),
                false => SqlError::unavailable(format!("the leader cannot be reached: {why}")),
            },
        )
    }
}
