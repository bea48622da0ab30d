//! Durations in scenario files and on command lines: `250ms`, `12s`, `5m`.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// The units with their milliseconds, the largest first.
const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Reads a duration such as `250ms`, `12s`, `5m` or `8h`.
///
/// # Errors
/// With what is allowed.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let in_unit = |(unit, millis): &(&str, u64)| {
        let number: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(Duration::from_millis(u64::from(number) * millis))
    };
    let parsed = UNITS.iter().find_map(in_unit);
    parsed.ok_or_else(|| format!("{text:?} is no duration; write a whole number and ms, s, m or h"))
}

pub(crate) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
    match time.subsec_millis() {
        0 => to.collect_str(&format_args!("{}s", time.as_secs())),
        _ => to.collect_str(&format_args!("{}ms", time.as_millis())),
    }
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let hint =
        |_| D::Error::custom("a duration has quotes and a unit, such as \"2s\" or \"250ms\"");
    parse_duration(&String::deserialize(from).map_err(hint)?).map_err(D::Error::custom)
}

/// The same for a duration that may be missing.
pub(crate) mod optional {
    use super::{Deserializer, Duration, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        time: &Option<Duration>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match time {
            Some(time) => super::serialize(time, to),
            None => to.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Duration>, D::Error> {
        super::deserialize(from).map(Some)
    }
}
