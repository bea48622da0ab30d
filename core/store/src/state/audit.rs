//! Checks of what a state means. Only simulators ask: equal replicas can be equally wrong.

use super::alarms::Raised;
use super::counters::{Counters, read_membership};
use super::{Auth, State, StateError};

impl State {
    /// The first copy in memory that the database does not confirm, in words.
    ///
    /// # Errors
    /// When the database cannot be read.
    ///
    /// # Panics
    /// When batches are held, because a failed read could roll them back.
    pub fn memory_flaw(&self) -> Result<Option<String>, StateError> {
        assert!(!self.is_holding(), "only a committed state is audited");
        let (stored, feed) = (&self.connection, self.feed());
        let (auth, counters) = (Auth::read(stored)?, Counters::read(stored)?);
        let fed = (feed.head().0, feed.compacted().0);
        let compared = [
            ("counters", self.counters == counters),
            ("alarms", self.raised == Raised::read(stored)?),
            ("voters", self.membership == read_membership(stored)?),
            ("rights for writes", *self.auth == auth),
            ("rights for reads", *self.shared_auth.get() == auth),
            (
                "revisions for watchers",
                fed == (counters.revision, counters.compacted),
            ),
        ];
        let wrong = compared.iter().find(|(_, agrees)| !agrees);
        Ok(wrong.map(|(what, _)| format!("the {what} in memory differ from the database")))
    }

    /// Like [`State::memory_flaw`], and also checks the integrity of each SQL database.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn flaw(&self) -> Result<Option<String>, StateError> {
        let mut flaw = self.memory_flaw()?;
        for database in quorate_sql::store::databases(&self.connection)? {
            flaw = flaw.or(quorate_sql::first_flaw(&self.connection, &database)?);
        }
        Ok(flaw)
    }
}
