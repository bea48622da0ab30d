//! The newest changes of the keyspace and of the leases, in memory.
//!
//! Watchers read changes here as soon as a batch is applied. If watchers read from SQLite instead,
//! every write would have to be committed at once. A watcher that is further behind reads
//! [`Reader::changes`](super::Reader::changes) until the feed covers what it still needs.
//!
//! Changes are collected only while there is a subscriber. The feed keeps [`MOST_BYTES`] of them,
//! however slowly its subscribers read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::batch::RevisionEvents;
use super::change::Listening;
use super::install::LONGEST_VALUE;
use super::reader::Lease;
use crate::ids::{LeaseId, Revision};
use crate::proto::mvccpb::Event;
use crate::runtime::{limit, watch};

/// The keys and values that the feed keeps, in bytes.
const MOST_BYTES: usize = 8 << 20;

/// The same for changes that are no longer new.
const OLD_BYTES: usize = 256 << 10;

/// The changes of leases that the feed keeps.
const MOST_LEASE_CHANGES: usize = 4096;

/// The most bytes of events that are read of one revision. A watcher whose own events of a revision
/// are larger has to list the keys again.
pub(super) fn largest_change() -> usize {
    // The longest value fits together with the value that it replaces.
    limit!("limit/revision.bytes", 2 * LONGEST_VALUE + (1 << 16))
}

/// A lease was granted or revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease exists from now on.
    Granted(Lease),
    /// The lease and its keys are gone.
    Revoked(LeaseId),
    /// A checkpoint says that less than the whole time to live is left.
    Shortened(LeaseId),
}

/// Consecutive changes of the keyspace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// Every revision of the span that changed a key, in order.
    pub revisions: Vec<Arc<RevisionEvents>>,
    /// The last revision of the span.
    pub upto: Revision,
    /// The revision behind the span, if its events are too large to be read together.
    pub too_large: Option<Revision>,
}

/// The changes that one batch adds to the feed.
#[derive(Debug, Default)]
pub(super) struct Published {
    pub(super) events: Vec<RevisionEvents>,
    pub(super) leases: Vec<LeaseChange>,
    /// Whether `events` was collected. If not, the feed has a hole up to the new revision.
    pub(super) is_complete: bool,
    /// The compacted revision.
    pub(super) compacted: Revision,
    /// The approximate bytes of the new versions.
    pub(super) written: u64,
}

/// The writing end. It belongs to a [`State`](super::State), and the readers notice when that state
/// is dropped.
pub(super) struct FeedWriter {
    buffer: Arc<Buffer>,
    head: watch::Sender<Revision>,
}

/// The reading end.
#[derive(Clone)]
pub struct Feed {
    buffer: Arc<Buffer>,
    head: watch::Receiver<Revision>,
}

/// A reading end for which changes of the keyspace are collected.
pub struct Subscription(Feed);

struct Buffer {
    subscribers: AtomicUsize,
    written: AtomicU64,
    recent: Mutex<Recent>,
}

struct Recent {
    revisions: VecDeque<Arc<RevisionEvents>>,
    bytes: usize,
    /// Every change from this revision on is in `revisions`.
    complete_from: Revision,
    head: Revision,
    /// The compacted revision of the state.
    compacted: Revision,
    leases: VecDeque<LeaseChange>,
    /// The number of the first element of `leases`, counted since the feed began.
    first_lease_change: u64,
}

impl FeedWriter {
    /// A feed that begins after `revision`.
    pub(super) fn new(revision: Revision, compacted: Revision) -> Self {
        let recent = Recent {
            revisions: VecDeque::new(),
            bytes: 0,
            complete_from: next(revision),
            head: revision,
            compacted,
            leases: VecDeque::new(),
            first_lease_change: 0,
        };
        Self {
            buffer: Arc::new(Buffer {
                subscribers: AtomicUsize::new(0),
                written: AtomicU64::new(0),
                recent: Mutex::new(recent),
            }),
            head: watch::channel(revision).0,
        }
    }

    pub(super) fn feed(&self) -> Feed {
        Feed {
            buffer: Arc::clone(&self.buffer),
            head: self.head.subscribe(),
        }
    }

    /// The changes that the next batch has to collect.
    pub(super) fn listening(&self) -> Listening {
        if self.buffer.subscribers.load(Ordering::SeqCst) > 0 {
            Listening::EventsWithPrevious
        } else {
            Listening::Nothing
        }
    }

    /// Adds the changes of a batch that ends at `revision`, and wakes the readers.
    pub(super) fn publish(&self, published: Published, revision: Revision) {
        let written = &self.buffer.written;
        written.fetch_add(published.written, Ordering::Relaxed);
        let mut recent = self.buffer.recent.lock();
        assert!(
            recent.head <= revision,
            "revisions only grow: {revision} after {}",
            recent.head
        );
        if published.is_complete {
            published
                .events
                .into_iter()
                .for_each(|change| recent.push(change));
        } else if recent.head < revision {
            recent.forget(revision);
        }
        recent.head = revision;
        recent.compacted = published.compacted;
        for change in published.leases {
            recent.leases.push_back(change);
            if recent.leases.len() > limit!("limit/feed.lease-changes", MOST_LEASE_CHANGES) {
                recent.leases.pop_front();
                recent.first_lease_change += 1;
            }
        }
        drop(recent);
        // There may be no subscriber.
        let _ = self.head.send(revision);
    }

    /// Drops the changes up to `revision`, except the last [`OLD_BYTES`].
    pub(super) fn release(&self, revision: Revision) {
        self.buffer.recent.lock().trim(OLD_BYTES, revision);
    }

    /// Restarts the feed after `revision`, after a snapshot has replaced the state.
    pub(super) fn restart(&self, revision: Revision, compacted: Revision) {
        let mut recent = self.buffer.recent.lock();
        recent.forget(revision);
        recent.head = revision;
        recent.compacted = compacted;
        // A reader that asks for an older change of a lease has to read all leases again.
        recent.first_lease_change += recent.leases.len() as u64 + 1;
        recent.leases.clear();
        drop(recent);
        let _ = self.head.send(revision);
    }
}

impl Recent {
    fn push(&mut self, change: RevisionEvents) {
        self.bytes += weight(&change);
        self.revisions.push_back(Arc::new(change));
        self.trim(limit!("limit/feed.bytes", MOST_BYTES), Revision(i64::MAX));
    }

    /// Drops the oldest changes beyond `bytes`, but none after `upto`.
    fn trim(&mut self, bytes: usize, upto: Revision) {
        while self.bytes > bytes
            && let Some(oldest) = self.revisions.pop_front_if(|it| it.0 <= upto)
        {
            self.bytes -= weight(&oldest);
            self.complete_from = next(oldest.0);
        }
    }

    /// Drops every change up to `revision`.
    fn forget(&mut self, revision: Revision) {
        self.revisions.clear();
        self.bytes = 0;
        self.complete_from = next(revision);
    }
}

impl Feed {
    /// The approximate bytes of all versions that were added since the state was opened.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.buffer.written.load(Ordering::Relaxed)
    }

    /// Starts collecting changes of the keyspace with the next batch, for as long as the
    /// subscription lives.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        self.buffer.subscribers.fetch_add(1, Ordering::SeqCst);
        Subscription(self.clone())
    }

    /// Whether there is a subscription.
    #[must_use]
    pub fn has_subscribers(&self) -> bool {
        self.buffer.subscribers.load(Ordering::SeqCst) > 0
    }

    /// The last revision that was applied.
    #[must_use]
    pub fn head(&self) -> Revision {
        self.buffer.recent.lock().head
    }

    /// The revision of the last compaction that was applied.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.buffer.recent.lock().compacted
    }

    /// A channel that changes after each applied batch, and closes with the state.
    pub fn wakeups(&mut self) -> &mut watch::Receiver<Revision> {
        &mut self.head
    }

    /// The number of the next change of a lease.
    #[must_use]
    pub fn next_lease_change(&self) -> u64 {
        let recent = self.buffer.recent.lock();
        recent.first_lease_change + recent.leases.len() as u64
    }

    /// The changes of leases from number `first` on. `None` if the feed has dropped some of them.
    /// Then all leases have to be read again.
    #[must_use]
    pub fn lease_changes(&self, first: u64) -> Option<Vec<LeaseChange>> {
        let recent = self.buffer.recent.lock();
        let skipped = first.checked_sub(recent.first_lease_change)?;
        let skipped = usize::try_from(skipped).ok()?;
        Some(recent.leases.iter().skip(skipped).copied().collect())
    }
}

impl Subscription {
    /// The feed itself.
    pub fn feed(&mut self) -> &mut Feed {
        &mut self.0
    }

    /// The last revision that was applied.
    #[must_use]
    pub fn head(&self) -> Revision {
        self.0.head()
    }

    /// The first revision since which the feed has every change.
    #[must_use]
    pub fn complete_from(&self) -> Revision {
        self.0.buffer.recent.lock().complete_from
    }

    /// The compacted revision. The feed may still have older changes, which it keeps for watchers
    /// that already wait for them.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.0.compacted()
    }

    /// The changes from revision `first` on, at least one and otherwise about `bytes` of them.
    /// `None` if the feed does not reach back that far.
    #[must_use]
    pub fn since(&self, first: Revision, bytes: usize) -> Option<Changes> {
        let recent = self.0.buffer.recent.lock();
        if first < recent.complete_from {
            return None;
        }
        let begin = recent.revisions.partition_point(|change| change.0 < first);
        let mut changes = Changes {
            revisions: Vec::new(),
            upto: recent.head,
            too_large: None,
        };
        let mut taken = 0;
        for change in recent.revisions.iter().skip(begin) {
            if taken >= bytes {
                // The next page begins with this change.
                changes.upto = Revision(change.0.0 - 1);
                break;
            }
            taken += weight(change);
            changes.revisions.push(Arc::clone(change));
        }
        Some(changes)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.buffer.subscribers.fetch_sub(1, Ordering::SeqCst);
    }
}

fn next(revision: Revision) -> Revision {
    Revision(revision.0 + 1)
}

/// The approximate size of a change in bytes.
fn weight(change: &RevisionEvents) -> usize {
    change.1.iter().map(event_weight).sum()
}

/// The approximate size of an event in bytes.
#[must_use]
pub fn event_weight(event: &Event) -> usize {
    let pairs = event.kv.iter().chain(&event.prev_kv);
    let bytes = pairs.map(|pair| pair.key.len() + pair.value.len());
    size_of::<Event>() + bytes.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::mvccpb::KeyValue;

    fn change(revision: i64, bytes: usize) -> RevisionEvents {
        let kv = KeyValue {
            key: "key".into(),
            value: vec![0; bytes].into(),
            mod_revision: revision,
            ..KeyValue::default()
        };
        let event = Event {
            kv: Some(kv),
            ..Event::default()
        };
        (Revision(revision), vec![event])
    }

    fn publish(writer: &FeedWriter, events: Vec<RevisionEvents>, is_complete: bool, upto: i64) {
        let published = Published {
            events,
            is_complete,
            ..Published::default()
        };
        writer.publish(published, Revision(upto));
    }

    fn seen(subscription: &Subscription, first: i64, bytes: usize) -> Option<(Vec<i64>, i64)> {
        let changes = subscription.since(Revision(first), bytes)?;
        let revisions = changes.revisions.iter().map(|change| change.0.0);
        Some((revisions.collect(), changes.upto.0))
    }

    #[test]
    fn only_old_changes_are_released() {
        let writer = FeedWriter::new(Revision(4), Revision(0));
        let subscription = writer.feed().subscribe();
        publish(
            &writer,
            Vec::from_iter((5..8).map(|it| change(it, OLD_BYTES))),
            true,
            7,
        );
        writer.release(Revision(5));
        assert_eq!(seen(&subscription, 5, usize::MAX), None);
        assert_eq!(seen(&subscription, 6, usize::MAX), Some((vec![6, 7], 7)));
    }

    #[test]
    fn a_subscriber_sees_changes_in_pages_and_none_twice() {
        let writer = FeedWriter::new(Revision(4), Revision(0));
        let subscription = writer.feed().subscribe();
        assert_eq!(writer.listening(), Listening::EventsWithPrevious);
        publish(
            &writer,
            vec![change(5, 10), change(6, 10), change(7, 10)],
            true,
            7,
        );
        assert_eq!(seen(&subscription, 5, usize::MAX), Some((vec![5, 6, 7], 7)));
        assert_eq!(seen(&subscription, 5, 1), Some((vec![5], 5)));
        assert_eq!(seen(&subscription, 6, 1), Some((vec![6], 6)));
        assert_eq!(seen(&subscription, 8, 1), Some((vec![], 7)));
        assert_eq!(seen(&subscription, 4, 1), None);
        drop(subscription);
        assert_eq!(writer.listening(), Listening::Nothing);
    }

    #[test]
    fn what_was_not_collected_is_a_hole() {
        let writer = FeedWriter::new(Revision(4), Revision(0));
        let subscription = writer.feed().subscribe();
        publish(&writer, vec![change(5, 10)], true, 5);
        publish(&writer, vec![], false, 6);
        publish(&writer, vec![change(7, 10)], true, 7);
        assert_eq!(seen(&subscription, 5, 1), None);
        assert_eq!(seen(&subscription, 6, 1), None);
        assert_eq!(seen(&subscription, 7, 1), Some((vec![7], 7)));
        // A batch without a new revision leaves no hole.
        publish(&writer, vec![], false, 7);
        assert_eq!(seen(&subscription, 7, 1), Some((vec![7], 7)));
    }

    #[test]
    fn old_changes_make_room_for_new_ones() {
        let writer = FeedWriter::new(Revision(1), Revision(0));
        let subscription = writer.feed().subscribe();
        for revision in 2..=20 {
            publish(
                &writer,
                vec![change(revision, MOST_BYTES / 4)],
                true,
                revision,
            );
        }
        assert!(writer.buffer.recent.lock().bytes <= MOST_BYTES);
        let first = subscription.complete_from();
        assert!(first > Revision(10), "{first}");
        let (revisions, upto) = seen(&subscription, first.0, usize::MAX).unwrap();
        assert_eq!((revisions[0], upto), (first.0, 20));
    }

    #[test]
    fn changes_of_leases_are_numbered() {
        let writer = FeedWriter::new(Revision(1), Revision(0));
        let feed = writer.feed();
        let revoke = |id| Published {
            leases: vec![LeaseChange::Revoked(LeaseId(id))],
            ..Published::default()
        };
        writer.publish(revoke(1), Revision(1));
        let next = feed.next_lease_change();
        writer.publish(revoke(2), Revision(1));
        let expected = vec![LeaseChange::Revoked(LeaseId(2))];
        assert_eq!(feed.lease_changes(next), Some(expected));
        writer.restart(Revision(9), Revision(0));
        assert_eq!(feed.lease_changes(next), None);
        assert_eq!(feed.lease_changes(feed.next_lease_change()), Some(vec![]));
        for id in 0..=MOST_LEASE_CHANGES as i64 {
            writer.publish(revoke(id), Revision(9));
        }
        assert_eq!(feed.lease_changes(next + 2), None);
    }
}
