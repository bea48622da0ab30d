//! Transactions in packed form. Keys and values are numbers.
//!
//! A million transactions must fit into memory together with their graph. So the micro-operations
//! of all transactions share one array, and the elements of all list reads share another.
//! Transactions are numbered in the order of their arrival. The caller numbers the keys from zero.

use std::fmt;

use crate::history::Outcome;

/// The number of a transaction: its position in [`Transactions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u32);

impl TransactionId {
    /// The number as an array index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The short name of a transaction.
impl fmt::Display for TransactionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "T{}", self.0)
    }
}

/// The number of a key. Keys are numbered from zero without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u32);

impl KeyId {
    /// The number as an array index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The number of a value. Equal numbers mean equal values.
pub type ValueId = u32;

/// The initial value of a register.
pub const NIL: ValueId = ValueId::MAX;

/// The completion time of a transaction that never completed.
pub const NEVER: u64 = u64::MAX;

/// The kind of a micro-operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MicroKind {
    /// Appends one value to the list at a key.
    Append,
    /// Reads the whole list at a key.
    ReadList,
    /// Writes one value to the register at a key.
    Write,
    /// Reads the register at a key.
    ReadValue,
}

/// A micro-operation in 16 bytes.
#[derive(Clone, Copy, Debug)]
pub struct MicroOperation {
    /// The key.
    pub key: KeyId,
    /// The kind.
    pub kind: MicroKind,
    /// The value that was written, appended or read. For a list read, the index of its first
    /// element.
    payload: u32,
    /// Number of elements of a list read, otherwise 0.
    length: u32,
}

impl MicroOperation {
    /// The value that was written, appended or read. It has no meaning for a list read.
    #[must_use]
    pub const fn value(self) -> ValueId {
        self.payload
    }

    /// Number of elements of a list read.
    pub(super) const fn list_length(self) -> usize {
        self.length as usize
    }
}

/// The process, the times and the outcome of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// The process. It runs one transaction at a time.
    pub process: u32,
    /// The time of the invocation. Any clock that orders events will do, such as positions in the
    /// history.
    pub invoked: u64,
    /// The time of the completion, or [`NEVER`].
    pub completed: u64,
    /// The outcome.
    pub outcome: Outcome,
}

/// A history of transactions in flat arrays.
///
/// ```
/// use quorate_jepsen_style::check::cycles::{KeyId, Span, Transactions};
/// use quorate_jepsen_style::history::Outcome;
///
/// let mut transactions = Transactions::default();
/// transactions.append(KeyId(0), 7);
/// transactions.finish(Span { process: 0, invoked: 0, completed: 1, outcome: Outcome::Ok });
/// transactions.read_list(KeyId(0), &[7]);
/// transactions.finish(Span { process: 1, invoked: 2, completed: 3, outcome: Outcome::Ok });
/// assert_eq!(transactions.len(), 2);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    spans: Vec<Span>,
    /// `ends[t]` is the end of the micro-operations of transaction `t`.
    ends: Vec<u32>,
    operations: Vec<MicroOperation>,
    elements: Vec<ValueId>,
    keys: u32,
}

impl Transactions {
    /// Reserves memory for transactions, micro-operations and elements of list reads.
    #[must_use]
    pub fn with_capacity(transactions: usize, operations: usize, elements: usize) -> Self {
        Self {
            spans: Vec::with_capacity(transactions),
            ends: Vec::with_capacity(transactions),
            operations: Vec::with_capacity(operations),
            elements: Vec::with_capacity(elements),
            keys: 0,
        }
    }

    /// Adds an append to the current transaction.
    pub fn append(&mut self, key: KeyId, value: ValueId) {
        self.push(key, MicroKind::Append, value, 0);
    }

    /// Adds a list read with its result to the current transaction.
    pub fn read_list(&mut self, key: KeyId, elements: &[ValueId]) {
        let start = index_u32(self.elements.len());
        self.elements.extend_from_slice(elements);
        self.push(key, MicroKind::ReadList, start, index_u32(elements.len()));
    }

    /// Adds a register write to the current transaction.
    pub fn write(&mut self, key: KeyId, value: ValueId) {
        self.push(key, MicroKind::Write, value, 0);
    }

    /// Adds a register read with its result ([`NIL`] for the initial state) to the current
    /// transaction.
    pub fn read_value(&mut self, key: KeyId, value: ValueId) {
        self.push(key, MicroKind::ReadValue, value, 0);
    }

    /// Ends the current transaction and returns its number. Its reads count only if the outcome is
    /// [`Outcome::Ok`].
    pub fn finish(&mut self, span: Span) -> TransactionId {
        let id = TransactionId(index_u32(self.spans.len()));
        self.spans.push(span);
        self.ends.push(index_u32(self.operations.len()));
        id
    }

    /// Number of transactions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there is no transaction.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The greatest key number plus one.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys as usize
    }

    /// The process, the times and the outcome of a transaction.
    #[must_use]
    pub fn span(&self, transaction: TransactionId) -> Span {
        self.spans[transaction.index()]
    }

    /// All spans, by transaction number.
    #[must_use]
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// The micro-operations of a transaction, in program order.
    #[must_use]
    pub fn operations(&self, transaction: TransactionId) -> &[MicroOperation] {
        &self.operations[self.operation_range(transaction)]
    }

    /// The range of a transaction's micro-operations in [`Self::all_operations`].
    pub(super) fn operation_range(&self, transaction: TransactionId) -> std::ops::Range<usize> {
        let index = transaction.index();
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        start as usize..self.ends[index] as usize
    }

    /// The micro-operation at an index of [`Self::all_operations`].
    pub(super) fn operation(&self, place: u32) -> &MicroOperation {
        &self.operations[place as usize]
    }

    /// The outcome of a transaction.
    pub(super) fn outcome(&self, transaction: u32) -> Outcome {
        self.spans[transaction as usize].outcome
    }

    /// A copy in which all transactions of unknown outcome have aborted.
    pub(super) fn with_unknown_aborted(&self) -> Self {
        let mut copy = self.clone();
        for span in copy
            .spans
            .iter_mut()
            .filter(|span| span.outcome == Outcome::Unknown)
        {
            (span.outcome, span.completed) = (Outcome::Failed, span.invoked);
        }
        copy
    }

    /// Whether each transaction committed.
    pub(super) fn committed(&self) -> Vec<bool> {
        let outcomes = self.spans.iter().map(|span| span.outcome);
        outcomes.map(|outcome| outcome == Outcome::Ok).collect()
    }

    /// The micro-operations of all transactions.
    pub(super) fn all_operations(&self) -> &[MicroOperation] {
        &self.operations
    }

    /// The result of a list read.
    #[must_use]
    pub fn elements(&self, operation: &MicroOperation) -> &[ValueId] {
        let start = operation.payload as usize;
        &self.elements[start..start + operation.length as usize]
    }

    fn push(&mut self, key: KeyId, kind: MicroKind, payload: u32, length: u32) {
        self.keys = self.keys.max(key.0 + 1);
        self.operations.push(MicroOperation {
            key,
            kind,
            payload,
            length,
        });
    }
}

/// Indexes of four bytes halve the memory of every array. No history that fits into memory reaches
/// the limit.
pub(super) fn index_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a history has fewer than 2^32 micro-operations and list elements")
}
