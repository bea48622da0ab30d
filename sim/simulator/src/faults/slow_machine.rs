//! A machine that is slow in every way and still alive.
//!
//! The machine still responds, so that the others do not take it for dead. Its processor polls
//! tasks late, its disk takes long to sync, and its link is long and narrow. An overloaded host
//! looks like this, and so does a virtual machine whose neighbours take everything.

use std::time::Duration;

use super::DiskImpairment;
use crate::disk::DiskSpeed;
use crate::host::HostId;
use crate::net::{Effect, Rule};
use crate::trace::Place;
use crate::world::{Later, Outcome, World};

/// A machine whose processor, disk and link are all slow at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowMachine {
    /// The machine.
    pub host: HostId,
    /// A task that is ready waits for the processor for up to this long.
    pub polls: Duration,
    /// The speed of the disk.
    pub disk: DiskSpeed,
    /// The shortest and the longest extra time of a message to or from the machine.
    pub delay: (Duration, Duration),
    /// The bandwidth of the machine's link, in each direction.
    pub bytes_per_second: u64,
}

impl SlowMachine {
    pub(super) fn inject<W: World + ?Sized>(&self, world: &mut W, lasts: Duration) -> Outcome {
        let (outcome, begun) = world.begin_slowness(self.host, self.polls);
        let Some(begun) = begun else {
            return outcome;
        };
        let detail = format!("{self:?} {begun:?}");
        world.count(Place::Host(self.host), "machine-slow", detail);
        world.later(lasts, Later::EndSlowness(self.host, begun));
        // A world that cannot slow disks or links still has a slow processor.
        let _ = DiskImpairment::Slow(self.host, self.disk).inject(world, lasts);
        let (least, most) = self.delay;
        let bytes_per_second = self.bytes_per_second;
        for effect in [
            Effect::Delay { least, most },
            Effect::Bandwidth { bytes_per_second },
        ] {
            let (_, rules) = world.cut(Rule::around(self.host, effect));
            world.later(lasts, Later::Mend(rules));
        }
        outcome
    }
}
