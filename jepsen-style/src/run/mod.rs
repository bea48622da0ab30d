//! Runs a test against a system, and records its history. No checker depends on this module.
//!
//! | file | noun |
//! |---|---|
//! | [`plan`] | [`Plan`](plan::Plan): a whole test, with the rules that make its pass mean something |
//! | [`generator`] | the operations of a test: which, when and by whom |
//! | [`client`] | how a test calls the system, and the meaning of a response |
//! | [`interpreter`] | runs a generator against clients on any runtime, and records the history |
//! | [`threads`] | the interpreter on threads, for real processes |
//! | [`workload`] | generators with the checkers for them |
//! | [`nemesis`] | faults and their schedules |

pub mod client;
pub mod generator;
pub mod interpreter;
pub mod nemesis;
pub mod plan;
pub mod threads;
pub mod workload;
