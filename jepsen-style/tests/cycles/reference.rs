//! A slow reference that derives the same verdicts from definitions, for histories of a few
//! transactions.
//!
//! It has two independent parts. *Orders* tries all orders of the transactions and checks whether
//! each read is right. This is the definition of serializability and needs no graph. *Pairs*
//! derives every dependency between two transactions from its definition, walks every simple cycle,
//! and classifies it by the best edges that it can use. The histories come from simulated stores
//! and are then changed at random.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;
use quorate_jepsen_style::check::Verdict;
use quorate_jepsen_style::check::cycles::*;
use quorate_jepsen_style::history::Outcome;

use crate::generate::{Dice, Shape, Store, Workload, generate};

#[derive(Clone, Debug, PartialEq)]
enum Micro {
    Write(u32, ValueId),
    /// A list. A register is a list of its one value, or an empty list for the initial state.
    Read(u32, Vec<ValueId>),
}

#[derive(Clone, Debug)]
struct Small {
    span: Span,
    steps: Vec<Micro>,
}

#[derive(Clone, Debug)]
struct History {
    workload: Workload,
    transactions: Vec<Small>,
}

impl History {
    fn generate(seed: u64, workload: Workload, store: Store) -> Self {
        let shape = Shape {
            processes: 3,
            operations: 3,
            keys: 2,
            writes_per_key: 5,
            failed_per_mille: 50,
            unknown_per_mille: 100,
            ..Shape::usual(workload, 6)
        };
        let packed = generate(seed, store, &shape);
        let transactions = (0..).map(TransactionId).take(packed.len()).map(|id| Small {
            span: packed.span(id),
            steps: packed
                .operations(id)
                .iter()
                .map(|step| Self::micro(&packed, step))
                .collect(),
        });
        Self {
            workload,
            transactions: transactions.collect(),
        }
    }

    fn micro(packed: &Transactions, step: &MicroOperation) -> Micro {
        match step.kind {
            MicroKind::Append | MicroKind::Write => Micro::Write(step.key.0, step.value()),
            MicroKind::ReadList => Micro::Read(step.key.0, packed.elements(step).to_vec()),
            MicroKind::ReadValue if step.value() == NIL => Micro::Read(step.key.0, vec![]),
            MicroKind::ReadValue => Micro::Read(step.key.0, vec![step.value()]),
        }
    }

    fn packed(&self) -> Transactions {
        let mut packed = Transactions::default();
        for transaction in &self.transactions {
            for step in &transaction.steps {
                match (step, self.workload) {
                    (Micro::Write(key, value), Workload::ListAppend) => {
                        packed.append(KeyId(*key), *value);
                    }
                    (Micro::Write(key, value), Workload::Register) => {
                        packed.write(KeyId(*key), *value);
                    }
                    (Micro::Read(key, list), Workload::ListAppend) => {
                        packed.read_list(KeyId(*key), list);
                    }
                    (Micro::Read(key, list), Workload::Register) => {
                        packed.read_value(KeyId(*key), list.first().copied().unwrap_or(NIL));
                    }
                }
            }
            packed.finish(transaction.span);
        }
        packed
    }

    /// Changes the result of a read, or the outcome or time of a transaction. The history can still
    /// be judged.
    fn change(&mut self, dice: &mut Dice) {
        let count = self.transactions.len();
        let number = dice.below(count);
        let (kind, place) = (dice.below(6), dice.below(4));
        let values: Vec<ValueId> = (1..6).collect();
        let extra = values[dice.below(values.len())];
        let workload = self.workload;
        let transaction = &mut self.transactions[number];
        match kind {
            4 if transaction.span.outcome == Outcome::Ok => {
                transaction.span.outcome = [Outcome::Failed, Outcome::Unknown][place % 2];
                transaction
                    .steps
                    .retain(|step| matches!(step, Micro::Write(..)));
            }
            4 => {}
            5 => transaction.span.invoked = transaction.span.invoked.saturating_sub(place as u64),
            _ => {
                let reads = transaction.steps.iter_mut().filter_map(|step| match step {
                    Micro::Read(_, list) => Some(list),
                    Micro::Write(..) => None,
                });
                let Some(list) = reads.take(1 + place).last() else {
                    return;
                };
                match (kind, workload) {
                    (0 | 1, _) => {
                        list.pop();
                    }
                    (2, Workload::ListAppend) => list.push(extra),
                    (_, Workload::ListAppend) if list.len() > 1 => list.swap(0, 1),
                    (_, Workload::ListAppend) => {}
                    (_, Workload::Register) => *list = vec![extra],
                }
            }
        }
    }

    fn outcome(&self, id: usize) -> Outcome {
        self.transactions[id].span.outcome
    }

    fn writes(&self, id: usize) -> impl DoubleEndedIterator<Item = (u32, ValueId)> {
        self.transactions[id]
            .steps
            .iter()
            .filter_map(|step| match step {
                Micro::Write(key, value) => Some((*key, *value)),
                Micro::Read(..) => None,
            })
    }

    fn reads(&self, id: usize) -> Vec<(u32, &[ValueId])> {
        let steps = self.transactions[id]
            .steps
            .iter()
            .filter(|_| self.outcome(id) == Outcome::Ok);
        steps
            .filter_map(|step| match step {
                Micro::Read(key, list) => Some((*key, list.as_slice())),
                Micro::Write(..) => None,
            })
            .collect()
    }

    fn writer(&self, key: u32, value: ValueId) -> Option<usize> {
        (0..self.transactions.len()).find(|id| self.writes(*id).any(|write| write == (key, value)))
    }

    /// Whether the transaction committed, or has an unknown outcome and a committed read shows it.
    fn took_effect(&self, id: usize) -> bool {
        let seen = || {
            self.writes(id).any(|(key, value)| {
                (0..self.transactions.len()).any(|reader| {
                    self.reads(reader)
                        .iter()
                        .any(|(at, list)| *at == key && list.contains(&value))
                })
            })
        };
        match self.outcome(id) {
            Outcome::Ok => true,
            Outcome::Failed => false,
            Outcome::Unknown => seen(),
        }
    }

    fn before_in_time(&self, first: usize, second: usize) -> bool {
        let (first, second) = (
            &self.transactions[first].span,
            &self.transactions[second].span,
        );
        first.outcome == Outcome::Ok && first.completed < second.invoked
    }

    fn before_in_process(&self, first: usize, second: usize) -> bool {
        let (one, other) = (
            &self.transactions[first].span,
            &self.transactions[second].span,
        );
        one.process == other.process && self.before_in_time(first, second)
    }
}

// Orders.

/// Whether some order of the transactions keeps the given order and makes each read right.
fn has_order(history: &History, keeps: &dyn Fn(usize, usize) -> bool) -> bool {
    let all = 0..history.transactions.len();
    let committed: Vec<usize> = all
        .clone()
        .filter(|id| history.outcome(*id) == Outcome::Ok)
        .collect();
    let unknown: Vec<usize> = all
        .filter(|id| history.outcome(*id) == Outcome::Unknown)
        .collect();
    (0..1_u32 << unknown.len()).any(|chosen| {
        let extra = unknown
            .iter()
            .enumerate()
            .filter(|(bit, _)| chosen >> bit & 1 == 1)
            .map(|(_, id)| *id);
        let left: BTreeSet<usize> = committed.iter().copied().chain(extra).collect();
        can_finish(history, &left, &BTreeMap::new(), keeps)
    })
}

fn can_finish(
    history: &History,
    left: &BTreeSet<usize>,
    state: &BTreeMap<u32, Vec<ValueId>>,
    keeps: &dyn Fn(usize, usize) -> bool,
) -> bool {
    left.is_empty()
        || left.iter().any(|next| {
            if left.iter().any(|other| keeps(*other, *next)) {
                return false;
            }
            let Some(after) = run(history, *next, state) else {
                return false;
            };
            let mut rest = left.clone();
            rest.remove(next);
            can_finish(history, &rest, &after, keeps)
        })
}

/// Returns the state after a transaction, or `None` if one of its reads is wrong.
fn run(
    history: &History,
    id: usize,
    state: &BTreeMap<u32, Vec<ValueId>>,
) -> Option<BTreeMap<u32, Vec<ValueId>>> {
    let mut state = state.clone();
    for step in &history.transactions[id].steps {
        match step {
            Micro::Write(key, value) => {
                let list = state.entry(*key).or_default();
                if history.workload == Workload::Register {
                    list.clear();
                }
                list.push(*value);
            }
            Micro::Read(key, list) => {
                let now = state.get(key).map_or(&[][..], Vec::as_slice);
                if history.outcome(id) == Outcome::Ok && list != now {
                    return None;
                }
            }
        }
    }
    Some(state)
}

// Pairs.

/// The dependencies between two transactions.
#[derive(Clone, Copy, Default)]
struct Pair {
    write: bool,
    read: bool,
    anti: bool,
    process: bool,
    time: bool,
    timed_write: bool,
    timed_anti: bool,
    /// A write dependency. Its opposite would close a cycle with one anti-dependency.
    implied: bool,
}

/// The longest list that a committed transaction read.
fn longest(history: &History, key: u32) -> Vec<ValueId> {
    let reads = (0..history.transactions.len()).flat_map(|id| history.reads(id));
    let mut best: &[ValueId] = &[];
    for (at, list) in reads {
        if at == key && list.len() > best.len() {
            best = list;
        }
    }
    best.to_vec()
}

fn append_pair(history: &History, first: usize, second: usize) -> Pair {
    let mut pair = Pair::default();
    for key in 0..8 {
        let order = longest(history, key);
        let place = |value: &ValueId| {
            order
                .iter()
                .position(|other| other == value)
                .unwrap_or(usize::MAX)
        };
        let places = |id| {
            history
                .writes(id)
                .filter(|(at, _)| *at == key)
                .map(|(_, value)| place(&value))
                .collect()
        };
        let (ours, theirs): (Vec<usize>, Vec<usize>) = (places(first), places(second));
        pair.write |= ours
            .iter()
            .any(|one| theirs.iter().any(|other| one < other));
        let reads = |id| {
            history
                .reads(id)
                .into_iter()
                .filter(|(at, _)| *at == key)
                .map(|(_, list)| list)
        };
        pair.read |= reads(second).any(|list| {
            list.last()
                .is_some_and(|last| history.writer(key, *last) == Some(first))
        });
        pair.anti |= reads(first).any(|list| theirs.iter().any(|other| *other >= list.len()));
        pair.implied |= reads(first).any(|list| list == order.as_slice())
            && ours.contains(&usize::MAX)
            && theirs.contains(&usize::MAX);
    }
    pair
}

/// The first uses of keys that are reads.
fn external(history: &History, id: usize) -> Vec<(u32, Option<ValueId>)> {
    let steps = &history.transactions[id].steps;
    let mut touched = BTreeSet::new();
    let mut reads = Vec::new();
    for step in steps.iter().filter(|_| history.outcome(id) == Outcome::Ok) {
        match step {
            Micro::Read(key, list) if touched.insert(*key) => {
                reads.push((*key, list.first().copied()));
            }
            Micro::Write(key, _) | Micro::Read(key, _) => {
                touched.insert(*key);
            }
        }
    }
    reads
}

/// The writer of the version that an external read saw, if that version has a place in the order.
fn source(history: &History, reader: usize, key: u32, value: Option<ValueId>) -> Option<usize> {
    let writer = history.writer(key, value?)?;
    (writer != reader && history.outcome(writer) != Outcome::Failed).then_some(writer)
}

/// The writer and the readers of a version.
fn observers(history: &History, writer: usize, key: u32) -> Vec<usize> {
    let readers = (0..history.transactions.len()).filter(|reader| {
        external(history, *reader)
            .into_iter()
            .any(|(at, value)| at == key && source(history, *reader, key, value) == Some(writer))
    });
    readers.chain([writer]).collect()
}

/// Whether a transaction read from `other`, or from a transaction that has seen it.
fn has_seen(history: &History, reader: usize, other: usize) -> bool {
    let mut seen = vec![reader];
    let mut next = 0;
    while let Some(&one) = seen.get(next) {
        let reads = external(history, one).into_iter();
        for writer in reads.filter_map(|(key, value)| source(history, one, key, value)) {
            if !seen.contains(&writer) {
                seen.push(writer);
            }
        }
        next += 1;
    }
    seen[1..].contains(&other)
}

fn register_pair(history: &History, first: usize, second: usize) -> Pair {
    let mut pair = Pair::default();
    let writes = |id: usize, key: u32| history.writes(id).any(|(at, _)| at == key);
    let timed = |key: u32, one: usize, other: usize| {
        let earlier = observers(history, one, key);
        let later = observers(history, other, key);
        one != other
            && earlier.iter().any(|one| {
                later
                    .iter()
                    .any(|other| history.before_in_time(*one, *other))
            })
    };
    let steps = &history.transactions[second].steps;
    for (place, step) in steps.iter().enumerate() {
        if let Micro::Read(key, list) = step
            && history.outcome(second) == Outcome::Ok
            && source(history, second, *key, list.first().copied()) == Some(first)
        {
            pair.read = true;
            pair.write |= steps[place..]
                .iter()
                .any(|later| matches!(later, Micro::Write(at, _) if at == key));
        }
    }
    for (key, value) in external(history, first) {
        if !writes(second, key) {
            continue;
        }
        let seen = source(history, first, key, value);
        let Some(seen) = seen else {
            pair.anti |= value.is_none();
            continue;
        };
        let also = external(history, second)
            .into_iter()
            .any(|(at, other)| (at, other) == (key, value));
        pair.anti |= also;
        pair.timed_anti |= timed(key, seen, second);
    }
    for key in (0..8).filter(|key| writes(first, *key) && writes(second, *key)) {
        pair.timed_write |= timed(key, first, second);
        let read_initial = external(history, first).contains(&(key, None));
        let saw_both = |reader: usize| {
            let mut reads = external(history, reader).into_iter();
            let is_second = |(at, value)| source(history, reader, at, value) == Some(second);
            reads.any(|read| read.0 == key && is_second(read)) && has_seen(history, reader, first)
        };
        pair.implied |= read_initial || (0..history.transactions.len()).any(saw_both);
    }
    pair
}

/// Whether the reason for an edge is true by the definitions.
fn is_true(history: &History, first: usize, reason: Reason, second: usize) -> bool {
    let wrote = |id: usize, key: KeyId, value: ValueId| {
        history.writes(id).any(|write| write == (key.0, value))
    };
    let read = |id: usize, key: KeyId, value: Option<ValueId>| {
        let mut reads = history.reads(id).into_iter();
        reads.any(|(at, list)| at == key.0 && list.last().copied() == value)
    };
    // The position of a value in the order that reads show, or the greatest number.
    let place = |key: KeyId, value: ValueId| {
        let order = longest(history, key.0);
        let found = order.iter().position(|other| *other == value);
        found.unwrap_or(usize::MAX)
    };
    // Whether a transaction read the version that a value belongs to.
    let read_version = |id: usize, key: KeyId, value: Option<ValueId>| {
        let mut reads = history
            .reads(id)
            .into_iter()
            .map(|(at, list)| (at, list.first().copied()));
        let writer = |value: Option<ValueId>| value.map(|value| history.writer(key.0, value));
        reads.any(|(at, other)| at == key.0 && writer(other) == writer(value))
    };
    match reason {
        Reason::SameProcess { process } => {
            history.before_in_process(first, second)
                && history.transactions[first].span.process == process
        }
        Reason::CompletedBefore { completed, invoked } => {
            history.before_in_time(first, second)
                && completed == history.transactions[first].span.completed
                && invoked == history.transactions[second].span.invoked
        }
        Reason::Read { key, value } => wrote(first, key, value) && read(second, key, Some(value)),
        Reason::Overwrote {
            key,
            before,
            after,
            known,
        } => {
            let is_known = match known {
                KnownFrom::Observation => {
                    place(key, before) < place(key, after) && place(key, after) != usize::MAX
                }
                KnownFrom::NeverSeen => {
                    place(key, before) != usize::MAX && place(key, after) == usize::MAX
                }
                KnownFrom::ReadBeforeWrite => read_version(second, key, Some(before)),
                KnownFrom::RealTime => register_pair(history, first, second).timed_write,
                KnownFrom::NoMissedWrite => match history.workload {
                    Workload::ListAppend => append_pair(history, first, second).implied,
                    Workload::Register => register_pair(history, first, second).implied,
                },
            };
            wrote(first, key, before) && wrote(second, key, after) && is_known
        }
        Reason::Missed {
            key,
            seen,
            missed,
            known,
        } => {
            let after_seen = seen.map_or(0, |seen| place(key, seen).saturating_add(1));
            let is_known = match known {
                KnownFrom::Observation => {
                    after_seen <= place(key, missed) && place(key, missed) != usize::MAX
                }
                KnownFrom::NeverSeen => place(key, missed) == usize::MAX,
                KnownFrom::ReadBeforeWrite => seen.is_none() || read_version(second, key, seen),
                KnownFrom::RealTime => register_pair(history, first, second).timed_anti,
                KnownFrom::NoMissedWrite => false,
            };
            read(first, key, seen) && wrote(second, key, missed) && is_known
        }
    }
}

/// Finds an edge with a wrong reason.
fn edge_with_wrong_reason(history: &History, findings: &Findings) -> Option<Step> {
    let found = findings.anomalies().values();
    let cycles = found
        .flat_map(|found| &found.examples)
        .filter_map(|evidence| match evidence {
            Evidence::Cycle(steps) => Some(steps),
            _ => None,
        });
    let mut edges = cycles.flat_map(|steps| {
        let next = steps.iter().cycle().skip(1);
        steps.iter().zip(next)
    });
    let wrong = edges.find(|(step, next)| {
        let (first, second) = (step.transaction.index(), next.transaction.index());
        !is_true(history, first, step.reason, second)
    });
    wrong.map(|(step, _)| *step)
}

/// Transaction 4 reads a list that is not a prefix of the longest, and then one that is. Only the
/// second read makes an edge.
#[test]
fn no_edge_comes_from_a_read_without_a_place_in_the_order() {
    let history = changed_history(12_433_074_139_741_266_050, Workload::ListAppend, 2);
    let findings = findings(&history).expect("it can be judged");
    let stray = Anomaly::IncompatibleOrder;
    assert!(findings.anomalies().contains_key(&stray), "{findings:?}");
    assert_eq!(edge_with_wrong_reason(&history, &findings), None);
}

/// The worst kind of cycle in each layer.
fn worst_cycles(history: &History) -> BTreeMap<Layer, CycleKind> {
    let nodes: Vec<usize> = (0..history.transactions.len())
        .filter(|id| history.took_effect(*id))
        .collect();
    let pair = |first: usize, second: usize| Pair {
        process: history.before_in_process(first, second),
        time: history.before_in_time(first, second),
        ..match history.workload {
            Workload::ListAppend => append_pair(history, first, second),
            Workload::Register => register_pair(history, first, second),
        }
    };
    let pairs: BTreeMap<(usize, usize), Pair> = nodes
        .iter()
        .flat_map(|first| nodes.iter().map(move |second| (*first, *second)))
        .filter(|(first, second)| first != second)
        .map(|(first, second)| ((first, second), pair(first, second)))
        .collect();
    let mut worst = BTreeMap::new();
    for start in &nodes {
        walk(&pairs, &nodes, &mut vec![*start], &mut worst);
    }
    worst
}

/// Walks every simple cycle that starts at its smallest node.
fn walk(
    pairs: &BTreeMap<(usize, usize), Pair>,
    nodes: &[usize],
    path: &mut Vec<usize>,
    worst: &mut BTreeMap<Layer, CycleKind>,
) {
    let start = path[0];
    for next in nodes.iter().filter(|next| **next > start) {
        if !path.contains(next) {
            path.push(*next);
            for layer in Layer::ALL {
                if let Some(kind) = judge_cycle(pairs, path, layer) {
                    worst
                        .entry(layer)
                        .and_modify(|worst| *worst = kind.min(*worst))
                        .or_insert(kind);
                }
            }
            walk(pairs, nodes, path, worst);
            path.pop();
        }
    }
}

/// The kind of a cycle. It uses an anti-dependency only where no other edge exists.
fn judge_cycle(
    pairs: &BTreeMap<(usize, usize), Pair>,
    path: &[usize],
    layer: Layer,
) -> Option<CycleKind> {
    let mut is_anti = Vec::new();
    let (mut reads, mut implied) = (false, false);
    for place in 0..path.len() {
        let pair = pairs[&(path[place], path[(place + 1) % path.len()])];
        let by_order = layer >= Layer::Process && pair.process
            || layer == Layer::RealTime && (pair.time || pair.timed_write);
        let anti = pair.anti || layer == Layer::RealTime && pair.timed_anti;
        if !(pair.write || by_order || pair.read || pair.implied || anti) {
            return None;
        }
        reads |= !pair.write && !by_order && pair.read;
        implied |= !pair.write && !by_order && !pair.read && pair.implied;
        is_anti.push(!pair.write && !by_order && !pair.read && !pair.implied);
    }
    let adjacent = (0..path.len()).any(|place| is_anti[place] && is_anti[(place + 1) % path.len()]);
    Some(match is_anti.iter().filter(|anti| **anti).count() {
        0 if implied => CycleKind::GSingle,
        0 if !reads => CycleKind::G0,
        0 => CycleKind::G1c,
        1 => CycleKind::GSingle,
        _ if !adjacent => CycleKind::GNonadjacent,
        _ => CycleKind::G2Item,
    })
}

/// Anomalies without a cycle, by their definitions.
fn plain_anomalies(history: &History) -> BTreeSet<Anomaly> {
    let mut found = BTreeSet::new();
    for reader in 0..history.transactions.len() {
        for (key, list) in history.reads(reader) {
            found.extend(anomalies_of_read(history, reader, key, list));
        }
        if history.outcome(reader) == Outcome::Ok {
            found.extend(own_anomalies(history, reader));
        }
        for other in 0..reader {
            if lost_update(history, reader, other) {
                found.insert(Anomaly::LostUpdate);
            }
        }
    }
    found
}

fn anomalies_of_read(history: &History, reader: usize, key: u32, list: &[ValueId]) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let writers: Vec<Option<usize>> = list
        .iter()
        .map(|value| history.writer(key, *value))
        .collect();
    if writers.contains(&None) {
        found.push(Anomaly::GarbageRead);
    }
    if writers
        .iter()
        .flatten()
        .any(|writer| history.outcome(*writer) == Outcome::Failed)
    {
        found.push(Anomaly::G1a);
    }
    if let (Some(last), Some(Some(writer))) = (list.last(), writers.last())
        && *writer != reader
        && history.outcome(*writer) != Outcome::Failed
        && history.writes(*writer).rfind(|(at, _)| *at == key) != Some((key, *last))
    {
        found.push(Anomaly::G1b);
    }
    if (1..list.len()).any(|place| list[..place].contains(&list[place])) {
        found.push(Anomaly::DuplicateElements);
    }
    let is_reordered = writers.iter().flatten().any(|writer| {
        let theirs = history.writes(*writer).filter(|(at, _)| *at == key);
        let places: Vec<usize> = theirs
            .map(|(_, value)| {
                list.iter()
                    .position(|other| *other == value)
                    .unwrap_or(usize::MAX)
            })
            .collect();
        !places.is_sorted()
    });
    if history.workload == Workload::ListAppend && is_reordered {
        found.push(Anomaly::IncompatibleOrder);
    }
    if history.workload == Workload::ListAppend && !longest(history, key).starts_with(list) {
        found.push(Anomaly::IncompatibleOrder);
    }
    found
}

/// The anomalies of a transaction by itself: no initial state makes all of its reads right, or it
/// reads a value before it writes that value.
fn own_anomalies(history: &History, id: usize) -> BTreeSet<Anomaly> {
    let mut found = BTreeSet::new();
    let mut known: BTreeMap<u32, (Option<Vec<ValueId>>, Vec<ValueId>)> = BTreeMap::new();
    for (place, step) in history.transactions[id].steps.iter().enumerate() {
        match (step, history.workload) {
            (Micro::Write(key, value), Workload::ListAppend) => {
                known.entry(*key).or_default().1.push(*value);
            }
            (Micro::Write(key, value), Workload::Register) => {
                known.insert(*key, (Some(vec![*value]), vec![]));
            }
            (Micro::Read(key, list), _) => {
                let (before, own) = known.entry(*key).or_default();
                let is_wrong = match before {
                    Some(before) => [before.as_slice(), own].concat() != *list,
                    None => !list.ends_with(own),
                };
                // Values that the transaction writes only later.
                let written = |value: &ValueId| {
                    let before = &history.transactions[id].steps[..place];
                    before.contains(&Micro::Write(*key, *value))
                };
                let is_early = list
                    .iter()
                    .any(|value| history.writer(*key, *value) == Some(id) && !written(value));
                if is_early {
                    found.insert(Anomaly::GarbageRead);
                }
                if is_wrong {
                    found.insert(Anomaly::Internal);
                }
                known.insert(*key, (Some(list.clone()), vec![]));
            }
        }
    }
    found
}

fn lost_update(history: &History, first: usize, second: usize) -> bool {
    let updated = |id: usize| -> Vec<(u32, Vec<ValueId>)> {
        let steps = &history.transactions[id].steps;
        let reads = steps
            .iter()
            .enumerate()
            .filter(|_| history.outcome(id) == Outcome::Ok);
        reads
            .filter_map(|(place, step)| match step {
                Micro::Read(key, list) => {
                    let touches = |step: &Micro| matches!(step, Micro::Write(at, _) | Micro::Read(at, _) if at == key);
                    let is_first = !steps[..place].iter().any(touches);
                    let writes = history.writes(id).any(|(at, _)| at == *key);
                    (is_first && writes).then(|| (*key, list.clone()))
                }
                Micro::Write(..) => None,
            })
            .collect()
    };
    let (ours, theirs) = (updated(first), updated(second));
    ours.iter().any(|update| theirs.contains(update))
}

fn pairs_verdict(history: &History, level: IsolationLevel) -> Verdict {
    let cycles = worst_cycles(history)
        .into_iter()
        .map(|(layer, kind)| Anomaly::Cycle(kind, layer));
    let mut anomalies = plain_anomalies(history).into_iter().chain(cycles);
    if anomalies.any(|anomaly| level.forbids(anomaly)) {
        Verdict::Fail
    } else {
        Verdict::Pass
    }
}

fn findings(history: &History) -> Option<Findings> {
    let packed = history.packed();
    match history.workload {
        Workload::ListAppend => list_append(&packed).ok(),
        Workload::Register => rw_register(&packed).ok(),
    }
}

fn changed_history(seed: u64, workload: Workload, changes: usize) -> History {
    let mut dice = Dice::new(seed ^ 0x5eed);
    let store = [
        Store::Strict,
        Store::Lagging,
        Store::Snapshot,
        Store::Careless,
    ][dice.below(4)];
    let mut history = History::generate(seed, workload, store);
    for _ in 0..changes {
        history.change(&mut dice);
    }
    history
}

/// Whether the first transaction must come before the second.
type Keeps<'a> = &'a dyn Fn(usize, usize) -> bool;

/// Number of histories. `QUORATE_TWIN_CASES` sets it.
pub(crate) fn cases() -> u32 {
    let wanted = std::env::var("QUORATE_TWIN_CASES").ok();
    wanted.and_then(|cases| cases.parse().ok()).unwrap_or(3_000)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases(),
        ..ProptestConfig::with_failure_persistence(FileFailurePersistence::WithSource("seeds"))
    })]

    /// For lists the verdict on serializability is exact, in all three strengths.
    #[test]
    fn lists_are_serializable_exactly_if_there_is_an_order(seed in any::<u64>(), changes in 0_usize..3) {
        let history = changed_history(seed, Workload::ListAppend, changes);
        let findings = findings(&history).ok_or(TestCaseError::reject("not a history"))?;
        let orders: [(IsolationLevel, Keeps<'_>); 3] = [
            (IsolationLevel::Serializable, &|_, _| false),
            (IsolationLevel::StrongSessionSerializable, &|first, second| history.before_in_process(first, second)),
            (IsolationLevel::StrictSerializable, &|first, second| history.before_in_time(first, second)),
        ];
        for (level, keeps) in orders {
            let expected = if has_order(&history, keeps) { Verdict::Pass } else { Verdict::Fail };
            prop_assert_eq!(expected, findings.verdict(level), "{}: {:?} {:#?}", level, findings, history);
        }
    }

    /// For registers a failure is always right: a history with a valid order never fails.
    #[test]
    fn registers_with_an_order_always_pass(seed in any::<u64>(), changes in 0_usize..3) {
        let history = changed_history(seed, Workload::Register, changes);
        let findings = findings(&history).ok_or(TestCaseError::reject("not a history"))?;
        if findings.verdict(IsolationLevel::Serializable) == Verdict::Fail {
            prop_assert!(!has_order(&history, &|_, _| false), "{findings:?} {history:#?}");
        }
        if findings.verdict(IsolationLevel::StrictSerializable) == Verdict::Fail {
            let keeps = |first, second| history.before_in_time(first, second);
            prop_assert!(!has_order(&history, &keeps), "{findings:?} {history:#?}");
        }
    }

    /// The reason for each edge of a cycle is true.
    #[test]
    fn every_edge_of_a_cycle_has_a_true_reason(seed in any::<u64>(), changes in 0_usize..3, lists in any::<bool>()) {
        let workload = if lists { Workload::ListAppend } else { Workload::Register };
        let history = changed_history(seed, workload, changes);
        let findings = findings(&history).ok_or(TestCaseError::reject("not a history"))?;
        prop_assert_eq!(edge_with_wrong_reason(&history, &findings), None, "{:?} {:#?}", findings, history);
    }

    /// On every level the verdict agrees with a walk over all cycles.
    #[test]
    fn every_level_agrees_with_all_cycles(seed in any::<u64>(), changes in 0_usize..3, lists in any::<bool>()) {
        let workload = if lists { Workload::ListAppend } else { Workload::Register };
        let history = changed_history(seed, workload, changes);
        let findings = findings(&history).ok_or(TestCaseError::reject("not a history"))?;
        for level in IsolationLevel::ALL {
            let expected = pairs_verdict(&history, level);
            prop_assert_eq!(expected, findings.verdict(level), "{}: {:?} {:#?}", level, findings, history);
        }
    }
}
