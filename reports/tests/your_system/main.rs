//! Runs the example `your_system` against real processes: our own node, and etcd.
//!
//! The node is the binary that `QUORATE` names, or the one that stands beside the tests once the
//! workspace was built. etcd is the binary that `ETCD` names, or `etcd` from the path. Without a
//! binary, or without `etcdctl`, the test is reported as ignored and not as passed.
//!
//! | file | noun |
//! |---|---|
//! | [`canaries`] | stores and tests that must not pass |
//! | [`cluster`] | three nodes whose links can be cut |

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test on real files and processes, which may end where it finds what cannot be"
)]

mod canaries;
mod cluster;
#[allow(
    dead_code,
    reason = "the tests do not need the command line of the example"
)]
#[path = "../../examples/your_system.rs"]
mod example;

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use cluster::Cluster;
use libtest_mimic::{Arguments, Failed, Trial};
use quorate_jepsen_style::check::Verdict;
use quorate_jepsen_style::run::nemesis::{Fault, Package, Processes, Shape, Target};
use quorate_reports::{RunDocument, page};

fn main() -> ExitCode {
    canaries::serve_if_asked();
    let arguments = Arguments::from_args();
    let beside = std::env::current_exe().ok();
    let beside = beside.and_then(|path| Some(path.parent()?.parent()?.join("quorate")));
    let quorate = named("QUORATE").or(beside.filter(|path| path.is_file()));
    let etcd = named("ETCD").or_else(|| in_path("etcd"));
    let has_client = in_path("etcdctl").is_some();
    let of = |name: &str, program: Option<PathBuf>, run: fn(&Path) -> Result<(), Failed>| {
        let can_run = has_client && program.is_some();
        if !can_run {
            eprintln!("NOT TESTED: {name} needs its program and etcdctl");
        }
        let run = move || run(&program.expect("an ignored test was forced to run"));
        Trial::test(name, run).with_ignored_flag(!can_run)
    };
    let mut trials = vec![
        Trial::test("page_shows_the_code_that_runs", documented),
        of(
            "quorate_keeps_what_it_acknowledged",
            quorate.clone(),
            our_node,
        ),
        of("etcd_keeps_what_it_acknowledged", etcd.clone(), etcd_itself),
        of(
            "quorate_stays_linearizable_while_links_are_cut",
            quorate,
            |program| partitioned(&Cluster::of_quorate(program)?),
        ),
        of(
            "etcd_stays_linearizable_while_links_are_cut",
            etcd,
            |program| partitioned(&Cluster::of_etcd(program)?),
        ),
    ];
    trials.extend(canaries::trials());
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn named(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from)
}

fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&path).map(|folder| folder.join(name));
    files.find(|file| file.is_file())
}

/// The document has the same code as the example.
fn documented() -> Result<(), Failed> {
    let source = include_str!("../../examples/your_system.rs");
    let (_, rest) = source.split_once("// [page]\n").unwrap();
    let (code, _) = rest.split_once("// [end]\n").unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("../jepsen-style/YOUR-SYSTEM.md"))?;
    assert!(
        page.contains(code),
        "YOUR-SYSTEM.md has other code than examples/your_system.rs"
    );
    Ok(())
}

/// Addresses that nothing listens on. Each call takes another host of the loopback network.
/// Otherwise a port could be taken by another test, or by a connection, before the node starts.
fn addresses<const N: usize>() -> [String; N] {
    static CALLS: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, high, low, CALLS.fetch_add(1, Ordering::Relaxed));
    let listeners: [TcpListener; N] =
        std::array::from_fn(|_| TcpListener::bind((host, 0)).unwrap());
    listeners.map(|listener| listener.local_addr().unwrap().to_string())
}

fn our_node(program: &Path) -> Result<(), Failed> {
    let folder = tempfile::tempdir()?;
    let [client, peer] = addresses();
    let mut command = Command::new(program);
    command
        .arg("start")
        .arg("--data-dir")
        .arg(folder.path().join("data"));
    command.args(["--listen-client", &client, "--listen-peer", &peer]);
    judged(&client, command)
}

fn etcd_itself(program: &Path) -> Result<(), Failed> {
    let folder = tempfile::tempdir()?;
    let [client, peer] = addresses().map(|address| format!("http://{address}"));
    let mut command = Command::new(program);
    command.arg("--data-dir").arg(folder.path());
    command.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
    ]);
    command.args([
        "--listen-peer-urls",
        &peer,
        "--initial-advertise-peer-urls",
        &peer,
    ]);
    command.args(["--initial-cluster", &format!("default={peer}")]);
    judged(&client, command)
}

/// A node that is killed and started again passes.
fn judged(endpoint: &str, mut command: Command) -> Result<(), Failed> {
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let kill = vec![Fault::Kill(Target::One)];
    let kills = Package::new(Duration::from_secs(3), kill, vec![Fault::Start]);
    passes(
        &[endpoint.to_owned()],
        &Processes::start([command])?,
        &kills,
        "kill n1",
    )
}

/// Three nodes pass while the leader is cut off, and while two nodes reach only the third.
fn partitioned(cluster: &Cluster) -> Result<(), Failed> {
    let cuts = vec![
        Fault::Partition(Shape::Split, Target::Leader),
        Fault::Partition(Shape::Bridge, Target::One),
    ];
    let cuts = Package::new(Duration::from_millis(1500), cuts, vec![Fault::HealNetwork]);
    passes(&cluster.endpoints, &cluster.store, &cuts, "partition n")
}

/// The run passes, and the page shows a fault with this name.
fn passes(
    endpoints: &[String],
    store: &Processes,
    faults: &Package,
    shown: &str,
) -> Result<(), Failed> {
    let tested = example::test(endpoints, store, faults);
    let (report, html) = tested.map_err(|error| error.to_string())?;
    let document = RunDocument::read(&page::pack::unpack(&html).unwrap())?;
    assert_eq!(report.verdict, Verdict::Pass, "{report}");
    assert!(
        document.run.operations.ok > 20,
        "{:?}",
        document.run.operations
    );
    let faults = document.faults.unwrap();
    assert!(
        faults.iter().any(|fault| fault.what.starts_with(shown)),
        "{faults:?}"
    );
    assert!(report.parts["set"].details["stable"].as_u64() > Some(20));
    Ok(())
}
