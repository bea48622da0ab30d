//! Compares every level of both checkers with a search by brute force.
//!
//! The search infers nothing. It tries every outcome of the unknown transactions and every order of
//! the versions of each key, builds Adya's graph, and looks for the cycles that a level forbids.

use quorate_jepsen_style::check::{Report, Verdict, named};
use quorate_jepsen_style::history::{History, Moment, Operation, Outcome, Process, Value};

use crate::generate::Dice;

/// Each level with its strength (0 forbids G0, 1 G1, 2 G-single, 3 G-nonadjacent, 4 every cycle),
/// and with the order that it respects (0 none, 1 processes, 2 real time).
const LEVELS: [(&str, usize, usize); 10] = [
    ("read-uncommitted", 0, 0),
    ("read-committed", 1, 0),
    ("consistent-view", 2, 0),
    ("snapshot-isolation", 3, 0),
    ("repeatable-read", 4, 0),
    ("serializable", 4, 0),
    ("strong-session-snapshot-isolation", 3, 1),
    ("strong-session-serializable", 4, 1),
    ("strong-snapshot-isolation", 3, 2),
    ("strict-serializable", 4, 2),
];
const KEYS: usize = 4;

/// A write is named by its transaction and its step.
type Write = (usize, usize);
/// A key, and for a read the writes that it shows.
type Step = (usize, Option<Vec<Write>>);
/// For each transaction the set of its successors.
type Relation = [u8; 8];

#[derive(Debug)]
struct Transaction {
    process: usize,
    span: (usize, usize),
    outcome: Outcome,
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Case {
    lists: bool,
    all: Vec<Transaction>,
}

impl Case {
    /// Each transaction sees some earlier ones. A few reads show any other state of their key.
    fn draw(dice: &mut Dice, lists: bool) -> Self {
        let (count, keys, spread) = (
            3 + dice.below(5),
            2 + dice.below(KEYS - 1),
            1 + dice.below(12),
        );
        let (mut case, mut free) = (
            Self {
                lists,
                all: Vec::new(),
            },
            [0; 8],
        );
        for id in 0..count {
            let process = dice.below(8);
            let start = free[process].max(id + dice.below(spread));
            free[process] = start + 1 + dice.below(3 * spread);
            let outcome = match dice.below(16) {
                0 => Outcome::Failed,
                1..4 => Outcome::Unknown,
                _ => Outcome::Ok,
            };
            let steps = (0..2 + dice.below(2)).map(|_| {
                let key = dice.below(keys);
                let is_full = case.writes(key, 0..id).len() >= 3;
                (
                    key,
                    (is_full || id > 0 && dice.below(2) == 0).then(Vec::new),
                )
            });
            let (span, steps) = (
                (16 * start + 8 + id, 16 * free[process] + id),
                steps.collect(),
            );
            case.all.push(Transaction {
                process,
                span,
                outcome,
                steps,
            });
        }
        let noise = [3, 12, 1000, 1000][dice.below(4)];
        for id in 0..count {
            let hidden = dice.below(256) & dice.below(256) & !1;
            let is_seen = |other: &usize| {
                hidden >> other & 1 == 0 && case.all[*other].outcome != Outcome::Failed
            };
            let seen = Vec::from_iter((0..id).filter(is_seen).chain([id]));
            for place in 0..case.all[id].steps.len() {
                let key = case.all[id].steps[place].0;
                let mut shown = case.writes(key, seen.iter().copied());
                shown.retain(|write| *write < (id, place));
                if dice.below(noise) == 0 {
                    shown = case.writes(key, 0..count);
                    let turn = dice.below(shown.len()) * dice.below(2);
                    shown.rotate_left(turn);
                    shown.truncate(dice.below(shown.len() + 1));
                }
                if let Some(read) = &mut case.all[id].steps[place].1 {
                    *read = shown.split_off(if lists {
                        0
                    } else {
                        shown.len().saturating_sub(1)
                    });
                }
            }
        }
        case
    }

    fn writes(&self, key: usize, writers: impl IntoIterator<Item = usize>) -> Vec<Write> {
        let steps = writers
            .into_iter()
            .flat_map(|id| (0..self.all[id].steps.len()).map(move |place| (id, place)));
        steps
            .filter(|(id, place)| self.all[*id].steps[*place] == (key, None))
            .collect()
    }

    /// The committed reads of a key: transaction, step and response.
    fn reads(&self, key: usize) -> Vec<(usize, usize, &[Write])> {
        let committed = self
            .all
            .iter()
            .enumerate()
            .filter(|(_, one)| one.outcome == Outcome::Ok);
        let reads = committed.flat_map(|(id, one)| {
            let steps = one
                .steps
                .iter()
                .enumerate()
                .filter(move |(_, step)| step.0 == key);
            steps.filter_map(move |(place, step)| Some((id, place, step.1.as_deref()?)))
        });
        reads.collect()
    }

    fn history(&self) -> History {
        let value = |(id, place): &Write| Value::Integer((10 * id + place) as i64);
        let operations = self.all.iter().enumerate().map(|(id, one)| {
            let steps = Value::list(one.steps.iter().enumerate().map(|(place, (key, read))| {
                let (function, value) = match read {
                    None => (if self.lists { "append" } else { "w" }, value(&(id, place))),
                    Some(shown) if self.lists => ("r", Value::list(shown.iter().map(value))),
                    Some(shown) => ("r", shown.first().map_or(Value::Nil, value)),
                };
                Value::list([function.into(), (*key as i64).into(), value])
            }));
            Operation {
                process: Process::Client(one.process as u32),
                function: "txn".into(),
                key: Value::Nil,
                input: steps.clone(),
                output: steps,
                outcome: one.outcome,
                invoked: Moment::at(one.span.0 as u32),
                ended: Some(Moment::at(one.span.1 as u32)),
                details: None,
            }
        });
        operations.collect()
    }

    fn report(&self, level: &str) -> Report {
        let name = if self.lists {
            "list-append"
        } else {
            "rw-register"
        };
        named(&format!("{name}:{level}"))
            .unwrap()
            .check(&self.history())
    }

    /// For each order that a level may respect, the number of strengths that the history has.
    fn strengths(&self) -> [usize; 3] {
        let (count, mut best) = (self.all.len(), [0; 3]);
        for chosen in 0..1_usize << count {
            let committed = Vec::from_iter((0..count).filter(|id| chosen >> id & 1 == 1));
            let excluded = |id| {
                if committed.contains(&id) {
                    Outcome::Failed
                } else {
                    Outcome::Ok
                }
            };
            if (0..count).any(|id| self.all[id].outcome == excluded(id)) {
                continue;
            }
            let mut graphs = vec![(5, [Relation::default(); 3])];
            for key in 0..KEYS {
                let writers = committed
                    .iter()
                    .copied()
                    .filter(|id| !self.writes(key, [*id]).is_empty());
                let orders = permutations(&Vec::from_iter(writers));
                let parts = orders.iter().filter_map(|order| self.graph(key, order));
                graphs = parts
                    .flat_map(|(most, part)| {
                        graphs.iter().map(move |(other, graph)| {
                            (
                                most.min(*other),
                                [0, 1, 2].map(|kind| union(part[kind], graph[kind])),
                            )
                        })
                    })
                    .collect();
            }
            for (respects, best) in best.iter_mut().enumerate() {
                let timed = self.timed(&committed, respects);
                for (most, [ww, wr, rw]) in &graphs {
                    let flow = union(union(*ww, *wr), timed);
                    let cycles = [
                        closure(*ww),
                        closure(flow),
                        then(closure(flow), *rw),
                        closure(union(flow, then(flow, *rw))),
                        closure(union(flow, *rw)),
                    ];
                    let held = cycles
                        .iter()
                        .take_while(|it| (0..8).all(|id| it[id] >> id & 1 == 0));
                    *best = held.count().min(*most).max(*best);
                }
            }
        }
        best
    }

    fn timed(&self, committed: &[usize], respects: usize) -> Relation {
        let mut timed = Relation::default();
        for (first, one) in self
            .all
            .iter()
            .enumerate()
            .filter(|(_, one)| one.outcome == Outcome::Ok)
        {
            for second in committed {
                let other = &self.all[*second];
                let counts = [false, one.process == other.process, true][respects];
                timed[first] |= u8::from(counts && one.span.1 < other.span.0) << second;
            }
        }
        timed
    }

    /// How many strengths the reads of a key allow if its writers committed in this order, and the
    /// edges ww, wr and rw. `None` if no store gives these reads.
    fn graph(&self, key: usize, order: &[usize]) -> Option<(usize, [Relation; 3])> {
        let (mut most, [mut ww, mut wr, mut rw]) = (5, [Relation::default(); 3]);
        order
            .windows(2)
            .for_each(|pair| ww[pair[0]] |= 1 << pair[1]);
        let (writes, reads) = (self.writes(key, order.iter().copied()), self.reads(key));
        let rank = |id: usize| order.iter().position(|other| *other == id);
        for (id, place, shown) in reads.iter().copied() {
            let (before, later): (Vec<_>, Vec<_>) = self
                .writes(key, [id])
                .into_iter()
                .partition(|it| it.1 < place);
            let (clean, dirty): (Vec<Write>, Vec<Write>) =
                shown.iter().partition(|it| writes.contains(it));
            let is_in_turn = |(writer, _): &Write| {
                let its = Vec::from_iter(shown.iter().copied().filter(|it| it.0 == *writer));
                self.writes(key, [*writer]).starts_with(&its)
            };
            let is_possible = match self.lists {
                true => {
                    writes.starts_with(&clean)
                        && dirty.iter().all(is_in_turn)
                        && reads
                            .iter()
                            .all(|other| other.2.starts_with(shown) || shown.starts_with(other.2))
                }
                // A write replaces what its transaction has read.
                false => later.is_empty() || clean.iter().all(|it| rank(it.0) <= rank(id)),
            };
            if !is_possible || later.iter().any(|it| shown.contains(it)) {
                return None;
            }
            let source = clean.last().filter(|it| it.0 != id);
            if !dirty.is_empty()
                || source.is_some_and(|it| self.writes(key, [it.0]).last() != Some(it))
            {
                most = 1;
            } else if !before.is_empty() && before.last() != shown.last() {
                most = most.min(2);
            }
            if let Some((writer, _)) = source {
                wr[*writer] |= 1 << id;
            }
            let next = order.get(clean.last().map_or(0, |it| rank(it.0).unwrap() + 1));
            rw[id] |= next.filter(|next| **next != id).map_or(0, |next| 1 << next);
        }
        Some((most, [ww, wr, rw]))
    }
}

fn permutations(items: &[usize]) -> Vec<Vec<usize>> {
    let Some((first, rest)) = items.split_first() else {
        return vec![Vec::new()];
    };
    let insert = |order: Vec<usize>| {
        (0..items.len()).map(move |at| [&order[..at], &[*first], &order[at..]].concat())
    };
    permutations(rest).into_iter().flat_map(insert).collect()
}

fn union(one: Relation, other: Relation) -> Relation {
    std::array::from_fn(|id| one[id] | other[id])
}

fn then(first: Relation, second: Relation) -> Relation {
    first.map(|set| (0..8).fold(0, |all, id| all | (second[id] * (set >> id & 1))))
}

fn closure(relation: Relation) -> Relation {
    (0..3).fold(relation, |paths, _| union(paths, then(paths, paths)))
}

#[test]
fn every_level_agrees_with_a_search_over_all_orders_of_versions() {
    for lists in [false, true] {
        // For each level: passes, failures, and failures that no known cycle shows.
        let mut counts = [[0; 3]; LEVELS.len()];
        for seed in 0..3 * u64::from(crate::reference::cases()) {
            let case = Case::draw(&mut Dice::new(seed), lists);
            let strengths = case.strengths();
            for ((level, strength, respects), counts) in LEVELS.into_iter().zip(&mut counts) {
                let expected = match strengths[respects] > strength {
                    _ if (0..KEYS).all(|key| case.reads(key).is_empty()) => Verdict::Unknown,
                    true => Verdict::Pass,
                    false => Verdict::Fail,
                };
                let report = case.report(level);
                assert_eq!(
                    report.verdict, expected,
                    "{seed} {level}: {report} {case:?}"
                );
                assert!(!report.reason.contains("open"), "{seed} {level}: {report}");
                counts[0] += u32::from(expected == Verdict::Pass);
                counts[1] += u32::from(expected == Verdict::Fail);
                counts[2] += u32::from(report.reason.contains("no-order"));
            }
        }
        println!("lists: {lists}, {counts:?}");
        assert!(counts.iter().all(|it| it[0] > 50 && it[1] > 50));
        assert!(lists || counts[2..].iter().all(|it| it[2] > 0));
    }
}

/// Transactions that are all open at once, after `idle` writes of other keys.
fn concurrent(idle: usize, steps: Vec<Vec<Step>>) -> Case {
    let padding = (0..idle).map(|id| ((2 * id, 2 * id + 1), vec![(100 + id / 2, None)]));
    let all = (2 * idle..)
        .map(|start| (start, start + 99))
        .zip(steps)
        .chain(padding)
        .enumerate();
    let all = all.map(|(process, (span, steps))| Transaction {
        process,
        span,
        outcome: Outcome::Ok,
        steps,
    });
    Case {
        lists: false,
        all: all.collect(),
    }
}

#[test]
fn a_long_history_shows_its_write_skew_or_says_that_its_order_is_open() {
    let skewed = (0..3).map(|key| vec![(key, Some(vec![(0, key)])), ((key + 1) % 3, None)]);
    let steps = [vec![(0, None), (1, None), (2, None)]]
        .into_iter()
        .chain(skewed);
    let case = concurrent(5000, steps.collect());
    assert!(case.report("serializable").evidence[0].ends_with("of these 4"));
    let weaker = case.report("snapshot-isolation");
    assert!(
        weaker.verdict == Verdict::Pass && weaker.reason.ends_with("open"),
        "{weaker}"
    );
}

/// Each of two keys has two versions with a reader each. Both readers of one key have seen both
/// writers of the other. Any order of one key is possible alone, so the search has to branch.
#[test]
fn two_choices_that_exclude_each_other_are_found_among_many_others() {
    let writers = (0..4).map(|id| vec![(id / 2, None), (2 + id, None)]);
    let seen = |id: usize| (2 + id, Some(vec![(id, 1)]));
    let readers = (0..4).map(|id| vec![(id / 2, Some(vec![(id, 0)])), seen(id ^ 2), seen(id ^ 3)]);
    let steps = Vec::from_iter(writers.chain(readers));
    assert_eq!(
        concurrent(200, steps.clone())
            .report("serializable")
            .verdict,
        Verdict::Fail
    );
    for reader in 4..8 {
        let mut others = steps.clone();
        others.remove(reader);
        let report = concurrent(200, others).report("serializable");
        assert!(report.reason.ends_with("were judged"), "{report}");
    }
}
