//! Raft's timing and limits.

use std::sync::{Mutex, PoisonError};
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
/// dies is replaced in about half a second. For a slow disk or link only the heartbeat is changed,
/// and the timeouts keep their ratios to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    heartbeat: Duration,
    trimming: Trimming,
}

/// The default heartbeat interval.
pub const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(50);

/// An election takes two writes with an fsync on a majority. The shortest timeout is at least this
/// many fsyncs long: with fewer, votes are split again and again and no leader is elected.
const SYNCS_IN_A_TIMEOUT: u32 = 10;

impl Timing {
    /// Derives the timing from the heartbeat interval.
    #[must_use]
    pub const fn new(heartbeat: Duration) -> Self {
        Self {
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

    /// Scales the timing up, if necessary, for a disk whose fsync takes `sync`.
    #[must_use]
    pub fn fit_for(self, sync: Duration) -> Self {
        let (shortest, _) = self.election();
        let wanted = sync * SYNCS_IN_A_TIMEOUT;
        if wanted <= shortest {
            self
        } else {
            Self {
                heartbeat: wanted / 3 + Duration::from_millis(1),
                ..self
            }
        }
    }

    /// How long a proposal may take before its outcome is reported as unknown: etcd's five seconds,
    /// and two elections.
    #[must_use]
    pub fn request_timeout(self) -> Duration {
        Duration::from_secs(5) + self.election().1 * 2
    }

    /// The configuration of openraft. Every value that matters is stated.
    #[must_use]
    pub fn raft_config(self) -> openraft::Config {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let (shortest, longest) = self.election();
        let Trimming {
            snapshot_every,
            keep,
        } = self.trimming;
        openraft::Config {
            cluster_name: "quorate".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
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
            // A leader that can send but not receive would otherwise keep its followers from
            // electing another one for ever.
            quorum_loss_probe_interval: Some(2 * millis(longest)),
            // Pre-vote: a node that comes back from a partition must not depose a leader that
            // everyone else hears.
            enable_pre_vote: Some(true),
            // A restarted leader would go on without an election, on a state that may have been
            // rolled back.
            enable_leader_restore: Some(false),
            allow_log_reversion: Some(false),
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

/// The timing is scaled for an fsync of at most this duration. An election then takes ten to twenty
/// seconds.
const SLOWEST_SYNC: Duration = Duration::from_secs(1);

/// The configured timing, and the fsync of a disk that was too slow for it.
pub(super) struct FittedTiming {
    configured: Timing,
    /// An fsync that was too slow for an election to succeed; zero before there was one.
    slow_sync: Mutex<Duration>,
}

impl FittedTiming {
    pub(super) fn new(configured: Timing) -> Self {
        Self {
            configured,
            slow_sync: Mutex::default(),
        }
    }

    /// The timing that fits the disk.
    pub(super) fn get(&self) -> Timing {
        let slow = *self
            .slow_sync
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        self.configured.fit_for(slow)
    }

    /// Fits the timing to a disk whose fsync takes `sync`, and returns whether the timeouts grew.
    ///
    /// Each change restarts Raft, which costs an election. The time of an fsync varies, so the
    /// timing changes only when the disk needs more than 1.5 times the current timeouts.
    pub(super) fn refit(&self, sync: Duration) -> bool {
        let sync = sync.min(SLOWEST_SYNC);
        let needed = self.configured.fit_for(sync).heartbeat();
        let outgrown = needed > self.get().heartbeat() * 3 / 2;
        if outgrown {
            *self
                .slow_sync
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = sync;
        }
        outgrown
    }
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
        assert_eq!(config.quorum_loss_probe_interval, Some(600));
        assert_eq!(
            (
                config.enable_pre_vote,
                config.enable_leader_restore,
                config.allow_log_reversion
            ),
            (Some(true), Some(false), Some(false)),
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
        for timing in [timing, timing.fit_for(Duration::from_millis(400))] {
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
    fn timing_is_fitted_once_to_a_disk_whose_syncs_vary() {
        let fitted = FittedTiming::new(Timing::default());
        let refits = [10, 400, 520, 280, 590, 400].map(|sync| {
            let before = fitted.get();
            let longer = fitted.refit(Duration::from_millis(sync));
            assert_eq!(longer, fitted.get() != before, "{sync} ms");
            longer
        });
        assert_eq!(refits, [false, true, false, false, false, false]);
        assert!(fitted.refit(Duration::from_millis(700)), "much slower");
        assert!(
            !fitted.refit(Duration::from_secs(60)),
            "as slow as it is ever waited for"
        );
    }

    #[test]
    fn timeouts_are_several_syncs_long() {
        for millis in [0, 1, 15, 40, 400] {
            let sync = Duration::from_millis(millis);
            let timing = Timing::default().fit_for(sync);
            assert!(
                timing.election().0 >= sync * SYNCS_IN_A_TIMEOUT,
                "{millis} ms"
            );
            timing
                .raft_config()
                .validate()
                .expect("a valid configuration");
        }
        assert_eq!(
            Timing::default().fit_for(Duration::from_millis(15)),
            Timing::default()
        );
    }

    #[test]
    fn backoff_of_replication_does_not_grow() {
        let backoff = Timing::default().raft_config().build_backoff();
        assert_eq!(backoff.take(20).max(), Some(Duration::from_millis(200)));
    }
}
