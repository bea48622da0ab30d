//! The watchers of one stream: which events each of them still has to get.
//!
//! This module is pure. A watcher knows the first revision that it has not been sent, and a
//! [`Delivery`] moves the watchers over a span of changes. Every watcher gets all events of a
//! revision in one response, unless it asked for fragments, and no event twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::shares::Share;
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;
use crate::runtime::{limit, planted};
use crate::state::{Changes, Interest, Listening, event_weight};
use crate::transport::{Holder, Permit, Pool};

/// The id of responses that belong to no watcher, or to all.
const NO_WATCHER: i64 = -1;

/// Approximate bytes of one response to a watcher that asked for fragments.
const FRAGMENT_BYTES: usize = 1 << 20;

/// How many ids are kept for watchers that compaction has ended.
const MOST_COMPACTED: usize = 1000;

/// The texts of etcd's watchable store, which clients show to people.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

/// Bytes that a watcher takes beside its keys, approximately.
const WATCHER_BYTES: usize = 256;

/// The pools of bytes that all streams of a node share, and the holder of one stream.
#[derive(Clone)]
pub(super) struct WatchBudget {
    watchers: Pool,
    deliveries: Pool,
    holder: Holder,
}

impl WatchBudget {
    pub(super) fn of(share: &Share) -> Self {
        Self {
            watchers: share.pools.watchers.clone(),
            deliveries: share.pools.deliveries.clone(),
            holder: share.holder.clone(),
        }
    }
}

/// All watchers of a stream, and the responses that are ready.
pub(super) struct Watchers {
    budget: WatchBudget,
    watchers: BTreeMap<i64, Watcher>,
    /// Watchers that compaction has ended. As in etcd, they keep their ids until the client cancels
    /// them, which its library does.
    compacted: BTreeSet<i64>,
    next_id: i64,
    ready: VecDeque<WatchResponse>,
}

struct Watcher {
    keys: Keys,
    _room: Permit,
    /// Whether the client wants to hear of written keys.
    puts: bool,
    /// Whether the client wants to hear of deleted keys.
    deletions: bool,
    /// The first revision whose events have the previous version. `None` if the client wants none.
    previous_from: Option<Revision>,
    fragment: bool,
    /// Whether the client wants to hear that nothing happened.
    notify: bool,
    /// Whether anything was sent since the last periodic notification.
    is_active: bool,
    /// The revision that the client named; 0 if it named none.
    start: Revision,
    /// The first revision whose events were not sent yet.
    next: Revision,
}

/// The keys that a watcher is interested in.
struct Keys {
    first: Bytes,
    /// Empty for one key, `\0` for all keys from `first` on, otherwise the end of the range.
    end: Bytes,
}

/// A span of changes on its way to the watchers that are due.
pub(super) struct Delivery {
    changes: Vec<Arc<(Revision, Vec<Event>)>>,
    first: Revision,
    upto: Revision,
    /// Watchers that were not served yet: the next revision of each, and its id.
    left: VecDeque<(Revision, i64)>,
    room: Option<Permit>,
}

impl Delivery {
    /// Leaves out all other watchers, if one is named.
    pub(super) fn only_to(mut self, watch_id: Option<i64>) -> Self {
        self.left
            .retain(|(_, id)| watch_id.is_none_or(|only| only == *id));
        self
    }

    /// Whether to keep the changes until the client has read a response, which may never happen.
    /// Without memory in the budget, the changes are read again for the next watcher.
    fn keep(&mut self, budget: &WatchBudget) -> bool {
        if self.left.is_empty() {
            return false;
        }
        if self.room.is_none() {
            let events = self.changes.iter().flat_map(|change| &change.1);
            let bytes = events.map(event_weight).sum();
            self.room = budget.deliveries.take(&budget.holder, bytes).ok();
        }
        self.room.is_some()
    }
}

impl Keys {
    /// Copies the keys. Slices would keep the whole request in memory, however large it is.
    fn new(request: &WatchCreateRequest) -> Self {
        // As in etcd, an empty key means the smallest one.
        let first = if request.key.is_empty() {
            Bytes::from_static(b"\0")
        } else {
            Bytes::copy_from_slice(&request.key)
        };
        Self {
            first,
            end: Bytes::copy_from_slice(&request.range_end),
        }
    }

    fn are_none(&self) -> bool {
        !self.end.is_empty() && self.end != b"\0"[..] && self.end <= self.first
    }

    fn bytes(&self) -> usize {
        self.first.len() + self.end.len()
    }

    fn contain(&self, key: &[u8]) -> bool {
        if self.end.is_empty() {
            return key == self.first;
        }
        key >= &self.first[..] && (self.end == b"\0"[..] || key < &self.end[..])
    }
}

impl Watcher {
    /// Whether this watcher gets the previous version with an event.
    fn wants_previous(&self, event: &Event) -> bool {
        let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        self.previous_from.is_some_and(|first| first.0 <= revision)
    }

    /// The event as this watcher gets it; `None` if it does not.
    fn wants(&self, event: &Event) -> Option<Event> {
        let key = &event.kv.as_ref()?.key;
        let is_wanted = match event.r#type() {
            EventType::Put => self.puts,
            EventType::Delete => self.deletions,
        };
        (is_wanted && self.keys.contain(key)).then(|| Event {
            prev_kv: event.prev_kv.clone().filter(|_| self.wants_previous(event)),
            ..event.clone()
        })
    }
}

/// Whether the key existed before the event.
fn had_previous(event: &Event) -> bool {
    let version = event.kv.as_ref().map_or(0, |kv| kv.version);
    event.r#type == i32::from(EventType::Delete) || version > 1
}

/// The reason why a client may not watch, as etcd's library expects it: the library gets a new
/// token if the old one is invalid.
fn reason(error: EtcdError) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code())
}

/// A header with only a revision. The stream fills in the other fields.
fn header(revision: Revision) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision: revision.0,
        ..ResponseHeader::default()
    })
}

impl Watchers {
    /// No watchers yet.
    pub(super) fn new(budget: WatchBudget) -> Self {
        Self {
            budget,
            watchers: BTreeMap::new(),
            compacted: BTreeSet::new(),
            next_id: 0,
            ready: VecDeque::new(),
        }
    }

    /// Reserves the memory of a watcher.
    fn reserve(&self, keys: &Keys) -> Result<Permit, EtcdError> {
        let budget = &self.budget;
        budget
            .watchers
            .take(&budget.holder, WATCHER_BYTES + keys.bytes())
    }

    /// Whether there is no watcher.
    pub(super) fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// The number of watchers.
    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    /// The next response that can be sent.
    pub(super) fn pop(&mut self) -> Option<WatchResponse> {
        self.ready.pop_front()
    }

    /// Adds a watcher. `head` is the newest applied revision, and `compacted` the compacted one.
    /// `may_read` says whether the client may read a range.
    pub(super) fn create(
        &mut self,
        request: &WatchCreateRequest,
        head: Revision,
        compacted: Revision,
        may_read: impl Fn(&[u8], &[u8]) -> Result<(), EtcdError>,
    ) {
        let created = WatchResponse {
            header: header(head),
            created: true,
            ..WatchResponse::default()
        };
        let keys = Keys::new(request);
        // In the order of etcd.
        let admitted = if request.start_revision < 0 {
            Err(EtcdError::Compacted.text().to_owned())
        } else if let Err(error) = may_read(&keys.first, &keys.end) {
            Err(reason(error))
        } else if keys.are_none() {
            Err(EMPTY_RANGE.to_owned())
        } else if request.watch_id != 0 && self.is_taken(request.watch_id) {
            Err(DUPLICATE_ID.to_owned())
        } else {
            self.reserve(&keys).map_err(reason)
        };
        let room = match admitted {
            Ok(room) => room,
            Err(cancel_reason) => {
                return self.ready.push_back(WatchResponse {
                    watch_id: NO_WATCHER,
                    canceled: true,
                    cancel_reason,
                    ..created
                });
            }
        };
        let watch_id = match request.watch_id {
            0 => self.free_id(),
            id => id,
        };
        let next = match request.start_revision {
            0 if planted!("bug/watch.starts-in-the-past") => head.0,
            0 => head.0 + 1,
            start => start,
        };
        let wants = |filter: FilterType| !request.filters.contains(&filter.into());
        // The versions that the compacted revision has replaced are compacted away.
        let previous_from = Revision(compacted.0 + 1);
        let watcher = Watcher {
            keys,
            _room: room,
            puts: wants(FilterType::Noput),
            deletions: wants(FilterType::Nodelete),
            previous_from: request.prev_kv.then_some(previous_from),
            fragment: request.fragment,
            notify: request.progress_notify,
            is_active: false,
            start: Revision(request.start_revision),
            next: Revision(next),
        };
        self.watchers.insert(watch_id, watcher);
        self.ready.push_back(WatchResponse {
            watch_id,
            ..created
        });
        if next < compacted.0 {
            self.end_compacted(watch_id, compacted);
        }
    }

    fn is_taken(&self, watch_id: i64) -> bool {
        self.watchers.contains_key(&watch_id) || self.compacted.contains(&watch_id)
    }

    fn free_id(&mut self) -> i64 {
        while self.is_taken(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Ends a watcher. As in etcd, an unknown id gets no response.
    pub(super) fn cancel(&mut self, watch_id: i64, head: Revision) {
        if self.watchers.remove(&watch_id).is_some() || self.compacted.remove(&watch_id) {
            self.ready.push_back(WatchResponse {
                header: header(head),
                watch_id,
                canceled: true,
                ..WatchResponse::default()
            });
        }
    }

    /// Ends every watcher whose keys the client may not read. The watcher's pending responses are
    /// not sent.
    pub(super) fn check(
        &mut self,
        head: Revision,
        may_read: impl Fn(&[u8], &[u8]) -> Result<(), EtcdError>,
    ) {
        let refused = self.watchers.iter().filter_map(|(id, watcher)| {
            let refused = may_read(&watcher.keys.first, &watcher.keys.end).err()?;
            Some((*id, refused))
        });
        for (watch_id, refused) in refused.collect::<Vec<_>>() {
            self.watchers.remove(&watch_id);
            self.ready
                .retain(|ready| ready.watch_id != watch_id || ready.events.is_empty());
            self.ready.push_back(WatchResponse {
                header: header(head),
                watch_id,
                canceled: true,
                cancel_reason: reason(refused),
                ..WatchResponse::default()
            });
        }
    }

    /// Returns the first revision up to `head` that a watcher waits for, in two groups: watchers
    /// that need nothing older than `covered`, and the others.
    pub(super) fn due(
        &self,
        covered: Revision,
        head: Revision,
    ) -> (Option<Revision>, Option<Revision>) {
        let due = || {
            let next = self.watchers.values().map(|watcher| watcher.next);
            next.filter(|next| *next <= head)
        };
        let recent = due().filter(|next| *next >= covered).min();
        (recent, due().filter(|next| *next < covered).min())
    }

    /// The id and the interest of one watcher whose next revision is `next`.
    pub(super) fn waiting_for(&self, next: Revision) -> Option<(i64, Interest)> {
        let (id, watcher) = self
            .watchers
            .iter()
            .find(|(_, watcher)| watcher.next == next)?;
        let interest = Interest {
            key: watcher.keys.first.clone(),
            range_end: watcher.keys.end.clone(),
            listening: match watcher.previous_from {
                Some(_) => Listening::EventsWithPrevious,
                None => Listening::Events,
            },
        };
        Some((*id, interest))
    }

    /// Prepares a span of changes that begins at `first` for the watchers that wait for something
    /// in it.
    pub(super) fn deliver(&self, changes: Changes, first: Revision) -> Delivery {
        let due = |(id, watcher): (&i64, &Watcher)| {
            (first <= watcher.next && watcher.next <= changes.upto).then_some((watcher.next, *id))
        };
        let mut left: Vec<_> = self.watchers.iter().filter_map(due).collect();
        // The watcher that is furthest behind goes first, in case the delivery is not kept.
        left.sort_unstable();
        Delivery {
            left: left.into(),
            room: None,
            changes: changes.revisions,
            first,
            upto: changes.upto,
        }
    }

    /// Serves the watchers of a delivery until one of them gets a response. Serving one watcher at
    /// a time bounds memory by one span of changes, whatever the number of watchers. Returns
    /// whether the delivery goes on.
    pub(super) fn serve(&mut self, delivery: &mut Delivery) -> bool {
        while let Some((_, id)) = delivery.left.pop_front() {
            // The client may have cancelled the watcher meanwhile.
            let Some(watcher) = self.watchers.get_mut(&id) else {
                continue;
            };
            if watcher.next < delivery.first || watcher.next > delivery.upto {
                continue;
            }
            let mut events = Vec::new();
            let due = delivery
                .changes
                .iter()
                .filter(|change| change.0 >= watcher.next);
            for event in due.flat_map(|change| &change.1) {
                let Some(wanted) = watcher.wants(event) else {
                    continue;
                };
                if watcher.wants_previous(event)
                    && wanted.prev_kv.is_none()
                    && had_previous(&wanted)
                {
                    // Compaction has removed the previous value. Clients rely on that value, so the
                    // watcher has to begin anew.
                    self.end_compacted(id, delivery.upto);
                    return delivery.keep(&self.budget);
                }
                events.push(wanted);
            }
            watcher.next = Revision(delivery.upto.0 + 1);
            if !events.is_empty() {
                watcher.is_active = true;
                let fragment = watcher.fragment;
                self.respond(id, events, delivery.upto, fragment);
                return delivery.keep(&self.budget);
            }
        }
        false
    }

    fn respond(&mut self, watch_id: i64, events: Vec<Event>, upto: Revision, fragment: bool) {
        let response = |events, fragment| WatchResponse {
            header: header(upto),
            watch_id,
            events,
            fragment,
            ..WatchResponse::default()
        };
        let (mut piece, mut bytes) = (Vec::new(), 0);
        for event in events {
            let weight = event_weight(&event);
            if fragment
                && !piece.is_empty()
                && bytes + weight > limit!("limit/page.bytes", FRAGMENT_BYTES)
            {
                self.ready
                    .push_back(response(std::mem::take(&mut piece), true));
                bytes = 0;
            }
            bytes += weight;
            piece.push(event);
        }
        self.ready.push_back(response(piece, false));
    }

    /// Ends every watcher that waits for a revision below `compacted`.
    pub(super) fn compact(&mut self, compacted: Revision) {
        let behind = self.watchers.iter();
        let behind = behind.filter(|(_, watcher)| watcher.next < compacted);
        let behind: Vec<_> = behind.map(|(id, _)| *id).collect();
        for id in behind {
            self.end_compacted(id, compacted);
        }
    }

    /// Ends a watcher, and tells its client to go on from `revision`.
    pub(super) fn end_compacted(&mut self, watch_id: i64, revision: Revision) {
        self.watchers.remove(&watch_id);
        self.compacted.insert(watch_id);
        if self.compacted.len() > MOST_COMPACTED {
            self.compacted.pop_first();
        }
        self.ready.push_back(WatchResponse {
            // As in etcd, the header names no revision.
            header: header(Revision(0)),
            watch_id,
            canceled: true,
            compact_revision: revision.0,
            ..WatchResponse::default()
        });
    }

    /// The revision up to which every watcher was sent its events, at most `head`.
    pub(super) fn reached(&self, head: Revision) -> Revision {
        let reached = self.watchers.values().map(|watcher| watcher.next.0 - 1);
        Revision(reached.min().map_or(head.0, |reached| reached.min(head.0)))
    }

    /// Whether a watcher was sent a revision after `reached`. A client resumes all its watchers
    /// after the revision of a progress response, so that watcher would get events twice.
    pub(super) fn is_any_beyond(&self, reached: Revision) -> bool {
        let is_beyond =
            |watcher: &Watcher| watcher.start <= reached && watcher.next.0 - 1 > reached.0;
        self.watchers.values().any(is_beyond)
    }

    /// Whether the client may hear of progress up to `head`. As in etcd, there has to be a watcher,
    /// and no watcher may start after `head`. The client of such a watcher would take the revision
    /// for its new start.
    pub(super) fn tell_progress(&self, head: Revision) -> bool {
        let mut watchers = self.watchers.values();
        !self.watchers.is_empty() && watchers.all(|watcher| watcher.start <= head)
    }

    /// Responds to a request for progress: every watcher was sent everything up to `reached`. There
    /// is no response if a watcher that begins later was created since the request.
    pub(super) fn report_progress(&mut self, reached: Revision) {
        if !self.tell_progress(reached) {
            return;
        }
        self.ready.push_back(WatchResponse {
            header: header(reached),
            watch_id: NO_WATCHER,
            ..WatchResponse::default()
        });
    }

    /// Whether some watcher wants periodic notifications.
    pub(super) fn want_notifications(&self) -> bool {
        self.watchers.values().any(|watcher| watcher.notify)
    }

    /// Sends a progress notification to each watcher that wants one and got nothing since the last
    /// call.
    pub(super) fn notify(&mut self, head: Revision) {
        for (id, watcher) in &mut self.watchers {
            let was_active = std::mem::replace(&mut watcher.is_active, false);
            let is_synced = watcher.next.0 == head.0 + 1 && watcher.start <= head;
            if watcher.notify && !was_active && is_synced {
                self.ready.push_back(WatchResponse {
                    header: header(head),
                    watch_id: *id,
                    ..WatchResponse::default()
                });
            }
        }
    }
}

#[cfg(test)]
mod tests;
