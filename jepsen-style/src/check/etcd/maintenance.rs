//! The judge of status, hashes, backups, members and transfers of leadership.

use super::recording::{Call, SECOND, Time};
use super::request::{Keys, Plain, Request};
use super::response::{Header, Refusal, Response};
use super::words::{require, same};
use super::{Judge, alarms};

/// After so many election timeouts a deposed leader has noticed that it has no quorum.
const NOTICED_WITHIN: u64 = 6;

/// How soon nodes without faults compact a revision that has left their retention.
const COMPACTED_WITHIN: Time = 8 * SECOND;

const NO_MEMBER: Refusal = Refusal("NotFound", "member not found");

pub(super) fn judge(judge: &Judge<'_>, call: &Call) -> Result<(), String> {
    let refusals: &[Refusal] = match call.request {
        Request::Plain(Plain::AddBadMember) => &[Refusal::invalid("given member URLs are invalid")],
        Request::Plain(Plain::RemoveNoMember | Plain::UpdateNoMember | Plain::PromoteNoMember) => {
            &[NO_MEMBER]
        }
        Request::Plain(Plain::BadDowngrade) => {
            &[Refusal::invalid("wrong downgrade target version format")]
        }
        _ => &[],
    };
    match (&call.request, &call.result) {
        (_, Err(error)) if refusals.iter().any(|refusal| error.is(*refusal)) => Ok(()),
        _ if !refusals.is_empty() => Err(format!("expected the error \"{}\"", refusals[0].1)),
        (Request::Status, Ok((header, Response::Status(leader, errors)))) => {
            status(judge, call, *header, *leader, errors)
        }
        (Request::HashKeys(asked), Ok((header, Response::Hash(hash, revision, compacted)))) => {
            same(
                "the hashed revision",
                &if *asked == 0 { header.revision } else { *asked },
                revision,
            )?;
            let most = judge.bounds.maybe_compacted.before(call.ended);
            require!(
                *compacted <= most,
                "it names {compacted} as compacted, and at most {most} was"
            );
            is_compacted_in_time(judge, call, *compacted)?;
            compare_hashes(judge, *hash, *revision, *compacted)
        }
        (Request::HashKeys(asked), Err(error)) => {
            judge.in_some_state(call, &error.text, |present| {
                let compacted = judge.bounds.maybe_compacted.before(call.ended);
                error.is(Refusal::COMPACTED) && *asked <= compacted
                    || error.is(Refusal::FUTURE) && *asked > present
            })
        }
        (Request::MoveLeader(_), Err(error)) => {
            let texts = ["not leader", "bad leader transferee"];
            let is_known = texts
                .into_iter()
                .any(|text| error.is(Refusal::precondition(text)));
            require!(is_known, "{}", super::unexpected(call));
            Ok(())
        }
        (Request::Plain(Plain::Snapshot), Ok((_, Response::Flag(false)))) => {
            Err("the backup does not match its checksum".to_owned())
        }
        (Request::Plain(Plain::Health), Ok((_, Response::Flag(false))))
            if !judge
                .excuses
                .cover_path(&call.node, (call.began, call.ended)) =>
        {
            Err("the node calls itself unhealthy, and no fault was on its path".to_owned())
        }
        (Request::Plain(Plain::Members), Ok((_, Response::Ids(ids)))) if ids.is_empty() => {
            Err("the list of members is empty".to_owned())
        }
        (Request::Plain(Plain::Alarms), Ok((_, Response::Ids(ids))))
            if !alarms::may_be_raised(judge, call) =>
        {
            same("the members with an alarm", &Vec::new(), ids)
        }
        (Request::Plain(_) | Request::MoveLeader(_) | Request::Disarm(_), Ok(_)) => Ok(()),
        _ => Err(super::unexpected(call)),
    }
}

/// Checks that automatic compaction has kept up while nothing disturbed it.
fn is_compacted_in_time(judge: &Judge<'_>, call: &Call, compacted: i64) -> Result<(), String> {
    let since = call.began.saturating_sub(COMPACTED_WITHIN);
    let is_fault_free = judge.excuses.is_fault_free((since, call.ended));
    let Some(kept) = judge.conditions.retention.filter(|_| is_fault_free) else {
        return Ok(());
    };
    let due = judge.bounds.told.before(since) - kept;
    require!(
        due <= compacted.max(1),
        "it names {compacted} as compacted, but {due} has long left the retention"
    );
    Ok(())
}

/// Checks that equal keys have equal hashes in all responses, and that other keys have others.
fn compare_hashes(
    judge: &Judge<'_>,
    hash: u32,
    revision: i64,
    compacted: i64,
) -> Result<(), String> {
    let all = Keys::all();
    for other in judge.calls {
        let Ok((_, Response::Hash(theirs, at, from))) = other.result else {
            continue;
        };
        require!(
            (at, from) != (revision, compacted) || theirs == hash,
            "its hash of revision {revision} differs from that of the {other}"
        );
        require!(
            theirs != hash || judge.keys.at(&all, at).eq(judge.keys.at(&all, revision)),
            "its hash of revision {revision} equals that of other keys in the {other}"
        );
    }
    Ok(())
}

fn status(
    judge: &Judge<'_>,
    call: &Call,
    header: Header,
    leader: i64,
    errors: &[String],
) -> Result<(), String> {
    let has_error = errors
        .iter()
        .any(|error| error.ends_with(Refusal::NO_LEADER.1));
    require!(
        has_error == (leader == 0),
        "it names leader {leader} and the errors {errors:?}"
    );
    // A follower cannot know that its leader is deposed, but the leader itself can.
    if leader != header.member || judge.conditions.drift_per_million.is_none() {
        return Ok(());
    }
    let noticed = call
        .began
        .saturating_sub(judge.conditions.stretched_election_timeout * NOTICED_WITHIN);
    let deposes = |other: &&Call| {
        matches!(other.result, Ok((theirs, Response::Status(leader, _)))
            if leader == theirs.member && theirs.term > header.term && other.ended < noticed)
    };
    match judge.calls.iter().find(deposes) {
        Some(other) => Err(format!(
            "the node names itself as the leader of term {}, but the {other} showed the leader of a later term",
            header.term
        )),
        None => Ok(()),
    }
}
