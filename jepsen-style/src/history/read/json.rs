//! JSON values. `serde_json` parses them, and this file applies the limits of a [`Cursor`].
//!
//! A visitor of `serde` learns neither the position of a value nor the digits of a number. Errors
//! need the position, and integers beyond 64 bits need their digits. So `serde_json` gets the text
//! through an [`Input`] that counts the bytes. It has no buffer, and looks ahead at most one byte.

use std::cell::Cell;
use std::{fmt, io};

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::cursor::{Cursor, Parsed, Problem};
use super::fields::Member;
use crate::history::Value;

/// Reads the object at the cursor, and passes each member to `take`.
pub(super) fn object(
    cursor: &mut Cursor<'_>,
    take: impl FnMut(&mut Cursor<'_>, Member<'_>) -> Parsed<()>,
) -> Parsed<()> {
    let (text, start) = (cursor.text(), cursor.at());
    let read = &Cell::new(start);
    let mut values = Values {
        cursor,
        read,
        problem: None,
    };
    let mut parser = serde_json::Deserializer::from_reader(Input { text, read });
    let parsed = parser.deserialize_map(Members(&mut values, take));
    values.catch_up();
    parsed.map_err(|error| values.explain(&error, start))
}

/// A text, and the number of its bytes that have been read.
struct Input<'a> {
    text: &'a str,
    read: &'a Cell<usize>,
}

impl io::Read for Input<'_> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (&self.text.as_bytes()[self.read.get()..]).read(buffer)?;
        self.read.set(self.read.get() + length);
        Ok(length)
    }
}

/// Passes the members of an object to a function.
struct Members<'v, 'c, 'a, F>(&'v mut Values<'c, 'a>, F);

impl<'de, F> Visitor<'de> for Members<'_, '_, '_, F>
where
    F: FnMut(&mut Cursor<'_>, Member<'_>) -> Parsed<()>,
{
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self(values, mut take) = self;
        while let Some(name) = members.next_key_seed(&mut *values)? {
            let name = name.as_text().expect("the name of a member is a string");
            let is_gap = |byte: &&u8| **byte == b':' || byte.is_ascii_whitespace();
            let at = values.cursor.at() + values.cursor.rest().iter().take_while(is_gap).count();
            let value = members.next_value_seed(&mut *values)?;
            values.with(|cursor| take(cursor, Member { name, at, value }))?;
        }
        Ok(())
    }
}

/// Builds values within the limits of depth and memory.
struct Values<'c, 'a> {
    cursor: &'c mut Cursor<'a>,
    read: &'c Cell<usize>,
    /// The problem that has stopped the parser. An error of `serde` can carry only a text.
    problem: Option<Box<Problem>>,
}

impl Values<'_, '_> {
    /// Moves the cursor to the position of the parser.
    fn catch_up(&mut self) {
        let read = self.cursor.text().floor_char_boundary(self.read.get());
        self.cursor.advance(read - self.cursor.at());
    }

    /// Runs `step` at the position of the parser, and stops the parser if the step fails.
    fn with<T, E: de::Error>(
        &mut self,
        step: impl FnOnce(&mut Cursor<'_>) -> Parsed<T>,
    ) -> Result<T, E> {
        self.catch_up();
        step(self.cursor).map_err(|problem| {
            self.problem = Some(problem);
            E::custom("stopped")
        })
    }

    /// The problem behind an error of the parser, which began to read at `start`.
    fn explain(self, error: &serde_json::Error, start: usize) -> Box<Problem> {
        self.problem.unwrap_or_else(|| {
            let text = self.cursor.text();
            let lines = text[start..].split_inclusive('\n');
            let before: usize = lines
                .take(error.line().saturating_sub(1))
                .map(str::len)
                .sum();
            // The parser's column counts bytes, up to and including the wrong one.
            let at = (start + before + error.column()).saturating_sub(usize::from(!error.is_eof()));
            let said = error.to_string();
            let what = said
                .rsplit_once(" at line ")
                .map_or(&*said, |(what, _)| what);
            self.cursor.problem_at(text.floor_char_boundary(at), what)
        })
    }
}

impl<'de> DeserializeSeed<'de> for &mut Values<'_, '_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Values<'_, '_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E: de::Error>(self, truth: bool) -> Result<Value, E> {
        Ok(truth.into())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Value, E> {
        i64::try_from(number).map_or_else(|_| self.with(last_number), |fits| Ok(fits.into()))
    }

    fn visit_f64<E: de::Error>(self, _rounded: f64) -> Result<Value, E> {
        self.with(last_number)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.with(|cursor| {
            cursor
                .take_memory_for_text(text.len())
                .map(|()| text.into())
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        self.with(enter)?;
        let mut list = Vec::new();
        while let Some(element) = elements.next_element_seed(&mut *self)? {
            self.with(|cursor| cursor.take_memory(size_of::<Value>()))?;
            list.push(element);
        }
        self.cursor.leave();
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let start = self.with(enter)?;
        let mut entries = Vec::new();
        while let Some(key) = members.next_key_seed(&mut *self)? {
            self.with(|cursor| cursor.take_memory(size_of::<(Value, Value)>()))?;
            entries.push((key, members.next_value_seed(&mut *self)?));
        }
        self.cursor.leave();
        self.with(|cursor| cursor.map(start, entries))
    }
}

/// Enters the array or object whose bracket was just read. Returns the position of that bracket.
fn enter(cursor: &mut Cursor<'_>) -> Parsed<usize> {
    cursor.enter().map(|()| cursor.at() - 1)
}

/// The exact value of the number that was just read. The cursor may be one byte behind its end.
fn last_number(cursor: &mut Cursor<'_>) -> Parsed<Value> {
    let text = cursor
        .since(0)
        .trim_end_matches(|next: char| !next.is_ascii_digit());
    let before =
        text.trim_end_matches(|part| matches!(part, '0'..='9' | '+' | '-' | '.' | 'e' | 'E'));
    let written = &text[before.len()..];
    let number: f64 = written
        .parse()
        .map_err(|_| cursor.problem("this is not a number"))?;
    // JSON has one kind of numbers, so 1.0 is 1.
    let whole = number as i64;
    if whole as f64 == number && whole.unsigned_abs() < 1 << 53 {
        return Ok(whole.into());
    }
    if written.contains(['.', 'e', 'E']) {
        return Ok(number.into());
    }
    cursor.take_memory(written.len())?;
    Ok(Value::Number(written.into()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::cursor::DEPTH;
    use super::super::{ReadError, read};
    use super::*;

    fn value(text: &str) -> Result<Value, ReadError> {
        let event = format!(r#"{{"process":1,"type":"invoke","f":"write","value":{text}}}"#);
        Ok(read(event.as_bytes(), None)?.operations()[0].input.clone())
    }

    proptest! {
        #[test]
        fn floats_are_exact(number in proptest::num::f64::NORMAL) {
            prop_assume!(number.fract() != 0.0 || number > 1e16);
            prop_assert_eq!(value(&format!("{number:e}")), Ok(number.into()));
        }

        #[test]
        fn integers_beyond_64_bits_keep_their_digits(digits in "-?[1-9][0-9]{19,60}") {
            let both = value(&format!("[{digits},{digits} ]"));
            prop_assert_eq!(both, Ok(vec![Value::Number(digits.into()); 2].into()));
        }
    }

    #[test]
    fn values_nest_up_to_the_limit() {
        let nested = |depth| value(&("[".repeat(depth) + &"]".repeat(depth)));
        assert!(nested(DEPTH as usize).is_ok());
        for depth in [DEPTH as usize + 1, 100_000] {
            assert!(nested(depth).unwrap_err().problem.contains("deeper"));
        }
    }

    #[test]
    fn strings_and_numbers_follow_the_json_grammar() {
        assert_eq!(
            value(r#""a\u00e9\ud83d\ude00\n""#).unwrap(),
            Value::from("aé😀\n")
        );
        assert_eq!(
            value("9223372036854775807").unwrap(),
            Value::Integer(i64::MAX)
        );
        assert_eq!(
            value("-9223372036854775808").unwrap(),
            Value::Integer(i64::MIN)
        );
        assert_eq!(
            value("18446744073709551615").unwrap(),
            Value::Number("18446744073709551615".into())
        );
        assert_eq!(value("1.5e3").unwrap(), Value::Integer(1500));
        assert_eq!(value("1.5").unwrap(), Value::from(1.5));
        assert_eq!(value("1e300").unwrap(), Value::from(1e300));
        for number in ["0", "7", "999999999999999999", "1000000000000000000"] {
            for (sign, written) in [("", number.to_owned()), ("-", format!("-{number}"))] {
                let listed = value(&format!("[{written}, {sign}{number}]")).unwrap();
                let number: i64 = written.parse().unwrap();
                assert_eq!(listed, vec![Value::Integer(number); 2].into());
            }
        }
        assert_eq!(
            value("9999999999999999999").unwrap(),
            Value::Number("9999999999999999999".into())
        );
        for bad in ["[00]", "[01]", "[-01]", "[1.]", "[1e]", "[-]", "[1x]"] {
            assert!(value(bad).is_err(), "{bad}");
        }
    }
}
