//! The commands that perform many runs in this process: `chaos shrink` and `chaos coverage`.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_reports::{Exit, Verdict};
use quorate_scenarios::scenario::parse_duration;
use quorate_scenarios::soak::coverage::Coverage;
use quorate_scenarios::soak::shrink::{BRANCHES, shrink};
use quorate_scenarios::{EngineName, Setup};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

use crate::args::{Which, scenarios};
use crate::perform::{attempt, save, say};
use crate::soak_args::seeds;

/// The arguments of `chaos shrink`.
#[derive(Args, Debug)]
pub(crate) struct Shrink {
    #[command(flatten)]
    which: Which,
    /// The file for the small scenario [default: NAME-SEED.toml]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// The CPU time after which the search begins no further run.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    within: Duration,
}

impl Shrink {
    pub(crate) fn perform(&self) -> Result<Exit, Exit> {
        let setup = self.which.check()?;
        let (scenario, seed) = (setup.scenario, setup.seed);
        let Some(shrunk) = shrink(scenario, seed, setup.world, self.within) else {
            eprintln!("chaos: the run does not fail, so there is nothing to shrink");
            return Err(Exit::Unknown);
        };
        let usual = || PathBuf::from(format!("{}-{seed}.toml", scenario.name));
        let path = self.to.clone().unwrap_or_else(usual);
        let mut text = shrunk.scenario.to_toml();
        if !shrunk.is_complete {
            text = format!("# The CPU time ran out. `chaos shrink` on this file goes on.\n{text}");
        }
        if let Err(reason) = save(&path, text) {
            eprintln!("chaos: {reason}");
            return Err(Exit::Harness);
        }
        say(&match shrunk.certain_from {
            Some(time) => format!(
                "certain from: {:.1} s of the trace; all {BRANCHES} branches from there fail alike",
                time.as_secs_f64()
            ),
            None => "certain from: none of the tried moments".to_owned(),
        });
        if !shrunk.is_complete {
            say("the CPU time has run out; a longer --within may give a smaller file");
        }
        say(&format!(
            "shrunk in {} runs: faults={} operations={}\nverdict: fail: {}\nrepeat: {} run {}",
            shrunk.runs,
            shrunk.faults,
            shrunk.operations,
            shrunk.report.reason,
            quorate_scenarios::museum::program(),
            path.display()
        ));
        Ok(Exit::Pass)
    }
}

/// The arguments of `chaos coverage`.
#[derive(Args, Debug)]
pub(crate) struct Cover {
    /// Names from `chaos list`, or scenario files [default: the whole catalogue]
    #[arg(value_name = "SCENARIO")]
    names: Vec<String>,
    /// The first seed, and the one after the last. Odd seeds run on madsim, even ones on turmoil.
    #[arg(long, value_name = "FROM..TO", default_value = "1..101", value_parser = seeds)]
    seeds: Range<u64>,
}

impl Cover {
    pub(crate) fn perform(&self) -> Result<Exit, Exit> {
        let scenarios = scenarios(&self.names)?;
        let (mut coverage, mut has_failed) = (Coverage::of(&scenarios), false);
        for scenario in scenarios {
            for number in self.seeds.clone() {
                let world = EngineName::ALL[usize::from(number % 2 == 0)];
                let setup = Setup::new(scenario, Seed::new(number), world);
                let run = attempt(&setup, Keep::Last(1)).ok_or(Exit::Harness)?;
                let report = &run.report;
                if report.verdict != Verdict::Pass {
                    eprintln!("{}: {}: {}", report.verdict, report.repeat, report.reason);
                }
                has_failed |= report.verdict == Verdict::Fail;
                coverage.add(scenario, &run);
            }
        }
        say(&coverage.to_string());
        let verdict = match coverage.unreached().next() {
            _ if has_failed => Verdict::Fail,
            Some(_) => Verdict::Unknown,
            None => Verdict::Pass,
        };
        Ok(verdict.into())
    }
}
