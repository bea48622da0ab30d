//! Anomalies between transactions, and the isolation levels that forbid them.
//!
//! Cycles have Adya's names ("Weak Consistency: A Generalized Theory and Optimistic Implementations
//! for Distributed Transactions", 1999), as in Elle (Kingsbury and Alvaro, VLDB 2020). The kind
//! depends on the edges that a cycle needs. A cycle of write dependencies alone is the worst. Next
//! come cycles that need a read dependency, and then cycles that need an anti-dependency. A cycle
//! that also needs the order of a process or of real time violates only the levels that respect
//! that order.

use std::fmt;

/// The edges that a cycle needs, from the worst kind to the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CycleKind {
    /// Write dependencies only. The writes of transactions are interleaved ("dirty write").
    G0,
    /// Write and read dependencies. Information flows in a circle.
    G1c,
    /// Exactly one anti-dependency ("read skew"). Every lost update is of this kind.
    GSingle,
    /// Several anti-dependencies, but no two in a row. No snapshot explains it.
    GNonadjacent,
    /// Two anti-dependencies in a row ("write skew").
    G2Item,
}

impl CycleKind {
    /// All kinds, the worst first.
    pub const ALL: [Self; 5] = [
        Self::G0,
        Self::G1c,
        Self::GSingle,
        Self::GNonadjacent,
        Self::G2Item,
    ];
}

/// The order that a cycle needs besides the order of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Layer {
    /// No other order. The values that were read and written contradict each other.
    Value,
    /// The order in which one process ran its transactions.
    Process,
    /// The order of real time: one transaction completed before another was invoked.
    RealTime,
}

impl Layer {
    /// All layers, the worst first.
    pub const ALL: [Self; 3] = [Self::Value, Self::Process, Self::RealTime];
}

/// An anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Anomaly {
    /// A read of a value that was never written, or that its own transaction wrote only later.
    GarbageRead,
    /// A list contains a value twice although it was appended once.
    DuplicateElements,
    /// Two reads of a list, and neither is a prefix of the other. Or a read that shows the appends
    /// of one transaction in another order.
    IncompatibleOrder,
    /// A read of a value from an aborted transaction.
    G1a,
    /// A read of an intermediate value: its transaction wrote the key again.
    G1b,
    /// A transaction does not see its own writes, or reads a key twice with different results.
    Internal,
    /// Two transactions read the same version and both overwrote it.
    LostUpdate,
    /// A cycle of dependencies.
    Cycle(CycleKind, Layer),
    /// Every order of versions closes a cycle of this kind or a worse one, but no cycle is known.
    NoOrder(CycleKind, Layer),
}

impl Anomaly {
    /// The anomaly in plain words.
    #[must_use]
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::GarbageRead => "a transaction read a value that nobody had written before",
            Self::DuplicateElements => "a list has a value twice that was appended once",
            Self::IncompatibleOrder => "reads show the values of a list in different orders",
            Self::G1a => "a transaction read what an aborted one had written",
            Self::G1b => "a transaction read the unfinished work of another",
            Self::Internal => "a transaction contradicts itself",
            Self::LostUpdate => "an update was lost",
            Self::Cycle(CycleKind::G0, _) => "the writes of transactions are interleaved",
            Self::Cycle(CycleKind::G1c, _) => "transactions depend on each other in a circle",
            Self::Cycle(CycleKind::GSingle, _) => {
                "a transaction missed a write that came before it"
            }
            Self::Cycle(CycleKind::GNonadjacent, _) => "no snapshots explain what was read",
            Self::Cycle(CycleKind::G2Item, _) => "transactions missed the writes of each other",
            Self::NoOrder(..) => "no order of the transactions explains every read",
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, layer) = match self {
            Self::GarbageRead => ("garbage-read", Layer::Value),
            Self::DuplicateElements => ("duplicate-elements", Layer::Value),
            Self::IncompatibleOrder => ("incompatible-order", Layer::Value),
            Self::G1a => ("G1a", Layer::Value),
            Self::G1b => ("G1b", Layer::Value),
            Self::Internal => ("internal", Layer::Value),
            Self::LostUpdate => ("lost-update", Layer::Value),
            Self::Cycle(CycleKind::G0, layer) => ("G0", *layer),
            Self::Cycle(CycleKind::G1c, layer) => ("G1c", *layer),
            Self::Cycle(CycleKind::GSingle, layer) => ("G-single", *layer),
            Self::Cycle(CycleKind::GNonadjacent, layer) => ("G-nonadjacent", *layer),
            Self::Cycle(CycleKind::G2Item, layer) => ("G2-item", *layer),
            Self::NoOrder(_, layer) => ("no-order", *layer),
        };
        formatter.write_str(name)?;
        formatter.write_str(match layer {
            Layer::Value => "",
            Layer::Process => "-process",
            Layer::RealTime => "-realtime",
        })
    }
}

/// Isolation levels from weak to strong. The order is partial, see [`Self::forbids`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IsolationLevel {
    /// Writes of different transactions are not interleaved.
    ReadUncommitted,
    /// In addition, only committed values are read.
    ReadCommitted,
    /// In addition, each transaction sees a consistent view (Adya's PL-2+).
    ConsistentView,
    /// In addition, the view is a snapshot of one moment, and of two concurrent writers of a key
    /// one aborts.
    SnapshotIsolation,
    /// Adya's PL-2.99. It equals serializable here, because histories have no predicate reads.
    RepeatableRead,
    /// Transactions appear to run one after another.
    Serializable,
    /// Snapshot isolation in which each process sees its earlier transactions.
    StrongSessionSnapshotIsolation,
    /// Serializable in an order that respects each process.
    StrongSessionSerializable,
    /// Snapshot isolation in which each snapshot contains everything that had completed.
    StrongSnapshotIsolation,
    /// Serializable in an order that respects real time.
    StrictSerializable,
}

impl IsolationLevel {
    /// All levels, weaker ones first.
    pub const ALL: [Self; 10] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::ConsistentView,
        Self::SnapshotIsolation,
        Self::RepeatableRead,
        Self::Serializable,
        Self::StrongSessionSnapshotIsolation,
        Self::StrongSessionSerializable,
        Self::StrongSnapshotIsolation,
        Self::StrictSerializable,
    ];

    /// The name on command lines and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read-uncommitted",
            Self::ReadCommitted => "read-committed",
            Self::ConsistentView => "consistent-view",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::RepeatableRead => "repeatable-read",
            Self::Serializable => "serializable",
            Self::StrongSessionSnapshotIsolation => "strong-session-snapshot-isolation",
            Self::StrongSessionSerializable => "strong-session-serializable",
            Self::StrongSnapshotIsolation => "strong-snapshot-isolation",
            Self::StrictSerializable => "strict-serializable",
        }
    }

    /// Returns the level called `name`.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// Whether a store of this level can never produce the anomaly.
    #[must_use]
    pub fn forbids(self, anomaly: Anomaly) -> bool {
        match anomaly {
            // No order of versions explains these, and every level needs such an order.
            Anomaly::GarbageRead | Anomaly::DuplicateElements | Anomaly::IncompatibleOrder => true,
            Anomaly::G1a | Anomaly::G1b => self.mildest_cycle() >= CycleKind::G1c,
            Anomaly::Internal | Anomaly::LostUpdate => self.mildest_cycle() >= CycleKind::GSingle,
            Anomaly::Cycle(kind, layer) | Anomaly::NoOrder(kind, layer) => {
                kind <= self.mildest_cycle() && layer <= self.last_layer()
            }
        }
    }

    /// The mildest kind of cycle that the level forbids.
    pub(super) const fn mildest_cycle(self) -> CycleKind {
        match self {
            Self::ReadUncommitted => CycleKind::G0,
            Self::ReadCommitted => CycleKind::G1c,
            Self::ConsistentView => CycleKind::GSingle,
            Self::SnapshotIsolation
            | Self::StrongSessionSnapshotIsolation
            | Self::StrongSnapshotIsolation => CycleKind::GNonadjacent,
            Self::RepeatableRead
            | Self::Serializable
            | Self::StrongSessionSerializable
            | Self::StrictSerializable => CycleKind::G2Item,
        }
    }

    /// The strongest order that the level respects.
    pub(super) const fn last_layer(self) -> Layer {
        match self {
            Self::StrongSessionSnapshotIsolation | Self::StrongSessionSerializable => {
                Layer::Process
            }
            Self::StrongSnapshotIsolation | Self::StrictSerializable => Layer::RealTime,
            _ => Layer::Value,
        }
    }
}

impl fmt::Display for IsolationLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_serializability_forbids_all_and_read_uncommitted_only_dirty_writes() {
        let cycles = || {
            CycleKind::ALL
                .into_iter()
                .flat_map(|kind| Layer::ALL.map(|layer| Anomaly::Cycle(kind, layer)))
        };
        assert!(cycles().all(|cycle| IsolationLevel::StrictSerializable.forbids(cycle)));
        let forbidden: Vec<_> = cycles()
            .filter(|cycle| IsolationLevel::ReadUncommitted.forbids(*cycle))
            .collect();
        assert_eq!(forbidden, [Anomaly::Cycle(CycleKind::G0, Layer::Value)]);
    }

    #[test]
    fn anomalies_without_a_cycle_are_allowed_below_the_level_that_forbids_them() {
        use IsolationLevel::{ConsistentView, ReadCommitted, ReadUncommitted};
        for (anomaly, allowed) in [
            (Anomaly::GarbageRead, None),
            (Anomaly::DuplicateElements, None),
            (Anomaly::IncompatibleOrder, None),
            (Anomaly::G1a, Some((ReadUncommitted, ReadCommitted))),
            (Anomaly::G1b, Some((ReadUncommitted, ReadCommitted))),
            (Anomaly::Internal, Some((ReadCommitted, ConsistentView))),
            (Anomaly::LostUpdate, Some((ReadCommitted, ConsistentView))),
        ] {
            let Some((weaker, stronger)) = allowed else {
                assert!(ReadUncommitted.forbids(anomaly), "{anomaly}");
                continue;
            };
            assert!(!weaker.forbids(anomaly), "{weaker} {anomaly}");
            assert!(stronger.forbids(anomaly), "{stronger} {anomaly}");
        }
    }

    #[test]
    fn snapshot_isolation_allows_write_skew() {
        let skew = Anomaly::Cycle(CycleKind::G2Item, Layer::Value);
        assert!(!IsolationLevel::SnapshotIsolation.forbids(skew));
        assert!(IsolationLevel::Serializable.forbids(skew));
        assert!(IsolationLevel::SnapshotIsolation.forbids(Anomaly::LostUpdate));
    }

    #[test]
    fn names_contain_kind_and_order() {
        assert_eq!(
            Anomaly::Cycle(CycleKind::GSingle, Layer::RealTime).to_string(),
            "G-single-realtime"
        );
        assert!(
            IsolationLevel::ALL
                .iter()
                .all(|level| IsolationLevel::by_name(level.name()) == Some(*level))
        );
    }
}
