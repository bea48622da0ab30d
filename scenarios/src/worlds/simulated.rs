//! A run in a simulator: form the cluster, disturb it, heal it, and let it converge.
//!
//! Liveness has two clocks. From the first request on, nodes have to serve whenever a quorum is
//! able to ([`quorate_sim::progress`]). From the heal on, the whole cluster has to converge.
//!
//! Clients run on a machine of their own, which no partition cuts off. So they reach both sides of
//! every cut, and a reader on the wrong side finds a node that serves stale reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate::raft::timing::config::{LONGEST_HEARTBEAT, Timing};
use quorate::runtime::buggify;
use quorate_jepsen_style::check::etcd::{self, Excuses};
use quorate_jepsen_style::history::{History, write};
use quorate_sim::cluster::Cluster;
use quorate_sim::cpu::thread_cpu_time;
use quorate_sim::determinism::Recording;
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::options::Tls;
use quorate_sim::trace::{Detail, Digest, Keep, Place};
use quorate_sim::world::{Pending, SimulatedTime, SimulatedWorld, World, simulate};

use crate::clients::etcd::{CERTIFIED, Endpoint, Limits, REGISTERS, Target, Traffic};
use crate::clients::heal::Heal;
use crate::clients::sql;
use crate::scenario::{self, Expect, ListedPoint, Setup};
use crate::worlds::breach::{breaches, standing};
use crate::worlds::disturb::{ClusterUnderTest as _, disturb};
use crate::worlds::evidence::{Evidence, FaultPhase, Transcript, with_listed_faults};
use crate::worlds::excuses::excuses;
use crate::worlds::reached::reached;

/// How soon a cluster has to form while nothing disturbs it.
const FORMS_WITHIN: Duration = Duration::from_secs(60);
/// How much longer Kubernetes may take to converge. A program that hangs at its start gets so long.
const PROGRAMS_WITHIN: Duration = Duration::from_secs(180);
/// How soon after a transfer of leadership all nodes send SQL to the new leader.
const SQL_FOLLOWS_WITHIN: etcd::Time = 2 * etcd::SECOND;
/// The machine of the clients of the etcd API. Nodes have lower numbers.
const CLIENTS: HostId = HostId::new(200);
/// The count of nodes that vote at the end and did not at the beginning.
const ROLE_CHANGED: &str = "role-changed";

/// Performs a run on the engine `E`.
pub(crate) fn perform<E: Engine>(setup: &Setup<'_>, keep: Keep) -> (Evidence, Transcript) {
    simulate::<E, _>(setup.seed, keep, |world| {
        if let Some(bug) = &setup.scenario.bug {
            buggify::plant(&format!("bug/{bug}"));
        }
        // Nodes read their limits when they start.
        let limits = Limits::draw(setup.seed.labelled("limits").number());
        let all = limits.0.iter().copied().chain(sql::limits(setup));
        buggify::set_limits(all.collect());

        let mut cluster = Cluster::plug(world, setup.options.clone());
        let mut evidence = match cluster.form(FORMS_WITHIN) {
            Ok(()) => {
                let first = test(&mut cluster, setup, limits.clone(), None);
                after_disaster(&mut cluster, setup, limits, first)
            }
            Err(reason) => Evidence::unformed(&reason.to_string()),
        };
        observe(&mut cluster, &mut evidence);
        drop(cluster);
        if let Ok(history) = &evidence.history {
            note(world, history);
        }
        if let Some(sql) = &evidence.sql {
            note(world, &sql.history());
        }
        let transcript = Transcript {
            recording: Recording::of(world.trace()),
            log: world.log().lines(),
            simulated: world.now(),
            cpu: thread_cpu_time(),
            program: None,
        };
        (evidence, transcript)
    })
}

/// Performs the phases of a run on a cluster that has formed, and may be `compacted` already.
fn test<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    setup: &Setup<'_>,
    limits: Limits,
    compacted: Option<i64>,
) -> Evidence {
    let (scenario, time, heal) = (setup.scenario, setup.times(), Heal::default());
    let first_voters = voters(cluster.world());

    let sql = sql::Clients::start(cluster, setup, heal.clone());
    let asked_since = cluster.world().now();
    let history = start_clients(cluster, setup, limits, heal.clone());
    cluster.demand_progress(time.progress);
    let faults = strike(cluster, setup, &heal);
    if setup.ends_early && cluster.is_broken() {
        let history = Err("the run has ended at its first violation".to_owned());
        let stall = cluster.stall().cloned();
        return Evidence {
            stall,
            faults,
            ..Evidence::of(history, None)
        };
    }

    if scenario.expect == Expect::Convergence {
        cluster.heal();
    }
    let deadline = cluster.world().now() + time.healed + time.idle + time.converge;
    // A heal does not end a change of members, and such a change may move the leadership.
    let changed = cluster.finish_changes(time.healed + time.converge);
    let healed_at = cluster.world().now();
    heal.announce();
    // Probes would keep the connections of an idle cluster in use.
    let early_stall =
        (!time.idle.is_zero()).then(|| cluster.finish_progress(time.progress * 2).err());
    let history = cluster.until(time.clients_end_within(), || history.take());
    let mut calls = history.unwrap_or_else(|| Err("the clients did not end".to_owned()));
    let mut sql = sql.map(|sql| sql.finish(cluster, time.clients_end_within()));
    if let Ok(calls) = &mut calls {
        calls.conditions.compacted = compacted;
        calls.conditions.skipped = cluster.world().observer().skipped_revisions();
        calls.conditions.excuses = excuses(cluster.timeline(), &setup.options, time.progress);
        if let Some(sql) = &mut sql {
            sql.excuses = calls.excuses(SQL_FOLLOWS_WITHIN);
        }
    }
    let history = calls.map(|calls| calls.history());
    let stall = early_stall.unwrap_or_else(|| cluster.finish_progress(time.progress * 2).err());
    let left = deadline.saturating_sub(cluster.world().now());
    let programs = PROGRAMS_WITHIN * u32::from(setup.options.kubernetes);
    let converged = changed
        .and_then(|()| cluster.converge(left + programs))
        .and_then(|()| cluster.reports_truly())
        .and_then(|()| cluster.sweeps_sql())
        .and_then(|()| cluster.refuses_void_line())
        .and_then(|()| cluster.refuses_void_certificate(time.progress * 2))
        .and_then(|()| {
            // Its restarts and snapshots must not pass for those that the scenario needs.
            let is_free = scenario.needs.is_empty() && cluster.has_struck(&setup.marks());
            if is_free {
                cluster.returns_quietly(time.progress * 2)
            } else {
                Ok(())
            }
        })
        .and_then(|()| cluster.age(time.converge));

    let stuck = converged.err().map(|why| format!("after the heal: {why}"));
    let promoted = voters(cluster.world()).difference(&first_voters).count() as u64;
    let promoted = (promoted > 0).then(|| (ROLE_CHANGED.to_owned(), promoted));
    Evidence {
        sql,
        asked_since,
        healed_at,
        stall,
        lost_quorum: !cluster.conditions().has_quorum(),
        faults,
        fired: promoted.into_iter().collect(),
        ..Evidence::of(history, stuck)
    }
}

/// Lets the disaster of a scenario strike, and performs the phases again on the new cluster.
///
/// The faults of the `first` part strike again. So a file that lists them has the same run, which
/// shrinking needs.
fn after_disaster<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    setup: &Setup<'_>,
    limits: Limits,
    mut first: Evidence,
) -> Evidence {
    let has_converged = first.stuck.is_none() && first.history.is_ok();
    let Some(disaster) = setup.scenario.disaster.filter(|_| has_converged) else {
        return first;
    };
    let overcome = cluster.overcome(disaster, setup.times().converge);
    match overcome.and_then(|()| cluster.clear_for_new_clients(REGISTERS)) {
        Ok(compacted) => {
            let mut scenario = with_listed_faults(setup.scenario, setup.seed, &first.faults);
            scenario.branches.clear();
            let again = Setup {
                ends_early: setup.ends_early,
                ..Setup::new(&scenario, setup.seed, setup.world)
            };
            let mut sequel = test(cluster, &again, limits, Some(compacted));
            observe(cluster, &mut sequel);
            first.sequel = Some(Box::new(sequel));
        }
        Err(why) => first.stuck = Some(format!("after the disaster: {why}")),
    }
    first
}

/// Lets the faults and the fault points strike for their time.
fn strike<E: Engine>(cluster: &mut Cluster<'_, E>, setup: &Setup<'_>, heal: &Heal) -> FaultPhase {
    let world = cluster.world();
    let begun = world.now();
    world.set_buggify(setup.options.buggify);
    for point in &setup.scenario.points {
        if let scenario::Target::Machine(host) = point.by {
            world.machine(host).points().list(point.strike());
        }
    }
    world.moments().begin_record();
    let injected = disturb(cluster, setup, &|seed| heal.branch(seed));
    let world = cluster.world();
    let mut points = Vec::new();
    for host in world.hosts() {
        let of_host = world.machine(host).points();
        points.extend(of_host.struck().iter().map(|it| ListedPoint::of(host, it)));
    }
    points.sort_by_key(|point| point.at);
    let reached = reached(&world.moments().end_record(), begun);
    FaultPhase {
        begun,
        injected,
        points,
        reached,
    }
}

/// Lets the clients of the etcd API prepare the cluster, and then starts them.
fn start_clients<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    setup: &Setup<'_>,
    limits: Limits,
    heal: Heal,
) -> Pending<Result<etcd::Recording, String>> {
    let (options, faults) = (&setup.options, setup.kinds());
    // Clients also call the machines in reserve, which respond once they have joined. A worker
    // serves no clients.
    let machines = options.machines();
    let servers = machines.filter(|host| !cluster.is_worker(*host));
    let endpoints = servers.map(Endpoint::of).collect();
    let users = CERTIFIED.into_iter().filter(|_| options.tls == Tls::Mutual);
    let dialers = [Ok(cluster.dialer())]
        .into_iter()
        .chain(users.map(|it| cluster.dialer_of(it)));
    let dialers = match dialers.collect() {
        Ok(dialers) => dialers,
        Err(reason) => {
            let failed = Pending::awaited();
            failed.give(Err(reason));
            return failed;
        }
    };
    let world = cluster.world();
    if !world.hosts().contains(&CLIENTS) {
        world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
    }
    let _ = world.start(CLIENTS);
    // A fault that delays two responses in a row looks like a long link for a while.
    let slowest_heartbeat = match faults.is_empty() {
        true => options.latency() * 2,
        false => LONGEST_HEARTBEAT,
    };
    let timing = Timing::new(options.heartbeat);
    let target = Target {
        endpoints,
        limits,
        is_etcd: false,
        dialers,
        // They are known when the run is over.
        excuses: Excuses::Unknown,
        // Several faults of one clock may overlap.
        drift_per_million: Some(3 * u64::from(options.drift().unsigned_abs())),
        election_timeout: timing.election().1,
        stretched_election_timeout: timing.with_heartbeat(slowest_heartbeat).election().1,
        now: world.now(),
    };
    let preparing = Traffic::prepare(target, setup.scenario.workload.clone(), setup.seed);
    let prepared = world.run(CLIENTS, Traffic::READY_WITHIN, Box::pin(preparing));
    let time = setup.times();
    world.spawn(CLIENTS, async move {
        let traffic = prepared.ok_or("the clients did not prepare the cluster in time")??;
        Ok(Box::pin(traffic.run(time, heal)).await)
    })
}

/// Adds to the evidence what the world has seen.
fn observe<E: Engine>(cluster: &mut Cluster<'_, E>, evidence: &mut Evidence) {
    evidence.ended = cluster.world().now();
    if evidence.stuck.is_some() {
        evidence.standing = standing(cluster);
    }
    evidence.breaches = breaches(cluster);
    let owned = |(name, times): (&str, u64)| (name.to_owned(), times);
    let world = cluster.world();
    evidence.fired.extend(world.fired().into_iter().map(owned));
    evidence.told = world.observer().told().into_iter().map(owned).collect();
    let sql = evidence.sql.iter().flat_map(sql::Record::counts);
    evidence.told.extend(sql);
}

/// The members that vote in the newest applied configuration.
fn voters<E: Engine>(world: &SimulatedWorld<E>) -> BTreeSet<u64> {
    let newest = world.observer().configuration().into_iter();
    newest.flat_map(|newest| newest.voters).flatten().collect()
}

/// Adds the digest of all responses to the trace.
fn note<E: Engine>(world: &SimulatedWorld<E>, history: &History) {
    let mut lines = Vec::new();
    write::write(history, &mut lines).expect("memory takes everything");
    let digest = Detail::Number(Digest::of(&lines).value());
    world
        .trace()
        .record(world.now(), Place::World, "history", digest);
}
