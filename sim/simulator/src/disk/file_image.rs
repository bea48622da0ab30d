//! The bytes of one file as the running process sees them, with undo records that lead back to the
//! durable bytes.
//!
//! Only the version that the process sees is kept whole. For each change since the last sync a
//! record holds the overwritten bytes. A sync drops the records. A crash walks them backwards to
//! the durable content, and then lets some of the changes happen after all. Syncs are frequent and
//! crashes are rare, so syncs are the cheap operation.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::SmallRng;

use super::faults::CrashMode;

/// The unit that a device writes wholly or not at all, unless it tears.
pub const SECTOR: usize = 512;

/// A change that no sync has covered yet, with its undo record.
#[derive(Debug, Clone)]
enum Change {
    /// `length` bytes were written at `offset`. `before` is what stood there, and is shorter where
    /// the file ended. A sync of this write also repairs the `healed` sectors on the device.
    Write {
        offset: usize,
        length: usize,
        before: Vec<u8>,
        length_before: usize,
        healed: Latent,
    },
    /// The file was cut or extended. `cut` is what was removed, and `healed` what the device held
    /// in other sectors than the process saw.
    Resize {
        length_before: usize,
        cut: Vec<u8>,
        healed: Latent,
    },
}

/// Sectors, by number, whose content on the device differs from what the process sees.
type Latent = BTreeMap<usize, Vec<u8>>;

/// A change that a crash may make again.
#[derive(Debug)]
enum Redo {
    Write(Written),
    Resize { length: usize },
}

/// The bytes of a write, and the sectors that it repairs on the device.
#[derive(Debug)]
struct Written {
    offset: usize,
    bytes: Vec<u8>,
    heals: BTreeSet<usize>,
}

/// One file.
#[derive(Debug, Clone, Default)]
pub(super) struct FileImage {
    /// The content that the running process sees.
    content: Vec<u8>,
    /// The changes since the last sync, from the oldest to the newest.
    pending: Vec<Change>,
    /// Sectors that were lost, misdirected or never written by a failed sync. The cache hides this
    /// until the power goes.
    latent: Latent,
    /// The number of open handles. A file without a name lives as long as one is open.
    pub(super) open: u32,
}

/// Where a write lands on the device. The process always sees it in its right place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Landing {
    /// In its place.
    Honest,
    /// Nowhere.
    Lost,
    /// At this sector.
    Misdirected(usize),
}

impl FileImage {
    pub(super) fn content(&self) -> &[u8] {
        &self.content
    }

    /// Writes as the process sees it, and remembers how to undo it and where it really landed.
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8], landing: Landing) {
        let healed = self.note_landing(offset, bytes, landing);
        let length_before = self.content.len();
        let end = (offset + bytes.len()).min(length_before);
        let before = self.content.get(offset..end).unwrap_or_default().to_vec();
        self.pending.push(Change::Write {
            offset,
            length: bytes.len(),
            before,
            length_before,
            healed,
        });
        put(&mut self.content, offset, bytes);
    }

    /// Cuts or extends the file.
    pub(super) fn resize(&mut self, length: usize) {
        let length_before = self.content.len();
        let cut = self.content.get(length..).unwrap_or_default().to_vec();
        let healed = self.latent.split_off(&length.div_ceil(SECTOR));
        self.pending.push(Change::Resize {
            length_before,
            cut,
            healed,
        });
        self.content.resize(length, 0);
    }

    /// The bytes that were written since the last sync.
    pub(super) fn unsynced_bytes(&self) -> usize {
        let lengths = self.pending.iter().map(|change| match change {
            Change::Write { length, .. } => *length,
            Change::Resize { .. } => 0,
        });
        lengths.sum()
    }

    /// Makes all changes so far durable, except those that the device lost.
    pub(super) fn sync(&mut self) {
        self.pending.clear();
    }

    /// Fails to sync. The kernel drops the dirty pages and reports the error once. The process
    /// still sees what it wrote and a later sync succeeds, but the bytes are gone after a crash.
    pub(super) fn sync_failed(&mut self) {
        let touched = self
            .pending
            .iter()
            .filter_map(Change::sectors)
            .flatten()
            .collect::<Vec<_>>();
        let mut durable = self.clone();
        durable.rewind();
        self.pending.clear();
        for sector in touched {
            let held = durable.latent.remove(&sector);
            self.latent
                .entry(sector)
                .or_insert_with(|| held.unwrap_or_else(|| sector_of(&durable.content, sector)));
        }
    }

    /// Flips one stored bit for good, and returns where. Nothing happens to an empty file.
    pub(super) fn rot(&mut self, rng: &mut SmallRng) -> Option<usize> {
        let at = (!self.content.is_empty()).then(|| rng.random_range(0..self.content.len()))?;
        self.content[at] ^= 1 << rng.random_range(0..8);
        Some(at)
    }

    /// Loses the power. Changes that were not synced survive wholly, partly or not at all. Returns
    /// what was lost.
    pub(super) fn crash(&mut self, mode: CrashMode, rng: &mut SmallRng) -> Casualties {
        let redo = self.rewind();
        let mut casualties = Casualties::default();
        let survivors = match mode {
            CrashMode::Nothing => 0,
            CrashMode::Prefix => rng.random_range(0..=redo.len()),
            CrashMode::Sectors | CrashMode::Torn => redo.len(),
        };
        casualties.lost += redo.len() - survivors;
        let is_partial = matches!(mode, CrashMode::Sectors | CrashMode::Torn);
        for change in redo.into_iter().take(survivors) {
            match change {
                Redo::Write(written) if is_partial => {
                    self.write_some_sectors(&written, mode, rng, &mut casualties);
                }
                Redo::Write(written) => {
                    self.latent
                        .retain(|sector, _| !written.heals.contains(sector));
                    put(&mut self.content, written.offset, &written.bytes);
                }
                Redo::Resize { .. } if is_partial && rng.random_bool(0.5) => casualties.lost += 1,
                Redo::Resize { length } => {
                    self.latent.split_off(&length.div_ceil(SECTOR));
                    self.content.resize(length, 0);
                }
            }
        }
        self.surface_latent();
        casualties
    }

    /// Goes back to the durable content, and returns the undone changes from the oldest to the
    /// newest.
    fn rewind(&mut self) -> Vec<Redo> {
        let mut redo = Vec::with_capacity(self.pending.len());
        for change in self.pending.drain(..).rev() {
            match change {
                Change::Write {
                    offset,
                    length,
                    before,
                    length_before,
                    healed,
                } => {
                    redo.push(Redo::Write(Written {
                        offset,
                        bytes: self.content[offset..offset + length].to_vec(),
                        heals: healed.keys().copied().collect(),
                    }));
                    self.latent.extend(healed);
                    put(&mut self.content, offset, &before);
                    self.content.truncate(length_before);
                }
                Change::Resize {
                    length_before,
                    cut,
                    healed,
                } => {
                    self.latent.extend(healed);
                    redo.push(Redo::Resize {
                        length: self.content.len(),
                    });
                    self.content.truncate(length_before);
                    self.content.extend_from_slice(&cut);
                    self.content.resize(length_before, 0);
                }
            }
        }
        redo.reverse();
        redo
    }

    /// Writes some sectors of a change, each with a chance of its own. A torn sector gets only its
    /// first bytes.
    fn write_some_sectors(
        &mut self,
        written: &Written,
        mode: CrashMode,
        rng: &mut SmallRng,
        casualties: &mut Casualties,
    ) {
        let (offset, bytes) = (written.offset, &written.bytes);
        let mut from = 0;
        while from < bytes.len() {
            let at = offset + from;
            let length = (SECTOR - at % SECTOR).min(bytes.len() - from);
            if rng.random_bool(0.5) {
                let torn = mode == CrashMode::Torn && rng.random_bool(0.2);
                let kept = if torn {
                    rng.random_range(0..length)
                } else {
                    length
                };
                casualties.torn += usize::from(torn);
                let sector = at / SECTOR;
                match self.latent.get_mut(&sector) {
                    // The rest of the sector stays as the device has it.
                    Some(held) if torn => put(held, at % SECTOR, &bytes[from..from + kept]),
                    Some(_) if written.heals.contains(&sector) => drop(self.latent.remove(&sector)),
                    _ => {}
                }
                put(&mut self.content, at, &bytes[from..from + kept]);
            } else {
                casualties.lost += 1;
            }
            from += length;
        }
    }

    /// Shows the process what the device really holds.
    fn surface_latent(&mut self) {
        for (sector, bytes) in std::mem::take(&mut self.latent) {
            let start = sector * SECTOR;
            let end = (start + bytes.len()).min(self.content.len());
            if start < end {
                self.content[start..end].copy_from_slice(&bytes[..end - start]);
            }
        }
    }

    /// Notes which sectors the device will hold with other content than the process sees. A write
    /// that lands in its place repairs the sectors that it covers, because the cache writes them
    /// whole. Returns those sectors.
    fn note_landing(&mut self, offset: usize, bytes: &[u8], landing: Landing) -> Latent {
        let sectors = sectors_of(offset, bytes.len());
        if landing == Landing::Honest {
            if self.latent.is_empty() {
                return Latent::new();
            }
            let heal = |sector| Some((sector, self.latent.remove(&sector)?));
            return sectors.filter_map(heal).collect();
        }
        for sector in sectors {
            let old = sector_of(&self.content, sector);
            self.latent.entry(sector).or_insert(old);
        }
        if let Landing::Misdirected(target) = landing {
            for (index, chunk) in bytes.chunks(SECTOR).enumerate() {
                let mut sector = sector_of(&self.content, target + index);
                sector[..chunk.len()].copy_from_slice(chunk);
                self.latent.insert(target + index, sector);
            }
        }
        Latent::new()
    }
}

impl Change {
    /// The sectors that a write touched.
    fn sectors(&self) -> Option<std::ops::RangeInclusive<usize>> {
        match self {
            Self::Write { offset, length, .. } => Some(sectors_of(*offset, *length)),
            Self::Resize { .. } => None,
        }
    }
}

fn sectors_of(offset: usize, length: usize) -> std::ops::RangeInclusive<usize> {
    offset / SECTOR..=(offset + length.max(1) - 1) / SECTOR
}

/// The bytes of one sector, with zeros behind the end of the file.
fn sector_of(content: &[u8], sector: usize) -> Vec<u8> {
    let start = (sector * SECTOR).min(content.len());
    let mut bytes = content[start..(start + SECTOR).min(content.len())].to_vec();
    bytes.resize(SECTOR, 0);
    bytes
}

fn put(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(bytes);
}

/// The effect of a crash on the changes that were not synced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Casualties {
    /// How many changes, or sectors of changes, were lost.
    pub(super) lost: usize,
    /// The number of sectors that got only their first bytes.
    pub(super) torn: usize,
    /// How many changes to directories were undone.
    pub(super) names: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

    fn file(bytes: &[u8]) -> FileImage {
        let mut file = FileImage::default();
        file.write(0, bytes, Landing::Honest);
        file.sync();
        file
    }

    #[test]
    fn crash_that_keeps_nothing_returns_to_the_last_sync_through_overlaps_and_cuts() {
        let mut file = file(b"durable content");
        file.write(4, b"XXXXXXXXXXXXXXXXXXXXXXXX", Landing::Honest);
        file.resize(6);
        file.write(20, b"far", Landing::Honest);
        file.resize(40);
        file.write(0, b"YY", Landing::Honest);
        assert_ne!(file.content(), b"durable content");
        file.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        assert_eq!(file.content(), b"durable content");
    }

    #[test]
    fn prefix_is_always_some_moment_of_the_past() {
        let mut moments = Vec::new();
        let mut file = file(b"start");
        moments.push(file.content().to_vec());
        for step in 0..6_usize {
            file.write(
                step * 3,
                &[b'a' + u8::try_from(step).unwrap(); 5],
                Landing::Honest,
            );
            moments.push(file.content().to_vec());
        }
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            let mut crashed = file.clone();
            crashed.crash(CrashMode::Prefix, &mut Seed::new(seed).rng());
            seen.insert(
                moments
                    .iter()
                    .position(|moment| moment == crashed.content())
                    .unwrap(),
            );
        }
        assert_eq!(seen.len(), moments.len(), "every moment is reachable");
    }

    #[test]
    fn sectors_survive_each_for_itself_and_only_torn_mode_cuts_one() {
        let mut file = file(&[0; 4 * SECTOR]);
        file.write(0, &[7; 4 * SECTOR], Landing::Honest);
        let (mut mixed, mut torn) = (false, false);
        for seed in 0..100 {
            for mode in [CrashMode::Sectors, CrashMode::Torn] {
                let mut crashed = file.clone();
                let casualties = crashed.crash(mode, &mut Seed::new(seed).rng());
                let whole = |sector: &[u8]| sector.iter().all(|byte| *byte == sector[0]);
                let cut = crashed
                    .content()
                    .chunks(SECTOR)
                    .any(|sector| !whole(sector));
                assert!(
                    !cut || mode == CrashMode::Torn,
                    "sectors are whole unless torn"
                );
                torn |= cut && casualties.torn > 0;
                mixed |= crashed.content().first() != crashed.content().last();
            }
        }
        assert!(mixed && torn);
    }

    #[test]
    fn lost_write_is_seen_until_the_crash_and_healed_by_the_next_write() {
        let mut lost = file(&[1; SECTOR]);
        lost.write(0, &[2; SECTOR], Landing::Lost);
        lost.sync();
        assert_eq!(lost.content(), [2; SECTOR]);
        let mut healed = lost.clone();
        healed.write(0, &[3; SECTOR], Landing::Honest);
        healed.sync();
        for (mut file, expected) in [(lost, 1), (healed, 3)] {
            file.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
            assert_eq!(file.content(), [expected; SECTOR]);
        }
    }

    #[test]
    fn misdirected_write_leaves_the_old_bytes_and_spoils_others() {
        let mut file = file(&[1; 3 * SECTOR]);
        file.write(0, &[2; SECTOR], Landing::Misdirected(2));
        file.sync();
        file.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        let sectors: Vec<u8> = file
            .content()
            .chunks(SECTOR)
            .map(|sector| sector[9])
            .collect();
        assert_eq!(sectors, [1, 1, 2]);
    }

    #[test]
    fn failed_sync_is_not_made_good_by_the_next_one() {
        let mut file = file(&[1; SECTOR]);
        file.write(0, &[2; SECTOR], Landing::Honest);
        file.sync_failed();
        file.sync();
        assert_eq!(file.content(), [2; SECTOR]);
        file.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        assert_eq!(file.content(), [1; SECTOR]);
    }

    #[test]
    fn write_heals_a_failed_sync_only_once_it_is_synced() {
        let mut file = file(&[1; 2 * SECTOR]);
        file.write(0, &[2; 2 * SECTOR], Landing::Honest);
        file.sync_failed();
        file.write(0, &[2; 2 * SECTOR], Landing::Honest);
        let mut failed_again = file.clone();
        failed_again.sync_failed();
        for mut unsynced in [file.clone(), failed_again] {
            unsynced.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
            assert_eq!(unsynced.content(), [1; 2 * SECTOR]);
        }
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            for mode in CrashMode::ALL {
                let mut crashed = file.clone();
                crashed.crash(mode, &mut Seed::new(seed).rng());
                let sectors: Vec<&[u8]> = crashed.content().chunks(SECTOR).collect();
                let new = |sector: &[u8]| sector.iter().filter(|byte| **byte == 2).count();
                assert!(
                    sectors
                        .iter()
                        .all(|sector| sector.is_sorted_by(|a, b| a >= b))
                );
                seen.insert(match (new(sectors[0]), new(sectors[1])) {
                    (0, 0) => "none",
                    (SECTOR, SECTOR) => "both",
                    (0, SECTOR) | (SECTOR, 0) => "one",
                    _ => "torn",
                });
            }
        }
        assert_eq!(seen.len(), 4, "{seen:?}");
        file.sync();
        file.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        assert_eq!(file.content(), [2; 2 * SECTOR]);
    }
}
