//! Streams between nodes and to clients.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::BoxFuture;

/// A connected, ordered, reliable byte stream. It may fall silent for ever, so every wait on it
/// needs a deadline.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// Accepts connections.
pub trait Listener: Send + Sync + 'static {
    /// The next connection, and the address of the peer.
    ///
    /// # Errors
    /// When the operating system refuses, for instance because there are no file descriptors left.
    /// The listener stays usable.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>>;

    /// The bound address. If port 0 was requested, it has the port that the system chose.
    fn local_address(&self) -> String;
}
