//! Nodes as child processes on loopback, for `quorate demo` and `quorate-bench compare`.
//!
//! * `program`: the program of a node and its command line
//! * `node`: the process of one node
//! * `cluster`: several nodes
//! * `ports`: free loopback ports; `scratch`: a directory for the data
//! * `interrupt`: ends a run early when the user interrupts it

mod cluster;
mod interrupt;
mod node;
mod ports;
mod program;
mod scratch;

pub use cluster::{Cluster, wait_for};
pub use interrupt::or_interrupted;
pub use ports::Port;
pub use program::{NodeLocation, Program, Quorate};
pub use scratch::Scratch;
