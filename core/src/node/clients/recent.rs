//! The recent past of a node, for its status page: ten minutes of samples, and the last changes of
//! leader and roles. It is in memory only, and its size is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};

use crate::ids::NodeId;
use crate::membership::Role;
use crate::runtime::Instant;

/// The time between two readings.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Ten minutes of intervals, and the reading before the first.
const MOST_READINGS: usize = 121;
const MOST_CHANGES: usize = 20;

/// The counters of a node at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    pub(super) at: Instant,
    /// The calls that clients have begun.
    pub(super) requests: u64,
    /// The writes to the log, each with its fsync.
    pub(super) syncs: u64,
    /// The time that these writes took together.
    pub(super) sync_time: Duration,
    /// `None` for a node without a state.
    pub(super) database_bytes: Option<u64>,
}

/// The leader and the members as a node knows them at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roles {
    /// The leader's name.
    pub(super) leader: Option<String>,
    /// The name and the role of each member.
    pub(super) members: BTreeMap<NodeId, (String, Role)>,
}

/// The last readings and changes, the oldest first.
#[derive(Default)]
pub(super) struct Recent {
    readings: VecDeque<Reading>,
    roles: Option<Roles>,
    changes: VecDeque<(Instant, String)>,
}

impl Recent {
    pub(super) fn note_reading(&mut self, reading: Reading) {
        if self.readings.len() == MOST_READINGS {
            self.readings.pop_front();
        }
        self.readings.push_back(reading);
    }

    /// Notes how `roles` differ from the last ones. The first ones are no change.
    pub(super) fn note_roles(&mut self, now: Instant, roles: Roles) {
        if let Some(before) = &self.roles {
            let changes = differences(before, &roles).into_iter();
            self.changes.extend(changes.map(|text| (now, text)));
            let surplus = self.changes.len().saturating_sub(MOST_CHANGES);
            self.changes.drain(..surplus);
        }
        self.roles = Some(roles);
    }

    /// One sample for each interval, the oldest first. Times are ages, because the clock of a
    /// browser may differ from the node's.
    pub(super) fn samples(&self, now: Instant) -> Value {
        let pairs = self.readings.iter().zip(self.readings.iter().skip(1));
        let samples = pairs.map(|(before, after)| {
            let seconds = after.at.since(before.at).as_secs_f64();
            let requests = after.requests.saturating_sub(before.requests);
            let syncs = after.syncs.saturating_sub(before.syncs);
            let sync_ms = after
                .sync_time
                .saturating_sub(before.sync_time)
                .as_secs_f64()
                * 1e3;
            json!({
                "age_ms": age_ms(now, after.at),
                "requests_per_second": rounded(requests as f64 / seconds),
                "fsync_ms": (syncs > 0).then(|| rounded(sync_ms / syncs as f64)),
                "database_bytes": after.database_bytes,
            })
        });
        samples.collect()
    }

    /// The changes, the newest first.
    pub(super) fn changes(&self, now: Instant) -> Value {
        let changes = self.changes.iter().rev();
        changes
            .map(|(at, text)| json!({ "age_ms": age_ms(now, *at), "text": text }))
            .collect()
    }
}

fn age_ms(now: Instant, then: Instant) -> u64 {
    u64::try_from(now.since(then).as_millis()).unwrap_or(u64::MAX)
}

fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

fn differences(before: &Roles, after: &Roles) -> Vec<String> {
    let mut found = Vec::new();
    for (id, (name, _)) in &before.members {
        if !after.members.contains_key(id) {
            found.push(format!("{name} is no member any more"));
        }
    }
    for (id, (name, role)) in &after.members {
        match before.members.get(id) {
            None => found.push(format!("{name} joined, and is a {role}")),
            Some((_, old)) if old != role => {
                found.push(format!("{name}, a {old}, became a {role}"));
            }
            Some(_) => {}
        }
    }
    if before.leader != after.leader {
        found.push(match &after.leader {
            Some(name) => format!("{name} became the leader"),
            None => "This node lost its leader".to_owned(),
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant::from_start(Duration::from_secs(second))
    }

    fn roles(leader: &str, members: &[(u64, &str, Role)]) -> Roles {
        let members = members.iter();
        let members = members.map(|(id, name, role)| (NodeId(*id), ((*name).to_owned(), *role)));
        Roles {
            leader: Some(leader.to_owned()),
            members: members.collect(),
        }
    }

    #[test]
    fn a_sample_is_the_difference_of_two_readings_and_ten_minutes_are_kept() {
        let mut recent = Recent::default();
        for round in 0..200 {
            recent.note_reading(Reading {
                at: at(5 * round),
                requests: 50 * round,
                syncs: 4 * round.min(198),
                sync_time: Duration::from_millis(6 * round.min(198)),
                database_bytes: Some(round),
            });
        }
        let samples = recent.samples(at(996));
        assert_eq!(samples.as_array().map(Vec::len), Some(120));
        let busy = json!({
            "age_ms": 6_000, "requests_per_second": 10.0, "fsync_ms": 1.5, "database_bytes": 198,
        });
        assert_eq!(samples[118], busy);
        assert_eq!(samples[119]["fsync_ms"], Value::Null);
    }

    #[test]
    fn the_last_changes_are_kept_the_newest_first() {
        let mut recent = Recent::default();
        let before = roles("a", &[(1, "a", Role::Voter), (2, "b", Role::Standby)]);
        let after = roles("b", &[(2, "b", Role::Voter), (3, "c", Role::Spare)]);
        recent.note_roles(at(0), before.clone());
        recent.note_roles(at(1), before.clone());
        recent.note_roles(at(2), after.clone());
        let expected = [
            "b became the leader",
            "c joined, and is a spare",
            "b, a standby, became a voter",
            "a is no member any more",
        ];
        let expected = expected.map(|text| json!({ "age_ms": 1_000, "text": text }));
        assert_eq!(recent.changes(at(3)), json!(expected));
        for roles in [before, after].iter().cycle().take(30) {
            recent.note_roles(at(4), roles.clone());
        }
        assert_eq!(recent.changes.len(), MOST_CHANGES);
    }
}
