//! The state of a connection that is small enough to travel with its client.
//!
//! Any session of any node can take this state on. A client may forge it, and gains only what its
//! own statements could set.

#![expect(unsafe_code, reason = "rusqlite lacks these functions of SQLite")]

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, ffi};
use serde::{Deserialize, Serialize};

/// The pragmas whose values travel.
pub(crate) const SETTINGS: [&str; 8] = [
    "busy_timeout",
    "foreign_keys",
    "ignore_check_constraints",
    "legacy_alter_table",
    "query_only",
    "read_uncommitted",
    "recursive_triggers",
    "reverse_unordered_selects",
];

type Settings = [i32; SETTINGS.len()];

/// What a client can see of its connection between transactions. The default is a new connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Portable {
    rowid: i64,
    changes: u64,
    total: u64,
    /// `None` stands for the settings of a new connection.
    settings: Option<Settings>,
}

/// Makes one connection look like the one that its client had before. SQLite cannot set its
/// counters of changes, so functions of the same names correct them.
#[derive(Default)]
pub(crate) struct Carrier {
    counters: Arc<Mutex<Counters>>,
    defaults: Settings,
    settings: Mutex<Settings>,
}

#[derive(Clone, Copy, Default)]
struct Counters {
    /// `None` when SQLite's own count is right again.
    changes: Option<u64>,
    total: u64,
    /// SQLite's own total when the client's was `total`.
    own_total: u64,
}

impl Counters {
    /// `changes()` and `total_changes()`, as the client expects them.
    fn shown(self, connection: &Connection) -> [u64; 2] {
        let added = connection.total_changes().wrapping_sub(self.own_total);
        let changes = self.changes.filter(|_| added == 0);
        [
            changes.unwrap_or_else(|| connection.changes()),
            self.total.wrapping_add(added),
        ]
    }
}

impl Carrier {
    /// Replaces the two functions of a new connection. The authorizer has to trust the caller.
    pub(crate) fn new(connection: &Connection) -> rusqlite::Result<Self> {
        let mut carrier = Self::default();
        for (place, name) in ["changes", "total_changes"].into_iter().enumerate() {
            let counters = Arc::clone(&carrier.counters);
            let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
            connection.create_scalar_function(name, 0, flags, move |context| {
                // SAFETY: the reference stays on the thread that runs the statement.
                let connection = unsafe { context.get_connection() }?;
                Ok(counters.lock().shown(&connection)[place].cast_signed())
            })?;
        }
        carrier.read_settings(connection)?;
        carrier.defaults = *carrier.settings.lock();
        Ok(carrier)
    }

    /// Notes what pragmas have set.
    pub(crate) fn read_settings(&self, connection: &Connection) -> rusqlite::Result<()> {
        for (name, value) in SETTINGS.into_iter().zip(&mut *self.settings.lock()) {
            *value = connection.pragma_query_value(None, name, |row| row.get(0))?;
        }
        Ok(())
    }

    /// Notes that a statement has set SQLite's count of changes, perhaps to 0.
    pub(crate) fn note_count(&self) {
        self.counters.lock().changes = None;
    }

    /// Makes `changes()` 0.
    pub(crate) fn clear_count(&self, connection: &Connection) {
        let mut counters = self.counters.lock();
        let ([_, total], own_total) = (counters.shown(connection), connection.total_changes());
        *counters = Counters {
            changes: Some(0),
            total,
            own_total,
        };
    }

    pub(crate) fn save(&self, connection: &Connection) -> Portable {
        let [changes, total] = self.counters.lock().shown(connection);
        Portable {
            rowid: connection.last_insert_rowid(),
            changes,
            total,
            settings: Some(*self.settings.lock()).filter(|it| *it != self.defaults),
        }
    }

    /// Takes on a state, outside a transaction.
    pub(crate) fn restore(
        &self,
        connection: &Connection,
        state: &Portable,
    ) -> rusqlite::Result<()> {
        let wanted = SETTINGS
            .into_iter()
            .zip(state.settings.unwrap_or(self.defaults));
        for ((name, wanted), value) in wanted.zip(&mut *self.settings.lock()) {
            if std::mem::replace(value, wanted) != wanted {
                connection.pragma_update(None, name, wanted)?;
            }
        }
        *self.counters.lock() = Counters {
            changes: Some(state.changes),
            total: state.total,
            own_total: connection.total_changes(),
        };
        // SAFETY: the handle is that of an open connection, which only this thread uses.
        unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), state.rowid) };
        Ok(())
    }
}
