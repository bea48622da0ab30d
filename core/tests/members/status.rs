//! `quorate status` finds trouble, and asks other machines as a user.

use super::world::{Said, World};
use super::{REFUSED, USAGE, clients};
use crate::running::quorate;

/// Runs `quorate status --endpoints` against the node `name`.
fn from_afar(world: &World, name: &str, flags: &[&str]) -> Said {
    let endpoint = format!("127.0.0.1:{}", world.client_port(name));
    let mut command = quorate(&["status", "--endpoints", &endpoint]);
    Said::of(&command.args(flags).output().unwrap())
}

#[test]
fn status_asks_as_a_user_while_authentication_is_on() {
    let world = World::cluster(&["a", "b", "c"]);
    // After a linearizable read, b knows that all three vote.
    clients::get(&world, "b", "key");
    let root = ["--user", "root:secret"];
    let text = from_afar(&world, "b", &root).done();
    assert!(text.contains("3 of 3 voters answer"), "{text}");

    clients::enable_authentication(world.channel("a"), "secret");
    let text = from_afar(&world, "b", &root).done();
    assert!(text.contains("3 of 3 voters answer"), "{text}");
    from_afar(&world, "b", &[]).refused(REFUSED, "--user");
    from_afar(&world, "b", &["--user", "root:wrong"]).refused(REFUSED, "invalid user ID");
    from_afar(&world, "b", &["--user", "root"]).refused(USAGE, "QUORATE_PASSWORD");
    world.ask("b", &["status", "--user", "root:secret"]).done();
}

#[test]
fn a_follower_prints_the_leaders_findings_with_advice() {
    let mut world = World::new();
    world.start("a", &["start"]);
    world.join("b", "a", &[]);
    let out = world.path("certificates");
    let out = out.to_str().unwrap();
    world
        .ask("a", &["client-cert", "ann", "--ttl", "2d", "--out", out])
        .done();
    world.until("b", "both are found", |status| {
        let findings = &status["findings"];
        findings[0]["kind"] == "two_members" && findings[1]["kind"] == "certificate"
    });
    let text = world.ask("b", &["status"]).done();
    for advice in ["Add a third machine", "quorate client-cert list"] {
        assert!(text.contains(advice), "{text}");
    }
}
