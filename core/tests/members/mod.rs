//! Joining, roles, leaving and recovery as an operator sees them: the shipped binary, real
//! processes, real TLS.
//!
//! No test here judges time. If something has to happen first, the test waits for it with a
//! generous limit.

mod access;
mod cables;
mod client_tls;
mod clients;
mod forwarding;
mod freshness;
mod keys;
mod log_lines;
mod machine_users;
mod measure;
mod memory;
mod move_leader;
mod refusals;
mod releases;
mod service;
mod settings;
mod sql;
mod sql_differential;
mod sql_port;
mod sql_runaways;
mod stale_view;
mod status;
mod unplugged;
mod unread;
mod workers;
mod world;

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use crate::running::eventually;
use clients::{get, put};
use world::{World, node};

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 4;
const REFUSED: i32 = 6;
const DATA_DIRECTORY: i32 = 3;
const NO_QUORUM: i32 = 8;
const LEFT: i32 = 9;

#[test]
fn three_lines_make_a_highly_available_cluster_and_status_tells_the_truth() {
    let mut world = World::cluster(&["a", "b", "c"]);
    world.until("c", "it survives a failure", |status| {
        status["high_availability"] == true
    });
    let text = world.ask("b", &["status"]).done();
    assert!(
        text.starts_with("quorate is running\nhigh-availability: yes\n"),
        "{text}"
    );
    for name in ["b", "c"] {
        let (key, alarm) = ("signing key was taken over", "too few of the other voters");
        assert_eq!(world.logged(name, &[key]), 1, "the leader sends it once");
        assert_eq!(world.logged(name, &[alarm]), 0, "all is well");
    }
    world.join("d", "b", &["--role", "spare"]);
    assert!(
        !world.path("d").join("state.db").exists(),
        "a spare holds no data"
    );
    let line = world.line("a", &[]);
    let named = |name| line.contains(&format!(":{}", world.peer_port(name)));
    assert!(
        named("b") && !named("d"),
        "no machine joins through a spare"
    );
    world.until("d", "the spare is listed", |status| {
        node(status, "d")["role"] == "spare"
    });
    world.kill("c");
    world.until("a", "the dead voter counts no more", |status| {
        status["high_availability"] == false && node(status, "c")["contact"] == "lost"
    });
    let text = world.ask("a", &["status"]).done();
    assert!(text.contains("high-availability: no"), "{text}");
    assert!(text.contains("(lost)"), "{text}");
    world.kill("b");
    let start = std::time::Instant::now();
    while world.ask("a", &["status"]).code != Some(NO_QUORUM) {
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "status does not see that the quorum is lost"
        );
        sleep(Duration::from_millis(100));
    }
    let said = world.ask("a", &["status"]);
    let mut lines: Vec<_> = said.out.lines().chain(said.err.lines()).collect();
    lines.retain(|line| !line.is_empty());
    lines.sort_unstable();
    assert!(lines.windows(2).all(|pair| pair[0] != pair[1]), "{said:?}");
}

#[test]
fn a_spare_forwards_its_clients_requests_and_a_worker_may_not() {
    let mut world = World::new();
    world.start("a", &["start", "--standbys", "0"]);
    world.join("b", "a", &["--standbys", "0"]);
    put(&world, "b", "key", "through a spare");
    assert_eq!(get(&world, "b", "key").as_deref(), Some("through a spare"));
    assert!(!world.path("b").join("state.db").exists());
    world.join("c", "a", &["--role", "spare", "--standbys", "0"]);
    let refused = clients::plain_put(world.channel("c")).unwrap_err();
    assert!(refused.contains("joined with `--role spare`"), "{refused}");
    assert_eq!(get(&world, "a", "key").as_deref(), Some("through a spare"));
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over() {
    let names = ["a", "b", "c"];
    let mut world = World::cluster(&names);
    let status = world.status("a");
    let leads = |name: &&&str| node(&status, name)["id"] == status["leader"];
    let leader = names.iter().find(leads).expect("one leads");
    assert_eq!(world.stop(leader), Some(0));
    let said = "leadership transferred";
    assert_eq!(world.logged(leader, &[said]), 1);
    for name in names.iter().filter(|name| *name != leader) {
        put(&world, name, "key", name);
        assert_eq!(get(&world, name, "key").as_deref(), Some(*name));
    }
}

#[test]
fn a_standby_votes_in_place_of_a_lost_voter() {
    let mut world = World::cluster(&["a", "b", "c", "d", "e"]);
    world.join("f", "a", &[]);
    world.until("a", "the sixth stands by", |status| {
        node(status, "f")["role"] == "standby" && node(status, "f")["caught_up"] == true
    });
    let leader = world.status("a")["leader"].clone();
    let victim = if node(&world.status("a"), "e")["id"] == leader {
        "d"
    } else {
        "e"
    };
    put(&world, "a", "key", "before");
    world.kill(victim);
    world.until("a", "it votes", |status| {
        node(status, "f")["role"] == "voter"
    });
    put(&world, "f", "key", "after");
    assert_eq!(get(&world, "b", "key").as_deref(), Some("after"));
}

#[test]
fn a_member_leaves_and_a_dead_one_is_forced_out() {
    let mut world = World::cluster(&["a", "b", "c"]);
    put(&world, "a", "key", "kept");
    let said = world.ask("c", &["leave"]).done();
    assert!(said.contains("c has left"), "{said}");
    assert_eq!(world.ends("c"), Some(0));
    assert!(
        world.path("c").join("left.state.db").exists(),
        "a copy stays behind"
    );
    let again = world
        .command("c", &["start", "--existing"])
        .output()
        .unwrap();
    assert_eq!(again.status.code(), Some(LEFT));
    assert_eq!(get(&world, "a", "key").as_deref(), Some("kept"));
    let alone = |status: &serde_json::Value| status["nodes"].as_array().map(Vec::len) == Some(2);
    world.until("a", "two are left", alone);
    let leader = world.status("a")["leader"].clone();
    let (stays, goes) = if node(&world.status("a"), "a")["id"] == leader {
        ("a", "b")
    } else {
        ("b", "a")
    };
    world.kill(goes);
    world.until(stays, "it is lost", |status| {
        node(status, goes)["contact"] == "lost"
    });
    world
        .ask(stays, &["remove-node", goes])
        .refused(REFUSED, "--force");
    let said = world.ask(stays, &["remove-node", "--force", goes]).done();
    assert!(said.contains("is removed"), "{said}");
    let said = world.ask(stays, &["remove-node", "--force", goes]).done();
    assert!(said.contains("was removed before"), "{said}");
    world
        .ask(stays, &["remove-node", stays])
        .refused(REFUSED, "only member");
    assert_eq!(get(&world, stays, "key").as_deref(), Some("kept"));
    world
        .ask(goes, &["recover", "--lost", stays, "--yes"])
        .refused(REFUSED, "has removed this node");
    // The removed node tries to come back, is refused, and ends as one that has left.
    for code in [0, 9] {
        let start = world.command(goes, &["start", "--existing"]);
        world.spawn(goes, start);
        assert_eq!(world.ends(goes), Some(code));
        assert!(world.logged(goes, &["was removed"]) > 0);
    }
    let turned_away = ["handshake rejected", "was removed from the cluster"];
    eventually("the member says so", || {
        world.logged(stays, &turned_away) > 0
    });
    assert_eq!(
        world.status(stays)["nodes"].as_array().map(Vec::len),
        Some(1)
    );
    world
        .ask(stays, &["remove-node", "nobody"])
        .refused(1, "nobody");
}

#[test]
fn a_member_comes_back_with_another_address() {
    let mut world = World::cluster(&["a", "b", "c"]);
    assert_eq!(world.stop("c"), Some(0));
    world.move_peer("c");
    world.start("c", &["start", "--existing"]);
    let moved = format!("127.0.0.1:{}", world.peer_port("c"));
    world.until("a", "it is known where it is", |status| {
        node(status, "c")["peer_addresses"][0] == moved && status["high_availability"] == true
    });
    put(&world, "c", "key", "value");
    assert_eq!(get(&world, "a", "key").as_deref(), Some("value"));
}

#[test]
fn a_machine_that_advertises_a_wrong_address_says_so() {
    let mut world = World::new();
    world.start("a", &["start"]);
    // Nobody listens there.
    let wrong = "127.0.0.1:1";
    world.join("b", "a", &["--advertise-peer", wrong]);
    eventually("its log names the flag", || {
        world.logged("b", &["does not reach it at", wrong, "--advertise-peer"]) == 1
    });
}

#[test]
fn an_older_copy_of_the_data_takes_no_part_alone_and_is_mended_when_a_peer_remembers() {
    let mut world = World::cluster(&["a", "b", "c"]);
    put(&world, "a", "key", "old");
    assert_eq!(world.stop("c"), Some(0));
    world.copy("c", "c-of-yesterday");
    world.start("c", &["start", "--existing"]);
    put(&world, "a", "key", "newer");
    // The other nodes write down what they remember of it with their next batch.
    put(&world, "a", "key", "new");
    assert_eq!(get(&world, "c", "key").as_deref(), Some("new"));
    for name in ["a", "b", "c"] {
        assert_eq!(world.stop(name), Some(0));
    }
    fs::remove_dir_all(world.path("c")).unwrap();
    fs::rename(world.path("c-of-yesterday"), world.path("c")).unwrap();

    world.start("c", &["start", "--existing"]);
    assert_eq!(world.ask("c", &["status"]).code, Some(NO_QUORUM));
    let waits = ["too few of the other voters answer"];
    eventually("it says that it waits", || world.logged("c", &waits) == 1);
    for name in ["a", "b"] {
        world.start(name, &["start", "--existing"]);
    }
    eventually("it is mended", || {
        world.ask("a", &["status"]).code == Some(0)
            && world.path("c").join("before-repair-1/repair.json").exists()
    });
    assert!(world.logged("c", &["put back to an older state"]) > 0);
    assert_eq!(get(&world, "c", "key").as_deref(), Some("new"));
    assert_eq!(get(&world, "a", "key").as_deref(), Some("new"));
}

#[test]
fn one_survivor_of_three_goes_on_and_the_old_epoch_stays_out() {
    let mut world = World::cluster(&["a", "b", "c"]);
    put(&world, "a", "key", "before");
    for name in ["b", "c"] {
        assert_eq!(get(&world, name, "key").as_deref(), Some("before"));
    }
    for name in ["a", "b", "c"] {
        world.kill(name);
    }
    // Whoever has said nothing of the others may lose what only they have.
    world
        .ask("c", &["recover", "--yes", "--lost", "a"])
        .refused(REFUSED, "nothing is known of the data of b");
    world
        .ask("c", &["recover", "--lost", "a", "--other", "b=9999:1"])
        .refused(REFUSED, "newer copy");
    world.copy("c", "nameless");
    for file in ["identity.json", "node.crt", "node.key"] {
        fs::remove_file(world.path("nameless").join(file)).unwrap();
    }
    let others_are_lost = ["recover", "--lost", "a", "--lost", "b"];
    let nameless = world.ask("nameless", &others_are_lost);
    nameless.refused(REFUSED, "one of a, b, c");
    let named = [&others_are_lost[..], &["--name", "c"]].concat();
    for (directory, command) in [("c", &others_are_lost[..]), ("nameless", &named)] {
        let dry = world.ask(directory, command).done();
        assert!(dry.contains("Nothing was changed"), "{dry}");
    }
    let done = [&others_are_lost[..], &["--yes"]].concat();
    let done = world.ask("c", &done).done();
    let line = done
        .split_whitespace()
        .skip_while(|word| *word != "join")
        .nth(1)
        .unwrap();
    world.start("c", &["start", "--existing"]);
    world.until("c", "it works alone", |status| {
        status["epoch"].as_u64() > Some(1) && status["availability"] == "available"
    });
    assert_eq!(get(&world, "c", "key").as_deref(), Some("before"));
    put(&world, "c", "key", "after");
    // No member accepts a node of the old epoch.
    world.start("b", &["start", "--existing"]);
    assert_eq!(world.ask("b", &["status"]).code, Some(NO_QUORUM));
    eventually("it is told that the cluster went on", || {
        let status = world.ask("b", &["status"]).out;
        status.contains("was recovered without this node")
    });
    eventually("it logs that once", || {
        world.logged("b", &["was recovered without this node"]) == 1
    });
    let refused = ["handshake rejected", "of an epoch before a recovery"];
    assert_eq!(world.logged("c", &refused), 1);
    // The two old voters would be a quorum, and form no second cluster.
    world.start("a", &["start", "--existing"]);
    for name in ["a", "b"] {
        world.until(name, "it has stopped", |status| {
            status["findings"][0]["kind"] == "old_epoch"
        });
    }
    for name in ["a", "b"] {
        let put = settings::call(&world, name, "kv/put", &serde_json::json!({"key": "MA=="}));
        assert_eq!(put["message"], "etcdserver: server stopped");
    }
    world.kill("a");
    world.kill("b");
    world
        .ask("a", &["recover", "--lost", "b", "--lost", "c"])
        .refused(REFUSED, "recovered elsewhere");
    // As a new member the node is accepted.
    world.start("b", &["join", line, "--wipe"]);
    world.until("c", "it is back", |status| {
        node(status, "b")["role"] == "standby"
    });
    assert_eq!(get(&world, "b", "key").as_deref(), Some("after"));
}

#[test]
fn recover_names_the_damage_of_the_log_and_needs_a_flag_to_drop_entries() {
    let mut world = World::cluster(&["a"]);
    (0..10).for_each(|_| put(&world, "a", "key", "value"));
    world.kill("a");
    let whole = world.ask("a", &["recover"]).done();
    assert!(
        whole.contains("revision 11,") && !whole.contains("WARNING"),
        "{whole}"
    );
    let segment = fs::File::options()
        .write(true)
        .open(world.path("a").join("log.00000001.wal"));
    segment.unwrap().set_len(10 * 4096).unwrap();
    let cut = world.ask("a", &["recover"]).done();
    assert!(
        cut.contains("it was cut to") && cut.contains("--yes --accept-loss"),
        "{cut}"
    );
    world
        .ask("a", &["recover", "--yes"])
        .refused(REFUSED, "--accept-loss");
    world
        .ask("a", &["recover", "--yes", "--accept-loss"])
        .done();
}
