//! `quorate bench`: measures the speed and the cost of a cluster.
//!
//! A *load* is a closed loop of clients, each with one request in flight. It is bounded in
//! operations and seconds. It accepts only loopback addresses unless the user says otherwise,
//! because a load can bring down the cluster that it is pointed at. A load prints its
//! [`report::Report`] as one line of JSON.
//!
//! * `args`: the arguments; `settings`: those that all loads share; `limits`: their validation
//! * `connections`: the connections of one run
//! * `source`: keys, values and choices, drawn from a seed
//! * `budget`: when a run ends; `worker`: the closed loop; `tally` and `latency`: the results
//! * `servers`: CPU time, memory and written bytes of the servers, read from `/proc`
//! * `report`: the printed line
//! * `load`: the loads
//! * `compare`: three nodes of etcd and three of ours, as a Markdown table

pub(crate) mod args;
mod budget;
mod compare;
mod connections;
mod latency;
mod limits;
mod load;
mod report;
mod servers;
mod settings;
mod source;
mod tally;
mod worker;

use crate::exit::{Context, Exit, Failure};
use crate::print::say;
use crate::processes::or_interrupted;
use args::{Arguments, Target};

/// Runs one load, or the comparison, and prints the result.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.target {
        Target::Load(load) => {
            load.settings().check()?;
            let report = runtime(load.settings().threads)?.block_on(load::run(load))?;
            say!("{}", report.to_json());
            Ok(())
        }
        Target::Compare(compare) => runtime(2)?.block_on(or_interrupted(compare::run(compare))),
    }
}

fn runtime(threads: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()
        .context(Exit::Failed, "starting the runtime")
}
