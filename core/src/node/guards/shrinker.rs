//! Gives free pages of the state back to the file system, so that nobody has to defragment.
//!
//! A run moves at most as many pages as are free. So it writes no more than the deleted data did.

use std::sync::Arc;
use std::time::Duration;

use crate::node::lasting_failure::LastingFailure;
use crate::raft::replica::Replica;
use crate::runtime;
use crate::state::Reader;
use crate::storage::free_pages::Shrink;

const ROUND: Duration = Duration::from_secs(5);
/// Fewer free bytes are not worth a checkpoint.
const LEAST_BYTES: u64 = 512 << 10;

/// Shrinks the state when a third of it has been free in two rounds, and nothing has used that up.
pub(crate) async fn run(replica: Arc<Replica>) {
    let (mut was_due, mut failure) = (false, LastingFailure::default());
    loop {
        runtime::next_round(ROUND).await;
        // A full disk has a guard of its own, and a damaged file has to stay as it is.
        let readers = replica.committed().filter(|_| !replica.avoids_disk());
        let size = readers.and_then(|readers| readers.with(Reader::size).ok());
        let is_due = size.is_some_and(|(all, in_use)| all - in_use >= LEAST_BYTES.max(all / 3));
        if std::mem::replace(&mut was_due, is_due) && is_due {
            match shrink(&replica).await {
                Ok(()) => _ = failure.ends(),
                Err(error) if failure.begins(&error) => {
                    tracing::warn!(%error, "the databases could not be made smaller");
                }
                Err(_) => {}
            }
        }
    }
}

/// Takes half of the time of the state's thread. Gigabytes of free pages go back over minutes.
async fn shrink(replica: &Replica) -> std::io::Result<()> {
    while let Some(defragmenter) = replica.upkeep().defragmenter() {
        let began = runtime::now();
        if defragmenter.step().await? == Shrink::Done {
            break;
        }
        drop(defragmenter);
        runtime::sleep((runtime::now() - began).min(ROUND)).await;
    }
    Ok(())
}
