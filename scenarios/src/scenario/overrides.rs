//! What a command line may change in a scenario.

use std::fmt;

use quorate_sim::faults::Kind;
use toml::{Table, Value};

use super::{Branch, Faults, Refusal, Scenario, Workload, time};

/// Options that override a scenario's file.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct Overrides {
    /// The number of nodes.
    #[arg(long, value_name = "NUMBER")]
    pub nodes: Option<u16>,
    /// How long faults strike, such as 30s. Listed faults after that time are left out.
    #[arg(long, value_name = "DURATION")]
    pub time: Option<String>,
    /// The faults instead of the scenario's: swarm, none, or kinds such as crash,partition.
    #[arg(long, value_name = "KINDS")]
    pub faults: Option<String>,
    /// Keys of the workload's table, such as clients=4,pause=10ms. Words alone are the kinds of
    /// requests, such as put,get,txn.
    #[arg(long, value_name = "SETTINGS")]
    pub workload: Option<String>,
    /// Switches on a planted bug. The name none switches off the bug of the file.
    #[arg(long, value_name = "NAME")]
    pub bug: Option<String>,
    /// Takes the draws after a moment from another seed, such as 4210ms:77. With an event, such as
    /// 4210ms@snapshot.opened:77, that seed also aims a fault at the event. May be repeated.
    #[arg(long, value_name = "TIME[@EVENT]:SEED")]
    pub branch: Vec<Branch>,
}

/// The options as they are typed, each after a space.
impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = [
            ("nodes", &self.nodes.map(|nodes| nodes.to_string())),
            ("time", &self.time),
            ("faults", &self.faults),
            ("workload", &self.workload),
            ("bug", &self.bug),
        ];
        for (name, value) in options {
            if let Some(value) = value {
                write!(f, " --{name} {value}")?;
            }
        }
        let mut branches = self.branch.iter();
        branches.try_for_each(|branch| write!(f, " --branch {branch}"))
    }
}

impl Scenario {
    /// This scenario with overrides, for a world that has these kinds of faults.
    ///
    /// # Errors
    /// With the first value that is not allowed.
    pub fn with(&self, overrides: &Overrides, kinds: &[Kind]) -> Result<Self, Refusal> {
        let mut scenario = Self {
            arguments: format!("{}{overrides}", self.arguments),
            ..self.clone()
        };
        let checked = scenario
            .apply(overrides)
            .and_then(|()| scenario.check(kinds).map_err(|wrong| wrong.to_string()));
        match checked {
            Ok(()) => Ok(scenario),
            Err(reason) => Err(Refusal {
                source: scenario.arguments,
                line: None,
                reason,
            }),
        }
    }

    /// Lets faults strike for this `length`, and drops the listed faults after it.
    pub(crate) fn end_faults_at(&mut self, length: std::time::Duration) {
        self.time.faults = length;
        for listed in &mut self.listed {
            let early = listed
                .repetitions()
                .filter(|once| once.at <= length)
                .count();
            listed.times = u32::try_from(early).unwrap_or(listed.times);
        }
        self.listed.retain(|listed| listed.times > 0);
        self.points.retain(|point| point.at <= length);
        self.branches.retain(|branch| branch.at <= length);
    }

    fn apply(&mut self, overrides: &Overrides) -> Result<(), String> {
        self.cluster.nodes = overrides.nodes.or(self.cluster.nodes);
        if let Some(length) = &overrides.time {
            let had_faults = !self.listed.is_empty();
            self.end_faults_at(time::parse_duration(length)?);
            let draws =
                self.faults.swarm || !self.faults.draw.is_empty() || overrides.faults.is_some();
            // Counts that the scenario needs would make the run unknown.
            if had_faults && self.listed.is_empty() && !draws && self.needs.is_empty() {
                return Err(
                    "--time leaves out every fault; add --faults none if you want that".to_owned(),
                );
            }
        }
        if let Some(kinds) = &overrides.faults {
            self.faults = faults(kinds, &self.faults)?;
            // These counts were about the faults of the file.
            self.listed.clear();
            self.points.clear();
            self.marks.clear();
            self.needs.clear();
            self.reaches.clear();
        }
        if let Some(settings) = &overrides.workload {
            self.workload = workload(settings, &self.workload)?;
        }
        self.branches.extend_from_slice(&overrides.branch);
        if let Some(bug) = &overrides.bug {
            self.bug = (bug != "none").then(|| bug.trim_start_matches("bug/").to_owned());
        }
        Ok(())
    }
}

fn faults(typed: &str, before: &Faults) -> Result<Faults, String> {
    let draw = match typed {
        "swarm" | "none" => Ok(Vec::new()),
        kinds => Value::from(Vec::from_iter(kinds.split(','))).try_into(),
    };
    Ok(Faults {
        swarm: typed == "swarm",
        draw: draw.map_err(|error: toml::de::Error| error.message().to_owned())?,
        faultless: None,
        ..before.clone()
    })
}

fn workload(typed: &str, before: &Workload) -> Result<Workload, String> {
    let mut table = Table::try_from(before).map_err(|error| error.to_string())?;
    let mut requests = Vec::new();
    for setting in typed.split(',') {
        let Some((key, value)) = setting.split_once('=') else {
            requests.push(setting);
            continue;
        };
        // Text needs no quotes here.
        let value = value.parse().unwrap_or_else(|_| Value::from(value));
        table.insert(key.to_owned(), value);
    }
    if !requests.is_empty() {
        table.insert("requests".to_owned(), requests.into());
    }
    let workload = table.try_into();
    workload.map_err(|error: toml::de::Error| error.message().to_owned())
}
