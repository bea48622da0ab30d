//! Files of a node: SQLite databases and the data directory.
//!
//! | file | what it holds |
//! |---|---|
//! | `sqlite.rs` | how every SQLite database is opened, and what holds after a failed fsync |
//! | `connection.rs` | an open connection, and when a database may no longer be written |
//! | `checkpoint.rs` | moves pages from the write-ahead log into the database file |
//! | `free_pages.rs` | gives free pages of a database back to the file system |
//! | `page_checksums.rs` | a checksum at the end of each page |
//! | `written_frames.rs` | finds a lost write to the write-ahead log |
//! | `vfs.rs` | the functions that SQLite calls to read and write such pages |
//! | `database_error.rs` | errors of a database |
//! | `file_names.rs` | the name of every file in the data directory |
//! | `data_dir.rs` | the data directory: who owns it, and whether a node may start on it |
//! | `staging.rs` | how a data directory gets new content: all of it or none |
//! | `repairs.rs` | the files that repairs have set aside, and their bounds |
//! | `node_record.rs` | the content of `identity.json` |
//! | `directory_error.rs` | why a node does not start on a directory |
//! | `disk_space.rs` | whether the disk has room for writes |
//!
//! # The order in which files are written
//!
//! A node can lose power between any two writes. Each file is replaced atomically and is durable
//! when the call returns ([`Disk`](crate::runtime::Disk)), so only the order of the files matters.
//! One rule gives that order: **the file that vouches for others is written after them and removed
//! before them.** A crash then leaves either the old situation, or the new one, or remains that
//! cannot be mistaken for a node.
//!
//! | file | vouches for |
//! |---|---|
//! | `identity.json`, if it names a node | everything else: other directories belong to no node |
//! | `identity.json`, `holds_log` | `log.head` and `state.db` |
//! | `log.head` | the segments of the log |
//! | `members.view` | `node.key` and `node.crt` |
//!
//! * **First start, restore, join and recovery** build their files in a subdirectory, and commit
//!   them with `identity.json` ([`staging`]).
//! * **A spare becomes a standby:** log and state are created, then `holds_log` is set. A voter or
//!   standby that becomes a spare clears `holds_log` and then deletes them. A log that is missing
//!   although `holds_log` is set was therefore lost by accident, and needs a repair.
//! * **A repair** marks the data as unfit, moves them ([`repairs`]), and clears mark and
//!   `holds_log`.
//! * **Leaving the cluster:** `identity.json` is renamed to `left.identity.json`, the state is
//!   renamed likewise and stays as a copy, and the log is deleted.

mod checkpoint;
mod connection;
pub mod data_dir;
mod database_error;
mod directory_error;
pub mod disk_space;
pub mod file_names;
pub mod free_pages;
mod node_record;
mod page_checksums;
pub mod repairs;
pub mod sqlite;
pub mod staging;
mod vfs;
mod written_frames;

/// The format of a data directory: its layout, `identity.json`, the log and the state. A file with
/// another format number is refused.
const FORMAT: i32 = 1;
