use super::*;
use crate::ids::{ClusterId, Epoch, Identity, LogIndex, NodeId};
use crate::runtime::{self, std_disk::StdDisk};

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
        outdated: false,
    }
}

fn directory(parent: &tempfile::TempDir) -> Directory {
    Directory::new(runtime::disk(), parent.path().join("data"))
}

fn settled(parent: &tempfile::TempDir) -> Directory {
    let directory = directory(parent);
    drop(directory.enter().unwrap());
    StdDisk
        .write(&directory.path().join("log.db"), b"", Access::Private)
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
    StdDisk.remove(&directory.path().join("log.db")).unwrap();
    assert!(matches!(
        directory.inspect(Beginning::Usual),
        Err(DirectoryError::LogMissing { .. })
    ));
    let newer = br#"{"format": 2, "something": "else"}"#;
    StdDisk
        .write(&directory.path().join(IDENTITY), newer, Access::Public)
        .unwrap();
    assert!(matches!(
        directory.inspect(Beginning::Usual),
        Err(DirectoryError::Future { found: 2, .. })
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
    let outdated = NodeRecord {
        outdated: true,
        ..record()
    };
    directory.write_identity(&outdated).unwrap();
    refusals.push(refusal());
    directory.write_identity(&record()).unwrap();
    StdDisk
        .remove(&directory.path().join(LOG_DATABASE))
        .unwrap();
    refusals.push(refusal());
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
    drop(directory.enter().unwrap());
    let write = |file: &str| {
        let path = directory.path().join(file);
        StdDisk.write(&path, b"", Access::Private).unwrap();
    };
    let refusal = || directory.inspect(Beginning::Usual).unwrap_err().to_string();
    let cut_off = format!("{JOIN_ATTEMPT}.new");
    for file in [JOIN_ATTEMPT, &cut_off, MEMBER_VIEW] {
        write(file);
        assert!(refusal().contains("line again"), "{}", refusal());
        StdDisk.remove(&directory.path().join(file)).unwrap();
    }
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
fn interrupted_creation_of_a_cluster_begins_anew() {
    let parent = tempfile::tempdir().unwrap();
    let directory = directory(&parent);
    let put = |file: &str| {
        let path = directory.path().join(file);
        StdDisk.write(&path, b"", Access::Private).unwrap();
    };
    let names = || StdDisk.list(directory.path()).unwrap();
    for _ in 0..2 {
        drop(directory.begin(Founding::Start).unwrap());
        assert_eq!(names(), [IDENTITY, LOCK]);
        put(CA_KEY);
        put(LOG_DATABASE);
    }
    for founding in [Founding::Start, Founding::Bootstrap, Founding::Restore] {
        drop(directory.begin(founding).unwrap());
        let refused = directory.inspect(Beginning::Usual).unwrap_err();
        let command = format!("`{}`", founding.command());
        assert!(refused.to_string().contains(&command), "{refused}");
    }
    put(CA_KEY);
    directory.clear_unfinished().unwrap();
    assert_eq!(names(), [LOCK]);
    drop(directory.begin(Founding::Start).unwrap());
    directory.write_identity(&record()).unwrap();
    put(LOG_DATABASE);
    directory.clear_unfinished().unwrap();
    assert_eq!(names(), [IDENTITY, LOCK, LOG_DATABASE], "it is finished");
    let refused = directory.inspect(Beginning::Existing);
    assert_eq!(refused.unwrap(), Some(record()));
    let used = directory.begin(Founding::Start);
    assert!(matches!(used, Err(DirectoryError::InUse { .. })));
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
    assert!(!directory.is_settled().unwrap());
    assert_eq!(directory.look_before_join().unwrap(), Before::Directory);
    directory.wipe().unwrap();
    assert_eq!(StdDisk.list(directory.path()).unwrap(), ["lock"]);
}

#[test]
fn no_node_starts_where_a_recovery_was_cut_off() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    assert_eq!(directory.begin_recovery(2).unwrap(), 2);
    let refused = directory.inspect(Beginning::Existing).unwrap_err();
    assert!(refused.to_string().contains("quorate recover"), "{refused}");
    assert_eq!(directory.look(Beginning::Existing).unwrap(), Some(record()));
    assert_eq!(directory.begin_recovery(0).unwrap(), 2, "it is remembered");
    directory.end_recovery().unwrap();
    assert!(directory.inspect(Beginning::Existing).unwrap().is_some());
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
        directory.inspect(Beginning::Existing),
        Err(DirectoryError::LogMissing { .. })
    ));
}

#[test]
fn what_was_found_outdated_stays_refused_until_another_node_lives_there() {
    let parent = tempfile::tempdir().unwrap();
    let directory = settled(&parent);
    let outdated = NodeRecord {
        outdated: true,
        ..record()
    };
    directory.write_identity(&outdated).unwrap();
    for _ in 0..2 {
        let refused = directory.inspect(Beginning::Existing);
        assert!(matches!(refused, Err(DirectoryError::Outdated { .. })));
    }
    assert_eq!(
        directory.look(Beginning::Existing).unwrap(),
        Some(outdated),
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
