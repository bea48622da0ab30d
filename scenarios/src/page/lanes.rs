//! Nodes and faults of a run, read from its trace, and what the nodes logged.
//!
//! The trace has the beginning and the end of every fault. The end of an impairment of a disk, a
//! clock or a processor names the number of the impairment. Any other end is matched with the
//! oldest beginning that fits. Faults of no single machine ([`OF_THE_WORLD`]) are shown as moments.

use std::collections::BTreeMap;

use quorate_reports::document::{Component, Fault, Impairment, LogLine, Node, Role, Span};

use crate::scenario::names::{BRANCHED, TRIGGERED};

/// Events that end an impairment of a disk, a clock or a processor.
const OVER: [&str; 3] = ["disk-over", "clock-over", "machine-over"];

/// Nodes count from 1; the machines of the clients have numbers that no node gets.
const NODES: std::ops::Range<u16> = 1..100;

/// Faults of no single machine that a trace shows only when they begin.
const OF_THE_WORLD: [&str; 3] = ["domain-lost", "stranger-comes", "liar-comes"];

/// Events that come with every message or every entry. They are no log lines.
const NOISE: [&str; 12] = [
    "applied",
    "bytes",
    "audited",
    "digested",
    "call-accepted",
    "log-flushed",
    "log-purged",
    "members",
    "planned",
    "token-issued",
    "token-used",
    "vote-saved",
];

/// The nodes and faults of a run.
#[derive(Debug, Default)]
pub struct Lanes {
    /// The nodes with their roles.
    pub nodes: Vec<Node>,
    /// Faults, by the time of their beginning.
    pub faults: Vec<Fault>,
    /// The log lines of nodes, and events that nodes reported about themselves.
    pub log: Vec<LogLine>,
    /// When all faults were ended for the last time.
    pub healed: Option<u64>,
}

/// A line of a trace: `12.345678901 678 n1 led Led { term: 2 }`.
pub(super) struct Event<'a> {
    pub(super) at: u64,
    pub(super) place: &'a str,
    pub(super) kind: &'a str,
    pub(super) detail: &'a str,
}

impl<'a> Event<'a> {
    pub(super) fn of(line: &'a str) -> Option<Self> {
        let mut rest = line;
        let mut word = || {
            let (word, after) = rest.trim_start().split_once(' ')?;
            rest = after;
            Some(word)
        };
        let (seconds, _, place, kind) = (word()?, word()?, word()?, word()?);
        let (whole, part) = seconds.split_once('.')?;
        let micros: u64 = part.get(..6)?.parse().ok()?;
        Some(Self {
            at: whole
                .parse::<u64>()
                .ok()?
                .checked_mul(1_000_000)?
                .checked_add(micros)?,
            place,
            kind,
            detail: rest,
        })
    }

    /// The number of the node that this is about.
    fn node(&self) -> Option<u16> {
        let number = self.place.strip_prefix('n')?.parse().ok()?;
        NODES.contains(&number).then_some(number)
    }

    /// The number behind a name in the detail.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        let (_, rest) = self.detail.split_once(&format!("{name}: "))?;
        let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
        digits.parse().ok()
    }
}

/// A node while the trace is read.
struct Known {
    node: Node,
    /// The number of the node in the cluster, which votes contain.
    id: Option<u64>,
    /// The fault that stopped the node, and the fault and the impairment of its pause.
    down: Option<usize>,
    paused: Option<(usize, usize)>,
    /// Impairments of the disk and the clocks that have not ended: how the trace names each, with
    /// the fault and the impairment.
    open: Vec<(String, usize, usize)>,
}

impl Known {
    fn new(number: u16) -> Self {
        Self {
            node: Node {
                name: format!("n{number}"),
                roles: Vec::new(),
                impairments: Vec::new(),
            },
            id: None,
            down: None,
            paused: None,
            open: Vec::new(),
        }
    }

    fn becomes(&mut self, from: u64, role: Role, term: Option<u64>) {
        let last = self.node.roles.last();
        if last.is_none_or(|last| (last.role, last.term) != (role, term)) {
            self.node.roles.push(Span { from, role, term });
        }
    }

    /// Begins an impairment and returns its place.
    fn suffers(&mut self, from: u64, of: Component, what: &str) -> usize {
        self.node.impairments.push(Impairment {
            from,
            to: None,
            of,
            what: what.to_owned(),
        });
        self.node.impairments.len() - 1
    }

    fn leads(&self) -> Option<u64> {
        let last = self.node.roles.last()?;
        (last.role == Role::Leader).then_some(last.term)?
    }
}

impl Lanes {
    /// Reads the lines of a whole trace. `logged` is what the nodes logged meanwhile.
    #[must_use]
    pub fn of<'a>(lines: impl IntoIterator<Item = &'a str>, logged: Vec<LogLine>) -> Self {
        let mut lanes = Self::default();
        let mut nodes: BTreeMap<u16, Known> = BTreeMap::new();
        // Cuts that are not mended yet: the number of rules, and the index of the fault.
        let mut cuts: Vec<(usize, usize)> = Vec::new();
        for event in lines.into_iter().filter_map(Event::of) {
            if let Some(number) = event.node() {
                let known = nodes.entry(number).or_insert_with(|| Known::new(number));
                lanes.node(known, &event);
            } else if event.place == "world" {
                lanes.world(&mut nodes, &mut cuts, &event);
            }
        }
        lanes.log.extend(logged);
        lanes.log.sort_by_key(|line| line.at);
        lanes.name(&nodes);
        lanes.join();
        lanes.nodes = nodes.into_values().map(|known| known.node).collect();
        lanes
    }

    /// Replaces the numbers of nodes by their names in the log lines.
    fn name(&mut self, nodes: &BTreeMap<u16, Known>) {
        for known in nodes.values() {
            let Some(id) = known.id else { continue };
            for number in [id.to_string(), format!("{id:016x}")] {
                for line in &mut self.log {
                    if line.text.contains(&number) {
                        line.text = line.text.replace(&number, &known.node.name);
                    }
                }
            }
        }
    }

    /// Merges faults that strike several nodes at once: `crash n1` and `crash n2` become `crash n1
    /// n2`.
    fn join(&mut self) {
        let mut joined: Vec<Fault> = Vec::new();
        for fault in self.faults.drain(..) {
            let (kind, node) = fault.what.split_once(' ').unwrap_or((&fault.what, ""));
            let same = joined.iter_mut().rev().find(|other| {
                (other.from, other.to) == (fault.from, fault.to) && other.what.starts_with(kind)
            });
            match same {
                Some(other) if !kind.starts_with("link-") => other.what += &format!(" {node}"),
                _ => joined.push(fault),
            }
        }
        self.faults = joined;
    }

    fn begin(&mut self, from: u64, what: String) -> usize {
        self.faults.push(Fault {
            from,
            to: None,
            what,
        });
        self.faults.len() - 1
    }

    fn node(&mut self, known: &mut Known, event: &Event<'_>) {
        let (at, name) = (event.at, known.node.name.clone());
        match event.kind {
            "start" => {
                known.becomes(at, Role::Follower, None);
                self.end(known.down.take(), at);
            }
            "crash" | "kill" | "power-lost" | "exit" => {
                known.becomes(at, Role::Down, None);
                // The next process of the machine is not paused.
                self.resume(known, at);
                if known.down.is_none() {
                    known.down = Some(self.begin(at, format!("{} {name}", event.kind)));
                }
            }
            "pause" if known.paused.is_none() => {
                let fault = self.begin(at, format!("pause {name}"));
                let impairment = known.suffers(at, Component::Process, "paused");
                known.paused = Some((fault, impairment));
            }
            "resume" => self.resume(known, at),
            "log-opened" => known.id = event.number("node"),
            "led" => known.becomes(at, Role::Leader, event.number("term")),
            "deposed" => known.becomes(at, Role::Follower, None),
            "vote-saved" => {
                let (term, own) = (event.number("term"), event.number("node") == known.id);
                if known.leads().is_some_and(|led| term > Some(led)) && !own {
                    known.becomes(at, Role::Follower, term);
                }
            }
            kind if OVER.contains(&kind) => self.relieve(known, at, Some(event.detail)),
            kind if kind.starts_with("disk-") => self.impairment(known, event, Component::Disk),
            kind if kind.starts_with("clock-") => self.impairment(known, event, Component::Clock),
            kind if kind.starts_with("machine-") => {
                self.impairment(known, event, Component::Process);
            }
            _ => {}
        }
        // A page shows faults between the lines of a log by itself.
        let is_fault = self
            .faults
            .last()
            .is_some_and(|fault| fault.from == at && fault.what.starts_with(event.kind));
        if !is_fault && !NOISE.contains(&event.kind) && !OVER.contains(&event.kind) {
            let detail = event.detail.split_once('{').map_or(
                if [BRANCHED, TRIGGERED].contains(&event.kind) {
                    event.detail
                } else {
                    ""
                },
                |(_, rest)| rest,
            );
            let detail = detail.trim_end().trim_end_matches('}').trim();
            self.log.push(LogLine {
                at,
                node: name,
                text: format!("{} {detail}", event.kind).trim_end().to_owned(),
            });
        }
    }

    /// Begins an impairment of a disk or a clock.
    fn impairment(&mut self, known: &mut Known, event: &Event<'_>, of: Component) {
        let fault = self.begin(event.at, format!("{} {}", event.kind, known.node.name));
        let impairment = known.suffers(event.at, of, event.kind);
        let named = event.detail.split_whitespace().last();
        if let Some(named) = named.filter(|word| word.contains("ImpairmentId(")) {
            known.open.push((named.to_owned(), fault, impairment));
            return;
        }
        self.end(Some(fault), event.at);
        known.node.impairments[impairment].to = Some(event.at);
    }

    /// Ends the impairment that the trace calls `named`, or all of them.
    fn relieve(&mut self, known: &mut Known, at: u64, named: Option<&str>) {
        let named = named.map(str::trim);
        let is_over = |open: &mut (String, usize, usize)| named.is_none_or(|named| open.0 == named);
        for (_, fault, impairment) in known.open.extract_if(.., is_over) {
            self.faults[fault].to = Some(at);
            known.node.impairments[impairment].to = Some(at);
        }
    }

    fn world(
        &mut self,
        nodes: &mut BTreeMap<u16, Known>,
        cuts: &mut Vec<(usize, usize)>,
        event: &Event<'_>,
    ) {
        match event.kind {
            "mend" => {
                let count = event.detail.trim().parse().unwrap_or(0);
                if let Some(place) = cuts.iter().position(|(rules, _)| *rules == count) {
                    let (_, fault) = cuts.remove(place);
                    self.end(Some(fault), event.at);
                }
            }
            "heal" => {
                self.healed = Some(event.at);
                for (_, fault) in cuts.drain(..) {
                    self.end(Some(fault), event.at);
                }
                for known in nodes.values_mut() {
                    self.resume(known, event.at);
                    self.relieve(known, event.at, None);
                }
            }
            kind if OF_THE_WORLD.contains(&kind) => {
                let detail = event.detail.split(':').next().unwrap_or_default();
                let fault = self.begin(event.at, format!("{kind} {detail}"));
                self.end(Some(fault), event.at);
            }
            kind if event.detail.starts_with("[Rule ") => {
                let rules = event.detail.matches("Rule {").count();
                let fault = self.begin(event.at, links(kind, event.detail));
                cuts.push((rules, fault));
            }
            _ => {}
        }
    }

    fn resume(&mut self, known: &mut Known, at: u64) {
        if let Some((fault, impairment)) = known.paused.take() {
            self.end(Some(fault), at);
            known.node.impairments[impairment].to = Some(at);
        }
    }

    fn end(&mut self, fault: Option<usize>, at: u64) {
        if let Some(fault) = fault {
            self.faults[fault].to = Some(at);
        }
    }
}

/// Rules of links in words: `link-blocked n1 n2 → n3`.
fn links(kind: &str, rules: &str) -> String {
    let hosts = |side: &str| {
        let inside = side.split('}').next().unwrap_or_default();
        let numbers = inside.split("HostId(").skip(1);
        let names: Vec<String> = numbers
            .filter_map(|rest| Some(format!("n{}", rest.split(')').next()?)))
            .collect();
        match names.is_empty() {
            true => "all".to_owned(),
            false => names.join(" "),
        }
    };
    let pairs: Vec<(String, String)> = rules
        .split("Rule {")
        .skip(1)
        .filter_map(|rule| {
            let (from, to) = rule.split_once(" to: ")?;
            Some((hosts(from), hosts(to)))
        })
        .collect();
    match &pairs[..] {
        [(from, to)] => format!("{kind} {from} → {to}"),
        [(from, to), (back, forth)] if from == forth && to == back => {
            format!("{kind} {from} | {to}")
        }
        _ => {
            let pairs: Vec<String> = pairs
                .iter()
                .map(|(from, to)| format!("{from} → {to}"))
                .collect();
            format!("{kind} {}", pairs.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "   0.000000000       1 n200 start 0
   0.000000000       2 n1 start 0
   0.043874940       5 n1 log-opened LogOpened { node: 94, vote: None, last: None }
   0.094744705       9 n1 led Led { term: 1 }
   0.514641088      21 n3>n1 bytes 241
   1.000000000      30 world link-blocked [Rule { from: Only({HostId(1)}), to: Only({HostId(2), HostId(3)}), effect: Block }]
   1.500000000      31 n1 vote-saved VoteSaved { term: 2, node: 48, committed: true }
   2.000000000      32 world mend 1
   2.100000000      33 n1 pause 
   2.200000000      34 world heal 0
   2.300000000      35 n1 disk-slow Slow(HostId(1), DiskSpeed { read: 1µs }) ImpairmentId(1)
   2.400000000      35 n1 disk-full Full(HostId(1), 9) ImpairmentId(2)
   2.500000000      35 n1 disk-over ImpairmentId(1)
   2.600000000      35 n1 disk-stalled Stalled(HostId(1)) ImpairmentId(3)
   2.700000000      35 n1 clock-jump Jump(HostId(1), 5s) ClockImpairmentId(1)
   2.800000000      34 world heal 0
   2.800000000      36 world liar-comes for 4s: Liar(Liar { is_worker: true })
   2.810000000      37 n1 machine-slow SlowMachine { host: HostId(1) } ProcessorImpairmentId(1)
   2.900000000      38 n1 machine-over ProcessorImpairmentId(1)
   3.000000000      35 n1 crash Nothing
   4.000000000      36 n1 start 0";

    #[test]
    fn pause_ends_when_the_process_crashes() {
        let trace = [
            "1.000000000 1 n1 pause ",
            "2.000000000 2 n1 crash Nothing",
            "9.000000000 3 world heal 0",
        ];
        let lanes = Lanes::of(trace, Vec::new());
        assert_eq!(lanes.nodes[0].impairments[0].to, Some(2_000_000));
        assert_eq!(lanes.faults[0].to, Some(2_000_000));
    }

    #[test]
    fn roles_and_faults_are_read_from_a_trace() {
        let logged = LogLine {
            at: 2_000_001,
            node: "n1".to_owned(),
            text: "WARN the member 000000000000005e is silent".to_owned(),
        };
        let lanes = Lanes::of(TRACE.lines(), vec![logged]);
        let [node] = &lanes.nodes[..] else {
            panic!("{:?}", lanes.nodes)
        };
        let roles: Vec<(u64, Role, Option<u64>)> = node
            .roles
            .iter()
            .map(|span| (span.from, span.role, span.term))
            .collect();
        assert_eq!(
            roles,
            [
                (0, Role::Follower, None),
                (94_744, Role::Leader, Some(1)),
                (1_500_000, Role::Follower, Some(2)),
                (3_000_000, Role::Down, None),
                (4_000_000, Role::Follower, None),
            ]
        );
        assert_eq!(node.impairments[0].to, Some(2_200_000));
        assert_eq!(lanes.healed, Some(2_800_000));
        let faults: Vec<(&str, Option<u64>)> = lanes
            .faults
            .iter()
            .map(|fault| (fault.what.as_str(), fault.to))
            .collect();
        assert_eq!(
            faults,
            [
                ("link-blocked n1 → n2 n3", Some(2_000_000)),
                ("pause n1", Some(2_200_000)),
                ("disk-slow n1", Some(2_500_000)),
                ("disk-full n1", Some(2_800_000)),
                ("disk-stalled n1", Some(2_800_000)),
                ("clock-jump n1", Some(2_800_000)),
                ("liar-comes for 4s", Some(2_800_000)),
                ("machine-slow n1", Some(2_900_000)),
                ("crash n1", Some(4_000_000)),
            ]
        );
        let lines: Vec<&str> = lanes.log.iter().map(|line| line.text.as_str()).collect();
        let expected = [
            "start",
            "log-opened node: n1, vote: None, last: None",
            "led term: 1",
            "WARN the member n1 is silent",
            "start",
        ];
        assert_eq!(lines, expected);
    }
}
