//! Describes the leader and the active faults at the moment of a failure, in sentences.

use crate::document::{Clock, Fault, Role, RunDocument};

/// How long before the failure a fault that has ended is still of interest.
const JUST_BEFORE: u64 = 1_000_000;
/// The most faults of one sentence.
const MOST: usize = 4;

/// The sentences. The list is empty if nobody recorded who led, or if there is no such moment.
pub(super) fn circumstances(document: &RunDocument) -> Vec<String> {
    let Some(at) = document.failed_at() else {
        return Vec::new();
    };
    let led = document.nodes.is_some().then(|| leaders(document, at));
    let faults = document.faults.as_deref();
    led.into_iter()
        .chain(
            faults
                .into_iter()
                .flat_map(|faults| active(document, faults, at)),
        )
        .collect()
}

fn leaders(document: &RunDocument, at: u64) -> String {
    let nodes = document.nodes.iter().flatten();
    let leading = nodes.filter_map(|node| {
        let now = node.roles.iter().rfind(|role| role.from <= at)?;
        let led = match now.term {
            Some(term) => format!("{} led term {term}", node.name),
            None => format!("{} led", node.name),
        };
        (now.role == Role::Leader).then_some(led)
    });
    let leading: Vec<String> = leading.collect();
    match leading.is_empty() {
        true => "At that moment nobody led.".to_owned(),
        false => format!("At that moment {}.", leading.join(", and ")),
    }
}

/// The faults that were active, and those that had ended just before.
fn active(document: &RunDocument, faults: &[Fault], at: u64) -> Vec<String> {
    let end = |fault: &Fault| fault.to.unwrap_or(document.end);
    let begun = || faults.iter().filter(|fault| fault.from <= at);
    let active = named(begun().filter(|fault| end(fault) >= at));
    let over = begun().filter(|fault| {
        let is_near = document.clock == Clock::Events || end(fault) + JUST_BEFORE >= at;
        end(fault) < at && is_near
    });
    let over = named(over);
    let mut said = vec![match active.is_empty() {
        true => "No fault was active.".to_owned(),
        false => format!("Active faults: {active}."),
    }];
    if !over.is_empty() {
        said.push(format!("Just before: {over}."));
    }
    said
}

/// The last of these faults in words.
fn named<'a>(faults: impl Iterator<Item = &'a Fault>) -> String {
    let mut names: Vec<&str> = faults.map(|fault| fault.what.as_str()).collect();
    let left_out = names.len().saturating_sub(MOST);
    names.drain(..left_out);
    match left_out {
        0 => names.join("; "),
        more => format!("{}; and {more} more", names.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Finding, Node, Span};

    #[test]
    fn leader_and_faults_of_the_moment_are_named() {
        let span = |from, role| Span {
            from,
            role,
            term: Some(from / 1_000_000 + 1),
        };
        let node = |name: &str, roles| Node {
            name: name.to_owned(),
            roles,
            impairments: Vec::new(),
        };
        let fault = |from, to, what: &str| Fault {
            from,
            to,
            what: what.to_owned(),
        };
        let finding = |at| {
            Some(Finding {
                at: Some(at),
                ..Finding::default()
            })
        };
        let mut document = RunDocument::new(crate::example());
        assert_eq!(circumstances(&document), Vec::<String>::new());
        document.finding = finding(5_000_000);
        document.nodes = Some(vec![
            node(
                "n1",
                vec![span(0, Role::Leader), span(4_000_000, Role::Down)],
            ),
            node(
                "n2",
                vec![span(0, Role::Follower), span(4_500_000, Role::Leader)],
            ),
        ]);
        document.faults = Some(vec![
            fault(0, Some(1_000_000), "long ago"),
            fault(4_000_000, Some(4_200_000), "crash n1"),
            fault(4_300_000, None, "disk-slow n2"),
            fault(6_000_000, None, "later"),
        ]);
        let expected = [
            "At that moment n2 led term 5.",
            "Active faults: disk-slow n2.",
            "Just before: crash n1.",
        ];
        assert_eq!(circumstances(&document), expected);
        document.finding = finding(2_500_000);
        assert_eq!(circumstances(&document)[1..], ["No fault was active."]);
    }
}
