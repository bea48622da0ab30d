//! The setting `--auth-token`, which etcd has, too.

use std::fs;
use std::time::Duration;

use quorate::node::jwt::Jwt;

/// How long a token is valid, as in etcd.
const DEFAULT_TOKEN_LIFE: Duration = Duration::from_secs(300);

/// Reads `simple`, or `jwt` with the options that etcd has for it.
pub(crate) fn parse(typed: &str) -> Result<Option<Jwt>, String> {
    let mut parts = typed.split(',');
    match parts.next() {
        Some("simple") if parts.next().is_none() => return Ok(None),
        Some("jwt") => {}
        _ => return Err("simple, or jwt with its options".to_owned()),
    }
    let (mut method, mut public, mut private) = (None, None, None);
    let mut life = DEFAULT_TOKEN_LIFE;
    let read = |path: &str| fs::read(path).map_err(|error| format!("{path}: {error}"));
    for part in parts {
        match part.split_once('=') {
            Some(("sign-method", name)) => method = Some(name),
            Some(("pub-key", path)) => public = Some(read(path)?),
            Some(("priv-key", path)) => private = Some(read(path)?),
            Some(("ttl", span)) => life = parse_span(span)?,
            _ => return Err(format!("{part:?} is no option of jwt")),
        }
    }
    let method = method.ok_or("sign-method= is missing")?;
    Jwt::new(method, public.as_deref(), private.as_deref(), life).map(Some)
}

/// Reads a span such as `1h30m`, `10m` or `45s`.
fn parse_span(typed: &str) -> Result<Duration, String> {
    let wrong = || format!("ttl={typed}: a span is a number with h, m or s, such as 10m");
    let mut seconds: u64 = 0;
    for part in typed.split_inclusive(['h', 'm', 's']) {
        let unit = match part.chars().last() {
            Some('h') => 3_600,
            Some('m') => 60,
            Some('s') => 1,
            _ => return Err(wrong()),
        };
        let number: u64 = part[..part.len() - 1].parse().map_err(|_| wrong())?;
        let span = number.checked_mul(unit);
        seconds = span
            .and_then(|span| seconds.checked_add(span))
            .ok_or_else(wrong)?;
    }
    // A century is enough, and a date in milliseconds has to fit.
    if (1..=3_600 * 24 * 36_500).contains(&seconds) {
        Ok(Duration::from_secs(seconds))
    } else {
        Err(wrong())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_as_etcd_writes_them() {
        let seconds = |typed| parse_span(typed).ok().map(|span| span.as_secs());
        assert_eq!(seconds("5m"), Some(300));
        assert_eq!(seconds("1h30m5s"), Some(5_405));
        for wrong in [
            "",
            "5",
            "m",
            "5x",
            "0s",
            "-5m",
            "5m3",
            "99999999999999h",
            "ü",
        ] {
            assert_eq!(seconds(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn wrong_option_is_named() {
        let refused = |typed| parse(typed).unwrap_err();
        assert!(parse("simple").unwrap().is_none());
        assert!(refused("simple,ttl=5m").contains("simple, or jwt"));
        assert!(refused("jwt").contains("sign-method= is missing"));
        assert!(refused("jwt,sign-method=RS256,key=k").contains("\"key=k\""));
        assert!(refused("jwt,sign-method=RS256,pub-key=/no/file").contains("/no/file"));
        let secret = tempfile::NamedTempFile::new().unwrap();
        fs::write(secret.path(), "a secret").unwrap();
        let typed = format!(
            "jwt,sign-method=HS256,ttl=1m,priv-key={}",
            secret.path().display()
        );
        assert!(parse(&typed).unwrap().is_some());
    }
}
