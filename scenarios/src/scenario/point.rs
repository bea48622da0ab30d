//! The table `[[point]]` of a scenario: one stated effect of a fault point.

use std::time::Duration;

use quorate_sim::buggify::{PointEffect, Strike};
use quorate_sim::host::HostId;
use serde::{Deserialize, Serialize};

use super::{Target, is_default, time};

/// An effect on one task that passes a fault point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedPoint {
    /// Earlier passes do not count.
    #[serde(with = "time", default)]
    pub at: Duration,
    /// The name of the point.
    pub when: String,
    /// The machine: `n1`, `n2`, …
    pub by: Target,
    /// How many passes go by first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skip: u32,
    /// One of `wait`, `crash` and `fail`, as the point allows.
    pub effect: Effect,
    /// How long the task waits, or the power is gone. A wait of 0s lets all other tasks run first.
    #[serde(with = "time", default, skip_serializing_if = "is_default")]
    pub lasts: Duration,
}

/// What happens at a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// The task waits.
    Wait,
    /// The machine loses its power.
    Crash,
    /// The operation fails.
    Fail,
}

impl ListedPoint {
    /// A strike that has happened on a machine.
    pub(crate) fn of(host: HostId, strike: &Strike) -> Self {
        let (effect, lasts) = match strike.effect {
            PointEffect::Yield => (Effect::Wait, Duration::ZERO),
            PointEffect::Delay(lasts) => (Effect::Wait, lasts),
            PointEffect::Crash(lasts) => (Effect::Crash, lasts),
            PointEffect::Fail => (Effect::Fail, Duration::ZERO),
        };
        Self {
            at: strike.at,
            when: strike.point.clone(),
            by: Target::Machine(host),
            skip: strike.skip,
            effect,
            lasts,
        }
    }

    /// The strike as a machine takes it.
    pub(crate) fn strike(&self) -> Strike {
        Strike {
            point: self.when.clone(),
            at: self.at,
            skip: self.skip,
            effect: match self.effect {
                Effect::Wait if self.lasts.is_zero() => PointEffect::Yield,
                Effect::Wait => PointEffect::Delay(self.lasts),
                Effect::Crash => PointEffect::Crash(self.lasts),
                Effect::Fail => PointEffect::Fail,
            },
        }
    }
}
