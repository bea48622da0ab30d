//! The command line.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Reads the reports of runs and soaks.
///
/// A report is a page that `chaos run --report` or `chaos soak --report` wrote, or its JSON.
///
/// Exit status: 0 on success, 1 if `diff` found a difference, 64 for wrong usage, 65 for a file
/// that cannot be read.
#[derive(Parser, Debug)]
#[command(name = "reports", version, max_term_width = 100)]
struct Typed {
    #[command(subcommand)]
    order: Order,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Order {
    /// Writes the page of a report. For a folder with soaks it shows the newest one beside all
    /// others.
    Render {
        /// A report, or a folder with soaks.
        from: PathBuf,
        /// The page [default: the name of the report with .html; index.html in a folder]
        #[arg(long, short)]
        out: Option<PathBuf>,
    },
    /// Adds up soaks of one build, such as the shards of a night, and prints whether that build may
    /// be released.
    ///
    /// Soaks of different builds are refused, and so is a soak that is named twice.
    Merge {
        /// The soaks. A folder stands for all soaks in it.
        #[arg(required = true)]
        soaks: Vec<PathBuf>,
        /// The folder for the sum: its JSON, its page, and the files of its failures.
        #[arg(long, short, value_name = "FOLDER")]
        out: PathBuf,
    },
    /// Shows where two runs differ first, or what is new in the second of two soaks.
    Diff {
        /// A report.
        one: PathBuf,
        /// Another one of the same kind.
        other: PathBuf,
    },
}

/// Parses the command line. In the case of an error the message is printed already.
pub(crate) fn parse() -> Result<Order, ExitCode> {
    match Typed::try_parse() {
        Ok(typed) => Ok(typed.order),
        Err(error) => {
            // Nothing can be done about a terminal that went away.
            let _ = error.print();
            Err(ExitCode::from(if error.use_stderr() { 64 } else { 0 }))
        }
    }
}
