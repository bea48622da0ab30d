//! A node that knows that a member was removed accepts no call of that member any more.

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Checks that removed members are not served.
#[derive(Debug, Default)]
pub(super) struct RemovedRefused;

impl Invariant for RemovedRefused {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match *seen.event {
            Event::CallAccepted { node, .. } if seen.ledger.refuses(seen.host, node) => {
                Err(Violation::RemovedServed {
                    host: seen.host,
                    node,
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;
    use crate::host::HostId;

    #[test]
    fn call_of_a_removed_member_is_seen_where_the_removal_was_known() {
        let accepted = |host, node| (host, Event::CallAccepted { node, method: "" });
        let refused = (1, Event::RemovedNodeRefused { node: 9 });
        let good = [
            accepted(1, 9),
            refused.clone(),
            accepted(1, 8),
            accepted(2, 9),
        ];
        assert_eq!(tell(RemovedRefused, 3, &good), Ok(()));
        let broken = Violation::RemovedServed {
            host: HostId::new(1),
            node: 9,
        };
        assert_eq!(
            tell(RemovedRefused, 3, &[refused, accepted(1, 9)]),
            Err(broken)
        );
    }
}
