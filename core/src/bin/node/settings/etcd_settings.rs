//! The settings of compaction and of the API, with etcd's names and etcd's syntax of values.

use std::convert::Infallible;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use quorate::etcd::ApiSettings;
use quorate::node::config::Retention;
use quorate::state::LONGEST_VALUE;
use quorate::state::validate::MOST_TXN_OPERATIONS;
use serde::Deserialize;

use crate::settings::Settings;

/// A shorter interval of progress is raised to this one, as in etcd.
const SHORTEST_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The meaning of the retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CompactionMode {
    /// The retention is a time.
    Periodic,
    /// The retention is a number of revisions.
    Revision,
}

/// A value that a file may have as a number or as text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "expected a whole number or a text")]
pub(crate) enum Amount {
    Number(u64),
    Text(String),
}

impl FromStr for Amount {
    type Err = Infallible;

    fn from_str(typed: &str) -> Result<Self, Infallible> {
        Ok(Self::Text(typed.to_owned()))
    }
}

/// Reads `--auto-compaction-mode` and `--auto-compaction-retention`.
pub(crate) fn retention(settings: &Settings) -> Result<Option<Retention>, String> {
    let typed = match &settings.auto_compaction_retention {
        None => return Ok(None),
        Some(Amount::Text(text)) if text.is_empty() => return Ok(None),
        Some(Amount::Text(text)) => text.clone(),
        Some(Amount::Number(number)) => number.to_string(),
    };
    let wrong = |rule| format!("--auto-compaction-retention {typed:?}: {rule}");
    let number = typed.parse::<i64>().ok().filter(|number| *number >= 0);
    if settings.auto_compaction_mode == Some(CompactionMode::Revision) {
        let kept = number.ok_or_else(|| wrong("the mode revision takes a number of revisions"))?;
        return Ok((kept > 0).then_some(Retention::Revisions(kept)));
    }
    let period = duration(&number.map_or_else(|| typed.clone(), |hours| format!("{hours}h")));
    let period =
        period.ok_or_else(|| wrong("a number of hours, or a time such as 30m or 1h30m"))?;
    Ok((!period.is_zero()).then_some(Retention::Period(period)))
}

/// Reads the settings of the API. Returns every error.
pub(crate) fn api(settings: &Settings) -> Result<ApiSettings, Vec<String>> {
    let (mut api, mut errors) = (ApiSettings::default(), Vec::new());
    api.request_bytes = settings.max_request_bytes.unwrap_or(api.request_bytes);
    if !(1..=LONGEST_VALUE).contains(&api.request_bytes) {
        errors.push(format!("--max-request-bytes is 1 to {LONGEST_VALUE}"));
    }
    api.txn_operations = settings.max_txn_ops.unwrap_or(api.txn_operations);
    if !(1..=MOST_TXN_OPERATIONS).contains(&api.txn_operations) {
        errors.push(format!("--max-txn-ops is 1 to {MOST_TXN_OPERATIONS}"));
    }
    let interval = match &settings.watch_progress_notify_interval {
        None => Some(Duration::ZERO),
        // As in etcd's file.
        Some(Amount::Number(nanoseconds)) => Some(Duration::from_nanos(*nanoseconds)),
        Some(Amount::Text(text)) => duration(text),
    };
    match interval {
        None => errors.push("--watch-progress-notify-interval is a time such as 5s".to_owned()),
        Some(Duration::ZERO) => {}
        Some(interval) => api.progress_interval = interval.max(SHORTEST_PROGRESS_INTERVAL),
    }
    if errors.is_empty() {
        Ok(api)
    } else {
        Err(errors)
    }
}

/// Reads a time as Go writes it: `0`, or numbers with units, such as `1h30m`, `1.5s` or `500ms`.
fn duration(typed: &str) -> Option<Duration> {
    let is_numeric = |sign: char| sign.is_ascii_digit() || sign == '.';
    let mut rest = typed.strip_prefix('+').unwrap_or(typed);
    let mut nanoseconds = 0.0;
    while rest != "0" || nanoseconds > 0.0 {
        let (number, behind) = rest.split_at(rest.find(|sign| !is_numeric(sign))?);
        let (unit, behind) = behind.split_at(behind.find(is_numeric).unwrap_or(behind.len()));
        let unit = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            _ => return None,
        };
        nanoseconds += number.parse::<f64>().ok()? * unit;
        if behind.is_empty() {
            break;
        }
        rest = behind;
    }
    (nanoseconds < i64::MAX as f64).then(|| Duration::from_nanos(nanoseconds.round() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Settings {
        toml::from_str(text).unwrap()
    }

    #[test]
    fn times_are_read_as_go_writes_them() {
        let millis = |typed| duration(typed).map(|time| time.as_millis());
        let read = ["0", "1h30m", "1.5s", "250ms", "2m0s", "3000us"].map(millis);
        assert_eq!(read, [0, 5_400_000, 1_500, 250, 120_000, 3].map(Some));
        for wrong in ["", "5", "s", "-5s", "5d", "5m3", "5m0", "1..2s", "9999999h"] {
            assert_eq!(millis(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_retention_is_hours_a_time_or_revisions() {
        let read = |rest| retention(&file(&format!("auto-compaction-retention = {rest}")));
        let period = |seconds| Ok(Some(Retention::Period(Duration::from_secs(seconds))));
        assert_eq!([read("2"), read("'2'")], [period(7_200), period(7_200)]);
        assert_eq!(read("'5m'"), period(300));
        assert_eq!([read("0"), read("'0s'")], [Ok(None), Ok(None)]);
        let by_revision = read("1000\nauto-compaction-mode = 'revision'");
        assert_eq!(by_revision, Ok(Some(Retention::Revisions(1_000))));
        assert!(read("'5m'\nauto-compaction-mode = 'revision'").is_err());
        assert!(read("'-1'").is_err());
    }

    #[test]
    fn the_settings_of_the_api_have_defaults_and_bounds() {
        assert_eq!(api(&file("")), Ok(ApiSettings::default()));
        for line in [
            "watch-progress-notify-interval = 5000000000",
            "experimental-watch-progress-notify-interval = '5s'",
        ] {
            let interval = api(&file(line)).unwrap().progress_interval;
            assert_eq!(interval, Duration::from_secs(5));
        }
        let wrong = api(&file("max-txn-ops = 0\nmax-request-bytes = 40000000"));
        assert_eq!(wrong.unwrap_err().len(), 2);
    }
}
