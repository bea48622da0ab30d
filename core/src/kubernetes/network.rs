//! Sets the routes and rules of this machine, and restores lost ones.
//!
//! Nothing in the kernel is taken to stay. A link that goes down loses its routes, and a reload of
//! the firewall may remove every rule. So each round sets everything again.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use super::api_address::{FLAG, Lease};
use super::context::{Context, Seated, api_server};
use super::host::{MachineChange, Network, Probe, Request};
use crate::proto::join::{NetworkReport, PathReport, PathTarget};
use crate::proto::store::Seat;
use crate::runtime::{self, Instant};
use crate::state::Cidr;

/// The time between two rounds while the cluster does not change.
const INTERVAL: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A damaged table may look whole. It is replaced once, when Services fail in this many rounds.
const FAILED_ROUNDS: u32 = 3;
const PROXY_METRICS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 10249);
/// The metric that is 0 until kube-proxy has written its rules.
const LAST_SYNC: &str = "kubeproxy_sync_proxy_rules_last_timestamp_seconds";

/// What the tasks know about the network.
#[derive(Default)]
pub(super) struct NetworkState {
    /// The network of the plan in force.
    pub(super) wanted: Option<Network>,
    /// Whether there was an attempt to set it.
    pub(super) was_set: bool,
    /// A kube-proxy that started before this time has lost its rules.
    pub(super) rules_lost: Option<Instant>,
    /// The rounds in which kube-proxy ran, but Services failed, since they last worked.
    rounds_without_services: u32,
    /// Whether this machine has routes to pods, although it runs none.
    has_only_routes: bool,
    pub(super) paths: Vec<PathReport>,
    /// The API address, if this machine can hold it.
    pub(super) prepared: Option<Ipv4Addr>,
    /// The API address and the time of its last renewal, if this machine holds it.
    pub(super) held: Option<(Ipv4Addr, Instant)>,
    /// The lease on the API address, if this node has led.
    pub(super) lease: Option<Lease>,
}

impl NetworkState {
    pub(super) fn report(&self) -> NetworkReport {
        NetworkReport {
            paths: self.paths.clone(),
            can_hold_address: self.prepared.is_some(),
            holds_address: self.held.is_some(),
        }
    }
}

/// The subnet of a seat, if it runs pods in our pod network.
pub(super) fn subnet(me: &Seated<'_>, seat: &Seat) -> Option<Cidr> {
    let has_bridge = !me.settings.foreign_network && seat.kubelet_minor != 0;
    me.ranges.pods.subnet(seat.subnet).filter(|_| has_bridge)
}

/// The subnet and the address of each other machine with pods.
pub(super) fn routes(me: &Seated<'_>) -> Vec<(Cidr, Ipv4Addr)> {
    let others = me.seats.iter().filter(|seat| seat.node != me.seat.node);
    let routes = others.filter_map(|seat| Some((subnet(me, seat)?, Ipv4Addr::from(seat.address))));
    routes.filter(|(_, via)| !via.is_loopback()).collect()
}

pub(super) async fn run(context: Arc<Context>) {
    let planned = || context.findings().network.wanted.clone();
    loop {
        let (view, wanted, began) = (context.view(), planned(), runtime::now());
        if let Some(network) = &wanted {
            set_pod_network(&context, network).await;
        }
        if let Some(me) = Seated::of(&view, context.me()) {
            if context.local.pods.is_none() {
                set_only_routes(&context, &me).await;
            }
            prepare_address(&context, me.ranges.api_address.zip(api_server(&me.seat))).await;
        }
        loop {
            runtime::sleep(POLL_INTERVAL).await;
            let has_changed = planned() != wanted || context.view().kubernetes != view.kubernetes;
            if has_changed || runtime::now() - began >= INTERVAL {
                break;
            }
        }
    }
}

async fn set_pod_network(context: &Context, network: &Network) {
    let change = MachineChange::SetNetwork(network.clone());
    context.report("network", &context.host.perform(change).await);
    context.findings().network.was_set = true;
    let began = runtime::now();
    if matches!(
        runtime::timeout(INTERVAL, has_lost_rules(context)).await,
        Ok(true)
    ) {
        // A new kube-proxy keeps the chains that exist, also if they were flushed.
        let _ = context
            .host
            .perform(MachineChange::RemoveServiceRules)
            .await;
        context.findings().network.rules_lost = Some(began);
    }
    if let (Some(pods), Some(_)) = (&context.local.pods, network.own) {
        let change = MachineChange::RestoreHostPorts(pods.plugins.clone());
        context.report("hostPort", &context.host.perform(change).await);
    }
}

/// Whether kube-proxy has written rules that the kernel lacks. A slow one has not written them yet.
async fn has_lost_rules(context: &Context) -> bool {
    let are_missing = || async {
        let found = context.host.probe(Probe::ServiceRules).await;
        found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let fail = do_services_fail(context);
    if !fail && !are_missing().await {
        return false;
    }
    let metrics = context
        .host
        .request(Request::get(PROXY_METRICS, None, "/metrics"));
    let (_, metrics) = metrics.await.unwrap_or_default();
    let is_sync =
        |it: &str| it.starts_with(LAST_SYNC) && !it.contains("IPv6") && !it.ends_with(" 0");
    if !String::from_utf8_lossy(&metrics).lines().any(is_sync) {
        return false;
    }
    context.findings().network.rounds_without_services += u32::from(fail);
    let is_damaged = fail && context.findings().network.rounds_without_services == FAILED_ROUNDS;
    // kube-proxy may have written the rules since the first probe.
    is_damaged || are_missing().await
}

/// Whether this machine reaches an API server, but not through the Service `kubernetes`.
fn do_services_fail(context: &Context) -> bool {
    let mut findings = context.findings();
    let mut paths = findings.network.paths.iter();
    let fail =
        paths.any(|it| it.target() == PathTarget::Service && !it.from_pod && it.failures > 1);
    if !fail {
        findings.network.rounds_without_services = 0;
    }
    fail && findings.servers.ready().is_some()
}

/// An API server calls webhooks in pods. In a cluster without pods the machine stays unchanged.
async fn set_only_routes(context: &Context, me: &Seated<'_>) {
    let (routes, own) = (routes(me), Ipv4Addr::from(me.seat.address));
    // A member with pods on the same machine owns the routes.
    if !own.is_loopback() && routes.iter().all(|(_, via)| *via != own) {
        replace_routes(context, routes).await;
    }
}

async fn replace_routes(context: &Context, routes: Vec<(Cidr, Ipv4Addr)>) {
    let has = !routes.is_empty();
    let had = std::mem::replace(&mut context.findings().network.has_only_routes, has);
    if has || had {
        context.report(
            "network",
            &context.host.perform(MachineChange::SetRoutes(routes)).await,
        );
    }
}

async fn prepare_address(context: &Context, wanted: Option<(Ipv4Addr, SocketAddrV4)>) {
    let was_prepared = context.findings().network.prepared.is_some();
    let outcome = match wanted {
        Some((it, server)) => context
            .host
            .perform(MachineChange::PrepareAddress(it, server))
            .await
            .map_err(|error| error.reworded(|line| format!("{it}: {line}"))),
        None if was_prepared => {
            context
                .host
                .perform(MachineChange::RemoveAddressRules)
                .await
        }
        None => Ok(()),
    };
    context.report(FLAG, &outcome);
    context.findings().network.prepared = outcome.ok().and(wanted).map(|(address, _)| address);
}

/// Removes what a control plane has set apart from the pod network.
pub(super) async fn remove_control_plane(context: &Context) {
    replace_routes(context, Vec::new()).await;
    prepare_address(context, None).await;
}
