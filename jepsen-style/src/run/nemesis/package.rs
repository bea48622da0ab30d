//! Faults of one kind, with a schedule and the end of the fault.

use std::time::Duration;

use super::fault::{Fault, Shape, Target};
use crate::run::generator::{Generator, any, each, from_fn, stagger};

/// Faults of one kind, with the operations that end them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    faults: Vec<Fault>,
    end: Vec<Fault>,
    every: Duration,
}

impl Package {
    /// Injects one of `faults` about once in each period `every`, and ends it with `end` before the
    /// next.
    pub fn new(every: Duration, faults: Vec<Fault>, end: Vec<Fault>) -> Self {
        Self { faults, end, every }
    }

    /// Network partitions of every shape.
    pub fn partitions(every: Duration) -> Self {
        let targets = [Target::One, Target::Minority, Target::Leader];
        let cuts = Shape::ALL.into_iter().flat_map(|shape| {
            targets
                .clone()
                .map(|target| Fault::Partition(shape, target))
        });
        Self::new(every, cuts.collect(), vec![Fault::HealNetwork])
    }

    /// Processes that are killed and started again.
    pub fn crashes(every: Duration) -> Self {
        let kills = [Target::One, Target::Minority, Target::Leader, Target::All].map(Fault::Kill);
        Self::new(every, kills.to_vec(), vec![Fault::Start])
    }

    /// Processes that are paused for a while.
    pub fn pauses(every: Duration) -> Self {
        let pauses = [Target::One, Target::Minority, Target::Leader].map(Fault::Pause);
        Self::new(every, pauses.to_vec(), vec![Fault::Resume])
    }

    /// Clocks that jump by up to an hour, forward and back.
    pub fn clocks(every: Duration) -> Self {
        let jumps = [200, -200, 5_000, -5_000, 3_600_000, -3_600_000];
        let skews = jumps.map(|jump| Fault::SkewClock(Target::Minority, jump));
        Self::new(every, skews.to_vec(), vec![Fault::ResetClock])
    }

    /// An endless schedule: a random fault, its end, and the next fault.
    pub fn schedule(&self) -> Box<dyn Generator> {
        let (faults, end) = (self.faults.clone(), self.end.clone());
        let mut ending: Vec<Fault> = Vec::new();
        let drawn = from_fn(move |context| {
            if let Some(fault) = ending.pop() {
                return Some(fault.ask());
            }
            ending.extend(end.iter().rev().cloned());
            context.random.among(&faults).map(Fault::ask)
        });
        Box::new(stagger(self.every, drawn.by_nemesis()))
    }

    /// Ends all faults. Run this after the schedule and before the system must work again.
    pub fn heal(&self) -> Box<dyn Generator> {
        Box::new(each(self.end.iter().map(Fault::ask)).by_nemesis())
    }
}

/// Combines several packages. Returns their schedules, and the operations that end all faults.
pub fn packages(packages: &[Package]) -> (Box<dyn Generator>, Box<dyn Generator>) {
    let schedules = packages.iter().map(Package::schedule).collect();
    let mut ends: Vec<Fault> = Vec::new();
    for fault in packages.iter().flat_map(|package| &package.end) {
        if !ends.contains(fault) {
            ends.push(fault.clone());
        }
    }
    (
        Box::new(any(schedules)),
        Box::new(each(ends.iter().map(Fault::ask)).by_nemesis()),
    )
}
