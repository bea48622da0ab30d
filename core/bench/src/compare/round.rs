//! One system, measured once. Each load is a command line of `quorate-bench`.

use super::Scratch;
use super::figures::Figures;
use super::plan::{self, Case, Selection};
use super::program::Program;
use crate::args::{Compare, Load};
use crate::load::{self, BYTES_PER_WATCHER, OUTAGE_MS};
use crate::report::Report;
use crate::servers::{Cost, Usage};
use crate::settings::MAX_TOTAL;
use quorate_cli::exit::Failure;
use quorate_cli::processes::Cluster;
use std::path::Path;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const MEGABYTE: f64 = 1e6;

/// Many watchers on few streams.
const WATCHERS: &str = "watch --watchers 10000 --streams 100 --rate 1 --seconds 1";
/// Writes the keys of a loaded node.
const LOADED: &str = "put --prefix /loaded/ --value-size 1024 --total 100000 --seconds 600";
/// One list of many small keys.
const LIST: &str = "range --preload 1000000 --value-size 16 --limit 0 --stream --clients 1 \
    --total 1 --seconds 600 --timeout-ms 600000";
/// The writes of a Kubernetes without work: its leases are renewed seven times a second.
const QUIET: &str = "put --clients 1 --every-ms 143 --value-size 600 --keys random --key-space 53";
/// Writes more than a log keeps, so that its files are reused from then on.
const WARM_UP: &str = "put --clients 1 --prefix /warm/ --value-size 50000 --total 2000 \
    --seconds 600";
/// The time in which a cluster writes out what a load has left.
const SETTLING: Duration = Duration::from_secs(5);
const PUTS_A_QUIET_DAY: f64 = 7.0 * 86_400.0;
/// Writes while the leader ends.
const OUTAGE: &str = "failover --kill-after-ms 500 --probe-ms 5 --seconds 20 --timeout-ms 5000";

/// The measurement of `program` on fresh directories under `directory`.
pub(super) struct Round<'a> {
    pub(super) compare: &'a Compare,
    pub(super) wanted: &'a Selection,
    pub(super) program: &'a Program,
    pub(super) directory: &'a Path,
    /// Receives the results.
    pub(super) figures: &'a mut Figures,
}

impl Round<'_> {
    /// Measures the wanted figures. Slow measurements and those that do not vary run only in the
    /// `first` round.
    pub(super) async fn measure(&mut self, first: bool) -> Result<(), Failure> {
        let (compare, wanted) = (self.compare, self.wanted);
        let once = |name: &str| first && wanted.has(name);
        if wanted.has(plan::START) {
            self.start().await?;
        }
        let mut cluster = Cluster::start(self.program.clone(), self.directory, NODES).await?;
        let idle = [plan::IDLE_MEMORY, plan::IDLE_CPU, plan::IDLE_WRITTEN];
        if compare.idle_seconds > 0 && idle.into_iter().any(once) {
            self.idle(&cluster).await?;
        }
        if once(plan::WATCHER_MEMORY) {
            let report = self.load(&cluster, plan::WATCHER_MEMORY, WATCHERS).await?;
            if let Some(bytes) = report.number(BYTES_PER_WATCHER) {
                self.figures.add(plan::WATCHER_MEMORY, bytes / 1024.0);
            }
        }
        for case in wanted.cases() {
            self.case(&cluster, case).await?;
        }
        for (clients, name) in [(1, plan::WRITTEN_SINGLE), (64, plan::WRITTEN_MANY)] {
            // This load lasts long enough to include checkpoints.
            let seconds = compare.write_seconds;
            if seconds > 0 && once(name) {
                let line = format!("put --clients {clients} --seconds {seconds}");
                let report = self.load(&cluster, name, &line).await?;
                self.figures.add(name, bytes_per_operation(&report));
            }
        }
        if once(plan::LOADED_MEMORY) {
            let report = self.load(&cluster, plan::LOADED_MEMORY, LOADED).await?;
            self.megabytes(
                plan::LOADED_MEMORY,
                report.servers.map(|cost| cost.resident_bytes_max),
            );
        }
        for (signal, name) in [("kill", plan::KILLED), ("term", plan::STOPPED)] {
            for _ in (0..compare.kills).filter(|_| once(name)) {
                self.outage(&mut cluster, signal, name).await?;
            }
        }
        cluster.stop_all().await?;
        if compare.write_seconds > 0 && (once(plan::QUIET_NEW) || once(plan::QUIET_USED)) {
            self.quiet().await?;
        }
        if once(plan::LIST_MEMORY) {
            self.list().await?;
        }
        Ok(())
    }

    /// Runs the load `line` on all nodes, and counts its errors under `name`.
    async fn load(&mut self, cluster: &Cluster, name: &str, line: &str) -> Result<Report, Failure> {
        let (endpoints, pids) = (joined(&cluster.endpoints()), joined(&cluster.pids()));
        let seconds = self.compare.seconds;
        let base = format!(
            "--endpoints {endpoints} --server-pids {pids} --clients 64 --total {MAX_TOTAL} \
             --seconds {seconds}"
        );
        let report = load::run(&Load::parse(line, &base)?).await?;
        self.figures.add_errors(name, report.errors);
        Ok(report)
    }

    fn megabytes(&mut self, name: &str, bytes: Option<u64>) {
        if let Some(bytes) = bytes {
            self.figures.add(name, bytes as f64 / MEGABYTE);
        }
    }

    /// Throughput, latency and CPU time of one load.
    async fn case(&mut self, cluster: &Cluster, case: &Case) -> Result<(), Failure> {
        let report = self.load(cluster, case.name, case.line).await?;
        eprintln!("  {}: {:.0}/s", case.name, report.ops_per_second);
        let [throughput, p50, p99, cpu] = case.figures();
        self.figures.add(throughput.name, report.ops_per_second);
        self.figures.add(p50.name, report.latency.p50_us / 1e3);
        self.figures.add(p99.name, report.latency.p99_us / 1e3);
        if let Some(cost) = report.servers {
            self.figures.add(cpu.name, cost.cpu_us_per_op);
        }
        Ok(())
    }

    /// The time from starting one node's process to its first acknowledged write.
    async fn start(&mut self) -> Result<(), Failure> {
        let (alone, begun) = (Scratch::new(self.directory, "alone")?, Instant::now());
        let mut cluster = Cluster::start(self.program.clone(), &alone.0, 1).await?;
        let milliseconds = begun.elapsed().as_secs_f64() * 1e3;
        self.figures.add(plan::START, milliseconds);
        cluster.stop_all().await
    }

    /// The bytes that a cluster writes under the quiet load, when it is new and when it is used.
    async fn quiet(&mut self) -> Result<(), Failure> {
        let directory = Scratch::new(self.directory, "quiet")?;
        let mut cluster = Cluster::start(self.program.clone(), &directory.0, NODES).await?;
        let quiet = format!("{QUIET} --seconds {}", self.compare.write_seconds);
        for (name, warm_up) in [(plan::QUIET_NEW, None), (plan::QUIET_USED, Some(WARM_UP))] {
            if !self.wanted.has(name) {
                continue;
            }
            // etcd reuses no file of its log. A warm-up would only make it write more afterwards.
            let reuses_files = matches!(self.program, Program::Quorate(_));
            if let Some(line) = warm_up.filter(|_| reuses_files) {
                self.load(&cluster, name, line).await?;
            }
            tokio::time::sleep(SETTLING).await;
            let before = Usage::read_all(&cluster.pids())?;
            let puts = self.load(&cluster, name, &quiet).await?.latency.ops;
            // The commit of the last puts counts too.
            tokio::time::sleep(SETTLING).await;
            let after = Usage::read_all(&cluster.pids())?;
            let bytes = Cost::between(&before, &after, puts, 1.0).written_bytes;
            let each = bytes as f64 / puts.max(1) as f64;
            self.figures.add(name, each * PUTS_A_QUIET_DAY / 1e9);
        }
        cluster.stop_all().await
    }

    /// The most memory that a single node takes while it lists many small keys.
    async fn list(&mut self) -> Result<(), Failure> {
        let alone = Scratch::new(self.directory, "list")?;
        let mut cluster = Cluster::start(self.program.clone(), &alone.0, 1).await?;
        let cost = self.load(&cluster, plan::LIST_MEMORY, LIST).await?.servers;
        self.megabytes(plan::LIST_MEMORY, cost.map(|cost| cost.peak_bytes_max));
        cluster.stop_all().await
    }

    /// Memory, CPU time and written bytes of a cluster without requests.
    async fn idle(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let duration = Duration::from_secs(self.compare.idle_seconds);
        tokio::time::sleep(duration).await;
        let before = Usage::read_all(&cluster.pids())?;
        tokio::time::sleep(duration).await;
        let after = Usage::read_all(&cluster.pids())?;
        let cost = Cost::between(&before, &after, 1, duration.as_secs_f64());
        self.megabytes(plan::IDLE_MEMORY, Some(cost.resident_bytes_max));
        let figures = &mut self.figures;
        figures.add(plan::IDLE_CPU, cost.cpu_share_each * 100.0);
        figures.add(plan::IDLE_WRITTEN, cost.written_bytes as f64);
        Ok(())
    }

    /// Ends the leader under load, measures how long writes stall, and restarts the node.
    async fn outage(
        &mut self,
        nodes: &mut Cluster,
        signal: &str,
        name: &str,
    ) -> Result<(), Failure> {
        let leader = nodes.leader().await?;
        let pid = nodes.pids()[leader];
        let mut followers = nodes.endpoints();
        followers.remove(leader);
        let followers = joined(&followers);
        let base = format!("--endpoints {followers} --kill-pid {pid} --signal {signal}");
        let report = load::run(&Load::parse(OUTAGE, &base)?).await?;
        match report.number(OUTAGE_MS) {
            Some(milliseconds) => self.figures.add(name, milliseconds),
            None => self.figures.add_errors(name, 1),
        }
        nodes.stop(leader).await?;
        nodes.spawn(leader)?;
        nodes.ready().await
    }
}

fn bytes_per_operation(report: &Report) -> f64 {
    let bytes = report.servers.as_ref().map_or(0, |cost| cost.written_bytes);
    bytes as f64 / report.latency.ops.max(1) as f64
}

/// The values of a flag, separated by commas.
fn joined(values: &[impl ToString]) -> String {
    let values: Vec<_> = values.iter().map(ToString::to_string).collect();
    values.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slow_measurements_are_valid_command_lines() {
        for line in [WATCHERS, LOADED, LIST, QUIET, WARM_UP] {
            Load::parse(line, "--clients 64 --total 9 --seconds 5").unwrap();
        }
        Load::parse(OUTAGE, "--kill-pid 2 --signal term").unwrap();
    }
}
