//! A branch: the same run up to a moment, and other draws after it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use quorate_sim::seed::Seed;
use serde::{Deserialize, Serialize};

use super::{names, parse_duration};

/// A moment and a new seed, written as `4210ms:77` or `4210ms@snapshot.opened:77`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Branch {
    /// The moment is the first fitting event from this time on. Time counts as for a listed fault.
    pub at: Duration,
    /// The name of that event. The new seed then also draws a fault for the event itself.
    pub event: Option<String>,
    /// The seed of all later draws.
    pub seed: Seed,
}

impl FromStr for Branch {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{text:?} is no branch; write 4210ms:77 or 4210ms@snapshot.opened:77");
        let (moment, seed) = text.rsplit_once(':').ok_or_else(wrong)?;
        let (at, event) = match moment.split_once('@') {
            Some((at, event)) => (at, Some(event.replace('_', " "))),
            None => (moment, None),
        };
        if let Some(event) = &event {
            names::event(event).map_err(|reason| format!("the branch {reason}"))?;
        }
        Ok(Self {
            at: parse_duration(at)?,
            event,
            seed: seed.parse().map_err(|_| wrong())?,
        })
    }
}

/// One word of a command line. Spaces in the name of the event are written as `_`.
impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.at.as_millis())?;
        if let Some(event) = &self.event {
            write!(f, "@{}", event.replace(' ', "_"))?;
        }
        write!(f, ":{}", self.seed)
    }
}

impl TryFrom<String> for Branch {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Branch> for String {
    fn from(branch: Branch) -> Self {
        branch.to_string()
    }
}
