//! The shipped binary must not contain fault points or planted bugs.
//!
//! These points are compiled only in a build that includes the simulators, which turn the feature
//! on. This needs two proofs. Where core is built alone, the compiler shows that the points are
//! nothing without the feature (`runtime/src/buggify.rs`). In every build, these tests show that no
//! code gets around that: each name stands inside the macros, and only the simulators turn the
//! feature on. If core is built alone, the binary itself is searched as well.

#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "reads what was built; what cannot be read cannot be judged"
)]

use std::fs;
use std::path::{Path, PathBuf};

/// Put together from two halves, so that the search does not find this test.
fn mark() -> String {
    ["buggify", "/"].concat()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The text of every source file of core.
fn sources(directory: &Path, found: &mut String) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}

/// The number of names of points in the code, and how many of them stand inside the macros.
fn names(text: &str) -> (usize, usize) {
    let quoted = format!("\"{}", mark());
    let pieces: Vec<&str> = text.split(&quoted).collect();
    let before = &pieces[..pieces.len() - 1];
    let in_macro = before.iter().filter(|piece| {
        let piece = piece.trim_end();
        piece.ends_with("fault_point!(") || piece.ends_with("fails!(")
    });
    (before.len(), in_macro.count())
}

#[test]
fn points_stand_in_the_macros_and_only_the_simulators_turn_them_on() {
    let mut text = String::new();
    sources(&root().join("core/src"), &mut text);
    let (all, in_macros) = names(&text);
    assert!(all >= 10, "they are in the sources: {all}");
    assert_eq!(all, in_macros, "a point that no macro takes away");
    let by_hand = [r#"buggify::pass("#, "_\"", &mark(), r#"by.hand")"#].concat();
    assert_eq!(names(&by_hand.replace('_', "")), (1, 0));

    let mut asking = Vec::new();
    let workspace = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let members = workspace.split("members = [").nth(1).unwrap();
    let members = members.split(']').next().unwrap();
    for folder in members.split('"').skip(1).step_by(2) {
        let manifest = root().join(folder).join("Cargo.toml");
        if let Ok(text) = fs::read_to_string(&manifest) {
            // A test may have the name of the feature.
            let is_comment_or_name =
                |line: &str| line.starts_with('#') || line.starts_with("name =");
            let is_default = |line: &str| folder == "core" && line.starts_with("default =");
            let code = text.lines().filter(|line| !is_comment_or_name(line));
            let lines = code.filter(|line| line.contains("buggify") || is_default(line));
            asking.extend(lines.map(|line| format!("{folder}: {line}")));
        }
    }
    asking.sort();
    let expected = [
        "core/runtime: buggify = []",
        "core: buggify = [\"quorate-runtime/buggify\"]",
        "core: default = []",
        "sim/simulator: quorate-runtime = { workspace = true, features = [\"buggify\"] }",
        "sim: quorate = { workspace = true, features = [\"buggify\"] }",
    ];
    assert_eq!(asking, expected);
}

#[test]
fn planted_bugs_stand_in_their_macro() {
    let mut text = String::new();
    for folder in [
        "core/src",
        "core/base/src",
        "core/sql/src",
        "core/store/src",
    ] {
        sources(&root().join(folder), &mut text);
    }
    let places = Vec::from_iter(text.match_indices("\"bug/").map(|(at, _)| at));
    assert!(!places.is_empty(), "they are in the sources");
    for at in places {
        let is_in_macro = text[..at].trim_end().ends_with("planted!(");
        assert!(is_in_macro, "{:?}", text[at..].lines().next());
    }
}

#[test]
#[cfg_attr(feature = "buggify", ignore = "this build has the feature")]
fn binary_has_no_fault_points_without_the_feature() {
    let binary = fs::read(env!("CARGO_BIN_EXE_quorate")).unwrap();
    let mark = mark();
    let found = binary
        .windows(mark.len())
        .any(|bytes| bytes == mark.as_bytes());
    assert!(!found, "a fault point is in the binary");
}
