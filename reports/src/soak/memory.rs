//! What a soak knows of the failures of earlier soaks.

use std::fmt;

use quorate_jepsen_style::check::Verdict;
use serde::{Deserialize, Serialize};

use super::{Failure, RunId, SoakDocument};

/// A kind of failure that an earlier soak has found, and that was not gone in any soak since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Earlier {
    /// The [kind](Failure::kind).
    pub kind: String,
    /// The version in which the failure was found first.
    pub since: String,
    /// The last run that failed in this way.
    pub run: RunId,
    /// The build of that run.
    pub build: String,
    /// Whether this soak has made that run again, and it has not failed.
    pub is_cleared: bool,
}

/// A kind of failure, compared with earlier soaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    /// This soak has found the failure first.
    New,
    /// An earlier soak and this one have found it.
    Ongoing,
    /// Its run does not fail any more, and no other run of this soak has failed in this way.
    Gone,
    /// This soak has neither found the failure nor cleared its run.
    Open,
}

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::New => "new",
            Self::Ongoing => "ongoing",
            Self::Gone => "gone",
            Self::Open => "not cleared",
        })
    }
}

impl SoakDocument {
    /// Takes over the failures that `soaks` have left open. They are in the order of their times.
    pub fn remember(&mut self, soaks: &[Self]) {
        for soak in soaks {
            for (age, since, kind) in soak.ages() {
                self.earlier.retain(|known| known.kind != kind);
                let found = soak.bugs().find(|it| it.kind == kind);
                let found = found.map(|it| (RunId::from(&it.example), &soak.build));
                let before = soak.earlier.iter().find(|it| it.kind == kind);
                let last = found.or(before.map(|it| (it.run.clone(), &it.build)));
                let open = last.filter(|_| age != Age::Gone);
                self.earlier.extend(open.map(|(run, build)| Earlier {
                    kind: kind.to_owned(),
                    since: since.to_owned(),
                    run,
                    build: build.clone(),
                    is_cleared: false,
                }));
            }
        }
    }

    /// Each failure of this soak or an earlier one: its age, its first version and its kind.
    #[must_use]
    pub fn ages(&self) -> Vec<(Age, &str, &str)> {
        let is_new = |it: &&Failure| self.earlier.iter().all(|known| known.kind != it.kind);
        let new = self.bugs().filter(is_new);
        let new = new.map(|it| (Age::New, self.version.as_str(), it.kind.as_str()));
        let old = self.earlier.iter().map(|known| {
            let age = match self.bugs().any(|it| it.kind == known.kind) {
                true => Age::Ongoing,
                false if known.is_cleared => Age::Gone,
                false => Age::Open,
            };
            (age, known.since.as_str(), known.kind.as_str())
        });
        new.chain(old).collect()
    }

    fn bugs(&self) -> impl Iterator<Item = &Failure> {
        self.failures
            .iter()
            .filter(|it| it.example.verdict == Verdict::Fail)
    }
}
