//! Infers the order of transactions that write and read registers.
//!
//! A read of a register shows one version and not those before it. So the order of versions is
//! inferred and only partly known. These rules hold for every store:
//!
//! * the initial state comes before every write;
//! * a transaction that read a version and then wrote the key made a later version;
//! * the last write of a transaction to a key is its version;
//!
//! * if two transactions wrote a key, and a reader saw the value of the first there and has seen
//!   the second elsewhere, the second wrote the key earlier. Otherwise the reader would have missed
//!   a write. A reader has seen a transaction if it read from it, or from one that has seen it.
//!
//! Another rule holds in stores that respect real time. If a transaction that used version 1
//! completed before one that used version 2 began, then version 1 is the earlier one. Edges of this
//! rule have kinds of their own and count only where real time counts. They find the stale reads of
//! stores that are serializable but not strictly. Elle has this rule as an option
//! (`linearizable-keys?`). Here it is always on, because it does not affect weaker levels.
//!
//! The order of all other versions stays open here. `whole_order` searches for it.

use super::anomaly::Anomaly;
use super::evidence::{Evidence, Findings, Flaw};
use super::explain::Unjudgeable;
use super::fan::Fan;
use super::graph::{EdgeKind, GraphBuilder, Node};
use super::keys::{Entry, KeyIndex, NONE, ValueNumbers};
use super::past::Pasts;
use super::register_order::RegisterOrder;
use super::transactions::{
    KeyId, MicroKind, MicroOperation, NEVER, NIL, TransactionId, Transactions, ValueId, index_u32,
};
use crate::deadline;
use crate::history::Outcome;

/// A write to the current key.
#[derive(Clone, Copy)]
struct Write {
    transaction: Node,
    /// Whether this is the last write of its transaction to the key.
    is_final: bool,
}

/// A read of the current key by a transaction that had not used the key before.
#[derive(Clone, Copy)]
struct Read {
    value: ValueId,
    /// The transaction that wrote the value, or [`NONE`] for the initial state.
    writer: Node,
    reader: Node,
    /// Whether the reader also wrote the key.
    updates: bool,
}

/// A version of the current key, and the time in which it was used.
#[derive(Clone, Copy)]
struct Version {
    writer: Node,
    /// The first completion of a transaction that wrote or read it.
    first_completed: u64,
    /// The last invocation of a transaction that wrote or read it.
    last_invoked: u64,
}

/// Builds the graph key by key. The buffers are shared by all keys.
struct Inference<'a> {
    transactions: &'a Transactions,
    builder: &'a mut GraphBuilder,
    findings: &'a mut Findings,
    /// Whether each transaction took effect: it committed, or its outcome is unknown and a read
    /// shows it.
    took_effect: Vec<bool>,
    numbers: ValueNumbers,
    writes: Vec<Write>,
    reads: Vec<Read>,
    /// For each micro-operation that reads a version written by another transaction, that
    /// transaction.
    sources: Vec<Node>,
}

/// Adds the dependencies between transactions to the graph, and anomalies without a cycle to the
/// findings.
pub(super) fn infer<'a>(
    transactions: &'a Transactions,
    builder: &mut GraphBuilder,
    findings: &mut Findings,
) -> Result<RegisterOrder<'a>, Unjudgeable> {
    let index = KeyIndex::new(transactions);
    let mut inference = Inference {
        transactions,
        builder,
        findings,
        took_effect: transactions.committed(),
        numbers: ValueNumbers::default(),
        writes: Vec::new(),
        reads: Vec::new(),
        sources: vec![NONE; transactions.all_operations().len()],
    };
    let keys = || (0..index_u32(transactions.key_count())).map(KeyId);
    // Before the first edge it must be known for all keys which unknown transactions took effect.
    for key in keys() {
        inference.number_writes(key, index.of(key))?;
        inference.mark_seen(index.of(key));
    }
    for key in keys() {
        inference.number_writes(key, index.of(key))?;
        inference.collect_reads(key, index.of(key));
        inference.connect(key);
    }
    let implied = inference.connect_implied();
    Ok(RegisterOrder::new(transactions, implied))
}

impl Inference<'_> {
    fn number_writes(&mut self, key: KeyId, entries: &[Entry]) -> Result<(), Unjudgeable> {
        let operations = self.transactions.all_operations();
        let is_write =
            |entry: &&Entry| operations[entry.operation as usize].kind == MicroKind::Write;
        let writes = entries.iter().filter(is_write);
        self.numbers.prepare(
            writes
                .clone()
                .map(|entry| operations[entry.operation as usize].value()),
        );
        self.writes.clear();
        for (number, entry) in (0..).zip(writes) {
            let value = operations[entry.operation as usize].value();
            if let Some(previous) = self.numbers.insert(value, number) {
                return Err(Unjudgeable::RepeatedValue {
                    first: TransactionId(self.writes[previous as usize].transaction),
                    second: TransactionId(entry.transaction),
                    key,
                    value,
                });
            }
            if let Some(last) = self.writes.last_mut()
                && last.transaction == entry.transaction
            {
                last.is_final = false;
            }
            self.writes.push(Write {
                transaction: entry.transaction,
                is_final: true,
            });
        }
        let is_list = |entry: &&Entry| {
            matches!(
                operations[entry.operation as usize].kind,
                MicroKind::Append | MicroKind::ReadList
            )
        };
        match entries.iter().find(is_list) {
            Some(entry) => Err(Unjudgeable::WrongKind {
                transaction: TransactionId(entry.transaction),
                key,
            }),
            None => Ok(()),
        }
    }

    fn mark_seen(&mut self, entries: &[Entry]) {
        for entry in entries {
            let operation = self.operation(*entry);
            if operation.kind == MicroKind::ReadValue
                && self.transactions.outcome(entry.transaction) == Outcome::Ok
            {
                let number = self.numbers.get(operation.value());
                if number != NONE {
                    self.took_effect[self.writes[number as usize].transaction as usize] = true;
                }
            }
        }
    }

    fn collect_reads(&mut self, key: KeyId, entries: &[Entry]) {
        self.reads.clear();
        for group in entries.chunk_by(|first, second| first.transaction == second.transaction) {
            deadline::look();
            if self.transactions.outcome(group[0].transaction) == Outcome::Ok {
                self.reads_of(key, group);
            }
        }
    }

    /// Judges the reads of one committed transaction at the key.
    fn reads_of(&mut self, key: KeyId, group: &[Entry]) {
        let reader = group[0].transaction;
        let last_write = group
            .iter()
            .rposition(|entry| self.operation(*entry).kind == MicroKind::Write);
        let mut known: Option<ValueId> = None;
        for (place, entry) in group.iter().enumerate() {
            let operation = *self.operation(*entry);
            if operation.kind == MicroKind::ReadValue && known != Some(operation.value()) {
                let source = self.source(key, reader, operation.value());
                let is_own = source.is_some_and(|writer| writer == reader);
                let is_later = |entry: &Entry| {
                    deadline::look();
                    let later = self.operation(*entry);
                    later.kind == MicroKind::Write && later.value() == operation.value()
                };
                if is_own && group[place + 1..].iter().any(is_later) {
                    self.findings
                        .add_read(reader, key, operation.value(), Flaw::Future);
                } else if known.is_some() || is_own {
                    // The transaction read another value before, or a value that it had
                    // overwritten.
                    let evidence = Evidence::Contradiction {
                        transaction: TransactionId(reader),
                        key,
                    };
                    self.findings.add(Anomaly::Internal, evidence);
                    // Levels that allow this still forbid cycles of write and read dependencies.
                    if let Some(writer) = source.filter(|writer| *writer != NONE) {
                        self.builder.edge(writer, EdgeKind::WriteRead, reader);
                        if last_write > Some(place) {
                            self.builder.edge(writer, EdgeKind::WriteWrite, reader);
                        }
                    }
                } else if let Some(writer) = source {
                    let updates = last_write.is_some();
                    let value = operation.value();
                    self.sources[entry.operation as usize] = writer;
                    self.reads.push(Read {
                        value,
                        writer,
                        reader,
                        updates,
                    });
                }
            }
            known = Some(operation.value());
        }
    }

    /// Returns the transaction that wrote `value`, or [`NONE`] for the initial state. Returns
    /// `None` if the value is not a committed version, and reports that.
    fn source(&mut self, key: KeyId, reader: Node, value: ValueId) -> Option<Node> {
        if value == NIL {
            return Some(NONE);
        }
        let number = self.numbers.get(value);
        if number == NONE {
            self.findings.add_read(reader, key, value, Flaw::Garbage);
            return None;
        }
        let write = self.writes[number as usize];
        let writer = TransactionId(write.transaction);
        if self.transactions.outcome(write.transaction) == Outcome::Failed {
            self.findings
                .add_read(reader, key, value, Flaw::Aborted(writer));
            return None;
        }
        if !write.is_final && write.transaction != reader {
            self.findings
                .add_read(reader, key, value, Flaw::Intermediate(writer));
        }
        Some(write.transaction)
    }

    /// Adds the edges of the current key.
    fn connect(&mut self, key: KeyId) {
        self.reads.sort_by_key(|read| (read.writer, read.reader));
        let mut versions = self.written_versions();
        let reads = std::mem::take(&mut self.reads);
        for group in reads.chunk_by(|first, second| first.writer == second.writer) {
            if group[0].writer == NONE {
                self.connect_initial(group, &versions);
            } else {
                self.connect_readers(group);
                self.stamp(group, &mut versions);
            }
            self.check_updates(key, group);
        }
        self.connect_timed(&reads, versions);
        self.reads = reads;
    }

    /// Returns one version for each transaction that wrote the key and took effect, sorted by
    /// transaction.
    fn written_versions(&self) -> Vec<Version> {
        let mut versions: Vec<Version> = Vec::new();
        for write in &self.writes {
            let is_new = versions
                .last()
                .is_none_or(|version| version.writer != write.transaction);
            if is_new && self.took_effect[write.transaction as usize] {
                let span = self.transactions.spans()[write.transaction as usize];
                let first_completed = if span.outcome == Outcome::Ok {
                    span.completed
                } else {
                    NEVER
                };
                versions.push(Version {
                    writer: write.transaction,
                    first_completed,
                    last_invoked: span.invoked,
                });
            }
        }
        versions
    }

    /// Readers of the initial state come before all writers.
    fn connect_initial(&mut self, readers: &[Read], versions: &[Version]) {
        let writers: Vec<Node> = versions.iter().map(|version| version.writer).collect();
        self.connect_all(readers, &writers, EdgeKind::ReadWrite);
        // A reader that also wrote the key did so first. Otherwise it would have missed the other
        // write.
        let updaters: Vec<Read> = readers
            .iter()
            .copied()
            .filter(|read| read.updates)
            .collect();
        self.connect_all(&updaters, &writers, EdgeKind::ImpliedWriteWrite);
    }

    /// Orders writes by what readers saw of both writers. If a transaction read key `k` from `A`
    /// and has seen `B`, and `B` wrote `k` as well, then `B` wrote `k` before `A`. Otherwise the
    /// reader would have missed a write of `B`.
    fn connect_implied(&mut self) -> Vec<(Node, Node, KeyId)> {
        let transactions = self.transactions;
        let operations = transactions.all_operations();
        let mut implied = Vec::new();
        let mut pasts = Pasts::among(transactions.len());
        let writers = &self.sources;
        let sources = |reader: Node| {
            let range = transactions.operation_range(TransactionId(reader));
            let sources = range.map(move |place| (place, writers[place]));
            sources
                .filter(|(_, writer)| *writer != NONE)
                .take(MOST_SOURCES)
        };
        for reader in 0..index_u32(transactions.len()) {
            let seen = pasts.of(reader, |reader, found| {
                sources(reader).for_each(|(_, writer)| found(writer));
            });
            for (place, writer) in sources(reader) {
                let key = operations[place].key;
                for other in seen.iter().copied() {
                    deadline::look();
                    if other != writer && wrote(transactions, other, key) {
                        implied.push((other, writer, key));
                    }
                }
            }
        }
        implied.sort_unstable();
        implied.dedup();
        for (first, second, _) in &implied {
            self.builder
                .edge(*first, EdgeKind::ImpliedWriteWrite, *second);
        }
        implied
    }

    /// A writer comes before the readers of its version, and these come before those of them who
    /// overwrote it.
    fn connect_readers(&mut self, readers: &[Read]) {
        let updaters: Vec<Node> = readers
            .iter()
            .filter(|read| read.updates)
            .map(|read| read.reader)
            .collect();
        for read in readers {
            self.builder
                .edge(read.writer, EdgeKind::WriteRead, read.reader);
            if read.updates {
                self.builder
                    .edge(read.writer, EdgeKind::WriteWrite, read.reader);
            }
        }
        self.connect_all(readers, &updaters, EdgeKind::ReadWrite);
    }

    /// Connects each reader with each of the sorted writers except itself.
    fn connect_all(&mut self, readers: &[Read], writers: &[Node], kind: EdgeKind) {
        let fan = Fan::new(writers, readers.len(), self.builder);
        for read in readers {
            let own = writers.binary_search(&read.reader).ok();
            fan.connect_others(read.reader, kind, 0..writers.len(), self.builder, own);
        }
    }

    /// Finds transactions that read the same version and then all wrote.
    fn check_updates(&mut self, key: KeyId, readers: &[Read]) {
        let mut updaters = readers.iter().filter(|read| read.updates);
        let Some(first) = updaters.next() else { return };
        for second in updaters {
            let evidence = Evidence::Lost {
                first: TransactionId(first.reader),
                second: TransactionId(second.reader),
                key,
                seen: (first.value != NIL).then_some(first.value),
            };
            self.findings.add(Anomaly::LostUpdate, evidence);
        }
    }

    /// Includes the readers of a version in its `first_completed` and `last_invoked`.
    fn stamp(&self, readers: &[Read], versions: &mut [Version]) {
        let Ok(place) = versions.binary_search_by_key(&readers[0].writer, |version| version.writer)
        else {
            return;
        };
        for read in readers {
            let span = self.transactions.spans()[read.reader as usize];
            versions[place].first_completed = versions[place].first_completed.min(span.completed);
            versions[place].last_invoked = versions[place].last_invoked.max(span.invoked);
        }
    }

    /// Adds the edges of real time: the writer and the readers of a version come before the writer
    /// of each version that was first used later. `reads` are sorted by writer.
    fn connect_timed(&mut self, reads: &[Read], mut versions: Vec<Version>) {
        versions.sort_by_key(|version| (version.last_invoked, version.writer));
        let writers: Vec<Node> = versions.iter().map(|version| version.writer).collect();
        // The position of each writer, to exclude it from its own range.
        let mut places: Vec<(Node, usize)> = writers.iter().copied().zip(0..).collect();
        places.sort_unstable();
        let place_of = |writer: Node| {
            let found = places.binary_search_by_key(&writer, |(writer, _)| *writer);
            found.ok().map(|found| places[found].1)
        };
        let fan = Fan::new(&writers, reads.len() + versions.len(), self.builder);
        for (place, version) in versions.iter().enumerate() {
            deadline::look();
            let later =
                versions.partition_point(|other| other.last_invoked <= version.first_completed);
            let range = later..versions.len();
            let kind = EdgeKind::TimedWriteWrite;
            fan.connect_others(
                version.writer,
                kind,
                range.clone(),
                self.builder,
                Some(place),
            );
            let kind = EdgeKind::TimedReadWrite;
            let first = reads.partition_point(|read| read.writer < version.writer);
            for read in reads[first..]
                .iter()
                .take_while(|read| read.writer == version.writer)
            {
                let mut cuts = [Some(place), place_of(read.reader)];
                cuts.sort_unstable();
                let mut start = range.start;
                for cut in cuts.into_iter().flatten().filter(|cut| range.contains(cut)) {
                    fan.connect(read.reader, kind, start..cut, self.builder);
                    start = cut + 1;
                }
                fan.connect(read.reader, kind, start..range.end, self.builder);
            }
        }
    }

    fn operation(&self, entry: Entry) -> &MicroOperation {
        self.transactions.operation(entry.operation)
    }
}

/// Most reads of one transaction that are compared with what it has seen.
const MOST_SOURCES: usize = 64;

/// Whether a transaction wrote to a key.
fn wrote(transactions: &Transactions, writer: Node, key: KeyId) -> bool {
    let operations = transactions.operations(TransactionId(writer)).iter();
    let mut writes = operations.filter(|operation| operation.kind == MicroKind::Write);
    writes.any(|write| write.key == key)
}
