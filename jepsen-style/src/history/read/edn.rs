//! EDN, Clojure's data notation. Jepsen saves its histories in it.
//!
//! The reader supports all of EDN, and the additions of Clojure's printer (`#:namespace{…}`,
//! `##Inf`). A recording is a sequence of maps, or one vector of maps. Each map is an event and may
//! have a tag (`#jepsen.history.Op{…}`).

use super::ReadError;
use super::cursor::{Cursor, MemoryBudget, Names, Parsed};
use super::edn_grammar::{any, blank, token};
use super::fields::{Field, Fields, Member};
use super::limits::{Limits, Pace};
use super::processes::Processes;
use crate::history::{History, Pairing};

pub(super) fn read(text: &str, limits: Limits) -> Result<History, ReadError> {
    let memory = MemoryBudget::of(limits.memory.saturating_sub(text.len() as u64));
    let mut cursor = Cursor::new(text, memory);
    let mut reader = Reader::default();
    match reader.recording(&mut cursor, limits) {
        Ok(()) => Ok(reader.pairing.finish()),
        Err(problem) => Err(cursor.error(*problem, 1)),
    }
}

#[derive(Default)]
struct Reader {
    names: Names,
    processes: Processes,
    pairing: Pairing,
}

/// Whether there is more to read.
#[derive(PartialEq, Eq)]
enum Next {
    On,
    End,
}

impl Reader {
    fn recording(&mut self, cursor: &mut Cursor<'_>, limits: Limits) -> Parsed<()> {
        let mut open = Vec::new();
        let mut pace = Pace::default();
        loop {
            let start = cursor.at();
            let next = cursor.limited(limits.event, |cursor| self.next(cursor, &mut open))?;
            pace.went(cursor.at() - start);
            if next == Next::End {
                return Ok(());
            }
        }
    }

    /// Reads an event with the white space before it, or one delimiter around events.
    fn next(&mut self, cursor: &mut Cursor<'_>, open: &mut Vec<u8>) -> Parsed<Next> {
        blank(cursor, &mut self.names)?;
        match cursor.peek() {
            None if open.is_empty() => return Ok(Next::End),
            Some(b'[') if open.is_empty() => open.push(b']'),
            Some(b'(') if open.is_empty() => open.push(b')'),
            Some(byte) if open.last() == Some(&byte) => {
                open.pop();
            }
            Some(b'#') => {
                // The tag of an event adds nothing to its fields.
                cursor.advance(1);
                if token(cursor).is_empty() {
                    return Err(cursor.unexpected("an event"));
                }
                return Ok(Next::On);
            }
            Some(b'{') => {
                self.event(cursor)?;
                return Ok(Next::On);
            }
            _ => return Err(cursor.unexpected("an event")),
        }
        cursor.advance(1);
        Ok(Next::On)
    }

    fn event(&mut self, cursor: &mut Cursor<'_>) -> Parsed<()> {
        let start = cursor.at();
        cursor.advance(1);
        let mut fields = Fields::default();
        loop {
            blank(cursor, &mut self.names)?;
            if cursor.peek() == Some(b'}') {
                cursor.advance(1);
                break;
            }
            self.field(cursor, &mut fields)?;
        }
        let event = fields.finish(cursor, start, &mut self.names, &mut self.processes)?;
        cursor.pair(&mut self.pairing, event, start)
    }

    fn field(&mut self, cursor: &mut Cursor<'_>, fields: &mut Fields) -> Parsed<()> {
        let name = if cursor.peek() == Some(b':') {
            cursor.advance(1);
            token(cursor)
        } else {
            &any(cursor, &mut self.names)?.to_string()
        };
        blank(cursor, &mut self.names)?;
        let at = cursor.at();
        let field = Field::of_name(name);
        if let (Some(field @ (Field::Kind | Field::Function)), Some(b':')) = (field, cursor.peek())
        {
            fields.once(cursor, at, field)?;
            // Type and function are nearly always keywords. These are read without creating a
            // value.
            cursor.advance(1);
            let word = token(cursor);
            return match field {
                Field::Kind => fields.kind(cursor, at, word),
                _ if word.is_empty() => Err(cursor.unexpected("a keyword")),
                _ => {
                    fields.function = Some(self.names.name(cursor, word)?);
                    Ok(())
                }
            };
        }
        let value = any(cursor, &mut self.names)?;
        let events = self.pairing.events();
        fields.set(cursor, Member { name, at, value }, &mut self.names, events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<History, ReadError> {
        super::read(text, Limits::generous())
    }
    use crate::history::{Outcome, Process};

    #[test]
    fn histories_are_lines_of_maps_or_one_vector() {
        let events = concat!(
            "{:process 1, :type :invoke, :f :write, :value 4, :time 10, :index 0}\n",
            "#jepsen.history.Op{:process :nemesis, :type :info, :f :start, :value nil}\n",
            "{:process 1, :type :info, :f :write, :value 4, :time 30, :error [:timed-out \"x\"]}\n",
        );
        for text in [
            events.to_owned(),
            format!("[{events}]"),
            format!("({events})"),
        ] {
            let history = read(&text).unwrap();
            let [write, start] = history.operations() else {
                panic!("two operations")
            };
            assert_eq!(
                (write.process, write.outcome),
                (Process::Client(1), Outcome::Unknown)
            );
            assert_eq!(write.error().to_string(), "[:timed-out \"x\"]");
            assert_eq!(start.process, Process::Nemesis);
        }
    }

    #[test]
    fn an_error_names_its_line_and_column() {
        let error =
            read("{:process 1, :type :invoke, :f :read}\n{:process 1, :type :done, :f :read}")
                .unwrap_err();
        assert_eq!(
            error.to_string(),
            "line 2, column 20: a type must be invoke, ok, fail or info, not done"
        );
        let error = read("[{:process 1, :type :ok, :f :read}").unwrap_err();
        assert_eq!(
            error.to_string(),
            "line 1, column 2: process 1 completes read, which it has not invoked"
        );
    }
}
