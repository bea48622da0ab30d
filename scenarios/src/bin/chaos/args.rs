//! The command line: what the user typed, and what the program needs.

use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use quorate_reports::Exit;
use quorate_scenarios::scenario::Refusal;
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::worlds::processes::Program;
use quorate_scenarios::{EngineName, Overrides, Scenario, Setup};
use quorate_sim::seed::Seed;

use crate::explore::{Cover, Shrink};
use crate::museum::Museum;
use crate::soak_args::SoakArgs;

/// Breaks clusters in simulated worlds or as real processes, and judges what their clients saw.
///
/// A run is a scenario, a seed and a world. In a simulated world the same three give the same run,
/// bit for bit. The first line of output has the seed and all options that follow from it. The last
/// line of a failure is the command that repeats it.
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
    Run(RunArgs),
    /// Runs many seeds of many scenarios, several at a time, and goes on after a failure.
    ///
    /// Prints a line of JSON for each run that did not pass, and at the end one with the sums.
    /// Standard error shows the progress. Two canaries test the harness first: one run must pass
    /// and one must fail. SIGINT and SIGTERM end the soak with its sums and its page. The exit
    /// status is that of the worst run. Scenarios of the catalogue that real processes cannot run
    /// are reported as not run, and do not change the exit status.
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
    /// Plants bugs in a copy of the checkout, and prints how many runs each took to find.
    ///
    /// A table has four lines for a bug: its name in square brackets, then the keys `file`, `find`
    /// and `replace`. The copy is built once, in target/museum.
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

/// The arguments of `chaos run`.
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    which: Which,
    /// The program of the world processes: quorate=PATH, or etcd=PATH, which is judged for
    /// safety alone [default: the quorate beside this program]
    #[arg(long, value_name = "NAME=PATH")]
    pub(crate) target: Option<Program>,
    /// The format of the report: a page for people, or one JSON object as the last line.
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
    /// Saves the calls of all clients as JSON Lines. `check --model etcd-api` judges them
    /// again.
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Saves the trace: every event on a line.
    #[arg(long, value_name = "FILE")]
    pub(crate) trace: Option<PathBuf>,
    /// Saves the run as a page for a browser.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Ends the run soon after an invariant is broken, without judging the calls of clients.
    #[arg(long)]
    end_early: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Which {
    /// A name from `chaos list`, or a scenario file that ends in .toml.
    #[arg(value_name = "SCENARIO")]
    name: String,
    /// A number, or the hash of a commit [default: that of the file, or 1]
    #[arg(long)]
    seed: Option<Seed>,
    /// The simulator madsim or turmoil, or processes for real programs in namespaces [default:
    /// that of the file, or madsim]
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
    Run(Setup<'static>, Box<RunArgs>),
    /// Performs many runs of the first scenarios, and reports the others as not run.
    Soak(
        SoakArgs,
        Vec<&'static Scenario>,
        Vec<(&'static Scenario, Refusal)>,
    ),
    /// Performs two runs and compares them.
    Twice(Setup<'static>),
    /// Shrinks a failing run.
    Shrink(Shrink),
    /// Looks for planted bugs.
    Museum(Museum),
    /// Measures coverage.
    Coverage(Cover),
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

/// The scenarios of these names, or the whole catalogue if there is no name.
pub(crate) fn scenarios(names: &[String]) -> Result<Vec<&'static Scenario>, Exit> {
    match names {
        [] => Ok(catalog::ALL.iter().collect()),
        names => names.iter().map(|name| scenario(name)).collect(),
    }
}

/// The text of the built-in scenario of this name, or of this file.
pub(crate) fn text(name: &str) -> Option<String> {
    #[expect(clippy::disallowed_methods, reason = "a real file, read before a run")]
    let read = || std::fs::read_to_string(name).ok();
    catalog::text(name).map(str::to_owned).or_else(read)
}

/// The world that was typed. `--target` stands for the world of real processes.
fn world_of(
    typed: Option<EngineName>,
    program: Option<&Program>,
) -> Result<Option<EngineName>, Exit> {
    match (typed, program) {
        (_, None) => Ok(typed),
        (None | Some(EngineName::Processes), Some(_)) => Ok(Some(EngineName::Processes)),
        (Some(world), Some(_)) => {
            eprintln!("chaos: --target needs the world processes; {world} runs no real program");
            Err(Exit::Usage)
        }
    }
}

/// The scenarios of a soak. Real processes refuse a named scenario that they cannot run. Such a
/// scenario of the whole catalogue is reported as not run.
fn soak(mut args: SoakArgs) -> Result<Order, Exit> {
    let typed = args.world.as_ref().and_then(|worlds| worlds.first());
    if world_of(typed.copied(), args.target.as_ref())? == Some(EngineName::Processes) {
        args.world = Some(vec![EngineName::Processes]);
    }
    let wanted = scenarios(&args.names)?;
    if !args.is_real() {
        return Ok(Order::Soak(args, wanted, Vec::new()));
    }
    let (mut scenarios, mut refused) = (Vec::new(), Vec::new());
    for scenario in wanted {
        match scenario.for_processes(text(&scenario.arguments).as_deref()) {
            Err(refusal) if args.names.is_empty() => refused.push((scenario, refusal)),
            fitted => scenarios.push(kept(fitted)?),
        }
    }
    Ok(Order::Soak(args, scenarios, refused))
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
    /// The run, for a command that has to repeat it exactly.
    pub(crate) fn check(&self) -> Result<Setup<'static>, Exit> {
        let setup = self.in_any_world(None)?;
        if setup.world == EngineName::Processes {
            eprintln!("chaos: real processes repeat no run; this command needs madsim or turmoil");
            return Err(Exit::Usage);
        }
        Ok(setup)
    }

    fn in_any_world(&self, program: Option<&Program>) -> Result<Setup<'static>, Exit> {
        let file = scenario(&self.name)?;
        let world = world_of(self.world, program)?.or(file.world);
        let world = world.unwrap_or(EngineName::Madsim);
        let mut scenario = kept(file.with(&self.overrides, &EngineName::Madsim.kinds()))?;
        if world == EngineName::Processes {
            // The lines of the file say nothing about faults from the command line.
            let text = text(&self.name).filter(|_| self.overrides.faults.is_none());
            scenario = kept(scenario.for_processes(text.as_deref()))?;
        }
        let seed = self.seed.unwrap_or(Seed::new(file.seed.unwrap_or(1)));
        Ok(Setup::new(scenario, seed, world))
    }
}

/// Parses and checks the command line. An error has been printed. The result is empty after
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
        Command::Run(args) => {
            let mut setup = args.which.in_any_world(args.target.as_ref())?;
            setup.ends_early = args.end_early;
            Order::Run(setup, Box::new(args))
        }
        Command::Soak(args) => soak(args)?,
        Command::Shrink(shrink) => Order::Shrink(shrink),
        Command::Museum(museum) => Order::Museum(museum),
        Command::Coverage(cover) => Order::Coverage(cover),
        Command::Twice { which } => Order::Twice(which.check()?),
    }))
}
