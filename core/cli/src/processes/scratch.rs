//! A temporary directory for the data of nodes.

use crate::exit::{Context, Exit, Failure};
use std::fs;
use std::path::{Path, PathBuf};

/// A directory that is removed when it is dropped.
pub struct Scratch(pub PathBuf);

impl Scratch {
    /// Creates the directory `name` in `parent`.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn new(parent: &Path, name: &str) -> Result<Self, Failure> {
        let path = parent.join(name);
        let what = format!("making the directory {}", path.display());
        fs::create_dir_all(&path).context(Exit::Failed, what)?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Errors are ignored: the user can remove what is left.
        let _ = fs::remove_dir_all(&self.0);
    }
}
