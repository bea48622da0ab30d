//! The runs of a soak: which scenario, seed and engine come next.
//!
//! [`search`] adds branches of earlier runs. [`shrink`] makes a failing run small. [`coverage`]
//! says what many runs together have tested.

pub mod coverage;
pub mod search;
pub mod shrink;

use std::num::NonZeroU32;
use std::ops::Range;
use std::str::FromStr;

use quorate_sim::seed::Seed;

use crate::scenario::Branch;
use crate::scenario::engine::EngineName;

/// The CPU seconds that a run is taken to cost until its scenario has been measured.
const GUESSED_COST: f64 = 1.0;
/// The least cost of a run in CPU seconds. A scenario whose runs cannot even start would otherwise
/// get all the time.
const LEAST_COST: f64 = 0.05;

/// One of several processes that share the seeds of a soak. It takes the seeds that leave the
/// remainder `index` when they are divided by `of`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shard {
    /// The number of the shard, from 0.
    pub index: u32,
    /// The number of all shards.
    pub of: NonZeroU32,
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = || {
            let (index, of) = text.split_once('/')?;
            let (index, of): (u32, NonZeroU32) = (index.parse().ok()?, of.parse().ok()?);
            (index < of.get()).then_some(Self { index, of })
        };
        parsed().ok_or_else(|| format!("{text:?} is not a shard; four shards are 0/4 to 3/4"))
    }
}

/// How scenarios take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// Each scenario runs a seed in all engines before any runs the next seed. The order never
    /// varies.
    Seeds,
    /// Each scenario gets CPU time in proportion to its weight. Each run has a seed of its own.
    Time,
}

/// A run of a soak.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The place of the scenario among the weights of the [`Schedule`].
    pub scenario: usize,
    /// The seed.
    pub seed: Seed,
    /// The engine.
    pub world: EngineName,
    /// The branches beyond those of the scenario.
    pub branches: Vec<Branch>,
    /// Whether another build has made the run, so that its branches may not exist in this one.
    pub is_inherited: bool,
}

/// Yields the runs of a soak, with the seeds of its shard in order.
#[derive(Debug, Clone)]
pub struct Schedule {
    accounts: Vec<Account>,
    sharing: Sharing,
    /// The first seed of the shard.
    first: u64,
    /// The distance between two seeds of the shard.
    step: u64,
    /// The number of seeds of the shard.
    seeds: u64,
    worlds: Vec<EngineName>,
}

/// What a scenario has used so far.
#[derive(Debug, Clone, Default)]
struct Account {
    weight: u32,
    started: u64,
    ended: u64,
    cpu_seconds: f64,
}

impl Account {
    /// The CPU time of all started runs and half of the next one, for each unit of weight. Runs
    /// that have not ended count with the mean cost.
    fn share(&self) -> f64 {
        let cost = match self.ended {
            0 => GUESSED_COST,
            ended => self.cpu_seconds / ended as f64,
        };
        (self.started as f64 + 0.5) * cost / f64::from(self.weight.max(1))
    }
}

impl Schedule {
    /// The runs of scenarios with these weights. A weight of 0 counts as 1.
    #[must_use]
    pub fn new(
        weights: impl IntoIterator<Item = u32>,
        sharing: Sharing,
        seeds: &Range<u64>,
        shard: Shard,
        worlds: Vec<EngineName>,
    ) -> Self {
        let step = u64::from(shard.of.get());
        let skipped = (u64::from(shard.index) + step - seeds.start % step) % step;
        let first = seeds.start.saturating_add(skipped);
        let count = seeds.end.saturating_sub(first).div_ceil(step);
        let account = |weight| Account {
            weight,
            ..Account::default()
        };
        Self {
            accounts: weights.into_iter().map(account).collect(),
            sharing,
            first,
            step,
            seeds: count,
            worlds,
        }
    }

    /// The number of all runs, if nothing ends the soak earlier.
    #[must_use]
    pub fn runs(&self) -> u64 {
        self.seeds.saturating_mul(self.runs_of_a_seed())
    }

    fn runs_of_a_seed(&self) -> u64 {
        match self.sharing {
            Sharing::Seeds => (self.accounts.len() * self.worlds.len()) as u64,
            Sharing::Time => 1,
        }
    }

    /// Notes the cost of a run that has ended.
    pub fn charge(&mut self, turn: &Turn, cpu_seconds: f64) {
        let account = &mut self.accounts[turn.scenario];
        account.ended += 1;
        account.cpu_seconds += cpu_seconds.max(LEAST_COST);
    }
}

impl Iterator for Schedule {
    type Item = Turn;

    fn next(&mut self) -> Option<Turn> {
        let (sharing, worlds) = (self.sharing, self.worlds.len() as u64);
        let started: u64 = self.accounts.iter().map(|account| account.started).sum();
        let place = started
            .checked_div(self.runs_of_a_seed())
            .filter(|it| *it < self.seeds)?;
        let used = |account: &Account| match sharing {
            Sharing::Seeds => (account.started / worlds) as f64,
            Sharing::Time => account.share(),
        };
        let accounts = self.accounts.iter_mut().enumerate();
        let (scenario, account) =
            accounts.min_by(|(_, one), (_, other)| used(one).total_cmp(&used(other)))?;
        let number = account.started;
        account.started += 1;
        Some(Turn {
            scenario,
            seed: Seed::new(self.first + place * self.step),
            world: self.worlds[(number % worlds) as usize],
            branches: Vec::new(),
            is_inherited: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(weights: &[u32], sharing: Sharing, seeds: Range<u64>, shard: &str) -> Schedule {
        let (shard, worlds) = (shard.parse().unwrap(), EngineName::ALL.to_vec());
        Schedule::new(weights.iter().copied(), sharing, &seeds, shard, worlds)
    }

    #[test]
    fn every_seed_runs_in_every_scenario_and_every_world() {
        let schedule = schedule(&[1, 9], Sharing::Seeds, 1..3, "0/1");
        assert_eq!(schedule.runs(), 8);
        let in_both = |(scenario, seed)| {
            let seed = Seed::new(seed);
            EngineName::ALL.map(|world| Turn {
                scenario,
                seed,
                world,
                branches: Vec::new(),
                is_inherited: false,
            })
        };
        let expected = [(0, 1), (1, 1), (0, 2), (1, 2)].map(in_both).concat();
        assert_eq!(schedule.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn shards_share_the_seeds_without_gap_or_overlap() {
        let seeds = |shard| -> Vec<u64> {
            let turns = schedule(&[1], Sharing::Seeds, 5..12, shard).step_by(2);
            turns.map(|turn| turn.seed.number()).collect()
        };
        assert_eq!(seeds("0/3"), [6, 9]);
        assert_eq!(seeds("1/3"), [7, 10]);
        assert_eq!(seeds("2/3"), [5, 8, 11]);
        assert!(seeds("3/20").is_empty());
        for wrong in ["3/3", "0/0", "1", "a/b"] {
            assert!(wrong.parse::<Shard>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn time_is_shared_by_weight_whatever_a_run_costs() {
        let mut schedule = schedule(&[1, 1, 4], Sharing::Time, 0..u64::MAX, "0/1");
        let (costs, mut spent) = ([0.25, 2.0, 1.0], [0.0_f64; 3]);
        while spent.iter().sum::<f64>() < 600.0 {
            let turn = schedule.next().unwrap();
            spent[turn.scenario] += costs[turn.scenario];
            schedule.charge(&turn, costs[turn.scenario]);
        }
        for (spent, share) in spent.into_iter().zip([100.0, 100.0, 400.0]) {
            assert!((spent - share).abs() < 5.0, "{spent} instead of {share}");
        }
    }
}
