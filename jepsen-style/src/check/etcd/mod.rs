//! The judge of the whole etcd API: it replays the writes, and compares every response in full.
//!
//! Every change of a key has a revision, so the order of writes is known and nothing is searched.
//! The judge performs the writes in that order in its own model. It then compares each response and
//! each event with the model at the revision in its header. Real time bounds that revision: a
//! linearizable call is not behind anything that was told before, and a serializable read is not
//! behind what its node has told or forwarded. An error is right only if some state during the call
//! gives it.
//!
//! | file | noun |
//! |---|---|
//! | `request`, `response` | the messages of the API |
//! | `recording` | [`Recording`]: all calls of a run, and its [`Conditions`] |
//! | `excuses` | [`Excuses`]: when a fault was on the path of each node |
//! | `saved` | a recording as a history |
//! | `keyspace` | the model of the keys |
//! | `bounds` | what real time says about revisions and compaction |
//! | `writes` | the replay: the cause of each revision |
//! | `kv`, `watches`, `leases`, `queues`, `users`, `maintenance` | the judges of the services |
//! | `outages` | the judge of timeouts and of broken streams |
//! | `alarms` | the judge of the quota and of its alarm |
//! | `rights` | the right that each call requires |
//! | `registers` | [`Registers`]: the second judge, which trusts no revision |
//! | `order` | the order of the operations with the keys of the model, for pages |
//! | `causes` | the calls that set the expectation of a wrong call |
//! | `words` | differences as text |
//! | `tests` | good and bad recordings, made by hand |

mod alarms;
mod bounds;
mod causes;
mod excuses;
mod keyspace;
mod kv;
mod leases;
mod maintenance;
mod order;
mod outages;
mod queues;
mod recording;
mod registers;
mod request;
mod response;
mod rights;
mod saved;
#[cfg(test)]
mod tests;
mod users;
mod watches;
mod words;
mod writes;

use std::collections::BTreeMap;
use std::time::Duration;

pub use excuses::{Cause, Excuses, Window};
pub use recording::{Call, Conditions, Login, Recording, SECOND, Time};
pub use registers::Registers;
pub use request::{
    Access, Admin, Compare, Delete, Field, Keys, Op, Place, Plain, Put, Range, Relation, Request,
    Target, Txn,
};
pub use response::{
    Error, Event, Found, Header, KeyValue, Message, Notice, Refusal, Response, Watcher,
};

use self::bounds::Bounds;
use self::keyspace::Keyspace;
use self::leases::Leases;
use self::users::Users;
use self::words::require;
use super::{Checker, Report};
use crate::history::History;

/// Judges a history that [`Recording::history`] has made.
///
/// The report has the detail `requests`: how many calls of each kind got a response or a refusal.
/// A failure also has `operation`, the place of the wrong call in the history, and `nanoseconds`.
#[derive(Debug, Clone, Copy)]
pub struct EtcdApi;

impl Checker for EtcdApi {
    fn check(&self, history: &History) -> Report {
        match Recording::of(history) {
            Ok(recording) => {
                let mut report = recording.judge();
                let place = report
                    .details
                    .get("operation")
                    .and_then(serde_json::Value::as_u64);
                let wrong = place.and_then(|place| history.clients().nth(place as usize));
                report.origin.invocation = wrong.map(|wrong| wrong.invoked.order);
                let cited = report.details.remove("causes").unwrap_or_default();
                let cited: Vec<(usize, String)> = serde_json::from_value(cited).unwrap_or_default();
                for (call, part) in cited {
                    report = report.citing(history.clients().nth(call + 1), &part);
                }
                report.counting(history.clients().skip(1))
            }
            Err(reason) => {
                Report::misfit(format!("this is no recording of the etcd API: {reason}"))
            }
        }
    }
}

/// A call that is wrong.
struct Wrong {
    /// Its place in the recording.
    call: usize,
    /// When a client could first know it.
    at: Time,
    text: String,
}

impl Wrong {
    fn of(calls: &[Call], call: usize, text: String) -> Self {
        Self {
            call,
            at: calls[call].ended,
            text,
        }
    }
}

impl Recording {
    /// The verdict, which names the earliest wrong call.
    pub fn judge(&self) -> Report {
        let mut judge = Judge::of(self);
        let replayed = writes::replay(&mut judge).err();
        let outlived = leases::keys_end(&judge)
            .err()
            .map(|(call, text)| Wrong::of(&self.calls, call, text));
        let calls = (0..self.calls.len()).filter_map(|place| judge.call(place).err());
        let first = replayed
            .into_iter()
            .chain(calls)
            .chain(outlived)
            .min_by_key(|wrong| wrong.at);
        let (last, told) = (judge.keys.last(), judge.bounds.told.before(Time::MAX));
        let causes = first
            .as_ref()
            .map(|wrong| causes::Causes::of(&judge, wrong));
        let (cited, sentence) = causes
            .map(|it| (Vec::from_iter(it.cited), it.sentence))
            .unwrap_or_default();
        let report = match first {
            Some(Wrong { call, at, text }) => Report::fail(format!("{}: {text}", self.calls[call]))
                .with_evidence(self.calls[call].lines())
                .at(Duration::from_nanos(at))
                .on(&self.calls[call].node)
                .with("operation", call + 1)
                .with("causes", words::json(&cited))
                .with("sentence", sentence)
                .with("nanoseconds", at),
            None if told > last => Report::unknown(format!(
                "no client has seen revision {}, so the responses up to revision {told} are not judged",
                last + 1
            )),
            None => Report::pass(),
        };
        report
            .with("revisions", last - self.conditions.revision)
            .with("requests", words::json(&self.requests()))
    }

    /// How many calls of each kind got a response or a refusal.
    pub fn requests(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for call in self
            .calls
            .iter()
            .filter(|call| !call.result.as_ref().is_err_and(Error::is_outage))
        {
            *counts.entry(call.kind()).or_default() += 1;
        }
        counts
    }
}

/// A recording with its models.
struct Judge<'a> {
    conditions: &'a Conditions,
    calls: &'a [Call],
    /// The excuses of the conditions, and the clients' transfers of leadership.
    excuses: Excuses,
    keys: Keyspace,
    /// When the acknowledged write of each revision began.
    began: BTreeMap<i64, Time>,
    /// The lease that has ended in a revision, if nothing else explains that revision.
    ends: BTreeMap<i64, i64>,
    bounds: Bounds<'a>,
    leases: Leases,
    users: Users<'a>,
}

impl<'a> Judge<'a> {
    fn of(recording: &'a Recording) -> Self {
        Self {
            conditions: &recording.conditions,
            calls: &recording.calls,
            excuses: recording.excuses(outages::AFTER_TRANSFER),
            keys: Keyspace::new(&recording.conditions),
            began: BTreeMap::new(),
            ends: BTreeMap::new(),
            bounds: Bounds::new(recording),
            leases: Leases::new(recording),
            users: Users::new(&recording.calls),
        }
    }

    fn call(&self, place: usize) -> Result<(), Wrong> {
        let call = &self.calls[place];
        if matches!(call.result, Ok((_, Response::Watch(..)))) {
            return watches::judge(self, call).map_err(|(at, text)| Wrong {
                call: place,
                at,
                text,
            });
        }
        self.result(call)
            .map_err(|text| Wrong::of(self.calls, place, text))
    }

    fn result(&self, call: &Call) -> Result<(), String> {
        if users::is_unknown_name(self, call) {
            return Ok(());
        }
        rights::admission(self, call)?;
        if let (Request::Lock(place) | Request::Campaign(place), Err(_)) =
            (&call.request, &call.result)
        {
            queues::was_not_forgotten(self, call, place)?;
        }
        match &call.result {
            Err(error) if error.is_outage() => return outages::judge(self, call, error),
            Err(error) if rights::is_of_rights(error) => return Ok(()),
            Err(_) => {}
            Ok((header, _)) => {
                self.header(call, *header)?;
                // The replay has stopped before this revision.
                if header.revision > self.keys.last() {
                    return Ok(());
                }
                alarms::admission(self, call, *header)?;
            }
        }
        let kv = |op: &Op| match &call.result {
            Ok((header, response)) => kv::response(self, call, op, *header, response),
            Err(error) => kv::error(self, call, op, error),
        };
        match &call.request {
            Request::Kv(op) => kv(op),
            Request::Stream(range) => kv(&Op::Get(range.clone())),
            Request::Compact(revision, _) => kv::compaction(self, call, *revision),
            Request::Grant(..)
            | Request::Revoke(_)
            | Request::Renew(_)
            | Request::TimeToLive(_)
            | Request::Leases => leases::judge(self, call),
            Request::Lock(_)
            | Request::Unlock(_)
            | Request::Campaign(_)
            | Request::Proclaim(_)
            | Request::Resign(_)
            | Request::Leader(_)
            | Request::Observe(_) => queues::judge(self, call),
            Request::Admin(admin) => users::judge(self, call, admin),
            Request::Status
            | Request::HashKeys(_)
            | Request::MoveLeader(_)
            | Request::Disarm(_)
            | Request::Plain(_) => maintenance::judge(self, call),
            Request::Watch(_) => Err(unexpected(call)),
        }
    }

    fn header(&self, call: &Call, header: Header) -> Result<(), String> {
        let is_linearizable = call.request.is_linearizable(self.conditions);
        let is_local = matches!(
            call.request,
            Request::Kv(_) | Request::Stream(_) | Request::HashKeys(_) | Request::Status
        );
        let has_none = matches!(
            call.request,
            Request::Observe(_)
                | Request::MoveLeader(_)
                | Request::Plain(Plain::Snapshot | Plain::Health | Plain::Defragment)
        );
        if !has_none {
            self.is_of_this_cluster(header)?;
        }
        if !is_linearizable && !is_local {
            return Ok(());
        }
        require!(
            !is_linearizable || header.term > 0,
            "its header names no term"
        );
        let (revision, told) = (header.revision, self.bounds.told.before(call.began));
        require!(
            !is_linearizable || revision >= told,
            "it is stale: it shows revision {revision}, but a client was told revision {told} at {}",
            words::seconds(self.bounds.told.reached(told).unwrap_or_default())
        );
        self.is_recent(call, header, call.began)
    }

    fn is_of_this_cluster(&self, header: Header) -> Result<(), String> {
        let mut clusters = self
            .calls
            .iter()
            .filter_map(Call::header)
            .map(|it| it.cluster);
        let first = clusters.find(|cluster| *cluster != 0);
        require!(
            first.is_none_or(|first| header.cluster == first) && header.member != 0,
            "the header {header:?} is not of this cluster"
        );
        Ok(())
    }

    /// Checks that a node which responds on its own is not behind what it certainly knew at `time`.
    fn is_recent(&self, call: &Call, header: Header, time: Time) -> Result<(), String> {
        let (revision, own) = (header.revision, self.bounds.told_by(call, time));
        require!(
            revision >= own,
            "the node goes back: it shows revision {revision} after it has told revision {own}"
        );
        let known = self
            .bounds
            .told
            .before(self.bounds.synced(call, header, time));
        require!(
            revision >= known,
            "it shows revision {revision}, but every serving member has had revision {known}"
        );
        Ok(())
    }

    /// The last revision that may have existed during a call, if the replay has come so far.
    fn ceiling(&self, call: &Call) -> Option<i64> {
        self.bounds
            .ceiling(call.ended)
            .filter(|last| *last <= self.keys.last())
    }

    /// Checks that some revision during a call gives `what`.
    fn in_some_state(
        &self,
        call: &Call,
        what: &str,
        gives: impl FnMut(i64) -> bool,
    ) -> Result<(), String> {
        let Some(last) = self.ceiling(call) else {
            return Ok(());
        };
        let first = self
            .bounds
            .told
            .before(self.bounds.fresh_from(call))
            .max(self.conditions.revision);
        require!(
            (first.min(last)..=last).any(gives),
            "no state from revision {first} to {last} gives \"{what}\""
        );
        Ok(())
    }
}

fn unexpected(call: &Call) -> String {
    match &call.result {
        Ok(_) => "the response is of another kind than the request".to_owned(),
        Err(error) => format!(
            "this request never gets the error {}: {}",
            error.code, error.text
        ),
    }
}
