//! A table of bugs, as a TOML file holds it.

use std::collections::BTreeMap;
use std::iter::once;

use serde::Deserialize;

/// The table of the node's bugs, from the root of the checkout.
pub const NODE_TABLE: &str = "scenarios/museum.toml";
/// Stands for the whole catalogue, where a bug names its scenario.
pub const ANY_SCENARIO: &str = "any";

/// Bugs by their names.
#[derive(Debug, Clone)]
pub struct Table(pub BTreeMap<String, Bug>);

/// An entry of a table.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    file: String,
    find: String,
    replace: String,
    /// Further replacements, for a bug that has to get past several checks.
    #[serde(default)]
    also: Vec<Replacement>,
    /// What goes wrong.
    #[serde(default)]
    pub story: String,
    scenario: Option<String>,
    /// The tests that look for the bug.
    pub test: Option<Test>,
    /// A text that the failing test has to print.
    #[serde(default)]
    pub prints: String,
}

/// A change of one place in the source.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The file, from the root of the checkout.
    pub file: String,
    /// Text that occurs once in the file. White space is ignored.
    pub find: String,
    /// The text that makes the program wrong.
    pub replace: String,
}

/// Tests of one test program, written as `PACKAGE TARGET [FILTER]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Test {
    /// The name of the package.
    pub package: String,
    /// The name of an integration test, or `lib`.
    pub target: String,
    /// A part of the tests' names. The empty filter selects all tests.
    pub filter: String,
}

impl Table {
    /// Parses the text of a table.
    ///
    /// # Errors
    /// If the text is no TOML or has no entry, or with the first entry that has a wrong key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let entries: toml::Table = toml::from_str(text).map_err(|error| error.to_string())?;
        if entries.is_empty() {
            return Err("there is no bug; write `[name]`, `file`, `find` and `replace`".to_owned());
        }
        let bugs = entries.into_iter().map(|(name, entry)| {
            let bug = Bug::parse(&name, entry).map_err(|reason| format!("[{name}]: {reason}"))?;
            Ok((name, bug))
        });
        bugs.collect::<Result<_, _>>().map(Self)
    }

    /// The name and story of each bug, each after a line break.
    #[must_use]
    pub fn list(&self) -> String {
        let line = |(name, bug): (&String, &Bug)| format!("\n  {name}: {}", bug.story);
        self.0.iter().map(line).collect()
    }
}

impl Bug {
    fn parse(name: &str, entry: toml::Value) -> Result<Self, String> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if ["", "none"].contains(&name) || !name.chars().all(is_allowed) {
            return Err("choose another name, of letters, digits, `-`, `_` and `.`".to_owned());
        }
        let keys = entry
            .as_table()
            .ok_or("write a line `[name]` above this key")?;
        if let Some((rest, _)) = keys
            .iter()
            .find(|(key, it)| it.is_table() && *key != "also")
        {
            return Err(format!(
                "a name with a dot needs quotes: [\"{name}.{rest}\"]"
            ));
        }
        Self::deserialize(entry).map_err(|error| error.to_string().trim().replace('\n', " "))
    }

    /// All replacements of the bug.
    pub fn replacements(&self) -> impl Iterator<Item = Replacement> {
        let first = Replacement {
            file: self.file.clone(),
            find: self.find.clone(),
            replace: self.replace.clone(),
        };
        once(first).chain(self.also.iter().cloned())
    }

    /// The scenario that looks for the bug: [`ANY_SCENARIO`], unless the entry names one or a test.
    #[must_use]
    pub fn scenario(&self) -> Option<&str> {
        let default = self.test.is_none().then_some(ANY_SCENARIO);
        self.scenario.as_deref().or(default)
    }

    /// Whether the entry only points at the switch that the source has for the bug `name`.
    #[must_use]
    pub fn is_in_source(&self, name: &str) -> bool {
        self.find == format!("planted!(\"bug/{name}\")")
            && self.replace == "true"
            && self.also.is_empty()
    }
}

impl TryFrom<String> for Test {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut words = text.split_whitespace().map(str::to_owned);
        match std::array::from_fn(|_| words.next()) {
            [Some(package), Some(target), filter, None] => Ok(Self {
                package,
                target,
                filter: filter.unwrap_or_default(),
            }),
            _ => Err("write a package, then `lib` or an integration test, then at most one filter"),
        }
    }
}
