//! Bounds that real time puts on revisions and on compaction.

use std::collections::BTreeMap;

use super::recording::{Call, Conditions, Recording, Time};
use super::request::{Op, Request};
use super::response::Header;

/// The largest number that was noted before each moment.
#[derive(Default)]
pub(super) struct Rising(Vec<(Time, i64)>);

impl FromIterator<(Time, i64)> for Rising {
    fn from_iter<I: IntoIterator<Item = (Time, i64)>>(notes: I) -> Self {
        let mut notes = Vec::from_iter(notes);
        notes.sort_unstable();
        notes.dedup_by(|later, earlier| later.1 <= earlier.1);
        Self(notes)
    }
}

impl Rising {
    /// The largest number before `time`, or 0.
    pub(super) fn before(&self, time: Time) -> i64 {
        let earlier = self.0.partition_point(|(at, _)| *at < time);
        self.0[..earlier].last().map_or(0, |(_, number)| *number)
    }

    /// When `number` or a larger one was first noted.
    pub(super) fn reached(&self, number: i64) -> Option<Time> {
        let lower = self.0.partition_point(|(_, noted)| *noted < number);
        self.0.get(lower).map(|(at, _)| *at)
    }
}

/// One process of a node: the node's name, a connection to it, and its member.
type Process<'a> = (&'a str, u32, i64);

/// The process that a client has called, whichever member has answered: the node's name, and a
/// connection to it.
type Port<'a> = (&'a str, u32);

pub(super) struct Bounds<'a> {
    conditions: &'a Conditions,
    /// The revisions that any client was told. All of them are committed.
    pub(super) told: Rising,
    /// When each linearizable call began, and the least revision of it and all later ones.
    ceilings: Vec<(Time, i64)>,
    /// The revisions that each process has told, also those that it has forwarded.
    told_by: BTreeMap<Port<'a>, Rising>,
    /// When the linearizable reads began that each process has answered.
    synced: BTreeMap<Process<'a>, Rising>,
    /// The compactions that were acknowledged.
    pub(super) compacted: Rising,
    /// The compactions that may have happened, by their beginning.
    pub(super) maybe_compacted: Rising,
}

impl<'a> Bounds<'a> {
    pub(super) fn new(recording: &'a Recording) -> Self {
        let (conditions, calls) = (&recording.conditions, &recording.calls);
        let mut told = vec![(0, conditions.revision)];
        let (mut told_by, mut synced) = (Vec::new(), Vec::new());
        let mut ceilings = Vec::new();
        for call in calls {
            let last = call.header().map(|header| (call.ended, header, false));
            let notices = call.notices();
            let notices =
                notices.map(|(at, notice)| (at, notice.header, !notice.events.is_empty()));
            for (at, header, has_events) in notices.chain(last) {
                told.push((at, header.revision));
                // etcd sends the events of a revision just before reads can see that revision.
                let readable = header.revision - i64::from(has_events && conditions.is_etcd);
                told_by.push((port(call), at, readable));
            }
            if let Some(header) = call
                .header()
                .filter(|_| call.request.is_linearizable(conditions))
            {
                ceilings.push((call.began, header.revision));
                if matches!(call.request, Request::Kv(Op::Get(_))) {
                    synced.push((
                        process(conditions, call, header),
                        call.ended,
                        call.began as i64,
                    ));
                }
            }
        }
        for place in (1..ceilings.len()).rev() {
            ceilings[place - 1].1 = ceilings[place - 1].1.min(ceilings[place].1);
        }
        let told = Rising::from_iter(told);
        let compactions = || {
            calls.iter().filter_map(|call| match call.request {
                Request::Compact(revision, _) => Some((call, revision)),
                _ => None,
            })
        };
        let acknowledged = compactions().filter(|(call, _)| call.result.is_ok());
        let possible = compactions()
            .filter(|(call, revision)| call.may_act() && told.reached(*revision).is_some());
        // Up to each linearizable call, the nodes may have compacted by its revision.
        let since = [0]
            .into_iter()
            .chain(ceilings.iter().map(|(began, _)| *began));
        let highest = ceilings
            .iter()
            .map(|(_, revision)| *revision)
            .chain([i64::MAX]);
        let automatic = since
            .zip(highest)
            .filter_map(|(since, highest)| Some((since, (highest - conditions.retention?).max(0))));
        let initial = conditions.compacted.map(|revision| (0, revision));
        Self {
            conditions,
            compacted: acknowledged
                .map(|(call, revision)| (call.ended, revision))
                .chain(initial)
                .collect(),
            maybe_compacted: possible
                .map(|(call, revision)| (call.began, revision))
                .chain(automatic)
                .chain(initial)
                .collect(),
            told,
            ceilings,
            told_by: by_process(told_by),
            synced: by_process(synced),
        }
    }

    /// The highest revision that may have existed at `time`, if a later call shows it.
    pub(super) fn ceiling(&self, time: Time) -> Option<i64> {
        let earlier = self.ceilings.partition_point(|(began, _)| *began < time);
        self.ceilings.get(earlier).map(|(_, revision)| *revision)
    }

    /// The highest revision that the called process had told before `time`.
    pub(super) fn told_by(&self, call: &Call, time: Time) -> i64 {
        let told = port(call).and_then(|one| self.told_by.get(&one));
        told.map_or(0, |told| told.before(time))
    }

    /// At `time`, the member behind `header` knew all that was acknowledged before the result.
    pub(super) fn synced(&self, call: &Call, header: Header, time: Time) -> Time {
        let reads = process(self.conditions, call, header).and_then(|one| self.synced.get(&one));
        let prepared = self.conditions.prepared;
        let synced = reads.map_or(0, |reads| reads.before(time) as Time);
        synced.max(if time > prepared { prepared } else { 0 })
    }

    /// The result of a call reflects all that was acknowledged before this time.
    pub(super) fn fresh_from(&self, call: &Call) -> Time {
        if call.request.is_linearizable(self.conditions) {
            return call.began;
        }
        self.synced(call, call.header().unwrap_or_default(), call.began)
    }
}

/// The process that has answered. `None` if the node may have forwarded the call, or may have been
/// started again during it.
pub(super) fn process<'a>(
    conditions: &Conditions,
    call: &'a Call,
    header: Header,
) -> Option<Process<'a>> {
    let mut members = conditions.members.iter();
    let is_own = members.any(|(node, member)| *node == call.node && *member == header.member);
    Some((
        call.node.as_str(),
        call.connection.filter(|_| is_own)?,
        header.member,
    ))
}

/// The process that was called. `None` if the node may have been started again during the call.
fn port(call: &Call) -> Option<Port<'_>> {
    Some((call.node.as_str(), call.connection?))
}

fn by_process<P: Ord>(notes: Vec<(Option<P>, Time, i64)>) -> BTreeMap<P, Rising> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (process, at, number) in notes {
        if let Some(process) = process {
            all.entry(process).or_default().push((at, number));
        }
    }
    all.into_iter()
        .map(|(process, notes)| (process, notes.into_iter().collect()))
        .collect()
}
