//! The rules of a run. Without them a pass says nothing about faults.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::check::Report;
use crate::history::faults::{ENDED_BY_ITSELF, has_succeeded, is_fault, nodes};
use crate::history::{History, Moment, Operation};

/// Fails if the nemesis has found that a node ended by itself.
pub(super) fn no_node_ended(history: &History) -> Result<(), Report> {
    for operation in history.nemesis() {
        if let Some(error) = operation
            .error()
            .as_text()
            .filter(|text| text.starts_with(ENDED_BY_ITSELF))
        {
            let node = operation.node().unwrap_or_else(|| "a node".to_owned());
            return Err(Report::fail(format!("{node} {error}"))
                .on(node)
                .at(time(operation.end())));
        }
    }
    Ok(())
}

/// Checks that each kind of fault took effect, and that all have ended. Returns the last end.
pub(super) fn faults_struck(history: &History) -> Result<Option<Moment>, Report> {
    let faults = history.faults();
    let certain = faults.iter().filter(|(fault, _)| has_succeeded(fault));
    let struck = BTreeSet::from_iter(certain.map(|(fault, _)| fault.function.as_str()));
    let tried = Vec::from_iter(history.nemesis());
    for (place, fault) in tried.iter().enumerate() {
        let name = fault.function.as_str();
        if is_fault(name) && !struck.contains(name) {
            let error = fault.error().as_text().map(str::to_owned);
            return Err(
                Report::unknown(format!("the fault {name} never took effect")).with_evidence(error),
            );
        }
        let next = tried
            .get(place + 1)
            .map_or(u32::MAX, |next| next.invoked.order);
        let first = history
            .operations()
            .partition_point(|one| one.invoked <= fault.end());
        let mut during = history.operations()[first..]
            .iter()
            .take_while(|one| one.invoked.order < next);
        let is_served = |one: &&Operation| {
            one.is_ok()
                && one.end().order < next
                && one
                    .node()
                    .is_some_and(|node| targets(fault).any(|it| it == node))
        };
        if matches!(name, "kill" | "pause")
            && fault.is_ok()
            && let Some(served) = during.find(is_served)
        {
            return Err(Report::unknown(format!(
                "a {name} had no effect: its node went on serving"
            ))
            .blaming(served));
        }
    }
    if faults.is_empty() && !tried.is_empty() {
        return Err(Report::unknown("the nemesis has injected no fault"));
    }
    match faults.iter().find(|(_, ended)| ended.is_none()) {
        Some((fault, _)) => Err(Report::unknown(format!(
            "the fault {} was never healed",
            fault.function
        ))
        .at(time(fault.invoked))),
        None => Ok(faults.iter().filter_map(|(_, ended)| *ended).max()),
    }
}

/// Checks that each node has served after the heal, and each function that was tried then.
pub(super) fn all_served(history: &History, healed: Option<Moment>) -> Result<(), Report> {
    let late = || history.clients().filter(|one| Some(one.invoked) > healed);
    let unknown = |what: String| match healed {
        Some(healed) => Report::unknown(format!("{what} after the heal")).at(time(healed)),
        None => Report::unknown(what),
    };
    let served = || late().filter(|one| one.is_ok());
    let functions = BTreeSet::from_iter(served().map(|one| one.function.as_str()));
    if functions.is_empty() {
        return Err(unknown("no operation has succeeded".to_owned()));
    }
    if let Some(refused) = late().find(|one| !functions.contains(one.function.as_str())) {
        return Err(unknown(format!("no {} has succeeded", refused.function)));
    }
    let mut nodes = BTreeSet::from_iter(history.clients().filter_map(Operation::node));
    // The nemesis knows nodes that no client has asked, if both use the same names.
    let struck = BTreeSet::from_iter(history.nemesis().flat_map(targets).map(str::to_owned));
    if !struck.is_disjoint(&nodes) {
        nodes.extend(struck);
    }
    let removed = history
        .nemesis()
        .filter(|one| one.function == "remove-member" && one.is_ok());
    let removed = removed.flat_map(targets).map(str::to_owned);
    let done = BTreeSet::from_iter(served().filter_map(Operation::node).chain(removed));
    let Some(node) = nodes.difference(&done).next() else {
        return Ok(());
    };
    let was_asked = late().any(|one| one.node().as_ref() == Some(node));
    let what = if was_asked {
        "has served nothing"
    } else {
        "was never asked"
    };
    Err(unknown(format!("{node} {what}")).on(node))
}

fn targets(fault: &Operation) -> impl Iterator<Item = &str> {
    nodes(fault).into_iter().flatten()
}

fn time(moment: Moment) -> Duration {
    Duration::from_nanos(moment.nanoseconds)
}
