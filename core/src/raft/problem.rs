//! Why a node takes no writes, and what it has found damaged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::stores::StartError;
use crate::ids::Epoch;
use crate::runtime::Instant;
use crate::state::StateError;

/// Why a node with too little free space takes no writes.
const DISK_FULL: &str = "its disk is nearly full: it takes no writes until there is room";

/// The least time between two log lines about failed reads.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The failures that keep a replica from writing. This record outlives the Raft instances.
#[derive(Debug, Default)]
pub struct Problem {
    /// Why the node does not write, for people.
    reason: Mutex<Option<String>>,
    /// The damage that a read has found. It is reported until the stores are replaced.
    damage: Mutex<Option<String>>,
    /// When a failed read was last logged.
    failed_read: Mutex<Option<Instant>>,
    /// Why the node has to stop, until the reason is taken.
    fatal: Mutex<Option<StartError>>,
    /// Set together with `fatal`, until the stores are replaced.
    is_fatal: AtomicBool,
    /// Set while the disk is nearly full and the node refuses writes.
    full: Arc<AtomicBool>,
    /// The epoch of a recovery that has left this node out.
    newer_epoch: OnceLock<Epoch>,
}

impl Problem {
    /// Why the node does not write, if so.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        if let Some(epoch) = self.newer_epoch() {
            return Some(format!("the cluster has gone on in epoch {epoch}"));
        }
        let reason = self.reason.lock();
        let full = || self.is_full().then(|| DISK_FULL.to_owned());
        reason.clone().or_else(|| self.damage()).or_else(full)
    }

    /// Sets or clears the reason why the node does not write.
    pub fn set(&self, reason: Option<String>) {
        *self.reason.lock() = reason;
    }

    /// Clears the reason why the node does not write, if that reason equals `told`.
    pub fn clear(&self, told: &str) {
        let mut reason = self.reason.lock();
        if reason.as_deref() == Some(told) {
            *reason = None;
        }
    }

    /// The damage that a read has found, if any.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        self.damage.lock().clone()
    }

    /// Notes that a read of the state has failed `now`. Clients retry at once, so the failure is
    /// logged once a minute at most.
    pub fn note_failed_read(&self, error: &StateError, now: Instant) {
        if error.is_damage() {
            return self.note_damage(error);
        }
        let mut logged = self.failed_read.lock();
        if logged.is_none_or(|logged| now - logged >= LOG_PAUSE) {
            tracing::error!(%error, "the state cannot be read");
            *logged = Some(now);
        }
    }

    /// Notes why Raft has ended. openraft keeps only the text of an error. Damage that a checkpoint
    /// or a snapshot has met need not fail the next start, so it would end Raft again and again.
    pub fn note_end(&self, reason: &str) {
        const DAMAGE: [&str; 3] = [
            "the file is damaged",
            "disk image is malformed",
            "constraint failed",
        ];
        let cause = reason
            .split(". Nothing was changed")
            .next()
            .unwrap_or(reason);
        if DAMAGE.iter().any(|words| cause.contains(words)) {
            self.damage.lock().get_or_insert_with(|| cause.to_owned());
        }
        self.set(Some(reason.to_owned()));
    }

    /// Notes damage that a read has met. The node keeps serving the undamaged data, and reports the
    /// damage.
    fn note_damage(&self, error: &StateError) {
        let mut damage = self.damage.lock();
        if damage.is_none() {
            *damage = error.damage();
            tracing::error!(error = *damage, "the stored state is damaged");
        }
    }

    /// Notes that the node cannot follow its leader and has to stop: an entry is unknown to this
    /// version, or contradicts the log.
    pub(super) fn note_fatal(&self, error: StartError) {
        self.is_fatal.store(true, Ordering::SeqCst);
        *self.fatal.lock() = Some(error);
    }

    /// Whether the node has to stop. It accepts no entry and no snapshot meanwhile.
    pub(super) fn is_fatal(&self) -> bool {
        self.is_fatal.load(Ordering::SeqCst)
    }

    /// Takes the reason why the node has to stop, if there is one. A second call returns None.
    #[must_use]
    pub fn take_fatal(&self) -> Option<StartError> {
        self.fatal.lock().take()
    }

    /// The epoch of a recovery that has left this node out, if the node knows of one.
    #[must_use]
    pub fn newer_epoch(&self) -> Option<Epoch> {
        self.newer_epoch.get().copied()
    }

    /// Notes such a recovery. Raft does not start again in this process.
    pub fn note_newer_epoch(&self, epoch: Epoch) {
        self.newer_epoch.get_or_init(|| epoch);
    }

    /// Forgets all that was wrong with stores that are gone.
    pub fn forget_stores(&self) {
        (*self.damage.lock(), *self.fatal.lock()) = (None, None);
        self.is_fatal.store(false, Ordering::SeqCst);
    }

    /// Whether the disk is too full to take writes.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::SeqCst)
    }

    /// Stops or resumes taking writes.
    pub fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::SeqCst);
    }

    /// The flag behind [`Problem::is_full`], for callers that check it at each write.
    pub(super) fn full_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.full)
    }
}
