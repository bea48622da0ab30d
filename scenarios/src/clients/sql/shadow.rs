//! The same statements on one plain SQLite.
//!
//! The shadow commits the transactions in the order of the table of commits. It runs every other
//! transaction at the place that this one has found, and rolls it back. All results have to be
//! those that the clients got. So a stale read shows one whole state too, and the last transaction
//! finds the same rows in all tables.

use std::collections::{BTreeMap, BTreeSet};

use quorate_jepsen_style::check::Report;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode};

use super::judge::blame;
use super::record::{Call, Rows, Statement};
use super::transaction::SCHEMA;

/// The most characters of a row that a failure shows.
const SHOWN: usize = 200;

/// Compares the results of all `calls` with those of the shadow.
pub(super) fn compare(calls: &[Call], commits: &[&Call]) -> Result<(), Report> {
    let shadow = Connection::open_in_memory().map_err(|error| broken(&error))?;
    let control = |sql| shadow.execute_batch(sql).map_err(|error| broken(&error));
    control(SCHEMA)?;
    let committed = BTreeSet::from_iter(commits.iter().map(|call| call.number()));
    let mut others: BTreeMap<usize, Vec<&Call>> = BTreeMap::new();
    for call in calls.iter().filter(|it| !committed.contains(&it.number())) {
        if let Some(place) = call.found() {
            others.entry(place).or_default().push(call);
        }
    }
    for place in 0..=commits.len() {
        for call in others.remove(&place).unwrap_or_default() {
            control("BEGIN")?;
            for statement in call.statements.iter().take_while(|it| it.result.is_some()) {
                repeat(&shadow, call, statement, &commits[..place])?;
            }
            control("ROLLBACK")?;
        }
        if let Some(call) = commits.get(place) {
            for statement in &call.statements {
                repeat(&shadow, call, statement, &commits[..place])?;
            }
        }
    }
    match others.into_iter().next() {
        Some((place, calls)) => {
            let length = commits.len();
            let reason = format!("a transaction found {place} commits, and only {length} exist");
            Err(blame(calls[0], reason))
        }
        None => Ok(()),
    }
}

pub(super) fn broken(error: &rusqlite::Error) -> Report {
    Report::unknown(format!("the shadow does not work: {error}"))
}

/// Runs a statement again. One without a result belongs to a commit, and so has to succeed.
fn repeat(
    shadow: &Connection,
    call: &Call,
    statement: &Statement,
    before: &[&Call],
) -> Result<(), Report> {
    let expected = query(shadow, &statement.sql).map_err(|error| match error.sqlite_error_code() {
        Some(ErrorCode::ConstraintViolation) => "SQLITE_CONSTRAINT".to_owned(),
        _ => error.to_string(),
    });
    let (got, expected) = match (&statement.result, &expected) {
        (None, Ok(_)) => return Ok(()),
        // The judge of errors knows the other transactions.
        (Some(Err(code)), _) if code.starts_with("SQLITE_BUSY") => return Ok(()),
        (Some(got), _) if *got == expected => return Ok(()),
        (Some(Ok(got)), Ok(expected)) => {
            let same = got.iter().zip(expected).take_while(|(a, b)| a == b).count();
            let row = |rows: &Rows| format!("row {} {:?}", same + 1, rows.get(same));
            (row(got), row(expected))
        }
        (got, _) => (format!("{got:?}"), format!("{expected:?}")),
    };
    let (place, last) = (
        before.len(),
        before.iter().rev().take(3).map(|it| &it.operation),
    );
    let reason = format!("a plain SQLite gives another result after {place} commits");
    Err(blame(call, reason)
        .citing(last, "committed just before")
        .with_evidence([
            format!("the statement: {}", statement.sql),
            format!("the cluster: {got:.SHOWN$}"),
            format!("a plain SQLite: {expected:.SHOWN$}"),
        ]))
}

pub(super) fn query(shadow: &Connection, sql: &str) -> rusqlite::Result<Rows> {
    let mut statement = shadow.prepare(sql)?;
    let columns = statement.column_count();
    let text = |value: ValueRef<'_>| match value {
        ValueRef::Null => String::new(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into(),
    };
    let rows = statement.query_map([], |row| {
        (0..columns).map(|it| row.get_ref(it).map(text)).collect()
    })?;
    rows.collect()
}
