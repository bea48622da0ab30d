//! A new cluster from a snapshot file: what it holds, what it refuses, and what remains when the
//! machine loses power in between.

use std::cell::RefCell;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::path::Path;
use std::rc::Rc;

use quorate::etcd_file::{Export, Import, Sealing};
use quorate::ids::Revision;
use quorate::node::Node;
use quorate::node::config::NodeConfig;
use quorate::node::restore::{EncryptedSecrets, RestoreError, Restored, restore};
use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::proto::mvccpb::KeyValue;
use quorate::proto::store::command::Body;
use quorate::proto::store::{LeaseGrant, LogId};
use quorate::state::{self, Durability, State};
use quorate::storage::data_dir::Beginning;
use quorate::storage::sqlite::{Databases, OpenMode};
use quorate::tls::secrets_key::SecretsKey;

use crate::disk_images::DiskImages;
use crate::nodes::{self, until};

/// More than a position of history can hold.
const BUMP: i64 = 1 << 52;
/// The revision of the file that these tests restore.
const REVISION: i64 = 3;

/// A snapshot of a Kubernetes cluster with one object, which belongs to a lease.
fn file() -> Vec<u8> {
    file_with("/registry/events/one", "1")
}

fn file_with(object: &'static str, value: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    let place = Databases::new(directory.path(), None);
    let mut state = State::open(&place, OpenMode::CreateIfMissing).unwrap();
    let put = |key: &'static str, lease| {
        Body::Put(PutRequest {
            key: key.into(),
            value: value.to_owned().into(),
            lease,
            ..PutRequest::default()
        })
    };
    let commands = [
        Body::LeaseGrant(LeaseGrant {
            id: 7,
            ttl_seconds: 3600,
        }),
        put(object, 7),
        put("compact_rev_key", 0),
    ];
    let mut batch = state.begin().unwrap();
    for (index, body) in (1..).zip(commands) {
        let command = state::command(body);
        batch
            .apply(LogId { term: 1, index }, Some(&command), None)
            .unwrap();
    }
    batch.commit(Durability::Lazy).unwrap();
    assert_eq!(state.revision().0, REVISION);
    let mut export = Export::new(state.snapshots().versions().unwrap());
    let mut file = Vec::new();
    while let Some(bytes) = export.advance().unwrap() {
        file.extend_from_slice(&bytes);
    }
    file
}

fn config(directory: &Path) -> NodeConfig {
    nodes::config(directory.to_owned(), "one")
}

fn restore_in(directory: &Path, file: &[u8]) -> Result<Restored, RestoreError> {
    let mut import = Import::open(Cursor::new(file), Sealing::Hashed).unwrap();
    restore(
        &config(directory),
        &mut import,
        Some(Revision(REVISION + BUMP)),
        &EncryptedSecrets::Refuse,
    )
}

/// A file that the test can change while it is open.
#[derive(Clone)]
struct Shared(Rc<RefCell<Cursor<Vec<u8>>>>);

impl Read for Shared {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.borrow_mut().read(buffer)
    }
}

impl Seek for Shared {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.borrow_mut().seek(to)
    }
}

async fn get(node: &Node, key: &'static str) -> Option<KeyValue> {
    let request = RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    };
    let readers = node.replica().readers().await.unwrap().unwrap();
    let answer = readers.with(|reader| reader.range(&request)).unwrap();
    answer.kvs.into_iter().next()
}

/// Starts a node on a directory and checks that it has everything.
async fn check(directory: &Path) {
    let started = Node::start(config(directory), Beginning::Existing).await;
    let node = started.unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    until("it leads", || {
        let status = node.handle().own_status();
        status.is_some_and(|status| status.voters.alive == 1)
    })
    .await;
    let object = get(&node, "/registry/events/one").await.unwrap();
    assert_eq!(
        (object.mod_revision, object.version, object.lease),
        (2, 1, 7)
    );
    let compaction = get(&node, "compact_rev_key").await.unwrap();
    assert_eq!(compaction.value, (REVISION + BUMP).to_string());
    assert_eq!((compaction.create_revision, compaction.version), (3, 2));
    assert_eq!(compaction.mod_revision, REVISION + BUMP + 1);
    let put = PutRequest {
        key: "new".into(),
        ..PutRequest::default()
    };
    node.replica().command(Body::Put(put)).await.unwrap();
    Node::stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_the_keys_and_takes_writes() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("data");
    let restored = restore_in(&directory, &file()).unwrap();
    assert_eq!((restored.keys, restored.leases), (2, 1));
    check(&directory).await;
    // And again after an ordinary stop.
    let node = Node::start(config(&directory), Beginning::Existing).await;
    let node = node.unwrap();
    assert!(get(&node, "new").await.is_some());
    Node::stop(node).await;

    let refused = restore_in(&directory, &file()).unwrap_err();
    assert!(
        matches!(refused, RestoreError::Inhabited { .. }),
        "{refused}"
    );
}

#[test]
fn a_restore_that_fails_leaves_the_directory_as_it_was() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("data");
    let file = Shared(Rc::new(RefCell::new(Cursor::new(file()))));
    let mut import = Import::open(file.clone(), Sealing::Hashed).unwrap();
    // The file changes after it was checked.
    file.0.borrow_mut().get_mut().fill(0);
    let refused = restore(
        &config(&directory),
        &mut import,
        Some(Revision(REVISION + BUMP)),
        &EncryptedSecrets::Refuse,
    )
    .unwrap_err();
    assert!(matches!(refused, RestoreError::File(_)), "{refused}");
    assert!(!directory.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_is_cut_off_anywhere_begins_anew_or_is_whole() {
    let parent = tempfile::tempdir().unwrap();
    let (directory, images) = (parent.path().join("data"), parent.path().join("images"));
    std::fs::create_dir(&directory).unwrap();
    let recording = DiskImages::begin(&directory, &images);
    restore_in(&directory, &file()).unwrap();
    let count = recording.end();
    assert!(count > 4, "{count}");
    let mut refused = 0;
    for cut in 0..count {
        let directory = images.join(cut.to_string());
        let started = Node::start(config(&directory), Beginning::Existing).await;
        match started {
            Ok(node) => {
                Node::stop(node).await;
                check(&directory).await;
            }
            Err(error) => {
                refused += 1;
                let usual = Node::start(config(&directory), Beginning::Usual).await;
                assert!(usual.is_err(), "cut {cut} starts empty after {error}");
                restore_in(&directory, &file()).unwrap();
                check(&directory).await;
            }
        }
    }
    assert!(refused > 2, "{refused} of {count}");
    check(&directory).await;
}

#[test]
fn encrypted_secrets_are_restored_only_with_their_key() {
    let (home, key) = (tempfile::tempdir().unwrap(), SecretsKey::generate());
    let value = format!("k8s:enc:secretbox:v1:{}:x", key.name());
    let file = file_with("/registry/secrets/default/one", &value);
    let keys = |name, secrets| {
        let mut import = Import::open(Cursor::new(&file), Sealing::Hashed).unwrap();
        restore(
            &config(&home.path().join(name)),
            &mut import,
            None,
            &secrets,
        )
        .map(|it| it.keys)
    };
    for wrong in [
        EncryptedSecrets::Refuse,
        EncryptedSecrets::Open(SecretsKey::generate()),
    ] {
        assert!(matches!(
            keys("a", wrong),
            Err(RestoreError::LacksKey { count: 1, .. })
        ));
        assert!(!home.path().join("a").exists());
    }
    assert_eq!(keys("a", EncryptedSecrets::Open(key.clone())).unwrap(), 2);
    assert!(home.path().join("a/kubernetes").join(key.file()).exists());
    assert_eq!(keys("b", EncryptedSecrets::Delete).unwrap(), 1);
}
