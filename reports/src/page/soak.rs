//! The page of a soak, with the soaks before it.

use std::collections::BTreeMap;

use askama::Template;

use super::{CSS, PageError, pack, policy};
use crate::soak::{Answer, Ending, ScenarioSum, SoakDocument, Verdicts};

#[derive(Template)]
#[template(path = "soak.html")]
struct SoakPage<'a> {
    policy: String,
    css: &'static str,
    data: String,
    soak: &'a SoakDocument,
    /// The answer as the class of a verdict.
    class: &'static str,
    title: &'static str,
    reason: String,
    facts: Vec<(&'static str, String)>,
    runs: Verdicts,
    checks: BTreeMap<String, Verdicts>,
    doubts: Vec<String>,
    scenarios: Vec<&'a str>,
    coverage: Vec<Coverage<'a>>,
    trend: Vec<Night<'a>>,
}

/// How often a fault struck in each scenario; `None` where it does not belong to it.
struct Coverage<'a> {
    name: &'a str,
    times: Vec<Option<&'a u64>>,
}

/// One soak of many.
struct Night<'a> {
    at: &'a str,
    version: &'a str,
    build: &'a str,
    runs: Verdicts,
    rate: String,
    /// How many runs of a hundred did not pass.
    share: f64,
}

/// Renders `soak` as HTML. Its trend table lists `soak` and `others` by start time.
///
/// # Errors
/// When a number of the document cannot be written as JSON.
pub fn soak(soak: &SoakDocument, others: &[SoakDocument]) -> Result<String, PageError> {
    let answer = soak.answer();
    let (class, title, reason) = match &answer {
        Answer::Yes => (
            "pass",
            "Yes",
            format!(
                "All {} runs of the whole catalogue passed, every fault struck, and every named place was reached.",
                soak.runs().all()
            ),
        ),
        Answer::Doubt(reason) => ("unknown", "Not proven", sentence(reason)),
        Answer::No(reason) => ("fail", "No", sentence(reason)),
    };
    let mut nights: Vec<&SoakDocument> = others.iter().chain([soak]).collect();
    nights.sort_by(|one, other| one.at.cmp(&other.at));
    let page = SoakPage {
        policy: policy(""),
        css: CSS,
        data: pack::pack(&soak.write()?),
        class,
        title,
        reason,
        facts: facts(soak),
        runs: soak.runs(),
        checks: soak.total().checks,
        doubts: soak.doubts().iter().map(|doubt| sentence(doubt)).collect(),
        scenarios: soak.scenarios.keys().map(String::as_str).collect(),
        coverage: coverage(soak),
        trend: nights.into_iter().map(night).collect(),
        soak,
    };
    Ok(page.render()?)
}

fn sentence(reason: &str) -> String {
    let mut letters = reason.chars();
    let first = letters
        .next()
        .map(|letter| letter.to_uppercase().to_string());
    format!("{}{}.", first.unwrap_or_default(), letters.as_str())
}

fn facts(soak: &SoakDocument) -> Vec<(&'static str, String)> {
    let runs = soak.runs();
    let sums = soak.scenarios.values();
    let simulated: f64 = sums.map(|sum| sum.simulated_seconds).sum();
    let endings = [
        (Ending::Finished, "finished"),
        (Ending::Stopped, "stopped by a signal"),
        (Ending::Unfinished, "unfinished"),
    ];
    let counted = endings.iter().filter_map(|(ending, word)| {
        let count = soak
            .shards
            .iter()
            .filter(|one| one.ending == *ending)
            .count();
        (count > 0).then(|| format!("{count} {word}"))
    });
    let shards: Vec<String> = counted.collect();
    let mut facts = vec![
        ("version", soak.version.clone()),
        ("build", soak.build.clone()),
        ("began", soak.at.clone()),
        ("took", long(soak.seconds)),
        ("shards", shards.join(", ")),
        ("simulated", long(simulated)),
        ("runs", runs.all().to_string()),
        ("passed", runs.pass.to_string()),
    ];
    if !soak.corpus.is_empty() {
        facts.push(("rare events and pairs", soak.corpus.len().to_string()));
    }
    facts.retain(|(_, value)| !value.is_empty());
    facts
}

/// A time in the unit that suits it.
fn long(seconds: f64) -> String {
    match seconds {
        ..120.0 => format!("{seconds:.0} s"),
        120.0..7200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

fn coverage(soak: &SoakDocument) -> Vec<Coverage<'_>> {
    let names = soak.scenarios.values().flat_map(|sum| sum.faults.keys());
    let names: std::collections::BTreeSet<&str> = names.map(String::as_str).collect();
    let row = |name| Coverage {
        name,
        times: soak
            .scenarios
            .values()
            .map(|sum| sum.faults.get(name))
            .collect(),
    };
    names.into_iter().map(row).collect()
}

fn night(soak: &SoakDocument) -> Night<'_> {
    let runs = soak.runs();
    let cpu: f64 = soak.scenarios.values().map(|sum| sum.cpu_seconds).sum();
    let bad = (runs.all() - runs.pass) as f64 / runs.all().max(1) as f64;
    Night {
        at: &soak.at,
        version: &soak.version,
        build: &soak.build,
        rate: per_second(runs.all(), cpu),
        // One failure in a million runs is seen as well.
        share: if bad > 0.0 {
            (bad * 100.0).max(1.0).round()
        } else {
            0.0
        },
        runs,
    }
}

impl SoakPage<'_> {
    /// How many runs of a scenario a second of CPU time makes.
    fn rate(&self, sum: &ScenarioSum) -> String {
        per_second(sum.runs.all(), sum.cpu_seconds)
    }
}

fn per_second(runs: u64, seconds: f64) -> String {
    match seconds > 0.0 {
        true => format!("{:.2}", runs as f64 / seconds),
        false => "–".to_owned(),
    }
}
