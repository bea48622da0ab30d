//! Unique ids: no id is generated twice.
//!
//! Operations: `generate`, answered with an id. An id whose response was lost cannot collide,
//! because no client has it.

use std::collections::BTreeMap;

use super::functions::Functions;
use crate::check::{Checker, Report};
use crate::history::{History, Operation, Shape, Value};

/// Judges generated ids.
#[derive(Clone, Copy, Debug)]
pub struct UniqueIds;

const FUNCTIONS: Functions = Functions(&[("generate", Shape::Nothing, Shape::Something)]);

impl Checker for UniqueIds {
    fn check(&self, history: &History) -> Report {
        FUNCTIONS.judge(history, Self::object)
    }
}

impl UniqueIds {
    fn object(history: &History) -> Report {
        let mut owners: BTreeMap<&Value, &Operation> = BTreeMap::new();
        let (mut twice, mut count) = (Vec::new(), 0_u64);
        let mut pair = None;
        let generated = history
            .clients()
            .filter(|operation| operation.function.as_str() == "generate");
        for operation in generated.filter(|operation| operation.is_ok()) {
            count += 1;
            if let Some(first) = owners.insert(&operation.output, operation) {
                pair.get_or_insert((first, operation));
                twice.push(format!(
                    "{} was given to process {} at {} and to process {} at {}",
                    operation.output,
                    first.process,
                    first.end(),
                    operation.process,
                    operation.end()
                ));
            }
        }
        let report = match pair {
            _ if count < 2 => Report::unknown("fewer than two ids were generated"),
            None => Report::pass(),
            Some((first, again)) => Report::fail(format!(
                "{} ids were generated again: {}",
                twice.len(),
                twice[0]
            ))
            .blaming(again)
            .citing([first], "got the same id")
            .with_evidence(twice.into_iter().take(8)),
        };
        report.with("ids", count)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, ok, unknown};
    use super::*;
    use crate::check::Verdict;

    proptest! {
        /// A comparison of all pairs gives the same verdict.
        #[test]
        fn an_id_given_twice_is_found(ids in prop::collection::vec(0_i64..12, 1..8)) {
            let operations = (0_u32..).zip(&ids).map(|(place, id)| {
                ok(place, (2 * place, 2 * place + 1), "generate", Value::Nil, *id)
            });
            let collides = (0..ids.len()).any(|one| (0..one).any(|other| ids[one] == ids[other]));
            let report = UniqueIds.check(&history(operations));
            prop_assert_eq!(report.verdict == Verdict::Fail, collides);
        }
    }

    #[test]
    fn an_id_whose_response_was_lost_collides_with_nothing() {
        let history = history([
            unknown(0, (0, 1), "generate", Value::Nil),
            ok(1, (2, 3), "generate", Value::Nil, 1),
            ok(1, (4, 5), "generate", Value::Nil, 2),
        ]);
        assert_eq!(UniqueIds.check(&history).verdict, Verdict::Pass);
    }
}
