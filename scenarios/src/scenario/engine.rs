//! The worlds by name.

use std::fmt;
use std::str::FromStr;

use quorate_sim::faults::Kind;
use serde::{Deserialize, Serialize};

/// The kinds of faults that real processes can have.
pub(crate) const PROCESS_FAULTS: [Kind; 15] = [
    Kind::Kill,
    Kind::Pause,
    Kind::Restart,
    Kind::Lead,
    Kind::Partition,
    Kind::OneWay,
    Kind::Ring,
    Kind::Bridge,
    Kind::Clog,
    Kind::Loss,
    Kind::Refuse,
    Kind::Delay,
    Kind::LongTail,
    Kind::Narrow,
    Kind::FullDisk,
];

/// What a run runs on: an engine of the simulator, or the real machine. Command lines and reports
/// call it the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EngineName {
    /// Ready tasks are polled in random order.
    Madsim,
    /// The real tokio with a paused clock.
    Turmoil,
    /// Real programs in namespaces, in real time.
    Processes,
}

impl EngineName {
    /// Both engines of the simulator.
    pub const ALL: [Self; 2] = [Self::Madsim, Self::Turmoil];

    /// The kinds of faults that this world has.
    #[must_use]
    pub fn kinds(self) -> Vec<Kind> {
        match self {
            Self::Madsim | Self::Turmoil => Kind::all().collect(),
            Self::Processes => PROCESS_FAULTS.to_vec(),
        }
    }

    /// The name on command lines and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Madsim => "madsim",
            Self::Turmoil => "turmoil",
            Self::Processes => "processes",
        }
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for EngineName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut worlds = Self::ALL.into_iter().chain([Self::Processes]);
        let found = worlds.find(|engine| engine.name() == text);
        found.ok_or_else(|| {
            format!("there is no world {text:?}; there are madsim, turmoil and processes")
        })
    }
}
