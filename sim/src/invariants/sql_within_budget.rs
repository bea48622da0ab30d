//! No node stores many more bytes of SQL than the budget of the run.

use quorate::event::Event;
use quorate::runtime::buggify;

use super::{Invariant, Seen, Violation};

/// The bytes that may pass without credit: small changes, and those before a member's report.
const OVERDRAFT: u64 = 1 << 20;

/// Checks each size that a node measures.
#[derive(Debug, Default)]
pub(super) struct SqlWithinBudget;

impl Invariant for SqlWithinBudget {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let Event::SqlStored { bytes } = *seen.event else {
            return Ok(());
        };
        let budget = buggify::limit_or("limit/sql.budget-bytes", usize::MAX) as u64;
        match bytes > budget.saturating_add(OVERDRAFT) {
            true => Err(Violation::SqlOverBudget { bytes, budget }),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;

    #[test]
    fn only_the_overdraft_may_exceed_the_budget() {
        buggify::set_limit("limit/sql.budget-bytes", 100);
        let stores = |bytes| tell(SqlWithinBudget, 1, &[(0, Event::SqlStored { bytes })]);
        stores(OVERDRAFT + 100).unwrap();
        stores(OVERDRAFT + 101).unwrap_err();
    }
}
