//! The loads. A load opens its connections, prepares its keys, runs its workers and returns a
//! report.
//!
//! * `single`: puts, gets and ranges
//! * `txn`: creates and updates, built from the transactions in `guarded`
//! * `mixed`: the mix of a Kubernetes API server
//! * `watch`: fan-out of events, with the `watch_board` that its writer and watchers share
//! * `lease`: keep-alives
//! * `failover`: the outage when a process is killed

mod failover;
mod guarded;
mod lease;
mod mixed;
mod single;
mod txn;
mod watch;
mod watch_board;

use super::args::Load;
use super::report::Report;
use super::servers::{Cost, Usage, reset_peaks};
use super::settings::Settings;
use super::source::range_of;
use super::worker::{Worker, drive};
use quorate_base::proto::etcdserverpb::RangeRequest;
use quorate_cli::exit::Failure;
use single::{Call, preload};
use std::time::{Duration, Instant};

pub(super) use failover::OUTAGE_MS;
pub(super) use watch::BYTES_PER_WATCHER;

/// Runs a load whose settings have passed [`Settings::check`].
pub(super) async fn run(load: &Load) -> Result<Report, Failure> {
    let settings = load.settings();
    let repeat = async |name, call: Call| {
        let workers = call.workers(settings).await?;
        measure(name, settings, &["call"], workers).await
    };
    match load {
        Load::Put(put) => {
            let period = Duration::from_millis(put.every_ms.into());
            repeat("put", Call::Put(put.keys, period)).await
        }
        Load::Get(get) => {
            preload(settings, get.preload).await?;
            let request = RangeRequest {
                serializable: get.serializable,
                ..RangeRequest::default()
            };
            let report = repeat("get", Call::Get(request)).await?;
            Ok(report.with("serializable", get.serializable))
        }
        Load::Range(range) => {
            preload(settings, range.read.preload).await?;
            let mut request = range_of(&settings.prefix, range.limit);
            request.serializable = range.read.serializable;
            let call = match range.stream {
                true => Call::RangeStream(request),
                false => Call::Range(request),
            };
            let report = repeat("range", call).await?.with("limit", range.limit);
            Ok(report.with("serializable", range.read.serializable))
        }
        Load::Txn(txn) => txn::run(txn).await,
        Load::Mixed(mixed) => mixed::run(mixed).await,
        Load::Watch(watch) => watch::run(watch).await,
        Load::Lease(lease) => lease::run(lease).await,
        Load::Failover(failover) => failover::run(failover).await,
    }
}

/// Runs the workers of the load `name` until the budget is spent, and reports the result.
async fn measure(
    name: &'static str,
    settings: &Settings,
    kinds: &'static [&'static str],
    workers: Vec<impl Worker>,
) -> Result<Report, Failure> {
    costed(settings, async {
        let start = Instant::now();
        let tally = drive(settings, kinds, workers).await?;
        Ok(Report::new(name, settings, &tally, start.elapsed()))
    })
    .await
}

/// Runs the measured part of a load between two readings of the server processes.
async fn costed(
    settings: &Settings,
    measured: impl Future<Output = Result<Report, Failure>>,
) -> Result<Report, Failure> {
    reset_peaks(&settings.server_pids)?;
    let before = Usage::read_all(&settings.server_pids)?;
    let start = Instant::now();
    let mut report = measured.await?;
    if !before.is_empty() {
        let after = Usage::read_all(&settings.server_pids)?;
        let seconds = start.elapsed().as_secs_f64();
        report.servers = Some(Cost::between(&before, &after, report.latency.ops, seconds));
    }
    Ok(report)
}
