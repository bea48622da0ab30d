//! Carries out the plan: writes its files, changes the machine, and starts and stops its programs.
//!
//! Without a complete plan the last one stays in force. So programs keep running while a
//! certificate or a seat cannot be obtained, unless the cluster's keys were replaced.
//!
//! The supervisor asserts these rules. They depend only on its own decisions, so no response and no
//! behaviour of a program can break one.
//!
//! * A program has at most one process, and the supervisor has a record of each process.
//! * A program starts only when its conditions hold, and gets SIGKILL only after SIGTERM.
//! * The plan in force runs only containerd with replaced keys.
//! * Keys are removed only when no program is left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::context::{Context, Held, OwnNode, RESTORE_INTERVAL, Seated};
use super::decide::{Action, Activity, Fact, GRACE, Run, STABLE, Seen, decide, problem};
use super::encryption;
use super::error::Error;
use super::host::{MachineChange, Process, Program};
use super::plan::{FOLDERS, Plan};
use super::progress::Running;
use super::provision::has_seat;
use crate::membership::MemberView;
use crate::runtime::{self, Instant};
use crate::tls::secrets_key;

const INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// Why the supervisor ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The node stops. Pods, their DNS, routes and keys stay.
    Stopped,
    /// The node is no member any more. Pods, routes and keys are removed.
    Removed,
}

/// The programs of one machine.
pub(super) struct Supervisor {
    context: Arc<Context>,
    plan: Arc<Plan>,
    /// The inputs of the last attempt at a plan.
    planned: Option<(Arc<MemberView>, Arc<Held>)>,
    seen: BTreeMap<Program, Seen>,
    processes: BTreeMap<Program, Box<dyn Process>>,
    probed: Instant,
    /// When all files of the plan were last seen.
    restored: Instant,
    /// Whether the present containerd has responded and has the pause image.
    has_runtime: bool,
}

impl Supervisor {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            plan: Arc::default(),
            planned: None,
            seen: BTreeMap::new(),
            processes: BTreeMap::new(),
            probed: runtime::now(),
            restored: runtime::now(),
            has_runtime: false,
        }
    }

    pub(super) async fn run(mut self, mut end: oneshot::Receiver<Ending>) {
        let machine = self.context.local.pods.as_ref();
        if let Some(pods) = machine.filter(|it| !it.drop_ins.refused.is_empty()) {
            let refused = Error::NeedsOperator(pods.drop_ins.refused.join("; "));
            self.context.report("drop-ins", &Err(refused));
        }
        let ending = loop {
            let planned = self.update_plan().await;
            self.context.report("files", &planned);
            self.collect_ends();
            self.probe().await;
            self.note_lost_rules();
            self.change_machine().await;
            if self.has_runtime {
                self.context
                    .report_start("images", &self.context.host.images());
            }
            self.step();
            if let Ok(ending) = runtime::timeout(INTERVAL, &mut end).await {
                break ending.unwrap_or(Ending::Stopped);
            }
        };
        self.finish(ending).await;
    }

    async fn update_plan(&mut self) -> Result<(), Error> {
        let context = Arc::clone(&self.context);
        let (view, held) = (context.view(), context.held());
        if let Some((old_view, old_held)) = &self.planned
            && old_view.kubernetes == view.kubernetes
            && old_view.members == view.members
            && old_view.tombstones == view.tombstones
            && Arc::ptr_eq(old_held, &held)
        {
            return self.restore_files().await;
        }
        if let Some(keys) = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref()) {
            self.plan = Arc::new(self.plan.fallback(keys.generation));
            let uses_keys = self
                .plan
                .launches
                .keys()
                .any(|it| *it != Program::Containerd);
            let is_current = self.plan.generation == keys.generation;
            assert!(is_current || !uses_keys, "a program keeps replaced keys");
        }
        // An earlier seat may have been granted for other versions.
        let me = Seated::of(&view, context.me());
        let me = me.filter(|me| has_seat(&view, context.local.seat(me.row)));
        if let Some(plan) = me.and_then(|me| Plan::of(&context.local, me, &held)) {
            for (name, content) in &plan.files {
                context.write(name, content.clone().into_bytes()).await?;
            }
            for folder in FOLDERS {
                context.prune(folder, |name| plan.files.contains_key(name))?;
            }
            context.findings().network.wanted.clone_from(&plan.network);
            self.plan = Arc::new(plan);
        }
        self.planned = Some((view, held));
        Ok(())
    }

    /// A program whose file has disappeared could never start again.
    async fn restore_files(&mut self) -> Result<(), Error> {
        if runtime::now() - self.restored >= RESTORE_INTERVAL {
            for (name, content) in &self.plan.files {
                self.context.restore(name, content.as_bytes()).await?;
            }
            self.restored = runtime::now();
        }
        Ok(())
    }

    fn collect_ends(&mut self) {
        let now = runtime::now();
        for (program, seen) in &mut self.seen {
            let (Some(run), Some(process)) = (seen.run, self.processes.get_mut(program)) else {
                continue;
            };
            if now - run.started >= STABLE {
                seen.ends = 0;
            }
            let Some(how) = process.ended() else {
                continue;
            };
            self.processes.remove(program);
            self.has_runtime &= *program != Program::Containerd;
            seen.run = None;
            if run.terminated.is_none() {
                note_end(*program, seen, how);
            }
        }
    }

    async fn probe(&mut self) {
        if runtime::now() - self.probed < PROBE_INTERVAL {
            return;
        }
        let (context, plan) = (Arc::clone(&self.context), Arc::clone(&self.plan));
        // A kubelet registers only at its start, so one whose Node was deleted needs a restart.
        let lacks_node = context.findings().own_node == OwnNode::Missing;
        let (mut programs, mut probes) = (Vec::new(), Vec::new());
        for (program, launch) in &plan.launches {
            if let Some(request) = &launch.liveness
                && self.processes.contains_key(program)
            {
                programs.push(*program);
                probes.push(context.probe(request.clone()));
            }
        }
        let results = join_all(probes).await;
        self.probed = runtime::now();
        for (program, is_alive) in programs.into_iter().zip(results) {
            let Some(run) = &mut self.seen.entry(program).or_default().run else {
                continue;
            };
            let cpu_time = self.processes[&program].cpu_time();
            run.activity.note(is_alive, cpu_time, self.probed);
            if is_alive && !(lacks_node && program == Program::Kubelet) {
                run.alive = Some(self.probed);
            }
        }
    }

    /// In a mode that the operator has chosen, kube-proxy has no table in nftables.
    fn note_lost_rules(&mut self) {
        let lost = self.context.findings().network.rules_lost.take();
        if let Some(lost) = lost
            && let Some(launch) = self.plan.launches.get(&Program::Proxy)
            && let Some(mode) = launch
                .arguments
                .iter()
                .rfind(|it| it.starts_with("--proxy-mode"))
            && let Some(run) = &mut self.seen.entry(Program::Proxy).or_default().run
        {
            run.has_lost_rules |= mode.ends_with("=nftables") && run.started < lost;
        }
    }

    async fn change_machine(&mut self) {
        let context = Arc::clone(&self.context);
        if !self.has_runtime && self.processes.contains_key(&Program::Containerd) {
            let outcome = context.host.perform(MachineChange::PrepareRuntime).await;
            self.has_runtime = outcome.is_ok();
            context.report_start("runtime", &outcome);
        }
    }

    fn facts(&self) -> BTreeSet<Fact> {
        let has_leader = self.context.node.leader().is_some();
        let findings = self.context.findings();
        let is_registered = matches!(findings.own_node, OwnNode::NotReady | OwnNode::Ready);
        let facts = [
            (Fact::Store, has_leader),
            (Fact::OwnApi, findings.servers.is_own_ready()),
            (Fact::AnyApi, findings.servers.ready().is_some()),
            (Fact::Runtime, self.has_runtime),
            // One route that fails must not keep DNS from starting.
            (Fact::Network, findings.network.was_set),
            (Fact::Registered, is_registered),
        ];
        let facts = facts.into_iter();
        facts
            .filter_map(|(fact, holds)| holds.then_some(fact))
            .collect()
    }

    fn step(&mut self) {
        let (facts, now, plan) = (self.facts(), runtime::now(), Arc::clone(&self.plan));
        for program in plan.launches.keys() {
            self.seen.entry(*program).or_default();
        }
        for (&program, seen) in &mut self.seen {
            let wanted = plan.launches.get(&program);
            if let Some(launch) = wanted.filter(|it| it.fingerprint != seen.settings) {
                // New settings wait for no backoff, and are not blamed for earlier ends.
                (seen.settings, seen.ends, seen.last_end) = (launch.fingerprint, 0, None);
            }
            if let Some(run) = &mut seen.run {
                run.has_turn = run.epoch < self.context.findings().due_epoch;
            }
            let process = self.processes.get_mut(&program);
            assert_eq!(
                process.is_some(),
                seen.run.is_some(),
                "records of {program} differ"
            );
            match (decide(wanted, seen, &facts, now), wanted, process) {
                (Some(Action::Start), Some(launch), process) => {
                    assert!(process.is_none(), "{program} would run twice");
                    let is_allowed = launch.needs.iter().all(|fact| facts.contains(fact));
                    assert!(is_allowed, "{program} starts before its conditions hold");
                    match self.context.host.start(program, &launch.arguments) {
                        Ok(process) => {
                            tracing::info!(%program, "started");
                            self.processes.insert(program, process);
                            seen.run = Some(Run {
                                fingerprint: launch.fingerprint,
                                started: now,
                                alive: None,
                                activity: Activity::default(),
                                has_lost_rules: false,
                                terminated: None,
                                epoch: launch.epoch,
                                has_turn: false,
                            });
                        }
                        Err(error) => note_end(program, seen, error.to_string()),
                    }
                }
                (Some(Action::Terminate(reason)), _, Some(process)) => {
                    tracing::info!(%program, reason, "stopping a program");
                    process.terminate();
                    if let Some(run) = &mut seen.run {
                        run.terminated = Some(now);
                    }
                }
                (Some(Action::Kill), _, Some(process)) => {
                    let was_asked = seen.run.is_some_and(|run| run.terminated.is_some());
                    assert!(was_asked, "{program} gets SIGKILL before SIGTERM");
                    process.kill();
                }
                _ => {}
            }
            let problem = wanted.and_then(|launch| problem(launch, seen, &facts));
            self.context.note(program.name(), problem);
        }
        let seen = self.seen.clone();
        self.context.findings().running = Running { plan, seen };
    }

    async fn finish(mut self, ending: Ending) {
        let context = Arc::clone(&self.context);
        let removes_pods = ending == Ending::Removed && context.local.pods.is_some();
        if removes_pods {
            // The kubelet would start the pods again.
            self.stop(|program| program != Program::Containerd).await;
            context.report(
                "runtime",
                &context.host.perform(MachineChange::RemovePods).await,
            );
        }
        if ending == Ending::Stopped
            && let Some(mut dns) = self.processes.remove(&Program::Dns)
        {
            dns.detach();
        }
        self.stop(|_| true).await;
        if removes_pods {
            context.report(
                "network",
                &context.host.perform(MachineChange::RemoveNetwork).await,
            );
        }
        if ending == Ending::Removed {
            super::network::remove_control_plane(&context).await;
            assert!(self.processes.is_empty(), "a program outlives its keys");
            let copy = encryption::is_held_elsewhere(&context).then_some(secrets_key::FOLDER);
            for folder in FOLDERS.into_iter().chain(["pki"]).chain(copy) {
                context.report("files", &context.prune(folder, |_| false));
            }
        }
    }

    /// Stops the chosen programs. Those that outlast the grace period are killed.
    async fn stop(&mut self, is_chosen: fn(Program) -> bool) {
        let all = std::mem::take(&mut self.processes).into_iter();
        let (mut chosen, others): (BTreeMap<_, _>, _) = all.partition(|(it, _)| is_chosen(*it));
        self.processes = others;
        for process in chosen.values_mut() {
            process.terminate();
        }
        let deadline = runtime::now() + GRACE;
        while !chosen.is_empty() && runtime::now() < deadline {
            runtime::sleep(INTERVAL / 5).await;
            chosen.retain(|_, process| process.ended().is_none());
        }
    }
}

/// Counts an end that nobody asked for. A program that keeps ending is logged ever more rarely.
fn note_end(program: Program, seen: &mut Seen, how: String) {
    seen.ends = seen.ends.saturating_add(1);
    if seen.ends.is_power_of_two() {
        tracing::warn!(%program, times = seen.ends, %how, "a program has ended and starts again");
    }
    seen.last_end = Some((runtime::now(), how));
}
