//! Why a node last failed to start or to go on. A service that fails again and again responds to
//! no command, so the commands read the reason from a file beside the admin socket.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use quorate::storage::file_names::ADMIN;

use crate::exit::Failure;

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join(ADMIN).join("last-failure")
}

/// Keeps `failure`, or forgets the last one. A directory in which no node has run stays as it is.
/// Errors are ignored, because the log has the failure too.
pub(crate) fn keep(data_dir: &Path, failure: Option<&Failure>) {
    let _ = fs::remove_file(file(data_dir));
    // Root must not follow a link that the directory's owner has put there.
    if let Some(failure) = failure
        && let Ok(mut new) = File::create_new(file(data_dir))
    {
        let _ = write!(new, "{failure}");
    }
}

/// The last failure, without control characters.
pub(super) fn read(data_dir: &Path) -> Option<String> {
    let is_plain = fs::symlink_metadata(file(data_dir)).ok()?.is_file();
    let text = is_plain.then(|| fs::read_to_string(file(data_dir)))?.ok()?;
    (!text.is_empty()).then(|| text.replace(char::is_control, " "))
}
