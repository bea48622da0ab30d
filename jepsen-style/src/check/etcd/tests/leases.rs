//! The lives of leases.

use super::*;

#[test]
fn lease_that_is_granted_again_outlives_the_end_of_the_old_one() {
    let grant = |story: Story| story.ok(Request::Grant(7, 3), 1, Response::Lease(7, 3));
    let revoke = |story: Story| story.ok(Request::Revoke(7), 1, Response::Done);
    let again = || grant(revoke(grant(Story::new()).after(2 * SECOND))).after(2 * SECOND);
    let renew = |story: Story, ttl| story.ok(Request::Renew(7), 1, Response::Lease(7, ttl));
    renew(again(), 3).passes();
    renew(again(), 0).fails("has to live until");
    renew(revoke(again()), 0).passes();
    renew(revoke(again()), 3).fails("which had ended");
}

#[test]
fn lease_lives_its_whole_time_after_each_renewal_and_then_ends() {
    let leased = || {
        let granted = Story::new().ok(Request::Grant(7, 3), 1, Response::Lease(7, 3));
        granted.ok(
            Request::Kv(Op::Put(Put::of("a", "1", 7))),
            2,
            Response::Put(None),
        )
    };
    let gone = [Event {
        deleted: true,
        ..written(kv("a", "", [0, 3, 0]))
    }];
    let renewed =
        |story: Story, revision| story.ok(Request::Renew(7), revision, Response::Lease(7, 3));
    leased().after(3 * SECOND).observe(3, &gone).passes();
    leased()
        .after(2 * SECOND)
        .observe(3, &gone)
        .fails("has to live until 3.001 s");
    renewed(leased().after(2 * SECOND), 2)
        .after(2 * SECOND)
        .observe(3, &gone)
        .fails("has to live until");
    leased()
        .after(4 * SECOND)
        .ok(Request::Renew(7), 2, Response::Lease(7, 0))
        .at(2)
        .fails("had to be gone");
    let mut eternal = leased().after(20 * SECOND).at(2);
    eternal.clone().passes();
    eternal.recording.conditions.healed = Some(1);
    eternal.fails("lease 7 had to be gone");
}

#[test]
fn leases_are_listed_by_expiry() {
    let verdict = |ids: [i64; 2]| {
        let story = Story::new()
            .ok(Request::Grant(1, 600), 1, Response::Lease(1, 600))
            .ok(Request::Grant(2, 5), 1, Response::Lease(2, 5))
            .ok(Request::Leases, 1, Response::Ids(ids.into()));
        story.recording.judge().verdict
    };
    assert_eq!(
        [[2, 1], [1, 2]].map(verdict),
        [Verdict::Pass, Verdict::Fail]
    );
}

#[test]
fn new_leader_does_not_give_back_the_time_that_an_heir_has_counted() {
    let left = |story: Story, seconds| {
        let response = Response::TimeToLive(seconds, 30, Vec::new());
        story.ok(Request::TimeToLive(7), 1, response)
    };
    let mut story = Story::new()
        .ok(Request::Grant(7, 30), 1, Response::Lease(7, 30))
        .ok(Request::MoveLeader(2), 0, Response::Done)
        .ok(Request::Leases, 1, Response::Ids(vec![7]))
        .after(5 * SECOND);
    story = left(story, 25);
    left(story.clone(), 29).passes();
    story.recording.conditions.excuses = Excuses::NONE;
    left(story.clone(), 26).passes();
    left(story, 29).fails("has got its time back");
}
