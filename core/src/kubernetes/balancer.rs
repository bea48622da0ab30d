//! Passes TCP connections on to an API server that is ready, the node's own first.
//!
//! A dead machine sends no reset, and a kubelet would wait for it until its Node counts as failed.
//! So the balancer probes the servers, and cuts connections to one that fails. A slow server fails
//! its probes too. So a connection stays while it carries bytes, unless the server's member has no
//! leader: those bytes are only errors. None is cut while no other server is ready.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join};
use parking_lot::Mutex;
use tokio::io::{self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;

use super::context::{Context, Seated, api_server};
use super::host::Request;
use super::status;
use crate::ids::NodeId;
use crate::runtime::{self, Listener, Stream};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A server is not ready after this many failed probes in a row.
const FAILURES: u32 = 2;
/// All connections to a server are cut when its member has no leader in this many rounds in a row.
const LOST_ROUNDS: u32 = 3;
/// How long a connection to a server that is not ready may be idle. A Node fails after 16 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The same if its member does not respond either.
const LOST_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const MOST_CONNECTIONS: usize = 256;

/// The failures in a row of one server.
#[derive(Clone, Copy, Debug)]
struct Failures {
    probes: u32,
    /// The rounds in which its member had no leader.
    leaderless: u32,
    last: Outcome,
}

/// The outcome of one round for one server.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Ready,
    NotReady,
    /// Not ready, and its member does not respond.
    Lost,
    /// Not ready, and its member has no leader.
    Leaderless,
}

/// The API servers of the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Servers {
    own: Option<SocketAddrV4>,
    /// In the order of preference.
    all: Vec<(SocketAddrV4, Failures)>,
}

impl Servers {
    /// Takes the results of a round of probes. A new server is not ready before its first success.
    fn update(&mut self, own: Option<SocketAddrV4>, round: &[(SocketAddrV4, Outcome)]) {
        let counted = round.iter().map(|&(server, last)| {
            let old = self.failures(server);
            let (probes, leaderless) = match last {
                Outcome::Ready => (0, 0),
                Outcome::NotReady | Outcome::Lost => (old.probes + 1, 0),
                Outcome::Leaderless => (old.probes + 1, old.leaderless + 1),
            };
            (
                server,
                Failures {
                    probes,
                    leaderless,
                    last,
                },
            )
        });
        let mut all: Vec<_> = counted.collect();
        all.sort_by_key(|(server, it)| (it.probes >= FAILURES, Some(*server) != own));
        *self = Self { own, all };
    }

    fn failures(&self, server: SocketAddrV4) -> Failures {
        let known = self.all.iter().find(|(known, _)| *known == server);
        let unknown = Failures {
            probes: FAILURES,
            leaderless: LOST_ROUNDS,
            last: Outcome::Lost,
        };
        known.map_or(unknown, |(_, failures)| *failures)
    }

    /// The best server that is ready.
    pub(super) fn ready(&self) -> Option<SocketAddrV4> {
        let best = self.all.first().filter(|(_, it)| it.probes < FAILURES);
        best.map(|(server, _)| *server)
    }

    pub(super) fn is_own_ready(&self) -> bool {
        self.own_failures() < FAILURES
    }

    /// The failed probes in a row of this node's server.
    pub(super) fn own_failures(&self) -> u32 {
        self.own.map_or(u32::MAX, |own| self.failures(own).probes)
    }

    /// Whether to cut a connection on which the server has sent nothing for the time `idle`.
    fn should_cut(&self, server: SocketAddrV4, idle: Duration) -> bool {
        let failures = self.failures(server);
        let timeout = match failures.last {
            _ if failures.leaderless >= LOST_ROUNDS => Duration::ZERO,
            Outcome::Lost => LOST_IDLE_TIMEOUT,
            _ => IDLE_TIMEOUT,
        };
        let has_better = self.all.iter().any(|(_, it)| it.probes == 0);
        failures.probes >= FAILURES && has_better && idle >= timeout
    }
}

/// Probes the API servers of the member view for ever.
pub(super) async fn probe(context: Arc<Context>) {
    loop {
        let pause = runtime::sleep(PROBE_INTERVAL);
        let view = context.view();
        if let Some(me) = Seated::of(&view, context.me()) {
            let mut probes = Vec::new();
            for seat in me.seats {
                if let Some(server) = api_server(seat) {
                    let request = Request::get(server, Some(me.keys.cluster_ca.clone()), "/readyz");
                    probes.push(probe_server(&context, NodeId(seat.node), request));
                }
            }
            let mut round = join_all(probes).await;
            // Workers prefer different servers.
            let first = usize::try_from(me.seat.subnet).unwrap_or(0) % round.len().max(1);
            round.rotate_left(first);
            context
                .findings()
                .servers
                .update(api_server(&me.seat), &round);
        }
        pause.await;
    }
}

/// Also asks the server's member, if the last probe has failed.
async fn probe_server(
    context: &Context,
    node: NodeId,
    request: Request,
) -> (SocketAddrV4, Outcome) {
    let server = request.address;
    let has_failed = context.findings().servers.failures(server).probes > 0;
    let failure = async {
        if !has_failed {
            return Outcome::NotReady;
        }
        match status::ask(context, node).await {
            Ok(report) if report.lacks_leader => Outcome::Leaderless,
            Ok(_) => Outcome::NotReady,
            Err(_) => Outcome::Lost,
        }
    };
    let (is_ready, failure) = join(context.probe(request), failure).await;
    (server, if is_ready { Outcome::Ready } else { failure })
}

/// Accepts connections for ever.
pub(super) async fn serve(context: Arc<Context>, listener: Box<dyn Listener>) {
    let permits = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let Ok((client, _)) = listener.accept().await else {
            runtime::sleep(PROBE_INTERVAL).await;
            continue;
        };
        let context = Arc::clone(&context);
        runtime::spawn_detached(Box::pin(async move {
            pass_on(&context, client).await;
            drop(permit);
        }));
    }
}

async fn pass_on(context: &Context, client: Box<dyn Stream>) {
    let servers = context.findings().servers.all.clone();
    for (server, _) in servers {
        let address = server.to_string();
        let connected = runtime::timeout(CONNECT_TIMEOUT, runtime::connect(&address)).await;
        let Ok(Ok(far)) = connected else {
            continue;
        };
        let received = Mutex::new(runtime::now());
        let idle = || runtime::now() - *received.lock();
        let should_cut = || context.findings().servers.should_cut(server, idle());
        let ((from_client, to_client), (from_far, to_far)) = (io::split(client), io::split(far));
        // A write to a dead server succeeds too, so only the server's bytes count.
        let up = copy(from_client, to_far, || ());
        let down = copy(from_far, to_client, || *received.lock() = runtime::now());
        let failed = async {
            while !should_cut() {
                runtime::sleep(PROBE_INTERVAL / 2).await;
            }
        };
        tokio::select! {
            biased;
            _ = try_join(up, down) => {}
            () = failed => {
                tracing::info!(%server, idle_ms = idle().as_millis(), "cut a connection to a failed API server");
            }
        }
        return;
    }
}

/// Copies one direction to its end.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    on_bytes: impl Fn(),
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(8 << 10);
    while from.read_buf(&mut buffer).await? > 0 {
        on_bytes();
        to.write_all(&buffer).await?;
        buffer.clear();
    }
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Leaderless, Lost, NotReady, Ready};
    use super::*;

    #[test]
    fn connections_are_cut_only_for_a_better_server_and_busy_ones_only_without_a_leader() {
        let [own, other] = ["10.0.0.1:6443", "10.0.0.2:6443"].map(|it| it.parse().unwrap());
        let mut servers = Servers::default();
        // The best server, and the idle seconds after which a connection to `own` is cut.
        let mut round = |of_own, of_other| {
            servers.update(Some(own), &[(other, of_other), (own, of_own)]);
            let cut = (0..99).find(|idle| servers.should_cut(own, Duration::from_secs(*idle)));
            (servers.ready(), cut)
        };
        assert_eq!(round(NotReady, NotReady), (None, None));
        assert_eq!(round(Ready, Ready), (Some(own), None));
        assert_eq!(round(NotReady, Ready), (Some(own), None));
        assert_eq!(round(NotReady, Ready), (Some(other), Some(10)));
        for _ in 0..5 {
            assert_eq!(round(Lost, Ready), (Some(other), Some(2)));
        }
        for idle in [10, 10, 0] {
            assert_eq!(round(Leaderless, Ready), (Some(other), Some(idle)));
        }
        assert_eq!(round(Lost, NotReady), (Some(other), None));
    }
}
