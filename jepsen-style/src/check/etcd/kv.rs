//! The judge of reads, writes, transactions and compactions.

use super::Judge;
use super::keyspace::fault;
use super::recording::Call;
use super::request::{Op, Request};
use super::response::{Error, Header, Refusal, Response};
use super::words::{require, same};
use super::writes::has_written;

/// Compares a response with the model at the revision of its header.
pub(super) fn response(
    judge: &Judge<'_>,
    call: &Call,
    op: &Op,
    header: Header,
    got: &Response,
) -> Result<(), String> {
    let revision = header.revision - i64::from(has_written(got));
    let told = judge.bounds.told.before(call.began);
    require!(
        !has_written(got) || revision >= told,
        "it has made revision {}, but revision {told} was told before it began",
        header.revision
    );
    let ties = match got {
        Response::Get(found) => found.kvs.as_slice(),
        _ => &[],
    };
    let (expected, effect) = judge.keys.perform(op, revision, ties);
    if let Some(Refusal(_, text)) = fault(op).or(effect.refusals.first().copied()) {
        return Err(format!(
            "expected the error \"{text}\" at revision {revision}, got a response"
        ));
    }
    same(
        &format!("the response at revision {}", header.revision),
        &expected,
        got,
    )?;
    let compacted = judge.bounds.compacted.before(judge.bounds.fresh_from(call));
    if let Some(read) = effect.reads.iter().find(|read| **read < compacted) {
        return Err(format!(
            "it has read revision {read}, but all before {compacted} was compacted"
        ));
    }
    effect
        .leases
        .iter()
        .try_for_each(|lease| judge.leases.may_exist(*lease, call))
}

/// Checks that some state during the call gives the error.
pub(super) fn error(judge: &Judge<'_>, call: &Call, op: &Op, error: &Error) -> Result<(), String> {
    require!(
        error.code != "Unknown",
        "the error \"{}\" has no code",
        error.text
    );
    if let Some(refusal) = fault(op) {
        require!(
            error.is(refusal),
            "expected the error \"{}\", got \"{}\"",
            refusal.1,
            error.text
        );
        return Ok(());
    }
    let compacted = judge.bounds.maybe_compacted.before(call.ended);
    let mut why = String::new();
    let gives_it = judge.in_some_state(call, &error.text, |revision| {
        let (_, mut effect) = judge.keys.perform(op, revision, &[]);
        // A stream reads its later pieces at the revision of its first.
        effect
            .reads
            .extend(matches!(call.request, Request::Stream(_)).then_some(revision));
        let mut may_be_gone = |lease: &i64| {
            let gone = judge.leases.may_be_gone(*lease, call.began, call.ended);
            gone.map_err(|reason| why = format!(": {reason}")).is_ok()
        };
        effect.refusals.iter().any(|refusal| error.is(*refusal))
            || error.is(Refusal::COMPACTED) && effect.reads.iter().any(|read| *read < compacted)
            || error.is(Refusal::NO_LEASE) && effect.leases.iter().any(&mut may_be_gone)
    });
    gives_it.map_err(|text| text + &why)
}

pub(super) fn compaction(judge: &Judge<'_>, call: &Call, revision: i64) -> Result<(), String> {
    match &call.result {
        Ok((header, _)) => {
            let compacted = judge.bounds.compacted.before(call.began);
            require!(
                revision > compacted,
                "it succeeded, but {compacted} was compacted already"
            );
            require!(
                revision <= header.revision,
                "it succeeded at revision {}",
                header.revision
            );
            Ok(())
        }
        Err(error) => judge.in_some_state(call, &error.text, |present| {
            let compacted = judge.bounds.maybe_compacted.before(call.ended);
            error.is(Refusal::COMPACTED) && revision <= compacted
                || error.is(Refusal::FUTURE) && revision > present
        }),
    }
}
