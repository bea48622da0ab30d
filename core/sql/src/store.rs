//! The tables that hold the pages of all databases, and the commands that change them.
//!
//! The tables are part of the node's state. So pages, version and applied log id are one
//! transaction, and the state's durable point covers them.
//!
//! A change adds a row for each page, under its log index. A reader of version `v` takes the newest
//! row up to `v`. So the parts of a large change are invisible until the last one raises the
//! version. Replaced rows are listed in `sql_garbage` and deleted oldest first. A reader that is
//! too old therefore finds no row, and never a wrong one.

use bytes::Bytes;
use prost::Message as _;
use quorate_base::proto::store::sql_command::Action;
use quorate_base::proto::store::{LogId, SqlChange, SqlCommand, SqlDatabase, SqlStaged, SqlToken};
use rusqlite::types::Type;
use rusqlite::{Connection, OptionalExtension as _, Row, params};

use crate::Mode;
use crate::pages::{PAGE_BYTES, zeros};
use crate::patch::{self, PART_PAGES};

/// The SQL that creates the tables, with a prefix before their names.
#[macro_export]
macro_rules! tables {
    ($prefix:literal) => {
        concat!(
            "CREATE TABLE ",
            $prefix,
            "sql_databases (name TEXT PRIMARY KEY, body BLOB NOT NULL) WITHOUT ROWID;
            CREATE TABLE ",
            $prefix,
            "sql_pages (
                db INTEGER NOT NULL,
                page INTEGER NOT NULL,
                since INTEGER NOT NULL,
                body BLOB NOT NULL,
                UNIQUE (db, page, since)
            );
            CREATE TABLE ",
            $prefix,
            "sql_garbage (
                until INTEGER NOT NULL,
                db INTEGER NOT NULL,
                page INTEGER NOT NULL,
                since INTEGER NOT NULL,
                PRIMARY KEY (until, db, page, since)
            ) WITHOUT ROWID;"
        )
    };
}

/// The most obsolete pages that one command deletes. It is more than a command adds.
pub const SWEEP_PAGES: u32 = 512;
/// The most tokens of a database.
pub const MOST_TOKENS: usize = 32;
/// The name of the token that a new database has.
pub const FIRST_TOKEN: &str = "main";
/// The most databases, whatever the settings of a node say.
pub const MOST_DATABASES: usize = 256;
/// The bytes that a page takes in the tables: an overflow page, and its share of a leaf.
const STORED_BYTES: u64 = PAGE_BYTES as u64 + 512;

/// Why a command changed nothing. It is the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The name is taken.
    Exists,
    /// There is no such database.
    Unknown,
    /// The change was made on another version, or its earlier parts were dropped.
    Outdated,
    /// No correct node sends this command.
    Malformed(&'static str),
}

/// The outcome of a command. The outer error is one of this node's disk.
type Applied = rusqlite::Result<Result<(), Refusal>>;

/// Whether a database may have this name: 1 to 63 lower-case letters, digits, `-` and `_`.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// All tokens of a database, oldest first.
pub fn tokens(database: &SqlDatabase) -> impl Iterator<Item = SqlToken> {
    let first = (!database.token_hash.is_empty()).then(|| SqlToken {
        name: FIRST_TOKEN.to_owned(),
        hash: database.token_hash.clone(),
        read_only: false,
    });
    first.into_iter().chain(database.tokens.iter().cloned())
}

/// What the token with this SHA-256 may do. `None` if it does not open the database.
#[must_use]
pub fn access(database: &SqlDatabase, hash: &[u8]) -> Option<Mode> {
    // The time of this comparison tells only about a hash, which opens nothing.
    let token = tokens(database).find(|token| token.hash == hash)?;
    Some(if token.read_only {
        Mode::Read
    } else {
        Mode::Write
    })
}

fn decode(row: &Row<'_>) -> rusqlite::Result<SqlDatabase> {
    SqlDatabase::decode(Bytes::from(row.get::<_, Vec<u8>>(0)?))
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(0, Type::Blob, error.into()))
}

/// All databases, by name.
pub fn databases(store: &Connection) -> rusqlite::Result<Vec<SqlDatabase>> {
    let mut statement = store.prepare_cached("SELECT body FROM sql_databases ORDER BY name")?;
    statement.query_map([], decode)?.collect()
}

/// The database of this name.
pub fn database(store: &Connection, name: &str) -> rusqlite::Result<Option<SqlDatabase>> {
    let mut statement = store.prepare_cached("SELECT body FROM sql_databases WHERE name = ?1")?;
    statement.query_row([name], decode).optional()
}

/// A page of `database` at its version. `None` if the store does not have that version any more.
pub fn page(
    store: &Connection,
    database: &SqlDatabase,
    number: u32,
) -> rusqlite::Result<Option<Bytes>> {
    let mut statement = store.prepare_cached(
        "SELECT body FROM sql_pages WHERE db = ?1 AND page = ?2 AND since <= ?3 ORDER BY since DESC LIMIT 1",
    )?;
    let key = (
        database.id.cast_signed(),
        number,
        database.version.cast_signed(),
    );
    let body: Option<Vec<u8>> = statement.query_row(key, |row| row.get(0)).optional()?;
    Ok(body
        .filter(|body| body.len() == PAGE_BYTES)
        .map(Bytes::from))
}

/// About how many bytes of the store hold pages, obsolete ones included.
pub fn stored_bytes(store: &Connection) -> rusqlite::Result<u64> {
    let mut statement = store.prepare_cached("SELECT count(*) FROM sql_pages")?;
    Ok(statement.query_row([], |row| row.get::<_, u64>(0))? * STORED_BYTES)
}

/// About how many bytes the store writes for a command. A patch of a few bytes rewrites its page,
/// so the size of an entry says little about when a commit or a checkpoint is due.
#[must_use]
pub fn written_bytes(command: &SqlCommand) -> usize {
    let pages = match &command.action {
        Some(Action::Change(change)) => change.patches.len(),
        // Only a commit lets the sweep delete the pages of a dropped database.
        Some(Action::Remove(_)) => SWEEP_PAGES as usize,
        _ => 1,
    };
    pages * 4 * PAGE_BYTES
}

/// Applies the command of the entry `at`, inside the caller's transaction. It also deletes some of
/// the pages that were replaced up to the log index `horizon`.
pub fn apply(store: &Connection, at: LogId, command: &SqlCommand, horizon: u64) -> Applied {
    sweep(store, horizon)?;
    let is_hash = |hash: &Bytes| [0, 32].contains(&hash.len());
    match (&command.action, database(store, &command.database)?) {
        (Some(Action::Sweep(_)), _) => {}
        (Some(Action::Create(_)), Some(_)) => return Ok(Err(Refusal::Exists)),
        (Some(Action::Create(create)), None) => {
            let others = databases(store)?;
            if !is_name(&command.database)
                || !is_hash(&create.token_hash)
                || others.len() >= MOST_DATABASES
                || others.iter().any(|other| other.id == create.id)
            {
                return Ok(Err(Refusal::Malformed("an impossible SQL database")));
            }
            let created = SqlDatabase {
                name: command.database.clone(),
                id: create.id,
                token_hash: create.token_hash.clone(),
                version: at.index,
                ..SqlDatabase::default()
            };
            save(store, &created)?;
        }
        (Some(_), None) => return Ok(Err(Refusal::Unknown)),
        (Some(Action::Remove(_)), Some(found)) => {
            retire_above(store, &found, 0, at)?;
            store.execute("DELETE FROM sql_databases WHERE name = ?1", [&found.name])?;
        }
        (Some(Action::TokenHash(hash)), Some(mut found)) if is_hash(hash) => {
            found.token_hash = hash.clone();
            save(store, &found)?;
        }
        (Some(Action::Token(token)), Some(found)) if is_hash(&token.hash) => {
            return set_token(store, at, found, token);
        }
        (Some(Action::Change(part)), Some(found)) => return change(store, at, found, part),
        (Some(Action::TokenHash(_) | Action::Token(_)) | None, _) => {
            return Ok(Err(Refusal::Malformed("no command about SQL")));
        }
    }
    Ok(Ok(()))
}

/// Adds, replaces or revokes a token. The end of a token is also a change without pages. So every
/// change in flight is outdated, and none commits by a right that was taken away.
fn set_token(store: &Connection, at: LogId, mut database: SqlDatabase, new: &SqlToken) -> Applied {
    let (ended, mut kept): (Vec<_>, Vec<_>) = tokens(&database).partition(|it| it.name == new.name);
    kept.extend((!new.hash.is_empty()).then(|| new.clone()));
    if !is_name(&new.name) || kept.len() > MOST_TOKENS {
        return Ok(Err(Refusal::Malformed("an impossible token")));
    }
    (database.token_hash, database.tokens) = (Bytes::new(), kept);
    if ended.is_empty() {
        return save(store, &database).map(Ok);
    }
    let empty = SqlChange {
        database_id: database.id,
        base: database.version,
        id: at.index,
        pages: database.pages,
        ..SqlChange::default()
    };
    change(store, at, database, &empty)
}

fn save(store: &Connection, database: &SqlDatabase) -> rusqlite::Result<()> {
    let mut statement = store.prepare_cached("REPLACE INTO sql_databases VALUES (?1, ?2)")?;
    statement.execute(params![database.name, database.encode_to_vec()])?;
    Ok(())
}

fn change(store: &Connection, at: LogId, mut database: SqlDatabase, part: &SqlChange) -> Applied {
    if part.database_id != database.id || part.base != database.version {
        return Ok(Err(Refusal::Outdated));
    }
    let mut last_page = match &database.staged {
        _ if part.part == 0 => 0,
        Some(it) if (it.id, it.term, it.parts) == (part.id, at.term, part.part) => it.last_page,
        _ => return Ok(Err(Refusal::Outdated)),
    };
    let malformed = Ok(Err(Refusal::Malformed("an impossible change of pages")));
    if part.patches.len() > PART_PAGES {
        return malformed;
    }
    // Everything is checked before the first write, so that a refusal changes nothing.
    let mut written = Vec::new();
    for patch in &part.patches {
        if patch.page <= last_page || patch.page - 1 > last_page.max(database.pages) {
            return malformed;
        }
        last_page = patch.page;
        let old = if patch.page > database.pages {
            zeros()
        } else {
            page(store, &database, patch.page)?.ok_or(rusqlite::Error::QueryReturnedNoRows)?
        };
        let Some(new) = patch::apply(&old, patch) else {
            return malformed;
        };
        written.push((patch.page, new));
    }
    if last_page > part.pages || (!part.more && part.pages > last_page.max(database.pages)) {
        return malformed;
    }

    let (id, index) = (database.id.cast_signed(), at.index.cast_signed());
    let version = database.version.cast_signed();
    if part.part == 0 && database.staged.is_some() {
        let abandoned = "DELETE FROM sql_pages WHERE db = ?1 AND since > ?2";
        store.execute(abandoned, [id, version])?;
    }
    for (number, body) in &written {
        let mut insert = store.prepare_cached("INSERT INTO sql_pages VALUES (?1, ?2, ?3, ?4)")?;
        insert.execute(params![id, number, index, body])?;
    }
    if part.more {
        database.staged = Some(SqlStaged {
            id: part.id,
            term: at.term,
            parts: part.part.saturating_add(1),
            last_page,
        });
        return save(store, &database).map(Ok);
    }
    let replaced: Vec<u32> = if part.part == 0 {
        written.iter().map(|(number, _)| *number).collect()
    } else {
        let mut all = store.prepare("SELECT page FROM sql_pages WHERE db = ?1 AND since > ?2")?;
        let all = all.query_map([id, version], |row| row.get(0))?;
        all.collect::<Result<_, _>>()?
    };
    for number in replaced {
        let mut retire = store.prepare_cached(
            "INSERT OR IGNORE INTO sql_garbage SELECT ?1, db, page, since FROM sql_pages
            WHERE db = ?2 AND page = ?3 AND since <= ?4 ORDER BY since DESC LIMIT 1",
        )?;
        retire.execute(params![index, id, number, version])?;
    }
    if part.pages < database.pages {
        retire_above(store, &database, part.pages, at)?;
    }
    let changed = SqlDatabase {
        version: at.index,
        change_id: part.id,
        pages: part.pages,
        staged: None,
        ..database
    };
    save(store, &changed).map(Ok)
}

/// Lists all pages behind the first `kept` as obsolete.
fn retire_above(
    store: &Connection,
    database: &SqlDatabase,
    kept: u32,
    at: LogId,
) -> rusqlite::Result<usize> {
    store.execute(
        "INSERT OR IGNORE INTO sql_garbage SELECT ?1, db, page, since FROM sql_pages WHERE db = ?2 AND page > ?3",
        params![at.index.cast_signed(), database.id.cast_signed(), kept],
    )
}

/// Deletes the oldest obsolete pages. How far a node has come with this is not replicated.
fn sweep(store: &Connection, horizon: u64) -> rusqlite::Result<()> {
    let mut oldest = store.prepare_cached(
        "SELECT db, page, since, until FROM sql_garbage WHERE until <= ?1 ORDER BY until, db, page, since LIMIT ?2",
    )?;
    let rows = oldest.query_map(params![horizon.cast_signed(), SWEEP_PAGES], |row| {
        Ok([row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?])
    })?;
    let rows: Vec<[i64; 4]> = rows.collect::<Result<_, _>>()?;
    for [id, number, since, until] in rows {
        store
            .prepare_cached("DELETE FROM sql_pages WHERE db = ?1 AND page = ?2 AND since = ?3")?
            .execute([id, number, since])?;
        store
            .prepare_cached(
                "DELETE FROM sql_garbage WHERE db = ?1 AND page = ?2 AND since = ?3 AND until = ?4",
            )?
            .execute([id, number, since, until])?;
    }
    Ok(())
}
