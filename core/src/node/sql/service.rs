//! Serves a request on this node: checks its token, finds its stream, and keeps its deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::baton::{Holding, Traveller};
use super::cursor::Cursor;
use super::engine::{Engine, OUTCOME_UNKNOWN};
use super::exchange::{Exchange, LONGEST_ID, Tally};
use super::operator;
use super::router::UNAVAILABLE;
use super::streams::{Stream, Streams, expired};
use super::transaction::too_long;
use super::writer::Writer;
use crate::metrics::{Counter, Exposition};
use crate::node::context::NodeContext;
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{Done, ManageSqlRequest, SqlReply, SqlRequest};
use crate::proto::store::SqlDatabase;
use crate::runtime;
use crate::sql::hrana::{Call, Reply};
use crate::sql::{Limits, Mode, SqlError, store};
use crate::state::SqlView;
use crate::transport::Pool;

/// The most bytes of a request's body.
pub(super) const REQUEST_BYTES: usize = 2 << 20;
/// JSON of more bytes than this is not read or written on the thread that runs the node.
const BRIEF_BYTES: usize = 32 << 10;
/// The pool of requests that need a further session, and the minimum of a database.
const NEWCOMERS: (usize, usize) = (256, 8);
/// A person types slowly, so the shell may pause this many times as long as a program.
const SHELL_IDLE_FACTOR: u32 = 6;
/// How often a request looks whether its cursor's piece is ready.
const PIECE_POLL: Duration = Duration::from_millis(2);

/// The SQL databases of one node.
pub(crate) struct SqlService {
    pub(super) node: Arc<NodeContext>,
    pub(super) engine: Arc<Engine>,
    streams: Arc<Streams>,
    newcomers: Pool,
    /// The batons of the streams that are making a piece of their cursor.
    fetching: Mutex<BTreeSet<String>>,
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
        "UNAVAILABLE" => UNAVAILABLE,
        _ => 400,
    };
    let mut body = Vec::new();
    add_line(&mut body, error);
    SqlReply {
        status,
        body: body.into(),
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

fn add_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("the messages have no maps");
    lines.push(b'\n');
}

impl SqlService {
    pub(crate) fn new(node: Arc<NodeContext>) -> Self {
        let engine = Engine::new(
            Arc::clone(&node.replica),
            node.config.sql.limits,
            &node.sql_guard,
        );
        Self {
            node,
            engine: Arc::new(engine),
            streams: Arc::new(Streams::new()),
            newcomers: Pool::new(NEWCOMERS.0, NEWCOMERS.1),
            fetching: Mutex::default(),
            writers: Mutex::default(),
            requests: Counter::default(),
            failures: Counter::default(),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        self.engine.limits
    }

    /// The task that gives up stalled changes, for as long as the node runs.
    pub(crate) fn abandon_stalled_changes(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.engine).abandon_stalled_changes()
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
        let help = "Streams of SQL clients that wait on this node for their next request.";
        page.gauge("quorate_sql_streams", help, self.streams.count());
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

    /// Serves a request on this node.
    pub(super) async fn serve(self: &Arc<Self>, request: SqlRequest) -> SqlReply {
        if !Holding::of(&request.rest).is_some_and(Holding::outlives_cursor) {
            return self.within_deadline(&request).await;
        }
        // A client may drop its cursor and go on with the transaction, so the piece is finished.
        if !self.fetching.lock().insert(request.rest.clone()) {
            return refusal(&expired());
        }
        let service = Arc::clone(self);
        let piece = runtime::spawn(async move {
            let reply = service.within_deadline(&request).await;
            service.fetching.lock().remove(&request.rest);
            reply
        });
        let stops = || refusal(&SqlError::fatal(OUTCOME_UNKNOWN, "the node stops"));
        piece.await.unwrap_or_else(|_| stops())
    }

    async fn within_deadline(&self, request: &SqlRequest) -> SqlReply {
        self.requests.increment();
        let (mut tally, longest) = (Tally::default(), self.engine.limits.transaction_time);
        let responded =
            runtime::timeout(longest, Box::pin(self.respond(request, &mut tally))).await;
        responded
            .unwrap_or_else(|_| Err(too_long()))
            .unwrap_or_else(|error| {
                self.failures.increment();
                refusal(&tally.correct(error))
            })
    }

    async fn respond(&self, request: &SqlRequest, tally: &mut Tally) -> Result<SqlReply, SqlError> {
        if request.body.len() > REQUEST_BYTES || request.transaction_id.len() > LONGEST_ID {
            return Err(SqlError::fatal(
                "BAD_REQUEST",
                "the request or its id is too long",
            ));
        }
        let (engine, caller) = (
            &*self.engine,
            request.caller.as_ref().ok_or_else(unauthorized)?,
        );
        let (mut opened, mut is_confirmed) = (authorize(engine, caller).await, request.stale);
        if opened.is_err() && !is_confirmed {
            engine.catch_up().await?;
            (opened, is_confirmed) = (authorize(engine, caller).await, true);
        }
        // The view is dropped before any wait, because it keeps old pages.
        let (seen, mode) = opened.map(|(view, mode)| (view.database().clone(), mode))?;
        let call = self.parse(request, &seen.name).await?;
        let mut stream = self
            .stream(request, call.baton.as_deref(), &seen, mode)
            .await?;
        let _newcomer = match stream.holding() {
            // The port's check of a token must not wait behind writers.
            None if call.requests.is_empty() && call.batch.is_none() => None,
            None => Some(self.newcomers.turn(&stream.writer.holder).await),
            Some(_) => None,
        };
        let mut exchange = Exchange {
            engine,
            streams: &self.streams,
            stream: &mut stream,
            tally,
            caller,
            mode: if request.stale { Mode::Read } else { mode },
            seen,
            unused_view: None,
            is_confirmed,
            unconfirmed_lineage: None,
            has_new_session: false,
            rests_on: None,
            whole_room: engine.limits.response_bytes,
            room: engine.limits.response_bytes,
            floor: 0,
            is_closed: false,
        };
        let cursor = if request.rest.is_empty() {
            exchange.close_cursor().await?;
            call.batch
                .map(|batch| Cursor::new(batch, request.body.len()))
        } else {
            exchange.stream.cursor.take()
        };
        let (results, entries) = match cursor {
            Some(cursor) => (None, exchange.piece(cursor).await?),
            None => (Some(exchange.pipeline(call.requests).await?), Vec::new()),
        };
        let (bytes, is_closed) = exchange.end().await?;
        let database = stream.writer.holder.clone();
        let (baton, rest) = self.release(stream, is_closed, request).await;
        let encoder = match bytes {
            ..=BRIEF_BYTES => None,
            _ => Some(engine.encoders.turn(&database).await),
        };
        let head = request.rest.is_empty().then_some(Reply {
            baton,
            base_url: None,
            results,
        });
        let encode = move || {
            let _encoder = encoder;
            let mut body = Vec::with_capacity(bytes);
            head.iter().for_each(|head| add_line(&mut body, head));
            for entry in entries {
                add_line(&mut body, &entry);
            }
            Bytes::from(body)
        };
        Ok(SqlReply {
            status: 200,
            body: sized(bytes, encode).await,
            rest,
        })
    }

    async fn parse(&self, request: &SqlRequest, name: &str) -> Result<Call, SqlError> {
        let body = request.body.clone();
        let parse = move || read_call(&body);
        let parsed = match request.body.len() {
            _ if !request.rest.is_empty() => Ok(Call::default()),
            ..=BRIEF_BYTES => parse(),
            _ => self.engine.run(name, parse).await,
        };
        parsed.map_err(|error| SqlError::fatal("BAD_REQUEST", error))
    }

    /// Finds or opens the stream of a request.
    async fn stream(
        &self,
        request: &SqlRequest,
        baton: Option<&str>,
        database: &SqlDatabase,
        mode: Mode,
    ) -> Result<Stream, SqlError> {
        let is_ours = |stream: &Stream| {
            stream.writer.database_id == database.id && (mode == Mode::Write || !stream.has_turn())
        };
        let new = |traveller| Stream::new(self.writer(database), traveller, request.stale);
        let mut stream = match baton {
            _ if !request.rest.is_empty() => self
                .streams
                .take(&request.rest, |it| is_ours(it) && it.cursor.is_some())?,
            None => new(Traveller::default()),
            Some(baton) if Holding::of(baton).is_some() => {
                while self.fetching.lock().contains(baton) {
                    runtime::sleep(PIECE_POLL).await;
                }
                self.streams.take(baton, is_ours)?
            }
            Some(baton) => {
                let fits = |it: &Traveller| {
                    it.database == database.id
                        && it.id.as_ref().is_none_or(|id| id.len() <= LONGEST_ID)
                };
                new(Traveller::of(baton).filter(fits).ok_or_else(expired)?)
            }
        };
        if stream.is_stale != request.stale {
            return Err(SqlError::fatal(
                "BAD_REQUEST",
                "a stream is stale always or never",
            ));
        }
        if !request.transaction_id.is_empty() && request.rest.is_empty() {
            stream.transaction_id = Some(request.transaction_id.clone());
        }
        Ok(stream)
    }

    fn writer(&self, database: &SqlDatabase) -> Arc<Writer> {
        let mut writers = self.writers.lock();
        writers.retain(|_, writer| writer.strong_count() > 0);
        let writer = writers.get(&database.id).and_then(Weak::upgrade);
        let writer =
            writer.unwrap_or_else(|| Arc::new(Writer::new(Arc::clone(&self.engine), database)));
        writers.insert(database.id, Arc::downgrade(&writer));
        writer
    }

    /// Lets a stream travel or wait. Returns its baton, and the name of its cursor's next piece.
    async fn release(
        &self,
        mut stream: Stream,
        is_closed: bool,
        request: &SqlRequest,
    ) -> (Option<String>, String) {
        let has_rest = stream.cursor.is_some();
        let name = match Holding::of(&request.rest) {
            _ if is_closed => None,
            // The first piece has told the client its baton.
            Some(holding) => (has_rest || holding.outlives_cursor()).then(|| request.rest.clone()),
            None => stream.holding().map(Holding::new_baton),
        };
        let baton = match &name {
            _ if is_closed => None,
            Some(name) if Holding::of(name) != Some(Holding::Rows) => Some(name.clone()),
            _ => stream.traveller().map(|it| it.baton()),
        };
        let Some(name) = name else {
            self.streams.recycle(stream);
            return (baton, String::new());
        };
        let idle = self.engine.limits.idle;
        self.streams.admit(&mut stream, idle).await;
        stream.memory.take_if(|_| !has_rest);
        let idle = match request.caller {
            Some(Caller::Database(_)) => idle * SHELL_IDLE_FACTOR,
            _ => idle,
        };
        self.streams.park(name.clone(), stream, idle);
        (baton, if has_rest { name } else { String::new() })
    }
}

/// Parses a body. The parser keeps a tree of each request, also of its unknown fields. So a body
/// may have no more arrays and objects than the densest real one.
pub(super) fn read_call(body: &[u8]) -> serde_json::Result<Call> {
    let (mut containers, mut is_quoted, mut bytes) = (0, false, body.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => containers += 1,
            _ => {}
        }
    }
    match containers > REQUEST_BYTES / 10 {
        true => Err(serde::de::Error::custom(
            "the request has too many arrays and objects",
        )),
        false => serde_json::from_slice(body),
    }
}

/// What `caller` may do in `database`, if anything.
pub(super) fn access(database: &SqlDatabase, caller: &Caller) -> Option<Mode> {
    match caller {
        Caller::Database(_) => Some(Mode::Write),
        Caller::Token(token) => store::access(database, &Sha256::digest(token)),
    }
}

/// Finds the caller's database. A wrong token does not tell whether the database exists.
pub(super) async fn authorize(
    engine: &Engine,
    caller: &Caller,
) -> Result<(Arc<SqlView>, Mode), SqlError> {
    let view = match caller {
        Caller::Database(name) => operator::find(engine, name).await?,
        Caller::Token(token) => {
            let (name, _) = token.split_once('.').ok_or_else(unauthorized)?;
            engine.view(name).await?.ok_or_else(unauthorized)?
        }
    };
    let mode = access(view.database(), caller).ok_or_else(unauthorized)?;
    Ok((view, mode))
}

/// Runs a job whose time follows `bytes`: here if it is brief, and otherwise on another thread.
pub(super) async fn sized<T: Send + 'static>(
    bytes: usize,
    job: impl FnOnce() -> T + Send + 'static,
) -> T {
    match bytes {
        ..=BRIEF_BYTES => job(),
        _ => runtime::blocking(job).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_brackets_are_refused_only_outside_texts() {
        let brackets = "[],".repeat(REQUEST_BYTES / 4);
        assert!(read_call(format!(r#"{{"x": "\"{brackets}"}}"#).as_bytes()).is_ok());
        assert!(read_call(format!(r#"{{"x": ["\\", {brackets}0]}}"#).as_bytes()).is_err());
    }
}
