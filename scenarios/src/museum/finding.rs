//! When a seed has found a bug.

use quorate_reports::Verdict;

/// How far the search for a bug has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// A run has to end before more is known.
    Open,
    /// This is the first seed that fails with the bug, and does not fail without it.
    Found(u64),
    /// No seed within the bound has found the bug.
    Missed,
}

impl Finding {
    /// Judges the seeds from 1 to `bound` in order. The functions give the verdict of a seed with
    /// the bug and without it, or `None` while that run has not ended.
    pub fn of(
        bound: u64,
        with_bug: impl Fn(u64) -> Option<Verdict>,
        without_bug: impl Fn(u64) -> Option<Verdict>,
    ) -> Self {
        for seed in 1..=bound {
            match (with_bug(seed), without_bug(seed)) {
                (None, _) | (Some(Verdict::Fail), None) => return Self::Open,
                (Some(Verdict::Fail), Some(Verdict::Pass | Verdict::Unknown)) => {
                    return Self::Found(seed);
                }
                _ => {}
            }
        }
        Self::Missed
    }
}
