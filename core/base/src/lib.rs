//! What all parts of Quorate share. This crate changes seldom, and most of it is generated.
//!
//! | module | what it holds |
//! |---|---|
//! | [`proto`] | the generated protobuf types |
//! | [`ids`] | identifiers and counters as types |
//! | [`etcd_error`] | etcd's codes and texts for errors |
//! | [`metrics`] | counters, and the text in which Prometheus reads them |
//! | [`event`] | what a node reports to a simulator |

pub mod etcd_error;
pub mod event;
pub mod ids;
pub mod metrics;
pub mod proto;
