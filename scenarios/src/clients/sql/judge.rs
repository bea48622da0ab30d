//! The verdict over the calls of a run. The first check that does not pass decides.
//!
//! 1. Each error is one that its call may get, and an outage has [an excuse](super::outages).
//!    Only a transaction that reads before it writes hears "locked", and only beside a writer.
//! 2. The checkers of `jepsen-style` find the lists strictly serializable, and the total constant.
//! 3. The table of commits has each acknowledged commit once, and no failed one. It agrees with all
//!    that was said about transaction ids, and with real time.
//! 4. [The shadow](super::shadow) and [the interpreter](super::interpreter) give the same results.

use std::collections::{BTreeMap, BTreeSet};

use quorate_jepsen_style::check::cycles::{IsolationLevel, ListAppend};
use quorate_jepsen_style::check::simple::bank::{Bank, Overdraft};
use quorate_jepsen_style::check::{Checker as _, Report, Verdict};
use quorate_jepsen_style::history::{History, Operation, Outcome, Process};

use super::record::{Call, Error, PARTLY_COMMITTED, Record, WITHDRAWN};
use super::transaction::TOTAL;
use super::{interpreter, shadow};

impl Record {
    /// Judges all calls. A cluster that `has_converged` must have served the last transactions.
    #[must_use]
    pub fn judge(&self, has_converged: bool) -> Report {
        let checked = self.check(has_converged);
        checked.err().unwrap_or_else(Report::pass)
    }

    fn check(&self, has_converged: bool) -> Result<(), Report> {
        if let Some(reason) = &self.unprepared {
            let reason = format!("no database was created, although no fault struck: {reason}");
            return Err(Report::fail(reason));
        }
        self.calls.iter().try_for_each(|call| errors(self, call))?;
        interpreter::compare(self)?;
        let audit = self.calls.iter().rfind(|it| it.is("audit"));
        let rows = audit
            .filter(|it| it.error.is_none())
            .and_then(|it| it.rows(1));
        let isolated = self.isolation();
        let Some((audit, rows)) = audit.zip(rows) else {
            let reason = "the last transactions did not succeed after the heal".to_owned();
            return Err(match (isolated, self.calls.last()) {
                (Err(report), _) if report.verdict == Verdict::Fail => report,
                (_, Some(last)) if has_converged => blame(last, reason),
                _ => Report::unknown(reason),
            });
        };
        isolated?;
        let calls = BTreeMap::from_iter(self.calls.iter().map(|call| (call.number(), call)));
        let call = |row: &Vec<String>| calls.get(&row.first()?.parse().ok()?).copied();
        let commits: Option<Vec<&Call>> = rows.iter().map(call).collect();
        let invented = || blame(audit, "the table of commits has a commit of no client");
        let commits = commits.ok_or_else(invented)?;
        let places = places(&self.calls, &commits)
            .map_err(|report| report.citing([&audit.operation], "read the table of commits"))?;
        ids(&self.calls, &commits)?;
        real_time(&self.calls, &places)?;
        shadow::compare(&self.calls, &commits)
    }

    fn isolation(&self) -> Result<(), Report> {
        // A checker skips the nemesis, so the other operations keep their places in the history.
        let only = |functions: &[&str]| -> Option<History> {
            let is_named = |call: &Call| functions.iter().any(|function| call.is(function));
            let operation = |call: &Call| match is_named(call) {
                true => Operation {
                    function: functions[0].into(),
                    ..call.operation.clone()
                },
                false => Operation {
                    process: Process::Nemesis,
                    ..call.operation.clone()
                },
            };
            let has_any = self.calls.iter().any(is_named);
            has_any.then(|| self.calls.iter().map(operation).collect())
        };
        let lists = ListAppend {
            level: IsolationLevel::StrictSerializable,
        };
        let bank = Bank {
            total: Some(TOTAL),
            overdraft: Overdraft::Forbidden,
        };
        let reports = [
            only(&["txn"]).map(|history| lists.check(&history)),
            only(&["read", "stale-read"]).map(|history| bank.check(&history)),
        ];
        let worst = reports.into_iter().flatten().max_by_key(|it| it.verdict);
        worst
            .filter(|it| it.verdict != Verdict::Pass)
            .map_or(Ok(()), Err)
    }
}

/// A failure that shows a call with its statements.
pub(super) fn blame(call: &Call, reason: impl Into<String>) -> Report {
    let statements = call.statements.iter().map(|it| format!("  {}", it.sql));
    let requests = call
        .script
        .requests
        .iter()
        .map(|it| format!("  {:.2000}", it.to_string()));
    let lines = std::iter::once(line(call))
        .chain(statements)
        .chain(requests);
    Report::fail(reason)
        .blaming(&call.operation)
        .with_evidence(lines)
}

fn line(call: &Call) -> String {
    let id = call.id.map(|id| format!(" with id {id}"));
    let error = call.error.as_ref();
    let error = error.map(|error| format!(" ({}: {})", error.code, error.message));
    let (number, id, error) = (
        call.number(),
        id.unwrap_or_default(),
        error.unwrap_or_default(),
    );
    format!("call {number}{id} of {}{error}", call.operation)
}

fn errors(record: &Record, call: &Call) -> Result<(), Report> {
    let Some(Error { code, message }) = &call.error else {
        return match call.is("use-dropped") {
            true => Err(blame(
                call,
                "a replaced token works, or that of a dropped database",
            )),
            false => Ok(()),
        };
    };
    let is_allowed = match code.as_str() {
        "SQLITE_BUSY" | "SQLITE_BUSY_SNAPSHOT" => call.upgrades && record.had_rival(call),
        "OUTCOME_UNKNOWN" if !call.may_commit => false,
        _ if message.contains("locked") || message.contains("busy") => false,
        "ALREADY_COMMITTED" | "GIVEN_UP" => call.id.is_some(),
        // The shadow knows whether the account had too little.
        "SQLITE_CONSTRAINT" => call.is("transfer"),
        "UNAUTHORIZED" => record.may_lag(call) || call.is("use-dropped"),
        "SQLITE_ERROR" => record.may_lag(call) && message.starts_with("no such table"),
        PARTLY_COMMITTED if !call.is("script") => false,
        code => code == WITHDRAWN || record.is_excused(call, code),
    };
    match is_allowed {
        true => Ok(()),
        false => Err(blame(
            call,
            format!("error {code} is not allowed at that node and time: {message}"),
        )),
    }
}

/// Checks which calls have committed, and returns the place of each in the table of commits, from
/// 0.
fn places(calls: &[Call], commits: &[&Call]) -> Result<BTreeMap<u32, usize>, Report> {
    let mut places = BTreeMap::new();
    for (place, call) in commits.iter().enumerate() {
        if places.insert(call.number(), place).is_some() {
            return Err(blame(call, "a transaction has committed twice"));
        }
    }
    for call in calls {
        let reason = match (call.operation.outcome, places.contains_key(&call.number())) {
            (Outcome::Ok, false) if call.writes => "an acknowledged commit is lost",
            (Outcome::Failed, true) => "a transaction has committed although it has failed",
            _ => continue,
        };
        return Err(blame(call, reason));
    }
    Ok(places)
}

fn ids(calls: &[Call], commits: &[&Call]) -> Result<(), Report> {
    let mut committed = BTreeSet::new();
    for call in commits {
        if call.id.is_some_and(|id| !committed.insert(id)) {
            return Err(blame(call, "two transactions have committed with one id"));
        }
    }
    for call in calls {
        if let Some((id, told)) = call.id.zip(call.told())
            && told != committed.contains(&id)
        {
            let reason = format!("the outcome of id {id} was {told}, against the table of commits");
            return Err(blame(call, reason));
        }
    }
    Ok(())
}

/// Checks that each transaction finds all commits that a client knew of when it began.
fn real_time(calls: &[Call], places: &BTreeMap<u32, usize>) -> Result<(), Report> {
    let place = |call: &Call| places.get(&call.number()).copied();
    let mut by_end = Vec::from_iter(calls);
    by_end.sort_by_key(|call| call.operation.ended);
    let mut by_end = by_end.into_iter().peekable();
    let mut known: Option<(usize, &Call)> = None;
    for call in calls.iter().filter(|call| !call.is_stale) {
        let has_ended = |other: &&Call| other.operation.ended < Some(call.operation.invoked);
        while let Some(ended) = by_end.next_if(has_ended) {
            let acknowledged = place(ended).filter(|_| ended.error.is_none());
            let length = acknowledged.map(|place| place + 1).or(ended.found());
            if length > known.map(|(length, _)| length) {
                known = length.map(|length| (length, ended));
            }
        }
        if let Some((found, (length, earlier))) = place(call).or(call.found()).zip(known)
            && found < length
        {
            let reason = format!("a transaction found {found} commits after {length} were known");
            let before = format!("it began after the end of {}", line(earlier));
            return Err(blame(call, reason)
                .citing([&earlier.operation], "knew of more commits")
                .with_evidence([before]));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::check::etcd::{Cause, Excuses};
    use quorate_jepsen_style::history::{Moment, Value};
    use quorate_jepsen_style::random::Random;
    use quorate_sim::host::HostId;
    use rusqlite::Connection;

    use super::super::record::Statement;
    use super::super::transaction::{SCHEMA, Transaction};
    use super::*;
    use crate::scenario::SqlWorkload::{Bank, ListAppend};

    /// Two appends, a transfer, a read of the accounts and the audit, one after the other. `order`
    /// says in which order they run on a plain SQLite.
    fn record(order: &[usize]) -> Record {
        let (database, mut random) = (Connection::open_in_memory().unwrap(), Random::new(1));
        database.execute_batch(SCHEMA).unwrap();
        let drawn = [
            (ListAppend, true),
            (ListAppend, true),
            (Bank, true),
            (Bank, false),
        ];
        let mut calls = BTreeMap::new();
        for place in order {
            let number = 10 * (1 + *place as u32);
            let transaction = drawn.get(*place).map_or_else(Transaction::audit, |it| {
                Transaction::draw(it.0, it.1, number, &mut random)
            });
            let mut call = Call::new(0, transaction.function, Moment::at(number));
            (call.operation.input, call.writes) = (transaction.input.clone(), transaction.writes);
            for sql in transaction.statements.clone() {
                let result = Some(Ok(shadow::query(&database, &sql).unwrap()));
                call.statements.push(Statement { sql, result });
            }
            let ended = (Moment::at(number + 1), HostId::new(1));
            call.end(ended, Ok(transaction.output(&call)), true);
            calls.insert(number, call);
        }
        Record {
            calls: calls.into_values().collect(),
            ..Record::default()
        }
    }

    fn reason(order: &[usize], change: impl FnOnce(&mut Vec<Call>)) -> String {
        let mut record = record(order);
        change(&mut record.calls);
        let report = record.judge(true);
        assert_eq!(report.verdict == Verdict::Fail, !report.reason.is_empty());
        report.reason
    }

    fn fail(call: &mut Call, code: &str, message: &str) {
        let ended = (call.operation.ended.unwrap(), HostId::new(1));
        call.end(ended, Err(Error::new(code, message)), true);
    }

    const SERIAL: [usize; 5] = [0, 1, 2, 3, 4];

    #[test]
    fn serial_calls_pass_also_with_an_unknown_outcome_or_a_stale_read() {
        assert_eq!(reason(&SERIAL, |_| ()), "");
        let unknown = |calls: &mut Vec<Call>| fail(&mut calls[2], "OUTCOME_UNKNOWN", "");
        assert_eq!(reason(&SERIAL, unknown), "");
        let stale = |calls: &mut Vec<Call>| calls[3].is_stale = true;
        assert_eq!(reason(&[0, 1, 3, 2, 4], stale), "");
    }

    #[test]
    fn outage_fails_without_a_fault_on_its_path() {
        for (node, verdict) in [("n1", Verdict::Pass), ("n2", Verdict::Fail)] {
            let mut record = Record {
                excuses: Excuses::NONE,
                ..record(&SERIAL)
            };
            fail(&mut record.calls[2], "OUTCOME_UNKNOWN", "");
            record
                .excuses
                .add(Cause::Leader, Some(node.to_owned()), (0, u64::MAX));
            assert_eq!(record.judge(true).verdict, verdict);
        }
    }

    #[test]
    fn calls_in_a_wrong_order_fail() {
        let table: [(&[usize], &str); 4] = [
            (&[0, 1, 3, 2, 4], "found 2 commits after 3 were known"),
            (&[0, 1, 3, 4, 2], "an acknowledged commit is lost"),
            (&[0, 1, 2, 2, 3, 4], "committed twice"),
            (&[0, 1, 2, 3], "did not succeed after the heal"),
        ];
        for (order, expected) in table {
            let reason = reason(order, |_| ());
            assert!(reason.contains(expected), "{order:?}: {reason}");
        }
    }

    #[test]
    fn wrong_responses_fail() {
        type Change = fn(&mut Vec<Call>);
        let table: [(Change, &str); 8] = [
            (
                |it| fail(&mut it[3], "UNAVAILABLE", "it is locked"),
                "not allowed",
            ),
            (|it| fail(&mut it[3], "SQLITE_CORRUPT", ""), "not allowed"),
            (
                |it| fail(&mut it[2], "UNAVAILABLE", ""),
                "although it has failed",
            ),
            (
                |it| (it[0].id, it[1].id) = (Some(1), Some(1)),
                "with one id",
            ),
            (
                |it| (it[2].id, it[2].operation.output) = (Some(1), false.into()),
                "the outcome of id 1 was false",
            ),
            (
                |it| it[3].operation.output = Value::map([("0".into(), 49.into())]),
                "the total is 49",
            ),
            (
                |it| {
                    let read = ["r".into(), 0.into(), Value::list([7.into()])];
                    it[1].operation.output = Value::list([Value::list(read)]);
                    it[1].operation.input = it[1].operation.output.clone();
                },
                "not strict",
            ),
            (
                |it| it[4].statements[2].result = Some(Ok(vec![vec!["damaged".to_owned()]])),
                "a plain SQLite gives another result",
            ),
        ];
        for (change, expected) in table {
            let reason = reason(&SERIAL, change);
            assert!(reason.contains(expected), "{expected}: {reason}");
        }
    }
}
