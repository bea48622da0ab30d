//! Errors of the state's database and the log's files, sorted by what the caller does about them.

use rusqlite::{ErrorCode, ffi};

use super::FORMAT;

/// The advice for a node without its database, when the cluster does not work either.
const WITHOUT_CLUSTER: &str = "If not, keep the directory and run `quorate recover` on the other \
     survivors. Only if there are none, restore a backup into another directory";

/// Why a database cannot be opened or used. All of these errors are local: the copies on other
/// nodes may be fine.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// The file is not there.
    #[error(
        "{file}: there is no such file. Is the volume mounted? Put the file back if it still exists. If the cluster works without this node, remove the node from it, move its directory aside and join anew. {WITHOUT_CLUSTER}"
    )]
    Missing {
        /// The database.
        file: String,
    },
    /// The file is not one of our databases.
    #[error(
        "{file}: this is not a quorate database (application id {found:#x}, expected {expected:#x}). Is this the right directory? If it is, the file's header is damaged: keep the file. If the cluster works without this node, remove the node from it, move its directory aside and join anew. {WITHOUT_CLUSTER}"
    )]
    Foreign {
        /// The database.
        file: String,
        /// The application id in the header.
        found: i32,
        /// The application id that it should have.
        expected: i32,
    },
    /// Written by a program with another format.
    #[error(
        "{file}: written in format {found}, and this quorate reads only format {FORMAT}. Nothing was changed. Start the version of quorate that wrote it"
    )]
    OtherFormat {
        /// The database.
        file: String,
        /// The database's format.
        found: i32,
    },
    /// The content cannot be trusted.
    #[error(
        "{file}: the file is damaged ({detail}). Nothing was changed. If the cluster works without this node, remove the node from it, move its directory aside and join anew. If this is the only copy, run `quorate recover` here, and restore a backup only if that fails"
    )]
    Corrupt {
        /// The database.
        file: String,
        /// The damage.
        detail: String,
    },
    /// The file system does not support a write-ahead log.
    #[error(
        "{file}: SQLite offers journal mode {found:?} instead of a write-ahead log, because this file system lacks shared memory or locks. Use a local file system"
    )]
    NotWal {
        /// The database.
        file: String,
        /// The journal mode that SQLite offers instead.
        found: String,
    },
    /// The disk is full.
    #[error("{file}: the disk is full, and nothing was changed. Make room and try again")]
    Full {
        /// The database.
        file: String,
    },
    /// An earlier error forbids writes.
    #[error("{file}: not written any more since an error of the disk ({detail})")]
    Ended {
        /// The database.
        file: String,
        /// The error.
        detail: String,
    },
    /// The database cannot be opened again before the connections of the earlier run are closed.
    #[error("{file}: {open} connections of the earlier run are still open")]
    InUse {
        /// The database.
        file: String,
        /// Number of open connections.
        open: usize,
    },
    /// A file cannot be read or written.
    #[error("{file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The error of the disk.
        #[source]
        source: std::io::Error,
    },
    /// Another connection writes to the database, which this program never does.
    #[error("{file}: another process or connection is writing to this database")]
    Busy {
        /// The database.
        file: String,
    },
    /// Any other error of SQLite.
    #[error("{file}: {source}")]
    Sqlite {
        /// The database.
        file: String,
        /// The error of SQLite.
        #[source]
        source: rusqlite::Error,
    },
}

impl DatabaseError {
    /// The file and its damage without any advice, if the file is damaged or missing.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Missing { file } => Some(format!("{file} is missing")),
            Self::Foreign { file, .. } => Some(format!("{file} has a damaged header")),
            Self::Corrupt { file, detail } => Some(format!("{file} is damaged ({detail})")),
            // A lost write leaves pages of different ages, each with a valid checksum.
            Self::Sqlite { file, source }
                if *source == rusqlite::Error::QueryReturnedNoRows
                    || source.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) =>
            {
                Some(format!("{file} is damaged ({source})"))
            }
            _ => None,
        }
    }

    /// Classifies an error of SQLite by what the caller has to do.
    #[must_use]
    pub fn new(file: &str, source: rusqlite::Error) -> Self {
        let file = file.to_owned();
        let code = source.sqlite_error().map(|error| error.extended_code.get());
        match source.sqlite_error_code() {
            _ if code == Some(ffi::SQLITE_IOERR_DATA) => Self::Corrupt {
                file,
                detail: "a page fails its checksum".to_owned(),
            },
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Corrupt {
                file,
                detail: source.to_string(),
            },
            Some(ErrorCode::DiskFull) => Self::Full { file },
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Busy { file },
            _ => Self::Sqlite { file, source },
        }
    }
}
