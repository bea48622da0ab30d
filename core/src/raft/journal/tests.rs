use super::*;

fn databases(directory: &tempfile::TempDir) -> Databases {
    Databases::new(directory.path(), None)
}

fn entry(term: u64, index: u64) -> Entry {
    let command = Some(Bytes::from(format!("command {index}")));
    Entry {
        log_id: types::log_id(term, index),
        payload: Payload {
            command,
            membership: None,
        },
    }
}

fn entries(term: u64, range: Range<u64>) -> Step {
    Step::Append(range.map(|index| entry(term, index)).collect())
}

#[test]
fn opening_finds_everything_that_was_written() {
    let directory = tempfile::tempdir().unwrap();
    let (mut journal, contents) =
        Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
    assert_eq!((contents.vote, contents.last), (None, None));
    let position = PeerPosition {
        term: 2,
        last: (1, 7),
    };
    let piggyback = Piggyback {
        committed: Some(types::log_id(1, 5)),
        peer_positions: vec![(NodeId(u64::MAX), position)],
    };
    let vote = Vote::new_committed(2, NodeId(1));
    journal
        .write(
            &[entries(1, 1..9), Step::Vote(vote), Step::TruncateFrom(8)],
            &piggyback,
        )
        .unwrap();
    journal
        .write(&[Step::PurgeTo(types::log_id(1, 3))], &Piggyback::default())
        .unwrap();
    drop(journal);
    let (_journal, contents) = Journal::open(&databases(&directory), OpenMode::MustExist).unwrap();
    assert_eq!(contents.vote, Some(vote));
    assert_eq!(contents.last, Some(types::log_id(1, 7)));
    assert_eq!(contents.purged, Some(types::log_id(1, 3)));
    assert_eq!(contents.committed, Some(types::log_id(1, 5)));
    assert_eq!(contents.peer_positions, [(NodeId(u64::MAX), position)]);
    let reader = JournalReader::open(&databases(&directory)).unwrap();
    assert_eq!(
        reader.read(0..100, usize::MAX).unwrap(),
        (4..8).map(|i| entry(1, i)).collect::<Vec<_>>()
    );
}

#[test]
fn committed_is_never_beyond_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let (mut journal, _) =
        Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
    let piggyback = Piggyback {
        committed: Some(types::log_id(1, 9)),
        peer_positions: vec![],
    };
    journal.write(&[entries(1, 1..4)], &piggyback).unwrap();
    drop(journal);
    let (_, contents) = Journal::open(&databases(&directory), OpenMode::MustExist).unwrap();
    assert_eq!(contents.committed, Some(types::log_id(1, 3)));
}

#[test]
fn a_flipped_bit_and_a_hole_are_errors() {
    let directory = tempfile::tempdir().unwrap();
    let (mut journal, _) =
        Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
    journal
        .write(&[entries(1, 1..5)], &Piggyback::default())
        .unwrap();
    let reader = JournalReader::open(&databases(&directory)).unwrap();
    journal
        .connection
        .execute(
            "UPDATE entry SET command = CAST('commanD 2' AS BLOB) WHERE idx = 2",
            [],
        )
        .unwrap();
    let error = reader.read(1..5, usize::MAX).unwrap_err().to_string();
    assert!(error.contains("entry 2 fails its checksum"), "{error}");
    journal
        .connection
        .execute("DELETE FROM entry WHERE idx = 2", [])
        .unwrap();
    let error = reader.read(1..5, usize::MAX).unwrap_err().to_string();
    assert!(error.contains("entry 3 follows 1"), "{error}");
}

#[test]
fn an_index_is_never_written_over() {
    let directory = tempfile::tempdir().unwrap();
    let (mut journal, _) =
        Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
    journal
        .write(&[entries(1, 1..3)], &Piggyback::default())
        .unwrap();
    assert!(
        journal
            .write(&[entries(2, 2..3)], &Piggyback::default())
            .is_err()
    );
    drop(journal);
    let (mut journal, _) = Journal::open(&databases(&directory), OpenMode::MustExist).unwrap();
    journal
        .write(
            &[Step::TruncateFrom(2), entries(2, 2..3)],
            &Piggyback::default(),
        )
        .unwrap();
}

#[test]
fn a_read_is_bounded_and_yields_at_least_one() {
    let directory = tempfile::tempdir().unwrap();
    let (mut journal, _) =
        Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
    journal
        .write(&[entries(1, 1..9)], &Piggyback::default())
        .unwrap();
    let reader = JournalReader::open(&databases(&directory)).unwrap();
    assert_eq!(reader.read(1..9, 1).unwrap().len(), 1);
    assert_eq!(reader.read(1..9, 200).unwrap().len(), 3);
}

/// SQLite itself notices none of these corruptions.
#[test]
fn opening_finds_a_rotten_vote_position_or_last_entry() {
    let rots = [
        "UPDATE fact SET value = x'0803' WHERE name = 'vote'",
        "UPDATE fact SET value = x'0807' WHERE name = 'committed'",
        "UPDATE mark SET last_index = 8",
        "UPDATE entry SET term = 3 WHERE idx = 2",
        "UPDATE entry SET idx = 1026 WHERE idx = 2",
    ];
    for rot in rots {
        let directory = tempfile::tempdir().unwrap();
        let (mut journal, _) =
            Journal::open(&databases(&directory), OpenMode::CreateIfMissing).unwrap();
        let position = PeerPosition {
            term: 2,
            last: (1, 7),
        };
        let piggyback = Piggyback {
            committed: Some(types::log_id(1, 1)),
            peer_positions: vec![(NodeId(9), position)],
        };
        let vote = Step::Vote(Vote::new(2, NodeId(1)));
        journal
            .write(&[entries(1, 0..3), vote], &piggyback)
            .unwrap();
        assert_eq!(journal.connection.execute(rot, []).unwrap(), 1, "{rot}");
        drop(journal);
        let opened = Journal::open(&databases(&directory), OpenMode::MustExist).map(|_| ());
        assert!(
            matches!(opened, Err(DatabaseError::Corrupt { .. })),
            "{rot}"
        );
    }
}
