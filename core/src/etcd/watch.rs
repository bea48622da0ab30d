//! `Watch`: changes of the keyspace, as they happen and from history.
//!
//! A stream has no task of its own. It does its work when the client can take another response, so
//! a client that reads slowly is held back and costs no memory. Watchers that are up to date are
//! served from the [`Feed`](crate::state::Feed), the others from history, in turns. A watcher that
//! begins far in the past does not delay the rest of its stream.
//!
//! A stream never ends silently. It ends with an error when this node stops, when its state is
//! replaced, and, if the client asked for a leader, when the node has lost its leader.
//!
//! The client's right to read the keys of a watcher is checked when the watcher is created, and
//! again whenever users or roles have changed, before anything more is sent.

use std::sync::Arc;

use futures_util::future::{self, FutureExt as _};
use futures_util::stream::{self, Stream};
use tonic::Status;

use super::backend::{Backend, History};
use super::convert::{fill, read_failed};
use super::watch_metrics::StreamMetrics;
use super::watchers::{Delivery, Watchers};
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchRequest, WatchResponse};
use crate::runtime::{self, fault_point, limit};
use crate::state::{Auth, Subscription};
use crate::transport::{Fragmented, Messages};

/// How many bytes of changes are taken from the feed at a time.
const PAGE_BYTES: usize = 1 << 20;

pub(super) fn watch<B: Backend>(
    backend: Arc<B>,
    requests: Messages<WatchRequest>,
    watchers: Watchers,
    metrics: StreamMetrics,
) -> impl Stream<Item = Result<Fragmented<WatchResponse>, Status>> + Send + 'static {
    let stream = WatchStream {
        checked: backend.auth(),
        backend,
        requests: Some(requests),
        subscription: None,
        watchers,
        delivery: None,
        history_is_next: false,
        oversized: None,
        asked_at: None,
        notification: None,
        metrics,
    };
    // Boxed, because it moves into and out of a future at each response.
    stream::try_unfold(Box::new(stream), async |mut stream| {
        let response = stream.next().await?;
        Ok(response.map(|response| (response, stream)))
    })
}

struct WatchStream<B> {
    backend: Arc<B>,
    /// The users and roles by which the watchers were last checked.
    checked: Arc<Auth>,
    /// `None` when the client has sent its last request.
    requests: Option<Messages<WatchRequest>>,
    /// `None` before the first watcher, so that the feed collects nothing.
    subscription: Option<Subscription>,
    watchers: Watchers,
    delivery: Option<Delivery>,
    /// The feed and history take turns when both have watchers that are due.
    history_is_next: bool,
    /// The last revision that was too large to be read for all watchers together.
    oversized: Option<Revision>,
    /// The newest revision when the client last asked for progress.
    asked_at: Option<Revision>,
    notification: Option<runtime::Sleep>,
    metrics: StreamMetrics,
}

impl<B: Backend> WatchStream<B> {
    async fn next(&mut self) -> Result<Option<Fragmented<WatchResponse>>, Status> {
        loop {
            self.check_rights();
            if let Some(response) = self.pop() {
                return Ok(Some(response));
            }
            // Requests go first: the client may cancel a watcher that has much to read.
            if let Some(request) = self.request().now_or_never() {
                self.take(request?).await?;
            } else if !self.advance().await? {
                if self.requests.is_none() && self.watchers.is_empty() {
                    // Nothing can be sent any more.
                    return Ok(None);
                }
                self.wait().await?;
            }
        }
    }

    /// The next response that is ready, with all its fragments.
    fn pop(&mut self) -> Option<Fragmented<WatchResponse>> {
        let mut leading = Vec::new();
        loop {
            let mut last = self.watchers.pop()?;
            fill(self.backend.as_ref(), &mut last.header);
            self.metrics.count_events(last.events.len());
            if !last.fragment {
                return Some(Fragmented { leading, last });
            }
            leading.push(last);
        }
    }

    /// Ends watchers whose keys the client may not read any more. Their backlog of unsent events
    /// is dropped.
    fn check_rights(&mut self) {
        let auth = self.backend.auth();
        if !Arc::ptr_eq(&auth, &self.checked) {
            self.checked = auth;
            let backend = &self.backend;
            let may_read = |key: &[u8], end: &[u8]| backend.permits(|rights| rights.read(key, end));
            self.watchers.check(backend.revision(), may_read);
        }
    }

    /// The next request; never completes when there will be none.
    async fn request(&mut self) -> Result<Option<WatchRequest>, Status> {
        match &mut self.requests {
            Some(requests) => requests.next().await,
            None => future::pending().await,
        }
    }

    async fn take(&mut self, request: Option<WatchRequest>) -> Result<(), Status> {
        let Some(request) = request else {
            self.requests = None;
            return Ok(());
        };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                self.backend
                    .local_barrier(0)
                    .await
                    .map_err(EtcdError::from)?;
                let subscription = self.subscription()?;
                let (head, compacted) = (subscription.head(), subscription.compacted());
                let backend = &self.backend;
                self.watchers.create(&create, head, compacted, |key, end| {
                    backend.check_token()?;
                    backend.permits(|rights| rights.read(key, end))
                });
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                let head = self.subscription()?.head();
                self.watchers.cancel(cancel.watch_id, head);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.backend
                    .local_barrier(0)
                    .await
                    .map_err(EtcdError::from)?;
                let head = self.subscription()?.head();
                if self.watchers.tell_progress(head) {
                    self.asked_at = Some(head);
                }
            }
            None => {}
        }
        Ok(())
    }

    fn subscription(&mut self) -> Result<&mut Subscription, EtcdError> {
        if self.subscription.is_none() {
            let feed = self.backend.feed().ok_or(EtcdError::Stopped)?;
            self.subscription = Some(feed.subscribe());
        }
        self.subscription.as_mut().ok_or(EtcdError::Stopped)
    }

    /// Brings the watchers nearer to the present. Returns whether there was anything to do.
    async fn advance(&mut self) -> Result<bool, Status> {
        if let (Some(asked), Some(subscription)) = (self.asked_at, &self.subscription) {
            let reached = self.watchers.reached(subscription.head());
            if reached >= asked && !self.watchers.is_any_beyond(reached) {
                self.asked_at = None;
                self.watchers.report_progress(reached);
                return Ok(true);
            }
        }
        if let Some(delivery) = &mut self.delivery {
            if !self.watchers.serve(delivery) {
                self.delivery = None;
            }
            return Ok(true);
        }
        let Some(subscription) = &self.subscription else {
            return Ok(false);
        };
        let (covered, head) = (subscription.complete_from(), subscription.head());
        let (recent, old) = self.watchers.due(covered, head);
        let reached = old.or(recent).map_or(head, |first| Revision(first.0 - 1));
        self.metrics.note_progress(self.watchers.len(), reached);
        let turn = self.history_is_next && old.is_some();
        match (recent, old) {
            (Some(first), _) if !turn => {
                self.history_is_next = true;
                // The feed may have moved on meanwhile; the watchers are then behind it.
                let changes = subscription.since(first, limit!("limit/page.bytes", PAGE_BYTES));
                self.delivery = changes.map(|changes| self.watchers.deliver(changes, first));
                Ok(true)
            }
            (_, Some(first)) => {
                self.history_is_next = false;
                self.read_history(first).await?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Reads the changes from revision `first` on for the watchers that wait for it. A revision
    /// that is too large is read for one watcher at a time, because each may need only a part of
    /// it.
    async fn read_history(&mut self, first: Revision) -> Result<(), Status> {
        let alone = self.watchers.waiting_for(first);
        let (alone, interest) = alone.filter(|_| self.oversized == Some(first)).unzip();
        let history = self.backend.history(first, interest).await;
        fault_point!("buggify/watch.history-read");
        match (history.map_err(read_failed)?, alone) {
            (History::Compacted(revision), _) => self.watchers.compact(revision),
            (History::Changes(changes), _) if changes.upto >= first => {
                self.delivery = Some(self.watchers.deliver(changes, first).only_to(alone));
            }
            // The readers are behind the applied state, so this state is about to be replaced.
            (History::Changes(changes), _) if changes.too_large.is_none() => {
                return Err(EtcdError::Stopped.into());
            }
            // The client has to list the keys again, as after a compaction.
            (_, Some(id)) => self.watchers.end_compacted(id, Revision(first.0 + 1)),
            (_, None) => self.oversized = Some(first),
        }
        Ok(())
    }

    /// Waits until there is something to do.
    async fn wait(&mut self) -> Result<(), Status> {
        if self.notification.is_none() && self.watchers.want_notifications() {
            let interval = self.backend.settings().progress_interval;
            let tenth = interval / 10;
            let jitter = tenth.mul_f64((runtime::random() % 1000) as f64 / 1000.0);
            self.notification = Some(runtime::sleep(interval + jitter));
        }
        let Self {
            requests,
            subscription,
            notification,
            ..
        } = self;
        let request = async {
            match requests {
                Some(requests) => requests.next().await,
                None => future::pending().await,
            }
        };
        let applied = async {
            match subscription {
                Some(subscription) => subscription.feed().wakeups().changed().await,
                None => future::pending().await,
            }
        };
        let due = async {
            match notification {
                Some(sleep) => sleep.as_mut().await,
                None => future::pending().await,
            }
        };
        tokio::select! {
            biased;
            request = request => self.take(request?).await?,
            applied = applied => applied.map_err(|_closed| EtcdError::Stopped)?,
            () = due => {
                self.notification = None;
                let head = self.subscription()?.head();
                self.watchers.notify(head);
            }
        }
        Ok(())
    }
}
