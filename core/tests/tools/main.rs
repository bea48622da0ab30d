//! Tests that need other people's programs. A test whose program is missing is reported as ignored
//! and not as passed, which needs a harness of its own.
//!
//! | file | what it tests | program |
//! |---|---|---|
//! | `advice` | every command that `status` advises | `etcdctl`, or `QUORATE_ETCDCTL` |
//! | `controllers` | which controllers of Kubernetes run | a control plane of Kubernetes 1.34, or `QUORATE_KUBERNETES_DIR` |
//! | `guide` | the commands of the operator's guide, and its alerts | `etcdctl`, or `QUORATE_ETCDCTL`; `promtool` |
//! | `page` | the status page while nodes die | `chromium`, or `CHROMIUM` |
//! | `record` | the judgments of `scenarios/kubernetes` | `python3` |
//! | `units` | the systemd units of the packages | `systemd-analyze` |
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these tests run real processes on real files, and end where something is wrong"
)]

mod advice;
#[path = "../../../reports/tests/pages/chromium.rs"]
#[allow(
    dead_code,
    reason = "shared with the tests of reports, which use more of it"
)]
mod chromium;
mod controllers;
mod guide;
mod page;
#[path = "../ports/mod.rs"]
mod ports;
mod record;
#[path = "../running/mod.rs"]
mod running;
mod units;
#[path = "../members/world.rs"]
#[allow(
    dead_code,
    reason = "shared with the tests of members, which use more of it"
)]
mod world;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let etcdctl = std::env::var_os("QUORATE_ETCDCTL").map(PathBuf::from);
    let etcdctl = etcdctl.or_else(|| find("etcdctl"));
    let trials = vec![
        trial(
            "each_advised_command_works_in_the_state_that_printed_it",
            etcdctl.clone(),
            advice::works,
        ),
        trial(
            "the_commands_of_the_operators_guide_work",
            etcdctl,
            guide::commands_work,
        ),
        trial(
            "promtool_accepts_the_alerts",
            find("promtool"),
            guide::alerts_are_accepted,
        ),
        trial(
            "the_status_page_follows_the_death_of_nodes",
            chromium::find(),
            page::follows_the_death_of_nodes,
        ),
        trial(
            "the_status_page_shows_alarms_and_kubernetes_as_text",
            chromium::find(),
            page::shows_alarms_and_kubernetes_as_text,
        ),
        trial(
            "systemd_understands_the_units",
            find("systemd-analyze"),
            units::are_understood,
        ),
        trial(
            "all_controllers_of_kubernetes_run_but_the_listed_ones",
            controllers::find(),
            controllers::all_run_but_the_listed_ones,
        ),
        trial(
            "the_judgments_of_the_kubernetes_scenario_pass_their_tests",
            find("python3"),
            record::judgments_pass_their_tests,
        ),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

/// The program of this name in the PATH.
fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&path).map(|folder| folder.join(name));
    files.find(|file| file.is_file())
}

/// A test that runs with `program`, and is ignored without it.
fn trial(name: &str, program: Option<PathBuf>, test: fn(&Path)) -> Trial {
    let is_missing = program.is_none();
    if is_missing {
        eprintln!("NOT RUN, because its program is not in the PATH: {name}");
    }
    let run = move || {
        test(&program.expect("an ignored test was forced to run without its program"));
        Ok(())
    };
    Trial::test(name, run).with_ignored_flag(is_missing)
}
