//! Clusters of real nodes in a simulated world are used by clients, disturbed, and judged.
//!
//! | file | noun |
//! |---|---|
//! | [`scenario`] | [`Scenario`], the content of a TOML file: machines, workload, faults, times |
//! | [`catalog`] | the built-in scenarios, by name |
//! | `clients` | the clients of a run |
//! | [`traffic`] | every call of the etcd API, drawn from the seed, against any endpoints |
//! | [`api`] | that traffic in a simulated world |
//! | [`client`] | a client that speaks etcd's API to one node |
//! | [`usage`] | what clients do, and how their answers are judged |
//! | [`workload`] | reads, unique writes and transactions on a few registers |
//! | [`transactions`] | appends to lists and transfers between accounts, for the checkers of isolation |
//! | [`sql`] | the same over SQL, beside the clients of keys |
//! | [`disturb`] | what is done to the cluster meanwhile |
//! | [`calm`] | the part of a run after the disturbance |
//! | [`run`](mod@run) | one run: build, disturb, converge, judge, report |
//! | [`processes`] | the same run against real programs in namespaces |
//! | [`judge`] | the verdict over a run |
//! | [`breach`] | broken invariants and panics, each with its node and its time |
//! | [`serving`] | the verdict on liveness |
//! | [`shrink`] | makes a failing run small |
//! | [`coverage`] | what many runs together have tested |
//! | [`museum`] | the planted bugs, and when one counts as found |
//! | [`soak`] | the runs of a soak: scenarios by weight, seeds by shard |
//! | [`document`](mod@document) | everything that is known about a run, for its page |
//! | [`lanes`] | nodes and faults of a run, read from its trace |
//! | [`engine`] | the worlds by name |
//!
//! A run is a scenario, a seed and an engine. Everything else follows from these, and is printed
//! before the run. Nodes know nothing of the test. Clients reach them through etcd's API over the
//! same failing network, as Kubernetes would.

pub mod breach;
pub mod catalog;
pub mod coverage;
pub mod disturb;
pub mod document;
pub mod engine;
pub mod evidence;
pub mod heal;
pub mod judge;
pub mod lanes;
pub mod museum;
pub mod processes;
pub mod run;
pub mod scenario;
mod serving;
pub mod shrink;
mod simulated;
pub mod soak;
pub mod sql;
pub mod traffic;

pub use document::document;
pub use engine::EngineName;
pub use run::{Run, run};
pub use scenario::{Overrides, Scenario, Setup};
