//! Faults at the fault points of a program (buggify), drawn from a seed.
//!
//! A run draws once which points strike at all, and how often. The draw is the same on all
//! machines. If every point struck rarely in each run, hardly any run would see one point strike
//! often.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use crate::seed::Seed;

/// The effect of a point on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointEffect {
    /// All other ready tasks run first.
    Yield,
    /// The task waits for this time.
    Delay(Duration),
    /// The machine loses its power, and gets it back after this time.
    Crash(Duration),
    /// The operation at the point fails.
    Fail,
}

impl fmt::Display for PointEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Yield => f.write_str("yields"),
            Self::Delay(time) => write!(f, "waits {time:?}"),
            Self::Crash(time) => write!(f, "loses its power for {time:?}"),
            Self::Fail => f.write_str("fails"),
        }
    }
}

/// The points on one machine.
#[derive(Debug)]
pub struct Points {
    /// The seed that decides which points strike. `None` while all points are off.
    run: Option<Seed>,
    rng: SmallRng,
    fired: BTreeMap<&'static str, u64>,
    dark_for: Option<Duration>,
}

impl Points {
    /// Points that are off.
    #[must_use]
    pub fn new(seed: Seed) -> Self {
        Self {
            run: None,
            rng: seed.rng(),
            fired: BTreeMap::new(),
            dark_for: None,
        }
    }

    /// Turns the points on with the seed of a run, or turns them off.
    pub fn switch(&mut self, run: Option<Seed>) {
        self.run = run;
    }

    /// How often each point has struck.
    #[must_use]
    pub fn fired(&self) -> BTreeMap<&'static str, u64> {
        self.fired.clone()
    }

    /// How long the power stays away after a point has cut it. Only the first call returns the
    /// time.
    pub fn take_dark(&mut self) -> Option<Duration> {
        self.dark_for.take()
    }

    /// The effect on a task that passes a point now.
    pub fn pass_point(&mut self, point: &'static str) -> Option<PointEffect> {
        self.strikes(point)?;
        let effect = match self.rng.random_range(0..100) {
            0..55 => PointEffect::Delay(self.time(200)),
            55..96 => PointEffect::Yield,
            _ => PointEffect::Crash(self.time(3_000)),
        };
        if let PointEffect::Crash(time) = effect {
            self.dark_for = Some(time);
        }
        Some(effect)
    }

    /// Whether the operation at a point fails now.
    pub fn fails(&mut self, point: &'static str) -> bool {
        self.strikes(point).is_some()
    }

    fn strikes(&mut self, point: &'static str) -> Option<()> {
        let rate = rate(self.run?, point);
        if rate == 0 || !self.rng.random_ratio(rate, 1000) {
            return None;
        }
        *self.fired.entry(point).or_default() += 1;
        Some(())
    }

    /// A random time up to the given number of milliseconds, and mostly a short one.
    fn time(&mut self, most: u32) -> Duration {
        let part: f64 = self.rng.random_range(0.0..1.0);
        Duration::from_millis(most.into()).mul_f64(part * part * part)
    }
}

/// How often a point strikes in a run, in a thousand passes. Most points never strike.
fn rate(run: Seed, point: &str) -> u32 {
    let mut rng = run.labelled(point).rng();
    if !rng.random_bool(0.4) {
        return 0;
    }
    [5, 20, 100][rng.random_range(0..3)]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    /// The effects of many points on a machine in a run.
    fn met(machine: u64, run: u64) -> Vec<Option<PointEffect>> {
        let mut points = Points::new(Seed::new(machine));
        points.switch(Some(Seed::new(run)));
        (0..600)
            .map(|turn| points.pass_point(NAMES[turn % NAMES.len()]))
            .collect()
    }

    #[test]
    fn effects_follow_from_the_seeds_and_some_points_have_none() {
        assert_eq!(met(1, 1), met(1, 1));
        assert_ne!(met(1, 1), met(2, 1));
        let silent = |run| {
            let quiet = |point: &&&str| rate(Seed::new(run), point) == 0;
            NAMES.iter().filter(quiet).count()
        };
        let silences: Vec<usize> = (0..20).map(silent).collect();
        assert!(silences.iter().any(|count| *count > 0), "{silences:?}");
        assert!(silences.iter().any(|count| *count < NAMES.len()));
        let distinct = silences.iter().collect::<BTreeSet<_>>();
        assert!(distinct.len() > 2, "how many differs by run: {silences:?}");
        let all: Vec<PointEffect> = (0..40).flat_map(|run| met(1, run)).flatten().collect();
        let of = |kind: fn(&PointEffect) -> bool| all.iter().filter(|effect| kind(effect)).count();
        let yields = of(|effect| *effect == PointEffect::Yield);
        let delays = of(|effect| matches!(effect, PointEffect::Delay(_)));
        let crashes = of(|effect| matches!(effect, PointEffect::Crash(_)));
        assert!(yields > 0 && delays > 0 && crashes > 0 && crashes < yields);
    }

    #[test]
    fn points_that_are_off_have_no_effect_and_every_firing_is_counted() {
        let mut points = Points::new(Seed::new(1));
        assert!((0..1000).all(|_| points.pass_point("a").is_none() && !points.fails("b")));
        points.switch((0..).map(Seed::new).find(|run| rate(*run, "a") == 100));
        let fired = (0..1000).filter(|_| points.fails("a")).count() as u64;
        assert!((50..200).contains(&fired), "{fired}");
        assert_eq!(points.fired(), BTreeMap::from([("a", fired)]));
    }
}
