//! Each test has a good recording, and changes that make it bad. `rights` has those about users.

mod etcd;
mod leases;
mod outages;
mod registers;
mod rights;

use super::*;
use crate::check::Verdict;
use crate::history::read::read;
use crate::history::write::write;

const MILLI: Time = SECOND / 1000;

/// A recording of calls at the node `n1`, one after the other.
#[derive(Clone)]
struct Story {
    recording: Recording,
    now: Time,
    login: Option<Login>,
}

fn header(revision: i64) -> Header {
    Header {
        cluster: 9,
        member: 1,
        revision,
        term: 1,
    }
}

fn kv(key: &str, value: &str, [created, modified, version]: [i64; 3]) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        created,
        modified,
        version,
        lease: 0,
    }
}

fn put(key: &str, value: &str) -> Request {
    Request::Kv(Op::Put(Put::of(key, value, 0)))
}

fn get(range: Range) -> Request {
    Request::Kv(Op::Get(range))
}

fn read_a() -> Range {
    Range::of(Keys::one("a"))
}

fn found(kvs: &[KeyValue]) -> Response {
    Response::Get(Found {
        kvs: kvs.to_vec(),
        count: kvs.len() as i64,
        more: false,
    })
}

fn written(kv: KeyValue) -> Event {
    Event {
        kv,
        ..Event::default()
    }
}

fn error(Refusal(code, text): Refusal) -> Error {
    Error {
        code: code.into(),
        text: format!("etcdserver: {text}"),
        not_sent: false,
    }
}

const TIMEOUT: Refusal = Refusal("Unavailable", "request timed out");

fn notice(revision: i64, events: &[Event]) -> Notice {
    Notice {
        header: header(revision),
        id: 1,
        events: events.to_vec(),
        ..Notice::default()
    }
}

impl Story {
    fn new() -> Self {
        let conditions = Conditions {
            revision: 1,
            drift_per_million: Some(1),
            election_timeout: 300 * MILLI,
            stretched_election_timeout: 300 * MILLI,
            members: vec![("n1".into(), 1)],
            ..Conditions::default()
        };
        Self {
            recording: Recording {
                conditions,
                calls: Vec::new(),
            },
            now: 0,
            login: None,
        }
    }

    /// The key `a` has the value 1 at revision 2, and the value 2 at revision 3.
    fn twice_written() -> Self {
        Self::new().ok(put("a", "1"), 2, Response::Put(None)).ok(
            put("a", "2"),
            3,
            Response::Put(None),
        )
    }

    fn after(mut self, time: Time) -> Self {
        self.now += time;
        self
    }

    fn call(mut self, request: Request, result: Result<(Header, Response), Error>) -> Self {
        let (began, ended) = (self.now + MILLI, self.now + 9 * MILLI);
        let (node, connection, login) = ("n1".into(), Some(1), self.login.clone());
        self.recording.calls.push(Call {
            node,
            connection,
            login,
            metadata: String::new(),
            request,
            began,
            ended,
            result,
        });
        self.after(10 * MILLI)
    }

    fn ok(self, request: Request, revision: i64, response: Response) -> Self {
        self.call(request, Ok((header(revision), response)))
    }

    fn refused(self, request: Request, refusal: Refusal) -> Self {
        self.call(request, Err(error(refusal)))
    }

    /// A read of a key that never exists. It shows the present revision.
    fn at(self, revision: i64) -> Self {
        self.ok(get(Range::of(Keys::one("none"))), revision, found(&[]))
    }

    /// A stream whose only watcher is created at revision `created`.
    fn watch(
        self,
        watcher: Watcher,
        created: i64,
        notices: &[Notice],
        end: Option<Refusal>,
    ) -> Self {
        let created = Notice {
            created: true,
            ..notice(created, &[])
        };
        let notices = [created]
            .into_iter()
            .chain(notices.to_vec())
            .map(Message::Notice);
        let messages = [Message::Create(Watcher { id: 1, ..watcher })]
            .into_iter()
            .chain(notices);
        let response = Response::Watch(
            (self.now + 2 * MILLI..).zip(messages).collect(),
            end.map(error),
        );
        self.call(Request::Watch(true), Ok((Header::default(), response)))
    }

    fn observe(self, revision: i64, events: &[Event]) -> Self {
        let start = events[0].kv.modified;
        self.watch(
            Watcher {
                keys: Keys::all(),
                start,
                ..Watcher::default()
            },
            revision,
            &[notice(revision, events)],
            None,
        )
    }

    /// The report on the recording after it was saved and read again.
    fn report(&self) -> Report {
        let mut saved = Vec::new();
        write(&self.recording.history(), &mut saved).unwrap();
        let history = read(saved.as_slice(), None).unwrap();
        assert_eq!(Recording::of(&history).as_ref(), Ok(&self.recording));
        EtcdApi.check(&history)
    }

    #[track_caller]
    fn passes(self) {
        let report = self.report();
        assert_eq!(report.verdict, Verdict::Pass, "{report}");
    }

    #[track_caller]
    fn fails(self, reason: &str) {
        let report = self.report();
        assert!(
            report.verdict == Verdict::Fail && report.reason.contains(reason),
            "{report}"
        );
    }
}

fn versions() -> [KeyValue; 2] {
    [kv("a", "1", [2, 2, 1]), kv("a", "2", [2, 3, 2])]
}

#[test]
fn read_is_compared_in_every_field_at_its_revision() {
    let [old, new] = versions();
    let reads = |range, response| Story::twice_written().ok(get(range), 3, response);
    reads(
        Range {
            revision: 2,
            ..read_a()
        },
        found(std::slice::from_ref(&old)),
    )
    .passes();
    reads(read_a(), found(&[KeyValue { version: 1, ..new.clone() }])).fails(
        "get at n1 from 0.021 s to 0.029 s: the response at revision 3, in get.kvs[0].version: expected 2, got 1",
    );
    reads(
        read_a(),
        Response::Get(Found {
            kvs: vec![new],
            count: 1,
            more: true,
        }),
    )
    .fails("get.more");
    reads(
        Range {
            revision: 4,
            ..read_a()
        },
        found(&[old]),
    )
    .fails("future revision");
}

#[test]
fn real_time_bounds_a_linearizable_read_and_its_node_a_serializable_one() {
    let old = || found(&versions()[..1]);
    Story::twice_written()
        .ok(get(read_a()), 2, old())
        .fails("it is stale");
    let mut local = Story::twice_written().ok(
        get(Range {
            serializable: true,
            ..read_a()
        }),
        2,
        old(),
    );
    local.clone().fails("the node goes back");
    let mut forwarded = local.clone();
    forwarded.recording.conditions.members.clear();
    forwarded.fails("the node goes back");
    local.recording.calls[2].connection = Some(2);
    local.clone().passes();
    local.recording.conditions.prepared = 20 * MILLI;
    local.fails("every serving member has had revision 3");
}

#[test]
fn transaction_takes_the_branch_of_the_revision_before_it() {
    let txn = |modified| {
        Request::Kv(Op::provided(
            "a",
            Target::Modified(modified),
            Op::delete(Keys::one("a")),
            None,
        ))
    };
    let deleted = || {
        Response::Txn(
            true,
            vec![(
                4,
                Response::Delete(Found {
                    count: 1,
                    ..Found::default()
                }),
            )],
        )
    };
    Story::twice_written().ok(txn(3), 4, deleted()).passes();
    Story::twice_written()
        .ok(txn(2), 4, deleted())
        .fails("expected false, got true");
    Story::twice_written()
        .ok(txn(3), 3, deleted())
        .fails("one write is lost");
}

#[test]
fn write_without_a_response_happens_once_at_most_and_a_refused_one_never() {
    let [first, _] = versions().map(written);
    let again = written(kv("a", "1", [2, 3, 2]));
    let tried = |refusal| Story::new().refused(put("a", "1"), refusal);
    tried(TIMEOUT).at(1).passes();
    tried(TIMEOUT)
        .observe(2, std::slice::from_ref(&first))
        .passes();
    tried(TIMEOUT)
        .observe(3, &[first.clone(), again])
        .fails("has caused another one");
    tried(Refusal::NO_LEADER)
        .observe(2, &[first])
        .fails("no call can have caused it");
    assert_eq!(tried(TIMEOUT).at(2).report().verdict, Verdict::Unknown);
}

#[test]
fn error_needs_a_state_that_gives_it() {
    let old = |revision| {
        get(Range {
            revision,
            ..read_a()
        })
    };
    let compacted = || Story::twice_written().ok(Request::Compact(3, false), 3, Response::Done);
    compacted()
        .refused(old(2), Refusal::COMPACTED)
        .at(3)
        .passes();
    compacted()
        .refused(old(3), Refusal::COMPACTED)
        .at(3)
        .fails("no state from revision 3 to 3");
    compacted()
        .ok(old(2), 3, found(&versions()[..1]))
        .fails("was compacted");
    compacted().refused(old(4), Refusal::FUTURE).at(3).passes();
    compacted()
        .refused(old(3), Refusal::FUTURE)
        .at(3)
        .fails("no state");
}

#[test]
fn watcher_gets_exactly_its_events_and_ends_only_for_a_true_reason() {
    let [first, second] = versions().map(written);
    let from = |start| Watcher {
        keys: Keys::one("a"),
        start,
        ..Watcher::default()
    };
    let gets = |notices: &[Notice]| Story::twice_written().watch(from(2), 3, notices, None);
    gets(&[notice(3, &[first.clone(), second.clone()]), notice(3, &[])]).passes();
    gets(&[notice(3, std::slice::from_ref(&second))]).fails("from revision 2 to 3");
    gets(&[notice(3, std::slice::from_ref(&first)), notice(3, &[])])
        .fails("progress to revision 3");
    gets(&[Notice {
        canceled: true,
        compacted: 3,
        ..notice(0, &[])
    }])
    .fails("at most all before 0");
    let lost = |time| {
        Story::twice_written().after(time).watch(
            from(3),
            3,
            &[notice(3, std::slice::from_ref(&second))],
            Some(Refusal::NO_LEADER),
        )
    };
    lost(SECOND).passes();
    lost(0).fails("it had just carried a write");
    let mut silent = gets(&[notice(2, &[first])]);
    (
        silent.recording.calls[2].ended,
        silent.recording.conditions.healed,
    ) = (3 * SECOND, Some(1));
    silent.fails("watcher 1 is silent");
}

#[test]
fn watcher_at_a_spare_is_bounded_by_the_opening_of_its_stream() {
    let mut own = Story::twice_written().watch(Watcher::default(), 2, &[], None);
    let mut forwarded = own.clone();
    forwarded.recording.conditions.members.clear();
    forwarded.clone().fails("the node goes back");
    let after_opening = own.recording.calls[2].began + 1;
    own.recording.calls[1].ended = after_opening;
    forwarded.recording.calls[1].ended = after_opening;
    own.fails("the node goes back");
    forwarded.passes();
}

#[test]
fn previous_value_comes_unless_it_is_compacted() {
    let [old, new] = versions();
    let watcher = Watcher {
        keys: Keys::one("a"),
        start: 3,
        previous: true,
        ..Watcher::default()
    };
    let gets = |story: Story, previous| {
        story.watch(
            watcher.clone(),
            3,
            &[notice(
                3,
                &[Event {
                    previous,
                    ..written(new.clone())
                }],
            )],
            None,
        )
    };
    let compacted = || {
        Story::twice_written()
            .ok(Request::Compact(3, false), 3, Response::Done)
            .at(3)
    };
    gets(Story::twice_written(), Some(old.clone())).passes();
    gets(Story::twice_written(), None).fails("[0].previous");
    gets(compacted(), None).passes();
    gets(compacted(), Some(old)).fails("[0].previous: expected null");
}

#[test]
fn lock_belongs_to_the_oldest_key() {
    let locks = |story: Story, lease: i64| {
        let (place, revision) = (
            Place {
                name: "l".into(),
                lease,
                ..Place::default()
            },
            lease + 1,
        );
        let key = KeyValue {
            lease,
            ..kv(&place.key(), "", [revision, revision, 1])
        };
        let story = story.ok(
            Request::Lock(place.clone()),
            revision,
            Response::Place(place.key(), 0),
        );
        story.observe(revision, &[written(key)])
    };
    locks(Story::new(), 1).passes();
    locks(locks(Story::new(), 1), 2).fails("the owner of the lock at revision 3");
}

#[test]
fn deposed_leader_stops_naming_itself() {
    let leads = |member, term| {
        Ok((
            Header {
                member,
                term,
                ..header(1)
            },
            Response::Status(member, Vec::new()),
        ))
    };
    let both = |time| {
        Story::new()
            .call(Request::Status, leads(2, 2))
            .after(time)
            .call(Request::Status, leads(1, 1))
    };
    both(SECOND).passes();
    both(2 * SECOND).fails("names itself as the leader of term 1");
}

#[test]
fn put_succeeds_neither_under_an_alarm_nor_beyond_the_quota() {
    let verdict = |story: Story, value| {
        let story = story.ok(put("a", value), 2, Response::Put(None));
        story.recording.judge().verdict
    };
    let armed = Story::new().ok(Request::Plain(Plain::Arm), 1, Response::Done);
    assert_eq!(verdict(armed.clone(), "1"), Verdict::Fail);
    let disarmed = armed.ok(Request::Disarm(1), 1, Response::Done);
    assert_eq!(verdict(disarmed, "1"), Verdict::Pass);
    let mut limited = Story::new();
    limited.recording.conditions.quota = Some(100);
    assert_eq!(verdict(limited.clone(), "v+100"), Verdict::Pass);
    assert_eq!(verdict(limited, "v+101"), Verdict::Fail);
}

#[test]
fn unhealthy_node_needs_a_fault() {
    let verdict = |excuses| {
        let reply = (Header::default(), Response::Flag(false));
        let mut story = Story::twice_written().call(Request::Plain(Plain::Health), Ok(reply));
        story.recording.conditions.excuses = excuses;
        story.at(3).recording.judge().verdict
    };
    assert_eq!(
        [Excuses::Unknown, Excuses::NONE].map(verdict),
        [Verdict::Pass, Verdict::Fail]
    );
}

#[test]
fn automatic_compaction_is_neither_early_nor_late() {
    let verdict = |compacted| {
        let mut story = Story::twice_written().after(9 * SECOND);
        let conditions = &mut story.recording.conditions;
        (conditions.retention, conditions.excuses) = (Some(1), Excuses::NONE);
        let story = story.ok(Request::HashKeys(0), 3, Response::Hash(7, 3, compacted));
        story.at(3).recording.judge().verdict
    };
    let expected = [Verdict::Fail, Verdict::Pass, Verdict::Fail];
    assert_eq!([-1, 2, 3].map(verdict), expected);
}

#[test]
fn client_whose_turn_has_come_does_not_keep_waiting() {
    let place = Place {
        name: "l".into(),
        lease: 7,
        ..Place::default()
    };
    let key = KeyValue {
        lease: 7,
        ..kv(&place.key(), "", [2, 2, 1])
    };
    let mut story = Story::new()
        .ok(Request::Grant(7, 9), 1, Response::Lease(7, 9))
        .call(Request::Lock(place), Err(Error::abandoned()))
        .observe(2, &[written(key)]);
    story.recording.conditions.excuses = Excuses::NONE;
    story.clone().passes();
    story.recording.calls[1].ended += 3 * SECOND;
    story.fails("it kept waiting");
}

#[test]
fn other_keys_have_another_hash() {
    let hashes = |second| {
        Story::twice_written()
            .ok(Request::HashKeys(2), 3, Response::Hash(5, 2, 0))
            .ok(Request::HashKeys(3), 3, Response::Hash(second, 3, 0))
    };
    hashes(6).passes();
    hashes(5).fails("equals that of other keys");
}
