//! `chaos museum`: builds a copy with the bugs of a table, looks for each, and prints the results.
//!
//! | file | what it holds |
//! |---|---|
//! | `seeds` | the search by the seeds of a scenario |
//! | `test_runs` | the search by a test |

mod seeds;
mod test_runs;

use std::io::{self, ErrorKind};
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_reports::Exit;
use quorate_scenarios::museum::{Bug, Build, NODE_TABLE, Table, checkout, in_source};
use quorate_scenarios::scenario::parse_duration;

/// The arguments of `chaos museum`.
#[derive(Args, Debug)]
pub(crate) struct Museum {
    /// A table [default: scenarios/museum.toml], and then names of its bugs [default: all]
    #[arg(value_name = "TABLE.toml|BUG")]
    words: Vec<String>,
    /// The most seeds for one bug, from 1 on. Odd seeds run on madsim, even ones on turmoil.
    #[arg(long, value_name = "NUMBER", default_value = "200")]
    seeds: NonZeroU64,
    /// The CPU time for each bug. After it a scenario starts no further run, and a test is killed.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    cpu: Duration,
    /// How many runs of scenarios at a time [default: one for each processor]
    #[arg(long, short, value_name = "NUMBER")]
    jobs: Option<NonZeroUsize>,
}

impl Museum {
    /// Looks for the bugs.
    pub(crate) fn perform(&self) -> Exit {
        match self.finds_all() {
            Ok(true) => Exit::Pass,
            Ok(false) => Exit::Harness,
            Err(error) => {
                eprintln!("chaos: {error}");
                match error.kind() {
                    ErrorKind::InvalidInput => Exit::Usage,
                    _ => Exit::Harness,
                }
            }
        }
    }

    fn finds_all(&self) -> io::Result<bool> {
        let invalid = |reason: String| io::Error::new(ErrorKind::InvalidInput, reason);
        let checkout = checkout().ok_or_else(|| invalid("run this in a checkout".to_owned()))?;
        let (path, names) = match &self.words[..] {
            [first, names @ ..] if first.ends_with(".toml") => (first.into(), names),
            names => (checkout.join(NODE_TABLE), names),
        };
        let in_table = |reason| invalid(format!("{}: {reason}", path.display()));
        let table = read(&path).map_err(in_table)?;
        let wanted = choose(&table, names).map_err(in_table)?;

        let own = in_source();
        let is_here = |(name, bug): (&String, &Bug)| {
            own.0.contains_key(name) && bug.is_in_source(name) && bug.test.is_none()
        };
        if wanted.0.iter().all(is_here) {
            return Ok(seeds::find_all(self, &wanted, &std::env::current_exe()?));
        }
        let build = Build::new(&checkout, &table, &wanted)?;
        let by_seeds = seeds::find_all(self, &wanted, &build.chaos);
        Ok(test_runs::find_all(&wanted, &build, self.cpu)? && by_seeds)
    }
}

#[expect(clippy::disallowed_methods, reason = "a real file, read before a run")]
fn read(path: &Path) -> Result<Table, String> {
    Table::parse(&std::fs::read_to_string(path).map_err(|error| error.to_string())?)
}

/// The named bugs, or all. A wrong scenario is refused here, before the build takes its minutes.
fn choose(table: &Table, names: &[String]) -> Result<Table, String> {
    let names = Vec::from_iter(names.iter().map(|name| name.trim_start_matches("bug/")));
    if let Some(name) = names.iter().find(|name| !table.0.contains_key(**name)) {
        return Err(format!(
            "there is no bug {name:?}; there are:{}",
            table.list()
        ));
    }
    let mut wanted = table.clone();
    wanted
        .0
        .retain(|name, _| names.is_empty() || names.contains(&name.as_str()));
    for (name, bug) in &wanted.0 {
        let scenario = bug.scenario().map(crate::args::scenario).transpose();
        scenario.map_err(|_| format!("[{name}]: correct `scenario`"))?;
    }
    Ok(wanted)
}
