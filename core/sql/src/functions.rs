//! Replaces the functions of SQLite whose time is the product of two lengths.
//!
//! The replacements take about linear time, and give the same results, also for text that is not
//! UTF-8. `json_patch` stays SQLite's own, behind a limit on the product.

use std::borrow::Cow;
use std::ffi::CStr;

use memchr::memmem;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ffi};

use crate::heap;
use crate::scalar::{self, Argument, Body, Output};

/// The largest product of the keys of a patch and the bytes of both documents.
const PATCH_WORK: usize = 1 << 30;
/// `trim` tries each of its characters if they have at most this many bytes.
const SHORT_SET_BYTES: usize = 64;
/// The longest set of characters. Its memory is outside SQLite's heap.
const SET_BYTES: usize = 1 << 20;

static FUNCTIONS: [(&CStr, i32, Body); 8] = [
    (c"instr", 2, instr),
    (c"replace", 3, replace),
    (c"ltrim", 2, |it, _| trim(it, &[Side::Left])),
    (c"rtrim", 2, |it, _| trim(it, &[Side::Right])),
    (c"trim", 2, |it, _| trim(it, &[Side::Left, Side::Right])),
    (c"unhex", 2, unhex),
    (c"json_patch", 2, |it, _| {
        patch(it, "SELECT json_patch(?, ?)")
    }),
    (c"jsonb_patch", 2, |it, _| {
        patch(it, "SELECT jsonb_patch(?, ?)")
    }),
];

#[derive(Clone, Copy)]
enum Side {
    Left,
    Right,
}

pub(crate) fn replace_all(connection: &Connection) -> rusqlite::Result<()> {
    let mut all = FUNCTIONS.iter();
    all.try_for_each(|(name, count, body)| scalar::create(connection, name, *count, body))
}

fn is_continuation(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}

fn before_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Cuts a text into characters. For SQLite a first byte takes all continuation bytes behind it.
fn characters(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (first, rest) = text.split_first()?;
        let tail = rest
            .iter()
            .take_while(|it| *first >= 0xc0 && is_continuation(**it));
        text.split_off(..=tail.count())
    })
}

/// The number by which SQLite compares a character.
fn code_point(character: &[u8]) -> u32 {
    let first = character[0];
    if first < 0xc0 {
        return first.into();
    }
    let high = u32::from(first) & (0xff >> first.leading_ones());
    let append = |code: u32, byte: &u8| code << 6 | u32::from(byte & 0x3f);
    match character[1..].iter().fold(high, append) {
        ..0x80 | 0xd800..0xe000 => char::REPLACEMENT_CHARACTER.into(),
        code => code,
    }
}

fn instr<'a>(arguments: &[Argument<'a>], _: usize) -> Option<Output<'a>> {
    let (text, sought) = (arguments[0].bytes?, arguments[1].bytes?);
    let is_text = !(arguments[0].is_blob && arguments[1].is_blob);
    let begins = |byte: &&u8| !(is_text && is_continuation(**byte));
    let place = if text.starts_with(sought) {
        Some(0)
    } else {
        memmem::find(text, sought).filter(|_| begins(&&sought[0]))
    };
    let number = |place| 1 + text.iter().skip(1).take(place).filter(begins).count();
    Some(Output::Integer(place.map_or(0, number)))
}

fn replace<'a>(arguments: &[Argument<'a>], longest: usize) -> Option<Output<'a>> {
    let (text, old) = (arguments[0].bytes?, arguments[1].bytes?);
    if before_nul(old).is_empty() {
        return Some(Output::Text(text.into()));
    }
    let (new, mut result, mut done) = (arguments[2].bytes?, Vec::new(), 0);
    for place in memmem::find_iter(text, old) {
        result.extend_from_slice(&text[done..place]);
        if result.len() + new.len() > longest {
            return Some(too_big("string or blob too big"));
        }
        result.extend_from_slice(new);
        done = place + old.len();
    }
    result.extend_from_slice(&text[done..]);
    Some(Output::Text(result.into()))
}

fn trim<'a>(arguments: &[Argument<'a>], sides: &[Side]) -> Option<Output<'a>> {
    let (mut text, set) = (arguments[0].bytes?, before_nul(arguments[1].bytes?));
    let is_short = set.len() <= SHORT_SET_BYTES;
    if !is_short && (set.len() > SET_BYTES || str::from_utf8(set).is_err()) {
        return Some(too_big("too many characters to trim"));
    }
    let mut set: Vec<_> = characters(set).collect();
    if !is_short {
        // In UTF-8 at most one character fits, so their order does not matter.
        set.sort_unstable();
        set.dedup();
    }
    for side in sides {
        let cut = |text: &'a [u8], length: usize| match side {
            Side::Left => text.split_at_checked(length),
            Side::Right => {
                let (rest, end) = text.split_at(text.len().checked_sub(length)?);
                Some((end, rest))
            }
        };
        let is_in_set = |(end, _): &(&[u8], _)| set.binary_search(end).is_ok();
        while let Some((_, rest)) = match is_short {
            true => (set.iter()).find_map(|it| cut(text, it.len()).filter(|(end, _)| end == it)),
            false => (1..=4).find_map(|length| cut(text, length).filter(is_in_set)),
        } && !crate::interrupt::is_set()
        {
            text = rest;
        }
    }
    Some(Output::Text(text.into()))
}

fn unhex<'a>(arguments: &[Argument<'a>], _: usize) -> Option<Output<'a>> {
    let (text, set) = (before_nul(arguments[0].bytes?), arguments[1].bytes?);
    if set.len() > SET_BYTES {
        return Some(too_big("too many characters to ignore"));
    }
    let mut ignored: Vec<_> = characters(set).map(code_point).collect();
    ignored.sort_unstable();
    let digit = |character: &[u8]| char::from(character[0]).to_digit(16);
    let (mut text, mut bytes) = (characters(text), Vec::new());
    while let Some(character) = text.next() {
        match digit(character) {
            Some(high) => bytes.push((high << 4 | digit(text.next()?)?) as u8),
            None => _ = ignored.binary_search(&code_point(character)).ok()?,
        }
    }
    Some(Output::Blob(bytes))
}

fn patch<'a>(arguments: &[Argument<'a>], sql: &str) -> Option<Output<'a>> {
    thread_local! {
        /// A connection on which SQLite's own function still has its name.
        static PLAIN: rusqlite::Result<Connection> = heap::uncounted(Connection::open_in_memory);
    }
    let (target, patch) = (arguments[0].bytes?, arguments[1].bytes.unwrap_or_default());
    let keys = match arguments[1].is_blob {
        true => patch.len() / 2,
        false => memchr::memchr_iter(b':', patch).count(),
    };
    if keys.saturating_mul(target.len() + patch.len()) > PATCH_WORK {
        return Some(too_big(
            "the patch has too many keys for a document of this size",
        ));
    }
    let values = [0, 1].map(|place| arguments[place].value());
    let read = |row: &rusqlite::Row<'_>| {
        Ok(match heap::granted(|| row.get_ref(0))? {
            ValueRef::Text(text) => Some(Output::Json(text.to_vec())),
            ValueRef::Blob(bytes) => Some(Output::Blob(bytes.to_vec())),
            _ => None,
        })
    };
    let failed =
        |why: &rusqlite::Error| Some(Output::Error(ffi::SQLITE_ERROR, why.to_string().into()));
    PLAIN.with(|plain| match plain {
        Ok(plain) => (plain.query_row(sql, values, read)).unwrap_or_else(|why| failed(&why)),
        Err(why) => failed(why),
    })
}

fn too_big(why: &'static str) -> Output<'static> {
    Output::Error(ffi::SQLITE_TOOBIG, Cow::Borrowed(why))
}
