//! The log of a survivor, as far as it can be read.
//!
//! A recovery takes every entry that the log holds. If the log is damaged, it takes the entries
//! from the end of the state to the next damage. If the log is lost, only the state is left.

use super::recover::RecoverError;
use super::survivor::Extent;
use crate::ids::{LogIndex, Revision};
use crate::proto::store;
use crate::raft::convert;
use crate::raft::log::segments::{Inspection, SegmentReader};
use crate::raft::rollback::check::NOBODY;
use crate::raft::types::Entry;
use crate::state::{Batch, Durability, Roster, State, StateError, decode};
use crate::storage::data_dir::Directory;
use crate::storage::sqlite::DatabaseError;

/// Entries that are read and applied together, in bytes.
const PAGE_BYTES: usize = 1 << 20;

/// The contents of a log that can still be read.
pub(crate) struct SurvivingLog(Inspection);

impl SurvivingLog {
    /// Reads the whole log and changes nothing.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn examine(directory: &Directory) -> Result<Self, DatabaseError> {
        Inspection::of(directory.shared_disk(), directory.path()).map(Self)
    }

    /// Whether the log has everything that it ever had. Without that the node must not come back
    /// under its old id, because it may have voted.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.damage.is_none()
    }

    /// How far this copy of the data goes, counting an installed snapshot that the log does not
    /// show yet.
    ///
    /// # Errors
    /// When the log begins after the state ends. The log is purged only up to what the state has
    /// made durable, so such a state has lost something, and applying the log to it would skip
    /// entries.
    pub(crate) fn extent(&self, applied: Option<store::LogId>) -> Result<Extent, RecoverError> {
        let purged = self.0.contents.purged.map_or(0, |id| id.index);
        let end = applied.map_or(0, |id| id.index);
        if end < purged {
            return Err(RecoverError::Hole {
                applied: end,
                purged,
            });
        }
        let mut logged = self.0.contents.last.filter(|_| self.is_whole());
        if !self.is_whole() {
            self.read_behind(applied, |page| {
                logged = page.last().map(|entry| entry.log_id);
                Ok(())
            })?;
        }
        let logged = logged.as_ref().map(convert::log_id_out);
        let extents = [logged, applied].into_iter().flatten().map(|id| Extent {
            term: id.term,
            index: id.index,
        });
        Ok(extents.max().unwrap_or(Extent { term: 0, index: 0 }))
    }

    /// Applies every readable entry to `state`, which may be a copy.
    ///
    /// # Errors
    /// When the state does not take an entry, or the disk fails.
    pub(crate) fn apply_to(&self, state: &mut State) -> Result<(), RecoverError> {
        let applied = state.applied().log_id;
        self.read_behind(applied, |page| {
            let mut batch = state.begin()?;
            page.into_iter()
                .try_for_each(|entry| apply(&mut batch, entry))?;
            batch.commit(Durability::Lazy)?;
            Ok(())
        })
    }

    /// The revision that `state` reaches with every readable entry. The state is left as it is.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn revision(&self, state: &mut State) -> Result<Revision, StateError> {
        let applied = state.applied().log_id;
        let mut batch = state.begin()?;
        // An entry that fails is reported when it is applied for good.
        let _ = self.read_behind(applied, |page| {
            Ok(page
                .into_iter()
                .try_for_each(|entry| apply(&mut batch, entry))?)
        });
        Ok(batch.revision())
    }

    /// The damage, and what is dropped behind the entry `kept`, for people. `None` for a whole log.
    pub(crate) fn loss(&self, kept: Extent) -> Option<String> {
        let mut positions = self.0.contents.peer_positions.iter();
        if let Some((_, fence)) =
            positions.find(|(node, it)| *node == NOBODY && it.last > (kept.term, kept.index))
        {
            return Some(format!(
                "This node was still receiving its data, and has {} of at least {} entries. After a repair, the newest subdirectory before-repair-N has its earlier files.",
                kept.index, fence.last.1
            ));
        }
        let damage = match &self.0.damage {
            Some(DatabaseError::Corrupt { file, detail }) => format!("{file}: {detail}"),
            Some(DatabaseError::Missing { file }) => format!("{file} is missing"),
            Some(other) => other.to_string(),
            None if self.0.contents.dropped.is_some() => {
                "its last batch cannot be read, which is harmless only after a power cut".to_owned()
            }
            None => return None,
        };
        let known = self
            .0
            .contents
            .last
            .map_or(0, |id| id.index)
            .max(self.committed().0);
        let behind = match known.saturating_sub(kept.index) {
            0 => "It is unknown whether entries followed; if so, they are lost".to_owned(),
            count => format!("At least {count} later entries are lost"),
        };
        Some(format!(
            "The log is damaged ({damage}). A recovery keeps the entries up to {}. {behind}, and they may hold acknowledged writes.",
            kept.index
        ))
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        LogIndex(self.0.contents.committed.map_or(0, |id| id.index))
    }

    /// The cluster's tables as they will be when the log is applied up to the entry `last`. After a
    /// loss of power the state may lack members that the log has. The state is left as it is.
    ///
    /// If the entries cannot be applied, these are the state's own tables. That error is reported
    /// when they are applied for good.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn roster(&self, state: &mut State, last: LogIndex) -> Result<Roster, StateError> {
        let applied = state.applied().log_id;
        let mut batch = state.begin()?;
        let own = batch.roster()?;
        let read = self.read_behind(applied, |page| {
            let entries = page.into_iter();
            let mut wanted = entries.filter(|entry| entry.log_id.index <= last.0);
            Ok(wanted.try_for_each(|entry| apply(&mut batch, entry))?)
        });
        read.map_or(Ok(own), |()| batch.roster())
    }

    /// Reads the entries behind the last applied one, up to the first that is damaged.
    fn read_behind(
        &self,
        applied: Option<store::LogId>,
        mut take: impl FnMut(Vec<Entry>) -> Result<(), RecoverError>,
    ) -> Result<(), RecoverError> {
        let mut next = applied.map_or(0, |id| id.index + 1);
        for part in self.0.parts.iter().rev() {
            if !self.continues(part, applied)? {
                continue;
            }
            loop {
                let page = part.read(
                    next..u64::MAX,
                    crate::runtime::limit!("limit/page.bytes", PAGE_BYTES),
                )?;
                let Some(last) = page.last() else {
                    return Ok(());
                };
                next = last.log_id.index + 1;
                take(page)?;
            }
        }
        Ok(())
    }

    /// Whether `part` has the entry that follows the last applied one. A log may also have entries
    /// from before an installed snapshot, which may be those of an earlier leader.
    fn continues(
        &self,
        part: &SegmentReader,
        applied: Option<store::LogId>,
    ) -> Result<bool, DatabaseError> {
        let id_at = |index: u64| {
            let page = part.read(index..index + 1, 0)?;
            Ok::<_, DatabaseError>(page.first().map(|entry| convert::log_id_out(&entry.log_id)))
        };
        let Some(applied) = applied else {
            return Ok(id_at(0)?.or(id_at(1)?).is_some());
        };
        let Some(next) = id_at(applied.index + 1)? else {
            return Ok(false);
        };
        let purged = self.0.contents.purged.as_ref().map(convert::log_id_out);
        Ok(match id_at(applied.index)? {
            Some(found) => found == applied,
            // The entry is purged or damaged. If the next entry has the same term or a higher one,
            // its leader had the applied entry too.
            None => purged == Some(applied) || !self.is_whole() && next.term >= applied.term,
        })
    }
}

fn apply(batch: &mut Batch<'_>, entry: Entry) -> Result<(), StateError> {
    let id = convert::log_id_out(&entry.log_id);
    let command = entry.payload.command.map(|bytes| decode(id, bytes));
    let command = command.transpose()?;
    let membership = entry.payload.membership.as_ref();
    let membership = membership.map(convert::membership_out);
    batch.apply_without_response(id, command.as_ref(), membership.as_ref())?;
    Ok(())
}
