//! The target for a figure of ours.

/// The target for a figure of ours.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Bar {
    /// Printed without a target.
    None,
    /// At least this many times etcd's.
    AtLeastTimes(f64),
    /// At most this many times etcd's.
    AtMostTimes(f64),
    /// At most this value, independent of etcd's.
    AtMost(f64),
}

impl Bar {
    pub(super) fn words(self) -> String {
        match self {
            Bar::None => String::new(),
            Bar::AtLeastTimes(times) => format!("≥ {times}×"),
            Bar::AtMostTimes(times) => format!("≤ {times}×"),
            Bar::AtMost(most) => format!("≤ {most}"),
        }
    }

    /// Returns whether the target is met and by how much it is missed. Empty if there is no target.
    pub(super) fn judge(self, etcd: Option<f64>, ours: Option<f64>) -> String {
        let (value, limit, most) = match (self, etcd, ours) {
            (Bar::None, _, _) => return String::new(),
            (Bar::AtMost(limit), _, Some(ours)) => (ours, limit, true),
            (Bar::AtMostTimes(times), Some(etcd), Some(ours)) => (ours, times * etcd, true),
            (Bar::AtLeastTimes(times), Some(etcd), Some(ours)) => (ours, times * etcd, false),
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
            (Bar::AtLeastTimes(1.5), Some(100.0), Some(150.0), "kept"),
            (
                Bar::AtLeastTimes(1.5),
                Some(100.0),
                Some(120.0),
                "**missed** by 20 %",
            ),
            (Bar::AtMostTimes(0.6), Some(100.0), Some(60.0), "kept"),
            (
                Bar::AtMostTimes(0.6),
                Some(100.0),
                Some(90.0),
                "**missed** by 50 %",
            ),
            (Bar::AtMost(20.0), None, Some(19.0), "kept"),
            (Bar::AtMost(0.0), None, Some(1.0), "**missed**"),
            (Bar::AtMost(20.0), Some(1.0), None, "not run"),
            (Bar::AtMostTimes(0.6), None, Some(1.0), "not run"),
            (Bar::None, Some(1.0), Some(2.0), ""),
        ];
        for (bar, etcd, ours, verdict) in cases {
            assert_eq!(bar.judge(etcd, ours), verdict, "{bar:?} {etcd:?} {ours:?}");
        }
    }
}
