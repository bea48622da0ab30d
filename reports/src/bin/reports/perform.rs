//! Executes a command.

use std::path::Path;
use std::process::ExitCode;

use quorate_reports::files::{self, Document, Problem};
use quorate_reports::{diff, page};

use crate::args::Order;
use crate::merge::merge;

/// Executes a command and returns the exit status.
pub(crate) fn perform(order: Order) -> Result<ExitCode, Problem> {
    match order {
        Order::Render { from, out } => {
            let out = out.unwrap_or_else(|| match from.is_dir() {
                true => from.join("index.html"),
                false => from.with_extension("html"),
            });
            files::write(&out, &render(&from)?)?;
            println!("wrote {}", out.display());
            Ok(ExitCode::SUCCESS)
        }
        Order::Merge { soaks, out } => merge(&soaks, &out).map(|()| ExitCode::SUCCESS),
        Order::Diff { one, other } => differ(&one, &other),
    }
}

/// The page of a document, or of the newest soak of a folder.
fn render(from: &Path) -> Result<String, Problem> {
    let page = if from.is_dir() {
        let mut soaks = files::soaks(from)?;
        let newest = soaks
            .pop()
            .ok_or_else(|| format!("{}: there is no soak", from.display()))?;
        page::soak(&newest, &soaks)
    } else {
        match files::read(from)? {
            Document::Run(run) => page::run(&run),
            Document::Soak(soak) => page::soak(&soak, &[]),
        }
    };
    page.map_err(|error| format!("{}: {error}", from.display()))
}

fn differ(one: &Path, other: &Path) -> Result<ExitCode, Problem> {
    let lines = match (files::read(one)?, files::read(other)?) {
        (Document::Run(one), Document::Run(other)) => diff::runs(&one, &other),
        (Document::Soak(one), Document::Soak(other)) if one == other => Vec::new(),
        (Document::Soak(one), Document::Soak(other)) => diff::soaks(&one, &other),
        _ => return Err("a run cannot be compared with a soak".to_owned()),
    };
    if lines.is_empty() {
        println!("no difference");
        return Ok(ExitCode::SUCCESS);
    }
    println!("{}", lines.join("\n"));
    Ok(ExitCode::FAILURE)
}
