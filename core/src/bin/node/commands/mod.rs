//! The commands, except those of Kubernetes.
//!
//! * `start`: runs a node; `next_steps`: what it prints then
//! * `join_line`: keeps a join line from other users of the machine
//! * `admin`: the admin socket, and the commands that change the cluster
//! * `status`: shows the state of a cluster
//! * `recover`: continues with one survivor of a lost quorum
//! * `restore`: makes a new cluster from a snapshot file
//! * `reset`: removes a node from its machine
//! * `needs`: tells `quoratectl` which rights a node needs
//! * `sql`: the SQL databases
//! * `demo`: kills the leader of a cluster of its own
//! * `manuals`: man pages and completions

pub(crate) mod admin;
pub(crate) mod demo;
mod join_line;
pub(crate) mod manuals;
pub(crate) mod needs;
mod next_steps;
pub(crate) mod recover;
pub(crate) mod reset;
pub(crate) mod restore;
pub(crate) mod sql;
pub(crate) mod start;
pub(crate) mod status;
