//! One client's connection to a database.
//!
//! The owner gives the session a base with [`Session::begin`], runs statements until SQLite is in
//! autocommit mode again, and takes the changes with [`Session::end`].
//!
//! SQLite keeps its page cache while the database's change counter stays the same. Two different
//! commits on one base have the same counter. So a session has to be dropped when its changes, or
//! changes in its base, are not known to be committed.
//!
//! | file | what it holds |
//! |---|---|
//! | `hooks.rs` | the callback of SQLite's authorizer |
//! | `schema.rs` | the bound on the schema, and its reload |
//! | `statement.rs` | arguments and rows |
//! | `rewrites.rs` | `VACUUM` and `ALTER COLUMN` |

mod hooks;
mod rewrites;
mod schema;
mod statement;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::limits::Limit;
use rusqlite::{Batch, Connection, OpenFlags, OptionalExtension as _};

use crate::alter::AlterColumn;
use crate::connection::PausableConnection;
use crate::error::SqlError;
use crate::heap::{self, Account};
use crate::hrana::{Description, Parameter, Rows, Statement};
use crate::interrupt::{self, Interrupt, Interrupter};
use crate::limits::Limits;
use crate::overlay::Overlay;
use crate::pages::{Layer, Pages, Stack};
use crate::portable::{Carrier, Portable};
use crate::scratch::Share;
use crate::script::Intent;
use crate::vfs::OverlayVfs;
use crate::{authorizer, full_text, functions, program, script, shadow_tables};
use hooks::Hooks;
use statement::{bind, columns, fetch, take};

/// SQLite reports its progress after this many steps.
const STEPS_PER_REPORT: u16 = 1000;

/// The most bytes of SQLite's heap that a session keeps between statements: its schema, its
/// savepoints and its page caches.
const KEPT_BYTES: i64 = 6 << 20;
/// The same for the one writer of a database. FTS5 gathers a MiB for each table until the commit.
const WRITER_BYTES: i64 = 32 << 20;
/// The most arguments of a function. One of JSON reads its whole document for each of them.
const ARGUMENTS: i32 = 250;

/// Where the first page has the version of the schema.
const SCHEMA_COOKIE: u64 = 40;

/// Creates the table of transaction ids at their first use, and forgets those older than a day.
const PREPARE_IDS: &str = "
    CREATE TABLE IF NOT EXISTS _quorate_transactions (
        id TEXT PRIMARY KEY, committed INTEGER NOT NULL, at INTEGER NOT NULL
    ) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS _quorate_transactions_at ON _quorate_transactions (at);
    DELETE FROM _quorate_transactions WHERE id IN
        (SELECT id FROM _quorate_transactions WHERE at < unixepoch() - 86400 LIMIT 8)";

/// What a transaction may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A statement that would write fails with `SQLITE_READONLY` before it runs.
    Read,
    /// Everything.
    Write,
}

/// A connection of SQLite on an overlay.
pub struct Session {
    // Dropped in this order: the interrupt points to the connection, and that to VFS and hooks.
    interrupt: Interrupt,
    connection: PausableConnection,
    carrier: Carrier,
    /// The version of the schema that SQLite has loaded, as the first page has it.
    cookie: Cell<Option<[u8; 4]>>,
    vfs: OverlayVfs,
    hooks: Arc<Hooks>,
    heap: Cell<Account>,
}

impl Session {
    /// Opens a session without temporary files, for small jobs.
    ///
    /// # Errors
    /// As [`Self::open_with`].
    pub fn open(base: Arc<dyn Pages>, limits: Limits) -> Result<Self, SqlError> {
        Self::open_with(base, limits, None)
    }

    /// Opens a session with temporary files in `share`, and reads the schema from `base`.
    ///
    /// # Errors
    /// When `base` cannot be read or is no database.
    pub fn open_with(
        base: Arc<dyn Pages>,
        limits: Limits,
        share: Option<Share>,
    ) -> Result<Self, SqlError> {
        let mut overlay = Overlay::new(limits, share);
        overlay.begin(base, false);
        let vfs = OverlayVfs::new(overlay);
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        // SQLite reads the header here, and its own error would not say why that has failed.
        let opened = Connection::open_with_flags_and_vfs("main", flags, vfs.name());
        let failure = vfs.overlay().failure.clone();
        let connection = opened.map_err(|error| failure.unwrap_or_else(|| error.into()))?;
        #[expect(unsafe_code, reason = "the interrupt points to the connection")]
        // SAFETY: the order of the fields.
        let interrupt = unsafe { Interrupt::new(&connection) };
        let mut session = Self {
            interrupt,
            connection: connection.into(),
            carrier: Carrier::default(),
            cookie: Cell::default(),
            vfs,
            hooks: Arc::default(),
            heap: Cell::default(),
        };
        session.configure(limits.steps)?;
        // One job, so that `weight` finds the steps that have loaded the schema.
        session.carrier = session.own(|own| {
            own.execute_batch("PRAGMA cache_size = -256")?;
            full_text::guard(own)?;
            Carrier::new(own)
        })?;
        session.cookie.set(Some(session.stored_cookie()?));
        session.end()?;
        Ok(session)
    }

    fn configure(&mut self, steps: u64) -> rusqlite::Result<()> {
        let connection = &mut self.connection;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        connection.set_limit(Limit::SQLITE_LIMIT_FUNCTION_ARG, ARGUMENTS)?;
        functions::replace_all(connection)?;
        #[expect(unsafe_code, reason = "the connection points to the hooks")]
        // SAFETY: the order of the fields.
        unsafe {
            self.hooks.authorize(connection);
        }
        let hooks = Arc::clone(&self.hooks);
        let is_over = move || {
            let done = hooks
                .steps
                .fetch_add(STEPS_PER_REPORT.into(), Ordering::Relaxed);
            done >= steps || interrupt::is_set()
        };
        connection.progress_handler(STEPS_PER_REPORT.into(), Some(is_over))
    }

    /// The client's state besides its transaction. `None` if it has temporary tables or rare
    /// settings, so that no other session can stand in for this one.
    ///
    /// # Errors
    /// When the base cannot be read. The error is fatal.
    pub fn portable(&self) -> Result<Option<Portable>, SqlError> {
        // These queries would reset `defer_foreign_keys`, which marks the session.
        if self.hooks.is_touched.swap(false, Ordering::Relaxed)
            && !self.hooks.is_marked.load(Ordering::Relaxed)
        {
            let has_tables = self.own(|own| {
                self.carrier.read_settings(own)?;
                own.prepare("SELECT 1 FROM sqlite_temp_schema")?.exists([])
            })?;
            self.hooks.is_marked.fetch_or(has_tables, Ordering::Relaxed);
        }
        let is_marked = self.hooks.is_marked.load(Ordering::Relaxed);
        Ok((!is_marked).then(|| self.carrier.save(&self.connection)))
    }

    /// Takes on the state of another client. The session has to be [portable](Self::portable), and
    /// outside a transaction.
    ///
    /// # Errors
    /// When SQLite has no memory. The error is fatal.
    pub fn adopt(&mut self, state: &Portable) -> Result<(), SqlError> {
        self.own(|own| self.carrier.restore(own, state))
    }

    /// Notes that `sql` would write and has found the database locked. That resets `changes()`.
    pub fn note_locked(&self, sql: &str) {
        if script::brief_intent(sql) == Intent::Change || script::begins_with(sql, &["WITH"]) {
            self.carrier.clear_count(&self.connection);
        }
    }

    /// Whether a statement has further rows.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.connection.is_paused()
    }

    /// Whether the open transaction has read from its base. Until then it may get another one.
    #[must_use]
    pub fn has_snapshot(&self) -> bool {
        let state = self.connection.transaction_state(Some(rusqlite::MAIN_DB));
        !matches!(state, Ok(rusqlite::TransactionState::None))
    }

    /// The bytes that SQLite has allocated for this session.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        usize::try_from(self.heap.get().bytes).unwrap_or(0)
    }

    /// A handle that ends this session's statements.
    #[must_use]
    pub fn interrupter(&self) -> Interrupter {
        self.interrupt.interrupter()
    }

    /// Gives the session the base of its next transaction.
    pub fn begin(&mut self, base: Arc<dyn Pages>, mode: Mode) {
        self.vfs.overlay().begin(base, mode == Mode::Write);
    }

    /// Whether no transaction is open. An error may have ended it.
    #[must_use]
    pub fn is_autocommit(&self) -> bool {
        self.connection.is_autocommit()
    }

    /// Whether the transaction that has just ended has changed the database.
    ///
    /// # Errors
    /// When the base cannot be read.
    pub fn has_commit(&self) -> Result<bool, SqlError> {
        self.vfs.overlay().has_commit()
    }

    /// Lets go of the base, and returns the changes on it. A statement that has failed may have
    /// made changes too, as `INSERT OR FAIL` does.
    ///
    /// # Errors
    /// When the base cannot be read, or the schema or temporary tables are too large.
    pub fn end(&mut self) -> Result<Option<Layer>, SqlError> {
        let mut overlay = self.vfs.overlay();
        let is_new = self.hooks.has_statistics.swap(false, Ordering::Relaxed)
            || overlay.has_changed(SCHEMA_COOKIE)?;
        let (base, layer) = (overlay.base().filter(|_| is_new), overlay.end()?);
        if let (Some(base), Some(layer)) = (base, &layer) {
            let (below, layer) = (Arc::clone(&base), Arc::new(layer.clone()));
            Self::check_schema(Arc::new(Stack { below, layer }), Some(base))
                .map_err(SqlError::into_fatal)?;
        }
        Ok(layer)
    }

    /// Runs `sql` with the arguments of `statement`. `room` is the number of bytes that results may
    /// still take.
    ///
    /// # Errors
    /// Those of SQLite. The error is fatal after a limit on memory or steps, and after a rollback
    /// that the client has not asked for.
    pub fn run(
        &mut self,
        sql: &str,
        statement: &Statement,
        room: &mut usize,
    ) -> Result<Rows, SqlError> {
        self.start(sql, statement, room, 0)
    }

    /// Returns further rows of the paused statement.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn resume(&mut self, room: &mut usize, floor: usize) -> Result<Rows, SqlError> {
        self.checked(|| {
            self.connection
                .with_paused(|_, paused| fetch(paused, true, room, floor))
        })
    }

    /// Ends the paused statement.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn abandon(&mut self) -> Result<(), SqlError> {
        self.checked(|| {
            self.connection.with_paused(|_, paused| *paused = None);
            Ok(())
        })
    }

    /// As [`Self::run`], but a statement that only reads pauses when `room` falls below `floor`.
    /// The next call then has to be [`Self::resume`] or [`Self::abandon`].
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn start(
        &mut self,
        sql: &str,
        statement: &Statement,
        room: &mut usize,
        floor: usize,
    ) -> Result<Rows, SqlError> {
        self.follow_schema()?;
        // Another session may have put a shadow table in the place of a temporary trigger's table.
        let marks = [&self.hooks.has_trigger, &self.hooks.is_marked];
        if marks.iter().all(|it| it.load(Ordering::Relaxed)) && self.check_writable().is_ok() {
            self.check_shadow_tables("main")?;
        }
        let result = self.dispatch(sql, statement, room, floor);
        let is_over = result.as_ref().is_err_and(|error| error.is_fatal);
        if self.hooks.has_new_schema.swap(false, Ordering::Relaxed) && !is_over {
            // A statement that fails in a transaction may leave its half-made schema in memory,
            // under the next version. Another session's change would make that version seem right.
            // These checks read each schema that was locked, so SQLite notices at once.
            for schema in ["temp", "main"] {
                let is_due = match result {
                    Ok(_) => schema == "temp" || self.check_writable().is_ok(),
                    Err(_) => {
                        self.connection.transaction_state(Some(schema))?
                            == rusqlite::TransactionState::Write
                    }
                };
                if is_due {
                    self.check_shadow_tables(schema)?;
                }
            }
        }
        result
    }

    /// Returns a fatal error if a shadow table in `schema` has a foreign key, index or trigger.
    pub(crate) fn check_shadow_tables(&self, schema: &str) -> Result<(), SqlError> {
        let found = self.own(|own| shadow_tables::first_entangled(own, schema))?;
        found.map_or(Ok(()), |name| {
            let why = format!(
                "{name} belongs to a virtual table, and allows no foreign key, index or trigger"
            );
            Err(SqlError::fatal("REFUSED", why))
        })
    }

    fn dispatch(
        &self,
        sql: &str,
        statement: &Statement,
        room: &mut usize,
        floor: usize,
    ) -> Result<Rows, SqlError> {
        if script::is_vacuum(sql) {
            return self.checked(|| self.vacuum());
        }
        if let Some(change) = AlterColumn::parse(sql) {
            return self.checked(|| self.alter_column(&change));
        }
        if authorizer::takes_own_name(sql) {
            return Err(SqlError::new("SQLITE_AUTH", "this name is reserved"));
        }
        if full_text::is_long_definition(sql) {
            return Err(SqlError::new(
                "SQLITE_TOOBIG",
                "the definition of the virtual table is too long",
            ));
        }
        let mut sql = sql;
        if let Some((name, bare)) = script::pragma(sql) {
            match name.as_str() {
                // Its program does not always show that it writes.
                "optimize" => self.check_writable()?,
                "data_version" => self.hooks.is_marked.store(true, Ordering::Relaxed),
                name if authorizer::ECHOED_PRAGMAS.contains(&name) => sql = bare,
                _ => {}
            }
        }
        self.checked(|| self.rows(sql, statement, room, floor))
    }

    fn check_writable(&self) -> Result<(), SqlError> {
        match self.vfs.overlay().may_write() {
            true => Ok(()),
            false => Err(SqlError::new(
                "SQLITE_READONLY",
                "this transaction may only read",
            )),
        }
    }

    /// Whether the program of a statement locks the database itself for a write.
    fn writes_database(&self, sql: &str) -> Result<bool, SqlError> {
        let mut program = self.prepare(&self.connection, &format!("EXPLAIN {sql}"))?;
        // The columns are address, opcode and operands.
        let locks = |row: &rusqlite::Row<'_>| {
            let (database, writes): (i64, i64) = (row.get(2)?, row.get(3)?);
            Ok(heap::granted(|| row.get_ref(1))? == "Transaction".into()
                && database == 0
                && writes != 0)
        };
        Ok(program.raw_query().map(locks).any(Ok)?)
    }

    fn rows(
        &self,
        sql: &str,
        asked: &Statement,
        room: &mut usize,
        floor: usize,
    ) -> Result<Rows, SqlError> {
        self.connection.with_paused(|connection, paused| {
            let mut statement = self.prepare(connection, sql)?;
            bind(&mut statement, asked)?;
            let writes = !statement.readonly() && statement.is_explain() == 0;
            if writes
                && let Err(refusal) = self.check_writable()
                && self.writes_database(sql).unwrap_or(true)
            {
                return Err(refusal);
            }
            if !writes {
                full_text::refresh_for_check(connection, sql);
            }
            program::bound(connection, &statement, sql)?;
            let before = connection.total_changes();
            *paused = Some(statement);
            let fetched = fetch(paused, asked.want_rows != Some(false), room, floor);
            if writes
                && (script::begins_with(sql, &["WITH"]) || script::intent(sql) == Intent::Change)
            {
                self.carrier.note_count();
            }
            let mut result = fetched?;
            if connection.total_changes() != before {
                result.affected_row_count = connection.changes();
                result.last_insert_rowid = Some(connection.last_insert_rowid().to_string());
            }
            Ok(result)
        })
    }

    /// Says what a statement takes and returns, without running it.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn describe(&mut self, sql: &str, room: &mut usize) -> Result<Description, SqlError> {
        self.follow_schema()?;
        self.checked(|| {
            let statement = self.prepare(&self.connection, sql)?;
            take(room, sql.len() + 16 * statement.parameter_count())?;
            let parameter = |index| Parameter {
                name: statement.parameter_name(index).map(str::to_owned),
            };
            Ok(Description {
                params: (1..=statement.parameter_count()).map(parameter).collect(),
                cols: columns(&statement, room)?,
                is_explain: statement.is_explain() != 0,
                is_readonly: statement.readonly(),
            })
        })
    }

    /// Whether the transaction with this id has committed or was given up. `None` if neither.
    ///
    /// # Errors
    /// When the base cannot be read. The error is fatal.
    pub fn outcome(&mut self, id: &str) -> Result<Option<bool>, SqlError> {
        self.own(|own| {
            let table = "SELECT 1 FROM sqlite_schema WHERE name = '_quorate_transactions'";
            if !own.prepare(table)?.exists([])? {
                return Ok(None);
            }
            let sql = "SELECT committed FROM _quorate_transactions WHERE id = ?1";
            own.query_row(sql, [id], |row| row.get(0)).optional()
        })
    }

    /// Records the outcome of a transaction, before [`Self::end`]. The record is in the same layer
    /// as the transaction, so both are committed or neither.
    ///
    /// # Errors
    /// When the id has an outcome already. The error is fatal.
    pub fn record(&mut self, id: &str, committed: bool) -> Result<(), SqlError> {
        self.own(|own| {
            let before = self.carrier.save(own);
            own.execute_batch(PREPARE_IDS)?;
            let sql = "INSERT INTO _quorate_transactions VALUES (?1, ?2, unixepoch())";
            own.execute(sql, (id, committed))?;
            self.carrier.restore(own, &before)
        })
    }

    /// Runs statements of our own. Every error is fatal.
    fn own<T>(&self, job: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, SqlError> {
        let result = self.checked(|| Ok(self.trusted(job)?));
        result.map_err(SqlError::into_fatal)
    }

    /// Runs statements with the session's own rights.
    fn trusted<T>(
        &self,
        job: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        if !self.is_paused() {
            program::reset(&self.connection)?;
        }
        self.hooks.steps.store(0, Ordering::Relaxed);
        self.hooks.is_trusted.store(true, Ordering::Relaxed);
        let result = job(&self.connection);
        self.hooks.is_trusted.store(false, Ordering::Relaxed);
        result
    }

    /// Prepares exactly one statement. `Connection::prepare` would recurse once for each statement
    /// in the text, which a client could use to overflow the stack.
    fn prepare<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> Result<rusqlite::Statement<'a>, SqlError> {
        self.hooks.steps.store(0, Ordering::Relaxed);
        program::reset(connection)?;
        let mut statements = Batch::new(connection, sql);
        let Some(statement) = statements.next()? else {
            return Err(SqlError::new(
                "SQL_NO_STATEMENT",
                "the text has no statement",
            ));
        };
        if !matches!(statements.next(), Ok(None)) {
            return Err(SqlError::new(
                "SQL_MANY_STATEMENTS",
                "the text has more than one statement",
            ));
        }
        Ok(statement)
    }

    /// Runs a job of SQLite. An interrupt, the failure of a file or a lack of memory replaces the
    /// result.
    fn checked<T>(&self, job: impl FnOnce() -> Result<T, SqlError>) -> Result<T, SqlError> {
        let was_open = !self.is_autocommit();
        let result = self.interrupt.watch(|| heap::counted(&self.heap, job));
        let result = result.map_err(|error| {
            // The client's next statements would commit one by one. Only a constraint rolls back at
            // the client's wish: by `OR ROLLBACK`, or by `RAISE(ROLLBACK)` in a trigger.
            match was_open && self.is_autocommit() && error.code != "SQLITE_CONSTRAINT" {
                true => error.into_fatal(),
                false => error,
            }
        });
        if self.interrupt.is_set() {
            return Err(interrupted());
        }
        if let Some(failure) = self.vfs.overlay().failure.clone() {
            return Err(failure.into_fatal());
        }
        let is_writing = !self.is_autocommit() && self.vfs.overlay().may_write();
        let kept = if is_writing { WRITER_BYTES } else { KEPT_BYTES };
        let why = match self.heap.get() {
            heap if heap.is_exceeded => {
                "the statement needs too much memory, or is nested too deeply"
            }
            // The owner counts the memory of a paused statement.
            heap if heap.bytes > kept && !self.is_paused() => {
                "the schema, savepoints and temporary tables need too much memory"
            }
            _ => return result,
        };
        Err(SqlError::fatal("SQLITE_NOMEM", why))
    }
}

fn interrupted() -> SqlError {
    SqlError::fatal("SQLITE_INTERRUPT", "the statement was interrupted")
}

/// Makes SQLite notice that another session has changed the schema.
fn read_schema(connection: &Connection) -> rusqlite::Result<()> {
    connection.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))
}
