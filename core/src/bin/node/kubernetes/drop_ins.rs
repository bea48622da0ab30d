//! Reads the operator's drop-ins. No file keeps the node from starting.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate::kubernetes::DropIns;

use super::trust;

/// A machine has at most one node with pods, so the place does not depend on the data directory.
const PARENT: &str = "/etc/quorate";

/// The drop-ins of this machine.
pub(super) fn read() -> DropIns {
    let mut drop_ins = DropIns::default();
    for (folder, extensions) in DropIns::FOLDERS {
        let folder = Path::new(PARENT).join(folder);
        let outcomes = match visible_files(&folder) {
            Ok(files) => Vec::from_iter(
                files
                    .into_iter()
                    .map(|file| (add(&mut drop_ins, &file, extensions), file)),
            ),
            Err(error) => vec![(Err(error.to_string()), folder)],
        };
        for (outcome, path) in outcomes {
            let line = |why| format!("{} has no effect: {why}", path.display());
            drop_ins.refused.extend(outcome.err().map(line));
        }
    }
    drop_ins
}

fn add(drop_ins: &mut DropIns, file: &Path, extensions: &[&str]) -> Result<(), String> {
    let extension = file.extension().unwrap_or_default();
    if !extensions.iter().any(|it| extension == *it) {
        return Err(format!(
            "its name must end in .{}",
            extensions.join(" or .")
        ));
    }
    trust::check(file).map_err(|error| error.to_string())?;
    let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
    drop_ins.add(
        &file.file_name().unwrap_or_default().to_string_lossy(),
        &text,
    )
}

/// The regular files of a folder that need not exist, in the order of their names. Hidden files and
/// the backups of editors are left out.
pub(super) fn visible_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
        let file = entry?.path();
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with('.') && !name.ends_with('~') && file.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}
