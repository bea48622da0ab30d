//! The judge of the quota and of the alarm `NOSPACE`.

use super::Judge;
use super::recording::Call;
use super::request::{Keys, Op, Plain, Request};
use super::response::Header;
use super::watches::size;
use super::words::require;

/// Whether an alarm may have been raised before the end of a call, without any fault.
pub(super) fn may_be_raised(judge: &Judge<'_>, call: &Call) -> bool {
    let raises = |other: &Call| is_arming(other) && other.began < call.ended;
    judge.conditions.quota.is_some() || judge.calls.iter().any(raises)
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
