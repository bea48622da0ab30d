//! What a node's process needs of its machine.
//!
//! * `own_address`: finds this machine's address
//! * `fd_limit`: the limit on open files, and how many connections fit into it
//! * `file_modes`: keeps files from other users
//! * `mounts`: deletes a tree of files without what is mounted into it
//! * `panics`: bounds the messages about panics
//! * `installed`: the command by which operators run this program
//! * `systemd`: notifies the service manager; `log`: the logger

pub(crate) mod fd_limit;
pub(crate) mod file_modes;
pub(crate) mod installed;
pub(crate) mod log;
pub(crate) mod mounts;
pub(crate) mod own_address;
pub(crate) mod panics;
pub(crate) mod systemd;
