//! Commit notices, which are held back briefly so that entries can carry the commit index instead.
//!
//! When a write is committed, openraft notifies each follower at once, in an append without
//! entries. A client that writes again right after its response causes the next entries a moment
//! later, and these carry the same commit index. With one client every second message was such a
//! notice. So a notice is held back briefly, and dropped when entries come. Reads do not need the
//! notice sooner: a read index brings its own heartbeat, which carries the commit index too.
//!
//! Watchers do need the notice, because a follower sends an event only after it has heard of the
//! commit. So a follower says in each response whether it has watchers, and then gets its notices
//! at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;

use crate::raft::types::Types;
use crate::runtime;

/// Passes the requests of `appends` on, and holds notices of a commit back for up to `timeout`. The
/// first request is never held: a heartbeat or a probe expects its own response and is the only
/// request of its stream. Nothing is held while `watched` is set.
pub fn with_notices_held<S>(
    appends: S,
    timeout: Duration,
    watched: Arc<AtomicBool>,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let state = (appends.fuse(), watched, true);
    let held = futures_util::stream::unfold(state, move |state| async move {
        let (mut appends, watched, first) = state;
        let mut append = appends.next().await?;
        if append.entries.is_empty() && !first && !watched.load(Ordering::Relaxed) {
            let mut over = std::pin::pin!(runtime::sleep(timeout).fuse());
            while append.entries.is_empty() {
                let next = tokio::select! {
                    biased;
                    next = appends.next() => next,
                    () = &mut over => None,
                };
                match next {
                    Some(later) => append = later,
                    None => break,
                }
            }
        }
        Some((append, (appends, watched, false)))
    });
    Box::pin(held)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use openraft::Entry;

    use super::*;
    use crate::ids::NodeId;
    use crate::raft::types::{Payload, Vote, log_id};

    type Append = AppendEntriesRequest<Types>;

    /// Longer than a test may take.
    const NEVER: Duration = Duration::from_secs(600);

    /// An append of the entries from `from` to before `to` by a leader that has committed
    /// `committed`.
    fn append(from: u64, to: u64, committed: u64) -> Append {
        let entry = |index| Entry {
            log_id: log_id(1, index),
            payload: Payload::default(),
        };
        Append {
            vote: Vote::new_committed(1, NodeId(1)),
            prev_log_id: Some(log_id(1, from - 1)),
            leader_commit: Some(log_id(1, committed)),
            entries: (from..to).map(entry).collect(),
        }
    }

    /// The requests that come out, by their number of entries and commit index.
    async fn out(
        appends: impl Stream<Item = Append> + Send + Unpin + 'static,
        timeout: Duration,
        count: usize,
    ) -> Vec<(usize, u64)> {
        let held = with_notices_held(appends, timeout, Arc::default()).take(count);
        let shown = held.map(|append| {
            let committed = append.leader_commit.map_or(0, |id| id.index);
            (append.entries.len(), committed)
        });
        shown.collect().await
    }

    #[tokio::test]
    async fn notice_goes_with_the_entries_that_follow_it() {
        let appends = [
            append(2, 4, 1),
            append(4, 4, 2),
            append(4, 4, 3),
            append(4, 5, 3),
        ];
        let appends = stream::iter(appends);
        assert_eq!(out(appends, NEVER, 9).await, [(2, 1), (1, 3)]);
    }

    #[tokio::test]
    async fn first_of_a_stream_is_never_held() {
        let appends = stream::iter([append(2, 2, 1)]).chain(stream::pending());
        assert_eq!(out(appends, NEVER, 1).await, [(0, 1)]);
    }

    #[tokio::test]
    async fn last_notice_is_sent_when_nothing_follows() {
        let appends = || stream::iter([append(2, 3, 1), append(3, 3, 2)]);
        let told = [(1, 1), (0, 2)];
        assert_eq!(out(appends(), NEVER, 9).await, told, "the stream ends");
        let silent = appends().chain(stream::pending());
        let timeout = Duration::from_millis(5);
        let began = runtime::now();
        assert_eq!(out(silent, timeout, 2).await, told, "the timeout does");
        assert!(runtime::now() - began >= timeout);
    }
}
