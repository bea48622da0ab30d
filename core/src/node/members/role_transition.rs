//! Creates log and state when the node becomes a standby, and removes them when it becomes a spare.
//!
//! `identity.json` says whether the node has a log (`holds_log`). The file is written after the
//! databases are created and before they are removed. So a log that is missing although the file
//! promises one is always an accident.
//!
//! Two cases show that the directory was rolled back to an older state, and the node then refuses
//! to begin with an empty log:
//!
//! * The node is a voter. A node becomes a voter only after it has received the whole log.
//! * The leader has heard this node acknowledge entries. A standby begins with an empty log only
//!   once, and a leader that counts on the lost entries sends only what follows them.
//!
//! `identity.json` may itself be out of date, if the disk has lost a write. So databases are never
//! deleted because of this file alone: the leader has to say that the node is a spare, or ask it to
//! start a new log. A member view that is older than the log deletes nothing either.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::event::Event;
use crate::membership::Role;
use crate::node::directory::node_record::RecordFile;
use crate::node::discovery::known_members::KnownMembers;
use crate::node::error::NodeError;
use crate::node::lasting_failure::LastingFailure;
use crate::raft::replica::Replica;
use crate::raft::stores::{Stores, make_stores};
use crate::runtime;
use crate::runtime::fault_point;
use crate::storage::data_dir::Unfit;

/// Gives the node the databases that its role needs.
pub(crate) struct RoleTransition {
    replica: Arc<Replica>,
    record: Arc<RecordFile>,
    members: Arc<KnownMembers>,
    /// Held while the databases are created, opened or removed.
    databases: tokio::sync::Mutex<()>,
    /// Set when the databases were created and never opened, so the node has acknowledged nothing
    /// with them.
    databases_are_new: AtomicBool,
}

impl RoleTransition {
    pub(crate) fn new(
        replica: Arc<Replica>,
        record: Arc<RecordFile>,
        members: Arc<KnownMembers>,
    ) -> Self {
        Self {
            replica,
            record,
            members,
            databases: tokio::sync::Mutex::new(()),
            databases_are_new: AtomicBool::new(false),
        }
    }

    fn databases_are_new(&self) -> bool {
        self.databases_are_new.load(Ordering::SeqCst)
    }

    fn set_databases_are_new(&self, new: bool) {
        self.databases_are_new.store(new, Ordering::SeqCst);
    }

    /// Whether this node has a log, or may just be creating or removing one. If not, it creates one
    /// only when a later view asks for it.
    pub(crate) fn may_hold_log(&self) -> bool {
        // The record alone is not enough: `remove_log` sets `holds_log` to false before it stops
        // Raft.
        self.databases.try_lock().is_err()
            || self.record.holds_log()
            || self.replica.raft().is_some()
    }

    /// Applies the role that the member view gives this node, whenever the view changes.
    pub(crate) async fn run(&self) {
        let mut views = self.replica.peers().shared_view().subscribe();
        let (mut failure, mut is_told) = (LastingFailure::default(), false);
        loop {
            if let Err(error) = self.apply_role(is_told).await {
                if failure.begins(&error) {
                    tracing::error!(%error, "the node cannot take up its role; it tries again");
                }
                self.replica.problem().set(Some(error.to_string()));
                runtime::sleep(self.replica.timing().request_timeout()).await;
                continue;
            }
            // Meanwhile the role may have changed to one that needs no action.
            if failure.ends() {
                tracing::info!("the node has taken up its role");
                self.replica.problem().set(None);
            }
            if views.changed().await.is_err() {
                return;
            }
            is_told = true;
        }
    }

    /// Opens the databases again after Raft has ended. Does nothing when the node's role has
    /// changed meanwhile, which removed the log and may have created another one.
    ///
    /// # Errors
    /// When the databases cannot be opened.
    pub(crate) async fn restart_raft(&self) -> Result<(), NodeError> {
        // Opening the databases ends the reads that are still served, so the disk has to work
        // first.
        let directory = self.record.directory().clone();
        runtime::blocking(move || directory.probe()).await?;
        let _databases = self.databases.lock().await;
        if !self.record.holds_log() || self.databases_are_new() || self.replica.raft().is_some() {
            return Ok(());
        }
        self.replica.start(Stores::Existing).await?;
        runtime::observe(|| Event::Recovered {
            path: "raft started again",
        });
        Ok(())
    }

    /// Applies the role in the member view. `is_told` says whether this node has received the view
    /// since its start.
    async fn apply_role(&self, is_told: bool) -> Result<(), NodeError> {
        let _databases = self.databases.lock().await;
        let view = self.members.view();
        let row = view.members.get(&self.replica.peers().identity().node);
        let Some(role) = row.and_then(|row| Role::from_stored(row.role)) else {
            return Ok(());
        };
        match (role.receives_log(), self.record.holds_log()) {
            (true, false) if role == Role::Voter => {
                Err(self.lacks_its_log("voter found to be without a log"))
            }
            (true, false) => self.create_log().await,
            // The new databases could not be opened the first time.
            (true, true) if self.databases_are_new() => self.open_new_log().await,
            // Every node joins as a spare. Damage to the disk may bring back a view of that time.
            (false, true) if view.index < self.record.log_created_at() => Ok(()),
            (false, true) => self.remove_log().await,
            (false, false) if is_told => self.remove_remains(),
            _ => Ok(()),
        }
    }

    /// Marks the directory as rolled back: the node had a log, and the directory is from a time
    /// when it was a spare.
    fn lacks_its_log(&self, path: &'static str) -> NodeError {
        runtime::observe(|| Event::Recovered { path });
        self.record.write_unfit(Unfit::Outdated).into()
    }

    async fn create_log(&self) -> Result<(), NodeError> {
        let view = self.members.view();
        let (leader, index) = (view.leader.ok_or(NodeError::Unasked)?, view.index);
        let counted_on = self.replica.rollback_check().is_counted_on(leader).await;
        if counted_on.ok_or(NodeError::Unasked)? {
            return Err(self.lacks_its_log("standby found to be without a log"));
        }
        tracing::info!("this node holds data from now on");
        self.remove_remains()?;
        make_stores(
            self.replica.databases(),
            self.replica.peers().identity().node,
        )?;
        fault_point!("buggify/role.stores-made");
        self.set_databases_are_new(true);
        self.replica.rollback_check().set_elects_from(index);
        self.record.write_new_log(index)?;
        self.open_new_log().await
    }

    /// Removes databases of an earlier role, if the node ended before it had removed them.
    fn remove_remains(&self) -> Result<(), NodeError> {
        let directory = self.record.directory();
        if directory.has_stores()? {
            runtime::observe(|| Event::LogGivenUp);
            directory.remove_stores()?;
        }
        Ok(())
    }

    async fn open_new_log(&self) -> Result<(), NodeError> {
        self.replica.start(Stores::New).await?;
        self.set_databases_are_new(false);
        Ok(())
    }

    async fn remove_log(&self) -> Result<(), NodeError> {
        tracing::info!("this node is a spare from now on, and holds no data");
        let view = self.members.view();
        let row = view.members.get(&self.replica.peers().identity().node);
        self.set_databases_are_new(false);
        self.record.write_holds_log(false)?;
        runtime::observe(|| Event::LogGivenUp);
        fault_point!("buggify/role.log-given-up");
        self.replica.close().await;
        if row.is_some_and(|row| row.leaving) {
            self.record.directory().keep_state()?;
        }
        self.record.directory().remove_stores()?;
        Ok(())
    }
}
