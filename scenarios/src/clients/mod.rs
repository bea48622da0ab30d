//! The clients of a run. They draw their requests from the seed, and record every call.
//!
//! | file | what it holds |
//! |---|---|
//! | `etcd/` | every call of the etcd API, against any endpoints |
//! | `sql/` | appends to lists and transfers between accounts, over SQL |
//! | `heal.rs` | tells the clients that the faults are over |

pub mod etcd;
pub mod heal;
pub mod sql;
