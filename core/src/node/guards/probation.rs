//! Decides when a node serves its clients itself again after Raft has ended.
//!
//! A failing disk often lets Raft start and fails at the next write. And a node whose disk was away
//! for long has to catch up. Clients should meet neither, so the node goes on forwarding.

use std::sync::Arc;
use std::time::Duration;

use crate::raft::replica::Replica;
use crate::runtime;

const ROUND: Duration = Duration::from_secs(1);
/// The rounds that one instance of Raft has to survive.
const ROUNDS: u32 = 3;

/// Trusts each instance of Raft that has run for a while and has caught up with its leader.
pub(crate) async fn run(replica: Arc<Replica>) {
    loop {
        runtime::next_round(ROUND).await;
        let Some(instance) = replica.on_probation() else {
            continue;
        };
        runtime::sleep(ROUND * ROUNDS).await;
        if let Some(read_index) = replica.read_index()
            && read_index.pass().await.is_ok()
        {
            replica.end_probation(instance);
        }
    }
}
