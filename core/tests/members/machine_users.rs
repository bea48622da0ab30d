//! Other users of a node's machine read neither its files nor its join line.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate::proto::etcdserverpb::SnapshotRequest;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;

use super::put;
use super::world::{Said, World, block_on, node};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

#[track_caller]
fn assert_private(directory: &Path) {
    assert!(directory.join("state.db").exists());
    for path in entries(directory) {
        // A running node may have replaced the file.
        let mode = fs::metadata(&path).map_or(0, |found| found.permissions().mode());
        assert_eq!(mode & 0o077, 0, "{} has the mode {mode:o}", path.display());
    }
}

pub(super) fn backup(world: &World, name: &str) -> Vec<u8> {
    let mut client = MaintenanceClient::new(world.channel(name));
    block_on(async {
        let pieces = client.snapshot(SnapshotRequest {}).await;
        let (mut pieces, mut file) = (pieces.unwrap().into_inner(), Vec::new());
        while let Some(piece) = pieces.message().await.unwrap() {
            file.extend(piece.blob);
        }
        file
    })
}

#[test]
fn no_file_is_readable_by_others_in_a_directory_that_existed() {
    let mut world = World::new();
    let [first, restored] = ["a", "b"].map(|name| world.path(name));
    for directory in [&first, &restored] {
        fs::create_dir(directory).unwrap();
        set_mode(directory, 0o755);
    }
    world.start("a", &["start", "--bootstrap"]);
    put(&world, "a", "secret", "value");
    assert_private(&first);

    let file = world.path("backup.db");
    fs::write(&file, backup(&world, "a")).unwrap();
    let mut restore = world.command("b", &["restore", file.to_str().unwrap()]);
    Said::of(&restore.output().unwrap()).done();
    assert_private(&restored);

    world.stop("a");
    world.ask("a", &["recover", "--yes"]).done();
    assert_private(&first);

    // A copy of the directory may have lost the modes.
    for path in entries(&first) {
        set_mode(&path, 0o755);
    }
    world.start("a", &["start", "--existing"]);
    assert_private(&first);
}

#[test]
fn a_join_line_comes_from_any_source_and_leaves_the_list_of_processes() {
    let mut world = World::cluster(&["a"]);
    let line = world.line("a", &["--uses", "5", "--role", "spare"]);
    let file = world.path("line");
    fs::write(&file, format!("{line}\n")).unwrap();
    let sources: [(&str, &[&str]); 3] = [
        ("typed", &[&line]),
        ("file", &["--line-file", file.to_str().unwrap()]),
        ("variable", &[]),
    ];
    for (name, source) in sources {
        let mut command = world.command(name, &["join", "--role", "spare"]);
        command.args(source);
        command.envs(source.is_empty().then_some(("QUORATE_JOIN_LINE", &line)));
        world.spawn(name, command);
        world.until("a", "it has joined", |status| !node(status, name).is_null());
        for list in ["cmdline", "environ"] {
            let shown = fs::read(format!("/proc/{}/{list}", world.process_id(name))).unwrap();
            let shown = String::from_utf8_lossy(&shown);
            assert!(!shown.contains(&line), "the {list} of {name}");
        }
    }
}
