//! Decides histories whose answers carry revisions, without a search.
//!
//! Revisions give the order of all changes. A change stands at the revision that it was answered. A
//! request that changed nothing stands at the revision that it saw, in any order among its like.
//! Two facts remain open. Unknown requests may have made the revisions that no answer claims. And
//! if an answer holds only the revision, a delete or a transaction may have made that revision or
//! only seen it.
//!
//! So the history is replayed once in the order of revisions, over a *set* of candidate states. The
//! set grows where several requests could have made a revision, and shrinks where an answer
//! excludes candidates.
//!
//! Dozens of unknown requests in a row have too many orders for that. But very many of these orders
//! explain the answers, and one is enough. So the replay is then repeated with a sample of the
//! candidates (a beam search). That can show that a history is legal, and never that it is not.

use std::hash::{Hash, Hasher};

use rustc_hash::{FxHashMap, FxHashSet};

use super::observed::{Observed, equivalents};
use super::{Call, Etcd, Request, State};
use crate::model::{Decision, Model, OPEN, Timed};

/// Most candidates at a time. They take some tens of MiB.
const MOST_CANDIDATES: usize = 1 << 15;
/// The sizes of the samples that are tried in turn. After them the history is left to a search.
const SAMPLES: [usize; 2] = [1 << 8, 1 << 12];

/// One possible course of the history so far.
#[derive(Clone)]
struct Candidate {
    state: State,
    /// Sorted indexes of the unknown requests that took effect.
    used: Vec<u32>,
    /// Revisions, each with the operation that made it, where the answers alone do not tell. Two
    /// candidates that differ only in this are equal.
    made: Vec<(i64, u32)>,
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        (&self.state, &self.used) == (&other.state, &other.used)
    }
}

impl Eq for Candidate {}

impl Hash for Candidate {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.state, &self.used).hash(hasher);
    }
}

/// Decides a history in which every answer carries its revision and no lease occurs. Returns `None`
/// for all others, and when there are too many candidates and no sample explains the answers.
pub(super) fn decide(model: &Etcd, calls: &[Timed<Call>]) -> Option<Decision> {
    Some(match order(model, calls)? {
        Ok(_) => Decision::Linearizable,
        Err(reason) => Decision::Illegal(reason),
    })
}

/// Like [`decide`], but returns the operations in an order that explains every answer, or the
/// reason why there is none.
pub(super) fn order(model: &Etcd, calls: &[Timed<Call>]) -> Option<Result<Vec<u32>, String>> {
    let (unknown_outcome, mut answered): (Vec<&Timed<Call>>, Vec<&Timed<Call>>) =
        calls.iter().partition(|timed| timed.is_open());
    // A lease changes without a new revision, so revisions do not order lease requests.
    let is_about_leases = |timed: &Timed<Call>| {
        matches!(
            timed.call.request,
            Request::Grant(_) | Request::Revoke(_) | Request::KeepAlive(_)
        )
    };
    if calls.iter().any(is_about_leases)
        || answered.iter().any(|timed| timed.call.revision().is_none())
    {
        return None;
    }
    let unknown_outcome: Vec<&Timed<Call>> = unknown_outcome
        .into_iter()
        .filter(|timed| !timed.call.is_read_only())
        .collect();
    // The request that certainly made a revision comes first. The others with that revision saw it.
    answered.sort_by_key(|timed| {
        (
            timed.call.revision(),
            !timed.call.is_change(),
            timed.invoked,
        )
    });
    if let Some(reason) = contradicts_real_time(&answered) {
        return Some(Err(reason));
    }
    let observed = Observed::by(calls);
    let unknown = Unknown {
        model,
        requests: &unknown_outcome,
        equivalents: &equivalents(&unknown_outcome, calls),
        observed: &observed,
        sample: None,
    };
    let by_sample = |size| {
        let sample = Some(size);
        replay(&Unknown { sample, ..unknown }, &answered).filter(Result::is_ok)
    };
    let made = replay(&unknown, &answered).or_else(|| SAMPLES.into_iter().find_map(by_sample))?;
    Some(made.map(|made| in_order(&made, &answered)))
}

/// Merges the requests that made a revision with the answered ones. The request that made a
/// revision comes before those that saw it.
fn in_order(made: &[(i64, u32)], answered: &[&Timed<Call>]) -> Vec<u32> {
    let makers: FxHashSet<u32> = made.iter().map(|(_, operation)| *operation).collect();
    let others = answered
        .iter()
        .filter(|timed| !makers.contains(&timed.operation));
    let mut order: Vec<(i64, bool, u32)> = others
        .map(|timed| {
            let revision = timed.call.revision().unwrap_or_default();
            (revision, !timed.call.is_change(), timed.operation)
        })
        .collect();
    order.extend(made.iter().map(|(at, operation)| (*at, false, *operation)));
    order.sort_unstable();
    order
        .into_iter()
        .map(|(_, _, operation)| operation)
        .collect()
}

/// Finds an answer with one revision that was there before a request with a smaller revision began.
fn contradicts_real_time(answered: &[&Timed<Call>]) -> Option<String> {
    let mut latest: Option<&Timed<Call>> = None;
    for group in answered.chunk_by(|one, other| one.call.revision() == other.call.revision()) {
        for timed in group {
            if let Some(latest) = latest.filter(|latest| latest.invoked > timed.returned) {
                return Some(format!(
                    "revision {} was answered before a request began that was answered revision {}",
                    timed.call.revision().unwrap_or_default(),
                    latest.call.revision().unwrap_or_default()
                ));
            }
        }
        latest = group
            .iter()
            .copied()
            .chain(latest)
            .max_by_key(|timed| timed.invoked);
    }
    None
}

/// The requests of unknown outcome, and what the answers tell about them.
struct Unknown<'a> {
    model: &'a Etcd,
    /// In the order of their invocations.
    requests: &'a [&'a Timed<Call>],
    /// For each request, the index of an earlier equivalent request that must be used first.
    equivalents: &'a [Option<u32>],
    observed: &'a Observed,
    /// How many candidates go on to the next revision, if not all do.
    sample: Option<usize>,
}

/// Replays the answers in the order of revisions. Returns [`Candidate::made`] of one course that
/// explains them.
fn replay(
    unknown: &Unknown<'_>,
    answered: &[&Timed<Call>],
) -> Option<Result<Vec<(i64, u32)>, String>> {
    // An unknown request can come before others only if it was invoked before each of them
    // returned.
    let mut soonest: Vec<u32> = answered.iter().map(|timed| timed.returned).collect();
    for earlier in (1..soonest.len()).rev() {
        soonest[earlier - 1] = soonest[earlier - 1].min(soonest[earlier]);
    }
    let mut candidates = vec![Candidate {
        state: unknown.model.init(),
        used: Vec::new(),
        made: Vec::new(),
    }];
    let mut from = 0;
    for group in answered.chunk_by(|one, other| one.call.revision() == other.call.revision()) {
        let soonest = soonest[from];
        from += group.len();
        candidates = advance(unknown, candidates, group, soonest)?;
        if candidates.is_empty() {
            return Some(Err(String::new()));
        }
    }
    let candidate = candidates.into_iter().next();
    Some(Ok(candidate.map_or_else(Vec::new, |found| found.made)))
}

/// Advances every candidate over the answers of one revision. Either one of the answered requests
/// made it, or an unknown request did.
fn advance(
    unknown: &Unknown<'_>,
    candidates: Vec<Candidate>,
    group: &[&Timed<Call>],
    soonest: u32,
) -> Option<Vec<Candidate>> {
    let model = unknown.model;
    let revision = group[0].call.revision().unwrap_or_default();
    if group.iter().all(|timed| timed.call.is_read_only()) {
        let there = fill(unknown, candidates, revision, soonest)?;
        return Some(consistent(model, there, group));
    }
    if group[0].call.is_change() {
        let before = fill(unknown, candidates, revision.saturating_sub(1), soonest)?;
        let made = makers(group).next().map(|maker| make(model, before, maker));
        return Some(consistent(model, made.unwrap_or_default(), group));
    }
    let seen = fill(unknown, candidates.clone(), revision, soonest)?;
    let mut there = consistent(model, seen, group);
    let before = fill(unknown, candidates, revision.saturating_sub(1), soonest)?;
    for maker in makers(group) {
        crate::deadline::look();
        let made = make(model, before.clone(), maker);
        let others: Vec<&Timed<Call>> = group
            .iter()
            .copied()
            .filter(|timed| timed.operation != maker.operation)
            .collect();
        there.extend(consistent(model, made, &others));
        if there.len() > MOST_CANDIDATES {
            return None;
        }
    }
    if there.len() > 1 {
        let mut known = FxHashSet::default();
        there.retain(|candidate| known.insert(candidate.clone()));
    }
    Some(there)
}

/// The requests of a group that may have made its revision. All others saw the revision, so none of
/// them returned before the maker was invoked.
fn makers<'a>(group: &'a [&'a Timed<Call>]) -> impl Iterator<Item = &'a Timed<Call>> {
    let first_return = group.iter().map(|timed| timed.returned).min();
    let candidates = if group[0].call.is_change() {
        &group[..1]
    } else {
        group
    };
    candidates.iter().copied().filter(move |maker| {
        !maker.call.is_read_only() && first_return.is_some_and(|first| maker.invoked < first)
    })
}

/// Applies `maker`, which made its revision, to every candidate.
fn make(model: &Etcd, candidates: Vec<Candidate>, maker: &Timed<Call>) -> Vec<Candidate> {
    let after = candidates.into_iter().filter_map(|mut candidate| {
        let before = candidate.state.revision;
        let state = model.step_in_place(candidate.state, &maker.call)?;
        if !maker.call.is_change() {
            candidate.made.push((state.revision, maker.operation));
        }
        (state.revision > before).then_some(Candidate { state, ..candidate })
    });
    after.collect()
}

/// Keeps the candidates in which the answers of `group` are right. The request that made the
/// revision, if it is in the group, stands first and is skipped.
fn consistent(
    model: &Etcd,
    mut candidates: Vec<Candidate>,
    group: &[&Timed<Call>],
) -> Vec<Candidate> {
    let seen = match group.first() {
        Some(first) if first.call.is_change() => &group[1..],
        _ => group,
    };
    candidates.retain(|candidate| {
        seen.iter()
            .all(|timed| model.step(&candidate.state, &timed.call).is_some())
    });
    candidates
}

/// Advances every candidate to `revision` by unknown requests, and drops those that cannot reach
/// it. All candidates advance by one revision at a time, so that equal ones are merged.
fn fill(
    unknown: &Unknown<'_>,
    candidates: Vec<Candidate>,
    revision: i64,
    soonest: u32,
) -> Option<Vec<Candidate>> {
    let mut there = FxHashSet::default();
    let mut unfinished: FxHashSet<Candidate> = candidates.into_iter().collect();
    while !unfinished.is_empty() {
        let mut next = FxHashSet::default();
        for candidate in unfinished {
            crate::deadline::look();
            if candidate.state.revision < revision {
                next.extend(successors(unknown, &candidate, soonest));
            } else if candidate.state.revision == revision {
                there.insert(candidate);
            }
            if next.len() + there.len() > MOST_CANDIDATES {
                next = sampled(next, unknown.sample?);
            }
        }
        unfinished = match unknown.sample {
            Some(size) => sampled(next, size),
            None => next,
        };
    }
    Some(there.into_iter().collect())
}

/// At most `size` of the candidates. Later answers tell how often each key was put, so the sample
/// spreads evenly over these numbers. Among equals it prefers those that have used the earliest
/// requests, because requests mostly take effect in the order in which they were sent.
fn sampled(candidates: FxHashSet<Candidate>, size: usize) -> FxHashSet<Candidate> {
    if candidates.len() <= size {
        return candidates;
    }
    let lateness = |candidate: &Candidate| candidate.used.iter().copied().map(u64::from).sum();
    let mut candidates: Vec<Candidate> = candidates.into_iter().collect();
    candidates.sort_by_cached_key::<u64, _>(lateness);
    let mut taken: FxHashMap<Vec<i64>, usize> = FxHashMap::default();
    let mut ranked: Vec<(usize, Candidate)> = Vec::with_capacity(candidates.len());
    for candidate in candidates {
        let equals = taken.entry(candidate.state.versions().collect());
        let rank = equals.and_modify(|rank| *rank += 1).or_default();
        ranked.push((*rank, candidate));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let first = ranked.into_iter().take(size);
    first.map(|(_, candidate)| candidate).collect()
}

/// The candidates after one more unknown request that was invoked before `soonest`.
fn successors(
    unknown: &Unknown<'_>,
    candidate: &Candidate,
    soonest: u32,
) -> impl Iterator<Item = Candidate> {
    let numbered = (0..).zip(unknown.requests);
    numbered.filter_map(move |(number, timed)| {
        debug_assert_eq!(timed.returned, OPEN);
        let is_used = |number: &u32| candidate.used.binary_search(number).is_ok();
        let place = candidate.used.binary_search(&number).err()?;
        let equivalent = unknown.equivalents[number as usize];
        if timed.invoked > soonest || equivalent.is_some_and(|equivalent| !is_used(&equivalent)) {
            return None;
        }
        let state = unknown.model.step(&candidate.state, &timed.call)?;
        if state.revision <= candidate.state.revision
            || !unknown.observed.allows(&timed.call.request, &state)
        {
            return None;
        }
        let mut used = candidate.used.clone();
        used.insert(place, number);
        let mut made = candidate.made.clone();
        made.push((state.revision, timed.operation));
        Some(Candidate { state, used, made })
    })
}
