//! Ends a run early when the user interrupts it.

use crate::exit::{Context, Exit, Failure};
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work` until it ends or SIGINT or SIGTERM arrives. In both cases the clean-up of `work`
/// runs: it kills the nodes that it started and removes their directories. A process that dies of
/// the signal could not do that.
///
/// # Errors
/// With the error of `work`, or after a signal.
pub async fn or_interrupted(
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let listen = |kind| signal(kind).context(Exit::Failed, "listening for signals");
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    tokio::select! {
        biased;
        done = work => done,
        _ = terminate.recv() => Err(Failure::new(Exit::Failed, "terminated")),
        _ = interrupt.recv() => Err(Failure::new(Exit::Failed, "interrupted")),
    }
}
