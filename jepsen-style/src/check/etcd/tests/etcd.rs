//! What etcd was seen to do, and no other store may.

use super::super::response::PROPOSAL_DROPPED;
use super::*;

impl Story {
    /// Asserts that etcd may do this, and that it is wrong in any other store.
    #[track_caller]
    fn passes_only_for_etcd(mut self, reason: &str) {
        self.clone().fails(reason);
        self.recording.conditions.is_etcd = true;
        self.passes();
    }
}

#[test]
fn what_etcd_was_seen_to_do_is_allowed_to_etcd_alone() {
    let keys_only = Range {
        keys_only: true,
        ..read_a()
    };
    let leased = Request::Kv(Op::Put(Put::of("a", "1", 7)));
    Story::new()
        .ok(Request::Grant(7, 60), 1, Response::Lease(7, 60))
        .ok(leased, 2, Response::Put(None))
        .ok(get(keys_only), 2, found(&[kv("a", "", [2, 2, 1])]))
        .passes_only_for_etcd("lease: expected 7, got 0");
    let dropped = Error {
        code: "Unknown".into(),
        text: PROPOSAL_DROPPED.into(),
        not_sent: false,
    };
    let story = Story::twice_written().call(put("a", "1"), Err(dropped));
    story.passes_only_for_etcd("has no code");
    let compares_only = Request::Kv(Op::Txn(Txn::default()));
    let mut story = Story::twice_written().ok(compares_only, 2, Response::Txn(true, Vec::new()));
    story.recording.calls[2].node = "n2".into();
    story.passes_only_for_etcd("it is stale");

    let [first, second] = versions();
    let story = Story::new().ok(put("a", "1"), 2, Response::Put(None));
    let all = Watcher {
        keys: Keys::all(),
        ..Watcher::default()
    };
    let story = story.refused(put("a", "2"), TIMEOUT);
    let story = story.watch(all, 2, &[notice(3, &[written(second)])], None);
    let serializable = Range {
        serializable: true,
        ..read_a()
    };
    let story = story.ok(get(serializable), 2, found(&[first]));
    story.passes_only_for_etcd("the node goes back");

    let from_the_past = Watcher {
        keys: Keys::one("a"),
        start: 2,
        ..Watcher::default()
    };
    let for_all = Notice {
        id: -1,
        ..notice(3, &[])
    };
    let mut story = Story::twice_written().watch(from_the_past, 3, &[for_all], None);
    let mut unasked = story.clone();
    unasked.recording.conditions.is_etcd = true;
    unasked.fails("was told before watcher 1 got");
    if let Ok((_, Response::Watch(messages, _))) = &mut story.recording.calls[2].result {
        messages.insert(0, (messages[0].0 - 1, Message::AskProgress));
    }
    story.passes_only_for_etcd("was told before watcher 1 got");
}
