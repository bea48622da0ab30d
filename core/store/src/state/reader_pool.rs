//! A pool of connections that read the state.
//!
//! A read of one key takes a few microseconds and runs on the thread of the request. A larger read
//! runs on a thread for blocking jobs. Both take a connection from this pool for one read only.

use parking_lot::Mutex;

use crate::state::{Reader, StateError};
use crate::storage::sqlite::Databases;

/// Number of idle connections that are kept. If more reads run at once, more connections are opened
/// and closed again. The number of threads limits them.
const KEPT: usize = 4;

/// Readers of one state database.
pub struct Readers {
    pub(super) databases: Databases,
    idle: Mutex<Vec<Reader>>,
}

impl Readers {
    /// Opens a pool for the state in `databases`, which must be open for writing.
    ///
    /// # Errors
    /// When the first connection cannot be opened.
    pub fn open(databases: &Databases) -> Result<Self, StateError> {
        let first = Reader::open(databases)?;
        Ok(Self {
            databases: databases.clone(),
            idle: Mutex::new(vec![first]),
        })
    }

    /// Lends a reader to `read`.
    ///
    /// # Errors
    /// The error of `read`, or that of opening another connection.
    pub fn with<T, E: From<StateError>>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, E>,
    ) -> Result<T, E> {
        let idle = || self.idle.lock();
        let kept = idle().pop();
        let reader = match kept {
            Some(reader) => reader,
            None => Reader::open(&self.databases)?,
        };
        let result = read(&reader);
        let mut idle = idle();
        if idle.len() < KEPT {
            idle.push(reader);
        }
        result
    }
}
