//! Where TLS comes in: the handshake on an accepted stream, and the ways to dial.

use std::io;

use super::uds_authority::with_valid_authority;
use crate::runtime::{self, Stream};
use crate::tls::handshake::{NodeDial, NodeTls, Peer};

/// How a listener protects its connections.
#[derive(Clone, Debug)]
pub enum Secure {
    /// Not at all. Every peer is an unknown client.
    Plain,
    /// As `Plain`, on a Unix socket. Any `:authority` is accepted.
    PlainLocal,
    /// TLS for clients of the etcd API, which must show a certificate of the cluster.
    Clients(NodeTls),
    /// TLS for members and for strangers that ask to join.
    Peers(NodeTls),
    /// As `Plain`, but every peer is a stranger.
    #[cfg(test)]
    Strangers,
}

impl Secure {
    /// Runs the accepting side of the handshake. Returns the stream for HTTP and the peer.
    pub(super) async fn accept(
        &self,
        stream: Box<dyn Stream>,
    ) -> io::Result<(Box<dyn Stream>, Peer)> {
        match self {
            Self::Plain => Ok((stream, Peer::ANONYMOUS)),
            Self::PlainLocal => Ok((with_valid_authority(stream), Peer::ANONYMOUS)),
            // In boxes, so that the task of a connection does not keep the state of a handshake.
            Self::Clients(tls) => Box::pin(tls.accept_client(stream)).await,
            Self::Peers(tls) => Box::pin(tls.accept_peer(stream)).await,
            #[cfg(test)]
            Self::Strangers => Ok((stream, Peer::Stranger { exporter: [0; 32] })),
        }
    }

    /// Completes when `peer` loses its authorization.
    pub(super) async fn unauthorized(&self, peer: &Peer) {
        match self {
            Self::Clients(tls) | Self::Peers(tls) => tls.unauthorized(peer).await,
            _ => std::future::pending().await,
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
