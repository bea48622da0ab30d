//! Faults that destroy data which a machine has promised to keep. A cluster survives them only on
//! the machines that its [`Atlas`](super::Atlas) allows.
//!
//! Flipped bits and lost or misdirected writes are hidden at first, because the process has the
//! data in memory or does not read it. So each of these faults ends with a loss of power, after
//! which the program can read only the disk. The program then has to find the damage and report it.
//! It must never give a wrong response.
//!
//! The faults of a schedule lose and misdirect writes only in write-ahead logs
//! ([`Reach`](crate::disk::Reach)), because a reader can notice the damage there.

use std::time::Duration;

use crate::disk::{CrashMode, DiskFaults, Impairment, Rate};
use crate::host::HostId;
use crate::trace::Place;
use crate::world::{Later, Outcome, World};

/// The loss of data on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The power goes, and comes back over an empty disk.
    Wiped(HostId),
    /// After a while the power goes, and comes back over the disk as it is now.
    Stale(HostId),
    /// Bits of a file flip, and after a while the power goes and comes back.
    Rotten(HostId, Rot),
    /// For a while some writes are acknowledged and never reach the disk. Then the power goes and
    /// comes back.
    Lost(HostId, Rate),
    /// For a while some writes land in another place of their file. Then the power goes and comes
    /// back.
    Misdirected(HostId, Rate),
}

/// Which bits flip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rot {
    /// The file. Any number names one, because it is taken modulo the number of files.
    pub file: usize,
    /// How many bits flip.
    pub bits: u32,
}

impl Damage {
    /// The machine.
    #[must_use]
    pub const fn host(self) -> HostId {
        let (Self::Wiped(host)
        | Self::Stale(host)
        | Self::Rotten(host, _)
        | Self::Lost(host, _)
        | Self::Misdirected(host, _)) = self;
        host
    }

    pub(super) fn inject<W: World + ?Sized>(self, world: &mut W, lasts: Duration) -> Outcome {
        let host = self.host();
        if !world.is_running(host) {
            return Outcome::Skipped("is down");
        }
        let none = DiskFaults::none();
        match self {
            Self::Wiped(_) => wiped(world, host, lasts),
            Self::Stale(_) => stale(world, host, lasts),
            Self::Rotten(_, rot) => rotten(world, host, rot, lasts),
            Self::Lost(_, lost_write) => {
                let faults = DiskFaults { lost_write, ..none };
                lying(world, host, faults, lasts)
            }
            Self::Misdirected(_, misdirected_write) => {
                let faults = DiskFaults {
                    misdirected_write,
                    ..none
                };
                lying(world, host, faults, lasts)
            }
        }
    }
}

/// The machine is started again even if its disk could not be replaced.
fn wiped<W: World + ?Sized>(world: &mut W, host: HostId, lasts: Duration) -> Outcome {
    let crashed = world.crash(host, CrashMode::Nothing);
    if crashed != Outcome::Installed {
        return crashed;
    }
    let outcome = world.wipe(host);
    if outcome == Outcome::Installed {
        // An operator wipes disks as well. Those are counted elsewhere.
        world.count(Place::Host(host), "wiped-in-use", String::new());
    }
    world.later(lasts, Later::Start(host));
    outcome
}

fn stale<W: World + ?Sized>(world: &mut W, host: HostId, lasts: Duration) -> Outcome {
    let (outcome, image) = world.save_disk(host);
    if let Some(image) = image {
        world.later(lasts, Later::PutBack(host, image));
    }
    outcome
}

fn rotten<W: World + ?Sized>(world: &mut W, host: HostId, rot: Rot, lasts: Duration) -> Outcome {
    let outcome = world.rot(host, rot.file, rot.bits);
    if outcome == Outcome::Installed {
        world.doubt(host);
        world.later(lasts, Later::Reboot(host));
    }
    outcome
}

/// Lets writes go wrong for a while.
fn lying<W: World + ?Sized>(
    world: &mut W,
    host: HostId,
    faults: DiskFaults,
    lasts: Duration,
) -> Outcome {
    let (outcome, begun) = world.begin_disk_impairment(host, Impairment::Errors(faults));
    if let Some(begun) = begun {
        let name = match faults.lost_write > Rate::NEVER {
            true => "disk-loses-writes",
            false => "disk-misdirects-writes",
        };
        world.count(Place::Host(host), name, format!("{begun:?}"));
        world.doubt(host);
        world.later(lasts, Later::EndDiskImpairment(host, begun));
        world.later(lasts, Later::Reboot(host));
    }
    outcome
}
