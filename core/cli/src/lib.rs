//! What the programs `quorate` and `quorate-bench` share. The node's library does not use it.
//!
//! * `exit`: exit codes and messages; `print`: standard output
//! * `client`: a client of etcd v3 endpoints
//! * `processes`: clusters of child processes on loopback
#![expect(
    clippy::disallowed_methods,
    reason = "the programs run on the real machine, never in a simulation"
)]

pub mod client;
pub mod exit;
pub mod print;
pub mod processes;

use exit::{Context, Exit, Failure};

/// Runs the work of a command on this thread.
///
/// # Errors
/// With the error of `work`, or when tokio cannot start.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    let runtime = runtime.context(Exit::Failed, "starting the runtime")?;
    runtime.block_on(work)
}
