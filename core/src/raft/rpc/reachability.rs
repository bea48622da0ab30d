//! Whether a peer responds, logged once when it stops and once when it responds again.
//!
//! A leader calls each follower twenty times a second. A line for each call to a dead one would
//! fill a disk.

use std::time::Duration;

use crate::runtime::Instant;

/// How the calls to one peer went lately.
#[derive(Default)]
pub(crate) struct Reachability {
    failing_since: Option<Instant>,
    /// Whether the peer's silence has been logged.
    logged: bool,
    /// The total number of failed calls.
    pub(crate) failures: u64,
}

/// A change that is worth a line in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The peer has timed out.
    Lost,
    /// The peer responds again.
    Back,
}

impl Reachability {
    /// Notes the outcome of a call.
    pub(crate) fn note(
        &mut self,
        responded: bool,
        now: Instant,
        timeout: Duration,
    ) -> Option<Change> {
        if responded {
            self.failing_since = None;
            return std::mem::take(&mut self.logged).then_some(Change::Back);
        }
        self.failures += 1;
        let since = *self.failing_since.get_or_insert(now);
        if self.logged || now - since < timeout {
            return None;
        }
        self.logged = true;
        Some(Change::Lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_silence_is_logged_once_and_its_end_once() {
        let mut peer = Reachability::default();
        let mut note = |responded, millis| {
            let now = Instant::default() + Duration::from_millis(millis);
            peer.note(responded, now, Duration::from_secs(1))
        };
        assert_eq!(note(true, 0), None);
        assert_eq!(note(false, 50), None);
        assert_eq!(note(true, 900), None, "a call may fail");
        let dead: Vec<Change> = (1_000..60_000)
            .step_by(50)
            .filter_map(|at| note(false, at))
            .collect();
        assert_eq!(dead, [Change::Lost]);
        let back: Vec<Change> = (60_000..70_000)
            .step_by(50)
            .filter_map(|at| note(true, at))
            .collect();
        assert_eq!(back, [Change::Back]);
        assert_eq!(note(false, 80_000), None);
        assert_eq!(note(false, 81_000), Some(Change::Lost), "a second time");
    }
}
