//! The JSON Lines format.
//!
//! Each line is one event:
//!
//! ```json
//! {"story": "a read misses a write that was answered before it"}
//! {"process": 0, "type": "invoke", "f": "write", "key": "x", "value": 1, "time": 1200}
//! {"process": 0, "type": "ok", "f": "write", "key": "x", "value": 1, "time": 5300}
//! ```
//!
//! `process`, `type` and `f` are required. A recorder can write the format while a test runs. A
//! crash then loses at most the last line, and a line that was cut off is reported as an error with
//! its number.

use std::io::BufRead;

use super::ReadError;
use super::cursor::{Cursor, MemoryBudget, Names, Parsed};
use super::fields::Fields;
use super::json;
use super::limits::{Limits, Pace};
use super::lines::parse_lines;
use super::processes::Processes;
use crate::history::{Event, History, Pairing, Value};

/// Reads the recording line by line, so its text is never in memory as a whole.
pub(super) fn read(input: impl BufRead, limits: Limits) -> Result<History, ReadError> {
    let mut reader = Reader::default();
    parse_lines(input, limits, |cursor, number| reader.line(cursor, number))?;
    Ok(reader.pairing.finish().with_story(reader.story))
}

/// Reads a recording that is one array of events. Its text is in memory as a whole.
pub(super) fn read_array(text: &str, limits: Limits) -> Result<History, ReadError> {
    let memory = MemoryBudget::of(limits.memory.saturating_sub(text.len() as u64));
    let mut cursor = Cursor::new(text, memory);
    let mut reader = Reader::default();
    match reader.array(&mut cursor, limits) {
        Ok(()) => Ok(reader.pairing.finish()),
        Err(problem) => Err(cursor.error(*problem, 1)),
    }
}

#[derive(Default)]
struct Reader {
    names: Names,
    processes: Processes,
    pairing: Pairing,
    story: String,
}

/// The content of a line.
enum Line {
    Event(Event),
    Story(String),
}

impl Reader {
    fn array(&mut self, cursor: &mut Cursor<'_>, limits: Limits) -> Parsed<()> {
        let mut pace = Pace::default();
        blank(cursor);
        cursor.expect(b'[')?;
        blank(cursor);
        let mut has_next = cursor.peek() != Some(b']');
        if !has_next {
            cursor.advance(1);
        }
        while has_next {
            let start = cursor.at();
            let object = cursor.limited(limits.event, |cursor| self.object(cursor))?;
            cursor.see(usize::MAX);
            match object {
                Line::Event(event) => cursor.pair(&mut self.pairing, event, start)?,
                Line::Story(_) => return Err(cursor.problem_at(start, "an array has no story")),
            }
            blank(cursor);
            has_next = match cursor.peek() {
                Some(b',') => true,
                Some(b']') => false,
                _ => return Err(cursor.unexpected("',' or ']'")),
            };
            cursor.advance(1);
            blank(cursor);
            pace.went(cursor.at() - start);
        }
        end(cursor)
    }

    fn line(&mut self, cursor: &mut Cursor<'_>, number: usize) -> Parsed<()> {
        blank(cursor);
        if cursor.peek().is_none() {
            return Ok(());
        }
        let start = cursor.at();
        match self.object(cursor)? {
            Line::Event(event) => cursor.pair(&mut self.pairing, event, start)?,
            Line::Story(story) if number == 1 => self.story = story,
            Line::Story(_) => {
                return Err(cursor.problem_at(start, "a story is only allowed in the first line"));
            }
        }
        end(cursor)
    }

    /// Reads an event, or a story. A story is an object whose first member has that name.
    fn object(&mut self, cursor: &mut Cursor<'_>) -> Parsed<Line> {
        let start = cursor.at();
        let (mut fields, mut story, mut members) = (Fields::default(), None, 0_usize);
        json::object(cursor, |cursor, member| {
            members += 1;
            if members == 1 && member.name == "story" {
                story = Some(member.value);
                return Ok(());
            }
            fields.set(cursor, member, &mut self.names, self.pairing.events())
        })?;
        match (story, members) {
            (Some(Value::Text(story)), 1) => Ok(Line::Story(story.as_str().to_owned())),
            (Some(_), _) => Err(cursor.problem_at(start, "a story is one string and nothing else")),
            (None, 0) => Err(cursor.problem_at(start, "this event has no fields")),
            (None, _) => fields
                .finish(cursor, start, &mut self.names, &mut self.processes)
                .map(Line::Event),
        }
    }
}

/// Skips the white space around events.
fn blank(cursor: &mut Cursor<'_>) {
    cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
}

/// Checks that nothing but white space follows.
fn end(cursor: &mut Cursor<'_>) -> Parsed<()> {
    blank(cursor);
    match cursor.peek() {
        Some(_) => Err(cursor.unexpected("the end of the line")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Outcome, Process};

    fn parse(text: &str) -> Result<History, ReadError> {
        read(text.as_bytes(), Limits::generous())
    }

    #[test]
    fn events_become_operations_with_all_their_fields() {
        let history = parse(concat!(
            "{\"story\": \"one write\"}\n",
            "{\"process\":3,\"type\":\"invoke\",\"f\":\"write\",\"key\":\"x\",\"value\":[1,null,{\"a\":-2.5}],\"time\":5}\n",
            "\n",
            "{\"index\":1,\"process\":3,\"type\":\"info\",\"f\":\"write\",\"time\":9,\"error\":\"timeout\",\"hue\":true}\n",
        ))
        .unwrap();
        assert_eq!(history.story(), "one write");
        let [write] = history.operations() else {
            panic!("one operation")
        };
        assert_eq!(
            (write.process, write.outcome),
            (Process::Client(3), Outcome::Unknown)
        );
        assert_eq!(write.key, Value::from("x"));
        assert_eq!(write.input.to_string(), r#"[1 nil {"a" -2.5}]"#);
        assert_eq!(write.error(), &Value::from("timeout"));
        assert_eq!(
            write.details.as_ref().unwrap().others,
            [("hue".into(), Value::Bool(true))]
        );
        assert_eq!(write.latency(), Some(4));
    }

    #[test]
    fn an_error_names_its_line_and_column() {
        let error = parse(
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\"}\n{\"process\":1,\"type\":}\n",
        )
        .unwrap_err();
        assert_eq!(error.to_string(), "line 2, column 21: expected value");
        let error = parse("\n{\"process\":[1],\"type\":\"begin\",\"f\":\"read\"}\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            "line 2, column 12: a process must be a number or a name, not [1]"
        );
    }

    #[test]
    fn a_column_counts_characters_and_not_their_bytes() {
        let error = parse("{\"node\":\"zürich 😀\",\"process\":x}\n").unwrap_err();
        assert_eq!(error.to_string(), "line 1, column 30: expected value");
    }

    #[test]
    fn truncated_and_trailing_text_are_errors() {
        for bad in [
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"re",
            "{\"process\":1,\"type\":\"invoke\"}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\"} x",
            "{\"process\":1,\"type\":\"ok\",\"f\":\"read\"}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"value\":01}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"value\":\"\\ud800\"}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"process\":1}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"hue\":1,\"hue\":2}",
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"value\":{\"a\":1,\"a\":2}}",
            "{\"process\":-1,\"type\":\"invoke\",\"f\":\"read\"}",
            "{\"story\":\"s\",\"process\":1}",
            "{\"story\":1}",
            "{}",
            "[]",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_array_of_events_is_read_like_lines() {
        let lines = concat!(
            "{\"process\":1,\"type\":\"invoke\",\"f\":\"write\",\"value\":1}\n",
            "{\"process\":1,\"type\":\"ok\",\"f\":\"write\",\"value\":1}",
        );
        let array = |text: &str| read_array(text, Limits::generous());
        let text = format!("\n[{}]\n", lines.replace('\n', ",\n"));
        assert_eq!(array(&text).unwrap(), parse(lines).unwrap());
        assert!(array("[]").unwrap().is_empty());
        let error = array("[\n{\"process\":1,\"type\":\"begin\"}]").unwrap_err();
        assert_eq!((error.line, error.column), (2, 21));
        let error = array("[\n{\"process\":1,\n \"ü\": é}]").unwrap_err();
        assert_eq!((error.line, error.column), (3, 7));
        for bad in [
            "[",
            "[]x",
            "[{}]",
            "[1]",
            &text.replace(']', ""),
            &text.replace(',', ""),
        ] {
            assert!(array(bad).is_err(), "{bad}");
        }
        let short = Limits::generous().with_events_of(30);
        let error = read_array(&text, short).unwrap_err();
        assert!(error.problem.contains("longer than 30 bytes"), "{error}");
    }

    #[test]
    fn a_transaction_needs_neither_function_nor_process() {
        let history = parse(concat!(
            "{\"type\":\"ok\",\"value\":[[\"append\",\"x\",1]]}\n",
            "{\"type\":\"ok\",\"value\":[[\"r\",\"x\",[1]]]}\n",
        ))
        .unwrap();
        let [append, read] = history.operations() else {
            panic!("two operations")
        };
        assert_eq!((&append.function, append.is_ok()), (&"txn".into(), true));
        // Nothing tells when they began, so neither precedes the other.
        assert!(!append.precedes(read) && !read.precedes(append));
        let without_value = "{\"process\":1,\"type\":\"invoke\"}";
        assert!(parse(without_value).is_err());
    }
}
