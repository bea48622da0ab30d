//! Nodes as child processes on loopback, for `quorate demo` and `quorate bench compare`.
//!
//! * `program`: the program of a node and its command line
//! * `node`: one node with its ports, directory and process
//! * `cluster`: several nodes
//! * `ports`: free loopback ports
//! * `interrupt`: ends a run early when the user interrupts it

mod cluster;
mod interrupt;
mod node;
mod ports;
mod program;

pub(crate) use cluster::Cluster;
pub(crate) use interrupt::or_interrupted;
pub(crate) use ports::Port;
pub(crate) use program::Program;
