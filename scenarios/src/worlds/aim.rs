//! Draws faults that wait for events, and sequences of faults on one node.
//!
//! A step of an operation lasts for a millisecond, so a fault by the clock hardly ever meets it.
//! Some bugs also need an order of faults: a failed sync leaves data in the cache, a restart reads
//! that data, and only a later loss of power shows that the disk never had it.

use std::time::Duration;

use quorate_sim::buggify::time;
use quorate_sim::events::{self, Frequency};
use quorate_sim::faults::{Kind, Targets};
use quorate_sim::seed::Seed;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use crate::scenario::{Listed, Setup, Target};

/// The sequences with their weights. A cluster has to survive each of them on every node.
const SEQUENCES: &[(&[Kind], u32)] = &[
    (&[Kind::Crash], 4),
    (&[Kind::CrashAtWrite], 5),
    (&[Kind::CrashAll], 2),
    (&[Kind::Kill], 1),
    (&[Kind::Pause], 2),
    (&[Kind::Partition], 4),
    (&[Kind::OneWay], 1),
    (&[Kind::Reset], 1),
    (&[Kind::StalledDisk], 1),
    (&[Kind::DiskErrors], 2),
    (&[Kind::FullDisk], 1),
    (&[Kind::Restart], 1),
    (&[Kind::Lead], 1),
    (&[Kind::DiskErrors, Kind::Kill, Kind::Crash], 3),
    (&[Kind::FullDisk, Kind::Kill, Kind::Crash], 1),
    (&[Kind::Kill, Kind::Crash], 2),
    (&[Kind::CrashAtWrite, Kind::CrashAtWrite], 1),
    (&[Kind::Partition, Kind::Lead], 1),
];

/// A stream of aimed faults.
pub(super) struct Aim<'a> {
    rng: SmallRng,
    except: &'a [Kind],
    /// The actions of operators that the run draws anyway. They race with the steps.
    actions: Vec<Kind>,
}

impl<'a> Aim<'a> {
    pub(super) fn new(seed: Seed, setup: &Setup<'a>) -> Self {
        let rng = seed.labelled("aim").rng();
        let drawn = setup.options.faults.iter().map(|(kind, _)| *kind);
        let actions = drawn
            .filter(|kind| Kind::OF_OPERATORS.contains(kind))
            .collect();
        Self {
            rng,
            except: &setup.scenario.faults.except,
            actions,
        }
    }

    /// Faults that begin to wait between two times. Most of their events never come. One draw in
    /// four has no such fault, because some bugs need a long time without a restart.
    pub(super) fn triggers(&mut self, from: Duration, until: Duration) -> Vec<Listed> {
        let density = [0.0, 0.1, 0.2, 0.4][self.rng.random_range(0..4)];
        let span = until.saturating_sub(from).as_millis() as u32;
        let draw = |(event, frequency)| {
            let chance = match frequency {
                Frequency::Step => density,
                Frequency::Routine => density / 10.0,
            };
            let at = from + time(&mut self.rng, span);
            self.rng.random_bool(chance).then(|| self.at(at, event))?
        };
        events::names().filter_map(draw).collect()
    }

    /// A sequence that begins with the first such event from `at` on. `None` if the scenario leaves
    /// out one of the drawn kinds.
    pub(super) fn at(&mut self, at: Duration, event: &str) -> Option<Listed> {
        let (kinds, _) = SEQUENCES.choose_weighted(&mut self.rng, |it| it.1).ok()?;
        let kinds = match self.actions.choose(&mut self.rng) {
            Some(action) if self.rng.random_ratio(1, 5) => vec![*action],
            _ => kinds.to_vec(),
        };
        if kinds.iter().any(|kind| self.except.contains(kind)) {
            return None;
        }
        let target = match self.rng.random_range(0..10) {
            0..7 => Target::Same,
            7..9 => Target::Leader,
            _ => Target::Follower,
        };
        let mut first = self.fault(at, kinds[0], target);
        first.when = Some(event.to_owned());
        for kind in &kinds[1..] {
            let over = first.then.last().unwrap_or(&first).lasts + time(&mut self.rng, 1_500);
            first.then.push(self.fault(over, *kind, Target::Same));
        }
        Some(first)
    }

    fn fault(&mut self, at: Duration, kind: Kind, target: Target) -> Listed {
        let rng = &mut self.rng;
        let lasts = match kind {
            // Long enough for an election.
            Kind::Partition | Kind::OneWay | Kind::Pause | Kind::StalledDisk => {
                Duration::from_millis(rng.random_range(300..3_000))
            }
            Kind::DiskErrors => time(rng, 500) + Duration::from_millis(10),
            _ => time(rng, 3_000),
        };
        let mut fault = Listed::once(at, kind, &[], lasts, rng.random_range(0..1_000_000));
        fault.on = match Targets::of(kind) {
            Targets::None => Vec::new(),
            Targets::Pair => vec![
                Target::Same,
                *[Target::Leader, Target::Follower]
                    .choose(rng)
                    .unwrap_or(&target),
            ],
            _ => vec![target],
        };
        // The fault has to strike within the step.
        match kind {
            Kind::CrashAtWrite => fault.with.writes = Some(time(rng, 40).as_millis() as u64),
            Kind::DiskErrors => fault.with.percent = [20, 50, 100].choose(rng).copied(),
            Kind::FullDisk => fault.with.free_bytes = Some(0),
            _ => {}
        }
        fault
    }
}
