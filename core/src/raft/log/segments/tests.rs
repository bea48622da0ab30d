//! Tests on a real disk. `sim/src/storage` has those with a disk that fails.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use super::format::{Header, encode_batch};
use super::replay::{Damage, Replay, Replayed};
use super::*;
use crate::raft::types::{Payload, log_id, membership};
use crate::runtime::std_disk::StdDisk;
use crate::runtime::{Access, File, Open};
use crate::storage::file_names::LogFile;

const ME: NodeId = NodeId(1);

fn open(directory: &Path, mode: OpenMode) -> Result<(SegmentLog, Contents), DatabaseError> {
    SegmentLog::open(
        Arc::new(StdDisk),
        &Databases::new(directory, None),
        mode,
        ME,
    )
}

/// A new log of the node 1.
pub(in crate::raft) fn create(databases: &Databases) -> SegmentLog {
    let opened = open(databases.directory(), OpenMode::CreateIfMissing);
    opened.unwrap().0
}

pub(in crate::raft) fn inspect(directory: &Path) -> Inspection {
    Inspection::of(Arc::new(StdDisk), directory).unwrap()
}

/// Flips a bit where a file first has `pattern`. Returns the file and its former content.
pub(in crate::raft) fn flip(directory: &Path, pattern: &[u8]) -> (Box<dyn File>, Vec<u8>) {
    let found = files(directory).into_iter().find_map(|(name, bytes)| {
        let at = bytes
            .windows(pattern.len())
            .position(|here| here == pattern)?;
        Some((name, bytes, at))
    });
    let (name, bytes, at) = found.unwrap();
    let file = StdDisk.open(&directory.join(name), Open::Existing).unwrap();
    file.write_at(at as u64, &[bytes[at] ^ 1]).unwrap();
    (file, bytes)
}

/// Name and content of each file of the log.
fn files(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let names = StdDisk.list(directory).unwrap().into_iter();
    let read = |name: String| {
        let bytes = StdDisk.read(&directory.join(&name)).unwrap().unwrap();
        (name, bytes)
    };
    let names = names.filter(|name| LogFile::of(name).is_some());
    names.map(read).collect()
}

fn new_log() -> (tempfile::TempDir, SegmentLog) {
    let directory = tempfile::tempdir().unwrap();
    let segment_log = create(&Databases::new(directory.path(), None));
    (directory, segment_log)
}

fn entry(term: u64, index: u64) -> Entry {
    let command = Some(Bytes::from(format!("command {index}.")));
    Entry {
        log_id: log_id(term, index),
        payload: Payload {
            command,
            membership: None,
        },
    }
}

fn entries(term: u64, range: Range<u64>) -> Step {
    Step::Append(range.map(|index| entry(term, index)).collect())
}

fn write(segment_log: &mut SegmentLog, steps: &[Step]) {
    segment_log.write(steps, &Piggyback::default()).unwrap();
    if let Some(recycling) = segment_log.recycling() {
        recycling.run().unwrap();
    }
}

const POSITION: PeerPosition = PeerPosition {
    term: 2,
    last: (1, 7),
};

const HEAD: Header = Header {
    salt: 0x5a17,
    owner: 9,
    block: 64,
    segment: 1,
    bytes: 64,
};

/// The expected bytes were computed from the description in `format.rs`, by another program.
#[test]
fn format_has_golden_bytes() {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let mut configuration = entry(2, 5);
    configuration.payload = Payload {
        command: None,
        membership: Some(membership(vec![[NodeId(3)].into()], [].into())),
    };
    let records = [
        Record::Begin(1..4),
        Record::Entry(entry(2, 4)),
        Record::Entry(configuration),
        Record::Vote(Vote::new_committed(2, NodeId(3))),
        Record::TruncateFrom(5),
        Record::PurgeTo(log_id(1, 3)),
        Record::Committed(log_id(2, 4)),
        Record::Peer(NodeId(3), POSITION),
    ];
    let (at, synced) = (HEAD.first_batch(2), HEAD.first_batch(1).plus(128));
    let (batch, extents) = encode_batch(&HEAD, at, synced, &records);
    let golden: Vec<&str> = include_str!("golden.txt").lines().collect();
    assert_eq!(hex(&HEAD.encode()), golden[0]);
    assert_eq!(hex(&batch), golden[1..].concat());
    assert_eq!(Header::decode(&HEAD.encode()), Some(HEAD));
    let batch = Bytes::from(batch);
    let opening = format::Opening::decode(&HEAD, at, &batch).unwrap();
    let expected = records.into_iter().zip(extents).collect();
    assert_eq!(opening.records(&HEAD, at, &batch), Some(expected));
    assert_eq!(opening.synced, synced);
}

/// Appends a batch with the entries `range` of `term` to the image of segment 1.
fn with_batch(mut file: Vec<u8>, term: u64, range: Range<u64>) -> Vec<u8> {
    let is_first = file.is_empty();
    if is_first {
        file = HEAD.encode();
        file.resize(64, 0);
    }
    let at = HEAD.first_batch(1).plus(file.len() - 64);
    let synced = if is_first { Position::default() } else { at };
    let records = records(&[entries(term, range)], &Piggyback::default());
    file.extend(encode_batch(&HEAD, at, synced, &records).0);
    file
}

fn replay(file: &[u8]) -> (Option<LogId>, Option<Damage>) {
    let mut replay = Replay::new(HEAD);
    replay.segment(1, &Bytes::copy_from_slice(file));
    let Replayed { index, damage, .. } = replay.finish();
    (index.contents().last, damage)
}

#[test]
fn any_flipped_bit_is_damage_or_drops_the_last_batch_or_is_in_padding() {
    let two = with_batch(with_batch(Vec::new(), 1, 0..2), 1, 2..4);
    let file = with_batch(two.clone(), 1, 4..6);
    // Each batch has 127 bytes and 1 of padding, and the header has 52 and 12.
    let is_padding = |at: usize| (52..64).contains(&at) || at >= 64 && (at - 64) % 128 == 127;
    assert_eq!(file.len(), 64 + 3 * 128);
    for (at, bit) in (0..file.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut rotten = file.clone();
        rotten[at] ^= 1 << bit;
        let mut again = Replay::new(HEAD);
        again.segment(1, &Bytes::copy_from_slice(&rotten));
        let dropped = again
            .finish()
            .dropped
            .map(|it| (it.offset as usize, it.most_entries));
        assert_eq!(
            dropped,
            (at >= two.len() && !is_padding(at)).then_some((two.len(), 2)),
            "{at}"
        );
        match replay(&rotten) {
            found if is_padding(at) => assert_eq!(found, (Some(log_id(1, 5)), None), "{at}"),
            found if at >= two.len() => assert_eq!(found, (Some(log_id(1, 3)), None), "{at}"),
            (_, damage) => assert!(matches!(damage, Some(Damage::Segment(1, _))), "{at}"),
        }
    }
}

#[test]
fn two_torn_batches_never_add_up_to_a_third() {
    let before = with_batch(Vec::new(), 1, 0..2);
    let [old, new] = [1, 2].map(|term| with_batch(before.clone(), term, 2..6));
    for at in before.len()..=new.len() {
        let mixed = [&new[..at], &old[at..]].concat();
        let last = match &mixed {
            mixed if *mixed == old => log_id(1, 5),
            mixed if *mixed == new => log_id(2, 5),
            _ => log_id(1, 1),
        };
        assert_eq!(replay(&mixed), (Some(last), None), "{at}");
    }
}

#[test]
fn opening_finds_everything_that_was_written_also_after_its_segment_is_recycled() {
    let (directory, mut segment_log) = new_log();
    let piggyback = Piggyback {
        committed: Some(log_id(1, 5)),
        peer_positions: vec![(NodeId(u64::MAX), POSITION)],
    };
    let vote = Vote::new_committed(2, NodeId(1));
    let steps = [entries(1, 1..9), Step::Vote(vote), Step::TruncateFrom(8)];
    segment_log.write(&steps, &piggyback).unwrap();
    let mut most_files = 0;
    for index in 8..390 {
        let purge = Step::PurgeTo(log_id(1, index - 4));
        write(&mut segment_log, &[entries(1, index..index + 1), purge]);
        most_files = most_files.max(StdDisk.list(directory.path()).unwrap().len() - 1);
    }
    assert!(segment_log.end.segment > 5);
    assert_eq!(most_files, 2, "two files take turns");
    let names = || StdDisk.list(directory.path()).unwrap().concat();
    assert!(names().contains("spare"), "{}", names());
    write(&mut segment_log, &[Step::GiveBack]);
    assert!(!names().contains("spare"), "{}", names());
    drop(segment_log);
    let (segment_log, contents) = open(directory.path(), OpenMode::MustExist).unwrap();
    assert_eq!(contents.vote, Some(vote));
    assert_eq!(contents.last, Some(log_id(1, 389)));
    assert_eq!(contents.purged, Some(log_id(1, 385)));
    assert_eq!(contents.committed, Some(log_id(1, 5)));
    assert_eq!(contents.peer_positions, [(NodeId(u64::MAX), POSITION)]);
    let expected: Vec<_> = (386..390).map(|index| entry(1, index)).collect();
    let read = segment_log.reader().read(0..1000, usize::MAX);
    assert_eq!(read.unwrap(), expected);
}

#[test]
fn bytes_count_padding_and_batches_that_have_extended_their_segment() {
    let (directory, mut segment_log) = new_log();
    let bytes = || inspect(directory.path()).contents.bytes;
    for index in 0..3 {
        write(&mut segment_log, &[entries(1, index..index + 1)]);
    }
    assert_eq!(bytes() / 4096, 2);
    for index in 3..6 {
        let mut large = entry(1, index);
        large.payload.command = Some(vec![1; 1 << 20].into());
        write(&mut segment_log, &[Step::Append(vec![large])]);
    }
    assert_eq!(bytes() >> 20, 3);
}

#[test]
fn committed_is_never_beyond_the_log() {
    let (directory, mut segment_log) = new_log();
    let piggyback = Piggyback {
        committed: Some(log_id(1, 9)),
        peer_positions: vec![],
    };
    segment_log.write(&[entries(1, 1..4)], &piggyback).unwrap();
    let committed = inspect(directory.path()).contents.committed;
    assert_eq!(committed, Some(log_id(1, 3)));
}

#[test]
fn a_flipped_bit_is_an_error_and_the_entries_around_it_can_be_salvaged() {
    let (directory, mut segment_log) = new_log();
    for index in 1..5 {
        write(&mut segment_log, &[entries(1, index..index + 1)]);
    }
    flip(directory.path(), b"command 2.");
    let error = segment_log.reader().read(1..5, usize::MAX).unwrap_err();
    let error = error.to_string();
    assert!(error.contains("entry 2 fails its checksum"), "{error}");
    let Inspection { parts, damage, .. } = inspect(directory.path());
    assert!(matches!(damage, Some(DatabaseError::Corrupt { .. })));
    let read = |part: &SegmentReader| part.read(0..9, usize::MAX).unwrap();
    let parts: Vec<_> = parts.iter().map(read).collect();
    assert_eq!(parts, [vec![entry(1, 1)], vec![entry(1, 3), entry(1, 4)]]);
}

#[test]
fn an_index_is_never_written_over_or_skipped() {
    for index in [2, 4] {
        let (directory, mut segment_log) = new_log();
        write(&mut segment_log, &[entries(1, 1..3)]);
        let refused = segment_log.write(&[entries(2, index..5)], &Piggyback::default());
        assert!(refused.is_err());
        let (mut segment_log, _) = open(directory.path(), OpenMode::MustExist).unwrap();
        write(&mut segment_log, &[Step::TruncateFrom(2), entries(2, 2..3)]);
    }
}

#[test]
fn a_read_is_bounded_and_yields_at_least_one() {
    let (_directory, mut segment_log) = new_log();
    write(&mut segment_log, &[entries(1, 1..9)]);
    assert_eq!(segment_log.reader().read(1..9, 1).unwrap().len(), 1);
    assert_eq!(segment_log.reader().read(1..9, 120).unwrap().len(), 3);
}

#[test]
fn a_log_has_one_writer_and_one_owner() {
    let directory = tempfile::tempdir().unwrap();
    let databases = Databases::new(directory.path(), None);
    let open = |mode, node| SegmentLog::open(Arc::new(StdDisk), &databases, mode, node);
    let refusal = |node| open(OpenMode::MustExist, node).err().unwrap().to_string();
    assert!(refusal(ME).contains("log.head: there is no such file"));
    let first = open(OpenMode::CreateIfMissing, ME).unwrap();
    assert!(refusal(ME).contains("still open"));
    drop(first);
    assert!(refusal(NodeId(2)).contains("this is the log of node"));
}

#[test]
fn any_file_that_is_missing_cut_swapped_or_noise_is_refused_by_name_and_left_as_it_is() {
    let [(ours, our_files), (_theirs, their_files)] = [ME, NodeId(2)].map(|node| {
        let directory = tempfile::tempdir().unwrap();
        let place = Databases::new(directory.path(), None);
        let opened = SegmentLog::open(Arc::new(StdDisk), &place, OpenMode::CreateIfMissing, node);
        let (mut segment_log, _) = opened.unwrap();
        for index in 0..100 {
            write(&mut segment_log, &[entries(1, index..index + 1)]);
        }
        let files = files(directory.path());
        (directory, files)
    });
    assert_eq!(our_files.len(), 4, "three segments and the head");
    for ((name, intact), (_, foreign)) in our_files.iter().zip(their_files) {
        let path = ours.path().join(name);
        let noise = (0..intact.len()).map(|at| (at * at % 251) as u8).collect();
        let cut = intact[..intact.len() - 1].to_vec();
        let damages = [Vec::new(), cut, noise, foreign].map(Some);
        for damaged in damages.into_iter().chain([None]) {
            match &damaged {
                Some(bytes) => StdDisk.write(&path, bytes, Access::Private).unwrap(),
                None => StdDisk.remove(&path).unwrap(),
            }
            let before = files(ours.path());
            let refused = open(ours.path(), OpenMode::MustExist).err().unwrap();
            let refused = refused.to_string();
            assert!(refused.contains(&format!("{name}: ")), "{name}: {refused}");
            assert!(refused.contains("join anew"), "{refused}");
            assert!(files(ours.path()) == before, "{name} is evidence");
        }
        StdDisk.write(&path, intact, Access::Private).unwrap();
        open(ours.path(), OpenMode::MustExist).unwrap();
    }
}

#[test]
fn scan_passes_beside_writes_and_recycling_and_finds_a_flipped_bit() {
    let (directory, mut segment_log) = new_log();
    let mut next = 0;
    let mut grow = |segment_log: &mut SegmentLog, count, kept| {
        for index in next..next + count {
            write(segment_log, &[entries(1, index..index + 1)]);
        }
        next += count;
        write(segment_log, &[Step::PurgeTo(log_id(1, next - kept))]);
    };
    grow(&mut segment_log, 120, 120);
    let mut scan = segment_log.reader().scan();
    assert_eq!(scan.step().unwrap(), None);
    grow(&mut segment_log, 5, 10);
    while scan.step().unwrap().is_none() {}
    write(&mut segment_log, &[entries(1, 125..126), Step::GiveBack]);
    for pattern in ["command 120.", "command 125.", "QRATLOG1"] {
        let (file, intact) = flip(directory.path(), pattern.as_bytes());
        let mut scan = segment_log.reader().scan();
        let found = (0..10).find_map(|_| scan.step().err());
        assert!(
            matches!(found, Some(DatabaseError::Corrupt { .. })),
            "{pattern}"
        );
        file.write_at(0, &intact).unwrap();
    }
}
