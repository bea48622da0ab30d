//! Sets: every element that was added stays.
//!
//! Operations: `add VALUE`, and `read`, whose response lists the elements. An element is *known*
//! when its add is acknowledged or when a read that shows it returns, whichever is first. Every
//! read that begins later should show it. A read that misses it is *stale* if a later read shows
//! the element again. If none does, the element is *lost*. If no read began after the element was
//! known, it was *never read*, and nothing is claimed about it.
//!
//! A read must not show an element twice, or one whose add has failed or has not begun.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::functions::Functions;
use super::latency;
use crate::check::{Checker, Report, Verdict};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Shape, Value};

/// Whether a read may miss an element that a later read shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staleness {
    /// Elements become visible eventually.
    Allowed,
    /// Every read shows all elements that were known before it began.
    Forbidden,
}

/// Judges adds to one set.
#[derive(Clone, Copy, Debug)]
pub struct SetFull {
    /// The guarantee for reads.
    pub staleness: Staleness,
}

/// The facts about an element in the history.
#[derive(Clone, Copy)]
struct Element {
    /// Invocation of the first add that did not fail.
    offered: u32,
    /// When the element was first known (event, nanoseconds).
    known: Option<(u32, u64)>,
    /// Return of the last read that shows the element.
    last_seen: Option<u32>,
    /// Invocation of the last read that should show the element and does not (event, nanoseconds).
    last_missed: Option<(u32, u64)>,
    /// Index of the last read that shows the element.
    stamp: usize,
    is_read: bool,
}

const FUNCTIONS: Functions = Functions(&[
    ("add", Shape::Something, Shape::Confirmation),
    ("read", Shape::Nothing, Shape::List),
]);

impl Checker for SetFull {
    fn check(&self, history: &History) -> Report {
        FUNCTIONS.judge(history, |object| self.object(object))
    }
}

impl SetFull {
    fn object(&self, history: &History) -> Report {
        let reads: Vec<&Operation> = history
            .clients()
            .filter(|operation| operation.function.as_str() == "read" && operation.is_ok())
            .collect();
        if reads.is_empty() {
            return Report::unknown("the set was never read");
        }
        let mut elements = added(history);
        let unexpected = see(&reads, &mut elements);
        miss(&reads, &mut elements);
        self.judge(history, elements, &unexpected)
    }
}

/// Collects the elements of all adds that did not fail.
fn added(history: &History) -> FxHashMap<&Value, Element> {
    let mut elements: FxHashMap<&Value, Element> = FxHashMap::default();
    for operation in adds(history).filter(|add| add.outcome != Outcome::Failed) {
        let acknowledged = operation.ended.filter(|_| operation.is_ok());
        let element = elements.entry(&operation.input).or_insert(Element {
            offered: operation.invoked.order,
            known: None,
            last_seen: None,
            last_missed: None,
            stamp: usize::MAX,
            is_read: false,
        });
        element.known = earlier(
            element.known,
            acknowledged.map(|moment| (moment.order, moment.nanoseconds)),
        );
    }
    elements
}

fn earlier(one: Option<(u32, u64)>, other: Option<(u32, u64)>) -> Option<(u32, u64)> {
    one.into_iter().chain(other).min()
}

/// Records the elements that the reads show. Returns those that they should not show.
fn see<'a>(
    reads: &[&'a Operation],
    elements: &mut FxHashMap<&Value, Element>,
) -> Vec<(&'a Value, &'a Operation)> {
    let mut unexpected = Vec::new();
    for (place, read) in reads.iter().enumerate() {
        let Some(ended) = read.ended else { continue };
        for value in read.output.as_list().unwrap_or_default() {
            deadline::look();
            match elements.get_mut(value) {
                Some(element) if element.offered <= ended.order && element.stamp != place => {
                    element.stamp = place;
                    element.known = earlier(element.known, Some((ended.order, ended.nanoseconds)));
                    element.last_seen = element.last_seen.max(Some(ended.order));
                }
                _ => unexpected.push((value, *read)),
            }
        }
    }
    unexpected
}

/// Records the elements that the reads should show and do not.
fn miss(reads: &[&Operation], elements: &mut FxHashMap<&Value, Element>) {
    for (place, read) in reads.iter().enumerate() {
        for value in read.output.as_list().unwrap_or_default() {
            deadline::look();
            if let Some(element) = elements.get_mut(value) {
                element.stamp = place;
            }
        }
        let invoked = (read.invoked.order, read.invoked.nanoseconds);
        for element in elements.values_mut() {
            deadline::look();
            if element.known.is_some_and(|known| known.0 < invoked.0) {
                element.is_read = true;
                if element.stamp != place {
                    element.last_missed = element.last_missed.max(Some(invoked));
                }
            }
        }
    }
}

impl SetFull {
    fn judge(
        &self,
        history: &History,
        elements: FxHashMap<&Value, Element>,
        unexpected: &[(&Value, &Operation)],
    ) -> Report {
        let (mut lost, mut stale, mut never_read, mut stable) =
            (Vec::new(), Vec::new(), 0_u64, 0_u64);
        let mut latencies = Vec::new();
        let mut sorted: Vec<(&Value, Element)> = elements.into_iter().collect();
        sorted.sort_unstable_by_key(|(value, _)| *value);
        for (value, element) in sorted {
            let Some(known) = element.known else { continue };
            match (element.is_read, element.last_missed) {
                (false, _) => never_read += 1,
                (true, None) => stable += 1,
                // No read that returned after the missing read began shows the element, so it is
                // gone.
                (true, Some(missed)) if element.last_seen.is_none_or(|seen| seen < missed.0) => {
                    lost.push((value, known.0));
                }
                (true, Some(missed)) => {
                    latencies.push(missed.1.saturating_sub(known.1));
                    stale.push((value, known.0));
                }
            }
        }
        let is_strict = self.staleness == Staleness::Forbidden;
        let report = if let Some((value, read)) = unexpected.first() {
            let lines = unexpected.iter().map(|(value, read)| {
                format!(
                    "{value} was read at {}, twice or before an add of it took effect",
                    read.end()
                )
            });
            Report::fail(format!(
                "{} unexpected elements were read",
                unexpected.len()
            ))
            .blaming(read)
            .citing(
                adds(history).filter(|add| add.input == **value),
                "offered the element",
            )
            .with_evidence(lines.take(8))
        } else if !lost.is_empty() {
            missing(history, &lost, "lost")
        } else if is_strict && !stale.is_empty() {
            missing(history, &stale, "stale")
        } else if stable == 0 && stale.is_empty() {
            Report::unknown("no element was known before a read began")
        } else if never_read > 0 {
            Report::new(
                Verdict::Pass,
                format!("no read came after {never_read} of the elements"),
            )
        } else {
            Report::pass()
        };
        report
            .with("lost", lost.len())
            .with("stale", stale.len())
            .with("unexpected", unexpected.len())
            .with("never-read", never_read)
            .with("stable", stable)
            .with("staleness", latency::summary(latencies))
    }
}

fn adds(history: &History) -> impl Iterator<Item = &Operation> {
    history.clients().filter(|one| one.function == "add")
}

/// The failure for `elements`, each with the event at which it was known. It blames the first read
/// that misses the oldest one, and counts the elements by the node that received them.
fn missing(history: &History, elements: &[(&Value, u32)], how: &str) -> Report {
    let (oldest, known) = *elements
        .iter()
        .min_by_key(|(_, known)| *known)
        .expect("one is missing");
    let reads = || {
        history
            .clients()
            .filter(|one| one.function == "read" && one.is_ok())
    };
    let shows = |read: &Operation| read.output.as_list().unwrap_or_default().contains(oldest);
    let wrong = reads()
        .find(|read| read.invoked.order > known && !shows(read))
        .expect("a read misses it");
    let shown = reads()
        .filter(|read| read.precedes(wrong) && shows(read))
        .last();
    let elements = FxHashMap::from_iter(elements.iter().copied());
    let added = Vec::from_iter(
        adds(history)
            .filter(|add| add.outcome != Outcome::Failed && elements.contains_key(&add.input)),
    );
    let mut nodes = BTreeMap::new();
    for add in &added {
        nodes.entry(add.node()).or_insert((0, add)).0 += 1;
    }
    let lines = nodes.into_iter().map(|(node, (count, first))| {
        let node = node.map(|node| format!(" on {node}")).unwrap_or_default();
        format!(
            "{count} were added{node}; the first is {}, at {}",
            first.input,
            first.end()
        )
    });
    Report::fail(format!(
        "{} elements were {how}, and the first is {oldest}",
        elements.len()
    ))
    .blaming(wrong)
    .with_evidence(lines)
    .citing(shown, &format!("still showed {oldest}"))
    .citing(added, &format!("added a {how} element"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, numbers, ok, unknown};
    use super::*;

    const STRICT: SetFull = SetFull {
        staleness: Staleness::Forbidden,
    };
    const EVENTUAL: SetFull = SetFull {
        staleness: Staleness::Allowed,
    };

    #[test]
    fn a_read_that_overlaps_the_add_may_miss_it() {
        let history = history([
            ok(0, (0, 3), "add", 1, 1),
            ok(1, (1, 2), "read", Value::Nil, numbers(&[])),
            ok(1, (4, 5), "read", Value::Nil, numbers(&[1])),
        ]);
        assert_eq!(STRICT.check(&history).verdict, Verdict::Pass);
    }

    #[test]
    fn an_element_that_a_later_read_shows_is_stale_and_not_lost() {
        let history = history([
            ok(0, (0, 1), "add", 1, 1),
            ok(1, (2, 3), "read", Value::Nil, numbers(&[])),
            ok(1, (4, 5), "read", Value::Nil, numbers(&[1])),
        ]);
        assert_eq!(EVENTUAL.check(&history).verdict, Verdict::Pass);
        assert_eq!(STRICT.check(&history).verdict, Verdict::Fail);
    }

    #[test]
    fn an_unknown_add_is_known_once_it_was_seen() {
        let lost = history([
            unknown(0, (0, 1), "add", 1),
            ok(1, (2, 3), "read", Value::Nil, numbers(&[1])),
            ok(1, (4, 5), "read", Value::Nil, numbers(&[])),
        ]);
        assert_eq!(EVENTUAL.check(&lost).verdict, Verdict::Fail);
    }

    proptest! {
        /// A comparison of every element with all pairs of reads gives the same verdict.
        #[test]
        fn verdicts_agree_with_every_pair_of_reads(
            adds in prop::collection::vec((0_u32..8, 1_u32..6, 0_u8..3), 1..4),
            reads in prop::collection::vec((0_u32..12, 1_u32..6, 0_u8..8), 1..4),
        ) {
            let mut operations = Vec::new();
            for (value, (start, length, outcome)) in (0_i64..).zip(&adds) {
                let span = (*start, start + length);
                operations.push(match outcome {
                    0 => unknown(0, span, "add", value),
                    _ => ok(0, span, "add", value, value),
                });
            }
            for (start, length, mask) in &reads {
                let shown: Vec<i64> =
                    (0_i64..).take(adds.len()).filter(|value| mask >> value & 1 == 1).collect();
                operations.push(ok(1, (*start, start + length), "read", Value::Nil, numbers(&shown)));
            }
            let (mut lost, mut stale) = (false, false);
            for (value, (start, length, outcome)) in adds.iter().enumerate() {
                let shows = |mask: &u8| mask >> value & 1 == 1;
                let acknowledged = (*outcome != 0).then_some(start + length);
                let seen = reads.iter().filter(|read| shows(&read.2)).map(|read| read.0 + read.1);
                let is_early = seen.clone().any(|end| end < *start);
                (lost, stale) = (lost || is_early, stale || is_early);
                let Some(known) = seen.chain(acknowledged).min() else { continue };
                for missing in reads.iter().filter(|read| !shows(&read.2) && known < read.0) {
                    let again = reads.iter().any(|read| shows(&read.2) && read.0 + read.1 >= missing.0);
                    lost |= !again;
                    stale = true;
                }
            }
            let history = history(operations);
            prop_assert_eq!(EVENTUAL.check(&history).verdict == Verdict::Fail, lost);
            prop_assert_eq!(STRICT.check(&history).verdict == Verdict::Fail, stale);
        }
    }
}
