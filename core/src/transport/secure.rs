//! Where TLS comes in: the handshake on an accepted stream, and the ways to dial.

use std::io;
use std::sync::Arc;

use super::authority::with_valid_authority;
use crate::runtime::{self, Stream};
use crate::tls::ClientPort;
use crate::tls::handshake::{Accepted, NodeDial, NodeTls, Peer};

/// How a listener protects its connections.
#[derive(Clone, Debug)]
pub enum Secure {
    /// Not at all. Every peer is an unknown client.
    Plain,
    /// As `Plain`, on a Unix socket. Any `:authority` is accepted.
    PlainLocal,
    /// TLS for clients of the etcd API.
    Clients(Arc<ClientPort>),
    /// TLS with the certificate of the client port, for clients that show tokens instead of
    /// certificates.
    Tokens(Arc<ClientPort>),
    /// TLS for members and for strangers that ask to join.
    Peers(NodeTls),
    /// As `Plain`, but every peer is a stranger.
    #[cfg(test)]
    Strangers,
}

impl Secure {
    /// Runs the accepting side of the handshake.
    pub(super) async fn accept(&self, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        match self {
            Self::Plain => Ok(Accepted::for_good(stream, Peer::ANONYMOUS)),
            Self::PlainLocal => Ok(Accepted::for_good(
                with_valid_authority(stream),
                Peer::ANONYMOUS,
            )),
            // In boxes, so that the task of a connection does not keep the state of a handshake.
            Self::Clients(port) => Box::pin(port.accept(stream)).await,
            Self::Tokens(port) => Box::pin(port.accept_anyone(stream)).await,
            Self::Peers(tls) => Box::pin(tls.accept_peer(stream)).await,
            #[cfg(test)]
            Self::Strangers => Ok(Accepted::for_good(
                stream,
                Peer::Stranger { exporter: [0; 32] },
            )),
        }
    }
}

/// Reaches the peer of a [`super::Channel`]. The channel dials for each connection, so an address
/// may change.
pub trait Dial: Send + Sync + 'static {
    /// Opens a connection and runs its handshake. The channel limits the time.
    ///
    /// # Errors
    /// When no peer responds, or the wrong one.
    fn dial(&self) -> impl Future<Output = io::Result<Box<dyn Stream>>> + Send;
}

impl Dial for NodeDial {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        self.connect().await
    }
}

/// Dials one address without protection.
#[derive(Clone, Debug)]
pub struct PlainDial(String);

impl PlainDial {
    /// Dials `address`, `host:port`.
    pub fn new(address: impl Into<String>) -> Self {
        Self(address.into())
    }
}

impl Dial for PlainDial {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        runtime::connect(&self.0).await
    }
}
