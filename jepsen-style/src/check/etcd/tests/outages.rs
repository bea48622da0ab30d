//! Errors with and without a fault on their path.

use super::*;

const UNEXCUSED: &str = "no fault was on its path";

#[test]
fn error_needs_a_fault_of_its_kind_on_its_path_at_its_time() {
    let with = |refusal, cause, node: &str, until| {
        let mut story = Story::new()
            .at(1)
            .after(5 * SECOND)
            .refused(get(read_a()), refusal);
        let excuses = &mut story.recording.conditions.excuses;
        *excuses = Excuses::NONE;
        excuses.add(cause, Some(node.into()), (SECOND, until * SECOND));
        story
    };
    with(TIMEOUT, Cause::Node, "n1", 6).passes();
    with(TIMEOUT, Cause::Leader, "n1", 6).passes();
    with(TIMEOUT, Cause::OwnDisk, "n1", 6).fails(UNEXCUSED);
    with(TIMEOUT, Cause::Node, "n1", 4).fails(UNEXCUSED);
    with(TIMEOUT, Cause::Node, "n2", 6).fails(UNEXCUSED);
    with(TIMEOUT, Cause::Link, "n1", 6).fails(UNEXCUSED);
    with(TIMEOUT, Cause::Point, "n1", 6).fails(UNEXCUSED);
    with(Refusal::NO_SPACE, Cause::Node, "n1", 6).fails(UNEXCUSED);
}

#[test]
fn transfer_of_leadership_excuses_only_its_own_moment() {
    let mut story = Story::new();
    story.recording.conditions.excuses = Excuses::NONE;
    story
        .clone()
        .refused(Request::MoveLeader(2), TIMEOUT)
        .fails(UNEXCUSED);
    let moved = story.ok(Request::MoveLeader(2), 0, Response::Done);
    let after = |time| moved.clone().after(time).refused(get(read_a()), TIMEOUT);
    after(100 * MILLI).passes();
    after(SECOND).fails(UNEXCUSED);
}
