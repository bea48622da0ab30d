//! Operations in words: `put register/1 = 17`, `revision 42`.
//!
//! Histories come from many systems. A value without words of its own is written as EDN.

use quorate_jepsen_style::history::{Operation, Outcome, Value};

use super::etcd_words;

/// The text with control characters as escapes, including those that change the direction of
/// writing.
#[must_use]
pub fn clean(text: &str) -> String {
    let harmful = |letter: char| {
        letter.is_control()
            || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut cleaned = String::with_capacity(text.len());
    for letter in text.chars() {
        match harmful(letter) {
            true => cleaned.extend(letter.escape_default()),
            false => cleaned.push(letter),
        }
    }
    cleaned
}

/// The value without quotation marks and colons.
#[must_use]
pub fn plain(value: &Value) -> String {
    match value {
        Value::Nil => String::new(),
        Value::Text(_) | Value::Keyword(_) | Value::Symbol(_) => {
            clean(value.as_text().unwrap_or_default())
        }
        _ => clean(&value.to_string()),
    }
}

/// The arguments of an operation.
#[must_use]
pub fn asked(operation: &Operation) -> String {
    let (key, input) = (plain(&operation.key), &operation.input);
    if let Some(said) = etcd_words::request(operation.function.as_str(), input) {
        return clean(&said);
    }
    if let Some(steps) = steps(input) {
        let said = steps.iter().map(|(function, key, value)| match value {
            Value::Nil => format!("{function} {key}"),
            value => format!("{function} {key} = {}", plain(value)),
        });
        return said.collect::<Vec<_>>().join(", ");
    }
    let said = pair(operation, input).unwrap_or_else(|| plain(input));
    match (key.is_empty(), input.is_nil()) {
        (_, true) => key,
        (true, false) => said,
        (false, false) => format!("{key} = {said}"),
    }
}

/// The steps of a transaction in Jepsen's way: function, key and value.
fn steps(value: &Value) -> Option<Vec<(&'static str, String, &Value)>> {
    let step = |step| match Value::as_list(step)? {
        [function, key, value] => {
            let function = match function.as_text()? {
                "append" => "append",
                "r" | "read" => "read",
                "w" | "write" => "write",
                _ => return None,
            };
            Some((function, plain(key), value))
        }
        _ => None,
    };
    let steps = value.as_list()?;
    (!steps.is_empty()).then(|| steps.iter().map(step).collect())?
}

/// The two values of a compare-and-set.
fn pair(operation: &Operation, input: &Value) -> Option<String> {
    match input.as_list()? {
        [from, to] if operation.function.as_str() == "cas" => {
            Some(format!("{} to {}", plain(from), plain(to)))
        }
        _ => None,
    }
}

/// The response, or the reason why there is none. It is empty if the response only says that the
/// operation took effect.
#[must_use]
pub fn answered(operation: &Operation) -> String {
    let output = &operation.output;
    if operation.outcome != Outcome::Ok {
        return plain(operation.error());
    }
    if let Some(said) = operation
        .input
        .get("request")
        .and_then(|_| etcd_words::response(output))
    {
        return clean(&said);
    }
    if let Some(steps) = steps(output) {
        let reads = steps.iter().filter(|(function, ..)| *function == "read");
        let reads = reads.map(|(_, key, value)| match value {
            Value::Nil => format!("{key} = nothing"),
            value => format!("{key} = {}", plain(value)),
        });
        return reads.collect::<Vec<_>>().join(", ");
    }
    let reads = matches!(operation.function.as_str(), "read" | "get" | "r");
    match output {
        Value::Nil if reads => "nothing".to_owned(),
        output if reads && plain(output).is_empty() => "\"\"".to_owned(),
        output if *output == operation.input => String::new(),
        output => plain(output),
    }
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;

    use super::*;

    /// The first operation of a recording in words.
    fn said(lines: &str) -> (String, String) {
        let history = read(lines.as_bytes(), None).unwrap();
        let operation = &history.operations()[0];
        (asked(operation), answered(operation))
    }

    #[test]
    fn operations_of_several_systems_are_said_in_words() {
        let table = [
            (
                r#"{"process":0,"type":"invoke","f":"put","value":{"request":{"kv":{"put":{"key":"a","value":"1"}}}}}
                   {"process":0,"type":"ok","f":"put","value":[{"revision":2},{"put":null}]}"#,
                ("a = 1", "revision 2"),
            ),
            (
                r#"{"process":0,"type":"invoke","f":"get","value":{"request":{"kv":{"get":{"keys":{"key":"a"}}}}}}
                   {"process":0,"type":"ok","f":"get","value":[{"revision":2},{"get":{"kvs":[{"key":"a","value":"1"}]}}]}"#,
                ("a", "a = 1 (revision 2)"),
            ),
            (
                r#"{"process":0,"type":"invoke","f":"get","value":{"request":{"kv":{"get":{"keys":{"key":"a","end":"c"}}}}}}
                   {"process":0,"type":"ok","f":"get","value":[{"revision":2},{"get":{}}]}"#,
                ("a to c", "nothing (revision 2)"),
            ),
            (
                r#"{"process":0,"type":"invoke","f":"put","value":{"request":{"kv":{"put":{"key":"a","lease":7}}}}}
                   {"process":0,"type":"ok","f":"put","value":[{"revision":2},{"put":null}]}"#,
                ("a, lease 7", "revision 2"),
            ),
            (
                "{:process 0 :type :invoke :f :txn :value [[:append :x 1] [:r :y nil]]}\n{:process 0 :type :ok :f :txn :value [[:append :x 1] [:r :y [2 3]]]}",
                ("append x = 1, read y", "y = [2 3]"),
            ),
            (
                "{:process 0 :type :invoke :f :cas :value [1 2]}\n{:process 0 :type :ok :f :cas :value [1 2]}",
                ("1 to 2", ""),
            ),
            (
                "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :read}",
                ("", "nothing"),
            ),
            (
                "{:process 0 :type :invoke :f :read}\n{:process 0 :type :info :f :read :error :timeout}",
                ("", "timeout"),
            ),
            (
                "{:process 0 :type :invoke :f :get :key 7}\n{:process 0 :type :ok :f :get :key 7 :value \"\"}",
                ("7", "\"\""),
            ),
        ];
        for (lines, (asked, answered)) in table {
            let lines: Vec<&str> = lines.lines().map(str::trim).collect();
            let (one, other) = said(&lines.join("\n"));
            assert_eq!((one.as_str(), other.as_str()), (asked, answered));
        }
    }

    #[test]
    fn letters_that_would_change_how_the_rest_is_read_are_written_as_numbers() {
        assert_eq!(clean("a\u{202e}b\0\n"), r"a\u{202e}b\u{0}\n");
        assert_eq!(clean("ü → 漢"), "ü → 漢");
    }
}
