//! One run: build, disturb, converge, judge, report.
//!
//! Clients run on a machine of their own, which no partition cuts off. So they reach both sides of
//! every cut, and a reader on the wrong side finds a node that serves stale reads. Clients go on
//! after the disturbance, and these reads show whether acknowledged writes were lost.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::client::{Client, Pending};
use quorate_jepsen_style::history::{History, Process, write};
use quorate_jepsen_style::interpreter::{self, Settings};
use quorate_reports::{RunReport, Verdict};
use quorate_sim::cluster::Cluster;
use quorate_sim::cpu::thread_cpu_time;
use quorate_sim::determinism::Recording;
use quorate_sim::engine::{Engine, Madsim, Turmoil};
use quorate_sim::faults::{Atlas, Schedule};
use quorate_sim::host::HostId;
use quorate_sim::liveness::is_legitimate;
use quorate_sim::log::LogLine;
use quorate_sim::seed::Seed;
use quorate_sim::trace::{Detail, Digest, Keep, Place};
use quorate_sim::world::{SimulatedTime, SimulatedWorld, World, simulate};

use crate::archive::Archive;
use crate::calm::Calm;
use crate::client::{EtcdClient, compact, last_write, voters};
use crate::disturb::Disturbed;
use crate::engine::EngineName;
use crate::judge::{Evidence, counts, judge, words};
use crate::scenario::Scenario;
use crate::serving::without_quorum;
use crate::watching::{self, Follower, Watched};
use crate::workload::Span;

/// The machine of the clients. Nodes have lower numbers.
const CLIENTS: HostId = HostId::new(200);
/// How soon a cluster has to form while nothing disturbs it.
const FORMS: Duration = Duration::from_secs(60);
/// How long clients wait for open requests at the end.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The count of nodes that vote at the end and did not at the beginning.
pub const ROLE_CHANGED: &str = "role-changed";
/// The count of watchers that were too far behind, and had to list all keys again.
pub const LISTED_AGAIN: &str = "watcher-listed-again";

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Run {
    /// The report.
    pub report: RunReport,
    /// The requests and answers of all clients. Times count from [`Run::asked_since`].
    pub history: History,
    /// The moment at which clients began to ask.
    pub asked_since: Duration,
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
    format!("chaos run {} --seed {seed} --world {engine}", scenario.name)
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
    }
}

/// The report of a run that the harness could not perform.
#[must_use]
pub fn not_run(scenario: &Scenario, seed: Seed, engine: EngineName, reason: String) -> RunReport {
    RunReport {
        format: quorate_reports::run::FORMAT,
        scenario: scenario.name.to_owned(),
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
        options: scenario.options(seed).to_string(),
        repeat: repeat(scenario, seed, engine),
    }
}

/// The results that are taken from a world before it is dropped.
struct Left {
    evidence: Evidence,
    asked_since: Duration,
    recording: Recording,
    log: Vec<LogLine>,
    told: Vec<(String, u64)>,
    simulated: Duration,
    cpu: Duration,
}

fn run_in<E: Engine>(scenario: &Scenario, seed: Seed, engine: EngineName, keep: Keep) -> Run {
    let left = simulate::<E, _>(seed, keep, |world| {
        if scenario.usage.requests.is_none() {
            runtime::buggify::set_limits(crate::api::limits(seed).0);
        }
        let (evidence, asked_since) = live(scenario, seed, world);
        if let Ok(history) = &evidence.history {
            note(world, history);
        }
        let told = world.witness().told();
        Left {
            evidence,
            asked_since,
            recording: Recording::of(world.trace()),
            log: world.log().lines(),
            told: told
                .into_iter()
                .map(|(name, times)| (name.to_owned(), times))
                .collect(),
            simulated: world.now(),
            cpu: thread_cpu_time(),
        }
    });
    let judged = judge(scenario, seed, &left.evidence);
    let history = left.evidence.history.unwrap_or_default();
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
        faults: left.evidence.fired,
        trace_digest: left.recording.digest.to_string(),
        trace_events: left.recording.events,
        simulated_seconds: left.simulated.as_secs_f64(),
        cpu_seconds: left.cpu.as_secs_f64(),
        recoveries: left.told.into_iter().collect(),
        ..not_run(scenario, seed, engine, reason)
    };
    Run {
        report,
        history,
        asked_since: left.asked_since,
        judged,
        recording: left.recording,
        log: left.log,
    }
}

/// Performs the phases of a run. Returns the evidence, and the moment at which clients began to
/// ask.
fn live<E: Engine>(
    scenario: &Scenario,
    seed: Seed,
    world: &mut SimulatedWorld<E>,
) -> (Evidence, Duration) {
    let options = scenario.options(seed);
    let nodes: Vec<HostId> = (1..=options.nodes).map(HostId::new).collect();
    let machines = 1..=options.nodes + options.reserve;
    let machines: Vec<HostId> = machines.map(HostId::new).collect();
    let plan = Schedule::new(&options, &machines, seed);
    world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
    let _ = world.start(CLIENTS);

    let mut cluster = Cluster::plug(world, options);
    // Nothing was done to the cluster yet, so it has to form.
    if let Err(reason) = cluster.form(FORMS) {
        let history = Err("no client asked anything, because the cluster did not form".to_owned());
        let stuck = format!("in the beginning: {reason}");
        let evidence = evidence(&mut cluster, history, Some(stuck));
        return (evidence, Duration::ZERO);
    }

    let at_first = voting(cluster.world());
    let atlas = Atlas::new(&nodes, seed);
    let mut followers = Vec::new();
    let archive = Archive::default();
    if scenario.watched {
        followers.extend(nodes.iter().copied().map(Follower::new));
        followers.push(Follower::wandering(nodes.clone()));
        for follower in followers.iter().cloned() {
            let following = follower.follow();
            let _ = cluster.world().spawn(CLIENTS, following);
        }
        let compacting = archive.clone().compact(nodes.clone(), followers.clone());
        let _ = cluster.world().spawn(CLIENTS, compacting);
    } else if scenario.usage.requests.is_some() {
        let compacting = compact(machines.clone());
        let _ = cluster.world().spawn(CLIENTS, compacting);
    }
    // Clients also ask the machines in reserve, which answer once they have joined.
    let calm = Calm::default();
    let asked = cluster.world().now();
    let answer = if scenario.usage.requests.is_some() {
        cluster
            .world()
            .spawn(CLIENTS, ask::<E>(scenario, seed, machines, calm.clone()))
    } else {
        let settings = crate::traffic::Settings {
            clients: scenario.workload.clients,
            pause: scenario.workload.pause,
            operations: None,
            requests: Vec::new(),
            authentication: None,
        };
        crate::api::start(
            &mut cluster,
            CLIENTS,
            settings,
            span(scenario, calm.clone()),
            seed,
        )
    };
    let mut disturbed = Disturbed {
        cluster: &mut cluster,
        plan,
        nodes: &nodes,
        atlas: &atlas,
        marks: scenario.marks,
        changes_within: scenario.calm_for + scenario.converges_within,
        unfinished: None,
    };
    let lost = (scenario.disturb)(&mut disturbed, scenario.disturbed_for);
    let unfinished = disturbed.unfinished;
    calm.begin();
    let calm_since = cluster.world().now() - asked;
    let bound = scenario.calm_for + scenario.converges_within + TIMEOUT * 6;
    let history = cluster.until(bound, || answer.take());
    let history = history.unwrap_or_else(|| Err("the clients did not end".to_owned()));
    // The overtime of the clients counts as time to converge.
    let usual_end = asked + calm_since + scenario.calm_for + TIMEOUT;
    let overtime = cluster.world().now().saturating_sub(usual_end);
    let left = scenario.converges_within.saturating_sub(overtime);
    let stuck = unfinished.or_else(|| cluster.converge(left).err());
    let members: Vec<HostId> = cluster.status().iter().map(|node| node.host).collect();
    let watched = (scenario.watched && stuck.is_none())
        .then(|| last_write_is_seen(cluster.world(), &followers, &members, &archive));
    let able: BTreeSet<HostId> = nodes
        .iter()
        .copied()
        .filter(|host| !lost.contains(host))
        .collect();
    let may_be_stuck = stuck
        .as_ref()
        .is_some_and(|reason| is_legitimate(reason, &atlas, &able));
    let stuck = stuck.map(|reason| format!("after the heal: {reason}"));
    let without_quorum = without_quorum(cluster.world().absences(), nodes.len())
        .into_iter()
        .map(|outage| outage.start.saturating_sub(asked)..outage.end.saturating_sub(asked))
        .collect();
    let mut evidence = Evidence {
        may_be_stuck,
        calm_since,
        without_quorum,
        watched,
        ..evidence(&mut cluster, history, stuck)
    };
    // The wandering client has to list even where nothing fails.
    let at_one_node = followers
        .iter()
        .filter(|follower| follower.node().is_some());
    let listed = at_one_node.map(Follower::listings).sum::<u64>();
    let listed = (listed > 0).then_some((LISTED_AGAIN.to_owned(), listed));
    evidence.fired.extend(listed);
    let at_last = voting(cluster.world());
    if let (Some(first), Some(last)) = (at_first, at_last) {
        let promoted = last.difference(&first).count();
        let promoted = (promoted > 0).then_some((ROLE_CHANGED.to_owned(), promoted as u64));
        evidence.fired.extend(promoted);
    }
    (evidence, asked)
}

/// The present state of a cluster, to be judged.
fn evidence<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    history: Result<History, String>,
    stuck: Option<String>,
) -> Evidence {
    let standing = stuck.as_ref().map(|_| cluster.describe());
    let (findings, panics) = cluster.findings();
    let fired = cluster.world().fired().into_iter();
    Evidence {
        history,
        findings: findings
            .iter()
            .map(ToString::to_string)
            .chain(cluster.crowded())
            .collect(),
        panics: panics
            .iter()
            .map(|(host, text)| format!("{host} panicked: {text}"))
            .collect(),
        stuck,
        may_be_stuck: false,
        calm_since: Duration::ZERO,
        without_quorum: Vec::new(),
        standing: standing.unwrap_or_default(),
        watched: None,
        fired: fired
            .map(|(name, times)| (name.to_owned(), times))
            .collect(),
    }
}

/// Makes a last write, and waits until every watcher of a member has seen it and the archive has
/// everything that has changed.
fn last_write_is_seen<E: Engine>(
    world: &mut SimulatedWorld<E>,
    followers: &[Follower],
    members: &[HostId],
    archive: &Archive,
) -> Watched {
    let mut watched = Watched::default();
    let is_served = |node: HostId| members.contains(&node);
    let served = || {
        followers
            .iter()
            .filter(|follower| follower.node().is_some_and(is_served))
    };
    let Some(node) = served().find_map(Follower::node) else {
        return watched;
    };
    let write = last_write(node);
    if let Some(revision) = world.run(CLIENTS, TIMEOUT, write).flatten() {
        let are_behind = |follower: &&Follower| follower.last() < revision;
        world.until(watching::SEEN_WITHIN, |_| {
            (!served().any(|follower| are_behind(&follower))).then_some(())
        });
        let silent = served().filter(are_behind);
        watched.silent = silent.filter_map(Follower::node).collect();
        watched.truth = world.until(TIMEOUT, |_| archive.upto(revision));
    }
    watched.followed = followers.iter().map(Follower::so_far).collect();
    watched
}

/// The voters, as the first node reports them.
fn voting<E: Engine>(world: &mut SimulatedWorld<E>) -> Option<BTreeSet<u64>> {
    let asked = voters(HostId::new(1));
    world.run(CLIENTS, TIMEOUT, asked).flatten()
}

/// Runs all clients and answers their history. A client that was lost is replaced by a new one,
/// mostly on another node.
fn ask<E: Engine>(
    scenario: &Scenario,
    seed: Seed,
    nodes: Vec<HostId>,
    calm: Calm,
) -> impl Future<Output = Result<History, String>> + Send + use<E> {
    let span = span(scenario, calm.clone());
    let mut generator = scenario.workload.generator(&scenario.usage, span);
    let settings = Settings {
        clients: scenario.workload.clients,
        seed: seed.labelled("workload").number(),
        timeout: TIMEOUT,
    };
    async move {
        let runtime = Ticking::new();
        let mut clients = move |process: Process| -> Box<dyn Client> {
            let number = match process {
                Process::Client(number) => number as usize,
                Process::Nemesis => 0,
            };
            Box::new(EtcdClient::of(nodes.clone(), number, calm.clone()))
        };
        interpreter::run(
            &runtime,
            &settings,
            &mut clients,
            &mut generator,
            &mut |_| (),
        )
        .await
        .map_err(|error| format!("the recording is broken: {error}"))
    }
}

fn span(scenario: &Scenario, calm: Calm) -> Span {
    Span {
        time: scenario.disturbed_for + scenario.calm_for,
        calm,
        calm_for: scenario.calm_for,
        // The cluster may take as long to converge after the heal.
        overtime: scenario.converges_within,
    }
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

/// The runtime as the interpreter of workloads sees it, with the time since it began.
struct Ticking {
    started: Instant,
}

impl Ticking {
    fn new() -> Self {
        Self {
            started: runtime::now(),
        }
    }
}

impl interpreter::Runtime for Ticking {
    fn now(&self) -> Duration {
        runtime::now() - self.started
    }

    fn sleep(&self, time: Duration) -> Pending<'static, ()> {
        runtime::sleep(time)
    }

    fn spawn(&self, task: Pending<'static, ()>) {
        // A dropped handle does not end the task.
        drop(runtime::spawn(task));
    }
}
