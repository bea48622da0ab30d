//! Everything that a run varies, derived from the seed in one place and printed before the run.
//!
//! A *swarm* run does not have a little of every fault. The seed first draws which faults exist at
//! all, and then how often they strike. Runs without partitions find what partitions hide, and the
//! other way round. The seed also draws the speeds of disks and links, because several bugs show
//! only when one disk or one link is slower than the rest. The seed also draws how soon a log is
//! trimmed, because at production's length no run would see a snapshot.

use std::fmt;
use std::time::Duration;

use quorate::membership::Policy;
use quorate::raft::timing::config::{DEFAULT_HEARTBEAT, Trimming};
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::clock::ClockError;
use crate::disk::DiskSpeed;
use crate::faults::{FaultOptions, Kind, domain_of};
use crate::host::HostId;
use crate::seed::Seed;

/// The options of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// How many nodes there are.
    pub nodes: u16,
    /// How many more machines there are, which may join.
    pub reserve: u16,
    /// Over how many failure domains the machines are spread. Without domains this is 0.
    pub domains: u16,
    /// The speed of each node's disk, in the order of nodes.
    pub disks: Vec<DiskSpeed>,
    /// The lasting error of each node's clocks, in the order of nodes. An empty list means that all
    /// clocks are right.
    pub clocks: Vec<ClockError>,
    /// The shortest time that a message between machines takes.
    pub delay_least: Duration,
    /// The longest time that a message between machines takes.
    pub delay_most: Duration,
    /// Two machines, and the extra delay of each message between them.
    pub long_link: Option<(u16, u16, Duration)>,
    /// The extra round trip between any two machines of the cluster. Each message varies by a
    /// fifth. Clients are not affected.
    pub round_trip: Duration,
    /// How many standbys the cluster wants. Members beyond these and the voters are spares.
    pub standbys: usize,
    /// The shortest heartbeat interval, from which all of Raft's times follow.
    pub heartbeat: Duration,
    /// When a log is trimmed.
    pub trimming: Trimming,
    /// The kinds of faults that may strike, each with its weight.
    pub faults: Vec<(Kind, u32)>,
    /// The mean time between two faults.
    pub fault_every: Duration,
    /// The mean time that a fault lasts.
    pub fault_lasts: Duration,
    /// The largest drift of a clock, in millionths.
    pub drift_per_million: i32,
    /// Whether the fault points of core strike.
    pub buggify: bool,
    /// Whether each node supervises fake programs of Kubernetes.
    pub kubernetes: bool,
    /// Whether the cluster outlives its certificates in the end.
    pub ages: bool,
    /// Whether each node has an SQL port.
    pub sql: bool,
    /// How the ports for clients are protected.
    pub tls: Tls,
    /// Whether the nodes find their peer addresses themselves, among those that may change.
    pub dhcp: bool,
}

/// The protection of the ports for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tls {
    /// Plain text.
    Off,
    /// Only the node shows a certificate.
    Server,
    /// A client of the etcd API shows one too. Its common name is the client's user.
    Mutual,
}

impl Options {
    /// Equal machines on a good network, and no faults.
    #[must_use]
    pub fn none(nodes: u16) -> Self {
        Self {
            nodes,
            reserve: 0,
            domains: 0,
            clocks: Vec::new(),
            disks: vec![DiskSpeed::syncing_in(Duration::from_millis(1)); nodes.into()],
            delay_least: Duration::from_micros(200),
            delay_most: Duration::from_millis(2),
            long_link: None,
            round_trip: Duration::ZERO,
            standbys: Policy::production().standbys,
            heartbeat: DEFAULT_HEARTBEAT,
            trimming: Trimming::PRODUCTION,
            faults: Vec::new(),
            fault_every: Duration::from_secs(3600),
            fault_lasts: Duration::ZERO,
            drift_per_million: 0,
            buggify: false,
            kubernetes: false,
            ages: false,
            sql: false,
            tls: Tls::Off,
            dhcp: false,
        }
    }

    /// The size of a cluster as the seed draws it: its nodes, and the machines in reserve.
    #[must_use]
    pub fn drawn_size(seed: Seed) -> (u16, u16) {
        let mut rng = seed.labelled("shape").rng();
        let nodes = [3, 3, 3, 4, 5][rng.random_range(0..5)];
        (nodes, [0, 0, 0, 1, 2][rng.random_range(0..5)])
    }

    /// A swarm that draws from every kind of fault that a cluster promises to survive. With
    /// machines in reserve, members come and go. Without them, disks may be damaged.
    #[must_use]
    pub fn wide_swarm(nodes: u16, reserve: u16, seed: Seed) -> Self {
        let mut rng = seed.labelled("changes").rng();
        let mut options = Self {
            reserve,
            ..Self::swarm(nodes, seed)
        };
        if reserve > 0 {
            let changes = [Kind::Join, Kind::Leave, Kind::Remove];
            let weighed = changes.map(|kind| (kind, rng.random_range(1..=8)));
            options.faults.extend(weighed);
            options.draw_faults(&[Kind::JoinTwice], 0.4, seed);
        } else {
            // A member that has left could not make up for a lost disk.
            options.draw_faults(&Kind::DAMAGING, 0.15, seed);
        }
        // A jump of a clock turns off the invariant of leases for its run, so few runs have one.
        let has_jumps = seed.labelled("jumps").rng().random_bool(0.3);
        options
            .faults
            .retain(|(kind, _)| has_jumps || *kind != Kind::Jump);
        let of_operators = [Kind::Restart, Kind::Lead];
        options.draw_faults(&of_operators, 0.4, seed);
        options.draw_faults(&[Kind::Move], 0.2, seed);
        if options.faults.iter().all(|(kind, _)| *kind != Kind::Move) {
            options.draw_faults(&Kind::OF_DHCP, 0.2, seed);
        }
        options.dhcp = options
            .faults
            .iter()
            .any(|(kind, _)| Kind::OF_DHCP.contains(kind));
        options.draw_faults(&[Kind::RotateCa], 0.25, seed);
        // An overload costs seconds of CPU time.
        options.draw_faults(&[Kind::Overload], 0.02, seed);
        options
    }

    /// Adds each of `kinds` with this chance, and a weight. Each kind has a stream of its own, so
    /// that the other options do not depend on it.
    fn draw_faults(&mut self, kinds: &[Kind], chance: f64, seed: Seed) {
        for kind in kinds {
            let mut rng = seed.labelled(kind.name()).rng();
            if rng.random_bool(chance) {
                self.faults.push((*kind, rng.random_range(1..=4)));
            }
        }
    }

    /// Some of the faults that a cluster has to survive, as the seed draws them.
    #[must_use]
    pub fn swarm(nodes: u16, seed: Seed) -> Self {
        let mut rng = seed.labelled("options").rng();
        let mut faults: Vec<(Kind, u32)> = Vec::new();
        for kind in Kind::SURVIVABLE {
            // Both values are drawn for each kind, so that adding a kind at the end does not change
            // the earlier draws.
            let (taken, weight) = (rng.random_bool(0.5), rng.random_range(1..=8));
            if taken {
                faults.push((kind, weight));
            }
        }
        let every = Duration::from_millis(rng.random_range(300..5000));
        let lasts = Duration::from_millis(rng.random_range(100..6000));
        let drift = if rng.random_bool(0.3) {
            rng.random_range(0..50_000)
        } else {
            0
        };
        let mut options = Self {
            faults,
            fault_every: every,
            fault_lasts: lasts,
            drift_per_million: drift,
            // These options have random streams of their own, so that the earlier draws do not
            // depend on them.
            clocks: Self::clocks(nodes, seed),
            domains: [0, 0, 0, 2, 3][seed.labelled("domains").rng().random_range(0..5)],
            standbys: [0, 1, 3][seed.labelled("standbys").rng().random_range(0..3)],
            buggify: seed.labelled("buggify").rng().random_bool(0.75),
            ..Self::drawn(nodes, &mut rng)
        };
        options.draw_faults(&Kind::RARE, 0.2, seed);
        options
    }

    /// The machines of the first nodes, and then those in reserve.
    pub fn machines(&self) -> impl Iterator<Item = HostId> + Clone + use<> {
        (1..=self.nodes + self.reserve).map(HostId::new)
    }

    /// The kinds of faults with their weights, such as `crash:3,pause:1`.
    #[must_use]
    pub fn weighted_faults(&self) -> String {
        let weighted = |(kind, weight): &(Kind, u32)| format!("{}:{weight}", kind.name());
        Vec::from_iter(self.faults.iter().map(weighted)).join(",")
    }

    /// The longest round trip between two machines without faults.
    #[must_use]
    pub fn longest_round_trip(&self) -> Duration {
        let longer = self.long_link.map_or(Duration::ZERO, |(.., delay)| delay);
        (self.delay_most + longer) * 2 + self.round_trip * 6 / 5
    }

    /// The longest round trip and an fsync on each side, without faults.
    #[must_use]
    pub fn latency(&self) -> Duration {
        let sync = self.disks.iter().map(|disk| disk.sync).max();
        self.longest_round_trip() + sync.unwrap_or_default() * 2
    }

    /// Puts the machines up to `round_trip` apart, and in half of the runs gives all disks an fsync
    /// of `sync`. A zero leaves links or disks as they are.
    pub fn draw_distance(&mut self, round_trip: Duration, sync: Duration, seed: Seed) {
        let mut rng = seed.labelled("distance").rng();
        self.round_trip = round_trip / [1, 1, 2, 4, 8][rng.random_range(0..5)];
        if rng.random_bool(0.5) && !sync.is_zero() {
            self.disks.fill(DiskSpeed::syncing_in(sync));
        }
    }

    /// The name of a machine's failure domain. It is empty if there are no domains.
    #[must_use]
    pub fn failure_domain(&self, host: HostId) -> String {
        match self.domains {
            0 => String::new(),
            domains => format!("d{}", domain_of(host, domains)),
        }
    }

    /// The largest drift of a drifting clock, in millionths. It is at least 1,000, because a
    /// smaller drift would not show.
    #[must_use]
    pub fn drift(&self) -> i32 {
        self.drift_per_million.max(1_000)
    }

    /// The names of all counts that a fault of the run, or a fault point, can raise.
    pub fn strikes(&self) -> impl Iterator<Item = &'static str> {
        let kinds = self.faults.iter().flat_map(|(kind, _)| kind.strikes());
        let points = crate::events::points().filter(|_| self.buggify);
        kinds.copied().chain(points)
    }

    /// In half of all clusters clocks are up to twenty minutes wrong and drift as quartz does. Two
    /// such clocks differ by less than the hour by which certificates are back-dated.
    fn clocks(nodes: u16, seed: Seed) -> Vec<ClockError> {
        let mut rng = seed.labelled("clocks").rng();
        if rng.random_bool(0.5) {
            return Vec::new();
        }
        let error = |_| ClockError {
            millis: rng.random_range(-1_200_000..=1_200_000),
            per_million: rng.random_range(-100..=100),
        };
        (0..nodes).map(error).collect()
    }

    /// Machines and links of drawn speeds, without faults.
    fn drawn(nodes: u16, rng: &mut SmallRng) -> Self {
        let usual = Duration::from_micros(rng.random_range(100..4000));
        let slow_one = rng.random_bool(0.4).then(|| rng.random_range(0..nodes));
        let disk = |node| {
            let speed = DiskSpeed::syncing_in(usual);
            if Some(node) == slow_one {
                speed.slower(6)
            } else {
                speed
            }
        };
        let delay_least = Duration::from_micros(rng.random_range(50..2000));
        let delay_most = delay_least + Duration::from_micros(rng.random_range(100..15_000));
        let long_link = (nodes > 1 && rng.random_bool(0.3)).then(|| {
            let one = rng.random_range(1..nodes);
            let other = rng.random_range(one + 1..=nodes);
            (one, other, Duration::from_millis(rng.random_range(2..12)))
        });
        let trimming = if rng.random_bool(0.6) {
            Trimming {
                snapshot_every: rng.random_range(20..150),
                keep: rng.random_range(0..40),
            }
        } else {
            Trimming::PRODUCTION
        };
        Self {
            disks: (0..nodes).map(disk).collect(),
            delay_least,
            delay_most,
            long_link,
            heartbeat: DEFAULT_HEARTBEAT,
            trimming,
            ..Self::none(nodes)
        }
    }
}

impl From<&Options> for FaultOptions {
    fn from(options: &Options) -> Self {
        Self {
            nodes: options.nodes,
            domains: options.domains,
            faults: options.faults.clone(),
            fault_every: options.fault_every,
            fault_lasts: options.fault_lasts,
            drift_per_million: options.drift(),
        }
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, reserve, domains) = (self.nodes, self.reserve, self.domains);
        write!(
            f,
            "nodes={nodes} reserve={reserve} domains={domains} syncs="
        )?;
        for (index, disk) in self.disks.iter().enumerate() {
            write!(f, "{}{:?}", if index == 0 { "" } else { "," }, disk.sync)?;
        }
        for (index, clock) in self.clocks.iter().enumerate() {
            let before = if index == 0 { " clocks=" } else { "," };
            write!(f, "{before}{}ms{:+}ppm", clock.millis, clock.per_million)?;
        }
        write!(f, " delay={:?}..{:?} ", self.delay_least, self.delay_most)?;
        if let Some((one, other, longer)) = self.long_link {
            write!(f, "long={one}-{other}:{longer:?} ")?;
        }
        if !self.round_trip.is_zero() {
            write!(f, "round-trip={:?} ", self.round_trip)?;
        }
        if self.kubernetes {
            f.write_str("kubernetes=on ")?;
        }
        if self.dhcp {
            f.write_str("dhcp=on ")?;
        }
        if self.ages {
            f.write_str("ages=on ")?;
        }
        if self.tls != Tls::Off {
            write!(f, "tls={:?} ", self.tls)?;
        }
        if self.sql {
            f.write_str("sql=on ")?;
        }
        let Trimming {
            snapshot_every,
            keep,
        } = self.trimming;
        let heartbeat = self.heartbeat;
        write!(
            f,
            "standbys={} heartbeat={heartbeat:?} snapshots={snapshot_every} keep={keep} faults=",
            self.standbys
        )?;
        f.write_str(&self.weighted_faults())?;
        let (every, lasts, drift) = (self.fault_every, self.fault_lasts, self.drift());
        let buggify = if self.buggify { "on" } else { "off" };
        write!(
            f,
            " every={every:?} lasts={lasts:?} drift={drift}ppm buggify={buggify}"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn options_follow_from_the_seed_and_are_printed_in_full() {
        let options = Options::swarm(5, Seed::new(3));
        assert_eq!(options, Options::swarm(5, Seed::new(3)));
        assert_ne!(options, Options::swarm(5, Seed::new(4)));
        let printed = options.to_string();
        assert!(
            options
                .faults
                .iter()
                .all(|(kind, _)| printed.contains(kind.name())),
            "{printed}"
        );
        assert_eq!(printed.lines().count(), 1);
    }

    #[test]
    fn seeds_choose_different_sets_of_faults_and_some_choose_few() {
        let all: Vec<Options> = (0..200)
            .map(|seed| Options::swarm(3, Seed::new(seed)))
            .collect();
        let sets: BTreeSet<Vec<Kind>> = all
            .iter()
            .map(|options| options.faults.iter().map(|(kind, _)| *kind).collect())
            .collect();
        assert!(sets.len() > 150);
        let fewest = all.iter().map(|options| options.faults.len()).min();
        assert!(fewest < Some(Kind::SURVIVABLE.len() / 3), "{fewest:?}");
        let uneven = all.iter().filter(|options| {
            options
                .disks
                .iter()
                .any(|disk| disk.sync != options.disks[0].sync)
        });
        assert!(uneven.count() > 40, "one slow disk is a common case");
        let cut = all
            .iter()
            .filter(|options| options.trimming != Trimming::PRODUCTION);
        assert!(
            (80..160).contains(&cut.count()),
            "logs are cut in most runs"
        );
        let long = all.iter().filter(|options| options.long_link.is_some());
        assert!((30..100).contains(&long.count()));
    }

    #[test]
    fn wide_swarms_have_all_sizes_and_members_come_and_go_only_where_machines_stand_by() {
        let all: Vec<Options> = (0..400)
            .map(Seed::new)
            .map(|seed| {
                let (nodes, reserve) = Options::drawn_size(seed);
                Options::wide_swarm(nodes, reserve, seed)
            })
            .collect();
        let faults = all.iter().flat_map(|options| &options.faults);
        let drawn: BTreeSet<Kind> = faults.map(|(kind, _)| *kind).collect();
        let never: Vec<Kind> = Kind::all().filter(|kind| !drawn.contains(kind)).collect();
        assert_eq!(never, [Kind::Clone, Kind::IgnoredSyncs]);
        let sizes: BTreeSet<u16> = all.iter().map(|options| options.nodes).collect();
        assert_eq!(sizes, BTreeSet::from([3, 4, 5]));
        for options in &all {
            let changes = options.faults.iter().any(|(kind, _)| *kind == Kind::Leave);
            assert_eq!(changes, options.reserve > 0);
            let wipes = options.faults.iter().any(|(kind, _)| *kind == Kind::Wipe);
            assert!(!(changes && wipes));
            assert_eq!(options.disks.len(), usize::from(options.nodes));
        }
        let wiped = all.iter().filter(|options| {
            let mut kinds = options.faults.iter().map(|(kind, _)| *kind);
            kinds.any(|kind| kind == Kind::Wipe)
        });
        assert!((15..70).contains(&wiped.count()));
        let moving = all.iter().filter(|options| options.reserve > 0);
        assert!((120..200).contains(&moving.count()));
    }
}
