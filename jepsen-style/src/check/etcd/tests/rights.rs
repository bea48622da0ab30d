//! Users, roles and rights.

use super::*;

#[test]
fn rights_are_those_of_some_moment_during_the_call() {
    let admin = |story: Story, admin| story.ok(Request::Admin(admin), 1, Response::Done);
    let calls = [
        Admin::AddUser("ann".into(), "word".into()),
        Admin::AddRole("one".into()),
        Admin::GrantRole("ann".into(), "one".into()),
        Admin::Permit("one".into(), Keys::one("a"), Access::Read),
        Admin::Enable,
    ];
    let mut story = calls.into_iter().fold(Story::new(), admin);
    story
        .clone()
        .ok(get(read_a()), 1, found(&[]))
        .fails("a client without a user had no right");
    story.login = Some(Login {
        user: "ann".into(),
        began: story.now,
        ended: story.now,
    });
    story
        .clone()
        .ok(get(read_a()), 1, found(&[]))
        .refused(put("a", "1"), Refusal::DENIED)
        .passes();
    story
        .clone()
        .refused(get(read_a()), Refusal::DENIED)
        .fails("had the right all the time");
    story
        .clone()
        .ok(put("a", "1"), 2, Response::Put(None))
        .fails("ann had no right");
    let ann = story.login.take();
    story.login = ann.clone().map(|ann| Login {
        user: "root".into(),
        ..ann
    });
    let mut open = story.refused(
        Request::Admin(Admin::Forbid("one".into(), Keys::one("a"))),
        TIMEOUT,
    );
    open.login = ann;
    open.ok(get(read_a()), 1, found(&[]))
        .refused(get(read_a()), Refusal::DENIED)
        .passes();
}

/// Root has given Ann the role `one`, which may read and write from `a` up to `c` in two ranges.
fn with_ann(more: &[Admin]) -> Story {
    let first = [
        Admin::AddUser("ann".into(), "word".into()),
        Admin::AddRole("one".into()),
        Admin::GrantRole("ann".into(), "one".into()),
        Admin::Permit("one".into(), Keys::between("a", "b"), Access::Both),
        Admin::Permit("one".into(), Keys::between("b", "c"), Access::Both),
    ];
    let admin =
        |story: Story, admin: &Admin| story.ok(Request::Admin(admin.clone()), 1, Response::Done);
    first.iter().chain(more).fold(Story::new(), admin)
}

fn as_ann(story: Story) -> Story {
    let revision = story.recording.calls.last().and_then(Call::header);
    let revision = revision.map_or(1, |header| header.revision);
    let mut story = story.ok(Request::Admin(Admin::Enable), revision, Response::Done);
    story.recording.conditions.prepared = story.now;
    story.login = Some(Login {
        user: "ann".into(),
        began: story.now,
        ended: story.now,
    });
    story
}

#[test]
fn permissions_add_up_and_go_with_their_role() {
    let reads =
        |story, end| as_ann(story).ok(get(Range::of(Keys::between("a", end))), 1, found(&[]));
    reads(with_ann(&[]), "c").passes();
    reads(with_ann(&[]), "d").fails("ann had no right");
    let anew = [
        Admin::DeleteRole("one".into()),
        Admin::AddRole("one".into()),
        Admin::GrantRole("ann".into(), "one".into()),
    ];
    reads(with_ann(&anew), "b").fails("ann had no right");
}

#[test]
fn forbidden_call_excuses_nothing_and_gets_no_other_error() {
    let promotion = Request::Admin(Admin::GrantRole("ann".into(), "root".into()));
    as_ann(with_ann(&[]))
        .refused(promotion, TIMEOUT)
        .ok(put("z", "1"), 2, Response::Put(None))
        .fails("ann had no right");
    let removal = Request::Plain(Plain::RemoveNoMember);
    as_ann(with_ann(&[]))
        .refused(removal, Refusal("NotFound", "member not found"))
        .fails("and got the error");
}

#[test]
fn put_with_a_lease_needs_permission_on_all_keys_of_the_lease() {
    let attaches = |held: &str| {
        let leased = |key| Request::Kv(Op::Put(Put::of(key, "1", 7)));
        let story = with_ann(&[]).ok(Request::Grant(7, 9), 1, Response::Lease(7, 9));
        as_ann(story.ok(leased(held), 2, Response::Put(None))).ok(
            leased("a"),
            3,
            Response::Put(None),
        )
    };
    attaches("b").passes();
    attaches("z").fails("ann had no right");
}

#[test]
fn token_ends_on_expiry_or_a_new_password_but_not_on_the_same_password() {
    let admin = |story: Story, admin| story.ok(Request::Admin(admin), 1, Response::Done);
    let set = |word: &str| Admin::SetPassword("root".into(), word.into());
    let calls = [
        Admin::AddUser("root".into(), "word".into()),
        Admin::GrantRole("root".into(), "root".into()),
        Admin::Enable,
    ];
    let mut story = calls.into_iter().fold(Story::new(), admin);
    let conditions = &mut story.recording.conditions;
    (conditions.excuses, conditions.token_life) = (Excuses::NONE, SECOND);
    story.login = Some(Login {
        user: "root".into(),
        began: story.now,
        ended: story.now,
    });
    let served = |story: Story| story.at(1);
    let refused = |story: Story| story.refused(get(read_a()), Refusal::BAD_TOKEN);
    served(admin(story.clone(), set("word"))).passes();
    refused(admin(story.clone(), set("word"))).fails("nothing had ended the token");
    served(admin(story.clone(), set("other"))).fails("a new password had ended");
    refused(admin(story.clone(), set("other"))).passes();
    served(story.clone().after(3 * SECOND)).fails("expired before its first use");
    refused(story.after(3 * SECOND)).passes();
}
