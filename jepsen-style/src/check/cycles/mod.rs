//! Judges the isolation of transactions by cycles of dependencies.
//!
//! A database guarantees an isolation level for its transactions. Adya's thesis (1999) defines the
//! levels by cycles that must not occur in the *dependency graph* of a history. Its nodes are
//! transactions. An edge means that one transaction comes before another, because the second
//! overwrote a value of the first (ww), read a value of the first (wr), or overwrote a value that
//! the first had read (rw). An edge can also come from the order of a process or from real time.
//! Serializable means that there is no cycle at all, and weaker levels allow some kinds of cycles.
//!
//! Kingsbury and Alvaro ("Elle: Inferring Isolation Anomalies from Experimental Observations", VLDB
//! 2020) showed that with the right workload the graph follows from what clients saw. A check then
//! takes linear time, where the search for an order is exponential. A failure is a cycle that a
//! person can follow edge by edge.
//!
//! A history passes these files:
//!
//! | file | noun |
//! |---|---|
//! | [`transactions`] | [`Transactions`], the input, packed in flat arrays |
//! | `keys` | micro-operations by key, and numbers for values |
//! | `append`, `register` | dependencies from reads of lists and registers, and anomalies without a cycle |
//! | `append_order`, `register_order` | the order of versions, which explains the dependencies |
//! | `past` | what a transaction has seen through others |
//! | `fan` | edges from one node to many at logarithmic cost |
//! | `order` | the order of real time and of processes |
//! | `graph`, `scc` | the graph, and its strongly connected components |
//! | `component`, `search`, `shortest` | the kinds of cycles in a component, and the shortest one |
//! | [`anomaly`] | [`Anomaly`], [`IsolationLevel`], and which forbids which |
//! | [`evidence`], [`explain`] | [`Findings`], and texts for them |
//! | [`convert`], [`checker`] | from a [`History`](crate::history::History) and to a [`Report`](crate::check::Report) |
//! | `whole_order`, `polygraph`, `closure` | a search for an order of versions, where reads leave it open |
//!
//! A correct history costs one pass over the operations by key, the graph, and one pass over the
//! graph. Memory is in proportion to the history. There are no predicate reads, so G2 means
//! G2-item. Levels that are defined by sessions alone, such as monotonic reads, are not judged.

pub mod anomaly;
mod append;
mod append_order;
pub mod checker;
mod closure;
mod component;
pub mod convert;
pub mod evidence;
pub mod explain;
mod fan;
mod graph;
mod keys;
mod order;
mod past;
mod polygraph;
mod register;
mod register_order;
mod scc;
mod search;
mod shortest;
pub mod transactions;
mod whole_order;

pub use anomaly::{Anomaly, CycleKind, IsolationLevel, Layer};
pub use checker::{ListAppend, RwRegister};
pub use evidence::{Evidence, Findings, Flaw, Found, KnownFrom, Reason, Step};
pub use explain::{Unjudgeable, in_words};
pub use graph::EdgeKind;
pub use transactions::{
    KeyId, MicroKind, MicroOperation, NEVER, NIL, Span, TransactionId, Transactions, ValueId,
};

use component::Component;
use explain::Explain;
use graph::{GraphBuilder, KindSet};
use shortest::Budget;

use crate::deadline;

/// Most edges that all searches for shortest cycles may visit, about a second of work.
const SEARCH_EDGES: u64 = 100_000_000;

/// Finds the anomalies of transactions that append to lists and read them. A value may be appended
/// to a key once.
pub fn list_append(transactions: &Transactions) -> Result<Findings, Unjudgeable> {
    judge(transactions, append::infer)
}

/// Finds anomalies in transactions that write and read registers. A value may be written to a key
/// once. Reads of a register tell only a part of the order, so a pass is weaker than for lists.
/// [`RwRegister`] also searches for the rest of the order.
pub fn rw_register(transactions: &Transactions) -> Result<Findings, Unjudgeable> {
    judge(transactions, register::infer)
}

/// Adds the dependencies of one kind of transactions to the graph, and anomalies without a cycle to
/// the findings. Returns the data that explains edges.
type Infer<'a, E> =
    fn(&'a Transactions, &mut GraphBuilder, &mut Findings) -> Result<E, Unjudgeable>;

fn judge<'a, E: Explain>(
    transactions: &'a Transactions,
    infer: Infer<'a, E>,
) -> Result<Findings, Unjudgeable> {
    if let Some(transaction) = order::overlap(transactions.spans()) {
        return Err(Unjudgeable::Overlap { transaction });
    }
    // Most histories have no more than two edges for each micro-operation and three for each
    // transaction.
    let edges = transactions.all_operations().len() * 2 + transactions.len() * 3;
    let mut builder = GraphBuilder::new(transactions.len(), edges);
    let mut findings = Findings::default();
    let explain = infer(transactions, &mut builder, &mut findings)?;
    find_cycles(transactions, builder, &explain, &mut findings);
    Ok(findings)
}

fn find_cycles(
    transactions: &Transactions,
    mut builder: GraphBuilder,
    explain: &impl Explain,
    findings: &mut Findings,
) {
    order::add_real_time(&mut builder, transactions.spans());
    let graph = builder.build();
    let mut budget = Budget::new(SEARCH_EDGES);
    let mut local = Vec::new();
    scc::visit_components(&graph, KindSet::ALL, |members| {
        if members.len() > 1 {
            local.resize(graph.nodes(), 0);
            let component = Component::cut(&graph, transactions.spans(), members, &mut local);
            report_cycles(transactions, &component, explain, findings, &mut budget);
        }
    });
}

fn report_cycles(
    transactions: &Transactions,
    component: &Component,
    explain: &impl Explain,
    findings: &mut Findings,
    budget: &mut Budget,
) {
    let outcome = search::search(component, budget);
    findings.undecided |= outcome.undecided.contains(&Layer::Value);
    for cycle in outcome.cycles {
        let next = cycle.steps.iter().cycle().skip(1);
        let steps = cycle
            .steps
            .iter()
            .zip(next)
            .map(|((node, kind), (next, _))| {
                deadline::look();
                let (first, second) = (TransactionId(*node), TransactionId(*next));
                let reason = explain::reason(explain, transactions.spans(), first, *kind, second);
                Step {
                    transaction: first,
                    reason,
                }
            });
        findings.add(
            Anomaly::Cycle(cycle.kind, cycle.layer),
            Evidence::Cycle(steps.collect()),
        );
    }
}
