//! The command line: what the user typed, and what the program needs.

use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use quorate_reports::Exit;
use quorate_scenarios::catalog;
use quorate_scenarios::scenario::Refusal;
use quorate_scenarios::{EngineName, Overrides, Scenario};
use quorate_sim::seed::Seed;

use crate::explore::{Cover, Shrink};
use crate::museum::Museum;
use crate::soak_args::SoakArgs;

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
    /// Runs many seeds of many scenarios, several at a time, and goes on after a failure.
    ///
    /// Prints a line of JSON for each run that did not pass, and at the end one with the sums.
    /// Standard error shows the progress. Two canaries test the harness first: one run must pass
    /// and one must fail. SIGINT and SIGTERM end the soak with its sums and its page. The exit
    /// status is that of the worst run.
    Soak(SoakArgs),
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
    /// Looks for planted bugs, and prints how many seeds each took to find.
    ///
    /// A seed finds a bug if its run fails with the bug and does not fail without it. Exit status:
    /// 0 if every bug was found, 3 if the harness missed one.
    Museum(Museum),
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
    /// Performs many runs of these scenarios.
    Soak(SoakArgs, Vec<&'static Scenario>),
    /// Performs two runs and compares them.
    Twice(Target),
    /// Shrinks a failing run.
    Shrink(Shrink),
    /// Looks for planted bugs.
    Museum(Museum),
    /// Measures coverage.
    Coverage(Cover),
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
        Command::Soak(args) => {
            let named = args.names.iter().map(|name| scenario(name));
            let mut scenarios = named.collect::<Result<Vec<_>, _>>()?;
            if scenarios.is_empty() {
                scenarios.extend(catalog::ALL.iter());
            }
            Order::Soak(args, scenarios)
        }
        Command::Shrink(shrink) => Order::Shrink(shrink),
        Command::Museum(museum) => Order::Museum(museum),
        Command::Coverage(cover) => Order::Coverage(cover),
        Command::Twice { which } => Order::Twice(which.check()?),
    }))
}
