//! Open files under crashes and under each fault of the disk.

#![expect(clippy::unwrap_used, reason = "a helper that fails ends its test")]

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_simulator::disk::{CrashMode, Disk, DiskFaults, Rate, Reach, SECTOR};
use quorate_simulator::runtime::{Access, Disk as _, File, Open};
use quorate_simulator::seed::Seed;

const DATA: &str = "/data";
const LOG: &str = "/data/log";

/// A disk with one durable file, and that file.
fn disk_with(seed: u64, content: &[u8]) -> (Disk, Box<dyn File>) {
    let disk = Disk::new(Seed::new(seed));
    let mount = disk.mount();
    mount.create_directory(DATA.as_ref()).unwrap();
    mount.write(LOG.as_ref(), content, Access::Private).unwrap();
    let file = mount.open(LOG.as_ref(), Open::Existing).unwrap();
    (disk, file)
}

fn after_crash(disk: &Disk, mode: CrashMode) -> Vec<u8> {
    disk.restart(mode);
    disk.mount().read(LOG.as_ref()).unwrap().unwrap()
}

#[test]
fn crash_keeps_synced_changes_and_loses_the_others() {
    let (disk, file) = disk_with(1, b"old");
    file.write_at(0, b"synced").unwrap();
    file.sync().unwrap();
    file.set_length(2).unwrap();
    file.write_at(2, b"lost").unwrap();
    assert_eq!(after_crash(&disk, CrashMode::Nothing), b"synced");
}

#[test]
fn unsynced_write_survives_wholly_partly_or_not_at_all() {
    let new_bytes = |seed| {
        let (disk, file) = disk_with(seed, &[0; 2 * SECTOR]);
        file.write_at(0, &[1; 2 * SECTOR]).unwrap();
        let content = after_crash(&disk, CrashMode::Torn);
        content.into_iter().map(usize::from).sum()
    };
    let seen: BTreeSet<usize> = (0..100).map(new_bytes).collect();
    assert!(
        seen.is_superset(&[0, SECTOR, 2 * SECTOR].into()),
        "{seen:?}"
    );
    assert!(seen.iter().any(|bytes| bytes % SECTOR != 0), "{seen:?}");
}

#[test]
fn new_file_is_lost_without_a_sync_of_its_directory() {
    let (disk, _) = disk_with(1, b"");
    let new = disk.mount().open("/data/new".as_ref(), Open::OrCreate);
    new.unwrap().sync().unwrap();
    disk.restart(CrashMode::Nothing);
    assert_eq!(disk.mount().list(DATA.as_ref()).unwrap(), ["log"]);
}

/// The steps of an atomic replacement that a program might leave out.
#[derive(Clone, Copy, PartialEq)]
enum Omitted {
    Nothing,
    FileSync,
    DirectorySync,
}

fn replace(disk: &Disk, omitted: Omitted) -> io::Result<()> {
    let (mount, data) = (disk.mount(), Path::new(DATA));
    let next = mount.open(&data.join("next"), Open::OrCreate)?;
    next.write_at(0, b"new")?;
    if omitted != Omitted::FileSync {
        next.sync()?;
    }
    mount.rename_unsynced(data, "next", "log")?;
    if omitted != Omitted::DirectorySync {
        mount.sync_directory(data)?;
    }
    Ok(())
}

/// Cuts the power at each step of a replacement and after it. Returns whether the replacement had
/// succeeded and what the file holds, for all crashes.
fn outcomes(omitted: Omitted) -> BTreeSet<(bool, Vec<u8>)> {
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        for (steps, mode) in (0..=5).flat_map(|steps| CrashMode::ALL.map(|mode| (steps, mode))) {
            let (disk, _) = disk_with(seed, b"old");
            disk.set_fuse(Some(steps));
            let succeeded = replace(&disk, omitted).is_ok();
            seen.insert((succeeded, after_crash(&disk, mode)));
        }
    }
    seen
}

#[test]
fn replacement_is_atomic_and_durable_only_with_both_syncs() {
    let right = [(false, b"old"), (false, b"new"), (true, b"new")];
    let right = right.map(|(succeeded, content)| (succeeded, content.to_vec()));
    assert_eq!(outcomes(Omitted::Nothing), right.into());
    assert!(outcomes(Omitted::FileSync).contains(&(true, Vec::new())));
    assert!(outcomes(Omitted::DirectorySync).contains(&(true, b"old".to_vec())));
}

#[test]
fn bytes_of_a_failed_sync_are_read_and_never_become_durable() {
    let (disk, file) = disk_with(1, b"old");
    file.write_at(0, b"new").unwrap();
    disk.set_faults(DiskFaults {
        sync_error: Rate::ALWAYS,
        ..DiskFaults::none()
    });
    assert!(file.sync().is_err());
    assert!(disk.mount().sync_directory(DATA.as_ref()).is_err());
    disk.heal();
    file.sync().unwrap();
    let mut read = [0; 3];
    file.read_at(0, &mut read).unwrap();
    assert_eq!(&read, b"new");
    assert_eq!(after_crash(&disk, CrashMode::Nothing), b"old");
}

#[test]
fn lost_write_shows_after_a_crash() {
    let (disk, file) = disk_with(1, b"old");
    disk.set_faults(DiskFaults {
        lost_write: Rate::ALWAYS,
        reach: Reach::AllFiles,
        ..DiskFaults::none()
    });
    file.write_at(0, b"new").unwrap();
    file.sync().unwrap();
    assert_eq!(after_crash(&disk, CrashMode::Nothing), b"old");
}

#[test]
fn file_does_not_grow_on_a_full_disk_or_beyond_the_largest_length() {
    let (disk, file) = disk_with(1, b"old");
    let kind = |result: io::Result<()>| result.unwrap_err().kind();
    assert_eq!(kind(file.write_at(u64::MAX, b"x")), ErrorKind::FileTooLarge);
    assert_eq!(kind(file.set_length(u64::MAX)), ErrorKind::FileTooLarge);
    disk.set_capacity(Some(disk.stored()));
    file.write_at(0, b"new").unwrap();
    assert_eq!(kind(file.write_at(3, b"x")), ErrorKind::StorageFull);
    assert_eq!(kind(file.set_length(4)), ErrorKind::StorageFull);
}

#[test]
fn rot_flips_a_bit_of_an_open_file() {
    let (disk, file) = disk_with(1, &[0; 8]);
    assert_eq!(disk.rot(LOG, 1), 1);
    let mut read = [0; 8];
    file.read_at(0, &mut read).unwrap();
    assert_eq!(u64::from_be_bytes(read).count_ones(), 1);
}

#[test]
fn ended_process_can_neither_write_nor_open() {
    let (disk, file) = disk_with(1, b"old");
    let mount = disk.mount();
    disk.end_process();
    assert!(file.write_at(0, b"new").is_err());
    assert!(mount.open(LOG.as_ref(), Open::Existing).is_err());
    assert_eq!(disk.mount().read(LOG.as_ref()).unwrap().unwrap(), b"old");
}
