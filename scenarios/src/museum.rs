//! The planted bugs: the list in `museum.toml`, and the search for one of them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_reports::Verdict;
use serde::Deserialize;

/// A planted bug.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// What goes wrong.
    pub story: String,
    /// The scenario of the catalogue that looks for the bug.
    pub scenario: String,
}

/// All planted bugs by their names, which are without `bug/`.
pub static BUGS: LazyLock<BTreeMap<String, Bug>> = LazyLock::new(|| {
    toml::from_str(include_str!("../museum.toml")).expect("the built-in list is valid")
});

/// The bug of this name, with the name.
///
/// # Errors
/// If there is no such bug. The text follows the word "bug", and lists all bugs.
pub fn find(name: &str) -> Result<(&'static str, &'static Bug), String> {
    let found = BUGS.get_key_value(name);
    let found = found.map(|(name, bug)| (name.as_str(), bug));
    found.ok_or_else(|| {
        let line = |(name, bug): (&String, &Bug)| format!("\n  {name}: {}", bug.story);
        let list: String = BUGS.iter().map(line).collect();
        format!("is {name:?}, which is not planted; planted are:{list}")
    })
}

/// How far the search for a bug has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// A run has to end before more is known.
    Open,
    /// This is the first seed that fails with the bug, and does not fail without it.
    Found(u64),
    /// No seed within the bound has found the bug.
    Missed,
}

impl Finding {
    /// Judges the seeds from 1 to `bound` in order. The functions give the verdict of a seed with
    /// the bug and without it, or `None` while that run has not ended.
    pub fn of(
        bound: u64,
        with_bug: impl Fn(u64) -> Option<Verdict>,
        without_bug: impl Fn(u64) -> Option<Verdict>,
    ) -> Self {
        for seed in 1..=bound {
            match (with_bug(seed), without_bug(seed)) {
                (None, _) | (Some(Verdict::Fail), None) => return Self::Open,
                (Some(Verdict::Fail), Some(Verdict::Pass | Verdict::Unknown)) => {
                    return Self::Found(seed);
                }
                _ => {}
            }
        }
        Self::Missed
    }
}
