//! The writer and the reader against each other.
//!
//! Whether bbolt itself accepts the files is a question for a real etcd: `tests/etcd_compat`
//! asks it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Cursor;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::page::{BRANCH, Head};
use super::*;

type Bucket = BTreeMap<Vec<u8>, Vec<u8>>;
type Buckets = BTreeMap<Vec<u8>, Bucket>;

fn write_with(extent: Extent, buckets: &Buckets) -> (Vec<u8>, Extent) {
    let mut writer = Writer::new(extent);
    let mut file = Vec::new();
    for (name, bucket) in buckets {
        writer.bucket(name);
        for (key, value) in bucket {
            writer.put(key, value);
        }
        file.extend(writer.take());
    }
    let (rest, extent) = writer.finish();
    file.extend(rest);
    (file, extent)
}

fn write(buckets: &Buckets) -> Vec<u8> {
    let (_, extent) = write_with(Extent::default(), buckets);
    let (file, again) = write_with(extent, buckets);
    assert_eq!(again, extent);
    assert_eq!(extent.bytes(), file.len() as u64);
    file
}

/// Reads some buckets. Missing ones are left out.
fn read(file: &[u8], names: impl IntoIterator<Item = Vec<u8>>) -> Result<Buckets, FileError> {
    let mut reader = Reader::open(Cursor::new(file), file.len() as u64)?;
    let mut buckets = Buckets::new();
    for name in names {
        let Some(mut entries) = reader.bucket(&name)? else {
            continue;
        };
        let mut bucket = Bucket::new();
        while let Some(entry) = entries.next_entry()? {
            bucket.insert(entry.key.to_vec(), entry.value.to_vec());
        }
        buckets.insert(name, bucket);
    }
    Ok(buckets)
}

/// The heads of all pages, in the order of the file.
fn heads(file: &[u8]) -> Vec<Head> {
    let mut heads = Vec::new();
    let mut place = 0;
    while place < file.len() {
        let head = Head::decode(&file[place..]).unwrap();
        assert_eq!(head.id.0 as usize * PAGE_BYTES, place);
        place += (head.overflow as usize + 1) * PAGE_BYTES;
        heads.push(head);
    }
    heads
}

/// Values of all sizes; one in ten is longer than a page.
fn value() -> impl Strategy<Value = Vec<u8>> {
    let length = prop_oneof![9 => 0..300_usize, 1 => 0..3 * PAGE_BYTES];
    (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length])
}

fn buckets() -> impl Strategy<Value = Buckets> {
    let key = prop_oneof![9 => vec(any::<u8>(), 1..20), 1 => vec(any::<u8>(), 1..2_000)];
    let bucket = btree_map(key, value(), 0..400);
    btree_map(vec(any::<u8>(), 1..8), bucket, 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn what_was_written_is_read(buckets in buckets()) {
        let file = write(&buckets);
        prop_assert_eq!(read(&file, buckets.keys().cloned()).unwrap(), buckets);
        prop_assert!(read(&file, [b"no such name".to_vec()]).unwrap().is_empty());
        // A branch with one child makes bbolt panic at a later deletion.
        let lonely = |head: &Head| head.kind == BRANCH && head.count < 2;
        prop_assert!(!heads(&file).iter().any(lonely));
    }

    #[test]
    fn damaged_files_are_refused_without_a_panic(
        buckets in buckets(),
        // Most fields that matter stand at the beginning of a page.
        damage in vec((any::<prop::sample::Index>(), prop_oneof![0..64_usize, 0..PAGE_BYTES], any::<u8>()), 1..8),
        length in prop::option::weighted(0.2, any::<prop::sample::Index>()),
    ) {
        let mut file = write(&buckets);
        for (page, place, byte) in damage {
            let page = page.index(file.len() / PAGE_BYTES);
            file[page * PAGE_BYTES + place] = byte;
        }
        if let Some(length) = length {
            file.truncate(length.index(file.len()));
        }
        // Some damage is only to values, and nothing here tells: the file has a hash for that.
        let _ = read(&file, buckets.keys().cloned());
    }
}

#[test]
fn a_tree_with_three_levels_is_read() {
    let bucket: Bucket = (0..30_000_u32)
        .map(|number| (number.to_be_bytes().to_vec(), vec![7; 20]))
        .collect();
    let buckets = Buckets::from([(b"many".to_vec(), bucket)]);
    let file = write(&buckets);
    assert!(
        heads(&file)
            .iter()
            .filter(|head| head.kind == BRANCH)
            .count()
            > 2
    );
    assert_eq!(read(&file, buckets.keys().cloned()).unwrap(), buckets);
}

#[test]
fn pages_that_point_to_one_another_are_not_read_for_ever() {
    let bucket: Bucket = (0..1_000_u32)
        .map(|number| (number.to_be_bytes().to_vec(), vec![7; 100]))
        .collect();
    let mut file = write(&Buckets::from([(b"a".to_vec(), bucket)]));
    let branch = heads(&file).into_iter().find(|head| head.kind == BRANCH);
    let branch = branch.unwrap().id.0;
    // The last field of the first element is its child.
    let child = branch as usize * PAGE_BYTES + 24;
    file[child..child + 8].copy_from_slice(&branch.to_le_bytes());
    let refused = read(&file, [b"a".to_vec()]).unwrap_err();
    assert!(matches!(refused, FileError::Damaged { .. }), "{refused}");
}

#[test]
fn a_file_that_is_cut_off_or_foreign_is_told_so() {
    let file = write(&Buckets::from([(b"a".to_vec(), Bucket::new())]));
    let refused = read(&file[..file.len() - 1], []).unwrap_err();
    assert!(matches!(refused, FileError::CutOff { .. }), "{refused}");
    for foreign in [&b""[..], b"SQLite format 3", &[0; 10_000]] {
        let refused = read(foreign, []).unwrap_err();
        assert!(matches!(refused, FileError::Foreign), "{refused}");
    }
}

/// Lines of 16 bytes that are not all zero.
fn dump(file: &[u8]) -> String {
    let mut text = String::new();
    for (number, line) in file.chunks(16).enumerate() {
        if line.iter().any(|byte| *byte != 0) {
            write!(text, "{:05x}", number * 16).unwrap();
            for word in line.chunks(4) {
                write!(
                    text,
                    " {:02x}{:02x}{:02x}{:02x}",
                    word[0], word[1], word[2], word[3]
                )
                .unwrap();
            }
            text.push('\n');
        }
    }
    text
}

/// The real `etcdutl snapshot status` accepted such a file when these bytes were noted.
#[test]
fn the_bytes_of_a_tiny_file() {
    let bucket = Bucket::from([(b"k1".to_vec(), b"one".to_vec()), (b"k2".to_vec(), vec![])]);
    let file = write(&Buckets::from([(b"meta".to_vec(), bucket)]));
    insta::assert_snapshot!(dump(&file), @"
    00000 00000000 00000000 04000000 00000000
    00010 edda0ced 02000000 00100000 00000000
    00020 04000000 00000000 00000000 00000000
    00030 02000000 00000000 05000000 00000000
    00040 02000000 00000000 ca48c5de b4d0fd39
    01000 01000000 00000000 04000000 00000000
    01010 edda0ced 02000000 00100000 00000000
    01020 04000000 00000000 00000000 00000000
    01030 02000000 00000000 05000000 00000000
    01040 01000000 00000000 a9fed5d3 ab09031b
    02000 02000000 00000000 10000000 00000000
    03000 03000000 00000000 02000200 00000000
    03010 00000000 20000000 02000000 03000000
    03020 00000000 15000000 02000000 00000000
    03030 6b316f6e 656b3200 00000000 00000000
    04000 04000000 00000000 02000100 00000000
    04010 01000000 10000000 04000000 10000000
    04020 6d657461 03000000 00000000 00000000
    ");
}
