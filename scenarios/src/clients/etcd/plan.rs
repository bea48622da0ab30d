//! What the seed draws for a run: kinds of requests, keys, sizes, and the limits of the nodes.

use std::time::Duration;

use quorate_jepsen_style::random::Random;
use quorate_sim::seed::Seed;

use crate::scenario::{RequestKind as Kind, Workload};

/// Every kind with its highest weight. Kinds that make many calls have a low one.
const KINDS: [(Kind, u64); 23] = [
    (Kind::Put, 16),
    (Kind::Get, 8),
    (Kind::List, 12),
    (Kind::Pages, 3),
    (Kind::OwnWrite, 6),
    (Kind::Race, 4),
    (Kind::Delete, 6),
    (Kind::Txn, 16),
    (Kind::Kubernetes, 10),
    (Kind::Bulk, 1),
    (Kind::Invalid, 2),
    (Kind::Compact, 3),
    (Kind::Watch, 8),
    (Kind::Lease, 12),
    (Kind::Renewer, 3),
    (Kind::Lock, 4),
    (Kind::Election, 4),
    (Kind::Users, 8),
    (Kind::Restricted, 14),
    (Kind::Token, 3),
    (Kind::Maintenance, 4),
    (Kind::MoveLeader, 6),
    (Kind::Alarm, 1),
];

/// Kinds whose bugs show only when they meet. Two of three runs favour one such group.
const THEMES: [&[Kind]; 6] = [
    &[Kind::Users, Kind::Restricted, Kind::Token],
    &[Kind::Lease, Kind::Renewer, Kind::MoveLeader],
    &[Kind::Watch, Kind::Compact, Kind::Delete, Kind::Bulk],
    &[Kind::Lock, Kind::Election],
    &[],
    &[],
];

/// A workload with what `seed` draws for its open settings. Both give the same run.
#[must_use]
pub fn stated(workload: &Workload, seed: Seed) -> Workload {
    let plan = Plan::draw(workload, &mut random(seed));
    Workload {
        requests: plan.kinds,
        authentication: Some(plan.authentication),
        ..workload.clone()
    }
}

/// The random numbers of the clients of a run.
pub(super) fn random(seed: Seed) -> Random {
    Random::new(seed.labelled("workload").number())
}

/// The traffic of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// Each kind as often as its weight.
    pub(super) kinds: Vec<Kind>,
    /// The number of keys in each of three folders.
    pub(super) keys: u64,
    /// One value in so many is large. None is if this is 0.
    pub(super) large_values: u64,
    pub(super) authentication: bool,
    /// Whether two observers go from node to node, so that nodes are also without any watcher.
    pub(super) observers_wander: bool,
    pub(super) observers_require_leader: bool,
    /// Each kind of unusual metadata is on one call in so many. No call has any if this is 0.
    pub(super) metadata: u64,
}

impl Plan {
    pub(super) fn draw(workload: &Workload, random: &mut Random) -> Self {
        let theme = random.among(&THEMES).copied().unwrap_or_default();
        let has_users = random.below(3) == 0 || theme.contains(&Kind::Users);
        let authentication = workload.authentication.unwrap_or(has_users);
        let has_all = random.below(4) == 0;
        let mut kinds = Vec::new();
        for (kind, most) in KINDS {
            let (is_drawn, weight) = (random.below(3) > 0, 1 + random.below(most));
            if theme.contains(&kind) {
                kinds.extend((0..2 * most).map(|_| kind));
            } else if is_drawn || has_all || kind == Kind::Put {
                kinds.extend((0..weight).map(|_| kind));
            }
        }
        if !workload.requests.is_empty() {
            kinds.clone_from(&workload.requests);
        }
        kinds.retain(|kind| authentication || !matches!(kind, Kind::Restricted | Kind::Token));
        Self {
            kinds,
            keys: [1, 1, 3, 12][random.below(4) as usize],
            large_values: [0, 0, 8, 2][random.below(4) as usize],
            authentication,
            observers_wander: random.below(3) == 0,
            observers_require_leader: random.below(2) == 0,
            metadata: [16, 3, 3, 8][random.below(4) as usize],
        }
    }
}

/// The limits of a simulated node that are lower than in production, by their names in `core`
/// and in `sim`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits(pub Vec<(&'static str, usize)>);

impl Limits {
    const TOKEN_SECONDS: &str = "limit/token.seconds";
    const LEASE_CHANGES: &str = "limit/feed.lease-changes";
    const REVISION_BYTES: &str = "limit/revision.bytes";
    const QUOTA_BYTES: &str = "limit/quota.bytes";
    const RETENTION: &str = "limit/retention.revisions";

    /// Lowers each limit in half of all runs.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let choices: [(&str, &[usize]); 21] = [
            ("limit/batch.entries", &[2, 5]),
            ("limit/batch.held-bytes", &[1, 4 << 10]),
            ("limit/page.keys", &[1, 2, 5]),
            ("limit/page.bytes", &[1, 600, 5_000]),
            ("limit/feed.bytes", &[1, 2_000, 20_000]),
            (Self::LEASE_CHANGES, &[1, 4]),
            // The observers have to get every revision, and none has so much for them.
            (Self::REVISION_BYTES, &[32 << 10]),
            (Self::TOKEN_SECONDS, &[2]),
            // All keys fit with large values, so a compaction always gets below it.
            (Self::QUOTA_BYTES, &[600 << 10]),
            (Self::RETENTION, &[80]),
            ("limit/snapshot.bytes", &[3_000, 20_000]),
            ("limit/sql.piece-pages", &[2, 7]),
            ("limit/state.cache-kib", &[64]),
            ("limit/state.checkpoint-bytes", &[4_000, 40_000]),
            ("limit/log.tail-bytes", &[1, 3_000]),
            ("limit/log.read-bytes", &[8_000]),
            ("limit/log.most-blocks", &[32]),
            ("limit/log.bytes", &[400 << 10]),
            ("limit/watch.progress-millis", &[100, 1_000]),
            ("limit/scan.millis", &[1_000, 3_000]),
            ("limit/digest.keys", &[3, 10]),
        ];
        let mut random = Random::new(seed);
        let drawn = choices.into_iter().filter_map(|(name, values)| {
            let value = *random.among(values)?;
            (random.below(2) == 0).then_some((name, value))
        });
        // At its real cost, a password would take as long as a simulated second of a cluster.
        Self(drawn.chain([("limit/password.cost", 4)]).collect())
    }

    fn get(&self, name: &str) -> Option<u64> {
        let found = self.0.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| *value as u64)
    }

    /// How long a token lives that nobody uses, if that is shorter than a run.
    pub(super) fn token_life(&self) -> Option<Duration> {
        self.get(Self::TOKEN_SECONDS).map(Duration::from_secs)
    }

    pub(super) fn quota(&self) -> Option<u64> {
        self.get(Self::QUOTA_BYTES)
    }

    /// The revisions that automatic compaction keeps, if it is on.
    pub(super) fn retention(&self) -> Option<i64> {
        self.get(Self::RETENTION).map(u64::cast_signed)
    }

    /// Whether a leader often misses changes of leases, and so starts all leases again.
    pub(super) fn restarts_leases(&self) -> bool {
        self.get(Self::LEASE_CHANGES).is_some()
    }

    pub(super) fn largest_revision(&self) -> Option<u64> {
        self.get(Self::REVISION_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_draw_every_kind_and_a_scenario_can_name_its_own() {
        let mut workload = Workload::default();
        let kinds = |workload: &Workload, seed| {
            BTreeSet::from_iter(Plan::draw(workload, &mut Random::new(seed)).kinds)
        };
        let sizes = BTreeSet::from_iter((0..50).map(|seed| kinds(&workload, seed).len()));
        assert!(sizes.contains(&KINDS.len()) && sizes.len() > 3, "{sizes:?}");
        workload.requests = vec![Kind::Lock];
        assert_eq!(kinds(&workload, 1), [Kind::Lock].into());
    }
}
