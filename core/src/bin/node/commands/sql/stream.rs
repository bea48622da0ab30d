//! The shell's stream. Each statement is a cursor, so a result may have any size.

use quorate::proto::admin::sql_request::Caller;
use quorate::proto::admin::{SqlReply, SqlRequest};
use quorate::sql::hrana::{Column, Value};
use serde::Deserialize;
use serde_json::json;

use super::{Database, RESPONSE_LIMIT};
use crate::commands::admin::client::call;
use crate::exit::{Context as _, Exit, Failure};

/// Takes the names of the columns, and the next rows.
type Sink<'a> = &'a mut dyn FnMut(&[String], &[Vec<Value>]) -> Result<(), Failure>;

/// A connection to a database. Dropping it rolls its transaction back.
pub(super) struct Stream<'a> {
    database: &'a Database,
    is_stale: bool,
    baton: Option<String>,
    pub(super) in_transaction: bool,
}

/// Any line of a cursor.
#[derive(Deserialize)]
struct Line {
    baton: Option<String>,
    step: Option<usize>,
    cols: Option<Vec<Column>>,
    row: Option<Vec<Value>>,
    error: Option<Error>,
}

#[derive(Deserialize)]
struct Error {
    code: String,
    message: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.code.as_str() {
            "UNAVAILABLE" => Self::new(Exit::Unreachable, error.message),
            _ => Self::new(Exit::Failed, error.message),
        }
    }
}

impl<'a> Stream<'a> {
    pub(super) fn new(database: &'a Database, is_stale: bool) -> Self {
        Self {
            database,
            is_stale,
            baton: None,
            in_transaction: false,
        }
    }

    /// Runs a statement. If it has columns, `sink` gets its rows piece by piece.
    pub(super) fn run(&mut self, sql: &str, sink: Sink<'_>) -> Result<(), Failure> {
        // The second step runs only in a transaction, and so reveals one.
        let is_open = json!({"type": "not", "cond": {"type": "is_autocommit"}});
        let probe = json!({"condition": is_open, "stmt": {"sql": "SELECT 1 WHERE 0"}});
        let batch = json!({"steps": [{"stmt": {"sql": sql}}, probe]});
        let body = json!({"baton": self.baton, "batch": batch});
        let mut piece = self.send(body.to_string(), String::new())?;
        let (mut names, mut outcome) = (Vec::new(), Ok(()));
        loop {
            let mut rows = Vec::new();
            for line in serde_json::Deserializer::from_slice(&piece.body).into_iter::<Line>() {
                match line.context(Exit::Failed, "reading the response")? {
                    Line { step: Some(1), .. } => self.in_transaction = true,
                    Line {
                        baton: baton @ Some(_),
                        ..
                    } => (self.baton, self.in_transaction) = (baton, false),
                    Line {
                        error: Some(error), ..
                    } => outcome = Err(error.into()),
                    Line { cols, row, .. } => {
                        names.extend(cols.into_iter().flatten().map(|column| column.name));
                        rows.extend(row);
                    }
                }
            }
            if !names.is_empty() && outcome.is_ok() {
                sink(&names, &rows)?;
            }
            if piece.rest.is_empty() {
                return outcome;
            }
            piece = self.send(String::new(), piece.rest)?;
        }
    }

    /// Sends a request. After an error the next request begins a new stream.
    fn send(&mut self, body: String, rest: String) -> Result<SqlReply, Failure> {
        let state = (self.baton.take(), std::mem::take(&mut self.in_transaction));
        let mut request = tonic::Request::new(SqlRequest {
            caller: Some(Caller::Database(self.database.name.clone())),
            body: body.into(),
            stale: self.is_stale,
            rest,
            ..SqlRequest::default()
        });
        request.set_timeout(RESPONSE_LIMIT);
        let reply = call(&self.database.target.data_dir, async |node| {
            let mut node = node.max_decoding_message_size(usize::MAX);
            Ok(node.sql(request).await?.into_inner())
        })?;
        if reply.status != 200 {
            let error = serde_json::from_slice::<Error>(&reply.body);
            return Err(error.context(Exit::Failed, "reading the response")?.into());
        }
        (self.baton, self.in_transaction) = state;
        Ok(reply)
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        if let Some(baton) = self.baton.take() {
            // Without this the stream would end after a timeout.
            let body = json!({"baton": baton, "requests": [{"type": "close"}]});
            let _ = self.send(body.to_string(), String::new());
        }
    }
}
