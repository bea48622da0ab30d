//! The model and the judge of users, roles and rights.
//!
//! Their changes have no revision, so only real time orders them. Each [`Fact`] is a register, and
//! a call is right if some value that the register may have had during the call explains it.

use std::collections::BTreeMap;

use super::Judge;
use super::excuses::Cause;
use super::recording::{Call, Login, SECOND, Time};
use super::request::{Access, Admin, Compare, Keys, Op, Request};
use super::response::{Refusal, Response};
use super::words::{require, seconds};

const ROOT: &str = "root";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Fact<'a> {
    Enabled,
    /// Its value is the password.
    User(&'a str),
    Role(&'a str),
    HasRole(&'a str, &'a str),
    Permission(&'a str, &'a Keys),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State<'a> {
    Absent,
    Present,
    Password(&'a str),
    Permits(Access),
}

/// The fact that a call sets, and its new state.
fn change(admin: &Admin) -> Option<(Fact<'_>, State<'_>)> {
    Some(match admin {
        Admin::Enable => (Fact::Enabled, State::Present),
        Admin::Disable => (Fact::Enabled, State::Absent),
        Admin::AddUser(user, word) | Admin::SetPassword(user, word) => {
            (Fact::User(user), State::Password(word))
        }
        Admin::DeleteUser(user) => (Fact::User(user), State::Absent),
        Admin::AddRole(role) => (Fact::Role(role), State::Present),
        Admin::DeleteRole(role) => (Fact::Role(role), State::Absent),
        Admin::GrantRole(user, role) => (Fact::HasRole(user, role), State::Present),
        Admin::RevokeRole(user, role) => (Fact::HasRole(user, role), State::Absent),
        Admin::Permit(role, keys, access) => {
            (Fact::Permission(role, keys), State::Permits(*access))
        }
        Admin::Forbid(role, keys) => (Fact::Permission(role, keys), State::Absent),
        _ => return None,
    })
}

/// Whether a call deletes the user or the role that a fact depends on.
fn takes_along(admin: &Admin, fact: &Fact<'_>) -> bool {
    match (admin, fact) {
        (Admin::DeleteUser(deleted), Fact::HasRole(name, _))
        | (Admin::DeleteRole(deleted), Fact::HasRole(_, name) | Fact::Permission(name, _)) => {
            deleted == name
        }
        _ => false,
    }
}

/// The calls that may have set each fact.
pub(super) struct Users<'a>(BTreeMap<Fact<'a>, Vec<(&'a Call, State<'a>)>>);

/// The users between two times.
#[derive(Clone, Copy)]
pub(super) struct During<'a> {
    users: &'a Users<'a>,
    from: Time,
    to: Time,
    /// The beginning of the call that is judged. Its own change does not count.
    own: Time,
}

/// The right that a call requires.
#[derive(Clone, Copy)]
pub(super) enum Need<'a> {
    Nothing,
    User,
    Root,
    /// To be this user.
    Name(&'a str),
    /// To have this role.
    Role(&'a str),
    Read(&'a Keys),
    /// An access to each of these keys.
    Each(Access, &'a [String]),
    Op(&'a Op),
}

impl<'a> Users<'a> {
    pub(super) fn new(calls: &'a [Call]) -> Self {
        let mut facts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let asks = |call: &Call, admin| call.request == Request::Admin(admin);
        let is_root = |call: &Call| call.login.as_ref().is_some_and(|login| login.user == ROOT);
        let enabled = calls
            .iter()
            .find(|call| asks(call, Admin::Enable) && call.result.is_ok());
        let disabled = calls
            .iter()
            .find(|call| asks(call, Admin::Disable) && is_root(call));
        // Without this, one timeout of a forbidden change would excuse the rest of the run.
        let is_forbidden = |call: &Call| {
            call.result.is_err()
                && !is_root(call)
                && enabled.is_some_and(|enabled| enabled.ended < call.began)
                && disabled.is_none_or(|disabled| call.ended < disabled.began)
        };
        let changes = calls.iter().filter_map(|call| match &call.request {
            Request::Admin(admin) if call.may_act() && !is_forbidden(call) => Some((call, admin)),
            _ => None,
        });
        for (call, admin) in changes.clone() {
            if let Some((fact, state)) = change(admin) {
                facts.entry(fact).or_default().push((call, state));
            }
        }
        for (call, admin) in changes {
            for (_, states) in facts
                .iter_mut()
                .filter(|(fact, _)| takes_along(admin, fact))
            {
                states.push((call, State::Absent));
            }
        }
        Self(facts)
    }

    pub(super) fn during(&'a self, call: &Call, from: Time, to: Time) -> During<'a> {
        During {
            users: self,
            from,
            to,
            own: call.began,
        }
    }
}

impl<'a> During<'a> {
    /// Whether the fact may have had a state that passes `test`.
    fn may(self, fact: &Fact<'a>, test: impl Fn(State<'a>) -> bool) -> bool {
        let all = self.users.0.get(fact).into_iter().flatten();
        let changes = all.filter(|(call, _)| call.began < self.to && call.began != self.own);
        let is_done_by = |call: &Call, time| call.result.is_ok() && call.ended < time;
        let settled = changes
            .clone()
            .filter(|(call, _)| is_done_by(call, self.from));
        let settled = settled.map(|(call, _)| call.began).max();
        let mut open = changes.filter(|(call, _)| settled.is_none_or(|at| !is_done_by(call, at)));
        settled.is_none() && test(State::Absent) || open.any(|(_, state)| test(*state))
    }

    /// Whether the fact may have been present, or may have been absent.
    fn may_be(self, fact: &Fact<'a>, is_present: bool) -> bool {
        self.may(fact, |state| (state != State::Absent) == is_present)
    }

    /// Whether some state allows the call (`allowed`), or whether some state denies it.
    pub(super) fn may_decide(
        self,
        login: Option<&'a Login>,
        need: Need<'a>,
        allowed: bool,
    ) -> bool {
        // For a denial, the question is whether every state allows the call.
        let holds = |fact: &Fact<'a>, test: &dyn Fn(State<'a>) -> bool| match allowed {
            true => self.may(fact, test),
            false => !self.may(fact, |state| !test(state)),
        };
        let is_present = |state| state != State::Absent;
        let allows = |user: &'a str| {
            let has = |role| holds(&Fact::HasRole(user, role), &is_present);
            let reaches = |wanted: Access, keys: &Keys| {
                let fits = |state| [wanted, Access::Both].map(State::Permits).contains(&state);
                let held = self.users.0.keys().filter_map(|fact| match *fact {
                    Fact::Permission(role, own) if has(role) && holds(fact, &fits) => Some(own),
                    _ => None,
                });
                keys.are_within(&Vec::from_iter(held))
            };
            has(ROOT)
                || match need {
                    Need::Nothing | Need::User => true,
                    Need::Root => false,
                    Need::Name(name) => name == user,
                    Need::Role(role) => has(role),
                    Need::Each(access, keys) => {
                        keys.iter().all(|key| reaches(access, &Keys::one(key)))
                    }
                    Need::Read(keys) => reaches(Access::Read, keys),
                    Need::Op(op) => is_reached(op, &reaches),
                }
        };
        let is_allowed = matches!(need, Need::Nothing)
            || holds(&Fact::Enabled, &|state| state == State::Absent)
            || login.is_some_and(|login| allows(&login.user));
        is_allowed == allowed
    }

    /// Whether a new password has certainly ended a token.
    pub(super) fn has_ended(self, login: &'a Login) -> bool {
        let mut changes = self
            .users
            .0
            .get(&Fact::User(&login.user))
            .into_iter()
            .flatten();
        !login.is_certificate()
            && !self.may_be(&Fact::Enabled, false)
            && changes.any(|(call, state)| {
                let during = self.users.during(call, call.began, call.ended);
                let may_be_same = *state != State::Absent
                    && during.may(&Fact::User(&login.user), |before| before == *state);
                call.result.is_ok()
                    && call.began > login.ended
                    && call.ended < self.from
                    && !may_be_same
            })
    }

    /// Whether a change of users may have ended a token. etcd may end it at any change.
    fn may_have_ended(self, login: &'a Login, is_etcd: bool) -> bool {
        let own = Fact::User(&login.user);
        self.users.0.iter().any(|(fact, changes)| {
            let ends = |call: &Call, state: State<'a>| {
                let during = self.users.during(call, call.began, call.ended);
                let is_same = call.result.is_ok() && !during.may(&own, |before| before != state);
                is_etcd || *fact == Fact::Enabled || *fact == own && !is_same
            };
            changes.iter().any(|(call, state)| {
                call.began < self.to
                    && (call.ended > login.began || call.is_unknown())
                    && ends(call, *state)
            })
        })
    }

    /// Checks a refusal for lack of rights. `is` says whether the client got that refusal.
    pub(super) fn refusal(
        self,
        judge: &Judge<'_>,
        call: &'a Call,
        need: Need<'a>,
        is: impl Fn(Refusal) -> bool,
    ) -> Result<(), String> {
        require!(
            self.may_be(&Fact::Enabled, true),
            "it was refused, but authentication was off"
        );
        let Some(login) = &call.login else {
            require!(
                is(Refusal::NO_USER) || is(Refusal::DENIED),
                "it had no token to refuse"
            );
            return Ok(());
        };
        if is(Refusal::BAD_TOKEN) || is(Refusal::OLD_TOKEN) {
            require!(!login.is_certificate(), "it had no token to refuse");
            require!(
                may_be_misjudged(judge, call, login)
                    || self.to - login.began.min(self.to) >= judge.conditions.token_life
                    || self.may_have_ended(login, judge.conditions.is_etcd),
                "its token of {} was refused, but nothing had ended the token",
                seconds(login.ended)
            );
            return Ok(());
        }
        let is_right = is(Refusal::DENIED) && self.may_decide(Some(login), need, false);
        require!(
            is_right,
            "it was refused, but {} had the right all the time",
            login.user
        );
        Ok(())
    }
}

/// Whether `reaches` grants every access of an operation, in both branches of a transaction.
fn is_reached(op: &Op, reaches: &dyn Fn(Access, &Keys) -> bool) -> bool {
    let writes = |keys: &Keys, previous: bool| {
        reaches(Access::Write, keys) && (!previous || reaches(Access::Read, keys))
    };
    match op {
        Op::Get(range) => reaches(Access::Read, &range.keys),
        Op::Put(put) => writes(&Keys::one(&put.key), put.previous),
        Op::Delete(delete) => writes(&delete.keys, delete.previous),
        Op::Txn(txn) => {
            txn.compares
                .iter()
                .all(|Compare(keys, ..)| reaches(Access::Read, keys))
                && txn.both().all(|op| is_reached(op, reaches))
        }
    }
}

/// Whether a call was rightly refused because its certificate names no user.
pub(super) fn is_unknown_name(judge: &Judge<'_>, call: &Call) -> bool {
    let (Some(login), Err(error)) = (&call.login, &call.result) else {
        return false;
    };
    let during = judge
        .users
        .during(call, judge.bounds.fresh_from(call), call.ended);
    login.is_certificate()
        && error.is(Refusal::precondition("user name not found"))
        && during.may_be(&Fact::Enabled, true)
        && during.may_be(&Fact::User(&login.user), false)
}

/// Whether a fault may have ended a token or hidden its age. A node measures that age by a reading
/// of the signer's clock, which it keeps for a minute. The signer must not lose its data.
fn may_be_misjudged(judge: &Judge<'_>, call: &Call, login: &Login) -> bool {
    let place = judge
        .calls
        .binary_search_by_key(&login.began, |it| it.began);
    let signed = place.ok().and_then(|place| judge.calls[place].header());
    let signer = signed.and_then(|header| judge.conditions.node_of(header.member));
    let span = (login.began.saturating_sub(60 * SECOND), call.ended);
    let causes = [
        Cause::Node,
        Cause::OwnDisk,
        Cause::Leader,
        Cause::Link,
        Cause::Clock,
        Cause::Distance,
    ];
    [signer, Some(&call.node)]
        .into_iter()
        .any(|node| judge.conditions.excuses.cover(&causes, node, span))
}

/// Whether a call is the first with its token, and comes long after the token's life.
pub(super) fn has_expired_unused(judge: &Judge<'_>, call: &Call, during: During<'_>) -> bool {
    let (life, login) = (judge.conditions.token_life, call.login.as_ref());
    let is_use = |other: &&Call| other.login == call.login && other.began < call.ended;
    life > 0
        && login.is_some_and(|login| {
            call.began > login.ended + 2 * life
                && !login.is_certificate()
                && !may_be_misjudged(judge, call, login)
        })
        && !during.may_be(&Fact::Enabled, false)
        && judge.calls.iter().filter(is_use).count() == 1
}

/// Judges the result of a call about users and roles.
pub(super) fn judge(judge: &Judge<'_>, call: &Call, admin: &Admin) -> Result<(), String> {
    // A member of etcd checks a password against what it has applied.
    let is_local = judge.conditions.is_etcd && matches!(admin, Admin::Login(..));
    let during = judge
        .users
        .during(call, if is_local { 0 } else { call.began }, call.ended);
    let user = |name, is_wanted| {
        (
            Fact::User(name),
            is_wanted,
            ["user name already exists", "user name not found"],
        )
    };
    let role = |name, is_wanted| {
        (
            Fact::Role(name),
            is_wanted,
            ["role name already exists", "role name not found"],
        )
    };
    // Each fact that the call requires to be present or absent, and the errors if it is not.
    let required = match admin {
        Admin::AddUser(name, _) => vec![user(name, false)],
        Admin::SetPassword(name, _) | Admin::DeleteUser(name) | Admin::GetUser(name) => {
            vec![user(name, true)]
        }
        Admin::AddRole(name) => vec![role(name, false)],
        Admin::DeleteRole(name) | Admin::GetRole(name) | Admin::Permit(name, ..) => {
            vec![role(name, true)]
        }
        Admin::GrantRole(name, granted) if granted == ROOT => vec![user(name, true)],
        Admin::GrantRole(name, granted) => vec![user(name, true), role(granted, true)],
        Admin::RevokeRole(name, revoked) => {
            let texts = ["", "role is not granted to the user"];
            vec![
                user(name, true),
                (Fact::HasRole(name, revoked), true, texts),
            ]
        }
        Admin::Forbid(name, keys) => {
            let texts = ["", "permission is not granted to the role"];
            vec![
                role(name, true),
                (Fact::Permission(name, keys), true, texts),
            ]
        }
        Admin::Login(..) => vec![(Fact::Enabled, true, ["", "authentication is not enabled"])],
        _ => Vec::new(),
    };
    let response = match (&call.result, admin) {
        (Ok((_, response)), _) => response,
        (Err(error), Admin::Login(name, word)) if error.is(Refusal::invalid(WRONG_PASSWORD)) => {
            let may_differ = during.may(&Fact::User(name), |state| state != State::Password(word));
            require!(may_differ, "the password was right, and it was refused");
            return Ok(());
        }
        (Err(error), _) => {
            let is_explained = required.iter().any(|(fact, is_wanted, texts)| {
                error.is(Refusal::precondition(texts[usize::from(*is_wanted)]))
                    && during.may_be(fact, !is_wanted)
            });
            require!(
                is_explained,
                "no state of the users gives the error \"{}\"",
                error.text
            );
            return Ok(());
        }
    };
    for (fact, is_wanted, texts) in &required {
        let text = texts[usize::from(*is_wanted)];
        require!(
            during.may_be(fact, *is_wanted),
            "expected the error \"{text}\", got a response"
        );
    }
    listing(during, admin, response)
}

const WRONG_PASSWORD: &str = "authentication failed, invalid user ID or password";

/// Checks what a response says about facts: those that it lists, and those that it leaves out.
fn listing<'a>(during: During<'a>, admin: &'a Admin, response: &'a Response) -> Result<(), String> {
    let names = |fact: &dyn Fn(&'a str) -> Fact<'a>| match response {
        Response::Names(names) => names.iter().map(|name| (fact(name), None)).collect(),
        _ => Vec::new(),
    };
    let listed: Vec<(Fact<'a>, Option<State<'a>>)> = match (admin, response) {
        (Admin::Login(user, word), _) => vec![(Fact::User(user), Some(State::Password(word)))],
        (Admin::IsEnabled, Response::Flag(true)) => vec![(Fact::Enabled, None)],
        (Admin::ListUsers, _) => names(&Fact::User),
        (Admin::ListRoles, _) => names(&Fact::Role),
        (Admin::GetUser(user), _) => names(&|role| Fact::HasRole(user, role)),
        (Admin::GetRole(role), Response::Permissions(all)) => {
            let listed = all.iter().map(|(keys, access)| {
                (Fact::Permission(role, keys), Some(State::Permits(*access)))
            });
            listed.collect()
        }
        _ => Vec::new(),
    };
    for (fact, said) in &listed {
        let fits = |state| said.map_or(state != State::Absent, |said| said == state);
        require!(
            during.may(fact, fits),
            "it shows {fact:?} as {said:?}, which was not so"
        );
    }
    for fact in during.users.0.keys() {
        let is_asked = match (admin, fact) {
            (Admin::IsEnabled, Fact::Enabled) | (Admin::ListUsers, Fact::User(_)) => true,
            (Admin::ListRoles, Fact::Role(_)) => true,
            (Admin::GetUser(asked), Fact::HasRole(of, _))
            | (Admin::GetRole(asked), Fact::Permission(of, _)) => asked == of,
            _ => false,
        };
        let is_missing = is_asked && listed.iter().all(|(listed, _)| listed != fact);
        require!(
            !is_missing || during.may_be(fact, false),
            "it leaves out {fact:?}"
        );
    }
    Ok(())
}
