//! Draws which fault happens when and where, as the options and the seed say.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::variant::Variant;
use super::{Atlas, Fault, FaultOptions, Kind};
use crate::host::HostId;
use crate::seed::Seed;

/// The latest time of the first fault. Runs are short, and a run without any fault shows nothing.
const FIRST: Duration = Duration::from_secs(3);
/// While no fault has struck, a pause between two faults is at most this part of the time in which
/// they may strike.
const HURRIED: u32 = 30;
/// Until a fault has struck, a disturbance may last up to this many times its planned length.
const PROLONGED: u32 = 4;
/// How many variants of a fault are drawn. The numbers are short enough for a scenario file.
const VARIANTS: u32 = 1_000_000;

/// Draws faults one after the other. A schedule does not look at the world, so the faults of a seed
/// do not depend on the program.
#[derive(Debug, Clone)]
pub struct Schedule {
    rng: SmallRng,
    nodes: Vec<HostId>,
    atlas: Atlas,
    options: FaultOptions,
    /// Whether nothing was drawn yet.
    first: bool,
}

/// A fault with its time. The fault follows from kind, targets and variant ([`Schedule::fault`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The time since the fault before it.
    pub after: Duration,
    /// The kind of the fault.
    pub kind: Kind,
    /// The machines that the fault is aimed at.
    pub on: Vec<HostId>,
    /// The number from which the remaining details follow.
    pub variant: u32,
    /// The fault.
    pub fault: Fault,
    /// How long the fault lasts.
    pub lasts: Duration,
}

/// The machines that a kind of fault is aimed at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Targets {
    /// The fault concerns the whole cluster.
    None,
    /// One machine.
    One,
    /// The two ends of a link.
    Pair,
    /// The two ends of a link, or no machine for all links.
    Links,
    /// One side of a cut. All other machines are on the other side.
    Side,
    /// The machines in an order. Those that are not named follow by number.
    Order,
}

impl Targets {
    /// The targets of this kind of fault.
    #[must_use]
    pub const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Delay | Kind::LongTail | Kind::Loss | Kind::Narrow => Self::Links,
            Kind::TradeAddresses
            | Kind::CrashAll
            | Kind::Join
            | Kind::JoinTwice
            | Kind::RotateCa
            | Kind::Stranger => Self::None,
            Kind::Clog | Kind::Forget | Kind::Refuse | Kind::Reset | Kind::HalfOpen => Self::Pair,
            Kind::Partition | Kind::OneWay => Self::Side,
            Kind::Ring | Kind::Bridge => Self::Order,
            _ => Self::One,
        }
    }
}

impl Schedule {
    /// The plan of a run over these machines. The first [`nodes`](FaultOptions::nodes) machines are
    /// the members of the cluster. The others are in reserve, and do not count for how many
    /// failures the cluster survives.
    #[must_use]
    pub fn new(options: impl Into<FaultOptions>, nodes: &[HostId], seed: Seed) -> Self {
        let options = options.into();
        let members = nodes.len().min(options.nodes.into());
        Self {
            rng: seed.labelled("schedule").rng(),
            nodes: nodes.to_vec(),
            atlas: Atlas::new(&nodes[..members], seed),
            options,
            first: true,
        }
    }

    /// The next fault of a disturbance of this `length`, and when it is due. Times count from the
    /// beginning of the disturbance. Returns `None` when the disturbance is over.
    ///
    /// A fault may strike nothing. For example, a ring of three machines cuts no link, and there
    /// may be no connection to reset. If none has struck in two thirds of the time, the pauses
    /// become short, and the disturbance may last [`PROLONGED`] times as long.
    pub fn next_due(
        &mut self,
        now: Duration,
        length: Duration,
        has_struck: bool,
    ) -> Option<(Duration, Planned)> {
        let planned = self.next()?;
        let (mut due, mut end) = (now + planned.after, length);
        if !has_struck {
            let hurried = now + whole_millis(length / HURRIED);
            due = due.min(hurried.max(whole_millis(length * 2 / 3)));
            end = length * PROLONGED;
        }
        (due < end).then_some((due, planned))
    }

    /// Draws the targets of a fault. Returns `None` if the atlas allows it on no machine.
    pub fn targets(&mut self, kind: Kind) -> Option<Vec<HostId>> {
        if Kind::DAMAGING.contains(&kind) {
            let victims: Vec<HostId> = self.atlas.damageable().collect();
            return victims.choose(&mut self.rng).map(|victim| vec![*victim]);
        }
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut self.rng);
        let count = match Targets::of(kind) {
            Targets::None | Targets::Links => 0,
            Targets::One => 1,
            Targets::Pair => 2,
            Targets::Side => self.rng.random_range(1..nodes.len().max(2)),
            Targets::Order => nodes.len(),
        };
        nodes.truncate(count);
        Some(nodes)
    }

    /// Takes all further draws from another seed. The machines that may lose data stay the same.
    pub fn reseed(&mut self, seed: Seed) {
        self.rng = seed.labelled("schedule").rng();
    }

    /// Draws a variant.
    pub fn variant(&mut self) -> u32 {
        self.rng.random_range(0..VARIANTS)
    }

    /// The fault of this kind on these machines. The same `variant` gives the same details.
    ///
    /// # Panics
    /// When the kind needs a target and `on` is empty.
    #[must_use]
    pub fn fault(&self, kind: Kind, on: &[HostId], variant: u32) -> Fault {
        let details = Variant {
            number: variant,
            rng: Seed::new(variant.into()).labelled("variant").rng(),
            on,
            machines: &self.nodes,
            domains: self.options.domains,
            drift_per_million: self.options.drift_per_million,
        };
        details.fault(kind)
    }

    /// A random time with this mean. Most are shorter, and a few are much longer.
    fn time(&mut self, mean: Duration) -> Duration {
        let uniform: f64 = self.rng.random_range(0.001..1.0);
        whole_millis(mean.mul_f64(-uniform.ln()))
    }
}

/// Rounds a time up to the next millisecond, so that a scenario file can state it exactly.
fn whole_millis(time: Duration) -> Duration {
    Duration::new(time.as_secs(), 0) + Duration::from_millis(u64::from(time.subsec_millis()) + 1)
}

impl Iterator for Schedule {
    type Item = Planned;

    fn next(&mut self) -> Option<Planned> {
        let kinds = &self.options.faults;
        let (kind, _) = *kinds
            .choose_weighted(&mut self.rng, |(_, weight)| *weight)
            .ok()?;
        let mut after = self.time(self.options.fault_every);
        let lasts = self.time(self.options.fault_lasts);
        if std::mem::take(&mut self.first) {
            after = after.min(FIRST);
        }
        let Some(on) = self.targets(kind) else {
            // The cluster can spare no machine for this kind. The other kinds go on.
            self.options.faults.retain(|(other, _)| *other != kind);
            return self.next();
        };
        let variant = self.variant();
        Some(Planned {
            after,
            kind,
            fault: self.fault(kind, &on, variant),
            on,
            variant,
            lasts,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn kinds() -> impl Iterator<Item = Kind> {
        Kind::SURVIVABLE.into_iter().chain(Kind::RARE)
    }

    #[test]
    fn plan_follows_from_the_seed_and_uses_every_kind_it_may() {
        let nodes: Vec<HostId> = (1..=5).map(HostId::new).collect();
        let options = FaultOptions {
            faults: kinds().map(|kind| (kind, 1)).collect(),
            fault_every: Duration::from_secs(1),
            fault_lasts: Duration::from_secs(2),
            domains: 3,
            ..FaultOptions::none(5)
        };
        let plan = |seed| {
            Schedule::new(&options, &nodes, Seed::new(seed))
                .take(600)
                .collect::<Vec<_>>()
        };
        assert_eq!(plan(1), plan(1));
        assert_ne!(plan(1), plan(2));
        let total: Duration = plan(1).iter().map(|planned| planned.after).sum();
        assert!(
            (500..700).contains(&total.as_secs()),
            "a mean of a second: {total:?}"
        );
        for kind in kinds() {
            let only = FaultOptions {
                faults: vec![(kind, 1)],
                ..options.clone()
            };
            let mut schedule = Schedule::new(&only, &nodes, Seed::new(1));
            let drawn = schedule.next().expect("a kind is drawn");
            assert_eq!(drawn.fault, schedule.fault(kind, &drawn.on, drawn.variant));
            let of_kind = |planned: &Planned| planned.kind == kind;
            assert!(plan(1).iter().any(of_kind), "{}", kind.name());
        }
    }

    #[test]
    fn first_fault_does_not_wait_for_the_end_of_a_short_run() {
        let options = FaultOptions {
            faults: vec![(Kind::Kill, 1)],
            fault_every: Duration::from_secs(3600),
            ..FaultOptions::none(3)
        };
        let mut plan = Schedule::new(&options, &[HostId::new(1)], Seed::new(1));
        assert!(plan.next().is_some_and(|planned| planned.after <= FIRST));
        assert!(plan.next().is_some_and(|planned| planned.after > FIRST));
    }

    #[test]
    fn damage_stays_where_the_atlas_allows_it() {
        let damaging = FaultOptions {
            faults: [
                Kind::Wipe,
                Kind::StaleImage,
                Kind::BitRot,
                Kind::LostWrites,
                Kind::MisdirectedWrites,
            ]
            .map(|kind| (kind, 1))
            .to_vec(),
            fault_every: Duration::from_secs(1),
            ..FaultOptions::none(5)
        };
        let nodes: Vec<HostId> = (1..=5).map(HostId::new).collect();
        for seed in (1..20).map(Seed::new) {
            let atlas = Atlas::new(&nodes, seed);
            let plan = Schedule::new(&damaging, &nodes, seed).take(100);
            let hit: BTreeSet<HostId> = plan
                .filter_map(|planned| match planned.fault {
                    Fault::Damage(damage) => Some(damage.host()),
                    _ => None,
                })
                .collect();
            assert_eq!(hit, atlas.damageable().collect());
            assert_eq!(hit.len(), atlas.spare_failures());
        }
        let with_reserve = FaultOptions {
            nodes: 3,
            ..damaging.clone()
        };
        for seed in (1..20).map(Seed::new) {
            let plan = Schedule::new(&with_reserve, &nodes, seed).take(100);
            let voters = Atlas::new(&nodes[..3], seed);
            for planned in plan {
                assert!(
                    matches!(planned.fault, Fault::Damage(damage) if voters.may_damage(damage.host())),
                    "a machine in reserve is no voter: {planned:?}"
                );
            }
        }
        let alone = Schedule::new(&damaging, &nodes[..1], Seed::new(1)).next();
        assert_eq!(alone, None, "a single node has nothing to spare");
    }

    #[test]
    fn single_node_has_a_plan_and_no_kinds_have_none() {
        let options = FaultOptions {
            faults: kinds().map(|kind| (kind, 1)).collect(),
            ..FaultOptions::none(1)
        };
        assert_eq!(
            Schedule::new(&options, &[HostId::new(1)], Seed::new(1))
                .take(300)
                .count(),
            300
        );
        assert_eq!(
            Schedule::new(FaultOptions::none(3), &[HostId::new(1)], Seed::new(1)).next(),
            None
        );
    }
}
