//! Rows as a table, as CSV and as JSON.

use clap::ValueEnum;
use quorate::sql::hrana::{Rows, Value};
use serde_json::json;

/// How rows are printed. Blobs are in base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Aligned columns.
    Table,
    /// A line of names, and a line for each row.
    Csv,
    /// An object for each row, each on a line.
    Json,
}

impl Format {
    /// The text for a result. A statement without columns prints nothing.
    pub(super) fn render(self, result: &Rows) -> String {
        if result.cols.is_empty() {
            return String::new();
        }
        let names: Vec<_> = result
            .cols
            .iter()
            .map(|column| column.name.clone())
            .collect();
        let cells = |null: &str| -> Vec<Vec<String>> {
            let row = |row: &Vec<Value>| -> Vec<String> {
                row.iter().map(|value| text(value, null)).collect()
            };
            std::iter::once(names.clone())
                .chain(result.rows.iter().map(row))
                .collect()
        };
        let lines: Vec<String> = match self {
            Self::Table => table(&cells("NULL")),
            Self::Csv => cells("").iter().map(|row| csv(row)).collect(),
            Self::Json => result.rows.iter().map(|row| object(&names, row)).collect(),
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }
}

fn text(value: &Value, null: &str) -> String {
    match value {
        Value::Null => null.to_owned(),
        Value::Float { value } => json!(value).to_string(),
        Value::Integer { value } | Value::Text { value } | Value::Blob { base64: value } => {
            value.clone()
        }
    }
}

fn table(rows: &[Vec<String>]) -> Vec<String> {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..rows[0].len()).map(width).collect();
    let line = |row: &Vec<String>| {
        // A client of the database must not be able to control the operator's terminal.
        let cell = |(cell, width): (&String, &usize)| {
            cell.replace(char::is_control, " ") + &" ".repeat(width - cell.chars().count())
        };
        let cells: Vec<_> = row.iter().zip(&widths).map(cell).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn csv(row: &[String]) -> String {
    let cell = |cell: &String| match cell.contains(['"', ',', '\n', '\r']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell.clone(),
    };
    row.iter().map(cell).collect::<Vec<_>>().join(",")
}

/// Keeps the order of the columns, and columns of the same name.
fn object(names: &[String], row: &[Value]) -> String {
    let field = |(name, value): (&String, &Value)| match value {
        Value::Text { value } | Value::Blob { base64: value } => {
            format!("{}:{}", json!(name), json!(value))
        }
        other => format!("{}:{}", json!(name), text(other, "null")),
    };
    let fields: Vec<_> = names.iter().zip(row).map(field).collect();
    format!("{{{}}}", fields.join(","))
}
