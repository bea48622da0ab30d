//! The judge of the quota and of the alarm `NOSPACE`.

use super::Judge;
use super::excuses::Cause;
use super::recording::{Call, SECOND};
use super::request::{Keys, Op, Plain, Request};
use super::response::Header;
use super::watches::size;
use super::words::require;

/// The member for which [`Plain::Arm`] raises the alarm.
const ARMED: i64 = 1;

/// Whether a call may meet an alarm: that of a disk, of the quota, or of a client.
pub(super) fn may_be_raised(judge: &Judge<'_>, call: &Call) -> bool {
    // A node that reaches its leader has applied what was acknowledged a second ago.
    let known = call.began.saturating_sub(SECOND);
    let may_lag = !judge.excuses.is_fault_free((known, call.ended));
    let is_over = |arm: &Call| {
        let ends_it = |it: &Call| {
            matches!(
                it.request,
                Request::Plain(Plain::Disarm) | Request::Disarm(ARMED)
            ) && it.result.is_ok()
                && arm.ended < it.began
                && it.ended < known
        };
        !may_lag && arm.result.is_ok() && judge.calls.iter().any(ends_it)
    };
    let stands = |it: &Call| is_arming(it) && it.began < call.ended && !is_over(it);
    may_be_of_a_disk(judge, call)
        || judge.conditions.quota.is_some()
        || judge.calls.iter().any(stands)
}

/// Whether a disk may have raised an alarm, and a fault may have kept its node from ending it.
pub(super) fn may_be_of_a_disk(judge: &Judge<'_>, call: &Call) -> bool {
    let since = |cause, from| judge.excuses.cover(&[cause], None, (from, call.ended));
    since(Cause::Disk, 0) && since(Cause::Fault, call.began)
}

/// Checks that neither an alarm nor the quota forbade a put or a grant that has succeeded.
pub(super) fn admission(judge: &Judge<'_>, call: &Call, header: Header) -> Result<(), String> {
    let bytes = match &call.request {
        Request::Kv(Op::Put(put)) => size(&put.value),
        Request::Grant(..) => 0,
        _ => return Ok(()),
    };
    let mut calls = judge.calls.iter();
    let armed = calls.rfind(|arm| is_arming(arm) && arm.result.is_ok() && arm.ended < call.began);
    if let Some(arm) = armed {
        let may_end_it = |other: &Call| {
            matches!(
                other.request,
                Request::Plain(Plain::Disarm) | Request::Disarm(_)
            ) && other.began < call.ended
                && (other.is_unknown() || other.result.is_ok() && other.ended > arm.began)
        };
        require!(
            judge.calls.iter().any(may_end_it),
            "it succeeded, but nobody had ended the alarm of the {arm}"
        );
    }
    let Some(quota) = judge.conditions.quota else {
        return Ok(());
    };
    // The node's database had at least the values that stayed during the whole call.
    let known = judge
        .bounds
        .told
        .before(judge.bounds.synced(call, header, call.began));
    let all = Keys::all();
    let present = judge.keys.at(&all, header.revision);
    let held: usize = present
        .filter(|kv| kv.modified <= known)
        .map(|kv| size(&kv.value))
        .sum();
    require!(
        (held + bytes) as u64 <= quota,
        "it added {bytes} bytes to at least {held}, which crosses the quota of {quota}"
    );
    Ok(())
}

fn is_arming(call: &Call) -> bool {
    call.request == Request::Plain(Plain::Arm)
}
