//! Memory of responses that wait for their clients to read them.
//!
//! Flow control lets a client read as slowly as it likes, and the response stays in memory until
//! then. All large responses share a budget. Slow readers are left alone while the budget suffices.
//! When a response waits for memory, the [`Ledger`] names the connections to cut. Of a spare's
//! connection only single streams are cut: see `revocable.rs`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tonic::Status;

use super::Holding;
use super::deadline::within;
use super::outgoing::Outgoing;
use super::request_budget::{Bounds, HEAD, UNCOUNTED_BYTES};
use super::response_ledger::{Ledger, STALLED_SWEEPS, Ticket, Turn};
use crate::etcd_error::EtcdError;
use crate::metrics::Counter;
use crate::runtime::{self, Instant};

/// The error in place of a response that gets no memory. After this one etcd's clients repeat a
/// read, resume a watch, and know that a write may have been applied. "Too many requests" would end
/// the first two, and deny the write.
const NO_MEMORY: EtcdError = EtcdError::Timeout;

/// Bytes of responses, over all connections.
#[derive(Debug)]
pub(super) struct Answers {
    ledger: Mutex<Ledger>,
    /// The time between two sweeps of the ledger.
    interval: Duration,
    last_sweep: Mutex<Option<Instant>>,
    /// A response waits for this many intervals. That is longer than any reader may take.
    timeout: u32,
    sent: Counter,
}

impl Answers {
    pub(super) fn new(bounds: &Bounds) -> Self {
        let interval = bounds.stalled / STALLED_SWEEPS;
        let intervals = |time: Duration| time.div_duration_f64(interval) as u32;
        Self {
            ledger: Mutex::new(Ledger::new(bounds.answers, intervals(bounds.unread))),
            interval,
            last_sweep: Mutex::default(),
            timeout: intervals(bounds.unread + bounds.timeout),
            sent: Counter::default(),
        }
    }

    /// The bytes of all responses that were encoded.
    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent.get()
    }

    /// Encodes `answer` for a client behind `connection`.
    ///
    /// # Errors
    /// When it is too large for a message, too many responses wait for memory, or there is none for
    /// too long.
    pub(super) async fn encode(
        self: &Arc<Self>,
        answer: &impl Outgoing,
        connection: &Arc<Holding>,
    ) -> Result<Bytes, Status> {
        let length = answer.wire_length();
        if u32::try_from(length).is_err() {
            return Err(Status::resource_exhausted(format!(
                "grpc: an answer of {length} bytes cannot be sent"
            )));
        }
        let room = if length <= HEAD + UNCOUNTED_BYTES {
            None
        } else {
            Some(self.room(length, connection).await?)
        };
        self.sent.add(length as u64);
        let mut buffer = BytesMut::with_capacity(length);
        answer.write_to(&mut buffer);
        Ok(match room {
            None => buffer.freeze(),
            Some(room) => Bytes::from_owner(Kept { buffer, room }),
        })
    }

    /// Takes `length` bytes of the budget, or all of it for a larger response.
    async fn room(
        self: &Arc<Self>,
        length: usize,
        connection: &Arc<Holding>,
    ) -> Result<ResponseMemory, EtcdError> {
        let (ticket, turn) = self.ledger().enter(length, connection);
        // Made before the wait, so that a dropped future leaves the queue.
        let answers = Arc::clone(self);
        let memory = ResponseMemory { ticket, answers };
        if let Some(turn) = turn {
            self.wait(turn).await?;
        }
        Ok(memory)
    }

    /// Waits for memory. The waiting responses drive the sweeps, so an idle node makes none.
    async fn wait(&self, mut turn: Turn) -> Result<(), EtcdError> {
        for _ in 0..self.timeout {
            match within(Some(self.interval), &mut turn).await {
                Ok(turn) => return turn.map_err(|_dropped| NO_MEMORY),
                Err(_elapsed) => self.sweep_if_due(runtime::now()),
            }
        }
        Err(NO_MEMORY)
    }

    fn sweep_if_due(&self, now: Instant) {
        let last = self.last_sweep.lock();
        let mut last = last.unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| now.since(last) < self.interval) {
            return;
        }
        *last = Some(now);
        let overdue = self.ledger().sweep();
        // Not under the ledger's lock, which a response takes when it is dropped.
        for connection in overdue {
            connection.cut();
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Memory for one response, or its place in the queue. It is returned when this is dropped.
struct ResponseMemory {
    ticket: Ticket,
    answers: Arc<Answers>,
}

impl Drop for ResponseMemory {
    fn drop(&mut self) {
        self.answers.ledger().leave(self.ticket);
    }
}

/// The bytes of a response. HTTP/2 keeps parts of them until they are sent, and the last part
/// returns the memory.
struct Kept {
    buffer: BytesMut,
    #[expect(dead_code, reason = "held for its drop")]
    room: ResponseMemory,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}
