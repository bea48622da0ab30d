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
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::uri::{Authority, Scheme, Uri};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::Status;

use super::hyper_rt::{RuntimeTimer, TaskExecutor};
use super::{Body, Dial, Windows, deadline};
use crate::runtime::{self, Instant, Stream};

/// Timeouts of a channel and its connection.
#[derive(Clone, Debug)]
pub struct ChannelOptions {
    /// From the first packet to the end of the handshake.
    pub connect_timeout: Duration,
    /// The deadline of a call that has none of its own.
    pub call_timeout: Duration,
    /// How often a silent connection gets a keepalive ping.
    pub keepalive_interval: Duration,
    /// How long the response to a ping may take before the connection is dropped.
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

/// Lengthens a timeout of [`ChannelOptions`] so that it fits the link as it is known now.
type Stretch = Box<dyn Fn(Duration) -> Duration + Send + Sync>;

/// How long a dial of a [stretched](Channel::stretched) channel goes on, if the dial before it has
/// failed. A dial takes two round trips, and a link is unknown until one has succeeded.
const LONGEST_DIAL: Duration = Duration::from_millis(2_500);

type Sender = SendRequest<Body>;
type BoxDial = Box<dyn Fn() -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync>;

/// Calls to one peer. A clone is another handle on the same connection.
#[derive(Clone)]
pub struct Channel(Arc<Shared>);

struct Shared {
    dial: BoxDial,
    options: ChannelOptions,
    windows: Windows,
    stretch: Option<Stretch>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    link: Link,
    /// The calls that wait for the dial in progress.
    waiting: Vec<oneshot::Sender<Result<Sender, NotSent>>>,
    /// Failed dials since the last successful one.
    failures: u32,
}

#[derive(Default)]
enum Link {
    /// Not dialed yet.
    #[default]
    Idle,
    Dialing,
    Open(Sender),
    /// The last dial failed for this reason. The next one comes after the backoff.
    BackingOff {
        until: Instant,
        reason: NotSent,
    },
}

impl Channel {
    /// Creates a channel to the peer that `dial` reaches, without dialing.
    pub fn new(dial: impl Dial, options: ChannelOptions) -> Self {
        Self::with_windows(dial, options, Windows::RESPONSES)
    }

    /// Like [`Channel::new`], with these flow-control windows for responses.
    pub fn with_windows(dial: impl Dial, options: ChannelOptions, windows: Windows) -> Self {
        Self::build(dial, options, windows, None)
    }

    /// Like [`Channel::with_windows`], for a link whose length is unknown and may change. `stretch`
    /// is applied to the timeouts of each dial and each call.
    pub fn stretched(
        dial: impl Dial,
        options: ChannelOptions,
        windows: Windows,
        stretch: impl Fn(Duration) -> Duration + Send + Sync + 'static,
    ) -> Self {
        Self::build(dial, options, windows, Some(Box::new(stretch)))
    }

    fn build(
        dial: impl Dial,
        options: ChannelOptions,
        windows: Windows,
        stretch: Option<Stretch>,
    ) -> Self {
        let dial = Arc::new(dial);
        Self(Arc::new(Shared {
            dial: Box::new(move || {
                let dial = Arc::clone(&dial);
                Box::pin(async move { dial.dial().await })
            }),
            options,
            windows,
            stretch,
            state: Mutex::default(),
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
        let limit = deadline::from_headers(request.headers())
            .or(own.map(|ResponseTimeout(limit)| *limit))
            .unwrap_or_else(|| self.0.stretch(self.0.options.call_timeout));
        let mut sleep = runtime::sleep(limit);
        let long_lived = request.extensions().get::<LongLived>().is_some();
        let (head, body) = request.into_parts();
        let mut request = http::Request::from_parts(head, Body::request(body)?);
        complete(request.uri_mut());
        let mut sender = tokio::select! {
            biased;
            sender = self.0.sender() => sender.map_err(Status::from)?,
            () = &mut sleep => return Err(NotSent("no connection in time".to_owned()).into()),
        };
        let response = tokio::select! {
            biased;
            response = sender.try_send_request(request) => response,
            () = &mut sleep => return Err(Status::deadline_exceeded("no response in time")),
        };
        match response {
            Ok(response) => {
                let sleep = (!long_lived).then_some(sleep);
                Ok(response.map(|body| ChannelBody { body, sleep }))
            }
            Err(failure) if failure.message().is_some() => {
                Err(NotSent(with_causes(failure.error())).into())
            }
            Err(failure) => Err(Status::unavailable(format!(
                "connection lost: {}",
                with_causes(failure.error())
            ))),
        }
    }
}

/// Adds scheme and authority, which HTTP/2 needs and tonic's clients leave out.
fn complete(uri: &mut Uri) {
    const AUTHORITY: Authority = Authority::from_static("quorate");
    let mut parts = std::mem::take(uri).into_parts();
    parts.scheme.get_or_insert(Scheme::HTTP);
    parts.authority.get_or_insert(AUTHORITY);
    *uri = Uri::from_parts(parts).expect("scheme, authority and path are there");
}

impl Shared {
    fn stretch(&self, timeout: Duration) -> Duration {
        let stretch = self.stretch.as_ref();
        stretch.map_or(timeout, |stretch| stretch(timeout))
    }

    /// The connection. Dials if there is none.
    async fn sender(self: &Arc<Self>) -> Result<Sender, NotSent> {
        let dialed = {
            let mut state = self.state.lock();
            match &state.link {
                Link::Open(sender) if !sender.is_closed() => return Ok(sender.clone()),
                Link::BackingOff { until, reason } if runtime::now() < *until => {
                    return Err(reason.clone());
                }
                Link::Dialing => {}
                Link::Idle | Link::Open(_) | Link::BackingOff { .. } => {
                    state.link = Link::Dialing;
                    // The dial runs in a task of its own, because other calls wait for it when this
                    // call is cancelled.
                    runtime::spawn_detached(Box::pin(Arc::clone(self).dial()));
                }
            }
            let (waiting, dialed) = oneshot::channel();
            state.waiting.push(waiting);
            dialed
        };
        let abandoned = |_| Err(NotSent("the dial was abandoned".to_owned()));
        dialed.await.unwrap_or_else(abandoned)
    }

    async fn dial(self: Arc<Self>) {
        let timeout = self.stretch(self.options.connect_timeout);
        let mut connecting = std::pin::pin!(self.connect());
        let mut connected = runtime::timeout(timeout, &mut connecting).await;
        if connected.is_err() && self.stretch.is_some() && self.state.lock().failures > 0 {
            self.release_callers();
            connected = runtime::timeout(LONGEST_DIAL.saturating_sub(timeout), connecting).await;
        }
        let connected = connected.unwrap_or_else(|_| Err("no connection in time".into()));
        let connected = connected.map_err(|error| NotSent(error.to_string()));
        let mut state = self.state.lock();
        (state.link, state.failures) = match connected.clone() {
            Ok(sender) => (Link::Open(sender), 0),
            Err(reason) => {
                let until = runtime::now() + self.backoff(state.failures);
                let failures = state.failures.saturating_add(1);
                (Link::BackingOff { until, reason }, failures)
            }
        };
        for waiting in std::mem::take(&mut state.waiting) {
            // A call that was cancelled has no receiver.
            let _ = waiting.send(connected.clone());
        }
    }

    /// Fails the calls that wait for a late dial, and new calls until that dial ends. A dead peer
    /// must not delay its callers for as long as the longest link would.
    fn release_callers(&self) {
        let reason = NotSent("no connection in time".to_owned());
        let mut state = self.state.lock();
        for waiting in std::mem::take(&mut state.waiting) {
            // A call that was cancelled has no receiver.
            let _ = waiting.send(Err(reason.clone()));
        }
        let until = runtime::now() + Duration::MAX;
        state.link = Link::BackingOff { until, reason };
    }

    /// Opens a connection and starts the task that drives it.
    async fn connect(&self) -> Result<Sender, Box<dyn Error + Send + Sync>> {
        let stream = (self.dial)().await?;
        let handshake = Builder::new(TaskExecutor)
            .timer(RuntimeTimer)
            .initial_stream_window_size(self.windows.stream)
            .initial_connection_window_size(self.windows.connection)
            .keep_alive_interval(self.options.keepalive_interval)
            .keep_alive_timeout(self.options.keepalive_timeout)
            .keep_alive_while_idle(true)
            .reset_stream_duration(RESET_STREAM_DURATION)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await?;
        runtime::spawn_detached(Box::pin(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection to a peer ended");
            }
        }));
        Ok(sender)
    }

    /// The backoff after a failed dial. Jitter keeps many clients from coming back in step.
    fn backoff(&self, failures: u32) -> Duration {
        let options = &self.options;
        let doubled = options.backoff_min.saturating_mul(1 << failures.min(16));
        let per_mille = u32::try_from(runtime::random() % 501).expect("a number below 501");
        doubled.min(options.backoff_max) / 1000 * (500 + per_mille)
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

/// The body of a response.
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
                Status::unavailable(format!("connection lost: {}", with_causes(&error)))
            };
            return Poll::Ready(frame.map(|frame| frame.map_err(lost)));
        }
        let Some(sleep) = &mut self.sleep else {
            return Poll::Pending;
        };
        let late = || {
            Some(Err(Status::deadline_exceeded(
                "the response did not end in time",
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
fn with_causes(error: &hyper::Error) -> String {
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
