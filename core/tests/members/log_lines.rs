//! A condition that lasts is a line in the log when it begins, and another when it ends.

use std::thread::sleep;
use std::time::Duration;

use super::world::{World, node};
use crate::running::eventually;

#[test]
fn a_dead_member_is_one_line_and_its_return_another() {
    let names = ["a", "b", "c"];
    let mut world = World::cluster(&names);
    let status = world.status("a");
    let leads = |name: &&str| node(&status, name)["id"] == status["leader"];
    let leader = *names.iter().find(|name| leads(name)).expect("one leads");
    let dead = *names.iter().find(|name| !leads(name)).expect("two do not");

    let (lost, back) = (
        format!("{dead} does not answer"),
        format!("{dead} answers again"),
    );
    // On a busy machine the leader may miss a living member for a moment. Then it says so too, and
    // that the member answers again.
    let missed = |world: &World| {
        let over = world.logged(leader, &[&back]);
        world.logged(leader, &[&lost]) - over
    };
    world.kill(dead);
    eventually("the leader says so", || missed(&world) == 1);
    let lines = world.logged(leader, &[]);
    // A hundred heartbeats and their failures.
    sleep(Duration::from_secs(5));
    let more = world.logged(leader, &[]) - lines;
    assert!(more < 5, "{more} lines in five seconds");
    assert_eq!(missed(&world), 1);

    world.start(dead, &["start", "--existing"]);
    eventually("the leader says so", || missed(&world) == 0);
    assert_eq!(world.logged(leader, &["openraft"]), 0);
}

#[test]
fn a_lost_leader_is_one_line_with_the_addresses_and_its_end_another() {
    let names = ["a", "b", "c"];
    let mut world = World::cluster(&names);
    let status = world.status("a");
    let leads = |name: &&str| node(&status, name)["id"] == status["leader"];
    let leader = *names.iter().find(|name| leads(name)).expect("one leads");
    let mut others = names.iter().filter(|name| **name != leader);
    let (Some(dead), Some(left)) = (others.next(), others.next()) else {
        panic!("two follow")
    };
    world.kill(leader);
    world.kill(dead);
    let place = format!("{leader} at 127.0.0.1:{}", world.peer_port(leader));
    let begun = ["looks for", place.as_str()];
    eventually("it says where it looks", || world.logged(left, &begun) == 1);
    // It looks again every ten seconds.
    sleep(Duration::from_secs(11));
    assert_eq!(world.logged(left, &begun), 1);
    world.start(dead, &["start", "--existing"]);
    eventually("it says that this is over", || {
        world.logged(left, &["the leader was found"]) == 1
    });
}

#[test]
fn a_leader_that_stops_names_its_successor() {
    let names = ["a", "b", "c"];
    let mut world = World::cluster(&names);
    let status = world.status("a");
    let leads = |name: &&str| node(&status, name)["id"] == status["leader"];
    let leader = *names.iter().find(|name| leads(name)).expect("one leads");
    assert_eq!(world.stop(leader), Some(0));
    let others = names.iter().filter(|name| **name != leader);
    let named = others.map(|name| {
        let heir = format!("heir=\"{name}\"");
        world.logged(leader, &["leadership transferred", &heir])
    });
    assert_eq!(named.sum::<usize>(), 1, "{}", world.log(leader));
}
