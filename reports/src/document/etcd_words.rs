//! The calls of a recording of the etcd API in words.
//!
//! Keys, transactions and streams have words of their own. Every other field appears with its name,
//! so the words hide no option that decides a response.

use quorate_jepsen_style::history::Value;

use super::words::plain;

/// The most characters that are shown of the value of a key.
const LONGEST_VALUE: usize = 24;

/// The request with its user. `None` if the argument is no call of the etcd API.
pub(super) fn request(function: &str, input: &Value) -> Option<String> {
    let outer = input.get("request")?;
    let outer = outer
        .get("kv")
        .or_else(|| outer.get("admin"))
        .unwrap_or(outer);
    let body = outer.get(function).unwrap_or(&Value::Nil);
    let said = match (function, body.as_list()) {
        ("grant", Some([id, seconds])) => format!("lease {id} for {seconds} s"),
        ("revoke" | "renew" | "time-to-live", _) => format!("lease {body}"),
        ("compact", Some([revision, physical])) => {
            format!("to revision {revision}{}", flag(physical, ", physically"))
        }
        ("watch", _) => flag(body, "with a leader").to_owned(),
        _ if body.is_nil() && outer.get("plain").unwrap_or(outer).as_text() != Some(function) => {
            return None;
        }
        _ => words(body),
    };
    let user = input.get("login").and_then(|login| login.get("user"));
    Some(joined(
        [said]
            .into_iter()
            .chain(user.map(|user| format!("as {}", plain(user)))),
        " ",
    ))
}

/// The body of a response with its revision.
pub(super) fn response(output: &Value) -> Option<String> {
    let [header, body] = output.as_list()? else {
        return None;
    };
    Some(match (result(body), header.get("revision")) {
        (said, None) => said,
        (said, Some(revision)) if said.is_empty() => format!("revision {revision}"),
        (said, Some(revision)) => format!("{said} (revision {revision})"),
    })
}

fn result(body: &Value) -> String {
    let Some([(kind, inner)]) = body.as_map() else {
        return String::new();
    };
    let count = inner.get("count").and_then(Value::as_integer);
    match (plain(kind).as_str(), inner.as_list()) {
        ("get", _) => {
            let kvs = items(inner.get("kvs"));
            let found = if kvs.is_empty() {
                "nothing".to_owned()
            } else {
                joined(kvs.iter().map(words), "; ")
            };
            let count = count
                .filter(|count| *count != kvs.len() as i64)
                .map(|count| format!("count {count}"));
            joined(
                [found]
                    .into_iter()
                    .chain(count)
                    .chain(inner.get("more").map(|_| "more".to_owned())),
                "; ",
            )
        }
        ("put", _) if !inner.is_nil() => format!("replaced {}", words(inner)),
        ("delete", _) => joined(
            [
                format!("{} deleted", count.unwrap_or(0)),
                inner.get("kvs").map(words).unwrap_or_default(),
            ],
            ": ",
        ),
        ("txn", Some([held, results])) => {
            let results = items(Some(results))
                .iter()
                .filter_map(|one| one.as_list()?.last())
                .map(result);
            let branch = if *held == Value::Bool(true) {
                "then"
            } else {
                "else"
            };
            joined([format!("took {branch}"), joined(results, "; ")], ": ")
        }
        ("lease", Some([id, seconds])) => format!("lease {id} has {seconds} s"),
        ("time-to-live", Some([left, granted, keys])) => joined(
            [format!("{left} of {granted} s left"), words(keys)],
            ", keys ",
        ),
        ("place", Some([key, _])) => format!("holds {}", plain(key)),
        ("watch", Some([messages, error])) => {
            let messages = || {
                items(Some(messages))
                    .iter()
                    .filter_map(|one| one.as_list()?.last())
            };
            let events: usize = messages()
                .filter_map(|one| one.get("notice"))
                .map(|one| items(one.get("events")).len())
                .sum();
            let watchers = joined(
                messages().filter_map(|one| one.get("create")).map(words),
                "; ",
            );
            joined(
                [
                    joined([format!("{events} events"), watchers], " for "),
                    words(error),
                ],
                "; ended with ",
            )
        }
        _ => words(inner),
    }
}

/// Any part of a message.
fn words(value: &Value) -> String {
    let Some(fields) = value.as_map() else {
        return value
            .as_list()
            .map_or_else(|| plain(value), |all| joined(all.iter().map(words), ", "));
    };
    let text = |name| value.get(name).map(words);
    let head = match (
        text("keys")
            .or_else(|| text("key"))
            .or_else(|| text("name"))
            .unwrap_or_default(),
        value.get("end"),
        text("value"),
    ) {
        (_, Some(end), _) if value.get("key") == Some(end) && end.as_text() == Some("\0") => {
            "all keys".to_owned()
        }
        (key, Some(end), _) if end.as_text() == Some("\0") => format!("keys from {key}"),
        (key, Some(end), _) => format!("{key} to {}", plain(end)),
        (key, _, Some(held)) if held.chars().count() > LONGEST_VALUE => {
            format!("{key} = {held:.LONGEST_VALUE$}…")
        }
        (key, _, Some(held)) => format!("{key} = {held}"),
        (key, None, None) => key,
    };
    let compares = joined(
        items(value.get("compares")).iter().filter_map(compare),
        " and ",
    );
    let branches = [
        ("if", Some(compares)),
        ("then", text("then")),
        ("else", text("otherwise")),
    ];
    let branches = branches
        .into_iter()
        .filter_map(|(word, said)| Some(format!("{word} ({})", said.filter(|it| !it.is_empty())?)));
    let others =
        fields.iter().filter_map(
            |(name, field)| match plain(name).replace('_', " ").as_str() {
                "keys" | "key" | "name" | "end" | "value" | "compares" | "then" | "otherwise" => {
                    None
                }
                name if *field == Value::Bool(true) => Some(name.to_owned()),
                name => Some(format!("{name} {}", words(field))),
            },
        );
    joined(
        [head, joined(branches, " ")].into_iter().chain(others),
        ", ",
    )
}

fn compare(compare: &Value) -> Option<String> {
    let [keys, relation, target] = compare.as_list()? else {
        return None;
    };
    let (field, operand) = target.as_map()?.first()?;
    let sign = match relation.as_text()? {
        "equal" => "=",
        "less" => "<",
        "greater" => ">",
        _ => "≠",
    };
    Some(format!(
        "{} of {} {sign} {}",
        plain(field),
        words(keys),
        plain(operand)
    ))
}

fn flag<'a>(value: &Value, words: &'a str) -> &'a str {
    if *value == Value::Bool(true) {
        words
    } else {
        ""
    }
}

fn items(list: Option<&Value>) -> &[Value] {
    list.and_then(Value::as_list).unwrap_or_default()
}

/// Joins the parts that are not empty.
fn joined(parts: impl IntoIterator<Item = String>, between: &str) -> String {
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(between)
}
