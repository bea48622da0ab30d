//! A world is a set of machines with the links between them.
//!
//! [`World`] has the actions on a world, and faults need nothing else. A world of real processes
//! could implement the trait too, and would return [`Outcome::Unsupported`] for what it cannot do.
//! [`SimulatedTime`] is time that advances only on request, and no fault needs it.
//! [`SimulatedWorld`] offers both.

mod simulated;

use std::time::Duration;

pub use self::simulated::{Pending, Program, SimulatedWorld, simulate, simulate_with};

use crate::clock::{ClockImpairment, ClockImpairmentId};
use crate::disk::{CrashMode, Impairment, ImpairmentId};
use crate::host::HostId;
use crate::net::{Rule, RuleId};
use crate::slowness::ProcessorImpairmentId;
use crate::trace::Place;

/// The outcome of a request to a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The action was carried out.
    Installed,
    /// The action had no target. Holds the reason.
    Skipped(&'static str),
    /// This world does not support the action.
    Unsupported,
}

/// The number of a pause, so that its end does not end a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PauseId(u64);

impl PauseId {
    /// The pause of this number. A world gives each pause of a machine another number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }
}

/// The number of a saved disk image, for restoring it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageId(u64);

impl ImageId {
    /// The image of this number. A world gives each image another number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }
}

/// An action that a world does later by itself.
#[derive(Debug, Clone)]
pub enum Later {
    /// Removes rules from links.
    Mend(Vec<RuleId>),
    /// Starts a machine.
    Start(HostId),
    /// Cuts the power of a machine and starts it over this older image of its disk.
    PutBack(HostId, ImageId),
    /// Cuts the power of a machine and starts it again.
    Reboot(HostId),
    /// Ends a pause of a machine, and no later one.
    Resume(HostId, PauseId),
    /// Ends an impairment of a disk.
    EndDiskImpairment(HostId, ImpairmentId),
    /// Ends an impairment of a machine's clocks.
    EndClockImpairment(HostId, ClockImpairmentId),
    /// Ends a slowness of a machine's processor.
    EndSlowness(HostId, ProcessorImpairmentId),
}

/// Machines and links that can be made to fail.
///
/// Every world has processes and an agenda, by which faults end. All other methods return
/// [`Outcome::Unsupported`] unless a world implements them. A method that begins a lasting fault
/// also returns the number by which the fault is ended.
pub trait World {
    /// Starts the program of a machine.
    fn start(&mut self, host: HostId) -> Outcome;
    /// Kills the process of a machine. The machine stays, and its kernel closes the connections.
    fn kill(&mut self, host: HostId) -> Outcome;
    /// Stops a process without ending it.
    fn pause(&mut self, host: HostId) -> (Outcome, Option<PauseId>);
    /// Lets a paused process go on.
    fn resume(&mut self, host: HostId) -> Outcome;
    /// Ends this pause of a process. A later pause goes on.
    fn end_pause(&mut self, host: HostId, pause: PauseId) -> Outcome;
    /// Whether a machine's process runs.
    fn is_running(&self, host: HostId) -> bool;
    /// Ends every fault of links, clocks and disks, and resumes what is paused. Machines that are
    /// down stay down.
    fn heal(&mut self) -> Outcome;

    /// Schedules an action for [`carry_out`](World::carry_out). Every world supports this, because
    /// faults end by such actions.
    fn later(&mut self, delay: Duration, what: Later);
    /// Counts a fault that has struck, and writes it to the trace. A report knows only counted
    /// faults.
    fn count(&mut self, place: Place, fault: &'static str, detail: String);

    /// Carries out an action that [`later`](World::later) has scheduled. The world calls this when
    /// the action is due.
    fn carry_out(&mut self, what: Later) -> Outcome {
        match what {
            Later::Mend(rules) => self.mend(&rules),
            Later::Start(host) => self.start(host),
            Later::PutBack(host, image) => self.restore_disk(host, image),
            Later::Reboot(host) => self.reboot(host),
            Later::Resume(host, pause) => self.end_pause(host, pause),
            Later::EndDiskImpairment(host, impairment) => {
                self.end_disk_impairment(host, impairment)
            }
            Later::EndClockImpairment(host, impairment) => {
                self.end_clock_impairment(host, impairment)
            }
            Later::EndSlowness(host, slowness) => self.end_slowness(host, slowness),
        }
    }

    /// Cuts the power of a machine. `mode` says what survives of the changes that its disk had not
    /// synced.
    fn crash(&mut self, _host: HostId, _mode: CrashMode) -> Outcome {
        Outcome::Unsupported
    }

    /// Cuts the power of a running machine, and starts it again over what its disk holds.
    fn reboot(&mut self, host: HostId) -> Outcome {
        match self.crash(host, CrashMode::Nothing) {
            Outcome::Installed => self.start(host),
            outcome => outcome,
        }
    }

    /// Cuts the power of a running machine after `operations` more writes, syncs and renames: the
    /// next one fails. The machine is started again after `dark`.
    fn light_fuse(&mut self, _host: HostId, _operations: u64, _dark: Duration) -> Outcome {
        Outcome::Unsupported
    }

    /// Puts rules on links, and returns their numbers.
    fn cut(&mut self, _rules: Vec<Rule>) -> (Outcome, Vec<RuleId>) {
        (Outcome::Unsupported, Vec::new())
    }

    /// Removes rules from links.
    fn mend(&mut self, _rules: &[RuleId]) -> Outcome {
        Outcome::Unsupported
    }

    /// Resets the connections between two machines, so that both ends learn it.
    fn reset(&mut self, _one: HostId, _other: HostId) -> Outcome {
        Outcome::Unsupported
    }

    /// Lets a machine forget its connections with another machine. The other machine is not
    /// notified.
    fn half_open(&mut self, _forgetful: HostId, _other: HostId) -> Outcome {
        Outcome::Unsupported
    }

    /// Begins an impairment of a running machine's disk. Other impairments continue.
    fn begin_disk_impairment(
        &mut self,
        _host: HostId,
        _impairment: Impairment,
    ) -> (Outcome, Option<ImpairmentId>) {
        (Outcome::Unsupported, None)
    }

    /// Ends one impairment of a disk, and no other. Nothing happens if a heal has ended it already.
    fn end_disk_impairment(&mut self, _host: HostId, _impairment: ImpairmentId) -> Outcome {
        Outcome::Unsupported
    }

    /// Delays the next operation on a running machine's disk by `time`.
    fn stall_disk(&mut self, _host: HostId, _time: Duration) -> Outcome {
        Outcome::Unsupported
    }

    /// How many bytes the disk of a running machine stores.
    ///
    /// # Errors
    /// Returns the outcome if the machine is down or the world cannot measure its disk.
    fn stored(&self, _host: HostId) -> Result<u64, Outcome> {
        Err(Outcome::Unsupported)
    }

    /// Flips `bits` stored bits in one file of a machine, for good. The file's number is taken
    /// modulo the number of files. The trace says which file it was.
    fn rot(&mut self, _host: HostId, _file: usize, _bits: u32) -> Outcome {
        Outcome::Unsupported
    }

    /// Replaces the disk of a machine that is down by an empty one.
    fn wipe(&mut self, _host: HostId) -> Outcome {
        Outcome::Unsupported
    }

    /// Saves what the disk of a machine would hold if its power went now. The image can be restored
    /// once, and a heal deletes it.
    fn save_disk(&mut self, _host: HostId) -> (Outcome, Option<ImageId>) {
        (Outcome::Unsupported, None)
    }

    /// Cuts the power of a machine and starts it over an older image of its disk. The disk then
    /// lacks what the program acknowledged after the image was saved, and the observer is notified.
    fn restore_disk(&mut self, _host: HostId, _image: ImageId) -> Outcome {
        Outcome::Unsupported
    }

    /// Notes that the disk of a machine may hold anything until it is replaced, and notifies the
    /// observer.
    fn doubt(&mut self, _host: HostId) {}

    /// Begins an impairment of a machine's clocks. Other impairments continue.
    fn begin_clock_impairment(
        &mut self,
        _host: HostId,
        _impairment: ClockImpairment,
    ) -> (Outcome, Option<ClockImpairmentId>) {
        (Outcome::Unsupported, None)
    }

    /// Ends one impairment of a machine's clocks, and no other. Nothing happens if a heal has ended
    /// it already.
    fn end_clock_impairment(&mut self, _host: HostId, _impairment: ClockImpairmentId) -> Outcome {
        Outcome::Unsupported
    }

    /// Makes the processor of a running machine slow: a task that is ready waits for up to
    /// `longest` before it is polled.
    fn begin_slowness(
        &mut self,
        _host: HostId,
        _longest: Duration,
    ) -> (Outcome, Option<ProcessorImpairmentId>) {
        (Outcome::Unsupported, None)
    }

    /// Ends one slowness of a processor, and no other. Nothing happens if a heal has ended it
    /// already.
    fn end_slowness(&mut self, _host: HostId, _slowness: ProcessorImpairmentId) -> Outcome {
        Outcome::Unsupported
    }
}

/// Time that advances only on request.
pub trait SimulatedTime {
    /// How long the world has run.
    fn now(&self) -> Duration;
    /// Lets time pass.
    fn advance(&mut self, duration: Duration);
}
