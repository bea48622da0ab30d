//! libSQL's `ALTER TABLE t ALTER COLUMN a TO a …`, which replaces the definition of a column.
//!
//! The text of the table changes in `sqlite_schema`, as in libSQL. Unlike libSQL, this also
//! converts and checks the rows, so that the database still passes `integrity_check`.

use std::ops::Range;

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, Connection, OptionalExtension as _};

use crate::error::SqlError;
use crate::heap;
use crate::script::{begins_with, names, quoted};

/// All that decides how the rows and keys of the table `?1` are stored.
const LAYOUT: &str = "SELECT sql, json_array(
    (SELECT json_group_array(name) FROM sqlite_schema),
    (SELECT json_group_array(json_array(lower(name), pk, hidden)) FROM pragma_table_xinfo(?1)),
    (SELECT json_group_array(json_array(list.name, cid, desc, iif(origin = 'pk' AND key, coll)))
        FROM pragma_index_list(?1) AS list, pragma_index_xinfo(list.name))
    ) FROM sqlite_schema WHERE name = ?1";

/// Counts the rows without a parent, in the table `?1` and in its children.
const ORPHANS: &str =
    "SELECT coalesce(sum((SELECT count(*) FROM pragma_foreign_key_check(name, 'main'))), 0)
    FROM main.sqlite_schema WHERE type = 'table' AND (name = ?1 OR EXISTS
        (SELECT 1 FROM pragma_foreign_key_list(name, 'main') WHERE [table] = ?1 COLLATE NOCASE))";

/// One such statement.
pub(crate) struct AlterColumn<'a> {
    table: String,
    column: String,
    definition: &'a str,
}

fn refused(why: impl std::fmt::Display) -> SqlError {
    SqlError::new("SQLITE_ERROR", why)
}

impl<'a> AlterColumn<'a> {
    /// `None` if `sql` is another statement.
    pub(crate) fn parse(sql: &'a str) -> Option<Self> {
        begins_with(sql, &["ALTER", "TABLE"]).then_some(())?;
        let mut words = names(sql).skip(2).peekable();
        let mut table = words.next()?.0;
        if table.eq_ignore_ascii_case("main") && words.next_if(|it| it.0 == ".").is_some() {
            table = words.next()?.0;
        }
        words.next_if(|it| it.0.eq_ignore_ascii_case("ALTER"))?;
        words.next_if(|it| sql[it.1.clone()].eq_ignore_ascii_case("COLUMN"));
        let column = words.next()?.0;
        words.next_if(|it| it.0.eq_ignore_ascii_case("TO"))?;
        let place = item(sql, &mut words)?;
        let is_whole = names(&sql[place.end..]).all(|it| it.0 == ";");
        is_whole.then(|| Self {
            table,
            column,
            definition: &sql[place],
        })
    }

    /// Changes the column. The caller turns triggers and the actions of foreign keys off, and rolls
    /// back after an error. `store` replaces the text of the table of a name.
    pub(crate) fn run(
        &self,
        connection: &Connection,
        checks_keys: bool,
        store: impl FnOnce(&str, &str) -> rusqlite::Result<()>,
    ) -> Result<(), SqlError> {
        let find = "SELECT name, sql FROM main.sqlite_schema
            WHERE type = 'table' AND rootpage > 0 AND name = ?1 COLLATE NOCASE
            AND NOT EXISTS (SELECT 1 FROM temp.sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE)";
        let found =
            connection.query_row(find, [&self.table], |row| heap::granted(|| row.try_into()));
        let missing = || {
            refused(format!(
                "no such table, or it has temporary parts: {}",
                self.table
            ))
        };
        let (name, old): (String, String) = found.optional()?.ok_or_else(missing)?;
        let new = self.edited(&old);
        let new = new.ok_or_else(|| refused(format!("no such column: {}", self.column)))?;
        let (new, layout) = created(&name, &new)?;
        if layout != created(&name, &old)?.1 {
            return Err(refused(
                "ALTER COLUMN cannot change a name, PRIMARY KEY, UNIQUE, AUTOINCREMENT or GENERATED",
            ));
        }
        let (table, column) = (quoted(&name), quoted(&self.column));
        let rewrite = format!("UPDATE OR ABORT main.{table} SET {column} = {column}");
        let orphans = || {
            checks_keys
                .then(|| connection.query_row(ORPHANS, [&name], |row| row.get::<_, i64>(0)))
                .transpose()
        };
        let before = orphans()?;
        // A row from before `ADD COLUMN` lacks the value, and would take on the new default.
        connection.execute_batch(&rewrite)?;
        store(&name, &new)?;
        connection.execute_batch(&format!("REINDEX main.{table}; {rewrite}"))?;
        if orphans()? > before {
            return Err(SqlError::new(
                "SQLITE_CONSTRAINT",
                "FOREIGN KEY constraint failed",
            ));
        }
        let check = format!("PRAGMA main.integrity_check({table})");
        match connection.query_row(&check, [], |row| heap::granted(|| row.get::<_, String>(0)))? {
            finding if finding == "ok" => Ok(()),
            finding => Err(SqlError::new("SQLITE_CONSTRAINT", finding)),
        }
    }

    /// The statement that creates the table, with the new definition.
    fn edited(&self, old: &str) -> Option<String> {
        let mut words = names(old).peekable();
        words.find(|it| &old[it.1.clone()] == "(")?;
        loop {
            let is_sought = words.peek()?.0.eq_ignore_ascii_case(&self.column);
            let place = item(old, &mut words)?;
            if is_sought {
                return Some([&old[..place.start], self.definition, &old[place.end..]].concat());
            }
        }
    }
}

/// Takes one item of a list and the sign that ends it. Returns the place of the item.
fn item(sql: &str, words: impl Iterator<Item = (String, Range<usize>)>) -> Option<Range<usize>> {
    let (mut whole, mut depth) = (None, 0);
    for (_, place) in words {
        match &sql[place.clone()] {
            "," | ")" | ";" if depth == 0 => break,
            "(" => depth += 1,
            ")" => depth -= 1,
            _ => {}
        }
        whole.get_or_insert(place.clone()).end = place.end;
    }
    whole
}

/// Creates a table in an empty database. Returns its text as SQLite stores it, and its layout.
fn created(name: &str, sql: &str) -> rusqlite::Result<(String, String)> {
    let empty = Connection::open_in_memory()?;
    // This connection has no authorizer, so it never prepares a second statement of the text.
    if let Some(mut create) = Batch::new(&empty, sql).next()? {
        create.raw_execute()?;
    }
    empty.query_row(LAYOUT, [name], |row| heap::granted(|| row.try_into()))
}
