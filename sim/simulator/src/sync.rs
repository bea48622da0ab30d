//! The one way in which the simulator takes a lock.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Takes the lock, even after a panic of its last owner. A panic of a simulated program is a
/// finding, and the world has to go on to report it.
pub fn guard<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
