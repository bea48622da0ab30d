//! Sets a flawed log and state aside, when the cluster does not need them.
//!
//! 1. The node leaves Raft, and forwards its clients' requests like a spare.
//! 2. The leader commits an entry without the node (`fencing.rs`). That proves that a quorum has
//!    every committed entry. Until then the node changes no file of its log or state.
//! 3. The node compares its old log with the leader's, and moves its files ([`Repairs`]).
//! 4. The node begins an empty log, as a new standby does (`role_transition.rs`).
//!
//! A node whose Raft still runs beside damaged pages may be needed for the quorum. So it leaves
//! only when the voters can spare it, and returns if step 2 fails.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::fencing;
use crate::event::Event;
use crate::node::directory::node_record::{Flaw, RecordFile};
use crate::node::directory::rebuild::rebuild_state;
use crate::node::discovery::known_members::KnownMembers;
use crate::node::error::NodeError;
use crate::proto::peer::RepairReport;
use crate::raft::convert;
use crate::raft::log::segments::Inspection;
use crate::raft::replica::Replica;
use crate::raft::rollback::divergence::Outline;
use crate::raft::stores::{StartError, Stores};
use crate::runtime::{self, Instant, fault_point};
use crate::state::{State, decode};
use crate::storage::data_dir::{Directory, Unfit};
use crate::storage::repairs::{DAY, MOST_ONLY_COPIES, MOST_REPAIRS, RepairNote, Repairs};
use crate::storage::sqlite::OpenMode;

/// The list of unshared entries ends after about so many bytes.
const LONGEST_LIST: usize = 4 << 20;
/// The shortest and the longest pause between two attempts to open damaged files again.
const REOPEN_PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));

/// The repair of one node. The caller holds the lock of the databases for all that changes them.
pub(crate) struct Repair {
    replica: Arc<Replica>,
    record: Arc<RecordFile>,
    members: Arc<KnownMembers>,
    /// The notes on the disk, as they were last read.
    repairs: Mutex<Option<Repairs>>,
    /// When damaged files are opened again, and the pause before that.
    reopen: Mutex<(Instant, Duration)>,
}

impl Repair {
    pub(super) fn new(
        replica: Arc<Replica>,
        record: Arc<RecordFile>,
        members: Arc<KnownMembers>,
    ) -> Self {
        let repairs = Mutex::new(Repairs::read(record.directory()).ok());
        Self {
            replica,
            record,
            members,
            repairs,
            reopen: Mutex::default(),
        }
    }

    /// The flaw behind an error, if peers can mend it. The only voter has no peer that knows which
    /// writes were acknowledged.
    pub(crate) fn flaw_of(&self, error: &StartError) -> Option<Flaw> {
        let (cause, unfit) = match error {
            StartError::Forgotten { .. } => (error.to_string(), Some(Unfit::Outdated)),
            StartError::Diverged { .. } => (error.to_string(), Some(Unfit::Diverged)),
            StartError::Differs(_) => (error.to_string(), Some(Unfit::Differs)),
            _ => (error.damage().filter(|_| self.others_vote())?, None),
        };
        Some(Flaw { cause, unfit })
    }

    fn others_vote(&self) -> bool {
        let me = self.replica.peers().identity().node;
        self.members
            .view()
            .voters()
            .iter()
            .any(|voter| *voter != me)
    }

    /// Why log or state have to be replaced, if so.
    pub(crate) fn cause(&self) -> Option<String> {
        let damage = || {
            self.replica
                .problem()
                .damage()
                .filter(|_| self.record.holds_log())
        };
        self.record.flaw().map(|flaw| flaw.cause).or_else(damage)
    }

    /// Step 1: takes the files out of use.
    pub(super) async fn begin(&self, flaw: Flaw) {
        tracing::error!(
            cause = flaw.cause,
            "this node stops using its data, and mends them from its peers"
        );
        if let Err(error) = self.record.set_flaw(Some(flaw.clone())) {
            tracing::error!(%error, "cannot write down that these data must not be used again");
        }
        self.replica.close().await;
        self.replica.problem().set(Some(flaw.cause));
        // Positions of a lost history say nothing about the peers.
        if flaw.unfit != Some(Unfit::Diverged) {
            let home = self.record.directory().clone();
            if let Ok(log) =
                runtime::blocking(move || Inspection::of(home.shared_disk(), home.path())).await
            {
                self.replica
                    .rollback_check()
                    .witness(&log.contents.peer_positions);
            }
        }
    }

    /// Steps 1 to 3, if they are due.
    ///
    /// # Errors
    /// When the node has to wait, or the disk fails. The call is repeated.
    pub(super) async fn advance(&self) -> Result<(), NodeError> {
        let Some(cause) = self.cause() else {
            return Ok(());
        };
        let Err(error) = self.attempt(&cause).await else {
            return Ok(());
        };
        self.reopen().await;
        Err(NodeError::Waits(format!(
            "{cause}. The node keeps its files: {error}"
        )))
    }

    async fn attempt(&self, cause: &str) -> Result<(), NodeError> {
        let replica = &self.replica;
        if self.unfit() == Some(Unfit::SecondCopy) {
            return Err(NodeError::Waits("it ends".to_owned()));
        }
        if replica.leads() {
            let _heir = replica
                .leadership()
                .transfer(replica.timing().election().1)
                .await;
        }
        let repairs = self.read_notes()?;
        if self.unfit().is_some() && self.is_recent() && repairs.has_moved_all()? {
            return self.finish();
        }
        if repairs.are_too_many(runtime::wall()) {
            return Err(NodeError::Waits(format!(
                "it was mended {MOST_REPAIRS} times within a day, so the disk of {} is failing",
                self.record.directory().shown()
            )));
        }
        if self.unfit() == Some(Unfit::Diverged) {
            has_room_for_only_copy(&repairs)?;
        }
        fencing::ask_to_be_spared(replica).await?;
        if self.record.flaw().is_none() {
            *self.reopen.lock() = Default::default();
            self.begin(Flaw {
                cause: cause.to_owned(),
                unfit: None,
            })
            .await;
        }
        // A fence costs every member a write, so a disk that takes none gets no fence.
        self.record.directory().probe()?;
        let consent = fencing::ask(replica, true).await?;
        let home = self.record.directory().clone();
        let (has_lost_commits, mut unshared) =
            runtime::blocking(move || compare(&home, &consent.outline)).await?;
        if self.unfit() == Some(Unfit::Differs) {
            unshared.push_str("The state differs from that of the other voters.\n");
        }
        let is_only_copy = has_lost_commits || self.unfit() == Some(Unfit::Diverged);
        let unfit = Some(if is_only_copy {
            Unfit::Diverged
        } else {
            self.unfit().unwrap_or(Unfit::Outdated)
        });
        // After a crash, files that are half moved must not be opened.
        self.record.set_flaw(Some(Flaw {
            cause: cause.to_owned(),
            unfit,
        }))?;
        if is_only_copy {
            has_room_for_only_copy(&repairs)?;
            replica.forget_history();
            self.members
                .replace(consent.view)
                .map_err(|error| self.record.directory().io(error))?;
        }
        runtime::observe(|| Event::LogSetAside {
            fence: consent.fence.0,
        });
        let note = RepairNote {
            at_ms: runtime::wall().millis(),
            cause: cause.to_owned(),
            is_only_copy,
        };
        let directory = repairs.set_aside(&note, &unshared)?;
        fault_point!("buggify/repair.files-moved");
        runtime::observe(|| Event::Recovered {
            path: "files set aside",
        });
        tracing::warn!(
            directory,
            is_only_copy,
            "the old log and state were set aside"
        );
        self.finish()
    }

    /// Records that the flawed files are gone.
    fn finish(&self) -> Result<(), NodeError> {
        self.record.write_set_aside()?;
        self.replica.problem().forget_stores();
        self.replica.problem().set(None);
        self.read_notes().map(drop)
    }

    /// Before a node deletes a log that no leader has seen lately: begins a repair instead, if the
    /// cluster has lost entries of that log. Returns whether it did.
    ///
    /// # Errors
    /// When no leader responds.
    pub(super) async fn keeps_lost_writes(&self) -> Result<bool, NodeError> {
        let (replica, home) = (&self.replica, self.record.directory().clone());
        if replica.peers().heard_leader().1.is_some() && replica.leadership().is_in_touch() {
            return Ok(false);
        }
        replica.close().await;
        let consent = fencing::ask(replica, true).await?;
        let (has_lost_commits, _) =
            runtime::blocking(move || compare(&home, &consent.outline)).await?;
        if has_lost_commits {
            self.begin(Unfit::Diverged.into()).await;
        }
        Ok(has_lost_commits)
    }

    fn unfit(&self) -> Option<Unfit> {
        self.record.flaw()?.unfit
    }

    /// Tries to run Raft on damaged files, ever more seldom. The damage may be in pages that Raft
    /// does not need, the log may rebuild the state, or an operator may have put a file back.
    async fn reopen(&self) {
        let (due, pause) = *self.reopen.lock();
        if runtime::now() < due || self.record.flaw().is_none_or(|flaw| flaw.unfit.is_some()) {
            return;
        }
        let pause = (pause * 2).clamp(REOPEN_PAUSE.0, REOPEN_PAUSE.1);
        *self.reopen.lock() = (runtime::now() + pause, pause);
        if !self.report().has_given_up && matches!(rebuild_state(self.record.directory()), Ok(true))
        {
            self.replica.problem().forget_stores();
            let _read_again_later = self.read_notes();
        }
        if self.replica.start(Stores::Existing).await.is_ok() {
            tracing::info!("this node takes part in Raft again with its old files");
            let _writes_nothing = self.record.set_flaw(None);
        }
    }

    fn read_notes(&self) -> Result<Repairs, NodeError> {
        let repairs = Repairs::read(self.record.directory())?;
        Ok(self.repairs.lock().insert(repairs).clone())
    }

    /// Whether files were set aside within the last day.
    pub(super) fn is_recent(&self) -> bool {
        self.repairs
            .lock()
            .as_ref()
            .is_some_and(|it| it.within(DAY, runtime::wall()).next().is_some())
    }

    /// Notices files that an operator has removed, and gives a full disk the space of old files.
    pub(super) fn tend_old_files(&self) {
        if self
            .repairs
            .lock()
            .as_ref()
            .is_some_and(|it| it.count() == 0)
        {
            return;
        }
        if let Ok(repairs) = self.read_notes()
            && self.replica.problem().is_full()
        {
            let _tried_again = repairs.make_room();
        }
    }

    /// What this node has mended, and has yet to mend.
    pub(crate) fn report(&self) -> RepairReport {
        let (is_due, now) = (self.cause().is_some(), runtime::wall());
        let Some(repairs) = self.repairs.lock().clone() else {
            return RepairReport {
                is_due,
                ..RepairReport::default()
            };
        };
        let recent = repairs
            .within(DAY, now)
            .last()
            .map(|note| note.cause.clone());
        let has_data = self.record.holds_log() && self.replica.has_caught_up();
        RepairReport {
            is_due: is_due || recent.is_some() && self.members.votes() && !has_data,
            has_given_up: is_due && repairs.are_too_many(now),
            count: repairs.count(),
            recent: recent.unwrap_or_default(),
            only_copies: repairs.only_copies(),
        }
    }
}

fn has_room_for_only_copy(repairs: &Repairs) -> Result<(), NodeError> {
    let kept = repairs.only_copies();
    if kept.len() < MOST_ONLY_COPIES {
        return Ok(());
    }
    Err(NodeError::Waits(format!(
        "it waits until an operator moves {} away",
        kept.join(" or ")
    )))
}

/// Compares the readable entries of the log in `home` with the `leader`'s. Returns whether the
/// leader lacks a committed one, and a line for each command that it lacks.
fn compare(home: &Directory, leader: &Outline) -> Result<(bool, String), NodeError> {
    let log = Inspection::of(home.shared_disk(), home.path())?;
    let state = State::open(&home.databases(), OpenMode::MustExist);
    let applied = state.ok().and_then(|state| state.applied().log_id);
    let committed = log
        .contents
        .committed
        .max(applied.as_ref().map(convert::log_id_in));
    let mut list = String::new();
    if let Some(id) = committed.filter(|id| leader.lacks(*id) || leader.may_have_lost(*id)) {
        let _ = writeln!(
            list,
            "These files are committed up to entry {}, which the leader's log does not show.",
            id.index
        );
    }
    for part in &log.parts {
        let mut next = 0;
        while let Ok(page) = part.read(next..u64::MAX, 1 << 20)
            && let Some(last) = page.last()
        {
            next = last.log_id.index + 1;
            for entry in page.into_iter().filter(|entry| leader.lacks(entry.log_id)) {
                let id = convert::log_id_out(&entry.log_id);
                let command = entry
                    .payload
                    .command
                    .and_then(|bytes| decode(id, bytes).ok()?.body);
                let fate = if Some(entry.log_id) <= committed {
                    "committed"
                } else {
                    "perhaps committed"
                };
                if let Some(command) = command.filter(|_| list.len() < LONGEST_LIST) {
                    let _ = writeln!(
                        list,
                        "entry {} of term {}, {fate}: {command:?}",
                        id.index, id.term
                    );
                }
            }
        }
    }
    if list.len() >= LONGEST_LIST {
        list.push_str("The list ends here. The log may have more entries.\n");
    }
    Ok((committed.is_some_and(|id| leader.lacks(id)), list))
}
