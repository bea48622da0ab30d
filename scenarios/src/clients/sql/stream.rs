//! libSQL's protocol, as a client speaks it. The messages are the harness's own.

use std::time::Duration;

use quorate::transport::was_not_sent;
use quorate_sim::cluster::SqlPort;
use serde_json::{Value, json};

use super::record::{Error, NO_RESPONSE, NOT_SENT, Rows};

/// How long a client waits for a response. This is longer than several elections, and shorter than
/// most faults.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// A client's session with a database. It begins again after an error that has ended it.
pub(super) struct Stream {
    /// The node of the next request. Any node passes the baton on.
    pub(super) port: SqlPort,
    token: String,
    baton: Value,
    /// When the last call on this stream began, if it may have left the stream on one node.
    pub(super) used: Option<u64>,
}

/// What a request says besides its statements.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Head {
    pub(super) is_stale: bool,
    pub(super) id: Option<u32>,
    /// Whether the stream ends with the request.
    pub(super) closes: bool,
    /// Whether a batch is sent as a cursor.
    pub(super) is_cursor: bool,
}

impl Stream {
    pub(super) fn new(port: SqlPort, token: String) -> Self {
        Self {
            port,
            token,
            baton: Value::Null,
            used: None,
        }
    }

    /// Another session with the same database, at the same node.
    pub(super) fn fork(&self) -> Self {
        Self::new(self.port.clone(), self.token.clone())
    }

    /// Runs statements in one request, each only if the one before it has succeeded. After an error
    /// an open transaction is rolled back. Returns the results up to the first error.
    pub(super) async fn batch(
        &mut self,
        statements: &[String],
        head: Head,
    ) -> Result<Vec<Result<Rows, Error>>, Error> {
        let succeeded = |step: usize| json!({"type": "ok", "step": step});
        let not = |condition| json!({"type": "not", "cond": condition});
        let step = |(place, sql): (usize, &String)| json!({"condition": place.checked_sub(1).map(succeeded), "stmt": {"sql": sql}});
        let mut steps = Vec::from_iter(statements.iter().enumerate().map(step));
        let is_open = not(json!({"type": "is_autocommit"}));
        let has_failed = not(succeeded(statements.len() - 1));
        steps.push(json!({
            "condition": {"type": "and", "conds": [has_failed, is_open]},
            "stmt": {"sql": "ROLLBACK"},
        }));
        if head.is_cursor {
            let mut results = self.cursor(steps, head).await?;
            let failure = results.iter().position(Result::is_err);
            results.truncate(failure.map_or(statements.len(), |place| place + 1));
            let is_whole = failure.is_some() || results.len() == statements.len();
            return is_whole
                .then_some(results)
                .ok_or_else(|| error(&"a cursor ends early".into()));
        }
        let request = json!({"type": "batch", "batch": {"steps": steps}});
        let response = self.request(request, head).await?;
        let mut results = Vec::new();
        for place in 0..statements.len() {
            let Some(rows) = rows(&response["result"]["step_results"][place]) else {
                results.push(Err(error(&response["result"]["step_errors"][place])));
                break;
            };
            results.push(Ok(rows));
        }
        Ok(results)
    }

    /// Returns the results of the steps that have run.
    async fn cursor(
        &mut self,
        steps: Vec<Value>,
        head: Head,
    ) -> Result<Vec<Result<Rows, Error>>, Error> {
        let body = self.post(json!({"batch": {"steps": steps}}), head).await?;
        let lines = body.as_str().ok_or_else(|| error(&body))?.lines();
        let (mut results, mut seen, mut baton) = (Vec::new(), Vec::new(), Value::Null);
        for mut line in lines.map(|it| it.parse::<Value>().unwrap_or_default()) {
            match line["type"].as_str() {
                None => baton = line["baton"].take(),
                Some("step_begin") => seen.clear(),
                Some("row") => seen.push(line["row"].take()),
                Some("step_end") => {
                    results.push(rows(&json!({"rows": seen})).ok_or_else(|| error(&line)));
                }
                Some("step_error") => results.push(Err(error(&line["error"]))),
                Some(_) => return Err(error(&line["error"])),
            }
        }
        self.baton = baton;
        Ok(results)
    }

    /// Whether a transaction has committed with this id.
    pub(super) async fn outcome(&mut self, id: u32) -> Result<bool, Error> {
        let request = json!({"type": "outcome", "id": id.to_string()});
        let response = self.request(request, Head::default()).await?;
        let committed = response["committed"].as_bool();
        committed.ok_or_else(|| error(&response))
    }

    async fn request(&mut self, request: Value, head: Head) -> Result<Value, Error> {
        let result = &self.pipeline(vec![request], head).await?[0];
        match result["type"].as_str() {
            Some("ok") => Ok(result["response"].clone()),
            _ => Err(error(&result["error"])),
        }
    }

    /// Sends requests together, and returns the list of their results.
    pub(super) async fn pipeline(
        &mut self,
        mut requests: Vec<Value>,
        head: Head,
    ) -> Result<Value, Error> {
        requests.extend(head.closes.then(|| json!({"type": "close"})));
        let body = self.post(json!({"requests": requests}), head).await?;
        self.baton = body["baton"].clone();
        body.get("results").cloned().ok_or_else(|| error(&body))
    }

    async fn post(&mut self, mut body: Value, head: Head) -> Result<Value, Error> {
        body["baton"] = self.baton.take();
        let sent = self.port.post(&self.token, head.is_stale, head.id, &body);
        sent.await.map_err(|status| match was_not_sent(&status) {
            true => Error::new(NOT_SENT, status.message()),
            false => Error::new(NO_RESPONSE, status.message()),
        })
    }
}

/// The error that an object describes. Anything else gets a code that the judge does not allow.
fn error(object: &Value) -> Error {
    match (object["code"].as_str(), object["message"].as_str()) {
        (Some(code), Some(message)) => Error::new(code, message),
        _ => Error::new("MALFORMED", &object.to_string()),
    }
}

fn rows(result: &Value) -> Option<Rows> {
    let text = |value: &Value| value["value"].as_str().unwrap_or_default().to_owned();
    let row = |row: &Value| Some(Vec::from_iter(row.as_array()?.iter().map(text)));
    result["rows"].as_array()?.iter().map(row).collect()
}
