//! All databases in pieces, for snapshots, backups and digests.

use prost::Message as _;
use quorate_base::proto::store::{SqlDatabase, SqlPage, SqlPiece};
use quorate_runtime::limit;
use rusqlite::{Connection, params};

use crate::mvcc::Mvcc;
use crate::pages::PAGE_BYTES;
use crate::pins::{Owner, Pin, Version};
use crate::store;

/// The most pages in a piece. They fit one message of a snapshot.
const PIECE_PAGES: usize = 48;

/// What a dump holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All that a replica needs to apply the next entry.
    ///
    /// Staged pages that a later entry has dropped meanwhile are missing. The receiver applies that
    /// entry too, and no reader sees such pages.
    Replica,
    /// What clients see, with all versions at 0, so that it fits any log.
    Content,
}

/// The databases at one applied entry, read in many short transactions.
#[derive(Debug)]
pub struct Dump {
    _pins: Vec<Pin>,
    databases: Vec<SqlDatabase>,
    applied: u64,
    /// The place in `databases` of the one that is being read.
    place: usize,
    /// The page and the log index of its last row that was read. `None` before its first piece.
    last: Option<(u32, i64)>,
}

impl Dump {
    /// Begins a dump, inside a transaction of `store` that has read nothing yet. `applied` reads
    /// the index of the last entry that the transaction sees.
    ///
    /// # Errors
    /// When `store` cannot be read.
    pub fn new<E: From<rusqlite::Error>>(
        store: &Connection,
        mvcc: &Mvcc,
        applied: impl FnOnce() -> Result<u64, E>,
    ) -> Result<Self, E> {
        let _pinning = mvcc.pinning.read();
        let (applied, databases) = (applied()?, store::databases(store)?);
        let pins = databases.iter().flat_map(|database| {
            let staged = Version {
                index: applied,
                pages: database.staged.map_or(0, |it| it.last_page),
            };
            [Version::of(database), staged].map(|it| mvcc.pins.pin(database.id, it, Owner::Dump))
        });
        Ok(Self {
            _pins: pins.collect(),
            databases,
            applied,
            place: 0,
            last: None,
        })
    }

    /// The databases.
    #[must_use]
    pub fn databases(&self) -> &[SqlDatabase] {
        &self.databases
    }

    /// Begins again with the first piece.
    pub fn rewind(&mut self) {
        (self.place, self.last) = (0, None);
    }

    /// Reads the next piece; `None` after the last.
    pub fn next_piece(
        &mut self,
        store: &Connection,
        scope: Scope,
    ) -> rusqlite::Result<Option<SqlPiece>> {
        let Some(database) = self.databases.get(self.place) else {
            return Ok(None);
        };
        let mut statement = store.prepare_cached(
            "SELECT page, since, body FROM sql_pages AS this
            WHERE db = ?1 AND (page, since) > (?2, ?3) AND since <= ?4 AND (since > ?5 OR page <= ?6
                AND since = (SELECT max(since) FROM sql_pages WHERE db = ?1 AND page = this.page AND since <= ?5))
            ORDER BY page, since LIMIT ?7",
        )?;
        let newest = match scope {
            Scope::Replica => self.applied,
            Scope::Content => database.version,
        };
        let (page, since) = self.last.unwrap_or((0, 0));
        let most = limit!("limit/sql.piece-pages", PIECE_PAGES);
        let bounds = params![
            database.id.cast_signed(),
            page,
            since,
            newest.cast_signed(),
            database.version.cast_signed(),
            database.pages,
            most
        ];
        let pages = statement.query_map(bounds, |row| {
            Ok(SqlPage {
                database_id: database.id,
                page: row.get(0)?,
                since: row.get::<_, i64>(1)?.cast_unsigned(),
                body: row.get::<_, Vec<u8>>(2)?.into(),
            })
        })?;
        let mut piece = SqlPiece {
            databases: Vec::from_iter(self.last.is_none().then(|| database.clone())),
            pages: pages.collect::<Result<_, _>>()?,
        };
        let full = piece.pages.get(most - 1);
        self.last = full.map(|last| (last.page, last.since.cast_signed()));
        self.place += usize::from(self.last.is_none());
        if scope == Scope::Content {
            for page in &mut piece.pages {
                page.since = 0;
            }
            for database in &mut piece.databases {
                (database.version, database.change_id, database.staged) = (0, 0, None);
            }
        }
        Ok(Some(piece))
    }
}

/// Writes a piece into the tables with this prefix. Returns false, and writes nothing, if no dump
/// has such a piece.
pub fn load(store: &Connection, prefix: &str, piece: &SqlPiece) -> rusqlite::Result<bool> {
    let is_page = |page: &SqlPage| page.page > 0 && page.body.len() == PAGE_BYTES;
    let is_named = |database: &SqlDatabase| store::is_name(&database.name);
    if !piece.pages.iter().all(is_page) || !piece.databases.iter().all(is_named) {
        return Ok(false);
    }
    for database in &piece.databases {
        let sql = format!("REPLACE INTO {prefix}sql_databases VALUES (?1, ?2)");
        store.execute(&sql, params![database.name, database.encode_to_vec()])?;
    }
    let sql = format!("REPLACE INTO {prefix}sql_pages VALUES (?1, ?2, ?3, ?4)");
    let mut insert = store.prepare(&sql)?;
    for page in &piece.pages {
        let (id, since) = (page.database_id.cast_signed(), page.since.cast_signed());
        insert.execute(params![id, page.page, since, &page.body[..]])?;
    }
    Ok(true)
}
