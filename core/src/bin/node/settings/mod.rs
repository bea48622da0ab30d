//! The settings of a node: first as typed, then validated.
//!
//! * `typed`: the settings from flags, environment and file
//! * `config`: the validated settings; `auth_token`, `client_tls` and `sql` validate some of them
//! * `etcd_settings`: the settings with etcd's syntax; `etcd_flags`: advice for those that we lack

mod auth_token;
mod client_tls;
pub(crate) mod config;
pub(crate) mod etcd_flags;
mod etcd_settings;
mod sql;
mod typed;

pub(crate) use typed::{LogFormat, Settings};
