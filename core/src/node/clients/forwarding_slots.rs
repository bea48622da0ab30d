//! The requests that a spare forwards at the same time.
//!
//! HTTP/2 limits the streams of a connection and queues further ones. Behind a thousand watches a
//! request would wait for ever. So a spare opens a further connection when the others are full, and
//! refuses a request when all connections are full.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::etcd::MAX_STREAMS;
use crate::transport::Windows;

/// The most connections to one member.
const CONNECTIONS: usize = 4;

// Half, because h2 gives the window of a connection back only in large parts.
const _: () = assert!(MAX_STREAMS * Windows::FORWARDED.stream <= Windows::FORWARDED.connection / 2);

/// The free streams of each connection.
pub(crate) struct ForwardingSlots([Arc<Semaphore>; CONNECTIONS]);

/// The right to one stream, until it is dropped.
pub(crate) struct Slot {
    /// The number of the stream's connection.
    pub(crate) connection: usize,
    _stream: OwnedSemaphorePermit,
}

impl ForwardingSlots {
    pub(crate) fn new() -> Self {
        let streams = |_| Arc::new(Semaphore::new(MAX_STREAMS as usize));
        Self(std::array::from_fn(streams))
    }

    /// A stream of the first connection that has a free one.
    pub(crate) fn take(&self) -> Option<Slot> {
        self.0.iter().enumerate().find_map(|(connection, streams)| {
            let _stream = Arc::clone(streams).try_acquire_owned().ok()?;
            Some(Slot {
                connection,
                _stream,
            })
        })
    }
}
