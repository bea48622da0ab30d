//! The functions that a checker understands.

use crate::check::Report;
use crate::history::{History, Operation, Shape, Value};

/// Each function with the shapes of its argument and of its response.
pub(super) struct Functions(pub(super) &'static [(&'static str, Shape, Shape)]);

impl Functions {
    /// Judges the operations of each key with `judge`, if all operations are understood.
    pub(super) fn judge(&self, history: &History, judge: impl Fn(&History) -> Report) -> Report {
        self.verdict(history, judge).counting(history.clients())
    }

    /// Like [`Self::judge`], but a pass has no count.
    pub(super) fn verdict(&self, history: &History, judge: impl Fn(&History) -> Report) -> Report {
        for operation in history.clients() {
            if let Err(why) = self.understand(operation) {
                return Report::misfit(format!("{operation}: {why}"));
            }
        }
        let objects = history.by_key();
        if objects.len() < 2 {
            return judge(history);
        }
        if let Some(without) = objects.get(&Value::Nil) {
            return Report::misfit(format!(
                "{}: it has no key, and others have one",
                without[0]
            ));
        }
        let mut worst = Report::pass();
        for (key, operations) in objects {
            let report = judge(&operations.into_iter().cloned().collect());
            if report.verdict > worst.verdict {
                worst = Report {
                    reason: format!("object {key}: {}", report.reason),
                    ..report
                };
            }
        }
        worst
    }

    fn understand(&self, operation: &Operation) -> Result<(), String> {
        let function = operation.function.as_str();
        let Some((_, argument, response)) = self.0.iter().find(|(name, ..)| *name == function)
        else {
            let names = Vec::from_iter(self.0.iter().map(|(name, ..)| *name));
            return Err(format!(
                "the functions are {}, not {function}",
                names.join(", ")
            ));
        };
        argument.argument(operation)?;
        response.response(operation)
    }
}
