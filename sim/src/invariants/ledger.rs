//! The promises and actions of every node so far, in one place for all invariants.

use std::collections::{BTreeMap, BTreeSet};

use quorate::event::Event;

use super::EntryId;
use crate::host::HostId;

/// The promises and actions of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// The durable vote: the term, the node, and whether a quorum granted it.
    pub vote: Option<(u64, u64, bool)>,
    /// The last durable entry of the log.
    pub last: EntryId,
    /// The last entry that was applied since the last start.
    pub applied: EntryId,
    /// The id of the member, once it has reported it.
    pub node: Option<u64>,
    /// For each run of durable entries of one term, its first index, as far as it was reported.
    terms: BTreeMap<u64, u64>,
    /// The indexes whose entries may have been written just before a crash, and never reported.
    /// `terms` has only a lower bound for them.
    unreported: BTreeSet<u64>,
    /// Whether the node has given up its log. Writes that were still in flight promise nothing.
    pub given_up: bool,
}

impl Standing {
    /// The term of the durable entry at an index, if the node has reported it.
    #[must_use]
    pub fn reported_term(&self, index: u64) -> Option<u64> {
        Some(self.term_at(index)).filter(|term| *term > 0 && !self.unreported.contains(&index))
    }

    /// The lowest term that the durable entry at an index may have, or 0.
    fn term_at(&self, index: u64) -> u64 {
        let run = self.terms.range(..=index).next_back();
        run.map_or(0, |(_, term)| *term)
    }

    /// Notes that this is the last durable entry.
    fn ends_with(&mut self, (term, index): EntryId) {
        let _behind = self.terms.split_off(&(index + 1));
        if self.term_at(index) != term {
            self.terms.insert(index, term);
        }
        self.last = (term, index);
    }

    /// Notes that a log was opened with this last entry. If its term is new, a later leader may
    /// have written anywhere behind the applied entries.
    fn opened(&mut self, last: EntryId) {
        if last.0 > self.last.0 {
            self.unreported.extend(self.applied.1 + 1..last.1);
        }
        self.ends_with(last);
    }

    fn flushed(&mut self, last: EntryId, after: u64, entries: &[(u64, u32)]) {
        let first = (last.1 + 1).saturating_sub(entries.len() as u64);
        if !entries.is_empty() && after > 0 {
            self.ends_with((after, first - 1));
        }
        for (index, (term, _)) in (first..).zip(entries) {
            self.ends_with((*term, index));
            self.unreported.remove(&index);
        }
        self.ends_with(last);
    }

    fn truncated(&mut self, from: u64) {
        let left = from.saturating_sub(1);
        let _gone = self.terms.split_off(&from);
        // If the term of what is left was never reported, the invariants may expect only the lowest
        // one.
        self.last = (self.term_at(left), left);
    }

    fn purged(&mut self, to: EntryId) {
        if self.last < to {
            self.ends_with(to);
        }
        self.terms = self.terms.split_off(&(to.1 + 1));
        self.terms.insert(to.1, to.0);
    }
}

/// The voters and standbys from one entry on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configuration {
    /// The entry that brought this configuration.
    pub at: EntryId,
    /// One set of voters, or two if the configuration is joint.
    pub voters: Vec<BTreeSet<u64>>,
    /// The learners: members that receive the log and do not vote.
    pub standbys: BTreeSet<u64>,
}

impl Configuration {
    /// The configuration that a node has reported.
    pub(super) fn told(at: EntryId, voters: &[Vec<u64>], standbys: &[u64]) -> Self {
        let voters = voters.iter().map(|set| set.iter().copied().collect());
        Self {
            at,
            voters: voters.collect(),
            standbys: standbys.iter().copied().collect(),
        }
    }

    /// Whether the configuration is joint.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.voters.len() > 1
    }

    /// Whether this node is in one of the sets of voters.
    #[must_use]
    pub fn votes(&self, node: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&node))
    }

    /// Whether each set of voters keeps a majority without these members.
    #[must_use]
    pub fn survives(&self, lost: &BTreeSet<u64>) -> bool {
        let keeps_majority = |set: &BTreeSet<u64>| 2 * set.difference(lost).count() > set.len();
        self.voters.iter().all(keeps_majority)
    }
}

/// The promises and actions of all nodes.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    standings: BTreeMap<HostId, Standing>,
    highest_applied: EntryId,
    configurations: BTreeMap<u64, Configuration>,
    removed: BTreeSet<u64>,
    pub(super) skipped: BTreeSet<(i64, i64)>,
    refused: BTreeSet<(HostId, u64)>,
    /// Machines with damaged disks, which need not keep their promises.
    excused: BTreeSet<HostId>,
    /// The last entry that each member had when its disk was damaged.
    destroyed: BTreeMap<u64, EntryId>,
}

impl Ledger {
    /// The promises and actions of the node on a machine.
    #[must_use]
    pub fn standing(&self, host: HostId) -> Standing {
        self.standings.get(&host).cloned().unwrap_or_default()
    }

    /// The highest entry that any node has applied. It is committed.
    #[must_use]
    pub fn highest_applied(&self) -> EntryId {
        self.highest_applied
    }

    /// How many of these members have an entry on their disks, or had it until the copy was
    /// destroyed. A cluster has to survive that damage and cannot foresee it.
    #[must_use]
    pub fn holders(&self, entry: EntryId, members: &BTreeSet<u64>) -> usize {
        // A log that ends in the same or a later term and is no shorter has the entry, if the entry
        // is committed.
        let reaches = |last: EntryId| last >= entry && last.1 >= entry.1;
        let standing = |member: u64| {
            let mut standings = self.standings.values();
            standings.any(|standing| standing.node == Some(member) && reaches(standing.last))
        };
        let destroyed = |member| self.destroyed.get(member).copied().is_some_and(reaches);
        members
            .iter()
            .filter(|member| standing(**member) || destroyed(member))
            .count()
    }

    /// The configuration as of an index, if a committed one is known.
    #[must_use]
    pub fn configuration(&self, index: u64) -> Option<&Configuration> {
        let (_, configuration) = self.configurations.range(..=index).next_back()?;
        Some(configuration)
    }

    /// All members that were ever removed.
    #[must_use]
    pub fn removed(&self) -> &BTreeSet<u64> {
        &self.removed
    }

    /// Whether a node has reported that it rejects this member from now on.
    #[must_use]
    pub fn refuses(&self, host: HostId, node: u64) -> bool {
        self.refused.contains(&(host, node))
    }

    /// A ledger over machines, each with a voter of the same number.
    #[cfg(test)]
    pub(super) fn of_voters(voters: u16) -> Self {
        let mut ledger = Self::default();
        for number in 1..=voters {
            let standing = ledger.standings.entry(HostId::new(number)).or_default();
            standing.node = Some(number.into());
        }
        let configuration = Configuration {
            at: (0, 0),
            voters: vec![(1..=voters.into()).collect()],
            standbys: BTreeSet::new(),
        };
        ledger.configurations.insert(0, configuration);
        ledger
    }

    /// The disk of a machine was replaced, so nothing is expected of it any more. Its member stays
    /// known until another log is opened there, because an operator has to remove that member.
    pub(super) fn forget(&mut self, host: HostId) {
        let standing = self.standing(host);
        self.destroy(&standing);
        let nothing = Standing {
            node: standing.node,
            ..Standing::default()
        };
        self.standings.insert(host, nothing);
        self.excused.remove(&host);
    }

    /// The data of a member is gone.
    fn destroy(&mut self, held: &Standing) {
        if let Some(node) = held.node {
            let destroyed = self.destroyed.entry(node).or_default();
            *destroyed = held.last.max(*destroyed);
        }
    }

    /// The disk of a machine may hold anything from here on.
    pub(super) fn excuse(&mut self, host: HostId) {
        self.excused.insert(host);
    }

    /// Whether the disk of a machine need not hold what the node promised.
    #[must_use]
    pub fn is_excused(&self, host: HostId) -> bool {
        self.excused.contains(&host)
    }

    /// Whether the disk of a machine's member was ever damaged or replaced.
    #[must_use]
    pub fn was_damaged(&self, host: HostId) -> bool {
        let node = self.standing(host).node;
        self.is_excused(host) || node.is_some_and(|node| self.destroyed.contains_key(&node))
    }

    /// A process starts on a machine. The memory of the previous process is gone.
    pub(super) fn begin(&mut self, host: HostId) {
        self.refused.retain(|(refusing, _)| *refusing != host);
    }

    /// Notes what a node did.
    pub(super) fn note(&mut self, host: HostId, event: &Event) {
        if matches!(event, Event::LogOpened { .. }) && self.is_excused(host) {
            self.destroy(&self.standing(host));
        }
        let standing = self.standings.entry(host).or_default();
        match event {
            Event::LogOpened { node, vote, last } => {
                standing.node = Some(*node);
                standing.given_up = false;
                standing.vote = *vote;
                standing.opened(last.unwrap_or_default());
                // After a start a node may apply entries again that its state had not made durable.
                standing.applied = (0, 0);
            }
            Event::LogGivenUp | Event::LogSetAside { .. } => {
                *standing = Standing {
                    node: standing.node,
                    given_up: true,
                    ..Standing::default()
                };
            }
            Event::VoteSaved {
                term,
                node,
                committed,
            } if !standing.given_up => standing.vote = Some((*term, *node, *committed)),
            Event::LogFlushed {
                last,
                after,
                entries,
            } if !standing.given_up => standing.flushed(*last, *after, entries),
            Event::LogTruncated { from } if standing.last.1 >= *from => standing.truncated(*from),
            Event::LogPurged { to } if !standing.given_up => standing.purged(*to),
            Event::Applied { last, .. } | Event::Installed { last } => {
                standing.applied = *last;
                self.highest_applied = self.highest_applied.max(*last);
            }
            Event::Configured {
                at,
                voters,
                standbys,
            } => {
                let configuration = Configuration::told(*at, voters, standbys);
                self.configurations.entry(at.1).or_insert(configuration);
            }
            Event::RevisionsSkipped { first, last } => self.skipped.extend([(*first, *last)]),
            Event::Members { removed, .. } => self.removed.extend(removed),
            Event::RemovedNodeRefused { node } => {
                self.refused.insert((host, *node));
            }
            _ => {}
        }
    }
}
