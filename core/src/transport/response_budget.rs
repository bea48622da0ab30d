//! Memory of responses that wait for their clients to read them.
//!
//! Flow control lets a client read as slowly as it likes, and the response stays in memory until
//! then. All large responses share a budget. Slow readers are left alone while the budget suffices.
//! When a response waits in vain for memory, the connections with the oldest unread responses are
//! cut. Of a spare's connection only their streams are: see `revocable.rs`.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::Holding;
use super::deadline::within;
use super::outgoing::Outgoing;
use super::request_budget::{Bounds, HEAD, UNCOUNTED_BYTES};
use crate::etcd_error::EtcdError;
use crate::metrics::Counter;
use crate::runtime::{Instant, Runtime};

/// Responses without memory may take this many times the budget: they were read from the state
/// while there was room.
const ROOMLESS: usize = 4;

/// Bytes of responses, over all connections.
#[derive(Debug)]
pub(super) struct Answers {
    total: usize,
    patience: Duration,
    unread: Duration,
    bytes: Arc<Semaphore>,
    /// Bytes of responses that wait for the budget. They are in memory too, not yet encoded.
    roomless: AtomicUsize,
    waiting: Mutex<Waiting>,
    sent: Counter,
}

/// The responses in memory, oldest first.
#[derive(Debug, Default)]
struct Waiting {
    answers: BTreeMap<u64, Answer>,
    number: u64,
}

#[derive(Debug)]
struct Answer {
    since: Instant,
    bytes: usize,
    connection: Arc<Holding>,
}

impl Answers {
    pub(super) fn new(bounds: &Bounds) -> Self {
        Self {
            total: bounds.answers,
            patience: bounds.patience,
            unread: bounds.unread,
            bytes: Arc::new(Semaphore::new(bounds.answers)),
            roomless: AtomicUsize::new(0),
            waiting: Mutex::default(),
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
    /// When it is too large for a message, or there is no memory for it for too long.
    pub(super) async fn encode<R: Runtime>(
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
            Some(self.room::<R>(length, connection).await?)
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
    async fn room<R: Runtime>(
        self: &Arc<Self>,
        length: usize,
        connection: &Arc<Holding>,
    ) -> Result<ResponseMemory, Status> {
        let bytes = length.min(self.total);
        let permits = u32::try_from(bytes).expect("the budget is megabytes");
        let _queued = Queued::new(&self.roomless, bytes, self.total * ROOMLESS)?;
        let mut taking = pin!(Arc::clone(&self.bytes).acquire_many_owned(permits));
        let half = Some(self.patience / 2);
        let permit = match within::<R, _>(half, taking.as_mut()).await {
            Ok(permit) => permit,
            Err(_elapsed) => {
                self.cut_who_does_not_read(bytes, R::now());
                within::<R, _>(half, taking)
                    .await
                    .map_err(|_elapsed| EtcdError::TooManyRequests)?
            }
        };
        let mut waiting = self.waiting();
        waiting.number += 1;
        let number = waiting.number;
        let answer = Answer {
            since: R::now(),
            bytes,
            connection: Arc::clone(connection),
        };
        waiting.answers.insert(number, answer);
        drop(waiting);
        Ok(ResponseMemory {
            _permit: permit.expect("the semaphore is never closed"),
            number,
            answers: Arc::clone(self),
        })
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cuts the connections with the oldest unread responses until `wanted` bytes come free.
    fn cut_who_does_not_read(&self, wanted: usize, now: Instant) {
        let (mut freed, mut unread) = (0, Vec::new());
        for answer in self.waiting().answers.values() {
            if freed >= wanted || now - answer.since < self.unread {
                break;
            }
            freed += answer.bytes;
            unread.push(Arc::clone(&answer.connection));
        }
        // Not under the lock, which a response takes when it is dropped.
        for connection in unread {
            connection.cut();
        }
    }
}

/// Bytes of a response that waits for the budget.
struct Queued<'a> {
    roomless: &'a AtomicUsize,
    bytes: usize,
}

impl<'a> Queued<'a> {
    /// One response may always wait. Further ones may while all of them take no more than `most`.
    fn new(roomless: &'a AtomicUsize, bytes: usize, most: usize) -> Result<Self, EtcdError> {
        let before = roomless.fetch_add(bytes, Ordering::Relaxed);
        let queued = Self { roomless, bytes };
        if before > 0 && before + bytes > most {
            return Err(EtcdError::TooManyRequests);
        }
        Ok(queued)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.roomless.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Memory for one response, returned when this is dropped.
struct ResponseMemory {
    _permit: OwnedSemaphorePermit,
    number: u64,
    answers: Arc<Answers>,
}

impl Drop for ResponseMemory {
    fn drop(&mut self) {
        self.answers.waiting().answers.remove(&self.number);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_answers_wait_for_room() {
        let roomless = AtomicUsize::new(0);
        let queue = |bytes| Queued::new(&roomless, bytes, 100);
        let large = queue(100).expect("one always may");
        assert!(queue(1).is_err(), "with the other one that is too much");
        drop(large);
        let waiting = [queue(40), queue(60)];
        assert!(waiting.iter().all(Result::is_ok));
        assert!(queue(1).is_err());
        drop(waiting);
        assert_eq!(roomless.load(Ordering::Relaxed), 0);
    }
}
