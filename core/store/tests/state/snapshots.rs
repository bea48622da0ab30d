//! Snapshots in transit: they show one applied entry whatever is written meanwhile, and the
//! receiver installs all or nothing.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use quorate_base::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate_base::proto::store::command::Body;
use quorate_base::proto::store::snapshot_chunk::Content;
use quorate_base::proto::store::{LeaseRevoke, SnapshotChunk};
use quorate_store::state::{
    DIGEST_FORMAT, LAYOUT, SnapshotReader, Staged, StateError, Sweep, command,
};
use quorate_store::storage::sqlite::{OpenMode, Synchronous};

use super::driver::{Driver, compact, delete, grant, log_id, put};
use super::random::send;

fn sender() -> Driver {
    let mut driver = Driver::new();
    driver.apply_all(&[
        grant(5),
        put("a", "1"),
        put("b", "2"),
        put("a", "2"),
        delete("b"),
    ]);
    driver
}

fn rest(stream: &mut SnapshotReader) -> Vec<Bytes> {
    std::iter::from_fn(|| stream.next_message().unwrap()).collect()
}

/// All messages of a snapshot, to be changed by a test.
fn chunks_of(driver: &Driver) -> Vec<SnapshotChunk> {
    let messages = rest(&mut driver.state.snapshots().open().unwrap());
    let chunks = messages.into_iter().map(SnapshotChunk::decode);
    chunks.collect::<Result<_, _>>().unwrap()
}

/// Stages messages up to the first that is refused.
fn receive(receiver: &mut Driver, messages: &[Bytes]) -> Result<Staged, StateError> {
    let stage = |_, message| receiver.state.stage(message);
    messages.iter().try_fold(Staged::Part, stage)
}

fn encoded(chunks: &[SnapshotChunk]) -> Vec<Bytes> {
    let encoded = chunks.iter().map(Message::encode_to_vec);
    encoded.map(Bytes::from).collect()
}

#[test]
fn a_stream_is_the_state_at_its_beginning() {
    let mut driver = sender();
    let before = driver.state.snapshots().digest().unwrap();
    let mut stream = driver.state.snapshots().open().unwrap();
    let mut messages = vec![stream.next_message().unwrap().unwrap()];
    // Writes continue, and so does a compaction of what is being sent. Its sweep waits.
    driver.apply_all(&[put("a", "3"), put("new", "1"), compact(6)]);
    assert_eq!(driver.state.compact_step(100).unwrap(), Sweep::Pinned);
    messages.extend(rest(&mut stream));
    drop(stream);
    assert_eq!(driver.state.compact_step(100).unwrap(), Sweep::Done);

    let mut receiver = Driver::new();
    receive(&mut receiver, &messages).unwrap();
    receiver.state.install().unwrap();
    assert_eq!(receiver.state.snapshots().digest().unwrap(), before);
    assert_eq!(receiver.everything(), [("a".into(), "2".into())]);
}

#[test]
fn long_values_travel_in_small_messages() {
    let mut driver = Driver::new();
    let long = |byte: u8, length: usize| {
        let value = Bytes::from(vec![byte; length]);
        Body::Put(PutRequest {
            key: Bytes::from(format!("{length}")),
            value,
            ..PutRequest::default()
        })
    };
    driver.apply_all(&[
        long(1, 0),
        long(2, 1_500_000),
        long(3, 245_760),
        long(4, 122_880),
        long(5, 122_881),
        long(6, 10),
    ]);
    let mut stream = driver.state.snapshots().open().unwrap();
    let longest = rest(&mut stream).iter().map(Bytes::len).max().unwrap();
    assert!(longest <= 256 << 10, "{longest}");
    drop(stream);
    let mut receiver = Driver::new();
    send(&driver, &mut receiver);
    assert_eq!(receiver.everything(), driver.everything());
}

/// There are more keys than a receiver caches. The same keys come again: deleted, with leases, and
/// so often that they are reached by jumps.
#[test]
fn keys_that_were_put_away_while_a_snapshot_came_are_found_again() {
    let mut driver = Driver::new();
    let long = |number: u32| format!("{number}{}", "k".repeat(200_000));
    let of_lease = |key: &str| {
        Body::Put(PutRequest {
            key: Bytes::from(key.to_owned()),
            lease: 5,
            ..PutRequest::default()
        })
    };
    driver.apply_all(&[grant(5), of_lease("a"), put("a", "1"), of_lease("b")]);
    driver.apply_all(
        &(0..150)
            .map(|n| put("often", &format!("{n}")))
            .collect::<Vec<_>>(),
    );
    let keys: Vec<_> = (0..30).map(long).collect();
    for round in ["1", "2"] {
        driver.apply_all(&keys.iter().map(|key| put(key, round)).collect::<Vec<_>>());
        driver.apply_all(&[
            put("often", round),
            of_lease("a"),
            delete("b"),
            put("b", round),
        ]);
        driver.apply_all(&[delete(&keys[7]), of_lease(&keys[8])]);
    }
    let mut receiver = Driver::new();
    send(&driver, &mut receiver);
    let digests = [&driver, &receiver].map(|driver| driver.state.snapshots().digest().unwrap());
    assert_eq!(digests[0], digests[1]);
    let last = driver.state.revision().0;
    for revision in (1..=last).step_by(3) {
        let read = |driver: &Driver| {
            let whole = RangeRequest {
                key: Bytes::from_static(b"\0"),
                range_end: Bytes::from_static(b"\0"),
                revision,
                ..RangeRequest::default()
            };
            driver.range(&whole).unwrap()
        };
        assert!(read(&driver) == read(&receiver), "revision {revision}");
    }
    // A lease deletes the keys that it has at the end, and no others.
    for driver in [&mut driver, &mut receiver] {
        driver.apply(Body::LeaseRevoke(LeaseRevoke {
            id: 5,
            ..LeaseRevoke::default()
        }));
    }
    assert_eq!(receiver.everything(), driver.everything());
    assert_eq!(receiver.everything().len(), keys.len() - 2 + 2);
}

#[test]
fn a_crash_before_the_end_leaves_the_old_state() {
    let driver = sender();
    let messages = rest(&mut driver.state.snapshots().open().unwrap());
    for received in 0..=messages.len() {
        let mut receiver = Driver::new();
        receiver.apply(put("old", "1"));
        let before = receiver.state.snapshots().digest().unwrap();
        receive(&mut receiver, &messages[..received]).unwrap();
        let mut receiver = receiver.reopen();
        assert_eq!(receiver.state.snapshots().digest().unwrap(), before);
        assert!(matches!(
            receiver.state.install(),
            Err(StateError::Snapshot(_))
        ));
        receiver.apply(put("old", "2"));
        assert_eq!(receiver.everything(), [("old".into(), "2".into())]);
    }
}

#[test]
fn a_broken_stream_is_refused_and_may_begin_anew() {
    let driver = sender();
    let chunks = chunks_of(&driver);
    let mut missing = chunks.clone();
    missing.remove(2);
    let mut changed = chunks.clone();
    let versions = changed
        .iter_mut()
        .find_map(|chunk| match &mut chunk.content {
            Some(Content::Versions(versions)) => Some(&mut versions.versions),
            _ => None,
        });
    versions.unwrap()[0].value = Bytes::from_static(b"9");
    let mut unknown = chunks.clone();
    unknown[1].content = None;
    let headless = chunks[1..].to_vec();
    let mut broken = [missing, changed, unknown, headless]
        .map(|chunks| encoded(&chunks))
        .to_vec();
    broken.push(vec![Bytes::from_static(b"\xff no message")]);

    let mut receiver = Driver::new();
    receiver.apply(put("old", "1"));
    for broken in broken {
        let refused = receive(&mut receiver, &broken);
        assert!(
            matches!(refused, Err(StateError::Snapshot(_))),
            "{refused:?}"
        );
        assert!(receiver.state.install().is_err());
        assert_eq!(receiver.everything(), [("old".into(), "1".into())]);
    }
    let whole = receive(&mut receiver, &encoded(&chunks)).unwrap();
    assert_eq!(whole, Staged::Whole);
    receiver.state.install().unwrap();
    assert_eq!(receiver.everything(), driver.everything());
    let receiver = receiver.reopen();
    assert_eq!(receiver.everything(), driver.everything());
    assert_eq!(receiver.state.applied(), driver.state.applied());
}

/// A number to replace one in a message.
fn any_number() -> impl Strategy<Value = i64> {
    prop_oneof![
        any::<i64>(),
        -3..12_i64,
        (0..8_i64).prop_map(|revision| revision << 22),
        Just(i64::MAX),
        Just(i64::MIN),
    ]
}

/// Changes one number of one message.
fn tamper(chunks: &mut [SnapshotChunk], at: usize, field: usize, number: i64) {
    let at = at % chunks.len();
    match &mut chunks[at].content {
        Some(Content::Head(head)) => match field % 3 {
            0 => head.revision = number,
            1 => head.compacted = number,
            _ => head.swept = number,
        },
        Some(Content::Versions(versions)) => {
            let count = versions.versions.len();
            let version = &mut versions.versions[field / 5 % count];
            match field % 5 {
                0 => version.position = number,
                1 => version.created = number,
                2 => version.version = number,
                3 => version.lease = number,
                _ => version.continued = !version.continued,
            }
        }
        Some(Content::Records(records)) => {
            for lease in &mut records.leases {
                lease.ttl_seconds = number;
            }
        }
        Some(Content::Sql(_) | Content::End(_)) | None => {}
    }
}

/// Corrects the end of the snapshot, so that count and checksum fit the changed messages.
fn make_whole(chunks: &mut [SnapshotChunk]) {
    let Some((last, before)) = chunks.split_last_mut() else {
        return;
    };
    let mut checksum = crc32fast::Hasher::new();
    for chunk in before {
        checksum.update(&chunk.encode_to_vec());
    }
    if let Some(Content::End(end)) = &mut last.content {
        end.checksum = checksum.finalize();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Whatever another member sends, the receiver refuses it or continues with it, and never
    /// panics.
    #[test]
    fn no_snapshot_ends_its_receiver(
        changes in prop::collection::vec((any::<usize>(), any::<usize>(), any_number()), 1..4),
    ) {
        let driver = sender();
        let mut chunks = chunks_of(&driver);
        for (at, field, number) in changes {
            tamper(&mut chunks, at, field, number);
        }
        make_whole(&mut chunks);
        let mut receiver = Driver::new();
        receiver.apply(put("old", "1"));
        let staged = receive(&mut receiver, &encoded(&chunks));
        if staged.is_ok() && receiver.state.install().is_ok() {
            // An incomplete snapshot may be found damaged later, which is an error.
            let mut batch = receiver.state.begin().unwrap();
            for (index, body) in (100..).zip([put("a", "4"), put("b", "4"), delete("a")]) {
                if batch.apply(log_id(index), Some(&command(body)), None).is_err() {
                    break;
                }
            }
            drop(batch);
            let _ = receiver.state.compact_step(100);
            let _ = receiver.state.snapshots().digest();
        } else {
            prop_assert_eq!(receiver.everything(), [("old".into(), "1".into())]);
        }
    }
}

#[test]
fn a_stream_ends_with_an_error_when_its_state_is_replaced() {
    let driver = sender();
    let mut replaced = Driver::new();
    replaced.apply(put("old", "1"));
    let mut stream = replaced.state.snapshots().open().unwrap();
    stream.next_message().unwrap();
    send(&driver, &mut replaced);
    let ended = std::iter::from_fn(|| stream.next_message().transpose()).find_map(Result::err);
    assert!(matches!(ended, Some(StateError::Snapshot(_))), "{ended:?}");
}

#[test]
fn the_sweep_is_in_no_digest_and_a_changed_byte_is() {
    let mut swept = sender();
    let mut lazy = sender();
    for driver in [&mut swept, &mut lazy] {
        driver.apply(compact(5));
    }
    assert_eq!(swept.state.compact_step(2).unwrap(), Sweep::More);
    let digests = [&swept, &lazy].map(|driver| driver.state.snapshots().digest().unwrap());
    assert_eq!(digests[0], digests[1]);
    let other = {
        let mut driver = Driver::new();
        driver.apply_all(&[
            grant(5),
            put("a", "1"),
            put("b", "2"),
            put("a", "3"),
            delete("b"),
            compact(5),
        ]);
        driver.state.snapshots().digest().unwrap()
    };
    assert_eq!(other.log_id, digests[0].log_id);
    assert_ne!(other.hash, digests[0].hash);
}

#[test]
fn the_hash_of_a_revision_does_not_change_as_writes_go_on() {
    let mut driver = sender();
    let now = driver
        .state
        .snapshots()
        .hash_kv(quorate_base::ids::Revision(0))
        .unwrap();
    assert_eq!((now.revision.0, now.compacted.0), (5, -1));
    driver.apply(put("later", "1"));
    let then = driver.state.snapshots().hash_kv(now.revision).unwrap();
    assert_eq!(then.hash, now.hash);
    assert_ne!(
        driver
            .state
            .snapshots()
            .hash_kv(quorate_base::ids::Revision(0))
            .unwrap()
            .hash,
        now.hash
    );
    assert!(
        driver
            .state
            .snapshots()
            .hash_kv(quorate_base::ids::Revision(7))
            .is_err()
    );
}

#[test]
fn a_snapshot_that_is_being_received_does_not_count_as_space_in_use() {
    let (mut sender, mut receiver) = (Driver::new(), Driver::new());
    sender.apply(put("key", &"x".repeat(1 << 20)));
    let mut stream = sender.state.snapshots().open().unwrap();
    while let Some(message) = stream.next_message().unwrap() {
        receiver.state.stage(&message).unwrap();
    }
    assert!(receiver.state.usage().unwrap().bytes < 1 << 19);
    receiver.state.install().unwrap();
    assert!(receiver.state.usage().unwrap().bytes > 1 << 20);
}

/// The state of [`sender`] with a key on its lease.
fn with_leased_key() -> Driver {
    let mut driver = sender();
    driver.apply(Body::Put(PutRequest {
        key: "c".into(),
        lease: 5,
        ..PutRequest::default()
    }));
    driver
}

#[test]
fn digest_changes_only_together_with_its_format() {
    let digest = with_leased_key().state.snapshots().digest().unwrap();
    assert_eq!(
        (DIGEST_FORMAT, digest.to_string().as_str()),
        (1, "01f2dcd6a81cd5d60e83763723abe591")
    );
}

#[test]
fn writes_between_the_steps_of_a_digest_do_not_change_it() {
    let mut driver = with_leased_key();
    let expected = driver.state.snapshots().digest().unwrap();
    let mut digester = driver.state.snapshots().digester().unwrap();
    let found = loop {
        driver.apply_all(&[put("a", "3"), put("b", "3"), delete("c"), put("d", "3")]);
        driver.apply(compact(driver.state.revision().0));
        driver.state.compact_step(100).unwrap();
        if let Some(digest) = digester.step().unwrap() {
            break digest;
        }
    };
    assert_eq!(found, expected);
}

#[test]
fn row_changed_in_a_valid_page_is_damage_or_another_digest() {
    for change in [
        "DELETE FROM keys WHERE key = x'61'",
        "UPDATE keys SET key = x'7a' WHERE key = x'61'",
        "UPDATE keys SET head = head - 1",
        "UPDATE keys SET created = 'text'",
        "UPDATE history SET value = x'0000000000'",
        "DELETE FROM history WHERE version = 2",
        "UPDATE leases SET ttl = ttl + 1",
        "DELETE FROM lease_keys",
        "INSERT INTO lease_keys VALUES (5, x'61')",
        "INSERT INTO users VALUES ('eve', x'00')",
        "INSERT INTO sql_databases VALUES ('db', x'ff')",
        "DELETE FROM mark",
    ] {
        let driver = with_leased_key();
        let before = driver.state.snapshots().digest().unwrap();
        let other = driver
            .place()
            .writer(&LAYOUT, Synchronous::Normal, OpenMode::MustExist);
        other.unwrap().execute(change, []).unwrap();
        match driver.state.snapshots().digest() {
            Ok(after) => assert_ne!(after, before, "{change}"),
            Err(error) => assert!(error.is_damage(), "{change}: {error}"),
        }
    }
}
