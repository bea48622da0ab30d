//! The outage that writers see when a process, usually the leader, is killed.
//!
//! A write starts at every endpoint every few milliseconds, whether or not earlier ones have
//! ended. The outage is the time from the signal to the first success of a write that *began after*
//! the signal. A write that was already in flight may still succeed and would make the outage look
//! shorter.

use crate::args::{Failover, Signal};
use crate::connection::Connection;
use crate::connections::Connections;
use crate::limits::Limits;
use crate::report::Report;
use crate::source::Source;
use crate::tally::{Response, Tally};
use quorate_base::proto::etcdserverpb::PutRequest;
use quorate_cli::exit::{Context, Exit, Failure};
use rustix::process::{self, Pid, kill_process};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The field with the length of the outage. It is null if no write succeeded after the signal.
pub(crate) const OUTAGE_MS: &str = "outage_ms";

/// How long writes continue after the first success, to check that later writes succeed too.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The outage as the writers saw it.
#[derive(Default)]
struct Outage {
    /// The time from the signal to the first success of a write that began after the signal.
    length: Option<Duration>,
    written_before: u64,
    failed_after: u64,
}

struct Probe {
    begun: Instant,
    ended: Instant,
    error: Option<String>,
}

impl Outage {
    /// Counts a write. `killed` is the time of the signal, if it was sent.
    fn count(&mut self, probe: &Probe, killed: Option<Instant>) {
        let began_after = killed.filter(|killed| probe.begun > *killed);
        if probe.error.is_some() {
            self.failed_after += u64::from(began_after.is_some());
        } else if let Some(killed) = began_after {
            self.length = self.length.into_iter().chain([probe.ended - killed]).min();
        } else {
            self.written_before += u64::from(killed.is_none_or(|killed| probe.ended < killed));
        }
    }
}

/// Validates the arguments, and returns the process to kill.
fn check(pid: u32, probe_ms: u64) -> Result<Pid, Failure> {
    // Process id 0 would mean this process's whole group, and 1 is the machine's init.
    let pid = i32::try_from(pid).unwrap_or(0);
    Limits::default()
        .require(pid > 1, "--kill-pid is a process id above 1")
        .within("probe-ms", probe_ms, 1, 10_000)
        .finish()?;
    Ok(Pid::from_raw(pid).expect("the id is positive"))
}

/// Writes, kills the process, and writes until the cluster accepts writes again or the run is over.
pub(super) async fn run(load: &Failover) -> Result<Report, Failure> {
    let (settings, pid) = (&load.settings, check(load.kill_pid, load.probe_ms)?);
    let signal = match load.signal {
        Signal::Kill => process::Signal::KILL,
        Signal::Term => process::Signal::TERM,
    };
    let endpoints = settings.endpoints()?;
    let connections = Connections::to(settings, &endpoints, endpoints.len()).await?;
    let mut source = Source::single(settings);
    let mut tick = tokio::time::interval(Duration::from_millis(load.probe_ms));
    let (start, mut killed) = (Instant::now(), None::<Instant>);
    let (mut probes, mut outage) = (JoinSet::<Probe>::new(), Outage::default());
    let mut tally = Tally::new(&["put"]);
    for number in 0..settings.total {
        tick.tick().await;
        while let Some(probe) = probes.try_join_next() {
            let probe = probe.context(Exit::Failed, "a write of the load")?;
            outage.count(&probe, killed);
            match &probe.error {
                None => tally.record(Response::default(), probe.ended - probe.begun),
                Some(error) => tally.failed(error),
            }
        }
        let times = killed.zip(outage.length);
        let lasted = times.is_some_and(|(killed, length)| killed.elapsed() > length + AFTERMATH);
        if lasted || start.elapsed() >= settings.duration() {
            break;
        }
        if killed.is_none() && start.elapsed() >= Duration::from_millis(load.kill_after_ms) {
            killed = Some(Instant::now());
            let what = format!("ending process {}", load.kill_pid);
            kill_process(pid, signal).context(Exit::Failed, what)?;
        }
        for connection in (0..endpoints.len()).map(|it| connections.of(it)) {
            let put = source.put(number);
            probes.spawn(probe(connection.clone(), put, settings.timeout()));
        }
    }
    killed.ok_or_else(|| Failure::new(Exit::Failed, "the run ended before the signal"))?;
    let milliseconds = |length: Duration| (length.as_secs_f64() * 1e4).round() / 10.0;
    Ok(Report::new("failover", settings, &tally, start.elapsed())
        .with(OUTAGE_MS, outage.length.map(milliseconds))
        .with("written_before", outage.written_before)
        .with("failed_after", outage.failed_after))
}

async fn probe(connection: Connection, put: PutRequest, timeout: Duration) -> Probe {
    let begun = Instant::now();
    let error = match tokio::time::timeout(timeout, connection.kv().put(put)).await {
        Ok(response) => response.err().map(|status| status.to_string()),
        Err(_) => Some("timed out".into()),
    };
    Probe {
        begun,
        ended: Instant::now(),
        error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_under_way_at_the_signal_does_not_end_the_outage() {
        let killed = Instant::now();
        let at = |milliseconds: i64| {
            if milliseconds < 0 {
                killed - Duration::from_millis(milliseconds.unsigned_abs())
            } else {
                killed + Duration::from_millis(milliseconds.unsigned_abs())
            }
        };
        let probe = |begun, ended, error: Option<&str>| Probe {
            begun: at(begun),
            ended: at(ended),
            error: error.map(str::to_owned),
        };
        let probes = [
            probe(-20, -10, None),
            probe(-5, 3, None),
            probe(1, 50, Some("unavailable")),
            probe(90, 120, None),
            probe(80, 130, None),
        ];
        let mut outage = Outage::default();
        for probe in &probes {
            outage.count(probe, Some(killed));
        }
        assert_eq!(outage.length, Some(Duration::from_millis(120)));
        assert_eq!(outage.written_before, 1);
        assert_eq!(outage.failed_after, 1);
    }

    #[test]
    fn whole_groups_and_init_are_not_killed() {
        for pid in [0, 1, u32::MAX] {
            assert!(check(pid, 10).is_err(), "{pid}");
        }
        assert!(check(2, 10).is_ok());
        assert!(check(2, 0).is_err());
    }
}
