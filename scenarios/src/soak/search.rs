//! A search: fresh seeds, and branches of runs that have reached something rare.
//!
//! A bug often needs a rare state and then a fault at the right step. A fresh seed needs luck for
//! both. A branch repeats a run that had the first piece of luck, and draws only the second.
//! Antithesis and moonpool explore in this way.
//!
//! The search first draws a step, and then a pair that ends with this step. Both draws prefer what
//! few runs have reached and few branches have tried, and what is cheap. Without the first draw, a
//! frequent step would get most branches, because it has most pairs.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_reports::soak::{Corpus, CorpusEntry, RunId};
use quorate_reports::{RunReport, Verdict};
use quorate_sim::buggify::time;
use quorate_sim::seed::Seed;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::{Schedule, Turn};
use crate::scenario::names::{self, BRANCHED};
use crate::scenario::{Branch, Overrides, Scenario, Setup};
use crate::worlds::disturb::AFTER_BRANCH;
use crate::worlds::reached::THEN;

/// The share of branches in the work of a search, unless a command says otherwise.
pub const BRANCH_PERCENT: u32 = 50;
/// The most branches of one run.
const DEEPEST: usize = 4;
/// Branches begin when so many runs, and two more for each scenario, have reached one event. Before
/// that everything looks rare, and a fresh seed has more to offer: other requests and settings.
const WARM_UP: u32 = 8;

/// Yields runs, and learns from their reports.
#[derive(Debug)]
pub struct Search<'a> {
    scenarios: &'a [&'a Scenario],
    schedule: Schedule,
    percent: u32,
    /// The events of all branches and of all other runs. Unlike CPU time they repeat.
    branched: u64,
    fresh: u64,
    rng: SmallRng,
    corpus: Corpus,
    /// The runs of another build's corpus that were not made again yet. The last one has reached
    /// most that is rare, for its cost.
    inherited: Vec<Turn>,
}

impl<'a> Search<'a> {
    /// A search in which branches get `percent` of the work. The other runs come from `schedule`,
    /// which has the weights of `scenarios`. The search ends with the schedule.
    #[must_use]
    pub fn new(scenarios: &'a [&'a Scenario], schedule: Schedule, percent: u32) -> Self {
        Self {
            scenarios,
            rng: Seed::new(schedule.first).labelled("search").rng(),
            schedule,
            percent,
            branched: 0,
            fresh: 0,
            corpus: Corpus::new(),
            inherited: Vec::new(),
        }
    }

    /// Goes on from the corpus of an earlier search. On another build a run may reach other things,
    /// so it enters the corpus only after it was made again.
    pub fn inherit(&mut self, corpus: &Corpus, is_same_build: bool) {
        if is_same_build {
            return self.corpus.clone_from(corpus);
        }
        let mut worth = BTreeMap::<_, f64>::new();
        for entry in corpus.values() {
            *worth.entry(&entry.run).or_default() +=
                1.0 / (1.0 + f64::from(entry.runs)).sqrt() / (1.0 + entry.cost as f64);
        }
        let mut runs = Vec::from_iter(worth);
        runs.sort_by(|one, other| one.1.total_cmp(&other.1));
        self.inherited = runs.iter().filter_map(|it| self.turn(it.0, true)).collect();
    }

    /// The corpus so far.
    #[must_use]
    pub fn corpus(&self) -> &Corpus {
        &self.corpus
    }

    /// A known run. `None` if this search lacks its scenario, its world or one of its events.
    #[must_use]
    pub fn turn(&self, run: &RunId, is_inherited: bool) -> Option<Turn> {
        let scenario = self
            .scenarios
            .iter()
            .position(|it| it.name == run.scenario)?;
        let added = run
            .branches
            .get(self.scenarios[scenario].branches.len()..)?;
        let branches: Vec<Branch> = added
            .iter()
            .map(|it| it.parse().ok())
            .collect::<Option<_>>()?;
        let world = run.world.parse().ok()?;
        let fits = self.schedule.worlds.contains(&world) && branches.is_sorted_by_key(|it| it.at);
        let seed = Seed::new(run.seed);
        fits.then_some(Turn {
            scenario,
            seed,
            world,
            branches,
            is_inherited,
        })
    }

    /// The scenario of a run, with the run's branches.
    #[must_use]
    pub fn scenario(&self, turn: &Turn) -> Scenario {
        let mut scenario = self.scenarios[turn.scenario].clone();
        let branch = turn.branches.clone();
        scenario.branches.extend_from_slice(&branch);
        scenario.arguments += &Overrides {
            branch,
            ..Overrides::default()
        }
        .to_string();
        scenario
    }

    /// The words that name a run on a command line.
    #[must_use]
    pub fn arguments(&self, turn: &Turn) -> Vec<String> {
        let name = self.scenarios[turn.scenario].arguments.clone();
        let first = [
            name,
            format!("--seed={}", turn.seed),
            format!("--world={}", turn.world),
        ];
        let branches = turn.branches.iter().map(|it| format!("--branch={it}"));
        first.into_iter().chain(branches).collect()
    }

    /// Learns from the report of a run.
    pub fn learn(&mut self, turn: &Turn, report: &RunReport) {
        if turn.branches.is_empty() && !turn.is_inherited {
            self.schedule.charge(turn, report.cpu_seconds);
            self.fresh += report.trace_events;
        } else {
            self.branched += report.trace_events;
        }
        // The branches of a failure would mostly show the same failure.
        let setup = Setup::new(self.scenarios[turn.scenario], turn.seed, turn.world);
        if report.verdict != Verdict::Pass || !setup.may_aim() || turn.branches.len() >= DEEPEST {
            return;
        }
        for (reached, at) in &report.reached {
            // A branch forms the cluster, runs until the moment and a little more, and heals.
            let seconds = (Duration::from_millis(*at) + AFTER_BRANCH * 2).as_secs_f64();
            let new = CorpusEntry {
                run: report.into(),
                at: *at,
                cost: (report.trace_events as f64 * (seconds / report.simulated_seconds).min(1.0))
                    as u64,
                runs: 0,
                branches: 0,
            };
            let entry = self
                .corpus
                .entry(reached.clone())
                .or_insert_with(|| new.clone());
            entry.runs = entry.runs.saturating_add(1);
            // Cheap runs are preferred, and no run stays for ever.
            let (old, cost) = (entry.cost as f64 + 1.0, new.cost as f64);
            if self.rng.random_bool((old / (old + cost)).powi(2)) {
                (entry.run, entry.at, entry.cost) = (new.run, new.at, new.cost);
            }
        }
    }

    fn branch(&mut self) -> Option<Turn> {
        let least = WARM_UP + 2 * self.scenarios.len() as u32;
        if self.corpus.values().all(|entry| entry.runs < least) {
            return None;
        }
        let mut steps: BTreeMap<&str, Vec<(&String, &CorpusEntry)>> = BTreeMap::new();
        for (reached, entry) in self
            .corpus
            .iter()
            .filter(|(_, it)| self.turn(&it.run, false).is_some())
        {
            let step = reached.rsplit(THEN).next()?;
            steps.entry(step).or_default().push((reached, entry));
        }
        steps.retain(|step, _| names::event(step).is_ok());
        let steps = Vec::from_iter(steps);
        let drawn = steps.choose_weighted(&mut self.rng, |(_, entries)| {
            let runs = entries.iter().map(|(_, it)| it.runs).max().unwrap_or(0);
            let branches: f64 = entries.iter().map(|(_, it)| f64::from(it.branches)).sum();
            let cost = entries.iter().map(|(_, it)| it.cost).min().unwrap_or(0);
            1.0 / (1.0 + f64::from(runs) + branches) / (1.0 + cost as f64)
        });
        let (step, entries) = drawn.ok()?;
        let drawn = entries.choose_weighted(&mut self.rng, |(_, it)| {
            1.0 / (1.0 + f64::from(it.runs) + f64::from(it.branches)) / (1.0 + it.cost as f64)
        });
        let (reached, entry) = *drawn.ok()?;
        let mut turn = self.turn(&entry.run, false)?;
        let (mut at, mut event) = (Duration::from_millis(entry.at), Some((*step).to_owned()));
        // Some bugs need another order of what comes just before the step, and no fault.
        if self.rng.random_ratio(1, 5) {
            (at, event) = (at.saturating_sub(time(&mut self.rng, 500)), None);
        }
        let at = at.max(
            self.scenario(&turn)
                .branches
                .last()
                .map_or(at, |last| last.at),
        );
        let seed = Seed::new(self.rng.random_range(0..1_000_000));
        turn.branches.push(Branch { at, event, seed });
        let entry = self.corpus.get_mut(&reached.clone())?;
        entry.branches = entry.branches.saturating_add(1);
        Some(turn)
    }
}

impl Iterator for Search<'_> {
    type Item = Turn;

    fn next(&mut self) -> Option<Turn> {
        let is_behind =
            self.branched * 100 < (self.branched + self.fresh + 1) * u64::from(self.percent);
        // Branches that abort report no work, and must not keep the schedule from ending.
        if !is_behind || self.rng.random_ratio(1, 10) {
            return self.schedule.next();
        }
        let may_branch = self.inherited.is_empty() || self.rng.random();
        let branch = may_branch.then(|| self.branch()).flatten();
        branch
            .or_else(|| self.inherited.pop())
            .or_else(|| self.schedule.next())
    }
}

impl Turn {
    /// Whether the run is of another build, and has not come to one of its branches. Such a run
    /// does not exist in this build, and counts only if it has failed.
    #[must_use]
    pub fn is_obsolete(&self, report: &RunReport) -> bool {
        let taken = report.faults.get(BRANCHED).copied().unwrap_or(0);
        self.is_inherited
            && report.verdict == Verdict::Unknown
            && taken < report.branches.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::catalog;
    use crate::soak::Sharing;

    #[test]
    fn branches_go_to_the_rare_step_and_another_build_makes_its_run_again_first() {
        let scenarios = [catalog::find("crash").unwrap()];
        let (shard, worlds) = ("0/1".parse().unwrap(), crate::EngineName::ALL.to_vec());
        let schedule = Schedule::new([1], Sharing::Time, &(1..101), shard, worlds);
        let mut search = Search::new(&scenarios, schedule.clone(), 100);
        for turn in schedule.clone() {
            let setup = Setup::new(scenarios[0], turn.seed, turn.world);
            let mut report = crate::run::not_run(&setup, String::new());
            let step = if report.seed == 7 { "installed" } else { "led" };
            (report.verdict, report.reached) = (Verdict::Pass, [(step.to_owned(), 900)].into());
            search.learn(&turn, &report);
        }
        let rare = search
            .by_ref()
            .take(20)
            .filter(|it| it.seed == Seed::new(7));
        assert!(rare.filter(|it| it.branches.len() == 1).count() > 12);

        let mut next = Search::new(&scenarios, schedule, 100);
        next.inherit(search.corpus(), false);
        assert!(next.corpus().is_empty());
        let first = next.find(|turn| turn.is_inherited).unwrap();
        assert_eq!((first.seed, first.branches), (Seed::new(7), vec![]));
    }
}
