//! Checks that no compiler makes: the structure that ARCHITECTURE.md describes, and the form of
//! comments and documents.
//!
//! The forbidden words are joined from two halves, so that this file does not find itself.

#![expect(
    clippy::unwrap_used,
    reason = "what cannot be read cannot be judged, and that is a failure"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders whose content is generated, or left behind by a run.
const SKIPPED: [&str; 5] = ["target", "generated", ".git", "quorate-data", "corpus"];
const NODE_SOURCES: [&str; 5] = [
    "core/src",
    "core/base/src",
    "core/runtime/src",
    "core/sql/src",
    "core/store/src",
];

/// A file of the repository.
struct Source {
    /// From the root, with forward slashes.
    path: String,
    text: String,
}

impl Source {
    fn is(&self, extension: &str) -> bool {
        self.path.ends_with(&format!(".{extension}"))
    }

    fn is_in(&self, folder: &str) -> bool {
        self.path.starts_with(&format!("{folder}/"))
    }

    /// Whether it belongs to the sources of the node, in any of its crates.
    fn is_in_node(&self) -> bool {
        NODE_SOURCES.iter().any(|folder| self.is_in(folder))
    }

    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines())
    }

    /// Each line with its number, without comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines()
            .map(|(number, line)| (number, line.split("//").next().unwrap_or_default()))
    }

    /// As [`Source::code`], without what is only for unit tests, which may do what the product may
    /// not: the item below each `#[cfg(test)]` that begins a line.
    fn product_code(&self) -> impl Iterator<Item = (usize, &str)> {
        let mut in_tests = false;
        self.code().filter(move |(_, line)| {
            let was_in_tests = in_tests;
            in_tests = if in_tests {
                // An item ends where a line at the margin closes it.
                let at_margin = !line.starts_with([' ', '#']);
                !(at_margin && line.ends_with([';', '}']))
            } else {
                line.starts_with("#[cfg(test)]")
            };
            !was_in_tests && !in_tests
        })
    }

    /// The imports of the product's code: whole paths, each with the line where its `use` begins.
    fn imports(&self) -> Vec<(usize, String)> {
        let mut found = Vec::new();
        let mut statement: Option<(usize, String)> = None;
        for (number, line) in self.product_code() {
            let line = line.trim();
            match (&mut statement, imported(line)) {
                (Some((_, begun)), _) => begun.push_str(line),
                (none, Some(path)) => *none = Some((number, path.to_owned())),
                (None, None) => {}
            }
            if let Some((number, whole)) = statement.take_if(|_| line.ends_with(';')) {
                let mut paths = Vec::new();
                expand("", whole.trim_end_matches(';'), &mut paths);
                found.extend(paths.into_iter().map(|path| (number, path)));
            }
        }
        found
    }

    /// The comment that opens a module.
    fn module_doc(&self) -> String {
        let doc = self
            .text
            .lines()
            .take_while(|line| line.starts_with("//!") || line.is_empty());
        doc.collect::<Vec<_>>().join("\n")
    }
}

/// The path behind `use`, if the line begins an import.
fn imported(line: &str) -> Option<&str> {
    let (visibility, path) = line.split_once("use ")?;
    let visibility = visibility.trim();
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(path)
}

/// Writes out the groups of an import: `a::{b, c::{d}}` names `a::b` and `a::c::d`.
fn expand(before: &str, tree: &str, found: &mut Vec<String>) {
    let tree = tree.trim();
    let Some((stem, group)) = tree.split_once('{') else {
        if !tree.is_empty() {
            found.push(format!("{before}{tree}"));
        }
        return;
    };
    let before = format!("{before}{}", stem.trim());
    let group = group.strip_suffix('}').unwrap_or(group);
    let mut depth = 0_usize;
    let branches = group.split(|letter| {
        match letter {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        letter == ',' && depth == 0
    });
    for branch in branches {
        expand(&before, branch, found);
    }
}

/// Whether an import brings in what a word names: itself, something in it, or it with all that is
/// beside it.
fn brings_in(path: &str, word: &str) -> bool {
    let path = path.split(" as ").next().unwrap_or_default().trim();
    match path.strip_suffix('*') {
        Some(beside) => path.contains(word) || word.starts_with(beside),
        None => format!("{path}::").contains(word),
    }
}

fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package
        .parent()
        .expect("the package is in the workspace")
        .to_owned()
}

/// All text files of the repository.
fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    collect(&root(), &mut found);
    found.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(found.len() > 50, "only {} files were found", found.len());
    found
}

#[expect(clippy::disallowed_methods, reason = "a test that reads real files")]
fn collect(directory: &Path, found: &mut Vec<Source>) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let (path, name) = (entry.path(), entry.file_name());
        if SKIPPED.iter().any(|skipped| name == *skipped) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            collect(&path, found);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let path = path.strip_prefix(root()).unwrap();
            let path = path.to_str().unwrap().replace('\\', "/");
            found.push(Source { path, text });
        }
    }
}

/// Fails with every finding, not only the first.
fn assert_none(rule: &str, findings: &[String]) {
    let mut message = String::new();
    for finding in findings {
        writeln!(message, "  {finding}").unwrap();
    }
    assert!(findings.is_empty(), "{rule}\n{message}");
}

/// Every place in the lines where one of the words stands.
fn places<'a>(
    source: &Source,
    lines: impl Iterator<Item = (usize, &'a str)>,
    words: &[&str],
) -> Vec<String> {
    let mut found = Vec::new();
    for (number, line) in lines {
        for word in words.iter().filter(|word| line.contains(**word)) {
            found.push(format!("{}:{number}: {word}", source.path));
        }
    }
    found
}

#[test]
fn core_knows_no_simulator() {
    let words = ["madsim", "turmoil"];
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.is_in_node() && source.is("rs"))
    {
        found.extend(places(source, source.code(), &words));
    }
    assert_none("The simulators run core; core must not know them.", &found);
}

/// A log line is for people. `?value` writes a Rust structure.
#[test]
fn no_log_line_has_a_rust_structure() {
    let mut found = Vec::new();
    let in_core = |source: &&Source| source.is_in_node() && source.is("rs");
    for source in sources().iter().filter(in_core) {
        let mut is_open = false;
        for (number, line) in source.code() {
            is_open |= line.contains("tracing::");
            let fields = line.split([',', '(', ' ']);
            let has_field = fields.clone().any(|field| field.starts_with('?'));
            if is_open && (has_field || line.contains(":?}")) {
                found.push(format!("{}:{number}", source.path));
            }
            is_open &= !line.trim_end().ends_with(';');
        }
    }
    assert_none("Log lines have words and numbers.", &found);
}

/// Without `biased` tokio's macro begins at a branch drawn from random numbers of its own.
#[test]
fn every_select_chooses_in_order() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.is("rs")) {
        let mut opened = false;
        for (number, line) in source.code() {
            if opened && line.trim() != "biased;" {
                found.push(format!("{}:{number}", source.path));
            }
            opened = line.trim_end().ends_with("select! {");
        }
    }
    assert_none("The first line of a select is `biased;`.", &found);
}

#[test]
fn core_meets_the_real_world_only_in_its_tokio_runtime_and_its_binary() {
    let words = [
        "tokio::net",
        "tokio::time",
        "tokio::spawn",
        "tokio::task::",
        "tokio::fs",
        "tokio::signal",
        "std::fs",
        "std::thread",
        "std::time::Instant",
        "net::TcpStream",
        "net::TcpListener",
        "SystemTime",
        "quorate_cli",
    ];
    let real = ["core/runtime/src/std_disk.rs", "core/runtime/src/tokio.rs"];
    // hyper's timer speaks in this type; its values are made from the runtime's clock.
    let spoken = [("core/src/transport/hyper_rt.rs", "std::time::Instant")];
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.is_in_node() && source.is("rs"))
    {
        if !source.is_in("core/src/bin") && !real.contains(&source.path.as_str()) {
            found.extend(places(source, source.product_code(), &words));
            for (number, path) in source.imports() {
                let is_named = |word: &&&str| {
                    brings_in(&path, word) && !spoken.contains(&(source.path.as_str(), **word))
                };
                for word in words.iter().filter(is_named) {
                    found.push(format!("{}:{number}: {word} as {path}", source.path));
                }
            }
        }
    }
    found.sort();
    assert_none("Everything real comes to core through the Runtime.", &found);
}

#[test]
fn what_an_import_brings_in_is_seen_through_groups() {
    let table = [
        ("use std::time::{Duration, Instant};", "std::time::Instant"),
        ("use std::{fs, io};", "std::fs"),
        (
            "pub(crate) use std::{\n    io,\n    time::{\n        Duration, Instant,\n    },\n};",
            "std::time::Instant",
        ),
        ("use tokio::{task, sync};", "tokio::task::"),
        ("use std::{thread as threads};", "std::thread"),
        ("use std::time::*;", "std::time::Instant"),
    ];
    for (text, word) in table {
        let source = Source {
            path: "file.rs".to_owned(),
            text: text.to_owned(),
        };
        let imports = source.imports();
        let seen = imports.iter().filter(|(_, path)| brings_in(path, word));
        assert_eq!(seen.count(), 1, "{word} in {text}: {imports:?}");
    }
    let harmless = Source {
        path: "file.rs".to_owned(),
        text:
            "use std::time::{Duration, SystemTimeError};\nuse super::*;\nlet use_of = fs::read;\n"
                .to_owned(),
    };
    let imports = harmless.imports();
    assert_eq!(imports.len(), 3, "{imports:?}");
    assert!(
        !imports
            .iter()
            .any(|(_, path)| brings_in(path, "std::time::Instant"))
    );
}

#[test]
fn the_store_does_not_wait() {
    let words = ["async ", ".await"];
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.is_in("core/store/src") || source.is_in("core/sql/src"))
    {
        found.extend(places(source, source.product_code(), &words));
    }
    assert_none("The store is synchronous.", &found);
}

#[test]
fn the_harness_does_not_import_what_it_judges() {
    let rules: [(&str, &[&str]); 3] = [
        (
            "jepsen-style",
            &["quorate::", "quorate_sim", "quorate_scenarios"],
        ),
        (
            "reports",
            &["quorate::", "quorate_sim", "quorate_scenarios"],
        ),
        (
            "sim",
            &[
                "quorate_jepsen_style",
                "quorate_reports",
                "quorate_scenarios",
            ],
        ),
    ];
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.is("rs")) {
        for (_, words) in rules.iter().filter(|(folder, _)| source.is_in(folder)) {
            for (number, path) in source.imports() {
                for word in words.iter().filter(|word| brings_in(&path, word)) {
                    found.push(format!("{}:{number}: {word}", source.path));
                }
            }
        }
    }
    assert_none("One bug must not hide on both sides.", &found);
}

/// Cargo rejects an import without a dependency, so the manifests decide.
#[test]
fn the_simulator_does_not_depend_on_the_datastore() {
    let manifests = [
        "sim/simulator/Cargo.toml",
        "core/runtime/Cargo.toml",
        "core/vfs/Cargo.toml",
    ];
    let mut sources = sources();
    sources.retain(|source| manifests.contains(&source.path.as_str()));
    assert_eq!(sources.len(), manifests.len());
    let mut found = Vec::new();
    for source in &sources {
        let allowed = ["#", "name =", "quorate-runtime", "quorate-vfs"];
        let lines = source.lines();
        let lines = lines.filter(|(_, line)| !allowed.iter().any(|start| line.starts_with(start)));
        found.extend(places(source, lines, &["quorate", "path ="]));
    }
    assert_none("Other systems use the simulator alone.", &found);
}

#[test]
fn the_example_of_the_simulator_is_short_and_imports_only_the_simulator() {
    let mut sources = sources().into_iter();
    let example = sources.find(|source| source.path == "sim/simulator/examples/tickets.rs");
    let example = example.expect("the example is there");
    assert!(example.lines().count() <= 100);
    for (_, path) in example.imports() {
        let allowed = ["std::", "quorate_simulator::"];
        assert!(allowed.iter().any(|name| path.starts_with(name)), "{path}");
    }
}

#[test]
fn reads_never_rest_on_a_lease() {
    // A restarted follower forgets the lease that it granted, so such a read can be stale.
    let words = [concat!("Lease", "Read")];
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.is("rs")) {
        found.extend(places(source, source.code(), &words));
    }
    assert_none("Linearizable reads are ReadIndex only.", &found);
}

#[test]
fn nothing_is_left_for_later() {
    let words = [
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
        concat!("db", "g!("),
        concat!("to", "do!("),
        concat!("unimple", "mented!("),
    ];
    let written = ["rs", "md", "toml", "proto"];
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| written.iter().any(|end| source.is(end)))
    {
        found.extend(places(source, source.lines(), &words));
    }
    assert_none("Nothing is left for later in the text.", &found);
}

#[test]
fn nothing_names_the_machine_it_was_written_on() {
    let words = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("/ho", "me/"),
        concat!("/sha", "red/"),
    ];
    let mut found = Vec::new();
    for source in &sources() {
        found.extend(places(source, source.lines(), &words));
    }
    assert_none("Paths of one machine mean nothing on another.", &found);
}

#[test]
fn a_markdown_file_has_one_title() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.is("md")) {
        let mut fenced = false;
        let mut titles = 0;
        for line in source.text.lines() {
            fenced ^= line.trim_start().starts_with("```");
            titles += usize::from(!fenced && line.starts_with("# "));
        }
        if titles != 1 {
            found.push(format!("{}: {titles} titles", source.path));
        }
    }
    assert_none("A markdown file has exactly one H1.", &found);
}

#[test]
fn the_readme_is_a_front_page() {
    let readme = include_str!("../../README.md");
    for command in ["cargo run --release -- start", "cargo test --workspace"] {
        assert!(readme.contains(command), "the README lacks `{command}`");
    }
    let lines = readme.lines().count();
    assert!(lines <= 200, "{lines} lines: move some into core/docs");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test that reads real files")]
fn a_link_leads_to_a_file_and_to_its_heading() {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = words.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
        kept.replace(' ', "-")
    };
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.is("md")) {
        let own = root().join(&source.path);
        let links = source.text.split("](").skip(1);
        let links = links.filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => own.clone(),
                _ => own.with_file_name(file),
            };
            let text = fs::read_to_string(&target).unwrap_or_default();
            let mut headings = text.lines().filter(|line| line.starts_with('#'));
            let has_heading = heading.is_empty() || headings.any(|line| anchor(line) == heading);
            if fs::metadata(&target).is_err() || !has_heading {
                found.push(format!("{}: {link}", source.path));
            }
        }
    }
    assert_none("Links lead somewhere.", &found);
}

#[test]
fn a_folder_opens_with_a_map_of_its_files() {
    let sources = sources();
    let mut found = Vec::new();
    for source in &sources {
        let Some((folder, file)) = source.path.rsplit_once('/') else {
            continue;
        };
        let in_a_package = !folder.ends_with("/tests") && source.path.contains("/src/");
        if !in_a_package || !["mod.rs", "lib.rs"].contains(&file) {
            continue;
        }
        let doc = source.module_doc();
        let names = names_beside(folder, &sources);
        // A map of two or three things is noise: their `mod` lines say as much.
        for name in names.iter().filter(|_| names.len() > 3) {
            let forms = [
                format!("`{name}`"),
                format!("`{name}/`"),
                format!("{name}.rs"),
            ];
            if !forms.iter().any(|form| doc.contains(form)) {
                found.push(format!("{}: `{name}` is not in the map", source.path));
            }
        }
    }
    assert_none("A folder opens with a map of what stands in it.", &found);
}

/// Files and folders of Rust beside a `mod.rs`, as module names.
fn names_beside(folder: &str, sources: &[Source]) -> BTreeSet<String> {
    let beside = sources.iter().filter(|source| source.is("rs"));
    let rests = beside.filter_map(|source| source.path.strip_prefix(folder)?.strip_prefix('/'));
    let firsts = rests.map(|rest| rest.split('/').next().unwrap_or_default());
    // `bin` holds programs of their own, and tests name themselves.
    let own = ["mod", "lib", "main", "bin", "tests"];
    let names = firsts.map(|first| first.trim_end_matches(".rs"));
    names
        .filter(|name| !own.contains(name))
        .map(str::to_owned)
        .collect()
}

/// Comments of a Rust or protobuf file, each with its line number and its marker.
fn comments(source: &Source) -> impl Iterator<Item = (usize, &str, &str)> {
    source.lines().filter_map(|(number, line)| {
        let line = line.trim_start();
        let marker = ["//!", "///", "//"]
            .into_iter()
            .find(|marker| line.starts_with(marker))?;
        Some((number, marker, line[marker.len()..].trim()))
    })
}

/// Files whose comments are ours to word.
fn is_commented(source: &&Source) -> bool {
    let is_ours = !source.path.contains("/generated/") && !source.is_in("core/proto/etcd");
    is_ours && (source.is("rs") || source.is("proto"))
}

#[test]
fn comments_state_reasons_instead_of_rule_numbers() {
    let mut found = Vec::new();
    // In the checkers the same letter names a transaction.
    let citing = |source: &&Source| source.is_in("core") || source.is_in("sim");
    for source in sources().iter().filter(citing).filter(is_commented) {
        for (number, _, text) in comments(source) {
            let mut words = text.split(|c: char| !c.is_alphanumeric());
            if let Some(rule) = words.find(|word| is_rule_number(word)) {
                found.push(format!("{}:{number}: {rule}", source.path));
            }
        }
    }
    assert_none(
        "A comment says why; a number sends the reader away.",
        &found,
    );
}

/// Whether a word is one of two letters with one or two digits, as in the old table of rules.
fn is_rule_number(word: &str) -> bool {
    let digits = word.strip_prefix('T').or_else(|| word.strip_prefix('R'));
    digits.is_some_and(|digits| {
        (1..=2).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit())
    })
}

#[test]
fn a_doc_comment_stands_alone() {
    let opens = |text: &str| {
        let first = text.chars().next().unwrap_or_default();
        !first.is_lowercase()
    };
    let mut found = Vec::new();
    for source in sources().iter().filter(is_commented) {
        let mut before = 0;
        for (number, marker, text) in comments(source).filter(|(_, marker, _)| *marker != "//") {
            let is_first = number != before + 1;
            before = number;
            if marker == "///" && is_first && !opens(text) {
                found.push(format!("{}:{number}: {text}", source.path));
            }
        }
    }
    assert_none("A doc comment begins a sentence of its own.", &found);
}

#[test]
fn comments_and_prose_end_at_column_100() {
    const COLUMNS: usize = 100;
    let may_be_long = |text: &str| text.starts_with('|') || text.contains("://");
    let mut found = Vec::new();
    for source in sources().iter().filter(is_commented) {
        for (number, line) in source.lines() {
            let text = line.trim_start();
            let comment = text
                .strip_prefix("//")
                .map(|text| text.trim_start_matches(['/', '!', ' ']));
            if comment.is_some_and(|text| !may_be_long(text)) && line.chars().count() > COLUMNS {
                found.push(format!("{}:{number}", source.path));
            }
        }
    }
    for source in sources().iter().filter(|source| source.is("md")) {
        let mut fenced = false;
        for (number, line) in source.lines() {
            fenced ^= line.trim_start().starts_with("```");
            let is_prose = !fenced && !may_be_long(line) && !line.contains("](");
            if is_prose && line.chars().count() > COLUMNS {
                found.push(format!("{}:{number}", source.path));
            }
        }
    }
    assert_none("Comments and prose end at column 100.", &found);
}

#[test]
fn the_architecture_names_files_that_exist() {
    let sources = sources();
    let architecture = sources
        .iter()
        .find(|source| source.path == "ARCHITECTURE.md");
    let text = &architecture.expect("ARCHITECTURE.md is there").text;
    let quoted = text.split('`').skip(1).step_by(2);
    let named: Vec<_> = quoted
        .filter(|name| name.contains('/') && name.ends_with(".rs"))
        .collect();
    assert!(named.len() > 15, "only {} files are named", named.len());
    let exists = |name: &str| {
        let in_core = format!("core/src/{name}");
        sources
            .iter()
            .any(|source| source.path == name || source.path == in_core)
    };
    let missing = named.into_iter().filter(|name| !exists(name));
    let missing: Vec<_> = missing.map(str::to_owned).collect();
    assert_none("The map names files that exist.", &missing);
}

/// Whether a test of this name exists.
fn is_test(sources: &[Source], name: &str) -> bool {
    let mut rust = sources.iter().filter(|source| source.is("rs"));
    rust.any(|source| {
        let Some((before, after)) = source.text.split_once(&format!("fn {name}")) else {
            return false;
        };
        let item = before.rsplit("\n\n").next().unwrap_or_default();
        // A simulated test is generic, and a macro runs it on both engines.
        after.starts_with("<E: Engine>()") && before.contains(name)
            || after.starts_with('(') && (item.contains("#[test]") || item.contains("::test"))
    })
}

#[test]
fn each_finding_names_its_guard_or_says_none() {
    let sources = sources();
    let exists = |guard: &str| {
        let name = guard.rsplit("::").next().unwrap_or_default();
        sources.iter().any(|source| source.path == guard) || is_test(&sources, name)
    };
    let (mut rows, mut found) = (0, Vec::new());
    let tables = include_str!("../../sim/FINDINGS.md").split("| guarded by |\n");
    for table in tables.skip(1) {
        for row in table.lines().skip(1).take_while(|row| !row.is_empty()) {
            rows += 1;
            let guards = row.rsplit('|').nth(1).unwrap_or_default().trim();
            let mut named = guards.split(", ").map(|guard| guard.trim_matches('`'));
            if guards != "none" && !named.all(|guard| !guard.is_empty() && exists(guard)) {
                found.push(row.to_owned());
            }
        }
    }
    assert!(rows > 80, "only {rows} findings were found");
    assert_none("A guard is a test or a file. A seed is none.", &found);
}

#[test]
fn each_claim_about_security_names_a_test_that_exists() {
    let sources = sources();
    let security = sources.iter().find(|source| source.path == "SECURITY.md");
    let security = security.expect("SECURITY.md is there");
    let (mut claims, mut found) = (0, Vec::new());
    for (number, line) in security.lines() {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let ["", claim, tests, ""] = cells[..] else {
            continue;
        };
        if ["claim", "---"].contains(&claim) {
            continue;
        }
        claims += 1;
        for name in tests.split(", ").map(|name| name.trim_matches('`')) {
            if name.is_empty() || !is_test(&sources, name) {
                found.push(format!("SECURITY.md:{number}: {name:?}"));
            }
        }
    }
    assert!(claims > 20, "only {claims} claims were found");
    assert_none("Each claim names tests that exist.", &found);
}

#[test]
fn no_type_of_core_is_spread_over_more_than_four_files() {
    let mut files = BTreeMap::<String, BTreeSet<String>>::new();
    let sources = sources();
    let ours = |source: &&Source| source.is_in_node() && !source.is_in("core/src/bin");
    for source in sources.iter().filter(ours).filter(|source| source.is("rs")) {
        for (_, line) in source
            .product_code()
            .filter(|(_, line)| line.starts_with("impl"))
        {
            // An implementation of a trait adds no duty to the type.
            let Some(name) = inherent_type(line) else {
                continue;
            };
            files.entry(name).or_default().insert(source.path.clone());
        }
    }
    let spread = files.iter().filter(|(_, files)| files.len() > 4);
    let spread: Vec<_> = spread
        .map(|(name, files)| format!("{name}: {files:?}"))
        .collect();
    assert_none(
        "A type with methods in many files has many duties.",
        &spread,
    );
}

/// The type that an `impl` line gives methods of its own to; none when it implements a trait.
fn inherent_type(line: &str) -> Option<String> {
    let rest = line.strip_prefix("impl")?;
    let mut depth = 0_usize;
    let behind = rest.char_indices().find(|(_, letter)| {
        match letter {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ => {}
        }
        depth == 0 && *letter == ' '
    });
    let behind = &rest[behind?.0..];
    let name = behind
        .trim_start()
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()?;
    (!behind.contains(" for ")).then(|| name.to_owned())
}

/// The rooms of the node, each of which imports only from those before it.
const ROOMS: [&str; 20] = [
    "proto",
    "ids",
    "etcd_error",
    "metrics",
    "event",
    "runtime",
    "sql",
    "storage",
    "bbolt",
    "state",
    "etcd_file",
    "membership",
    "tls",
    "transport",
    "paths",
    "etcd",
    "join",
    "raft",
    "node",
    "kubernetes",
];

/// Which room of the node a file belongs to; none for `lib.rs` and the binary.
fn room(path: &str) -> Option<&str> {
    if path.starts_with("core/runtime/src/") {
        return Some("runtime");
    }
    if path.starts_with("core/sql/src/") {
        return Some("sql");
    }
    let mut folders = NODE_SOURCES.iter();
    let inside = folders.find_map(|folder| path.strip_prefix(folder)?.strip_prefix('/'))?;
    let first = inside.split('/').next()?.trim_end_matches(".rs");
    (!["lib", "bin"].contains(&first)).then_some(first)
}

/// Paths below `crate::` that the product's code names, in imports and in expressions.
fn names_below_crate(source: &Source) -> Vec<(usize, String)> {
    let written = source.product_code().flat_map(|(number, line)| {
        let behind = line.split("crate::").skip(1);
        behind.map(move |path| (number, path.to_owned()))
    });
    let imported = source.imports().into_iter().filter_map(|(number, path)| {
        let below = path.strip_prefix("crate::")?;
        Some((number, below.to_owned()))
    });
    written.chain(imported).collect()
}

#[test]
fn a_room_of_core_imports_only_from_rooms_above_it() {
    let place = |room: &str| ROOMS.iter().position(|known| *known == room);
    let mut found = BTreeSet::new();
    for source in &sources() {
        let Some(own) = room(&source.path).filter(|_| source.is("rs")) else {
            continue;
        };
        let Some(own_place) = place(own) else {
            found.insert(format!(
                "{}: {own} is not in the list of rooms",
                source.path
            ));
            continue;
        };
        for (number, path) in names_below_crate(source) {
            let other = path
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .next();
            if let Some(other_place) = other.and_then(place)
                && other_place > own_place
            {
                found.insert(format!("{}:{number}: {path}", source.path));
            }
        }
    }
    let found: Vec<_> = found.into_iter().collect();
    assert_none(
        "A room imports only from rooms before it in the list.",
        &found,
    );
}

/// The rooms that the table at the top of a file lists, in their order.
fn rooms_in_map(map: &Source) -> Vec<String> {
    let doc = map.module_doc();
    let cells = doc.lines().filter_map(|row| row.split('|').nth(1));
    let names = cells.filter_map(|cell| cell.split('`').nth(1));
    names.map(|name| first_name(name).to_owned()).collect()
}

fn first_name(path: &str) -> &str {
    let mut names = path.split(|c: char| !c.is_alphanumeric() && c != '_');
    names.next().unwrap_or_default()
}

#[test]
fn rooms_of_the_node_and_of_the_scenarios_import_in_the_order_of_their_map() {
    let (sources, mut found) = (sources(), BTreeSet::new());
    for (folder, map, module) in [
        ("core/src/node/", "mod.rs", "crate::node::"),
        ("scenarios/src/", "lib.rs", "crate::"),
    ] {
        let inside = sources.iter().filter(|source| source.is("rs"));
        let inside = inside.filter_map(|source| Some((source.path.strip_prefix(folder)?, source)));
        let mut files = BTreeMap::from_iter(inside.filter(|(file, _)| !file.starts_with("bin/")));
        let rooms = rooms_in_map(files.remove(map).unwrap());
        let place = |path: &str| rooms.iter().position(|room| room == first_name(path));
        for (file, source) in files {
            let own = place(file).unwrap_or_else(|| panic!("{folder}{map} does not list {file}"));
            let depth = file.trim_end_matches("/mod.rs").split('/').count();
            let code = source
                .product_code()
                .map(|(at, line)| (at, line.to_owned()));
            for (number, text) in code.chain(source.imports()) {
                for start in [module, &"super::".repeat(depth)] {
                    // The imports have each member of a group. A name of no room is from the map.
                    let mut paths = text.split(start).skip(1).filter(|it| !it.starts_with('{'));
                    if paths.any(|path| place(path).is_none_or(|other| other > own)) {
                        found.insert(format!("{}:{number}", source.path));
                    }
                }
            }
        }
    }
    assert_none(
        "A room imports only from rooms above it in the map.",
        &Vec::from_iter(found),
    );
}
