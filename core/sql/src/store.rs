//! The tables that hold the pages of all databases, and the commands that change them.
//!
//! The tables are part of the node's state. So pages, version and applied log id are one
//! transaction, and the state's durable point covers them.
//!
//! A change adds a row for each page, under its log index. A reader of version `v` takes the newest
//! row up to `v`. So the parts of a large change are invisible until the last one raises the
//! version. A [`Sweep`](crate::Sweep) deletes the rows that no reader sees. So a command takes
//! no longer for a large database or a large change.

use bytes::Bytes;
use prost::Message as _;
use quorate_base::proto::store::sql_command::Action;
use quorate_base::proto::store::{LogId, SqlChange, SqlCommand, SqlDatabase, SqlStaged, SqlToken};
use rusqlite::types::Type;
use rusqlite::{Connection, OptionalExtension as _, Row, params};

use crate::Mode;
use crate::mvcc::Mvcc;
use crate::pages::{PAGE_BYTES, zeros};
use crate::patch::{self, PART_PAGES};
use crate::sweep::Needed;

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

/// About how many bytes the store needs for so many pages.
#[must_use]
pub fn stored_bytes(pages: u32) -> u64 {
    u64::from(pages) * STORED_BYTES
}

/// Whether `database` has staged pages of a change that may still commit.
#[must_use]
pub fn is_staging(database: &SqlDatabase) -> bool {
    database.staged.is_some_and(|staged| staged.last_page > 0)
}

/// The part that gives the staged pages of `database` up. It begins a change without pages.
#[must_use]
pub fn abandonment(database: &SqlDatabase, id: u64) -> SqlChange {
    SqlChange {
        database_id: database.id,
        base: database.version,
        id,
        more: true,
        pages: database.pages,
        ..SqlChange::default()
    }
}

/// When readers may see a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visible {
    /// After [`Mvcc::show`].
    AtOnce,
    /// After a commit. Until then other connections could take abandoned rows for those of the new
    /// version, or the committed version would keep many old pages.
    AfterCommit,
}

/// Applies the command of the entry `at`, inside the caller's transaction.
///
/// # Errors
/// The outer error is one of this node's disk.
pub fn apply(
    store: &Connection,
    at: LogId,
    command: &SqlCommand,
    mvcc: &Mvcc,
) -> rusqlite::Result<Result<Visible, Refusal>> {
    let before = database(store, &command.database)?;
    mvcc.touch(&command.database, before.as_ref());
    let visible = match (&command.action, &before) {
        (Some(Action::Change(part)), Some(it))
            if part.more || it.staged.is_none() && part.pages >= it.pages =>
        {
            Visible::AtOnce
        }
        _ => Visible::AfterCommit,
    };
    let outcome = carry_out(store, mvcc, at, command, before)?;
    mvcc.touch(
        &command.database,
        database(store, &command.database)?.as_ref(),
    );
    Ok(outcome.map(|()| visible))
}

fn carry_out(
    store: &Connection,
    mvcc: &Mvcc,
    at: LogId,
    command: &SqlCommand,
    found: Option<SqlDatabase>,
) -> Applied {
    let is_hash = |hash: &Bytes| [0, 32].contains(&hash.len());
    match (&command.action, found) {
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
            mvcc.mark(found.id, 1..=found.pages);
            store.execute("DELETE FROM sql_databases WHERE name = ?1", [&found.name])?;
        }
        (Some(Action::TokenHash(hash)), Some(mut found)) if is_hash(hash) => {
            found.token_hash = hash.clone();
            save(store, &found)?;
        }
        (Some(Action::Token(token)), Some(found)) if is_hash(&token.hash) => {
            return set_token(store, mvcc, at, found, token);
        }
        (Some(Action::Change(part)), Some(found)) => return change(store, mvcc, at, found, part),
        (Some(Action::TokenHash(_) | Action::Token(_)) | None, _) => {
            return Ok(Err(Refusal::Malformed("no command about SQL")));
        }
    }
    Ok(Ok(()))
}

/// Adds, replaces or revokes a token. The end of a token is also a change without pages. So every
/// change in flight is outdated, and none commits by a right that was taken away.
fn set_token(
    store: &Connection,
    mvcc: &Mvcc,
    at: LogId,
    mut database: SqlDatabase,
    new: &SqlToken,
) -> Applied {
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
    change(store, mvcc, at, database, &empty)
}

fn save(store: &Connection, database: &SqlDatabase) -> rusqlite::Result<()> {
    let mut statement = store.prepare_cached("REPLACE INTO sql_databases VALUES (?1, ?2)")?;
    statement.execute(params![database.name, database.encode_to_vec()])?;
    Ok(())
}

fn change(
    store: &Connection,
    mvcc: &Mvcc,
    at: LogId,
    mut database: SqlDatabase,
    part: &SqlChange,
) -> Applied {
    if part.database_id != database.id || part.base != database.version {
        return Ok(Err(Refusal::Outdated));
    }
    let mut last_page = match &database.staged {
        _ if part.part == 0 => 0,
        Some(it) if (it.id, it.term, it.parts) == (part.id, at.term, part.part) => it.last_page,
        _ => return Ok(Err(Refusal::Outdated)),
    };
    let is_first = last_page == 0;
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
        } else if let Some(old) = mvcc.uncommitted_page(&database, patch.page) {
            old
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
    // An abandonment leaves the staged rows to the sweep. The next change deletes what is left.
    if is_first && database.staged.is_some() && !(part.more && written.is_empty()) {
        let abandoned = "DELETE FROM sql_pages WHERE db = ?1 AND since > ?2";
        store.execute(abandoned, [id, version])?;
        mvcc.added
            .lock()
            .retain(|row, _| row.0 != database.id || row.2 <= database.version);
    }
    let needed = Needed::of(mvcc, database.id, Some(&database));
    for (number, body) in written {
        // The new row takes the place of an old one, so a hot page costs few writes.
        needed.prune(store, mvcc, number..=number)?;
        let mut insert = store.prepare_cached("INSERT INTO sql_pages VALUES (?1, ?2, ?3, ?4)")?;
        insert.execute(params![id, number, index, body])?;
        mvcc.added
            .lock()
            .insert((database.id, number, at.index), body.into());
        mvcc.mark(database.id, number..=number);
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
    if part.pages < database.pages {
        mvcc.mark(database.id, part.pages..=database.pages);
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
