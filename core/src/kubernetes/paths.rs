//! Probes the network paths that the programs and the pods of this member need.
//!
//! | from | to | what needs it |
//! |---|---|---|
//! | the machine | each API server and each kubelet | the kubelet, `logs`, `exec`, metrics |
//! | the machine | a pod on each machine, and a Service | webhooks, node ports |
//! | the machine | its DNS server, and the API address | pods in its network, clients |
//! | a pod | a pod on each other machine, DNS and a Service | all applications |
//! | a pod | the API server and the kubelet of its machine | operators, metrics |
//!
//! Packets from a pod to another machine are masqueraded, so the first row covers them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};

use super::context::{Context, PROBE_TIMEOUT, Seated, api_server};
use super::host::{API_ADDRESS_PORT, Origin, PROBE_PORT, Probe};
use super::network::subnet;
use super::pods::{DNS_ADDRESS, KUBELET_PORT};
use crate::ids::NodeId;
use crate::proto::join::{PathReport, PathTarget};
use crate::runtime;

const INTERVAL: Duration = Duration::from_secs(2);
/// A round repeats about this many probes that have succeeded. Large clusters take turns.
const ROUND_SIZE: usize = 64;
/// The Service `kubernetes` keeps a dead API server for a while, so one attempt says little.
const SERVICE_ATTEMPTS: usize = 4;

/// A network path from one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    /// The member at which it ends. A Service and the API address count as the prober's own.
    pub(super) node: NodeId,
    pub(super) target: PathTarget,
    pub(super) address: SocketAddrV4,
    pub(super) origin: Origin,
}

impl Path {
    /// All paths that a member needs.
    pub(super) fn all(me: &Seated<'_>) -> Vec<Self> {
        let (mut paths, at) = (Vec::new(), SocketAddrV4::new);
        let has_probe_pod = subnet(me, &me.seat).is_some();
        for seat in me.seats {
            let (node, is_own) = (NodeId(seat.node), seat.node == me.seat.node);
            let mut add = |target, address: Option<_>, from_pod: bool| {
                let pod = (from_pod && has_probe_pod).then_some(Origin::Pod);
                for origin in [Origin::Machine].into_iter().chain(pod) {
                    paths.extend(address.map(|address| Self {
                        node,
                        target,
                        address,
                        origin,
                    }));
                }
            };
            let with_pods = |ip, port| (seat.kubelet_minor != 0).then_some(at(ip, port));
            let pod = subnet(me, seat).map(|it| at(it.last(), PROBE_PORT));
            add(PathTarget::ApiServer, api_server(seat), is_own);
            add(
                PathTarget::Kubelet,
                with_pods(seat.address.into(), KUBELET_PORT),
                is_own,
            );
            add(PathTarget::Pod, pod, !is_own);
            if is_own {
                let shared = api_server(seat).and(me.ranges.api_address);
                add(PathTarget::Dns, with_pods(DNS_ADDRESS, 53), true);
                add(
                    PathTarget::Service,
                    with_pods(me.ranges.services.first(), 443),
                    true,
                );
                add(
                    PathTarget::ApiAddress,
                    shared.map(|it| at(it, API_ADDRESS_PORT)),
                    false,
                );
            }
        }
        paths
    }

    /// Its report before the first probe.
    pub(super) fn unprobed(self) -> PathReport {
        PathReport {
            from_pod: self.origin == Origin::Pod,
            node: self.node.0,
            target: self.target.into(),
            ..PathReport::default()
        }
    }
}

pub(super) async fn run(context: Arc<Context>) {
    let mut reports = BTreeMap::new();
    for round in 0.. {
        let pause = runtime::sleep(INTERVAL);
        let paths = Seated::of(&context.view(), context.me()).map(|me| Path::all(&me));
        let known = |path: Path| (path, reports.remove(&path).unwrap_or(path.unprobed()));
        reports = paths.into_iter().flatten().map(known).collect();
        let (turns, mut probes) = (reports.len().div_ceil(ROUND_SIZE), Vec::new());
        for (place, (path, report)) in reports.iter_mut().enumerate() {
            let is_open = report.successes > 0 && report.failures == 0;
            if !is_open || path.node == context.me() || place % turns == round % turns {
                probes.push(probe(&context, *path, report));
            }
        }
        join_all(probes).await;
        context.findings().network.paths = reports.values().copied().collect();
        pause.await;
    }
}

async fn probe(context: &Context, path: Path, report: &mut PathReport) {
    let (probe, attempts) = match path.target {
        PathTarget::Dns => (Probe::Resolve(path.origin, path.address), 1),
        PathTarget::Service => (Probe::Connect(path.origin, path.address), SERVICE_ATTEMPTS),
        _ => (Probe::Connect(path.origin, path.address), 1),
    };
    let attempts = if report.failures == 0 { 1 } else { attempts };
    let any = select_ok((0..attempts).map(|_| context.host.probe(probe)));
    let outcome = runtime::timeout(PROBE_TIMEOUT, any).await;
    report.refused = matches!(&outcome, Ok(Err(it)) if it.kind() == ErrorKind::ConnectionRefused);
    (report.successes, report.failures) = match (outcome, report.failures) {
        (Ok(Ok(_)), _) => (report.successes.saturating_add(1), 0),
        (_, 0) => (report.successes, 1),
        (_, failures) => (0, failures.saturating_add(1)),
    };
}
