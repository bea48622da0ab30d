//! Finds the node that serves a request, checks its token, and finds its stream.
//!
//! The leader serves all requests, so that the writers of a database wait in one queue. A node with
//! data serves stale reads itself, unless its disk has failed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::engine::{Engine, OUTCOME_UNKNOWN};
use super::exchange::{Exchange, LONGEST_ID, RESPONSE_BYTES};
use super::operator;
use super::streams::{Stream, Streams};
use super::writer::Writer;
use crate::metrics::{Counter, Exposition};
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{Done, ManageSqlRequest, SqlReply, SqlRequest};
use crate::proto::store::SqlDatabase;
use crate::raft::rpc::peers::with_timeout;
use crate::runtime;
use crate::sql::hrana::{Call, Outcome, Reply, Request, Response};
use crate::sql::{Limits, Scratch, SqlError, store};
use crate::state::SqlView;
use crate::transport::{Holder, Pool, was_not_sent};

/// The most bytes of a request's body.
pub(super) const REQUEST_BYTES: usize = 2 << 20;
/// JSON of more bytes than this is not read or written on the thread that runs the node.
const BRIEF_BYTES: usize = 32 << 10;
/// The pool of streams. One database gets half of it, and at least [`STREAMS_PER_DATABASE`].
const STREAMS: usize = 256;
const STREAMS_PER_DATABASE: usize = 8;

/// The SQL databases of one node.
pub(crate) struct SqlService {
    node: Arc<NodeContext>,
    engine: Arc<Engine>,
    streams: Arc<Streams>,
    slots: Pool,
    /// By the id of the database. A writer lives as long as its streams and its groups.
    writers: Mutex<BTreeMap<u64, Weak<Writer>>>,
    requests: Counter,
    /// Requests that failed as a whole.
    failures: Counter,
}

/// The response for an error of a whole request.
pub(super) fn refusal(error: &SqlError) -> SqlReply {
    let status = match error.code {
        "UNAUTHORIZED" => 401,
        "NOT_FOUND" => 404,
        "TOO_MANY_REQUESTS" => 429,
        // Not 503, after which a proxy may send the request again.
        OUTCOME_UNKNOWN => 500,
        "UNAVAILABLE" => 503,
        _ => 400,
    };
    let body = json_line(error).into();
    SqlReply {
        status,
        body,
        ..SqlReply::default()
    }
}

pub(super) fn overloaded() -> SqlError {
    SqlError::fatal("TOO_MANY_REQUESTS", "too many requests or streams are open")
}

pub(super) fn unauthorized() -> SqlError {
    SqlError::fatal(
        "UNAUTHORIZED",
        "the request has no valid token of a database",
    )
}

fn json_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("the messages have no maps");
    line.push(b'\n');
    line
}

impl SqlService {
    pub(crate) fn new(node: Arc<NodeContext>) -> Self {
        let scratch = Scratch::new(runtime::disk(), &node.config.data_dir);
        let engine = Engine::new(Arc::clone(&node.replica), node.config.sql.limits, scratch);
        Self {
            node,
            engine: Arc::new(engine),
            streams: Arc::default(),
            slots: Pool::new(STREAMS, STREAMS_PER_DATABASE),
            writers: Mutex::default(),
            requests: Counter::default(),
            failures: Counter::default(),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        self.engine.limits
    }

    /// Writes the metrics of what this node has served itself.
    pub(crate) fn write_metrics(&self, page: &mut Exposition) {
        let help = "Requests for SQL databases that this node has served.";
        page.counter("quorate_sql_requests_total", help, self.requests.get());
        let help = "Those of them that failed as a whole.";
        page.counter(
            "quorate_sql_requests_failed_total",
            help,
            self.failures.get(),
        );
        let help = "SQL transactions with changes that this node has committed.";
        page.counter("quorate_sql_commits_total", help, self.engine.commits.get());
        let help = "Open streams of SQL clients, and closed ones that wait for reuse.";
        page.gauge("quorate_sql_streams", help, self.slots.used());
    }

    /// Carries out a command of an operator. It goes on when the operator's call is dropped, so
    /// that an import is never left half done.
    pub(crate) async fn manage(&self, request: ManageSqlRequest) -> Result<Done, Status> {
        self.node.refuse_as_spare()?;
        let task = runtime::spawn(operator::manage(Arc::clone(&self.engine), request));
        match task
            .await
            .map_err(|_| Status::unavailable("the node stops"))?
        {
            Ok(text) => Ok(Done { text }),
            Err(error) if ["UNAVAILABLE", OUTCOME_UNKNOWN].contains(&error.code) => {
                Err(Status::unavailable(error.message))
            }
            Err(error) => Err(Status::aborted(error.message)),
        }
    }

    /// Serves a request of this node's client, here or at the leader. It is never sent twice.
    pub(crate) async fn route(&self, request: SqlRequest) -> SqlReply {
        // A stale stream needs one node for all its requests, so it stays while the state follows.
        let replica = &self.node.replica;
        let follows = replica.on_probation().is_none() && replica.problem().damage().is_none();
        if request.stale && self.node.has_state() && (follows || self.node.leader.get().is_none()) {
            return self.serve(request).await;
        }
        let leader = match self.node.leader.decider() {
            Ok(Decider::Here) => return self.serve(request).await,
            Ok(Decider::There(leader)) => leader,
            Err(status) => return refusal(&SqlError::unavailable(status.message())),
        };
        let mut leader = leader.max_decoding_message_size(2 * RESPONSE_BYTES);
        let timeout = 2 * self.engine.limits.transaction_time;
        match Box::pin(leader.sql(with_timeout(request, timeout))).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if was_not_sent(&status) => {
                refusal(&SqlError::unavailable("the leader cannot be reached"))
            }
            Err(_) => refusal(&SqlError::fatal(
                OUTCOME_UNKNOWN,
                "the leader was lost: the transactions of this request may or may not commit",
            )),
        }
    }

    /// Serves a request on this node.
    pub(crate) async fn serve(&self, request: SqlRequest) -> SqlReply {
        self.requests.increment();
        match Box::pin(self.respond(request)).await {
            Ok(body) => SqlReply {
                status: 200,
                body,
                ..SqlReply::default()
            },
            Err(error) => {
                self.failures.increment();
                refusal(&error)
            }
        }
    }

    async fn respond(&self, request: SqlRequest) -> Result<Bytes, SqlError> {
        if request.body.len() > REQUEST_BYTES || request.transaction_id.len() > LONGEST_ID {
            return Err(SqlError::fatal(
                "BAD_REQUEST",
                "the request or its id is too long",
            ));
        }
        if !request.stale {
            // A deposed leader has an old state, also for a transaction that only reads.
            self.engine.catch_up().await?;
        }
        let view = self.authorize(request.caller.as_ref()).await?;
        let (name, body) = (view.database().name.clone(), request.body.clone());
        let call = self.sized(&name, body.len(), move || {
            serde_json::from_slice::<Call>(&body)
        });
        let call = call
            .await
            .map_err(|error| SqlError::fatal("BAD_REQUEST", error))?;
        let mut stream = match call.baton {
            Some(baton) => self.streams.take(baton, view.database().id)?,
            None => self.open(view.database(), request.stale)?,
        };
        if stream.is_stale != request.stale {
            return Err(SqlError::fatal(
                "BAD_REQUEST",
                "a stream is stale always or never",
            ));
        }
        if !request.transaction_id.is_empty() {
            stream.transaction_id = Some(request.transaction_id);
        }
        let is_cursor = call.batch.is_some();
        let requests = call
            .batch
            .map_or(call.requests, |batch| vec![Request::Batch { batch }]);

        let mut exchange = Exchange::new(&self.engine, &mut stream, view);
        let outcomes = exchange.run(requests).await?;
        let (is_closed, bytes) = (exchange.is_closed, RESPONSE_BYTES - exchange.room);
        drop(exchange);
        let idle = match request.caller {
            // A person types slowly.
            Some(Caller::Database(_)) => self.engine.limits.transaction_time,
            _ => self.engine.limits.idle,
        };
        let baton = if is_closed {
            self.streams.recycle(stream);
            None
        } else {
            Some(self.streams.park(stream, idle))
        };
        Ok(self
            .sized(&name, bytes, move || encode(baton, outcomes, is_cursor))
            .await)
    }

    /// Finds the caller's database. A wrong token does not tell whether the database exists.
    async fn authorize(&self, caller: Option<&Caller>) -> Result<Arc<SqlView>, SqlError> {
        match caller.ok_or_else(unauthorized)? {
            Caller::Database(name) => operator::find(&self.engine, name).await,
            Caller::Token(token) => {
                let (name, _) = token.split_once('.').ok_or_else(unauthorized)?;
                let view = self.engine.view(name).await?;
                let hash = Sha256::digest(token);
                view.filter(|view| store::access(view.database(), &hash).is_some())
                    .ok_or_else(unauthorized)
            }
        }
    }

    fn open(&self, database: &SqlDatabase, is_stale: bool) -> Result<Stream, SqlError> {
        if let Some(spare) = self.streams.take_spare(database.id) {
            return Ok(Stream { is_stale, ..spare });
        }
        let slot = self
            .slots
            .take(&Holder::User(database.name.as_str().into()), 1);
        let mut writers = self.writers.lock();
        writers.retain(|_, writer| writer.strong_count() > 0);
        let writer = writers.get(&database.id).and_then(Weak::upgrade);
        let writer =
            writer.unwrap_or_else(|| Arc::new(Writer::new(Arc::clone(&self.engine), database)));
        writers.insert(database.id, Arc::downgrade(&writer));
        Ok(Stream {
            writer,
            session: None,
            transaction: None,
            transaction_id: None,
            texts: BTreeMap::new(),
            is_stale,
            _slot: slot.map_err(|_| overloaded())?,
        })
    }

    /// Runs a job whose time follows `bytes`: here if it is brief, and otherwise on another thread.
    async fn sized<T: Send + 'static>(
        &self,
        name: &str,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match bytes {
            ..=BRIEF_BYTES => job(),
            _ => self.engine.run(name, job).await,
        }
    }
}

/// The body of the response: one object for a pipeline, and lines for a cursor.
fn encode(baton: Option<String>, outcomes: Vec<Outcome>, is_cursor: bool) -> Bytes {
    let mut reply = Reply {
        baton,
        base_url: None,
        results: None,
    };
    if !is_cursor {
        reply.results = Some(outcomes);
        return json_line(&reply).into();
    }
    let mut lines = json_line(&reply);
    for outcome in outcomes {
        if let Outcome::Ok {
            response: Response::Batch { result },
        } = outcome
        {
            lines.extend(result.into_entries().iter().flat_map(json_line));
        }
    }
    lines.into()
}
