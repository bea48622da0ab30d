//! Faults at the fault points of a program (buggify), drawn from a seed.
//!
//! A run draws once which points strike at all, and how often. The draw is the same on all
//! machines. If every point struck rarely in each run, hardly any run would see one point strike
//! often. The first passes of a point are struck more often than later ones, because a run passes
//! a rare step only a few times.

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

/// The name of the event that a task has passed a point.
#[must_use]
pub fn event_name(point: &str) -> &str {
    point.trim_start_matches("buggify/")
}

/// One effect of a point on one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Strike {
    /// The name of the point, without `buggify/`.
    pub point: String,
    /// Passes before this time do not count. It is in whole milliseconds since the points were
    /// switched.
    pub at: Duration,
    /// How many passes go by before the one that is struck.
    pub skip: u32,
    /// The effect.
    pub effect: PointEffect,
}

/// The points on one machine.
#[derive(Debug)]
pub struct Points {
    /// The seed that decides which points strike. `None` while all points are off.
    run: Option<Seed>,
    rng: SmallRng,
    fired: BTreeMap<&'static str, u64>,
    dark_for: Option<Duration>,
    switched: Duration,
    /// Strikes that were stated and have not happened yet.
    listed: Vec<Strike>,
    struck: Vec<Strike>,
    /// For each point the millisecond of its last pass, and how many passes that millisecond had.
    passes: BTreeMap<&'static str, (Duration, u32)>,
    /// For each point how often a strike was drawn.
    draws: BTreeMap<&'static str, u32>,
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
            switched: Duration::ZERO,
            listed: Vec::new(),
            struck: Vec::new(),
            passes: BTreeMap::new(),
            draws: BTreeMap::new(),
        }
    }

    /// Turns the points on with the seed of a run, or turns them off. Listed strikes are dropped.
    pub fn switch(&mut self, run: Option<Seed>, now: Duration) {
        (self.run, self.switched) = (run, now);
        self.listed.clear();
        self.passes.clear();
    }

    /// States a strike, which happens even if the points are off.
    pub fn list(&mut self, strike: Strike) {
        self.listed.push(strike);
    }

    /// All strikes so far. Points that are off and have these listed give the same run.
    #[must_use]
    pub fn struck(&self) -> &[Strike] {
        &self.struck
    }

    pub(crate) fn reseed(&mut self, seed: Seed) {
        self.rng = seed.rng();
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
    pub fn pass_point(&mut self, point: &'static str, now: Duration) -> Option<PointEffect> {
        let effect = self.strike(point, now, |rng| match rng.random_range(0..100) {
            0..55 => PointEffect::Delay(time(rng, 200)),
            55..96 => PointEffect::Yield,
            _ => PointEffect::Crash(time(rng, 3_000)),
        })?;
        if let PointEffect::Crash(time) = effect {
            self.dark_for = Some(time);
        }
        Some(effect)
    }

    /// Whether the operation at a point fails now.
    pub fn fails(&mut self, point: &'static str, now: Duration) -> bool {
        self.strike(point, now, |_| PointEffect::Fail).is_some()
    }

    fn strike(
        &mut self,
        point: &'static str,
        now: Duration,
        draw: fn(&mut SmallRng) -> PointEffect,
    ) -> Option<PointEffect> {
        let at = Duration::from_millis(now.saturating_sub(self.switched).as_millis() as u64);
        let passes = self.passes.entry(point).or_default();
        let skip = if passes.0 == at { passes.1 } else { 0 };
        *passes = (at, skip + 1);
        let effect = self.take_listed(point, at).or_else(|| {
            let rate = rate(self.run?, point);
            let draws = self.draws.entry(point).or_default();
            *draws += 1;
            let chance = rate.max(1000 / (*draws + 2));
            (rate > 0 && self.rng.random_ratio(chance, 1000)).then(|| draw(&mut self.rng))
        })?;
        *self.fired.entry(point).or_default() += 1;
        let point = event_name(point).to_owned();
        self.struck.push(Strike {
            point,
            at,
            skip,
            effect,
        });
        Some(effect)
    }

    fn take_listed(&mut self, point: &str, at: Duration) -> Option<PointEffect> {
        let counts = |strike: &Strike| strike.at <= at && strike.point == event_name(point);
        let due = self.listed.iter().position(|it| counts(it) && it.skip == 0);
        for strike in self.listed.iter_mut().filter(|it| counts(it)) {
            strike.skip = strike.skip.saturating_sub(1);
        }
        Some(self.listed.remove(due?).effect)
    }
}

/// A random number of milliseconds up to `most`, and mostly a small one.
pub fn time(rng: &mut SmallRng, most: u32) -> Duration {
    let part: f64 = rng.random_range(0.0..1.0);
    Duration::from_millis((f64::from(most) * part * part * part) as u64 + 1)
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

    const NOW: Duration = Duration::ZERO;
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    /// The effects of many points on a machine in a run.
    fn met(machine: u64, run: u64) -> Vec<Option<PointEffect>> {
        let mut points = Points::new(Seed::new(machine));
        points.switch(Some(Seed::new(run)), NOW);
        (0..600)
            .map(|turn| points.pass_point(NAMES[turn % NAMES.len()], NOW))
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
        assert!(
            (0..1000).all(|_| points.pass_point("a", NOW).is_none() && !points.fails("b", NOW))
        );
        points.switch((0..).map(Seed::new).find(|run| rate(*run, "a") == 100), NOW);
        let fired = (0..1000).filter(|_| points.fails("a", NOW)).count() as u64;
        assert!((50..200).contains(&fired), "{fired}");
        assert_eq!(points.fired(), BTreeMap::from([("a", fired)]));
    }
}
