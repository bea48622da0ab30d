//! Identifiers and counters. Each is a type of its own, so that they cannot be confused.

use std::fmt;

use crate::proto::peer::Route;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

number!(
    /// A node. Random, never zero, and never used again after its removal. Shown in hexadecimal, as
    /// by etcd's clients.
    NodeId(u64),
    "{:x}"
);
number!(
    /// A cluster. Random, never zero, and made when its first node starts.
    ClusterId(u64),
    "{:x}"
);
number!(
    /// The epoch of a cluster. It grows when a survivor of a lost quorum continues alone, so that
    /// the two sides never mix.
    Epoch(u64),
    "{}"
);
number!(
    /// A Raft term.
    Term(u64),
    "{}"
);
number!(
    /// A position in the Raft log.
    LogIndex(u64),
    "{}"
);
number!(
    /// A revision of the keyspace. It grows by one with each transaction that changes something.
    Revision(i64),
    "{}"
);
number!(
    /// A lease. Zero means none.
    LeaseId(i64),
    "{:x}"
);

/// The identity that a node states in each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// This node.
    pub node: NodeId,
}

impl Identity {
    /// The routing header of a message to `to`.
    #[must_use]
    pub fn route(&self, to: NodeId) -> Route {
        Route {
            cluster: self.cluster.0,
            epoch: self.epoch.0,
            from: self.node.0,
            to: to.0,
            incarnation: 0,
        }
    }

    /// Checks the routing header of a message, and returns its sender.
    ///
    /// # Errors
    /// When the message belongs to another cluster, epoch or node. Such a message must not be used.
    pub fn check(&self, route: Option<&Route>) -> Result<NodeId, String> {
        let route = route.ok_or("a frame without a route")?;
        if route.cluster != self.cluster.0 {
            return Err(format!(
                "a frame of cluster {:x}; this is {}",
                route.cluster, self.cluster
            ));
        }
        if route.epoch != self.epoch.0 {
            return Err(format!(
                "a frame of epoch {}; this cluster is in epoch {}",
                route.epoch, self.epoch
            ));
        }
        if route.to != self.node.0 {
            return Err(format!(
                "a frame for node {:x}; this is {}",
                route.to, self.node
            ));
        }
        Ok(NodeId(route.from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_from_elsewhere_is_refused_with_the_reason() {
        let here = Identity {
            cluster: ClusterId(7),
            epoch: Epoch(1),
            node: NodeId(1),
        };
        let there = Identity {
            node: NodeId(2),
            ..here
        };
        assert_eq!(here.check(Some(&there.route(NodeId(1)))), Ok(NodeId(2)));
        let refused =
            |identity: Identity, to| here.check(Some(&identity.route(NodeId(to)))).unwrap_err();
        assert!(
            refused(
                Identity {
                    cluster: ClusterId(8),
                    ..there
                },
                1
            )
            .contains("cluster 8")
        );
        assert!(
            refused(
                Identity {
                    epoch: Epoch(0),
                    ..there
                },
                1
            )
            .contains("epoch 0")
        );
        assert!(refused(there, 3).contains("node 3"));
        assert!(here.check(None).is_err());
    }
}
