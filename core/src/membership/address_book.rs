//! Addresses at which members may be reached, and which the member table does not list yet.
//!
//! Only a leader can change the member table. When nodes come back at other addresses there may be
//! no leader, and the leader may not reach the node that moved. So nodes also tell one another
//! their addresses over any connection that they have. An address is only a hint: the dialer still
//! verifies the certificate of the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::address::may_be_claimed;
use crate::ids::NodeId;

/// The most addresses that are kept for one node beside those in the table.
const MOST_LEARNED: usize = 4;
/// The longest address in bytes. A longer one is a mistake.
const LONGEST: usize = 255;

/// Learned addresses, by node, and those that the operator gave. Clones share the addresses.
#[derive(Clone, Debug, Default)]
pub struct AddressBook {
    learned: Arc<Mutex<BTreeMap<NodeId, Vec<String>>>>,
    /// Addresses that the operator gave. It is unknown which member has which address.
    given: Arc<[String]>,
}

impl AddressBook {
    /// Creates a book with the addresses that the operator gave.
    #[must_use]
    pub fn new(given: &[String]) -> Self {
        Self {
            learned: Arc::default(),
            given: given.into(),
        }
    }

    /// Puts new addresses of `node` before the known ones, and drops the oldest.
    pub fn learn(&self, node: NodeId, addresses: &[String]) {
        let mut learned = self.learned.lock();
        let known = learned.entry(node).or_default();
        for address in addresses.iter().take(MOST_LEARNED).rev() {
            if address.len() <= LONGEST && may_be_claimed(address) {
                known.retain(|other| other != address);
                known.insert(0, address.clone());
            }
        }
        known.truncate(MOST_LEARNED);
    }

    /// Drops the learned addresses of all nodes that are not `wanted`.
    pub fn retain(&self, wanted: impl Fn(NodeId) -> bool) {
        self.learned.lock().retain(|node, _| wanted(*node));
    }

    /// The learned addresses of `node`, the newest first.
    #[must_use]
    pub fn learned_of(&self, node: NodeId) -> Vec<String> {
        self.learned.lock().get(&node).cloned().unwrap_or_default()
    }

    /// Every address at which `node` may be, without repetition: those learned, those that are
    /// `listed` in the member table, and those that the operator gave.
    #[must_use]
    pub fn candidates(&self, node: NodeId, listed: &[String]) -> Vec<String> {
        let mut candidates = self.learned_of(node);
        for address in listed.iter().chain(&*self.given) {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_newest_address_is_tried_first_and_few_are_kept() {
        let book = AddressBook::new(&texts(&["given:1", "listed:1"]));
        let node = NodeId(7);
        let listed = texts(&["listed:1"]);
        assert_eq!(
            book.candidates(node, &listed),
            texts(&["listed:1", "given:1"])
        );
        for port in 1..=9 {
            book.learn(node, &[format!("learned:{port}")]);
        }
        book.learn(node, &texts(&["learned:7"]));
        let learned = texts(&["learned:7", "learned:9", "learned:8", "learned:6"]);
        assert_eq!(book.learned_of(node), learned);
        assert_eq!(book.candidates(node, &listed)[..4], learned);
        assert_eq!(book.candidates(NodeId(8), &listed).len(), 2);
        book.retain(|_| false);
        assert_eq!(book.learned_of(node), texts(&[]));
    }

    #[test]
    fn an_address_that_no_node_may_claim_is_not_kept() {
        let book = AddressBook::default();
        let long = format!("{}:1", "a.".repeat(200));
        book.learn(
            NodeId(7),
            &texts(&["nowhere", "n.quorate.internal:1", &long]),
        );
        assert!(book.learned_of(NodeId(7)).is_empty());
    }
}
