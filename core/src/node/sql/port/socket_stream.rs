//! One stream of a WebSocket. Its task sends each request as a pipeline, and keeps the baton.
//!
//! A stream that the node has ended stays ended. The client may have sent further statements of its
//! transaction already, and on a new stream they would commit one by one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::client::{Client, holding, is_urgent};
use super::json;
use crate::node::sql::service::refusal;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::runtime;
use crate::sql::SqlError;
use crate::transport::{Permit, WebSocket};

/// The parts of a response, or an error. Both are JSON.
type Outcome = Result<Vec<Bytes>, Bytes>;

/// The type of a request, and of its response.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    OpenStream,
    CloseStream,
    StoreSql,
    CloseSql,
    OpenCursor,
    FetchCursor,
    CloseCursor,
    /// A request that is the same in a pipeline.
    #[serde(other)]
    Other,
}

/// A request that waits for its stream.
pub(super) struct Job {
    pub(super) id: i32,
    pub(super) kind: Kind,
    pub(super) request: Bytes,
    pub(super) max_count: u32,
    pub(super) stored: BTreeMap<i32, Arc<Stored>>,
    pub(super) client: Arc<Client>,
    /// The request's shares of pools, until its response is sent.
    pub(super) _held: Box<dyn Send + Sync>,
}

/// A `store_sql` request. The leader gets it with each request that needs it, and then forgets it.
/// So the stream stays without state.
pub(super) struct Stored {
    pub(super) request: Vec<u8>,
    pub(super) _memory: Permit,
}

/// What the streams of a socket share.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) socket: Arc<WebSocket>,
    /// A message asks the socket to close. The streams end when the receiver is dropped.
    closing: mpsc::Sender<()>,
    /// Each stream with an urgent baton has a weak reference.
    urgent: Arc<()>,
    is_version_1: bool,
}

struct Stream {
    link: Link,
    client: Arc<Client>,
    /// In JSON. `None` when the stream has ended.
    baton: Option<Vec<u8>>,
    urgent: Option<Weak<()>>,
    /// The lines of the open cursor that are not fetched yet.
    cursor: SqlReply,
    /// The requests that close the stored statements of that cursor.
    cursor_texts: Vec<String>,
}

impl Link {
    /// Also returns the receiver of `closing`. It yields `None` when all streams have ended.
    pub(super) fn new(socket: WebSocket, is_version_1: bool) -> (Self, mpsc::Receiver<()>) {
        let (closing, receiver) = mpsc::channel(1);
        let (socket, urgent) = (Arc::new(socket), Arc::default());
        (
            Self {
                socket,
                closing,
                urgent,
                is_version_1,
            },
            receiver,
        )
    }

    /// Whether other requests may be waiting for a stream of this socket.
    pub(super) fn is_urgent(&self) -> bool {
        Arc::weak_count(&self.urgent) > 0
    }

    pub(super) async fn respond(&self, id: i32, outcome: Outcome) {
        let (kind, key, mut parts) = match outcome {
            Ok(parts) => ("ok", "response", parts),
            Err(error) => ("error", "error", vec![error]),
        };
        let head = format!(r#"{{"type":"response_{kind}","request_id":{id},"{key}":"#);
        parts.insert(0, head.into());
        parts.push("}".into());
        self.socket.send(&parts).await;
    }
}

/// Starts the task of a stream. It ends after the last job of the returned queue.
pub(super) fn spawn_stream(
    link: Link,
    client: Arc<Client>,
    memory: Permit,
) -> mpsc::UnboundedSender<Box<Job>> {
    let (queue, jobs) = mpsc::unbounded_channel();
    let closing = link.closing.clone();
    let mut stream = Stream {
        link,
        client,
        baton: Some(b"null".into()),
        urgent: None,
        cursor: SqlReply::default(),
        cursor_texts: Vec::new(),
    };
    runtime::spawn_detached(Box::pin(async move {
        tokio::select! {
            biased;
            () = closing.closed() => {}
            () = stream.serve(jobs) => {}
        }
        // The connection's descriptor must not stay open during the last call.
        let Stream {
            link,
            client,
            baton,
            ..
        } = stream;
        drop(link);
        close(&client, baton).await;
        drop(memory);
    }));
    queue
}

/// Rolls an open transaction back. After a failure the leader does that when the stream expires.
async fn close(client: &Client, baton: Option<Vec<u8>>) {
    if let Some(baton) = baton.filter(|it| holding(it).is_some()) {
        let body = json::pipeline(&baton, &[json::CLOSE.as_bytes()]);
        let _ = client
            .call(true, || SqlRequest {
                body,
                ..SqlRequest::default()
            })
            .await;
    }
}

impl Stream {
    async fn serve(&mut self, mut jobs: mpsc::UnboundedReceiver<Box<Job>>) {
        while let Some(job) = jobs.recv().await {
            if self.link.is_version_1 && self.baton.is_none() && job.kind != Kind::CloseStream {
                // The pool of Go's driver keeps a stream until its socket closes. It then repeats
                // this request, which has not run, on a new socket.
                let _ = self.link.closing.try_send(());
                return;
            }
            self.client = Arc::clone(&job.client);
            let outcome = Box::pin(self.run(&job)).await;
            self.link.respond(job.id, outcome).await;
        }
    }

    async fn run(&mut self, job: &Job) -> Outcome {
        let mut requests: Vec<_> = job.stored.values().map(|it| &it.request[..]).collect();
        let close_sql = |id| format!(r#"{{"type":"close_sql","sql_id":{id}}}"#);
        let closes: Vec<_> = job.stored.keys().map(close_sql).collect();
        match job.kind {
            Kind::CloseStream => close(&self.client, self.baton.take()).await,
            Kind::OpenCursor => {
                if !requests.is_empty() {
                    self.call(|baton| json::pipeline(baton, &requests)).await?;
                }
                let batch = json::field(&job.request, "batch").unwrap_or(b"0");
                let body = |baton: &[u8]| {
                    [br#"{"baton":"#, baton, br#","batch":"#, batch, b"}"]
                        .concat()
                        .into()
                };
                (self.cursor, self.cursor_texts) = (self.call(body).await?, closes);
                // The first line has the baton.
                self.next_line();
            }
            Kind::FetchCursor => return self.fetch(job.max_count).await,
            Kind::CloseCursor => {
                let is_unfinished = !std::mem::take(&mut self.cursor).rest.is_empty();
                let closes = std::mem::take(&mut self.cursor_texts);
                if is_unfinished || !closes.is_empty() {
                    let closes: Vec<_> = closes.iter().map(String::as_bytes).collect();
                    // The next request hears of a failure.
                    let _ = self.call(|baton| json::pipeline(baton, &closes)).await;
                }
            }
            _ => {
                requests.push(&job.request);
                requests.extend(closes.iter().map(String::as_bytes));
                let reply = self.call(|baton| json::pipeline(baton, &requests)).await?;
                return Ok(vec![json::outcome(
                    &reply.body,
                    closes.len(),
                    closes.len(),
                )?]);
            }
        }
        Ok(done(job.kind))
    }

    /// Sends the body that `body` makes for the baton. A refusal ends the stream.
    async fn call(&mut self, body: impl FnOnce(&[u8]) -> Bytes) -> Result<SqlReply, Bytes> {
        let baton = self.baton.as_ref().ok_or_else(ended)?;
        let request = || SqlRequest {
            body: body(baton),
            ..SqlRequest::default()
        };
        let reply = self.client.call(self.urgent.is_some(), request).await;
        let next = reply
            .as_ref()
            .ok()
            .and_then(|it| json::field(&it.body, "baton"));
        self.urgent = next
            .is_some_and(is_urgent)
            .then(|| Arc::downgrade(&self.link.urgent));
        self.baton = next.map(<[u8]>::to_vec);
        reply.map_err(|refused| refused.body)
    }

    async fn fetch(&mut self, max_count: u32) -> Outcome {
        self.baton.as_ref().ok_or_else(ended)?;
        if self.cursor.body.is_empty() && !self.cursor.rest.is_empty() {
            let rest = std::mem::take(&mut self.cursor).rest;
            self.cursor = self.client.piece(rest).await;
        }
        let lines = (0..max_count).map_while(|_| self.next_line());
        let mut parts = vec![r#"{"type":"fetch_cursor","entries":["#.into()];
        parts.extend(lines.flat_map(|line| [",".into(), line]).skip(1));
        let is_done = self.cursor.body.is_empty() && self.cursor.rest.is_empty();
        parts.push(format!(r#"],"done":{is_done}}}"#).into());
        Ok(parts)
    }

    fn next_line(&mut self) -> Option<Bytes> {
        let end = self.cursor.body.iter().position(|byte| *byte == b'\n')?;
        Some(self.cursor.body.split_to(end + 1))
    }
}

/// A response that has only its type.
pub(super) fn done(kind: Kind) -> Vec<Bytes> {
    vec![serde_json::json!({ "type": kind }).to_string().into()]
}

/// An error in JSON.
pub(super) fn error(code: &'static str, why: &str) -> Bytes {
    refusal(&SqlError::new(code, why)).body
}

fn ended() -> Bytes {
    error("STREAM_EXPIRED", "an earlier error has ended the stream")
}
