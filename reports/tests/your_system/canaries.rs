//! Stores and tests that must not pass, beside a sound one. The store is this program: a set in a
//! file. A shell script starts it.

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use libtest_mimic::{Failed, Trial};
use quorate_jepsen_style::history::Value;
use quorate_jepsen_style::run::nemesis::{Package, Processes};
use quorate_jepsen_style::run::{client::Response, generator::Ask, plan::Plan, workload::set::set};

const ADDRESS: &str = "CANARY_ADDRESS";

/// Acts as the store if the environment has an address for it.
pub(crate) fn serve_if_asked() {
    let Ok(address) = std::env::var(ADDRESS) else {
        return;
    };
    let mut file = std::fs::File::options()
        .append(true)
        .create(true)
        .open("data")
        .unwrap();
    for mut client in TcpListener::bind(address).unwrap().incoming().flatten() {
        file.write_all(io::read_to_string(&client).unwrap().as_bytes())
            .unwrap();
        let _ = write!(client, "{}.", std::fs::read_to_string("data").unwrap());
    }
}

fn call(address: &str, ask: &Ask) -> Option<Value> {
    let mut store = TcpStream::connect(address).ok()?;
    let element = ask.input.as_integer().map(|element| format!(" {element}"));
    store
        .write_all(element.as_deref().unwrap_or("").as_bytes())
        .ok()?;
    store.shutdown(Shutdown::Write).ok()?;
    let all = io::read_to_string(store).ok()?;
    let all = all
        .strip_suffix('.')?
        .split_whitespace()
        .map(|one| Value::Integer(one.parse().unwrap()));
    Some(element.map_or(Value::list(all), |_| Value::Nil))
}

pub(crate) fn trials() -> impl Iterator<Item = Trial> {
    let every = Duration::from_millis(200);
    let (kills, clocks) = (Package::crashes(every), Package::clocks(every));
    let table = [
        (
            "sound_store_passes",
            r#"exec "$0""#,
            &kills,
            "pass",
            "were judged",
        ),
        (
            "store_behind_a_shell_is_killed",
            r#""$0"; true"#,
            &kills,
            "pass",
            "were judged",
        ),
        (
            "store_that_never_starts_again_fails",
            r#"test -e data && exit 2; exec "$0""#,
            &kills,
            "fail",
            "n1 ended by itself with exit status: 2",
        ),
        (
            "store_that_never_serves_again_is_unknown",
            r#"test -e data && sleep 99; exec "$0""#,
            &kills,
            "unknown",
            "after the heal",
        ),
        (
            "store_that_deletes_its_data_fails",
            r#"rm -f data; exec "$0""#,
            &kills,
            "fail",
            "were lost",
        ),
        (
            "run_without_a_fault_is_unknown",
            r#"exec "$0""#,
            &clocks,
            "unknown",
            "skew-clock never took effect",
        ),
    ];
    let trials = table.map(|(name, script, faults, verdict, words)| {
        let faults = faults.clone();
        Trial::test(format!("canary_{name}"), move || {
            let report = run(script, faults)?;
            assert!(
                report.starts_with(verdict) && report.contains(words),
                "{report}"
            );
            Ok(())
        })
    });
    trials.into_iter()
}

fn run(script: &str, faults: Package) -> Result<String, Failed> {
    let (folder, [address]) = (tempfile::tempdir()?, crate::addresses());
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(std::env::current_exe()?);
    command.current_dir(&folder).env(ADDRESS, &address);
    let store = Processes::start([command])?.led_by(|| Some(1));
    let plan = Plan {
        time: Duration::from_secs(1),
        timeout: Duration::from_secs(4),
        ..Plan::new(set(), vec![faults])
    };
    let asked = address.clone();
    let (_, report) = plan.run(&store, move |_, ask| {
        call(&asked, ask).map_or_else(|| Response::unknown("no response"), Response::ok)
    })?;
    drop(store);
    assert!(
        TcpStream::connect(address).is_err(),
        "the store outlives the test"
    );
    Ok(report.to_string())
}
