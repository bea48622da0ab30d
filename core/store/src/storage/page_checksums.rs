//! A checksum at the end of each page of a database.
//!
//! SQLite believes what it reads. A key that has changed in an index is not found and not missed,
//! and a changed number is counted on. So a database reserves the last bytes of each page
//! ([`Layout::page_checksums`](super::sqlite::Layout::page_checksums)). They are filled when the
//! page is written, and checked when it is read, in the database file and in the write-ahead log.
//! The idea is that of SQLite's [checksum VFS](https://www.sqlite.org/cksumvfs.html).
//!
//! In the database file the number of the page is added to its checksum, so a page at a wrong place
//! is damaged. A checksum does not say how old a page is, so a lost write is found only in the
//! write-ahead log ([`WrittenFrames`]).
//!
//! A checkpoint does not check the pages that it copies, so a damaged page is found by the next
//! read of it. If the checkpoint ended there, the file would have some new pages. SQLite's next
//! recovery would cut the log at the damage and put older pages beside them, all of them valid.
//!
//! # Other programs
//!
//! SQLite computes the checksum of a frame of the write-ahead log before the page gets here. So the
//! reserved bytes hold the words `c, -c, -c`, which add nothing to SQLite's two running sums. Every
//! SQLite can therefore read these files, recover the log and run a checkpoint. Such a checkpoint
//! adds no page numbers, so a checksum without one passes too. A page that another program has
//! changed counts as damaged.

use std::sync::atomic::{AtomicBool, Ordering};

use super::written_frames::WrittenFrames;

/// The bytes before each page in the write-ahead log.
const FRAME_HEADER_BYTES: usize = 24;
/// Bytes that are reserved at the end of each page.
pub(super) const RESERVED_BYTES: u8 = 12;
/// The beginning of the first page, and of no other page.
const HEADER: &[u8] = b"SQLite format 3\0";
/// Where the first page says how many bytes are reserved.
const RESERVED_AT: usize = 20;

/// What happens to a page that fails its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DamagedPages {
    /// The read fails.
    Refuse,
    /// The page is used as it is.
    Accept,
}

/// Where bytes are read or written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Place {
    /// In the database file, at this offset.
    Database(i64),
    /// In the write-ahead log, where the offset does not tell the number of a page.
    WriteAheadLog(i64),
}

/// A page fails its checksum.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DamagedPage;

/// Writes and checks the checksums of the pages of one connection.
#[derive(Debug)]
pub(super) struct PageChecksums {
    page_bytes: usize,
    damaged: DamagedPages,
    in_checkpoint: AtomicBool,
    frames: WrittenFrames,
}

impl PageChecksums {
    pub(super) fn new(page_bytes: u32, damaged: DamagedPages) -> Self {
        Self {
            page_bytes: usize::try_from(page_bytes).expect("a page fits into memory"),
            damaged,
            in_checkpoint: AtomicBool::new(false),
            frames: WrittenFrames::default(),
        }
    }

    /// Shares `frames` with the other connections to the database.
    pub(super) fn sharing(self, frames: WrittenFrames) -> Self {
        Self { frames, ..self }
    }

    /// Notes that a checkpoint begins or ends to copy pages.
    pub(super) fn set_in_checkpoint(&self, in_checkpoint: bool) {
        self.in_checkpoint.store(in_checkpoint, Ordering::Relaxed);
    }

    /// Checks what was read, if it is a page. SQLite gets zeros in place of the checksum, so that
    /// damage there does not get into the sums of the write-ahead log.
    pub(super) fn check(&self, bytes: &mut [u8], place: Place) -> Result<(), DamagedPage> {
        if self.is_stale(bytes, place) {
            if !self.is_in_checkpoint() {
                return Err(DamagedPage);
            }
            // The copy has to fail its checksum.
            bytes[bytes.len() / 2] ^= 1;
        }
        if bytes.len() != self.page_bytes || self.is_in_checkpoint() {
            return Ok(());
        }
        // Without reserved bytes, a checksum would overwrite the content of each page.
        let has_no_room = bytes.starts_with(HEADER) && bytes[RESERVED_AT] != RESERVED_BYTES;
        let is_checked = self.damaged == DamagedPages::Refuse;
        if has_no_room || (is_checked && !is_intact(bytes, self.number(place))) {
            return Err(DamagedPage);
        }
        bytes[self.page_bytes - usize::from(RESERVED_BYTES)..].fill(0);
        Ok(())
    }

    /// The bytes to write. A page is copied to `buffer` and gets its checksum there.
    pub(super) fn seal<'b>(
        &self,
        bytes: &'b [u8],
        place: Place,
        buffer: &'b mut Vec<u8>,
    ) -> &'b [u8] {
        if bytes.len() != self.page_bytes {
            return bytes;
        }
        let (content, stored) = split(bytes);
        let sum = match stored.first_chunk() {
            // A new checksum would hide damage that the page has got in the write-ahead log.
            Some(sum) if self.is_in_checkpoint() => u32::from_ne_bytes(*sum),
            _ => crc32fast::hash(content),
        };
        if let Some(frame) = self.frame(place) {
            self.frames.note(frame, sum);
        }
        buffer.clear();
        buffer.extend_from_slice(content);
        buffer.extend_from_slice(words(sum, self.number(place)).as_flattened());
        buffer
    }

    /// Whether a page or a whole frame is another one than was written there. SQLite reads frames
    /// to compute its own sums again, which would make a stale page valid for good.
    fn is_stale(&self, bytes: &[u8], place: Place) -> bool {
        if ![self.page_bytes, self.page_bytes + FRAME_HEADER_BYTES].contains(&bytes.len()) {
            return false;
        }
        let stored = self.frame(place).zip(split(bytes).1.first_chunk());
        stored.is_some_and(|(frame, sum)| self.frames.is_stale(frame, u32::from_ne_bytes(*sum)))
    }

    /// The number of the frame whose header or page begins at `place`.
    fn frame(&self, place: Place) -> Option<usize> {
        let Place::WriteAheadLog(offset) = place else {
            return None;
        };
        Some(usize::try_from(offset).ok()? / (self.page_bytes + FRAME_HEADER_BYTES))
    }

    fn is_in_checkpoint(&self) -> bool {
        self.in_checkpoint.load(Ordering::Relaxed)
    }

    /// The number of the page at `place`, counted from 1; zero if it is unknown.
    fn number(&self, place: Place) -> u32 {
        match place {
            Place::Database(offset) => {
                u32::try_from(offset / self.page_bytes as i64 + 1).unwrap_or_default()
            }
            Place::WriteAheadLog(_) => 0,
        }
    }
}

/// A page of zeros passes, because a file has such pages where it has grown and was not written.
/// It is no part of any tree, and a value in it fails its own checksum.
fn is_intact(page: &[u8], number: u32) -> bool {
    let (content, stored) = split(page);
    let sum = crc32fast::hash(content);
    let has_number = |number| stored == words(sum, number).as_flattened();
    has_number(number) || has_number(0) || page.iter().all(|byte| *byte == 0)
}

fn split(page: &[u8]) -> (&[u8], &[u8]) {
    page.split_at(page.len() - usize::from(RESERVED_BYTES))
}

/// The CRC-32 `sum` plus the page `number`, and twice the negative of that. SQLite sums words in
/// the byte order of the machine.
fn words(sum: u32, number: u32) -> [[u8; 4]; 3] {
    let sum = sum.wrapping_add(number);
    [sum, sum.wrapping_neg(), sum.wrapping_neg()].map(u32::to_ne_bytes)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests play a broken disk")]
mod tests {
    use std::fs;
    use std::os::unix::fs::FileExt;

    use rusqlite::Connection;

    use super::*;
    use crate::storage::sqlite::{
        DatabaseConnection, DatabaseError, Databases, Layout, OpenMode, Synchronous, quick_check,
    };

    const CHECKED: Layout = Layout {
        file: "some.db",
        application_id: 0x7177_7433,
        tables: "CREATE TABLE thing (name TEXT PRIMARY KEY, value BLOB) WITHOUT ROWID",
        page_bytes: 512,
        cache_kib: 64,
        statements: 8,
        wal_bytes: 1 << 20,
        page_checksums: true,
    };
    const UNCHECKED: Layout = Layout {
        page_checksums: false,
        ..CHECKED
    };

    struct Written {
        directory: tempfile::TempDir,
        writer: DatabaseConnection,
    }

    impl Written {
        /// Two rows, in the write-ahead log. One of them is longer than a page.
        fn new(layout: &Layout) -> Self {
            let directory = tempfile::tempdir().unwrap();
            let writer = open(&Databases::new(directory.path(), None), layout);
            let rows = "INSERT INTO thing VALUES ('short', x'07'), ('long', randomblob(1200))";
            writer.execute(rows, []).unwrap();
            Self { directory, writer }
        }

        fn databases(&self) -> Databases {
            Databases::new(self.directory.path(), None)
        }

        fn checkpoint(&self) {
            let all = "PRAGMA wal_checkpoint(TRUNCATE)";
            self.writer.query_row(all, [], |_| Ok(())).unwrap();
        }

        fn bytes(&self, name: &str) -> Vec<u8> {
            fs::read(self.directory.path().join(name)).unwrap()
        }

        fn flip(&self, name: &str, at: usize) {
            let flipped = self.bytes(name)[at] ^ 1 << (at % 8);
            let path = self.directory.path().join(name);
            let file = fs::OpenOptions::new().write(true).open(path).unwrap();
            file.write_all_at(&[flipped], at.try_into().unwrap())
                .unwrap();
        }

        /// Reads every page through a new connection.
        fn check(&self) -> Result<(), DatabaseError> {
            let reader = self.databases().reader(&CHECKED)?;
            quick_check(&reader, CHECKED.file)
        }
    }

    fn open(databases: &Databases, layout: &Layout) -> DatabaseConnection {
        let opened = databases.writer(layout, Synchronous::Normal, OpenMode::CreateIfMissing);
        opened.unwrap()
    }

    fn rows(connection: &Connection) -> i64 {
        let count = connection.query_row("SELECT count(*) FROM thing", [], |row| row.get(0));
        count.unwrap()
    }

    #[test]
    fn flipped_bit_is_found_anywhere_in_the_database_file() {
        let written = Written::new(&CHECKED);
        written.checkpoint();
        let bytes = written.bytes("some.db");
        assert_eq!(bytes[RESERVED_AT], RESERVED_BYTES);
        for at in 0..bytes.len() {
            written.flip("some.db", at);
            assert!(written.check().is_err(), "byte {at}");
            written.flip("some.db", at);
        }
        written.check().unwrap();
    }

    #[test]
    fn page_at_a_wrong_place_is_found() {
        let written = Written::new(&CHECKED);
        let longer = "INSERT INTO thing VALUES ('longer', randomblob(5000))";
        written.writer.execute(longer, []).unwrap();
        written.checkpoint();
        let bytes = written.bytes("some.db");
        let checksums = PageChecksums::new(512, DamagedPages::Refuse);
        for (from, page) in (0..).zip(bytes.chunks(512)) {
            for to in 0..10 {
                let found = checksums.check(&mut page.to_vec(), Place::Database(to * 512));
                assert_eq!(found.is_ok(), from == to, "from {from} to {to}");
            }
        }
        assert!(bytes.len() > 10 * 512);
    }

    #[test]
    fn flipped_bit_in_the_write_ahead_log_of_an_open_database_is_damage() {
        let written = Written::new(&CHECKED);
        let end = written.bytes("some.db-wal").len();
        for at in end - 512..end {
            written.flip("some.db-wal", at);
            let reader = written.databases().reader(&CHECKED).unwrap();
            let all = "SELECT max(hex(value)) FROM thing";
            let failed = reader.query_row(all, [], |_| Ok(())).unwrap_err();
            let failed = DatabaseError::new(CHECKED.file, failed);
            assert!(matches!(failed, DatabaseError::Corrupt { .. }), "{failed}");
            written.flip("some.db-wal", at);
        }
        written.check().unwrap();
    }

    #[test]
    fn checkpoint_copies_a_damaged_page_and_it_stays_damaged() {
        let written = Written::new(&CHECKED);
        written.flip("some.db-wal", written.bytes("some.db-wal").len() - 100);
        written.checkpoint();
        assert!(written.bytes("some.db-wal").is_empty());
        assert!(written.check().is_err());
    }

    #[test]
    fn damaged_header_in_the_file_does_no_harm_while_the_log_has_a_newer_one() {
        let written = Written::new(&CHECKED);
        written.flip("some.db", RESERVED_AT);
        let more = "INSERT INTO thing VALUES ('more', randomblob(1200))";
        let writer = open(&written.databases(), &CHECKED);
        writer.execute(more, []).unwrap();
        written.checkpoint();
        written.check().unwrap();
    }

    #[test]
    fn another_program_recovers_the_log_and_its_checkpoint_does_no_harm() {
        let Written { directory, writer } = Written::new(&CHECKED);
        drop(writer);
        let other = Connection::open(directory.path().join(CHECKED.file)).unwrap();
        assert_eq!(rows(&other), 2);
        drop(other);
        assert!(!directory.path().join("some.db-wal").exists());
        let ours = open(&Databases::new(directory.path(), None), &CHECKED);
        quick_check(&ours, CHECKED.file).unwrap();
        assert_eq!(rows(&ours), 2);
    }

    #[test]
    fn database_without_room_for_checksums_is_refused_even_as_the_last_copy() {
        let written = Written::new(&UNCHECKED);
        written.checkpoint();
        let last_copy = written.databases().accepting_damaged_pages();
        for databases in [written.databases(), last_copy] {
            let refused = databases.writer(&CHECKED, Synchronous::Normal, OpenMode::MustExist);
            let refused = refused.unwrap_err();
            assert!(
                matches!(refused, DatabaseError::Corrupt { .. }),
                "{refused}"
            );
        }
    }

    #[test]
    fn copy_has_the_rows_of_a_damaged_page_and_valid_checksums() {
        let written = Written::new(&CHECKED);
        written.checkpoint();
        for is_damaged in [false, true] {
            if is_damaged {
                // The middle of the table's page, which is the third, is not used.
                written.flip("some.db", 2 * 512 + 100);
            }
            let directory = tempfile::tempdir().unwrap();
            let target = Databases::new(directory.path(), None);
            let found = written.databases().copy_to(&CHECKED, &target).unwrap();
            assert_eq!(found, is_damaged);
            assert_eq!(written.check().is_err(), is_damaged, "the source stays");
            let copy = open(&target, &CHECKED);
            quick_check(&copy, CHECKED.file).unwrap();
            assert_eq!(rows(&copy), 2);
            let mode = copy.pragma_query_value(None, "auto_vacuum", |row| row.get::<_, i64>(0));
            assert_eq!(mode.unwrap(), 2, "it shrinks in steps");
        }
    }

    #[test]
    fn copy_fails_when_the_pages_make_no_tree() {
        let written = Written::new(&CHECKED);
        written.checkpoint();
        written.flip("some.db", 2 * 512);
        let damaged = written.bytes("some.db");
        let directory = tempfile::tempdir().unwrap();
        let target = Databases::new(directory.path(), None);
        let failed = written.databases().copy_to(&CHECKED, &target).unwrap_err();
        assert!(matches!(failed, DatabaseError::Corrupt { .. }), "{failed}");
        assert_eq!(written.bytes("some.db"), damaged, "it is evidence");
    }

    #[test]
    fn page_that_a_lost_write_leaves_in_the_log_is_found_also_behind_a_checkpoint() {
        let (sums, frame) = (
            PageChecksums::new(512, DamagedPages::Refuse),
            Place::WriteAheadLog(56),
        );
        let [mut old, mut new] =
            [1, 2].map(|byte| sums.seal(&[byte; 512], frame, &mut Vec::new()).to_vec());
        assert_eq!(sums.check(&mut new, frame), Ok(()));
        assert_eq!(sums.check(&mut old, frame), Err(DamagedPage));
        let mut whole = [&[0; FRAME_HEADER_BYTES][..], &old].concat();
        assert_eq!(
            sums.check(&mut whole, Place::WriteAheadLog(32)),
            Err(DamagedPage)
        );
        sums.set_in_checkpoint(true);
        assert_eq!(sums.check(&mut old, frame), Ok(()));
        let mut copy = sums
            .seal(&old, Place::Database(512), &mut Vec::new())
            .to_vec();
        sums.set_in_checkpoint(false);
        assert_eq!(
            sums.check(&mut copy, Place::Database(512)),
            Err(DamagedPage)
        );
    }
}
