//! The judge that trusts no revision, and the order for pages.

use super::*;

fn judged(story: &Story) -> Report {
    Registers::of(&story.recording.history()).unwrap().judge()
}

fn reads(story: Story, revision: i64, value: Option<&str>) -> Story {
    let kvs = Vec::from_iter(value.map(|value| kv("a", value, [2, revision, 1])));
    story.ok(get(read_a()), revision, found(&kvs))
}

#[test]
fn stale_value_fails_whatever_revision_its_response_claims() {
    for revision in [2, 3, 99] {
        for (value, verdict) in [
            (Some("2"), Verdict::Pass),
            (Some("1"), Verdict::Fail),
            (Some("9"), Verdict::Fail),
            (None, Verdict::Fail),
        ] {
            let story = reads(Story::twice_written(), revision, value);
            assert_eq!(judged(&story).verdict, verdict, "{value:?} at {revision}");
        }
    }
    // The replay has never seen that revision, and cannot tell.
    let lying = reads(Story::twice_written(), 99, Some("1"));
    assert_eq!(lying.recording.judge().verdict, Verdict::Unknown);
}

#[test]
fn put_of_unknown_outcome_may_take_effect_once_and_a_refused_one_never() {
    let third = |refusal| Story::twice_written().refused(put("a", "3"), refusal);
    let late = reads(reads(third(TIMEOUT), 3, Some("2")), 4, Some("3"));
    assert_eq!(judged(&late).verdict, Verdict::Pass);
    assert_eq!(judged(&reads(late, 4, Some("2"))).verdict, Verdict::Fail);
    let refused = reads(third(Refusal::NO_LEADER), 4, Some("3"));
    assert_eq!(judged(&refused).verdict, Verdict::Fail);
}

#[test]
fn key_that_anything_else_may_change_is_no_register_and_nothing_judged_is_unknown() {
    let delete = Op::delete(Keys::between("a", "b"));
    let others = [
        delete.clone(),
        Op::provided("b", Target::Version(0), Op::Get(read_a()), Some(delete)),
        Op::Put(Put::of("a", "leased", 7)),
        Op::Put(Put::of("a", "1", 0)),
    ];
    for other in others {
        let story = Story::twice_written().refused(Request::Kv(other.clone()), TIMEOUT);
        let report = judged(&reads(story, 4, None));
        assert_eq!(report.verdict, Verdict::Unknown, "{other:?}");
    }
}

#[test]
fn serializable_read_may_be_stale() {
    let local = Range {
        serializable: true,
        ..read_a()
    };
    let story = Story::twice_written().ok(get(local), 2, found(&[kv("a", "1", [2, 2, 1])]));
    assert_eq!(judged(&reads(story, 3, Some("2"))).verdict, Verdict::Pass);
}

#[test]
fn order_has_the_keys_of_the_model_before_and_after_each_operation() {
    let found = reads(Story::twice_written(), 2, Some("1"))
        .recording
        .order();
    let steps = found.objects[0].order.iter();
    let text = |place: usize| found.states[place].as_str();
    assert_eq!(
        Vec::from_iter(steps.map(|it| (it.operation, text(it.before), text(it.state)))),
        [
            (1, "no key at revision 1", "a = 1 at revision 2"),
            (3, "a = 1 at revision 2", "a = 1 at revision 2"),
            (2, "a = 1 at revision 2", "a = 2 at revision 3"),
        ]
    );
}
