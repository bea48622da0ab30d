//! Memory of responses that wait for their clients to read them.
//!
//! Flow control lets a client read as slowly as it likes, and the response stays in memory until
//! then. Three rules bound the memory of large responses:
//!
//! 1. **One budget.** Responses get their bytes in the order of arrival. A waiting response is in
//!    memory too, not yet encoded. So the queue is as large as the budget, and refuses the rest.
//! 2. **A cap for each client:** half of the budget and half of the queue. So one client that
//!    never reads delays nobody.
//! 3. **A write deadline.** A response that waits takes the memory of responses that have missed
//!    the deadline, the oldest first. Slow readers are left alone while the budget suffices.
//!
//! Several clients that never read can fill the budget and the queue together. The large responses
//! of others then wait for some deadlines, or are refused.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::deadline::within;
use super::request_budget::{HEAD, UNCOUNTED_BYTES};
use super::{ClientMemory, Connection, Outgoing};
use crate::etcd_error::EtcdError;
use crate::metrics::Counter;
use crate::runtime::{self, Instant};

/// The error in place of a response that gets no memory. After this error etcd's clients repeat a
/// read, resume a watch, and know that a write may have been applied. "Too many requests" would end
/// the first two, and deny the write.
const NO_MEMORY: EtcdError = EtcdError::Timeout;

/// A waiting response looks for overdue ones this often within one write deadline.
const CHECKS_PER_DEADLINE: u32 = 4;
/// A response gives up on an allowance after this many write deadlines. A full queue takes three at
/// most.
const MAX_DEADLINES: u32 = 4;

/// The budget for the responses of all connections.
#[derive(Debug)]
pub struct ResponseBudget {
    shared: Arc<Allowance>,
    client_cap: usize,
    /// Numbers the responses in the order in which they got memory.
    next_number: AtomicU64,
    /// The bytes of all responses that were encoded.
    pub(super) sent: Counter,
}

/// Bytes for responses: the whole budget, or the share of one client.
#[derive(Debug)]
pub(super) struct Allowance {
    free: Arc<Semaphore>,
    /// The bytes that may still join the queue.
    queue: Semaphore,
    write_deadline: Duration,
    /// The responses that have memory and were not revoked, by their numbers.
    grants: Mutex<BTreeMap<u64, Grant>>,
}

#[derive(Debug)]
struct Grant {
    bytes: u32,
    due: Instant,
    client: Arc<ClientMemory>,
}

impl ResponseBudget {
    /// A budget of `bytes`. A response may stay for `write_deadline` while others wait.
    #[must_use]
    pub fn new(bytes: usize, write_deadline: Duration) -> Self {
        Self {
            shared: Allowance::new(bytes, write_deadline),
            client_cap: bytes / 2,
            next_number: AtomicU64::new(0),
            sent: Counter::default(),
        }
    }

    /// Encodes a response. Its memory counts until the last of the returned bytes is dropped.
    ///
    /// # Errors
    /// When the response is too large for a message, the queue is full, or the wait is too long.
    pub(super) async fn encode(
        &self,
        response: &dyn Outgoing,
        client: &Arc<ClientMemory>,
    ) -> Result<Bytes, Status> {
        let length = response.wire_length();
        if u32::try_from(length).is_err() {
            return Err(Status::resource_exhausted(format!(
                "grpc: a response of {length} bytes cannot be sent"
            )));
        }
        let encoded = || {
            self.sent.add(length as u64);
            let mut buffer = BytesMut::with_capacity(length);
            response.write_to(&mut buffer);
            buffer.freeze()
        };
        if length <= HEAD + UNCOUNTED_BYTES {
            return Ok(encoded());
        }
        // In a box, so that the future of a small response stays small.
        let reserved = Box::pin(self.reserve(length, client)).await;
        let mut counted = reserved.ok_or(NO_MEMORY)?;
        counted.buffer = encoded();
        Ok(Bytes::from_owner(counted))
    }

    /// Counts a response that is encoded already, until the last of the returned bytes is dropped.
    /// `None` if the queue is full, or the wait is too long.
    pub async fn count(&self, response: Bytes, connection: &Connection) -> Option<Bytes> {
        if response.len() <= UNCOUNTED_BYTES {
            return Some(response);
        }
        let mut counted = Box::pin(self.reserve(response.len(), &connection.memory)).await?;
        counted.buffer = response;
        Some(Bytes::from_owner(counted))
    }

    /// Takes memory from the client's share and from the budget. A response that is larger than a
    /// share counts as the whole share.
    async fn reserve(&self, length: usize, client: &Arc<ClientMemory>) -> Option<Counted> {
        let bytes = u32::try_from(length.min(self.client_cap)).ok()?;
        let own = client.share.responses.get_or_init(|| {
            // A client that waits only for itself may read more slowly.
            Allowance::new(self.client_cap, self.shared.write_deadline * 2)
        });
        let free = |allowance: &Allowance| {
            Arc::clone(&allowance.free)
                .try_acquire_many_owned(bytes)
                .ok()
        };
        let (own_permit, permit) = match free(own).zip(free(&self.shared)) {
            Some(permits) => permits,
            None => {
                let _own_place = own.queue.try_acquire_many(bytes).ok()?;
                let _place = self.shared.queue.try_acquire_many(bytes).ok()?;
                (own.acquire(bytes).await?, self.shared.acquire(bytes).await?)
            }
        };
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let permits = [(own, own_permit), (&self.shared, permit)].map(|(allowance, permit)| {
            let grant = Grant {
                bytes,
                due: runtime::now() + allowance.write_deadline,
                client: Arc::clone(client),
            };
            allowance.grants.lock().insert(number, grant);
            (Arc::clone(allowance), permit)
        });
        Some(Counted {
            buffer: Bytes::new(),
            number,
            permits,
        })
    }
}

impl Allowance {
    fn new(bytes: usize, write_deadline: Duration) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(bytes)),
            queue: Semaphore::new(bytes),
            write_deadline,
            grants: Mutex::default(),
        })
    }

    /// Waits for `bytes`. The waiting responses enforce the deadline, so an idle node has no timer.
    async fn acquire(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        let mut permit = pin!(Arc::clone(&self.free).acquire_many_owned(bytes));
        for _ in 0..MAX_DEADLINES * CHECKS_PER_DEADLINE {
            match within(Some(self.write_deadline / CHECKS_PER_DEADLINE), &mut permit).await {
                Ok(permit) => return permit.ok(),
                Err(_elapsed) => self.revoke_overdue(bytes),
            }
        }
        None
    }

    /// Revokes responses that have missed their deadline, until they free the `wanted` bytes.
    fn revoke_overdue(&self, mut wanted: u32) {
        while wanted > 0
            && let Some(grant) = self.take_overdue()
        {
            wanted = wanted.saturating_sub(grant.bytes);
            // The lock is free here. A response takes it when the response is dropped.
            grant.client.revoke();
        }
    }

    fn take_overdue(&self) -> Option<Grant> {
        let mut grants = self.grants.lock();
        let oldest = grants.first_entry()?;
        (oldest.get().due <= runtime::now()).then(|| oldest.remove())
    }
}

/// The bytes of a large response. HTTP/2 keeps parts of them until they are sent, and the last part
/// returns the memory.
struct Counted {
    buffer: Bytes,
    number: u64,
    permits: [(Arc<Allowance>, OwnedSemaphorePermit); 2],
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        for (allowance, _permit) in &self.permits {
            allowance.grants.lock().remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests;
