//! The same SQL on three nodes of dqlite and three of ours, as a table of its own.
//!
//! Each writer has a connection to the leader and one insert in flight. A writer that hears
//! "locked" tries again after [`BACKOFF`]. Any other error ends the comparison.
//!
//! * `dqlite`, `ours`: the nodes and the client of each system

mod dqlite;
mod ours;

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::Scratch;
use super::figures::Figures;
use super::plan::{Figure, Selection};
use super::table::row;
use super::target::Target;
use crate::args::{Compare, Load};
use crate::load;
use crate::servers::{Cost, Usage, reset_peaks};
use crate::settings::MAX_TOTAL;
use quorate_cli::exit::{Context, Exit, Failure};

const NODES: usize = 3;
const DATABASE: &str = "bench";
const BACKOFF: Duration = Duration::from_millis(10);
/// Fewer than the 1,024 entries after which dqlite cuts its log.
const COUNTED_INSERTS: u32 = 500;

const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, amount)";
const INSERT: &str = "INSERT INTO t (name, amount) VALUES (hex(randomblob(8)), 42)";
/// Adds 1 MiB to the database: each row fills a page.
const FILL: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 256) \
    INSERT INTO t (amount) SELECT randomblob(4000) FROM n";
/// Adds 10 MB of short texts.
const TEXTS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 46400) \
    INSERT INTO texts SELECT hex(randomblob(100)) FROM n";

const ONE: &str = "SQL, 1 writer: transactions/s";
const MANY: &str = "SQL, 64 writers: transactions/s";
const LOCKED: &str = "SQL, 64 writers: times \"locked\"";
const LOG: &str = "SQL, small insert: bytes of log, without padding";
const WRITTEN: &str = "SQL, small insert: bytes written, all nodes";
const SELECTED: &str = "SQL, bytes of a put: with a SELECT after it to without";
const MEMORY: &str = "SQL, large database: memory per node, MB";
const UPKEEP: &str = "SQL, index, DELETE and VACUUM of 500 MB: peak memory, MB";
const PUT_ALONE: &str = "SQL, p99 of a put: without SQL, ms";
const PUT_BESIDE: &str = "SQL, p99 of a put: beside 64 writers, ms";
const PUT_TIMES: &str = "SQL, p99 of a put: beside to without";

const FIGURES: [(&str, Target, usize); 11] = [
    (ONE, Target::AtLeastTimes(1.3), 0),
    (MANY, Target::AtLeastTimes(12.0), 0),
    (LOCKED, Target::AtMost(0.0), 0),
    (LOG, Target::AtMostTimes(0.1), 0),
    (WRITTEN, Target::AtMostTimes(1.0), 0),
    (SELECTED, Target::AtMost(1.1), 2),
    (MEMORY, Target::AtMost(100.0), 0),
    (UPKEEP, Target::AtMost(100.0), 0),
    (PUT_ALONE, Target::None, 2),
    (PUT_BESIDE, Target::None, 2),
    (PUT_TIMES, Target::AtMost(3.0), 1),
];

/// The outcome of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    Committed,
    Locked,
}

enum Cluster {
    Dqlite(dqlite::Cluster),
    Ours(ours::Cluster),
}

enum Client {
    Dqlite(dqlite::Client),
    Ours(ours::Client),
}

/// The wanted lines of the table.
pub(super) fn figures(wanted: &Selection) -> Vec<Figure> {
    let figure = |(name, target, decimals): (&str, Target, usize)| Figure {
        name: name.into(),
        target,
        decimals,
    };
    let all = FIGURES.into_iter().map(figure);
    all.filter(|figure| wanted.has(&figure.name)).collect()
}

/// Measures under `directory`, and returns the table.
pub(super) async fn compare(
    compare: &Compare,
    wanted: &Selection,
    directory: &Path,
) -> Result<String, Failure> {
    let help = Command::new(&compare.dqlite).arg("--help").output();
    let has_dqlite = help.is_ok_and(|help| help.status.success());
    if !has_dqlite {
        let path = compare.dqlite.display();
        eprintln!("No dqlite-demo runs as `{path}`: our SQL is measured alone.");
    }
    let (mut theirs, mut ours) = (Figures::default(), Figures::default());
    for number in 1..=compare.rounds {
        let dqlite_first = !number.is_multiple_of(2);
        for is_dqlite in [dqlite_first, !dqlite_first] {
            let scratch = Scratch::new(directory, "sql")?;
            let (name, cluster, figures) = if !is_dqlite {
                let cluster = ours::Cluster::start(&compare.quorate(), &scratch.0).await?;
                ("quorate", Cluster::Ours(cluster), &mut ours)
            } else if has_dqlite {
                let cluster = dqlite::Cluster::start(&compare.dqlite, &scratch.0).await;
                let cluster = cluster.context(Exit::Failed, "starting dqlite")?;
                ("dqlite", Cluster::Dqlite(cluster), &mut theirs)
            } else {
                continue;
            };
            eprintln!("round {number} of {}: SQL on {name}", compare.rounds);
            let is_last = number == compare.rounds;
            let measured = cluster.measure(compare, wanted, is_last, figures).await;
            measured.context(Exit::Failed, format!("measuring SQL on {name}"))?;
        }
    }
    let mut text = format!(
        "\nThe large database has {} MiB.\n\n\
        | figure | dqlite | quorate | ratio | target | |\n|---|--:|--:|--:|---|---|\n",
        compare.sql_mib
    );
    for figure in figures(wanted) {
        text += &row(
            &figure,
            theirs.median(&figure.name),
            ours.median(&figure.name),
        );
    }
    Ok(text)
}

impl Cluster {
    /// Measures the wanted figures. The large database is written only in the last round.
    async fn measure(
        &self,
        compare: &Compare,
        wanted: &Selection,
        is_last: bool,
        figures: &mut Figures,
    ) -> io::Result<()> {
        let duration = Duration::from_secs(compare.seconds);
        let mut client = self.connect().await?;
        client.repeat(SCHEMA, 1).await?;
        if wanted.has(LOG) {
            let before = self.log_bytes()?;
            client.repeat(INSERT, COUNTED_INSERTS).await?;
            let bytes = self.log_bytes()?.checked_sub(before);
            let bytes = bytes.ok_or_else(|| io::Error::other("the log was cut meanwhile"))?;
            figures.add(LOG, bytes as f64 / f64::from(COUNTED_INSERTS));
        }
        if wanted.has(ONE) || wanted.has(WRITTEN) {
            let before = self.usage()?;
            let load = self.write(1, duration).await?;
            let cost = Cost::between(&before, &self.usage()?, 1, 1.0);
            figures.add(ONE, load.committed / load.seconds);
            figures.add(WRITTEN, cost.written_bytes as f64 / load.committed);
        }
        if let Self::Ours(ours) = self
            && wanted.has(SELECTED)
        {
            let (mut bytes, mut port) = ([0.0; 2], ours.connect_for_keys().await?);
            // The kinds take turns, because the log fills its next segment now and then.
            for selects in [0, 1, 1, 0] {
                let before = self.usage()?;
                for _ in 0..4 * COUNTED_INSERTS {
                    ours::put(&mut port).await?;
                    client.repeat("SELECT 1", selects).await?;
                }
                bytes[selects as usize] +=
                    Cost::between(&before, &self.usage()?, 1, 1.0).written_bytes as f64;
            }
            figures.add(SELECTED, bytes[1] / bytes[0]);
        }
        if wanted.has(MANY) || wanted.has(LOCKED) {
            let load = self.write(64, duration).await?;
            figures.add(MANY, load.committed / load.seconds);
            figures.add(LOCKED, load.locked);
        }
        let puts = [PUT_ALONE, PUT_BESIDE, PUT_TIMES];
        if let Self::Ours(ours) = self
            && puts.iter().any(|name| wanted.has(name))
        {
            let alone = put_p99_ms(ours, compare.seconds).await?;
            let beside = put_p99_ms(ours, compare.seconds);
            let (beside, _) = tokio::try_join!(beside, self.write(64, duration))?;
            for (name, value) in puts.into_iter().zip([alone, beside, beside / alone]) {
                figures.add(name, value);
            }
        }
        if let Self::Ours(ours) = self
            && is_last
            && wanted.has(UPKEEP)
        {
            let mut client = self.connect().await?;
            client.repeat("CREATE TABLE texts (body TEXT)", 1).await?;
            client.repeat(TEXTS, 50).await?;
            reset_peaks(&ours.nodes.pids()).map_err(|why| io::Error::other(why.to_string()))?;
            for sql in [
                "VACUUM",
                "CREATE INDEX i ON texts (body)",
                "DELETE FROM texts WHERE rowid % 2",
                "DROP TABLE texts",
            ] {
                client.repeat(sql, 1).await?;
            }
            let usage = self.usage()?;
            figures.add(
                UPKEEP,
                Cost::between(&usage, &usage, 1, 1.0).peak_bytes_max as f64 / 1e6,
            );
        }
        if is_last && wanted.has(MEMORY) {
            if let Err(error) = self.connect().await?.repeat(FILL, compare.sql_mib).await {
                // The machine may lack the memory or the disk. The other figures stay valid.
                eprintln!("  the large database could not be written: {error}");
                return Ok(());
            }
            let usage = self.usage()?;
            let bytes = Cost::between(&usage, &usage, 1, 1.0).resident_bytes_max;
            figures.add(MEMORY, bytes as f64 / 1e6);
        }
        Ok(())
    }

    async fn connect(&self) -> io::Result<Client> {
        match self {
            Self::Dqlite(cluster) => cluster.connect().await.map(Client::Dqlite),
            Self::Ours(cluster) => cluster.connect().await.map(Client::Ours),
        }
    }

    fn log_bytes(&self) -> io::Result<u64> {
        match self {
            Self::Dqlite(cluster) => cluster.log_bytes(),
            Self::Ours(cluster) => cluster.log_bytes(),
        }
    }

    fn usage(&self) -> io::Result<Vec<Usage>> {
        let pids = match self {
            Self::Dqlite(cluster) => cluster.pids(),
            Self::Ours(cluster) => cluster.nodes.pids(),
        };
        Usage::read_all(&pids).map_err(|failure| io::Error::other(failure.to_string()))
    }

    /// Lets `writers` insert for `duration`.
    async fn write(&self, writers: usize, duration: Duration) -> io::Result<Tally> {
        let mut clients = Vec::new();
        for _ in 0..writers {
            clients.push(self.connect().await?);
        }
        let began = Instant::now();
        let writing = clients
            .into_iter()
            .map(|client| client.write(began + duration));
        let mut sum = Tally::default();
        for tally in writing.collect::<JoinSet<_>>().join_all().await {
            let tally = tally?;
            sum.committed += tally.committed;
            sum.locked += tally.locked;
        }
        sum.seconds = began.elapsed().as_secs_f64();
        Ok(sum)
    }
}

#[derive(Default)]
struct Tally {
    committed: f64,
    locked: f64,
    seconds: f64,
}

impl Client {
    async fn execute(&mut self, sql: &str) -> io::Result<Written> {
        match self {
            Self::Dqlite(client) => client.execute(sql).await,
            Self::Ours(client) => client.execute(sql).await,
        }
    }

    /// Commits a statement so many times, as the only writer.
    async fn repeat(&mut self, sql: &str, times: u32) -> io::Result<()> {
        for _ in 0..times {
            if self.execute(sql).await? == Written::Locked {
                return Err(io::Error::other(
                    "the only writer found the database locked",
                ));
            }
        }
        Ok(())
    }

    async fn write(mut self, end: Instant) -> io::Result<Tally> {
        let mut tally = Tally::default();
        while Instant::now() < end {
            match self.execute(INSERT).await? {
                Written::Committed => tally.committed += 1.0,
                Written::Locked => {
                    tally.locked += 1.0;
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
        Ok(tally)
    }
}

/// The 99th percentile of the puts of one client.
async fn put_p99_ms(ours: &ours::Cluster, seconds: u64) -> io::Result<f64> {
    let endpoints: Vec<_> = ours
        .nodes
        .endpoints()
        .iter()
        .map(ToString::to_string)
        .collect();
    let endpoints = endpoints.join(",");
    let flags = format!("--endpoints {endpoints} --total {MAX_TOTAL} --seconds {seconds}");
    let run = async { load::run(&Load::parse("put --clients 1", &flags)?).await };
    match run.await {
        Ok(report) if report.errors == 0 => Ok(report.latency.p99_us / 1e3),
        Ok(report) => Err(io::Error::other(format!("{} puts failed", report.errors))),
        Err(failure) => Err(io::Error::other(failure.to_string())),
    }
}

/// The bytes of the segments in `directory`, without the zeros at the end of each `block`.
fn used_bytes(directory: &Path, is_segment: fn(&str) -> bool, block: usize) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if is_segment(&entry.file_name().to_string_lossy()) {
            for bytes in fs::read(entry.path())?.chunks(block) {
                let last = bytes.iter().rposition(|byte| *byte != 0);
                sum += last.map_or(0, |last| last as u64 + 1);
            }
        }
    }
    Ok(sum)
}

async fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}
