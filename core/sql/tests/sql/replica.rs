//! A store with one database, as a node's state keeps it.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_base::proto::store::sql_command::Action;
use quorate_base::proto::store::{LogId, SqlCommand, SqlCreate, SqlDatabase};
use quorate_sql::hrana::{Statement, Value};
use quorate_sql::store::{self, Refusal};
use quorate_sql::{Limits, Mode, Mvcc, Pages, Pin, Session, SqlError, patch, script};
use rusqlite::Connection;

pub(crate) struct Replica {
    connection: Arc<Mutex<Connection>>,
    pub(crate) mvcc: Mvcc,
    pub(crate) term: u64,
}

pub(crate) struct View {
    connection: Arc<Mutex<Connection>>,
    pub(crate) database: SqlDatabase,
    pub(crate) pin: Pin,
}

impl Pages for View {
    fn count(&self) -> u32 {
        self.database.pages
    }

    fn page(&self, number: u32) -> Result<Bytes, SqlError> {
        let page = store::page(&self.connection.lock().unwrap(), &self.database, number)?;
        page.ok_or_else(|| SqlError::unavailable("the page is gone"))
    }
}

impl Replica {
    /// Creates the tables and the database.
    pub(crate) fn in_memory() -> Self {
        let connection = Connection::open_in_memory().unwrap();
        let mark = "CREATE TABLE mark (applied); INSERT INTO mark VALUES (0)";
        connection.execute_batch(quorate_sql::tables!("")).unwrap();
        connection.execute_batch(mark).unwrap();
        let replica = Self {
            connection: Arc::new(Mutex::new(connection)),
            mvcc: Mvcc::default(),
            term: 1,
        };
        let create = Action::Create(SqlCreate::default());
        replica.apply(create).unwrap().unwrap();
        replica
    }

    pub(crate) fn store(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock().unwrap()
    }

    pub(crate) fn applied(&self) -> rusqlite::Result<u64> {
        self.store()
            .query_row("SELECT applied FROM mark", [], |row| row.get(0))
    }

    /// Applies the next entry.
    pub(crate) fn apply(&self, action: Action) -> rusqlite::Result<Result<(), Refusal>> {
        let (term, applied) = (self.term, self.applied()?);
        let command = SqlCommand {
            database: "db".to_owned(),
            action: Some(action),
        };
        let connection = self.store();
        let transaction = connection.unchecked_transaction()?;
        let at = LogId {
            term,
            index: applied + 1,
        };
        let outcome = store::apply(&transaction, at, &command, &self.mvcc)?;
        transaction.execute("UPDATE mark SET applied = ?1", [at.index])?;
        transaction.commit()?;
        self.mvcc.committed();
        Ok(outcome.map(drop))
    }

    pub(crate) fn view(&self) -> Arc<View> {
        let (database, pin) = self.mvcc.open(&self.store(), "db").unwrap().unwrap();
        Arc::new(View {
            pin,
            connection: Arc::clone(&self.connection),
            database,
        })
    }

    /// Runs a script on the overlay, and returns the entries for its changes.
    pub(crate) fn prepare(
        &self,
        session: &mut Session,
        sql: &str,
    ) -> Result<Vec<Action>, SqlError> {
        let view = self.view();
        session.begin(view.clone(), Mode::Write);
        run(session, sql)?;
        let Some(layer) = session.end()? else {
            return Ok(Vec::new());
        };
        let id = crc32fast::hash(sql.as_bytes()).into();
        let parts = patch::parts(&view.database, &*view, &layer, id)?;
        Ok(parts.into_iter().map(Action::Change).collect())
    }

    /// Runs a script and applies its changes.
    pub(crate) fn commit(&self, sql: &str) {
        for entry in self.prepare(&mut self.session(), sql).unwrap() {
            self.apply(entry).unwrap().unwrap();
        }
    }

    pub(crate) fn session(&self) -> Session {
        Session::open(self.view(), Limits::default()).unwrap()
    }
}

/// Runs a script. Returns the values of its last statement, separated by spaces.
pub(crate) fn run(session: &mut Session, sql: &str) -> Result<String, SqlError> {
    let (statements, rest) = script::split(sql);
    let mut values = Vec::new();
    for sql in statements
        .into_iter()
        .chain([rest])
        .filter(|sql| !sql.is_empty())
    {
        values = session
            .run(sql, &Statement::default(), &mut (1 << 20))?
            .rows
            .concat();
    }
    let text = |value| match value {
        Value::Integer { value } | Value::Text { value } => value,
        other => format!("{other:?}"),
    };
    Ok(values.into_iter().map(text).collect::<Vec<_>>().join(" "))
}

pub(crate) fn query(pages: Arc<dyn Pages>, sql: &str) -> String {
    let mut session = Session::open(Arc::clone(&pages), Limits::default()).unwrap();
    session.begin(pages, Mode::Read);
    run(&mut session, sql).unwrap()
}

pub(crate) fn content(pages: &dyn Pages) -> Vec<Bytes> {
    (1..=pages.count())
        .map(|number| pages.page(number).unwrap())
        .collect()
}

/// Inserts this many rows of a page each into `t`.
pub(crate) fn fill(rows: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})
        INSERT INTO t (x) SELECT printf('%.4000c', 'x') FROM n"
    )
}
