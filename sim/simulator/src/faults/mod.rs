//! Faults as values: a name, a target, and how long it lasts.
//!
//! A seed chooses among the [`Kind`]s. A [`Fault`] is of one kind and has a target, which is drawn
//! when the fault is due. [`Fault::inject`] applies a fault to any world, and returns the outcome.
//! Every fault ends, either at once or by an action in the world's agenda.
//!
//! `link`, `process`, `disk`, `clock`, `domain`, `slow_machine`, `intrusion`, `member` and `damage`
//! say how each fault is done. `atlas` says which machines may lose data. `schedule` draws the
//! faults of a run within its `options`, and `variant` draws the details of one fault.

mod atlas;
mod clock;
mod damage;
mod disk;
mod domain;
mod intrusion;
mod link;
mod member;
mod options;
mod process;
mod schedule;
mod slow_machine;
mod variant;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::atlas::Atlas;
pub use self::clock::ClockFault;
pub use self::damage::{Damage, Rot};
pub use self::disk::DiskImpairment;
pub use self::domain::{DomainLoss, domain_of};
pub use self::intrusion::{Intrusion, Liar};
pub use self::link::{LinkFault, Shape};
pub use self::member::MemberChange;
pub use self::options::FaultOptions;
pub use self::process::ProcessFault;
pub use self::schedule::{Planned, Schedule, Targets};
pub use self::slow_machine::SlowMachine;

use crate::world::{Outcome, World};

/// The kinds of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A machine loses its power.
    Crash,
    /// A machine loses its power at a certain write or sync.
    CrashAtWrite,
    /// All machines lose their power.
    CrashAll,
    /// A process is killed.
    Kill,
    /// A process is stopped for a while.
    Pause,
    /// The machines are cut into groups.
    Partition,
    /// One direction of links is cut.
    OneWay,
    /// Each machine reaches a majority, and no two reach the same one.
    Ring,
    /// One machine reaches both halves, which do not reach each other.
    Bridge,
    /// One link delivers nothing for a while, and then everything at once.
    Clog,
    /// Messages take longer.
    Delay,
    /// Some messages take very long.
    LongTail,
    /// Packets are lost.
    Loss,
    /// Links are narrow.
    Narrow,
    /// Connections between two machines are reset.
    Reset,
    /// One machine forgets its connections with another.
    HalfOpen,
    /// Connections deliver nothing any more.
    Forget,
    /// Connections are refused.
    Refuse,
    /// A disk is slow.
    SlowDisk,
    /// A disk does nothing for a while.
    StalledDisk,
    /// A disk is full.
    FullDisk,
    /// Operations of a disk fail.
    DiskErrors,
    /// A clock runs at another rate.
    Drift,
    /// A clock jumps forward.
    Jump,
    /// Wall time is set wrong.
    WallBump,
    /// Wall time is set forth and back.
    WallStrobe,
    /// A machine joins.
    Join,
    /// A member leaves.
    Leave,
    /// A member dies and is removed.
    Remove,
    /// A disk is replaced by an empty one.
    Wipe,
    /// A disk is rolled back to an older state.
    StaleImage,
    /// Stored bits flip.
    BitRot,
    /// Writes are acknowledged and never reach the disk.
    LostWrites,
    /// Writes land elsewhere in their file.
    MisdirectedWrites,
    /// A node is stopped in order and started again.
    Restart,
    /// Leadership is transferred to a node.
    Lead,
    /// All machines of a failure domain are lost at once.
    DomainLoss,
    /// A machine is slow in processor, disk and network.
    SlowMachine,
    /// A machine without a certificate is at the ports of the nodes.
    Stranger,
    /// A member lies.
    Liar,
    /// A node is started again at another address.
    Move,
    /// A copy of a running node's disk is started on another machine.
    Clone,
    /// A running machine gets a new IP address.
    Renumber,
    /// The running machines trade their IP addresses.
    TradeAddresses,
    /// A machine loses its power, and boots at once with a clock in the past.
    BootInPast,
    /// Two machines join with one token that admits only one.
    JoinTwice,
    /// Clients send more than a node can take.
    Overload,
    /// A disk acknowledges syncs and makes nothing durable. No cluster survives this.
    IgnoredSyncs,
    /// The cluster's certificate authorities are replaced.
    RotateCa,
}

impl Kind {
    /// The kinds that a cluster has to survive on every machine, because they destroy nothing that
    /// was synced. New kinds are added at the end.
    pub const SURVIVABLE: [Self; 26] = [
        Self::Crash,
        Self::CrashAtWrite,
        Self::CrashAll,
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::OneWay,
        Self::Ring,
        Self::Bridge,
        Self::Clog,
        Self::Delay,
        Self::LongTail,
        Self::Loss,
        Self::Narrow,
        Self::Reset,
        Self::HalfOpen,
        Self::Forget,
        Self::Refuse,
        Self::SlowDisk,
        Self::StalledDisk,
        Self::FullDisk,
        Self::DiskErrors,
        Self::Drift,
        Self::Jump,
        Self::WallBump,
        Self::WallStrobe,
    ];

    /// Kinds that a cluster has to survive as well, and that a swarm draws less often. Each has a
    /// stream of its own, so that a new one changes nothing where it is not drawn.
    pub const RARE: [Self; 5] = [
        Self::DomainLoss,
        Self::SlowMachine,
        Self::Stranger,
        Self::Liar,
        Self::BootInPast,
    ];

    /// The kinds that are done by an operator.
    pub const OF_OPERATORS: [Self; 8] = [
        Self::Join,
        Self::Leave,
        Self::Remove,
        Self::Restart,
        Self::Lead,
        Self::Move,
        Self::JoinTwice,
        Self::RotateCa,
    ];

    /// The kinds that change the addresses of [`Dhcp`](crate::net::Dhcp).
    pub const OF_DHCP: [Self; 2] = [Self::Renumber, Self::TradeAddresses];

    /// The kinds that destroy synced data. A cluster survives them on a minority of its voters.
    pub const DAMAGING: [Self; 5] = [
        Self::Wipe,
        Self::StaleImage,
        Self::BitRot,
        Self::LostWrites,
        Self::MisdirectedWrites,
    ];

    /// All kinds.
    pub fn all() -> impl Iterator<Item = Self> {
        let survivable = Self::SURVIVABLE.into_iter().chain(Self::RARE);
        let harmless = survivable.chain(Self::OF_OPERATORS).chain(Self::OF_DHCP);
        harmless
            .chain(Self::DAMAGING)
            .chain([Self::Overload, Self::Clone, Self::IgnoredSyncs])
    }

    /// The name on command lines and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.names().0
    }

    /// The names of the counters that show that a fault of this kind has struck. One counter is
    /// enough.
    #[must_use]
    pub const fn strikes(self) -> &'static [&'static str] {
        self.names().1
    }

    /// The name of the kind, and the names under which its strikes are counted.
    const fn names(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Crash => ("crash", &["crash"]),
            Self::CrashAtWrite => ("crash-at-write", &["disk-fuse-blown"]),
            Self::CrashAll => ("crash-all", &["crash"]),
            Self::Kill => ("kill", &["kill"]),
            Self::Pause => ("pause", &["pause"]),
            Self::Partition => ("partition", &["link-blocked"]),
            Self::OneWay => ("one-way", &["link-blocked"]),
            Self::Ring => ("ring", &["link-blocked"]),
            Self::Bridge => ("bridge", &["link-blocked"]),
            Self::Clog => ("clog", &["link-blocked"]),
            Self::Delay => ("delay", &["link-delay"]),
            Self::LongTail => ("long-tail", &["link-long-tail"]),
            Self::Loss => ("loss", &["link-loss"]),
            Self::Narrow => ("narrow", &["link-bandwidth"]),
            Self::Reset => ("reset", &["link-reset"]),
            Self::HalfOpen => ("half-open", &["link-half-open"]),
            Self::Forget => ("forget", &["link-forgotten"]),
            Self::Refuse => ("refuse", &["link-refused"]),
            Self::SlowDisk => ("slow-disk", &["disk-slowed"]),
            Self::StalledDisk => ("stalled-disk", &["disk-stall"]),
            Self::FullDisk => ("full-disk", &["disk-out-of-space", "disk-short-of-space"]),
            Self::DiskErrors => (
                "disk-errors",
                &["disk-read-error", "disk-write-error", "disk-sync-error"],
            ),
            Self::Drift => ("drift", &["clock-drift"]),
            Self::Jump => ("jump", &["clock-jump"]),
            Self::WallBump => ("wall-bump", &["clock-bump"]),
            Self::WallStrobe => ("wall-strobe", &["clock-strobe"]),
            Self::Join => ("join", &["member-joined"]),
            Self::Leave => ("leave", &["member-left"]),
            Self::Remove => ("remove", &["member-removed"]),
            Self::Wipe => ("wipe", &["wiped-in-use"]),
            Self::StaleImage => ("stale-image", &["disk-stale-image"]),
            Self::BitRot => ("bit-rot", &["disk-bit-rot"]),
            Self::LostWrites => ("lost-writes", &["disk-lost-write"]),
            Self::MisdirectedWrites => ("misdirected-writes", &["disk-misdirected-write"]),
            Self::Restart => ("restart", &["restarted"]),
            Self::Lead => ("lead", &["asked-to-lead"]),
            Self::DomainLoss => ("domain-loss", &["domain-lost"]),
            Self::SlowMachine => ("slow-machine", &["polled-late"]),
            Self::Stranger => ("stranger", &["stranger-connected"]),
            Self::Liar => ("liar", &["lied"]),
            Self::Move => ("move", &["address-changed"]),
            Self::Clone => ("clone", &["cloned"]),
            Self::Renumber => ("renumber", &["renumbered"]),
            Self::TradeAddresses => ("trade-addresses", &["addresses-traded"]),
            Self::BootInPast => ("boot-in-past", &["booted-in-past"]),
            Self::JoinTwice => ("join-twice", &["second-join-refused"]),
            Self::RotateCa => ("rotate-ca", &["ca-rotated"]),
            Self::Overload => ("overload", &["overloaded"]),
            Self::IgnoredSyncs => ("ignored-syncs", &["disk-ignored-sync"]),
        }
    }
}

/// A fault with its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// A fault of links.
    Link(LinkFault),
    /// A fault of processes, or of the power of machines.
    Process(ProcessFault),
    /// A fault of a disk.
    Disk(DiskImpairment),
    /// A fault of clocks.
    Clock(ClockFault),
    /// A failure domain is lost.
    Domain(DomainLoss),
    /// A machine is slow in every way.
    Slow(SlowMachine),
    /// A stranger or a lying member is at the ports of the nodes.
    Intrusion(Intrusion),
    /// Data is destroyed.
    Damage(Damage),
    /// An operator does something to a member.
    Member(MemberChange),
}

impl Fault {
    /// Puts the fault into a world, to end after `lasts`. Returns [`Outcome::Unsupported`] if the
    /// world does not support the fault.
    pub fn inject<W: World + ?Sized>(&self, world: &mut W, lasts: Duration) -> Outcome {
        match self {
            Self::Link(fault) => fault.inject(world, lasts),
            Self::Process(fault) => fault.inject(world, lasts),
            Self::Disk(fault) => fault.inject(world, lasts),
            Self::Clock(fault) => fault.inject(world, lasts),
            Self::Domain(loss) => loss.inject(world, lasts),
            Self::Slow(slow) => slow.inject(world, lasts),
            Self::Damage(damage) => damage.inject(world, lasts),
            // Only the harness of a system knows its members and ports.
            Self::Member(_) | Self::Intrusion(_) => Outcome::Unsupported,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::disk::DiskSpeed;
    use crate::host::HostId;
    use crate::seed::Seed;
    use crate::trace::Place;
    use crate::world::{Later, PauseId};

    const ONE: HostId = HostId::new(1);
    const TWO: HostId = HostId::new(2);
    const SECOND: Duration = Duration::from_secs(1);

    /// A world that has only processes and no clock. It notes what was done.
    #[derive(Default)]
    struct Processes {
        running: BTreeSet<HostId>,
        paused: BTreeMap<HostId, PauseId>,
        pauses: u64,
        agenda: Vec<Later>,
        notes: Vec<String>,
    }

    impl Processes {
        fn of(hosts: &[HostId]) -> Self {
            Self {
                running: hosts.iter().copied().collect(),
                ..Self::default()
            }
        }

        fn note(&mut self, what: &str, host: HostId) -> Outcome {
            self.notes.push(format!("{what} {host}"));
            Outcome::Installed
        }

        /// Does everything that was planned for later.
        fn keep_appointments(&mut self) {
            for due in std::mem::take(&mut self.agenda) {
                assert_eq!(self.carry_out(due), Outcome::Installed);
            }
        }
    }

    impl World for Processes {
        fn start(&mut self, host: HostId) -> Outcome {
            if !self.running.insert(host) {
                return Outcome::Skipped("runs already");
            }
            self.note("start", host)
        }

        fn kill(&mut self, host: HostId) -> Outcome {
            if !self.running.remove(&host) {
                return Outcome::Skipped("is down");
            }
            self.paused.remove(&host);
            self.note("kill", host)
        }

        fn pause(&mut self, host: HostId) -> (Outcome, Option<PauseId>) {
            if !self.is_running(host) || self.paused.contains_key(&host) {
                return (Outcome::Skipped("does not run"), None);
            }
            self.pauses += 1;
            let pause = PauseId::new(self.pauses);
            self.paused.insert(host, pause);
            (self.note("pause", host), Some(pause))
        }

        fn resume(&mut self, host: HostId) -> Outcome {
            if self.paused.remove(&host).is_none() {
                return Outcome::Skipped("is not paused");
            }
            self.note("resume", host)
        }

        fn end_pause(&mut self, host: HostId, pause: PauseId) -> Outcome {
            if self.paused.get(&host) != Some(&pause) {
                return Outcome::Skipped("is not in this pause");
            }
            self.resume(host)
        }

        fn is_running(&self, host: HostId) -> bool {
            self.running.contains(&host)
        }

        fn heal(&mut self) -> Outcome {
            self.paused.clear();
            Outcome::Installed
        }

        fn later(&mut self, _delay: Duration, what: Later) {
            self.agenda.push(what);
        }

        fn count(&mut self, _place: Place, fault: &'static str, _detail: String) {
            self.notes.push(fault.to_owned());
        }
    }

    /// Faults work with a world whose type is not known when they are compiled.
    fn inject(fault: &Fault, world: &mut dyn World) -> Outcome {
        fault.inject(world, SECOND)
    }

    #[test]
    fn faults_of_processes_are_installed_where_there_are_only_processes_and_end() {
        let mut world = Processes::of(&[ONE, TWO]);
        let kill = Fault::Process(ProcessFault::Kill(ONE));
        let pause = Fault::Process(ProcessFault::Pause(TWO));
        assert_eq!(inject(&kill, &mut world), Outcome::Installed);
        assert_eq!(inject(&kill, &mut world), Outcome::Skipped("is down"));
        assert_eq!(inject(&pause, &mut world), Outcome::Installed);
        assert_eq!(inject(&pause, &mut world), Outcome::Skipped("does not run"));
        world.keep_appointments();
        let notes = ["kill n1", "pause n2", "start n1", "resume n2"];
        assert_eq!(world.notes, notes);
    }

    #[test]
    fn fault_that_a_world_cannot_do_is_unsupported_and_not_counted() {
        let mut world = Processes::of(&[ONE, TWO]);
        let slow = DiskSpeed::syncing_in(SECOND);
        for fault in [
            Fault::Disk(DiskImpairment::Slow(ONE, slow)),
            Fault::Disk(DiskImpairment::Stalled(ONE)),
            Fault::Disk(DiskImpairment::Full(ONE, 100)),
            Fault::Clock(ClockFault::Jump(ONE, SECOND)),
            Fault::Damage(Damage::Wiped(ONE)),
            Fault::Link(LinkFault::Reset(ONE, TWO)),
        ] {
            let outcome = inject(&fault, &mut world);
            assert_eq!(outcome, Outcome::Unsupported, "{fault:?}");
        }
        assert!(world.agenda.is_empty() && world.notes.is_empty());
    }

    #[test]
    fn whatever_a_seed_draws_is_done_or_unsupported() {
        let nodes: Vec<HostId> = (1..=5).map(HostId::new).collect();
        let damaging = [Kind::Wipe, Kind::StaleImage, Kind::BitRot, Kind::LostWrites];
        let operators = Kind::OF_OPERATORS;
        let kinds = Kind::SURVIVABLE
            .into_iter()
            .chain(Kind::RARE)
            .chain(damaging)
            .chain(operators);
        let options = FaultOptions {
            faults: kinds.map(|kind| (kind, 1)).collect(),
            ..FaultOptions::none(5)
        };
        let mut world = Processes::of(&nodes);
        for planned in Schedule::new(&options, &nodes, Seed::new(1)).take(600) {
            let wanted = match planned.fault {
                Fault::Process(ProcessFault::Kill(_) | ProcessFault::Pause(_)) => {
                    Outcome::Installed
                }
                _ => Outcome::Unsupported,
            };
            let outcome = inject(&planned.fault, &mut world);
            assert_eq!(outcome, wanted, "{:?}", planned.fault);
            world.keep_appointments();
        }
    }
}
