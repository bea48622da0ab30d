//! Locks with fencing tokens.
//!
//! A lock that is based on leases cannot prevent a paused client from believing that it still holds
//! the lock. The *fencing token* protects the data. It is a number that grows with every
//! acquisition, and the guarded store compares it. Operations: `acquire`, answered with the token;
//! `release TOKEN`; and `guarded TOKEN`, a write under the lock, which succeeds if the store
//! accepted it and fails if the store rejected it.
//!
//! * Tokens grow: an acquisition that began after another one returned has a greater token, and no
//!   token is given twice.
//! * Fencing holds: a guarded write is rejected if a write with a greater token was accepted before
//!   it began.
//! * The token of a guarded write was given to a client, or may have been.
//! * With [`Holders::Exclude`], no two clients hold the lock at a time. The same is required of a
//!   lock whose acquisitions answer no token.

use std::collections::BTreeMap;

use super::{Checker, Report};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Process};

/// The guarantee of a lock besides fencing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holders {
    /// A client may not know yet that it lost the lock.
    MayOverlap,
    /// No other acquisition returns between the return of one and the invocation of its release.
    Exclude,
}

/// Judges a lock and the writes that it guards.
#[derive(Clone, Copy, Debug)]
pub struct FencedLock {
    /// The guarantee besides fencing.
    pub holders: Holders,
}

impl Checker for FencedLock {
    fn check(&self, history: &History) -> Report {
        let of = |function: &'static str| {
            history
                .clients()
                .filter(move |operation| operation.function.as_str() == function)
        };
        let acquired: Vec<(&Operation, i64)> = of("acquire")
            .filter(|operation| operation.is_ok())
            .filter_map(|operation| Some((operation, operation.output.as_integer()?)))
            .collect();
        let taken: Vec<(&Operation, i64)> = of("guarded")
            .filter(|operation| operation.is_ok())
            .filter_map(|operation| Some((operation, operation.input.as_integer()?)))
            .collect();
        let releases: Vec<&Operation> = of("release")
            .filter(|operation| operation.outcome != Outcome::Failed)
            .collect();
        if acquired.is_empty() {
            let acquired: Vec<&Operation> = of("acquire")
                .filter(|operation| operation.is_ok())
                .collect();
            return without_tokens(&acquired, &releases);
        }
        let mut broken = backwards("tokens do not grow", &acquired, Equal::IsWrong);
        broken.extend(backwards("fencing does not hold", &taken, Equal::IsRight));
        // An acquisition of unknown outcome may have given a token that a client learned later.
        if of("acquire").all(|operation| operation.outcome != Outcome::Unknown) {
            broken.extend(unknown_tokens(&acquired, &taken));
        }
        let overlaps = overlaps(holds_by_token(&acquired, &releases));
        let count = overlaps.len();
        if self.holders == Holders::Exclude {
            broken.extend(overlaps);
        }
        report(&broken)
            .with("acquisitions", acquired.len())
            .with("overlaps", count)
    }
}

/// An operation that broke a guarantee, and the failure in words.
type Broken<'a> = (&'a Operation, String);

fn report(broken: &[Broken<'_>]) -> Report {
    let Some((operation, first)) = broken.first() else {
        return Report::pass();
    };
    let lines = broken.iter().take(8).map(|(_, words)| words.clone());
    Report::fail(first).with_witness(lines).blaming(operation)
}

/// Judges a lock whose acquisitions answer no token. Without fencing it must exclude other holders.
fn without_tokens(acquired: &[&Operation], releases: &[&Operation]) -> Report {
    if acquired.is_empty() {
        return Report::unknown("the lock was never acquired");
    }
    let overlaps = overlaps(holds_by_process(acquired, releases));
    let count = overlaps.len();
    report(&overlaps)
        .with("acquisitions", acquired.len())
        .with("overlaps", count)
}

/// Whether two operations may have the same token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Equal {
    IsRight,
    IsWrong,
}

/// Returns operations with a smaller token than one that returned before they began. For
/// acquisitions it also returns repeated tokens. `operations` are in the order of their
/// invocations.
fn backwards<'a>(
    problem: &str,
    operations: &[(&'a Operation, i64)],
    equal: Equal,
) -> Vec<Broken<'a>> {
    let mut by_end: Vec<(u32, i64)> = operations
        .iter()
        .filter_map(|(operation, token)| Some((operation.ended?.order, *token)))
        .collect();
    by_end.sort_unstable();
    let mut ended = by_end.into_iter().peekable();
    let mut greatest = i64::MIN;
    let mut seen: BTreeMap<i64, u32> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (operation, token) in operations {
        while let Some((_, before)) = ended.next_if(|(order, _)| *order < operation.invoked.order) {
            greatest = greatest.max(before);
        }
        let is_repeated =
            equal == Equal::IsWrong && seen.insert(*token, operation.invoked.order).is_some();
        if *token < greatest || is_repeated {
            let words = format!(
                "{problem}: token {token} at event {}, after token {greatest}",
                operation.invoked.order
            );
            wrong.push((*operation, words));
        }
    }
    wrong
}

fn unknown_tokens<'a>(
    acquired: &[(&Operation, i64)],
    taken: &[(&'a Operation, i64)],
) -> Vec<Broken<'a>> {
    let given = |token: i64, write: &Operation| {
        acquired.iter().any(|(operation, given)| {
            deadline::look();
            *given == token && operation.invoked.order < write.invoked.order
        })
    };
    taken
        .iter()
        .filter(|(write, token)| !given(*token, write))
        .map(|(write, token)| {
            let words = format!("a write under token {token}, which no client was given: {write}");
            (*write, words)
        })
        .collect()
}

/// The time during which a client certainly held the lock.
struct Hold<'a> {
    acquisition: &'a Operation,
    /// The return of the acquisition.
    from: u32,
    /// The invocation of the release, or `u32::MAX`.
    until: u32,
    holder: String,
}

/// The holds of a lock with tokens. A release names the token.
fn holds_by_token<'a>(acquired: &[(&'a Operation, i64)], releases: &[&Operation]) -> Vec<Hold<'a>> {
    let released: BTreeMap<i64, u32> = releases
        .iter()
        .filter_map(|release| Some((release.input.as_integer()?, release.invoked.order)))
        .collect();
    let hold = |(operation, token): &(&'a Operation, i64)| {
        Some(Hold {
            acquisition: operation,
            from: operation.ended?.order,
            until: released.get(token).copied().unwrap_or(u32::MAX),
            holder: format!("token {token}"),
        })
    };
    acquired.iter().filter_map(hold).collect()
}

/// The holds of a lock without tokens. The next release of the same process ends a hold.
fn holds_by_process<'a>(acquired: &[&'a Operation], releases: &[&Operation]) -> Vec<Hold<'a>> {
    let mut released: BTreeMap<Process, Vec<u32>> = BTreeMap::new();
    for release in releases {
        let ends = released.entry(release.process).or_default();
        ends.push(release.invoked.order);
    }
    let hold = |operation: &&'a Operation| {
        let from = operation.ended?.order;
        let ends = released
            .get(&operation.process)
            .map_or(&[][..], Vec::as_slice);
        let next = ends.partition_point(|end| *end < from);
        Some(Hold {
            acquisition: operation,
            from,
            until: ends.get(next).copied().unwrap_or(u32::MAX),
            holder: format!("process {}", operation.process),
        })
    };
    acquired.iter().filter_map(hold).collect()
}

/// Acquisitions that returned while another holder had not begun to release.
fn overlaps(mut holds: Vec<Hold<'_>>) -> Vec<Broken<'_>> {
    holds.sort_unstable_by_key(|hold| hold.from);
    let mut last: Option<&Hold<'_>> = None;
    let mut overlaps = Vec::new();
    for hold in &holds {
        if let Some(last) = last.filter(|last| hold.from < last.until) {
            let words = format!(
                "{} got the lock at event {}, while {} held it since event {}",
                hold.holder, hold.from, last.holder, last.from
            );
            overlaps.push((hold.acquisition, words));
        }
        if last.is_none_or(|last| last.until < hold.until) {
            last = Some(hold);
        }
    }
    overlaps
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Verdict;
    use super::super::testing::{failed, history, ok};
    use super::*;
    use crate::history::Value;

    const FENCED: FencedLock = FencedLock {
        holders: Holders::MayOverlap,
    };
    const EXCLUSIVE: FencedLock = FencedLock {
        holders: Holders::Exclude,
    };

    fn acquire(process: u32, at: u32, token: i64) -> Operation {
        ok(process, (at, at + 1), "acquire", Value::Nil, token)
    }

    #[test]
    fn writes_of_a_paused_holder_are_rejected() {
        let history = history([
            acquire(0, 0, 1),
            acquire(1, 2, 2),
            ok(1, (4, 5), "guarded", 2, 2),
            failed(0, (6, 7), "guarded", 1),
        ]);
        assert_eq!(FENCED.check(&history).verdict, Verdict::Pass);
        assert_eq!(EXCLUSIVE.check(&history).verdict, Verdict::Fail);
    }

    #[test]
    fn a_lock_without_tokens_must_exclude_other_holders() {
        let taken = |process, at| ok(process, (at, at + 1), "acquire", Value::Nil, Value::Nil);
        let released = |process, at| ok(process, (at, at + 1), "release", Value::Nil, Value::Nil);
        let verdict =
            |operations: &[Operation]| FENCED.check(&history(operations.to_vec())).verdict;
        let in_turn = [
            taken(0, 0),
            released(0, 2),
            taken(1, 3),
            released(1, 5),
            taken(0, 7),
        ];
        assert_eq!(verdict(&in_turn), Verdict::Pass);
        let both = [taken(0, 0), taken(1, 2), released(0, 4)];
        assert_eq!(verdict(&both), Verdict::Fail);
        assert_eq!(verdict(&both[..2]), Verdict::Fail);
    }

    #[test]
    fn a_token_that_was_never_given_is_found() {
        let history = history([acquire(0, 0, 1), ok(0, (2, 3), "guarded", 5, 5)]);
        assert_eq!(FENCED.check(&history).verdict, Verdict::Fail);
    }

    proptest! {
        /// A comparison of all pairs of acquisitions, of writes and of holders gives the same
        /// verdict.
        #[test]
        fn verdicts_agree_with_every_pair(
            locks in prop::collection::vec((0_u32..10, 1_u32..5, 0_i64..4, 1_u32..8), 1..5),
            writes in prop::collection::vec((0_u32..16, 1_u32..5, 0_usize..4), 0..5),
        ) {
            let acquires: Vec<Operation> = locks
                .iter()
                .map(|(start, length, token, _)| ok(0, (*start, start + length), "acquire", Value::Nil, *token))
                .collect();
            let guarded: Vec<Operation> = writes
                .iter()
                .map(|(start, length, lock)| {
                    let token = locks[lock % locks.len()].2;
                    // The writes come later, so that each token was given before.
                    ok(1, (100 + start, 100 + start + length), "guarded", token, token)
                })
                .collect();
            // With a repeated token the releases are ambiguous, so holders are compared only
            // without one.
            let tokens: std::collections::BTreeSet<i64> = locks.iter().map(|lock| lock.2).collect();
            let is_unique = tokens.len() == locks.len();
            let releases: Vec<Operation> = locks
                .iter()
                .map(|(start, length, token, hold)| {
                    let at = start + length + hold;
                    ok(2, (at, at + 1), "release", *token, Value::Nil)
                })
                .collect();
            let behind = |operations: &[Operation], token: &dyn Fn(&Operation) -> Value| {
                operations.iter().any(|one| {
                    operations.iter().any(|other| one.precedes(other) && token(other) < token(one))
                })
            };
            let is_wrong = !is_unique
                || behind(&acquires, &|operation| operation.output.clone())
                || behind(&guarded, &|operation| operation.input.clone());
            let holds: Vec<(u32, u32)> =
                locks.iter().map(|(start, length, _, hold)| (start + length, start + length + hold)).collect();
            let overlap = (0..holds.len()).any(|one| (0..holds.len()).any(|other| {
                one != other && holds[one].0 <= holds[other].0 && holds[other].0 < holds[one].1
            }));
            let history = history(acquires.into_iter().chain(guarded).chain(releases));
            prop_assert_eq!(FENCED.check(&history).verdict == Verdict::Fail, is_wrong);
            if is_unique {
                prop_assert_eq!(EXCLUSIVE.check(&history).verdict == Verdict::Fail, is_wrong || overlap);
            }
        }
    }
}
