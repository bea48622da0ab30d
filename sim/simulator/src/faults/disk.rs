//! Faults of disks that every program has to survive. Faults that destroy data are in `damage.rs`.

use std::time::Duration;

use crate::disk::{DiskFaults, DiskSpeed, Impairment};
use crate::host::HostId;
use crate::trace::Place;
use crate::world::{Later, Outcome, World};

/// An impairment of the disk of one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskImpairment {
    /// Every operation takes longer.
    Slow(HostId, DiskSpeed),
    /// No operation returns until the fault ends.
    Stalled(HostId),
    /// The disk has only this many free bytes.
    Full(HostId, u64),
    /// Some operations fail.
    Errors(HostId, DiskFaults),
}

impl DiskImpairment {
    pub(super) fn inject<W: World + ?Sized>(&self, world: &mut W, lasts: Duration) -> Outcome {
        let (host, name, impairment) = match *self {
            Self::Slow(host, speed) => (host, "disk-slow", Impairment::Slow(speed)),
            Self::Stalled(host) => (host, "disk-stalled", Impairment::Stalled),
            Self::Full(host, left) => match world.stored(host) {
                Ok(stored) => (host, "disk-full", Impairment::Full(stored + left)),
                Err(outcome) => return outcome,
            },
            Self::Errors(host, faults) => (host, "disk-errors", Impairment::Errors(faults)),
        };
        let (outcome, begun) = world.begin_disk_impairment(host, impairment);
        if let Some(begun) = begun {
            world.later(lasts, Later::EndDiskImpairment(host, begun));
            // The end of an impairment names its number.
            world.count(Place::Host(host), name, format!("{self:?} {begun:?}"));
        }
        outcome
    }
}
