//! Clusters of real nodes in a simulated world are used by clients, disturbed, and judged.
//!
//! A room imports only from the rooms above it in this table.
//!
//! | room | what it holds |
//! |---|---|
//! | [`museum`] | planted bugs: their tables, and the copy of the source that has them |
//! | [`scenario`] | [`Scenario`], the content of a TOML file, and the [`Setup`] of one run |
//! | [`clients`] | the clients of the etcd API and of SQL |
//! | [`worlds`] | a run in a simulator or against real programs, up to its evidence |
//! | [`judge`] | the verdict on that evidence |
//! | [`run`](mod@run) | one run, from its setup to its report |
//! | [`page`] | what the page of a run shows |
//! | [`soak`] | many runs: their order, their coverage, and the shrinking of a failure |
//!
//! A run is a scenario, a seed and an engine. Everything else follows from these, and is printed
//! before the run. Nodes know nothing of the test. Clients reach them through etcd's API over the
//! same failing network, as Kubernetes would.

pub mod clients;
pub mod judge;
pub mod museum;
pub mod page;
pub mod run;
pub mod scenario;
pub mod soak;
pub mod worlds;

pub use run::{Run, run};
pub use scenario::engine::EngineName;
pub use scenario::{Overrides, Scenario, Setup};
