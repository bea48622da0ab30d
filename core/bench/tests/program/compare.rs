//! `quorate-bench compare`.

use std::fs;
use std::process::Stdio;

use crate::running::{Process, ended, eventually, program};

const FAILED: i32 = 1;

#[test]
fn a_comparison_measures_the_figures_that_were_asked_for() {
    let place = tempfile::tempdir().unwrap();
    let mut command = program("quorate-bench", &["compare", "--etcd", "/nonexistent"]);
    command.args(["--seconds", "1", "--rounds", "1"]);
    command.args(["--dqlite", "/nonexistent", "--sql-mib", "1"]);
    for figure in [
        "range of",
        "keep-alive",
        "per watcher",
        "SQL, 1 ",
        "SQL, large",
    ] {
        command.args(["--only", figure]);
    }
    command.arg("--directory").arg(place.path());
    let output = ended(command);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(said.contains("* one fsync: "), "{said}");
    let rows: Vec<&str> = said.lines().filter(|line| line.contains("| – |")).collect();
    assert_eq!(rows.len(), 11, "four for each load, and three: {said}");
    assert!(
        rows.iter().all(|row| !row.contains("| – | – | – |")),
        "{said}"
    );
}

#[test]
fn a_comparison_without_an_etcd_says_so_and_cleans_up_when_it_is_interrupted() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("compare");
    fs::create_dir(&directory).expect("the directory is ours");
    let log = place.path().join("log");
    let mut command = program("quorate-bench", &["compare", "--etcd", "/nonexistent"]);
    command.args(["--seconds", "1", "--idle-seconds", "1", "--directory"]);
    let errors = fs::File::create(&log).expect("a log");
    let comparison = Process::start(command.arg(&directory).stdout(Stdio::null()).stderr(errors));
    let said = || fs::read_to_string(&log).expect("text");
    eventually("a load of ours is measured", || said().contains("1 client"));
    assert!(
        said().contains("No etcd runs as `/nonexistent`: ours is measured alone"),
        "{}",
        said()
    );
    assert_eq!(comparison.stop(), Some(FAILED));
    let left = fs::read_dir(&directory).expect("it exists").count();
    assert_eq!(left, 0, "what it made is gone");
}
