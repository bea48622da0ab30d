//! Whether the stored pages of a database make a database. Only simulators ask.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::proto::store::SqlDatabase;
use rusqlite::Connection;

use crate::hrana::{Statement, Value};
use crate::{Limits, Mode, Pages, Session, SqlError, store};

/// A whole database in memory.
struct Loaded(Vec<Bytes>);

impl Pages for Loaded {
    fn count(&self) -> u32 {
        self.0.len() as u32
    }

    fn page(&self, number: u32) -> Result<Bytes, SqlError> {
        Ok(self.0[number as usize - 1].clone())
    }
}

/// The first flaw that SQLite finds in `database`, in words. This reads all pages into memory.
///
/// # Errors
/// When the store cannot be read.
pub fn first_flaw(store: &Connection, database: &SqlDatabase) -> rusqlite::Result<Option<String>> {
    let (name, mut pages) = (&database.name, Vec::new());
    for number in 1..=database.pages {
        match store::page(store, database, number)? {
            Some(page) => pages.push(page),
            None => return Ok(Some(format!("the SQL database {name} lacks page {number}"))),
        }
    }
    let finding = check(Arc::new(Loaded(pages))).unwrap_or_else(|error| error.to_string());
    Ok((finding != "ok").then(|| format!("the SQL database {name} is damaged: {finding}")))
}

fn check(pages: Arc<dyn Pages>) -> Result<String, SqlError> {
    let mut session = Session::open(Arc::clone(&pages), Limits::default())?;
    session.begin(pages, Mode::Read);
    let sql = "PRAGMA integrity_check(1)";
    let result = session.run(sql, &Statement::default(), &mut (1 << 20))?;
    Ok(match &result.rows.concat()[..] {
        [Value::Text { value }] => value.replace('\n', " "),
        other => format!("{other:?}"),
    })
}
