//! Splits SQL into statements, and says what each needs.
//!
//! A wrong intent harms no data: a session refuses a write in a read, and a second statement.

use std::ops::Range;

/// The intent is sought in this many bytes, so that the search is brief.
const INTENT_BYTES: usize = 4 << 10;

/// What the words of a statement say for certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// The statement only reads.
    Read,
    /// The statement inserts, updates or deletes rows.
    Change,
    /// The statement is a deferred `BEGIN`, and nothing else.
    Begin,
    /// The same for libSQL's `BEGIN TRANSACTION READONLY`, which SQLite does not know.
    BeginReadOnly,
    /// The same for `BEGIN IMMEDIATE` and `BEGIN EXCLUSIVE`.
    BeginImmediate,
    /// The statement may commit a transaction, and changes nothing itself.
    Commit,
    /// The statement may roll a transaction back.
    Rollback,
    /// Only SQLite can tell.
    Other,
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
                // SQLite skips these too.
                '\u{feff}' | '\x0b' => (first.len_utf8(), false),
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

/// The tokens of `sql` without their quotes, and their places.
pub(crate) fn names(sql: &str) -> impl Iterator<Item = (String, Range<usize>)> {
    let mut tokens = tokens(sql)
        .skip_while(|it| &sql[it.clone()] == ";")
        .peekable();
    std::iter::from_fn(move || {
        let mut place = tokens.next()?;
        let mut quotes = ["'", "\"", "`"].into_iter();
        let Some(quote) = quotes.find(|it| sql[place.start..].starts_with(it)) else {
            return Some((
                sql[place.clone()].trim_matches(['[', ']']).to_owned(),
                place,
            ));
        };
        // A doubled quote has cut the name into two tokens.
        while sql[place.end..].starts_with(quote) {
            place.end = tokens.next()?.end;
        }
        let inner = &sql[place.start + 1..place.end];
        let inner = inner.strip_suffix(quote).unwrap_or(inner);
        Some((inner.replace(&quote.repeat(2), quote), place))
    })
}

/// A name as a part of a statement.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// If the text is one pragma: its name in lower case, and the text without its argument.
pub(crate) fn pragma(sql: &str) -> Option<(String, &str)> {
    let mut words = names(sql);
    words
        .next()
        .filter(|it| it.0.eq_ignore_ascii_case("PRAGMA") && places(sql).len() == 1)?;
    let (name, place) = match (words.next()?, words.next()) {
        (_, Some((dot, _))) if dot == "." => words.next()?,
        (first, _) => first,
    };
    Some((name.to_ascii_lowercase(), &sql[..place.end]))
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
    let mut words = names(sql).map(|it| it.0.to_ascii_lowercase());
    words.next().is_some_and(|it| it == "vacuum") && words.all(|it| it == ";" || it == "main")
}

fn creates_trigger(sql: &str) -> bool {
    let temporary = |word| begins_with(sql, &["CREATE", word, "TRIGGER"]);
    begins_with(sql, &["CREATE", "TRIGGER"]) || temporary("TEMP") || temporary("TEMPORARY")
}

/// The intent of one statement. Its time follows the length of the text.
#[must_use]
pub fn intent(sql: &str) -> Intent {
    let words = tokens(sql)
        .map(|place| &sql[place])
        .skip_while(|word| *word == ";");
    let mut words = words.map(str::to_ascii_uppercase).peekable();
    let is_change = |word: &str| matches!(word, "INSERT" | "UPDATE" | "DELETE" | "REPLACE");
    match words.next().unwrap_or_default().as_str() {
        "SELECT" | "VALUES" | "EXPLAIN" => Intent::Read,
        "COMMIT" | "END" | "RELEASE" => Intent::Commit,
        "PRAGMA"
            if pragma(sql).is_some_and(|(name, _)| is_query(&name) || name == "foreign_keys") =>
        {
            Intent::Read
        }
        "ROLLBACK" => Intent::Rollback,
        // A name of a parameter may hide a quote from `tokens`, as in `$a(')`.
        "WITH"
            if !sql.split(|it: char| !it.is_ascii_alphabetic()).any(|word| {
                ["INTO", "UPDATE", "DELETE"]
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case(word))
            }) =>
        {
            Intent::Read
        }
        "BEGIN" => {
            let mut takes = |word: &str| words.next_if(|it| it == word).is_some();
            let is_immediate = takes("IMMEDIATE") || takes("EXCLUSIVE");
            let _ = (is_immediate || takes("DEFERRED"), takes("TRANSACTION"));
            let is_read_only = takes("READONLY");
            match (words.all(|word| word == ";"), is_immediate, is_read_only) {
                (true, false, false) => Intent::Begin,
                (true, false, true) => Intent::BeginReadOnly,
                (true, true, false) => Intent::BeginImmediate,
                _ => Intent::Other,
            }
        }
        word if is_change(word) => Intent::Change,
        _ => Intent::Other,
    }
}

/// Whether the pragma of this name, in lower case, only reads, whatever its argument.
pub(crate) fn is_query(pragma: &str) -> bool {
    ["info", "_list", "_check"]
        .iter()
        .any(|end| pragma.ends_with(end))
}

/// As [`intent`], in a short time. Of a long text it knows only whether it changes rows.
#[must_use]
pub fn brief_intent(sql: &str) -> Intent {
    match intent(&sql[..sql.floor_char_boundary(INTENT_BYTES)]) {
        intent if intent == Intent::Change || sql.len() <= INTENT_BYTES => intent,
        _ => Intent::Other,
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
