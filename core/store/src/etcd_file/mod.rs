//! etcd's snapshot file: our keyspace in the format in which etcd keeps its own, and the way back.
//!
//! The file is a [`bbolt`](crate::bbolt) database with a SHA-256 of it behind its end. Each version
//! of a key is a record of the bucket `key`. Its name is the revision and the number of the change,
//! so records stand in the order of our history. The bucket `meta` says up to which revision the
//! history was compacted. Others have the leases, the users and their roles. The SQL databases are
//! in a bucket of our own, which etcd keeps and ignores.
//!
//! | file | what it holds |
//! |---|---|
//! | `export.rs` | [`Export`]: writes the file as a stream |
//! | `import.rs` | [`Import`]: reads the file as a snapshot of our state |
//! | `record.rs`, `users.rs` | names and encodings of what both read and write |

mod export;
mod import;
mod record;
mod users;

pub use export::{Export, STORAGE_VERSION};
pub use import::{COMPACT_REV_KEY, Import, ImportError, Sealing, Summary};

/// The bucket of the SQL databases. Its records are numbered pieces of them.
const SQL: &[u8] = b"quorateSql";

/// Bytes of the hash behind the database.
const HASH_BYTES: usize = 32;
