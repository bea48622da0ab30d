//! Infers the order of transactions that append to lists and read them.
//!
//! A read of a list shows the whole history of its key: every earlier append, in order. So the
//! longest read gives the order of all versions, and every other read must be a prefix of it. Each
//! read depends on the transaction that appended its last element, and comes before the one that
//! appended the next element. This is Elle's insight (section 3 of the paper): nothing has to be
//! guessed.
//!
//! Committed appends that no read shows come after all others. So every reader of the longest
//! version comes before their transactions. Without this rule an acknowledged append that was lost
//! would not be noticed.
//!
//! An append of unknown outcome counts if a read shows it. Then all writes of its transaction
//! count.

use std::ops::Range;

use super::anomaly::Anomaly;
use super::append_order::AppendOrder;
use super::evidence::{Evidence, Findings, Flaw};
use super::explain::Unjudgeable;
use super::fan::Fan;
use super::graph::{EdgeKind, GraphBuilder, Node};
use super::keys::{Entry, KeyIndex, NONE, ValueNumbers};
use super::transactions::{
    KeyId, MicroKind, MicroOperation, TransactionId, Transactions, ValueId, index_u32,
};
use crate::deadline;
use crate::history::Outcome;

/// An append to the current key.
#[derive(Clone, Copy)]
struct Append {
    value: ValueId,
    transaction: Node,
    outcome: Outcome,
    /// Whether this is the last append of its transaction to the key.
    is_final: bool,
}

/// Committed appends that no read shows, and the transactions before them.
#[derive(Default)]
struct Unseen {
    targets: Vec<Node>,
    sources: Vec<(Node, EdgeKind)>,
    /// For each key with such appends, its ranges in `targets` and `sources`.
    keys: Vec<(Range<usize>, Range<usize>)>,
}

/// Builds the graph key by key. The buffers are shared by all keys.
pub(super) struct Inference<'a> {
    transactions: &'a Transactions,
    builder: &'a mut GraphBuilder,
    findings: &'a mut Findings,
    /// Whether each transaction took effect: it committed, or its outcome is unknown and a read
    /// shows it.
    took_effect: Vec<bool>,
    unseen: Unseen,
    longest_reads: Vec<u32>,
    numbers: ValueNumbers,
    appends: Vec<Append>,
    /// Whether an append of the key was aborted.
    has_aborted: bool,
    /// For each element of the longest read, the index of its append.
    order: Vec<u32>,
    is_seen: Vec<bool>,
    /// For each version, by length, the first transaction that read it and then appended.
    updates: Vec<u32>,
    own: Vec<ValueId>,
}

/// Adds the dependencies between transactions to the graph, and anomalies without a cycle to the
/// findings.
pub(super) fn infer<'a>(
    transactions: &'a Transactions,
    builder: &mut GraphBuilder,
    findings: &mut Findings,
) -> Result<AppendOrder<'a>, Unjudgeable> {
    let index = KeyIndex::new(transactions);
    let mut inference = Inference {
        transactions,
        builder,
        findings,
        took_effect: transactions.committed(),
        unseen: Unseen::default(),
        longest_reads: vec![NONE; transactions.key_count()],
        numbers: ValueNumbers::default(),
        appends: Vec::new(),
        has_aborted: false,
        order: Vec::new(),
        is_seen: Vec::new(),
        updates: Vec::new(),
        own: Vec::new(),
    };
    for key in 0..index_u32(transactions.key_count()) {
        inference.key(KeyId(key), index.of(KeyId(key)))?;
    }
    inference.connect_unseen();
    Ok(AppendOrder::new(transactions, inference.longest_reads))
}

impl<'a> Inference<'a> {
    fn key(&mut self, key: KeyId, entries: &[Entry]) -> Result<(), Unjudgeable> {
        let longest = self.collect(key, entries)?;
        let (longest, longest_reader) = match longest {
            Some(entry) => (self.elements(entry), entry.transaction),
            None => (&[][..], NONE),
        };
        let mut is_sound = self.order_versions(key, longest, longest_reader);
        if !is_sound {
            // Without an order of versions every level is violated already, and the key gets no
            // edges.
            self.order.clear();
        }
        self.connect_versions();
        self.updates.clear();
        self.updates.resize(longest.len() + 1, NONE);
        for group in entries.chunk_by(|first, second| first.transaction == second.transaction) {
            deadline::look();
            if self.transactions.outcome(group[0].transaction) == Outcome::Ok {
                is_sound &= self.reads_of(key, group, longest, longest_reader);
            }
        }
        if is_sound {
            self.store_unseen(entries, longest);
        }
        Ok(())
    }

    /// Collects and numbers the appends of the key. Returns its longest committed read.
    fn collect(&mut self, key: KeyId, entries: &[Entry]) -> Result<Option<Entry>, Unjudgeable> {
        self.appends.clear();
        self.has_aborted = false;
        let mut longest: Option<(usize, Entry)> = None;
        for (place, entry) in entries.iter().enumerate() {
            let operation = self.operation(*entry);
            let outcome = self.transactions.outcome(entry.transaction);
            match operation.kind {
                MicroKind::Append => {
                    if let Some(last) = self.appends.last_mut()
                        && last.transaction == entry.transaction
                    {
                        last.is_final = false;
                    }
                    self.has_aborted |= outcome == Outcome::Failed;
                    self.appends.push(Append {
                        value: operation.value(),
                        transaction: entry.transaction,
                        outcome,
                        is_final: true,
                    });
                }
                MicroKind::ReadList => {
                    let length = operation.list_length();
                    if outcome == Outcome::Ok && longest.is_none_or(|(best, _)| length > best) {
                        longest = Some((length, entries[place]));
                    }
                }
                MicroKind::Write | MicroKind::ReadValue => {
                    return Err(Unjudgeable::WrongKind {
                        transaction: TransactionId(entry.transaction),
                        key,
                    });
                }
            }
        }
        self.number_appends(key)?;
        let longest = longest.map(|(_, entry)| entry);
        self.longest_reads[key.index()] = longest.map_or(NONE, |entry| entry.operation);
        Ok(longest)
    }

    fn number_appends(&mut self, key: KeyId) -> Result<(), Unjudgeable> {
        self.numbers
            .prepare(self.appends.iter().map(|append| append.value));
        for (number, append) in (0..).zip(&self.appends) {
            if let Some(previous) = self.numbers.insert(append.value, number) {
                return Err(Unjudgeable::RepeatedValue {
                    first: TransactionId(self.appends[previous as usize].transaction),
                    second: TransactionId(append.transaction),
                    key,
                    value: append.value,
                });
            }
        }
        Ok(())
    }

    /// Finds the append of each element of the longest read. Returns false if the list is not a
    /// possible version.
    fn order_versions(&mut self, key: KeyId, longest: &[ValueId], reader: Node) -> bool {
        self.order.clear();
        self.is_seen.clear();
        self.is_seen.resize(self.appends.len(), false);
        let mut is_sound = true;
        for value in longest {
            let number = self.numbers.get(*value);
            self.order.push(number);
            if number == NONE {
                self.findings.add_read(reader, key, *value, Flaw::Garbage);
                is_sound = false;
            } else if std::mem::replace(&mut self.is_seen[number as usize], true) {
                self.findings.add_read(reader, key, *value, Flaw::Duplicate);
                is_sound = false;
            } else {
                self.took_effect[self.appends[number as usize].transaction as usize] = true;
                if self.is_out_of_turn(number) {
                    let writer = TransactionId(self.appends[number as usize].transaction);
                    self.findings
                        .add_read(reader, key, *value, Flaw::Reordered(writer));
                    is_sound = false;
                }
            }
        }
        is_sound
    }

    /// Whether the same transaction appended an earlier element that the list does not show before
    /// this one.
    fn is_out_of_turn(&self, number: u32) -> bool {
        number.checked_sub(1).is_some_and(|before| {
            let [before, number] = [before as usize, number as usize];
            self.appends[before].transaction == self.appends[number].transaction
                && !self.is_seen[before]
        })
    }

    /// Connects each writer with the next one. Aborted writers are skipped.
    fn connect_versions(&mut self) {
        let mut previous = NONE;
        for position in 0..self.order.len() {
            let writer = self.writer(position);
            if writer != NONE {
                if previous != NONE {
                    self.builder.edge(previous, EdgeKind::WriteWrite, writer);
                }
                previous = writer;
            }
        }
    }

    /// The transaction that appended the element at `position`, or [`NONE`] if it aborted or does
    /// not exist.
    fn writer(&self, position: usize) -> Node {
        match self.order.get(position) {
            Some(number) if *number != NONE => {
                let append = self.appends[*number as usize];
                if append.outcome == Outcome::Failed {
                    NONE
                } else {
                    append.transaction
                }
            }
            _ => NONE,
        }
    }

    /// Judges the reads of one committed transaction at the key. Returns false if a read is not a
    /// prefix of the longest.
    fn reads_of(
        &mut self,
        key: KeyId,
        group: &[Entry],
        longest: &[ValueId],
        longest_reader: Node,
    ) -> bool {
        let reader = group[0].transaction;
        let mut is_sound = true;
        let mut last_read: Option<&[ValueId]> = None;
        let mut appends = false;
        self.own.clear();
        for (place, entry) in group.iter().enumerate() {
            deadline::look();
            let operation = self.operation(*entry);
            if operation.kind == MicroKind::Append {
                appends = true;
                if group.len() > 1 {
                    self.own.push(operation.value());
                }
                continue;
            }
            let list = self.elements(*entry);
            if group.len() > 1 {
                self.check_internal(key, &group[place + 1..], reader, last_read, list);
            }
            if longest.starts_with(list) {
                self.prefix_read(key, reader, list);
                if !appends && place == 0 && group.len() > 1 {
                    self.check_update(key, group, list);
                }
            } else {
                self.incompatible_read(key, reader, list, longest, longest_reader);
                is_sound = false;
            }
            last_read = Some(list);
            self.own.clear();
        }
        is_sound
    }

    /// Checks that a read shows what the same transaction read and appended before, and nothing
    /// that it appends later.
    fn check_internal(
        &mut self,
        key: KeyId,
        later: &[Entry],
        reader: Node,
        last_read: Option<&[ValueId]>,
        list: &[ValueId],
    ) {
        let is_consistent = match last_read {
            Some(last) => list.strip_prefix(last) == Some(self.own.as_slice()),
            None => list.ends_with(&self.own),
        };
        let early = later.iter().find_map(|entry| {
            deadline::look();
            let operation = self.operation(*entry);
            let is_early = operation.kind == MicroKind::Append && list.contains(&operation.value());
            is_early.then(|| operation.value())
        });
        if let Some(value) = early {
            self.findings.add_read(reader, key, value, Flaw::Future);
        }
        if !is_consistent {
            let evidence = Evidence::Contradiction {
                transaction: TransactionId(reader),
                key,
            };
            self.findings.add(Anomaly::Internal, evidence);
        }
    }

    /// Adds the edges of a read that is a prefix of the longest, and checks its elements.
    fn prefix_read(&mut self, key: KeyId, reader: Node, list: &[ValueId]) {
        let before = list
            .len()
            .checked_sub(1)
            .map_or(NONE, |last| self.writer(last));
        if before != NONE {
            self.builder.edge(before, EdgeKind::WriteRead, reader);
        }
        let after = self.writer(list.len());
        if after != NONE {
            self.builder.edge(reader, EdgeKind::ReadWrite, after);
        }
        self.check_uncommitted(key, reader, list);
    }

    /// Finds reads of aborted appends, and of lists that end with an intermediate append.
    fn check_uncommitted(&mut self, key: KeyId, reader: Node, list: &[ValueId]) {
        // Most keys have no aborted append, and the flag is cheaper than the loop.
        if self.has_aborted {
            for value in list {
                let number = self.numbers.get(*value);
                if number != NONE && self.appends[number as usize].outcome == Outcome::Failed {
                    let writer = TransactionId(self.appends[number as usize].transaction);
                    self.findings
                        .add_read(reader, key, *value, Flaw::Aborted(writer));
                    return;
                }
            }
        }
        let number = list.last().map_or(NONE, |last| self.numbers.get(*last));
        if number != NONE {
            let append = self.appends[number as usize];
            if !append.is_final && append.transaction != reader {
                let flaw = Flaw::Intermediate(TransactionId(append.transaction));
                self.findings.add_read(reader, key, append.value, flaw);
            }
        }
    }

    /// Finds two transactions that read the same version and then both appended.
    fn check_update(&mut self, key: KeyId, group: &[Entry], list: &[ValueId]) {
        if !group
            .iter()
            .any(|entry| self.operation(*entry).kind == MicroKind::Append)
        {
            return;
        }
        let updater = group[0].transaction;
        let slot = &mut self.updates[list.len()];
        if *slot == NONE {
            *slot = updater;
            return;
        }
        let (first, second) = (TransactionId(*slot), TransactionId(updater));
        let evidence = Evidence::Lost {
            first,
            second,
            key,
            seen: list.last().copied(),
        };
        self.findings.add(Anomaly::LostUpdate, evidence);
    }

    /// Reports a read that is not a prefix of the longest. It has no place in the order, but its
    /// elements are checked.
    fn incompatible_read(
        &mut self,
        key: KeyId,
        reader: Node,
        list: &[ValueId],
        longest: &[ValueId],
        longest_reader: Node,
    ) {
        let same = list
            .iter()
            .zip(longest)
            .take_while(|(one, other)| one == other)
            .count();
        let evidence = Evidence::Incompatible {
            first: TransactionId(longest_reader),
            second: TransactionId(reader),
            key,
            position: same,
        };
        self.findings.add(Anomaly::IncompatibleOrder, evidence);
        for value in &list[same..] {
            let number = self.numbers.get(*value);
            if number == NONE {
                self.findings.add_read(reader, key, *value, Flaw::Garbage);
            } else {
                self.took_effect[self.appends[number as usize].transaction as usize] = true;
            }
        }
        self.check_uncommitted(key, reader, list);
    }

    /// Stores the appends that no read shows. Only at the end is it known which unknown
    /// transactions took effect.
    fn store_unseen(&mut self, entries: &[Entry], longest: &[ValueId]) {
        let first_target = self.unseen.targets.len();
        for (append, is_seen) in self.appends.iter().zip(&self.is_seen) {
            let is_repeated =
                self.unseen.targets[first_target..].last() == Some(&append.transaction);
            if !is_seen && append.outcome != Outcome::Failed && !is_repeated {
                self.unseen.targets.push(append.transaction);
            }
        }
        let targets = first_target..self.unseen.targets.len();
        if targets.is_empty() {
            return;
        }
        let first_source = self.unseen.sources.len();
        let last_writer = (0..longest.len())
            .rev()
            .map(|position| self.writer(position))
            .find(|writer| *writer != NONE);
        self.unseen
            .sources
            .extend(last_writer.map(|writer| (writer, EdgeKind::WriteWrite)));
        for entry in entries {
            let operation = self.operation(*entry);
            let is_last_version = operation.kind == MicroKind::ReadList
                && self.transactions.outcome(entry.transaction) == Outcome::Ok
                && operation.list_length() == longest.len();
            if is_last_version {
                self.unseen
                    .sources
                    .push((entry.transaction, EdgeKind::ReadWrite));
            }
        }
        self.unseen
            .keys
            .push((first_source..self.unseen.sources.len(), targets));
    }

    fn connect_unseen(&mut self) {
        let mut targets = Vec::new();
        for (source_range, target_range) in &self.unseen.keys {
            deadline::look();
            targets.clear();
            let kept = &self.unseen.targets[target_range.clone()];
            targets.extend(
                kept.iter()
                    .copied()
                    .filter(|target| self.took_effect[*target as usize]),
            );
            let sources = &self.unseen.sources[source_range.clone()];
            let fan = Fan::new(&targets, sources.len(), self.builder);
            for (source, kind) in sources {
                // Targets are sorted, because appends are listed by transaction.
                let own = targets.binary_search(source).ok();
                fan.connect_others(*source, *kind, 0..targets.len(), self.builder, own);
                if own.is_some() && *kind == EdgeKind::ReadWrite {
                    // This transaction read the last version and appended. If another append had
                    // come first, the read would have missed it.
                    let kind = EdgeKind::ImpliedWriteWrite;
                    fan.connect_others(*source, kind, 0..targets.len(), self.builder, own);
                }
            }
        }
    }

    fn operation(&self, entry: Entry) -> &'a MicroOperation {
        self.transactions.operation(entry.operation)
    }

    fn elements(&self, entry: Entry) -> &'a [ValueId] {
        self.transactions.elements(self.operation(entry))
    }
}
