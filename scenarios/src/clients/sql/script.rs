//! Pipelines that the seed draws from the grammar of libSQL's protocol.
//!
//! A script has any number of transactions, and may leave the last one open. It touches only its
//! own rows of the table `scripts`. So [its results](super::interpreter) depend on no other call.

use quorate_jepsen_style::random::Random;
use rusqlite::types::ValueRef;
use serde_json::{Value, json};

use super::interpreter::encode;

/// `#` stands for the number of the script, `%` for that of a row, and `?` for a value.
const STATEMENTS: [&str; 23] = [
    "BEGIN",
    "begin immediate",
    "COMMIT",
    "/* a comment */ END",
    "ROLLBACK",
    "SAVEPOINT one",
    "SAVEPOINT two",
    "RELEASE one",
    "ROLLBACK TO one",
    "INSERT INTO scripts VALUES (#, %, ?)",
    "REPLACE INTO scripts VALUES (#, %, ?) RETURNING value",
    "REPLACE INTO scripts VALUES (#, 0, ?), (#, 1, ?)",
    "INSERT OR FAIL INTO scripts VALUES (#, 3, ?), (#, %, ?)",
    "INSERT OR ROLLBACK INTO scripts VALUES (#, %, ?)",
    "WITH it AS (SELECT ?) REPLACE INTO scripts SELECT #, %, * FROM it",
    "UPDATE scripts SET value = ? WHERE script = # AND id <= %",
    "DELETE FROM scripts WHERE script = # AND id = % RETURNING value",
    "SELECT ? AS one, ? AS two",
    "SELECT missing FROM scripts",
    "PRAGMA case_sensitive_like = 1",
    "CREATE TEMP TABLE own (it)",
    "SELECT 'a' LIKE 'A'",
    READ,
];

/// Shows whether a session has kept anything of another client.
const SESSION: &str = "SELECT 'a' LIKE 'A', last_insert_rowid(), changes(), total_changes()";

/// The places of the statements that write.
const WRITES: std::ops::Range<usize> = 9..17;

const READ: &str = "SELECT id, value, typeof(value) FROM scripts WHERE script = # ORDER BY id";

/// Reads what all scripts have left.
pub(super) const ALL_ROWS: &str = "SELECT script, id, value FROM scripts ORDER BY script, id";

/// The requests of a pipeline, and their results if a response has had any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) requests: Vec<Value>,
    pub(super) results: Value,
}

/// Draws the requests of the call with this number.
pub(super) fn draw(number: u32, random: &mut Random) -> Vec<Value> {
    let mut grammar = Grammar {
        number,
        random,
        requests: vec![execute(SESSION)],
    };
    for _ in 0..=grammar.random.below(3) {
        let request = grammar.request();
        grammar.requests.push(request);
    }
    grammar
        .requests
        .push(execute(&READ.replace('#', &number.to_string())));
    grammar.requests
}

/// The request for one statement without arguments.
pub(super) fn execute(sql: &str) -> Value {
    json!({"type": "execute", "stmt": {"sql": sql}})
}

struct Grammar<'a> {
    number: u32,
    random: &'a mut Random,
    requests: Vec<Value>,
}

impl Grammar<'_> {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn request(&mut self) -> Value {
        let places = 0..=self.random.below(5);
        match self.random.below(10) {
            // Only other scripts store a text under this number.
            9 => json!({"type": "execute", "stmt": {"sql_id": self.requests.len()}}),
            8 => {
                json!({"type": "describe", "sql": self.pick(&[READ, STATEMENTS[10]]).replace(['#', '%'], "0")})
            }
            0 => json!({"type": "get_autocommit"}),
            1..3 => {
                let texts = places.map(|_| self.text().replace('?', "'a;b'"));
                json!({"type": "sequence", "sql": Vec::from_iter(texts).join("; -- ;\n")})
            }
            3..6 => {
                let steps = Vec::from_iter(places.map(|place| {
                    let is_conditional = place > 0 && self.random.below(2) == 0;
                    let condition = is_conditional.then(|| self.condition(place, 2));
                    json!({"condition": condition, "stmt": self.statement()})
                }));
                json!({"type": "batch", "batch": {"steps": steps}})
            }
            _ => json!({"type": "execute", "stmt": self.statement()}),
        }
    }

    /// A condition on the steps before `place`.
    fn condition(&mut self, place: u64, depth: u32) -> Value {
        match self.random.below(if depth == 0 { 3 } else { 6 }) {
            0 => json!({"type": "is_autocommit"}),
            1..3 => json!({"type": self.pick(&["ok", "error"]), "step": self.random.below(place)}),
            3 => json!({"type": "not", "cond": self.condition(place, depth - 1)}),
            _ => {
                let all = Vec::from_iter(
                    (0..self.random.below(4)).map(|_| self.condition(place, depth - 1)),
                );
                json!({"type": self.pick(&["and", "or"]), "conds": all})
            }
        }
    }

    fn text(&mut self) -> String {
        // Every third script commits with each statement, so that faults fall between commits.
        let choices = match self.number % 3 {
            0 => &STATEMENTS[WRITES],
            _ => &STATEMENTS[..],
        };
        let text = self.pick(choices).replace('#', &self.number.to_string());
        text.replace('%', self.pick(&["0", "1", "2"]))
    }

    fn statement(&mut self) -> Value {
        let (mut sql, sign) = (self.text(), self.pick(&["", "", ":", "@", "$"]));
        let (mut args, mut named) = (Vec::new(), Vec::new());
        for place in 0..sql.matches('?').count() {
            if sign.is_empty() {
                args.push(self.value());
            } else {
                sql = sql.replacen('?', &format!("{sign}p{place}"), 1);
                let name = format!("{}p{place}", self.pick(&[sign, ""]));
                named.insert(0, json!({"name": name, "value": self.value()}));
            }
        }
        let want_rows = self.random.below(6) > 0;
        let mut statement = json!({"args": args, "named_args": named, "want_rows": want_rows});
        if self.random.below(5) == 0 {
            let id = self.requests.len();
            self.requests
                .push(json!({"type": "store_sql", "sql_id": id, "sql": sql}));
            statement["sql_id"] = id.into();
        } else {
            statement["sql"] = sql.into();
        }
        statement
    }

    fn value(&mut self) -> Value {
        let bits = self.random.bits();
        let bytes = bits.to_le_bytes().repeat(600);
        // JSON has only finite numbers.
        let float = Some(f64::from_bits(bits)).filter(|it| it.is_finite());
        encode(match self.random.below(6) {
            0 => ValueRef::Null,
            1 => ValueRef::Integer(self.pick(&[0, i64::MIN, i64::MAX, bits.cast_signed()])),
            2 => ValueRef::Real(float.unwrap_or_default()),
            3 => ValueRef::Real(self.pick(&[-0.0, 1.0, f64::MAX, 5e-324])),
            4 => self
                .pick(&["", "12", "a\0b", "'\"\\\n", "é漢\u{10ffff}"])
                .into(),
            _ => ValueRef::Blob(&bytes[..self.pick(&[0, 1, 2, 3, 8, bytes.len()])]),
        })
    }
}
