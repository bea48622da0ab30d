//! A connection that can keep one statement between two of its rows.
//!
//! A cursor waits for its client without a thread. So the statement has to move between threads
//! together with the connection that it borrows.

#![expect(
    unsafe_code,
    reason = "rusqlite ties a statement to a borrow and to a thread"
)]

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use rusqlite::{Connection, Statement};

/// A connection, and its paused statement.
pub(crate) struct PausableConnection {
    // Declared first, so that it is finalized before its connection is closed.
    paused: RefCell<Option<Statement<'static>>>,
    /// Never cloned. Unlike a `Box`, an `Rc` may move while its content is borrowed.
    connection: Rc<Connection>,
}

// SAFETY: a connection may move to another thread. The only references to this one are the two
// fields, which move together.
unsafe impl Send for PausableConnection {}

impl PausableConnection {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused.borrow().is_some()
    }

    /// Runs `job` with the connection and the place of the paused statement.
    pub(crate) fn with_paused<T>(
        &self,
        job: impl for<'a> FnOnce(&'a Connection, &mut Option<Statement<'a>>) -> T,
    ) -> T {
        // SAFETY: `job` works for every lifetime, so the borrow can end up only in `paused`. That
        // field is emptied before the connection is dropped or borrowed mutably.
        let connection: &'static Connection = unsafe { &*Rc::as_ptr(&self.connection) };
        job(connection, &mut self.paused.borrow_mut())
    }
}

impl From<Connection> for PausableConnection {
    fn from(connection: Connection) -> Self {
        Self {
            paused: RefCell::default(),
            connection: Rc::new(connection),
        }
    }
}

impl Deref for PausableConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for PausableConnection {
    fn deref_mut(&mut self) -> &mut Connection {
        self.paused.take();
        Rc::get_mut(&mut self.connection).expect("the connection is never cloned")
    }
}
