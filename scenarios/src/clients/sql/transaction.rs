//! The tables, and the transactions that the seed draws.

use quorate_jepsen_style::history::Value;
use quorate_jepsen_style::random::Random;

use super::record::Call;
use crate::scenario::SqlWorkload;

/// The sum of all balances.
pub(super) const TOTAL: i64 = 50;
const ACCOUNTS: u64 = 5;
/// The clients leave one list and begin another after so many events, so that reads stay short.
const EVENTS_PER_LIST: u32 = 60;

/// The tables. No constraint forbids a row that is written twice, so that the judge sees it. A row
/// of the table of commits with an amount is a whole transfer in one statement.
pub(super) const SCHEMA: &str = "BEGIN;
    CREATE TABLE commits (
        place INTEGER PRIMARY KEY AUTOINCREMENT, call NOT NULL, at DEFAULT CURRENT_TIMESTAMP,
        source REFERENCES accounts, target REFERENCES accounts, amount
    );
    CREATE TABLE elements (id INTEGER PRIMARY KEY, list, element, place REFERENCES commits);
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
    CREATE TABLE ballast (id INTEGER PRIMARY KEY, body);
    CREATE TABLE scripts (script, id, value, PRIMARY KEY (script, id));
    CREATE TRIGGER transfer AFTER INSERT ON commits WHEN new.amount > 0 BEGIN
        UPDATE accounts SET balance = balance + new.amount WHERE id = new.target;
        UPDATE accounts SET balance = balance - new.amount WHERE id = new.source;
    END;
    INSERT INTO accounts VALUES (0, 10), (1, 10), (2, 10), (3, 10), (4, 10);
    COMMIT";

/// Reads the number of commits. Every read has it as its first column.
const LENGTH: &str = "SELECT (SELECT count(*) FROM commits)";

/// The last transaction of a run reads everything but the times. Its second statement returns the
/// order of all commits.
const AUDIT: [&str; 9] = [
    LENGTH,
    "SELECT call FROM commits ORDER BY place",
    "PRAGMA integrity_check",
    "PRAGMA foreign_key_check",
    "SELECT place, source, target, amount FROM commits ORDER BY place",
    "SELECT * FROM elements ORDER BY id",
    "SELECT * FROM accounts ORDER BY id",
    "SELECT * FROM ballast ORDER BY id",
    "SELECT name, sql FROM sqlite_schema WHERE tbl_name != '_quorate_transactions' ORDER BY name",
];

/// How the statements of a transaction are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// One statement, without `BEGIN`.
    Single,
    /// All statements in one request.
    OneShot,
    /// A request for each statement.
    Interactive,
}

/// A transaction before it runs.
#[derive(Debug, Clone)]
pub(super) struct Transaction {
    pub(super) function: &'static str,
    /// The argument, as the checker of the workload reads it.
    pub(super) input: Value,
    pub(super) style: Style,
    pub(super) writes: bool,
    /// The first one returns the number of commits.
    pub(super) statements: Vec<String>,
}

impl Transaction {
    /// Draws the transaction of the call with this `number`.
    pub(super) fn draw(
        workload: SqlWorkload,
        writes: bool,
        number: u32,
        random: &mut Random,
    ) -> Self {
        let style = [Style::Single, Style::OneShot, Style::Interactive][random.below(3) as usize];
        let mut drawn = match workload {
            SqlWorkload::ListAppend => Self::of_lists(style, writes, number, random),
            SqlWorkload::Bank if writes => Self::transfer(style, number, random),
            SqlWorkload::Bank => Self::reading("read", style, vec![balances()]),
        };
        if drawn.style == Style::Single && drawn.statements.len() > 1 {
            drawn.style = Style::OneShot;
        }
        if writes && drawn.style != Style::Single {
            drawn.statements.extend(extra(number, random));
        }
        drawn
    }

    /// A transaction that keeps the write turn for so many requests.
    pub(super) fn long(number: u32, requests: usize) -> Self {
        let mut statements = vec![entry(number)];
        statements.resize(requests, LENGTH.to_owned());
        Self {
            writes: true,
            ..Self::reading("long", Style::Interactive, statements)
        }
    }

    pub(super) fn audit() -> Self {
        Self::reading("audit", Style::OneShot, AUDIT.map(str::to_owned).into())
    }

    fn reading(function: &'static str, style: Style, statements: Vec<String>) -> Self {
        Self {
            function,
            input: Value::Nil,
            style,
            writes: false,
            statements,
        }
    }

    fn of_lists(style: Style, writes: bool, number: u32, random: &mut Random) -> Self {
        let mut statements = Vec::from_iter(writes.then(|| entry(number)));
        let (mut steps, count) = (Vec::new(), 1 + random.below(3));
        let certain_append = random.below(count);
        for step in 0..count {
            let list = i64::from(number / EVENTS_PER_LIST) + random.below(3).cast_signed();
            if writes && (step == certain_append || random.below(3) == 0) {
                let element = i64::from(number) * 10 + step.cast_signed();
                steps.push(Value::list(["append".into(), list.into(), element.into()]));
                statements.push(format!(
                    "INSERT INTO elements SELECT NULL, {list}, {element}, max(place) FROM commits"
                ));
            } else {
                steps.push(Value::list(["r".into(), list.into(), Value::Nil]));
                statements.push(format!(
                    "{LENGTH}, group_concat(element, ' ' ORDER BY id) FROM elements WHERE list = {list}"
                ));
            }
        }
        Self {
            function: "txn",
            input: steps.into(),
            style,
            writes,
            statements,
        }
    }

    /// An interactive transfer only reads so far. [`Self::decide`] adds its writes.
    fn transfer(style: Style, number: u32, random: &mut Random) -> Self {
        let from = random.below(ACCOUNTS);
        let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = 1 + random.below(5);
        let statements = match style {
            Style::Single => vec![format!(
                "INSERT INTO commits (call, source, target, amount) VALUES ({number}, {from}, {to}, {amount}) RETURNING place - 1"
            )],
            Style::OneShot => vec![
                entry(number),
                format!("UPDATE accounts SET balance = balance + {amount} WHERE id = {to}"),
                format!("UPDATE accounts SET balance = balance - {amount} WHERE id = {from}"),
            ],
            // A write on an old snapshot would lose an update.
            Style::Interactive if random.below(2) == 0 => {
                vec![LENGTH.to_owned(), balances(), entry(number)]
            }
            Style::Interactive => vec![entry(number), balances()],
        };
        let fields = [("from", from), ("to", to), ("amount", amount)];
        Self {
            function: "transfer",
            input: Value::map(fields.map(|(name, it)| (name.into(), it.cast_signed().into()))),
            style,
            writes: true,
            statements,
        }
    }

    /// The statements that follow from what an interactive transaction has read in `call`. `None`
    /// if it has to be rolled back.
    pub(super) fn decide(&self, call: &Call) -> Option<Vec<String>> {
        if self.function != "transfer" {
            return Some(Vec::new());
        }
        let field = |name| self.input.get(name)?.as_integer();
        let (balances, amount) = (numbers(call, 1), field("amount")?);
        let update = |account: i64, change: i64| {
            let balance = balances.get(usize::try_from(account).ok()?)? + change;
            (balance >= 0)
                .then(|| format!("UPDATE accounts SET balance = {balance} WHERE id = {account}"))
        };
        Some(vec![
            update(field("from")?, -amount)?,
            update(field("to")?, amount)?,
        ])
    }

    /// The result of the transaction, as the checker of the workload reads it.
    pub(super) fn output(&self, call: &Call) -> Value {
        if self.function == "read" {
            let accounts = (0_i64..).zip(numbers(call, 0));
            return Value::map(accounts.map(|(id, it)| (id.to_string().into(), it.into())));
        }
        let Some(steps) = self.input.as_list() else {
            return Value::Nil;
        };
        let done = |(place, step): (usize, &Value)| match step.as_list() {
            Some([function, list, Value::Nil]) => {
                let elements = numbers(call, place).into_iter().map(Value::from);
                Value::list([function.clone(), list.clone(), Value::list(elements)])
            }
            _ => step.clone(),
        };
        Value::list((usize::from(self.writes)..).zip(steps).map(done))
    }
}

/// Adds a call to the table of commits, and returns the length before.
fn entry(number: u32) -> String {
    format!("INSERT INTO commits (call) VALUES ({number}) RETURNING place - 1")
}

fn balances() -> String {
    format!("{LENGTH}, group_concat(balance, ' ' ORDER BY id) FROM accounts")
}

/// Writes so many bytes, which follow from the number of the call.
pub(super) fn ballast(number: u32, bytes: u64) -> String {
    let (id, letter) = (number % 3, 65 + number % 26);
    format!("REPLACE INTO ballast VALUES ({id}, printf('%.{bytes}c', char({letter})))")
}

/// Now and then, a statement that changes the size of the database or its schema.
fn extra(number: u32, random: &mut Random) -> Option<String> {
    Some(match random.below(24) {
        0..3 => ballast(number, random.below(20_000)),
        3 | 4 => "DELETE FROM ballast".to_owned(),
        5 => "CREATE INDEX IF NOT EXISTS by_list ON elements (list)".to_owned(),
        6 => "DROP INDEX IF EXISTS by_list".to_owned(),
        _ => return None,
    })
}

/// The numbers in the second column of a statement's result. No client writes a negative number,
/// so the checkers report a damaged one.
fn numbers(call: &Call, statement: usize) -> Vec<i64> {
    let text = call.rows(statement).and_then(|rows| rows.first()?.get(1));
    let words = text.into_iter().flat_map(|text| text.split_whitespace());
    words.map(|word| word.parse().unwrap_or(-1)).collect()
}
