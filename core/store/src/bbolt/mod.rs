//! Files of bbolt, the key-value store in which etcd keeps its data.
//!
//! A file consists of pages. The first two are metas: each describes one transaction, and the valid
//! one of the newer transaction counts. They name the root, which is a B+ tree whose values are
//! buckets, and each bucket is a tree of its own. A page that is longer than usual continues on the
//! pages after it. Numbers are little-endian, as on nearly all machines that etcd runs on.
//!
//! | file | what it holds |
//! |---|---|
//! | `page.rs` | the heads of pages, and metas |
//! | `writer.rs` | [`Writer`]: sorted keys become a file, from its first byte to its last |
//! | `reader.rs` | [`Reader`]: reads a file page by page and trusts nothing in it |

mod page;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use page::PageId;
pub use reader::{Entries, Entry, FileError, Reader};
pub use writer::{Extent, PAGE_BYTES, Writer};
