//! Rebuilds a damaged or missing state from a log that still has every entry.
//!
//! The state is a function of the log. So the node loses nothing, and needs no peer.

use crate::event::Event;
use crate::node::error::NodeError;
use crate::raft::log::segments::Inspection;
use crate::runtime;
use crate::state::{LAYOUT, State, StateError};
use crate::storage::data_dir::Directory;
use crate::storage::file_names::{LogFile, STATE_DATABASE};
use crate::storage::repairs::{RepairNote, Repairs};
use crate::storage::sqlite::{DatabaseError, OpenMode};

/// Sets a damaged state aside and creates an empty one, if the log is whole and was never purged.
/// The next start of Raft applies the log to it. Returns whether the state was replaced.
///
/// Nothing may have the stores open. The bound on the log also bounds the state that this reads.
///
/// # Errors
/// When the disk fails. The call can be repeated, also after a crash.
pub(crate) fn rebuild_state(directory: &Directory) -> Result<bool, NodeError> {
    if !directory.has(&LogFile::Segment(1).name())? {
        return Ok(false);
    }
    let log = Inspection::of(directory.shared_disk(), directory.path())?;
    if log.damage.is_some() || log.contents.purged.is_some() || log.contents.last.is_none() {
        return Ok(false);
    }
    let cause = match read_all(directory) {
        // SQLite has the same error for a file that it may not open.
        Err(StateError::Database(DatabaseError::Missing { .. }))
            if directory.has(STATE_DATABASE)? =>
        {
            None
        }
        read => read.err().and_then(|error| error.damage()),
    };
    let Some(cause) = cause else {
        return Ok(false);
    };
    let note = RepairNote {
        at_ms: runtime::wall().millis(),
        cause,
        is_only_copy: false,
    };
    let kept_in = Repairs::read(directory)?.set_state_aside(&note)?;
    State::open(&directory.databases(), OpenMode::CreateIfMissing)?.make_durable()?;
    tracing::warn!(
        cause = note.cause,
        kept_in,
        "the state was set aside, and is rebuilt from the log"
    );
    runtime::observe(|| Event::Recovered {
        path: "state rebuilt from the log",
    });
    Ok(true)
}

/// Reads every page and every row of the state.
fn read_all(directory: &Directory) -> Result<(), StateError> {
    let databases = directory.databases();
    databases.rewrite_wal(directory.disk(), &LAYOUT)?;
    let state = State::open(&databases, OpenMode::MustExist)?;
    databases.check_pages(&LAYOUT)?;
    state.snapshots().digest().map(drop)
}
