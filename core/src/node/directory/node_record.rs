//! The data directory of a running node, and the record of the node that is kept there.

use parking_lot::Mutex;

use crate::ids::LogIndex;
use crate::storage::data_dir::{Directory, DirectoryError, NodeRecord, Unfit};

/// The file `identity.json` of a running node, and the directory that it is in.
pub(crate) struct RecordFile {
    directory: Directory,
    record: Mutex<NodeRecord>,
}

impl RecordFile {
    pub(crate) fn new(directory: Directory, record: NodeRecord) -> Self {
        Self {
            directory,
            record: Mutex::new(record),
        }
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Whether this node has a log and a state. A spare has neither.
    pub(crate) fn holds_log(&self) -> bool {
        self.record.lock().holds_log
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

    /// Records that the data here do not fit those of the other members, and returns the
    /// error with which every start is refused from now on. If the file cannot be written, the next
    /// start has to find it out again.
    pub(crate) fn write_unfit(&self, reason: Unfit) -> DirectoryError {
        if let Err(error) = self.write(|record| record.unfit = Some(reason)) {
            tracing::error!(%error, "cannot write down that this directory must not be used again");
        }
        self.directory
            .unfit(self.record.lock().name.clone(), reason)
    }

    fn write(&self, change: impl FnOnce(&mut NodeRecord)) -> Result<(), DirectoryError> {
        let mut record = self.record.lock();
        let mut changed = record.clone();
        change(&mut changed);
        self.directory.write_identity(&changed)?;
        *record = changed;
        Ok(())
    }
}
