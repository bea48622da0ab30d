//! Creates log and state when the node becomes a standby, and removes them when it becomes a spare.
//!
//! `identity.json` says whether the node has a log (`holds_log`). The file is written after the
//! databases are created and before they are removed. So a log that is missing although the file
//! promises one is always an accident.
//!
//! A node cannot know what it has promised with an earlier log, because its disk may be an old
//! image. So every new log begins with a fence (`fencing.rs`), also after a repair (`repair.rs`).
//!
//! `identity.json` may itself be out of date, if the disk has lost a write. So databases are never
//! deleted because of this file alone: the leader has to say that the node is a spare, or ask it to
//! start a new log. A member view that is older than the log deletes nothing either.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::fencing::{self, Consent};
use super::repair::Repair;
use crate::event::Event;
use crate::membership::Role;
use crate::node::directory::node_record::{Flaw, RecordFile};
use crate::node::discovery::known_members::KnownMembers;
use crate::node::error::NodeError;
use crate::node::lasting_failure::LastingFailure;
use crate::raft::replica::Replica;
use crate::raft::stores::{Stores, make_stores};
use crate::runtime;
use crate::runtime::fault_point;
use crate::storage::data_dir::Unfit;

/// The pause after a failure grows to so many times its first length.
const LONGEST_PAUSE: u32 = 10;
/// How often the files of earlier repairs are looked at.
const OLD_FILES: Duration = Duration::from_secs(5);

/// Gives the node the databases that its role needs.
pub(crate) struct RoleTransition {
    replica: Arc<Replica>,
    record: Arc<RecordFile>,
    members: Arc<KnownMembers>,
    pub(crate) repair: Repair,
    /// Notified when a repair is due.
    wake: tokio::sync::Notify,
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
            repair: Repair::new(replica.clone(), record.clone(), members.clone()),
            wake: tokio::sync::Notify::new(),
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
            || self.record.flaw().is_some()
            || self.replica.raft().is_some()
    }

    /// Ends Raft, also an instance that is just being started.
    pub(crate) async fn stop_raft(&self) {
        let _databases = self.databases.lock().await;
        self.replica.stop().await;
    }

    /// Takes flawed databases out of use. [`Self::run`] replaces them.
    pub(crate) async fn suspend(&self, flaw: Flaw) {
        let _databases = self.databases.lock().await;
        self.set_databases_are_new(false);
        self.repair.begin(flaw).await;
        self.wake.notify_one();
    }

    /// Lets [`Self::run`] see damage that a read has found.
    pub(crate) fn wake_if_damaged(&self) {
        if self.repair.cause().is_some() {
            self.wake.notify_one();
        }
    }

    /// Applies the role that the member view gives this node, whenever the view changes or the
    /// databases need a repair.
    pub(crate) async fn run(&self) {
        let mut views = self.replica.peers().shared_view().subscribe();
        let (mut failure, mut is_told, mut attempts) = (LastingFailure::default(), false, 0);
        loop {
            self.repair.tend_old_files();
            if let Err(error) = self.apply_role(is_told).await {
                if failure.begins(&error) {
                    tracing::error!(%error, "the node cannot take up its role; it tries again");
                }
                self.replica.problem().set(Some(error.to_string()));
                // The pause is drawn, so that two damaged voters do not leave Raft together again.
                attempts = LONGEST_PAUSE.min(attempts + 1);
                let step = Duration::from_millis(250 + runtime::random() % 250);
                runtime::sleep(step * attempts).await;
                continue;
            }
            attempts = 0;
            // Meanwhile the role may have changed to one that needs no action.
            if failure.ends() {
                tracing::info!("the node has taken up its role");
                self.replica.problem().set(None);
            }
            loop {
                tokio::select! {
                    biased;
                    changed = views.changed() => match changed {
                        Ok(()) => break is_told = true,
                        Err(_) => return,
                    },
                    () = self.wake.notified() => break,
                    () = runtime::next_round(OLD_FILES) => self.repair.tend_old_files(),
                }
            }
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
        self.repair.advance().await?;
        let view = self.members.view();
        let row = view.members.get(&self.replica.peers().identity().node);
        let Some(role) = row.and_then(|row| Role::from_stored(row.role)) else {
            return Ok(());
        };
        match (role.receives_log(), self.record.holds_log()) {
            // A node becomes a voter only after it has received the log.
            (true, false) if role == Role::Voter && !self.repair.is_recent() => {
                runtime::observe(|| Event::Recovered {
                    path: "voter found to be without a log",
                });
                self.repair.begin(Unfit::Outdated.into()).await;
                self.repair.advance().await?;
                self.create_log().await
            }
            (true, false) => self.create_log().await,
            // The new databases could not be opened the first time.
            (true, true) if self.databases_are_new() => self.open_new_log().await,
            // Every node joins as a spare. Damage to the disk may bring back a view of that time.
            (false, true) if view.index < self.record.log_created_at() => Ok(()),
            (false, true)
                if row.is_some_and(|row| !row.leaving)
                    && self.repair.keeps_lost_writes().await? =>
            {
                self.repair.advance().await
            }
            (false, true) => self.remove_log().await,
            (false, false) if is_told => self.remove_remains(),
            _ => Ok(()),
        }
    }

    async fn create_log(&self) -> Result<(), NodeError> {
        // A fence costs every member a write, so a disk that takes none gets no fence.
        self.record.directory().probe()?;
        let Consent { fence, view, .. } = fencing::ask(&self.replica, false).await?;
        let index = view.index;
        self.members.take(view);
        tracing::info!("this node holds data from now on");
        self.remove_remains()?;
        make_stores(
            self.replica.databases(),
            self.replica.peers().identity().node,
            Some(fence),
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
        self.replica.problem().forget_stores();
        if row.is_some_and(|row| row.leaving) {
            self.record.directory().keep_state()?;
        }
        self.record.directory().remove_stores()?;
        Ok(())
    }
}
