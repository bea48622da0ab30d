//! The log of a survivor, as far as it can be read.
//!
//! A recovery takes every entry that the log holds. If the log is damaged, it takes the entries
//! before the damage. If the log is lost, only the state is left.

use super::recover::RecoverError;
use super::survivor::Extent;
use crate::ids::LogIndex;
use crate::proto::store;
use crate::raft::convert;
use crate::raft::journal::{self, Contents, Journal, JournalReader};
use crate::raft::types::{Entry, LogId};
use crate::state::{Batch, Durability, Roster, State, StateError, decode};
use crate::storage::data_dir::Directory;
use crate::storage::sqlite::{DatabaseError, Databases, OpenMode};

/// Entries that are read and applied together, in bytes.
const PAGE_BYTES: usize = 1 << 20;

/// The contents of a log that can still be read.
pub(crate) struct SurvivingLog {
    is_whole: bool,
    /// None if the log cannot be opened.
    contents: Option<Contents>,
}

impl SurvivingLog {
    /// Reads the whole log and changes nothing.
    ///
    /// # Errors
    /// When the disk fails, or another program owns the file.
    pub(crate) fn examine(directory: &Directory, place: &Databases) -> Result<Self, RecoverError> {
        let damaged = Self {
            is_whole: false,
            contents: None,
        };
        if !directory.has(journal::LAYOUT.file)? {
            return Ok(damaged);
        }
        let rewritten = intact(place.rewrite_wal(directory.disk(), &journal::LAYOUT))?;
        // Held open, as readers need a writer beside them.
        let opened = intact(Journal::open(place, OpenMode::MustExist))?;
        let Some((_journal, contents)) = opened else {
            return Ok(damaged);
        };
        let Some(reader) = intact(JournalReader::open(place))? else {
            return Ok(damaged);
        };
        let mut pages = Pages::behind(contents.purged, PAGE_BYTES);
        let is_whole = loop {
            match intact(pages.next(&reader))? {
                None => break false,
                Some(page) if page.is_empty() => break true,
                Some(_) => {}
            }
        };
        Ok(Self {
            is_whole: is_whole && rewritten.is_some(),
            contents: Some(contents),
        })
    }

    /// Whether the log has everything that it ever had. Without that the node must not come back
    /// under its old id, because it may have voted.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// How far this copy of the data goes, counting an installed snapshot that the log does not
    /// show yet.
    ///
    /// # Errors
    /// When the log begins after the state ends. The log is purged only up to what the state has
    /// made durable, so such a state has lost something, and applying the log to it would skip
    /// entries.
    pub(crate) fn extent(
        &self,
        place: &Databases,
        applied: Option<store::LogId>,
    ) -> Result<Extent, RecoverError> {
        let purged = self.contents.as_ref().and_then(|contents| contents.purged);
        let purged = purged.map_or(0, |id| id.index);
        let end = applied.map_or(0, |id| id.index);
        if end < purged {
            return Err(RecoverError::Hole {
                applied: end,
                purged,
            });
        }
        let logged = match &self.contents {
            Some(contents) if self.is_whole => contents.last,
            _ => {
                let mut last = None;
                self.read_behind(place, applied, |page| {
                    last = page.last().map(|entry| entry.log_id);
                    Ok(())
                })?;
                last
            }
        };
        let logged = logged.as_ref().map(convert::log_id_out);
        let extents = [logged, applied].into_iter().flatten().map(|id| Extent {
            term: id.term,
            index: id.index,
        });
        Ok(extents.max().unwrap_or(Extent { term: 0, index: 0 }))
    }

    /// Applies every readable entry of the log in `place` to `state`, which may be a copy.
    ///
    /// # Errors
    /// When the state does not take an entry, or the disk fails.
    pub(crate) fn apply_to(
        &self,
        place: &Databases,
        state: &mut State,
    ) -> Result<(), RecoverError> {
        let applied = state.applied().log_id;
        self.read_behind(place, applied, |page| {
            let mut batch = state.begin()?;
            page.into_iter()
                .try_for_each(|entry| apply(&mut batch, entry))?;
            batch.commit(Durability::Lazy)?;
            Ok(())
        })
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        let contents = self.contents.as_ref();
        let committed = contents.and_then(|contents| contents.committed);
        LogIndex(committed.map_or(0, |id| id.index))
    }

    /// The cluster's tables as they will be when the log is applied up to the entry `last`. After a
    /// loss of power the state may lack members that the log has. The state is left as it is.
    ///
    /// If the entries cannot be applied, these are the state's own tables. That error is reported
    /// when they are applied for good.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn roster(
        &self,
        place: &Databases,
        state: &mut State,
        last: LogIndex,
    ) -> Result<Roster, StateError> {
        let applied = state.applied().log_id;
        let mut batch = state.begin()?;
        let own = batch.roster()?;
        let read = self.read_behind(place, applied, |page| {
            let entries = page.into_iter();
            let mut wanted = entries.filter(|entry| entry.log_id.index <= last.0);
            Ok(wanted.try_for_each(|entry| apply(&mut batch, entry))?)
        });
        read.map_or(Ok(own), |()| batch.roster())
    }

    /// Reads the entries behind the last applied one, up to the first that is damaged.
    fn read_behind(
        &self,
        place: &Databases,
        applied: Option<store::LogId>,
        mut take: impl FnMut(Vec<Entry>) -> Result<(), RecoverError>,
    ) -> Result<(), RecoverError> {
        let Some(contents) = &self.contents else {
            return Ok(());
        };
        let _journal = Journal::open(place, OpenMode::MustExist)?;
        let reader = JournalReader::open(place)?;
        if !holds(&reader, contents, applied)? {
            return Ok(());
        }
        // One entry at a time, so that none before the damage is left out.
        let bytes = if self.is_whole() { PAGE_BYTES } else { 0 };
        let mut pages = Pages::behind(applied.as_ref().map(convert::log_id_in), bytes);
        loop {
            match pages.next(&reader) {
                Ok(page) if page.is_empty() => return Ok(()),
                Ok(page) => take(page)?,
                Err(DatabaseError::Corrupt { .. }) if !self.is_whole() => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn apply(batch: &mut Batch<'_>, entry: Entry) -> Result<(), StateError> {
    let id = convert::log_id_out(&entry.log_id);
    let command = entry.payload.command.map(|bytes| decode(id, bytes));
    let command = command.transpose()?;
    let membership = entry.payload.membership.as_ref();
    let membership = membership.map(convert::membership_out);
    batch.apply_without_answer(id, command.as_ref(), membership.as_ref())?;
    Ok(())
}

/// Turns the error of a damaged database into `None`.
fn intact<T>(result: Result<T, DatabaseError>) -> Result<Option<T>, DatabaseError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(DatabaseError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Consecutive entries, page by page.
struct Pages {
    /// The index of the last entry that was read.
    last: Option<u64>,
    bytes: usize,
}

impl Pages {
    fn behind(last: Option<LogId>, bytes: usize) -> Self {
        Self {
            last: last.map(|id| id.index),
            bytes,
        }
    }

    /// The next entries; none at the end of the log.
    fn next(&mut self, reader: &JournalReader) -> Result<Vec<Entry>, DatabaseError> {
        let next = self.last.map_or(0, |last| last + 1);
        let page = reader.read(next..u64::MAX, self.bytes)?;
        if let (Some(_), Some(first)) = (self.last, page.first())
            && first.log_id.index != next
        {
            return Err(DatabaseError::Corrupt {
                file: journal::LAYOUT.file.to_owned(),
                detail: format!("log entry {next} is missing"),
            });
        }
        self.last = page.last().map(|entry| entry.log_id.index).or(self.last);
        Ok(page)
    }
}

/// Whether the log contains the last applied entry. If not, a snapshot was installed, and the log
/// still has entries from before it, which may be those of an earlier leader.
fn holds(
    reader: &JournalReader,
    contents: &Contents,
    applied: Option<store::LogId>,
) -> Result<bool, RecoverError> {
    let Some(applied) = applied else {
        return Ok(true);
    };
    if contents.purged.as_ref().map(convert::log_id_out) == Some(applied) {
        return Ok(true);
    }
    let first = |page: Vec<Entry>| page.first().map(|entry| convert::log_id_out(&entry.log_id));
    let next = applied.index + 1;
    if let Some(page) = intact(reader.read(applied.index..next, 0))? {
        return Ok(first(page) == Some(applied));
    }
    // The entry is damaged. If the next entry has the same term or a higher one, its leader had the
    // applied entry too.
    let later = intact(reader.read(next..next + 1, 0))?.and_then(first);
    Ok(later.is_some_and(|later| later.term >= applied.term))
}
