//! The client half: a channel to one peer for tonic's generated clients.
//!
//! A [`Channel`] dials when it is first used, shares one connection among all its calls, and dials
//! again when that connection has ended. Three rules keep a silent network from hanging a caller:
//!
//! 1. Every call has a deadline, from its caller (`grpc-timeout`) or from the channel. The deadline
//!    covers dialing, waiting and the whole response. For a [`LongLived`] stream it covers the
//!    response headers only.
//! 2. Keepalive pings detect a dead connection. TCP alone may need minutes after a partition.
//! 3. After a failed dial, calls fail at once until a short backoff is over. They do not queue
//!    behind the next attempt.
//!
//! An error of a call that failed before its first byte was sent is marked ([`was_not_sent`]). Only
//! such a write may be sent elsewhere; any other write may have been carried out.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::uri::{Authority, Scheme, Uri};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::sync::oneshot;
use tonic::Status;

use super::hyper_rt::{RuntimeTimer, TaskExecutor};
use super::{Body, Dial, Windows, deadline};
use crate::runtime::{self, Instant};

/// Timeouts of a channel and its connection.
#[derive(Clone, Debug)]
pub struct ChannelOptions {
    /// From the first packet to the end of the handshake.
    pub connect_timeout: Duration,
    /// The deadline of a call that has none of its own.
    pub call_timeout: Duration,
    /// How often a silent connection gets a keepalive ping.
    pub keepalive_interval: Duration,
    /// How long the answer to a ping may take before the connection is dropped.
    pub keepalive_timeout: Duration,
    /// The backoff after the first failed dial. Each further failure doubles it.
    pub backoff_min: Duration,
    /// The longest backoff.
    pub backoff_max: Duration,
}

/// By default h2 forgets a reset stream after one second of the process's clock, even in a
/// simulation. One hour keeps that clock from changing a run. The number of remembered streams has
/// its own bound.
const RESET_STREAM_DURATION: Duration = Duration::from_secs(3600);

/// A request extension: the deadline covers the response headers, and the body may last for ever.
/// The reader has to detect a stalled stream itself. Keepalive ends the stream when the connection
/// is dead.
#[derive(Clone, Copy, Debug)]
pub struct LongLived;

/// A request extension: the deadline of a call that has none of its own, in place of the channel's.
#[derive(Clone, Copy, Debug)]
pub struct ResponseTimeout(pub Duration);

type Sender = SendRequest<Body>;
type Connect = Box<dyn Fn() -> BoxFuture<'static, Result<Sender, String>> + Send + Sync>;

/// Calls to one peer. A clone is another handle on the same connection.
pub struct Channel(Arc<Shared>);

struct Shared {
    connect: Connect,
    options: ChannelOptions,
    authority: Authority,
    state: Mutex<State>,
}

struct State {
    link: Link,
    /// Failed dials since the last successful one.
    failures: u32,
}

enum Link {
    /// Not dialed yet, or the connection has ended.
    Idle,
    /// A dial is in progress, and these calls wait for it.
    Dialing(Vec<oneshot::Sender<Result<Sender, NotSent>>>),
    Open(Sender),
    /// The last dial failed for this reason. The next one comes after the backoff.
    BackingOff {
        until: Instant,
        reason: String,
    },
}

impl Channel {
    /// Creates a channel to the peer that `dial` reaches, without dialing.
    pub fn new<D: Dial>(dial: D, options: ChannelOptions) -> Self {
        Self::with_windows(dial, options, Windows::RESPONSES)
    }

    /// Like [`Channel::new`], with these flow-control windows for responses.
    pub fn with_windows<D: Dial>(dial: D, options: ChannelOptions, windows: Windows) -> Self {
        let dial = Arc::new(dial);
        let with = options.clone();
        let connect: Connect =
            Box::new(move || Box::pin(connect::<D>(Arc::clone(&dial), with.clone(), windows)));
        Self(Arc::new(Shared {
            connect,
            options,
            authority: Authority::from_static("quorate"),
            state: Mutex::new(State {
                link: Link::Idle,
                failures: 0,
            }),
        }))
    }

    /// Checks that the peer can be reached, and dials if there is no connection.
    ///
    /// # Errors
    /// When it cannot be reached. Nothing was sent then.
    pub async fn reach(&self) -> Result<(), Status> {
        self.0.sender().await.map(drop).map_err(Status::from)
    }

    async fn call(
        self,
        request: http::Request<tonic::body::Body>,
    ) -> Result<http::Response<ChannelBody>, Status> {
        let own = request.extensions().get::<ResponseTimeout>();
        let without = own.map_or(self.0.options.call_timeout, |ResponseTimeout(limit)| *limit);
        let limit = deadline::from_headers(request.headers()).unwrap_or(without);
        let mut sleep = runtime::sleep(limit);
        let long_lived = request.extensions().get::<LongLived>().is_some();
        let (head, body) = request.into_parts();
        let mut request = http::Request::from_parts(head, Body::request(body)?);
        self.0.complete(request.uri_mut());
        let mut sender = tokio::select! {
            biased;
            sender = self.0.sender() => sender.map_err(Status::from)?,
            () = &mut sleep => return Err(NotSent("no connection in time".to_owned()).into()),
        };
        let response = tokio::select! {
            biased;
            response = sender.try_send_request(request) => response,
            () = &mut sleep => return Err(Status::deadline_exceeded("no answer in time")),
        };
        match response {
            Ok(response) => {
                let sleep = (!long_lived).then_some(sleep);
                Ok(response.map(|body| ChannelBody { body, sleep }))
            }
            Err(failure) if failure.message().is_some() => {
                Err(NotSent(in_words(failure.error())).into())
            }
            Err(failure) => Err(Status::unavailable(format!(
                "connection lost: {}",
                in_words(failure.error())
            ))),
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds scheme and authority, which HTTP/2 needs and tonic's clients leave out.
    fn complete(&self, uri: &mut Uri) {
        let mut parts = std::mem::take(uri).into_parts();
        parts.scheme.get_or_insert(Scheme::HTTP);
        parts
            .authority
            .get_or_insert_with(|| self.authority.clone());
        *uri = Uri::from_parts(parts).expect("scheme, authority and path are there");
    }

    /// The connection. Dials if there is none.
    async fn sender(self: &Arc<Self>) -> Result<Sender, NotSent> {
        let waiting = {
            let mut state = self.state();
            match &mut state.link {
                Link::Open(sender) if !sender.is_closed() => return Ok(sender.clone()),
                Link::BackingOff { until, reason } if runtime::now() < *until => {
                    return Err(NotSent(reason.clone()));
                }
                Link::Dialing(waiting) => {
                    let (answer, waits) = oneshot::channel();
                    waiting.push(answer);
                    waits
                }
                Link::Idle | Link::Open(_) | Link::BackingOff { .. } => {
                    let (answer, waits) = oneshot::channel();
                    state.link = Link::Dialing(vec![answer]);
                    // The dial runs in a task of its own, because other calls wait for it when this
                    // one is cancelled.
                    drop(runtime::spawn(Arc::clone(self).dial()));
                    waits
                }
            }
        };
        waiting
            .await
            .unwrap_or_else(|_| Err(NotSent("the dial was abandoned".to_owned())))
    }

    async fn dial(self: Arc<Self>) {
        let connected = (self.connect)().await;
        let mut state = self.state();
        let (next, answer) = match connected {
            Ok(sender) => {
                state.failures = 0;
                (Link::Open(sender.clone()), Ok(sender))
            }
            Err(reason) => {
                let until = runtime::now() + self.rest(state.failures);
                state.failures = state.failures.saturating_add(1);
                (
                    Link::BackingOff {
                        until,
                        reason: reason.clone(),
                    },
                    Err(NotSent(reason)),
                )
            }
        };
        let before = std::mem::replace(&mut state.link, next);
        drop(state);
        if let Link::Dialing(waiting) = before {
            for waits in waiting {
                // If this has no receiver, the call was cancelled.
                let _ = waits.send(answer.clone());
            }
        }
    }

    /// The backoff after a failed dial. Jitter keeps many clients from coming back in step.
    fn rest(&self, failures: u32) -> Duration {
        let ceiling = self.options.backoff_max;
        let rest = self
            .options
            .backoff_min
            .saturating_mul(1 << failures.min(16))
            .min(ceiling);
        let per_mille = u32::try_from(runtime::random() % 501).expect("a number below 501");
        rest / 1000 * (500 + per_mille)
    }
}

/// Opens a connection and starts the task that drives it.
async fn connect<D: Dial>(
    dial: Arc<D>,
    options: ChannelOptions,
    windows: Windows,
) -> Result<Sender, String> {
    let connected = runtime::timeout(options.connect_timeout, async {
        let stream = dial.dial().await.map_err(|error| error.to_string())?;
        let handshake = Builder::new(TaskExecutor)
            .timer(RuntimeTimer)
            .initial_stream_window_size(windows.stream)
            .initial_connection_window_size(windows.connection)
            .keep_alive_interval(options.keepalive_interval)
            .keep_alive_timeout(options.keepalive_timeout)
            .keep_alive_while_idle(true)
            .reset_stream_duration(RESET_STREAM_DURATION)
            .handshake(TokioIo::new(stream));
        handshake.await.map_err(|error| error.to_string())
    });
    let (sender, connection) = connected
        .await
        .map_err(|_elapsed| "no connection in time".to_owned())??;
    drop(runtime::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "connection to a peer ended");
        }
    }));
    Ok(sender)
}

impl Clone for Channel {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Channel").finish_non_exhaustive()
    }
}

impl tower_service::Service<http::Request<tonic::body::Body>> for Channel {
    type Response = http::Response<ChannelBody>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        Box::pin(self.clone().call(request))
    }
}

/// The body of an answer.
pub struct ChannelBody {
    body: Incoming,
    /// The deadline. None for a long-lived stream.
    sleep: Option<runtime::Sleep>,
}

impl http_body::Body for ChannelBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            let lost = |error: hyper::Error| {
                Status::unavailable(format!("connection lost: {}", in_words(&error)))
            };
            return Poll::Ready(frame.map(|frame| frame.map_err(lost)));
        }
        let Some(sleep) = &mut self.sleep else {
            return Poll::Pending;
        };
        let late = || {
            Some(Err(Status::deadline_exceeded(
                "the answer did not end in time",
            )))
        };
        sleep.as_mut().poll(context).map(|()| late())
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl fmt::Debug for ChannelBody {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("ChannelBody")
            .field(&self.body)
            .finish()
    }
}

/// An error with its causes. hyper says only "connection error"; the cause says, for example, that
/// a certificate has expired.
fn in_words(error: &hyper::Error) -> String {
    let mut words = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        words.push_str(&format!(": {error}"));
        cause = error.source();
    }
    words
}

/// Why a call never left this node.
#[derive(Clone, Debug, thiserror::Error)]
#[error("not sent: {0}")]
struct NotSent(String);

impl From<NotSent> for Status {
    fn from(failure: NotSent) -> Self {
        let mut status = Self::unavailable(failure.to_string());
        status.set_source(Arc::new(failure));
        status
    }
}

/// Whether the call that failed with `status` certainly never reached the peer. If not, the peer
/// may have carried it out.
pub fn was_not_sent(status: &Status) -> bool {
    status.source().is_some_and(<dyn Error>::is::<NotSent>)
}
