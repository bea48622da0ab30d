//! The rows in which the states of two nodes differ. A digest says only that they differ.

use std::collections::{BTreeMap, BTreeSet};

use quorate::state::StateError;
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use super::Cluster;
use crate::engine::Engine;
use crate::trace::Digest;

/// The most rows that are reported for a pair of nodes.
const MOST_ROWS: usize = 8;
/// The most bytes of a column that are shown.
const MOST_BYTES: usize = 60;

/// Tables that hold columns or rows of one node alone, with the queries for their replicated part.
/// Of the history only the versions after the compacted revision are the same everywhere. The
/// last four bytes of a stored value are its checksum.
const PARTLY_LOCAL: [(&str, &str); 5] = [
    // The row of a database shows a difference. Obsolete pages are a matter of each node.
    ("sql_pages", "SELECT db FROM sql_pages LIMIT 0"),
    ("sql_garbage", "SELECT db FROM sql_garbage LIMIT 0"),
    (
        "keys",
        "SELECT keys.key, head >> 22 AS revision, keys.created, keys.version, keys.lease,
                substr(value, 1, length(value) - 4) AS value
         FROM keys LEFT JOIN history ON position = head WHERE keys.version > 0",
    ),
    (
        "history",
        "SELECT position, key, position >> 22 AS revision, created, version, lease,
                substr(value, 1, length(value) - 4) AS value
         FROM history WHERE position >> 22 > (SELECT compacted FROM mark)",
    ),
    (
        "mark",
        "SELECT id, revision, compacted, live, clock FROM mark",
    ),
];

/// The columns of a row by name, each in words.
type Row = Vec<(String, String)>;
/// All rows of a state, with their tables. The first column of a row identifies it.
type Rows = BTreeSet<(String, Row)>;

impl<E: Engine> Cluster<'_, E> {
    /// The rows in which the states of two nodes differ now, one on a line. Nodes that have applied
    /// different entries differ rightly, so the caller has to exclude that case.
    pub fn difference(&mut self, one: u16, other: u16) -> Vec<String> {
        match (self.rows(one), self.rows(other)) {
            (Ok(ours), Ok(theirs)) => compare([(one, &ours), (other, &theirs)]),
            (Err(why), _) | (_, Err(why)) => vec![format!("a state cannot be read: {why}")],
        }
    }

    fn rows(&mut self, number: u16) -> Result<Rows, String> {
        let read = self.on(number, |replica| async move {
            let readers = replica.readers().await?;
            let read = readers.map(|readers| {
                readers.with(|reader| Ok::<_, StateError>(rows(reader.connection())?))
            });
            read.transpose()
        });
        let read = read.map_err(|failure| format!("{failure:?}"))?;
        let read = read.map_err(|error| error.to_string())?;
        read.ok_or_else(|| format!("the state of n{number} is not open"))
    }
}

fn rows(connection: &Connection) -> rusqlite::Result<Rows> {
    let tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'staged%'";
    let mut tables = connection.prepare(tables)?;
    let mut all = Rows::new();
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?;
        let query = match PARTLY_LOCAL.iter().find(|(name, _)| *name == table) {
            Some((_, query)) => (*query).to_owned(),
            None => format!("SELECT * FROM {table}"),
        };
        let mut query = connection.prepare(&query)?;
        let names: Vec<String> = query.column_names().map(Into::into).collect();
        let mut found = query.query([])?;
        while let Some(row) = found.next()? {
            let columns = names.iter().enumerate();
            let columns = columns.map(|(at, name)| Ok((name.clone(), words(row.get_ref(at)?))));
            all.insert((table.clone(), columns.collect::<rusqlite::Result<Row>>()?));
        }
    }
    Ok(all)
}

fn words(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Null => "null".to_owned(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) if bytes.len() > MOST_BYTES => {
            let (shown, digest) = (bytes[..MOST_BYTES].escape_ascii(), Digest::of(bytes));
            format!("\"{shown}…\" ({} bytes, digest {digest})", bytes.len())
        }
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => format!("\"{}\"", bytes.escape_ascii()),
    }
}

/// A line for each row that only one of the states has. Keys come first, because clients see them.
fn compare(states: [(u16, &Rows); 2]) -> Vec<String> {
    let mut found: BTreeMap<(bool, String), Vec<String>> = BTreeMap::new();
    for ((node, ours), (_, theirs)) in states.iter().zip(states.iter().rev()) {
        for (table, row) in ours.difference(theirs) {
            let columns = row[1..]
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            let columns = columns.collect::<Vec<_>>().join(" ");
            let place = format!("table {table}, {} {}", row[0].0, row[0].1);
            let sides = found.entry((table != "keys", place)).or_default();
            sides.push(format!("only n{node} has {columns}"));
        }
    }
    let found = found.iter().take(MOST_ROWS);
    found
        .map(|((_, place), sides)| format!("{place}: {}", sides.join("; ")))
        .collect()
}
