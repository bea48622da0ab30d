//! Splits SQL into statements, and says what each needs.
//!
//! A wrong intent harms no data: a session refuses a write in a read, and a second statement.

use std::ops::Range;

/// The intent is sought in this many bytes, so that the search is brief.
const INTENT_BYTES: usize = 4 << 10;

/// What a statement needs when it begins a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// The statement probably only reads. `WITH` may turn out to write.
    Read,
    /// The statement is libSQL's `BEGIN TRANSACTION READONLY`, which SQLite does not know.
    BeginReadOnly,
    /// The statement may write, or begins a transaction that may.
    Write,
}

/// The places of the words, quoted texts and other signs of `sql`, without its comments.
fn tokens(sql: &str) -> impl Iterator<Item = Range<usize>> {
    let is_word = |sign: char| sign.is_ascii_alphanumeric() || sign == '_' || !sign.is_ascii();
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let (start, rest) = (end, &sql[end..]);
            let first = rest.chars().next()?;
            let behind = |skipped: usize, closing: &str| {
                let found = rest[skipped..].find(closing);
                found.map_or(rest.len(), |at| skipped + at + closing.len())
            };
            let (length, is_token) = match first {
                '-' if rest.starts_with("--") => (behind(2, "\n"), false),
                '/' if rest.starts_with("/*") => (behind(2, "*/"), false),
                '\'' | '"' | '`' => (behind(1, &rest[..1]), true),
                '[' => (behind(1, "]"), true),
                _ if is_word(first) => (rest.find(|it| !is_word(it)).unwrap_or(rest.len()), true),
                _ => (1, !first.is_ascii_whitespace()),
            };
            end += length;
            if is_token {
                return Some(start..end);
            }
        }
    })
}

/// Whether a statement begins with these words.
pub(crate) fn begins_with(sql: &str, words: &[&str]) -> bool {
    let mut tokens = tokens(sql).map(|place| &sql[place]);
    let mut words = words.iter();
    words.all(|word| {
        tokens
            .next()
            .is_some_and(|it| it.eq_ignore_ascii_case(word))
    })
}

/// Whether the text is one `VACUUM` of the database itself, without `INTO`.
pub(crate) fn is_vacuum(sql: &str) -> bool {
    let is_filler = |token: &str| token == ";" || token.eq_ignore_ascii_case("main");
    begins_with(sql, &["VACUUM"]) && tokens(sql).skip(1).all(|place| is_filler(&sql[place]))
}

fn creates_trigger(sql: &str) -> bool {
    let temporary = |word| begins_with(sql, &["CREATE", word, "TRIGGER"]);
    begins_with(sql, &["CREATE", "TRIGGER"]) || temporary("TEMP") || temporary("TEMPORARY")
}

/// Guesses the intent of one statement from its first words.
#[must_use]
pub fn intent(sql: &str) -> Intent {
    let sql = &sql[..sql.floor_char_boundary(INTENT_BYTES)];
    let reads = ["SELECT", "VALUES", "WITH", "EXPLAIN"];
    if reads.into_iter().any(|word| begins_with(sql, &[word])) {
        Intent::Read
    } else if begins_with(sql, &["BEGIN", "TRANSACTION", "READONLY"])
        || begins_with(sql, &["BEGIN", "READONLY"])
    {
        Intent::BeginReadOnly
    } else {
        Intent::Write
    }
}

/// Splits a script into the statements that a semicolon ends, and the rest. The rest is empty if it
/// has only comments.
#[must_use]
pub fn split(script: &str) -> (Vec<&str>, &str) {
    let mut statements = Vec::new();
    // Where the current statement begins, and whether it creates a trigger.
    let mut current = None;
    let mut last = ["", ""];
    for place in tokens(script) {
        let token = &script[place.clone()];
        if current.is_none() && token == ";" {
            continue;
        }
        let (start, is_trigger) =
            *current.get_or_insert_with(|| (place.start, creates_trigger(&script[place.start..])));
        let is_behind_body = last[0] == ";" && last[1].eq_ignore_ascii_case("END");
        if token == ";" && (!is_trigger || is_behind_body) {
            statements.push(&script[start..place.end]);
            current = None;
        }
        last = [last[1], token];
    }
    (
        statements,
        current.map_or("", |(start, _)| &script[start..]),
    )
}

/// The places of all statements of a whole script. The last one needs no semicolon.
#[must_use]
pub fn places(script: &str) -> Vec<Range<usize>> {
    let (statements, rest) = split(script);
    let place = |sql: &str| {
        let start = sql.as_ptr().addr() - script.as_ptr().addr();
        start..start + sql.len()
    };
    let all = statements.into_iter().chain([rest]);
    all.filter(|sql| !sql.is_empty()).map(place).collect()
}
