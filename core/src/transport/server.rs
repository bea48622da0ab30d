//! Accepts connections up to a limit, and ends all of them at shutdown.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::connection_registry::ConnectionRegistry;
use super::{Handler, Holder, Pool, Secure, session};
use crate::runtime::{self, BoxFuture, Instant, Listener};

/// Whether a listener also speaks HTTP/1.1, which health probes do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http1 {
    /// Yes. The first bytes tell it from HTTP/2.
    Served,
    /// No. Such a connection is closed.
    Refused,
}

/// Limits for peers that are not authenticated and may only ask to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strangers {
    /// Connections at a time. A further one cuts the oldest of the address that has the most.
    pub max_connections: u32,
    /// Requests in progress on one connection.
    pub max_concurrent_streams: u32,
    /// How long a connection may last, whatever happens on it.
    pub life: Duration,
}

impl Strangers {
    /// For a listener without strangers.
    pub const NONE: Self = Self {
        max_connections: 0,
        max_concurrent_streams: 0,
        life: Duration::ZERO,
    };
}

/// Flow-control windows: bytes that the other side may send before the receiver takes them. A
/// request that waits keeps its bytes in the connection's window. A few waiting requests must not
/// fill that window, or they would block the requests in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Windows {
    /// The window of one request.
    pub stream: u32,
    /// The window of all requests of a connection.
    pub connection: u32,
}

impl Windows {
    /// For clients. The windows are small because there are many clients. Thirty-two requests with
    /// a full window fit the window of their connection.
    pub const CLIENT: Self = Self {
        stream: 32 << 10,
        connection: 1 << 20,
    };
    /// For members. The windows are large because members may be far away. A snapshot that is
    /// written slowly must not delay heartbeats.
    pub const PEER: Self = Self {
        stream: 256 << 10,
        connection: 4 << 20,
    };
    /// For a caller that reads its responses itself. h2 ends a connection when the overhead of its
    /// unread frames exceeds half of its window, so that window is much larger than a stream's.
    pub const RESPONSES: Self = Self {
        stream: 2 << 20,
        connection: 64 << 20,
    };
    /// For both directions of calls that a spare forwards. Any number of them may stall, and must
    /// not block the others. So only the streams have a limit, and the pools bound their number.
    pub const FORWARDED: Self = Self {
        stream: 64 << 10,
        connection: i32::MAX.unsigned_abs(),
    };
    /// For the responses to further calls, when a spare forwards thousands at a time.
    pub const FORWARDED_NARROW: Self = Self {
        stream: 8 << 10,
        ..Self::FORWARDED
    };
}

/// The limits of a listener.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The listener's name in the log.
    pub name: &'static str,
    /// The most connections. A further one cuts another, is closed, or waits
    /// (`connection_registry.rs`). The limit on open files must be well above.
    pub max_connections: u32,
    /// The most connections of one member. A further one ends the member's oldest: after a broken
    /// network a member dials again, and its old connections are dead.
    pub max_connections_per_member: u32,
    /// The most unfinished handshakes. A further one cuts the oldest of the busiest address.
    pub max_handshakes: u32,
    /// Limits for strangers.
    pub strangers: Strangers,
    /// Requests in progress on one connection. The client queues further ones without any error, so
    /// the pools of calls should refuse them first.
    pub max_concurrent_streams: u32,
    /// The capacity of the listener's [`Pool`]. It counts the calls of
    /// [our own services](super::OWN_SERVICES), and unsent responses that no handler counts. Each
    /// member or connection gets at least a quarter of this number.
    pub max_requests: u32,
    /// Flow-control windows.
    pub windows: Windows,
    /// The largest headers of one request, in bytes.
    pub max_header_bytes: u32,
    /// From the accepted connection to the first bytes of HTTP, TLS included.
    pub handshake_timeout: Duration,
    /// A connection without a request for this long is closed.
    pub idle_timeout: Duration,
    /// How often a silent connection gets a keepalive ping.
    pub keepalive_interval: Duration,
    /// How long the response to a ping may take.
    pub keepalive_timeout: Duration,
    /// How long requests in progress may go on after GOAWAY.
    pub drain_timeout: Duration,
    /// Whether HTTP/1.1 is served too.
    pub http1: Http1,
}

/// The pause after a failed accept. Most likely no file descriptor is left, and a retry at once
/// would waste CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How often a full listener asks for room while a newcomer waits.
const ASKING_PAUSE: Duration = Duration::from_millis(250);

/// The least time between two log lines about the same problem. A problem may recur with every
/// connection.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// When a problem was last logged.
#[derive(Default)]
struct LastLogged(Option<Instant>);

impl LastLogged {
    /// Whether an occurrence of the problem at `now` has to be logged.
    fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.0.is_none_or(|last| now - last >= LOG_PAUSE);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

/// Serves connections from `listener` until `stop` completes. The future completes when the last
/// connection has ended. It is boxed so that only this crate compiles the server.
pub fn serve(
    listener: Box<dyn Listener>,
    secure: Secure,
    handler: Arc<dyn Handler>,
    options: ServerOptions,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let capacity = options.max_requests as usize;
    let server = Arc::new(Server {
        registry: ConnectionRegistry::new(&options),
        slots: Pool::new(capacity, capacity / 4),
        secure,
        handler,
        options,
    });
    let slots = Arc::new(Semaphore::new(server.options.max_connections as usize));
    Box::pin(async move {
        tokio::select! {
                biased;
                () = stop => {}
                () = accept(&server, &*listener, &slots) => {}
        }
        // The operating system now refuses new connections, so that clients go elsewhere at once.
        drop(listener);
        server.registry.end_all();
        let all = slots.acquire_many(server.options.max_connections).await;
        drop(all.expect("the semaphore is never closed"));
    })
}

/// Accepts connections for ever.
async fn accept(server: &Arc<Server>, listener: &dyn Listener, slots: &Arc<Semaphore>) {
    let (mut number, mut next_asking) = (0, runtime::now());
    let (mut failure, mut shortage) = (LastLogged::default(), LastLogged::default());
    loop {
        let accepted = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if failure.is_due(runtime::now()) {
                    let listener = server.options.name;
                    tracing::warn!(listener, %error, "cannot accept a connection");
                }
                runtime::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let address = Holder::address(&accepted.1);
        if slots.available_permits() == 0 {
            server.handler.note_listener_full();
            if shortage.is_due(runtime::now()) {
                // Clients only see that their connections end.
                tracing::warn!(
                    listener = server.options.name,
                    limit = server.options.max_connections,
                    "too many connections: some are cut or refused, or have to wait"
                );
            }
            if server.handler.lets_newcomers_wait() {
                while runtime::timeout(next_asking.since(runtime::now()), slots.acquire())
                    .await
                    .is_err()
                {
                    server.registry.ask_for_room(runtime::now());
                    next_asking = runtime::now() + ASKING_PAUSE;
                }
            } else if !server.registry.make_room(&address) {
                continue;
            }
        }
        let slot = Arc::clone(slots).acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");
        number += 1;
        let stop = server.registry.enter(number, address);
        let server = Arc::clone(server);
        runtime::spawn_detached(Box::pin(async move {
            session::run(&server, number, accepted, stop).await;
            server.registry.leave(number);
            drop(slot);
        }));
    }
}

/// State that all connections of a listener share.
pub(super) struct Server {
    pub(super) secure: Secure,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) options: ServerOptions,
    pub(super) registry: ConnectionRegistry,
    /// See [`ServerOptions::max_requests`].
    pub(super) slots: Pool,
}
