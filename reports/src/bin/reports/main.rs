//! Reads the reports of runs: `reports render`, `merge` and `diff`.

mod args;
mod merge;
mod perform;

use std::process::ExitCode;

fn main() -> ExitCode {
    match args::parse() {
        Ok(order) => match perform::perform(order) {
            Ok(code) => code,
            Err(problem) => {
                eprintln!("reports: {problem}");
                ExitCode::from(65)
            }
        },
        Err(code) => code,
    }
}
