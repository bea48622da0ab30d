//! The `check` command judges recorded histories: `check --model cas-register run/*.jsonl`.

#![expect(
    clippy::disallowed_methods,
    reason = "a command of its own, on a real disk and a real clock"
)]

mod args;
mod judge;
mod models;
mod progress;
mod run;

use std::process::ExitCode;

fn main() -> ExitCode {
    match args::parse() {
        Ok(plan) => run::run(&plan).into(),
        Err(exit) => exit.into(),
    }
}
