//! Passes TCP connections on to an API server that is ready, the node's own first.
//!
//! A dead machine sends no reset, and a kubelet would wait for it until its Node counts as failed.
//! So the balancer probes the servers, and cuts the connections to one that fails. It cuts none
//! while no other server is ready.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::copy_bidirectional;
use tokio::sync::Semaphore;

use super::context::{Context, Seated, api_server};
use super::host::Request;
use crate::runtime::{self, Listener, Stream};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A server is not ready after this many failed probes in a row.
const FAILURES: u32 = 2;
const MOST_CONNECTIONS: usize = 256;

/// The API servers of the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Servers {
    own: Option<SocketAddrV4>,
    /// Each server with its failed probes in a row, in the order of preference.
    all: Vec<(SocketAddrV4, u32)>,
}

impl Servers {
    /// Takes the results of a round of probes. A new server is not ready before its first success.
    fn update(&mut self, own: Option<SocketAddrV4>, probes: &[(SocketAddrV4, bool)]) {
        let counted = probes.iter().map(|&(server, succeeded)| {
            let failures = self.failures(server).saturating_add(1);
            (server, if succeeded { 0 } else { failures })
        });
        let mut all: Vec<_> = counted.collect();
        all.sort_by_key(|(server, failures)| (*failures >= FAILURES, Some(*server) != own));
        *self = Self { own, all };
    }

    fn failures(&self, server: SocketAddrV4) -> u32 {
        let known = self.all.iter().find(|(known, _)| *known == server);
        known.map_or(FAILURES, |(_, failures)| *failures)
    }

    /// The best server that is ready.
    pub(super) fn ready(&self) -> Option<SocketAddrV4> {
        let best = self
            .all
            .first()
            .filter(|(_, failures)| *failures < FAILURES);
        best.map(|(server, _)| *server)
    }

    pub(super) fn is_own_ready(&self) -> bool {
        self.own.is_some_and(|own| self.failures(own) < FAILURES)
    }

    fn should_cut(&self, server: SocketAddrV4) -> bool {
        self.failures(server) >= FAILURES && self.all.iter().any(|(_, failures)| *failures == 0)
    }
}

/// Probes the API servers of the member view for ever.
pub(super) async fn probe(context: Arc<Context>) {
    loop {
        let pause = runtime::sleep(PROBE_INTERVAL);
        let view = context.view();
        if let Some(me) = Seated::of(&view, context.me()) {
            let mut servers: Vec<_> = me.seats.iter().filter_map(api_server).collect();
            // Workers prefer different servers.
            let first = usize::try_from(me.seat.subnet).unwrap_or(0) % servers.len().max(1);
            servers.rotate_left(first);
            let mut probes = Vec::new();
            for server in &servers {
                let authority = Some(me.keys.cluster_ca.clone());
                probes.push(context.probe(Request::get(*server, authority, "/readyz")));
            }
            let results = join_all(probes).await;
            let results: Vec<_> = servers.into_iter().zip(results).collect();
            let own = api_server(&me.seat);
            context.findings().servers.update(own, &results);
        }
        pause.await;
    }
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

async fn pass_on(context: &Context, mut client: Box<dyn Stream>) {
    let servers = context.findings().servers.all.clone();
    for (server, _) in servers {
        let address = server.to_string();
        let connected = runtime::timeout(CONNECT_TIMEOUT, runtime::connect(&address)).await;
        let Ok(Ok(mut far)) = connected else {
            continue;
        };
        let should_cut = || context.findings().servers.should_cut(server);
        let failed = async {
            while !should_cut() {
                runtime::sleep(PROBE_INTERVAL / 2).await;
            }
        };
        tokio::select! {
            biased;
            _ = copy_bidirectional(&mut client, &mut far) => {}
            () = failed => tracing::info!(%server, "cut a connection to a failed API server"),
        }
        return;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_cut_after_two_failures_and_only_for_a_better_server() {
        let [own, other] = ["10.0.0.1:6443", "10.0.0.2:6443"].map(|it| it.parse().unwrap());
        let mut servers = Servers::default();
        let mut round = |own_succeeds, other_succeeds| {
            servers.update(Some(own), &[(other, other_succeeds), (own, own_succeeds)]);
            (servers.ready(), servers.should_cut(own))
        };
        assert_eq!(round(false, false), (None, false));
        assert_eq!(round(true, true), (Some(own), false));
        assert_eq!(round(false, true), (Some(own), false));
        assert_eq!(round(false, true), (Some(other), true));
        assert_eq!(round(false, false), (Some(other), false));
    }
}
