//! Makes a failing run small: fewer faults, operations, clients and nodes, and less time.
//!
//! The first step lists the faults that the seed had drawn. Then each pass proposes smaller
//! scenarios, and keeps one if its run fails in the same way. Passes are repeated until none
//! succeeds. Any change shifts the timing of the whole run, so a failure that needs a rare race
//! shrinks less than one that needs only an order of events.
//!
//! For the same reason a smaller run that passes says nothing about still smaller ones, which the
//! value trees of `proptest` assume. So the search makes the failure more likely first, by dropping
//! the kinds of requests that it does not need. Then it tries short runs with further seeds.

use std::time::Duration;

use quorate_reports::{RunReport, Verdict};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

use crate::clients::etcd::stated;
use crate::run::{Run, run};
use crate::scenario::engine::EngineName;
use crate::scenario::{Branch, Expect, RequestKind, Scenario, Setup, Sql};
use crate::worlds::evidence::with_listed_faults;

/// So few operations are read at a glance.
const FEW: u64 = 10;
/// How many seeds a run with so few operations gets.
const SEEDS: u64 = 16;
/// How many branches from a moment have to fail, for the failure to count as certain there.
pub const BRANCHES: u64 = 4;
/// How exactly that moment is sought.
const RESOLUTION: Duration = Duration::from_millis(200);

/// A small scenario that fails like a larger one.
#[derive(Debug, Clone)]
pub struct Shrunk {
    /// The scenario, with its seed and world. [`Scenario::to_toml`] makes a regression file of it.
    pub scenario: Scenario,
    /// The report of its run.
    pub report: RunReport,
    /// The number of faults in its run, with the effects of fault points.
    pub faults: usize,
    /// The number of operations in its run, without the calls that a workload makes in any case.
    pub operations: u64,
    /// How many runs the search took.
    pub runs: u32,
    /// Whether the search has ended before its CPU time did.
    pub is_complete: bool,
    /// The earliest tried moment of the large run from which all of [`BRANCHES`] other seeds fail
    /// in the same way, on the clock of its trace. The cause is likely to be just before it.
    pub certain_from: Option<Duration>,
}

/// Shrinks a failing run. No further run begins after `within` of CPU time. Returns `None` if the
/// run does not fail.
///
/// # Panics
/// When the harness itself is broken.
#[must_use]
pub fn shrink(
    scenario: &Scenario,
    seed: Seed,
    engine: EngineName,
    within: Duration,
) -> Option<Shrunk> {
    let first = run(&Setup::new(scenario, seed, engine), Keep::Last(1));
    let mut search = Shrinker {
        failure: failures(&first).into_iter().next()?,
        best: scenario.clone(),
        calls: first.history.clients().count() as u64,
        run: first,
        seed,
        engine,
        left: within,
        runs: 1,
    };
    let certain_from = search.certain_from(within * 2 / 3);
    search.list_faults();
    search.list_requests();
    loop {
        let before = search.best.clone();
        // The passes that gain most come first, because the time may run out.
        search.drop_faults();
        search.drop_requests();
        search.drop_sql();
        search.drop_operations();
        search.shorten();
        search.simplify();
        if search.best == before && !search.try_other_seeds() {
            break;
        }
    }
    Some(search.finish(certain_from))
}

/// The ways in which a run has failed, each in a few words that hold no number or name. A broken
/// invariant comes first, because the other failures tend to follow from it. An error
/// without a fault comes last for the same reason.
fn failures(run: &Run) -> Vec<String> {
    let parts = run.judged.parts.iter();
    let mut failed = Vec::from_iter(parts.filter(|(_, part)| part.verdict == Verdict::Fail));
    failed.sort_by_key(|(check, part)| {
        (
            *check != "invariants",
            part.reason.contains("no fault was on its path"),
        )
    });
    let kind = |check: &str, reason: &str| match check {
        "invariants" | "liveness" => format!("{check}: {}", first_words(reason)),
        // These reasons describe one operation. Only its kind stays the same from run to run.
        _ => format!("{check}: {}", reason.split(' ').next().unwrap_or_default()),
    };
    failed
        .iter()
        .map(|(check, part)| kind(check, &part.reason))
        .collect()
}

fn first_words(reason: &str) -> String {
    let says_what = |word: &&str| {
        !["at", "on"].contains(word) && !word.contains(|letter: char| letter.is_ascii_digit())
    };
    Vec::from_iter(reason.split(' ').filter(says_what).take(3)).join(" ")
}

/// The smallest failing scenario so far.
struct Shrinker {
    failure: String,
    best: Scenario,
    run: Run,
    seed: Seed,
    engine: EngineName,
    /// The calls of the first run. A run that ends early does not count its calls.
    calls: u64,
    /// The CPU time that is left.
    left: Duration,
    runs: u32,
}

impl Shrinker {
    /// Keeps a change if the scenario is another one, is valid, and fails in the same way.
    fn attempt(&mut self, change: impl FnOnce(&mut Scenario)) -> bool {
        self.attempt_with(self.seed, change)
    }

    /// The same with a seed, which is kept with the change.
    fn attempt_with(&mut self, seed: Seed, change: impl FnOnce(&mut Scenario)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        let is_valid = candidate.check(&self.engine.kinds()).is_ok();
        if candidate == self.best || !is_valid || self.left.is_zero() {
            return false;
        }
        let Some(ran) = self.failing_run(&candidate, seed) else {
            return false;
        };
        (self.best, self.run, self.seed) = (candidate, ran, seed);
        true
    }

    /// Performs a run, and returns it if it fails in the same way.
    fn failing_run(&mut self, scenario: &Scenario, seed: Seed) -> Option<Run> {
        let mut setup = Setup::new(scenario, seed, self.engine);
        setup.ends_early = ["invariants", "liveness"]
            .iter()
            .any(|it| self.failure.starts_with(it));
        let ran = run(&setup, Keep::Last(1));
        let cost = ran.report.cpu_seconds.max(super::LEAST_COST);
        self.left = self.left.saturating_sub(Duration::from_secs_f64(cost));
        self.runs += 1;
        failures(&ran).contains(&self.failure).then_some(ran)
    }

    /// Bisects the time of the faults for the first moment whose branches all fail. Leaves at least
    /// `reserve` of the CPU time.
    fn certain_from(&mut self, reserve: Duration) -> Option<Duration> {
        let (begun, mut certain) = (self.run.evidence.faults.begun, None);
        let (mut early, mut late) = (Duration::ZERO, self.best.time.faults);
        while late - early >= RESOLUTION && self.left > reserve {
            let at = early + part(late - early, 2);
            let all_fail = (1..=BRANCHES).map(Seed::new).all(|seed| {
                let mut branched = self.best.clone();
                branched.branches.retain(|branch| branch.at < at);
                branched.branches.push(Branch {
                    at,
                    event: None,
                    seed,
                });
                self.failing_run(&branched, self.seed).is_some()
            });
            match all_fail {
                true => (late, certain) = (at, Some(begun + at)),
                false => early = at,
            }
        }
        certain
    }

    fn list_faults(&mut self) {
        let stated = with_listed_faults(&self.best, self.seed, &self.run.evidence.faults);
        self.attempt(|scenario| *scenario = stated);
    }

    /// The same for the kinds of requests.
    fn list_requests(&mut self) {
        let workload = stated(&self.best.workload, self.seed);
        self.attempt(|scenario| scenario.workload = workload);
    }

    /// Drops half of the kinds of requests, then quarters, down to single ones.
    fn drop_requests(&mut self) {
        let mut kinds = self.best.workload.requests.clone();
        kinds.sort();
        kinds.dedup();
        let mut size = kinds.len();
        while size > 1 {
            size = size.div_ceil(2);
            for dropped in kinds.clone().chunks(size) {
                let stays = |kind: &RequestKind| !dropped.contains(kind);
                // An empty list would mean all kinds.
                if kinds.iter().any(stays)
                    && self.attempt(|scenario| scenario.workload.requests.retain(stays))
                {
                    kinds.retain(stays);
                }
            }
        }
        if kinds.len() == 1 {
            self.attempt(|scenario| scenario.workload.requests = kinds);
        }
    }

    /// Looks for a seed that fails with few operations, or else with half of them.
    fn try_other_seeds(&mut self) -> bool {
        let (now, first) = (self.operations(), self.seed.number());
        let mut aims = vec![FEW, (now / 2).max(FEW)];
        aims.dedup();
        aims.retain(|fewer| *fewer < now);
        aims.into_iter().any(|fewer| {
            (1..=SEEDS).any(|step| {
                let seed = Seed::new(first.wrapping_add(step));
                self.attempt_with(seed, |scenario| scenario.workload.operations = Some(fewer))
            })
        })
    }

    /// A cluster has to refuse only because of its faults. Without them the run fails for no bug.
    fn may_change_faults(&self) -> bool {
        self.best.expect == Expect::Convergence
    }

    fn shorten(&mut self) {
        self.attempt(|scenario| {
            scenario.time.healed = scenario.time.healed.min(Duration::from_secs(1));
        });
        if !self.may_change_faults() {
            return;
        }
        for quarters in [2, 3] {
            while self
                .attempt(|scenario| scenario.end_faults_at(part(scenario.time.faults, quarters)))
            {
            }
        }
        // Moves each fault, with all later ones, halfway to the one before it.
        for index in 0..self.best.listed.len() {
            self.attempt(|scenario| {
                let before = scenario.listed[..index]
                    .last()
                    .map_or(Duration::ZERO, |fault| fault.at);
                let gap = scenario.listed[index].at.saturating_sub(before);
                let gained = part(gap, 2);
                for fault in &mut scenario.listed[index..] {
                    fault.at = fault.at.saturating_sub(gained);
                }
                scenario.end_faults_at(scenario.time.faults - gained);
            });
        }
    }

    /// Drops all items of a list, then halves, then quarters, down to single ones.
    fn drop_from<T>(&mut self, list: impl Fn(&mut Scenario) -> &mut Vec<T>) {
        let mut size = list(&mut self.best).len();
        while size > 0 {
            let mut start = 0;
            while start < list(&mut self.best).len() {
                let end = list(&mut self.best).len().min(start + size);
                if !self.attempt(|scenario| drop(list(scenario).drain(start..end))) {
                    start = end;
                }
            }
            // A long list that resists is left for a later pass, whose runs are cheaper.
            let is_long = list(&mut self.best).len() > 8 * size;
            size = if size == 1 || is_long {
                0
            } else {
                size.div_ceil(2)
            };
        }
    }

    fn drop_faults(&mut self) {
        self.attempt(|scenario| scenario.points.clear());
        self.drop_from(|scenario| &mut scenario.branches);
        if self.may_change_faults() {
            self.drop_from(|scenario| &mut scenario.listed);
            for index in 0..self.best.listed.len() {
                self.drop_from(|scenario| &mut scenario.listed[index].then);
            }
        }
        self.drop_from(|scenario| &mut scenario.points);
    }

    /// Ends the clients sooner, or lets them ask more seldom.
    fn drop_operations(&mut self) {
        loop {
            let now = self.operations();
            let mut proposals = vec![
                (0, 1),
                (now / 4, 4),
                (now / 2, 1),
                (now / 2, 2),
                (now * 3 / 4, 1),
            ];
            proposals.retain(|(fewer, _)| *fewer < now);
            let succeeds = |(fewer, slower): (u64, u32)| {
                self.attempt(|scenario| {
                    scenario.workload.operations = Some(fewer);
                    scenario.workload.pause *= slower;
                })
            };
            if !proposals.into_iter().any(succeeds) {
                return;
            }
        }
    }

    /// Drops the clients of SQL, or else lets every seed have them and ends them sooner.
    fn drop_sql(&mut self) {
        if self.attempt(|scenario| scenario.sql = Sql::default()) || self.best.sql == Sql::default()
        {
            return;
        }
        self.attempt(|scenario| scenario.sql.percent = 100);
        while self.attempt(|it| it.sql.operations = Some(it.sql.operations.unwrap_or(128) / 2)) {}
    }

    fn simplify(&mut self) {
        if self.best.options(self.seed).buggify {
            self.attempt(|scenario| scenario.faults.points = Some(false));
        }
        self.attempt(|scenario| scenario.disaster = None);
        self.attempt(|scenario| scenario.workload.authentication = Some(false));
        self.attempt(|scenario| scenario.cluster.kubernetes = false);
        self.attempt(|scenario| scenario.cluster.reserve = Some(0));
        while self.attempt(|scenario| scenario.workload.clients /= 2) {}
        for fewer in [1, 3] {
            let nodes = self.best.options(self.seed).nodes;
            if fewer < nodes && self.may_change_faults() {
                self.attempt(|scenario| scenario.cluster.nodes = Some(fewer));
            }
        }
    }

    fn operations(&self) -> u64 {
        let counts = &self.run.report.operations;
        let calls = match self.run.evidence.history {
            Ok(_) => counts.ok + counts.failed + counts.unknown,
            Err(_) => self.calls,
        };
        calls.min(self.best.workload.operations.unwrap_or(u64::MAX))
    }

    fn finish(self, certain_from: Option<Duration>) -> Shrunk {
        let operations = self.operations();
        let mut scenario = Scenario {
            story: format!(
                "shrunk from {}, which failed in {}",
                self.best.name, self.failure
            ),
            seed: Some(self.seed.number()),
            world: Some(self.engine),
            weight: 1,
            // These counts were about the faults of the large scenario.
            reaches: Vec::new(),
            needs: [].into(),
            ..self.best
        };
        // Marks prolong drawn faults, and so belong to the run.
        if !scenario.faults.swarm && scenario.faults.draw.is_empty() {
            scenario.marks.clear();
        }
        Shrunk {
            scenario,
            faults: self.run.evidence.faults.injected.len() + self.run.evidence.faults.points.len(),
            certain_from,
            is_complete: !self.left.is_zero(),
            report: self.run.report,
            operations,
            runs: self.runs,
        }
    }
}

/// So many quarters of a time, rounded down to a tenth of a second.
fn part(time: Duration, quarters: u32) -> Duration {
    let tenths = (time * quarters / 4).as_millis() / 100;
    Duration::from_millis(100) * u32::try_from(tenths).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_one_kind_have_the_same_words() {
        let first = first_words("at 9.6 on n2: one leader: in term 3 both lead");
        assert_eq!(
            first,
            first_words("at 1.2 on n1: one leader: in term 4 both lead")
        );
        assert_ne!(first, first_words("at 9.6 on n2: kept vote: n2 promised"));
    }
}
