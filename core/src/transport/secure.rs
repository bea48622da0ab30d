//! The interface for TLS: a wrapper around each accepted stream, and a way to dial.
//!
//! The handshake yields a [`Secure::Peer`]: the peer's identity, and the exporter that binds a
//! signature to this connection. Every handler gets it with the request.

use std::future::Future;
use std::io;

use crate::ids::NodeId;
use crate::runtime::{self, Stream};

/// Turns an accepted stream into the one that HTTP uses.
pub trait Secure<S: Stream>: Send + Sync + 'static {
    /// The stream that HTTP uses.
    type Stream: Stream;
    /// The peer's identity, from the handshake.
    type Peer: Clone + Send + Sync + 'static;

    /// Runs the accepting side of the handshake. The server limits its time.
    ///
    /// # Errors
    /// When the peer is not authenticated, or disconnects.
    fn accept(
        &self,
        stream: S,
    ) -> impl Future<Output = io::Result<(Self::Stream, Self::Peer)>> + Send;

    /// Whether a peer is not authenticated and gets a short, narrow connection. By default, none
    /// is.
    fn is_stranger(&self, _peer: &Self::Peer) -> bool {
        false
    }

    /// The member at the other end, if it is one. The connections of a member are limited. By
    /// default, no peer is a member.
    fn member(&self, _peer: &Self::Peer) -> Option<NodeId> {
        None
    }

    /// Completes when a peer loses its authorization; its connection is cut then. By default,
    /// never.
    fn unauthorized(&self, _peer: &Self::Peer) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// No protection: the plain stream, with an unknown peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plain;

impl<S: Stream> Secure<S> for Plain {
    type Stream = S;
    type Peer = ();

    async fn accept(&self, stream: S) -> io::Result<(S, ())> {
        Ok((stream, ()))
    }
}

/// Reaches the peer of a [`super::Channel`]. Called for each connection, so that an address may
/// change.
pub trait Dial: Send + Sync + 'static {
    /// The stream that HTTP uses.
    type Stream: Stream;

    /// Opens a connection and runs its handshake. The channel limits its time.
    ///
    /// # Errors
    /// When no peer answers, or the wrong one.
    fn dial(&self) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// Dials one address without protection.
#[derive(Clone, Debug)]
pub struct PlainDial {
    address: String,
}

impl PlainDial {
    /// Dials `address`, `host:port`.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
        }
    }
}

impl Dial for PlainDial {
    type Stream = Box<dyn Stream>;

    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        runtime::connect(&self.address).await
    }
}
