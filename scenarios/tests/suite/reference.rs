//! Generates `REFERENCE.md` from the docstrings and tables of the source.

#![expect(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a source file that cannot be read is a failed test"
)]

use std::fs;

use quorate_scenarios::EngineName;
use quorate_scenarios::scenario::{Parameters, names};
use quorate_sim::buggify::event_name;
use quorate_sim::events::{EVENTS, Frequency, Source};
use quorate_sim::faults::{Kind, Targets};

/// Each table of a scenario file: the prefix of its keys, its file and its type.
const TABLES: [(&str, &str, &str); 9] = [
    ("", "mod", "Scenario"),
    ("cluster.", "mod", "Machines"),
    ("time.", "mod", "Times"),
    ("workload.", "workload", "Workload"),
    ("sql.", "sql", "Sql"),
    ("faults.", "faults", "Faults"),
    ("fault.", "faults", "Listed"),
    ("fault.with.", "parameters", "Parameters"),
    ("point.", "point", "ListedPoint"),
];

/// The fields or variants of a type that a file can name, each with its docstring.
fn members(file: &str, name: &str) -> Vec<(String, String)> {
    let text = fs::read_to_string(file).expect(file);
    let (_, body) = text.split_once(&format!("pub {name} {{\n")).expect(name);
    let (mut members, mut sentences, mut attribute) = (Vec::new(), Vec::new(), "");
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(sentence) = line.strip_prefix("/// ") {
            sentences.push(sentence);
        } else if line.starts_with('#') {
            attribute = line;
        } else {
            let name = line.trim_start_matches("pub ").split([':', ',']).next();
            if !attribute.contains("(skip)") && !attribute.contains("rename") {
                members.push((kebab(name.expect("a name")), sentences.join(" ")));
            }
            (sentences, attribute) = (Vec::new(), "");
        }
    }
    members
}

fn kebab(name: &str) -> String {
    let letters = name.chars().map(|letter| match letter {
        '_' => "-".to_owned(),
        'A'..='Z' => format!("-{}", letter.to_ascii_lowercase()),
        _ => letter.to_string(),
    });
    String::from_iter(letters)
        .trim_start_matches('-')
        .to_owned()
}

fn page() -> String {
    let mut page =
        "# Reference of scenario files\n\n`tests/suite/reference.rs` generates this page. \
        The [README](README.md) has examples.\n\n## Keys\n\n| key | meaning |\n|---|---|\n"
            .to_owned();
    for (prefix, file, name) in TABLES {
        for (key, meaning) in members(
            &format!("src/scenario/{file}.rs"),
            &format!("struct {name}"),
        ) {
            if TABLES
                .iter()
                .all(|table| table.0 != format!("{prefix}{key}."))
            {
                page += &format!("| `{prefix}{key}` | {meaning} |\n");
            }
        }
    }
    page += "\n## Requests\n\n| kind | meaning |\n|---|---|\n";
    for (kind, meaning) in members("src/scenario/workload.rs", "enum RequestKind") {
        page += &format!("| `{kind}` | {meaning} |\n");
    }
    page += "\n## Faults\n\n| kind | meaning | `on` | `with` | counts | real processes |\n|---|---|---|---|---|---|\n";
    for (name, meaning) in members("../sim/simulator/src/faults/mod.rs", "enum Kind") {
        let kind = Kind::all().find(|kind| kind.name() == name).expect(&name);
        let on = match Targets::of(kind) {
            Targets::None => "",
            Targets::One => "each machine",
            Targets::Pair => "the ends of a link",
            Targets::Links => "the ends of a link; by default all links",
            Targets::Side => "one side",
            Targets::Order => "the order",
        };
        let (with, counts) = (Parameters::of(kind).join(", "), kind.strikes().join(", "));
        let real = if EngineName::Processes.kinds().contains(&kind) {
            "yes"
        } else {
            ""
        };
        page += &format!("| `{name}` | {meaning} | {on} | {with} | {counts} | {real} |\n");
    }
    page += "\n## Events\n\n`when` takes any event. A search aims at the steps. An event with effects is a \
        fault point, whose\ncount `buggify/NAME` says how often it had an effect. Any other event is a count \
        itself.\n\n| event | meaning | step | effects |\n|---|---|---|---|\n";
    for (name, source, frequency, meaning) in EVENTS {
        let step = if *frequency == Frequency::Step {
            "yes"
        } else {
            ""
        };
        let effects = match source {
            Source::Point => "wait, crash",
            Source::Failure => "fail",
            Source::Report | Source::Recovery => "",
        };
        page += &format!(
            "| `{}` | {meaning}. | {step} | {effects} |\n",
            event_name(name)
        );
    }
    page + &format!(
        "\n| further counts |\n|---|\n| {} |\n",
        names::OTHER_COUNTS.replace(' ', ", ")
    )
}

#[test]
fn reference_is_what_the_source_says() {
    if std::env::var("INSTA_UPDATE").is_ok_and(|when| when == "always") {
        fs::write("REFERENCE.md", page()).unwrap();
    }
    let is_current = fs::read_to_string("REFERENCE.md").unwrap() == page();
    assert!(is_current, "run this test with INSTA_UPDATE=always");
}
