//! If a recovery is interrupted anywhere, the directory starts as it was or as it was to become.
//!
//! `disk_images` copies the data directory before each change, so there is a copy for every moment
//! at which the machine could lose power.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::node::config::NodeConfig;
use quorate::node::recover::{RecoverError, Recovered, StoppedNode};
use quorate::node::{self, Node};
use quorate::node::{Invitation, NodeError, Wipe};
use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::proto::join::RoleWanted;
use quorate::proto::store::command::Body;
use quorate::raft::log::segments::{Piggyback, SegmentLog, Step};
use quorate::raft::types;
use quorate::runtime;
use quorate::runtime::WallTime;
use quorate::state::{Reader, State};
use quorate::storage::data_dir::{Beginning, Directory, NodeRecord, Unfit};
use quorate::storage::sqlite::{Databases, OpenMode};
use quorate::storage::staging::before_recovery;
use quorate::tls::validity::{AUTHORITY_LIFE, NODE_LIFE};

use crate::disk_images::{self, DiskImages, copy};
use crate::nodes::{self, until};

fn config(directory: &Path) -> NodeConfig {
    let name = directory.file_name().unwrap().to_str().unwrap();
    nodes::config(directory.to_owned(), name)
}

async fn leads(node: &Node) {
    until("it leads", || {
        node.handle()
            .own_status()
            .is_some_and(|status| status.voters.alive == 1)
    })
    .await;
}

async fn value(node: &Node) -> (i64, Option<Vec<u8>>) {
    let request = RangeRequest {
        key: "key".into(),
        ..RangeRequest::default()
    };
    let readers = node.replica().readers().await.unwrap().unwrap();
    let response = readers.with(|reader| reader.range(&request)).unwrap();
    let revision = response.header.map_or(0, |header| header.revision);
    (revision, response.kvs.first().map(|kv| kv.value.to_vec()))
}

/// The only voter of a cluster, with some data, after two other members are gone.
async fn survivor(parent: &Path) -> PathBuf {
    let directory = parent.join("survivor");
    let node = Node::start(config(&directory), Beginning::Usual)
        .await
        .unwrap();
    leads(&node).await;
    let put = PutRequest {
        key: "key".into(),
        value: "value".into(),
        ..PutRequest::default()
    };
    node.replica().command(Body::Put(put)).await.unwrap();
    for name in ["b", "c"] {
        let invitation = Invitation {
            ttl: Duration::from_secs(60),
            uses: 1,
            role: RoleWanted::Spare,
            name: String::new(),
        };
        let (line, _) = node.handle().invite(invitation).await.unwrap();
        let config = config(&parent.join(name));
        let timeout = Duration::from_secs(30);
        node::join(&config, line, RoleWanted::Spare, Wipe::Refuse, timeout)
            .await
            .unwrap();
    }
    Node::stop(node).await;
    directory
}

/// Starts a node on the directory, checks its data, and returns its epoch and revision.
async fn start(directory: &Path) -> (u64, i64) {
    let started = Node::start(config(directory), Beginning::Existing).await;
    let node = started.unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    leads(&node).await;
    let epoch = node.identity().epoch.0;
    let (revision, value) = value(&node).await;
    assert_eq!(value.as_deref(), Some(&b"value"[..]));
    Node::stop(node).await;
    (epoch, revision)
}

async fn every_cut_leaves_the_old_node_or_the_new(signer: bool) {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    if !signer {
        std::fs::remove_file(directory.join("ca.key")).unwrap();
    }
    let images = parent.path().join("images");
    let stopped = disk_images::with_disk(|| examine(&directory)).unwrap();
    let recording = DiskImages::begin(&directory, &images);
    let recovered = stopped.recover(None).unwrap();
    let count = recording.end();
    assert_eq!(recovered.new_authority, !signer);
    copy(&directory, &images.join(count.to_string()));
    let mut old = 0;
    for cut in 0..=count {
        let directory = images.join(cut.to_string());
        if !directory.join("staging.recover/identity.json").exists() && cut == old {
            old += 1;
            let again = parent.path().join(format!("again-{cut}"));
            copy(&directory, &again);
            assert_eq!(start(&directory).await.0, 1, "cut {cut}");
            assert_eq!(recover(&again).epoch.0, start(&again).await.0, "cut {cut}");
        } else {
            let (epoch, revision) = start(&directory).await;
            assert_eq!(epoch, recovered.epoch.0, "cut {cut}");
            assert!(revision > 1_000_000_000);
            let kept = before_recovery(&directory, recovered.epoch);
            assert!(!kept.join("ca.key").exists());
            assert_eq!(start(&kept).await.0, 1, "cut {cut}");
        }
        assert!(!directory.join("staging.recover").exists(), "cut {cut}");
    }
    assert!(old > 4 && count - old > 12, "{old} of {count} cuts are old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_that_is_cut_off_anywhere_leaves_the_old_node_or_the_new() {
    every_cut_leaves_the_old_node_or_the_new(true).await;
    every_cut_leaves_the_old_node_or_the_new(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_without_room_for_a_second_state_says_so_and_changes_nothing() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    let refused =
        disk_images::with_free_bytes(1 << 20, || examine(&directory).unwrap().recover(None));
    let refused = refused.unwrap_err().to_string();
    let expected = "needs 5 MiB of free disk space, and 1 MiB are free";
    assert!(refused.contains(expected), "{refused}");
    assert_eq!(start(&directory).await.0, 1);
}

fn examine(directory: &Path) -> Result<StoppedNode, RecoverError> {
    StoppedNode::examine(Directory::new(runtime::disk(), directory.to_owned()), None)
}

fn recover(directory: &Path) -> Recovered {
    examine(directory).unwrap().recover(None).unwrap()
}

/// Changes the log of a stopped node. `step` is made of the last entry's term and index.
fn change_log(directory: &Path, step: impl FnOnce(u64, u64) -> Step) {
    let place = Databases::new(directory, None);
    let record = Directory::new(runtime::disk(), directory.to_owned()).look(Beginning::Existing);
    let node = record.unwrap().unwrap().identity.node;
    let opened = SegmentLog::open(runtime::disk(), &place, OpenMode::MustExist, node);
    let (mut segment_log, contents) = opened.unwrap();
    let last = contents.last.unwrap();
    let step = step(types::term_of(&last), last.index);
    segment_log.write(&[step], &Piggyback::default()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_ends_before_the_log_begins_is_not_recovered() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    change_log(&directory, |term, index| {
        Step::PurgeTo(types::log_id(term, index + 10))
    });
    let refused = examine(&directory).err();
    assert!(
        matches!(refused, Some(RecoverError::Hole { .. })),
        "{refused:?}"
    );
}

/// The state and the entries behind it are all that is needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_is_replaced_by_a_recovery() {
    let parent = tempfile::tempdir().unwrap();
    let whole = survivor(parent.path()).await;
    let extent = |directory: &Path| examine(directory).unwrap().survivor().extent;
    let applied = extent(&whole);
    // The state lacks this entry, so the recovery has to find it behind the damage.
    change_log(&whole, |term, index| {
        Step::Append(vec![types::Entry {
            log_id: types::log_id(term, index + 1),
            payload: types::Payload::default(),
        }])
    });
    let before = extent(&whole);
    for case in ["bit", "block", "header", "head", "file"] {
        let directory = parent.path().join(case);
        copy(&whole, &directory);
        let name = if case == "head" {
            "log.head"
        } else {
            "log.00000001.wal"
        };
        let mut bytes = std::fs::read(directory.join(name)).unwrap();
        match case {
            "bit" => bytes[4 * 4096 + 20] ^= 1,
            "block" => bytes[4 * 4096..5 * 4096].fill(0),
            "header" | "head" => bytes[..20].fill(7),
            _ => bytes.fill(7),
        }
        std::fs::write(directory.join(name), bytes).unwrap();
        let refused = Node::start(config(&directory), Beginning::Existing).await;
        assert!(refused.is_err(), "{case}");
        let found = examine(&directory).unwrap();
        assert!(!found.survivor().can_return);
        let expected = if case == "file" { applied } else { before };
        assert_eq!(found.survivor().extent, expected, "{case}");
        drop(found);
        recover(&directory);
        start(&directory).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_page_of_the_only_copy_loses_nothing_in_a_recovery() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    // A start would rebuild the state from a whole log.
    change_log(&directory, |_, _| Step::PurgeTo(types::log_id(0, 0)));
    let file = directory.join("state.db");
    let connection = rusqlite::Connection::open(&file).unwrap();
    let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'mark'";
    let page: usize = connection.query_row(root, [], |row| row.get(0)).unwrap();
    // Closing moves the write-ahead log into the file.
    drop(connection);
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[(page - 1) * 4096 + 1000] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let refused = Node::start(config(&directory), Beginning::Existing).await;
    let said = refused.err().unwrap().to_string();
    assert!(said.contains("a page fails its checksum"), "{said}");
    assert!(said.contains("run `quorate recover` here"), "{said}");
    assert!(recover(&directory).repaired);
    start(&directory).await;
    assert!(!recover(&directory).repaired);
}

/// As after a crash between the installation of a snapshot and the purge of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_the_log_does_not_show_yet_is_recovered() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    change_log(&directory, |_, index| Step::TruncateFrom(index - 2));
    let recovered = recover(&directory);
    let (epoch, _) = start(&directory).await;
    assert_eq!(epoch, recovered.epoch.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_recoveries_of_one_cluster_can_be_told_apart() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    let other = parent.path().join("other");
    copy(&directory, &other);
    let (one, other) = (recover(&directory), recover(&other));
    assert_ne!(one.epoch, other.epoch);
    assert_ne!(one.revision, other.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_and_damaged_files_of_an_identity_are_made_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    for file in ["identity.json", "members.view", "node.crt", "ca.crt"] {
        let path = directory.join(file);
        std::fs::remove_file(&path).unwrap();
        start(&directory).await;
        std::fs::write(&path, "").unwrap();
        start(&directory).await;
        let mut content = std::fs::read(&path).unwrap();
        assert!(!content.is_empty(), "{file}");
        // A file with a flipped bit may still be readable.
        for place in [content.len() / 4, content.len() * 3 / 4] {
            // A flipped line end would still be white space.
            let place = place + usize::from(content[place] == b'\n');
            content[place] ^= 1;
            std::fs::write(&path, &content).unwrap();
            start(&directory).await;
            let now = std::fs::read(&path).unwrap();
            assert_ne!(now, content, "{file}: byte {place}");
            content = now;
        }
    }
}

/// A disk may lose the renames that ended the first start. The node has served clients since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_start_whose_end_was_lost_does_not_begin_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("lost");
    let served = survivor(parent.path()).await;
    copy(&served, &directory.join("staging.start"));
    std::fs::remove_file(directory.join("staging.start/lock")).unwrap();
    let node = Node::start(config(&directory), Beginning::Usual).await;
    let node = node.unwrap();
    leads(&node).await;
    assert_eq!(value(&node).await.1.as_deref(), Some(&b"value"[..]));
    Node::stop(node).await;

    let empty = parent.path().join("empty");
    std::fs::create_dir_all(empty.join("staging.start")).unwrap();
    let refused = Node::start(config(&empty), Beginning::Existing).await;
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains("was interrupted"), "{refused}");
    let node = Node::start(config(&empty), Beginning::Usual).await;
    Node::stop(node.unwrap()).await;
}

/// All machines were restored from old images, and each of them refuses to start. The message leads
/// to a recovery, which keeps the data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_data_without_newer_ones_are_recovered() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    let place = Directory::new(runtime::disk(), directory.clone());
    let record = place.inspect(Beginning::Existing).unwrap().unwrap();
    let outdated = NodeRecord {
        unfit: Some(Unfit::Outdated),
        ..record
    };
    place.write_identity(&outdated).unwrap();
    let waiting = Node::start(config(&directory), Beginning::Existing)
        .await
        .unwrap();
    assert!(waiting.handle().repairs().is_due && waiting.replica().raft().is_none());
    waiting.stop().await;
    // Otherwise a voter that answers would make `recover` say "start it instead".
    assert!(!examine(&directory).unwrap().survivor().can_return);
    recover(&directory);
    start(&directory).await;
}

/// The join line would expire at once, or never.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_recovery_begins_while_the_clock_is_absurd() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    for absurd in [
        WallTime::from_millis(0),
        runtime::wall() + AUTHORITY_LIFE * 2,
    ] {
        let stopped = examine(&directory).unwrap();
        let refused = disk_images::at_time(absurd, || stopped.recover(None));
        let is_refused = matches!(refused, Err(RecoverError::Node(NodeError::Clock(_))));
        assert!(is_refused, "{refused:?}");
    }
    recover(&directory);
}

/// A spare has no databases that tell whose directory it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_without_its_identity_file_goes_on_as_who_it_was() {
    let parent = tempfile::tempdir().unwrap();
    survivor(parent.path()).await;
    let spare = parent.path().join("b");
    let file = spare.join("identity.json");
    let before = std::fs::read(&file).unwrap();
    for damage in [None, Some("")] {
        match damage {
            None => std::fs::remove_file(&file).unwrap(),
            Some(content) => std::fs::write(&file, content).unwrap(),
        }
        let node = Node::start(config(&spare), Beginning::Existing).await;
        Node::stop(node.unwrap()).await;
        let cut = |file: &[u8]| String::from_utf8_lossy(file).replace(char::is_whitespace, "");
        let (before, after) = (cut(&before), cut(&std::fs::read(&file).unwrap()));
        // The index from which it would stand for election is another.
        let identity = before.split("\"elects_from\"").next();
        assert_eq!(identity, after.split("\"elects_from\"").next());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_without_its_databases_is_not_taken_for_a_spare() {
    let parent = tempfile::tempdir().unwrap();
    let (whole, partial) = (survivor(parent.path()).await, parent.path().join("partial"));
    std::fs::create_dir(&partial).unwrap();
    for name in ["node.key", "node.crt", "ca.key", "ca.crt", "members.view"] {
        std::fs::copy(whole.join(name), partial.join(name)).unwrap();
    }
    let started = Node::start(config(&partial), Beginning::Existing).await;
    assert!(started.is_err());
    assert!(!partial.join("identity.json").exists());
}

/// Whether a file of this name is lost.
type IsLost<'a> = &'a dyn Fn(&str) -> bool;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_alone_is_enough_for_a_recovery() {
    let parent = tempfile::tempdir().unwrap();
    let whole = survivor(parent.path()).await;
    let is_log = |name: &str| name.starts_with("log.");
    let is_database = |name: &str| name.contains(".db") || is_log(name);
    let cases: [(&str, IsLost<'_>); 3] = [
        ("no-log", &|name| is_log(name)),
        ("databases", &|name| !is_database(name)),
        ("state", &|name| !is_database(name) || is_log(name)),
    ];
    for (case, is_lost) in cases {
        let directory = parent.path().join(case);
        copy(&whole, &directory);
        for entry in std::fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() && is_lost(&path.file_name().unwrap().to_string_lossy()) {
                std::fs::remove_file(path).unwrap();
            }
        }
        let refused = Node::start(config(&directory), Beginning::Existing).await;
        let refused = refused.err().unwrap().to_string();
        assert!(refused.contains("quorate recover"), "{refused}");
        drop(examine(&directory).unwrap());
        let again = Node::start(config(&directory), Beginning::Existing).await;
        assert_eq!(again.err().unwrap().to_string(), refused, "it was changed");
        let recovered = recover(&directory);
        assert!(!recovered.line.addresses.is_empty());
        let (epoch, _) = start(&directory).await;
        assert_eq!(epoch, recovered.epoch.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_without_its_key_goes_on_as_a_new_member() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    let before = examine(&directory).unwrap().survivor().record.identity.node;
    std::fs::remove_file(directory.join("node.key")).unwrap();
    let refused = Node::start(config(&directory), Beginning::Existing).await;
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains("node.key"), "{refused}");
    recover(&directory);
    start(&directory).await;
    let after = examine(&directory).unwrap().survivor().record.identity.node;
    assert_ne!(before, after);
}

/// Members accept the admitted key with an expired certificate too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_with_an_expired_certificate_can_return() {
    let parent = tempfile::tempdir().unwrap();
    let directory = survivor(parent.path()).await;
    for later in [NODE_LIFE / 2, NODE_LIFE * 2] {
        let stopped = disk_images::at_time(runtime::wall() + later, || {
            StoppedNode::examine(Directory::new(runtime::disk(), directory.clone()), None)
        });
        assert!(stopped.unwrap().survivor().can_return);
    }
}

/// Copies a directory as it is after a loss of power in the cluster's first seconds: the log is
/// synced, and the state is still empty. `members.view` is lost too.
fn with_empty_state(directory: &Path, case: &str) -> PathBuf {
    let copied = directory.with_file_name(case);
    copy(directory, &copied);
    for name in ["state.db", "state.db-wal", "state.db-shm", "members.view"] {
        let _ = std::fs::remove_file(copied.join(name));
    }
    let place = Databases::new(&copied, None);
    drop(State::open(&place, OpenMode::CreateIfMissing).unwrap());
    copied
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_knows_the_members_that_only_the_log_has() {
    let parent = tempfile::tempdir().unwrap();
    let directory = with_empty_state(&survivor(parent.path()).await, "behind");
    for _ in 0..2 {
        let found = examine(&directory).unwrap();
        assert_eq!(found.survivor().others.len(), 2);
        assert!(found.survivor().revision > 1, "the log has writes");
        drop(found);
        let databases = Directory::new(runtime::disk(), directory.clone()).databases();
        let state = State::open(&databases, OpenMode::MustExist).unwrap();
        assert_eq!(state.revision().0, 1, "the state was changed");
    }
    recover(&directory);
    start(&directory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_node_starts_without_its_view_before_the_state_names_the_cluster() {
    let parent = tempfile::tempdir().unwrap();
    let whole = survivor(parent.path()).await;
    let node = start_until_it_has(&with_empty_state(&whole, "behind"), 3).await;
    assert_eq!(value(&node).await.1.as_deref(), Some(&b"value"[..]));
    Node::stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_node_whose_log_names_no_cluster_is_told_to_start_and_does() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("first");
    let node = Node::start(config(&directory), Beginning::Usual).await;
    Node::stop(node.unwrap()).await;
    let directory = with_empty_state(&directory, "early");
    // Only Raft's own first entry was written.
    change_log(&directory, |_, _| Step::TruncateFrom(1));
    let refused = examine(&directory).err().unwrap().to_string();
    assert!(
        refused.contains("created the cluster, start it"),
        "{refused}"
    );
    assert!(refused.ends_with("--other first=0:0"), "{refused}");
    Node::stop(start_until_it_has(&directory, 1).await).await;
}

/// The other members are down, so the node has to find its own row in its log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_just_joined_starts_without_its_view() {
    let parent = tempfile::tempdir().unwrap();
    let first = Node::start(config(&parent.path().join("a")), Beginning::Usual).await;
    let first = first.unwrap();
    leads(&first).await;
    let invitation = Invitation {
        ttl: Duration::from_secs(60),
        uses: 1,
        role: RoleWanted::Any,
        name: String::new(),
    };
    let (line, _) = first.handle().invite(invitation).await.unwrap();
    let joined = config(&parent.path().join("b"));
    let timeout = Duration::from_secs(30);
    let joining = node::join(&joined, line, RoleWanted::Any, Wipe::Refuse, timeout);
    joining.await.unwrap();
    Node::stop(start_until_it_has(&joined.data_dir, 2).await).await;
    Node::stop(first).await;

    let directory = with_empty_state(&joined.data_dir, "behind");
    let node = Node::start(config(&directory), Beginning::Existing).await;
    Node::stop(node.unwrap()).await;
    assert!(directory.join("members.view").exists());
}

/// Starts a node, and waits until its state has so many members.
async fn start_until_it_has(directory: &Path, members: usize) -> Node {
    let node = Node::start(config(directory), Beginning::Existing).await;
    let node = node.unwrap();
    until("its state has the members", || {
        let reader = Reader::open(&Databases::new(directory, None));
        let roster = reader.and_then(|reader| reader.roster());
        roster.is_ok_and(|roster| roster.members.len() == members)
    })
    .await;
    node
}
