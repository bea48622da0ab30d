//! Draws which fault happens when and where, as the options and the seed say.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, RngExt};

use super::{
    Atlas, ClockFault, Damage, DiskImpairment, DomainLoss, Fault, FaultOptions, Intrusion, Kind,
    Liar, LinkFault, MemberChange, ProcessFault, Rot, Shape, SlowMachine, domain_of,
};
use crate::clock::Strobe;
use crate::disk::{CrashMode, DiskFaults, DiskSpeed, Rate};
use crate::host::HostId;
use crate::net::Effect;
use crate::seed::Seed;

/// Draws faults one after the other. A schedule does not look at the world, so the faults of a seed
/// do not depend on the program.
#[derive(Debug, Clone)]
pub struct Schedule {
    rng: SmallRng,
    nodes: Vec<HostId>,
    atlas: Atlas,
    kinds: Vec<(Kind, u32)>,
    every: Duration,
    lasts: Duration,
    drift_per_million: i32,
    /// Over how many failure domains the machines are spread.
    domains: u16,
    /// Whether nothing was drawn yet.
    first: bool,
}

/// The latest time of the first fault. Runs are short, and a run without any fault shows nothing.
const FIRST: Duration = Duration::from_secs(3);

/// A fault with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The time since the fault before it.
    pub after: Duration,
    /// The fault.
    pub fault: Fault,
    /// How long the fault lasts.
    pub lasts: Duration,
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
            kinds: options.faults,
            every: options.fault_every,
            lasts: options.fault_lasts,
            drift_per_million: options.drift_per_million,
            domains: options.domains,
            first: true,
        }
    }

    /// A random time with this mean. Most are shorter, and a few are much longer.
    fn time(&mut self, mean: Duration) -> Duration {
        let uniform: f64 = self.rng.random_range(0.001..1.0);
        mean.mul_f64(-uniform.ln())
    }

    fn node(&mut self) -> HostId {
        *self
            .nodes
            .choose(&mut self.rng)
            .expect("a cluster has nodes")
    }

    /// A node whose data may be damaged, if there is one.
    fn victim(&mut self) -> Option<HostId> {
        let victims: Vec<HostId> = self.atlas.damageable().collect();
        victims.choose(&mut self.rng).copied()
    }

    /// Two different nodes, or the same one twice if there is only one.
    fn pair(&mut self) -> (HostId, HostId) {
        let mut nodes = self.shuffled();
        let first = nodes.pop().expect("a cluster has nodes");
        (first, nodes.pop().unwrap_or(first))
    }

    fn shuffled(&mut self) -> Vec<HostId> {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut self.rng);
        nodes
    }

    /// The nodes in two groups. Neither is empty if there are two nodes.
    fn halves(&mut self) -> (Vec<HostId>, Vec<HostId>) {
        let mut one = self.shuffled();
        let cut = self.rng.random_range(1..one.len().max(2));
        let other = one.split_off(cut.min(one.len()));
        (one, other)
    }

    fn effect(&mut self, kind: Kind) -> Effect {
        let millis = |range: std::ops::Range<u64>, rng: &mut SmallRng| {
            Duration::from_millis(rng.random_range(range))
        };
        match kind {
            Kind::Delay => {
                let least = millis(1..100, &mut self.rng);
                Effect::Delay {
                    least,
                    most: least + millis(1..200, &mut self.rng),
                }
            }
            Kind::LongTail => Effect::LongTail {
                rate: Rate::per_million(self.rng.random_range(1000..50_000)),
                delay: millis(100..2000, &mut self.rng),
            },
            Kind::Loss => Effect::Loss {
                rate: Rate::per_million(self.rng.random_range(1000..250_000)),
            },
            Kind::Narrow => Effect::Bandwidth {
                bytes_per_second: self.rng.random_range(20_000..2_000_000),
            },
            Kind::Forget => Effect::Forget,
            Kind::Refuse => Effect::Refuse,
            _ => Effect::Block,
        }
    }

    /// A fault of this kind, or `None` if the atlas allows it on no machine.
    fn draw(&mut self, kind: Kind) -> Option<Fault> {
        let damage = match kind {
            Kind::Wipe => Damage::Wiped(self.victim()?),
            Kind::StaleImage => Damage::Stale(self.victim()?),
            Kind::BitRot => Damage::Rotten(self.victim()?, self.rot()),
            Kind::LostWrites => Damage::Lost(self.victim()?, self.often()),
            Kind::MisdirectedWrites => Damage::Misdirected(self.victim()?, self.often()),
            kind => return Some(self.survivable(kind)),
        };
        Some(Fault::Damage(damage))
    }

    /// Between one and 32 bits of a file.
    fn rot(&mut self) -> Rot {
        Rot {
            file: self.rng.random_range(0..1_000_000),
            bits: 1 << self.rng.random_range(0..6),
        }
    }

    /// Between one write in a hundred and one in three.
    fn often(&mut self) -> Rate {
        Rate::per_million(10_000 << self.rng.random_range(0..6))
    }

    /// All machines of one failure domain, without power or cut off.
    fn domain_loss(&mut self, mode: CrashMode) -> DomainLoss {
        let lost = domain_of(self.node(), self.domains);
        let nodes = self.nodes.iter().copied();
        let (hosts, others) = nodes.partition(|host| domain_of(*host, self.domains) == lost);
        if self.rng.random_bool(0.5) {
            DomainLoss::Dark(hosts, mode)
        } else {
            DomainLoss::CutOff(hosts, others)
        }
    }

    fn slow_machine(&mut self) -> SlowMachine {
        let host = self.node();
        let mut millis =
            |range: std::ops::Range<u64>| Duration::from_millis(self.rng.random_range(range));
        let (polls, sync, least) = (millis(1..30), millis(5..80), millis(1..15));
        SlowMachine {
            host,
            polls,
            disk: DiskSpeed::syncing_in(sync),
            delay: (least, least + millis(1..20)),
            bytes_per_second: self.rng.random_range(50_000..1_000_000),
        }
    }

    fn liar(&mut self) -> Liar {
        let unknown_to = self.node();
        Liar {
            is_worker: self.rng.random_bool(0.5),
            unknown_to: self.rng.random_bool(0.5).then_some(unknown_to),
            seed: Seed::new(self.rng.next_u64()),
        }
    }

    fn survivable(&mut self, kind: Kind) -> Fault {
        let mode = CrashMode::random(&mut self.rng);
        match kind {
            Kind::Crash => Fault::Process(ProcessFault::Crash(vec![self.node()], mode)),
            Kind::CrashAll => Fault::Process(ProcessFault::Crash(self.nodes.clone(), mode)),
            Kind::CrashAtWrite => Fault::Process(ProcessFault::CrashAtWrite(
                self.node(),
                self.rng.random_range(0..80),
            )),
            Kind::Kill => Fault::Process(ProcessFault::Kill(self.node())),
            Kind::Pause => Fault::Process(ProcessFault::Pause(self.node())),
            Kind::Partition => {
                let (one, other) = self.halves();
                Fault::Link(LinkFault::Cut(Shape::Groups(vec![one, other])))
            }
            Kind::OneWay => {
                let (from, to) = self.halves();
                Fault::Link(LinkFault::Cut(Shape::OneWay(from, to)))
            }
            Kind::Ring => Fault::Link(LinkFault::Cut(Shape::Ring(self.shuffled()))),
            Kind::Bridge => Fault::Link(LinkFault::Cut(Shape::Bridge(self.shuffled()))),
            Kind::Delay | Kind::LongTail | Kind::Loss | Kind::Narrow => {
                Fault::Link(LinkFault::Everywhere(self.effect(kind)))
            }
            Kind::Clog | Kind::Forget | Kind::Refuse => {
                let (one, other) = self.pair();
                Fault::Link(LinkFault::Between(one, other, self.effect(kind)))
            }
            Kind::Reset => {
                let (one, other) = self.pair();
                Fault::Link(LinkFault::Reset(one, other))
            }
            Kind::HalfOpen => {
                let (one, other) = self.pair();
                Fault::Link(LinkFault::HalfOpen(one, other))
            }
            Kind::SlowDisk => {
                let sync = Duration::from_millis(self.rng.random_range(10..150));
                Fault::Disk(DiskImpairment::Slow(
                    self.node(),
                    DiskSpeed::syncing_in(sync),
                ))
            }
            Kind::StalledDisk => Fault::Disk(DiskImpairment::Stalled(self.node())),
            Kind::FullDisk => Fault::Disk(DiskImpairment::Full(
                self.node(),
                self.rng.random_range(0..100_000),
            )),
            Kind::DiskErrors => {
                let rate = Rate::per_million(self.rng.random_range(1000..200_000));
                let none = DiskFaults::none();
                let kinds = [
                    DiskFaults {
                        read_error: rate,
                        ..none
                    },
                    DiskFaults {
                        write_error: rate,
                        ..none
                    },
                    DiskFaults {
                        sync_error: rate,
                        ..none
                    },
                ];
                let faults = *kinds.choose(&mut self.rng).expect("there are three");
                Fault::Disk(DiskImpairment::Errors(self.node(), faults))
            }
            Kind::Drift => {
                let drift = self.drift_per_million;
                Fault::Clock(ClockFault::Drift(
                    self.node(),
                    self.rng.random_range(-drift..=drift),
                ))
            }
            Kind::Jump => {
                let by = Duration::from_millis(self.rng.random_range(10..20_000));
                Fault::Clock(ClockFault::Jump(self.node(), by))
            }
            Kind::DomainLoss => Fault::Domain(self.domain_loss(mode)),
            Kind::SlowMachine => Fault::Slow(self.slow_machine()),
            Kind::Stranger => {
                let seed = Seed::new(self.rng.next_u64());
                Fault::Intrusion(Intrusion::Stranger(seed))
            }
            Kind::Liar => Fault::Intrusion(Intrusion::Liar(self.liar())),
            Kind::Join => Fault::Member(MemberChange::Join),
            Kind::Leave => Fault::Member(MemberChange::Leave(self.node())),
            Kind::Remove => Fault::Member(MemberChange::Remove(self.node())),
            Kind::Restart => Fault::Member(MemberChange::Restart(self.node())),
            Kind::Lead => Fault::Member(MemberChange::Lead(self.node())),
            Kind::WallBump => Fault::Clock(ClockFault::Bump(
                self.node(),
                self.rng.random_range(-7_200_000..7_200_000),
            )),
            Kind::Wipe
            | Kind::StaleImage
            | Kind::BitRot
            | Kind::LostWrites
            | Kind::MisdirectedWrites => unreachable!("they ask the atlas"),
            Kind::WallStrobe => {
                let period = Duration::from_millis(self.rng.random_range(10..2000));
                let strobe = Strobe {
                    period,
                    millis: self.rng.random_range(-60_000..60_000),
                };
                Fault::Clock(ClockFault::Strobe(self.node(), strobe))
            }
        }
    }
}

impl Iterator for Schedule {
    type Item = Planned;

    fn next(&mut self) -> Option<Planned> {
        let (kind, _) = *self
            .kinds
            .choose_weighted(&mut self.rng, |(_, weight)| *weight)
            .ok()?;
        let (mut after, lasts) = (self.time(self.every), self.time(self.lasts));
        if std::mem::take(&mut self.first) {
            after = after.min(FIRST);
        }
        Some(Planned {
            after,
            fault: self.draw(kind)?,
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
            let mut drawn = Schedule::new(&only, &nodes, Seed::new(1));
            let drawn = drawn.next().expect("a kind is drawn").fault;
            let of_kind = |planned: &Planned| shape(&planned.fault) == shape(&drawn);
            assert!(plan(1).iter().any(of_kind), "{}", kind.name());
        }
    }

    /// The kind of a fault, without targets and numbers.
    fn shape(fault: &Fault) -> String {
        let text = format!("{fault:?}");
        let words = text.split(|letter: char| !letter.is_alphabetic());
        let targets = ["HostId", "n", "s", "ms", "µs", ""];
        let named = words.filter(|word| !targets.contains(word)).take(4);
        named.collect::<Vec<_>>().join(" ")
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
