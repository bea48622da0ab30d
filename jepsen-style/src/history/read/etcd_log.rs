//! Lines of text with one event each: Jepsen's `history.txt`, and the log lines of Jepsen's first
//! etcd test, which other checkers publish as test data.
//!
//! ```text
//! INFO  jepsen.util - 4  :invoke  :cas  [1 2]
//! INFO  jepsen.util - 4  :fail    :cas  [1 2]
//! ```
//!
//! A line of `history.txt` has no `INFO  jepsen.util - ` and may end with an error in a fifth
//! column.
//!
//! Tabs separate the columns. In the log a failed `cas` that repeats its argument is a
//! *response*: the server found another value than expected. It is read as a successful `cas` with
//! the response `false`, so that the comparison is judged. Any other failure (`:fail :read
//! :timed-out`) says nothing about the state.

use std::io::BufRead;

use super::ReadError;
use super::cursor::{Cursor, Names, Parsed};
use super::edn_grammar::{value_alone, value_first};
use super::limits::Limits;
use super::lines::parse_lines;
use crate::history::{Details, Event, EventKind, History, Pairing, Process, Value};

/// The two kinds of lines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    EtcdLog,
    HistoryText,
}

pub(super) fn read(
    input: impl BufRead,
    limits: Limits,
    dialect: Dialect,
) -> Result<History, ReadError> {
    let mut names = Names::default();
    let mut pairing = Pairing::default();
    parse_lines(input, limits, |cursor, _| {
        match event(cursor, &mut names, dialect)? {
            Some(event) => cursor.pair(&mut pairing, event, 0),
            None => Ok(()),
        }
    })?;
    Ok(pairing.finish())
}

fn event(cursor: &mut Cursor<'_>, names: &mut Names, dialect: Dialect) -> Parsed<Option<Event>> {
    blank(cursor);
    if cursor.peek().is_none() {
        return Ok(None);
    }
    let prefix: &[&str] = match dialect {
        Dialect::EtcdLog => &["INFO", "jepsen.util", "-"],
        Dialect::HistoryText => &[],
    };
    for wanted in prefix {
        let at = cursor.at();
        if cursor.take_while(|byte| !byte.is_ascii_whitespace()) != *wanted {
            return Err(cursor.problem_at(at, format!("expected {wanted}")));
        }
        blank(cursor);
    }
    let process = process(cursor)?;
    let kind_at = cursor.at();
    let kind = EventKind::of_word(keyword(cursor)?)
        .ok_or_else(|| cursor.problem_at(kind_at, "expected :invoke, :ok, :fail or :info"))?;
    let word = keyword(cursor)?;
    let function = names.name(cursor, word)?;
    let (value, error) = match dialect {
        Dialect::EtcdLog => (value_alone(cursor, names)?, Value::Nil),
        Dialect::HistoryText => value_and_error(cursor, names)?,
    };
    let mut event = Event {
        process,
        kind,
        function,
        key: Value::Nil,
        value,
        nanoseconds: 0,
        details: None,
    };
    if dialect == Dialect::EtcdLog {
        convert(&mut event);
    } else if !error.is_nil() {
        event.details = Some(Box::new(Details {
            error,
            ..Details::default()
        }));
    }
    if event.details.is_some() {
        cursor.take_memory(size_of::<Details>())?;
    }
    Ok(Some(event))
}

/// Reads the value of a line, and the error after it if there is one. An error may be any text.
fn value_and_error(cursor: &mut Cursor<'_>, names: &mut Names) -> Parsed<(Value, Value)> {
    let value = value_first(cursor, names)?;
    blank(cursor);
    let error = cursor.take_while(|_| true).trim_end();
    cursor.take_memory_for_text(error.len())?;
    let error = match error {
        "" => Value::Nil,
        error => Value::from(error),
    };
    Ok((value, error))
}

/// Converts a completion. The head of this file explains the rules.
fn convert(event: &mut Event) {
    let repeats_argument = matches!(event.value, Value::List(_));
    match event.kind {
        EventKind::Fail if event.function == "cas" && repeats_argument => {
            event.kind = EventKind::Ok;
            event.value = Value::Bool(false);
        }
        EventKind::Ok if event.function == "cas" => event.value = Value::Bool(true),
        EventKind::Fail | EventKind::Info if event.process != Process::Nemesis => {
            let error = std::mem::take(&mut event.value);
            event.details = Some(Box::new(Details {
                error,
                ..Details::default()
            }));
        }
        _ => {}
    }
}

fn process(cursor: &mut Cursor<'_>) -> Parsed<Process> {
    let at = cursor.at();
    let word = cursor.take_while(|byte| !byte.is_ascii_whitespace());
    blank(cursor);
    if word == ":nemesis" {
        return Ok(Process::Nemesis);
    }
    let number = word
        .parse()
        .map_err(|_| cursor.problem_at(at, "expected a process number"))?;
    Ok(Process::Client(number))
}

fn keyword<'a>(cursor: &mut Cursor<'a>) -> Parsed<&'a str> {
    cursor.expect(b':')?;
    let word = cursor.take_while(|byte| !byte.is_ascii_whitespace());
    blank(cursor);
    Ok(word)
}

fn blank(cursor: &mut Cursor<'_>) {
    cursor.take_while(|byte| byte.is_ascii_whitespace());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;

    fn read(text: &str) -> Result<History, ReadError> {
        super::read(text.as_bytes(), Limits::generous(), Dialect::EtcdLog)
    }

    #[test]
    fn a_comparison_that_failed_is_a_response() {
        let history = read(concat!(
            "INFO  jepsen.util - 4\t:invoke\t:cas\t[1 2]\n",
            "INFO  jepsen.util - 3\t:invoke\t:write\t3\n",
            "INFO  jepsen.util - 4\t:fail\t:cas\t[1 2]\n",
            "INFO  jepsen.util - 3\t:info\t:write\t:timed-out\n",
            "INFO  jepsen.util - 4\t:invoke\t:read\tnil\n",
            "INFO  jepsen.util - 4\t:fail\t:read\t:timed-out\n",
        ))
        .unwrap();
        let [cas, write, read] = history.operations() else {
            panic!("three operations")
        };
        assert_eq!(
            (cas.outcome, &cas.output),
            (Outcome::Ok, &Value::Bool(false))
        );
        assert_eq!(
            (write.outcome, write.error().to_string().as_str()),
            (Outcome::Unknown, ":timed-out")
        );
        assert_eq!(read.outcome, Outcome::Failed);
    }

    #[test]
    fn a_history_text_has_no_prefix_and_may_have_errors() {
        let text = concat!(
            "0\t:invoke\t:cas\t[1 2]\n",
            ":nemesis\t:info\t:start\t[:isolated {\"n1\" #{\"n2\"}}]\n",
            "0\t:fail\t:cas\t[1 2]\n",
            "1\t:invoke\t:read\tnil\n",
            "1\t:info\t:read\tnil\tindeterminate: timed out (after 5 s)\n",
        );
        let history = crate::history::read::read(text.as_bytes(), None).unwrap();
        let [cas, start, read] = history.operations() else {
            panic!("three operations")
        };
        assert_eq!(cas.outcome, Outcome::Failed);
        assert_eq!(start.process, Process::Nemesis);
        let error = "indeterminate: timed out (after 5 s)";
        assert_eq!(
            (read.outcome, read.error()),
            (Outcome::Unknown, &error.into())
        );
    }

    #[test]
    fn a_line_of_another_kind_is_an_error() {
        let error = read("INFO  jepsen.util - 4\t:invoke\t:read\tnil\nINFO  jepsen.core - x\n")
            .unwrap_err();
        assert_eq!(error.to_string(), "line 2, column 7: expected jepsen.util");
    }
}
