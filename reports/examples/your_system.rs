//! Tests an etcd v3 store on this machine: clients read and write a register while the process is
//! killed and started again, and a checker judges what they saw.
//!
//! `cargo run -p quorate-reports --example your_system -- 127.0.0.1:2379 etcd > report.html`
//!
//! The client is `etcdctl`, because every language can start a program. For another system, replace
//! the function `call`.

// [page]
use std::error::Error;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use quorate_jepsen_style::check::{Checker, Composition, Report, Verdict};
use quorate_jepsen_style::check::{linear::Linearizability, simple::stats::Stats};
use quorate_jepsen_style::history::{Process, Value};
use quorate_jepsen_style::model::register::Register;
use quorate_jepsen_style::run::client::{Client, Response};
use quorate_jepsen_style::run::generator::{Ask, Unique, any, forever, from_fn, mix};
use quorate_jepsen_style::run::generator::{phases, stagger, time_limit};
use quorate_jepsen_style::run::interpreter::Settings;
use quorate_jepsen_style::run::nemesis::{Fault, Package, Processes, Target};
use quorate_jepsen_style::run::threads::{Blocking, run};
use quorate_reports::{Exit, RunDocument, RunReport, page};

/// A client: one request, and what its response means.
fn call(endpoint: &str, ask: &Ask) -> Response {
    let (value, is_read) = (ask.input.to_string(), ask.function == "read");
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.args(["--command-timeout=2s", "--endpoints", endpoint]);
    match is_read {
        true => etcdctl.args(["get", "x", "--print-value-only"]),
        false => etcdctl.args(["put", "x", &value]),
    };
    match etcdctl.output() {
        Ok(output) if output.status.success() => {
            let text = String::from_utf8_lossy(&output.stdout);
            Response::ok(text.trim().parse().map_or(Value::Nil, Value::Integer))
        }
        // A read changes nothing. A write may have taken effect before the store was killed.
        _ if is_read => Response::failed("no response"),
        _ => Response::unknown("no response"),
    }
}

/// Uses a store while it suffers `faults`. Returns the verdict and the page.
pub(crate) fn test(
    endpoints: &[String],
    store: &Processes,
    faults: &Package,
) -> Result<(Report, String), Box<dyn Error>> {
    // The workload reads, and writes values that never repeat.
    let mut values = Unique::default();
    let write = from_fn(move |_| Some(Ask::new("write").with(values.value())));
    let read = || forever(Ask::new("read"));
    let load = mix(vec![(1, Box::new(read())), (1, Box::new(write))]);
    // At the end all faults are over, and clients see what is left.
    let pause = Duration::from_millis(40);
    let busy = any(vec![Box::new(stagger(pause, load)), faults.schedule()]);
    let mut phases = phases(vec![
        Box::new(time_limit(Duration::from_secs(12), busy)),
        faults.heal(),
        Box::new(time_limit(Duration::from_secs(3), stagger(pause, read()))),
    ]);
    let mut clients = |process| match process {
        Process::Nemesis => store.nemesis(),
        Process::Client(number) => {
            let endpoint = endpoints[number as usize % endpoints.len()].clone();
            let call = move |ask: &Ask| call(&endpoint, ask).from_node(endpoint.as_str());
            Box::new(Blocking(call)) as Box<dyn Client>
        }
    };
    let history = run(&Settings::of(4), &mut clients, &mut phases, &mut |_| ())?;
    // The checkers, and the page. Without a single response the verdict is unknown.
    let register = || Linearizability::of(Register::default());
    let checkers = Composition::new().with("register", register());
    let report = checkers.with("stats", Stats).check(&history);
    let document = RunDocument::new(RunReport::judged("my-store", &history, &report));
    let document = document.judged(&history, &report);
    let document = document.ordered(&history, &report, &register().linearize(&history)?);
    Ok((report, page::run(&document)?))
}

/// Runs the store that the command line names. The page goes to standard output.
fn start() -> Result<Verdict, Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let endpoint = words.next().ok_or("usage: ENDPOINT PROGRAM ARGUMENTS…")?;
    let mut command = Command::new(words.next().ok_or("which program is the store?")?);
    command.args(words).stdout(Stdio::null());
    // The nemesis kills the process about every three seconds, and starts it again.
    let kill = vec![Fault::Kill(Target::One)];
    let kills = Package::new(Duration::from_secs(3), kill, vec![Fault::Start]);
    let (report, page) = test(&[endpoint], &Processes::start([command])?, &kills)?;
    eprintln!("{report}");
    println!("{page}");
    Ok(report.verdict)
}

fn main() -> ExitCode {
    let verdict = start().unwrap_or_else(|error| {
        eprintln!("NOT TESTED: {error}");
        Verdict::NotRun
    });
    Exit::from(verdict).into()
}
// [end]
