//! Reports on disk.

#![expect(clippy::disallowed_methods, reason = "reports are on a real disk")]

use std::fs;
use std::path::{Path, PathBuf};

use crate::document::{DocumentError, LONGEST, Subject};
use crate::page::pack;
use crate::{RunDocument, SoakDocument};

/// A document of either kind.
pub enum Document {
    /// A run.
    Run(Box<RunDocument>),
    /// A soak.
    Soak(Box<SoakDocument>),
}

/// A problem with a file, in words.
pub type Problem = String;

fn at(path: &Path, problem: impl std::fmt::Display) -> Problem {
    format!("{}: {problem}", path.display())
}

/// Reads a document, or the one that a page holds.
///
/// # Errors
/// The file cannot be read, or holds no document.
pub fn read(path: &Path) -> Result<Document, Problem> {
    let size = fs::metadata(path).map_err(|error| at(path, error))?.len();
    if size > LONGEST as u64 {
        let long = DocumentError::Long(usize::try_from(size).unwrap_or(usize::MAX));
        return Err(at(path, long));
    }
    parse(&text(path)?).map_err(|problem| at(path, problem))
}

/// The text of a file.
///
/// # Errors
/// The file cannot be read.
pub fn text(path: &Path) -> Result<String, Problem> {
    fs::read_to_string(path).map_err(|error| at(path, error))
}

fn parse(text: &str) -> Result<Document, DocumentError> {
    let held = pack::unpack(text);
    let text = held.as_deref().unwrap_or(text);
    match SoakDocument::read(text) {
        Ok(soak) => Ok(Document::Soak(Box::new(soak))),
        // The text is no soak, so the error as a run is the useful one.
        Err(DocumentError::Version(said, ..)) if !is_soak(&said) => {
            Ok(Document::Run(Box::new(RunDocument::read(text)?)))
        }
        Err(error) => Err(error),
    }
}

/// Whether the version that a document tells is that of a soak.
fn is_soak(version: &str) -> bool {
    let version = serde_json::from_str::<serde_json::Value>(version).unwrap_or_default();
    serde_json::from_value(version["of"].clone()).ok() == Some(Subject::Soak)
}

/// Writes a file and then renames it, so that a reader finds the old file or the new one.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, text: &str) -> Result<(), Problem> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let new = path.with_file_name(name);
    fs::write(&new, text)
        .and_then(|()| fs::rename(&new, path))
        .map_err(|error| at(path, error))
}

/// Creates a folder and its parents, unless they exist.
///
/// # Errors
/// The folder cannot be created.
pub fn create(folder: &Path) -> Result<(), Problem> {
    fs::create_dir_all(folder).map_err(|error| at(folder, error))
}

/// The files of a folder with one of these extensions, by name. Links are not followed.
///
/// # Errors
/// The folder cannot be read.
pub fn list(folder: &Path, ends: &[&str]) -> Result<Vec<PathBuf>, Problem> {
    let entries = fs::read_dir(folder).map_err(|error| at(folder, error))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut found: Vec<PathBuf> = paths
        .filter(|path| {
            let end = path.extension().and_then(std::ffi::OsStr::to_str);
            !path.is_symlink() && path.is_file() && end.is_some_and(|end| ends.contains(&end))
        })
        .collect();
    found.sort();
    Ok(found)
}

/// All soaks of a folder, by their beginning. Files that hold something else are left out.
///
/// # Errors
/// The folder cannot be read.
pub fn soaks(folder: &Path) -> Result<Vec<SoakDocument>, Problem> {
    let documents = list(folder, &["json"])?.into_iter().map(|path| read(&path));
    let mut soaks: Vec<SoakDocument> = documents
        .filter_map(|document| match document {
            Ok(Document::Soak(soak)) => Some(*soak),
            _ => None,
        })
        .collect();
    soaks.sort_by(|one, other| one.at.cmp(&other.at));
    Ok(soaks)
}
