//! The judge of locks and elections. Both are queues of keys, and the oldest key is the owner's.

use super::Judge;
use super::recording::{Call, SECOND, Time};
use super::request::{Keys, Place, Request};
use super::response::{Error, KeyValue, Refusal, Response};
use super::words::{require, same, seconds, show};

/// How soon a client in a settled cluster learns that its turn has come.
const WOKEN_WITHIN: Time = SECOND;

/// The oldest key of a queue.
fn owner<'a>(judge: &'a Judge<'_>, name: &str, revision: i64) -> Option<&'a KeyValue> {
    let queue = Keys::below(name);
    judge.keys.at(&queue, revision).min_by_key(|kv| kv.created)
}

/// Checks that a call which has failed was not left waiting after its turn had come.
pub(super) fn was_not_forgotten(
    judge: &Judge<'_>,
    call: &Call,
    place: &Place,
) -> Result<(), String> {
    let (told, key) = (&judge.bounds.told, place.key());
    let last = told.before(call.ended.saturating_sub(WOKEN_WITHIN));
    let turn = (told.before(call.began)..=last.min(judge.keys.last()))
        .find(|at| owner(judge, &place.name, *at).is_some_and(|kv| kv.key == key));
    let since = turn.and_then(|revision| told.reached(revision));
    let Some(since) = since.filter(|_| judge.conditions.is_settled(call.began, call.ended)) else {
        return Ok(());
    };
    let lost = judge
        .leases
        .may_be_gone(place.lease, since, since + WOKEN_WITHIN);
    lost.map_err(|_| {
        format!(
            "its turn had come by {}, and it kept waiting",
            seconds(since)
        )
    })
}

pub(super) fn judge(judge: &Judge<'_>, call: &Call) -> Result<(), String> {
    let owner = |name: &str, revision| owner(judge, name, revision);
    let own = |place: &Place, revision| {
        let key = Keys::one(place.key());
        judge.keys.at(&key, revision).next()
    };
    let holds = |place: &Place, at| own(place, at).is_some_and(|kv| kv.created == place.created);
    let result = call
        .result
        .as_ref()
        .map(|(header, response)| (header.revision, response));
    match (&call.request, result) {
        (Request::Lock(place), Ok((revision, Response::Place(key, _)))) => {
            same("the key of the lock", &place.key(), key)?;
            let what = format!("the owner of the lock at revision {revision}");
            same(
                &what,
                &owner(&place.name, revision).map(|kv| &kv.key),
                &Some(key),
            )
        }
        (Request::Campaign(place), Ok((revision, Response::Place(key, created)))) => {
            same("the key of the candidate", &place.key(), key)?;
            let candidacy = own(place, revision).map(|kv| (kv.created, &kv.value));
            same("the candidacy", &candidacy, &Some((*created, &place.value)))?;
            judge.in_some_state(call, "this candidate the lead", |at| {
                at >= *created && owner(&place.name, at).is_none_or(|kv| kv.created >= *created)
            })
        }
        (Request::Lock(place) | Request::Campaign(place), Err(error)) if is_of_lease(error) => {
            judge
                .leases
                .may_be_gone(place.lease, call.began, call.ended)
        }
        (Request::Unlock(place) | Request::Resign(place), Ok((revision, _))) => {
            require!(
                own(place, revision).is_none(),
                "the key still exists at revision {revision}"
            );
            Ok(())
        }
        (Request::Proclaim(place), Ok((revision, _))) => {
            let said = own(place, revision).map(|kv| (kv.created, kv.modified, &kv.value));
            same(
                "the proclamation",
                &said,
                &Some((place.created, revision, &place.value)),
            )
        }
        (Request::Proclaim(place), Err(error)) if error.text == "election: not leader" => {
            judge.in_some_state(call, &error.text, |at| !holds(place, at))
        }
        (Request::Leader(name), Ok((revision, Response::Leaders(got)))) => {
            let expected = Vec::from_iter(owner(name, revision).cloned());
            same(
                &format!("the leader at revision {revision}"),
                &expected,
                got,
            )
        }
        (Request::Leader(name), Err(error)) if error.text == "election: no leader" => {
            judge.in_some_state(call, &error.text, |at| owner(name, at).is_none())
        }
        (Request::Observe(name), Ok((_, Response::Leaders(leaders)))) => {
            let Some(last) = judge.ceiling(call) else {
                return Ok(());
            };
            let mut revision = judge.conditions.revision;
            for leader in leaders {
                let leads = |at: &i64| owner(name, *at) == Some::<&KeyValue>(leader);
                revision = 1
                    + (revision.max(leader.modified)..=last)
                        .find(leads)
                        .ok_or_else(|| {
                            format!(
                                "{} did not lead from revision {revision} to {last}",
                                show(leader)
                            )
                        })?;
            }
            Ok(())
        }
        _ => Err(super::unexpected(call)),
    }
}

fn is_of_lease(error: &Error) -> bool {
    error.is(Refusal::NO_LEASE) || error.text == "mutex: session is expired"
}
