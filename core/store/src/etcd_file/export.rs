//! Writes the file as a stream.
//!
//! The file is written twice from the same view of the state: the first time to learn its extent,
//! which stands at its beginning, and the second time for the client. So the stream needs no disk
//! and little memory.

use std::mem;

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::record::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, COMPACTION_BEGUN, CONSISTENT_INDEX, KEY, LEASE, META,
    OTHERS, ROLES, RecordName, StoredLease, TERM, USERS, VERSION,
};
use super::users::{encode_role, encode_user};
use crate::bbolt::{Extent, Writer};
use crate::state::{Auth, StateError, Versions};

/// The version of etcd's storage that the file belongs to. Older versions of etcd ignore it.
pub const STORAGE_VERSION: &str = "3.6.0";

/// A file in the making.
pub struct Export {
    versions: Versions,
    writer: Writer,
    progress: Progress,
    /// Not known while the file is being measured.
    extent: Extent,
    hash: Sha256,
    /// The pieces of the SQL databases that the writer has got.
    sql_pieces: u64,
}

/// The current phase of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Measuring,
    Writing,
    Hashing,
    Done,
}

impl Export {
    /// Begins a file with these versions.
    #[must_use]
    pub fn new(versions: Versions) -> Self {
        Self {
            writer: begin(&versions, Extent::default()),
            versions,
            progress: Progress::Measuring,
            extent: Extent::default(),
            hash: Sha256::new(),
            sql_pieces: 0,
        }
    }

    /// Size of the file without its hash; 0 while it is not known.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.extent.bytes()
    }

    /// Reads some versions. Returns the next bytes of the file, none while it is being measured,
    /// and `None` after its end. The last bytes are the hash.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn advance(&mut self) -> Result<Option<Bytes>, StateError> {
        match self.progress {
            Progress::Measuring => {
                if self.write_page()? {
                    self.writer.take();
                } else {
                    let (_, extent) = self.end_writer();
                    self.versions.rewind();
                    self.sql_pieces = 0;
                    self.writer = begin(&self.versions, extent);
                    self.extent = extent;
                    self.progress = Progress::Writing;
                }
                Ok(Some(Bytes::new()))
            }
            Progress::Writing => {
                let bytes = if self.write_page()? {
                    self.writer.take()
                } else {
                    let (rest, extent) = self.end_writer();
                    if extent != self.extent {
                        let why = "the state changed while it was read";
                        return Err(StateError::Snapshot(why.to_owned()));
                    }
                    self.progress = Progress::Hashing;
                    rest
                };
                self.hash.update(&bytes);
                Ok(Some(bytes.into()))
            }
            Progress::Hashing => {
                self.progress = Progress::Done;
                let hash = mem::take(&mut self.hash).finalize();
                Ok(Some(Bytes::copy_from_slice(&hash)))
            }
            Progress::Done => Ok(None),
        }
    }

    /// Writes the next versions, or behind them a piece of the SQL databases. Returns whether there
    /// was something to write.
    fn write_page(&mut self) -> Result<bool, StateError> {
        let page = self.versions.next_page()?;
        for version in &page {
            let name = RecordName {
                revision: version.revision.0,
                change: version.change,
                is_deletion: version.is_deletion,
            };
            self.writer.put(&name.encode(), &version.kv.encode_to_vec());
        }
        if !page.is_empty() {
            return Ok(true);
        }
        let Some(piece) = self.versions.next_sql_piece()? else {
            return Ok(false);
        };
        if self.sql_pieces == 0 {
            self.writer.bucket(super::SQL);
        }
        self.sql_pieces += 1;
        self.writer
            .put(&self.sql_pieces.to_be_bytes(), &piece.encode_to_vec());
        Ok(true)
    }

    fn end_writer(&mut self) -> (Vec<u8>, Extent) {
        mem::replace(&mut self.writer, Writer::new(Extent::default())).finish()
    }
}

/// Writes everything but the versions.
///
/// A restored etcd chooses its members and its cluster's version itself. It finds a compaction that
/// was begun and not ended, and repeats it, so that it keeps what its own rules keep.
fn begin(state: &Versions, extent: Extent) -> Writer {
    let mut writer = Writer::new(extent);
    for name in OTHERS {
        writer.bucket(name);
    }
    write_users(&mut writer, state.auth());
    writer.bucket(LEASE);
    let mut leases: Vec<_> = state.leases().iter().collect();
    leases.sort_by_key(|lease| lease.id.0.cast_unsigned());
    for lease in leases {
        let stored = StoredLease {
            id: lease.id.0,
            ttl_seconds: lease.ttl_seconds,
            remaining_seconds: lease.remaining_seconds.unwrap_or(0),
        };
        writer.put(&lease.id.0.to_be_bytes(), &stored.encode_to_vec());
    }
    writer.bucket(META);
    let applied = state.applied().unwrap_or_default();
    writer.put(CONSISTENT_INDEX, &applied.index.to_be_bytes());
    let compacted = state.compacted().0;
    if compacted > 0 {
        let revision = RecordName::of_revision(compacted);
        writer.put(COMPACTION_BEGUN, &revision.encode());
    }
    writer.put(VERSION, STORAGE_VERSION.as_bytes());
    writer.put(TERM, &applied.term.to_be_bytes());
    writer.bucket(KEY);
    writer
}

fn write_users(writer: &mut Writer, auth: &Auth) {
    writer.bucket(AUTH);
    writer.put(AUTH_ENABLED, &[auth.is_enabled().into()]);
    writer.put(AUTH_REVISION, &auth.revision().to_be_bytes());
    writer.bucket(USERS);
    for user in auth.user_names().filter_map(|name| auth.user(name)) {
        writer.put(user.name.as_bytes(), &encode_user(user));
    }
    writer.bucket(ROLES);
    for role in auth.role_names().filter_map(|name| auth.role(name)) {
        writer.put(role.name.as_bytes(), &encode_role(role));
    }
}
