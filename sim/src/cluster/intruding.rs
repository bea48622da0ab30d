//! Sends intruders to the ports of the nodes: strangers, members that lie, and clients that
//! send too much.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::ids::NodeId;
use quorate::membership::MemberView;
use quorate::node::Invitation;
use quorate::node::config::NodeConfig;
use quorate::proto::etcdserverpb::DeleteRangeRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::join::RoleWanted;
use quorate::runtime;
use tonic::Code;

use super::members::remove;
use super::requests::TIMEOUT;
use super::service::{Settings, config, invitation};
use super::{Cluster, RETRY, client_address};
use crate::engine::Engine;
use crate::faults::{Fault, Intrusion, Liar, LinkFault, Shape};
use crate::host::HostId;
use crate::intruders::{INTRUDERS, Ports, Standing, Visit, bother, join_to_lie, lie, stolen};
use crate::seed::Seed;
use crate::trace::Place;
use crate::world::{Outcome, Pending, SimulatedTime as _, World as _};

/// An intruder stays at least this long, because a liar has to join before it can lie.
const SHORTEST: Duration = Duration::from_secs(1);

/// The longest time for which a node is cut off so that it does not learn of a liar's admission.
/// The cluster may need another leader meanwhile.
const LONGEST_APART: Duration = Duration::from_secs(2);

/// The number of requests of an overload, each on a connection of its own.
const BURST: u32 = 36;
/// The size of each of them. Together they are several times a node's memory for requests.
const BURST_BYTES: usize = 1 << 20;

/// The intruders of a run.
#[derive(Default)]
pub(super) struct Intruders {
    /// Set when the intruders have to leave.
    over: Arc<AtomicBool>,
    /// Until this time a node is cut off for a liar. Cutting off a second node could cost the
    /// cluster its quorum.
    apart_until: Duration,
    /// How many liars have come. Each has another name and directory.
    liars: u32,
}

impl Intruders {
    /// Ends all visits. Later visits are not affected.
    pub(super) fn end(&mut self) {
        std::mem::take(&mut self.over).store(true, Ordering::SeqCst);
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// Lets an intruder in, which leaves after `lasts`.
    pub fn intrude(&mut self, intrusion: &Intrusion, lasts: Duration) -> Outcome {
        let lasts = lasts.max(SHORTEST);
        let (name, outcome) = match intrusion {
            Intrusion::Stranger(seed) => ("stranger-comes", self.let_stranger_in(*seed, lasts)),
            Intrusion::Liar(liar) => ("liar-comes", self.let_liar_in(liar, lasts)),
            Intrusion::Overload(host) => ("overloaded", self.overload(*host, lasts)),
        };
        if outcome == Outcome::Installed {
            let detail = format!("for {lasts:?}: {intrusion:?}");
            self.world.count(Place::World, name, detail);
        }
        outcome
    }

    /// Lets a voter lie to all others for `lasts`, in addition to its node's honest messages.
    pub fn corrupt(&mut self, number: u16, seed: Seed, lasts: Duration) -> Outcome {
        let Some(replica) = self.replica(HostId::new(number)) else {
            return Outcome::Skipped("is not up");
        };
        let peers = stolen(replica.peers());
        let visit = self.visit(lasts);
        let targets = peers.others();
        let lying = lie(visit, peers, Standing::Voter, targets, seed);
        let _not_awaited = self.world.spawn(INTRUDERS, lying);
        Outcome::Installed
    }

    /// Starts the machine of all intruders, unless it runs.
    pub(super) fn start_intruders(&mut self) {
        if !self.world.hosts().contains(&INTRUDERS) {
            self.world.plug(INTRUDERS, Arc::new(|| Box::pin(async {})));
        }
        let _ = self.world.start(INTRUDERS);
    }

    /// The settings with which the intruders' machine asks to join.
    pub(super) fn intruder_config(&self) -> NodeConfig {
        let settings = Settings {
            dhcp: false,
            timing: self.timing,
            standbys: self.options.standbys,
            failure_domain: String::new(),
            kubernetes: false,
            sql: false,
            tls: self.options.tls,
        };
        config(INTRUDERS, &settings)
    }

    /// Begins a visit of an intruder that ends after `lasts`.
    pub(super) fn visit(&mut self, lasts: Duration) -> Visit<E> {
        self.start_intruders();
        let machine = Arc::clone(self.world.machine(INTRUDERS));
        let until = self.world.now() + lasts;
        Visit::new(machine, until, Arc::clone(&self.intruders.over))
    }

    /// After the heal, asks again for the removal of liars that are still members. They are dead
    /// machines: a rotation waits for them, and they have no Node in Kubernetes.
    pub(super) fn remove_liars(&mut self) {
        let is_due = self.is_healed && (self.options.kubernetes || self.rotation.is_some());
        let Some((host, view)) = self.informed(None).filter(|_| is_due) else {
            return;
        };
        let mut liars = view
            .members
            .values()
            .filter(|row| row.name.starts_with("liar") && !row.leaving);
        if let Some((id, node)) = liars.next().map(|row| row.id).zip(self.inner(host)) {
            let removal = async move { runtime::timeout(TIMEOUT, remove(&node, id)).await.is_ok() };
            let _not_awaited = self.world.spawn(host, removal);
        }
    }

    /// A node that is up and has a log, with its view of the members.
    fn informed(&self, except: Option<HostId>) -> Option<(HostId, Arc<MemberView>)> {
        let mut hosts = self.nodes.iter().filter(|host| Some(**host) != except);
        hosts.find_map(|host| {
            let inner = self.inner(*host).filter(|inner| inner.holds_log())?;
            Some((*host, inner.view().get()))
        })
    }

    fn let_stranger_in(&mut self, seed: Seed, lasts: Duration) -> Outcome {
        let Some((_, view)) = self.informed(None) else {
            return Outcome::Skipped("no node is up");
        };
        let hosts = || self.nodes.iter().copied();
        let peer_address = |host| self.operator.lock().peer_address(host);
        let ports = Ports {
            peers: hosts().map(peer_address).collect(),
            clients: hosts().map(client_address).collect(),
            view,
        };
        let visit = self.visit(lasts);
        let _not_awaited = self.world.spawn(INTRUDERS, bother(visit, ports, seed));
        Outcome::Installed
    }

    /// Sends more bytes to a node at once than it may have in flight.
    fn overload(&mut self, host: HostId, lasts: Duration) -> Outcome {
        if self.inner(host).is_none() {
            return Outcome::Skipped("is not up");
        }
        for _ in 0..BURST {
            let (visit, dialer) = (self.visit(lasts), self.dialer());
            // Nobody writes this key, so that its deletion changes no revision.
            let request = DeleteRangeRequest {
                key: vec![0; BURST_BYTES].into(),
                ..DeleteRangeRequest::default()
            };
            let _not_awaited = self.world.spawn(INTRUDERS, async move {
                let mut kv = KvClient::new(dialer.client(host, lasts));
                if let Err(status) = kv.delete_range(request).await
                    && status.code() == Code::ResourceExhausted
                {
                    visit.count("overload-refused", status.message().to_owned());
                }
            });
        }
        Outcome::Installed
    }

    /// A liar joins, and lies as a member. After half of its time an operator removes it, and the
    /// liar keeps lying.
    fn let_liar_in(&mut self, liar: &Liar, lasts: Duration) -> Outcome {
        let now = self.world.now();
        let apart = (lasts / 2).min(LONGEST_APART);
        let may_cut = now >= self.intruders.apart_until;
        let unknown_to = liar
            .unknown_to
            .filter(|host| may_cut && self.inner(*host).is_some());
        let Some((host, view)) = self.informed(unknown_to) else {
            return Outcome::Skipped("no node is up");
        };
        let Some(inner) = self.inner(host) else {
            return Outcome::Skipped("no node is up");
        };
        let first = unknown_to.and_then(|host| Some(self.inner(host)?.identity().node));
        if let Some(alone) = unknown_to {
            let others = self.nodes.iter().copied().filter(|host| *host != alone);
            let sides = Shape::Groups(vec![vec![alone], others.collect()]);
            let _ = self.inject(&Fault::Link(LinkFault::Cut(sides)), apart);
            self.intruders.apart_until = now + apart;
        }
        self.intruders.liars += 1;
        let name = format!("liar{}", self.intruders.liars);
        let (role, standing) = match liar.is_worker {
            true => (RoleWanted::Spare, Standing::SpareOnly),
            false => (RoleWanted::Any, Standing::Spare),
        };
        let invitation = Invitation {
            role,
            ..invitation(1, name.clone())
        };
        let asked = Arc::clone(&inner);
        let line = self.world.spawn(host, async move {
            // The cluster may need another leader first.
            let deadline = E::elapsed() + TIMEOUT;
            loop {
                match asked.invite(invitation.clone()).await {
                    Ok((line, _)) => return Some(line),
                    Err(_) if E::elapsed() < deadline => runtime::sleep(RETRY).await,
                    Err(_) => return None,
                }
            }
        });
        let mut config = self.intruder_config();
        config.data_dir = format!("/{name}").into();
        config.name = name;

        let visit = self.visit(lasts);
        let known = Pending::<NodeId>::awaited();
        let (joined, seed) = (known.clone(), liar.seed);
        let members: Vec<NodeId> = view.members.keys().copied().collect();
        let _not_awaited = self.world.spawn(INTRUDERS, async move {
            let Some(line) = awaited::<E, _>(&visit, &line).await.flatten() else {
                return;
            };
            let Some(peers) = join_to_lie(&config, line, role).await else {
                return;
            };
            joined.give(peers.identity().node);
            visit.count("lied", format!("{standing:?} {}", peers.identity().node));
            if let Some(first) = first {
                let soon = visit.until(now + apart);
                let targets = vec![first];
                lie(soon, Arc::clone(&peers), standing, targets, seed).await;
            }
            lie(visit, peers, standing, members, seed.indexed(1)).await;
        });
        let visit = self.visit(lasts);
        // The task must not keep the parts of a node that has stopped.
        let inner = Arc::downgrade(&inner);
        let _not_awaited = self.world.spawn(host, async move {
            runtime::sleep(lasts / 2).await;
            let liar = awaited::<E, _>(&visit, &known).await;
            if let (Some(NodeId(id)), Some(inner)) = (liar, inner.upgrade()) {
                // If the removal fails, the liar keeps lying as a member.
                let _ = remove(&inner, id).await;
            }
        });
        Outcome::Installed
    }
}

/// Waits for the response of a task on another machine while a visit lasts.
async fn awaited<E: Engine, T>(visit: &Visit<E>, response: &Pending<T>) -> Option<T> {
    let deadline = E::elapsed() + TIMEOUT;
    while !visit.is_over() && E::elapsed() < deadline {
        if let Some(value) = response.take() {
            return Some(value);
        }
        runtime::sleep(RETRY / 10).await;
    }
    None
}
