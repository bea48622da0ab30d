//! Cuts parts out of messages. A tree of 10 MB of JSON would take 30 times that memory, and stall
//! the thread that runs the node. A client that misleads these functions spoils only its own call.

use bytes::Bytes;
use serde::de::IgnoredAny;

/// The request that closes a stream.
pub(super) const CLOSE: &str = r#"{"type":"close"}"#;

/// The text behind the first key `name`, at any depth.
fn behind<'a>(json: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let key = format!("\"{name}\"");
    (0..json.len())
        .filter(|at| json[*at] == b'"')
        .find_map(|at| {
            let rest = json[at..].strip_prefix(key.as_bytes())?.trim_ascii_start();
            rest.strip_prefix(b":")
        })
}

/// The value of the first key `name`, at any depth. The text may be cut off behind the value.
pub(super) fn field<'a>(json: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let rest = behind(json, name)?;
    let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    Some(&rest[..values.byte_offset()])
}

/// The body of a pipeline. All arguments are JSON.
pub(super) fn pipeline(baton: &[u8], requests: &[&[u8]]) -> Bytes {
    let requests = requests.join(&b',');
    [
        br#"{"baton":"#,
        baton,
        br#","requests":["#,
        &requests,
        b"]}",
    ]
    .concat()
    .into()
}

/// The `response` or the `error` of one request in the response to a pipeline. The requests
/// `before` and `after` it are the port's own, whose responses have only a type.
pub(super) fn outcome(body: &Bytes, before: usize, after: usize) -> Result<Bytes, Bytes> {
    const OK: &[u8] = br#"{"type":"ok","response":"#;
    let response = || {
        let mut rest = behind(body, "results")?
            .trim_ascii_end()
            .strip_suffix(b"]}")?;
        for _ in 0..=before {
            let open = rest.iter().skip(1).position(|byte| *byte == b'{')?;
            rest = rest[1 + open..].strip_prefix(OK)?;
        }
        for _ in 0..after {
            let last = rest.windows(OK.len()).rposition(|it| it == OK)?;
            rest = rest[..last].strip_suffix(b",")?;
        }
        rest.strip_suffix(b"}").map(|it| body.slice_ref(it))
    };
    let unreadable = br#"{"code":"OUTCOME_UNKNOWN","message":"the response is unreadable"}"#;
    let error = || field(body, "error").map_or(unreadable[..].into(), |it| body.slice_ref(it));
    response().ok_or_else(error)
}
