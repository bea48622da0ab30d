//! The command line: what the user typed, and what the program needs.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread::available_parallelism;

use clap::{Args, Parser, Subcommand, ValueEnum};
use quorate_reports::Exit;
use quorate_scenarios::catalog;
use quorate_scenarios::scenario::Refusal;
use quorate_scenarios::soak::Soak;
use quorate_scenarios::{EngineName, Overrides, Scenario};
use quorate_sim::seed::Seed;

use crate::explore::{Cover, Shrink};
use crate::worker;

/// Breaks clusters in simulated worlds, and judges what their clients saw.
///
/// A run is a scenario, a seed and a world. The same three give the same run, bit for bit. The
/// first line of output has the seed and all options that follow from it. The last line of a
/// failure is the command that repeats it.
///
/// Exit status: 0 if nothing was found, 1 on a bug, 2 if the verdict is unknown, 3 if the harness
/// failed, 64 for wrong usage.
#[derive(Parser, Debug)]
#[command(name = "chaos", version, max_term_width = 100)]
struct Typed {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Lists the scenarios, with what each shows.
    List,
    /// Runs a scenario once and judges it.
    Run {
        #[command(flatten)]
        which: Which,
        /// The format of the report: a page for people, or one JSON object as the last line.
        #[arg(long, short, value_enum, default_value_t = Output::Text)]
        output: Output,
        /// Saves the requests and answers of all clients as JSON Lines. `check --model etcd` judges
        /// them again.
        #[arg(long, value_name = "FILE")]
        history: Option<PathBuf>,
        /// Saves the trace: every event on a line.
        #[arg(long, value_name = "FILE")]
        trace: Option<PathBuf>,
        /// Saves the run as a page for a browser.
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
    /// Runs many seeds, several at a time, and goes on after a failure.
    ///
    /// Prints a line of JSON for each run that did not pass, in the order of the seeds, and at the
    /// end one with the sums. Standard error shows the progress. The exit status is that of the
    /// worst run.
    Soak {
        /// A name from `chaos list`.
        name: String,
        /// The first seed, and the one after the last.
        #[arg(long, value_name = "FROM..TO", value_parser = seeds)]
        seeds: Range<u64>,
        /// The engine of the simulated world: madsim, turmoil or both.
        #[arg(long, default_value = "both", value_parser = worlds)]
        world: Worlds,
        /// Ends the soak with the first seed that does not pass.
        #[arg(long)]
        until_found: bool,
        /// How many runs at a time, each in a process of its own [default: one for each processor]
        #[arg(long, short, value_name = "NUMBER")]
        jobs: Option<NonZeroUsize>,
        /// Saves the soak in this folder: its JSON, a page that also lists the folder's earlier
        /// soaks, and the page of one run for each kind of failure.
        #[arg(long, value_name = "FOLDER")]
        report: Option<PathBuf>,
        /// The name of the tested commit or release in the report [default: the version of this
        /// program]
        #[arg(long, value_name = "NAME", default_value = env!("CARGO_PKG_VERSION"), hide_default_value = true)]
        tested: String,
    },
    /// Performs runs for a soak.
    #[command(name = worker::SUBCOMMAND, hide = true)]
    ServeSoak {
        /// A name from `chaos list`.
        name: String,
    },
    /// Makes a failing run small, and saves it as a scenario file.
    ///
    /// Drops faults, operations, clients, nodes and time while the run fails in the same way. In
    /// the folder scenarios/regressions the file is a test. Exit status: 0 if the file was saved, 2
    /// if the run does not fail.
    Shrink(Shrink),
    /// Runs many seeds, and shows which faults met which requests and which places were reached.
    ///
    /// Exit status: 1 if a run failed, and otherwise 2 if a place was not reached.
    Coverage(Cover),
    /// Runs a scenario twice and compares the traces.
    Twice {
        #[command(flatten)]
        which: Which,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Which {
    /// A name from `chaos list`, or a scenario file that ends in .toml.
    #[arg(value_name = "SCENARIO")]
    name: String,
    /// A number, or the hash of a commit [default: that of the file, or 1]
    #[arg(long)]
    seed: Option<Seed>,
    /// The engine of the simulated world: madsim or turmoil [default: that of the file, or madsim]
    #[arg(long)]
    world: Option<EngineName>,
    #[command(flatten)]
    overrides: Overrides,
}

/// The format of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// A page for people.
    Text,
    /// One JSON object as the last line.
    Json,
}

/// The work that the command line asks for.
pub(crate) enum Order {
    /// Lists the scenarios.
    List,
    /// Performs one run.
    Run {
        target: Target,
        output: Output,
        history: Option<PathBuf>,
        trace: Option<PathBuf>,
        report: Option<PathBuf>,
    },
    /// Performs many runs, in `processes` processes at a time.
    Soak {
        soak: Soak,
        processes: NonZeroUsize,
        /// The folder of the report, and the name of the tested version.
        report: Option<(PathBuf, String)>,
    },
    /// Performs the runs that a soak asks for.
    ServeSoak(&'static Scenario),
    /// Performs two runs and compares them.
    Twice(Target),
    /// Shrinks a failing run.
    Shrink(Shrink),
    /// Measures coverage.
    Coverage(Cover),
}

/// The engines of a soak.
type Worlds = Vec<EngineName>;

fn worlds(typed: &str) -> Result<Worlds, String> {
    match typed {
        "both" => Ok(EngineName::ALL.to_vec()),
        name => Ok(vec![name.parse()?]),
    }
}

pub(crate) fn seeds(typed: &str) -> Result<Range<u64>, String> {
    let parsed = || {
        let (from, to) = typed.split_once("..")?;
        let range: Range<u64> = from.parse().ok()?..to.parse().ok()?;
        (!range.is_empty()).then_some(range)
    };
    parsed().ok_or_else(|| format!("{typed:?} is not a range of seeds such as 1..1001"))
}

/// How many processors this program may use, or one if the system does not say.
fn processors() -> NonZeroUsize {
    available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

/// A run.
pub(crate) struct Target {
    pub(crate) scenario: &'static Scenario,
    pub(crate) seed: Seed,
    pub(crate) world: EngineName,
}

/// The built-in scenario of this name, or the scenario in this file.
pub(crate) fn scenario(name: &str) -> Result<&'static Scenario, Exit> {
    if name.ends_with(".toml") {
        return kept(Scenario::read(Path::new(name), &EngineName::Madsim.kinds()));
    }
    catalog::find(name).ok_or_else(|| {
        eprintln!("chaos: there is no scenario {name}; `chaos list` names them");
        Exit::Usage
    })
}

/// Keeps a scenario until the program ends, or prints why it was refused.
fn kept(scenario: Result<Scenario, Refusal>) -> Result<&'static Scenario, Exit> {
    let scenario = scenario.map_err(|refusal| {
        eprintln!("chaos: {refusal}");
        Exit::Usage
    })?;
    Ok(Box::leak(Box::new(scenario)))
}

impl Which {
    pub(crate) fn check(&self) -> Result<Target, Exit> {
        let file = scenario(&self.name)?;
        let world = self.world.or(file.world).unwrap_or(EngineName::Madsim);
        Ok(Target {
            scenario: kept(file.with(&self.overrides, &world.kinds()))?,
            seed: self.seed.unwrap_or(Seed::new(file.seed.unwrap_or(1))),
            world,
        })
    }
}

/// Parses and checks the command line. An error has been printed. The answer is empty after
/// `--help`.
pub(crate) fn parse() -> Result<Option<Order>, Exit> {
    let typed = match Typed::try_parse() {
        Ok(typed) => typed,
        Err(error) => {
            // The terminal may be gone, and nothing can be done about that.
            let _ = error.print();
            return if error.use_stderr() {
                Err(Exit::Usage)
            } else {
                Ok(None)
            };
        }
    };
    Ok(Some(match typed.command {
        Command::List => Order::List,
        Command::Run {
            which,
            output,
            history,
            trace,
            report,
        } => Order::Run {
            target: which.check()?,
            output,
            history,
            trace,
            report,
        },
        Command::Soak {
            name,
            seeds,
            world,
            until_found,
            jobs,
            report,
            tested,
        } => Order::Soak {
            soak: Soak {
                scenario: scenario(&name)?,
                seeds,
                worlds: world,
                until_found,
            },
            processes: jobs.unwrap_or_else(processors),
            report: report.map(|folder| (folder, tested)),
        },
        Command::ServeSoak { name } => Order::ServeSoak(scenario(&name)?),
        Command::Shrink(shrink) => Order::Shrink(shrink),
        Command::Coverage(cover) => Order::Coverage(cover),
        Command::Twice { which } => Order::Twice(which.check()?),
    }))
}
