//! Reads, checks and writes scenario files.

use std::fmt::{self, Debug};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use quorate_sim::events::Source;
use quorate_sim::faults::{Kind, Targets};
use toml::de::{DeTable, DeValue};

use super::{Effect, Expect, Listed, Parameters, Scenario, Target, is_default, names};
use crate::museum;

/// The most machines of a cluster, with those in reserve.
const MOST_MACHINES: u16 = 12;
/// The shortest time that a file can state.
const MILLISECOND: Duration = Duration::from_millis(1);
/// The longest pause of the clients of SQL.
const SECOND: Duration = Duration::from_secs(1);
/// The longest phase of a run.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Why a scenario is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The file or the command line that describes the scenario.
    pub source: String,
    /// The line of the file, from 1.
    pub line: Option<usize>,
    /// What is wrong, and what is allowed.
    pub reason: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.source, self.reason),
            None => write!(f, "{}: {}", self.source, self.reason),
        }
    }
}

impl std::error::Error for Refusal {}

/// A value that is not allowed.
pub(crate) struct Wrong {
    /// The path of the value, such as `cluster.nodes` or `fault.0.at`.
    key: String,
    reason: String,
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.key.rsplit('.').next().unwrap_or_default();
        write!(f, "`{name}` {}", self.reason)
    }
}

impl Scenario {
    /// Reads a scenario file, for a world that has these kinds of faults.
    ///
    /// # Errors
    /// When the file cannot be read, and as [`Scenario::parse`].
    pub fn read(path: &Path, kinds: &[Kind]) -> Result<Self, Refusal> {
        let source = path.display().to_string();
        #[expect(clippy::disallowed_methods, reason = "a real file, read before a run")]
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(&source, &text, kinds).map(|mut scenario| {
                // A soak knows its scenarios by name.
                if super::catalog::text(&scenario.name).is_some() {
                    scenario.name += ".toml";
                }
                scenario
            }),
            Err(error) => Err(Refusal {
                source,
                line: None,
                reason: error.to_string(),
            }),
        }
    }

    /// Parses the text of a scenario file, for a world that has these kinds of faults. `source` is
    /// the name or the path by which `chaos run` finds the text.
    ///
    /// # Errors
    /// With the first unknown key, fault that the world lacks, or impossible value.
    pub fn parse(source: &str, text: &str, kinds: &[Kind]) -> Result<Self, Refusal> {
        let refusal = |line: Option<usize>, reason: String| Refusal {
            source: source.to_owned(),
            line,
            reason,
        };
        let mut scenario: Self = toml::from_str(text).map_err(|error| {
            let line = error.span().map(|span| line_at(span.start, text));
            refusal(line, explain(&error, text))
        })?;
        let checked = scenario.check(kinds);
        checked.map_err(|wrong| refusal(line_of(&wrong, text), wrong.to_string()))?;
        let stem = Path::new(source).file_stem().unwrap_or_default();
        scenario.name = stem.to_string_lossy().into_owned();
        scenario.arguments = source.to_owned();
        Ok(scenario)
    }

    /// The text of a file that [`Scenario::parse`] reads as this scenario.
    ///
    /// # Panics
    /// Never: TOML can hold every value of a scenario.
    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a scenario is a table of plain values")
    }

    /// Checks the values that types alone do not restrict.
    pub(crate) fn check(&self, kinds: &[Kind]) -> Result<(), Wrong> {
        let (cluster, time, faults) = (&self.cluster, &self.time, &self.faults);
        if let Some(bug) = &self.bug {
            museum::check_compiled(bug).map_err(|reason| wrong("bug", reason))?;
        }
        let tables = (
            cluster.clone(),
            *time,
            self.workload.clone(),
            self.sql.clone(),
            faults.clone(),
        );
        let lists = self.listed.len()
            + self.points.len()
            + self.branches.len()
            + self.needs.len()
            + self.marks.len();
        let is_bare = is_default(&(tables, lists, self.expect, self.disaster));
        if self.store.is_some() && !is_bare {
            return Err(wrong(
                "store",
                "runs alone in a simulator, without a cluster, clients or faults",
            ));
        }
        // A swarm draws up to five nodes and two more machines, and at least three nodes.
        let (nodes, reserve) = if faults.swarm { (5, 2) } else { (3, 0) };
        let nodes = cluster.nodes.unwrap_or(nodes);
        within("cluster.nodes", nodes, 1..=MOST_MACHINES - reserve)?;
        let reserve = cluster.reserve.unwrap_or(0);
        within("cluster.reserve", reserve, 0..=MOST_MACHINES - nodes)?;
        let machines = cluster.nodes.unwrap_or(3) + reserve;
        within(
            "cluster.domains",
            cluster.domains.unwrap_or(0),
            0..=MOST_MACHINES,
        )?;
        let snapshot_every = cluster.snapshot_every.unwrap_or(1);
        within("cluster.snapshot-every", snapshot_every, 1..=1_000_000)?;
        within("cluster.keep", cluster.keep.unwrap_or(0), 0..=1_000_000)?;
        let standbys = cluster.standbys.unwrap_or(0);
        within("cluster.standbys", standbys, 0..=MOST_MACHINES)?;
        let up_to_a_second = || Duration::ZERO..=Duration::from_secs(1);
        within("cluster.round-trip", cluster.round_trip, up_to_a_second())?;
        within("cluster.sync", cluster.sync, up_to_a_second())?;
        within("time.faults", time.faults, Duration::ZERO..=DAY)?;
        within("time.healed", time.healed, Duration::ZERO..=DAY)?;
        within("time.idle", time.idle, Duration::ZERO..=DAY)?;
        within("time.converge", time.converge, MILLISECOND..=DAY)?;
        within("time.progress", time.progress, Duration::from_secs(1)..=DAY)?;
        within("workload.clients", self.workload.clients, 1..=1_000)?;
        within("workload.pause", self.workload.pause, MILLISECOND..=DAY)?;
        within("sql.percent", self.sql.percent, 1..=100)?;
        within("sql.clients", self.sql.clients, 1..=30)?;
        within("sql.pause", self.sql.pause, MILLISECOND..=SECOND)?;
        if !self.sql.workloads.is_empty() && self.expect == Expect::Refusal {
            let why = "is not allowed where the cluster has to refuse every request";
            return Err(wrong("sql.workloads", why));
        }
        if self.expect == Expect::Refusal && self.listed.is_empty() {
            return Err(wrong(
                "expect",
                "needs listed faults that no cluster survives",
            ));
        }
        within("faults.rounds", faults.rounds, 1..=100)?;
        within("faults.faultless", faults.faultless.unwrap_or(1), 1..=100)?;
        within("faults.every", faults.every, MILLISECOND..=DAY)?;
        within("faults.lasts", faults.lasts, MILLISECOND..=DAY)?;
        within("faults.drift", faults.drift.unwrap_or(0), 0..=500_000)?;
        if faults.swarm && !faults.draw.is_empty() {
            return Err(wrong(
                "faults.draw",
                "is not allowed in a swarm, which draws the kinds",
            ));
        }
        for kind in &faults.draw {
            offered("faults.draw", *kind, kinds)?;
        }
        let in_swarm = |kind: &Kind| {
            !matches!(kind, Kind::Clone | Kind::IgnoredSyncs) && !faults.except.contains(kind)
        };
        for kind in Kind::all().filter(|kind| faults.swarm && in_swarm(kind)) {
            offered("faults.swarm", kind, kinds)?;
        }
        for (index, listed) in self.listed.iter().enumerate() {
            let key = format!("fault.{index}");
            self.check_fault(&key, listed, false, kinds, machines)?;
            for (index, next) in listed.then.iter().enumerate() {
                self.check_fault(&format!("{key}.then.{index}"), next, true, kinds, machines)?;
            }
        }
        for (index, point) in self.points.iter().enumerate() {
            let key = |name| format!("point.{index}.{name}");
            within(&key("at"), point.at, Duration::ZERO..=time.faults)?;
            // The rule of progress excuses no task that waits.
            let longest = if point.effect == Effect::Crash {
                DAY
            } else {
                SECOND
            };
            within(&key("lasts"), point.lasts, Duration::ZERO..=longest)?;
            let source = match point.effect {
                Effect::Fail => Source::Failure,
                Effect::Wait | Effect::Crash => Source::Point,
            };
            names::point(&point.when, source).map_err(|reason| wrong(&key("when"), reason))?;
            check_source(&key("by"), point.by, false, machines)?;
        }
        if !self.branches.is_sorted_by_key(|branch| branch.at) {
            return Err(wrong("branches", "have to be in the order of their times"));
        }
        let needs = Vec::from_iter(self.needs.keys().cloned());
        for (key, counts) in [
            ("marks", &self.marks),
            ("reaches", &self.reaches),
            ("needs", &needs),
        ] {
            let checked = counts.iter().try_for_each(|count| names::count(count));
            checked.map_err(|reason| wrong(key, reason))?;
        }
        Ok(())
    }

    /// Checks the fault in the table `table`, which `follows` another fault or not.
    fn check_fault(
        &self,
        table: &str,
        listed: &Listed,
        follows: bool,
        kinds: &[Kind],
        machines: u16,
    ) -> Result<(), Wrong> {
        let key = |name| format!("{table}.{name}");
        offered(&key("kind"), listed.kind, kinds)?;
        let latest = if follows { DAY } else { self.time.faults };
        within(&key("at"), listed.at, Duration::ZERO..=latest)?;
        within(&key("lasts"), listed.lasts, MILLISECOND..=DAY)?;
        within(&key("every"), listed.every, MILLISECOND..=DAY)?;
        let fit = (latest - listed.at).as_millis() / listed.every.as_millis() + 1;
        let most = if follows { 1 } else { fit.min(100_000) };
        within(&key("times"), listed.times.into(), 1..=most)?;
        if follows && !listed.then.is_empty() {
            return Err(wrong(
                &key("then"),
                "is not nested; write another [[fault.then]]",
            ));
        }
        if let Some(event) = &listed.when {
            names::event(event).map_err(|reason| wrong(&key("when"), reason))?;
        }
        match listed.by {
            Some(_) if listed.when.is_none() => return Err(wrong(&key("by"), "needs `when`")),
            Some(by) => check_source(&key("by"), by, follows, machines)?,
            None => {}
        }
        if listed.on.contains(&Target::Same) && !follows && listed.when.is_none() {
            return Err(wrong(
                &key("on"),
                "names same, which needs `when` or a fault before",
            ));
        }
        check_targets(&key("on"), listed, machines)?;
        check_parameters(&key("with"), listed)
    }
}

fn check_parameters(table: &str, listed: &Listed) -> Result<(), Wrong> {
    let (with, allowed) = (&listed.with, Parameters::of(listed.kind));
    let key = |name: &str| format!("{table}.{name}");
    let stated = toml::Table::try_from(with).unwrap_or_default();
    if let Some(name) = stated.keys().find(|name| !allowed.contains(&name.as_str())) {
        let kind = listed.kind.name();
        return Err(wrong(
            &key(name),
            format!("is no parameter of {kind}, which has {allowed:?}"),
        ));
    }
    let is_void = |(name, value): &(&String, &toml::Value)| {
        value.as_integer() == Some(0) && !["writes", "free-bytes"].contains(&name.as_str())
    };
    if let Some((name, _)) = stated.iter().find(is_void) {
        return Err(wrong(&key(name), "is 0, so the fault would have no effect"));
    }
    // A longer wait would outlast its fault unnoticed. `stalled-disk`, `pause` and `clog` do not.
    let longest = match listed.kind {
        Kind::Jump | Kind::WallStrobe => DAY,
        _ => SECOND * 2,
    };
    within(
        &key("delay"),
        with.delay.unwrap_or(SECOND),
        MILLISECOND..=longest,
    )?;
    // A lost packet is sent again. `clog` is the fault that lets nothing pass.
    let most = if listed.kind == Kind::Loss { 90 } else { 100 };
    within(&key("percent"), with.percent.unwrap_or(1), 1..=most)?;
    within(
        &key("bytes-per-second"),
        with.bytes_per_second.unwrap_or(100),
        100..=1 << 40,
    )?;
    within(
        &key("free-bytes"),
        with.free_bytes.unwrap_or(0),
        0..=1 << 40,
    )?;
    within(
        &key("per-million"),
        with.per_million.unwrap_or(0),
        -500_000..=500_000,
    )
}

/// Checks the machine whose event counts. A role would change while the trigger waits.
fn check_source(key: &str, by: Target, follows: bool, machines: u16) -> Result<(), Wrong> {
    match by {
        Target::Machine(host) if host.number() <= machines => Ok(()),
        Target::Same if follows => Ok(()),
        _ => Err(wrong(
            key,
            format!("has to be one of n1 to n{machines}, or in `then` same"),
        )),
    }
}

fn check_targets(key: &str, listed: &Listed, machines: u16) -> Result<(), Wrong> {
    for target in &listed.on {
        if let Target::Machine(host) = target
            && host.number() > machines
        {
            return Err(wrong(
                key,
                format!("names {host}; the machines are n1 to n{machines}"),
            ));
        }
    }
    let (name, named) = (listed.kind.name(), listed.on.len());
    match Targets::of(listed.kind) {
        Targets::None if named > 0 => {
            Err(wrong(key, format!("is not allowed: {name} has no target")))
        }
        Targets::Pair | Targets::Links
            if (named != 0 && named != 2) || listed.on.contains(&Target::All) =>
        {
            Err(wrong(
                key,
                format!("has to name two machines: {name} strikes a link"),
            ))
        }
        _ => Ok(()),
    }
}

fn offered(key: &str, kind: Kind, kinds: &[Kind]) -> Result<(), Wrong> {
    if kinds.contains(&kind) {
        return Ok(());
    }
    let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
    let (name, names) = (kind.name(), names.join(", "));
    Err(wrong(
        key,
        format!("asks for {name}, which this world lacks; it has {names}"),
    ))
}

fn within<T: Copy + PartialOrd + Debug>(
    key: &str,
    value: T,
    allowed: RangeInclusive<T>,
) -> Result<(), Wrong> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let (least, most) = allowed.into_inner();
    Err(wrong(
        key,
        format!("is {value:?}; allowed are {least:?} to {most:?}"),
    ))
}

pub(super) fn wrong(key: &str, reason: impl Into<String>) -> Wrong {
    Wrong {
        key: key.to_owned(),
        reason: reason.into(),
    }
}

/// The parser's message, or the right form where the message would name only types.
fn explain(error: &toml::de::Error, text: &str) -> String {
    let (message, root) = (
        error.message(),
        text.parse::<toml::Table>().unwrap_or_default(),
    );
    let is = |key, form: fn(&toml::Value) -> bool| root.get(key).is_some_and(form);
    if is("faults", toml::Value::is_array) || is("fault", toml::Value::is_table) {
        return "write [[fault]] for each listed fault, and [faults] for the drawn ones".to_owned();
    }
    match error.span().and_then(|span| text.get(span)) {
        Some(value) if message.ends_with("expected a sequence") => {
            format!("this key takes a list; write [{value}]")
        }
        _ => message.to_owned(),
    }
}

/// The line of a file that has this byte, from 1.
fn line_at(offset: usize, text: &str) -> usize {
    let before = text.bytes().take(offset);
    1 + before.filter(|byte| *byte == b'\n').count()
}

/// The line of a file at which a wrong value begins, or else the innermost table around it.
pub(super) fn line_of(wrong: &Wrong, text: &str) -> Option<usize> {
    let root = DeValue::Table(DeTable::parse(text).ok()?.into_inner());
    let (mut value, mut offset) = (&root, None);
    for part in wrong.key.split('.') {
        let inner = match part.parse::<usize>() {
            Ok(index) => value.get(index),
            Err(_) => value.get(part),
        };
        let Some(inner) = inner else { break };
        (value, offset) = (inner.get_ref(), Some(inner.span().start));
    }
    offset.map(|offset| line_at(offset, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_file_is_refused_with_its_line_and_what_is_allowed() {
        let fault = "[[fault]]\nat = '1s'\nkind = 'kill'\n";
        let table = [
            (
                "reaches = ['instaled']",
                "2: `reaches` names \"instaled\", which is no count; the nearest is \"installed\"",
            ),
            ("needs.kil = 1", "2: `needs` names \"kil\""),
            ("[[faults]]\nkind = 'kill'", "2: write [[fault]] for each"),
            ("[[fault]]\nat = 2", "3: a duration has quotes and a unit"),
            (
                &format!("{fault}on = 'leader'"),
                "5: this key takes a list; write ['leader']",
            ),
            (
                &format!("{fault}on = ['same']"),
                "5: `on` names same, which needs `when`",
            ),
            (
                &format!("{fault}with.percent = 5"),
                "5: `percent` is no parameter of kill",
            ),
            (
                &format!("{fault}[[fault.then]]\nkind = 'kill'\nwhen = 'lead'"),
                "7: `when` names \"lead\", which is no event",
            ),
            (
                "[[point]]\nwhen = 'log.taken'\nby = 'n1'\neffect = 'fail'",
                "3: `when` names \"log.taken\", which is no point with",
            ),
            (
                "[cluster]\nnodez = 3",
                "3: unknown field `nodez`, expected one of `nodes`, ",
            ),
            (
                "[cluster]\n\nnodes = 0",
                "4: `nodes` is 0; allowed are 1 to 12",
            ),
            (
                "[cluster]\nreserve = 10",
                "3: `reserve` is 10; allowed are 0 to 9",
            ),
            (
                "[time]\nhealed = '1.5s'",
                "3: \"1.5s\" is no duration; write a whole number",
            ),
            (
                "[faults]\ndraw = ['flood-of-frogs']",
                "3: unknown variant `flood-of-frogs`, expected one of `crash`, ",
            ),
            (
                "[faults]\ndraw = ['wipe']",
                "3: `draw` asks for wipe, which this world lacks; it has kill, clog",
            ),
            (
                "[faults]\nswarm = true",
                "3: `swarm` asks for crash, which this world lacks",
            ),
            (
                &format!("{fault}{fault}on = ['n4']"),
                "8: `on` names n4; the machines are n1 to n3",
            ),
            (
                &format!("{fault}on = ['boss']"),
                "5: \"boss\" is no target; write leader, ",
            ),
            (
                &format!("{fault}times = 7"),
                "5: `times` is 7; allowed are 1 to 6",
            ),
            (
                "[[fault]]\nat = '1m'\nkind = 'kill'",
                "3: `at` is 60s; allowed are 0ns to 12s",
            ),
            (
                "[[fault]]\nat = '1s'\nkind = 'clog'\non = ['n1']",
                "5: `on` has to name two machines",
            ),
        ];
        for (text, expected) in table {
            let text = format!("story = 'bad'\n{text}");
            let refusal = Scenario::parse("bad.toml", &text, &[Kind::Kill, Kind::Clog]);
            let refusal = refusal.unwrap_err().to_string();
            assert!(
                refusal.starts_with(&format!("bad.toml:{expected}")),
                "{refusal}"
            );
        }
    }

    #[test]
    fn written_scenario_is_read_as_the_same() {
        let kinds = Vec::from_iter(Kind::all());
        for scenario in crate::scenario::catalog::ALL.iter() {
            let scenario = Scenario {
                seed: Some(u64::MAX),
                ..scenario.clone()
            };
            let read = Scenario::parse(&scenario.name, &scenario.to_toml(), &kinds);
            assert_eq!(read, Ok(scenario));
        }
    }
}
