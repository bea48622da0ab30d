//! Where two runs of one seed part, and what is new in a soak.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::document::{Operations, RunDocument};
use crate::run::RunReport;
use crate::soak::SoakDocument;

/// The differences between two runs, the earliest first; empty if the runs are equal.
#[must_use]
pub fn runs(one: &RunDocument, other: &RunDocument) -> Vec<String> {
    let mut found: Vec<(u64, String)> = Vec::new();
    let none = Operations::default();
    let operations = [one, other].map(|run| run.operations.as_ref().unwrap_or(&none));
    found.extend(operation(operations));
    let faults = [one, other].map(|run| run.faults.as_deref().unwrap_or_default());
    found.extend(first(faults, "fault", |fault| fault.from));
    let log = [one, other].map(|run| run.log.as_deref().unwrap_or_default());
    found.extend(first(log, "line of a log", |line| line.at));
    let nodes = [one, other].map(|run| run.nodes.as_deref().unwrap_or_default());
    for (ours, theirs) in nodes[0].iter().zip(nodes[1]) {
        let what = format!("role of {}", ours.name);
        found.extend(first([&ours.roles, &theirs.roles], &what, |span| span.from));
    }
    found.sort();
    let mut lines: Vec<String> = found
        .into_iter()
        .map(|(at, said)| format!("{:.6} s: {said}", at as f64 / 1e6))
        .collect();
    let facts = |run: &RunReport| {
        [
            ("scenario", run.scenario.clone()),
            ("world", run.world.clone()),
            ("options", run.options.clone()),
            ("digest", run.trace_digest.clone()),
            ("seed", run.seed.to_string()),
            ("events", run.trace_events.to_string()),
            ("verdict", run.verdict.to_string()),
        ]
    };
    for ((name, one), (_, other)) in facts(&one.run).into_iter().zip(facts(&other.run)) {
        if one != other {
            lines.push(format!("{name}: {one} and {other}"));
        }
    }
    lines
}

/// The first operation that differs.
fn operation([one, other]: [&Operations; 2]) -> Option<(u64, String)> {
    let row = |operations: &Operations, number: usize| {
        let called = *operations.called.get(number)?;
        let said = format!(
            "client {}: {}, after {:?} µs",
            operations.process[number],
            operations.say(number),
            operations.took[number].unwrap_or_default()
        );
        Some((called, said))
    };
    let count = one.len().max(other.len());
    let mut pairs = (0..count).map(|number| (row(one, number), row(other, number)));
    let (ours, theirs) = pairs.find(|(ours, theirs)| ours != theirs)?;
    Some(part("operation", ours, theirs))
}

/// The first of two lists' items that differs.
fn first<T: PartialEq + Debug>(
    [one, other]: [&[T]; 2],
    what: &str,
    at: impl Fn(&T) -> u64,
) -> Option<(u64, String)> {
    let count = one.len().max(other.len());
    let number = (0..count).find(|number| one.get(*number) != other.get(*number))?;
    let tell = |item: Option<&T>| item.map(|item| (at(item), format!("{item:?}")));
    Some(part(what, tell(one.get(number)), tell(other.get(number))))
}

fn part(what: &str, one: Option<(u64, String)>, other: Option<(u64, String)>) -> (u64, String) {
    let times = [&one, &other].into_iter().flatten().map(|(at, _)| *at);
    let at = times.min().unwrap_or_default();
    let tell = |item: Option<(u64, String)>| match item {
        Some((time, said)) => format!("{said} at {:.6} s", time as f64 / 1e6),
        None => "none".to_owned(),
    };
    let said = format!(
        "the first {what} that differs\n  first:  {}\n  second: {}",
        tell(one),
        tell(other)
    );
    (at, said)
}

/// The differences of the second soak, the worst first.
#[must_use]
pub fn soaks(one: &SoakDocument, other: &SoakDocument) -> Vec<String> {
    let kinds = |soak: &SoakDocument| -> BTreeMap<String, (u64, String)> {
        let failures = soak.failures.iter();
        let named = failures.map(|failure| {
            let name = format!("{}: {}", failure.example.verdict, failure.kind);
            (name, (failure.count, failure.example.repeat.clone()))
        });
        named.collect()
    };
    let (before, after) = (kinds(one), kinds(other));
    let mut lines = vec![format!(
        "may we release? {}, then {}",
        one.answer(),
        other.answer()
    )];
    for (kind, (count, repeat)) in &after {
        if !before.contains_key(kind) {
            lines.push(format!("new, {count} runs: {kind}\n  again: {repeat}"));
        }
    }
    for (kind, (count, _)) in &before {
        match after.get(kind) {
            None => lines.push(format!("gone, {count} runs before: {kind}")),
            Some((now, _)) if now != count => {
                lines.push(format!("{count} runs, then {now}: {kind}"));
            }
            Some(_) => {}
        }
    }
    let (silent, now) = (one.never(), other.never());
    let fresh = now.iter().filter(|name| !silent.contains(name));
    lines.extend(fresh.map(|name| format!("no longer strikes: {name}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Fault;
    use crate::example;

    #[test]
    fn runs_part_at_the_first_moment_that_differs() {
        let one = RunDocument::new(example());
        assert_eq!(runs(&one, &one), Vec::<String>::new());
        let fault = |from, what: &str| Fault {
            from,
            to: None,
            what: what.to_owned(),
        };
        let with = |faults| RunDocument {
            faults: Some(faults),
            ..one.clone()
        };
        let found = runs(
            &with(vec![fault(1, "pause"), fault(2_500_000, "crash")]),
            &with(vec![fault(1, "pause")]),
        );
        assert_eq!(found.len(), 1);
        assert!(
            found[0].starts_with("2.500000 s: the first fault"),
            "{found:?}"
        );
    }

    #[test]
    fn new_and_gone_failures_of_a_soak_are_told() {
        let soak = |reason: &str| {
            let mut soak = SoakDocument::new("", "");
            let mut run = example();
            reason.clone_into(&mut run.reason);
            soak.add(&run);
            soak
        };
        let lines = soaks(&soak("n1 is late"), &soak("n1 is lost"));
        assert!(
            lines[1].starts_with("new, 1 runs: fail: n# is lost"),
            "{lines:?}"
        );
        assert!(lines[2].starts_with("gone, 1 runs before: fail: n# is late"));
    }
}
