//! Accepts the packets of pods in the host's forward chains. Every function blocks.
//!
//! A packet must pass every chain, so a rule in our own table cannot undo the policy `drop` that
//! Docker and ufw set. Our rules go to the *end* of each such chain, and so replace only its
//! policy. The operator's rules and those for network policies come first.

use std::fs;

use quorate::kubernetes::Error;
use quorate::state::Cidr;
use serde::Deserialize;

use super::changes::Tools;

/// The comment of our rules.
const COMMENT: &str = "quorate-pods";

/// A chain at the forward hook.
enum Chain {
    /// `FORWARD`, with the variant of iptables that manages it.
    Iptables(&'static str),
    /// Family, table and name.
    Nftables(String),
}

#[derive(Deserialize)]
struct Listing {
    nftables: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    chain: Option<Listed>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Listed {
    family: String,
    table: String,
    name: String,
    hook: String,
}

impl Chain {
    /// The forward chains for IPv4 that may belong to a firewall.
    fn all(tools: &Tools<'_>) -> Result<Vec<Self>, Error> {
        let listing = serde_json::from_str(&tools.run("nft", &["--json", "list chains"])?);
        let listing: Listing =
            listing.map_err(|error| Error::Transient(format!("nft: {error}")))?;
        let has = |tool: &str| tools.0.file(tool).is_ok();
        let mut chains = Vec::new();
        for it in listing.nftables.into_iter().filter_map(|it| it.chain) {
            if it.hook == "forward"
                && it.table != "kube-proxy"
                && matches!(&*it.family, "ip" | "inet")
            {
                let name = [it.family, it.table, it.name].join(" ");
                // An old iptables refuses a table with rules that nft has written.
                chains.push(match name == "ip filter FORWARD" && has("iptables-nft") {
                    true => Self::Iptables("iptables-nft"),
                    false => Self::Nftables(name),
                });
            }
        }
        // A call of the legacy variant would create its table.
        let legacy = fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
        if legacy.contains("filter") {
            let tool = ["iptables-legacy", "iptables"]
                .into_iter()
                .find(|it| has(it));
            chains.extend(tool.map(Self::Iptables));
        }
        Ok(chains)
    }

    fn run(&self, tools: &Tools<'_>, line: &str) -> Result<String, Error> {
        match self {
            Self::Iptables(tool) => tools.run(
                tool,
                &Vec::from_iter(["-w", "2"].into_iter().chain(line.split(' '))),
            ),
            Self::Nftables(_) => tools.run("nft", &["--handle", line]),
        }
    }

    fn rules(&self, tools: &Tools<'_>) -> Result<String, Error> {
        match self {
            Self::Iptables(_) => self.run(tools, "-S FORWARD"),
            Self::Nftables(name) => self.run(tools, &format!("list chain {name}")),
        }
    }

    fn accept(&self, tools: &Tools<'_>, pods: Cidr) -> Result<(), Error> {
        let rules = self.rules(tools)?;
        if !rules.contains("-P FORWARD DROP") && !rules.contains("policy drop;") {
            return Ok(());
        }
        for side in ['s', 'd'] {
            let (append, rule) = match self {
                Self::Iptables(_) => (
                    "-A FORWARD".to_owned(),
                    format!("-{side} {pods} -m comment --comment {COMMENT} -j ACCEPT"),
                ),
                Self::Nftables(name) => (
                    format!("add rule {name}"),
                    format!("ip {side}addr {pods} accept comment {COMMENT}"),
                ),
            };
            if !rules.replace('"', "").contains(&rule) {
                self.run(tools, &format!("{append} {rule}"))?;
                tracing::info!(rule, "accepted pods in a forward chain of the host");
            }
        }
        Ok(())
    }

    fn clean(&self, tools: &Tools<'_>) -> Result<(), Error> {
        for rule in self.rules(tools)?.lines().filter(|it| it.contains(COMMENT)) {
            let handle = rule.rsplit("# ").next().unwrap_or_default();
            let delete = match self {
                Self::Iptables(_) => rule.replacen("-A", "-D", 1).replace('"', ""),
                Self::Nftables(name) => format!("delete rule {name} {handle}"),
            };
            self.run(tools, &delete)?;
        }
        Ok(())
    }
}

/// Adds the rules that are missing. Tries every chain, and returns the first error.
pub(super) fn accept_pods(tools: &Tools<'_>, pods: Cidr) -> Result<(), Error> {
    let steps = Vec::from_iter(Chain::all(tools)?.iter().map(|it| it.accept(tools, pods)));
    steps.into_iter().collect()
}

/// Removes our rules from every chain.
pub(super) fn remove(tools: &Tools<'_>) -> Result<(), Error> {
    // A machine without nft has never had our rules.
    let chains = Chain::all(tools).unwrap_or_default();
    chains.iter().try_for_each(|it| it.clean(tools))
}
