//! The links between the nodes.
//!
//! Each node has a network namespace with one veth link to the sandbox, which routes all packets
//! and filters them with nftables. The clients live in the sandbox itself, so no fault cuts them
//! off.

use std::collections::BTreeMap;

use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;
use quorate_sim::net::{Effect, Hosts, Rule, RuleId};
use quorate_sim::seed::Seed;

use super::relay::{Relay, alias};
use super::sandbox::{ROOT, tool};
use super::{FILTERED, RELAYED};

/// The port at which a node listens for the others.
pub(super) const PEER_PORT: u16 = 7001;
/// The address of the sandbox.
const ROUTER: &str = "10.0.0.200";
/// The names of the filter's counters, which are those of the effects.
const COUNTERS: [&str; 3] = ["link-blocked", "link-loss", "link-refused"];
/// Packets for the relay take the hook `input`, and all others take `forward`.
const CHAINS: &str = "add chain inet chaos faults
add chain inet chaos routed { type filter hook forward priority 0; }
add chain inet chaos relayed { type filter hook input priority 0; }
add rule inet chaos routed jump faults
add rule inet chaos relayed jump faults";

pub(super) struct Network {
    nodes: Vec<HostId>,
    /// Whether the run has faults that need nftables.
    has_filter: bool,
    /// The relay, if the run has faults that need it.
    relay: Option<Relay>,
    /// The rules in force, each with its number in the relay if it acts there.
    rules: BTreeMap<RuleId, (Rule, Option<RuleId>)>,
    added: u64,
}

/// The file that names the network namespace of a node.
pub(super) fn namespace(host: HostId) -> String {
    format!("{ROOT}/{host}.net")
}

impl Network {
    /// Creates the links of a run with these kinds of faults.
    pub(super) fn new(nodes: &[HostId], kinds: &[Kind], seed: Seed) -> Result<Self, String> {
        let has_any = |wanted: &[Kind]| kinds.iter().any(|kind| wanted.contains(kind));
        let forwarding = "/proc/sys/net/ipv4/ip_forward";
        std::fs::write(forwarding, "1").map_err(|error| format!("{forwarding}: {error}"))?;
        shell("ip link set lo up")?;
        nodes.iter().try_for_each(|host| plug(*host))?;
        let has_filter = has_any(&FILTERED);
        if has_filter {
            let counters = COUNTERS.map(|name| format!("add counter inet chaos {name}"));
            let script = format!("add table inet chaos\n{}\n{CHAINS}", counters.join("\n"));
            tool("nft", [script.as_str()])?;
        }
        let relay = has_any(&RELAYED).then(|| Relay::start(seed));
        Ok(Self {
            nodes: nodes.to_vec(),
            has_filter,
            relay: relay.transpose()?,
            rules: BTreeMap::new(),
            added: 0,
        })
    }

    /// Every node with the address at which the others reach it.
    pub(super) fn peers(&self) -> Vec<(HostId, String)> {
        let address = |host: HostId| match self.relay {
            Some(_) => format!("{}:{PEER_PORT}", alias(host)),
            None => format!("{}:{PEER_PORT}", host.ip()),
        };
        let nodes = self.nodes.iter();
        nodes.map(|host| (*host, address(*host))).collect()
    }

    /// Puts rules in force, and returns their numbers.
    pub(super) fn add(&mut self, rules: Vec<Rule>) -> Result<Vec<RuleId>, String> {
        let mut numbers = Vec::new();
        for rule in rules {
            let relay = self.relay.as_ref();
            let relay = relay.filter(|_| action(rule.effect).is_none());
            let relayed = relay.map(|relay| relay.add(rule.clone()));
            self.added += 1;
            numbers.push(RuleId::new(self.added));
            self.rules.insert(RuleId::new(self.added), (rule, relayed));
        }
        self.filter().map(|()| numbers)
    }

    /// Removes the rules whose numbers pass the test.
    pub(super) fn remove(&mut self, is_over: impl Fn(&RuleId) -> bool) -> Result<(), String> {
        for (_, (_, relayed)) in self.rules.extract_if(.., |number, _| is_over(number)) {
            if let (Some(relay), Some(number)) = (&self.relay, relayed) {
                relay.remove(number);
            }
        }
        self.filter()
    }

    /// Replaces the rules of the filter in one transaction.
    fn filter(&self) -> Result<(), String> {
        if !self.has_filter {
            return Ok(());
        }
        let rules = self.rules.values();
        let rules = rules.filter_map(|(rule, _)| filter_rule(rule, &self.nodes));
        let script = format!("flush chain inet chaos faults{}", String::from_iter(rules));
        tool("nft", [script.as_str()]).map(drop)
    }

    /// How many packets or messages each effect has struck.
    pub(super) fn struck(&self) -> Result<Vec<(&'static str, u64)>, String> {
        let mut struck = self.relay.as_ref().map(Relay::struck).unwrap_or_default();
        if self.has_filter {
            let listed = tool("nft", ["list counters"])?;
            for name in COUNTERS {
                let packets = packets(&listed, name);
                struck.push((name, packets.ok_or("nft lists no counters")?));
            }
        }
        Ok(struck)
    }
}

/// Runs a command whose arguments have no spaces.
fn shell(line: &str) -> Result<(), String> {
    let mut words = line.split(' ');
    tool(words.next().unwrap_or_default(), words).map(drop)
}

/// Creates the namespace of a node, and its link.
fn plug(host: HostId) -> Result<(), String> {
    let (file, ip) = (namespace(host), host.ip());
    std::fs::write(&file, "").map_err(|error| format!("{file}: {error}"))?;
    let inside = format!("nsenter --net={file} ip");
    let commands = [
        format!("unshare --net={file} true"),
        format!("ip link add name {host} up type veth peer name eth0 netns {file}"),
        format!("ip address add {ROUTER} peer {ip} dev {host}"),
        format!("ip address add {} dev lo", alias(host)),
        format!("{inside} link set lo up"),
        format!("{inside} link set eth0 up"),
        format!("{inside} address add {ip} peer {ROUTER} dev eth0"),
        format!("{inside} route add default via {ROUTER}"),
    ];
    commands.iter().try_for_each(|line| shell(line))
}

/// The match and the verdict of an effect in nftables. `None` for the effects of the relay.
fn action(effect: Effect) -> Option<(String, &'static str)> {
    match effect {
        Effect::Block => Some((String::new(), "drop")),
        Effect::Loss { rate } => {
            let share = format!("numgen random mod 1000000 < {}", rate.millionths());
            Some((share, "drop"))
        }
        Effect::Refuse => Some((
            "tcp flags & (syn | ack) == syn".to_owned(),
            "reject with tcp reset",
        )),
        _ => None,
    }
}

/// A rule as a line of nftables, after a line break.
fn filter_rule(rule: &Rule, nodes: &[HostId]) -> Option<String> {
    let (condition, verdict) = action(rule.effect)?;
    let addresses = |hosts: &Hosts| {
        let hosts = match hosts {
            Hosts::All => nodes.to_vec(),
            Hosts::Only(hosts) => hosts.iter().copied().collect(),
        };
        let both = hosts.into_iter().flat_map(|host| [host.ip(), alias(host)]);
        Some(Vec::from_iter(both).join(", ")).filter(|list| !list.is_empty())
    };
    Some(format!(
        "\nadd rule inet chaos faults ip saddr {{ {} }} ip daddr {{ {} }} {condition} counter name {} {verdict}",
        addresses(&rule.from)?,
        addresses(&rule.to)?,
        rule.effect.name()
    ))
}

/// The packets of a counter in the output of `nft list counters`.
fn packets(listed: &str, counter: &str) -> Option<u64> {
    let (_, rest) = listed.split_once(counter)?;
    let (_, rest) = rest.split_once("packets ")?;
    rest.split(' ').next()?.parse().ok()
}
