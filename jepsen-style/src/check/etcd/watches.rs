//! The judge of a stream of watchers.
//!
//! A watcher gets exactly the model's events from its start on, in whole revisions. It ends only
//! for a reason that was true, and it is not silent about what its node has told.

use std::collections::{BTreeMap, VecDeque};

use super::bounds::process;
use super::recording::{Call, SECOND, Time};
use super::request::Request;
use super::response::{Error, Event, Header, Message, Notice, Refusal, Response, Watcher};
use super::users::Need;
use super::words::{require, same, seconds, show};
use super::{Judge, outages};

/// How soon a node without faults sends the events of a revision that it has told.
const SENT_WITHIN: Time = 2 * SECOND;
/// The id of responses that belong to no watcher, or to all.
const NO_WATCHER: i64 = -1;
/// The most bytes that a node counts for an event beside its keys and values.
const EVENT_BYTES: usize = 512;

/// A watcher that the node has created.
struct Active<'a> {
    watcher: &'a Watcher,
    /// When it was created.
    since: Time,
    /// The first revision that was not sent.
    next: i64,
    /// The compaction that the node knew when it created the watcher.
    compacted: i64,
    fragments: Vec<Event>,
    is_cancelled: bool,
}

struct Stream<'a> {
    judge: &'a Judge<'a>,
    call: &'a Call,
    /// The watchers that wait for their first response, and since when.
    asked: VecDeque<(Time, &'a Watcher)>,
    active: BTreeMap<i64, Active<'a>>,
    /// When the client has cancelled each id, perhaps before its first response.
    cancelled: BTreeMap<i64, Time>,
    /// How many requests for progress the client has sent, and how many responses it has got.
    progress: (u32, u32),
    /// How many of these requests the client had sent when it asked for each watcher.
    progress_asked_before: BTreeMap<i64, u32>,
    /// The last header.
    header: Header,
    /// When the first watcher was created.
    accepted: Option<Time>,
    /// When the newest write began whose event the stream has carried.
    newest_write: Option<Time>,
}

/// Returns the time of the first wrong message, and what is wrong with it.
pub(super) fn judge<'a>(judge: &'a Judge<'a>, call: &'a Call) -> Result<(), (Time, String)> {
    let mut stream = Stream {
        judge,
        call,
        asked: VecDeque::new(),
        active: BTreeMap::new(),
        cancelled: BTreeMap::new(),
        progress: (0, 0),
        progress_asked_before: BTreeMap::new(),
        header: Header::default(),
        accepted: None,
        newest_write: None,
    };
    for (at, message) in call.messages() {
        match message {
            Message::Create(watcher) => {
                stream.asked.push_back((*at, watcher));
                stream
                    .progress_asked_before
                    .insert(watcher.id, stream.progress.0);
            }
            Message::Cancel(id) => {
                if let Some(active) = stream.active.get_mut(id) {
                    active.is_cancelled = true;
                }
                stream.cancelled.entry(*id).or_insert(*at);
            }
            Message::AskProgress => stream.progress.0 += 1,
            // The replay has stopped before this revision.
            Message::Notice(notice) if notice.header.revision > judge.keys.last() => return Ok(()),
            Message::Notice(notice) => stream.take(*at, notice).map_err(|text| {
                (
                    *at,
                    format!(
                        "at {}, {text}; the message is {}",
                        seconds(*at),
                        show(notice)
                    ),
                )
            })?,
        }
    }
    let ended = match &call.result {
        Ok((_, Response::Watch(_, Some(error)))) => stream.broken(error),
        _ => stream.closed(),
    };
    ended.map_err(|text| (call.ended, text))
}

impl<'a> Stream<'a> {
    fn take(&mut self, at: Time, notice: &Notice) -> Result<(), String> {
        self.header = notice.header;
        self.judge.is_of_this_cluster(notice.header)?;
        if notice.created {
            let (asked, watcher) = self.asked.pop_front().ok_or("nobody asked for a watcher")?;
            // A node takes the requests of a stream in their order.
            let mut earlier = self.cancelled.iter().filter(|(_, at)| **at < asked);
            if let Some((id, _)) = earlier.find(|(id, _)| self.active.contains_key(id)) {
                return Err(format!("the cancellation of watcher {id} was skipped"));
            }
            return match notice.canceled {
                true => self.refused(at, watcher, &notice.reason),
                false => self.created(asked, at, watcher, notice),
            };
        }
        if notice.id == NO_WATCHER {
            self.progress.1 += 1;
            // etcd may send a response for the older watchers after it has created a new one.
            let may_be_older = |id| {
                self.judge.conditions.is_etcd
                    && self.progress_asked_before.get(id) >= Some(&self.progress.1)
            };
            let all = self.active.iter_mut().filter(|(id, _)| !may_be_older(*id));
            let mut all = all.map(|(_, active)| active);
            return all.try_for_each(|active| active.progress(self.judge, notice.header.revision));
        }
        let id = notice.id;
        let Some(mut active) = self.active.remove(&id) else {
            // The client may cancel a watcher that the node has just ended.
            require!(notice.canceled, "watcher {id} does not exist");
            return Ok(());
        };
        if notice.canceled {
            return self.cancelled(at, &active, notice);
        }
        if notice.events.is_empty() {
            active.progress(self.judge, notice.header.revision)?;
        } else {
            self.events(at, &mut active, notice)?;
        }
        self.active.insert(id, active);
        Ok(())
    }

    fn created(
        &mut self,
        asked: Time,
        at: Time,
        watcher: &'a Watcher,
        notice: &Notice,
    ) -> Result<(), String> {
        let (judge, call, header) = (self.judge, self.call, notice.header);
        same("the id of the watcher", &watcher.id, &notice.id)?;
        let synced = judge.bounds.synced(call, header, asked);
        require!(
            self.may_have_right(watcher, synced, at),
            "watcher {} was created without the right to its keys",
            watcher.id
        );
        if let Some(refused) = self.token_refused(asked) {
            return Err(format!(
                "a watcher was created with a token that the {refused} found expired"
            ));
        }
        self.accepted.get_or_insert(at);
        if watcher.start == 0 {
            // A spare tells a member how far it has come only when it opens the stream.
            let is_own = process(judge.conditions, call, header).is_some();
            judge.is_recent(call, header, if is_own { asked } else { call.began })?;
        }
        let active = Active {
            watcher,
            since: at,
            next: if watcher.start == 0 {
                header.revision + 1
            } else {
                watcher.start
            },
            compacted: judge.bounds.compacted.before(synced),
            fragments: Vec::new(),
            is_cancelled: self.cancelled.contains_key(&watcher.id),
        };
        self.active.insert(watcher.id, active);
        Ok(())
    }

    /// Whether the user of the stream may have had the right to the keys of `watcher` in that time.
    fn may_have_right(&self, watcher: &Watcher, from: Time, to: Time) -> bool {
        let users = self.judge.users.during(self.call, from, to);
        let login = self.call.login.as_ref();
        users.may_decide(login, Need::Read(&watcher.keys), true)
            && login.is_none_or(|login| !users.has_ended(login))
    }

    /// A call before `time` in which this process refused the token that it had accepted before.
    fn token_refused(&self, time: Time) -> Option<&'a Call> {
        let (stream, accepted) = (self.call, self.accepted?);
        process(self.judge.conditions, stream, self.header)?;
        self.judge.calls.iter().find(|call| {
            (accepted..time).contains(&call.began)
                && call.ended < time
                && call
                    .result
                    .as_ref()
                    .is_err_and(|error| error.is(Refusal::BAD_TOKEN))
                && (&call.node, call.connection, &call.login)
                    == (&stream.node, stream.connection, &stream.login)
        })
    }

    fn refused(&self, at: Time, watcher: &Watcher, reason: &str) -> Result<(), String> {
        let (judge, call) = (self.judge, self.call);
        let users =
            judge
                .users
                .during(call, judge.bounds.synced(call, self.header, call.began), at);
        let is = |Refusal(_, text)| reason.ends_with(text);
        users.refusal(judge, call, Need::Read(&watcher.keys), is)
    }

    fn cancelled(&self, at: Time, active: &Active<'_>, notice: &Notice) -> Result<(), String> {
        let (id, named, next) = (notice.id, notice.compacted, active.next);
        if !notice.reason.is_empty() {
            return self.refused(at, active.watcher, &notice.reason);
        }
        if named == 0 {
            require!(
                active.is_cancelled,
                "watcher {id} was ended without a reason"
            );
            return Ok(());
        }
        let most = self.judge.bounds.maybe_compacted.before(at);
        let weight = |event: &Event| {
            let previous = event.previous.iter().filter(|_| active.watcher.previous);
            let pairs = previous.chain([&event.kv]);
            EVENT_BYTES
                + pairs
                    .map(|kv| kv.key.len() + size(&kv.value))
                    .sum::<usize>()
        };
        let own = self.judge.keys.events(named - 1, named - 1);
        let bytes: usize = own
            .filter(|event| active.watcher.keys.contains(&event.kv.key))
            .map(weight)
            .sum();
        let is_too_large = self
            .judge
            .conditions
            .largest_revision
            .is_some_and(|limit| bytes as u64 > limit);
        require!(
            named > next && (named <= most || is_too_large || named - 1 > self.judge.keys.last()),
            "watcher {id} waited for revision {next} and was told that all before {named} is compacted, but at most all before {most} was"
        );
        Ok(())
    }

    fn events(&mut self, at: Time, active: &mut Active<'_>, notice: &Notice) -> Result<(), String> {
        let (judge, id) = (self.judge, notice.id);
        require!(
            !notice.fragment || active.watcher.fragments,
            "watcher {id} asked for no fragments"
        );
        active.fragments.extend(notice.events.iter().cloned());
        if notice.fragment {
            return Ok(());
        }
        let got = std::mem::take(&mut active.fragments);
        let (next, last) = (active.next, got.last().map_or(0, |event| event.kv.modified));
        require!(
            last <= notice.header.revision,
            "an event is newer than its header"
        );
        require!(
            next >= active.compacted,
            "watcher {id} began at {next}, but all before {} was compacted",
            active.compacted
        );
        let maybe_compacted = judge.bounds.maybe_compacted.before(at);
        let expected = active
            .wanted(judge, last)
            .enumerate()
            .map(|(place, event)| {
                let revision = event.kv.modified;
                let is_left_out = got.get(place).is_some_and(|got| got.previous.is_none());
                let is_gone =
                    revision <= active.compacted || is_left_out && revision <= maybe_compacted;
                Event {
                    previous: event
                        .previous
                        .clone()
                        .filter(|_| active.watcher.previous && !is_gone),
                    ..event.clone()
                }
            });
        let what = format!("the events of watcher {id} from revision {next} to {last}");
        same(&what, &expected.collect::<Vec<_>>(), &got)?;
        active.next = last + 1;
        let began = judge.began.get(&last).copied();
        self.newest_write = self.newest_write.max(began);
        // etcd looks at the rights of a watcher only when it creates it.
        if let Some(began) = began.filter(|_| !judge.conditions.is_etcd) {
            require!(
                self.may_have_right(active.watcher, began, at),
                "watcher {id} got revision {last}, which was written after it had lost its right"
            );
        }
        Ok(())
    }

    /// Judges the error that ended the stream.
    fn broken(&self, error: &Error) -> Result<(), String> {
        let (conditions, call) = (self.judge.conditions, self.call);
        require!(
            error.is_outage(),
            "the stream ended with {}: {}",
            error.code,
            error.text
        );
        outages::judge(self.judge, call, error)?;
        if error.is(Refusal::NO_LEADER)
            && self.call.request == Request::Watch(true)
            && conditions.drift_per_million.is_some()
            && conditions.excuses.jump((call.began, call.ended)).is_none()
            && let Some(began) = self
                .newest_write
                .filter(|began| began + 2 * conditions.election_timeout > call.ended)
        {
            return Err(format!(
                "the stream ended with \"no leader\", but it had just carried a write that began at {}",
                seconds(began)
            ));
        }
        Ok(())
    }

    /// Judges the watchers that were still waiting when the client closed the stream.
    fn closed(&self) -> Result<(), String> {
        let due = self.call.ended.saturating_sub(SENT_WITHIN);
        let (judge, call) = (self.judge, self.call);
        let is_healed = judge.conditions.healed.is_some_and(|healed| healed <= due);
        let told = if judge.excuses.is_fault_free((due, call.ended)) {
            judge.bounds.told.before(due)
        } else if is_healed && process(judge.conditions, call, self.header).is_some() {
            // A spare may have told the revisions of another member than that of this stream.
            judge.bounds.told_by(call, due)
        } else {
            return Ok(());
        };
        for (id, active) in self
            .active
            .iter()
            .filter(|(_, active)| !active.is_cancelled && active.since < due)
        {
            if let Some(missed) = active.wanted(self.judge, told).next() {
                return Err(format!(
                    "watcher {id} is silent: a client knew revision {told} by {}, and the node never sent {}",
                    seconds(due),
                    show(missed)
                ));
            }
        }
        Ok(())
    }
}

impl Active<'_> {
    /// The events that the watcher has to get next, up to a revision.
    fn wanted<'j>(&'j self, judge: &'j Judge<'_>, last: i64) -> impl Iterator<Item = &'j Event> {
        judge.keys.events(self.next, last).filter(|event| {
            let is_filtered = if event.deleted {
                self.watcher.no_deletes
            } else {
                self.watcher.no_puts
            };
            !is_filtered && self.watcher.keys.contains(&event.kv.key)
        })
    }

    /// The node says that the watcher has got everything up to a revision.
    fn progress(&mut self, judge: &Judge<'_>, revision: i64) -> Result<(), String> {
        let id = self.watcher.id;
        if let Some(missed) = self
            .wanted(judge, revision)
            .next()
            .filter(|_| !self.is_cancelled)
        {
            return Err(format!(
                "progress to revision {revision} was told before watcher {id} got {}",
                show(missed)
            ));
        }
        require!(
            revision >= self.next - 1,
            "progress to revision {revision} is behind watcher {id}"
        );
        if !self.is_cancelled {
            self.next = revision + 1;
        }
        Ok(())
    }
}

/// The bytes of a value. A recording writes a long value as its beginning, a plus, and its length.
pub(super) fn size(value: &str) -> usize {
    let length = value
        .rsplit_once('+')
        .and_then(|(_, length)| length.parse().ok());
    length.unwrap_or(value.len())
}
