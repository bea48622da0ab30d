use super::*;
use crate::ids::{ClusterId, Epoch, Identity, LogIndex, NodeId};
use crate::runtime::{self, std_disk::StdDisk};
use crate::storage::file_names::JOIN_ATTEMPT;

fn record() -> NodeRecord {
    let identity = Identity {
        cluster: ClusterId(u64::MAX),
        epoch: Epoch(0),
        node: NodeId(0xa1),
    };
    NodeRecord {
        identity,
        name: "one".to_owned(),
        holds_log: true,
        elects_from: LogIndex(7),
        unfit: None,
    }
}

fn directory(parent: &tempfile::TempDir) -> Directory {
    Directory::new(runtime::disk(), parent.path().join("data"))
}

fn put(directory: &Directory, file: &str) {
    StdDisk.create_directory(directory.path()).unwrap();
    let path = directory.path().join(file);
    StdDisk.write(&path, b"", Access::Private).unwrap();
}

/// Writes the least content that a node with a log has.
fn fill(staged: &Directory) -> Result<(NodeRecord, ()), DirectoryError> {
    put(staged, MEMBER_VIEW);
    put(staged, LOG_HEAD);
    Ok((record(), ()))
}

fn settled(parent: &tempfile::TempDir) -> Directory {
    let directory = directory(parent);
    drop(directory.enter().unwrap());
    StdDisk
        .write(&directory.path().join(LOG_HEAD), b"", Access::Private)
        .unwrap();
    directory.write_identity(&record()).unwrap();
    directory
}

#[test]
fn a_cluster_is_made_only_where_nothing_is_or_on_demand() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    assert!(directory.inspect(Beginning::Usual).unwrap().is_none());
    assert!(directory.inspect(Beginning::Bootstrap).unwrap().is_none());
    assert!(matches!(
        directory.inspect(Beginning::Existing),
        Err(DirectoryError::Missing { .. })
    ));
    StdDisk.create_directory(directory.path()).unwrap();
    assert!(matches!(
        directory.inspect(Beginning::Usual),
        Err(DirectoryError::Empty { .. })
    ));
    assert!(matches!(
        directory.inspect(Beginning::Existing),
        Err(DirectoryError::Empty { .. })
    ));
    assert!(directory.inspect(Beginning::Bootstrap).unwrap().is_none());
    // A first start that was interrupted at once has left the lock.
    drop(directory.enter().unwrap());
    let refused = directory.inspect(Beginning::Usual);
    assert!(matches!(refused, Err(DirectoryError::Empty { .. })));
    assert!(directory.inspect(Beginning::Bootstrap).unwrap().is_none());
}

#[test]
fn a_used_directory_is_gone_on_with_and_never_made_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    assert_eq!(directory.inspect(Beginning::Usual).unwrap(), Some(record()));
    assert_eq!(
        directory.inspect(Beginning::Existing).unwrap(),
        Some(record())
    );
    assert!(matches!(
        directory.inspect(Beginning::Bootstrap),
        Err(DirectoryError::Inhabited { .. })
    ));
}

#[test]
fn a_missing_log_a_foreign_directory_and_a_newer_format_are_refused() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    StdDisk.remove(&directory.path().join(LOG_HEAD)).unwrap();
    assert!(matches!(
        directory.require_log(),
        Err(DirectoryError::LogMissing { .. })
    ));
    let newer = br#"{"format": 2, "something": "else"}"#;
    StdDisk
        .write(&directory.path().join(IDENTITY), newer, Access::Public)
        .unwrap();
    assert!(matches!(
        directory.inspect(Beginning::Usual),
        Err(DirectoryError::OtherFormat { found: 2, .. })
    ));
}

/// No error message may advise the operator to delete the databases, even if `identity.json` is
/// damaged or missing. They may be the only copy of the data.
#[test]
fn no_error_advises_to_delete_databases() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    let put = |content: &[u8]| {
        let path = directory.path().join(IDENTITY);
        StdDisk.write(&path, content, Access::Public).unwrap();
    };
    let refusal = || directory.inspect(Beginning::Usual).unwrap_err();
    let mut refusals = Vec::new();
    for damaged in [&b""[..], b"{", b"{\"format\": 1}"] {
        put(damaged);
        refusals.push(refusal());
    }
    StdDisk.remove(&directory.path().join(IDENTITY)).unwrap();
    refusals.push(refusal());
    for refused in &refusals {
        let lost = matches!(refused, DirectoryError::IdentityLost { .. });
        assert!(lost, "{refused}");
    }
    let copy = NodeRecord {
        unfit: Some(Unfit::SecondCopy),
        ..record()
    };
    directory.write_identity(&copy).unwrap();
    refusals.push(refusal());
    directory.write_identity(&record()).unwrap();
    StdDisk.remove(&directory.path().join(LOG_HEAD)).unwrap();
    refusals.push(directory.require_log().unwrap_err());
    for refused in refusals {
        let text = refused.to_string();
        let deletes = ["wipe", "delete", "remove it", "remove the dir"];
        assert!(!deletes.iter().any(|word| text.contains(word)), "{text}");
        assert!(text.contains("aside"), "{text}");
    }
}

#[test]
fn interrupted_join_is_continued_and_founds_no_cluster() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    // A first start was interrupted here before the join.
    drop(directory.begin(Origin::Start).unwrap());
    let staging = Staging::new(&directory, Origin::Join);
    put(staging.directory(), JOIN_ATTEMPT);
    for beginning in [Beginning::Usual, Beginning::Bootstrap, Beginning::Existing] {
        let refused = directory.inspect(beginning).unwrap_err().to_string();
        assert!(
            refused.contains("`quorate join` was interrupted"),
            "{refused}"
        );
    }
    assert!(!directory.is_vacant().unwrap());
}

#[test]
fn new_file_system_counts_as_empty() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    let made = StdDisk.create_directory(&directory.path().join(LOST_AND_FOUND));
    made.unwrap();
    let refused = directory.inspect(Beginning::Usual);
    assert!(matches!(refused, Err(DirectoryError::Empty { .. })));
    assert!(directory.inspect(Beginning::Bootstrap).unwrap().is_none());
    assert!(directory.is_vacant().unwrap());
    directory.refuse_foreign().unwrap();
}

/// "Name another directory" would found a second cluster there.
#[test]
fn spare_that_has_only_its_key_left_is_told_to_join_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    drop(directory.enter().unwrap());
    let key = directory.path().join(NODE_KEY);
    StdDisk.write(&key, b"", Access::Private).unwrap();
    let refused = directory.inspect(Beginning::Usual).unwrap_err();
    assert!(
        matches!(refused, DirectoryError::NoData { .. }),
        "{refused}"
    );
}

#[test]
fn files_of_another_user_are_given_back_with_chown() {
    let parent = tempfile::tempdir().unwrap();
    let refused = directory(&parent).io(io::ErrorKind::PermissionDenied.into());
    assert!(refused.to_string().contains("chown -R"), "{refused}");
}

#[test]
fn interrupted_creation_of_a_cluster_begins_anew_only_with_the_same_command() {
    for origin in [Origin::Start, Origin::Bootstrap, Origin::Restore] {
        let parent = tempfile::tempdir().unwrap();
        let directory = directory(&parent);
        let (_, staging) = directory.begin(origin).unwrap();
        put(staging.directory(), CA_KEY);
        for beginning in [Beginning::Usual, Beginning::Bootstrap, Beginning::Existing] {
            let found = directory.inspect(beginning);
            if beginning.origin() == Some(origin) {
                assert_eq!(found.unwrap(), None);
            } else {
                let refused = found.unwrap_err().to_string();
                let command = format!("`quorate {}`", origin.command());
                assert!(refused.contains(&command), "{refused}");
            }
        }
        let (lock, staging) = directory.begin(origin).unwrap();
        staging.build(fill).unwrap();
        drop(lock);
        let names = directory.list().unwrap();
        assert_eq!(names, [IDENTITY, LOG_HEAD, MEMBER_VIEW]);
        let found = directory.inspect(Beginning::Existing);
        assert_eq!(found.unwrap(), Some(record()));
        let used = directory.begin(origin);
        assert!(matches!(used, Err(DirectoryError::InUse { .. })));
    }
}

#[test]
fn committed_content_is_never_discarded_and_the_next_start_moves_it_in() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    let (_, staging) = directory.begin(Origin::Start).unwrap();
    fill(staging.directory()).unwrap();
    staging.directory().write_identity(&record()).unwrap();
    staging.discard().unwrap();
    assert!(!directory.is_vacant().unwrap());
    let found = directory.inspect(Beginning::Usual);
    assert_eq!(found.unwrap(), Some(record()));
}

/// A voter that has lost everything looks like this.
#[test]
fn directory_without_data_is_not_taken_for_that_of_a_new_cluster() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    drop(directory.enter().unwrap());
    for file in [CA_KEY, MEMBER_VIEW] {
        let path = directory.path().join(file);
        StdDisk.write(&path, b"", Access::Private).unwrap();
    }
    let refused = directory.inspect(Beginning::Usual).unwrap_err().to_string();
    let (join, found) = (refused.find("join anew"), refused.find("start again"));
    assert!(join.is_some() && join < found, "{refused}");
}

#[test]
fn a_directory_that_a_node_has_left_is_free() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    StdDisk
        .write(&directory.path().join("state.db"), b"data", Access::Private)
        .unwrap();
    StdDisk
        .write(
            &directory.path().join("state.db-wal"),
            b"data",
            Access::Private,
        )
        .unwrap();
    directory.vacate().unwrap();
    let kept = StdDisk.list(directory.path()).unwrap();
    assert_eq!(
        kept,
        [
            "left.identity.json",
            "left.state.db",
            "left.state.db-wal",
            "lock"
        ]
    );
    let refused = directory.inspect(Beginning::Usual).unwrap_err();
    assert!(
        matches!(&refused, DirectoryError::Left { name, .. } if name == "one"),
        "{refused}"
    );
    assert!(directory.refuse_left().is_err());
    directory.refuse_foreign().unwrap();
    Staging::new(&directory, Origin::Join).build(fill).unwrap();
    let names = directory.list().unwrap();
    assert_eq!(names, [IDENTITY, LOG_HEAD, MEMBER_VIEW]);
}

#[test]
fn node_starts_as_it_was_beside_uncommitted_content_and_keeps_only_that_of_a_join() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    for origin in [Origin::Recover, Origin::Join] {
        fill(Staging::new(&directory, origin).directory()).unwrap();
    }
    let found = directory.inspect(Beginning::Existing);
    assert_eq!(found.unwrap(), Some(record()));
    drop(directory.enter().unwrap());
    let names = directory.list().unwrap();
    assert_eq!(names, [IDENTITY, LOG_HEAD, "staging.join"]);
}

#[test]
fn a_spare_has_no_log_to_miss() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    let spare = NodeRecord {
        holds_log: false,
        ..record()
    };
    directory.write_identity(&spare).unwrap();
    directory.remove_stores().unwrap();
    assert_eq!(directory.inspect(Beginning::Existing).unwrap(), Some(spare));
    directory.write_identity(&record()).unwrap();
    assert!(matches!(
        directory.require_log(),
        Err(DirectoryError::LogMissing { .. })
    ));
}

#[test]
fn second_copy_stays_refused_until_another_node_lives_there() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    let copy = NodeRecord {
        unfit: Some(Unfit::SecondCopy),
        ..record()
    };
    directory.write_identity(&copy).unwrap();
    for _ in 0..2 {
        let refused = directory.inspect(Beginning::Existing);
        assert!(matches!(refused, Err(DirectoryError::Unfit { .. })));
    }
    assert_eq!(
        directory.look(Beginning::Existing).unwrap(),
        Some(copy),
        "a recovery judges by itself"
    );
    directory.write_identity(&record()).unwrap();
    assert!(directory.inspect(Beginning::Existing).is_ok());
}

#[test]
fn one_process_at_a_time() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    let held = directory.enter().unwrap();
    assert!(matches!(
        directory.enter(),
        Err(DirectoryError::InUse { .. })
    ));
    drop(held);
    directory.enter().unwrap();
}
