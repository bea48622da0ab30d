//! Memory of request messages, over all connections and on each of them.
//!
//! The shared budget counts only bytes that have arrived, so a length that is merely claimed blocks
//! no other client. The budget of a connection counts claimed lengths: otherwise all its messages
//! would begin to arrive, and the flow-control window would have no room to finish any of them.
//!
//! Several messages that have partly arrived could hold the whole budget and wait for one another
//! for ever. So one message at a time, the one that waits longest, may exceed the budget. The
//! others are rejected when they have waited too long.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tonic::Status;

use super::deadline::within;
use super::response_budget::Answers;
use super::revocable::Revoker;
use crate::etcd_error::EtcdError;
use crate::metrics::Counter;

/// Before each message stand a flag for compression and a length of four bytes.
pub(super) const HEAD: usize = 5;
/// A message up to this size is not counted, nor are the first bytes of a larger one. The number of
/// connections times the number of streams bounds them.
pub const UNCOUNTED_BYTES: usize = 4 * 1024;

/// The limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The largest request message, in bytes.
    pub message: usize,
    /// The most bytes of all large request messages together, from their arrival to their response.
    /// One message at a time may exceed this.
    pub requests: usize,
    /// The most bytes that the messages of one connection have or claim.
    pub connection: usize,
    /// How long a request message may take to arrive.
    pub receive: Duration,
    /// The most bytes of all large responses together, until their clients have read them. A larger
    /// one may pass when it is alone. A further quarter is reserved for clients with few bytes.
    pub answers: usize,
    /// How long a large request waits for memory before it is rejected. A response waits for this
    /// time plus `unread`.
    pub timeout: Duration,
    /// How long a client may read nothing while others wait for the memory of its responses.
    pub stalled: Duration,
    /// How long a client may take to read a response while others wait for the memory.
    pub unread: Duration,
}

/// Keeps the memory of messages within [`Bounds`], over all connections that share it.
#[derive(Debug)]
pub struct Limits {
    bounds: Bounds,
    requests: Semaphore,
    /// The permit to exceed the budget.
    beyond: Semaphore,
    answers: Arc<Answers>,
    received: Counter,
}

/// The memory that one connection uses.
#[derive(Debug, Default)]
pub struct Holding {
    /// Created with the size of the first limits that apply. Most connections never need it.
    share: Arc<OnceLock<Semaphore>>,
    cut: Notify,
    /// The response that ends in place of the connection.
    response: Option<Revoker>,
    /// The bytes of its large responses that have memory or wait for it.
    pub(super) responses: Arc<AtomicUsize>,
    /// On a spare's connection: `responses` of each of the spare's clients.
    forwarded: Mutex<BTreeMap<u32, Weak<AtomicUsize>>>,
    /// The bytes of large responses that the client has read.
    pub(super) read_bytes: Counter,
}

impl Holding {
    /// For one forwarded call, whose response can end alone. Its request counts for the connection,
    /// and its response for the spare's `client`.
    pub(super) fn for_call(&self, client: u32, response: Revoker) -> Self {
        let clients = self.forwarded.lock();
        let mut clients = clients.unwrap_or_else(PoisonError::into_inner);
        let known = clients.get(&client).and_then(Weak::upgrade);
        let responses = known.unwrap_or_else(|| {
            clients.retain(|_, responses| responses.strong_count() > 0);
            let responses = Arc::default();
            clients.insert(client, Arc::downgrade(&responses));
            responses
        });
        Self {
            share: Arc::clone(&self.share),
            response: Some(response),
            responses,
            ..Self::default()
        }
    }

    /// Frees the memory of unread responses.
    pub(super) fn cut(&self) {
        match &self.response {
            Some(response) => response.revoke(),
            None => self.cut.notify_one(),
        }
    }

    /// Completes when the connection has to end, because its client does not read responses and
    /// others need the memory.
    pub(super) async fn is_cut(&self) {
        self.cut.notified().await;
    }
}

impl Limits {
    /// Creates unused budgets.
    ///
    /// # Panics
    /// When not even one message fits into the shared budget or into that of a connection.
    pub fn new(bounds: Bounds) -> Self {
        assert!(
            bounds.message <= bounds.requests && bounds.message <= bounds.connection,
            "a message must fit into every budget"
        );
        Self {
            requests: Semaphore::new(bounds.requests),
            beyond: Semaphore::new(1),
            answers: Arc::new(Answers::new(&bounds)),
            received: Counter::default(),
            bounds,
        }
    }

    /// Counts a message of so many bytes that has arrived.
    pub(super) fn count_received(&self, bytes: usize) {
        self.received.add(bytes as u64);
    }

    /// The bytes of all messages that have arrived.
    pub fn received_bytes(&self) -> u64 {
        self.received.get()
    }

    /// The bytes of all responses.
    pub fn sent_bytes(&self) -> u64 {
        self.answers.sent_bytes()
    }

    pub(super) const fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(super) const fn answers(&self) -> &Arc<Answers> {
        &self.answers
    }

    /// An empty permit for one message of a connection.
    pub(super) const fn room<'a>(&'a self, holding: &'a Holding) -> RequestMemory<'a> {
        RequestMemory {
            limits: self,
            holding,
            share: None,
            arrived: 0,
            budget: None,
            beyond: None,
        }
    }

    /// Takes `bytes` of a budget, or the permit to exceed it.
    async fn take<'a>(&'a self, budget: &'a Semaphore, bytes: usize) -> Result<Taken<'a>, Status> {
        let permits =
            u32::try_from(bytes).expect("a message is shorter than its limit, which is megabytes");
        let taking = async {
            tokio::select! {
                biased;
                permit = budget.acquire_many(permits) => permit.map(Taken::Bytes),
                permit = self.beyond.acquire() => permit.map(Taken::Beyond),
            }
        };
        let taken = within(Some(self.bounds.timeout), taking)
            .await
            .map_err(|_elapsed| EtcdError::TooManyRequests)?;
        Ok(taken.expect("the semaphores are never closed"))
    }
}

enum Taken<'a> {
    Bytes(SemaphorePermit<'a>),
    Beyond(SemaphorePermit<'a>),
}

/// Memory for one request message, returned when this is dropped.
#[derive(Debug)]
pub(super) struct RequestMemory<'a> {
    limits: &'a Limits,
    holding: &'a Holding,
    share: Option<SemaphorePermit<'a>>,
    /// Bytes that have memory.
    arrived: usize,
    budget: Option<SemaphorePermit<'a>>,
    beyond: Option<SemaphorePermit<'a>>,
}

impl RequestMemory<'_> {
    /// Whether the message exceeds the budget. It gets little time, because only one message may do
    /// so.
    pub(super) const fn is_beyond(&self) -> bool {
        self.beyond.is_some()
    }

    /// Lets a message of `length` bytes begin.
    ///
    /// # Errors
    /// When other messages of its connection use the budget for too long.
    pub(super) async fn claim(&mut self, length: usize) -> Result<(), Status> {
        if length <= UNCOUNTED_BYTES {
            return Ok(());
        }
        let limits = self.limits;
        let share = || Semaphore::new(limits.bounds.connection);
        let share = self.holding.share.get_or_init(share);
        match limits.take(share, length).await? {
            Taken::Bytes(permit) => self.share = Some(permit),
            Taken::Beyond(permit) => self.beyond = Some(permit),
        }
        Ok(())
    }

    /// Takes memory for the message when `arrived` bytes of it are here.
    ///
    /// # Errors
    /// When there is none for too long.
    pub(super) async fn grow(&mut self, arrived: usize) -> Result<(), Status> {
        if arrived <= UNCOUNTED_BYTES || arrived <= self.arrived || self.is_beyond() {
            return Ok(());
        }
        let limits = self.limits;
        let step = arrived - self.arrived;
        match (limits.take(&limits.requests, step).await?, &mut self.budget) {
            (Taken::Beyond(permit), _) => self.beyond = Some(permit),
            (Taken::Bytes(permit), Some(all)) => all.merge(permit),
            (Taken::Bytes(permit), none) => *none = Some(permit),
        }
        self.arrived = arrived;
        Ok(())
    }
}
