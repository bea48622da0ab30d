//! The faults of a scenario: kinds that the seed draws from, and faults at stated times.

use std::time::Duration;

use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;
use serde::{Deserialize, Serialize};

use super::{Parameters, is_default, is_one, one, time};

/// The usual time between two faults, and the usual length of one.
const USUAL: Duration = Duration::from_secs(2);

/// The faults that the seed draws.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Faults {
    /// Whether the seed draws the kinds from all that a cluster has to survive, how often they
    /// come and how long they last.
    #[serde(skip_serializing_if = "is_default")]
    pub swarm: bool,
    /// Kinds that a swarm leaves out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<Kind>,
    /// The kinds, without a swarm. A kind that stands here twice is drawn twice as often.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub draw: Vec<Kind>,
    /// The mean time between two of these faults.
    #[serde(with = "time", skip_serializing_if = "is_usual")]
    pub every: Duration,
    /// The mean time that one of them lasts.
    #[serde(with = "time", skip_serializing_if = "is_usual")]
    pub lasts: Duration,
    /// The largest drift of a clock, in millionths. The default is 1,000; a swarm draws it.
    pub drift: Option<i32>,
    /// Whether the node's fault points strike. By default they do in three of four runs that draw
    /// faults.
    pub points: Option<bool>,
    /// Whether the seed draws sequences of faults that wait for events of the nodes. By default a
    /// swarm does, and any run that has faults does after a branch.
    pub aimed: Option<bool>,
    /// One run in so many draws no faults. A swarm then draws from more topologies.
    pub faultless: Option<u64>,
    /// The listed faults are repeated while a count of `needs` is too low, in so many rounds at
    /// most. Each round is as long as the first.
    #[serde(skip_serializing_if = "is_one")]
    pub rounds: u32,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            swarm: false,
            except: Vec::new(),
            draw: Vec::new(),
            every: USUAL,
            lasts: USUAL,
            drift: None,
            points: None,
            aimed: None,
            faultless: None,
            rounds: 1,
        }
    }
}

/// A fault at a stated time, or at an event of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listed {
    /// When the fault strikes, counted from the moment at which the clients are ready. In `then` it
    /// counts from the fault before. The default is 0s.
    #[serde(with = "time", default)]
    pub at: Duration,
    /// An event. From `at` on the fault waits for this event, and strikes before its node goes on.
    pub when: Option<String>,
    /// The machine whose event counts: `n1`, `n2`, …, or in `then` also `same`. By default any.
    pub by: Option<Target>,
    /// The kind.
    pub kind: Kind,
    /// The targets. A kind that takes one machine strikes each of them. By default the seed draws
    /// the targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<Target>,
    /// How long the fault lasts.
    #[serde(with = "time", default = "usual")]
    pub lasts: Duration,
    /// Parameters by name, such as `{ delay = "300ms" }`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub with: Parameters,
    /// The number from which all details follow that `with` does not state. By default the seed
    /// draws it.
    pub variant: Option<u32>,
    /// How often the fault strikes. Each repetition has the next variant.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub times: u32,
    /// The time from one repetition to the next.
    #[serde(with = "time", default = "usual", skip_serializing_if = "is_usual")]
    pub every: Duration,
    /// The faults that follow this one, one after the other, as `[[fault.then]]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub then: Vec<Listed>,
}

impl Listed {
    /// A fault that strikes once, with all its details.
    #[must_use]
    pub fn once(at: Duration, kind: Kind, on: &[HostId], lasts: Duration, variant: u32) -> Self {
        Self {
            at,
            kind,
            on: on.iter().copied().map(Target::Machine).collect(),
            lasts,
            variant: Some(variant),
            times: 1,
            every: USUAL,
            when: None,
            by: None,
            with: Parameters::default(),
            then: Vec::new(),
        }
    }

    /// This fault, and those that follow it.
    pub fn sequence(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.then)
    }

    /// Each repetition as a fault of its own.
    pub fn repetitions(&self) -> impl Iterator<Item = Self> {
        (0..self.times).map(|turn| Self {
            at: self.at + self.every * turn,
            variant: self.variant.map(|first| first.wrapping_add(turn)),
            times: 1,
            ..self.clone()
        })
    }
}

/// The machine that a fault is aimed at. A role is looked up when the fault strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The machine of this number: `n1`, `n2`, …
    Machine(HostId),
    /// The leader, or the first node while there is none.
    Leader,
    /// The first node that does not lead and that the fault does not name yet.
    Follower,
    /// The node of the event in `when`, or else the first target of the fault before.
    Same,
    /// All nodes.
    All,
}

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match (text.as_str(), text.strip_prefix('n').map(str::parse)) {
            ("leader", _) => Ok(Self::Leader),
            ("follower", _) => Ok(Self::Follower),
            ("same", _) => Ok(Self::Same),
            ("all", _) => Ok(Self::All),
            (_, Some(Ok(number @ 1..))) => Ok(Self::Machine(HostId::new(number))),
            _ => Err(format!(
                "{text:?} is no target; write leader, follower, same, all, or n1, n2, …"
            )),
        }
    }
}

impl From<Target> for String {
    fn from(target: Target) -> Self {
        match target {
            Target::Machine(host) => host.to_string(),
            Target::Leader => "leader".to_owned(),
            Target::Follower => "follower".to_owned(),
            Target::Same => "same".to_owned(),
            Target::All => "all".to_owned(),
        }
    }
}

const fn usual() -> Duration {
    USUAL
}

fn is_usual(time: &Duration) -> bool {
    *time == USUAL
}
