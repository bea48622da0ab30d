//! Broken invariants and panics of a cluster, each with its node and its time.

use quorate_jepsen_style::check::Report;
use quorate_sim::cluster::Cluster;
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::invariants::{Finding, Violation};
use quorate_sim::world::SimulatedTime;

/// A failed report for each broken invariant and each panic, in the order of time.
pub fn breaches<E: Engine>(cluster: &mut Cluster<'_, E>) -> Vec<Report> {
    let (findings, panics) = cluster.findings();
    let now = cluster.world().now();
    let mut found = Vec::new();
    let mut is_compared = false;
    for Finding {
        time,
        host,
        violation,
    } in findings
    {
        let mut report = Report::fail(violation.to_string()).at(time).on(host);
        if let Violation::StatesDiffer { first, second, .. } = violation
            && !std::mem::replace(&mut is_compared, true)
        {
            let rows = difference(cluster, first, second);
            let place = rows[0].split(": ").next().unwrap_or_default();
            report.reason = format!("{}: {place}", report.reason);
            report.evidence = rows;
        }
        found.push(report);
    }
    for (host, text) in panics {
        let time = cluster.world().machine(host).first_panic().unwrap_or(now);
        found.push(
            Report::fail(format!("{host} panicked: {text}"))
                .at(time)
                .on(host),
        );
    }
    if let Some((host, since, at)) = cluster.named_lost_leader() {
        let since = since.as_secs_f64();
        let reason =
            format!("{host} names a leader, although it is in a minority since {since:.3} s");
        found.push(Report::fail(reason).at(at).on(host));
    }
    if let Some((host, at)) = cluster.signed_in_past() {
        found.push(
            Report::fail(format!(
                "{host} has a certificate that a clock in the past has signed"
            ))
            .at(at)
            .on(host),
        );
    }
    let crowded = cluster.crowded().into_iter();
    found.extend(crowded.map(|text| naming_a_node(text).at(now)));
    found.sort_by_key(|report| report.origin.at);
    found
}

/// The state of each node on a line, and the rows in which nodes differ that have applied the same
/// entries.
pub fn standing<E: Engine>(cluster: &mut Cluster<'_, E>) -> String {
    let mut lines = vec![cluster.describe()];
    let mut nodes = cluster.status();
    nodes.retain(|node| node.keeps_log && node.applied > 0);
    nodes.sort_by_key(|node| node.applied);
    for pair in nodes
        .windows(2)
        .filter(|pair| pair[0].applied == pair[1].applied)
    {
        lines.extend(cluster.difference(pair[0].host.number(), pair[1].host.number()));
    }
    lines.join("\n")
}

/// The rows in which two nodes differ at the end of the run. There is at least one line.
fn difference<E: Engine>(cluster: &mut Cluster<'_, E>, one: HostId, other: HostId) -> Vec<String> {
    let nodes = cluster.status();
    let applied = |host| {
        nodes
            .iter()
            .find(|node| node.host == host)
            .map(|node| node.applied)
    };
    if applied(one) != applied(other) {
        return vec!["the nodes end at different entries, so no table can be named".to_owned()];
    }
    let mut rows = cluster.difference(one.number(), other.number());
    if rows.is_empty() {
        rows.push("their tables are equal again at the end of the run".to_owned());
    }
    rows
}

/// A failure whose place is the first node that its reason names, such as `n2`.
pub(crate) fn naming_a_node(reason: String) -> Report {
    let is_node = |word: &&str| {
        word.strip_prefix('n')
            .is_some_and(|rest| rest.parse::<u16>().is_ok())
    };
    let node = reason
        .split([' ', ':', ','])
        .find(is_node)
        .map(str::to_owned);
    let mut report = Report::fail(reason);
    report.origin.node = node;
    report
}
