//! `join --wipe` on real directories: no data are lost before the cluster has accepted the node,
//! and no token is used twice.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::ids::Identity;
use quorate::join::driver::JoinError;
use quorate::join::joiner::JoinFailure;
use quorate::join::{JoinLine, Token};
use quorate::membership::Address;
use quorate::node::Node;
use quorate::node::{Invitation, NodeError, Wipe, join};
use quorate::proto::admin::RemoveNodeRequest;
use quorate::proto::join::RoleWanted;
use quorate::storage::data_dir::{Beginning, DirectoryError};

use crate::disk_images::{DiskImages, copy};
use crate::nodes::{config, until};

const TIMEOUT: Duration = Duration::from_secs(30);

async fn founded(directory: PathBuf, name: &str) -> Node {
    let node = Node::start(config(directory, name), Beginning::Usual)
        .await
        .unwrap();
    until("it leads", || node.handle().own_status().is_some()).await;
    node
}

/// A directory of another cluster, whose node does not run.
async fn of_another_cluster(directory: &Path) {
    Node::stop(founded(directory.to_owned(), "old").await).await;
}

async fn line(node: &Node, uses: u32) -> JoinLine {
    let invitation = Invitation {
        ttl: Duration::from_secs(600),
        uses,
        role: RoleWanted::Spare,
        name: String::new(),
    };
    node.handle().invite(invitation).await.unwrap().0
}

async fn join_wiping(directory: &Path, line: &JoinLine) -> Result<Identity, NodeError> {
    join_as_b(directory, line, Wipe::Everything).await
}

async fn join_as_b(directory: &Path, line: &JoinLine, wipe: Wipe) -> Result<Identity, NodeError> {
    let config = config(directory.to_owned(), "b");
    let (line, role) = (line.clone(), RoleWanted::Spare);
    join(&config, line, role, wipe, TIMEOUT).await
}

/// Every file below a directory except the lock.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path));
        } else if !path.ends_with("lock") {
            all.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    all
}

fn members(node: &Node) -> usize {
    node.handle().newest_view().members.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_that_is_of_no_use_costs_no_data() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("b");
    of_another_cluster(&directory).await;
    let member = founded(parent.path().join("a"), "a").await;
    let good = line(&member, 1).await;
    let before = files(&directory);

    let mut made_up = good.clone();
    made_up.token = Token::from_secret([7; 32]);
    let refused = join_wiping(&directory, &made_up).await.unwrap_err();
    let is_refused = matches!(
        &refused,
        NodeError::Join(JoinError::Failed(JoinFailure::Refused { .. }))
    );
    assert!(is_refused, "{refused}");
    assert!(before == files(&directory), "a refusal changed something");

    let mut nowhere = good.clone();
    nowhere.addresses = vec![Address::parse("127.0.0.1:1").unwrap()];
    let (config, wipe) = (config(directory.clone(), "b"), Wipe::Everything);
    let timeout = Duration::from_millis(200);
    let failed = join(&config, nowhere, RoleWanted::Any, wipe, timeout).await;
    assert!(failed.is_err());
    assert!(before == files(&directory), "silence changed something");

    let identity = join_wiping(&directory, &good).await.unwrap();
    assert_eq!(identity.cluster, member.identity().cluster);
    let after = files(&directory);
    let names: Vec<_> = after.keys().filter_map(|path| path.file_name()).collect();
    assert_eq!(
        names,
        ["identity.json", "members.view", "node.crt", "node.key"]
    );
    Node::stop(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_line_again_goes_on_and_a_removed_node_begins_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("b");
    of_another_cluster(&directory).await;
    let member = founded(parent.path().join("a"), "a").await;
    let once = line(&member, 1).await;
    let first = join_wiping(&directory, &once).await.unwrap();
    let again = join_wiping(&directory, &once).await.unwrap();
    assert_eq!((first, members(&member)), (again, 2));
    // A member that has lost `identity.json` is still that member.
    std::fs::remove_file(directory.join("identity.json")).unwrap();
    assert_eq!(join_wiping(&directory, &once).await.unwrap(), first);

    let request = RemoveNodeRequest {
        strict: false,
        node: "b".to_owned(),
        force: true,
    };
    member.handle().remove(request).await.unwrap();
    let next = line(&member, 1).await;
    let refused = join_as_b(&directory, &next, Wipe::Refuse).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("is no member any more"), "{refused}");
    let second = join_wiping(&directory, &next).await.unwrap();
    assert_ne!(first.node, second.node);
    assert_eq!(members(&member), 2);
    Node::stop(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_puts_no_new_key_beside_the_data_of_a_damaged_identity() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("b");
    of_another_cluster(&directory).await;
    let member = founded(parent.path().join("a"), "a").await;
    let line = line(&member, 1).await;
    for lost in ["members.view", "identity.json"] {
        std::fs::remove_file(directory.join(lost)).unwrap();
        let before = files(&directory);
        let refused = join_as_b(&directory, &line, Wipe::Refuse).await;
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("quorate start --existing"), "{refused}");
        assert!(before == files(&directory), "a refusal changed something");
    }
    assert_eq!(members(&member), 1);
    Node::stop(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_makes_no_spare_of_a_voter_that_has_lost_its_identity_file() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("b");
    let voter = founded(directory.clone(), "b").await;
    let line = line(&voter, 1).await;
    Node::stop(voter).await;
    std::fs::remove_file(directory.join("identity.json")).unwrap();
    let refused = join_as_b(&directory, &line, Wipe::Refuse).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("quorate start --existing"), "{refused}");
    assert!(!directory.join("identity.json").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_left_is_wiped_only_if_the_operator_says_so() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("b");
    of_another_cluster(&directory).await;
    std::fs::rename(
        directory.join("identity.json"),
        directory.join("left.identity.json"),
    )
    .unwrap();
    let member = founded(parent.path().join("a"), "a").await;
    let line = line(&member, 1).await;
    let config = config(directory.clone(), "b");
    let refused = join(
        &config,
        line.clone(),
        RoleWanted::Any,
        Wipe::Refuse,
        TIMEOUT,
    )
    .await;
    let left = matches!(
        refused,
        Err(NodeError::Directory(DirectoryError::Left { .. }))
    );
    assert!(left, "{refused:?}");
    join_wiping(&directory, &line).await.unwrap();
    assert!(!directory.join("left.identity.json").exists());
    Node::stop(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_that_is_cut_off_anywhere_goes_on_with_the_same_line() {
    let parent = tempfile::tempdir().unwrap();
    let (directory, images) = (parent.path().join("b"), parent.path().join("images"));
    of_another_cluster(&directory).await;
    let member = founded(parent.path().join("a"), "a").await;
    let line = line(&member, 1).await;
    let recording = DiskImages::begin(&directory, &images);
    let config = config(directory.clone(), "b");
    let (role, wipe) = (RoleWanted::Spare, Wipe::Everything);
    let joined = join(&config, line.clone(), role, wipe, TIMEOUT).await;
    let identity = joined.unwrap();
    let count = recording.end();
    let last = images.join(count.to_string());
    copy(&directory, &last);
    let done = files(&last);
    // At the first copy nothing has been written. That would be another node, which the token does
    // not admit.
    assert!(count > 10, "only {count} cuts");
    for cut in 1..=count {
        let directory = images.join(cut.to_string());
        let again = join_wiping(&directory, &line).await;
        assert_eq!(again.unwrap(), identity, "cut {cut}");
        let names = |files: BTreeMap<PathBuf, Vec<u8>>| -> Vec<_> {
            let names = files.into_keys();
            names
                .map(|path| path.file_name().unwrap().to_owned())
                .collect()
        };
        assert_eq!(names(files(&directory)), names(done.clone()), "cut {cut}");
        assert_eq!(members(&member), 2, "cut {cut}");
    }
    Node::stop(member).await;
}
