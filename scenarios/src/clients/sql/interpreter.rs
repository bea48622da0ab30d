//! libSQL's protocol over a plain SQLite: the judge of [scripts](super::script).
//!
//! A response has to equal the interpreter's in every field that the interpreter has. In the end a
//! script's rows are those of its last commit, or of one that its error allows.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use quorate_jepsen_style::check::Report;
use rusqlite::types::{Value as Stored, ValueRef};
use rusqlite::{Connection, ErrorCode, MAIN_DB, TransactionState};
use serde_json::{Value, json};

use super::judge::blame;
use super::record::{Call, PARTLY_COMMITTED, Record};
use super::script::ALL_ROWS;
use super::shadow::broken;
use super::transaction::SCHEMA;

/// Judges the scripts of a run. Beside a writer, each write that follows a read in its transaction
/// may be locked out, so some choice of such writes has to explain a script.
pub(super) fn compare(record: &Record) -> Result<(), Report> {
    let calls = &record.calls;
    let last = calls
        .iter()
        .rfind(|it| it.is("script-rows") && it.error.is_none());
    let left = last.map(|it| list(&it.script.results[0]["response"]["result"]["rows"]));
    for call in calls.iter().filter(|it| it.is("script")) {
        let (mut locked, mut upgrades) = (0, 0);
        let Err(report) = replay(call, left, locked, &mut upgrades) else {
            continue;
        };
        loop {
            locked += 1;
            if locked >> upgrades != 0 || !record.had_rival(call) {
                return Err(report);
            }
            if replay(call, left, locked, &mut upgrades).is_ok() {
                break;
            }
        }
    }
    Ok(())
}

/// Judges one script. The bits of `locked` say which of its writes after a read fail. `upgrades`
/// rises to the number of such writes.
fn replay(
    call: &Call,
    left: Option<&[Value]>,
    locked: u64,
    upgrades: &mut u32,
) -> Result<(), Report> {
    let database = Connection::open_in_memory().map_err(|error| broken(&error))?;
    let table = SCHEMA.lines().find(|line| line.contains("TABLE scripts"));
    database
        .execute_batch(table.unwrap_or_default())
        .map_err(|error| broken(&error))?;
    let requests = &call.script.requests;
    let mut interpreter = Interpreter {
        database: &database,
        requests,
        states: vec![json!([])],
        locked,
        upgrades: 0,
    };
    for (place, request) in requests.iter().enumerate() {
        let expected = match interpreter.request(request) {
            Ok(response) => json!({"type": "ok", "response": response}),
            Err(error) => json!({"type": "error", "error": error}),
        };
        *upgrades = interpreter.upgrades.max(*upgrades);
        let got = &call.script.results[place];
        if call.error.is_none() && !agrees(got, &expected) {
            let reason = format!("a plain SQLite gives another result for request {place}");
            return Err(differs(call, reason, got, &expected));
        }
    }
    let states = interpreter.states;
    let allowed = match &call.error {
        None => &states[states.len() - 1..],
        Some(error) if error.code == PARTLY_COMMITTED => partly(&states, &error.message),
        Some(error) if error.is_open() => &states[..],
        Some(_) => &states[..1],
    };
    let number = encode(ValueRef::Integer(call.number().into()));
    let own = left.map(|rows| Value::from_iter(rows.iter().filter(|it| it[0] == number).cloned()));
    if let Some(own) = own.filter(|own| !allowed.iter().any(|it| agrees(own, it))) {
        let reason = "a script has left rows that its response does not allow".to_owned();
        return Err(differs(call, reason, &own, &allowed.into()));
    }
    Ok(())
}

/// The states after at least one transaction, and after no more changes than the error admits.
fn partly<'a>(states: &'a [Value], message: &str) -> &'a [Value] {
    let admitted = message.rsplit(' ').find_map(|word| word.parse().ok());
    let mut changes = (1..states.len()).filter(|place| states[*place] != states[place - 1]);
    &states[1..changes.nth(admitted.unwrap_or(0)).unwrap_or(states.len())]
}

fn differs(call: &Call, reason: String, got: &Value, expected: &Value) -> Report {
    let sides = [("the cluster", got), ("a plain SQLite", expected)];
    blame(call, reason)
        .with_evidence(sides.map(|(who, it)| format!("{who}: {:.2000}", it.to_string())))
}

/// Whether `got` has all that `expected` has. Floats have to be equal bit for bit.
fn agrees(got: &Value, expected: &Value) -> bool {
    match (got, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, it)| agrees(&got[name], it))
        }
        (Value::Array(got), Value::Array(all)) => {
            got.len() == all.len() && got.iter().zip(all).all(|(got, it)| agrees(got, it))
        }
        _ if got == "SQLITE_BUSY_SNAPSHOT" => expected == "SQLITE_BUSY",
        _ => {
            got == expected && got.as_f64().map(f64::to_bits) == expected.as_f64().map(f64::to_bits)
        }
    }
}

struct Interpreter<'a> {
    database: &'a Connection,
    /// The number of a stored text is the place of the request that stores it.
    requests: &'a [Value],
    /// The rows at first, and after each transaction.
    states: Vec<Value>,
    locked: u64,
    upgrades: u32,
}

impl Interpreter<'_> {
    fn request(&mut self, request: &Value) -> Result<Value, Value> {
        let mut response = json!({"type": request["type"]});
        match text(&request["type"]) {
            "execute" => response["result"] = self.execute(&request["stmt"])?,
            "get_autocommit" => response["is_autocommit"] = self.database.is_autocommit().into(),
            "describe" => {
                let prepared = self.database.prepare(text(&request["sql"]));
                let prepared = prepared.map_err(|_| json!({"code": "SQLITE_ERROR"}))?;
                response["result"] = json!({
                    "cols": Vec::from_iter(prepared.column_names().map(|it| json!({"name": it}))),
                    "params": vec![json!({"name": null}); prepared.parameter_count()],
                    "is_readonly": prepared.readonly(),
                });
            }
            "sequence" => {
                for sql in text(&request["sql"]).lines() {
                    self.execute(&json!({"sql": sql}))?;
                }
            }
            "batch" => {
                let (mut results, mut errors) = (Vec::new(), Vec::new());
                for step in list(&request["batch"]["steps"]) {
                    let runs = self.holds(&step["condition"], &results, &errors);
                    let result = runs.then(|| self.execute(&step["stmt"]));
                    results.push(result.clone().and_then(Result::ok));
                    errors.push(result.and_then(Result::err));
                }
                response["result"] = json!({"step_results": results, "step_errors": errors});
            }
            _ => {}
        }
        Ok(response)
    }

    fn holds(
        &self,
        condition: &Value,
        results: &[Option<Value>],
        errors: &[Option<Value>],
    ) -> bool {
        let holds = |inner| self.holds(inner, results, errors);
        let step = condition["step"].as_u64().unwrap_or(0) as usize;
        match text(&condition["type"]) {
            "ok" => results[step].is_some(),
            "error" => errors[step].is_some(),
            "not" => !holds(&condition["cond"]),
            "and" => list(&condition["conds"]).iter().all(holds),
            "or" => list(&condition["conds"]).iter().any(holds),
            "is_autocommit" => self.database.is_autocommit(),
            _ => true,
        }
    }

    fn execute(&mut self, statement: &Value) -> Result<Value, Value> {
        let stored = statement["sql_id"].as_u64();
        if stored.is_some_and(|id| self.requests[id as usize]["type"] != "store_sql") {
            return Err(json!({"code": "BAD_REQUEST"}));
        }
        let sql = text(&stored.map_or(statement, |id| &self.requests[id as usize])["sql"]);
        if self.database.transaction_state(Some(MAIN_DB)) == Ok(TransactionState::Read)
            && !sql.contains("TEMP")
            && self.database.prepare(sql).is_ok_and(|it| !it.readonly())
        {
            self.upgrades += 1;
            if self.locked >> (self.upgrades - 1) & 1 == 1 {
                return Err(json!({"code": "SQLITE_BUSY"}));
            }
        }
        let result = self.run(statement);
        if self.database.is_autocommit()
            && let Ok(mut state) = self.run(&json!({"sql": ALL_ROWS}))
        {
            self.states.push(state["rows"].take());
        }
        result.map_err(|error| match error.sqlite_error_code() {
            Some(ErrorCode::ConstraintViolation) => json!({"code": "SQLITE_CONSTRAINT"}),
            _ => json!({"code": "SQLITE_ERROR"}),
        })
    }

    fn run(&self, statement: &Value) -> rusqlite::Result<Value> {
        let stored = statement["sql_id"]
            .as_u64()
            .map(|id| &self.requests[id as usize]);
        let mut prepared = self
            .database
            .prepare(text(&stored.unwrap_or(statement)["sql"]))?;
        // A script lists its named arguments backwards.
        let named = list(&statement["named_args"])
            .iter()
            .rev()
            .map(|it| &it["value"]);
        let values = list(&statement["args"]).iter().chain(named).map(decode);
        let columns = Vec::from_iter(prepared.column_names().map(|it| json!({"name": it})));
        let before = self.database.total_changes();
        let rows = prepared.query_map(rusqlite::params_from_iter(values), |row| {
            (0..columns.len())
                .map(|it| row.get_ref(it).map(encode))
                .collect()
        })?;
        let mut rows: Vec<Value> = rows.collect::<Result<_, _>>()?;
        rows.retain(|_| statement["want_rows"] != false);
        let changed = self.database.total_changes() - before;
        Ok(json!({"cols": columns, "rows": rows, "affected_row_count": changed}))
    }
}

/// A value as the protocol writes it.
pub(super) fn encode(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => json!({"type": "null"}),
        ValueRef::Integer(it) => json!({"type": "integer", "value": it.to_string()}),
        ValueRef::Real(it) => json!({"type": "float", "value": it}),
        ValueRef::Text(it) => json!({"type": "text", "value": String::from_utf8_lossy(it)}),
        ValueRef::Blob(it) => json!({"type": "blob", "base64": BASE64.encode(it)}),
    }
}

fn decode(value: &Value) -> Stored {
    match text(&value["type"]) {
        "integer" => text(&value["value"]).parse::<i64>().ok().into(),
        "float" => value["value"].as_f64().into(),
        "text" => text(&value["value"]).to_owned().into(),
        "blob" => BASE64.decode(text(&value["base64"])).ok().into(),
        _ => Stored::Null,
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
