//! Whole clusters of the production code, unchanged, in one thread and simulated time.
//!
//! There are three layers. At the bottom an *engine* gives time, tasks and connections. There are
//! two engines, madsim and turmoil, so that a bug of one is not taken for a bug of ours. In the
//! middle is everything that fails, and it is the same over both engines: machines with their
//! clocks, disks and links. At the top is a *world*, which a test or a scenario drives. The same
//! seed gives the same run, bit for bit.
//!
//! | word | means |
//! |---|---|
//! | engine | madsim or turmoil ([`engine::Engine`]) |
//! | runtime | core's `Runtime` over an engine (`runtime.rs`) |
//! | machine | what stays when a process stops: clocks, disk, place in the network ([`machine::Machine`]) |
//! | host | a machine as the network knows it, by number and address ([`host::HostId`]) |
//! | program, process | what a machine runs; what runs from a start to the next stop |
//! | world | machines and links, and what can be done to them ([`world::World`]) |
//! | simulation | one run of a simulated world ([`world::simulate`]) |
//!
//! | file | what it holds |
//! |---|---|
//! | `seed.rs` | [`Seed`](seed::Seed): the one number of a run, and its labelled streams |
//! | `host.rs`, `sync.rs` | machines by number; the one way to take a lock |
//! | `engine/` | what the two engines provide |
//! | `disk/` | a disk that tears, forgets, lies and stalls, and SQLite's access to it |
//! | `net/` | rules about links, and streams that keep them |
//! | `clock.rs`, `machine.rs`, `process.rs` | clocks that are wrong; machines; processes and their tasks |
//! | `slowness.rs` | a processor that polls tasks late |
//! | `runtime.rs` | core's `Runtime` over either engine |
//! | `outages.rs` | how a world learns that a machine has lost its power |
//! | `world/` | what can be done to machines and links, and the simulated world that does it |
//! | `faults/` | faults as values, what a cluster has to survive, and the plan of a run |
//! | `buggify.rs` | faults at the named points of core |
//! | `intruders/` | strangers and lying members at the ports of the nodes |
//! | `options.rs` | everything that a run varies, from the seed, in one line |
//! | `invariants/` | what must hold at every moment, checked as it happens |
//! | `cluster/` | a handle on a cluster of real nodes |
//! | `liveness.rs` | whether a cluster has converged, or the first reason why not |
//! | `determinism.rs` | two runs of one seed, compared |
//! | `cpu.rs` | the CPU time of a run |
//! | `prelude.rs` | what most tests of clusters import |
//! | `trace.rs` | the events of a run, and their digest |
//! | `log.rs` | what nodes logged, with the simulated time |

#[cfg(not(madsim))]
compile_error!(
    "quorate-sim needs `--cfg madsim`, which .cargo/config.toml sets; an environment variable RUSTFLAGS replaces that \
     setting: unset it, or add the flag to it"
);

pub mod buggify;
pub mod clock;
pub mod cluster;
pub mod cpu;
pub mod determinism;
pub mod disk;
pub mod engine;
pub mod faults;
pub mod host;
mod intruders;
pub mod invariants;
pub mod liveness;
pub mod log;
pub mod machine;
pub mod net;
pub mod options;
pub mod outages;
pub mod prelude;
mod process;
mod runtime;
pub mod seed;
pub mod slowness;
mod sync;
pub mod trace;
pub mod world;
