//! The planted bugs: their tables, and `chaos museum`.

#![expect(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a program or a file that cannot be read is a failed test"
)]

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_scenarios::museum::{
    ANY_SCENARIO, NODE_TABLE, Table, checkout, in_source, plant, sources,
};
use quorate_scenarios::scenario::catalog;

/// Bugs that nearly every seed finds.
const QUICK: &str = "lease.keys-outlive-it lease.renewal-ignored lock.waits-for-one-only \
    log.vote-not-written put.create-revision-moves raft.applied-before-durable \
    read.does-not-wait-for-apply read.misses-own-write watch.starts-in-the-past";

/// Parts of the paths of the code that checks users, rights, tokens and certificates.
const RIGHTS: &str = "auth guard.rs password token jwt tls/ join/ keys rotation known_members \
    cluster_tables control_plane gateway paths.rs sql/service";

/// The exit status, the standard output and the standard error.
fn chaos(command: &str) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(command.split_whitespace())
        .output()
        .expect("it was built with this test");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    (output.status.code(), printed, errors)
}

fn root() -> PathBuf {
    checkout().expect("tests run in a checkout")
}

fn read(file: &str) -> Option<String> {
    fs::read_to_string(root().join(file)).ok()
}

fn table(file: &str) -> Table {
    Table::parse(&read(file).expect("it is there")).unwrap_or_else(|reason| panic!("{reason}"))
}

/// The path and the text of each Rust file.
fn rust_files() -> Vec<(String, String)> {
    let files = sources(&root()).expect("they are listed").into_iter();
    let files = files
        .map(|file| file.display().to_string())
        .filter(|file| file.ends_with(".rs"));
    files
        .map(|file| (file.clone(), read(&file).expect("it is text")))
        .collect()
}

/// Checks that each `find` of a table occurs once, and that its scenarios and tests exist.
fn assert_fits_the_source(table: &Table) {
    if let Err(reason) = plant(table, read) {
        panic!("{reason}");
    }
    let files = rust_files();
    for (name, bug) in &table.0 {
        if let Some(scenario) = bug.scenario() {
            assert!(
                scenario == ANY_SCENARIO
                    || catalog::find(scenario).is_some()
                    || root().join(scenario).is_file(),
                "[{name}]: no scenario {scenario}"
            );
        }
        if let Some(test) = &bug.test {
            let function = format!("fn {}", test.filter.rsplit(':').next().unwrap_or_default());
            assert!(
                files.iter().any(|(_, text)| text.contains(&function)),
                "[{name}]: no {function}"
            );
        }
    }
}

#[test]
fn bugs_of_the_node_fit_the_source() {
    assert_fits_the_source(&table(NODE_TABLE));
}

#[test]
fn bugs_of_the_checkers_fit_the_source() {
    assert_fits_the_source(&table("jepsen-style/museum.toml"));
}

#[test]
fn at_most_a_dozen_bugs_stand_in_the_source_and_none_where_rights_are_checked() {
    let mut names = Vec::new();
    for (file, text) in rust_files() {
        if !file.starts_with("core/") || file.ends_with("/buggify.rs") {
            continue;
        }
        for rest in text.split("\"bug/").skip(1) {
            let name = rest.split('"').next().unwrap().to_owned();
            let checks_rights = RIGHTS.split(' ').any(|part| file.contains(part));
            assert!(!checks_rights, "move {name} from {file} to {NODE_TABLE}");
            names.push(name);
        }
    }
    names.sort();
    assert!(names.len() <= 12, "{names:?}");
    assert_eq!(names, Vec::from_iter(in_source().0.into_keys()));
}

#[test]
fn quick_bugs_are_found_and_the_printed_command_repeats_a_find() {
    let (status, table, errors) = chaos(&format!("museum --seeds 10 --jobs 1 {QUICK}"));
    assert!(table.contains("\nfound 9/9 "), "{table}{errors}");
    assert_eq!(status, Some(0));
    let repeat = table.rsplit('`').nth(1).unwrap();
    assert_eq!(chaos(repeat.strip_prefix("chaos ").unwrap()).0, Some(1));
}

#[test]
fn bug_that_the_table_or_the_program_lacks_is_refused_with_the_list() {
    for (command, reason, listed) in [
        ("museum moth", "no bug \"moth\"", table(NODE_TABLE)),
        ("run smoke --bug moth", "`bug` is \"moth\"", in_source()),
        (
            "run smoke --bug auth.deletion-not-stored",
            "not compiled",
            in_source(),
        ),
    ] {
        let (status, _, errors) = chaos(command);
        assert_eq!(status, Some(64), "{command}");
        assert!(errors.contains(reason), "{errors}");
        assert!(listed.0.keys().all(|name| errors.contains(name.as_str())));
    }
}

const PROGRAM: &str = r#"fn numbers() -> impl Iterator<Item = u32> {
    (1..4).map(|number| number * 10)
}

fn main() {
    let sum = numbers()
        .sum::<u32>();
    print!("{}", sum + 1);
}
"#;

fn entry(header: &str, find: &str, replace: &str) -> String {
    format!("[{header}]\nfile = 'main.rs'\nfind = '{find}'\nreplace = '{replace}'\n")
}

fn planted(table: &str) -> Result<String, String> {
    let files = plant(&Table::parse(table)?, |file| {
        (file == "main.rs").then(|| PROGRAM.to_owned())
    })?;
    Ok(files["main.rs"].text.clone())
}

#[test]
fn one_build_has_each_bug_behind_its_own_switch() {
    let entries = [
        entry("operator", "+", "-"),
        entry("same-place", "+ 1", ""),
        entry("expression", "number * 10", "number"),
        entry("two-places", "numbers().sum", "numbers().skip(1).sum"),
        entry("[two-places.also]", "+ 1", "+ 2"),
    ];
    let folder = tempfile::tempdir().unwrap();
    let text = planted(&entries.join("test = 'any lib'\n")).unwrap();
    fs::write(folder.path().join("main.rs"), &text).unwrap();
    let built = Command::new("rustc")
        .arg(folder.path().join("main.rs"))
        .args(["-Awarnings", "--out-dir"])
        .arg(folder.path())
        .status();
    assert!(built.unwrap().success(), "{text}");
    let printed = ["", "operator", "same-place", "expression", "two-places"].map(|bug| {
        let output = Command::new(folder.path().join("main"))
            .env("QUORATE_BUG", bug)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    });
    assert_eq!(printed, ["61", "59", "60", "7", "52"]);
}

#[test]
fn wrong_entry_is_named_with_its_remedy() {
    let good = entry("moth", "+ 1", "");
    assert!(planted(&good).is_ok());
    for (table, expected) in [
        (entry("moth", "+ 2", ""), "does not occur; copy"),
        (entry("moth", " ", ""), "is empty; copy"),
        (entry("moth", "numbers", ""), "lines [1, 6]; lengthen"),
        (entry("moth.grey", "+", ""), "needs quotes"),
        (good.replace("main", "lib"), "no file lib.rs; write"),
        (good.replace("find", "seek"), "`seek`, expected one of"),
        (good.replace("replace = ''", ""), "missing field `replace`"),
        (good.clone() + "test = 'lib'", "write a package"),
        (good + &entry("[moth.also]", "sum +", ""), "overlaps"),
        (
            entry("ant", "number *", "") + &entry("moth", "* 10", ""),
            "overlaps a `find` of [ant]",
        ),
    ] {
        let error = planted(&table).unwrap_err();
        assert!(
            error.starts_with("[moth]: ") && error.contains(expected),
            "{error}"
        );
    }
}
