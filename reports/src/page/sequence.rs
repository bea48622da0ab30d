//! The messages just before a failure as a sequence diagram: a column for each node.

use super::moment;
use crate::document::{Part, RunDocument};

/// The most messages between nodes.
const MOST: usize = 14;
/// The most heartbeats among them.
const MOST_HEARTBEATS: usize = 4;
/// The distances of columns and of arrows, in pixels.
const COLUMN: usize = 150;
const ROW: usize = 21;

/// The diagram as the template needs it.
pub(super) struct Sequence<'a> {
    /// The position and the name of each column.
    pub(super) columns: Vec<(usize, &'a str)>,
    pub(super) arrows: Vec<Arrow<'a>>,
    pub(super) width: usize,
    pub(super) height: usize,
}

/// One message.
pub(super) struct Arrow<'a> {
    pub(super) class: &'static str,
    pub(super) time: String,
    pub(super) what: &'a str,
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) y: usize,
}

/// The diagram; `None` without a failure or without messages.
pub(super) fn sequence(document: &RunDocument) -> Option<Sequence<'_>> {
    let (finding, nodes) = (document.finding.as_ref()?, document.nodes.as_ref()?);
    let (end, mut heartbeats) = (finding.at?, 0);
    let before = document.messages.as_ref()?.iter().rev().filter(|one| {
        let is_heartbeat = one.at <= end && one.what == "heartbeat";
        heartbeats += usize::from(is_heartbeat);
        one.at <= end && (!is_heartbeat || heartbeats <= MOST_HEARTBEATS)
    });
    let mut all = Vec::from_iter(before.take(MOST).map(|one| {
        (
            one.at,
            one.from as usize + 1,
            one.to as usize + 1,
            one.what.as_str(),
            "",
        )
    }));
    let start = all.last()?.0;
    for item in &finding.evidence {
        let (operations, number) = (document.operations.as_ref()?, item.operation as usize);
        let Some(node) = nodes
            .iter()
            .position(|node| Some(node.name.as_str()) == operations.node_of(number))
        else {
            continue;
        };
        let (called, returned) = (operations.called[number], operations.returned(number));
        let function = operations.functions[operations.function[number] as usize].as_str();
        if matches!(item.part, Part::Wrong | Part::Blamed) {
            all.extend([
                (called, 0, node + 1, function, "wrong"),
                (end, node + 1, 0, "wrong response", "wrong"),
            ]);
        } else if operations.outcome[number] == 0 && (start..=end).contains(&returned) {
            all.extend([
                (called, 0, node + 1, function, "cause"),
                (returned, node + 1, 0, "response", "cause"),
            ]);
        }
    }
    all.sort_by_key(|one| one.0);
    let x = |column: usize| COLUMN / 2 + 15 + column * COLUMN;
    let names = ["clients"]
        .into_iter()
        .chain(nodes.iter().map(|node| node.name.as_str()));
    Some(Sequence {
        columns: (0..).map(x).zip(names).collect(),
        width: (nodes.len() + 1) * COLUMN,
        height: (all.len() + 2) * ROW,
        arrows: Vec::from_iter(
            (2..)
                .zip(all)
                .map(|(row, (at, from, to, what, class))| Arrow {
                    class,
                    time: moment(document.clock, at),
                    what,
                    from: x(from),
                    to: x(to),
                    y: row * ROW,
                }),
        ),
    })
}
