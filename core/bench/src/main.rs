//! `quorate-bench`: measures the speed and the cost of a cluster.
//!
//! A *load* is a closed loop of clients, each with one request in flight. It is bounded in
//! operations and seconds. It accepts only loopback addresses unless the user says otherwise,
//! because a load can bring down the cluster that it is pointed at. A load prints its
//! [`report::Report`] as one line of JSON.
//!
//! * `args`: the arguments; `settings`: those that all loads share; `limits`: their validation
//! * `connections`: the connections of one run; `connection`: one of them, with the user's token
//! * `tls`: the certificates
//! * `source`: keys, values and choices, drawn from a seed
//! * `budget`: when a run ends; `worker`: the closed loop; `tally` and `latency`: the results
//! * `servers`: CPU time, memory and written bytes of the servers, read from `/proc`
//! * `report`: the printed line
//! * `load`: the loads
//! * `compare`: three nodes of etcd and three of ours, as a Markdown table
#![expect(
    clippy::disallowed_methods,
    reason = "the program runs on the real machine, never in a simulation"
)]

mod args;
mod budget;
mod compare;
mod connection;
mod connections;
mod latency;
mod limits;
mod load;
mod report;
mod servers;
mod settings;
mod source;
mod tally;
mod tls;
mod worker;

use args::Command;
use clap::Parser;
use quorate_cli::exit::{Context, Exit, Failure};
use quorate_cli::print::say;
use quorate_cli::processes::or_interrupted;
use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorate_cli::exit::report("quorate-bench", run(&Command::parse()))
}

/// Runs one load, or the comparison, and prints the result.
fn run(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Load(load) => {
            load.settings().check()?;
            let report = runtime(load.settings().threads)?.block_on(load::run(load))?;
            say!("{}", report.to_json());
            match report.latency.ops == 0 && report.errors > 0 {
                true => Err("every request has failed").context(Exit::Failed, "the load"),
                false => Ok(()),
            }
        }
        Command::Compare(compare) => runtime(2)?.block_on(or_interrupted(compare::run(compare))),
    }
}

fn runtime(threads: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()
        .context(Exit::Failed, "starting the runtime")
}
