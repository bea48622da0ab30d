//! The locks of SQLite's connections: five levels on a file, and eight slots beside the index of a
//! write-ahead log.
//!
//! Locks belong to the disk and not to a handle, so that the connections of a process see each
//! other's. A crash releases all of them, as the end of a process does.

use std::sync::atomic::AtomicU64;

use quorate_vfs::{LockLevel, Region};

/// Another connection holds the lock.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Busy;

/// The locks of all connections on one file.
#[derive(Debug, Default)]
pub(super) struct FileLocks {
    shared: u32,
    reserved: bool,
    pending: bool,
}

impl FileLocks {
    /// Raises the lock of a connection from `held` to `wanted`, and changes `held` as far as it
    /// got. A connection that wants the exclusive lock may have to wait at the pending one, which
    /// keeps new readers out.
    pub(super) fn raise(&mut self, held: &mut LockLevel, wanted: LockLevel) -> Result<(), Busy> {
        if *held >= wanted {
            return Ok(());
        }
        if *held == LockLevel::None {
            if self.pending {
                return Err(Busy);
            }
            self.shared += 1;
            *held = LockLevel::Shared;
        }
        if wanted >= LockLevel::Reserved && *held < LockLevel::Reserved {
            if self.reserved {
                return Err(Busy);
            }
            self.reserved = true;
            *held = LockLevel::Reserved;
        }
        if wanted == LockLevel::Exclusive {
            self.pending = true;
            *held = LockLevel::Pending;
            if self.shared > 1 {
                return Err(Busy);
            }
            *held = LockLevel::Exclusive;
        }
        Ok(())
    }

    /// Lowers the lock of a connection from `held` to shared or none.
    pub(super) fn lower(&mut self, held: &mut LockLevel, wanted: LockLevel) {
        if *held <= wanted {
            return;
        }
        if *held >= LockLevel::Reserved {
            self.reserved = false;
        }
        if *held >= LockLevel::Pending {
            self.pending = false;
        }
        if wanted == LockLevel::None {
            self.shared -= 1;
        }
        *held = wanted;
    }

    pub(super) fn is_reserved(&self) -> bool {
        self.reserved
    }
}

/// The number of lock slots beside the index of a write-ahead log.
pub(super) const SLOTS: usize = 8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Slot {
    #[default]
    Free,
    Shared(u32),
    Exclusive,
}

/// The shared memory of one index, and the locks of all connections on its slots.
#[derive(Debug, Default)]
pub(super) struct WalIndex {
    regions: Vec<Region>,
    /// How many handles map the index.
    pub(super) mapped: u32,
    slots: [Slot; SLOTS],
}

/// The locks of one connection on these slots, a bit for each.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct SlotsHeld {
    shared: u8,
    exclusive: u8,
}

impl WalIndex {
    /// The region of this number. A missing region is created with zeros if `extend` is set.
    pub(super) fn region(&mut self, index: usize, bytes: usize, extend: bool) -> Option<Region> {
        while extend && self.regions.len() <= index {
            let zeros = (0..bytes.div_ceil(8)).map(|_| AtomicU64::new(0));
            self.regions.push(zeros.collect());
        }
        self.regions.get(index).cloned()
    }

    pub(super) fn lock_shared(
        &mut self,
        held: &mut SlotsHeld,
        range: std::ops::Range<usize>,
    ) -> Result<(), Busy> {
        let free =
            |slot: usize| self.slots[slot] != Slot::Exclusive || held.exclusive >> slot & 1 == 1;
        if !range.clone().all(free) {
            return Err(Busy);
        }
        for slot in range {
            if (held.shared | held.exclusive) >> slot & 1 == 0 {
                held.shared |= 1 << slot;
                self.slots[slot] = match self.slots[slot] {
                    Slot::Shared(count) => Slot::Shared(count + 1),
                    Slot::Free | Slot::Exclusive => Slot::Shared(1),
                };
            }
        }
        Ok(())
    }

    pub(super) fn lock_exclusive(
        &mut self,
        held: &mut SlotsHeld,
        range: std::ops::Range<usize>,
    ) -> Result<(), Busy> {
        let free = |slot: usize| match self.slots[slot] {
            Slot::Free => true,
            Slot::Shared(count) => count == 1 && held.shared >> slot & 1 == 1,
            Slot::Exclusive => held.exclusive >> slot & 1 == 1,
        };
        if !range.clone().all(free) {
            return Err(Busy);
        }
        for slot in range {
            held.shared &= !(1 << slot);
            held.exclusive |= 1 << slot;
            self.slots[slot] = Slot::Exclusive;
        }
        Ok(())
    }

    pub(super) fn unlock(&mut self, held: &mut SlotsHeld, range: std::ops::Range<usize>) {
        for slot in range {
            let bit = 1 << slot;
            if held.exclusive & bit != 0 {
                self.slots[slot] = Slot::Free;
            } else if held.shared & bit != 0 {
                self.slots[slot] = match self.slots[slot] {
                    Slot::Shared(count) if count > 1 => Slot::Shared(count - 1),
                    Slot::Free | Slot::Shared(_) | Slot::Exclusive => Slot::Free,
                };
            }
            held.exclusive &= !bit;
            held.shared &= !bit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LockLevel::{Exclusive, None, Reserved, Shared};
    use super::*;

    #[test]
    fn many_read_one_writes_and_a_waiting_writer_keeps_new_readers_out() {
        let mut locks = FileLocks::default();
        let (mut reader, mut writer, mut late) = (None, None, None);
        assert_eq!(locks.raise(&mut reader, Shared), Ok(()));
        assert_eq!(locks.raise(&mut writer, Reserved), Ok(()));
        assert_eq!(locks.raise(&mut writer, Exclusive), Err(Busy));
        assert_eq!(locks.raise(&mut late, Shared), Err(Busy));
        locks.lower(&mut reader, None);
        assert_eq!(locks.raise(&mut writer, Exclusive), Ok(()));
        locks.lower(&mut writer, None);
        assert_eq!(locks.raise(&mut late, Exclusive), Ok(()));
    }

    #[test]
    fn slot_is_shared_by_readers_and_exclusive_for_one() {
        let mut index = WalIndex::default();
        let (mut one, mut two) = (SlotsHeld::default(), SlotsHeld::default());
        assert_eq!(index.lock_shared(&mut one, 3..4), Ok(()));
        assert_eq!(index.lock_shared(&mut two, 3..4), Ok(()));
        assert_eq!(index.lock_exclusive(&mut one, 0..8), Err(Busy));
        index.unlock(&mut two, 3..4);
        assert_eq!(index.lock_exclusive(&mut one, 0..8), Ok(()));
        assert_eq!(index.lock_shared(&mut two, 3..4), Err(Busy));
        index.unlock(&mut one, 0..8);
        assert_eq!(index.lock_shared(&mut two, 3..4), Ok(()));
    }
}
