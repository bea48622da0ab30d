//! Reads the reports of runs: `reports render`, `merge`, `diff`, `trace` and `serve`.

mod args;
mod merge;
mod perform;
mod serve;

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
