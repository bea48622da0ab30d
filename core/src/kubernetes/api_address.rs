//! The address that follows a ready control plane.
//!
//! The leader of the store grants a lease on the address, and confirms with a quorum that it leads
//! before each grant. The lease is only in the leader's memory, so it writes nothing to the log.
//! The holder renews the address after each grant. The kernel removes an address that is not
//! renewed, so a holder that is killed, frozen or cut off loses it within [`ADDRESS_LIFETIME`].
//!
//! The lease is shorter than that lifetime, so two machines may have the address for a moment. That
//! is safe, because each API server is as consistent as the store. The new holder repeats its
//! gratuitous ARP until the old address is gone.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::context::{Context, Seated};
use super::error::Error;
use super::host::{ADDRESS_LIFETIME, MachineChange, Program};
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::join::{AddressClaim, AddressGrant, ProgressResponse};
use crate::raft::rpc::peers::with_timeout;
use crate::runtime::{self, Instant};

/// The part under which `status` says why this machine cannot hold the address.
pub(super) const FLAG: &str = "--api-address";
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(2);
/// How long a new leader waits for the present holder, so that an election moves no address.
const HOLDER_TIMEOUT: Duration = Duration::from_millis(900);
/// A holder announces this many renewals at first, and then one in this many.
const ANNOUNCEMENTS: u64 = 8;
/// A move breaks all connections. So the address leaves a running server only after this many
/// failed probes in a row.
const SLOW_PROBES: u32 = 8;
/// The pause of a member that has failed to add the address. Another member takes it meanwhile.
const BACKOFF: Duration = Duration::from_secs(5);

/// What the leader of one term has granted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    term: u64,
    /// `None` before the first grant of the term.
    holder: Option<NodeId>,
    expires: Instant,
}

impl Lease {
    fn new(term: u64, now: Instant) -> Self {
        Self {
            term,
            holder: None,
            expires: now + HOLDER_TIMEOUT,
        }
    }

    /// Returns whether the claim is granted.
    fn claim(&mut self, from: NodeId, claim: AddressClaim, now: Instant) -> bool {
        let is_holder = self.holder.map_or(claim.holds, |holder| holder == from);
        if !is_holder && now < self.expires {
            return false;
        }
        self.holder = Some(from);
        self.expires = if claim.releases { now } else { now + LEASE };
        !claim.releases
    }
}

/// Decides a claim, as the leader.
pub(super) async fn grant(
    context: &Context,
    from: NodeId,
    claim: AddressClaim,
) -> Result<AddressGrant, Status> {
    let replica = context.node.replica();
    let (term, read_index) = (replica.term(), replica.read_index());
    let decide = |is_final: bool| {
        let (network, now) = (&mut context.findings().network, runtime::now());
        network.lease.take_if(|lease| lease.term < term);
        let lease = network.lease.get_or_insert(Lease::new(term, now));
        let mut after = *lease;
        let granted = after.claim(from, claim, now);
        if is_final {
            *lease = after;
        }
        granted
    };
    // Most claims come from members that only wait for the lease. Their refusal needs no quorum.
    if !claim.holds && !decide(claim.releases) {
        return Ok(AddressGrant { granted: false });
    }
    let read_index = read_index.ok_or_else(|| Status::unavailable("this node has no log"))?;
    read_index.index_here().await.map_err(Error::transient)?;
    Ok(AddressGrant {
        granted: decide(true),
    })
}

/// The leader's decision. `None` if no leader with a quorum responds.
async fn ask(context: &Context, claim: AddressClaim) -> Option<bool> {
    let leader = context.node.leader()?;
    let call = async {
        if leader == context.me() {
            return grant(context, leader, claim).await;
        }
        let mut client = context.node.replica().peers().membership(leader);
        Ok(client
            .claim_address(with_timeout(claim, TIMEOUT))
            .await?
            .into_inner())
    };
    Some(runtime::timeout(TIMEOUT, call).await.ok()?.ok()?.granted)
}

/// The address, if this member should claim it. A holder keeps it while no server is ready.
fn wanted(context: &Context) -> Option<Ipv4Addr> {
    let findings = context.findings();
    let (servers, network) = (&findings.servers, &findings.network);
    let run = findings
        .running
        .seen
        .get(&Program::ApiServer)
        .and_then(|it| it.run);
    let is_slow = run.is_some_and(|run| run.alive.is_some() && run.terminated.is_none())
        && servers.own_failures() < SLOW_PROBES;
    let keeps = is_slow || servers.ready().is_none();
    let is_best = servers.is_own_ready() || (network.held.is_some() && keeps);
    network.prepared.filter(|_| is_best)
}

pub(super) async fn run(context: Arc<Context>) {
    let mut renewals = 0;
    loop {
        let pause = runtime::sleep(INTERVAL);
        let (wanted, held) = (wanted(&context), context.findings().network.held);
        let is_over = |(it, at)| Some(it) != wanted || runtime::now() - at >= ADDRESS_LIFETIME;
        if held.is_some_and(is_over) {
            release(&context).await;
        } else if let Some(address) = wanted {
            let (holds, releases) = (held.is_some(), false);
            match ask(&context, AddressClaim { holds, releases }).await {
                Some(true) => {
                    renewals = if holds { renewals + 1 } else { 0 };
                    renew(&context, address, renewals).await;
                }
                Some(false) => release(&context).await,
                None => {}
            }
        }
        pause.await;
    }
}

async fn renew(context: &Context, address: Ipv4Addr, renewals: u64) {
    context.findings().network.held = Some((address, runtime::now()));
    let mut outcome = context
        .host
        .perform(MachineChange::HoldAddress(address))
        .await;
    if outcome.is_ok() && (renewals < ANNOUNCEMENTS || renewals.is_multiple_of(ANNOUNCEMENTS)) {
        outcome = context
            .host
            .perform(MachineChange::AnnounceAddress(address))
            .await;
    }
    if outcome.is_err() {
        context.report("API address", &outcome);
        release(context).await;
        runtime::sleep(BACKOFF).await;
        context.note("API address", None);
    } else if renewals == 0 {
        tracing::info!(%address, "took the API address");
    }
}

/// Gives the address up, if this machine holds it.
pub(super) async fn release(context: &Context) {
    let Some((address, _)) = context.findings().network.held.take() else {
        return;
    };
    // After a failure the address and the lease expire by themselves.
    let _ = context
        .host
        .perform(MachineChange::ReleaseAddress(address))
        .await;
    tracing::info!(%address, "gave the API address up");
    let (holds, releases) = (false, true);
    ask(context, AddressClaim { holds, releases }).await;
}

/// The rollout of a new address stops at a control plane that cannot hold it.
pub(super) fn add_progress(context: &Context, view: &MemberView, response: &mut ProgressResponse) {
    let old = view.kubernetes.as_ref().and_then(|it| it.settings.as_ref());
    if let Some(me) = Seated::of(view, context.me()).filter(|me| me.seat.api_minor != 0)
        && let Some(address) = me.ranges.api_address
        && old.is_some_and(|old| old.api_address != me.settings.api_address)
    {
        let findings = context.findings();
        response.has_accepted &= findings.network.prepared == Some(address);
        // The line may still be about the old address.
        let refusal = findings.problems.get(FLAG);
        if let Some(line) = refusal.filter(|it| it.starts_with(&format!("{address}: "))) {
            response.failure = format!("{FLAG} {line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_stays_with_its_holder_until_it_expires_or_is_released() {
        let at = |millis| Instant::from_start(Duration::from_millis(millis));
        let mut lease = Lease::new(1, at(0));
        for (millis, node, does, is_granted) in [
            (0, 1, "waits", false),
            (400, 2, "holds", true),
            (500, 3, "holds", false),
            (600, 3, "releases", false),
            (2399, 1, "waits", false),
            (2400, 1, "waits", true),
            (2500, 2, "holds", false),
            (2600, 1, "releases", false),
            (2600, 3, "waits", true),
        ] {
            let (holds, releases) = (does == "holds", does == "releases");
            let granted = lease.claim(NodeId(node), AddressClaim { holds, releases }, at(millis));
            assert_eq!(granted, is_granted, "{node} {does} at {millis}");
        }
    }
}
