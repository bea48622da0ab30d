//! The addresses at which the other members reach this node.
//!
//! Usually the configuration names them. A node with [`NodeConfig::find_address`] listens on
//! loopback alone until it invites a node or joins one on another machine. Then it opens a second
//! listener at an address of the network. The member table records that address, so the next start
//! opens it again. When the machine loses that address, the listener moves to the new one.

use std::future::pending;
use std::io;
use std::net::SocketAddr;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::ids::NodeId;
use crate::membership::{Address, MemberView, addresses};
use crate::node::config::{FindAddress, NodeConfig};
use crate::node::error::NodeError;
use crate::node::listen::listen;
use crate::runtime::{self, BoxFuture, Listener, Stream};

/// This node's peer addresses, and the means to open one on the network.
pub(crate) struct PeerPort {
    advertised: Mutex<Vec<String>>,
    /// `None` if the configuration names the addresses.
    network: Option<tokio::sync::Mutex<NetworkPort>>,
}

/// The port at an address that the node finds itself.
struct NetworkPort {
    find_address: FindAddress,
    number: u16,
    /// `None` until the port is opened.
    open_at: Option<SocketAddr>,
    server: mpsc::Sender<Box<dyn Listener>>,
}

impl NetworkPort {
    /// The address from which this machine reaches `others`. Their names may have to be resolved.
    async fn find(&self, others: Vec<Address>) -> Option<SocketAddr> {
        let find = self.find_address;
        let ip = runtime::blocking(move || find(&others)).await?;
        Some(SocketAddr::new(ip, self.number))
    }

    /// Whether the port is open at an address that the machine still has.
    async fn is_usable(&self) -> bool {
        let Some(open_at) = self.open_at else {
            return false;
        };
        let bound = runtime::listen(&SocketAddr::new(open_at.ip(), 0).to_string()).await;
        !bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    }
}

impl PeerPort {
    /// Creates the port. If the node finds its address itself, this also returns the listener that
    /// accepts connections of the network once the port is open.
    pub(crate) fn new(config: &NodeConfig) -> (Self, Option<Box<dyn Listener>>) {
        let configured = config.listen_peer.parse::<SocketAddr>().ok();
        let found = config.find_address.zip(configured);
        let parts = found.map(|(find_address, configured)| {
            let (server, opened) = mpsc::channel(1);
            let port = NetworkPort {
                find_address,
                open_at: None,
                number: configured.port(),
                server,
            };
            let listener: Box<dyn Listener> = Box::new(MovingListener(
                Sockets {
                    current: None,
                    opened,
                }
                .into(),
            ));
            (port.into(), listener)
        });
        let (network, listener) = parts.unzip();
        let port = Self {
            advertised: Mutex::new(config.advertise_peer.clone()),
            network,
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
        let Some(port) = &self.network else {
            return Ok(());
        };
        let mut port = port.lock().await;
        let row = view.members.get(&me);
        let mut own = row.map_or_else(Vec::new, |row| remote(&row.peer_addresses));
        // A join has put the address that it found into the configuration.
        own.extend(remote(&self.addresses()));
        if own.is_empty() {
            return Ok(());
        }
        let others = others(view, me);
        let recorded: Vec<SocketAddr> = own
            .iter()
            .filter_map(|address| address.as_str().parse().ok())
            .collect();
        let moved = match others.is_empty() {
            true => None,
            false => port.find(others.clone()).await,
        };
        for address in recorded.into_iter().chain(moved) {
            match self.listen(&mut port, address).await {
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
        let Some(port) = &self.network else {
            return Ok(None);
        };
        let mut port = port.lock().await;
        if port.is_usable().await {
            return Ok(None);
        }
        let Some(address) = port.find(Vec::new()).await else {
            return Ok(None);
        };
        self.listen(&mut port, address).await?;
        Ok(Some(address))
    }

    /// Whether the machine has lost the address at which the node has opened its port.
    pub(crate) async fn is_gone(&self) -> bool {
        let Some(port) = &self.network else {
            return false;
        };
        let port = port.lock().await;
        port.open_at.is_some() && !port.is_usable().await
    }

    /// Moves an open port to the address from which this machine reaches the other members now. A
    /// node without such members opens no port in a new network.
    pub(crate) async fn follow(&self, view: &MemberView, me: NodeId) {
        let others = others(view, me);
        let Some(port) = self.network.as_ref().filter(|_| !others.is_empty()) else {
            return;
        };
        let mut port = port.lock().await;
        if let Some(old) = port.open_at
            && let Some(new) = port.find(others).await.filter(|new| *new != old)
            && let Err(error) = self.listen(&mut port, new).await
        {
            tracing::debug!(%error, "the peer port cannot move; it is tried again");
        }
    }

    async fn listen(&self, port: &mut NetworkPort, at: SocketAddr) -> Result<(), NodeError> {
        let address = at.to_string();
        // The server is gone only when the node stops.
        let _ = port.server.send(listen(&address).await?).await;
        port.open_at = Some(at);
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

/// The addresses of the members on other machines.
fn others(view: &MemberView, me: NodeId) -> Vec<Address> {
    let rows = view.members.values().filter(|row| row.id != me.0);
    rows.flat_map(|row| remote(&row.peer_addresses)).collect()
}

/// A listener that accepts at the newest socket that it has got. The server owns it, so the socket
/// closes when the server stops.
struct MovingListener(tokio::sync::Mutex<Sockets>);

struct Sockets {
    current: Option<Box<dyn Listener>>,
    opened: mpsc::Receiver<Box<dyn Listener>>,
}

impl Listener for MovingListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async move {
            let Sockets { current, opened } = &mut *self.0.lock().await;
            loop {
                let accepted = match current {
                    Some(socket) => socket.accept(),
                    None => Box::pin(pending()),
                };
                let next = tokio::select! {
                    biased;
                    Some(next) = opened.recv() => next,
                    accepted = accepted => return accepted,
                };
                *current = Some(next);
            }
        })
    }

    /// Empty, because the address changes. [`PeerPort::addresses`] has it.
    fn local_address(&self) -> String {
        String::new()
    }
}
