//! Gives up the staged parts of changes that will not commit, so that all nodes can delete them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::engine::Engine;
use crate::proto::store::SqlDatabase;
use crate::proto::store::sql_command::Action;
use crate::runtime;
use crate::sql::{SqlError, store};

/// A change is given up when no part of it has come between two rounds.
const ROUND: Duration = Duration::from_secs(15);
/// The next change may delete so many staged parts itself. Writes of keys wait meanwhile.
const FEW_PARTS: u32 = 8;

impl Engine {
    /// Gives the staged parts of `database` up, if it has any.
    pub(super) async fn abandon(&self, database: &SqlDatabase) -> Result<(), SqlError> {
        if !store::is_staging(database) {
            return Ok(());
        }
        let part = store::abandonment(database, runtime::random());
        let sent = self.send(&database.name, Action::Change(part)).await;
        sent.map_err(SqlError::unavailable)
    }

    /// Deletes many staged parts in small steps, before a command would delete them at once. The
    /// other members sweep meanwhile.
    pub(super) async fn clear_staged(&self, database: &SqlDatabase) -> Result<(), SqlError> {
        if database
            .staged
            .is_some_and(|it| it.parts > FEW_PARTS || !store::is_staging(database))
        {
            self.abandon(database).await?;
            self.replica
                .local_barrier(0)
                .await
                .map_err(|_| super::engine::not_committed())?;
            self.replica
                .upkeep()
                .sweep_sql()
                .await
                .map_err(SqlError::unavailable)?;
        }
        Ok(())
    }

    /// Looks for stalled changes whenever this node leads.
    pub(super) async fn abandon_stalled_changes(self: Arc<Self>) {
        let mut seen = BTreeMap::new();
        loop {
            runtime::next_round(ROUND).await;
            let before = std::mem::take(&mut seen);
            if !self.replica.leads() || !self.replica.databases().sql().needs_sweep() {
                continue;
            }
            for database in self.databases().await.unwrap_or_default() {
                if before.get(&database.id) == Some(&database.staged) {
                    let _tried_again = self.abandon(&database).await;
                }
                seen.insert(database.id, database.staged);
            }
        }
    }
}
