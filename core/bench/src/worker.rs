//! The closed loop: each client has one request in flight and sends the next one after the
//! response.

use super::budget::Budget;
use super::settings::Settings;
use super::tally::{Response, Tally};
use quorate_cli::exit::{Context, Exit, Failure};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// A client waits this long after a failed request, so that it does not hammer a server that
/// rejects everything.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(1);

/// One client of a load.
pub(super) trait Worker: Send + 'static {
    /// The least time from the beginning of one operation to the next.
    fn period(&self) -> Duration {
        Duration::ZERO
    }

    /// Sends operation `number` and waits for its response.
    fn step(&mut self, number: u64) -> impl Future<Output = Result<Response, Status>> + Send;
}

/// Runs the workers until the budget is spent. Returns their combined results.
pub(super) async fn drive<W: Worker>(
    settings: &Settings,
    kinds: &'static [&'static str],
    workers: Vec<W>,
) -> Result<Tally, Failure> {
    let budget = Arc::new(Budget::new(settings.total, settings.duration()));
    let start = |worker| tokio::spawn(client(worker, kinds, budget.clone(), settings.timeout()));
    let tasks: Vec<_> = workers.into_iter().map(start).collect();
    let mut sum = Tally::new(kinds);
    for task in tasks {
        sum.merge(task.await.context(Exit::Failed, "a client of the load")?);
    }
    Ok(sum)
}

async fn client<W: Worker>(
    mut worker: W,
    kinds: &'static [&'static str],
    budget: Arc<Budget>,
    timeout: Duration,
) -> Tally {
    let mut tally = Tally::new(kinds);
    while let Some(number) = budget.take() {
        let begun = Instant::now();
        match tokio::time::timeout(timeout, worker.step(number)).await {
            Ok(Ok(response)) => tally.record(response, begun.elapsed()),
            Ok(Err(status)) => {
                tally.failed(&status);
                tokio::time::sleep(PAUSE_AFTER_ERROR).await;
            }
            Err(_) => tally.failed("timed out"),
        }
        if !worker.period().is_zero() {
            tokio::time::sleep_until((begun + worker.period()).into()).await;
        }
    }
    tally
}
