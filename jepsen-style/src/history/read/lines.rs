//! Reads a recording line by line.

use std::io::{BufRead, Read};

use memchr::memchr;

use super::cursor::{Cursor, Fault, MemoryBudget, Parsed, ReadError, text};
use super::limits::{Limits, Pace};

/// Calls `parse` for each line with its number. All lines share one budget of memory.
pub(super) fn parse_lines(
    input: impl BufRead,
    limits: Limits,
    mut parse: impl FnMut(&mut Cursor<'_>, usize) -> Parsed<()>,
) -> Result<(), ReadError> {
    let mut lines = Lines {
        input,
        limits,
        pace: Pace::default(),
        given: 0,
        line: Vec::new(),
        number: 0,
    };
    let mut memory = MemoryBudget::of(limits.memory);
    while let Some((number, line)) = lines.next()? {
        let mut cursor = Cursor::new(line, memory);
        parse(&mut cursor, number).map_err(|problem| cursor.error(*problem, number))?;
        memory = cursor.memory();
    }
    Ok(())
}

/// Returns lines up to the limit, and holds one at a time.
struct Lines<R> {
    input: R,
    limits: Limits,
    pace: Pace,
    /// Bytes in the input's buffer of the line that was returned last.
    given: usize,
    /// A line that was not in the input's buffer as a whole.
    line: Vec<u8>,
    number: usize,
}

impl<R: BufRead> Lines<R> {
    /// Returns the next line without its end, and its number, starting at 1. Returns `None` after
    /// the last line.
    fn next(&mut self) -> Result<Option<(usize, &str)>, ReadError> {
        self.input.consume(std::mem::take(&mut self.given));
        self.number += 1;
        let number = self.number;
        // Most lines are returned from the buffer. An error of the input occurs again below and is
        // reported there.
        let there = self.input.fill_buf().unwrap_or_default();
        let near = &there[..there.len().min(most(self.limits))];
        let Some(length) = memchr(b'\n', near) else {
            return self.assembled();
        };
        self.given = length + 1;
        self.pace.went(self.given);
        // The buffer is not empty, so this does not read.
        let there = self.input.fill_buf();
        let there = there.map_err(|error| ReadError::broken(&error, number))?;
        Ok(Some((number, text(&there[..length], number)?)))
    }

    /// Returns a line that spans several fillings of the buffer, the last line, or an error for a
    /// line that is too long.
    fn assembled(&mut self) -> Result<Option<(usize, &str)>, ReadError> {
        self.line.clear();
        let most = most(self.limits);
        let read = (&mut self.input)
            .take(most as u64)
            .read_until(b'\n', &mut self.line)
            .map_err(|error| ReadError::broken(&error, self.number))?;
        self.pace.went(read);
        if read == 0 {
            return Ok(None);
        }
        if read == most && self.line.last() != Some(&b'\n') {
            return Err(self.too_long());
        }
        // The newline is removed, so that an error at the end of the line is not reported on the
        // next line.
        let end = self.line.strip_suffix(b"\n").unwrap_or(&self.line);
        Ok(Some((self.number, text(end, self.number)?)))
    }

    #[cold]
    fn too_long(&self) -> ReadError {
        ReadError {
            fault: Fault::Recording,
            line: self.number,
            column: 1,
            problem: format!("this line is longer than {} bytes", self.limits.event),
        }
    }
}

/// Most bytes in a line, with its end.
fn most(limits: Limits) -> usize {
    limits.event.saturating_add(1)
}
