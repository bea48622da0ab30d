//! Group commit, reads in pieces, and the orderly end of a log.

use futures_util::{StreamExt as _, TryStreamExt as _};
use openraft::storage::{IOFlushed, RaftLogReader as _, RaftLogStorage as _};

use super::storage::READ_BYTES;
use super::*;
use crate::raft::log::segments::tests::{create, flip, inspect};
use crate::raft::log::segments::{Piggyback, Step};
use crate::raft::types::{Payload, log_id};

fn entry(index: u64) -> Entry {
    Entry {
        log_id: log_id(1, index),
        payload: Payload::default(),
    }
}

#[tokio::test]
async fn positions_of_peers_since_the_last_write_outlive_an_orderly_end() {
    let directory = tempfile::tempdir().unwrap();
    let databases = Databases::new(directory.path(), None);
    let position = |index| PeerPosition {
        term: 1,
        last: (1, index),
    };
    let mut log = Log::open(&databases, OpenMode::CreateIfMissing, NodeId(1))
        .await
        .unwrap();
    log.remember(NodeId(2), position(1));
    log.save_vote(&Vote::new(1, NodeId(1))).await.unwrap();
    log.save_vote(&Vote::new(2, NodeId(1))).await.unwrap();
    // A committed id counts only as far as there are entries.
    let entries: Vec<Entry> = (0..6).map(entry).collect();
    log.append(entries, IOFlushed::noop()).await.unwrap();
    log.save_committed(Some(log_id(1, 5))).await.unwrap();
    log.wait_durable(5).await.unwrap();
    // No other write carries this position to the disk.
    log.remember(NodeId(2), position(7));
    log.flush().await.unwrap();
    let on_disk = inspect(directory.path()).contents;
    assert_eq!(on_disk.peer_positions, [(NodeId(2), position(7))]);
    assert_eq!(on_disk.committed, Some(log_id(1, 5)));
    assert_eq!(on_disk.vote, Some(Vote::new(2, NodeId(1))));
    // The queued purge is carried out even though nothing else is to be written.
    log.purge(log_id(1, 3)).await.unwrap();
    log.flush().await.unwrap();
    let on_disk = inspect(directory.path()).contents;
    assert_eq!(on_disk.purged, Some(log_id(1, 3)));
}

/// The read meets a flipped bit only after it has returned the first pieces. This shows that it
/// reads them without the rest.
#[tokio::test]
async fn entries_to_apply_are_read_in_pieces() {
    let directory = tempfile::tempdir().unwrap();
    let databases = Databases::new(directory.path(), None);
    let mut segment_log = create(&databases);
    let large = |index| Entry {
        payload: Payload {
            command: Some(vec![index as u8; READ_BYTES / 2].into()),
            membership: None,
        },
        ..entry(index)
    };
    let entries: Vec<Entry> = (1..10).map(large).collect();
    segment_log
        .write(&[Step::Append(entries.clone())], &Piggyback::default())
        .unwrap();
    drop(segment_log);
    let mut log = Log::open(&databases, OpenMode::MustExist, NodeId(1))
        .await
        .unwrap();
    let whole: Vec<Entry> = log
        .entries_stream(1..100)
        .await
        .try_collect()
        .await
        .unwrap();
    assert_eq!(whole, entries);

    flip(directory.path(), &[7; 100]);
    let stream = log.entries_stream(1..=9).await;
    let read: Vec<_> = stream.map_ok(|entry| entry.log_id.index).collect().await;
    let (damaged, sound) = read.split_last().unwrap();
    let sound: Vec<u64> = sound.iter().map(|index| *index.as_ref().unwrap()).collect();
    assert_eq!(sound, (1..7).collect::<Vec<_>>());
    let damaged = damaged.as_ref().unwrap_err().to_string();
    assert!(damaged.contains("entry 7 fails its checksum"), "{damaged}");
}

#[tokio::test]
async fn entries_wait_for_the_disk_until_they_are_on_it() {
    let directory = tempfile::tempdir().unwrap();
    let databases = Databases::new(directory.path(), None);
    let mut log = Log::open(&databases, OpenMode::CreateIfMissing, NodeId(1))
        .await
        .unwrap();
    let waiting = log.unwritten();
    // On one thread the writer cannot run before the test awaits something.
    let entries: Vec<Entry> = (0..6).map(entry).collect();
    let bytes: usize = entries.iter().map(|entry| entry.payload.weight()).sum();
    log.append(entries, IOFlushed::noop()).await.unwrap();
    assert_eq!(waiting.load(Ordering::Relaxed), bytes);
    assert!(bytes > 0);
    log.save_vote(&Vote::new(1, NodeId(1))).await.unwrap();
    assert_eq!(waiting.load(Ordering::Relaxed), 0);
}

/// Tests group commit. Each batch takes a block, so few bytes show that appends shared batches.
#[tokio::test]
async fn queued_appends_are_written_in_one_batch() {
    let directory = tempfile::tempdir().unwrap();
    let databases = Databases::new(directory.path(), None);
    let mut log = Log::open(&databases, OpenMode::CreateIfMissing, NodeId(1))
        .await
        .unwrap();
    for index in 0..200 {
        log.append([entry(index)], IOFlushed::noop()).await.unwrap();
    }
    log.save_vote(&Vote::new(1, NodeId(1))).await.unwrap();
    let bytes = inspect(directory.path()).contents.bytes;
    assert!((1..200 * 1024).contains(&bytes), "{bytes}");
}
