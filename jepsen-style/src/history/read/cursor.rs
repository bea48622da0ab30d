//! A position in a text, and errors with line and column.

use rustc_hash::FxHashSet;

use crate::history::{Event, EventKind, Name, Operation, Pairing, Process, Text, Value};

/// Most levels of nested values. Recordings need far fewer. The limit is below the 128 levels of
/// `serde_json`, which also counts the event, so all formats refuse the same values.
pub(super) const DEPTH: u32 = 125;

/// An error in a recording, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct ReadError {
    /// The cause of the error.
    pub fault: Fault,
    /// The line, starting at 1.
    pub line: usize,
    /// The character in that line, starting at 1.
    pub column: usize,
    /// The description of the error.
    pub problem: String,
}

/// Why a recording was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The text is not a recording, or an event is longer than the limit.
    Recording,
    /// The recording needs more memory than the limit.
    Memory,
    /// Reading the input failed.
    Input,
}

impl ReadError {
    pub(super) fn at_start(problem: &str) -> Self {
        Self {
            fault: Fault::Recording,
            line: 1,
            column: 1,
            problem: problem.to_owned(),
        }
    }

    /// Reading the input failed in `line`.
    pub(super) fn broken(error: &std::io::Error, line: usize) -> Self {
        Self {
            fault: Fault::Input,
            line,
            column: 1,
            problem: format!("cannot read: {error}"),
        }
    }
}

/// An error at a byte of the text. It is boxed to keep results small.
pub(super) struct Problem {
    fault: Fault,
    at: usize,
    what: String,
}

pub(super) type Parsed<T> = Result<T, Box<Problem>>;

/// Returns `bytes` as text, or the position of the first byte that is not UTF-8.
pub(super) fn text(bytes: &[u8], first_line: usize) -> Result<&str, ReadError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let good = &bytes[..error.valid_up_to()];
        let good = std::str::from_utf8(good).expect("valid up to here");
        let problem = Problem {
            fault: Fault::Recording,
            at: good.len(),
            what: "this is not UTF-8".to_owned(),
        };
        Cursor::new(good, MemoryBudget::unbounded()).error(problem, first_line)
    })
}

/// Parses a text. All readers use this type.
pub(super) struct Cursor<'a> {
    /// The visible part of `whole`, from its start.
    text: &'a str,
    whole: &'a str,
    at: usize,
    depth: u32,
    memory: MemoryBudget,
}

/// Length of the longest token that is compared as a whole: `\uXXXX\uXXXX`. A parser that fails
/// closer to the end of the visible text may have failed because of that end.
const PIECE: usize = 12;

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str, memory: MemoryBudget) -> Self {
        Self {
            text,
            whole: text,
            at: 0,
            depth: 0,
            memory,
        }
    }

    /// Parses an event of at most `most` bytes. The text after the longest allowed event is hidden,
    /// and a parser that reaches the end of the visible text has found a longer event.
    pub(super) fn limited<T>(
        &mut self,
        most: usize,
        parse: impl FnOnce(&mut Self) -> Parsed<T>,
    ) -> Parsed<T> {
        let start = self.at;
        self.see(most);
        let parsed = parse(self);
        if self.is_at_horizon(parsed.is_err()) {
            let problem = format!("the event from here on is longer than {most} bytes");
            return Err(self.problem_at(start, problem));
        }
        parsed
    }

    /// Makes the next `bytes` and one more byte visible, and hides the rest.
    pub(super) fn see(&mut self, bytes: usize) {
        let horizon = self.at.saturating_add(bytes).saturating_add(1);
        self.text = &self.whole[..self.whole.ceil_char_boundary(horizon)];
    }

    /// Whether the parser reached the end of the visible text although there is more text.
    fn is_at_horizon(&self, failed: bool) -> bool {
        let near = if failed { PIECE } else { 0 };
        self.text.len() < self.whole.len() && self.at + near >= self.text.len()
    }

    /// The memory that is left, for the cursor of the next line.
    pub(super) fn memory(&self) -> MemoryBudget {
        self.memory
    }

    /// Subtracts `bytes` from the memory that is left.
    #[inline]
    pub(super) fn take_memory(&mut self, bytes: usize) -> Parsed<()> {
        match self.memory.left.checked_sub(bytes as u64) {
            Some(left) => {
                self.memory.left = left;
                Ok(())
            }
            None => Err(self.out_of_memory()),
        }
    }

    /// Subtracts the memory of a string. A string that is stored inline needs none.
    #[inline]
    pub(super) fn take_memory_for_text(&mut self, bytes: usize) -> Parsed<()> {
        if bytes > Text::INLINE {
            return self.take_memory(bytes);
        }
        Ok(())
    }

    #[cold]
    fn out_of_memory(&self) -> Box<Problem> {
        let given = self.memory.given >> 20;
        let what = format!("the history needs more than {given} MiB of memory up to here");
        Box::new(Problem {
            fault: Fault::Memory,
            ..*self.problem(what)
        })
    }

    /// The visible text, from its start.
    #[inline]
    pub(super) fn text(&self) -> &'a str {
        self.text
    }

    #[inline]
    pub(super) fn at(&self) -> usize {
        self.at
    }

    #[inline]
    pub(super) fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    #[inline]
    pub(super) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    pub(super) fn second(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at + 1).copied()
    }

    #[inline]
    pub(super) fn advance(&mut self, bytes: usize) {
        self.at += bytes;
    }

    /// Advances while `wanted` holds and returns the text in between. `wanted` must not accept a
    /// part of a character.
    #[inline]
    pub(super) fn take_while(&mut self, wanted: impl Fn(u8) -> bool) -> &'a str {
        let start = self.at;
        let length = self
            .rest()
            .iter()
            .position(|byte| !wanted(*byte))
            .unwrap_or(self.rest().len());
        self.at += length;
        &self.text[start..self.at]
    }

    /// The text from `start` to the current position.
    #[inline]
    pub(super) fn since(&self, start: usize) -> &'a str {
        &self.text[start..self.at]
    }

    /// Returns the next character and advances over it.
    pub(super) fn character(&mut self) -> Option<char> {
        let character = self.text[self.at..].chars().next()?;
        self.at += character.len_utf8();
        Some(character)
    }

    #[inline]
    pub(super) fn expect(&mut self, byte: u8) -> Parsed<()> {
        if self.peek() == Some(byte) {
            self.at += 1;
            return Ok(());
        }
        Err(self.unexpected(&format!("{:?}", char::from(byte))))
    }

    #[cold]
    pub(super) fn unexpected(&self, wanted: &str) -> Box<Problem> {
        let found = self.text[self.at..].chars().next();
        let found = found.map_or_else(
            || "the end of the text".to_owned(),
            |character| format!("{character:?}"),
        );
        self.problem(format!("expected {wanted}, found {found}"))
    }

    #[cold]
    pub(super) fn problem(&self, what: impl Into<String>) -> Box<Problem> {
        self.problem_at(self.at, what)
    }

    #[cold]
    pub(super) fn problem_at(&self, at: usize, what: impl Into<String>) -> Box<Problem> {
        Box::new(Problem {
            fault: Fault::Recording,
            at,
            what: what.into(),
        })
    }

    /// Adds an event that began at `start` to `pairing`.
    #[inline]
    pub(super) fn pair(&mut self, pairing: &mut Pairing, event: Event, start: usize) -> Parsed<()> {
        if event.kind == EventKind::Invoke || event.process == Process::Nemesis {
            self.take_memory(size_of::<Operation>())?;
        }
        pairing
            .push(event)
            .map_err(|error| self.problem_at(start, error.to_string()))
    }

    /// Creates the map that began at `start`. A repeated key is an error.
    pub(super) fn map(&self, start: usize, entries: Vec<(Value, Value)>) -> Parsed<Value> {
        let written = entries.len();
        let map = Value::map(entries);
        if map.as_map().is_some_and(|entries| entries.len() < written) {
            return Err(self.problem_at(start, "this map repeats a key"));
        }
        Ok(map)
    }

    /// Enters a nested value.
    #[inline]
    pub(super) fn enter(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > DEPTH {
            return Err(self.problem(format!("values nest deeper than {DEPTH}")));
        }
        Ok(())
    }

    #[inline]
    pub(super) fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Reads four hexadecimal digits, as after `\u`.
    pub(super) fn hexadecimal(&mut self) -> Parsed<u32> {
        let digits = self
            .rest()
            .get(..4)
            .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        if digits.is_none() {
            return Err(self.unexpected("four hexadecimal digits"));
        }
        self.advance(4);
        Ok(u32::from_str_radix(self.since(self.at - 4), 16).expect("four hexadecimal digits"))
    }

    /// Adds line and column to an error. The text starts with line `first_line`.
    pub(super) fn error(&self, problem: Problem, first_line: usize) -> ReadError {
        let before = &self.text[..problem.at.min(self.text.len())];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = first_line + before.bytes().filter(|byte| *byte == b'\n').count();
        ReadError {
            fault: problem.fault,
            line,
            column: before[line_start..].chars().count() + 1,
            problem: problem.what,
        }
    }
}

/// The memory that a history may still use. Only what the history keeps is counted: operations and
/// their values.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemoryBudget {
    given: u64,
    left: u64,
}

impl MemoryBudget {
    pub(super) fn of(bytes: u64) -> Self {
        Self {
            given: bytes,
            left: bytes,
        }
    }

    pub(super) fn unbounded() -> Self {
        Self::of(u64::MAX)
    }
}

/// Bytes of a name besides its text: two reference counts and its entry in the table.
const NAME: usize = 56;

/// Stores each name once.
#[derive(Default)]
pub(super) struct Names {
    known: FxHashSet<Name>,
    /// The last two names. The next one is nearly always one of them.
    recent: [Option<Name>; 2],
}

impl Names {
    #[inline]
    pub(super) fn name(&mut self, cursor: &mut Cursor<'_>, letters: &str) -> Parsed<Name> {
        for recent in self.recent.iter().flatten() {
            if recent.as_str() == letters {
                return Ok(recent.clone());
            }
        }
        self.look_up(cursor, letters)
    }

    fn look_up(&mut self, cursor: &mut Cursor<'_>, letters: &str) -> Parsed<Name> {
        let name = match self.known.get(letters) {
            Some(name) => name.clone(),
            None => {
                cursor.take_memory(letters.len() + NAME)?;
                let name = Name::from(letters);
                self.known.insert(name.clone());
                name
            }
        };
        self.recent.rotate_right(1);
        self.recent[0] = Some(name.clone());
        Ok(name)
    }
}
