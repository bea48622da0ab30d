//! A deterministic simulator: unchanged programs run in one thread and simulated time, on machines
//! whose disks, links and clocks fail. The same seed gives the same run, bit for bit.
//!
//! A program reaches the outside through [`runtime`] alone. `README.md` of this crate shows how to
//! run one, and lists what escapes the simulation.
//!
//! There are three layers. At the bottom an *engine* gives time, tasks and connections. There are
//! two engines, madsim and turmoil, so that a bug of an engine is not taken for a bug of the
//! program. In the middle is everything that fails, and it is the same over both engines: machines
//! with their clocks, disks and links. At the top is a *world*, which a test drives.
//!
//! | word | means |
//! |---|---|
//! | engine | madsim or turmoil ([`engine::Engine`]) |
//! | machine | what stays when a process stops: clocks, disk, place in the network ([`machine::Machine`]) |
//! | host | a machine as the network knows it, by number and address ([`host::HostId`]) |
//! | program, process | what a machine runs; what runs from a start to the next stop |
//! | world | machines and links, and what can be done to them ([`world::World`]) |
//! | simulation | one run of a simulated world ([`world::simulate`]) |
//! | impairment | a fault of a disk, a clock or a processor that lasts until it is ended |
//! | heal | the end of all faults |
//!
//! | file | what it holds |
//! |---|---|
//! | `seed.rs` | [`Seed`](seed::Seed): the one number of a run, and its labelled streams |
//! | `host.rs` | machines by number |
//! | `engine/` | what the two engines provide |
//! | `disk/` | a disk that tears, forgets, lies and stalls, for files and for SQLite |
//! | `net/` | rules about links, and streams that keep them |
//! | `clock.rs`, `machine.rs`, `process.rs` | clocks that are wrong; machines; processes and their tasks |
//! | `slowness.rs` | a processor that polls tasks late |
//! | `simulated_runtime.rs` | the [`Runtime`](runtime::Runtime) over either engine |
//! | `outages.rs` | how a world learns that a machine has lost its power |
//! | `world/` | what can be done to machines and links, and the simulated world that does it |
//! | `observer.rs` | who receives the events that programs report |
//! | `faults/` | faults as values, and the schedule of a run |
//! | `buggify.rs` | faults at the fault points of a program |
//! | `moments.rs` | triggers that stop a world at an event of a program |
//! | `determinism.rs` | two runs of one seed, compared |
//! | `cpu.rs` | the CPU time of a run |
//! | `trace.rs` | the events of a run, and their digest |
//! | `log.rs` | the log lines of programs, with the simulated time |

#[cfg(not(madsim))]
compile_error!(
    "quorate-simulator needs `--cfg madsim`, which .cargo/config.toml sets; an environment variable RUSTFLAGS \
     replaces that setting: unset it, or add the flag to it"
);

pub mod buggify;
pub mod clock;
pub mod cpu;
pub mod determinism;
pub mod disk;
pub mod engine;
pub mod faults;
pub mod host;
pub mod log;
pub mod machine;
pub mod moments;
pub mod net;
pub mod observer;
pub mod outages;
mod process;
pub mod seed;
mod simulated_runtime;
pub mod slowness;
pub mod trace;
pub mod world;

pub use quorate_runtime as runtime;
pub use simulated_runtime::dhcp_address;
// The traits that read and write a `runtime::Stream`.
pub use tokio::io::{AsyncReadExt, AsyncWriteExt};
