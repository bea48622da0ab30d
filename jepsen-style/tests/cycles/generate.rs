//! Generates histories that are correct by construction, or wrong in a known way.
//!
//! A simulated store runs the transactions of a few processes. Each transaction is invoked, takes
//! effect at one moment, and completes later. Its reads see the state of one earlier moment, which
//! depends on the [`Store`]. The same seed and shape give the same history.

use std::collections::VecDeque;

use quorate_jepsen_style::check::cycles::{KeyId, NEVER, NIL, Span, Transactions, ValueId};
use quorate_jepsen_style::history::Outcome;

/// The isolation of the simulated store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Store {
    /// Strictly serializable: a transaction reads the state at the moment at which it takes effect.
    Strict,
    /// Serializable but not strictly: read-only transactions are served by a replica that lags
    /// behind.
    Lagging,
    /// Strong snapshot isolation, which allows write skew: a transaction reads the state at its
    /// invocation, and aborts if a key that it writes has changed since.
    Snapshot,
    /// Like `Snapshot` without the abort, so updates are lost.
    Careless,
}

/// The kind of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Append to lists and read them.
    ListAppend,
    /// Write registers and read them.
    Register,
}

/// The size and the properties of a history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// The kind of transactions.
    pub(crate) workload: Workload,
    /// Number of transactions.
    pub(crate) transactions: usize,
    /// Number of processes.
    pub(crate) processes: usize,
    /// Most micro-operations in a transaction. Each has at least one.
    pub(crate) operations: usize,
    /// Number of keys in use at a time.
    pub(crate) keys: usize,
    /// Number of writes after which a key is replaced by a new one.
    pub(crate) writes_per_key: usize,
    /// Aborted transactions in a thousand.
    pub(crate) failed_per_mille: u64,
    /// Transactions of unknown outcome in a thousand. Half of them take effect.
    pub(crate) unknown_per_mille: u64,
}

impl Shape {
    /// The defaults of Elle's generator (ten keys at a time, 32 writes to a key, one to four
    /// micro-operations), with 50 processes and a few failures.
    #[must_use]
    pub(crate) const fn usual(workload: Workload, transactions: usize) -> Self {
        Self {
            workload,
            transactions,
            processes: 50,
            operations: 4,
            keys: 10,
            writes_per_key: 32,
            failed_per_mille: 10,
            unknown_per_mille: 5,
        }
    }
}

/// Generates a history.
#[must_use]
pub(crate) fn generate(seed: u64, store: Store, shape: &Shape) -> Transactions {
    let mut run = Run::new(seed, store, shape);
    while run.invoked < shape.transactions || run.open > 0 {
        run.step();
    }
    run.flush();
    run.history
}

/// A small random number generator (`SplitMix64`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    /// Creates the generator of a seed.
    #[must_use]
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        usize::try_from(mixed % bound.max(1) as u64).expect("it is below a usize")
    }
}

#[derive(Clone, Copy)]
enum Planned {
    Read(KeyId),
    Write(KeyId, ValueId),
}

/// A version of a key with the commit that made it.
struct Version {
    value: ValueId,
    commit: u64,
}

/// A transaction that has been invoked.
struct OpenTransaction {
    span: Span,
    snapshot: u64,
    plan: Vec<Planned>,
    /// The results of the reads, in order.
    responses: Vec<Vec<ValueId>>,
    is_over: bool,
}

/// The state of a process.
#[derive(Clone, Copy)]
enum Stage {
    Idle,
    /// Its transaction with this number has been invoked.
    Waiting(usize),
    /// Its transaction took effect and has not completed.
    Done(usize),
}

struct Run<'a> {
    dice: Dice,
    store: Store,
    shape: &'a Shape,
    clock: u64,
    commits: u64,
    invoked: usize,
    open: usize,
    processes: Vec<Stage>,
    /// Transactions in the order of invocation, starting with number `first`. The history must have
    /// this order too.
    transactions: VecDeque<OpenTransaction>,
    first: usize,
    keys: Vec<KeyId>,
    versions: Vec<Vec<Version>>,
    next_values: Vec<ValueId>,
    history: Transactions,
}

impl<'a> Run<'a> {
    fn new(seed: u64, store: Store, shape: &'a Shape) -> Self {
        let keys: Vec<KeyId> = (0..index_u32(shape.keys)).map(KeyId).collect();
        Self {
            dice: Dice::new(seed),
            store,
            shape,
            clock: 0,
            commits: 0,
            invoked: 0,
            open: 0,
            processes: vec![Stage::Idle; shape.processes],
            transactions: VecDeque::new(),
            first: 0,
            versions: keys.iter().map(|_| Vec::new()).collect(),
            next_values: vec![1; keys.len()],
            keys,
            history: Transactions::default(),
        }
    }

    /// Advances one random process.
    fn step(&mut self) {
        let process = self.dice.below(self.processes.len());
        self.clock += 1;
        self.processes[process] = match self.processes[process] {
            Stage::Idle if self.invoked < self.shape.transactions => self.invoke(process),
            Stage::Idle => Stage::Idle,
            Stage::Waiting(number) => {
                self.take_effect(number);
                Stage::Done(number)
            }
            Stage::Done(number) => {
                self.complete(number);
                Stage::Idle
            }
        };
    }

    fn invoke(&mut self, process: usize) -> Stage {
        let count = 1 + self.dice.below(self.shape.operations);
        let plan = (0..count).map(|_| self.plan()).collect();
        let span = Span {
            process: index_u32(process),
            invoked: self.clock,
            completed: NEVER,
            outcome: Outcome::Ok,
        };
        let snapshot = self.commits;
        self.transactions.push_back(OpenTransaction {
            span,
            snapshot,
            plan,
            responses: Vec::new(),
            is_over: false,
        });
        self.invoked += 1;
        self.open += 1;
        Stage::Waiting(self.invoked - 1)
    }

    fn plan(&mut self) -> Planned {
        let slot = self.dice.below(self.keys.len());
        let key = self.keys[slot];
        if self.dice.below(2) == 0 {
            return Planned::Read(key);
        }
        let value = self.next_values[key.index()];
        self.next_values[key.index()] += 1;
        if value as usize >= self.shape.writes_per_key {
            self.keys[slot] = KeyId(index_u32(self.versions.len()));
            self.versions.push(Vec::new());
            self.next_values.push(1);
        }
        Planned::Write(key, value)
    }

    fn take_effect(&mut self, number: usize) {
        let roll = self.dice.below(1_000) as u64;
        let (failed, unknown) = (self.shape.failed_per_mille, self.shape.unknown_per_mille);
        let lag = self.dice.below(8) as u64;
        let mut transaction = std::mem::replace(
            &mut self.transactions[number - self.first],
            OpenTransaction::over(),
        );
        let writes_none = transaction
            .plan
            .iter()
            .all(|planned| matches!(planned, Planned::Read(_)));
        transaction.snapshot = match self.store {
            Store::Strict => self.commits,
            Store::Lagging if writes_none => self.commits.saturating_sub(lag),
            Store::Lagging => self.commits,
            Store::Snapshot | Store::Careless => transaction.snapshot,
        };
        transaction.span.outcome =
            if roll < failed || self.store == Store::Snapshot && self.conflicts(&transaction) {
                Outcome::Failed
            } else if roll < failed + unknown {
                Outcome::Unknown
            } else {
                Outcome::Ok
            };
        let has_effect = match transaction.span.outcome {
            Outcome::Ok => true,
            Outcome::Failed => false,
            Outcome::Unknown => lag.is_multiple_of(2),
        };
        if has_effect {
            transaction.responses = self.execute(&transaction);
        }
        self.transactions[number - self.first] = transaction;
    }

    /// Whether a key that the transaction writes has changed since its snapshot.
    fn conflicts(&self, transaction: &OpenTransaction) -> bool {
        transaction.plan.iter().any(|planned| match planned {
            Planned::Read(_) => false,
            Planned::Write(key, _) => self.versions[key.index()]
                .last()
                .is_some_and(|version| version.commit > transaction.snapshot),
        })
    }

    fn execute(&mut self, transaction: &OpenTransaction) -> Vec<Vec<ValueId>> {
        self.commits += 1;
        let mut responses = Vec::new();
        for planned in &transaction.plan {
            match planned {
                Planned::Read(key) => responses.push(self.read(*key, transaction.snapshot)),
                Planned::Write(key, value) => {
                    self.versions[key.index()].push(Version {
                        value: *value,
                        commit: self.commits,
                    });
                }
            }
        }
        responses
    }

    /// The result of a read: the state at the snapshot, and the transaction's own writes.
    fn read(&self, key: KeyId, snapshot: u64) -> Vec<ValueId> {
        let versions = &self.versions[key.index()];
        let before = versions.partition_point(|version| version.commit <= snapshot);
        let own = versions[before..]
            .iter()
            .filter(|version| version.commit == self.commits);
        let mut seen = versions[..before]
            .iter()
            .chain(own)
            .map(|version| version.value);
        match self.shape.workload {
            Workload::ListAppend => seen.collect(),
            Workload::Register => vec![seen.next_back().unwrap_or(NIL)],
        }
    }

    fn complete(&mut self, number: usize) {
        let clock = self.clock;
        let transaction = &mut self.transactions[number - self.first];
        transaction.is_over = true;
        if transaction.span.outcome != Outcome::Unknown {
            transaction.span.completed = clock;
        }
        self.open -= 1;
        self.flush();
    }

    /// Records completed transactions until one that is still open.
    fn flush(&mut self) {
        while self
            .transactions
            .front()
            .is_some_and(|transaction| transaction.is_over)
        {
            let transaction = self.transactions.pop_front().expect("there is a front");
            self.first += 1;
            self.record(&transaction);
        }
    }

    fn record(&mut self, transaction: &OpenTransaction) {
        let answered = transaction.span.outcome == Outcome::Ok;
        let mut responses = transaction.responses.iter();
        for planned in &transaction.plan {
            match (planned, self.shape.workload) {
                (Planned::Write(key, value), Workload::ListAppend) => {
                    self.history.append(*key, *value);
                }
                (Planned::Write(key, value), Workload::Register) => {
                    self.history.write(*key, *value);
                }
                (Planned::Read(_), _) if !answered => {}
                (Planned::Read(key), workload) => {
                    let response = responses
                        .next()
                        .expect("each read of a committed transaction has a response");
                    match workload {
                        Workload::ListAppend => self.history.read_list(*key, response),
                        Workload::Register => self.history.read_value(*key, response[0]),
                    }
                }
            }
        }
        self.history.finish(transaction.span);
    }
}

impl OpenTransaction {
    /// A placeholder for a transaction that is being changed.
    fn over() -> Self {
        let span = Span {
            process: 0,
            invoked: 0,
            completed: 0,
            outcome: Outcome::Failed,
        };
        Self {
            span,
            snapshot: 0,
            plan: Vec::new(),
            responses: Vec::new(),
            is_over: true,
        }
    }
}

fn index_u32(index: usize) -> u32 {
    u32::try_from(index).expect("a generated history has fewer than 2^32 keys and processes")
}
