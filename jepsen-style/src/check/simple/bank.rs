//! Bank accounts: transfers keep the total.
//!
//! Operations: `transfer {from, to, amount}`, and `read`, whose response maps each account to its
//! balance. Every read must show all accounts and the same total. A read with another total saw
//! half of a transfer, which no isolation level above read committed allows.

use std::collections::BTreeSet;

use super::functions::Functions;
use crate::check::{Checker, Report, Verdict};
use crate::history::{History, Operation, Shape, Value};

/// Whether an account may be overdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdraft {
    /// Balances may be negative.
    Allowed,
    /// A negative balance is an error.
    Forbidden,
}

/// Judges reads of all accounts.
#[derive(Clone, Copy, Debug)]
pub struct Bank {
    /// The sum of all balances. `None` takes it from the first read.
    pub total: Option<i64>,
    /// Whether balances may be negative.
    pub overdraft: Overdraft,
}

const FUNCTIONS: Functions = Functions(&[
    ("transfer", Shape::Map, Shape::Confirmation),
    ("read", Shape::Nothing, Shape::Map),
]);

impl Checker for Bank {
    fn check(&self, history: &History) -> Report {
        let mut report = FUNCTIONS.verdict(history, |object| self.object(object));
        if report.verdict == Verdict::Pass {
            report.reason = "only reads count, and no transfer is judged".into();
        }
        report.counting(history.clients().filter(|one| one.function == "read"))
    }
}

impl Bank {
    fn object(&self, history: &History) -> Report {
        let reads = history
            .clients()
            .filter(|operation| operation.function.as_str() == "read" && operation.is_ok());
        let mut expected: Option<(i128, BTreeSet<&Value>)> = None;
        let (mut errors, mut count) = (Vec::new(), 0_u64);
        let mut first = None;
        for read in reads {
            first.get_or_insert(read);
            count += 1;
            let balances = match balances(read) {
                Ok(balances) => balances,
                Err(error) => {
                    errors.push((read, error));
                    continue;
                }
            };
            let accounts: BTreeSet<&Value> = balances.iter().map(|(account, _)| *account).collect();
            let total: i128 = balances
                .iter()
                .map(|(_, balance)| i128::from(*balance))
                .sum();
            let (wanted, all) = expected
                .get_or_insert_with(|| (self.total.map_or(total, i128::from), accounts.clone()));
            if accounts != *all {
                errors.push((
                    read,
                    format!("the accounts differ from those of the first read: {read}"),
                ));
            } else if total != *wanted {
                errors.push((
                    read,
                    format!("the total is {total} and should be {wanted}: {read}"),
                ));
            } else if self.overdraft == Overdraft::Forbidden
                && balances.iter().any(|(_, balance)| *balance < 0)
            {
                errors.push((read, format!("a balance is negative: {read}")));
            }
        }
        let report = match errors.len() {
            _ if count == 0 => Report::unknown("the accounts were never read"),
            0 if expected.is_some_and(|(_, all)| all.is_empty()) => {
                Report::unknown("no read shows an account")
            }
            0 if count == 1 && self.total.is_none() => {
                Report::unknown("the accounts were read once, so no totals were compared")
            }
            0 => Report::pass(),
            wrong => {
                let (read, error) = &errors[0];
                let first = first.filter(|first| first != read && self.total.is_none());
                let overlaps = |one: &&Operation| {
                    one.function == "transfer" && !one.precedes(read) && !read.precedes(one)
                };
                Report::fail(format!("{wrong} reads are wrong: {error}"))
                    .blaming(read)
                    .citing(first, "showed the accounts first")
                    .citing(
                        history.clients().filter(overlaps),
                        "was open during the read",
                    )
                    .with_evidence(errors.into_iter().take(8).map(|(_, error)| error))
            }
        };
        report.with("reads", count)
    }
}

/// The balance of each account.
fn balances<'a>(read: &'a Operation) -> Result<Vec<(&'a Value, i64)>, String> {
    let entries = read.output.as_map().unwrap_or_default();
    let balance = |(account, balance): &'a (Value, Value)| match balance.as_integer() {
        Some(balance) => Ok((account, balance)),
        None => Err(format!("account {account} has no balance: {read}")),
    };
    entries.iter().map(balance).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, ok};
    use super::*;

    const BANK: Bank = Bank {
        total: None,
        overdraft: Overdraft::Forbidden,
    };

    fn accounts(balances: &[i64]) -> Value {
        Value::map(
            (0_i64..)
                .zip(balances)
                .map(|(account, balance)| (account.into(), (*balance).into())),
        )
    }

    #[test]
    fn an_account_without_a_balance_is_an_error() {
        let half = Value::map([(0.into(), 10.into()), (1.into(), Value::Nil)]);
        let report = BANK.check(&history([ok(0, (0, 1), "read", Value::Nil, half)]));
        assert_eq!(report.verdict, Verdict::Fail);
        assert!(
            report.reason.contains("account 1 has no balance"),
            "{report}"
        );
    }

    proptest! {
        /// Reads between transfers pass, and a read in the middle of one fails.
        #[test]
        fn reads_between_transfers_pass_and_reads_within_fail(
            transfers in prop::collection::vec((0_usize..3, 0_usize..3, 1_i64..5), 1..8), torn in prop::option::of(0_usize..8)
        ) {
            let mut state = [100_i64; 3];
            let mut reads = vec![state];
            let mut is_torn = false;
            for (place, (from, to, amount)) in transfers.iter().enumerate() {
                state[*from] -= amount;
                if torn == Some(place) {
                    is_torn = true;
                    reads.push(state);
                }
                state[*to] += amount;
                reads.push(state);
            }
            let operations = (0_u32..).zip(&reads).map(|(place, state)| {
                ok(0, (2 * place, 2 * place + 1), "read", Value::Nil, accounts(state))
            });
            let expected = if is_torn { Verdict::Fail } else { Verdict::Pass };
            prop_assert_eq!(BANK.check(&history(operations)).verdict, expected);
        }
    }
}
