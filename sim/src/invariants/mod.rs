//! Properties that must hold at every moment of a run. Each event is checked as it happens.
//!
//! Nodes report their actions as [`Event`]s: what became durable, what was applied, who leads. A
//! [`InvariantObserver`] hands each event to all invariants. A violation is kept with its time and
//! the run goes on, so that the report also shows what followed from it. Invariants need no
//! cluster. Each is tested with a few events in which it is broken.
//!
//! | property | source | file |
//! |---|---|---|
//! | a term has one leader | Raft, figure 3, Election Safety | `one_leader.rs` |
//! | a node votes once in a term | Raft, section 5.2 | `monotonic_vote.rs` |
//! | durable votes and entries survive a crash | Raft, section 5.1, persistent state | `kept_promise.rs` |
//! | a committed entry stays and is the same everywhere | Raft, figure 3, State Machine Safety | `committed_stays.rs` |
//! | a committed entry is on a quorum | Raft, section 5.3 | `committed_on_quorum.rs` |
//! | a leader has all committed entries | Raft, figure 3, Leader Completeness | `leader_complete.rs` |
//! | a node applies only entries that its own disk has | ours | `applied_durable.rs` |
//! | the applied index grows between two starts | Raft, section 5.3 | `applied_forward.rs` |
//! | revisions follow from the log and never go back | etcd's revision | `revision_order.rs` |
//! | the log is purged only up to the state | ours | `purged_behind.rs` |
//! | logs match | Raft, figure 3, Log Matching | `log_matching.rs` |
//! | states are equal after the same entries | the state machine is a function of the log | `states_equal.rs` |
//! | SQL databases are intact, and memory agrees with the database | ours | `sound_state.rs` |
//! | configurations follow each other safely | Raft, section 6 | `safe_configuration.rs` |
//! | the member table and Raft agree on voters and standbys | ours | `roles_match.rs` |
//! | only a damaged log is set aside, and only behind a newer committed entry | ours | `safe_repair.rs` |
//! | a leader plans roles from a current member table | ours | `current_table.rs` |
//! | a token admits as many nodes as it was made for | ours | `token_once.rs` |
//! | a removed member is not served | ours | `removed_refused.rs` |
//! | a lease does not expire early | etcd's leases | `lease_lives.rs` |
//! | a leader's decision takes effect only in its own term | ours | `own_term.rs` |
//! | a change of pages has the same effect on all nodes | ours | `sql_same_effect.rs` |
//! | a change of pages is applied only on the version that it names | ours | `sql_named_version.rs` |
//! | no result of SQL rests on an uncommitted change | ours | `sql_shown_committed.rs` |
//! | one transaction at a time has the write turn of a database | ours | `sql_one_turn.rs` |
//! | the stored bytes of SQL stay within the budget | ours | `sql_within_budget.rs` |
//!
//! `core/docs/sql.md` lists all invariants of SQL, also those that the rows about Raft cover.
//!
//! `liveness.rs` has the properties that only all nodes together can show after the heal. For
//! example, a node that was cut off while members changed has to rejoin.
//!
//! `ledger.rs` holds the promises of every node so far, and `violation.rs` has a variant for each
//! way to break a property.

mod applied_durable;
mod applied_forward;
mod committed_on_quorum;
mod committed_stays;
mod current_table;
mod kept_promise;
mod leader_complete;
mod lease_lives;
mod ledger;
mod log_matching;
mod monotonic_vote;
mod one_leader;
mod own_term;
mod purged_behind;
mod removed_refused;
mod revision_order;
mod roles_match;
mod safe_configuration;
mod safe_repair;
mod sound_state;
mod sql_named_version;
mod sql_one_turn;
mod sql_same_effect;
mod sql_shown_committed;
mod sql_within_budget;
mod states_equal;
mod token_once;
mod violation;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::event::Event;
use quorate_simulator::observer::Observer;
use tracing::level_filters::LevelFilter;

pub use self::ledger::{Configuration, Ledger, Standing};
pub use self::violation::{EntryId, Violation};

use crate::host::HostId;
use crate::trace::Detail;

/// An event of a node, with what was known before.
#[derive(Debug)]
pub struct Seen<'a> {
    /// How long the world had run.
    pub time: Duration,
    /// The machine of the node.
    pub host: HostId,
    /// The event.
    pub event: &'a Event,
    /// The earlier reports of all nodes.
    pub ledger: &'a Ledger,
}

/// A property, with the memory that the check needs.
pub trait Invariant: Debug + Send {
    /// Checks one more event.
    ///
    /// # Errors
    /// With the violation.
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation>;
}

/// How many indexes are remembered by an invariant that compares nodes. No node lags by more.
const REMEMBERED: usize = 20_000;

/// Forgets the lowest indexes, so that a long run does not fill the memory.
fn forget_oldest<T>(by_index: &mut BTreeMap<u64, T>) {
    while by_index.len() > REMEMBERED {
        by_index.pop_first();
    }
}

/// What is remembered for the nearest index below this one, and for the nearest above it.
fn neighbours<T: Copy>(by_index: &BTreeMap<u64, T>, index: u64) -> [Option<T>; 2] {
    let below = by_index.range(..index).next_back();
    let above = by_index.range(index + 1..).next();
    [below, above].map(|found| found.map(|(_, value)| *value))
}

/// All invariants, without any memory yet.
#[must_use]
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<one_leader::OneLeader>::default(),
        Box::<monotonic_vote::MonotonicVote>::default(),
        Box::<kept_promise::KeptPromise>::default(),
        Box::<committed_stays::CommittedStays>::default(),
        Box::<committed_on_quorum::CommittedOnQuorum>::default(),
        Box::<leader_complete::LeaderComplete>::default(),
        Box::<applied_durable::AppliedDurable>::default(),
        Box::<applied_forward::AppliedForward>::default(),
        Box::<revision_order::RevisionOrder>::default(),
        Box::<purged_behind::PurgedBehind>::default(),
        Box::<log_matching::LogMatching>::default(),
        Box::<sound_state::SoundState>::default(),
        Box::<states_equal::StatesEqual>::default(),
        Box::<safe_configuration::SafeConfiguration>::default(),
        Box::<safe_repair::SafeRepair>::default(),
        Box::<roles_match::RolesMatch>::default(),
        Box::<current_table::CurrentTable>::default(),
        Box::<token_once::TokenOnce>::default(),
        Box::<removed_refused::RemovedRefused>::default(),
        Box::<lease_lives::LeaseLives>::default(),
        Box::<own_term::OwnTerm>::default(),
        Box::<sql_same_effect::SqlSameEffect>::default(),
        Box::<sql_named_version::SqlNamedVersion>::default(),
        Box::<sql_shown_committed::SqlShownCommitted>::default(),
        Box::<sql_one_turn::SqlOneTurn>::default(),
        Box::<sql_within_budget::SqlWithinBudget>::default(),
    ]
}

/// A violation, and when and where it was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How long the world had run.
    pub time: Duration,
    /// The machine whose node reported the event.
    pub host: HostId,
    /// The violation.
    pub violation: Violation,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "at {:.6} on {}: {}",
            self.time.as_secs_f64(),
            self.host,
            self.violation
        )
    }
}

/// Hands the events of all nodes to the invariants.
pub struct InvariantObserver {
    inner: Mutex<Inner>,
}

struct Inner {
    ledger: Ledger,
    invariants: Vec<Box<dyn Invariant>>,
    findings: Vec<Finding>,
    told: BTreeMap<&'static str, u64>,
    /// The last index that belongs to an earlier history, or 0.
    inherited: u64,
}

impl InvariantObserver {
    /// An observer with all invariants.
    #[must_use]
    pub fn new() -> Self {
        let inner = Inner {
            ledger: Ledger::default(),
            invariants: all(),
            findings: Vec::new(),
            told: BTreeMap::new(),
            inherited: 0,
        };
        Self {
            inner: Mutex::new(inner),
        }
    }

    /// A recovery or a restore begins a new history, of which the old one promises nothing.
    /// Findings and counts stay. The new log has the old entries up to index `inherited`.
    pub fn begin_history(&self, inherited: u64) {
        let mut inner = self.inner.lock();
        inner.inherited = inherited;
        (inner.ledger, inner.invariants) = (Ledger::default(), all());
    }

    /// Hands an event of a node to the invariants.
    pub fn see(&self, time: Duration, host: HostId, event: &Event) {
        let mut inner = self.inner.lock();
        let Inner {
            ledger,
            invariants,
            findings,
            told,
            inherited,
        } = &mut *inner;
        *told.entry(kind(event)).or_default() += 1;
        // A node that joins a recovered cluster replays the members of the earlier history.
        if let Event::Configured { at: (_, index), .. } | Event::Members { index, .. } = event
            && *inherited > 0
            && index <= inherited
        {
            return;
        }
        let seen = Seen {
            time,
            host,
            event,
            ledger,
        };
        let broken = invariants
            .iter_mut()
            .filter_map(|invariant| invariant.check(&seen).err());
        findings.extend(broken.map(|violation| Finding {
            time,
            host,
            violation,
        }));
        ledger.note(host, event);
    }

    /// Whether the newest configuration that a node has applied is joint. Everything needs two
    /// majorities then, and the cluster survives fewer failures than it reports.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.configuration().is_some_and(|newest| newest.is_joint())
    }

    /// Whether the newest configuration that a node has applied has a quorum without these members.
    #[must_use]
    pub fn survives(&self, lost: &BTreeSet<u64>) -> bool {
        self.configuration().is_some_and(|it| it.survives(lost))
    }

    /// The newest configuration that a node has applied.
    #[must_use]
    pub fn configuration(&self) -> Option<Configuration> {
        self.inner.lock().ledger.configuration(u64::MAX).cloned()
    }

    /// All violations, from the first to the last.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.inner.lock().findings.clone()
    }

    /// How often each kind of event was reported. Recovery paths are counted by name.
    #[must_use]
    pub fn told(&self) -> BTreeMap<&'static str, u64> {
        self.inner.lock().told.clone()
    }

    /// The member whose log was last opened on a machine, even if its disk was replaced since.
    #[must_use]
    pub fn member(&self, host: HostId) -> Option<u64> {
        self.inner.lock().ledger.standing(host).node
    }

    /// The first and the last revision of each span that was skipped after a dropped batch.
    #[must_use]
    pub fn skipped_revisions(&self) -> Vec<(i64, i64)> {
        self.inner.lock().ledger.skipped.iter().copied().collect()
    }

    /// The highest index that any node has applied.
    #[must_use]
    pub fn highest_applied(&self) -> u64 {
        self.inner.lock().ledger.highest_applied().1
    }
}

impl Observer for InvariantObserver {
    fn observe(
        &self,
        time: Duration,
        host: HostId,
        event: &dyn Any,
    ) -> Option<(&'static str, Detail)> {
        let event = event.downcast_ref::<Event>()?;
        self.see(time, host, event);
        let detail = match event {
            // This event comes with every message, so its text would cost too much.
            Event::CallAccepted { node, method } => Detail::Labelled(*node, method),
            event => Detail::Text(format!("{event:?}")),
        };
        Some((kind(event), detail))
    }

    /// A process starts on a machine.
    fn process_started(&self, host: HostId) {
        self.inner.lock().ledger.begin(host);
    }

    /// The disk of a machine was replaced, so nothing is expected of it any more.
    fn disk_replaced(&self, host: HostId) {
        self.inner.lock().ledger.forget(host);
    }

    /// The disk of a machine may hold anything from here on, until it is replaced. Its data has to
    /// be on other disks.
    fn disk_damaged(&self, host: HostId) {
        self.inner.lock().ledger.excuse(host);
    }

    /// The levels that a node logs without options.
    fn log_level(&self, crate_name: &str) -> LevelFilter {
        match crate_name {
            "quorate" | "quorate_store" => LevelFilter::INFO,
            "openraft" => LevelFilter::ERROR,
            _ => LevelFilter::OFF,
        }
    }
}

impl Default for InvariantObserver {
    fn default() -> Self {
        Self::new()
    }
}

/// The name of an event in traces and counts.
fn kind(event: &Event) -> &'static str {
    match event {
        Event::LogOpened { .. } => "log-opened",
        Event::VoteSaved { .. } => "vote-saved",
        Event::LogFlushed { .. } => "log-flushed",
        Event::LogTruncated { .. } => "log-truncated",
        Event::LogPurged { .. } => "log-purged",
        Event::Applied { .. } => "applied",
        Event::Installed { .. } => "installed",
        Event::RevisionsSkipped { .. } => "revisions-skipped",
        Event::Led { .. } => "led",
        Event::Planned { .. } => "planned",
        Event::LogSetAside { .. } => "log-set-aside",
        Event::LogGivenUp => "log-given-up",
        Event::Configured { .. } => "configured",
        Event::Members { .. } => "members",
        Event::TokenIssued { .. } => "token-issued",
        Event::TokenUsed { .. } => "token-used",
        Event::LeaseGranted { .. } => "lease-granted",
        Event::LeaseRevoked { .. } => "lease-revoked",
        Event::LeaseCheckpointed { .. } => "lease-checkpointed",
        Event::SqlChanged {
            is_refused: true, ..
        } => "sql-refused",
        Event::SqlChanged { is_last: false, .. } => "sql-staged",
        Event::SqlChanged { before, after, .. } if after.pages < before.pages => "sql-shrunk",
        Event::SqlChanged { .. } => "sql-changed",
        Event::SqlTurnTaken { .. } => "sql-turn-taken",
        Event::SqlTurnUsed { .. } => "sql-turn-used",
        Event::SqlShown { .. } => "sql-shown",
        Event::SqlStored { .. } => "sql-stored",
        Event::Audited { .. } => "audited",
        Event::Digested { .. } => "digested",
        Event::Scanned { outcome: Ok(_), .. } => "scanned",
        Event::Scanned { .. } => "scan-found-damage",
        Event::RemovedNodeRefused { .. } => "removed-node-refused",
        Event::CallAccepted { .. } => "call-accepted",
        Event::Recovered { path } => path,
    }
}

/// A log that is durable up to an entry, for tests.
#[cfg(test)]
pub(super) fn flushed(last: EntryId) -> Event {
    Event::LogFlushed {
        last,
        after: 0,
        entries: Vec::new(),
    }
}

/// A part of change 7, which names version 10 and three pages, for tests. `versions` are those
/// before and after it. It counts as refused if it is the last part and they are equal.
#[cfg(test)]
pub(super) fn sql_part(at: EntryId, (part, is_last): (u32, bool), versions: [u64; 2]) -> Event {
    let [named, before, after] =
        [10, versions[0], versions[1]].map(|version| quorate::event::SqlVersion {
            database: 1,
            version,
            pages: 3,
        });
    Event::SqlChanged {
        at,
        change: 7,
        named,
        part,
        is_last,
        before,
        after,
        is_refused: is_last && before == after,
    }
}

/// Hands events to one invariant, a second apart, and returns the first violation. This is for
/// tests.
#[cfg(test)]
pub(super) fn tell(
    mut invariant: impl Invariant,
    voters: u16,
    story: &[(u16, Event)],
) -> Result<(), Violation> {
    let mut ledger = Ledger::of_voters(voters);
    for (second, (host, event)) in (0..).zip(story) {
        let host = HostId::new(*host);
        invariant.check(&Seen {
            time: Duration::from_secs(second),
            host,
            event,
            ledger: &ledger,
        })?;
        ledger.note(host, event);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observer_keeps_what_is_broken_with_its_time_and_counts_what_it_is_told() {
        let observer = InvariantObserver::new();
        let host = HostId::new(1);
        let time = Duration::from_secs(3);
        observer.see(time, host, &flushed((1, 5)));
        observer.see(
            time,
            host,
            &Event::Applied {
                last: (1, 5),
                revision: 4,
            },
        );
        assert_eq!(observer.findings(), []);
        observer.see(
            time,
            host,
            &Event::Applied {
                last: (1, 4),
                revision: 4,
            },
        );
        let findings = observer.findings();
        assert_eq!(
            findings.len(),
            1,
            "one broken property, one finding: {findings:?}"
        );
        assert!(
            findings[0]
                .to_string()
                .starts_with("at 3.000000 on n1: applied in order"),
            "{}",
            findings[0]
        );
        assert_eq!(observer.told()["applied"], 2);
        assert_eq!(observer.highest_applied(), 5);
    }

    #[test]
    fn long_run_is_forgotten_from_its_beginning() {
        let mut by_index: BTreeMap<u64, ()> = (0..50_000).map(|index| (index, ())).collect();
        forget_oldest(&mut by_index);
        assert_eq!(by_index.len(), REMEMBERED);
        assert_eq!(by_index.first_key_value(), Some((&30_000, &())));
    }

    #[test]
    fn names_are_distinct() {
        let names: BTreeSet<_> = all().iter().map(|it| format!("{it:?}")).collect();
        assert_eq!(names.len(), all().len());
    }
}
