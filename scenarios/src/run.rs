//! One run, from its setup to its verdict: a world performs it, and the judge reads the evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::History;
use quorate_reports::{RunReport, Verdict};
use quorate_sim::cpu::thread_cpu_time;
use quorate_sim::determinism::Recording;
use quorate_sim::engine::{Madsim, Turmoil};
use quorate_sim::storage::{Explored, Subject};
use quorate_sim::trace::{Detail, Keep, Place, Trace};

use crate::judge::{Judgement, counts, judge};
use crate::scenario::Setup;
use crate::scenario::engine::EngineName;
use crate::worlds::evidence::{Evidence, Transcript};
use crate::worlds::{processes, simulated};

/// The count of the histories of a store that runs alone.
const HISTORIES: &str = "histories";

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Run {
    /// The report.
    pub report: RunReport,
    /// The verdict of each judge.
    pub judged: Report,
    /// The history that shows the verdict: see [`Judgement::history`].
    pub history: History,
    /// The facts that were judged.
    pub evidence: Evidence,
    /// The trace and the log.
    pub transcript: Transcript,
}

/// Performs and judges a run. The trace keeps as many events as `keep` says.
///
/// # Panics
/// When the harness itself is broken.
#[must_use]
pub fn run(setup: &Setup<'_>, keep: Keep) -> Run {
    if let Some(store) = setup.scenario.store {
        return run_alone(setup, store);
    }
    let (evidence, transcript) = match setup.world {
        EngineName::Madsim => simulated::perform::<Madsim>(setup, keep),
        EngineName::Turmoil => simulated::perform::<Turmoil>(setup, keep),
        EngineName::Processes => processes::perform(setup, keep),
    };
    Run::judge(setup, evidence, transcript)
}

/// Runs a store without a cluster. Its model is its judge, and its trace has the counts.
fn run_alone(setup: &Setup<'_>, store: Subject) -> Run {
    let seed = setup.seed.labelled(setup.world.name());
    let Explored {
        counts,
        failure,
        cpu,
    } = store.explore(seed, setup.scenario.bug.as_deref());
    let trace = Trace::new(Keep::All);
    for (name, times) in &counts {
        trace.record(Duration::ZERO, Place::World, name, Detail::Number(*times));
    }
    let histories = counts.get(HISTORIES).copied().unwrap_or(0);
    let part = match failure {
        Some(failure) => Report::fail(failure),
        None if histories == 0 => Report::unknown("no history has run"),
        None => Report::pass(),
    };
    let judgement = Judgement {
        report: Report::over(BTreeMap::from([("store".to_owned(), part)])),
        history: History::default(),
    };
    let evidence = Evidence {
        told: [(HISTORIES.to_owned(), histories)].into(),
        ..Evidence::of(Ok(History::default()), None)
    };
    let transcript = Transcript {
        recording: Recording::of(&trace),
        log: Vec::new(),
        simulated: Duration::ZERO,
        cpu,
        program: None,
    };
    Run::of(setup, judgement, evidence, transcript)
}

impl Run {
    /// Judges what a world has left behind.
    #[must_use]
    pub fn judge(setup: &Setup<'_>, evidence: Evidence, mut transcript: Transcript) -> Self {
        let before = thread_cpu_time();
        let judgement = judge(setup, &evidence);
        transcript.cpu += thread_cpu_time().saturating_sub(before);
        Self::of(setup, judgement, evidence, transcript)
    }

    fn of(
        setup: &Setup<'_>,
        judgement: Judgement,
        evidence: Evidence,
        transcript: Transcript,
    ) -> Self {
        let (reason, lines) = judgement.words();
        let Judgement {
            report: judged,
            history,
        } = judgement;
        let parts = judged.parts.iter();
        let mut report = RunReport {
            verdict: judged.verdict,
            evidence: lines,
            operations: counts(evidence.history.as_ref().unwrap_or(&history)),
            checks: parts.map(|(name, it)| (name.clone(), it.verdict)).collect(),
            faults: evidence.fired.clone(),
            recoveries: evidence.told.clone(),
            trace_digest: transcript.recording.digest.to_string(),
            trace_events: transcript.recording.events,
            simulated_seconds: transcript.simulated.as_secs_f64(),
            cpu_seconds: transcript.cpu.as_secs_f64(),
            reached: evidence.faults.reached.clone(),
            ..not_run(setup, reason)
        };
        if let Some(Ok(later)) = evidence
            .sequel
            .as_ref()
            .map(|it| it.history.as_ref().map(counts))
        {
            report.operations.ok += later.ok;
            report.operations.failed += later.failed;
            report.operations.unknown += later.unknown;
        }
        if let Some(program) = &transcript.program {
            report.repeat += &format!(" --target {program}");
            report.options += &format!(" target={program}");
        }
        Self {
            report,
            judged,
            history,
            evidence,
            transcript,
        }
    }
}

/// The report of a run that the harness could not perform.
#[must_use]
pub fn not_run(setup: &Setup<'_>, reason: String) -> RunReport {
    RunReport {
        format: quorate_reports::run::FORMAT,
        scenario: setup.scenario.name.clone(),
        seed: setup.seed.number(),
        world: setup.world.name().to_owned(),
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
        reached: BTreeMap::new(),
        branches: setup
            .scenario
            .branches
            .iter()
            .map(ToString::to_string)
            .collect(),
        options: setup.to_string(),
        repeat: setup.repeat(),
    }
}
