//! Authorization of clients: sockets, certificates, plain text, and the calls that a spare may
//! make.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use super::REFUSED;
use super::clients;
use super::keys::certify;
use super::world::{World, channel, node};
use crate::ports::free_ports;
use crate::running::eventually;

#[test]
fn plain_text_gets_nowhere_at_the_peers_port() {
    let world = World::cluster(&["a"]);
    let mut stream = TcpStream::connect(("127.0.0.1", world.peer_port("a"))).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .unwrap();
    let mut answer = Vec::new();
    // A reset ends the connection as well as a close.
    let _ = stream.read_to_end(&mut answer);
    // The response is an alert at most, and never an HTTP/2 frame.
    assert!(answer.len() <= 7, "{answer:?}");
}

#[test]
fn a_node_of_another_cluster_gets_nowhere() {
    let world = World::cluster(&["a"]);
    let answer = clients::as_foreign_member(&format!("127.0.0.1:{}", world.peer_port("a")));
    assert!(answer.is_err(), "a foreign certificate was accepted");
}

#[test]
fn clients_of_other_machines_need_a_certificate_of_the_cluster() {
    let mut world = World::new();
    serve_other_machines(&mut world);
    let said = certify(&world, "a", "alice", "1h");
    assert_eq!(said.lines().count(), 3, "{said}");
    assert_eq!(clients::put_with_certificate(&world, "a", "alice"), Ok(()));
    assert!(
        clients::plain_put(world.channel("a")).is_err(),
        "plain text was served"
    );
}

#[test]
fn an_old_client_certificate_is_refused_and_both_sides_say_why() {
    let mut world = World::new();
    serve_other_machines(&mut world);
    certify(&world, "a", "bob", "2s");
    assert_eq!(clients::put_with_certificate(&world, "a", "bob"), Ok(()));
    eventually("it has expired", || {
        clients::put_with_certificate(&world, "a", "bob").is_err()
    });
    let said = clients::refusal(&world, "a", "bob");
    assert!(said.contains("CertificateExpired"), "{said}");
    assert!(world.logged("a", &["handshake rejected", "certificate expired"]) > 0);
    // A certificate that is issued again, to other files, works as before.
    certify(&world, "a", "robert", "1h");
    assert_eq!(clients::put_with_certificate(&world, "a", "robert"), Ok(()));
}

/// Lets node `a` serve clients of other machines.
fn serve_other_machines(world: &mut World) {
    let [port] = free_ports();
    let mut command = world.command_at("a", &["start"], &format!("0.0.0.0:{port}"));
    command.args(["--advertise-client", &format!("127.0.0.1:{port}")]);
    world.spawn("a", command);
    world.serves_at("a", port);
    world.until("a", "it leads", |status| {
        status["availability"] == "available"
    });
}

#[test]
fn a_certificate_names_its_user_and_an_operator_can_let_everybody_in() {
    let mut world = World::new();
    serve_other_machines(&mut world);
    certify(&world, "a", "root", "1h");
    certify(&world, "a", "alice", "1h");
    clients::enable_authentication(clients::certified_channel(&world, "a", "root"), "secret");
    assert_eq!(clients::put_with_certificate(&world, "a", "root"), Ok(()));
    let refused = clients::put_with_certificate(&world, "a", "alice").unwrap_err();
    assert!(refused.contains("permission denied"), "{refused}");
    let said = world.ask("a", &["auth", "disable"]).done();
    assert!(said.contains("authentication is off"), "{said}");
    assert_eq!(clients::put_with_certificate(&world, "a", "alice"), Ok(()));
}

#[test]
fn a_token_is_valid_on_every_node() {
    let mut world = World::cluster(&["a"]);
    clients::enable_authentication(world.channel("a"), "secret");
    let token = clients::login(world.channel("a"), "secret");
    world.join("b", "a", &[]);
    // At first it forwards the request, and then it knows users and members itself.
    assert_eq!(clients::put_with_token(world.channel("b"), &token), Ok(()));
    world.until("a", "the second node holds data", |status| {
        node(status, "b")["role"] == "standby"
    });
    assert_eq!(clients::put_with_token(world.channel("b"), &token), Ok(()));
    // Only the leader knows how much time a lease has left.
    let lease = clients::hold_lease_with_token(world.channel("b"), &token);
    assert_eq!(lease, Ok((60, 60)));
    let refused = clients::plain_put(world.channel("b")).unwrap_err();
    assert!(refused.contains("user name is empty"), "{refused}");
    let token = clients::login(world.channel("b"), "secret");
    assert_eq!(clients::put_with_token(world.channel("a"), &token), Ok(()));
}

#[test]
fn clients_of_the_same_user_are_served_on_a_socket() {
    let mut world = World::new();
    let socket = world.path("run").join("client.socket");
    let address = format!("unix:{}", socket.display());
    for start in ["start", "start"] {
        let command = world.command_at("a", &[start], &address);
        world.spawn("a", command);
        world.until("a", "it leads", |status| {
            status["availability"] == "available"
        });
        assert_eq!(clients::plain_put(channel(&address)), Ok(()));
        let mode = std::fs::metadata(&socket).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // The next round replaces the socket that the killed process leaves.
        world.kill("a");
        assert!(socket.exists());
    }
    let command = world.command_at("a", &["start"], &address);
    world.spawn("a", command);
    world.until("a", "it leads", |status| {
        status["availability"] == "available"
    });
    const HEADERS: u8 = 1;
    assert_eq!(clients::range_with_a_path_for_a_host(&socket), HEADERS);
    assert_eq!(world.stop("a"), Some(0));
    assert!(!socket.exists(), "it goes with the node");
}

#[test]
fn a_spare_says_where_a_command_works_and_other_flags_are_seen() {
    let mut world = World::cluster(&["a"]);
    world.join("b", "a", &["--role", "spare", "--standbys", "1"]);
    for refused in [
        &["add-node"][..],
        &["token", "list"],
        &["token", "revoke", "0123456789abcdef"],
        &["remove-node", "a"],
        &["client-cert", "alice"],
        &["client-cert", "list"],
        &["client-cert", "revoke", "alice"],
        &["rotate-ca"],
    ] {
        let said = world.ask("b", refused);
        said.refused(REFUSED, "this node is a spare");
        said.refused(REFUSED, "on one of: a");
    }
    world.ask("b", &["set-failure-domain", "cellar"]).done();
    world.until("a", "its own row it may change", |status| {
        node(status, "b")["failure_domain"] == "cellar"
    });
    world.until("a", "its flags are told", |status| {
        let other = node(status, "b")["other_aims"].as_str();
        other.is_some_and(|aims| aims.contains("standbys 1"))
    });
    let text = world.ask("b", &["status"]).done();
    assert!(
        text.contains("b: would aim at something else as a leader"),
        "{text}"
    );
    assert!(
        text.contains("this node's certificate: good until"),
        "{text}"
    );
    assert!(text.contains("the first to expire is that of "), "{text}");
}

#[test]
fn a_node_issues_and_verifies_json_web_tokens() {
    let mut world = World::new();
    let secret = world.path("secret");
    std::fs::write(&secret, "a secret").unwrap();
    let setting = format!("jwt,sign-method=HS256,priv-key={}", secret.display());
    world.start("a", &["start", "--auth-token", &setting]);
    clients::enable_authentication(world.channel("a"), "secret");
    let token = clients::login(world.channel("a"), "secret");
    assert_eq!(token.split('.').count(), 3, "{token}");
    assert_eq!(clients::put_with_token(world.channel("a"), &token), Ok(()));
    let (unsigned, _) = token.rsplit_once('.').unwrap();
    let refused = clients::put_with_token(world.channel("a"), &format!("{unsigned}."));
    assert!(refused.unwrap_err().contains("invalid auth token"));
}
