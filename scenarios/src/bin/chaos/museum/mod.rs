//! `chaos museum`: builds a copy with the bugs of a table, looks for each, and prints the results.
//!
//! | file | what it holds |
//! |---|---|
//! | `hunt` | the search by runs of scenarios |
//! | `test_runs` | the search by a test |

mod hunt;
mod test_runs;

use std::io::{self, ErrorKind};
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_reports::soak::Corpus;
use quorate_reports::{Exit, files};
use quorate_scenarios::museum::{ANY_SCENARIO, Bug, Build, NODE_TABLE, Table, checkout, in_source};
use quorate_scenarios::scenario::parse_duration;
use quorate_scenarios::soak::search::BRANCH_PERCENT;

/// The arguments of `chaos museum`.
#[derive(Args, Debug)]
pub(crate) struct Museum {
    /// A table [default: scenarios/museum.toml], and then names of its bugs [default: all]
    #[arg(value_name = "TABLE.toml|BUG")]
    words: Vec<String>,
    /// The most seeds for one bug. The two engines take turns.
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    seeds: NonZeroU64,
    /// The first of these seeds.
    #[arg(long, value_name = "NUMBER", default_value = "1")]
    first_seed: u64,
    /// The share of the work that goes to branches of earlier runs. With 0 all seeds are blind.
    #[arg(long, value_name = "PERCENT", default_value_t = BRANCH_PERCENT, value_parser = clap::value_parser!(u32).range(0..100))]
    branches: u32,
    /// Begins each search with the corpus in the folder of a soak, as the next night would.
    #[arg(long, value_name = "FOLDER", value_parser = corpus)]
    corpus: Option<Corpus>,
    /// Cargo's profile for the copy. With soak the build takes longer, and runs are cheapest.
    #[arg(long, value_parser = ["dev", "release", "soak"], default_value = if cfg!(debug_assertions) { "dev" } else { "release" })]
    profile: String,
    /// The CPU time for each bug. After it a scenario starts no further run, and a test is killed.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    cpu: Duration,
    /// How many bugs are hunted at a time [default: one for each processor]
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
            return Ok(hunt::find_all(self, &wanted, &std::env::current_exe()?));
        }
        let build = Build::new(&checkout, &table, &wanted, &self.profile)?;
        let by_runs = hunt::find_all(self, &wanted, &build.chaos);
        Ok(test_runs::find_all(&wanted, &build, self.cpu)? && by_runs)
    }
}

#[expect(clippy::disallowed_methods, reason = "a real file, read before a run")]
fn read(path: &Path) -> Result<Table, String> {
    Table::parse(&std::fs::read_to_string(path).map_err(|error| error.to_string())?)
}

fn corpus(folder: &str) -> Result<Corpus, String> {
    let soaks = files::soaks(Path::new(folder))?;
    let newest = soaks.into_iter().rfind(|soak| !soak.corpus.is_empty());
    Ok(newest.ok_or("no soak there has a corpus")?.corpus)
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
        let scenario = bug.scenario().filter(|name| *name != ANY_SCENARIO);
        let scenario = scenario.map(crate::args::scenario).transpose();
        scenario.map_err(|_| format!("[{name}]: correct `scenario`"))?;
    }
    Ok(wanted)
}
