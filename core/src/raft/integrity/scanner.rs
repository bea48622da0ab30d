//! The task that reads a member's files in each round, and begins the rounds on the leader.
//!
//! The interval between two rounds grows with the bytes that a round reads. So the rounds take a
//! fixed share of the time, whatever the size of the data and the number of writes.

use std::sync::Arc;
use std::time::Duration;

use super::comparison::Urgency;
use super::own_digest::Round;
use crate::event::Event;
use crate::proto::peer::digest_report::Outcome;
use crate::proto::peer::{Nothing, StateDigest};
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant, fault_point, limit};
use crate::state::{DIGEST_FORMAT, Digest, Digester, LAYOUT, StateError};
use crate::storage::sqlite::DatabaseError;

/// The shortest interval between two routine rounds, in milliseconds.
const SHORTEST_MILLIS: usize = 60_000;
/// A routine round reads so many bytes of the state for each second of its interval.
const BYTES_PER_SECOND: u64 = 32 << 10;
/// So many bytes of the log cost about as much as one of the state.
const LOG_DISCOUNT: u64 = 8;
/// An early round may follow after this part of the interval.
const EARLY: u32 = 20;
/// The longest pause between two steps. Nobody can close the state meanwhile.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Files count as damaged when so many scans in a row have failed to read them, over this time.
const UNREADABLE: (u32, Duration) = (5, Duration::from_secs(60));

/// Scans the files of a replica for as long as the node runs.
pub struct Scanner {
    replica: Arc<Replica>,
    /// When this node last began a round or ended a scan.
    since: Instant,
    /// The bytes of the last whole scan.
    bytes: u64,
    /// Since when all scans have failed to read, and how many those were.
    failures: Option<(Instant, u32)>,
}

impl Scanner {
    /// Runs the task.
    pub async fn run(replica: Arc<Replica>) {
        let mut scanner = Self {
            replica,
            since: runtime::now(),
            bytes: 0,
            failures: None,
        };
        loop {
            runtime::next_round(scanner.replica.timing().floor() * 4).await;
            scanner.lead();
            scanner.take_verdict();
            scanner.take_part().await;
            scanner.check_alone().await;
        }
    }

    /// Judges the digests and begins the next round, if this node leads.
    fn lead(&mut self) -> Option<()> {
        let (replica, now) = (&self.replica, runtime::now());
        let me = replica.peers().identity().node;
        let vote = replica
            .vote()
            .filter(|vote| vote.committed && vote.leader_id.voted_for == me && replica.leads())?;
        let (term, own, stored) = (
            vote.leader_id.term,
            replica.own_digest()?,
            replica.membership()?,
        );
        let log = replica.with_instance(|instance| instance.log.clone())?;
        // No append is built while this lock is held.
        let mut comparison = replica.peers().comparison();
        if let Some(report) = comparison
            .request(term)
            .and_then(|request| own.respond(term, &request, replica.copy_mark.is_set()))
        {
            comparison.note(term, me, report, now);
            comparison.retain(|node| stored.membership().get_node(&node).is_some());
            comparison.judge(stored.membership().get_joint_config(), format());
        }
        let urgency = match comparison.request(term) {
            // The last leader may have known of a difference.
            None if own.agreement().is_none() => Urgency::AtOnce,
            _ => comparison.urgency(term, now),
        };
        if now - self.since >= interval(urgency, self.bytes) {
            comparison.begin(term, log.last()?.index);
            own.follow(term, &comparison.request(term)?);
            self.since = now;
        }
        Some(())
    }

    /// Reports damage if the leader has named another digest as that of the majority.
    fn take_verdict(&self) {
        let agreement = self.replica.own_digest().and_then(|own| own.agreement());
        if let Some((index, true)) = agreement {
            self.replica.copy_mark.confirm(index);
        }
        if let Some((index, false)) = agreement {
            let why = format!(
                "its data after log entry {index} differ from those of a majority of the voters"
            );
            self.report(index, &StateError::Damaged(why));
            // A majority runs without this node. A start would not find the difference again.
            self.replica
                .problem()
                .note_fatal(crate::raft::stores::StartError::Differs(index));
        }
    }

    /// Scans the files if a round asks for that.
    async fn take_part(&mut self) -> Option<()> {
        // In a quiet cluster no later entry opens the view.
        let reached = self.replica.with_instance(|it| {
            let is_reached = it.own_digest.awaited()? <= *it.progress.applied.borrow();
            is_reached.then(|| (it.own_digest.clone(), it.deferred.clone()))
        });
        if let Some((own, deferred)) = reached? {
            deferred.run(move |state| own.open_view(state)).await;
        }
        let (round, index, view) = self.replica.own_digest()?.take_view()?;
        fault_point!("buggify/scan.begun");
        let scanned = self.scan(round, view).await;
        self.since = runtime::now();
        // An error may be about files that a repair has moved meanwhile.
        let own = self
            .replica
            .own_digest()
            .filter(|own| own.is_reading(round))?;
        let failures = self.failures.take();
        let outcome = match scanned {
            Ok(digest) => {
                let hash = u128::from_be_bytes(digest.hash);
                runtime::observe(|| Event::Scanned {
                    index,
                    outcome: Ok(hash),
                });
                // Equal data do not make up for another history.
                let hash = hash as u64 ^ digest.log_id.map_or(0, |id| id.term);
                Outcome::Digest(StateDigest {
                    format: format(),
                    hash,
                })
            }
            Err(StateError::Snapshot(_)) => Outcome::Missed(Nothing {}),
            Err(StateError::Closed) => Outcome::Failed(Nothing {}),
            Err(error) => {
                let (since, earlier) = failures.unwrap_or((self.since, 0));
                let lasts = earlier + 1 >= UNREADABLE.0 && self.since - since >= UNREADABLE.1;
                let error = self.as_damage(error, lasts);
                self.report(index, &error);
                self.failures = (!error.is_damage()).then_some((since, earlier + 1));
                // After a miss the next round comes early.
                self.failures
                    .map_or(Outcome::Failed(Nothing {}), |_| Outcome::Missed(Nothing {}))
            }
        };
        own.finish(round, outcome);
        Some(())
    }

    /// Checks the pages without a round: after the start of the process, and when no round has come
    /// for long. A member that cannot catch up reaches the index of no round.
    async fn check_alone(&mut self) {
        let replica = Arc::clone(&self.replica);
        let is_due = self.bytes == 0
            || runtime::now() - self.since >= interval(Urgency::Late, self.bytes) * 2;
        if !is_due || replica.raft().is_none() || replica.problem().is_full() {
            return;
        }
        let (databases, instance) = (replica.databases().clone(), replica.on_probation());
        let checked = runtime::blocking(move || databases.check_pages(&LAYOUT)).await;
        (self.since, self.bytes) = (
            runtime::now(),
            *checked.as_ref().unwrap_or(&self.bytes.max(1)),
        );
        if let Err(error) = checked
            && replica.on_probation() == instance
        {
            self.report(replica.highest_index(), &error.into());
        }
    }

    /// Reads the rows of the view, then all pages of the state, and then the log.
    async fn scan(
        &mut self,
        round: Round,
        view: Result<Digester, StateError>,
    ) -> Result<Digest, StateError> {
        let digest = self.in_steps(round, view?, Digester::step).await?;
        let databases = self.replica.databases().clone();
        let state_bytes = self
            .in_steps(round, databases, |it| Ok(Some(it.check_pages(&LAYOUT)?)))
            .await?;
        let log = self.replica.with_instance(|instance| instance.log.scan());
        let log_bytes = self.in_steps(round, log.ok_or(StateError::Closed)?, |it| {
            match it.step() {
                Err(DatabaseError::Missing { file }) => Err(DatabaseError::Corrupt {
                    file,
                    detail: "it is missing".to_owned(),
                }
                .into()),
                other => Ok(other?),
            }
        });
        self.bytes = state_bytes + log_bytes.await? / LOG_DISCOUNT;
        Ok(digest)
    }

    /// Repeats a blocking `step` until it has a result, in a quarter of the time of one thread.
    async fn in_steps<W: Send + 'static, T: Send + 'static>(
        &self,
        round: Round,
        mut work: W,
        step: fn(&mut W) -> Result<Option<T>, StateError>,
    ) -> Result<T, StateError> {
        // A view keeps the sweep from freeing space.
        while !self.replica.problem().is_full()
            && self
                .replica
                .own_digest()
                .is_some_and(|own| own.is_reading(round))
        {
            let began = runtime::now();
            let (result, rest) = runtime::blocking(move || (step(&mut work), work)).await;
            if let Some(result) = result? {
                return Ok(result);
            }
            work = rest;
            runtime::sleep(((runtime::now() - began) * 3).min(LONGEST_PAUSE)).await;
        }
        Err(StateError::Closed)
    }

    /// Takes `error` for damage if it `lasts`, or if the state's file is gone.
    fn as_damage(&self, error: StateError, lasts: bool) -> StateError {
        let file = self.replica.databases().directory().join(LAYOUT.file);
        match runtime::disk().find(&file) {
            Ok(runtime::Found::Nothing) => StateError::Damaged("it was deleted".to_owned()),
            _ if lasts && !error.is_damage() => {
                StateError::Damaged("it or the log cannot be read".to_owned())
            }
            _ => error,
        }
    }

    fn report(&self, index: u64, error: &StateError) {
        let problem = self.replica.problem();
        // After a failed write the files mean nothing until they are opened again.
        if problem.damage().is_some() || self.replica.ended().is_some() {
            return;
        }
        if error.is_damage() {
            runtime::observe(|| Event::Scanned {
                index,
                outcome: Err(error.to_string()),
            });
        }
        problem.note_failed_read(error, runtime::now());
    }
}

/// The time between a scan of so many `bytes` and the next round.
fn interval(urgency: Urgency, bytes: u64) -> Duration {
    let shortest = Duration::from_millis(limit!("limit/scan.millis", SHORTEST_MILLIS) as u64);
    let times = bytes as f64 * 1e3 / (BYTES_PER_SECOND * SHORTEST_MILLIS as u64) as f64;
    let routine = shortest.mul_f64(times.max(1.0));
    match urgency {
        Urgency::AtOnce => shortest / EARLY,
        Urgency::Soon => routine / EARLY,
        Urgency::Routine => routine,
        Urgency::Late => routine * 2,
    }
}

/// The format of this program's digests. Another release may know other fields of the same rows.
fn format() -> u32 {
    crc32fast::hash(env!("CARGO_PKG_VERSION").as_bytes()) ^ DIGEST_FORMAT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_read_in_a_second_do_not_grow_with_the_data() {
        for bytes in (10..36).map(|power| 1_u64 << power) {
            let rate = bytes as f64 / interval(Urgency::Routine, bytes).as_secs_f64();
            assert!(rate < 33_000.0, "{rate} at {bytes}");
        }
    }
}
