//! The stores of a node without a cluster, on a simulated disk, against small models.
//!
//! A seed draws the sizes of files and batches, a *prelude* without faults, and a few more steps.
//! Each write, sync and rename of those steps is a *cut point*. A *history* repeats the steps up to
//! one cut point and meets a fault there. It goes on with steps and faults of its own, and ends
//! with a power loss. Each start compares the store with what it has promised.
//!
//! | file | what it holds |
//! |---|---|
//! | `history.rs` | the cut points and the sequences of faults, for any model |
//! | `log.rs` | the model of the log's segments |
//! | `script.rs` | a leader's entries and snapshots, with the pages that each entry leads to |
//! | `pages.rs` | the model of a state that follows such a script |
//! | `tables.rs` | the model of members, tokens and CAs, under late commands instead of cut points |

mod history;
mod log;
mod pages;
mod script;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::runtime::buggify;

use crate::cpu::thread_cpu_time;
use crate::engine::Madsim;
use crate::host::HostId;
use crate::seed::Seed;
use crate::trace::Keep;
use crate::world::{World as _, simulate};

/// How often each step and each fault has happened. `histories` counts the histories.
pub type Counts = BTreeMap<&'static str, u64>;

/// The store under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    /// The segments of the Raft log.
    Log,
    /// The state with the pages of SQL, and its snapshots.
    Pages,
    /// The tables of members, join tokens, CAs and certificates.
    Tables,
}

/// The result of one seed.
#[derive(Debug, Clone)]
pub struct Explored {
    /// What the histories have reached.
    pub counts: Counts,
    /// The first broken promise or panic, and the faults before it.
    pub failure: Option<String>,
    /// The CPU time that the seed took.
    pub cpu: Duration,
}

impl Subject {
    /// All subjects.
    pub const ALL: [Self; 3] = [Self::Log, Self::Pages, Self::Tables];

    /// Runs all histories of a seed up to the first failure, on a thread of its own. `bug` names a
    /// planted bug, such as `log.vote-not-written`.
    #[must_use]
    pub fn explore(self, seed: Seed, bug: Option<&str>) -> Explored {
        // A simulated machine takes the clock and the log's salt from the seed.
        simulate::<Madsim, _>(seed, Keep::Last(1), |world| {
            if let Some(bug) = bug {
                buggify::plant(&format!("bug/{bug}"));
            }
            let host = HostId::new(1);
            world.plug(host, Arc::new(|| Box::pin(async {})));
            let _ = world.start(host);
            let explored = world.run(host, Duration::from_secs(1), async move {
                let mut counts = Counts::new();
                let outcome = match self {
                    Self::Log => history::explore::<log::Log>(seed, &mut counts),
                    Self::Tables => tables::explore(seed, &mut counts),
                    Self::Pages => history::explore::<pages::Follower>(seed, &mut counts),
                };
                (counts, outcome.err())
            });
            let panic = || {
                (
                    Counts::new(),
                    Some(format!("a panic: {:?}", world.panics())),
                )
            };
            let (counts, failure) = explored.unwrap_or_else(panic);
            let cpu = thread_cpu_time();
            Explored {
                counts,
                failure,
                cpu,
            }
        })
    }
}
