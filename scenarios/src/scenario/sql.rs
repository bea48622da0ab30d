//! The table `[sql]` of a scenario: clients of SQL, beside the clients of keys.

use std::time::Duration;

use quorate_jepsen_style::random::Random;
use quorate_sim::seed::Seed;
use serde::{Deserialize, Serialize};

use super::time;

/// What the clients of SQL do. Without workloads there are none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sql {
    /// The workloads, which share one database.
    pub workloads: Vec<SqlWorkload>,
    /// How many of a hundred seeds have SQL.
    pub percent: u64,
    /// How many clients there are.
    pub clients: u32,
    /// The mean pause between two transactions, over all clients.
    #[serde(with = "time")]
    pub pause: Duration,
    /// The most transactions of a run, without the last ones that check the database.
    pub operations: Option<u64>,
    /// Whether a further client tries to fill the disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hostile: bool,
}

/// The workloads of SQL by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SqlWorkload {
    /// Transactions that append to lists and read them.
    ListAppend,
    /// Transfers between accounts, and reads of all of them.
    Bank,
}

impl Default for Sql {
    fn default() -> Self {
        Self {
            workloads: Vec::new(),
            percent: 100,
            clients: 5,
            pause: Duration::from_millis(120),
            operations: None,
            hostile: false,
        }
    }
}

impl Sql {
    /// Whether the run of this seed has SQL.
    #[must_use]
    pub fn is_drawn(&self, seed: Seed) -> bool {
        let drawn = Random::new(seed.labelled("sql").number()).below(100);
        !self.workloads.is_empty() && drawn < self.percent
    }
}
