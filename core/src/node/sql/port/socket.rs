//! The messages of a WebSocket: "Hrana over WebSocket", versions 1 to 3, with JSON.
//!
//! One task reads the messages. It keeps the stored statements, which all streams share, and queues
//! every other request at the task of its stream. It stops reading while a limit is reached.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::SEC_WEBSOCKET_PROTOCOL;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc};

use super::client::{Client, FREE_BYTES, Port, TRANSFER_TIME, TRUSTED_FOR};
use super::json;
use super::socket_stream::{Job, Kind, Link, Stored, done, error, spawn_stream};
use crate::node::sql::service::{REQUEST_BYTES, overloaded, refusal, unauthorized};
use crate::runtime::{self, BoxFuture};
use crate::transport::{Connection, Permit, Response, WebSocket};

/// The most requests of a socket that have no response yet.
const REQUESTS: usize = 1024;
/// The most statements that a socket stores, and their most bytes. A stream stores as much.
const STORED: (usize, usize) = (256, 1 << 20);
/// About the memory of a stream's task and queue.
const STREAM_BYTES: usize = 8 << 10;
/// How long a closed socket waits for the client to close its side.
const LINGER: Duration = Duration::from_secs(1);

/// A client's message. These types name only what the port needs; the leader parses the rest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Message {
    r#type: String,
    jwt: Option<String>,
    request_id: i32,
    request: Option<Request>,
}

#[derive(Deserialize)]
struct Request {
    r#type: Kind,
    stream_id: Option<i32>,
    cursor_id: Option<i32>,
    max_count: Option<u32>,
    sql_id: Option<i32>,
    stmt: Option<Statement>,
    batch: Option<Batch>,
}

#[derive(Deserialize)]
struct Batch {
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    stmt: Statement,
}

#[derive(Deserialize)]
struct Statement {
    sql_id: Option<i32>,
}

/// The state of the task that reads.
struct Socket {
    link: Link,
    port: Arc<Port>,
    connection: Arc<Connection>,
    is_stale: bool,
    streams: BTreeMap<Option<i32>, Queue>,
    stored: BTreeMap<i32, Arc<Stored>>,
}

struct Queue {
    jobs: mpsc::UnboundedSender<Box<Job>>,
    cursor_id: Option<i32>,
}

/// The response to a handshake. `None` if it is invalid, or offers only unknown subprotocols.
pub(super) fn accept(
    port: Arc<Port>,
    connection: Arc<Connection>,
    headers: &HeaderMap,
    is_stale: bool,
) -> Option<Response> {
    let offered = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let offered = offered.flat_map(|it| it.to_str().unwrap_or_default().split(',').map(str::trim));
    let protocol = offered
        .filter(|it| ["hrana1", "hrana2", "hrana3"].contains(it))
        .max();
    if protocol.is_none() && headers.contains_key(SEC_WEBSOCKET_PROTOCOL) {
        return None;
    }
    let is_version_1 = protocol.is_none_or(|it| it == "hrana1");
    WebSocket::accept(headers, protocol, move |socket, stop| {
        let (link, streams) = Link::new(socket, is_version_1);
        let socket = Socket {
            link,
            port: Arc::clone(&port),
            connection: Arc::clone(&connection),
            is_stale,
            streams: BTreeMap::new(),
            stored: BTreeMap::new(),
        };
        Box::pin(socket.serve(stop, streams))
    })
}

impl Socket {
    async fn serve(self, stop: BoxFuture<'static, ()>, mut streams: mpsc::Receiver<()>) {
        let socket = Arc::clone(&self.link.socket);
        let current = Mutex::default();
        let error = tokio::select! {
            biased;
            () = stop => None,
            _ = streams.recv() => None,
            () = revoked(&current) => Some(io::Error::other(unauthorized())),
            Err(error) = Box::pin(self.read(&current)) => Some(error),
        };
        // Go's driver repeats a request that gets no response. So a request that may have run gets
        // its response, unless the client has caused the end of the socket.
        while error.is_none() && streams.recv().await.is_some() {}
        drop(streams);
        let _ = runtime::timeout(LINGER, socket.close(error)).await;
    }

    async fn read(mut self, current: &Mutex<Option<Arc<Client>>>) -> io::Result<Infallible> {
        let free = self.port.kept.empty_permit(&self.connection.address);
        let first = self
            .link
            .socket
            .receive((FREE_BYTES, TRANSFER_TIME), async |_| free);
        let first = runtime::timeout(TRANSFER_TIME, first).await;
        let (first, _) = first.map_err(|_| io::Error::other("no hello has arrived"))??;
        let mut client = self.greet(serde_json::from_slice(&first)?, None).await?;
        let requests = Arc::new(Semaphore::new(REQUESTS));
        loop {
            *current.lock() = Some(Arc::clone(&client));
            let slot = Arc::clone(&requests).acquire_owned().await;
            let reserve = |length| client.reserve(length, self.link.is_urgent());
            let next = self
                .link
                .socket
                .receive((REQUEST_BYTES, TRANSFER_TIME), reserve);
            let (text, memory) = next.await?;
            let mut message: Message = serde_json::from_slice(&text)?;
            let Some(request) = message.request.take() else {
                client = self.greet(message, Some(&client)).await?;
                continue;
            };
            // The requests that have all places may be waiting for this socket's `COMMIT`.
            let place = match self.link.is_urgent() && requests.available_permits() + 1 == REQUESTS
            {
                true => None,
                false => Some(self.port.places.turn(&client.database).await),
            };
            let job = Job {
                id: message.request_id,
                kind: request.r#type,
                request: text
                    .slice_ref(json::field(&text, "request").ok_or(io::ErrorKind::InvalidData)?),
                max_count: request.max_count.unwrap_or(u32::MAX),
                stored: self.stored_for(&request),
                client: Arc::clone(&client),
                _held: Box::new((slot, memory, place, self.link.socket.busy())),
            };
            if let Some(outcome) = self.dispatch(&request, job).transpose() {
                self.link.respond(message.request_id, outcome).await;
            }
        }
    }

    /// Responds to a hello. A later hello may bring another token of the same database.
    async fn greet(&self, hello: Message, earlier: Option<&Client>) -> io::Result<Arc<Client>> {
        if hello.r#type != "hello" {
            return Err(io::Error::other("a hello comes first, and then requests"));
        }
        let token = hello.jwt.unwrap_or_default();
        let client = Client::new(&self.port, &self.connection, &token, self.is_stale);
        let admitted = match earlier {
            Some(earlier) if earlier.database != client.database => Err(refusal(&unauthorized())),
            _ => client.admit().await,
        };
        if let Err(refused) = admitted {
            let parts = [
                r#"{"type":"hello_error","error":"#.into(),
                refused.body,
                "}".into(),
            ];
            self.link.socket.send(&parts).await;
            return Err(io::Error::other("the hello was refused"));
        }
        self.link
            .socket
            .send(&[r#"{"type":"hello_ok"}"#.into()])
            .await;
        Ok(Arc::new(client))
    }

    /// The stored statements that a request names. The client may close them before it has run.
    fn stored_for(&self, request: &Request) -> BTreeMap<i32, Arc<Stored>> {
        let steps = request.batch.iter().flat_map(|batch| &batch.steps);
        let statements = steps.map(|step| &step.stmt).chain(&request.stmt);
        let ids = statements.filter_map(|it| it.sql_id).chain(request.sql_id);
        ids.filter_map(|id| Some((id, Arc::clone(self.stored.get(&id)?))))
            .collect()
    }

    /// Returns the response to a request, or `None` if a stream will send it.
    fn dispatch(&mut self, request: &Request, job: Job) -> Result<Option<Vec<Bytes>>, Bytes> {
        let keep = |bytes| -> Result<Permit, Bytes> {
            let kept = self.port.kept.take(&job.client.database, bytes);
            kept.map_err(|_| refusal(&overloaded()).body)
        };
        let in_use = || Err(error("BAD_REQUEST", "the id is in use"));
        let has_cursor = |queue: &Queue| queue.cursor_id == request.cursor_id;
        let (kind, sql_id) = (job.kind, request.sql_id.unwrap_or_default());
        let queue = match kind {
            Kind::OpenStream if self.streams.contains_key(&request.stream_id) => return in_use(),
            Kind::OpenCursor if self.streams.values().any(has_cursor) => return in_use(),
            Kind::StoreSql if self.stored.contains_key(&sql_id) => return in_use(),
            Kind::OpenStream => {
                let jobs = spawn_stream(
                    self.link.clone(),
                    Arc::clone(&job.client),
                    keep(STREAM_BYTES)?,
                );
                self.streams.insert(
                    request.stream_id,
                    Queue {
                        jobs,
                        cursor_id: None,
                    },
                );
                return Ok(Some(done(kind)));
            }
            Kind::StoreSql => {
                let bytes: usize = self.stored.values().map(|it| it.request.len()).sum();
                if self.stored.len() >= STORED.0 || bytes + job.request.len() > STORED.1 {
                    return Err(error("SQL_STORE_TOO_MANY", "the socket stores too much"));
                }
                let (request, _memory) = (job.request.to_vec(), keep(job.request.len() + 128)?);
                self.stored
                    .insert(sql_id, Arc::new(Stored { request, _memory }));
                return Ok(Some(done(kind)));
            }
            Kind::CloseSql => {
                self.stored.remove(&sql_id);
                return Ok(Some(done(kind)));
            }
            Kind::FetchCursor | Kind::CloseCursor => {
                self.streams.values_mut().find(|it| has_cursor(it))
            }
            _ => self.streams.get_mut(&request.stream_id),
        };
        let Some(queue) = queue else {
            return match kind {
                Kind::CloseStream | Kind::CloseCursor => Ok(Some(done(kind))),
                _ => Err(error("BAD_REQUEST", "no such stream or cursor is open")),
            };
        };
        match kind {
            Kind::CloseCursor => queue.cursor_id = None,
            Kind::CloseStream | Kind::FetchCursor => {}
            _ if queue.cursor_id.is_some() => {
                return Err(error("BAD_REQUEST", "the stream has an open cursor"));
            }
            Kind::OpenCursor => queue.cursor_id = request.cursor_id,
            _ => {}
        }
        // A stream's task ends early only together with the socket.
        let _ = queue.jobs.send(Box::new(job));
        if kind == Kind::CloseStream {
            self.streams.remove(&request.stream_id);
        }
        Ok(None)
    }
}

/// Completes when the leader refuses the token of the last hello.
async fn revoked(current: &Mutex<Option<Arc<Client>>>) {
    loop {
        runtime::sleep(TRUSTED_FOR).await;
        let client = current.lock().clone();
        if let Some(client) = client
            && client.admit().await.is_err_and(|it| it.status == 401)
        {
            return;
        }
    }
}
