//! `quorate sql shell`: runs statements, one request for each.

use std::io::{self, IsTerminal as _};

use clap::Args;
use quorate::proto::admin::SqlRequest;
use quorate::proto::admin::sql_request::Caller;
use quorate::sql::hrana::Rows;
use quorate::sql::script;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;
use serde_json::{Value, json};

use super::Database;
use super::format::Format;
use crate::commands::admin::client::call;
use crate::exit::{Context, Exit, Failure};
use crate::print;

/// `quorate sql shell`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    database: Database,
    /// Statements, separated by semicolons [default: from standard input]
    statement: Option<String>,
    /// How rows are printed.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    /// Read this node's own copy, which may be behind. This needs no quorum.
    #[arg(long)]
    stale: bool,
}

struct Shell<'a> {
    arguments: &'a Arguments,
    /// Null while there is no stream.
    baton: Value,
    in_transaction: bool,
}

/// A script ends at its first error. A person at a terminal goes on.
pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut shell = Shell {
        arguments,
        baton: Value::Null,
        in_transaction: false,
    };
    let outcome = match &arguments.statement {
        Some(text) => shell.run_to_end(text),
        None if io::stdin().is_terminal() => shell.converse(),
        None => shell.read_script(),
    };
    let is_open = shell.in_transaction;
    if !shell.baton.is_null() {
        // Without this the stream would end after a timeout.
        let _ = shell.send(&json!([{"type": "close"}]));
    }
    if outcome.is_ok() && is_open {
        return Err(Failure::new(
            Exit::Failed,
            "the open transaction was rolled back",
        ));
    }
    outcome
}

impl Shell<'_> {
    /// Reads from a terminal, with line editing and a history in memory.
    fn converse(&mut self) -> Result<(), Failure> {
        let mut editor = DefaultEditor::new().context(Exit::Failed, "opening the terminal")?;
        let mut text = String::new();
        loop {
            let prompt = match script::split(&text) {
                (_, "") => "sql> ",
                _ => "...> ",
            };
            let line = match editor.readline(prompt) {
                Err(ReadlineError::Eof) => return self.run_to_end(&text),
                Err(ReadlineError::Interrupted) => {
                    text.clear();
                    continue;
                }
                read => read.context(Exit::Failed, "reading the terminal")?,
            };
            // A history in memory cannot fail.
            let _ = editor.add_history_entry(&line);
            text.extend([line.as_str(), "\n"]);
            if let Err(failure) = self.run_complete(&mut text) {
                eprintln!("error: {failure}");
            }
        }
    }

    fn read_script(&mut self) -> Result<(), Failure> {
        let mut text = String::new();
        for line in io::stdin().lines() {
            let line = line.context(Exit::Failed, "reading standard input")?;
            text.extend([line.as_str(), "\n"]);
            self.run_complete(&mut text)?;
        }
        self.run_to_end(&text)
    }

    /// Runs the statements that a semicolon ends, and takes them out of `text`.
    fn run_complete(&mut self, text: &mut String) -> Result<(), Failure> {
        let (statements, _) = script::split(text);
        // Comments behind the last statement stay too, because their end may not have come.
        let end = |last: &&str| last.as_ptr().addr() - text.as_ptr().addr() + last.len();
        let ended = statements.last().map_or(0, end);
        let outcome = statements.into_iter().try_for_each(|sql| self.execute(sql));
        text.drain(..ended);
        outcome
    }

    fn run_to_end(&mut self, text: &str) -> Result<(), Failure> {
        let mut places = script::places(text).into_iter();
        places.try_for_each(|place| self.execute(&text[place]))
    }

    fn execute(&mut self, sql: &str) -> Result<(), Failure> {
        let requests =
            json!([{"type": "execute", "stmt": {"sql": sql}}, {"type": "get_autocommit"}]);
        let was_in_transaction = std::mem::take(&mut self.in_transaction);
        let mut reply = self.send(&requests)?;
        if reply["code"] == "STREAM_EXPIRED" && !was_in_transaction {
            // The statement has not run.
            reply = self.send(&requests)?;
        }
        let results = &reply["results"];
        self.in_transaction = results[1]["response"]["is_autocommit"] == false;
        let error = reply["message"]
            .as_str()
            .or(results[0]["error"]["message"].as_str());
        if let Some(message) = error {
            let exit = match reply["code"].as_str() {
                Some("UNAVAILABLE") => Exit::Unreachable,
                _ => Exit::Failed,
            };
            return Err(Failure::new(exit, message));
        }
        let rows = serde_json::from_value(results[0]["response"]["result"].clone());
        let rows: Rows = rows.context(Exit::Failed, "reading the rows")?;
        print::text(&self.arguments.output.render(&rows));
        Ok(())
    }

    fn send(&mut self, requests: &Value) -> Result<Value, Failure> {
        let database = &self.arguments.database;
        let baton = self.baton.take();
        let request = SqlRequest {
            caller: Some(Caller::Database(database.name.clone())),
            body: json!({"baton": baton, "requests": requests})
                .to_string()
                .into(),
            stale: self.arguments.stale,
            ..SqlRequest::default()
        };
        let reply = call(&database.target.data_dir, async |node| {
            let mut node = node.max_decoding_message_size(8 << 20);
            Ok(node.sql(request).await?.into_inner())
        })?;
        let reply: Value =
            serde_json::from_slice(&reply.body).context(Exit::Failed, "reading the response")?;
        self.baton = reply["baton"].clone();
        Ok(reply)
    }
}
