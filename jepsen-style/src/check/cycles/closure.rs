//! The transitive closure of dependencies. It tells at once whether one more dependency closes a
//! cycle that an isolation level forbids.
//!
//! A transaction has one or two nodes, by the mildest kind of cycle that is forbidden:
//!
//! * G2-item: one node. Every cycle is forbidden.
//! * G-nonadjacent: its start and its commit. A dependency leads from a commit to a start, and an
//!   anti-dependency from a start to a commit. So no cycle has two anti-dependencies in a row
//!   (Cerone and Gotsman, "Analysing Snapshot Isolation", 2016).
//! * G-single: a node in each of two copies of the dependencies. An anti-dependency leads from the
//!   first copy to the second. No transaction may reach its own second node.

use super::anomaly::CycleKind;
use super::graph::{EdgeKind, GraphBuilder, KindSet, Node};
use super::scc;

/// The first transaction comes before the second.
pub(super) type Dependency = (Node, EdgeKind, Node);

/// For each node a row of bits: the node itself, and all nodes that it reaches.
#[derive(Clone)]
pub(super) struct Closure {
    forbidden: CycleKind,
    /// The length of a row.
    words: usize,
    bits: Vec<u64>,
}

impl Closure {
    /// The closure of `known` among `count` transactions, or `None` if it has a forbidden cycle.
    pub(super) fn of(count: Node, known: &[Dependency], forbidden: CycleKind) -> Option<Self> {
        let nodes = count as usize * if forbidden == CycleKind::G2Item { 1 } else { 2 };
        let words = nodes / 64 + 1;
        let mut closure = Self {
            forbidden,
            words,
            bits: vec![0; nodes * words],
        };
        let mut builder = GraphBuilder::new(nodes, known.len());
        let lives = (0..count).filter(|_| forbidden == CycleKind::GNonadjacent);
        let lives = lives.map(|one| (2 * one, 2 * one + 1));
        for (from, to) in known
            .iter()
            .flat_map(|one| closure.edges(*one))
            .chain(lives)
        {
            builder.edge(from, EdgeKind::Relay, to);
        }
        let (graph, mut has_cycle) = (builder.build(), false);
        // A component is visited after all components that it reaches.
        scc::visit_components(&graph, KindSet::ALL, |members| {
            has_cycle |= members.len() > 1;
            let node = members[0];
            closure.bits[node as usize * words + node as usize / 64] |= 1 << (node % 64);
            for edge in graph.out(node) {
                closure.extend(node, edge.to());
            }
        });
        (!has_cycle && known.iter().all(|one| closure.allows(*one))).then_some(closure)
    }

    /// Whether a dependency closes no forbidden cycle.
    pub(super) fn allows(&self, dependency: Dependency) -> bool {
        let (first, kind, second) = dependency;
        if self.forbidden != CycleKind::GSingle {
            let [(from, to), _] = self.edges(dependency);
            return !self.reaches(to, from);
        }
        !self.reaches(2 * second, 2 * first)
            && (kind.is_anti_dependency() || !self.reaches(2 * second, 2 * first + 1))
    }

    /// Adds a dependency. Returns the number of words that were visited.
    pub(super) fn add(&mut self, dependency: Dependency) -> usize {
        let (nodes, mut work) = (self.bits.len() / self.words, 0);
        for (from, to) in self.edges(dependency) {
            if self.reaches(from, to) {
                continue;
            }
            work += nodes;
            for node in 0..nodes as Node {
                if self.reaches(node, from) {
                    work += self.extend(node, to);
                }
            }
        }
        work
    }

    /// The number of words.
    pub(super) fn size(&self) -> usize {
        self.bits.len()
    }

    /// The edges that stand for a dependency. A single edge is listed twice.
    fn edges(&self, (first, kind, second): Dependency) -> [(Node, Node); 2] {
        match self.forbidden {
            CycleKind::G2Item => [(first, second); 2],
            _ if kind.is_anti_dependency() => [(2 * first, 2 * second + 1); 2],
            CycleKind::GNonadjacent => [(2 * first + 1, 2 * second); 2],
            _ => [(2 * first, 2 * second), (2 * first + 1, 2 * second + 1)],
        }
    }

    #[inline]
    fn reaches(&self, from: Node, to: Node) -> bool {
        self.bits[from as usize * self.words + to as usize / 64] >> (to % 64) & 1 == 1
    }

    /// Lets `from` reach all that `to` reaches. Returns the number of words that were visited.
    fn extend(&mut self, from: Node, to: Node) -> usize {
        if self.reaches(from, to) {
            return 0;
        }
        let (from, to) = (from as usize * self.words, to as usize * self.words);
        for word in 0..self.words {
            self.bits[from + word] |= self.bits[to + word];
        }
        self.words
    }
}
