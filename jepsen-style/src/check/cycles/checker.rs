//! The checkers of transactions as [`Checker`]s.

use super::anomaly::IsolationLevel;
use super::convert::{Converted, Dialect};
use super::evidence::Findings;
use super::explain::{in_words, occurrence};
use super::{MicroKind, list_append, rw_register, whole_order};
use crate::check::{Checker, Report, Verdict};
use crate::deadline;
use crate::history::History;

/// Judges transactions that append to lists and read them.
#[derive(Clone, Copy, Debug)]
pub struct ListAppend {
    /// The guaranteed isolation level.
    pub level: IsolationLevel,
}

/// Judges transactions that write and read registers.
#[derive(Clone, Copy, Debug)]
pub struct RwRegister {
    /// The guaranteed isolation level.
    pub level: IsolationLevel,
}

impl Checker for ListAppend {
    fn check(&self, history: &History) -> Report {
        check(history, Dialect::ListAppend, self.level)
    }
}

impl Checker for RwRegister {
    fn check(&self, history: &History) -> Report {
        check(history, Dialect::Register, self.level)
    }
}

fn check(history: &History, dialect: Dialect, level: IsolationLevel) -> Report {
    let converted = match Converted::new(history, dialect) {
        Ok(converted) => converted,
        Err(error) => return Report::misfit(error),
    };
    let findings = match dialect {
        Dialect::ListAppend => list_append(&converted.transactions).and_then(|findings| {
            findings.with_certain_g0(|| list_append(&converted.transactions.with_unknown_aborted()))
        }),
        Dialect::Register => rw_register(&converted.transactions),
    };
    let mut findings = match findings {
        Ok(findings) => findings,
        Err(error) => return Report::misfit(error.in_words(&converted)),
    };
    let search = || whole_order::search(&converted.transactions, dialect, &mut findings);
    let searched = deadline::within(deadline::current(), search);
    let mut steps = converted.transactions.all_operations().iter();
    let has_read =
        steps.any(|step| matches!(step.kind, MicroKind::ReadList | MicroKind::ReadValue));
    let report = report(&findings, level, &converted);
    match searched {
        _ if report.verdict == Verdict::Fail => {
            // The anomaly is complete when the last of its transactions ends. None is wrong alone.
            let named = report.details["transactions"]
                .as_array()
                .into_iter()
                .flatten();
            let named = named.filter_map(|one| {
                history
                    .operations()
                    .get(one["operation"].as_u64()? as usize)
            });
            let Some(last) = named.max_by_key(|one| one.returned()) else {
                return report;
            };
            let mut report = report.blaming(last);
            report.origin.invocation = None;
            report
        }
        Err(passed) => Report::unknown(passed.to_string()),
        Ok(()) if !has_read => Report::unknown("no transaction with a read has committed"),
        Ok(()) => report.counting(history.clients()),
    }
}

/// Creates the report for a store with the isolation level `level`: the worst forbidden anomaly
/// with an explanation, the count of every anomaly, and the verdict on every level.
#[must_use]
pub fn report(findings: &Findings, level: IsolationLevel, names: &Converted<'_>) -> Report {
    let forbidden = findings
        .anomalies()
        .iter()
        .find(|(anomaly, _)| level.forbids(**anomaly));
    let report = match (findings.verdict(level), forbidden) {
        (Verdict::Fail, Some((anomaly, found))) => {
            let words = in_words(*anomaly, &found.examples[0], names);
            let reason = format!("not {level}: {anomaly} ({})", anomaly.meaning());
            let transactions = occurrence(&found.examples[0], names);
            let report = Report::fail(reason).with_evidence(words);
            report.with("transactions", transactions)
        }
        (Verdict::Pass, _) if findings.open.contains(&level) => {
            let note =
                "no anomaly was found, but the search has left the order of some versions open";
            Report::new(Verdict::Pass, note)
        }
        (Verdict::Pass, _) => Report::pass(),
        _ => Report::unknown(format!(
            "not {}; the search for cycles ended before {level} was decided",
            IsolationLevel::SnapshotIsolation
        )),
    };
    let levels: serde_json::Map<_, _> = IsolationLevel::ALL
        .into_iter()
        .map(|level| {
            (
                level.name().to_owned(),
                findings.verdict(level).to_string().into(),
            )
        })
        .collect();
    let anomalies: serde_json::Map<_, _> = findings
        .anomalies()
        .iter()
        .map(|(anomaly, found)| (anomaly.to_string(), found.count.into()))
        .collect();
    let open = findings
        .open
        .iter()
        .filter(|level| findings.verdict(**level) == Verdict::Pass);
    report
        .with("open", Vec::from_iter(open.map(|level| level.name())))
        .with("levels", levels)
        .with("anomalies", anomalies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::read::read;

    /// The transactions, all open at the same time, with the values that they completed with.
    fn concurrent(transactions: &[&str]) -> History {
        let events = ["invoke", "ok"].into_iter().flat_map(|kind| {
            let numbered = transactions.iter().enumerate();
            numbered.map(move |(process, value)| {
                format!(
                    "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"txn\",\"value\":{value}}}\n"
                )
            })
        });
        read(events.collect::<String>().as_bytes(), None).unwrap()
    }

    /// One letter for each level, from read uncommitted to strict serializable: pass, fail,
    /// unknown.
    fn levels(dialect: Dialect, transactions: &[&str]) -> String {
        let history = concurrent(transactions);
        let verdicts = IsolationLevel::ALL.map(|level| check(&history, dialect, level).verdict);
        verdicts
            .map(|verdict| match verdict {
                Verdict::Pass => 'p',
                Verdict::Fail => 'f',
                Verdict::Unknown | Verdict::NotRun => 'u',
            })
            .into_iter()
            .collect()
    }

    /// Whether the graph alone refutes a consistent view, as it has to in a long history.
    fn shows_a_cycle(dialect: Dialect, transactions: &[&str]) -> bool {
        let report = check(
            &concurrent(transactions),
            dialect,
            IsolationLevel::ConsistentView,
        );
        report.reason.contains("G-single")
    }

    #[test]
    fn two_appends_that_no_read_shows_are_ordered_by_what_their_transactions_missed() {
        let first = r#"[["r","a",[]],["append","b",1]]"#;
        let second = r#"[["r","b",[]],["append","b",2],["append","a",1]]"#;
        assert_eq!(levels(Dialect::ListAppend, &[first, second]), "ppffffffff");
        assert!(shows_a_cycle(Dialect::ListAppend, &[first, second]));
    }

    #[test]
    fn a_register_is_not_read_from_the_middle_of_two_transactions() {
        // The reader saw `b` from the first writer and `a` from the second, which also wrote `b`.
        // So the second wrote earlier, but the first did not see its `a`.
        let writers = [
            r#"[["r","a",null],["w","b",1]]"#,
            r#"[["w","b",2],["w","a",1]]"#,
        ];
        let reader = r#"[["r","a",1],["r","b",1]]"#;
        let all = [writers[0], writers[1], reader];
        assert_eq!(levels(Dialect::Register, &all), "ppffffffff");
        assert!(shows_a_cycle(Dialect::Register, &all));
        assert_eq!(levels(Dialect::Register, &writers), "pppppppppp");
    }

    /// The reader saw the second writer only through another transaction.
    #[test]
    fn a_register_is_not_older_than_what_its_reader_has_seen_through_others() {
        let all = [
            r#"[["w","x",1],["w","a",1]]"#,
            r#"[["r","a",1],["w","x",2],["w","b",1]]"#,
            r#"[["r","b",1],["w","c",1]]"#,
            r#"[["r","c",1],["r","x",1]]"#,
        ];
        assert_eq!(levels(Dialect::Register, &all), "ppffffffff");
        assert!(shows_a_cycle(Dialect::Register, &all));
        assert_eq!(levels(Dialect::Register, &all[..3]), "pppppppppp");
    }

    /// One of the two writes of `x` came first, and either order leads to a contradiction of its
    /// own. No cycle shows that.
    #[test]
    fn an_order_that_no_cycle_excludes_is_searched_for() {
        let all = [
            r#"[["w","x",1],["r","z",null]]"#,
            r#"[["w","x",2],["r","y",null]]"#,
            r#"[["w","y",1]]"#,
            r#"[["w","z",1]]"#,
            r#"[["r","x",1],["r","y",1]]"#,
            r#"[["r","x",2],["r","z",1]]"#,
        ];
        assert_eq!(levels(Dialect::Register, &all), "ppppffpfpf");
        assert_eq!(levels(Dialect::Register, &all[..5]), "pppppppppp");
        let level = IsolationLevel::Serializable;
        let report = check(&concurrent(&all), Dialect::Register, level);
        assert_eq!(
            report.reason,
            "not serializable: no-order (no order of the transactions explains every read)"
        );
        assert_eq!(
            report.evidence[0],
            "no-order: no order of the transactions explains every read of these 6"
        );
    }

    #[test]
    fn no_store_returns_a_value_before_it_is_written() {
        let register = r#"[["r","a",1],["w","a",1]]"#;
        assert_eq!(levels(Dialect::Register, &[register]), "ffffffffff");
        let list = r#"[["r","a",[1]],["append","a",1]]"#;
        assert_eq!(levels(Dialect::ListAppend, &[list]), "ffffffffff");
    }

    /// Anomalies of real databases that the paper about Elle describes (VLDB 2020).
    #[test]
    fn published_anomalies_get_their_names() {
        let anomalies = |transactions: &[&str]| {
            let history = concurrent(transactions);
            let level = IsolationLevel::StrictSerializable;
            let report = check(&history, Dialect::ListAppend, level);
            let found = report.details["anomalies"].as_object().unwrap().clone();
            found.keys().cloned().collect::<Vec<_>>()
        };
        // TiDB retried a transaction on a newer state: its append of 4 follows a 5 that it missed.
        let retried = [
            r#"[["append","a",2],["append","a",1]]"#,
            r#"[["r","a",[2,1]],["append","b",5],["append","a",4]]"#,
            r#"[["append","a",5]]"#,
            r#"[["r","a",[2,1,5,4]]]"#,
        ];
        assert_eq!(anomalies(&retried), ["G-single"]);
        // FaunaDB did not show a transaction its own append.
        let own = [r#"[["append","a",6],["r","a",[]]]"#];
        assert_eq!(anomalies(&own), ["internal"]);
        // YugaByte DB let two transactions miss each other's append.
        let skew = [
            r#"[["r","a",[]],["append","b",1]]"#,
            r#"[["r","b",[]],["append","a",1]]"#,
            r#"[["r","a",[1]],["r","b",[1]]]"#,
        ];
        assert_eq!(anomalies(&skew), ["G2-item"]);
    }

    #[test]
    fn a_value_written_twice_is_named_as_in_the_history() {
        let writes = [r#"[["w","stock","full"]]"#; 2];
        let report = check(
            &concurrent(&writes),
            Dialect::Register,
            IsolationLevel::Serializable,
        );
        assert_eq!(report.verdict, Verdict::Unknown);
        assert!(
            report
                .reason
                .starts_with(r#""full" was written to "stock" twice"#),
            "{report}"
        );
    }
}
