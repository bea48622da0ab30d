//! Tests an etcd v3 store on this machine: clients add to a set and read it while the process is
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

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::Value;
use quorate_jepsen_style::run::nemesis::{Fault, Package, Processes, Target};
use quorate_jepsen_style::run::{client::Response, generator::Ask, plan::Plan, workload::set::set};
use quorate_reports::{Exit, RunDocument, RunReport, page};

/// A client: one request, and what its response means.
fn call(endpoint: &str, ask: &Ask) -> Response {
    let (value, is_read) = (ask.input.to_string(), ask.function == "read");
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.args(["--command-timeout=2s", "--endpoints", endpoint]);
    match is_read {
        true => etcdctl.args(["get", "--prefix", "set/", "--print-value-only"]),
        false => etcdctl.args(["put", &format!("set/{value}"), &value]),
    };
    match etcdctl.output() {
        Ok(output) if output.status.success() && is_read => {
            let text = String::from_utf8_lossy(&output.stdout);
            let element = |word: &str| word.parse().map_or_else(|_| word.into(), Value::Integer);
            Response::ok(Value::list(text.split_whitespace().map(element)))
        }
        Ok(output) if output.status.success() => Response::ok(Value::Nil),
        // A read changes nothing. A write may have taken effect before the store was killed.
        _ if is_read => Response::failed("no response"),
        _ => Response::unknown("no response"),
    }
}

/// Uses an empty store while it suffers `faults`. Returns the verdict and the page.
pub(crate) fn test(
    endpoints: &[String],
    store: &Processes,
    faults: &Package,
) -> Result<(Report, String), Box<dyn Error>> {
    // Clients add elements to a set and read it. No later write can hide a lost element.
    let (plan, endpoints) = (Plan::new(set(), vec![faults.clone()]), endpoints.to_vec());
    let (history, report) = plan.run(store, move |node, ask| call(&endpoints[node], ask))?;
    let document = RunDocument::new(RunReport::judged("my-store", &history, &report));
    let page = page::run(&document.judged(&history, &report))?;
    Ok((report, page))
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
