//! The arguments of `quorate demo`, as typed.

use clap::{Args, ValueEnum, value_parser};
use std::path::PathBuf;

/// The long help of `quorate demo`.
pub(crate) const ABOUT: &str = "\
Start three nodes, kill one under load, and check that nothing is lost.

The nodes are processes of this program on free loopback ports. Their data are in a temporary \
directory that is removed at the end. Exit code 7: an acknowledged write is lost.";

/// The arguments of `quorate demo`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Clients that write, each with one request in flight.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    pub(super) clients: u16,
    /// Milliseconds of writing before the first kill and after each.
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u64).range(1..=600_000))]
    pub(super) phase_ms: u64,
    /// How many times a node is killed.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=1000))]
    pub(super) kills: u16,
    /// Which node is killed.
    #[arg(long, value_enum, default_value_t = Victim::Leader)]
    pub(super) victim: Victim,
    /// The seed that chooses the victims.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The directory for the data [default: the system's directory for temporary files]
    #[arg(long, value_name = "DIR")]
    pub(super) directory: Option<PathBuf>,
    /// Keep the data.
    #[arg(long)]
    pub(super) keep: bool,
}

/// Which node is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Victim {
    /// The leader.
    Leader,
    /// Any of the three nodes.
    Any,
}
