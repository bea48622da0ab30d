//! The target for a figure of ours.

/// The target for a figure of ours.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Target {
    /// Printed without a target.
    None,
    /// At least this many times etcd's.
    AtLeastTimes(f64),
    /// At most this many times etcd's.
    AtMostTimes(f64),
    /// At most this value, independent of etcd's.
    AtMost(f64),
}

impl Target {
    pub(super) fn words(self) -> String {
        match self {
            Target::None => String::new(),
            Target::AtLeastTimes(times) => format!("≥ {times}×"),
            Target::AtMostTimes(times) => format!("≤ {times}×"),
            Target::AtMost(most) => format!("≤ {most}"),
        }
    }

    /// Returns whether the target is met and by how much it is missed. Empty if there is no target.
    pub(super) fn judge(self, etcd: Option<f64>, ours: Option<f64>) -> String {
        let (value, limit, most) = match (self, etcd, ours) {
            (Target::None, _, _) => return String::new(),
            (Target::AtMost(limit), _, Some(ours)) => (ours, limit, true),
            (Target::AtMostTimes(times), Some(etcd), Some(ours)) => (ours, times * etcd, true),
            (Target::AtLeastTimes(times), Some(etcd), Some(ours)) => (ours, times * etcd, false),
            _ => return "not run".into(),
        };
        let kept = if most { value <= limit } else { value >= limit };
        match (kept, limit == 0.0) {
            (true, _) => "kept".into(),
            (false, true) => "**missed**".into(),
            (false, false) => format!("**missed** by {:.0} %", (value / limit - 1.0).abs() * 100.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_says_kept_missed_or_not_run() {
        let cases = [
            (Target::AtLeastTimes(1.5), Some(100.0), Some(150.0), "kept"),
            (
                Target::AtLeastTimes(1.5),
                Some(100.0),
                Some(120.0),
                "**missed** by 20 %",
            ),
            (Target::AtMostTimes(0.6), Some(100.0), Some(60.0), "kept"),
            (
                Target::AtMostTimes(0.6),
                Some(100.0),
                Some(90.0),
                "**missed** by 50 %",
            ),
            (Target::AtMost(20.0), None, Some(19.0), "kept"),
            (Target::AtMost(0.0), None, Some(1.0), "**missed**"),
            (Target::AtMost(20.0), Some(1.0), None, "not run"),
            (Target::AtMostTimes(0.6), None, Some(1.0), "not run"),
            (Target::None, Some(1.0), Some(2.0), ""),
        ];
        for (target, etcd, ours, verdict) in cases {
            assert_eq!(
                target.judge(etcd, ours),
                verdict,
                "{target:?} {etcd:?} {ours:?}"
            );
        }
    }
}
