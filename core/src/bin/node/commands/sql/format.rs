//! Rows as a table, as CSV and as JSON.

use std::io::{self, IsTerminal as _, Write as _};

use clap::ValueEnum;
use quorate::sql::hrana::Value;
use serde_json::json;

use crate::exit::{Context as _, Exit, Failure};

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

/// Prints the rows of one statement, piece by piece.
pub(super) struct Printer {
    format: Format,
    has_begun: bool,
    /// The columns of a table become wider when a later piece needs that.
    widths: Vec<usize>,
}

impl Printer {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            has_begun: false,
            widths: Vec::new(),
        }
    }

    /// Prints further rows. The first call also prints the names.
    pub(super) fn print(&mut self, names: &[String], rows: &[Vec<Value>]) -> Result<(), Failure> {
        let head = (!std::mem::replace(&mut self.has_begun, true)).then(|| names.to_vec());
        let cells = |null: &str| -> Vec<Vec<String>> {
            let row = |row: &Vec<Value>| row.iter().map(|value| text(value, null)).collect();
            head.into_iter().chain(rows.iter().map(row)).collect()
        };
        self.widths.resize(names.len(), 0);
        print_lines(match self.format {
            Format::Table => table(&cells("NULL"), &mut self.widths),
            Format::Csv => cells("").iter().map(|row| csv(row)).collect(),
            Format::Json => rows.iter().map(|row| object(names, row)).collect(),
        })
    }
}

/// Prints lines. An error is a failure, because a dump on a full disk must not look complete.
pub(super) fn print_lines(
    lines: impl IntoIterator<Item = impl Into<String>>,
) -> Result<(), Failure> {
    let mut text: String = lines.into_iter().map(|line| line.into() + "\n").collect();
    if io::stdout().is_terminal() {
        // A client of the database must not be able to control the operator's terminal.
        text = text.replace(
            |it: char| it.is_control() && !['\n', '\t'].contains(&it),
            " ",
        );
    }
    io::stdout()
        .write_all(text.as_bytes())
        .context(Exit::Failed, "writing the output")
}

/// A value as text, with this text for NULL.
pub(super) fn text(value: &Value, null: &str) -> String {
    match value {
        Value::Null => null.to_owned(),
        Value::Float { value } => json!(value).to_string(),
        Value::Integer { value } | Value::Text { value } | Value::Blob { base64: value } => {
            value.clone()
        }
    }
}

fn table(rows: &[Vec<String>], widths: &mut [usize]) -> Vec<String> {
    for row in rows {
        for (cell, width) in row.iter().zip(&mut *widths) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &Vec<String>| {
        let cell = |(cell, width): (&String, &usize)| {
            cell.replace(char::is_control, " ") + &" ".repeat(width - cell.chars().count())
        };
        let cells: Vec<_> = row.iter().zip(&*widths).map(cell).collect();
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
