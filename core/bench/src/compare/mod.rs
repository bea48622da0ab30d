//! `quorate-bench compare`: the same loads on three nodes of etcd and three of ours, as one table.
//!
//! Absolute figures vary from day to day with the disk and the load of the machine. Ratios from one
//! run vary little. So the two systems take turns within every round, each alone on the machine and
//! on fresh directories, in alternating order. The table shows the median of the rounds. Client and
//! nodes share the processors, as on a small machine.
//!
//! * `plan`: the measurements and the target for each figure
//! * `target`: a target, and whether a figure keeps it
//! * `program`: the command lines of both systems
//! * `round`: one system, measured once
//! * `figures`: the measured values by name, over all rounds
//! * `floor`: what one fsync and one round trip cost here
//! * `sql`: SQL beside dqlite, as a second table
//! * `table`: the figures of both systems and the targets, in Markdown

mod figures;
mod floor;
mod plan;
mod program;
mod round;
mod sql;
mod table;
mod target;

use super::args::Compare;
use super::limits::Limits;
use figures::Figures;
use plan::Selection;
use program::Program;
use quorate_cli::exit::{Context, Exit, Failure};
use quorate_cli::print;
use quorate_cli::processes::{Program as _, Scratch};
use round::Round;

/// Measures and prints the tables.
pub(super) async fn run(compare: &Compare) -> Result<(), Failure> {
    let wanted = Selection::new(&compare.only);
    let has_keys = !wanted.figures().is_empty();
    let has_sql = !compare.etcd_only && !sql::figures(&wanted).is_empty();
    let has_ours = compare.etcd_only || Program::Quorate(compare.quorate()).version().is_some();
    Limits::default()
        .require(has_ours, "no quorate runs: build it, or give --quorate")
        .within("rounds", compare.rounds, 1, 100)
        .within("seconds", compare.seconds, 1, 900)
        .within("write-seconds", compare.write_seconds, 0, 900)
        .within("idle-seconds", compare.idle_seconds, 0, 900)
        .within("kills", compare.kills, 0, 100)
        .within("sql-mib", compare.sql_mib.into(), 1, 16_384)
        .require(has_keys || has_sql, "--only selects no figure")
        .finish()?;
    let name = format!("quorate-bench-{}", std::process::id());
    let scratch = Scratch::new(&compare.directory, &name)?;
    print::text(&floor::measure(&scratch.0).context(Exit::Failed, "measuring the floor")?);
    if has_keys {
        print::text(&beside_etcd(compare, &wanted, &scratch).await?);
    }
    if has_sql {
        print::text(&sql::compare(compare, &wanted, &scratch.0).await?);
    }
    Ok(())
}

async fn beside_etcd(
    compare: &Compare,
    wanted: &Selection,
    scratch: &Scratch,
) -> Result<String, Failure> {
    let etcd = Program::etcd(&compare.etcd);
    if etcd.is_none() {
        let path = compare.etcd.display();
        eprintln!("No etcd runs as `{path}`: ours is measured alone and nothing can be compared.");
    }
    let ours = (!compare.etcd_only).then(|| Program::Quorate(compare.quorate()));
    let programs = etcd.into_iter().chain(ours);
    let mut measured: Vec<_> = programs.map(|one| (one, Figures::default())).collect();
    for number in 1..=compare.rounds {
        let mut turns: Vec<_> = measured.iter_mut().collect();
        if number.is_multiple_of(2) {
            turns.reverse();
        }
        for (program, figures) in turns {
            eprintln!("round {number} of {}: {}", compare.rounds, program.name());
            let directory = Scratch::new(&scratch.0, &format!("{}-{number}", program.name()))?;
            let mut round = Round {
                compare,
                wanted,
                program,
                directory: &directory.0,
                figures,
            };
            round.measure(number == 1).await?;
        }
    }
    Ok(table::markdown(&measured, wanted))
}
