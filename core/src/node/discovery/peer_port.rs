//! The addresses at which the other members reach this node.
//!
//! Usually the configuration names them. A node with [`NodeConfig::find_address`] listens on
//! loopback alone until it invites a node or joins one on another machine. Then it opens a second
//! listener at an address of the network. The member table records that address, so the next start
//! opens it again.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::{FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::ids::NodeId;
use crate::membership::{Address, MemberView, addresses};
use crate::node::config::{FindAddress, NodeConfig};
use crate::node::error::NodeError;
use crate::node::listen::listen;
use crate::runtime::{BoxFuture, Listener, Stream};

/// This node's peer addresses, and the means to open one on the network.
pub(crate) struct PeerPort {
    advertised: Mutex<Vec<String>>,
    /// `None` if the configuration names the addresses, or one is open already.
    closed: tokio::sync::Mutex<Option<Closed>>,
}

/// A port that is not open to the network yet.
struct Closed {
    find_address: FindAddress,
    number: u16,
    server: oneshot::Sender<Arc<dyn Listener>>,
}

impl Closed {
    fn find(&self, others: &[Address]) -> Option<SocketAddr> {
        (self.find_address)(others).map(|ip| SocketAddr::new(ip, self.number))
    }
}

impl PeerPort {
    /// Creates the port. If the node finds its address itself, this also returns the listener that
    /// accepts connections of the network once the port is open.
    pub(crate) fn new(config: &NodeConfig) -> (Self, Option<Box<dyn Listener>>) {
        let configured = config.listen_peer.parse::<SocketAddr>().ok();
        let found = config.find_address.zip(configured);
        let parts = found.map(|(find_address, configured)| {
            let (server, opened) = oneshot::channel();
            let closed = Closed {
                find_address,
                number: configured.port(),
                server,
            };
            let listener: Box<dyn Listener> = Box::new(LateListener(opened.shared()));
            (closed, listener)
        });
        let (closed, listener) = parts.unzip();
        let port = Self {
            advertised: Mutex::new(config.advertise_peer.clone()),
            closed: tokio::sync::Mutex::new(closed),
        };
        (port, listener)
    }

    /// The addresses that this node advertises now, the best first.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.advertised.lock().clone()
    }

    /// At a start: opens the port if members on other machines expect that. The address in the
    /// member table is kept while this machine has it.
    ///
    /// # Errors
    /// When the port is in use, or no address of this machine leads to the other members.
    pub(crate) async fn reopen(&self, view: &MemberView, me: NodeId) -> Result<(), NodeError> {
        let mut guard = self.closed.lock().await;
        let Some(closed) = guard.as_ref() else {
            return Ok(());
        };
        let row = view.members.get(&me);
        let mut own = row.map_or_else(Vec::new, |row| remote(&row.peer_addresses));
        // A join has put the address that it found into the configuration.
        own.extend(remote(&self.addresses()));
        if own.is_empty() {
            return Ok(());
        }
        let others = view.members.values().filter(|row| row.id != me.0);
        let others: Vec<_> = others.flat_map(|row| remote(&row.peer_addresses)).collect();
        let recorded: Vec<SocketAddr> = own
            .iter()
            .filter_map(|address| address.as_str().parse().ok())
            .collect();
        let moved = match others.is_empty() {
            true => None,
            false => closed.find(&others),
        };
        for address in recorded.into_iter().chain(moved) {
            match self.listen(&mut guard, address).await {
                Err(NodeError::Listen { error, .. })
                    if error.kind() == io::ErrorKind::AddrNotAvailable => {}
                outcome => return outcome,
            }
        }
        // No address could be bound. Without remote members, stay on loopback until `add-node`.
        match others.is_empty() {
            true => Ok(()),
            false => Err(NodeError::NoAddress),
        }
    }

    /// Opens the port for a node that is about to be invited. Returns the new address, or `None` if
    /// there is nothing to open or the machine has no address.
    ///
    /// # Errors
    /// When the address cannot be listened on.
    pub(crate) async fn open(&self) -> Result<Option<SocketAddr>, NodeError> {
        let mut guard = self.closed.lock().await;
        let Some(address) = guard.as_ref().and_then(|closed| closed.find(&[])) else {
            return Ok(None);
        };
        self.listen(&mut guard, address).await?;
        Ok(Some(address))
    }

    async fn listen(&self, port: &mut Option<Closed>, at: SocketAddr) -> Result<(), NodeError> {
        let address = at.to_string();
        let listener = listen(&address).await?;
        if let Some(closed) = port.take() {
            // The server is gone only when the node stops.
            let _ = closed.server.send(Arc::from(listener));
        }
        tracing::info!(address, "the peer port is open to the network");
        *self.advertised.lock() = vec![address];
        Ok(())
    }
}

/// The addresses among `advertised` that other machines can dial.
fn remote(advertised: &[String]) -> Vec<Address> {
    let mut all = addresses(advertised);
    all.retain(|address| !address.is_loopback());
    all
}

/// A listener that accepts nothing until it gets a socket. The server owns it, so the socket closes
/// when the server stops.
struct LateListener(Shared<oneshot::Receiver<Arc<dyn Listener>>>);

impl Listener for LateListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async move {
            match self.0.clone().await {
                Ok(listener) => listener.accept().await,
                Err(_) => pending().await,
            }
        })
    }

    fn local_address(&self) -> String {
        match self.0.peek() {
            Some(Ok(listener)) => listener.local_address(),
            _ => String::new(),
        }
    }
}
