//! How many bytes the log has, and where it is cut when it has too many.
//!
//! openraft limits the log by the number of entries only. Thirty thousand of the largest entries
//! are tens of gigabytes, and small disks have less. So this module limits the bytes too. A
//! snapshot covers the entries that are purged, and a node that is further behind gets the snapshot
//! instead.

use std::collections::VecDeque;

/// A log of more bytes is cut. A batch takes at least a block of 4 KiB, so this is 16,384 entries
/// that came one at a time. A node reads its whole log when it starts.
pub const MOST_BYTES: u64 = 64 << 20;
/// The newest bytes that stay when the log is cut. A node that was restarted meanwhile gets
/// entries, not the whole state.
const KEPT_BYTES: u64 = MOST_BYTES / 2;
/// The most bytes on a disk that is nearly full, where room to store a vote matters more.
const MOST_BYTES_WHEN_SCARCE: u64 = 8 << 20;
/// The newest bytes that are kept on a disk that is nearly full.
const KEPT_BYTES_WHEN_SCARCE: u64 = MOST_BYTES_WHEN_SCARCE / 2;
/// Neighbouring entries are counted together up to this number of bytes.
const STRETCH_BYTES: u64 = 1 << 20;

/// How much free space the disk has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreeSpace {
    /// There is enough.
    Enough,
    /// The disk is nearly full.
    Scarce,
}

/// Neighbouring entries and the bytes that they take together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stretch {
    first: u64,
    last: u64,
    bytes: u64,
}

impl Stretch {
    /// The bytes of the entries up to `last`, all taken to be of equal size.
    fn up_to(self, last: u64) -> u64 {
        share(
            self.bytes,
            last + 1 - self.first,
            self.last + 1 - self.first,
        )
    }
}

fn share(whole: u64, part: u64, of: u64) -> u64 {
    let share = u128::from(whole) * u128::from(part) / u128::from(of.max(1));
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// The bytes of a log by index. Sizes are exact for each stretch of entries, not for each entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSize {
    stretches: VecDeque<Stretch>,
    bytes: u64,
}

impl LogSize {
    /// The size of a log that was found with these entries and bytes.
    #[must_use]
    pub fn found(first: u64, last: u64, bytes: u64) -> Self {
        let mut size = Self::default();
        if first <= last {
            size.push(Stretch { first, last, bytes });
        }
        size
    }

    /// The bytes of all entries.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn push(&mut self, stretch: Stretch) {
        self.bytes += stretch.bytes;
        self.stretches.push_back(stretch);
    }

    /// Adds an entry at the end.
    pub fn add(&mut self, index: u64, bytes: usize) {
        let bytes = bytes as u64;
        match self.stretches.back_mut() {
            Some(last) if last.last + 1 == index && last.bytes + bytes <= STRETCH_BYTES => {
                last.last = index;
                last.bytes += bytes;
                self.bytes += bytes;
            }
            _ => self.push(Stretch {
                first: index,
                last: index,
                bytes,
            }),
        }
    }

    /// Adds bytes that the newest entries take on the disk beside their own.
    pub fn pad(&mut self, bytes: u64) {
        if let Some(last) = self.stretches.back_mut() {
            last.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Removes the entries from `index` on.
    pub fn truncate_from(&mut self, index: u64) {
        while let Some(mut last) = self.stretches.pop_back() {
            self.bytes -= last.bytes;
            if last.first < index {
                if index <= last.last {
                    last.bytes = last.up_to(index - 1);
                    last.last = index - 1;
                }
                self.push(last);
                return;
            }
        }
    }

    /// Removes the entries up to `index`.
    pub fn purge_to(&mut self, index: u64) {
        while let Some(first) = self.stretches.front_mut() {
            if first.first > index {
                return;
            }
            if first.last > index {
                let gone = first.up_to(index);
                first.bytes -= gone;
                first.first = index + 1;
                self.bytes -= gone;
                return;
            }
            self.bytes -= first.bytes;
            self.stretches.pop_front();
        }
    }

    /// The last entry that may be purged, if the log exceeds its limit of bytes.
    #[must_use]
    pub fn excess(&self, room: FreeSpace) -> Option<u64> {
        let usual = crate::runtime::limit!("limit/log.bytes", MOST_BYTES as usize) as u64;
        let (most, kept) = match room {
            FreeSpace::Enough => (usual, KEPT_BYTES.min(usual / 2)),
            FreeSpace::Scarce => (MOST_BYTES_WHEN_SCARCE, KEPT_BYTES_WHEN_SCARCE),
        };
        if self.bytes <= most {
            return None;
        }
        let mut behind = 0;
        for stretch in self.stretches.iter().rev() {
            let wanted = kept.saturating_sub(behind);
            behind += stretch.bytes;
            if behind >= kept {
                let entries = stretch.last + 1 - stretch.first;
                // Rounded up: keeping one entry too many is the safer error.
                let stay = share(entries, wanted, stretch.bytes).saturating_add(1);
                return stretch
                    .last
                    .checked_sub(stay)
                    .filter(|last| self.stretches[0].first <= *last);
            }
        }
        None
    }
}

/// The next step to shorten a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// Whether to take a snapshot, because the last one does not cover all that should be purged.
    pub snapshot: bool,
    /// Entries up to here are to be purged.
    pub purge: Option<u64>,
}

/// Decides the next step. Applied entries up to `excess` should be purged, but only entries that
/// the last snapshot covers can be. Each argument is the index of the last entry of its kind.
#[must_use]
pub fn cut(
    excess: Option<u64>,
    applied: Option<u64>,
    snapshot: Option<u64>,
    purged: Option<u64>,
) -> Cut {
    let (Some(excess), Some(applied)) = (excess, applied) else {
        return Cut::default();
    };
    let target = excess.min(applied);
    if purged.is_some_and(|purged| target <= purged) {
        return Cut::default();
    }
    let covered = snapshot.map(|snapshot| snapshot.min(target));
    Cut {
        snapshot: covered != Some(target),
        purge: covered.filter(|covered| purged.is_none_or(|purged| *covered > purged)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn of(entries: impl IntoIterator<Item = (u64, usize)>) -> LogSize {
        let mut size = LogSize::default();
        for (index, bytes) in entries {
            size.add(index, bytes);
        }
        size
    }

    #[test]
    fn log_of_small_entries_is_left_alone() {
        let size = of((1..30_000).map(|index| (index, 1_100)));
        assert_eq!(size.excess(FreeSpace::Enough), None);
        assert_eq!(size.bytes(), 29_999 * 1_100);
        assert_eq!(
            of((1..65).map(|index| (index, MIB))).excess(FreeSpace::Enough),
            None
        );
    }

    #[test]
    fn a_long_log_keeps_its_newest_bytes() {
        let mut size = of((1..=100).map(|index| (index, MIB)));
        let upto = size.excess(FreeSpace::Enough).unwrap();
        assert!((66..=68).contains(&upto), "{upto}");
        size.purge_to(upto);
        let mib = size.bytes() >> 20;
        assert!((32..=34).contains(&mib), "{mib} MiB");
        assert_eq!(size.excess(FreeSpace::Enough), None);
        let upto = size.excess(FreeSpace::Scarce).unwrap();
        assert!((94..=96).contains(&upto), "{upto}");
        size.purge_to(upto);
        assert_eq!(size.excess(FreeSpace::Scarce), None);
        // The last entry stays, however large.
        let mut size = of([(7, 1), (8, 100 * MIB)]);
        assert_eq!(size.excess(FreeSpace::Enough), Some(7));
        size.purge_to(7);
        assert_eq!(size.excess(FreeSpace::Enough), None);
    }

    #[test]
    fn entries_found_at_the_start_are_purged_evenly() {
        let mut size = LogSize::found(101, 200, 100 * (MIB as u64));
        let upto = size.excess(FreeSpace::Enough).unwrap();
        assert!((166..=168).contains(&upto), "{upto}");
        size.purge_to(150);
        assert_eq!(size.bytes() >> 20, 50);
        size.truncate_from(176);
        assert_eq!(size.bytes() >> 20, 25);
        size.add(176, MIB);
        assert_eq!(size.bytes() >> 20, 26);
        assert_eq!(LogSize::found(8, 7, 4096), LogSize::default());
    }

    #[test]
    fn truncated_and_purged_entries_do_not_count() {
        let mut size = of((1..=10).map(|index| (index, 100)));
        size.truncate_from(11);
        assert_eq!(size.bytes(), 1_000);
        size.truncate_from(6);
        size.purge_to(2);
        assert_eq!(size.bytes(), 300);
        size.purge_to(100);
        assert_eq!(size, LogSize::default());
        // Behind an installed snapshot.
        size.add(101, 5);
        size.truncate_from(0);
        assert_eq!(size, LogSize::default());
    }

    #[test]
    fn nothing_is_purged_that_no_snapshot_covers() {
        let step = |snapshot, purge| Cut { snapshot, purge };
        let nothing = Cut::default();
        assert_eq!(cut(None, Some(90), Some(80), Some(1)), nothing);
        assert_eq!(cut(Some(50), None, None, None), nothing);
        assert_eq!(cut(Some(50), Some(90), None, None), step(true, None));
        assert_eq!(
            cut(Some(50), Some(90), Some(20), None),
            step(true, Some(20))
        );
        assert_eq!(
            cut(Some(50), Some(90), Some(20), Some(20)),
            step(true, None)
        );
        assert_eq!(
            cut(Some(50), Some(90), Some(80), Some(20)),
            step(false, Some(50))
        );
        assert_eq!(cut(Some(50), Some(90), Some(80), Some(50)), nothing);
        // Entries that are not applied are needed.
        assert_eq!(
            cut(Some(50), Some(30), Some(30), None),
            step(false, Some(30))
        );
    }
}
