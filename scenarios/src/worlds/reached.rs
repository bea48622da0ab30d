//! The steps and the pairs that a run has reached while faults struck.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sim::events::{self, Frequency};
use quorate_sim::moments::Moment;

use crate::scenario::names::{BRANCHED, TRIGGERED};

/// Stands between the two names of a pair.
pub const THEN: &str = " → ";
/// The longest time between the two moments of a pair.
const NEAR: Duration = Duration::from_secs(1);

/// Each step of a node, and each pair of a step or fault with a step that follows it soon on the
/// same node. The value is the first time, in milliseconds since `begun`. What a run has reached
/// before its last branch belongs to the run that it has branched from.
pub(super) fn reached(moments: &[Moment], begun: Duration) -> BTreeMap<String, u64> {
    let frequencies = BTreeMap::from_iter(events::names());
    let mut last = BTreeMap::new();
    let mut found = BTreeMap::new();
    for Moment { time, host, name } in moments.iter().copied() {
        match frequencies.get(name) {
            Some(Frequency::Routine) => continue,
            None if name == TRIGGERED => continue,
            None if name == BRANCHED => {
                found.clear();
                continue;
            }
            None => {}
            Some(Frequency::Step) => {
                let at = time.saturating_sub(begun).as_millis() as u64;
                last.retain(|_, earlier| time <= *earlier + NEAR);
                let near = last
                    .keys()
                    .filter(|(place, first)| *first != name && [None, host].contains(place));
                let pairs = near.map(|(_, first)| format!("{first}{THEN}{name}"));
                for reached in pairs.chain([name.to_owned()]) {
                    found.entry(reached).or_insert(at);
                }
            }
        }
        last.insert((host, name), time);
    }
    found
}

#[cfg(test)]
mod tests {
    use quorate_sim::host::HostId;

    use super::*;

    #[test]
    fn pair_needs_one_node_a_short_time_and_the_last_branch() {
        let moments = [
            (1, 1, "installed"),
            (2, 1, BRANCHED),
            (3, 2, "crash"),
            (4, 1, "applied"),
            (5, 1, "led"),
            (5_000, 1, "log-purged"),
        ];
        let moments = moments.map(|(millis, host, name)| Moment {
            time: Duration::from_millis(millis),
            host: Some(HostId::new(host)),
            name,
        });
        assert_eq!(
            format!("{:?}", reached(&moments, Duration::ZERO)),
            r#"{"installed → led": 5, "led": 5, "log-purged": 5000}"#
        );
    }
}
