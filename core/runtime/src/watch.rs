//! A watch channel that wakes its receivers in the order in which they began to wait.
//!
//! tokio's channel wakes them in an order drawn from random numbers that no seed controls, so that
//! two runs of one seed differed under turmoil.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

struct Shared<T> {
    value: RwLock<T>,
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    waiting: Mutex<Waiting>,
}

/// The wakers of waiting receivers, in the order in which the receivers came.
#[derive(Default)]
struct Waiting {
    wakers: BTreeMap<u64, Waker>,
    next: u64,
}

impl Waiting {
    /// Stores the waker of a receiver at its place in the queue, or at the end if the receiver has
    /// no place. Returns the previous waker. The caller must drop that waker after releasing the
    /// lock, because dropping it may end a task that waits on this channel too.
    fn keep(&mut self, place: &mut Option<u64>, waker: &Waker) -> Option<Waker> {
        if let Some(place) = place
            && let Some(kept) = self.wakers.get_mut(place)
        {
            return (!kept.will_wake(waker)).then(|| std::mem::replace(kept, waker.clone()));
        }
        self.wakers.insert(self.next, waker.clone());
        *place = Some(self.next);
        self.next += 1;
        None
    }
}

/// The place of a waiting receiver in the queue. The place is given up when the receiver stops
/// waiting. Otherwise the waker would keep the memory of an ended task until the next change.
struct WakerSlot<'s, T> {
    shared: &'s Shared<T>,
    number: Option<u64>,
}

impl<T> Drop for WakerSlot<'_, T> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let waker = self.shared.waiting.lock().wakers.remove(&number);
            // Not under the lock: see `Waiting::keep`.
            drop(waker);
        }
    }
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read()
    }

    fn wake_all(&self) {
        let wakers = std::mem::take(&mut self.waiting.lock().wakers);
        wakers.into_values().for_each(Waker::wake);
    }

    fn publish(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
        self.wake_all();
    }
}

/// A new channel that holds `initial`.
pub fn channel<T>(initial: T) -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        value: RwLock::new(initial),
        version: AtomicU64::new(0),
        senders: AtomicUsize::new(1),
        receivers: AtomicUsize::new(1),
        waiting: Mutex::default(),
    });
    let receiver = Receiver {
        shared: Arc::clone(&shared),
        seen: 0,
    };
    (Sender { shared }, receiver)
}

/// The half that changes the value.
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

/// The half that sees the newest value. It may miss older ones.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// Read access to the value. The sender is blocked while this exists.
pub struct Ref<'a, T> {
    guard: RwLockReadGuard<'a, T>,
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.guard
    }
}

/// Every sender is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sender is gone")]
pub struct Closed;

impl<T> Sender<T> {
    /// Sets the value and wakes the receivers.
    ///
    /// # Errors
    /// Returns the value when there is no receiver.
    pub fn send(&self, value: T) -> Result<(), T> {
        if self.shared.receivers.load(Ordering::SeqCst) == 0 {
            return Err(value);
        }
        *self.shared.value.write() = value;
        self.shared.publish();
        Ok(())
    }

    /// Lets `modify` change the value, and wakes the receivers if it returns `true`.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = modify(&mut self.shared.value.write());
        if modified {
            self.shared.publish();
        }
        modified
    }

    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref {
            guard: self.shared.read(),
        }
    }

    /// A receiver that has seen the current value.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        self.shared.receivers.fetch_add(1, Ordering::SeqCst);
        Receiver {
            shared: Arc::clone(&self.shared),
            seen: self.shared.version.load(Ordering::SeqCst),
        }
    }
}

impl<T> Receiver<T> {
    /// Waits for a value that this receiver has not seen.
    ///
    /// # Errors
    /// [`Closed`] when there is no sender and nothing new.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        let mut place = WakerSlot {
            shared: &self.shared,
            number: None,
        };
        let seen = &mut self.seen;
        poll_fn(|context| {
            let shared = place.shared;
            let mut waiting = shared.waiting.lock();
            let version = shared.version.load(Ordering::SeqCst);
            if version != *seen {
                *seen = version;
                return Poll::Ready(Ok(()));
            }
            if shared.senders.load(Ordering::SeqCst) == 0 {
                return Poll::Ready(Err(Closed));
            }
            let replaced = waiting.keep(&mut place.number, context.waker());
            drop(waiting);
            drop(replaced);
            Poll::Pending
        })
        .await
    }

    /// Waits until `condition` holds for the value.
    ///
    /// # Errors
    /// [`Closed`] when there is no sender and the condition does not hold.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&T) -> bool) -> Result<(), Closed> {
        loop {
            if condition(&self.borrow_and_update()) {
                return Ok(());
            }
            self.changed().await?;
        }
    }

    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref {
            guard: self.shared.read(),
        }
    }

    /// The current value, which counts as seen from now on.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let guard = self.shared.read();
        self.seen = self.shared.version.load(Ordering::SeqCst);
        Ref { guard }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.shared.senders.fetch_add(1, Ordering::SeqCst);
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.shared.senders.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.shared.wake_all();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::SeqCst);
        Self {
            shared: Arc::clone(&self.shared),
            seen: self.seen,
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Wake};

    use super::*;

    /// A task that notes its number when it is woken.
    struct Task {
        number: usize,
        woken: Arc<Mutex<Vec<usize>>>,
    }

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.woken.lock().push(self.number);
        }
    }

    #[test]
    fn receivers_are_woken_in_the_order_in_which_they_came() {
        let (sender, receiver) = channel(0);
        let woken = Arc::default();
        let mut receivers = vec![receiver; 5];
        let mut waits: Vec<_> = receivers
            .iter_mut()
            .map(|receiver| Box::pin(receiver.changed()))
            .collect();
        for (number, wait) in waits.iter_mut().enumerate() {
            let woken = Arc::clone(&woken);
            let waker = Waker::from(Arc::new(Task { number, woken }));
            for _ in 0..2 {
                let polled = wait.as_mut().poll(&mut Context::from_waker(&waker));
                assert!(polled.is_pending());
            }
        }
        drop(waits.remove(2));
        sender.send(1).unwrap();
        assert_eq!(*woken.lock(), [0, 1, 3, 4]);
    }

    #[test]
    fn receiver_that_stops_waiting_leaves_no_waker_behind() {
        let (sender, mut receiver) = channel(0);
        let task = Arc::new(Task {
            number: 0,
            woken: Arc::default(),
        });
        {
            let waker = Waker::from(Arc::clone(&task));
            let mut wait = pin!(receiver.changed());
            let polled = wait.as_mut().poll(&mut Context::from_waker(&waker));
            assert!(polled.is_pending());
        }
        assert_eq!(Arc::strong_count(&task), 1, "its task is kept in memory");
        drop(sender);
    }
}
