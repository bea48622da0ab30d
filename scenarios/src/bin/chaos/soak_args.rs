//! The command line of `chaos soak`.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use quorate_scenarios::EngineName;
use quorate_scenarios::soak::Shard;
use quorate_scenarios::worlds::processes::Program;

/// The options of a soak.
#[derive(Args, Debug, Clone)]
#[command(group = ArgGroup::new("limit").args(["lasts", "seeds"]).required(true).multiple(true))]
pub(crate) struct SoakArgs {
    /// Names from `chaos list`, or scenario files [default: the whole catalogue]
    #[arg(value_name = "SCENARIO")]
    pub(crate) names: Vec<String>,
    /// Starts runs for this long, such as 8h or 90s. Scenarios share the time by their weights.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) lasts: Option<Duration>,
    /// The first seed, and the one after the last [default: fresh seeds, from the clock]
    #[arg(long, value_name = "FROM..TO", value_parser = seeds)]
    pub(crate) seeds: Option<Range<u64>>,
    /// Takes every N-th seed, so that N machines share a soak. I counts from 0.
    #[arg(long, value_name = "I/N", default_value = "0/1")]
    pub(crate) shard: Shard,
    /// The simulator madsim, turmoil or both, or processes for real programs in namespaces
    /// [default: both]
    #[arg(long, value_parser = worlds)]
    pub(crate) world: Option<Worlds>,
    /// The program of the world processes: quorate=PATH, or etcd=PATH, which is judged for safety
    /// alone [default: the quorate beside this program]
    #[arg(long, value_name = "NAME=PATH")]
    pub(crate) target: Option<Program>,
    /// The share of the work that goes to branches of earlier runs [default: 50 with --for, or else
    /// 0]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(0..100))]
    pub(crate) branches: Option<u32>,
    /// Ends the soak with the first run that does not pass.
    #[arg(long)]
    pub(crate) until_found: bool,
    /// How many runs at a time, each in a process of its own [default: one for each processor]
    #[arg(long, short, value_name = "NUMBER")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Saves the soak in this folder while it runs: its JSON, a page that also lists the folder's
    /// earlier soaks, and the page of one run for each kind of failure. The soak goes on from the
    /// corpus and the failures of those earlier soaks.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) report: Option<PathBuf>,
    /// With `--report`, the first five kinds of failures are shrunk, each for this CPU time. 0s
    /// turns that off.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = humantime::parse_duration)]
    pub(crate) shrink_within: Duration,
    /// Saves the results as XML for the test pages of CI systems.
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// The name of the tested commit or release in the report [default: the version of this
    /// program]
    #[arg(long, value_name = "NAME", default_value = env!("CARGO_PKG_VERSION"), hide_default_value = true)]
    pub(crate) tested: String,
}

impl SoakArgs {
    pub(crate) fn worlds(&self) -> &[EngineName] {
        self.world.as_deref().unwrap_or(&EngineName::ALL)
    }

    /// Whether the soak runs real processes.
    pub(crate) fn is_real(&self) -> bool {
        self.worlds() == [EngineName::Processes]
    }

    /// The option that names the program of real processes, if it was typed.
    pub(crate) fn target_option(&self) -> Option<String> {
        let program = self.target.as_ref();
        program.map(|program| format!("--target={program}"))
    }
}

/// The engines of a soak. With the plain type clap would expect a list of values.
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
