//! The details of a fault beside its kind and its targets: rates, delays and what a crash keeps.
//!
//! They follow from one number, so that a scenario file can repeat a drawn fault exactly.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};

use super::{
    ClockFault, Damage, DiskImpairment, DomainLoss, Fault, Intrusion, Kind, Liar, LinkFault,
    MemberChange, ProcessFault, Rot, Shape, SlowMachine, domain_of,
};
use crate::clock::Strobe;
use crate::disk::{CrashMode, DiskFaults, DiskSpeed, Rate};
use crate::host::HostId;
use crate::net::Effect;
use crate::seed::Seed;

/// A crash at a write strikes at one of the next so many disk operations: the variant modulo this.
const WRITES: u32 = 80;

/// One variant of a fault.
pub(super) struct Variant<'a> {
    pub(super) number: u32,
    /// A stream that follows from the number.
    pub(super) rng: SmallRng,
    /// The targets.
    pub(super) on: &'a [HostId],
    /// All machines.
    pub(super) machines: &'a [HostId],
    pub(super) domains: u16,
    pub(super) drift_per_million: i32,
}

impl Variant<'_> {
    fn node(&self) -> HostId {
        *self.on.first().expect("this kind of fault has a target")
    }

    /// The two targets, or the same one twice if there is only one.
    fn pair(&self) -> (HostId, HostId) {
        (self.node(), self.on.get(1).copied().unwrap_or(self.node()))
    }

    /// The targets, and all other machines.
    fn halves(&self) -> (Vec<HostId>, Vec<HostId>) {
        let others = self.machines.iter().filter(|host| !self.on.contains(host));
        (self.on.to_vec(), others.copied().collect())
    }

    /// All machines, the targets first.
    fn order(&self) -> Vec<HostId> {
        let (first, others) = self.halves();
        [first, others].concat()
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

    /// All machines of one failure domain, without power in even variants and cut off in odd ones.
    fn domain_loss(&mut self, mode: CrashMode) -> DomainLoss {
        let lost = domain_of(self.node(), self.domains);
        let nodes = self.machines.iter().copied();
        let (hosts, others) = nodes.partition(|host| domain_of(*host, self.domains) == lost);
        if self.number.is_multiple_of(2) {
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

    pub(super) fn fault(mut self, kind: Kind) -> Fault {
        let mode = CrashMode::random(&mut self.rng);
        match kind {
            Kind::Crash => Fault::Process(ProcessFault::Crash(vec![self.node()], mode)),
            Kind::CrashAll => Fault::Process(ProcessFault::Crash(self.machines.to_vec(), mode)),
            Kind::CrashAtWrite => Fault::Process(ProcessFault::CrashAtWrite(
                self.node(),
                u64::from(self.number % WRITES),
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
            Kind::Ring => Fault::Link(LinkFault::Cut(Shape::Ring(self.order()))),
            Kind::Bridge => Fault::Link(LinkFault::Cut(Shape::Bridge(self.order()))),
            Kind::Delay | Kind::LongTail | Kind::Loss | Kind::Narrow if self.on.is_empty() => {
                Fault::Link(LinkFault::Everywhere(self.effect(kind)))
            }
            Kind::Delay
            | Kind::LongTail
            | Kind::Loss
            | Kind::Narrow
            | Kind::Clog
            | Kind::Forget
            | Kind::Refuse => {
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
                let speed = match self.number % 3 {
                    2 => DiskSpeed::sd_card(),
                    _ => DiskSpeed::syncing_in(sync),
                };
                Fault::Disk(DiskImpairment::Slow(self.node(), speed))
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
            Kind::JoinTwice => Fault::Member(MemberChange::JoinTwice),
            Kind::RotateCa => Fault::Member(MemberChange::RotateCa),
            Kind::Move => Fault::Member(MemberChange::Move(self.node())),
            Kind::Clone => Fault::Member(MemberChange::Clone(self.node())),
            Kind::Overload => Fault::Intrusion(Intrusion::Overload(self.node())),
            Kind::Leave => Fault::Member(MemberChange::Leave(self.node())),
            Kind::Remove => Fault::Member(MemberChange::Remove(self.node())),
            Kind::Restart => Fault::Member(MemberChange::Restart(self.node())),
            Kind::Lead => Fault::Member(MemberChange::Lead(self.node())),
            Kind::WallBump => Fault::Clock(ClockFault::Bump(
                self.node(),
                self.rng.random_range(-7_200_000..7_200_000),
            )),
            Kind::Renumber => Fault::Member(MemberChange::Renumber(self.node())),
            Kind::TradeAddresses => Fault::Member(MemberChange::TradeAddresses(self.number)),
            Kind::BootInPast => {
                let days = [90, 3 * 365, 55 * 365][self.number as usize % 3];
                Fault::Clock(ClockFault::BootInPast(
                    self.node(),
                    -days * 86_400_000,
                    mode,
                ))
            }
            Kind::Wipe => Fault::Damage(Damage::Wiped(self.node())),
            Kind::StaleImage => Fault::Damage(Damage::Stale(self.node())),
            Kind::BitRot => Fault::Damage(Damage::Rotten(self.node(), self.rot())),
            Kind::LostWrites => Fault::Damage(Damage::Lost(self.node(), self.often())),
            Kind::MisdirectedWrites => {
                Fault::Damage(Damage::Misdirected(self.node(), self.often()))
            }
            Kind::IgnoredSyncs => {
                let faults = DiskFaults {
                    ignored_sync: Rate::ALWAYS,
                    ..DiskFaults::none()
                };
                Fault::Disk(DiskImpairment::Errors(self.node(), faults))
            }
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
