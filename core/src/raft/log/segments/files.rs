//! The files of the log: how segments are prepared, retired and recycled.
//!
//! The power may fail between any two steps. Each step is durable before the next begins:
//!
//! 1. A *spare* file is filled with zeros, or is left from a retired segment.
//! 2. The spare gets the header of the next segment, and then its name.
//! 3. `log.head` names that segment as the newest. Only now may a batch go there, so the loss of
//!    the newest segment is noticed.
//! 4. The oldest segment becomes a spare when a later one has a batch and no entry needs it. This
//!    step needs no free space.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::format::{Header, Position, Record, encode_batch};
use super::replay::{Damage, Replay, Replayed};
use crate::ids::NodeId;
use crate::runtime::{self, Access, Disk, File, Found, Open, limit};
use crate::storage::file_names::{LOG_HEAD, LogFile};
use crate::storage::sqlite::DatabaseError;

/// The blocks of the first segment. It is small, so that a new node starts quickly.
const LEAST_BLOCKS: u64 = 32;
/// The most blocks with which a segment is prepared: 4 MiB on a real disk.
const MOST_BLOCKS: u64 = 1024;
/// The most spares. They cover what one purge frees, so a steady log writes no zeros.
const MOST_SPARES: usize = 12;
/// Zeros are written page by page. After a larger write Linux may cache the file in larger units,
/// and treat a whole unit as dirty after each batch.
const ZEROS: [u8; 4096] = [0; 4096];
/// Zeros are synced after this many bytes, so that an fsync of the log never waits behind more.
const ZEROS_SYNCED_BYTES: u64 = 512 << 10;

/// An open segment.
pub(super) struct Segment {
    file: Box<dyn File>,
    header: Header,
}

impl Segment {
    /// The size with which the segment was prepared.
    pub(super) fn bytes(&self) -> u64 {
        self.header.bytes
    }

    /// Whether a batch of `bytes` goes to `offset`, and not to the next segment. A large batch
    /// extends the file rather than leave more than a quarter of it unused.
    pub(super) fn takes(&self, offset: u64, bytes: usize) -> bool {
        let left = self.bytes().saturating_sub(offset);
        left >= (bytes as u64).min(self.bytes() / 4)
    }
}

/// The files of one log.
pub(super) struct Segments {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    head: Header,
    open: Mutex<BTreeMap<u64, Arc<Segment>>>,
    /// The newest segment that `log.head` names.
    named: AtomicU64,
    /// The numbers of the spares. Whoever changes a name in the directory holds this lock.
    spares: Mutex<BTreeSet<u64>>,
}

impl Segments {
    fn new(disk: Arc<dyn Disk>, directory: &Path, head: Header) -> Self {
        Self {
            disk,
            directory: directory.to_owned(),
            head,
            open: Mutex::default(),
            named: AtomicU64::new(head.segment),
            spares: Mutex::default(),
        }
    }

    /// Creates an empty log unless `log.head` exists. That file is written last.
    pub(super) fn create_if_missing(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        owner: NodeId,
    ) -> Result<(), DatabaseError> {
        if disk
            .find(&directory.join(LOG_HEAD))
            .map_err(failed(directory))?
            != Found::Nothing
        {
            return Ok(());
        }
        for file in list(&**disk, directory)? {
            let remains = directory.join(file.name());
            disk.remove(&remains).map_err(failed(&remains))?;
        }
        let mut salt = [0; 8];
        runtime::secret(&mut salt);
        let head = Header {
            salt: u64::from_le_bytes(salt),
            owner: owner.0,
            block: disk.block_bytes(),
            ..Header::default()
        };
        let segments = Self::new(Arc::clone(disk), directory, head);
        let (first, at) = (segments.add(1, &mut BTreeSet::new())?, head.first_batch(1));
        let (batch, _) = encode_batch(&head, at, Position::default(), &[Record::Begin(0..0)]);
        segments.write(&first, at.offset, &batch)?;
        segments.sync(&first)?;
        segments.prepare(1)
    }

    /// Opens and replays all segments, and changes nothing. Damage is part of the result.
    pub(super) fn read(
        disk: Arc<dyn Disk>,
        directory: &Path,
    ) -> Result<(Self, Replayed), DatabaseError> {
        let files = list(&*disk, directory)?;
        let stored = read(&*disk, directory, LogFile::Head)?.ok_or(Damage::HeadMissing);
        let stored = stored.and_then(|bytes| Header::decode(&bytes).ok_or(Damage::Head));
        let mut head = stored.clone().ok();
        // Without `log.head` a recovery takes the salt from a segment.
        for file in &files {
            if head.is_none() && matches!(file, LogFile::Segment(_)) {
                head = read(&*disk, directory, *file)?.and_then(|bytes| Header::decode(&bytes));
            }
        }
        let segments = Self::new(disk, directory, head.unwrap_or_default());
        let mut replay = Replay::new(segments.head);
        for file in files {
            match file {
                LogFile::Segment(segment) if head.is_some() => {
                    let content = read(&*segments.disk, directory, file)?.unwrap_or_default();
                    let header = Header::decode(&content).unwrap_or(segments.head);
                    replay.segment(segment, &content.into());
                    segments.insert(Header { segment, ..header })?;
                }
                LogFile::Spare(number) => drop(segments.spares.lock().insert(number)),
                LogFile::Segment(_) | LogFile::Head => {}
            }
        }
        let mut replayed = replay.finish();
        replayed.damage = stored.err().or(replayed.damage);
        Ok((segments, replayed))
    }

    /// Opens the segment with this header.
    fn insert(&self, header: Header) -> Result<Arc<Segment>, DatabaseError> {
        let path = self.path(LogFile::Segment(header.segment));
        let file = self.disk.open(&path, Open::Existing);
        let file = file.map_err(failed(&path))?;
        let segment = Arc::new(Segment { file, header });
        self.open
            .lock()
            .insert(header.segment, Arc::clone(&segment));
        Ok(segment)
    }

    /// What all headers of this log share.
    pub(super) fn head(&self) -> Header {
        self.head
    }

    /// The segment of this number. It is not recycled while the caller holds it.
    pub(super) fn get(&self, number: u64) -> Option<Arc<Segment>> {
        self.open.lock().get(&number).cloned()
    }

    /// The number of the oldest segment from `number` on.
    pub(super) fn first_from(&self, number: u64) -> Option<u64> {
        self.open
            .lock()
            .range(number..)
            .next()
            .map(|(number, _)| *number)
    }

    /// The content that a start would find under the name of `file`.
    pub(super) fn content(&self, file: LogFile) -> Result<Option<Vec<u8>>, DatabaseError> {
        read(&*self.disk, &self.directory, file)
    }

    /// Whether a batch may go to the segment of this number.
    pub(super) fn is_prepared(&self, number: u64) -> bool {
        self.named.load(Ordering::SeqCst) >= number
    }

    /// Whether a segment older than `number` exists.
    pub(super) fn has_before(&self, number: u64) -> bool {
        self.open.lock().range(..number).next().is_some()
    }

    /// Makes the segment of this number ready for a batch, unless it is. The one before it exists.
    pub(super) fn prepare(&self, number: u64) -> Result<(), DatabaseError> {
        let mut spares = self.spares.lock();
        if self.is_prepared(number) {
            return Ok(());
        }
        let segment = match self.get(number) {
            Some(segment) => segment,
            None => self.add(number, &mut spares)?,
        };
        let (path, header) = (self.path(LogFile::Head), segment.header.encode());
        let written = self.disk.write(&path, &header, Access::Private);
        written.map_err(failed(&path))?;
        self.named.store(number, Ordering::SeqCst);
        Ok(())
    }

    /// Makes the segment of this number out of a spare, or out of a new file.
    fn add(&self, number: u64, spares: &mut BTreeSet<u64>) -> Result<Arc<Segment>, DatabaseError> {
        let spare = self.path(LogFile::Spare(spares.pop_last().unwrap_or(number)));
        // Return the first error, not the cleanup's.
        let header = self.fill(&spare, number);
        let header = header.inspect_err(|_| drop(self.disk.remove(&spare)));
        let header = header.map_err(failed(&spare))?;
        let path = self.path(LogFile::Segment(number));
        let renamed = self.disk.rename(&spare, &path);
        // The name is uncertain after an error, so not even a full disk allows another attempt.
        renamed.map_err(|error| failed(&path)(io::Error::other(error)))?;
        self.insert(header)
    }

    /// Gives the file at `path` its size and the header of `segment`, durably.
    fn fill(&self, path: &Path, segment: u64) -> io::Result<Header> {
        let file = self.disk.open(path, Open::OrCreate)?;
        let (block, length) = (self.head.block, file.length()?);
        let least = limit!("limit/log.least-blocks", LEAST_BLOCKS as usize) as u64;
        let most = limit!("limit/log.most-blocks", MOST_BLOCKS as usize) as u64;
        let is_recycled = length / block >= least;
        let blocks = if is_recycled {
            length / block
        } else {
            // Segments double in size as the log grows, unless the disk is nearly full.
            let room = self.disk.free_bytes(&self.directory)? / 16 / block;
            (least << self.open.lock().len().min(8)).min(room - room % least)
        };
        let bytes = blocks.clamp(least, most) * block;
        if length > bytes {
            file.set_length(bytes)?;
        }
        for offset in (0..bytes).step_by(ZEROS.len()).filter(|_| !is_recycled) {
            if offset > 0 && offset.is_multiple_of(ZEROS_SYNCED_BYTES) {
                file.sync()?;
            }
            file.write_at(offset, &ZEROS)?;
        }
        let header = Header {
            segment,
            bytes,
            ..self.head
        };
        file.write_at(0, &header.encode())?;
        file.sync()?;
        Ok(header)
    }

    /// Turns the segments before `first_needed` into spares, oldest first.
    pub(super) fn retire(&self, first_needed: u64) -> Result<(), DatabaseError> {
        let mut spares = self.spares.lock();
        let most = limit!("limit/log.spares", MOST_SPARES);
        while self.has_before(first_needed) {
            let Some((number, segment)) = self.open.lock().pop_first() else {
                break;
            };
            let path = self.path(LogFile::Segment(number));
            // A read that is under way keeps a removed file, but would not survive its reuse.
            let retired = if Arc::into_inner(segment).is_some() && spares.len() < most {
                let renamed = self.disk.rename(&path, &self.path(LogFile::Spare(number)));
                renamed.map(|()| spares.extend([number]))
            } else {
                self.disk.remove(&path)
            };
            retired.map_err(failed(&path))?;
        }
        Ok(())
    }

    /// Gives the space of the spares back to the file system.
    pub(super) fn remove_spares(&self) -> Result<(), DatabaseError> {
        let mut spares = self.spares.lock();
        while let Some(number) = spares.pop_first() {
            let path = self.path(LogFile::Spare(number));
            self.disk.remove(&path).map_err(failed(&path))?;
        }
        Ok(())
    }

    /// Reads `bytes` at `offset`, or fewer at the end of the file.
    pub(super) fn read_at(
        &self,
        segment: &Segment,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DatabaseError> {
        let mut buffer = vec![0; bytes];
        let read = self.check(segment, segment.file.read_at(offset, &mut buffer))?;
        buffer.truncate(read);
        Ok(buffer)
    }

    pub(super) fn write(&self, to: &Segment, at: u64, bytes: &[u8]) -> Result<(), DatabaseError> {
        self.check(to, to.file.write_at(at, bytes))
    }

    pub(super) fn sync(&self, segment: &Segment) -> Result<(), DatabaseError> {
        self.check(segment, segment.file.sync())
    }

    /// Makes the names of all files durable.
    pub(super) fn sync_names(&self) -> Result<(), DatabaseError> {
        let synced = self.disk.sync_directory(&self.directory);
        synced.map_err(failed(&self.directory))
    }

    fn check<T>(&self, segment: &Segment, result: io::Result<T>) -> Result<T, DatabaseError> {
        result.map_err(|error| failed(&self.path(LogFile::Segment(segment.header.segment)))(error))
    }

    /// Refuses the log of another node, whose votes and promises are not this node's.
    pub(super) fn check_owner(&self, owner: NodeId) -> Result<(), DatabaseError> {
        match NodeId(self.head.owner) {
            found if found == owner => Ok(()),
            found => Err(DatabaseError::Corrupt {
                file: self.shown(LogFile::Head),
                detail: format!("this is the log of node {found}, not of node {owner}"),
            }),
        }
    }

    /// The error for a damaged segment.
    pub(super) fn corrupt(&self, segment: u64, detail: String) -> DatabaseError {
        let file = self.shown(LogFile::Segment(segment));
        DatabaseError::Corrupt { file, detail }
    }

    /// The error that names the file with `damage`, and the way out.
    pub(super) fn refusal(&self, damage: Damage) -> DatabaseError {
        match damage {
            Damage::HeadMissing => DatabaseError::Missing {
                file: self.shown(LogFile::Head),
            },
            // The advice for damage fits: a recovery can use the state and the other segments.
            Damage::Missing(segment) => {
                let detail = "it is missing; put it back if it still exists";
                self.corrupt(segment, detail.to_owned())
            }
            Damage::Segment(segment, detail) => self.corrupt(segment, detail),
            Damage::Head => DatabaseError::Corrupt {
                file: self.shown(LogFile::Head),
                detail: "it fails its checksum".to_owned(),
            },
        }
    }

    fn path(&self, file: LogFile) -> PathBuf {
        self.directory.join(file.name())
    }

    fn shown(&self, file: LogFile) -> String {
        self.path(file).display().to_string()
    }
}

/// The files of a log in `directory`, in the order of their numbers.
fn list(disk: &dyn Disk, directory: &Path) -> Result<BTreeSet<LogFile>, DatabaseError> {
    let names = disk.list(directory).map_err(failed(directory))?;
    Ok(names.iter().filter_map(|name| LogFile::of(name)).collect())
}

/// The content of a file of the log; none if it is missing.
fn read(
    disk: &dyn Disk,
    directory: &Path,
    file: LogFile,
) -> Result<Option<Vec<u8>>, DatabaseError> {
    let path = directory.join(file.name());
    disk.read(&path).map_err(failed(&path))
}

/// Converts an error of the disk at `path`.
fn failed(path: &Path) -> impl FnOnce(io::Error) -> DatabaseError {
    move |source| {
        let file = path.display().to_string();
        match source.kind() {
            io::ErrorKind::StorageFull => DatabaseError::Full { file },
            _ => DatabaseError::Io { file, source },
        }
    }
}
