//! Every change of a run, kept while history is compacted.
//!
//! A watcher that is only a little behind is compacted away. So the archive reads what has changed
//! before it compacts: the watchers are judged by it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::proto::etcdserverpb::CompactionRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::runtime;
use quorate::transport::Channel;
use quorate_jepsen_style::check::watch::{Change, Response};
use quorate_sim::host::HostId;

use crate::watching::{Follower, channel, list, open, response};

/// The time between two compactions.
const COMPACTED: Duration = Duration::from_millis(700);
/// The compactions of one kind in a row.
const ROUNDS: usize = 8;
/// How many revisions a compaction leaves.
const KEPT: i64 = 3;
/// How long a node may take to tell what has changed.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The changes so far.
#[derive(Debug, Clone, Default)]
pub struct Archive(Arc<Mutex<Vec<Change>>>);

impl Archive {
    fn changes(&self) -> MutexGuard<'_, Vec<Change>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last(&self) -> i64 {
        self.changes().last().map_or(0, |change| change.revision)
    }

    /// Everything that has changed, once this revision is among it.
    #[must_use]
    pub fn upto(&self, revision: i64) -> Option<Vec<Change>> {
        (self.last() >= revision).then(|| self.changes().clone())
    }

    /// Archives and compacts through one node after the other, until the machine of the clients is
    /// gone. For some rounds clients that lag behind lose the revisions that they need. For as many
    /// rounds history is kept from the revision on at which the wandering client resumes, so that
    /// its watch begins exactly there.
    pub async fn compact(self, nodes: Vec<HostId>, followers: Vec<Follower>) {
        for (round, node) in nodes.iter().cycle().enumerate() {
            runtime::sleep(COMPACTED).await;
            let channel = channel(*node);
            if let Ok(Some(revision)) = runtime::timeout(TIMEOUT, self.read(&channel)).await {
                let wandering = followers.iter().filter(|one| one.node().is_none());
                let resumes = wandering.map(Follower::resumes_from).min();
                let revision = match resumes.filter(|_| round / ROUNDS % 2 == 1) {
                    Some(resumes) => revision.min(resumes),
                    None => revision - KEPT,
                };
                let request = CompactionRequest {
                    revision,
                    physical: false,
                };
                // A compaction fails if there is no leader. The next one will do.
                let _ = KvClient::new(channel).compact(request).await;
            }
        }
    }

    /// Adds everything that has changed until now, as one node tells it. Returns the present
    /// revision.
    async fn read(&self, channel: &Channel) -> Option<i64> {
        let present = list(channel).await.ok()?.revision;
        let last = self.last();
        let mut news: Vec<Change> = Vec::new();
        let mut answers = open(channel, last + 1).await.ok()?;
        while news.last().map_or(last, |change| change.revision) < present {
            let answer = answers.message().await.ok()??;
            if answer.canceled {
                return None;
            }
            if let Response::Changes(changes) = response(&answer) {
                news.extend(changes.into_iter().map(|sent| sent.change));
            }
        }
        self.changes().extend(news);
        Some(present)
    }
}
