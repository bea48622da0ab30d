//! The right that each call requires, and the judge of whether a node has checked it.

use super::Judge;
use super::recording::Call;
use super::request::{Access, Admin, Op, Plain, Request};
use super::response::{Error, Refusal, Response};
use super::users::{During, Need, has_expired_unused};
use super::words::require;

/// The right that a request requires, beside that to the keys of its lease. Only `root` uses locks
/// and elections, lists leases, and names leases in transactions.
fn need(request: &Request) -> Need<'_> {
    match request {
        Request::Kv(op) => Need::Op(op),
        Request::Stream(range) => Need::Read(&range.keys),
        Request::Admin(Admin::IsEnabled | Admin::Login(..)) => Need::Nothing,
        Request::Admin(Admin::GetUser(name)) => Need::Name(name),
        Request::Admin(Admin::GetRole(name)) => Need::Role(name),
        // Each watcher of the stream is judged on its own.
        Request::Watch(_) | Request::Plain(Plain::Health) => Need::Nothing,
        Request::Status
        | Request::Plain(Plain::Members | Plain::Alarms)
        | Request::Grant(..)
        | Request::Revoke(_)
        | Request::Renew(_)
        | Request::TimeToLive(_) => Need::User,
        _ => Need::Root,
    }
}

pub(super) fn is_of_rights(error: &Error) -> bool {
    error.is_of_token() || error.is(Refusal::DENIED) || error.is(Refusal::NO_USER)
}

/// Checks that a call was refused if it had to be, and only if it might be.
pub(super) fn admission(judge: &Judge<'_>, call: &Call) -> Result<(), String> {
    let during = judge
        .users
        .during(call, judge.bounds.fresh_from(call), call.ended);
    let (login, need) = (call.login.as_ref(), need(&call.request));
    let who = login.map_or("a client without a user", |login| &login.user);
    match &call.result {
        Err(error) if error.is(Refusal::DENIED) && lease_may_decide(judge, call, during, false) => {
            Ok(())
        }
        Err(error) if is_of_rights(error) => during.refusal(judge, call, need, |one| error.is(one)),
        Err(error) => {
            // Any other error shows that the node has begun to perform the call. etcd validates
            // some requests before it looks at the user.
            let was_admitted = !error.is_outage() && !judge.conditions.is_etcd;
            require!(
                !was_admitted
                    || !matches!(need, Need::Root)
                    || during.may_decide(login, need, true),
                "{who} had no right to it, and got the error \"{}\"",
                error.text
            );
            Ok(())
        }
        Ok(_) => {
            require!(
                during.may_decide(login, need, true) && lease_may_decide(judge, call, during, true),
                "{who} had no right to it, and it succeeded"
            );
            let has_ended = !matches!(need, Need::Nothing)
                && login.is_some_and(|login| during.has_ended(login));
            require!(
                !has_ended,
                "a new password had ended its token, and it succeeded"
            );
            require!(
                matches!(need, Need::Nothing) || !has_expired_unused(judge, call, during),
                "its token had expired before its first use, and it succeeded"
            );
            Ok(())
        }
    }
}

/// Whether the keys of a call's lease may have allowed the call (`allowed`), or may have denied it.
fn lease_may_decide(judge: &Judge<'_>, call: &Call, during: During<'_>, allowed: bool) -> bool {
    let (id, access) = match &call.request {
        Request::Kv(Op::Put(put)) if put.lease != 0 => (put.lease, Access::Write),
        Request::Revoke(id) | Request::Renew(id) => (*id, Access::Write),
        Request::TimeToLive(id) => (*id, Access::Read),
        _ => return allowed,
    };
    let login = call.login.as_ref();
    let decide = |keys: &[String]| during.may_decide(login, Need::Each(access, keys), allowed);
    let decides = |revision| decide(&judge.keys.attached(id, revision));
    match (&call.request, &call.result) {
        (_, Ok((_, Response::TimeToLive(.., keys)))) => decide(keys),
        (_, Ok((header, _))) if header.revision > judge.keys.last() => true,
        (Request::Kv(_), Ok((header, _))) => decides(header.revision - 1),
        (Request::Revoke(_), Ok((header, _))) => {
            judge.ends.get(&header.revision) != Some(&id) || decides(header.revision - 1)
        }
        _ => judge.in_some_state(call, "", decides).is_ok(),
    }
}
