//! The arguments of `quorate-bench`, as typed.

use super::settings::Settings;
use clap::{Args, Parser, Subcommand, ValueEnum};
use quorate_cli::exit::{Context, Exit, Failure};
use std::path::PathBuf;

/// The long help of `quorate-bench`.
const ABOUT: &str = "\
Measure any etcd v3 endpoints, or compare a cluster of ours with one of etcd's.

Each load is a closed loop: every client has one request in flight. A run ends after a number of operations or of \
seconds, whichever comes first, and prints one line of JSON: throughput, latency percentiles in microseconds, errors, \
and with --server-pids what the servers spent. Only loopback addresses are accepted unless --anywhere is given: a load \
can bring down the cluster that it is pointed at.";

/// Measure any etcd v3 endpoints, or compare a cluster of ours with one of etcd's.
#[derive(Debug, Parser)]
#[command(version, max_term_width = 100, long_about = ABOUT)]
pub(super) enum Command {
    #[command(flatten)]
    Load(Box<Load>),
    /// Run the same loads on three nodes of etcd and three of ours, in turn, and print a table.
    /// Then the same for SQL, beside dqlite.
    Compare(Compare),
}

/// One load.
#[derive(Debug, Subcommand)]
pub(super) enum Load {
    /// Put keys.
    Put(Put),
    /// Get random keys that an earlier put load wrote, or that --preload writes first.
    Get(Get),
    /// Read ranges from the start of the prefix.
    Range(Range),
    /// Transactions in the two forms that Kubernetes uses: create and guarded update.
    Txn(Txn),
    /// A mixed load as from a Kubernetes API server: gets, lists, creates, updates, deletes,
    /// watches.
    Mixed(Mixed),
    /// Watch fan-out: the time from the start of a put to its event at each watcher.
    Watch(Watch),
    /// Lease keep-alives: one lease and one stream per client.
    Lease(Lease),
    /// Write at every endpoint while one process is killed, and measure the outage.
    Failover(Failover),
}

/// The command line of a load. A later flag overrides an earlier one.
#[derive(Parser)]
#[command(no_binary_name = true, args_override_self = true)]
struct Line {
    #[command(subcommand)]
    load: Load,
}

impl Load {
    /// Parses and checks a `line` such as `put --clients 64`, which overrides the flags in `base`.
    pub(super) fn parse(line: &str, base: &str) -> Result<Self, Failure> {
        let (name, flags) = line.split_once(' ').unwrap_or((line, ""));
        let words = [name, base, flags]
            .into_iter()
            .flat_map(str::split_whitespace);
        let Line { load } = Line::try_parse_from(words).context(Exit::Usage, line)?;
        load.settings().check()?;
        Ok(load)
    }

    pub(super) fn settings(&self) -> &Settings {
        match self {
            Load::Put(Put { settings, .. })
            | Load::Get(Get { settings, .. })
            | Load::Txn(Txn { settings, .. })
            | Load::Mixed(Mixed { settings, .. })
            | Load::Watch(Watch { settings, .. })
            | Load::Lease(Lease { settings, .. })
            | Load::Failover(Failover { settings, .. }) => settings,
            Load::Range(range) => &range.read.settings,
        }
    }
}

/// The arguments of `quorate-bench put`.
#[derive(Debug, Args)]
pub(super) struct Put {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// The keys to write.
    #[arg(long, value_enum, default_value_t = Keys::Sequential)]
    pub(super) keys: Keys,
    /// Each client begins a put at most this often, in milliseconds.
    #[arg(long, default_value_t = 0)]
    pub(super) every_ms: u16,
}

/// The arguments of `quorate-bench get`.
#[derive(Debug, Args)]
pub(super) struct Get {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Serializable reads: the contacted node responds with what it has.
    #[arg(long)]
    pub(super) serializable: bool,
    /// Put this many keys first, outside the measurement.
    #[arg(long, default_value_t = 0)]
    pub(super) preload: u64,
}

/// The arguments of `quorate-bench range`.
#[derive(Debug, Args)]
pub(super) struct Range {
    #[command(flatten)]
    pub(super) read: Get,
    /// Keys a range returns; 0 for all keys of the prefix.
    #[arg(long, default_value_t = 100)]
    pub(super) limit: u32,
    /// Ask for the range in pieces, as Kubernetes does for a whole list.
    #[arg(long)]
    pub(super) stream: bool,
}

/// The arguments of `quorate-bench txn`.
#[derive(Debug, Args)]
pub(super) struct Txn {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// The condition of the transaction.
    #[arg(long, value_enum, default_value_t = TxnKind::Create)]
    pub(super) kind: TxnKind,
    /// For updates: all clients share the keys, so some compares fail.
    #[arg(long)]
    pub(super) contend: bool,
}

/// The arguments of `quorate-bench mixed`.
#[derive(Debug, Args)]
pub(super) struct Mixed {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Objects put before the measurement.
    #[arg(long, default_value_t = 5_000)]
    pub(super) objects: u64,
    /// The number of open watches, each on a stream of its own.
    #[arg(long, default_value_t = 20)]
    pub(super) watches: usize,
    /// Objects that a list returns.
    #[arg(long, default_value_t = 100)]
    pub(super) limit: u32,
}

/// The arguments of `quorate-bench watch`.
#[derive(Debug, Args)]
pub(super) struct Watch {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// The number of watchers. Every watcher sees every put.
    #[arg(long, default_value_t = 100)]
    pub(super) watchers: usize,
    /// Streams that the watchers share; 0 gives each watcher its own.
    #[arg(long, default_value_t = 0)]
    pub(super) streams: usize,
    /// Puts a second; 0 sends the next put when every watcher has seen the last one.
    #[arg(long, default_value_t = 100)]
    pub(super) rate: u32,
}

/// The arguments of `quorate-bench lease`.
#[derive(Debug, Args)]
pub(super) struct Lease {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Seconds that each lease lives.
    #[arg(long, default_value_t = 60)]
    pub(super) ttl: u32,
}

/// The arguments of `quorate-bench failover`.
#[derive(Debug, Args)]
pub(super) struct Failover {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// The process to kill, usually the leader's.
    #[arg(long)]
    pub(super) kill_pid: u32,
    /// The signal to send.
    #[arg(long, value_enum, default_value_t = Signal::Kill)]
    pub(super) signal: Signal,
    /// Milliseconds of writing before the signal.
    #[arg(long, default_value_t = 500)]
    pub(super) kill_after_ms: u64,
    /// Milliseconds between the writes at each endpoint.
    #[arg(long, default_value_t = 10)]
    pub(super) probe_ms: u64,
}

/// Which keys a put load writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Keys {
    /// Each key once, in order.
    Sequential,
    /// Drawn from --key-space, so keys are written repeatedly.
    Random,
}

/// The kinds of transactions that Kubernetes sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TxnKind {
    /// Put if the key does not exist.
    Create,
    /// Put if the key is still at the last known revision.
    Update,
}

/// How a failover load ends the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Signal {
    /// SIGKILL: the process cannot transfer leadership.
    Kill,
    /// SIGTERM: an orderly stop.
    Term,
}

/// The arguments of `quorate-bench compare`.
#[derive(Debug, Args)]
pub(super) struct Compare {
    /// The program `quorate` [default: the one beside this program, or else that in PATH]
    #[arg(long, value_name = "FILE")]
    quorate: Option<PathBuf>,
    /// The etcd binary to compare with: a path, or a name to look up in PATH. Without one, only our
    /// nodes are measured.
    #[arg(long, default_value = "etcd")]
    pub(super) etcd: PathBuf,
    /// The program `dqlite-demo` of go-dqlite, with which SQL is compared. `--only SQL` measures
    /// nothing else.
    #[arg(long, default_value = "dqlite-demo")]
    pub(super) dqlite: PathBuf,
    /// The size of the large SQL database. dqlite keeps several copies of it in memory.
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    pub(super) sql_mib: u32,
    /// Do not measure our own nodes.
    #[arg(long)]
    pub(super) etcd_only: bool,
    /// The directory for the data, on a real disk. A fresh directory is created in it and removed
    /// at the end.
    #[arg(long, default_value = "target")]
    pub(super) directory: PathBuf,
    /// Rounds. Each round measures both systems once, and the table shows the median.
    #[arg(long, default_value_t = 3)]
    pub(super) rounds: u64,
    /// Measure only the figures whose names contain this text. May be given several times.
    #[arg(long, value_name = "TEXT")]
    pub(super) only: Vec<String>,
    /// Seconds of each load.
    #[arg(long, default_value_t = 5)]
    pub(super) seconds: u64,
    /// Seconds of each load that counts written bytes. It must be long enough to include
    /// checkpoints.
    #[arg(long, default_value_t = 60)]
    pub(super) write_seconds: u64,
    /// Seconds without requests before the idle cost is measured, and seconds of that measurement.
    #[arg(long, default_value_t = 60)]
    pub(super) idle_seconds: u64,
    /// Times that the leader is killed, and times that it is stopped.
    #[arg(long, default_value_t = 5)]
    pub(super) kills: u64,
}

impl Compare {
    /// The program of our nodes.
    pub(super) fn quorate(&self) -> PathBuf {
        let own = std::env::current_exe().unwrap_or_default();
        let beside = Some(own.with_file_name("quorate")).filter(|file| file.is_file());
        let found = self.quorate.clone().or(beside);
        found.unwrap_or_else(|| "quorate".into())
    }
}
