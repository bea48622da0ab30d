//! What the packages rely on: notifications of systemd, `--prepare`, the settings file, manuals.

use std::fs;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use super::world::{Said, World, node};
use super::{clients, get, put};
use crate::running::quorate;

#[test]
fn systemd_hears_that_the_node_is_ready_alive_and_stopping() {
    let mut world = World::new();
    let systemd = UnixDatagram::bind(world.path("notify")).unwrap();
    let timeout = Some(Duration::from_secs(90));
    systemd.set_read_timeout(timeout).unwrap();
    let next = || {
        let mut state = [0; 64];
        let length = systemd.recv(&mut state).unwrap();
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let mut command = world.command("a", &["start"]);
    command.env("NOTIFY_SOCKET", world.path("notify"));
    command.env("WATCHDOG_USEC", "4000000");
    world.spawn("a", command);
    assert_eq!(next(), "READY=1");
    assert!(world.path("a").join("admin/socket").exists());
    assert_eq!([next(), next()], ["WATCHDOG=1"; 2]);
    assert_eq!(world.stop("a"), Some(0));
    let mut states = std::iter::repeat_with(next);
    let last = states.find(|state| state != "WATCHDOG=1");
    assert_eq!(last.as_deref(), Some("STOPPING=1"));
}

#[test]
fn prepare_leaves_a_directory_that_the_service_starts() {
    let mut world = World::new();
    let mut first = world.command("a", &["start", "--prepare"]);
    Said::of(&first.output().unwrap()).done();
    world.start("a", &["start", "--existing"]);
    put(&world, "a", "key", "value");
    let line = world.line("a", &[]);
    let mut second = world.command("b", &["join", &line, "--prepare"]);
    Said::of(&second.output().unwrap()).done();
    world.start("b", &["start", "--existing"]);
    world.until("a", "it holds the data", |status| {
        node(status, "b")["role"] == "standby"
    });
    assert_eq!(get(&world, "b", "key").as_deref(), Some("value"));
}

#[test]
fn every_example_of_the_settings_file_is_accepted() {
    let shipped = include_str!("../../packaging/quorate.toml");
    let examples = shipped.lines().filter_map(|line| line.strip_prefix('#'));
    let examples: Vec<_> = examples.filter(|line| line.contains(" = ")).collect();
    assert!(examples.len() > 5, "{examples:?}");
    let world = World::new();
    let file = world.path("quorate.toml");
    fs::write(&file, examples.join("\n")).unwrap();
    // The settings are checked before the directory, which is missing.
    let start = ["start", "--existing", "--config", file.to_str().unwrap()];
    let said = world.ask("missing", &start);
    assert_eq!(said.code, Some(super::DATA_DIRECTORY), "{said:?}");
}

/// The guide uses the `etcdctl` of Debian, which sends that with `--cluster`.
#[test]
fn a_request_with_a_url_as_its_authority_is_served() {
    const HEADERS: u8 = 1;
    let world = World::cluster(&["a"]);
    let stream = TcpStream::connect(("127.0.0.1", world.client_port("a"))).unwrap();
    let first_frame = clients::range_with_authority(stream, "http://127.0.0.1:2379");
    assert_eq!(first_frame, HEADERS);
}

#[test]
fn manuals_describe_the_commands_and_their_flags() {
    let share = tempfile::tempdir().unwrap();
    let written = quorate(&["manuals"]).arg(share.path()).output();
    Said::of(&written.unwrap()).done();
    for (file, words) in [
        ("man/man1/quorate.1", "datastore"),
        ("man/man1/quorate-start.1", "bootstrap"),
        ("bash-completion/completions/quorate", "--listen-peer"),
        ("fish/vendor_completions.d/quorate.fish", "listen-peer"),
        ("zsh/vendor-completions/_quorate", "--listen-peer"),
    ] {
        let text = fs::read_to_string(share.path().join(file)).unwrap();
        assert!(text.contains(words), "{words} is not in {file}");
    }
}
