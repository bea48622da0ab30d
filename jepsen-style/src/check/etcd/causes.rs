//! The calls that set the expectation which a wrong call has broken.
//!
//! This file explains a failure, and finds none. It takes the keys in which the response differs
//! from the model, and all that the reason names: calls, revisions, leases, rights, compactions and
//! alarms. It cites the calls behind each of them.

use std::collections::{BTreeMap, BTreeSet};

use super::recording::Call;
use super::request::{Admin, Keys, Op, Plain, Request};
use super::response::{Event, KeyValue, Response};
use super::{Judge, Wrong, writes};

/// The most keys, revisions or calls of one sort that are cited.
const MOST: usize = 3;

/// The explanation of a wrong call.
pub(super) struct Causes<'a> {
    judge: &'a Judge<'a>,
    wrong: &'a Wrong,
    call: &'a Call,
    /// The place of each cited call in the recording, with its part in words.
    pub(super) cited: BTreeMap<usize, String>,
    /// The failure in plain words, if a key has a wrong field or a watcher has wrong events.
    pub(super) sentence: Option<String>,
}

impl<'a> Causes<'a> {
    pub(super) fn of(judge: &'a Judge<'a>, wrong: &'a Wrong) -> Self {
        let call = &judge.calls[wrong.call];
        let mut causes = Self {
            judge,
            wrong,
            call,
            cited: BTreeMap::new(),
            sentence: wrong_events(call, &wrong.text),
        };
        causes.last(MOST, "contradicts it", |other| {
            wrong.text.contains(&other.to_string())
        });
        causes.leases();
        if causes.names(&["compact"]) {
            causes.last(MOST, "compacted", |other| {
                matches!(other.request, Request::Compact(..))
            });
        }
        if causes.names(&["alarm", "quota", "space"]) {
            causes.last(MOST, "changed an alarm", |other| {
                matches!(
                    other.request,
                    Request::Disarm(_) | Request::Plain(Plain::Arm | Plain::Disarm)
                )
            });
        }
        if matches!(call.request, Request::Admin(_))
            || causes.names(&["right", "token", "authentication"])
        {
            causes.rights();
        } else {
            // A response that is too old is wrong whatever its keys are.
            if !causes.names(&["it shows revision"]) {
                causes.keys();
            }
            causes.revisions();
        }
        causes.cited.remove(&wrong.call);
        causes
    }

    fn names(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.wrong.text.contains(word))
    }

    /// The numbers that follow `word` in the reason.
    fn numbers(&self, word: &str) -> Vec<i64> {
        let number = |rest: &str| {
            rest.split(|it: char| !it.is_ascii_digit() && it != '-')
                .next()?
                .parse()
                .ok()
        };
        self.wrong
            .text
            .split(word)
            .skip(1)
            .filter_map(number)
            .take(MOST)
            .collect()
    }

    /// Cites the last `count` calls of a sort that may have taken effect before the failure.
    fn last(&mut self, count: usize, part: &str, is_it: impl Fn(&Call) -> bool) {
        let calls = self.judge.calls.iter().enumerate().rev();
        let earlier =
            calls.filter(|(place, call)| *place != self.wrong.call && call.began < self.wrong.at);
        let counts = |call: &Call| call.may_act() || self.wrong.text.contains(&call.to_string());
        for (place, _) in earlier
            .filter(|(_, call)| is_it(call) && counts(call))
            .take(count)
        {
            self.cited.entry(place).or_insert_with(|| part.to_owned());
        }
    }

    /// Cites the call that has made a revision, or the calls of the lease that has ended in it.
    fn maker(&mut self, revision: i64, what: &str) {
        let judge = self.judge;
        if let Some(lease) = judge.ends.get(&revision) {
            return self.lease(*lease);
        }
        let part = format!("{what} revision {revision}");
        match judge.began.get(&revision) {
            Some(began) => self.last(1, &part, |call| call.began == *began),
            None => self.last(1, &part, |call| {
                writes::may_have_made(judge, call, revision)
            }),
        }
    }

    fn revisions(&mut self) {
        let told = &self.judge.bounds.told;
        for revision in [self.numbers("revision "), self.numbers("\"modified\":")].concat() {
            let is_newer = self
                .call
                .header()
                .is_some_and(|header| header.revision < revision);
            if let Some(at) = told
                .reached(revision)
                .filter(|at| is_newer && *at < self.call.began)
            {
                self.last(1, &format!("was told revision {revision} first"), |call| {
                    call.ended == at || call.notices().any(|(time, _)| time == at)
                });
            }
            if is_newer || self.cited.is_empty() || !self.call.messages().is_empty() {
                self.maker(revision, "made");
            }
        }
    }

    /// Cites the creation and the last change of each key that matters.
    fn keys(&mut self) {
        let model = &self.judge.keys;
        let (mut revision, got) = match &self.call.result {
            Ok((header, got)) if header.revision > 0 && self.call.messages().is_empty() => (
                header.revision - i64::from(writes::has_written(got)),
                Some(got),
            ),
            _ => (self.judge.bounds.told.before(self.wrong.at), None),
        };
        revision = revision.min(model.last());
        let op = match &self.call.request {
            Request::Kv(op) => Some(op.clone()),
            Request::Stream(range) => Some(Op::Get(range.clone())),
            _ => None,
        };
        let mut keys = Vec::new();
        if let Some((op, got)) = op.as_ref().zip(got) {
            keys = self.differences(&model.perform(op, revision, &[]).0, got);
        }
        if let Some(Op::Get(range)) = &op
            && range.revision > 0
        {
            revision = revision.min(range.revision);
        }
        if keys.is_empty() {
            let known = BTreeSet::from_iter(model.events(0, revision).map(|event| &event.kv.key));
            keys.extend(
                known
                    .into_iter()
                    .filter(|key| self.wrong.text.contains(&format!("{key:?}")))
                    .map(Keys::one),
            );
        }
        if keys.is_empty() {
            keys = match &self.call.request {
                Request::Lock(place)
                | Request::Unlock(place)
                | Request::Campaign(place)
                | Request::Proclaim(place)
                | Request::Resign(place) => vec![Keys::below(&place.name)],
                Request::Leader(name) | Request::Observe(name) => vec![Keys::below(name)],
                _ => op.iter().flat_map(touched).collect(),
            };
        }
        let events = model
            .events(0, revision)
            .filter(|event| keys.iter().any(|keys| keys.contains(&event.kv.key)));
        let mut newest = Vec::from_iter(
            BTreeMap::from_iter(events.map(|event| (&event.kv.key, event))).into_values(),
        );
        newest.sort_by_key(|event| -event.kv.modified);
        for event in newest.into_iter().take(MOST) {
            let (kv, verb) = (&event.kv, if event.deleted { "deleted" } else { "changed" });
            self.maker(kv.created, &format!("created {} at", kv.key));
            self.maker(kv.modified, &format!("{verb} {} at", kv.key));
        }
    }

    /// The keys whose versions differ in two responses. It also words the first difference.
    fn differences(&mut self, expected: &Response, got: &Response) -> Vec<Keys> {
        let (expected, got) = (versions(expected), versions(got));
        let fields = |kv: &KeyValue| {
            [
                ("value", format!("{:?}", kv.value)),
                ("create revision", kv.created.to_string()),
                ("mod revision", kv.modified.to_string()),
                ("version", kv.version.to_string()),
                ("lease", kv.lease.to_string()),
            ]
        };
        if let Some((right, wrong)) = expected.iter().zip(&got).find(|(one, other)| one != other)
            && right.key == wrong.key
            && expected.len() == got.len()
            && self.names(&["the response at"])
            && let Some(((name, due), (_, shown))) = fields(right)
                .into_iter()
                .zip(fields(wrong))
                .find(|(one, other)| one != other)
        {
            self.sentence = Some(format!(
                "a {} on {} showed the key {:?} with {name} {shown:.40}, but the writes before it give {due:.40}",
                self.call.kind(),
                self.call.node,
                wrong.key
            ));
        }
        let differing = expected
            .iter()
            .chain(&got)
            .filter(|kv| !expected.contains(kv) || !got.contains(kv));
        differing.map(|kv| Keys::one(&kv.key)).collect()
    }

    fn leases(&mut self) {
        if let Request::Grant(id, _)
        | Request::Revoke(id)
        | Request::Renew(id)
        | Request::TimeToLive(id) = self.call.request
        {
            self.lease(id);
        }
        for id in self.numbers("lease ") {
            self.lease(id);
        }
    }

    fn lease(&mut self, id: i64) {
        let has_id =
            |call: &Call| matches!(call.result, Ok((_, Response::Lease(its, _))) if its == id);
        self.last(
            1,
            "granted the lease",
            |call| matches!(call.request, Request::Grant(its, _) if its == id || has_id(call)),
        );
        self.last(2, "renewed the lease", |call| {
            call.request == Request::Renew(id) && has_id(call)
        });
        self.last(1, "revoked the lease", |call| {
            call.request == Request::Revoke(id)
        });
    }

    fn rights(&mut self) {
        let mut names = BTreeSet::from_iter(subject(self.call));
        if let Some(login) = &self.call.login {
            self.last(1, "got the token", |call| call.began == login.began);
            names.insert(&login.user);
        }
        self.last(1, "switched authentication", |call| {
            matches!(call.request, Request::Admin(Admin::Enable | Admin::Disable))
        });
        for call in self.judge.calls {
            if let Request::Admin(Admin::GrantRole(user, role)) = &call.request
                && names.contains(user)
            {
                names.insert(role);
            }
        }
        let lists = matches!(
            self.call.request,
            Request::Admin(Admin::ListUsers | Admin::ListRoles)
        );
        self.last(2 * MOST, "changed a user or a role", |call| {
            let reads = matches!(
                call.request,
                Request::Admin(Admin::Login(..) | Admin::GetUser(_) | Admin::GetRole(_))
            );
            !reads && subject(call).is_some_and(|name| lists || names.contains(name))
        });
    }
}

/// The reason for a wrong message of a stream, without the message and with events in words.
fn wrong_events(call: &Call, reason: &str) -> Option<String> {
    let (reason, _) = reason.split_once("; the message is ")?;
    let words = |json: &str| {
        let events: Vec<Event> = serde_json::from_str(json).ok()?;
        let events = Vec::from_iter(
            events
                .iter()
                .map(|it| format!("{} at revision {}", it.kv.key, it.kv.modified)),
        );
        Some(if events.is_empty() {
            "none".to_owned()
        } else {
            events.join(" and ")
        })
    };
    let worded = reason.split_once(": expected ").and_then(|(what, rest)| {
        let (expected, got) = rest.split_once(", got ")?;
        Some(format!(
            "{what}: expected {}, got {}",
            words(expected)?,
            words(got)?
        ))
    });
    Some(format!(
        "a watch on {} {}",
        call.node,
        worded.as_deref().unwrap_or(reason)
    ))
}

/// The user or role that a call is about.
fn subject(call: &Call) -> Option<&String> {
    match &call.request {
        Request::Admin(
            Admin::Login(name, _)
            | Admin::AddUser(name, _)
            | Admin::SetPassword(name, _)
            | Admin::DeleteUser(name)
            | Admin::GetUser(name)
            | Admin::GrantRole(name, _)
            | Admin::RevokeRole(name, _)
            | Admin::AddRole(name)
            | Admin::DeleteRole(name)
            | Admin::GetRole(name)
            | Admin::Permit(name, ..)
            | Admin::Forbid(name, _),
        ) => Some(name),
        _ => None,
    }
}

fn touched(op: &Op) -> Vec<Keys> {
    match op {
        Op::Get(range) => vec![range.keys.clone()],
        Op::Put(put) => vec![Keys::one(&put.key)],
        Op::Delete(delete) => vec![delete.keys.clone()],
        Op::Txn(txn) => txn
            .compares
            .iter()
            .map(|it| it.0.clone())
            .chain(txn.both().flat_map(touched))
            .collect(),
    }
}

fn versions(response: &Response) -> Vec<&KeyValue> {
    match response {
        Response::Get(found) | Response::Delete(found) => found.kvs.iter().collect(),
        Response::Put(previous) => previous.iter().collect(),
        Response::Txn(_, all) => all.iter().flat_map(|(_, inner)| versions(inner)).collect(),
        _ => Vec::new(),
    }
}
