//! `quorate sql shell`: runs statements, one cursor for each.

use std::io::{self, BufRead, IsTerminal as _};

use clap::Args;
use quorate::sql::script;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;

use super::format::{Format, Printer};
use super::stream::Stream;
use super::{Database, dot};
use crate::exit::{Context, Exit, Failure};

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
    stream: Stream<'a>,
    output: Format,
    /// What has been read and has not run yet.
    text: String,
}

/// A script ends at its first error. A person at a terminal goes on.
pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut shell = Shell {
        stream: Stream::new(&arguments.database, arguments.stale),
        output: arguments.output,
        text: String::new(),
    };
    match &arguments.statement {
        Some(text) => shell.read_script(text.as_bytes())?,
        None if io::stdin().is_terminal() => shell.converse()?,
        None => shell.read_script(io::stdin().lock())?,
    }
    if let (_, last) = script::split(&std::mem::take(&mut shell.text))
        && !last.is_empty()
    {
        shell.execute(last)?;
    }
    if shell.stream.in_transaction {
        return Err(Failure::new(
            Exit::Failed,
            "the open transaction was rolled back",
        ));
    }
    Ok(())
}

impl Shell<'_> {
    /// Reads from a terminal, with line editing and a history in memory.
    fn converse(&mut self) -> Result<(), Failure> {
        let mut editor = DefaultEditor::new().context(Exit::Failed, "opening the terminal")?;
        loop {
            let prompt = match script::split(&self.text) {
                (_, "") => "sql> ",
                _ => "...> ",
            };
            let line = match editor.readline(prompt) {
                Err(ReadlineError::Eof) => return Ok(()),
                Err(ReadlineError::Interrupted) => {
                    self.text.clear();
                    continue;
                }
                read => read.context(Exit::Failed, "reading the terminal")?,
            };
            // A history in memory cannot fail.
            let _ = editor.add_history_entry(&line);
            if let Err(failure) = self.take_line(&(line + "\n")) {
                eprintln!("error: {failure}");
            }
        }
    }

    fn read_script(&mut self, mut script: impl BufRead) -> Result<(), Failure> {
        // `lines` would drop the carriage returns in a quoted text.
        let mut line = String::new();
        while script
            .read_line(&mut line)
            .context(Exit::Failed, "reading standard input")?
            > 0
        {
            self.take_line(&std::mem::take(&mut line))?;
        }
        Ok(())
    }

    /// Runs a dot command, or the statements that this line completes.
    fn take_line(&mut self, line: &str) -> Result<(), Failure> {
        let is_first = || script::split(&format!("{}.", self.text)).1 == ".";
        if line.trim_start().starts_with('.') && is_first() {
            return dot::run(&mut self.stream, line.trim());
        }
        self.text.push_str(line);
        if !line.contains(';') {
            return Ok(());
        }
        let text = std::mem::take(&mut self.text);
        let (statements, _) = script::split(&text);
        // Comments behind the last statement stay too, because their end may not have come.
        let end = |last: &&str| last.as_ptr().addr() - text.as_ptr().addr() + last.len();
        self.text
            .push_str(&text[statements.last().map_or(0, end)..]);
        statements.into_iter().try_for_each(|sql| self.execute(sql))
    }

    fn execute(&mut self, sql: &str) -> Result<(), Failure> {
        let mut printer = Printer::new(self.output);
        self.stream
            .run(sql, &mut |names, rows| printer.print(names, rows))
    }
}
