//! The judge of timeouts, broken streams, and errors such as "no leader".
//!
//! Each needs a fault on the path of its own call, at the time of that call.

use super::excuses::Cause;
use super::recording::{Call, SECOND, Time};
use super::request::Request;
use super::response::{Error, PROPOSAL_DROPPED, Refusal};
use super::words::require;
use super::{Judge, alarms};

/// How long after a transfer of leadership calls may still fail.
pub(super) const AFTER_TRANSFER: Time = SECOND / 2;
/// How late a client may learn that a fault has broken its stream. Keepalive takes 8 s.
const NOTICED_WITHIN: Time = 10 * SECOND;
/// A node ends a stream without a valid user after 10 s of its own clock.
const ANONYMOUS_LIFE: Time = 8 * SECOND;

/// Checks that a fault may be the reason for the error of a call, or for the end of its stream.
pub(super) fn judge(judge: &Judge<'_>, call: &Call, error: &Error) -> Result<(), String> {
    require!(
        judge.conditions.is_etcd || error.text != PROPOSAL_DROPPED,
        "the error \"{PROPOSAL_DROPPED}\" has no code"
    );
    require!(
        *error == Error::abandoned() || is_excused(judge, call, error),
        "it failed with \"{}\", and no fault was on its path at that time",
        error.text
    );
    Ok(())
}

fn is_excused(judge: &Judge<'_>, call: &Call, error: &Error) -> bool {
    let span = (
        call.began.max(call.ended.saturating_sub(NOTICED_WITHIN)),
        call.ended,
    );
    let excuses = &judge.excuses;
    let here = |cause| excuses.cover(&[cause], Some(&call.node), span);
    if error.is(Refusal::NO_SPACE) {
        return alarms::may_be_raised(judge, call);
    }
    if error.text.ends_with("corrupt cluster") {
        return alarms::may_be_of_a_disk(judge, call);
    }
    if error.not_sent {
        return here(Cause::Node);
    }
    if matches!(call.request, Request::MoveLeader(_)) {
        // A transfer needs its heir too, and is no excuse for itself.
        let is_other = |it: &&Call| it.began < call.began;
        let mut earlier = judge
            .calls
            .iter()
            .filter(is_other)
            .filter_map(|it| it.transfer(judge.conditions));
        return here(Cause::Node)
            || !judge.conditions.excuses.is_fault_free(span)
            || earlier.any(|(_, end)| end + AFTER_TRANSFER > call.began);
    }
    let is_anonymous = call
        .notices()
        .next()
        .is_some_and(|(_, first)| first.canceled);
    if is_anonymous && call.ended - call.began > ANONYMOUS_LIFE {
        return true;
    }
    // A stream stays with the member to which it was forwarded.
    let server = call
        .notices()
        .last()
        .map(|(_, it)| judge.conditions.node_of(it.header.member));
    let is_server_lost = server.is_some_and(|server| {
        server != Some(&call.node)
            && (here(Cause::Link)
                || excuses.cover(&[Cause::Node, Cause::OwnDisk, Cause::Leader], server, span))
    });
    is_server_lost
        || here(Cause::Node)
        || here(Cause::Leader)
        || here(Cause::OwnDisk) && !matches!(call.request, Request::Kv(_))
        || error.code == "DeadlineExceeded" && here(Cause::Distance)
}
