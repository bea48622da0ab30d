//! Assumptions of the other checkers.
//!
//! A history that breaks an assumption shows a faulty test, not a faulty system. All other verdicts
//! on it are meaningless, so these checkers report *unknown* and never fail. Add them to a
//! [`Composition`](crate::check::Composition) with `assuming`.

use std::collections::BTreeMap;

use crate::check::{Checker, Report};
use crate::history::{History, Process};

/// Each process has one open operation at a time, and no operation ends before it begins.
#[derive(Clone, Copy, Debug)]
pub struct SingleThreaded;

impl Checker for SingleThreaded {
    fn check(&self, history: &History) -> Report {
        let mut free: BTreeMap<Process, u32> = BTreeMap::new();
        for operation in history.clients() {
            let invoked = operation.invoked.order;
            if operation.ended.is_some_and(|ended| ended.order < invoked) {
                return Report::unknown(format!(
                    "event {invoked}: the operation ends before it begins: {operation}"
                ));
            }
            let before = free.insert(
                operation.process,
                operation.ended.map_or(u32::MAX, |ended| ended.order),
            );
            if before.is_some_and(|before| before > invoked) {
                return Report::unknown(format!(
                    "event {invoked}: the process has two open operations: {operation}"
                ));
            }
        }
        Report::pass().counting(history.clients())
    }
}

/// Enough operations succeeded for the other verdicts to be meaningful.
#[derive(Clone, Copy, Debug)]
pub struct Substance {
    /// Least number of successful operations.
    pub least: usize,
}

impl Checker for Substance {
    fn check(&self, history: &History) -> Report {
        let count = history
            .clients()
            .filter(|operation| operation.is_ok())
            .count();
        let report = if count < self.least {
            Report::unknown(format!(
                "{count} operations succeeded, fewer than {}",
                self.least
            ))
        } else {
            Report::pass()
        };
        report.with("succeeded", count)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{history, ok};
    use super::*;
    use crate::check::Verdict;
    use crate::history::{Operation, Value};

    fn read(process: u32, span: (u32, u32)) -> Operation {
        ok(process, span, "read", Value::Nil, 1)
    }

    #[test]
    fn a_process_with_two_open_operations_is_unknown() {
        let verdict =
            |operations: [Operation; 2]| SingleThreaded.check(&history(operations)).verdict;
        assert_eq!(verdict([read(0, (0, 1)), read(0, (2, 3))]), Verdict::Pass);
        assert_eq!(verdict([read(0, (0, 3)), read(1, (1, 2))]), Verdict::Pass);
        assert_eq!(
            verdict([read(0, (0, 3)), read(0, (1, 2))]),
            Verdict::Unknown
        );
        assert_eq!(
            verdict([read(0, (1, 0)), read(0, (2, 3))]),
            Verdict::Unknown
        );
    }

    #[test]
    fn too_few_successful_operations_are_unknown() {
        let history = history([read(0, (0, 1))]);
        assert_eq!(
            Substance { least: 1 }.check(&history).verdict,
            Verdict::Pass
        );
        assert_eq!(
            Substance { least: 2 }.check(&history).verdict,
            Verdict::Unknown
        );
    }
}
