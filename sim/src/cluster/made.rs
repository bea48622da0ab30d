//! The code of a whole node over both engines, compiled as part of this library.
//!
//! A build without much optimisation uses the generic code that a library has instantiated. So
//! tests and scenarios need not compile a node again, which takes minutes for each. An optimised
//! build shares nothing and would compile the node twice, so it leaves this file out.

#![cfg(debug_assertions)]

use super::Cluster;
use crate::engine::{Madsim, Turmoil};
use crate::options::Options;
use crate::world::SimulatedWorld;

/// A function that makes a cluster, and so needs the code of its nodes.
type Plug<E> = fn(&'static mut SimulatedWorld<E>, Options) -> Cluster<'static, E>;

/// Nothing uses this. It has the code instantiated because it names the functions.
pub static MADE: (Plug<Madsim>, Plug<Turmoil>) = (Cluster::plug, Cluster::plug);
