//! One run: form the cluster, disturb it, heal it, let it converge, judge, report.
//!
//! Liveness has two clocks. From the first request on, nodes have to serve whenever a quorum is
//! able to ([`quorate_sim::progress`]). From the heal on, the whole cluster has to converge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::runtime::buggify;
use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::{History, write};
use quorate_reports::{RunReport, Verdict};
use quorate_sim::cluster::Cluster;
use quorate_sim::cpu::thread_cpu_time;
use quorate_sim::determinism::Recording;
use quorate_sim::engine::{Engine, Madsim, Turmoil};
use quorate_sim::log::LogLine;
use quorate_sim::seed::Seed;
use quorate_sim::trace::{Detail, Digest, Keep, Place};
use quorate_sim::world::{SimulatedTime, SimulatedWorld, simulate};

use crate::breach::{breaches, standing};
use crate::clients::{Clients, TIMEOUT};
use crate::disturb::disturb;
use crate::engine::EngineName;
use crate::judge::{Evidence, counts, judge, shows_sql, words};
use crate::scenario::{Expect, Listed, Scenario};
use crate::{processes, sql};

/// How soon a cluster has to form while nothing disturbs it.
const FORMS: Duration = Duration::from_secs(60);

/// The count of nodes that vote at the end and did not at the beginning.
const ROLE_CHANGED: &str = "role-changed";

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Run {
    /// The report.
    pub report: RunReport,
    /// The requests and responses of the clients of keys. If only the clients of SQL have seen
    /// something impossible, it has theirs. Times are on the clock of the trace.
    pub history: History,
    /// The moment at which clients began to ask.
    pub asked_since: Duration,
    /// The faults, also those that found no target.
    pub injected: Vec<Listed>,
    /// The verdict of each judge.
    pub judged: Report,
    /// The trace, to be compared with another run of the seed.
    pub recording: Recording,
    /// The log lines of the nodes, if the whole trace was kept.
    pub log: Vec<LogLine>,
}

/// The command that repeats a run.
#[must_use]
pub fn repeat(scenario: &Scenario, seed: Seed, engine: EngineName) -> String {
    format!(
        "chaos run {} --seed {seed} --world {engine}",
        scenario.arguments
    )
}

/// Everything that a run varies, in one line.
#[must_use]
pub fn options(scenario: &Scenario, seed: Seed, engine: EngineName) -> String {
    match engine {
        EngineName::Madsim | EngineName::Turmoil => scenario.options(seed).to_string(),
        EngineName::Processes => processes::options(scenario, seed),
    }
}

/// Runs a scenario from a seed.
///
/// # Panics
/// When the harness itself is broken.
#[must_use]
pub fn run(scenario: &Scenario, seed: Seed, engine: EngineName, keep: Keep) -> Run {
    match engine {
        EngineName::Madsim => run_in::<Madsim>(scenario, seed, engine, keep),
        EngineName::Turmoil => run_in::<Turmoil>(scenario, seed, engine, keep),
        EngineName::Processes => processes::run(scenario, seed, keep),
    }
}

/// The report of a run that the harness could not perform.
#[must_use]
pub fn not_run(scenario: &Scenario, seed: Seed, engine: EngineName, reason: String) -> RunReport {
    RunReport {
        format: quorate_reports::run::FORMAT,
        scenario: scenario.name.clone(),
        seed: seed.number(),
        world: engine.name().to_owned(),
        verdict: Verdict::NotRun,
        reason,
        evidence: Vec::new(),
        trace_digest: String::new(),
        trace_events: 0,
        simulated_seconds: 0.0,
        cpu_seconds: 0.0,
        operations: counts(&History::default()),
        checks: BTreeMap::new(),
        faults: BTreeMap::new(),
        recoveries: BTreeMap::new(),
        options: options(scenario, seed, engine),
        repeat: repeat(scenario, seed, engine),
    }
}

/// What happened in a world.
pub(crate) struct Lived {
    pub(crate) evidence: Evidence,
    pub(crate) asked_since: Duration,
    pub(crate) injected: Vec<Listed>,
}

/// The results that are taken from a world before it is dropped.
pub(crate) struct Left {
    pub(crate) recording: Recording,
    pub(crate) log: Vec<LogLine>,
    pub(crate) simulated: Duration,
    pub(crate) cpu: Duration,
}

fn run_in<E: Engine>(scenario: &Scenario, seed: Seed, engine: EngineName, keep: Keep) -> Run {
    let (lived, left) = simulate::<E, _>(seed, keep, |world| {
        if let Some(bug) = &scenario.bug {
            buggify::plant(&format!("bug/{bug}"));
        }
        Clients::set_limits(scenario, seed);
        let lived = live(scenario, seed, world);
        if let Ok(history) = &lived.evidence.history {
            note(world, history);
        }
        if let Some(sql) = &lived.evidence.sql {
            note(world, &sql.history());
        }
        let left = Left {
            recording: Recording::of(world.trace()),
            log: world.log().lines(),
            simulated: world.now(),
            cpu: thread_cpu_time(),
        };
        (lived, left)
    });
    let judged = judge(scenario, seed, &lived.evidence);
    conclude(scenario, seed, engine, lived, judged, left)
}

/// Makes the result of a run that has been judged.
pub(crate) fn conclude(
    scenario: &Scenario,
    seed: Seed,
    engine: EngineName,
    lived: Lived,
    judged: Report,
    left: Left,
) -> Run {
    let history = lived.evidence.history.unwrap_or_default();
    let (reason, lines) = words(&judged, &history);
    let report = RunReport {
        verdict: judged.verdict,
        evidence: lines,
        operations: counts(&history),
        checks: judged
            .parts
            .iter()
            .map(|(name, part)| (name.clone(), part.verdict))
            .collect(),
        faults: lived.evidence.fired,
        trace_digest: left.recording.digest.to_string(),
        trace_events: left.recording.events,
        simulated_seconds: left.simulated.as_secs_f64(),
        cpu_seconds: left.cpu.as_secs_f64(),
        recoveries: lived.evidence.told,
        ..not_run(scenario, seed, engine, reason)
    };
    Run {
        report,
        history: match lived.evidence.sql {
            Some(sql) if shows_sql(&judged) => sql.history(),
            _ => history,
        },
        asked_since: lived.asked_since,
        injected: lived.injected,
        judged,
        recording: left.recording,
        log: left.log,
    }
}

/// Performs the phases of a run.
fn live<E: Engine>(scenario: &Scenario, seed: Seed, world: &mut SimulatedWorld<E>) -> Lived {
    let (options, time) = (scenario.options(seed), scenario.time);
    let has_points = options.buggify;
    let mut cluster = Cluster::plug(world, options);
    if let Err(reason) = cluster.form(FORMS) {
        let history = Err("no client asked anything, because the cluster did not form".to_owned());
        let stuck = format!("in the beginning: {reason}");
        let mut evidence = Evidence::of(history, Some(stuck));
        observe(&mut cluster, &mut evidence);
        return Lived {
            evidence,
            asked_since: Duration::ZERO,
            injected: Vec::new(),
        };
    }
    let first_voters = voters(cluster.world());

    let sql = sql::Clients::start(&mut cluster, scenario, seed);
    let asked_since = cluster.world().now();
    let clients = Clients::start(&mut cluster, scenario, seed);
    cluster.demand_progress(time.progress);
    cluster.world().set_buggify(has_points);
    let injected = disturb(&mut cluster, scenario, seed);

    if scenario.expect == Expect::Convergence {
        cluster.heal();
    }
    let deadline = cluster.world().now() + time.calm + time.converge;
    // A heal does not end a change of members, and such a change may move the leadership.
    let changed = cluster.finish_changes(time.calm + time.converge);
    let calm_since = cluster.world().now() - asked_since;
    sql.iter().for_each(sql::Clients::calm);
    let history = clients.finish(&mut cluster, scenario);
    let sql = sql.map(|sql| sql.finish(&mut cluster, time.calm + time.converge + TIMEOUT * 6));
    let stall = cluster.finish_progress(time.progress * 2).err();
    let left = deadline.saturating_sub(cluster.world().now());
    let converged = changed
        .and_then(|()| cluster.converge(left))
        .and_then(|()| cluster.reports_truly())
        .and_then(|()| cluster.refuses_void_line());

    let stuck = converged
        .err()
        .map(|reason| format!("after the heal: {reason}"));
    let mut evidence = Evidence {
        stall,
        sql,
        lost_quorum: !cluster.conditions().has_quorum(),
        calm_since,
        ..Evidence::of(history, stuck)
    };
    let promoted = voters(cluster.world()).difference(&first_voters).count() as u64;
    evidence
        .fired
        .extend((promoted > 0).then(|| (ROLE_CHANGED.to_owned(), promoted)));
    if let Some(disaster) = scenario.disaster.filter(|_| evidence.stuck.is_none()) {
        let overcome = cluster.overcome(disaster, time.converge);
        evidence.stuck = overcome
            .err()
            .map(|reason| format!("after the disaster: {reason}"));
    }
    observe(&mut cluster, &mut evidence);
    Lived {
        evidence: evidence.on_world_clock(asked_since),
        asked_since,
        injected,
    }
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
    evidence.told = world.witness().told().into_iter().map(owned).collect();
    let sql = evidence.sql.iter().flat_map(sql::Record::counts);
    evidence.told.extend(sql);
}

/// The members that vote in the newest applied configuration.
fn voters<E: Engine>(world: &SimulatedWorld<E>) -> BTreeSet<u64> {
    let newest = world.witness().configuration().into_iter();
    newest.flat_map(|newest| newest.voters).flatten().collect()
}

/// Adds the digest of all answers to the trace.
fn note<E: Engine>(world: &SimulatedWorld<E>, history: &History) {
    let mut lines = Vec::new();
    write::write(history, &mut lines).expect("memory takes everything");
    world.trace().record(
        world.now(),
        Place::World,
        "history",
        Detail::Number(Digest::of(&lines).value()),
    );
}
