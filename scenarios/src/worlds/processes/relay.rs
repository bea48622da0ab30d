//! A relay of the connections between nodes, which delays their bytes.
//!
//! Each node has an alias, which is an address of the sandbox. A node advertises its alias. The
//! relay accepts there, and connects to the node from the alias of the caller. So each packet still
//! names both nodes, and the filter can cut a relayed link in one direction.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{select, try_join};
use parking_lot::Mutex;
use quorate::runtime;
use quorate_sim::host::HostId;
use quorate_sim::net::{Rule, RuleId, Rules, Verdict};
use quorate_sim::seed::Seed;
use rand::rngs::SmallRng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

use super::network::PEER_PORT;

/// The most bytes of one read.
const CHUNK_BYTES: usize = 16 << 10;
/// The most reads that are on their way in one direction of a connection.
const CHUNKS_IN_FLIGHT: usize = 256;

/// A handle on the relay. The rules mean what they mean in a simulation.
#[derive(Clone)]
pub(super) struct Relay(Arc<Mutex<(Rules, SmallRng)>>);

/// The address of the sandbox that stands for a node.
pub(super) fn alias(host: HostId) -> String {
    format!("10.0.1.{}", host.number())
}

/// The node of an address or of an alias.
fn host_of(address: SocketAddr) -> HostId {
    match address.ip() {
        IpAddr::V4(ip) => HostId::new(ip.octets()[3].into()),
        IpAddr::V6(_) => unreachable!("the relay listens on IPv4 alone"),
    }
}

impl Relay {
    pub(super) fn start(seed: Seed) -> Result<Self, String> {
        let listen = || -> io::Result<TcpListener> {
            let socket = TcpSocket::new_v4()?;
            socket.bind(([0, 0, 0, 0], PEER_PORT).into())?;
            socket.listen(128)
        };
        let listener = listen().map_err(|error| format!("the relay cannot listen: {error}"))?;
        let state = (Rules::default(), seed.labelled("relay").rng());
        let relay = Self(Arc::new(Mutex::new(state)));
        tokio::spawn(relay.clone().serve(listener));
        Ok(relay)
    }

    pub(super) fn add(&self, rule: Rule) -> RuleId {
        self.0.lock().0.add(rule)
    }

    pub(super) fn remove(&self, number: RuleId) {
        self.0.lock().0.remove(number);
    }

    /// How many reads each effect has struck.
    pub(super) fn struck(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().0.struck().clone().into_iter().collect()
    }

    async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(self.clone().carry(stream))),
                Err(_) => runtime::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Carries a connection until one side ends it.
    async fn carry(self, mut caller: TcpStream) -> io::Result<()> {
        let (from, to) = (host_of(caller.peer_addr()?), host_of(caller.local_addr()?));
        let address = |ip: String, port| match ip.parse() {
            Ok(ip) => Ok(SocketAddr::new(ip, port)),
            Err(error) => Err(io::Error::other(error)),
        };
        let socket = TcpSocket::new_v4()?;
        socket.bind(address(alias(from), 0)?)?;
        let mut callee = socket.connect(address(to.ip(), PEER_PORT)?).await?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;
        let ((requests, to_caller), (responses, to_callee)) = (caller.split(), callee.split());
        let forth = Box::pin(self.pump(from, to, requests, to_callee));
        let back = Box::pin(self.pump(to, from, responses, to_caller));
        select(forth, back).await.factor_first().0
    }

    /// Copies one direction. Reading goes on while earlier bytes wait, so delays do not add up.
    async fn pump(
        &self,
        from: HostId,
        to: HostId,
        mut source: ReadHalf<'_>,
        mut sink: WriteHalf<'_>,
    ) -> io::Result<()> {
        let (sender, mut receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let read = async move {
            let (mut buffer, mut due) = (vec![0; CHUNK_BYTES], runtime::now());
            while let length @ 1.. = source.read(&mut buffer).await? {
                let (delay, transmission) = self.times(from, to, length);
                due = due.max(runtime::now() + delay) + transmission;
                let _ = sender.send((due, buffer[..length].to_vec())).await;
            }
            Ok(())
        };
        let write = async move {
            while let Some((due, bytes)) = receiver.recv().await {
                if due > runtime::now() {
                    runtime::sleep(due - runtime::now()).await;
                }
                sink.write_all(&bytes).await?;
            }
            Ok(())
        };
        try_join(read, write).await.map(drop)
    }

    /// The delay of so many bytes, and the time for which they occupy the connection.
    fn times(&self, from: HostId, to: HostId, bytes: usize) -> (Duration, Duration) {
        let (rules, rng) = &mut *self.0.lock();
        let Verdict::Passes {
            delay,
            bytes_per_second,
        } = rules.verdict(from, to, rng)
        else {
            unreachable!("only a loss gives a connection up, and losses are the filter's")
        };
        let seconds = bytes_per_second.map_or(0.0, |rate| bytes as f64 / rate as f64);
        (delay, Duration::from_secs_f64(seconds))
    }
}
