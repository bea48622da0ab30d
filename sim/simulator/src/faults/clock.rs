//! Faults of clocks.

use std::time::Duration;

use crate::clock::{ClockImpairment, Strobe};
use crate::disk::CrashMode;
use crate::host::HostId;
use crate::trace::Place;
use crate::world::{Later, Outcome, World};

/// A fault of one machine's clocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClockFault {
    /// Both clocks run faster by this number of millionths, or slower if it is negative.
    Drift(HostId, i32),
    /// Both clocks jump forward.
    Jump(HostId, Duration),
    /// The error that is added to wall time, in milliseconds.
    Bump(HostId, i64),
    /// Wall time is set forth and back.
    Strobe(HostId, Strobe),
    /// The machine loses its power, and boots at once with this error of wall time.
    BootInPast(HostId, i64, CrashMode),
}

impl ClockFault {
    pub(super) fn inject<W: World + ?Sized>(&self, world: &mut W, lasts: Duration) -> Outcome {
        let (host, name, impairment) = match *self {
            Self::Drift(host, per_million) => {
                (host, "clock-drift", ClockImpairment::Drift(per_million))
            }
            Self::Jump(host, by) => (host, "clock-jump", ClockImpairment::Jump(by)),
            Self::Bump(host, millis) => (host, "clock-bump", ClockImpairment::Bump(millis)),
            Self::Strobe(host, strobe) => (host, "clock-strobe", ClockImpairment::Strobe(strobe)),
            Self::BootInPast(host, millis, mode) => match world.crash(host, mode) {
                Outcome::Installed => {
                    world.later(Duration::ZERO, Later::Start(host));
                    (host, "booted-in-past", ClockImpairment::Bump(millis))
                }
                outcome => return outcome,
            },
        };
        let (outcome, begun) = world.begin_clock_impairment(host, impairment);
        if let Some(begun) = begun {
            world.later(lasts, Later::EndClockImpairment(host, begun));
            world.count(Place::Host(host), name, format!("{self:?} {begun:?}"));
        }
        outcome
    }
}
