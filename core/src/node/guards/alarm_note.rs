//! The note that this node has raised its alarm `NOSPACE` itself.
//!
//! A client may raise the same alarm, and the replicated state does not tell the two apart. As in
//! etcd, only a client ends a client's alarm. The note is a file, because a larger quota comes with
//! a restart. If the file is lost, the alarm stays until an operator ends it.

use std::path::PathBuf;

use parking_lot::Mutex;

use crate::runtime::{self, Access};
use crate::storage::file_names::QUOTA_ALARM;
use crate::storage::sqlite::Databases;

/// The note, in memory and in the data directory.
pub(super) struct AlarmNote {
    file: PathBuf,
    refused: Mutex<Option<u64>>,
}

impl AlarmNote {
    /// Reads the note beside `databases`.
    pub(super) fn read(databases: &Databases) -> Self {
        let file = databases.directory().join(QUOTA_ALARM);
        let content = runtime::disk().read(&file).ok().flatten();
        let refused = content.and_then(|bytes| String::from_utf8(bytes).ok()?.parse().ok());
        Self {
            file,
            refused: Mutex::new(refused),
        }
    }

    /// The bytes of the write that did not fit. `None` if this node has raised no alarm.
    pub(super) fn refused(&self) -> Option<u64> {
        *self.refused.lock()
    }

    /// Writes the note, or removes it.
    pub(super) async fn set(&self, refused: Option<u64>) {
        if std::mem::replace(&mut *self.refused.lock(), refused) == refused {
            return;
        }
        let (disk, file) = (runtime::disk(), self.file.clone());
        let written = runtime::blocking(move || match refused {
            Some(bytes) => disk.write(&file, bytes.to_string().as_bytes(), Access::Private),
            None => disk.remove(&file),
        });
        if let Err(error) = written.await {
            tracing::warn!(%error, "{QUOTA_ALARM} cannot be written");
        }
    }
}
