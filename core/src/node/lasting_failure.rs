//! A failure that a task meets at each retry. The log says when it begins and when it ends.

/// The reason of the last attempt, if that has failed.
#[derive(Default)]
pub(super) struct LastingFailure(Option<String>);

impl LastingFailure {
    /// Notes a failed attempt. Returns whether its reason is new, and so has to be logged.
    pub(super) fn begins(&mut self, reason: &impl ToString) -> bool {
        self.0.replace(reason.to_string()) != self.0
    }

    /// Notes a successful attempt. Returns whether it ends a failure.
    pub(super) fn ends(&mut self) -> bool {
        self.0.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_begins_once_for_each_reason_and_ends_once() {
        let mut failure = LastingFailure::default();
        let begun = ["full", "full", "broken"].map(|reason| failure.begins(&reason));
        assert_eq!(begun, [true, false, true]);
        assert_eq!([failure.ends(), failure.ends()], [true, false]);
        assert!(failure.begins(&"broken"));
    }
}
