//! The table `with` of a listed fault: its details by name.

use std::time::Duration;

use quorate_sim::disk::{CrashMode, DiskFaults, DiskSpeed, Rate};
use quorate_sim::faults::{
    ClockFault, Damage, DiskImpairment, Fault, Kind, LinkFault, ProcessFault,
};
use quorate_sim::net::Effect;
use serde::{Deserialize, Serialize};

use super::{is_default, time};

/// The stated details of a fault. The variant gives the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Parameters {
    /// The extra time of a message, the time of a sync, the wait for the processor, the length of a
    /// jump, or the period of a strobe.
    #[serde(with = "time::optional", skip_serializing_if = "is_default")]
    pub delay: Option<Duration>,
    /// How many of a hundred packets, messages or disk operations are struck.
    pub percent: Option<u32>,
    /// The bandwidth of a link.
    pub bytes_per_second: Option<u64>,
    /// The room that is left on the disk.
    pub free_bytes: Option<u64>,
    /// How many writes, syncs and renames succeed before the power goes.
    pub writes: Option<u64>,
    /// What survives of unsynced changes: `nothing`, `prefix`, `sectors` or `torn`.
    pub keeps: Option<CrashMode>,
    /// The disk operation that fails: `read`, `write` or `sync`.
    pub operation: Option<Operation>,
    /// How much faster the clock runs, in millionths. It may be negative.
    pub per_million: Option<i32>,
    /// The error of wall time. It may be negative.
    pub seconds: Option<i32>,
    /// How many bits flip.
    pub bits: Option<u8>,
}

/// An operation of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// A read.
    Read,
    /// A write.
    Write,
    /// An fsync.
    Sync,
}

impl Parameters {
    /// The names of the parameters of a kind of fault.
    #[must_use]
    pub const fn of(kind: Kind) -> &'static [&'static str] {
        match kind {
            Kind::Crash | Kind::CrashAll => &["keeps"],
            Kind::CrashAtWrite => &["writes"],
            Kind::Delay | Kind::SlowDisk | Kind::SlowMachine | Kind::Jump => &["delay"],
            Kind::LongTail => &["delay", "percent"],
            Kind::Loss | Kind::LostWrites | Kind::MisdirectedWrites => &["percent"],
            Kind::Narrow => &["bytes-per-second"],
            Kind::FullDisk => &["free-bytes"],
            Kind::DiskErrors => &["operation", "percent"],
            Kind::Drift => &["per-million"],
            Kind::WallBump => &["seconds"],
            Kind::WallStrobe => &["delay", "seconds"],
            Kind::BitRot => &["bits"],
            _ => &[],
        }
    }

    /// Replaces the details of a fault by those that are stated.
    pub(crate) fn apply(&self, fault: &mut Fault) {
        let millis = self.seconds.map(|seconds| i64::from(seconds) * 1000);
        match fault {
            Fault::Link(LinkFault::Everywhere(effect) | LinkFault::Between(_, _, effect)) => {
                self.apply_to_link(effect);
            }
            Fault::Process(ProcessFault::Crash(_, mode)) => set(mode, self.keeps),
            Fault::Process(ProcessFault::CrashAtWrite(_, writes)) => set(writes, self.writes),
            Fault::Disk(DiskImpairment::Slow(_, speed)) => {
                set(speed, self.delay.map(DiskSpeed::syncing_in));
            }
            Fault::Disk(DiskImpairment::Full(_, free)) => set(free, self.free_bytes),
            Fault::Disk(DiskImpairment::Errors(_, faults)) => self.apply_to_errors(faults),
            Fault::Slow(machine) => set(&mut machine.polls, self.delay),
            Fault::Clock(ClockFault::Drift(_, drift)) => set(drift, self.per_million),
            Fault::Clock(ClockFault::Jump(_, length)) => set(length, self.delay),
            Fault::Clock(ClockFault::Bump(_, error)) => set(error, millis),
            Fault::Clock(ClockFault::Strobe(_, strobe)) => {
                set(&mut strobe.period, self.delay);
                set(&mut strobe.millis, millis);
            }
            Fault::Damage(Damage::Rotten(_, rot)) => set(&mut rot.bits, self.bits.map(u32::from)),
            Fault::Damage(Damage::Lost(_, rate) | Damage::Misdirected(_, rate)) => {
                set(rate, self.rate());
            }
            _ => {}
        }
    }

    fn apply_to_link(&self, effect: &mut Effect) {
        match effect {
            Effect::Delay { least, most } => {
                set(least, self.delay);
                set(most, self.delay);
            }
            Effect::LongTail { rate, delay } => {
                set(rate, self.rate());
                set(delay, self.delay);
            }
            Effect::Loss { rate } => set(rate, self.rate()),
            Effect::Bandwidth { bytes_per_second } => set(bytes_per_second, self.bytes_per_second),
            _ => {}
        }
    }

    fn apply_to_errors(&self, faults: &mut DiskFaults) {
        let drawn = faults
            .read_error
            .max(faults.write_error)
            .max(faults.sync_error);
        for (operation, rate) in [
            (Operation::Read, &mut faults.read_error),
            (Operation::Write, &mut faults.write_error),
            (Operation::Sync, &mut faults.sync_error),
        ] {
            let fails = self
                .operation
                .map_or(*rate > Rate::NEVER, |it| it == operation);
            *rate = if fails {
                self.rate().unwrap_or(drawn)
            } else {
                Rate::NEVER
            };
        }
    }

    fn rate(&self) -> Option<Rate> {
        self.percent
            .map(|percent| Rate::per_million(percent * 10_000))
    }
}

fn set<T>(detail: &mut T, stated: Option<T>) {
    if let Some(stated) = stated {
        *detail = stated;
    }
}

#[cfg(test)]
mod tests {
    use quorate_sim::faults::{FaultOptions, Schedule};
    use quorate_sim::host::HostId;
    use quorate_sim::seed::Seed;

    use super::*;

    #[test]
    fn each_parameter_of_a_kind_changes_its_fault() {
        let hosts = [1, 2].map(HostId::new);
        let plan = Schedule::new(FaultOptions::none(2), &hosts, Seed::new(1));
        for kind in Kind::all() {
            for name in Parameters::of(kind) {
                let values = match *name {
                    "delay" => ["'1s'", "'2s'"],
                    "keeps" => ["'nothing'", "'torn'"],
                    "operation" => ["'read'", "'sync'"],
                    _ => ["1", "2"],
                };
                let [one, other] = values.map(|value| {
                    let stated: Parameters = toml::from_str(&format!("{name} = {value}")).unwrap();
                    let mut fault = plan.fault(kind, &hosts, 0);
                    stated.apply(&mut fault);
                    fault
                });
                assert_ne!(one, other, "{name}");
            }
        }
    }
}
