//! Everything that is known about a run, for its page.

use std::time::Duration;

use quorate_jepsen_style::check::etcd::Recording;
use quorate_reports::RunDocument;
use quorate_reports::document::{Clock, Fault, LogLine};

use crate::page::lanes::Lanes;
use crate::page::traffic;
use crate::run::Run;
use crate::scenario::Setup;

/// Silent errors of disks. The trace does not have their times, only their number.
const SILENT: [&str; 4] = [
    "disk-bit-rot",
    "disk-ignored-sync",
    "disk-lost-write",
    "disk-misdirected-write",
];

/// The document of a run whose recording holds every event.
#[must_use]
pub fn document(run: &Run, setup: &Setup<'_>) -> RunDocument {
    let history = &run.history;
    let mut document = RunDocument::new(run.report.clone()).judged(history, &run.judged);
    if run.history.is_empty() {
        // The clients did not come back with what they had recorded.
        document.operations = None;
    } else if let Ok(recording) = Recording::of(history) {
        document = document.ordered(history, &run.judged, &recording.order());
    }
    let logged = run.transcript.log.iter().map(|line| LogLine {
        at: micros(line.time),
        node: line.host.to_string(),
        text: line.text.clone(),
    });
    let lanes = Lanes::of(
        run.transcript.recording.lines.iter().map(String::as_str),
        logged.collect(),
    );
    let fired = &run.report.faults;
    let silent = SILENT
        .iter()
        .filter_map(|name| Some((name, fired.get(*name)?)));
    let mut faults: Vec<Fault> = silent
        .map(|(name, times)| Fault {
            from: micros(run.evidence.asked_since),
            to: lanes.healed,
            what: format!("{name}, {times} times"),
        })
        .collect();
    faults.extend(lanes.faults);
    faults.sort_by_key(|fault| fault.from);
    let last_line = lanes.log.last().map_or(0, |line| line.at);
    document.end = document.end.max(last_line);
    if run.report.simulated_seconds == 0.0 {
        document.clock = Clock::Real;
    }
    document.faults = Some(faults);
    document.nodes = Some(lanes.nodes);
    // Each commit of SQL has several events on each node. They have no part in a failure of keys.
    let is_of_keys = document
        .finding
        .as_ref()
        .is_some_and(|it| ["history", "linearizability"].contains(&it.check.as_str()));
    let log = lanes
        .log
        .into_iter()
        .filter(|line| !is_of_keys || !line.text.starts_with("sql-"));
    document.log = Some(log.collect());
    let calls = run
        .evidence
        .history
        .as_ref()
        .ok()
        .and_then(|it| Recording::of(it).ok());
    let members = calls.unwrap_or_default().conditions.members;
    traffic::add(&mut document, &run.transcript.recording.lines, &members);
    let never = setup
        .options
        .strikes()
        .filter(|name| !fired.contains_key(*name));
    let mut never: Vec<String> = never.map(str::to_owned).collect();
    never.sort();
    never.dedup();
    document.never = Some(never);
    document
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_reports::{Verdict, page};
    use quorate_sim::seed::Seed;
    use quorate_sim::trace::Keep;

    use super::*;
    use crate::run::run;
    use crate::scenario::catalog::find;
    use crate::scenario::engine::EngineName;

    #[test]
    fn page_of_a_failure_names_the_response_who_led_and_the_fault() {
        let scenario = find("lying-disks").unwrap();
        let setup = Setup::new(scenario, Seed::new(10), EngineName::Madsim);
        let run = run(&setup, Keep::All);
        assert_eq!(run.report.verdict, Verdict::Fail);
        let document = document(&run, &setup);
        let nodes = document.nodes.as_ref().unwrap();
        assert_eq!(nodes.len(), 3);
        let led = nodes.iter().flat_map(|node| &node.roles);
        assert!(led.filter(|role| role.term.is_some()).count() > 0);
        let faults = document.faults.as_ref().unwrap();
        assert!(
            faults
                .iter()
                .any(|fault| fault.what.starts_with("crash n1"))
        );
        let operations = document.operations.as_ref().unwrap();
        // The first operation holds the conditions of the recording.
        assert!(operations.called[1] >= micros(run.evidence.asked_since));
        let log = document.log.as_ref().unwrap();
        assert!(log.iter().any(|line| line.text.starts_with("INFO ")));
        let order = document.order.as_ref().unwrap();
        assert!(!order.sequence.is_empty() && order.state.len() == order.sequence.len());
        let html = page::run(&document).unwrap();
        assert!(html.contains("disk-ignored-sync"));
        assert!(html.contains(&run.report.repeat));
    }
}
