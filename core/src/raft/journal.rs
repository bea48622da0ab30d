//! The Raft log in SQLite: entries, vote, committed id, purged id, and the positions of the peers.
//!
//! This module is synchronous and implements no trait of openraft. One call of [`Journal::write`]
//! is one transaction and one fsync, whatever the number of steps in it. [`super::log`] decides
//! what goes together. Each row carries a checksum, because SQLite's pages do not. So a flipped bit
//! is an error here, and never another command, another vote or another end of the log.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;
use rusqlite::{Connection, OptionalExtension as _, Row, params};

use super::convert;
use super::types::{self, Entry, LogId, Payload, Vote};
use crate::ids::NodeId;
use crate::proto::store;
use crate::runtime::planted;
use crate::storage::file_names::LOG_DATABASE;
use crate::storage::free_pages::rewrite;
use crate::storage::sqlite::{
    Checkpointer, DatabaseConnection, DatabaseError, Databases, Layout, OpenMode, Synchronous,
};

/// The log's database.
pub const LAYOUT: Layout = Layout {
    file: LOG_DATABASE,
    application_id: 0x5152_4c47,
    tables: "
        CREATE TABLE entry (
            idx INTEGER PRIMARY KEY,
            term INTEGER NOT NULL,
            checksum INTEGER NOT NULL,
            command BLOB,
            membership BLOB
        );
        CREATE TABLE fact (
            name TEXT PRIMARY KEY,
            value BLOB NOT NULL,
            checksum INTEGER NOT NULL
        ) WITHOUT ROWID;
        CREATE TABLE mark (
            node INTEGER PRIMARY KEY,
            term INTEGER NOT NULL,
            last_term INTEGER NOT NULL,
            last_index INTEGER NOT NULL,
            checksum INTEGER NOT NULL
        )
    ",
    // Three entries with an object of 1 KiB fit one page. A page of 2 KiB would hold one entry and
    // stay half empty.
    page_bytes: 4096,
    cache_kib: 1024,
    statements: 16,
    wal_bytes: 4 << 20,
    synced: true,
    // The log is kept short when the disk is nearly full, so a rewrite of the whole file is
    // affordable.
    shrinks_in_steps: false,
    // Each row has a checksum, and the indexes of the entries show whether one is missing.
    page_checksums: false,
};

/// One step of a write.
#[derive(Clone, Debug)]
pub enum Step {
    /// Adds entries. None of their indexes is present.
    Append(Vec<Entry>),
    /// Keeps this vote.
    Vote(Vote),
    /// Deletes the entries from this index on.
    TruncateFrom(u64),
    /// Deletes the entries up to this id, which becomes the purged id.
    PurgeTo(LogId),
    /// Returns free pages to the file system. This may need up to the given number of bytes of disk
    /// for a while.
    GiveBack(u64),
}

/// The position that a peer acknowledged to this node last: the highest term in which it
/// acknowledged anything, and the last log id in that term.
///
/// Positions are ordered by term first. A follower may rightly have a shorter log than it
/// acknowledged once, after another leader truncated it, but then it has that leader's higher term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerPosition {
    /// The term.
    pub term: u64,
    /// Term and index of the last entry it acknowledged.
    pub last: (u64, u64),
}

impl fmt::Display for PeerPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (term, index) = self.last;
        write!(f, "term {} and entry {index} of term {term}", self.term)
    }
}

/// Facts that may be lost in a crash. They cause no fsync of their own and go with the next write.
#[derive(Clone, Debug, Default)]
pub struct Piggyback {
    /// The committed id, when it moved.
    pub committed: Option<LogId>,
    /// Positions of peers that moved.
    pub peer_positions: Vec<(NodeId, PeerPosition)>,
}

impl Piggyback {
    /// Replaces the position of `node`.
    pub(super) fn set(&mut self, node: NodeId, position: PeerPosition) {
        self.peer_positions.retain(|(other, _)| *other != node);
        self.peer_positions.push((node, position));
    }
}

/// The contents of a log when it is opened.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The vote.
    pub vote: Option<Vote>,
    /// The last entry, or the purged id when there is none.
    pub last: Option<LogId>,
    /// The last id that was purged.
    pub purged: Option<LogId>,
    /// The committed id; never beyond `last`.
    pub committed: Option<LogId>,
    /// The last known positions of the peers.
    pub peer_positions: Vec<(NodeId, PeerPosition)>,
    /// The bytes of the file that are in use. Nearly all of them hold entries.
    pub bytes: u64,
}

/// The writing half.
pub struct Journal {
    connection: DatabaseConnection,
    file: String,
}

impl Journal {
    /// Opens the log of a node.
    ///
    /// # Errors
    /// When the database is missing and `mode` forbids creating it, when it is damaged, or when
    /// SQLite cannot open it.
    pub fn open(databases: &Databases, mode: OpenMode) -> Result<(Self, Contents), DatabaseError> {
        let synchronous = if planted!("bug/log.commit-not-synced") {
            Synchronous::Normal
        } else {
            Synchronous::Full
        };
        let connection = databases.writer(&LAYOUT, synchronous, mode)?;
        let journal = Self {
            connection,
            file: databases.path(LAYOUT.file),
        };
        let contents = journal.contents()?;
        Ok((journal, contents))
    }

    fn contents(&self) -> Result<Contents, DatabaseError> {
        let purged = self
            .fact("purged")?
            .map(|bytes| self.decode::<store::LogId>(&bytes))
            .transpose()?;
        let purged = purged.as_ref().map(convert::log_id_in);
        let top = self
            .connection
            .query_row(
                "SELECT idx, term, checksum, command, membership FROM entry ORDER BY idx DESC LIMIT 1",
                [],
                read_row,
            )
            .optional()
            .map_err(|error| self.sql(error))?;
        let top = top.transpose().map_err(|detail| self.corrupt(detail))?;
        let last = top.map(|entry| entry.log_id).or(purged);
        let vote = self
            .fact("vote")?
            .map(|bytes| self.decode::<store::Vote>(&bytes))
            .transpose()?;
        let committed = self
            .fact("committed")?
            .map(|bytes| self.decode::<store::LogId>(&bytes))
            .transpose()?;
        // The committed id was written after the entries that it covers, but those entries may have
        // been lost or truncated since. A stale committed id is safe, one ahead of the log is not.
        let committed = committed.as_ref().map(convert::log_id_in).min(last);
        Ok(Contents {
            vote: vote.as_ref().map(convert::vote_in),
            last,
            purged,
            committed,
            peer_positions: self.peer_positions()?,
            bytes: self.bytes_in_use().map_err(|error| self.sql(error))?,
        })
    }

    fn bytes_in_use(&self) -> rusqlite::Result<u64> {
        let number = |name| {
            self.connection
                .pragma_query_value(None, name, |row| row.get::<_, u64>(0))
        };
        let used = number("page_count")?.saturating_sub(number("freelist_count")?);
        Ok(used * number("page_size")?)
    }

    fn peer_positions(&self) -> Result<Vec<(NodeId, PeerPosition)>, DatabaseError> {
        let read = || {
            let mut statement = self.connection.prepare(
                "SELECT node, term, last_term, last_index, checksum FROM mark ORDER BY node",
            )?;
            let rows = statement.query_map([], |row| {
                let node = NodeId(row.get::<_, i64>(0)?.cast_unsigned());
                let position = PeerPosition {
                    term: row.get(1)?,
                    last: (row.get(2)?, row.get(3)?),
                };
                Ok((node, position, row.get(4)?))
            })?;
            rows.collect::<rusqlite::Result<Vec<(NodeId, PeerPosition, u32)>>>()
        };
        let rows = read().map_err(|error| self.sql(error))?;
        let checked = rows.into_iter().map(|(node, position, stored)| {
            if stored != checksum_of_position(node, &position) {
                return Err(self.corrupt(format!(
                    "the last position of node {node} fails its checksum"
                )));
            }
            Ok((node, position))
        });
        checked.collect()
    }

    fn fact(&self, name: &str) -> Result<Option<Vec<u8>>, DatabaseError> {
        let found = self
            .connection
            .query_row(
                "SELECT value, checksum FROM fact WHERE name = ?",
                [name],
                |row| Ok((row.get(0)?, row.get(1)?)),
            )
            .optional()
            .map_err(|error| self.sql(error))?;
        let Some((value, stored)): Option<(Vec<u8>, u32)> = found else {
            return Ok(None);
        };
        if stored != checksum_of_fact(name, &value) {
            return Err(self.corrupt(format!("the {name} fails its checksum")));
        }
        Ok(Some(value))
    }

    fn corrupt(&self, detail: String) -> DatabaseError {
        DatabaseError::Corrupt {
            file: self.file.clone(),
            detail,
        }
    }

    fn decode<M: prost::Message + Default>(&self, bytes: &[u8]) -> Result<M, DatabaseError> {
        M::decode(bytes).map_err(|error| self.corrupt(error.to_string()))
    }

    fn sql(&self, error: rusqlite::Error) -> DatabaseError {
        DatabaseError::new(&self.file, error)
    }

    /// Writes `steps` in order, and `piggyback`, in one transaction. All of it is durable when this
    /// returns.
    ///
    /// # Errors
    /// When SQLite cannot write. Then none of the steps counts as written, and nothing more is
    /// written.
    pub fn write(&mut self, steps: &[Step], piggyback: &Piggyback) -> Result<(), DatabaseError> {
        self.connection.check_writable()?;
        let written = write(&mut self.connection, steps, piggyback);
        written.map_err(|error| {
            self.connection.forbid_writes(&error);
            DatabaseError::new(&self.file, error)
        })?;
        for step in steps {
            if let Step::GiveBack(room) = step {
                match rewrite(&self.connection, *room) {
                    // The free pages stay in the file.
                    Ok(_) | Err(DatabaseError::Full { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        // A concurrent checkpoint may have met a disk error that this write's own fsync did not
        // report.
        self.connection.check_writable()
    }
}

fn write(
    connection: &mut Connection,
    steps: &[Step],
    piggyback: &Piggyback,
) -> rusqlite::Result<()> {
    let transaction =
        connection.transaction_with_behavior(rusqlite::TransactionBehavior::Immediate)?;
    for step in steps {
        match step {
            Step::Append(entries) => append(&transaction, entries)?,
            Step::Vote(_) if planted!("bug/log.vote-not-written") => {}
            Step::Vote(vote) => set_fact(&transaction, "vote", &convert::vote_out(vote))?,
            Step::TruncateFrom(index) => {
                let index = index + u64::from(planted!("bug/log.truncation-keeps-an-entry"));
                transaction
                    .prepare_cached("DELETE FROM entry WHERE idx >= ?")?
                    .execute([index])?;
            }
            Step::PurgeTo(id) => {
                let last = id.index + u64::from(planted!("bug/log.purge-takes-one-more"));
                transaction
                    .prepare_cached("DELETE FROM entry WHERE idx <= ?")?
                    .execute([last])?;
                set_fact(&transaction, "purged", &convert::log_id_out(id))?;
            }
            // This step cannot run inside a transaction.
            Step::GiveBack(_) => {}
        }
    }
    if let Some(committed) = &piggyback.committed {
        set_fact(&transaction, "committed", &convert::log_id_out(committed))?;
    }
    for (node, position) in &piggyback.peer_positions {
        transaction
            .prepare_cached("INSERT OR REPLACE INTO mark VALUES (?, ?, ?, ?, ?)")?
            .execute(params![
                node.0.cast_signed(),
                position.term,
                position.last.0,
                position.last.1,
                checksum_of_position(*node, position)
            ])?;
    }
    transaction.commit()
}

fn append(connection: &Connection, entries: &[Entry]) -> rusqlite::Result<()> {
    // A plain INSERT fails where an index is already there: that would be a breach of the queue's
    // order.
    let mut insert = connection.prepare_cached("INSERT INTO entry VALUES (?, ?, ?, ?, ?)")?;
    for entry in entries {
        let (index, term) = (entry.log_id.index, types::term_of(&entry.log_id));
        let command = entry.payload.command.as_deref();
        let membership = entry
            .payload
            .membership
            .as_ref()
            .map(|m| convert::membership_out(m).encode_to_vec());
        let checksum = checksum(index, term, command, membership.as_deref());
        insert.execute(params![index, term, checksum, command, membership])?;
    }
    Ok(())
}

fn set_fact(
    connection: &Connection,
    name: &str,
    value: &impl prost::Message,
) -> rusqlite::Result<()> {
    let value = value.encode_to_vec();
    let checksum = checksum_of_fact(name, &value);
    connection
        .prepare_cached("INSERT OR REPLACE INTO fact VALUES (?, ?, ?)")?
        .execute(params![name, value, checksum])?;
    Ok(())
}

fn checksum_of_fact(name: &str, value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(name.as_bytes());
    hasher.update(value);
    hasher.finalize()
}

fn checksum_of_position(node: NodeId, position: &PeerPosition) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for number in [node.0, position.term, position.last.0, position.last.1] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.finalize()
}

/// CRC-32 over everything in the row. It covers the lengths, so that bytes cannot move from one
/// column to the other.
fn checksum(index: u64, term: u64, command: Option<&[u8]>, membership: Option<&[u8]>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&index.to_le_bytes());
    hasher.update(&term.to_le_bytes());
    for part in [command, membership] {
        let length = part.map_or(u64::MAX, |bytes| bytes.len() as u64);
        hasher.update(&length.to_le_bytes());
        hasher.update(part.unwrap_or_default());
    }
    hasher.finalize()
}

/// The reading half, with a connection of its own.
pub struct JournalReader {
    connection: DatabaseConnection,
    file: String,
}

impl JournalReader {
    /// Opens the log for reading. The [`Journal`] must be open.
    ///
    /// # Errors
    /// When SQLite cannot open it.
    pub fn open(databases: &Databases) -> Result<Self, DatabaseError> {
        Ok(Self {
            connection: databases.reader(&LAYOUT)?,
            file: databases.path(LAYOUT.file),
        })
    }

    /// Reads the entries of `range` that are present, until it has `max_bytes`. It returns at least
    /// one if there is one.
    ///
    /// # Errors
    /// When an entry fails its checksum, the range has a hole, or SQLite cannot read.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, DatabaseError> {
        let sql = |error| DatabaseError::new(&self.file, error);
        let corrupt = |detail: String| DatabaseError::Corrupt {
            file: self.file.clone(),
            detail,
        };
        let mut statement = self
            .connection
            .prepare_cached(
                "SELECT idx, term, checksum, command, membership FROM entry WHERE idx >= ? AND idx < ? ORDER BY idx",
            )
            .map_err(sql)?;
        let end = range.end.min(i64::MAX.cast_unsigned());
        let mut rows = statement.query(params![range.start, end]).map_err(sql)?;
        let (mut entries, mut bytes) = (Vec::<Entry>::new(), 0);
        while let Some(row) = rows.next().map_err(sql)? {
            let entry = read_row(row).map_err(sql)?.map_err(corrupt)?;
            if let Some(before) = entries
                .last()
                .filter(|before| before.log_id.index + 1 != entry.log_id.index)
            {
                return Err(corrupt(format!(
                    "log entry {} follows {}",
                    entry.log_id.index, before.log_id.index
                )));
            }
            bytes += entry.payload.weight();
            entries.push(entry);
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(entries)
    }
}

fn read_row(row: &Row<'_>) -> rusqlite::Result<Result<Entry, String>> {
    let (index, term, stored): (u64, u64, u32) = (row.get(0)?, row.get(1)?, row.get(2)?);
    let (command, membership): (Option<Vec<u8>>, Option<Vec<u8>>) = (row.get(3)?, row.get(4)?);
    if checksum(index, term, command.as_deref(), membership.as_deref()) != stored {
        return Ok(Err(format!("log entry {index} fails its checksum")));
    }
    let membership = membership
        .map(|bytes| store::Membership::decode(&bytes[..]))
        .transpose();
    Ok(match membership {
        Ok(membership) => Ok(Entry {
            log_id: types::log_id(term, index),
            payload: Payload {
                command: command.map(Bytes::from),
                membership: membership.as_ref().map(convert::membership_in),
            },
        }),
        Err(error) => Err(format!(
            "the membership in log entry {index} does not decode: {error}"
        )),
    })
}

/// Moves the write-ahead log into the database when it has grown, on a worker thread of its own.
/// After an error of the disk the [`Journal`] refuses every further write.
#[must_use]
pub fn checkpointer(databases: &Databases) -> Checkpointer {
    Checkpointer::new(databases, &LAYOUT)
}

#[cfg(test)]
mod tests;
