//! The outcome of each write, and the check against what a node holds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The outcome of a write, as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Acknowledged. The write must exist for ever.
    Acknowledged,
    /// No response, or an error. The write may exist or not.
    Unknown,
}

/// Every write of every client. Each key is written once, with a value that belongs to it.
#[derive(Default)]
pub(super) struct Ledger {
    outcomes: RefCell<BTreeMap<String, Outcome>>,
    /// The start and the acknowledgement of each write, in the order of the acknowledgements.
    times: RefCell<Vec<(Instant, Instant)>>,
}

/// The state of the writes on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Judgement {
    /// Acknowledged writes that are missing or have another value.
    pub(super) lost: Vec<String>,
    pub(super) unknown: usize,
    pub(super) of_these_there: usize,
}

impl Ledger {
    pub(super) fn record(&self, key: String, outcome: Outcome, begun: Instant) {
        if outcome == Outcome::Acknowledged {
            self.times.borrow_mut().push((begun, Instant::now()));
        }
        self.outcomes.borrow_mut().insert(key, outcome);
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.times.borrow().len()
    }

    /// The time from `moment` to the first acknowledgement of a write that began after it. A write
    /// that was already in flight may still succeed, so it does not count.
    pub(super) fn first_success_after(&self, moment: Instant) -> Option<Duration> {
        let times = self.times.borrow();
        let recent = times.iter().rev().take_while(|(_, ended)| *ended > moment);
        let begun_after = recent.filter(|(begun, _)| *begun > moment);
        begun_after.map(|(_, ended)| *ended - moment).min()
    }

    /// Compares the outcomes of the writes with the content of a node.
    pub(super) fn judge(&self, found: &BTreeMap<String, String>) -> Judgement {
        let mut judgement = Judgement::default();
        for (key, outcome) in &*self.outcomes.borrow() {
            let there = found.get(key).is_some_and(|value| *value == value_of(key));
            match outcome {
                Outcome::Acknowledged if there => {}
                Outcome::Acknowledged => judgement.lost.push(key.clone()),
                Outcome::Unknown => {
                    judgement.unknown += 1;
                    judgement.of_these_there += usize::from(there);
                }
            }
        }
        judgement
    }
}

/// The only value that is ever written to a key.
pub(super) fn value_of(key: &str) -> String {
    format!("the value of {key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(keys: &[&str]) -> BTreeMap<String, String> {
        keys.iter()
            .map(|key| ((*key).to_owned(), value_of(key)))
            .collect()
    }

    fn ledger(writes: &[(&str, Outcome)]) -> Ledger {
        let ledger = Ledger::default();
        for (key, outcome) in writes {
            ledger.record((*key).to_owned(), *outcome, Instant::now());
        }
        ledger
    }

    #[test]
    fn an_acknowledged_write_that_is_not_there_is_lost() {
        let ledger = ledger(&[("a", Outcome::Acknowledged), ("b", Outcome::Acknowledged)]);
        assert!(ledger.judge(&found(&["a", "b"])).lost.is_empty());
        assert_eq!(ledger.judge(&found(&["a"])).lost, ["b"]);
    }

    #[test]
    fn another_value_is_a_loss() {
        let ledger = ledger(&[("a", Outcome::Acknowledged)]);
        let wrong = BTreeMap::from([("a".to_owned(), value_of("b"))]);
        assert_eq!(ledger.judge(&wrong).lost, ["a"]);
    }

    #[test]
    fn a_write_without_a_response_may_be_there_or_not() {
        let ledger = ledger(&[("a", Outcome::Unknown), ("b", Outcome::Unknown)]);
        let judgement = ledger.judge(&found(&["a"]));
        assert!(judgement.lost.is_empty());
        assert_eq!((judgement.unknown, judgement.of_these_there), (2, 1));
    }

    #[test]
    fn only_a_write_that_began_after_the_kill_ends_the_stall() {
        let ledger = Ledger::default();
        let before = Instant::now();
        let killed = Instant::now();
        ledger.record("under way".into(), Outcome::Acknowledged, before);
        assert_eq!(ledger.first_success_after(killed), None);
        ledger.record("failed".into(), Outcome::Unknown, Instant::now());
        assert_eq!(ledger.first_success_after(killed), None);
        ledger.record("new".into(), Outcome::Acknowledged, Instant::now());
        assert!(ledger.first_success_after(killed).is_some());
    }
}
