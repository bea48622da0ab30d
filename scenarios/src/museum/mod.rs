//! Planted bugs, which measure what the harness finds.
//!
//! A bug is a replacement of text in a table. All bugs of a table go into one copy of the checkout,
//! each behind a run-time switch, so one build serves them all. A few bugs have their switch in the
//! node's source, so that `cargo test` and a first run need no copy.
//!
//! | file | what it holds |
//! |---|---|
//! | `table` | the file that lists bugs |
//! | `compiled` | the bugs that the running program has |
//! | `plant` | the text of source files with bugs and switches |
//! | `copy` | the copy of the checkout, and its build |

mod compiled;
mod copy;
mod plant;
mod table;

pub use compiled::{check_compiled, in_source, program};
pub use copy::{Build, checkout, sources};
pub use plant::{PlantedFile, SWITCH_VARIABLE, plant};
pub use table::{ANY_SCENARIO, Bug, NODE_TABLE, Replacement, Table, Test};
