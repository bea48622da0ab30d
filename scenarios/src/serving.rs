//! Whether the cluster went on taking writes while it was disturbed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::History;
use quorate_sim::world::Absence;

use crate::judge::{Evidence, converges};

/// The requests that write. A transaction may change nothing, but is committed like one that does.
const WRITES: [&str; 2] = ["put", "txn"];

/// The longest time without a write, whatever the fault.
const AGAIN_WITHIN: Duration = Duration::from_secs(5);

/// Passes if the cluster converged, and if until the end of the disturbance no five seconds passed
/// without a client's successful write.
///
/// A scenario's own faults leave a quorum. A power cut at a named point comes on top of them and
/// may take it. Only the time without a quorum is excused.
#[must_use]
pub fn goes_on_writing(evidence: &Evidence) -> Report {
    let converged = converges(evidence);
    let Ok(history) = &evidence.history else {
        return converged;
    };
    let outages = &evidence.without_quorum;
    match longest_pause(history, evidence.calm_since, outages) {
        (from, until)
            if converged.verdict == Verdict::Pass
                && with_quorum(from, until, outages) > AGAIN_WITHIN =>
        {
            Report::fail(format!(
                "no write succeeded between {from:?} and {until:?}, which is longer than {AGAIN_WITHIN:?}"
            ))
        }
        _ => converged,
    }
}

/// The times in which no majority of so many `nodes` was present, in order.
pub(crate) fn without_quorum(absences: &[Absence], nodes: usize) -> Vec<Range<Duration>> {
    let ends = |absence: &Absence| [absence.during.start, absence.during.end];
    let moments = Vec::from_iter(BTreeSet::from_iter(absences.iter().flat_map(ends)));
    let lacks_quorum = |span: &Range<Duration>| {
        let absent = absences
            .iter()
            .filter(|away| away.during.contains(&span.start));
        let absent: BTreeSet<_> = absent.map(|absence| absence.host).collect();
        2 * absent.len() >= nodes
    };
    let spans = moments.windows(2).map(|pair| pair[0]..pair[1]);
    spans.filter(lacks_quorum).collect()
}

/// The longest time before `end` in which no write succeeded.
fn longest_pause(
    history: &History,
    end: Duration,
    outages: &[Range<Duration>],
) -> (Duration, Duration) {
    let writes = history
        .clients()
        .filter(|operation| operation.is_ok() && WRITES.contains(&operation.function.as_str()));
    let mut moments: Vec<Duration> = writes
        .filter_map(|write| Some(Duration::from_nanos(write.ended?.nanoseconds)))
        .filter(|moment| *moment < end)
        .collect();
    moments.extend([Duration::ZERO, end]);
    moments.sort_unstable();
    let pauses = moments.windows(2).map(|pair| (pair[0], pair[1]));
    pauses
        .max_by_key(|(from, until)| with_quorum(*from, *until, outages))
        .unwrap_or_default()
}

/// The time between two moments that lies in none of the `outages`, which are sorted by beginning.
fn with_quorum(mut from: Duration, until: Duration, outages: &[Range<Duration>]) -> Duration {
    let mut time = Duration::ZERO;
    for outage in outages {
        time += outage.start.min(until).saturating_sub(from);
        from = from.max(outage.end);
    }
    time + until.saturating_sub(from)
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;
    use quorate_sim::host::HostId;

    use super::*;

    #[test]
    fn longest_pause_is_between_writes_that_succeeded() {
        let lines: Vec<String> = [
            (1, "put", "ok"),
            (3, "get", "ok"),
            (4, "put", "fail"),
            (6, "txn", "ok"),
            (20, "put", "ok"),
        ]
        .iter()
        .flat_map(|(second, function, outcome)| {
            let event = |kind, at| {
                let time = at * 1_000_000_000_u64;
                format!(r#"{{"process":0,"type":"{kind}","f":"{function}","time":{time}}}"#)
            };
            [event("invoke", second - 1), event(outcome, *second)]
        })
        .collect();
        let history = read(lines.join("\n").as_bytes(), None).expect("it is a history");
        let secs = Duration::from_secs;
        assert_eq!(longest_pause(&history, secs(9), &[]), (secs(1), secs(6)));
        assert_eq!(longest_pause(&history, secs(12), &[]), (secs(6), secs(12)));
        assert_eq!(
            longest_pause(&History::default(), secs(9), &[]),
            (secs(0), secs(9))
        );
    }

    #[test]
    fn quorum_is_lost_only_while_most_nodes_are_absent() {
        let secs = Duration::from_secs;
        let absences = [(1, 0, 9), (1, 1, 3), (2, 4, 6), (3, 8, 12)];
        let absences = absences.map(|(host, from, until)| Absence {
            host: HostId::new(host),
            during: secs(from)..secs(until),
        });
        let lost = [secs(4)..secs(6), secs(8)..secs(9)];
        assert_eq!(without_quorum(&absences, 3), lost);
        assert_eq!(without_quorum(&absences, 5), []);
    }

    #[test]
    fn outages_count_once_and_only_inside_a_pause() {
        let secs = Duration::from_secs;
        let outages = [(0, 1), (4, 7), (5, 6), (6, 8), (9, 12), (20, 22)];
        let outages = outages.map(|(from, until)| secs(from)..secs(until));
        assert_eq!(with_quorum(secs(2), secs(10), &outages), secs(3));
        assert_eq!(with_quorum(secs(13), secs(19), &outages), secs(6));
    }
}
