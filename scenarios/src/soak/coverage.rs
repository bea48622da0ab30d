//! What many runs together have tested: which requests met which faults, and which places of the
//! node were reached. A soak without failures is worth only as much as this.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_sim::events::{self, Source};
use quorate_sim::faults::Kind;

use crate::run::Run;
use crate::scenario::catalog;
use crate::scenario::{Listed, Scenario};
use crate::worlds::reached::THEN;

/// The sum over runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    runs: u64,
    /// The kinds of requests that succeeded in any run.
    requests: BTreeSet<String>,
    /// For each kind of fault that a run had, and each kind of request: in how many runs the fault
    /// struck and the request succeeded.
    met: BTreeMap<Kind, BTreeMap<String, u64>>,
    /// For each place that has to be reached, in how many runs it was. A place of one scenario has
    /// that scenario's name before it.
    places: BTreeMap<String, u64>,
    /// For each step, and each step or fault just before it: in how many runs the two met.
    pairs: BTreeMap<String, BTreeMap<String, u64>>,
}

impl Coverage {
    /// No runs yet. Each scenario has to reach its own places. The whole catalogue also has to
    /// reach every fault point and every recovery path.
    #[must_use]
    pub fn of(scenarios: &[&Scenario]) -> Self {
        let own = scenarios
            .iter()
            .flat_map(|scenario| places(scenario).map(|(place, _)| place));
        let is_whole = catalog::ALL
            .iter()
            .all(|listed| scenarios.contains(&listed));
        let of_node = events::counts(&[Source::Point, Source::Failure, Source::Recovery])
            .filter(|_| is_whole);
        let places = own.chain(of_node.map(str::to_owned));
        Self {
            places: places.map(|place| (place, 0)).collect(),
            ..Self::default()
        }
    }

    /// Adds a run of a scenario.
    pub fn add(&mut self, scenario: &Scenario, run: &Run) {
        self.runs += 1;
        for (first, step) in run
            .report
            .reached
            .keys()
            .filter_map(|it| it.split_once(THEN))
        {
            let before = self.pairs.entry(step.to_owned()).or_default();
            *before.entry(first.to_owned()).or_default() += 1;
        }
        let counts = run.report.faults.iter().chain(&run.report.recoveries);
        let raised = counts.filter(|(_, times)| **times > 0);
        let raised: BTreeSet<&str> = raised.map(|(name, _)| name.as_str()).collect();
        let own = places(scenario).filter(|(_, count)| raised.contains(count));
        let general = raised.iter().map(|name| (*name).to_owned());
        for place in own.map(|(place, _)| place).chain(general) {
            self.places.entry(place).and_modify(|runs| *runs += 1);
        }
        let succeeded = run.history.clients().filter(|operation| operation.is_ok());
        let requests: BTreeSet<String> = succeeded
            .map(|operation| operation.function.as_str().to_owned())
            .collect();
        for kind in BTreeSet::from_iter(
            run.evidence
                .faults
                .injected
                .iter()
                .flat_map(Listed::sequence)
                .map(|fault| fault.kind),
        ) {
            let met = self.met.entry(kind).or_default();
            if kind.strikes().iter().any(|count| raised.contains(count)) {
                for request in &requests {
                    *met.entry(request.clone()).or_default() += 1;
                }
            }
        }
        self.requests.extend(requests);
    }

    /// The places that no run has reached.
    pub fn unreached(&self) -> impl Iterator<Item = &str> {
        let never = self.places.iter().filter(|(_, runs)| **runs == 0);
        never.map(|(place, _)| place.as_str())
    }
}

/// The places of a scenario, each with the count that shows it.
fn places(scenario: &Scenario) -> impl Iterator<Item = (String, &str)> {
    let counts = BTreeSet::from_iter(scenario.marks.iter().chain(&scenario.reaches));
    counts
        .into_iter()
        .map(|count| (format!("{}: {count}", scenario.name), count.as_str()))
}

/// A table of faults and requests, the places, the pairs of events, and a line of sums.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<18}", "runs with both")?;
        for request in &self.requests {
            write!(f, " {request:>5}")?;
        }
        for (kind, met) in &self.met {
            write!(f, "\n{:<18}", kind.name())?;
            for request in &self.requests {
                let width = request.len().max(5);
                write!(f, " {:>width$}", met.get(request).unwrap_or(&0))?;
            }
        }
        writeln!(f, "\n\n runs place")?;
        for (place, runs) in &self.places {
            writeln!(f, "{runs:>5} {place}")?;
        }
        for (step, before) in &self.pairs {
            let before = Vec::from_iter(before.iter().map(|(name, runs)| format!("{name} {runs}")));
            writeln!(f, "pairs that end with {step}: {}", before.join(", "))?;
        }
        let pairs: usize = self.pairs.values().map(BTreeMap::len).sum();
        let met: usize = self.met.values().map(BTreeMap::len).sum();
        write!(
            f,
            "\n{} runs; {met} of {} pairs of a fault and a request met; {pairs} pairs of events met; {} of {} places reached",
            self.runs,
            self.met.len() * self.requests.len(),
            self.places.len() - self.unreached().count(),
            self.places.len()
        )
    }
}
