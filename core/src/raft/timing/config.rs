//! Raft's timing and limits.

use std::time::Duration;

/// How often a snapshot is made, and how much of the log stays behind it, in entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trimming {
    /// Number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Number of entries before the snapshot that stay in the log, for followers that are a little
    /// behind.
    pub keep: u64,
}

impl Trimming {
    /// A snapshot only makes the state durable with an fsync, and copies nothing. More frequent
    /// snapshots shorten the replay after a restart, and cost more fsyncs. A follower that is a
    /// moment behind gets entries, not a snapshot.
    pub const PRODUCTION: Self = Self {
        snapshot_every: 20_000,
        keep: 10_000,
    };
}

/// Raft's timeouts, all derived from the heartbeat interval, and the limits of the log's length.
///
/// The defaults fit a local network and disks that sync within a few milliseconds: a leader that
/// dies is replaced in about half a second. On slower links and disks the heartbeat interval grows
/// ([`Pace`](super::pace::Pace)), and the timeouts keep their ratios to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The configured interval.
    floor: Duration,
    heartbeat: Duration,
    trimming: Trimming,
}

/// The default heartbeat interval.
pub const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(50);

/// The heartbeat interval grows to this at most. It fits a round trip of 600 ms and fsyncs of
/// 200 ms. An election timeout then lasts up to six seconds.
pub const LONGEST_HEARTBEAT: Duration = Duration::from_secs(1);

/// The least timeout of a heartbeat, a vote or a probe. A link can be measured only by calls that
/// outlast it. A shorter timeout would gain nothing, because a retry uses the same connection.
pub const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(2);

impl Timing {
    /// Derives the timing from the configured heartbeat interval, which is also its floor.
    #[must_use]
    pub const fn new(heartbeat: Duration) -> Self {
        Self {
            floor: heartbeat,
            heartbeat,
            trimming: Trimming::PRODUCTION,
        }
    }

    /// The same times with a log that is cut at other lengths.
    #[must_use]
    pub const fn trimmed(self, trimming: Trimming) -> Self {
        Self { trimming, ..self }
    }

    /// The interval of the heartbeats.
    #[must_use]
    pub const fn heartbeat(self) -> Duration {
        self.heartbeat
    }

    /// The shortest and the longest election timeout: the time without a leader after which a node
    /// stands for election.
    #[must_use]
    pub fn election(self) -> (Duration, Duration) {
        (self.heartbeat * 3, self.heartbeat * 6)
    }

    /// The configured interval. Tasks that only poll their own node sleep by this.
    #[must_use]
    pub const fn floor(self) -> Duration {
        self.floor
    }

    /// The same timing with another interval, within the floor and the upper bound.
    #[must_use]
    pub fn with_heartbeat(self, heartbeat: Duration) -> Self {
        let heartbeat = self.bounded(heartbeat).max(self.floor);
        Self { heartbeat, ..self }
    }

    /// `interval`, or the upper bound of the heartbeat interval if that is shorter.
    #[must_use]
    pub fn bounded(self, interval: Duration) -> Duration {
        interval.min(LONGEST_HEARTBEAT.max(self.floor))
    }

    /// Lengthens a time that fits the floor so that it fits the present interval.
    #[must_use]
    pub fn stretch(self, time: Duration) -> Duration {
        scale(time, self.heartbeat, self.floor)
    }

    /// The inverse of [`Self::stretch`]: how far openraft's clock advances in this real `time`.
    #[must_use]
    pub fn shrink(self, time: Duration) -> Duration {
        scale(time, self.floor, self.heartbeat)
    }

    /// How long a proposal may take before its outcome is reported as unknown: etcd's five seconds,
    /// and two elections.
    #[must_use]
    pub fn request_timeout(self) -> Duration {
        Duration::from_secs(5) + self.election().1 * 2
    }

    /// Whether a node has lost its leader, or a leader its quorum, after this `silence` on
    /// openraft's clock. Five election timeouts leave room for a failover with two split votes.
    #[must_use]
    pub fn is_lost(self, silence: Duration) -> bool {
        silence >= self.at_floor().election().1 * 5
    }

    /// Whether a leader sends no heartbeats after this `silence` of its quorum on openraft's clock.
    ///
    /// A follower that hears a leader votes for nobody else. So a leader that has lost its quorum
    /// pauses for two election timeouts, tries again for as long, and so on.
    #[must_use]
    pub fn pauses_heartbeats(self, silence: Duration) -> bool {
        let timeouts = silence.as_nanos() / self.at_floor().election().1.as_nanos();
        self.is_lost(silence) && matches!(timeouts % 4, 1 | 2)
    }

    const fn at_floor(self) -> Self {
        Self {
            heartbeat: self.floor,
            ..self
        }
    }

    /// The configuration of openraft, in the time of its own clock. Every value that matters is
    /// stated.
    #[must_use]
    pub fn raft_config(self) -> openraft::Config {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let (shortest, longest) = self.at_floor().election();
        let Trimming {
            snapshot_every,
            keep,
        } = self.trimming;
        openraft::Config {
            cluster_name: "quorate".to_owned(),
            heartbeat_interval: millis(self.floor),
            election_timeout_min: millis(shortest),
            election_timeout_max: millis(longest),
            // Bytes are bounded by the log's reads; this bounds the count for tiny entries.
            max_payload_entries: 2048,
            // A snapshot transfer fails after ten minutes without progress. Installing the snapshot
            // counts as one step.
            install_snapshot_timeout: 600_000,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(snapshot_every),
            // The greatest length of the log. openraft reads this only to judge whether a new
            // learner has caught up.
            replication_lag_threshold: snapshot_every + keep,
            max_in_snapshot_log_to_keep: keep,
            purge_batch_size: (keep / 10).max(1),
            // openraft would pause after one election timeout. A link that has just become long
            // needs heartbeats for longer, to be measured. See `pauses_heartbeats`.
            quorum_loss_probe_interval: None,
            // Pre-vote: a node that comes back from a partition must not depose a leader that
            // everyone else hears.
            enable_pre_vote: Some(true),
            // A restarted leader would go on without an election, on a state that may have been
            // rolled back.
            enable_leader_restore: Some(false),
            // A mended follower has an empty log. One that has forgotten entries without a fence
            // finds that out itself, and reports no conflict (`rpc/server.rs`).
            allow_log_reversion: Some(true),
            // The default backoff grows to a second, and successful heartbeats do not reset it. A
            // quorum that has returned would commit nothing for that long.
            backoff: "200ms ...200ms".to_owned(),
            ..openraft::Config::default()
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::new(DEFAULT_HEARTBEAT)
    }
}

/// `time` multiplied by `numerator / denominator`.
fn scale(time: Duration, numerator: Duration, denominator: Duration) -> Duration {
    if numerator == denominator {
        return time;
    }
    let nanos = time.as_nanos().saturating_mul(numerator.as_nanos()) / denominator.as_nanos();
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_what_the_documentation_says() {
        let config = Timing::default()
            .raft_config()
            .validate()
            .expect("a valid configuration");
        assert_eq!(
            (
                config.heartbeat_interval,
                config.election_timeout_min,
                config.election_timeout_max
            ),
            (50, 150, 300)
        );
        assert_eq!(
            (
                config.enable_pre_vote,
                config.enable_leader_restore,
                config.allow_log_reversion
            ),
            (Some(true), Some(false), Some(true)),
            "each of these is a hazard the other way round"
        );
        assert_eq!(
            (
                config.snapshot_policy,
                config.replication_lag_threshold,
                config.max_in_snapshot_log_to_keep,
                config.purge_batch_size
            ),
            (
                openraft::SnapshotPolicy::LogsSinceLast(20_000),
                30_000,
                10_000,
                1_000
            )
        );
    }

    #[test]
    fn log_is_cut_where_it_is_said_on_a_slow_disk_too() {
        let trimming = Trimming {
            snapshot_every: 50,
            keep: 7,
        };
        let timing = Timing::default().trimmed(trimming);
        for timing in [timing, timing.with_heartbeat(Duration::from_millis(400))] {
            let config = timing.raft_config();
            assert_eq!(
                config.snapshot_policy,
                openraft::SnapshotPolicy::LogsSinceLast(50)
            );
            assert_eq!(
                (config.max_in_snapshot_log_to_keep, config.purge_batch_size),
                (7, 1)
            );
            config.validate().expect("a valid configuration");
        }
    }

    #[test]
    fn interval_stays_between_the_floor_and_the_bound() {
        let interval = |floor, wanted| {
            let timing = Timing::new(Duration::from_millis(floor));
            let timing = timing.with_heartbeat(Duration::from_millis(wanted));
            assert_eq!(timing.stretch(timing.floor()), timing.heartbeat());
            assert_eq!(timing.raft_config().heartbeat_interval, floor);
            timing.heartbeat().as_millis()
        };
        assert_eq!(interval(50, 0), 50);
        assert_eq!(interval(50, 400), 400);
        assert_eq!(interval(50, u64::MAX), 1_000);
        assert_eq!(interval(5_000, u64::MAX), 5_000);
    }

    #[test]
    fn leader_without_a_quorum_pauses_its_heartbeats_in_turns() {
        let pauses = |millis| Timing::default().pauses_heartbeats(Duration::from_millis(millis));
        let table = [0, 400, 1_499, 1_500, 2_099, 2_100, 2_699, 2_700].map(pauses);
        assert_eq!(table, [false, false, false, true, true, false, false, true]);
    }

    #[test]
    fn backoff_of_replication_does_not_grow() {
        let backoff = Timing::default().raft_config().build_backoff();
        assert_eq!(backoff.take(20).max(), Some(Duration::from_millis(200)));
    }
}
