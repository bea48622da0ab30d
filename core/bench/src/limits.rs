//! Collects the errors of a command line, so that one message names all of them.

use quorate_cli::exit::Failure;

/// The rules that the arguments have broken so far.
#[derive(Default)]
pub(super) struct Limits(pub(super) Vec<String>);

impl Limits {
    /// Records `rule` unless it `holds`.
    pub(super) fn require(mut self, holds: bool, rule: &str) -> Self {
        self.0.extend((!holds).then(|| rule.to_owned()));
        self
    }

    /// Requires that the value of `--flag` is `least` to `most`.
    pub(super) fn within(self, flag: &str, value: u64, least: u64, most: u64) -> Self {
        let rule = format!("--{flag} is {least} to {most}");
        self.require((least..=most).contains(&value), &rule)
    }

    /// Fails with all broken rules, if there is one.
    pub(super) fn finish(self) -> Result<(), Failure> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(Failure::usage(&self.0)),
        }
    }
}
