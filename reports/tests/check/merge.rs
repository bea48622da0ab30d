//! `reports merge`: the shards of a night become one folder.

#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test on real files"
)]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::History;
use quorate_reports::soak::{Ending, Shard};
use quorate_reports::{RunReport, SoakDocument};

/// Writes the folder of a shard with one failure and its page.
fn shard(root: &Path, name: &str, index: u32, build: &str) {
    let mut soak = SoakDocument::new("2026-01-02T03:04:05Z", "abc");
    build.clone_into(&mut soak.build);
    soak.shards.push(Shard {
        id: name.to_owned(),
        index,
        of: 2,
        ending: Ending::Finished,
    });
    let run = RunReport::judged("crash", &History::default(), &Report::fail(name));
    soak.add(&run);
    soak.attach(&run, Some(format!("{name}.html")), None);
    let folder = root.join(name);
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("soak.json"), soak.write().unwrap()).unwrap();
    fs::write(folder.join(format!("{name}.html")), name).unwrap();
}

fn merge(root: &Path, shards: [&str; 2]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reports"));
    command.current_dir(root).arg("merge").args(shards);
    command.args(["--out", "night"]).output().unwrap()
}

#[test]
fn shards_of_one_build_are_merged_with_their_pages_and_others_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    shard(root, "one", 0, "aaaa");
    shard(root, "two", 1, "aaaa");
    shard(root, "old", 1, "bbbb");
    for (shards, problem) in [
        (["one", "old"], "is of build bbbb"),
        (["one", "one/soak.json"], "already"),
    ] {
        let refused = merge(root, shards);
        assert_eq!(refused.status.code(), Some(65));
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains(problem),
            "{refused:?}"
        );
        assert!(!root.join("night").exists());
    }
    let merged = merge(root, ["one", "two"]);
    let said = String::from_utf8_lossy(&merged.stdout);
    assert!(
        said.contains("may we release? no: 2 of 2 runs failed, in 2 ways"),
        "{merged:?}"
    );
    let read = |name: &str| fs::read_to_string(root.join("night").join(name)).unwrap();
    assert_eq!([read("one.html"), read("two.html")], ["one", "two"]);
    assert!(read("index.html").contains(r#"<a href="two.html">"#));
}
