//! Decides the levels at which a history has no forbidden cycle of known dependencies.
//!
//! Reads tell only a part of the order of versions: little for registers, and nothing for appends
//! that no read shows. So every order may close a cycle although no cycle is known. A search of the
//! [`Polygraph`] decides that. The problem is NP-complete, so the search has a limit.
//!
//! Any subset of a valid history is valid, without its reads from other transactions. So a history
//! that is too long is searched in windows, and a failure is reduced to a few transactions. Windows
//! can only refute a level. If none does, the level stays open.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::anomaly::{Anomaly, CycleKind, IsolationLevel, Layer};
use super::closure::Dependency;
use super::convert::Dialect;
use super::evidence::{Evidence, Findings};
use super::graph::{EdgeKind, Node};
use super::polygraph::{GaveUp, MOST_CHOICES, Polygraph, Work};
use super::transactions::{
    KeyId, MicroKind, MicroOperation, TransactionId, Transactions, ValueId, index_u32,
};
use crate::check::Verdict;
use crate::deadline;
use crate::history::Outcome;

/// The most transactions of one search. Their closure has up to 8 MB.
const MOST: usize = 4000;
/// The transactions of a window. Two neighbours overlap by half.
const WINDOW: usize = 128;
/// The steps of one search, and those of all windows. They take about a second.
const STEPS: usize = 500_000_000;
/// The most transactions that a person can follow.
const MOST_SHOWN: usize = 40;

/// Adds an anomaly for each level that no order of versions satisfies, and notes the levels that
/// stay open. The transactions must be numbered in the order of their invocations.
pub(super) fn search(transactions: &Transactions, dialect: Dialect, findings: &mut Findings) {
    // Below a consistent view any order will do that respects the known dependencies.
    let is_open = |level: &IsolationLevel| {
        level.mildest_cycle() >= CycleKind::GSingle && findings.verdict(*level) != Verdict::Fail
    };
    let mut left = Vec::from_iter(IsolationLevel::ALL.into_iter().filter(is_open));
    findings.open.clone_from(&left);
    let mut observed = None;
    while let Some(level) = left.pop() {
        let anomaly =
            |level: IsolationLevel| Anomaly::NoOrder(level.mildest_cycle(), level.last_layer());
        let is_implied = |other: &IsolationLevel| level.forbids(anomaly(*other));
        // Appends that no read shows can follow any serial order.
        let found = match (dialect, level.mildest_cycle()) {
            _ if findings.verdict(level) == Verdict::Fail => continue,
            (Dialect::ListAppend, CycleKind::G2Item) => Ok(None),
            _ => observed
                .get_or_insert_with(|| Observed::of(transactions))
                .contradiction(level),
        };
        match found {
            Ok(Some(cause)) => findings.add(anomaly(level), Evidence::NoOrder(cause)),
            Ok(None) => {
                left.retain(|other| !is_implied(other));
                findings.open.retain(|other| !is_implied(other));
            }
            // The same windows refute no weaker level.
            Err(GaveUp) => left.retain(|other| !is_implied(other)),
        }
    }
}

/// What the reads of a history tell. The history has no anomaly that a consistent view forbids.
struct Observed<'a> {
    transactions: &'a Transactions,
    writers: FxHashMap<(KeyId, ValueId), Node>,
}

/// The use of one key by some transactions.
#[derive(Default)]
struct Key<'a> {
    /// The version of each writer.
    versions: BTreeMap<Node, u32>,
    /// The readers of the initial state.
    initial: Vec<Node>,
    longest_list: &'a [ValueId],
}

fn is_write(step: &MicroOperation) -> bool {
    matches!(step.kind, MicroKind::Append | MicroKind::Write)
}

impl<'a> Observed<'a> {
    fn of(transactions: &'a Transactions) -> Self {
        let mut writers = FxHashMap::default();
        for one in 0..index_u32(transactions.len()) {
            deadline::look();
            let writes = transactions
                .operations(TransactionId(one))
                .iter()
                .filter(|it| is_write(it));
            writers.extend(writes.map(|write| ((write.key, write.value()), one)));
        }
        Self {
            transactions,
            writers,
        }
    }

    /// Transactions that have no valid order, if there are any. A long list is left empty.
    fn contradiction(&self, level: IsolationLevel) -> Result<Option<Vec<TransactionId>>, GaveUp> {
        let all = 0..index_u32(self.transactions.len());
        let committed =
            Vec::from_iter(all.filter(|one| self.transactions.outcome(*one) == Outcome::Ok));
        if committed.len() <= MOST {
            let members = self.with_sources(&committed);
            if let Ok(has_order) = self.has_order(&members, level, &mut Work(STEPS)) {
                return Ok((!has_order).then(|| self.reduced(members, level)));
            }
        }
        let mut work = Work(STEPS);
        for start in (0..committed.len()).step_by(WINDOW / 2) {
            let members = self.with_sources(&committed[start..committed.len().min(start + WINDOW)]);
            let mut share = Work(STEPS / 16);
            if let Ok(false) = self.has_order(&members, level, &mut share) {
                return Ok(Some(self.reduced(members, level)));
            }
            work.spend(STEPS / 16 - share.0)?;
        }
        Err(GaveUp)
    }

    /// Adds the transactions whose writes the `readers` saw. Any other transaction of unknown
    /// outcome may have aborted.
    fn with_sources(&self, readers: &[Node]) -> Vec<Node> {
        let reads = readers
            .iter()
            .flat_map(|one| self.steps(*one))
            .filter(|it| !is_write(it));
        let sources = reads.flat_map(|read| self.sources(read));
        Vec::from_iter(BTreeSet::from_iter(sources.chain(readers.iter().copied())))
    }

    fn steps(&self, transaction: Node) -> &'a [MicroOperation] {
        self.transactions.operations(TransactionId(transaction))
    }

    fn list(&self, read: &MicroOperation) -> &'a [ValueId] {
        match read.kind {
            MicroKind::ReadList => self.transactions.elements(read),
            _ => &[],
        }
    }

    /// The writers of the values that a read shows, the newest first.
    fn sources(&self, read: &MicroOperation) -> impl Iterator<Item = Node> {
        let value = (read.kind == MicroKind::ReadValue).then_some(read.value());
        let values = self.list(read).iter().rev().copied().chain(value);
        values.filter_map(|value| self.writers.get(&(read.key, value)).copied())
    }

    /// Drops transactions while the others have no order.
    fn reduced(&self, mut members: Vec<Node>, level: IsolationLevel) -> Vec<TransactionId> {
        let (mut work, mut length) = (Work(STEPS), members.len());
        while length > 1 {
            length = length.div_ceil(2);
            for start in (0..members.len()).step_by(length).rev() {
                let rest = [
                    &members[..start],
                    &members[members.len().min(start + length)..],
                ]
                .concat();
                if let Ok(false) = self.has_order(&rest, level, &mut work) {
                    members = rest;
                }
            }
        }
        let is_short = members.len() <= MOST_SHOWN;
        members
            .into_iter()
            .filter(|_| is_short)
            .map(TransactionId)
            .collect()
    }

    /// Whether the sorted `members` alone satisfy a level. The polygraph numbers them from 0.
    fn has_order(
        &self,
        members: &[Node],
        level: IsolationLevel,
        work: &mut Work,
    ) -> Result<bool, GaveUp> {
        work.spend(members.len().pow(2))?;
        let local = |one: Node| members.binary_search(&one).ok().map(index_u32);
        let steps = || {
            (0..)
                .zip(members)
                .flat_map(|(one, member)| self.steps(*member).iter().map(move |step| (one, step)))
        };
        let mut graph = Polygraph {
            known: self.timed(members, level.last_layer()),
            ..Polygraph::default()
        };
        let mut keys: BTreeMap<KeyId, Key<'_>> = BTreeMap::new();
        for (writer, write) in steps().filter(|(_, step)| is_write(step)) {
            keys.entry(write.key)
                .or_default()
                .versions
                .entry(writer)
                .or_insert_with(|| {
                    graph.versions.push((writer, Vec::new()));
                    index_u32(graph.versions.len() - 1)
                });
        }
        for (reader, read) in steps().filter(|(_, step)| !is_write(step)) {
            let key = keys.entry(read.key).or_default();
            key.longest_list =
                std::cmp::max_by_key(key.longest_list, self.list(read), |list| list.len());
            match self.sources(read).next().map(local) {
                None => key.initial.push(reader),
                Some(Some(writer)) if writer != reader => {
                    graph.known.push((writer, EdgeKind::WriteRead, reader));
                    graph.versions[key.versions[&writer] as usize]
                        .1
                        .push(reader);
                }
                Some(_) => {}
            }
        }
        for (id, key) in keys {
            let pairs = key.versions.len() * (key.versions.len() / 2 + key.initial.len());
            if graph.known.len() + graph.choices.len() + pairs > MOST_CHOICES {
                return Err(GaveUp);
            }
            let listed = key.longest_list.iter();
            key.connect(
                listed.filter_map(|value| local(self.writers[&(id, *value)])),
                &mut graph,
            );
        }
        // Early writers come first, each with its nearest predecessor.
        graph
            .choices
            .sort_unstable_by_key(|(older, newer)| (!newer, *older));
        graph.has_order(index_u32(members.len()), level.mildest_cycle(), work)
    }

    /// The order of processes or of real time, without edges that follow from others.
    fn timed(&self, members: &[Node], layer: Layer) -> Vec<Dependency> {
        let spans = members
            .iter()
            .map(|one| self.transactions.span(TransactionId(*one)));
        let spans = Vec::from_iter((0..).zip(spans).filter(|_| layer != Layer::Value));
        let mut edges = Vec::new();
        for (first, span) in &spans {
            let mut covered_from = u64::MAX;
            for (second, next) in &spans[*first as usize..] {
                if next.invoked > covered_from {
                    break;
                }
                if span.completed < next.invoked
                    && (layer == Layer::RealTime || span.process == next.process)
                {
                    edges.push((*first, EdgeKind::RealTime, *second));
                    covered_from = covered_from.min(next.completed);
                }
            }
        }
        edges
    }
}

impl Key<'_> {
    /// Adds the order of versions: the initial state, those of the `listed` writers, and all others
    /// in any order.
    fn connect(mut self, listed: impl Iterator<Item = Node>, graph: &mut Polygraph) {
        for reader in self.initial {
            let writers = self.versions.keys().filter(|writer| **writer != reader);
            graph
                .known
                .extend(writers.map(|writer| (reader, EdgeKind::ReadWrite, *writer)));
        }
        let listed = Vec::from_iter(listed.filter_map(|writer| self.versions.remove(&writer)));
        let others = Vec::from_iter(self.versions.into_values());
        let mut ordered = Vec::from_iter(listed.windows(2).map(|pair| (pair[0], pair[1])));
        for (place, newer) in others.iter().enumerate() {
            ordered.extend(listed.last().map(|last| (*last, *newer)));
            graph
                .choices
                .extend(others[..place].iter().map(|older| (*older, *newer)));
        }
        let known = Vec::from_iter(
            ordered
                .into_iter()
                .flat_map(|pair| graph.dependencies(pair)),
        );
        graph.known.extend(known);
    }
}
