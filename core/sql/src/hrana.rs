//! The JSON messages of libSQL's protocol, "Hrana over HTTP", versions 2 and 3.
#![expect(missing_docs, reason = "the names are those of the protocol")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rusqlite::types::{Value as Stored, ValueRef};
use serde::{Deserialize, Serialize};

use crate::error::SqlError;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Value {
    Null,
    /// In decimal digits, because JavaScript's numbers have 53 bits.
    Integer {
        value: String,
    },
    Float {
        value: f64,
    },
    Text {
        value: String,
    },
    Blob {
        base64: String,
    },
}

impl Value {
    /// Refuses a value that JSON cannot carry exactly.
    pub(crate) fn of(stored: ValueRef<'_>) -> Result<Self, SqlError> {
        let refused =
            |what| SqlError::new("VALUE_UNSUPPORTED", format!("JSON cannot carry {what}"));
        Ok(match stored {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer {
                value: number.to_string(),
            },
            ValueRef::Real(value) if value.is_infinite() => {
                return Err(refused("an infinite number: CAST it AS TEXT"));
            }
            ValueRef::Real(value) => Self::Float { value },
            ValueRef::Text(text) => Self::Text {
                value: String::from_utf8(text.to_vec())
                    .map_err(|_| refused("text that is not UTF-8: CAST it AS BLOB"))?,
            },
            ValueRef::Blob(bytes) => Self::Blob {
                base64: STANDARD_NO_PAD.encode(bytes),
            },
        })
    }

    pub(crate) fn stored(&self) -> Result<Stored, SqlError> {
        let stored = match self {
            Self::Null => Some(Stored::Null),
            Self::Integer { value } => value.parse().ok().map(Stored::Integer),
            Self::Float { value } => Some(Stored::Real(*value)),
            Self::Text { value } => Some(Stored::Text(value.clone())),
            Self::Blob { base64 } => {
                let bytes = STANDARD_NO_PAD.decode(base64.trim_end_matches('='));
                bytes.ok().map(Stored::Blob)
            }
        };
        stored.ok_or_else(|| SqlError::new("ARGS_INVALID", "an argument is not of its type"))
    }

    /// An upper bound of the bytes in JSON.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Text { value } | Self::Blob { base64: value } => weight(value),
            Self::Integer { value } => value.len() + 30,
            Self::Null => 16,
            Self::Float { .. } => 50,
        }
    }
}

/// An upper bound of the bytes of a JSON object that holds this text.
#[must_use]
pub fn weight(text: &str) -> usize {
    let written = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => 6,
        _ => 1,
    };
    text.bytes().map(written).sum::<usize>() + 28
}

/// SQL as text, or as the number under which the stream has stored it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Source {
    pub sql: Option<String>,
    pub sql_id: Option<i32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Statement {
    #[serde(flatten)]
    pub source: Source,
    pub args: Option<Vec<Value>>,
    pub named_args: Option<Vec<NamedArgument>>,
    pub want_rows: Option<bool>,
}

impl Statement {
    #[must_use]
    pub fn has_arguments(&self) -> bool {
        self.args.iter().flatten().count() + self.named_args.iter().flatten().count() > 0
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct NamedArgument {
    pub name: String,
    pub value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub decltype: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rows {
    pub cols: Vec<Column>,
    pub rows: Vec<Vec<Value>>,
    pub affected_row_count: u64,
    pub last_insert_rowid: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Description {
    pub params: Vec<Parameter>,
    pub cols: Vec<Column>,
    pub is_explain: bool,
    pub is_readonly: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct Parameter {
    pub name: Option<String>,
}

#[derive(Debug, Deserialize)]
pub struct Batch {
    pub steps: Vec<Step>,
}

#[derive(Debug, Deserialize)]
pub struct Step {
    pub condition: Option<Condition>,
    pub stmt: Statement,
}

/// The parser of JSON bounds the depth.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Condition {
    Ok { step: usize },
    Error { step: usize },
    Not { cond: Box<Self> },
    And { conds: Vec<Self> },
    Or { conds: Vec<Self> },
    IsAutocommit,
}

impl Condition {
    /// Whether the condition holds after the steps in `done`.
    #[must_use]
    pub fn holds(&self, done: &BatchResult, is_autocommit: bool) -> bool {
        let holds = |inner: &Self| inner.holds(done, is_autocommit);
        match self {
            Self::Ok { step } => matches!(done.step_results.get(*step), Some(Some(_))),
            Self::Error { step } => matches!(done.step_errors.get(*step), Some(Some(_))),
            Self::Not { cond } => !holds(cond),
            Self::And { conds } => conds.iter().all(holds),
            Self::Or { conds } => conds.iter().any(holds),
            Self::IsAutocommit => is_autocommit,
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub struct BatchResult {
    pub step_results: Vec<Option<Rows>>,
    pub step_errors: Vec<Option<SqlError>>,
}

/// The body of a pipeline, which has `requests`, or of a cursor, which has a `batch`.
#[derive(Debug, Default, Deserialize)]
pub struct Call {
    pub baton: Option<String>,
    #[serde(default)]
    pub requests: Vec<Request>,
    pub batch: Option<Batch>,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Request {
    Close,
    Execute {
        stmt: Statement,
    },
    Batch {
        batch: Batch,
    },
    Sequence(Source),
    Describe(Source),
    StoreSql {
        sql_id: i32,
        sql: String,
    },
    CloseSql {
        sql_id: i32,
    },
    GetAutocommit,
    /// Our own: did the transaction with this id commit?
    Outcome {
        id: String,
    },
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Response {
    Close,
    Execute { result: Rows },
    Batch { result: BatchResult },
    Sequence,
    Describe { result: Description },
    StoreSql,
    CloseSql,
    GetAutocommit { is_autocommit: bool },
    Outcome { committed: bool },
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Outcome {
    Ok { response: Response },
    Error { error: SqlError },
}

/// The response to a pipeline, and without `results` the first line of that to a cursor.
#[derive(Debug, Serialize)]
pub struct Reply {
    pub baton: Option<String>,
    pub base_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<Vec<Outcome>>,
}

/// A further line of the response to a cursor.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum CursorEntry {
    StepBegin {
        step: usize,
        cols: Vec<Column>,
    },
    Row {
        row: Vec<Value>,
    },
    StepEnd {
        affected_row_count: u64,
        last_insert_rowid: Option<String>,
    },
    StepError {
        step: usize,
        error: SqlError,
    },
}
