//! The counters of the state. The writer keeps them in memory and stores them once for each batch.

use rusqlite::{Connection, OptionalExtension, params};

use super::checksum::{checksum_of, open_record, seal_record};
use super::cluster_time::cluster_time;
use super::error::StateError;
use super::position::Position;
use crate::proto::store::{LogId, Membership};

/// The part of the state that Raft needs: the last entry and the last membership.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Applied {
    /// The last applied entry; `None` before the first.
    pub log_id: Option<LogId>,
    /// The last membership, with the entry that it came from.
    pub membership: Option<(LogId, Membership)>,
}

/// The only row of the table `mark`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counters {
    /// The current revision. An empty keyspace has revision 1, so the first change makes it 2.
    pub(super) revision: i64,
    /// The compacted revision; -1 before the first compaction.
    pub(super) compacted: i64,
    /// The revisions that the positions of new versions [leave out](super::position).
    pub(super) shift: i64,
    /// The first position that the sweep has not looked at.
    pub(super) swept: Position,
    pub(super) live: i64,
    pub(super) clock: u64,
    pub(super) points: i64,
    pub(super) installs: i64,
    pub(super) log_id: Option<LogId>,
}

impl Counters {
    pub(super) fn read(connection: &Connection) -> Result<Self, StateError> {
        let mut statement = connection.prepare_cached(
            "SELECT revision, compacted, swept, live, clock, points, installs, log_term, log_index, checksum, shift FROM mark",
        )?;
        let (counters, stored) = statement.query_row([], |row| {
            let log_id = match (row.get(7)?, row.get(8)?) {
                (Some(term), Some(index)) => Some(LogId { term, index }),
                _ => None,
            };
            let counters = Self {
                revision: row.get(0)?,
                compacted: row.get(1)?,
                shift: row.get(10)?,
                swept: Position(row.get(2)?),
                live: row.get(3)?,
                clock: row.get(4)?,
                points: row.get(5)?,
                installs: row.get(6)?,
                log_id,
            };
            Ok((counters, row.get::<_, Option<u32>>(9)?))
        })?;
        if stored.is_some_and(|stored| stored != counters.checksum()) {
            return Err(StateError::Damaged(
                "the counters fail their checksum".to_owned(),
            ));
        }
        Ok(counters)
    }

    /// Checks that the database `file` alone is not newer than these counters.
    ///
    /// SQLite's recovery cuts the write-ahead log at a damaged frame. If a checkpoint has copied
    /// later frames, the remaining old pages cover a newer file, and each page is valid.
    pub(super) fn check_not_behind(&self, file: &Connection) -> Result<(), StateError> {
        let age = |it: &Self| (it.points, it.log_id.map(|id| id.index));
        // After a crash during a checkpoint the file alone may be unreadable.
        match Self::read(file) {
            Ok(copied) if age(&copied) > age(self) => Err(StateError::Damaged(
                "its write-ahead log ends before its last checkpoint".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    fn checksum(&self) -> u32 {
        let (term, index) = self.log_id.map_or((-1, -1), |id| {
            (id.term.cast_signed(), id.index.cast_signed())
        });
        checksum_of(&[
            self.revision,
            self.compacted,
            self.swept.0,
            self.live,
            self.clock.cast_signed(),
            self.points,
            self.installs,
            term,
            index,
            self.shift,
        ])
    }

    pub(super) fn write(&self, connection: &Connection) -> Result<(), StateError> {
        let mut statement = connection.prepare_cached(
            "UPDATE mark SET revision = ?1, compacted = ?2, swept = ?3, live = ?4, clock = ?5, points = ?6, installs = ?7, log_term = ?8, log_index = ?9, checksum = ?10, shift = ?11",
        )?;
        let (term, index) = (
            self.log_id.map(|id| id.term),
            self.log_id.map(|id| id.index),
        );
        statement.execute(params![
            self.revision,
            self.compacted,
            self.swept.0,
            self.live,
            self.clock,
            self.points,
            self.installs,
            term,
            index,
            self.checksum(),
            self.shift
        ])?;
        Ok(())
    }

    /// The first position of a revision that is not compacted.
    pub(super) fn start_of(&self, revision: i64) -> Position {
        Position::new(revision.saturating_sub(self.shift).max(0), 0)
    }

    /// The first position after a revision that is not compacted.
    pub(super) fn end_of(&self, revision: i64) -> Position {
        Position::after(revision.saturating_sub(self.shift))
    }

    /// Sets the compacted revision. The sweep looks at the former one again, because it has kept
    /// the versions of that revision.
    pub(super) fn compact(&mut self, revision: i64) {
        self.swept = self.swept.min(self.start_of(self.compacted));
        self.compacted = revision;
    }

    /// Jumps to a higher revision, and compacts everything before it. The jump takes one step.
    pub(super) fn jump(&mut self, revision: i64) {
        self.compact(revision);
        self.shift += revision - self.revision - 1;
        self.revision = revision;
    }

    /// Notes the time of a command, and returns the [cluster's time](cluster_time).
    pub(super) fn tick(&mut self, at_ms: u64, created_at_ms: u64) -> u64 {
        // The column is signed.
        let at_ms = at_ms.min(i64::MAX.cast_unsigned());
        self.clock = cluster_time(self.clock, at_ms, created_at_ms);
        self.clock
    }
}

pub(super) fn read_membership(
    connection: &Connection,
) -> Result<Option<(LogId, Membership)>, StateError> {
    let row = connection
        .query_row(
            "SELECT log_term, log_index, body FROM membership",
            [],
            |row| {
                Ok((
                    LogId {
                        term: row.get(0)?,
                        index: row.get(1)?,
                    },
                    row.get::<_, Vec<u8>>(2)?,
                ))
            },
        )
        .optional()?;
    row.map(|(log_id, body)| Ok((log_id, open_record(&place_of(log_id), &body)?)))
        .transpose()
}

/// The name under which a membership is sealed. It contains the entry's id, so that the two belong
/// together.
fn place_of(LogId { term, index }: LogId) -> String {
    format!("membership {term} {index}")
}

pub(super) fn write_membership(
    connection: &Connection,
    log_id: LogId,
    membership: &Membership,
) -> Result<(), StateError> {
    connection.execute(
        "REPLACE INTO membership (id, log_term, log_index, body) VALUES (1, ?1, ?2, ?3)",
        params![
            log_id.term,
            log_id.index,
            seal_record(&place_of(log_id), membership)
        ],
    )?;
    Ok(())
}
