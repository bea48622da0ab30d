//! An open file with SQLite's locks.

use std::sync::Arc;

use quorate_vfs::{LockLevel, OpenMode, Region, SlotRequest, VfsError, VfsFile};

use super::Inner;
use super::image::{Inode, directory_of};
use super::lock::{SLOTS, SlotsHeld};
use super::state::{Failure, Generation, Operation, State};

/// A file that a process has open.
pub(super) struct Handle {
    disk: Arc<Inner>,
    generation: Generation,
    inode: Inode,
    path: String,
    mode: OpenMode,
    name_unsynced: bool,
    lock: LockLevel,
    slots: SlotsHeld,
    is_mapped: bool,
}

impl Handle {
    pub(super) fn open(
        disk: Arc<Inner>,
        path: Option<&str>,
        mode: OpenMode,
    ) -> Result<Self, Failure> {
        let mut guarded = disk.state.lock();
        let state = &mut *guarded;
        let generation = state.generation;
        state.admit(generation, Operation::Control)?;
        let path = path.map_or_else(
            || format!("temporary-{}", state.take_token()),
            str::to_owned,
        );
        let existing = state.image.find(&path);
        let inode = match existing {
            Some(inode) => inode,
            None if mode.create && state.image.has_directory(directory_of(&path)) => {
                state.admit(generation, Operation::Name)?;
                state.image.create(&path)
            }
            None => return Err(Failure::Missing),
        };
        state.image.file_mut(inode).ok_or(Failure::Missing)?.open += 1;
        drop(guarded);
        let name_unsynced = existing.is_none() && mode.sync_name;
        Ok(Self {
            disk,
            generation,
            inode,
            path,
            mode,
            name_unsynced,
            lock: LockLevel::None,
            slots: SlotsHeld::default(),
            is_mapped: false,
        })
    }

    pub(super) fn read(&self, offset: usize, buffer: &mut [u8]) -> Result<usize, Failure> {
        self.disk
            .state
            .lock()
            .read(self.generation, self.inode, offset, buffer)
    }

    pub(super) fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), Failure> {
        self.disk
            .state
            .lock()
            .write(self.generation, self.inode, offset, bytes)
    }

    pub(super) fn resize(&self, length: usize) -> Result<(), Failure> {
        self.disk
            .state
            .lock()
            .resize(self.generation, self.inode, length)
    }

    pub(super) fn sync(&mut self) -> Result<(), Failure> {
        let mut state = self.disk.state.lock();
        state.sync(self.generation, self.inode)?;
        if self.name_unsynced {
            state.sync_directory(self.generation, directory_of(&self.path))?;
            self.name_unsynced = false;
        }
        Ok(())
    }

    pub(super) fn length(&self) -> Result<usize, Failure> {
        let state = self.disk.state.lock();
        state.alive(self.generation)?;
        state.image.length(self.inode).ok_or(Failure::Missing)
    }
}

impl VfsFile for Handle {
    /// The default of a real disk.
    const SECTOR_BYTES: u16 = 4096;
    const APPENDS_SAFELY: bool = false;
    const HAS_SHARED_MEMORY: bool = true;

    fn read(&self, offset: usize, buffer: &mut [u8]) -> Result<usize, VfsError> {
        Ok(Handle::read(self, offset, buffer)?)
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), VfsError> {
        Ok(Handle::write(self, offset, bytes)?)
    }

    fn resize(&self, length: usize) -> Result<(), VfsError> {
        Ok(Handle::resize(self, length)?)
    }

    fn length(&self) -> Result<usize, VfsError> {
        Ok(Handle::length(self)?)
    }

    fn sync(&mut self) -> Result<(), VfsError> {
        Ok(Handle::sync(self)?)
    }

    fn lock(&mut self, wanted: LockLevel) -> Result<(), VfsError> {
        let mut state = self.disk.state.lock();
        state.alive(self.generation)?;
        let locks = state.file_locks.entry(self.inode).or_default();
        locks
            .raise(&mut self.lock, wanted)
            .map_err(|_busy| VfsError::Busy)
    }

    /// Lowers the lock. This cannot fail, because the locks of a former process are gone already.
    fn unlock(&mut self, wanted: LockLevel) {
        let mut state = self.disk.state.lock();
        if state.generation == self.generation
            && let Some(locks) = state.file_locks.get_mut(&self.inode)
        {
            locks.lower(&mut self.lock, wanted);
        }
    }

    fn is_reserved(&self) -> Result<bool, VfsError> {
        let state = self.disk.state.lock();
        state.alive(self.generation)?;
        Ok(state
            .file_locks
            .get(&self.inode)
            .is_some_and(super::lock::FileLocks::is_reserved))
    }

    fn map(
        &mut self,
        index: usize,
        bytes: usize,
        extend: bool,
    ) -> Result<Option<Region>, VfsError> {
        let mut state = self.disk.state.lock();
        state.alive(self.generation)?;
        let wal_index = state.wal_indexes.entry(self.inode).or_default();
        wal_index.mapped += u32::from(!self.is_mapped);
        self.is_mapped = true;
        Ok(wal_index.region(index, bytes, extend))
    }

    fn lock_slots(
        &mut self,
        first: usize,
        count: usize,
        request: SlotRequest,
    ) -> Result<(), VfsError> {
        let mut state = self.disk.state.lock();
        if let Err(dead) = state.alive(self.generation) {
            return if request == SlotRequest::Unlock {
                Ok(())
            } else {
                Err(dead.into())
            };
        }
        let index = state.wal_indexes.entry(self.inode).or_default();
        let range = first..(first + count).min(SLOTS);
        let locked = match request {
            SlotRequest::Shared => index.lock_shared(&mut self.slots, range),
            SlotRequest::Exclusive => index.lock_exclusive(&mut self.slots, range),
            SlotRequest::Unlock => {
                index.unlock(&mut self.slots, range);
                Ok(())
            }
        };
        locked.map_err(|_busy| VfsError::Busy)
    }

    fn unmap(&mut self) {
        let mut state = self.disk.state.lock();
        if !std::mem::take(&mut self.is_mapped) || state.generation != self.generation {
            return;
        }
        if let Some(index) = state.wal_indexes.get_mut(&self.inode) {
            index.unlock(&mut self.slots, 0..SLOTS);
            index.mapped -= 1;
            if index.mapped == 0 {
                state.wal_indexes.remove(&self.inode);
            }
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.unlock(LockLevel::None);
        self.unmap();
        let mut state = self.disk.state.lock();
        if state.generation == self.generation {
            if let Some(file) = state.image.file_mut(self.inode) {
                file.open -= 1;
            }
            if self.mode.temporary && state.power.is_on() {
                state.image.remove(&self.path);
            }
        }
    }
}

impl State {
    /// A number that this disk has never given out before.
    pub(super) fn take_token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }
}
