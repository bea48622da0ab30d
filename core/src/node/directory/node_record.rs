//! The data directory of a running node, and the record of the node that is kept there.

use parking_lot::Mutex;

use crate::ids::LogIndex;
use crate::storage::data_dir::{Directory, DirectoryError, NodeRecord, Unfit};

/// The file `identity.json` of a running node, and the directory that it is in.
pub(crate) struct RecordFile {
    directory: Directory,
    record: Mutex<NodeRecord>,
    flaw: Mutex<Option<Flaw>>,
}

/// Why a node's log and state must not be used.
#[derive(Clone, Debug)]
pub(crate) struct Flaw {
    /// The reason for people.
    pub(crate) cause: String,
    /// `None` for damage, which each start finds by itself.
    pub(crate) unfit: Option<Unfit>,
}

impl From<Unfit> for Flaw {
    fn from(unfit: Unfit) -> Self {
        Self {
            cause: unfit.to_string(),
            unfit: Some(unfit),
        }
    }
}

impl RecordFile {
    pub(crate) fn new(directory: Directory, record: NodeRecord) -> Self {
        Self {
            directory,
            flaw: Mutex::new(record.unfit.map(Flaw::from)),
            record: Mutex::new(record),
        }
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Whether this node has a log and a state that it may use. A node that waits for its repair
    /// has none, and acts as a spare.
    pub(crate) fn holds_log(&self) -> bool {
        let is_sound = self.flaw.lock().is_none();
        is_sound && self.record.lock().holds_log
    }

    /// The index of the member view for which the log was created.
    pub(crate) fn log_created_at(&self) -> LogIndex {
        self.record.lock().elects_from
    }

    /// Records whether this node has a log and a state.
    ///
    /// # Errors
    /// When the file cannot be written. The old record stays in force then.
    pub(crate) fn write_holds_log(&self, holds_log: bool) -> Result<(), DirectoryError> {
        self.write(|record| record.holds_log = holds_log)
    }

    /// Records that this node has a new log, and that it stands for no election before that log
    /// reaches `index`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn write_new_log(&self, index: LogIndex) -> Result<(), DirectoryError> {
        self.write(|record| {
            record.holds_log = true;
            record.elects_from = index;
        })
    }

    /// Why the data here must not be used.
    pub(crate) fn flaw(&self) -> Option<Flaw> {
        self.flaw.lock().clone()
    }

    /// Takes the data out of use, or into use again. A finding of a peer is written down, because
    /// that peer may be away at the next start.
    ///
    /// # Errors
    /// When the file cannot be written. The flaw is in force all the same.
    pub(crate) fn set_flaw(&self, flaw: Option<Flaw>) -> Result<(), DirectoryError> {
        let unfit = flaw.as_ref().and_then(|flaw| flaw.unfit);
        *self.flaw.lock() = flaw;
        unfit.map_or(Ok(()), |_| self.write(|record| record.unfit = unfit))
    }

    /// Records that the flawed log and state are gone.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn write_set_aside(&self) -> Result<(), DirectoryError> {
        self.write(|record| (record.holds_log, record.unfit) = (false, None))?;
        self.set_flaw(None)
    }

    fn write(&self, change: impl FnOnce(&mut NodeRecord)) -> Result<(), DirectoryError> {
        let mut record = self.record.lock();
        let mut changed = record.clone();
        change(&mut changed);
        // A repair that is under way must not clear this mark.
        changed.unfit = record
            .unfit
            .filter(|it| *it == Unfit::SecondCopy)
            .or(changed.unfit);
        self.directory.write_identity(&changed)?;
        *record = changed;
        Ok(())
    }
}
