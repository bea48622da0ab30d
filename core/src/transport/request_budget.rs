//! Memory of request messages, over all connections and on each of them.
//!
//! The shared budget counts only bytes that have arrived, so a length that is merely claimed blocks
//! no other client. The budget of a connection counts claimed lengths: otherwise all its messages
//! would begin to arrive, and the flow-control window would have no room to finish any of them.
//!
//! Several messages that have partly arrived could hold the whole budget and wait for one another
//! for ever. So one message at a time, the one that waits longest, may exceed the budget. The
//! others are rejected when they have waited too long.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use super::ClientMemory;
use super::deadline::within;
use super::response_budget::ResponseBudget;
use crate::etcd_error::EtcdError;
use crate::metrics::Counter;

/// The head of a message: a flag for compression and a length of four bytes.
pub(super) const HEAD: usize = 5;
/// A message up to this size is not counted, nor are the first bytes of a larger one. The pools of
/// calls bound them.
pub const UNCOUNTED_BYTES: usize = 4 * 1024;

/// The limits on the size, the memory and the time of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The largest request message, in bytes.
    pub message: usize,
    /// The most bytes of all large request messages together, from their arrival to their response.
    /// One message at a time may exceed this.
    pub requests: usize,
    /// The most bytes that the messages of one client have or claim.
    pub connection: usize,
    /// How long a call may wait for its first byte. `None` lets a stream stay silent for ever.
    pub first_byte: Option<Duration>,
    /// How long a request message may take to arrive.
    pub receive: Duration,
    /// How long a large request waits for memory before it is rejected.
    pub timeout: Duration,
    /// The most bytes of all large responses together, until their clients have read them. As many
    /// bytes again may wait for memory. One client gets half of each.
    pub responses: usize,
    /// How long a client may take to read a response while other responses wait for the memory.
    pub write_deadline: Duration,
}

/// Keeps the memory of messages within [`Bounds`], over all connections that share it.
#[derive(Debug)]
pub struct Limits {
    pub(super) bounds: Bounds,
    requests: Semaphore,
    /// The permit to exceed the budget.
    beyond: Semaphore,
    pub(super) responses: ResponseBudget,
    pub(super) received: Counter,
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
            responses: ResponseBudget::new(bounds.responses, bounds.write_deadline),
            received: Counter::default(),
            bounds,
        }
    }

    /// Limits for one caller of our own services, whose messages have at most `message` bytes.
    /// Four such messages fit, or one and 7 MiB: an honest member sends one append, one part of a
    /// snapshot and four batches of proposals at a time, each of about 1 MiB.
    pub fn of_one_caller(message: usize) -> Arc<Self> {
        let budget = (4 * message).min(message + (7 << 20));
        Arc::new(Self::new(Bounds {
            message,
            requests: budget,
            connection: budget,
            // A caller sends its first message with the headers.
            first_byte: Some(Duration::from_secs(10)),
            // A member may be behind a narrow link. Keepalive detects a dead one.
            receive: Duration::from_secs(600),
            timeout: Duration::from_secs(3),
            responses: 2 * super::RESPONSE_BYTES,
            write_deadline: Duration::from_secs(600),
        }))
    }

    /// The bytes of all messages that have arrived.
    pub fn received_bytes(&self) -> u64 {
        self.received.get()
    }

    /// The bytes of all responses.
    pub fn sent_bytes(&self) -> u64 {
        self.responses.sent.get()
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
    client: &'a ClientMemory,
    share: Option<SemaphorePermit<'a>>,
    /// Bytes that have memory.
    arrived: usize,
    budget: Option<SemaphorePermit<'a>>,
    beyond: Option<SemaphorePermit<'a>>,
}

impl<'a> RequestMemory<'a> {
    /// No memory yet, for one message of `client`.
    pub(super) const fn new(limits: &'a Limits, client: &'a ClientMemory) -> Self {
        Self {
            limits,
            client,
            share: None,
            arrived: 0,
            budget: None,
            beyond: None,
        }
    }

    /// Whether this is the one message that may exceed the budget.
    pub(super) const fn exceeds_budget(&self) -> bool {
        self.beyond.is_some()
    }

    /// Lets a message of `length` bytes begin. A second claim replaces the first.
    ///
    /// # Errors
    /// When other messages of its connection use the budget for too long.
    pub(super) async fn claim(&mut self, length: usize) -> Result<(), Status> {
        if length <= UNCOUNTED_BYTES || self.exceeds_budget() {
            return Ok(());
        }
        self.share = None;
        let limits = self.limits;
        let share = || Semaphore::new(limits.bounds.connection);
        let share = self.client.share.requests.get_or_init(share);
        match limits.take(share, length).await? {
            Taken::Bytes(permit) => self.share = Some(permit),
            Taken::Beyond(permit) => self.beyond = Some(permit),
        }
        Ok(())
    }

    /// Takes memory for the message when `arrived` bytes of it are here.
    ///
    /// # Errors
    /// When no memory is free for too long.
    pub(super) async fn grow(&mut self, arrived: usize) -> Result<(), Status> {
        if arrived <= UNCOUNTED_BYTES || arrived <= self.arrived || self.exceeds_budget() {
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
