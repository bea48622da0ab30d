//! A change of pages finds the same version on all nodes, and has the same effect there.
//!
//! A node refuses a patch whose page does not get the leader's checksum, so other bytes show as
//! another effect. An entry that is applied again after a crash has to find the same version too.

use std::collections::BTreeMap;

use quorate::event::Event;

use super::{Invariant, Seen, Violation, forget_oldest};
use crate::host::HostId;

/// Checks that all nodes report the same about a change.
#[derive(Debug, Default)]
pub(super) struct SqlSameEffect {
    first: BTreeMap<u64, (HostId, Event)>,
}

impl Invariant for SqlSameEffect {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let &Event::SqlChanged { at: (_, index), .. } = seen.event else {
            return Ok(());
        };
        forget_oldest(&mut self.first);
        let first = self.first.entry(index);
        let (first, event) = first.or_insert_with(|| (seen.host, seen.event.clone()));
        if event == seen.event {
            return Ok(());
        }
        Err(Violation::SqlEffectsDiffer {
            index,
            first: *first,
            second: seen.host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{sql_part, tell};
    use super::*;

    #[test]
    fn change_that_only_one_node_refuses_is_seen() {
        let on = |host, after| (host, sql_part((1, 12), (0, true), [10, after]));
        let story = |last| tell(SqlSameEffect::default(), 3, &[on(1, 12), on(2, 12), last]);
        assert_eq!(story(on(3, 12)), Ok(()));
        let broken = Violation::SqlEffectsDiffer {
            index: 12,
            first: HostId::new(1),
            second: HostId::new(3),
        };
        assert_eq!(story(on(3, 10)), Err(broken));
    }
}
