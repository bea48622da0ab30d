//! Readers of recordings.
//!
//! | file | noun |
//! |---|---|
//! | [`cursor`] | a position in a text, and errors with line and column |
//! | [`fields`] | the fields of an event, which all formats share |
//! | [`jsonl`] | JSON Lines, the format that this crate writes |
//! | [`edn`] | EDN, as Jepsen saves histories (one map a line, or one vector of maps) |
//! | `json`, `edn_grammar` | values in both notations |
//! | [`etcd_log`] | the log lines of Jepsen's first etcd test |
//! | [`limits`] | limits on text and memory |
//! | [`lines`] | lines of limited length |
//! | [`processes`] | processes with numbers, with names, or without either |
//!
//! Nothing is skipped silently. Text that a reader does not understand is an error with line and
//! column. A field without a meaning is kept in [`Details::others`](super::Details).
//!
//! The readers make one pass over the bytes, and build events without a syntax tree.

mod cursor;
mod edn;
mod edn_grammar;
mod etcd_log;
mod fields;
mod json;
mod jsonl;
pub mod limits;
mod lines;
mod processes;

use std::fmt;
use std::io::{BufRead, ErrorKind};
use std::str::FromStr;

pub use cursor::{Fault, ReadError};
use etcd_log::Dialect;
pub use limits::Limits;

use super::{History, Value};

/// The supported formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One JSON object on each line with `process`, `type`, `f`, and optionally `key`, `value`,
    /// `time`, `error`, `node`. The first line may be `{"story": "…"}`.
    JsonLines,
    /// EDN maps with the same keys as keywords, or one vector of them.
    Edn,
    /// `INFO  jepsen.util - 4  :invoke  :read  nil`.
    EtcdLog,
    /// One JSON array of objects with the same keys.
    JsonArray,
    /// Jepsen's `history.txt`: `4  :invoke  :read  nil`.
    HistoryText,
}

impl Format {
    /// Recognises the format of a recording from its first bytes.
    ///
    /// After a brace, JSON continues with a quotation mark and EDN with a colon.
    pub fn recognise(start: &[u8]) -> Option<Self> {
        let blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == b',';
        let mut rest = start.iter().copied().skip_while(blank);
        match rest.next()? {
            b'{' => match rest.find(|byte| !blank(byte))? {
                b'"' | b'}' => Some(Self::JsonLines),
                _ => Some(Self::Edn),
            },
            b'[' if rest.find(|byte| !blank(byte)) == Some(b'{')
                && matches!(rest.find(|byte| !blank(byte)), Some(b'"' | b'}')) =>
            {
                Some(Self::JsonArray)
            }
            b'[' | b'(' | b'#' | b';' => Some(Self::Edn),
            b'I' | b'W' | b'D' => Some(Self::EtcdLog),
            b'0'..=b'9' | b':' => Some(Self::HistoryText),
            _ => None,
        }
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "jsonl" => Ok(Self::JsonLines),
            "edn" => Ok(Self::Edn),
            "etcd-log" => Ok(Self::EtcdLog),
            "json" => Ok(Self::JsonArray),
            "history-txt" => Ok(Self::HistoryText),
            _ => Err(format!("{name} is not a format; use one of {FORMATS}")),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::JsonLines => "jsonl",
            Self::Edn => "edn",
            Self::EtcdLog => "etcd-log",
            Self::JsonArray => "json",
            Self::HistoryText => "history-txt",
        })
    }
}

/// The names of all formats.
const FORMATS: &str = "jsonl, json, edn, history-txt, etcd-log";

/// Some programs write this mark before UTF-8 text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Reads a recording within [generous](Limits::generous) limits. The format is recognised if
/// `format` is `None`.
pub fn read(input: impl BufRead, format: Option<Format>) -> Result<History, ReadError> {
    read_within(input, format, Limits::generous())
}

/// Reads a recording within `limits` and the [deadline](crate::deadline) of the thread, which is
/// checked after each mebibyte of text. An input that blocks, such as a pipe without a writer, is
/// waited for.
///
/// JSON Lines and logs are read line by line. EDN may be one single value, so it is read as a
/// whole.
pub fn read_within(
    mut input: impl BufRead,
    format: Option<Format>,
    limits: Limits,
) -> Result<History, ReadError> {
    let start = input
        .fill_buf()
        .map_err(|error| ReadError::broken(&error, 1))?;
    let is_marked = start.starts_with(BYTE_ORDER_MARK);
    let start = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start);
    let format = match format {
        Some(format) => format,
        None if start.iter().all(u8::is_ascii_whitespace) => {
            return Err(ReadError::at_start("the recording is empty"));
        }
        None => Format::recognise(start).ok_or_else(|| {
            ReadError::at_start(&format!("this is in none of the formats {FORMATS}"))
        })?,
    };
    if is_marked {
        input.consume(BYTE_ORDER_MARK.len());
    }
    match format {
        Format::JsonLines => jsonl::read(input, limits),
        Format::Edn => edn::read(cursor::text(&whole(input, limits)?, 1)?, limits),
        Format::JsonArray => jsonl::read_array(cursor::text(&whole(input, limits)?, 1)?, limits),
        Format::EtcdLog => etcd_log::read(input, limits, Dialect::EtcdLog),
        Format::HistoryText => etcd_log::read(input, limits, Dialect::HistoryText),
    }
}

/// Reads the whole input if it fits into the memory limit.
fn whole(mut input: impl BufRead, limits: Limits) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let mut pace = limits::Pace::default();
    loop {
        let there = match input.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            there => there.map_err(|error| ReadError::broken(&error, 1))?,
        };
        let taken = there.len();
        if taken == 0 {
            return Ok(bytes);
        }
        if (bytes.len() + taken) as u64 > limits.memory {
            return Err(ReadError {
                fault: Fault::Memory,
                line: 1 + bytes.iter().filter(|byte| **byte == b'\n').count(),
                column: 1,
                problem: format!(
                    "this format is read as a whole, and this text is longer than {} MiB",
                    limits.memory >> 20
                ),
            });
        }
        bytes.extend_from_slice(there);
        input.consume(taken);
        pace.went(taken);
    }
}

/// Reads one EDN value.
pub fn edn_value(text: &str) -> Result<Value, ReadError> {
    edn_grammar::value(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_recognised_by_their_first_letters() {
        assert_eq!(
            Format::recognise(b"{\"process\": 1}"),
            Some(Format::JsonLines)
        );
        assert_eq!(Format::recognise(b"\n{:process 1}"), Some(Format::Edn));
        assert_eq!(Format::recognise(b"[{:process 1}]"), Some(Format::Edn));
        assert_eq!(
            Format::recognise(b"#jepsen.history.Op{:process 1}"),
            Some(Format::Edn)
        );
        assert_eq!(
            Format::recognise(b"INFO  jepsen.util - 4"),
            Some(Format::EtcdLog)
        );
        assert_eq!(
            Format::recognise(b" [ {\"process\": 1}]"),
            Some(Format::JsonArray)
        );
        assert_eq!(
            Format::recognise(b"12\t:invoke\t:read\tnil"),
            Some(Format::HistoryText)
        );
        assert_eq!(Format::recognise(b"<html>"), None);
    }

    #[test]
    fn an_empty_file_is_no_history() {
        for empty in ["", "\n", "\u{feff}"] {
            let error = read(empty.as_bytes(), None).unwrap_err();
            assert_eq!(error.problem, "the recording is empty");
        }
    }

    #[test]
    fn a_byte_order_mark_and_carriage_returns_are_skipped() {
        let plain = format!("{LINE}\n{}\n", LINE.replace('1', "2"));
        let marked = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
        let read = |text: &str| read(text.as_bytes(), None).unwrap();
        assert_eq!(read(&marked), read(&plain));
    }

    const LINE: &str =
        r#"{"process":1,"type":"invoke","f":"write","value":"a string of many letters"}"#;
    const FORM: &str = r#"{:process 1 :type :invoke :f :write :value "a string of many letters"}"#;
    const LOG: &str = "INFO  jepsen.util - 1\t:invoke\t:write\t\"a string of many letters\"";

    fn error(text: &str, format: Format, limits: Limits) -> ReadError {
        read_within(text.as_bytes(), Some(format), limits).unwrap_err()
    }

    #[test]
    fn an_event_may_be_as_long_as_the_limit_and_no_longer() {
        for (format, event) in [
            (Format::JsonLines, LINE),
            (Format::Edn, FORM),
            (Format::EtcdLog, LOG),
        ] {
            let fits = Limits::generous().with_events_of(event.len());
            for end in ["", "\n"] {
                let text = format!("{event}{end}");
                assert!(
                    read_within(text.as_bytes(), Some(format), fits).is_ok(),
                    "{format}"
                );
            }
            // Whatever the limit, the error reports the length of the event and its start.
            for most in 1..event.len() {
                let limits = Limits::generous().with_events_of(most);
                let error = error(&format!("\n{event}\n"), format, limits);
                assert_eq!(error.fault, Fault::Recording);
                let (line, column) = if format == Format::Edn {
                    (1, 1)
                } else {
                    (2, 1)
                };
                assert_eq!(
                    (error.line, error.column),
                    (line, column),
                    "{format} {error}"
                );
                assert!(error.problem.contains("is longer than"), "{format} {error}");
            }
        }
    }

    #[test]
    fn a_long_comment_counts_as_a_long_event() {
        let comment = format!("{FORM};{}", "x".repeat(5000));
        let error = error(
            &comment,
            Format::Edn,
            Limits::generous().with_events_of(1000),
        );
        assert_eq!(
            error.to_string(),
            format!(
                "line 1, column {}: the event from here on is longer than 1000 bytes",
                FORM.len() + 1
            )
        );
    }

    #[test]
    fn a_history_that_exceeds_the_memory_limit_is_an_error_at_that_event() {
        let one = size_of::<crate::history::Operation>() as u64 + 24;
        for (format, event) in [(Format::JsonLines, LINE), (Format::EtcdLog, LOG)] {
            let text = [event; 3].join("\n").replacen("1", "2", 1);
            // Names of functions need some memory too.
            let limits = Limits::generous().remembering(one + one / 4 + 80);
            let error = error(&text, format, limits);
            assert_eq!(
                (error.fault, error.line),
                (Fault::Memory, 2),
                "{format} {error}"
            );
        }
        let text = format!("{FORM}\n{}", FORM.replace('1', "2"));
        let limits = Limits::generous().remembering(one + one / 2 + text.len() as u64 + 100);
        assert_eq!(error(&text, Format::Edn, limits).fault, Fault::Memory);
        let whole = error(&text, Format::Edn, Limits::generous().remembering(30));
        assert_eq!(whole.fault, Fault::Memory);
        assert!(whole.problem.contains("is read as a whole"), "{whole}");
    }

    #[test]
    fn values_count_as_soon_as_they_are_read() {
        let numbers = "[1,2,3,4,5,6,7,8,9]".replace(',', " ").repeat(100);
        let lists = format!("[{}]", numbers.replace("][", "] ["));
        let edn = FORM.replace("\"a string of many letters\"", &lists);
        let json = LINE.replace("\"a string of many letters\"", &lists.replace(' ', ","));
        let log = LOG.replace("\"a string of many letters\"", &lists);
        for (format, text, taken) in [
            (Format::JsonLines, &json, 0),
            (Format::Edn, &edn, edn.len()),
            (Format::EtcdLog, &log, 0),
        ] {
            let needed = 1000 * size_of::<Value>();
            let little = Limits::generous().remembering((needed + taken) as u64);
            let error = error(text, format, little.remembering(little.memory - 100));
            assert_eq!(error.fault, Fault::Memory, "{format}");
            // The error occurs inside the event, before the operation is created.
            assert!(error.column > 100, "{format} {error}");
            let enough = little.remembering(little.memory + 1000);
            assert!(
                read_within(text.as_bytes(), Some(format), enough).is_ok(),
                "{format}"
            );
        }
    }

    #[test]
    fn reading_an_endless_input_ends_at_the_deadline() {
        for (format, again) in [
            (Format::JsonLines, &b"\n"[..]),
            (Format::EtcdLog, b"\n"),
            (Format::Edn, b" "),
            (Format::Edn, b"#_1 "),
        ] {
            let soon = crate::deadline::now() + std::time::Duration::from_millis(20);
            let endless = std::io::BufReader::with_capacity(again.len() * 1000, Endless(again));
            let passed = crate::deadline::within(Some(soon), || {
                read_within(
                    endless,
                    Some(format),
                    Limits::generous().remembering(u64::MAX),
                )
            });
            assert_eq!(passed, Err(crate::deadline::Passed), "{format}");
        }
    }

    /// Repeats the same bytes for ever.
    struct Endless(&'static [u8]);

    impl std::io::Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            let whole = buffer.len() / self.0.len() * self.0.len();
            for chunk in buffer[..whole].chunks_mut(self.0.len()) {
                chunk.copy_from_slice(self.0);
            }
            Ok(whole)
        }
    }
}
