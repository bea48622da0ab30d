//! The model and the judge of leases.
//!
//! A lease lives for its whole time from the beginning of each grant or renewal that was
//! acknowledged, whatever happens to leaders. Faults and a new leader may prolong it. So it has to
//! end on time only while no fault has an effect, under one leader.
//!
//! An id may be granted again. Then a grant undoes the ends that may have come before it, and a
//! revocation undoes only the promises that may have come before it.

use std::collections::BTreeMap;

use super::Judge;
use super::recording::{AFTERMATH, Call, Recording, SECOND, Time};
use super::request::Request;
use super::response::{Error, Refusal, Response};
use super::words::{require, same, seconds};

/// The shortest and the longest time to live, in seconds.
const TTL: (i64, i64) = (2, 9_000_000_000);
/// How late a lease may end in a healed cluster. The leader looks once a second.
const DELAY: Time = 3 * SECOND;
/// A leader that has counted the first of these seconds of an inherited lease has passed the second
/// on to the next leader.
const PASSED_ON: (i64, i64) = (5, 2);
/// A leader does so for this many leases at least.
const MOST_PASSED_ON: usize = 100;

#[derive(Default)]
struct Life {
    ttl: i64,
    /// When the first grant began.
    asked: Option<Time>,
    /// When the first grant was acknowledged.
    granted: Option<Time>,
    /// When each grant or renewal was acknowledged, and until when it keeps the lease alive.
    promises: Vec<(Time, Time)>,
    /// When each of these calls began.
    promised_from: Vec<Time>,
    /// The last moment at which a grant or renewal may have taken effect.
    renewed: Time,
    /// When the first revocation began.
    revoked: Option<Time>,
    /// When a client first learned that the lease had ended.
    gone: Option<Time>,
    /// From when to when each grant may have taken effect.
    grants: Vec<(Time, Time)>,
    /// The same for each revocation.
    revocations: Vec<(Time, Time)>,
    /// The same for each call which says that the lease is gone.
    ends: Vec<(Time, Time)>,
}

impl Life {
    fn is_granted_again(&self) -> bool {
        self.grants.len() > 1
    }

    /// Until when a lease of an id with several grants has to exist throughout `from..to`.
    fn owed(&self, from: Time, to: Time) -> Time {
        let is_binding = |(began, _): &&(Time, Time)| !overlaps(&self.revocations, *began, to);
        let acknowledged = self.promises.iter().zip(&self.promised_from);
        let earlier = acknowledged.filter(|((at, _), _)| *at < from);
        let spans: Vec<_> = earlier
            .map(|((_, until), began)| (*began, *until))
            .collect();
        let binding = spans.iter().filter(is_binding);
        binding.map(|(_, until)| *until).max().unwrap_or(0)
    }

    /// When a client had learned of an end that no grant can have undone for `call`.
    fn gone_before(&self, call: &Call) -> Option<Time> {
        if !self.is_granted_again() {
            return self.gone.filter(|gone| *gone < call.began);
        }
        let mut ends = self.ends.iter().filter(|(_, ended)| *ended < call.began);
        let last = ends.find(|(began, _)| !overlaps(&self.grants, *began, call.ended));
        last.map(|(_, ended)| *ended)
    }

    /// Until when the lease lives by what was acknowledged before `time`.
    fn promised(&self, time: Time) -> Time {
        let earlier = self.promises.iter().filter(|(at, _)| *at < time);
        earlier.map(|(_, until)| *until).max().unwrap_or(0)
    }
}

/// Whether one of `spans` has a moment between two times.
fn overlaps(spans: &[(Time, Time)], from: Time, to: Time) -> bool {
    spans
        .iter()
        .any(|(began, ended)| *began <= to && *ended >= from)
}

fn nanoseconds(ttl: i64) -> Time {
    ttl.unsigned_abs().saturating_mul(SECOND)
}

/// What is known about each lease.
pub(super) struct Leases(BTreeMap<i64, Life>);

impl Leases {
    pub(super) fn new(recording: &Recording) -> Self {
        let mut leases = Self(BTreeMap::new());
        for call in &recording.calls {
            let response = call.result.as_ref().ok().map(|(_, response)| response);
            let id = match (&call.request, response) {
                (Request::Grant(..), Some(Response::Lease(id, _))) => *id,
                (Request::Grant(id, _) | Request::Renew(id), _) => *id,
                (Request::Revoke(id) | Request::TimeToLive(id), _) => *id,
                _ => continue,
            };
            let life = leases.0.entry(id).or_default();
            let span = (
                call.began,
                if call.is_unknown() {
                    Time::MAX
                } else {
                    call.ended
                },
            );
            match call.request {
                Request::Grant(_, ttl) if call.may_act() => {
                    life.grants.push(span);
                    life.ttl = ttl.max(TTL.0);
                    life.asked.get_or_insert(call.began);
                    life.granted = life.granted.or(response.map(|_| call.ended));
                }
                Request::Revoke(_) if call.may_act() => {
                    life.revocations.push(span);
                    life.revoked.get_or_insert(call.began);
                }
                Request::Renew(_) if call.is_unknown() => {
                    life.renewed = life.renewed.max(call.ended + AFTERMATH);
                }
                _ => {}
            }
            if let Some(Response::Lease(_, ttl @ 1..)) = response {
                life.renewed = life.renewed.max(call.ended);
                if let Some(drift) = recording.conditions.drift_per_million {
                    let time = nanoseconds(*ttl) / 1_000_000 * 1_000_000_u64.saturating_sub(drift);
                    life.promised_from.push(call.began);
                    let until = call.began.saturating_add(time);
                    let jump = recording.conditions.excuses.jump((call.began, until));
                    life.promises.push((call.ended, jump.unwrap_or(until)));
                }
            }
            if says_gone(call) && life.granted.is_some_and(|granted| granted < call.began) {
                life.ends.push(span);
                leases.ended(id, call.ended);
            }
        }
        leases
    }

    /// Notes that a client has learned at `time` that a lease had ended.
    pub(super) fn ended(&mut self, id: i64, time: Time) {
        let gone = &mut self.0.entry(id).or_default().gone;
        *gone = Some(gone.map_or(time, |gone| gone.min(time)));
    }

    /// Checks that a lease may be missing at some moment between two times.
    pub(super) fn may_be_gone(&self, id: i64, from: Time, to: Time) -> Result<(), String> {
        let Some(life) = self.0.get(&id) else {
            return Ok(());
        };
        if life.is_granted_again() {
            let until = life.owed(from, to);
            require!(
                to >= until,
                "lease {id} was not revoked since its last grant, and has to live until {}",
                seconds(until)
            );
            return Ok(());
        }
        let until = life.promised(Time::MAX);
        require!(
            life.granted.is_none_or(|granted| granted > from)
                || life.revoked.is_some_and(|revoked| revoked < to)
                || to >= until,
            "lease {id} was not revoked, and has to live until {}",
            seconds(until)
        );
        Ok(())
    }

    /// Checks that a lease may exist at some moment of a call.
    pub(super) fn may_exist(&self, id: i64, call: &Call) -> Result<(), String> {
        let life = self
            .0
            .get(&id)
            .filter(|life| life.asked.is_some_and(|at| at < call.ended));
        let life = life.ok_or_else(|| format!("it found lease {id}, which nobody had granted"))?;
        match life.gone_before(call) {
            Some(gone) => Err(format!(
                "it found lease {id}, which had ended by {}",
                seconds(gone)
            )),
            None => Ok(()),
        }
    }
}

/// Whether the result of a call says that its lease does not exist afterwards.
fn says_gone(call: &Call) -> bool {
    match &call.result {
        Ok((_, Response::Lease(_, 0) | Response::TimeToLive(-1, ..))) => true,
        Ok(_) => matches!(call.request, Request::Revoke(_)),
        Err(error) => error.is(Refusal::NO_LEASE),
    }
}

pub(super) fn judge(judge: &Judge<'_>, call: &Call) -> Result<(), String> {
    let leases = &judge.leases;
    let ttl_of = |id: &i64| leases.0.get(id).map_or(0, |life| life.ttl);
    let promised = |id: &i64| leases.0.get(id).map_or(0, |life| life.promised(call.began));
    let may_be_gone = |id: &i64| leases.may_be_gone(*id, call.began, call.ended);
    match (&call.request, &call.result) {
        (Request::Grant(_, ttl), Err(error)) if *ttl > TTL.1 => {
            require!(
                error.is(Refusal("OutOfRange", "too large lease TTL")),
                "got \"{}\"",
                error.text
            );
            Ok(())
        }
        (Request::Grant(id, _), Err(error))
            if error.is(Refusal::precondition("lease already exists")) =>
        {
            leases.may_exist(*id, call)
        }
        (Request::Grant(id, ttl), Ok((_, got @ Response::Lease(chosen, _)))) => {
            require!(
                *chosen != 0 && *ttl <= TTL.1,
                "it granted lease {chosen} for {ttl} s"
            );
            let expected = Response::Lease(if *id == 0 { *chosen } else { *id }, (*ttl).max(TTL.0));
            same("the lease", &expected, got)?;
            may_be_gone(chosen)
        }
        (Request::Revoke(id), Ok((header, _))) => {
            let left = judge.keys.attached(*id, header.revision);
            require!(
                left.is_empty(),
                "the keys {left:?} outlive their revoked lease"
            );
            leases.may_exist(*id, call)
        }
        (Request::Revoke(id) | Request::Renew(id) | Request::TimeToLive(id), _)
            if says_gone(call) =>
        {
            may_be_gone(id)
        }
        (Request::Renew(id), Ok((_, got))) => {
            leases.may_exist(*id, call)?;
            same("the renewal", &Response::Lease(*id, ttl_of(id)), got)
        }
        (Request::TimeToLive(id), Ok((_, Response::TimeToLive(left, granted, keys)))) => {
            leases.may_exist(*id, call)?;
            same("the granted seconds", &ttl_of(id), granted)?;
            let least = (promised(id).saturating_sub(call.ended) / SECOND) as i64 - 1;
            // A new leader of etcd adds an election timeout.
            let most = granted + 2 * i64::from(judge.conditions.is_etcd);
            require!(
                (least..=most).contains(left),
                "expected {least} to {most} s left, got {left}"
            );
            if *left > granted - PASSED_ON.1 {
                may_have_restarted(judge, call, *id)?;
            }
            let mut keys = keys.clone();
            keys.sort();
            let shown = format!("the keys {keys:?}");
            judge.in_some_state(call, &shown, |at| judge.keys.attached(*id, at) == keys)
        }
        // A member of etcd lists what it has applied.
        (Request::Leases, Ok(_)) if judge.conditions.is_etcd => Ok(()),
        (Request::Leases, Ok((_, Response::Ids(ids)))) => {
            // A grant that leaves the id to the node may have succeeded without a response.
            let is_anonymous = |id: &i64| leases.0.contains_key(&0) && !leases.0.contains_key(id);
            for id in ids.iter().filter(|id| !is_anonymous(id)) {
                leases.may_exist(*id, call)?;
            }
            for pair in ids.windows(2) {
                let latest = call
                    .ended
                    .saturating_add(nanoseconds(ttl_of(&pair[1])))
                    .saturating_add(AFTERMATH);
                require!(
                    promised(&pair[0]) <= latest || is_anonymous(&pair[1]),
                    "it lists lease {} before lease {}, which expires earlier",
                    pair[0],
                    pair[1]
                );
            }
            let mut missing = leases.0.keys().filter(|id| !ids.contains(id));
            missing
                .try_for_each(may_be_gone)
                .map_err(|why| format!("the list lacks a lease: {why}"))
        }
        _ => Err(super::unexpected(call)),
    }
}

/// Checks that a lease may have nearly its whole time at a call. If each new leader gave every
/// lease its whole time again, no lease would end while leaders change often.
fn may_have_restarted(judge: &Judge<'_>, call: &Call, id: i64) -> Result<(), String> {
    let conditions = judge.conditions;
    if conditions.is_etcd || !conditions.are_leases_punctual() {
        return Ok(());
    }
    let renewed = judge.leases.0.get(&id).map_or(0, |life| life.renewed);
    let (mut moved, mut has_few_leases) = (None, false);
    for earlier in judge.calls.iter().filter(|other| other.ended < call.began) {
        let since_move = moved.and_then(|moved| earlier.began.checked_sub(moved));
        match (&earlier.request, &earlier.result) {
            (Request::MoveLeader(heir), Ok(_)) => {
                let is_inherited = earlier.began > renewed
                    && conditions.is_settled(earlier.began, call.ended)
                    && !conditions.members.contains(&(earlier.node.clone(), *heir));
                (moved, has_few_leases) = (is_inherited.then_some(earlier.ended), false);
            }
            (Request::Leases, Ok((_, Response::Ids(ids)))) => {
                has_few_leases |=
                    since_move.is_some_and(|time| time < SECOND) && ids.len() <= MOST_PASSED_ON;
            }
            (Request::TimeToLive(asked), Ok((_, Response::TimeToLive(left, granted, _))))
                if *asked == id && has_few_leases && since_move.is_some() =>
            {
                require!(
                    *left > granted - PASSED_ON.0,
                    "nobody has renewed lease {id}, and it has got its time back since the {earlier} showed {left} s"
                );
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that no key outlives its lease. Returns the place of the first call that shows one.
pub(super) fn keys_end(judge: &Judge<'_>) -> Result<(), (usize, String)> {
    // The last revision at which each lease was seen with a key, and whether its end is judged.
    let mut attached: BTreeMap<i64, (i64, bool)> = BTreeMap::new();
    for event in judge.keys.events(0, judge.keys.last()) {
        let before = event
            .previous
            .iter()
            .map(|kv| (kv.lease, event.kv.modified - 1));
        for (lease, revision) in before.chain([(event.kv.lease, event.kv.modified)]) {
            attached.insert(lease, (revision, false));
        }
    }
    attached.remove(&0);
    // Nothing is revoked while a member is corrupt.
    let is_corrupt = |error: &Error| error.text.ends_with("corrupt cluster");
    let refused = judge.calls.iter();
    let refused = refused.filter(|call| call.result.as_ref().is_err_and(is_corrupt));
    let repaired = refused.map(|call| call.ended).max().unwrap_or(0);
    let healed = judge.conditions.healed.map(|healed| healed.max(repaired));
    let healed = healed.filter(|_| judge.conditions.are_leases_punctual());
    let mut term_since = BTreeMap::new();
    for (place, call) in judge.calls.iter().enumerate() {
        let Some(header) = call
            .header()
            .filter(|_| call.request.is_linearizable(judge.conditions))
        else {
            continue;
        };
        let led_since = *term_since.entry(header.term).or_insert(call.ended);
        let fault_free = judge.conditions.excuses.fault_free_from(call.ended);
        for (id, life) in &judge.leases.0 {
            let Some((last_change, is_over)) = attached.get_mut(id) else {
                continue;
            };
            let due = healed.map(|healed| {
                let settled = fault_free.unwrap_or(Time::MAX).min(healed + AFTERMATH);
                let counted_from = life.renewed.max(settled).max(led_since);
                counted_from.saturating_add(nanoseconds(life.ttl) + DELAY)
            });
            let end = life
                .gone
                .filter(|_| !life.is_granted_again())
                .into_iter()
                .chain(due)
                .min()
                .filter(|end| *end < call.began);
            let Some(end) = end.filter(|_| !*is_over && header.revision <= judge.keys.last())
            else {
                continue;
            };
            *is_over = true;
            let keys = judge.keys.attached(*id, header.revision.max(*last_change));
            if !keys.is_empty() || *last_change > header.revision {
                let text = format!(
                    "lease {id} had to be gone by {}, but it has keys at revision {} or later: {keys:?}",
                    seconds(end),
                    header.revision
                );
                return Err((place, text));
            }
        }
    }
    Ok(())
}
