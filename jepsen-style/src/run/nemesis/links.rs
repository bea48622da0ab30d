//! Links between real processes of this machine, which can be cut: [`Links`].
//!
//! Each node has a relay, an address that passes connections on to the node. The nodes must know
//! each other by these addresses, so that all of their messages pass a relay. No rights are needed,
//! and no other process of the machine notices anything.
//!
//! A relay sees where a connection goes, and has to find out where it comes from. Linux tells which
//! process has the other end of a connection. Connections of other processes than the nodes are
//! those of clients, and are never cut.
//!
//! A cut link loses nothing. Messages wait until the link is back and then arrive in a burst, as
//! they do over TCP.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::fault::Shape;
use super::group::members;

/// The connections of this machine, as Linux lists them.
const CONNECTIONS: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// A direction of a link: the sender and the receiver, counted from 0.
type Way = (usize, usize);

/// Relays in front of nodes. They work until this is dropped.
///
/// ```no_run
/// use std::process::Command;
/// use quorate_jepsen_style::run::nemesis::{Fault, Links, Processes, Shape, Target};
///
/// let addresses = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"];
/// let links = Links::to(addresses.map(|address| address.parse().unwrap())).unwrap();
/// let peers: Vec<String> = links.relays().iter().map(ToString::to_string).collect();
/// let nodes = addresses.map(|address| {
///     let mut node = Command::new("my-store");
///     node.args(["--listen", address, "--peers", &peers.join(",")]);
///     node
/// });
/// let nodes = Processes::linked(nodes, links).unwrap();
/// nodes.inject(&Fault::Partition(Shape::Split, Target::One)).unwrap();
/// nodes.inject(&Fault::HealNetwork).unwrap();
/// ```
#[derive(Debug)]
pub struct Links {
    relays: Vec<SocketAddr>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The process of each node that runs.
    processes: Vec<Option<u32>>,
    /// Nothing passes on these ways.
    cut: BTreeSet<Way>,
    /// How many pieces of data wait for their way.
    waiting: usize,
    is_over: bool,
}

impl Links {
    /// Opens a relay for each node. `addresses` are those on which the nodes listen.
    ///
    /// # Errors
    /// When no port is free, or with [`io::ErrorKind::Unsupported`] on a system that does not tell
    /// which process has made a connection.
    pub fn to(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<Self> {
        if !Path::new(CONNECTIONS[0]).exists() {
            let problem = "links can only be cut on Linux, which tells who has made a connection";
            return Err(io::Error::new(io::ErrorKind::Unsupported, problem));
        }
        let mut links = Self {
            relays: Vec::new(),
            shared: Arc::default(),
        };
        for (node, address) in addresses.into_iter().enumerate() {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            links.relays.push(listener.local_addr()?);
            links.shared.lock().processes.push(None);
            let shared = Arc::clone(&links.shared);
            spawn(move || shared.relay(&listener, node, address));
        }
        Ok(links)
    }

    /// The addresses by which the nodes have to know each other.
    #[must_use]
    pub fn relays(&self) -> &[SocketAddr] {
        &self.relays
    }

    /// Cuts links around the nodes `chosen`, which count from 0. Links that were cut before work
    /// again.
    pub(super) fn cut(&self, shape: Shape, chosen: &[usize]) {
        let mut state = self.shared.lock();
        state.cut = ways(shape, chosen, state.processes.len());
    }

    /// Mends all links.
    pub(super) fn heal(&self) {
        self.shared.lock().cut.clear();
        self.shared.changed.notify_all();
    }

    /// The ways that are cut, in words: `n1 | n3` for both directions, `n1 → n3` for one.
    pub(super) fn in_words(&self) -> String {
        let cut = &self.shared.lock().cut;
        let shown = cut.iter().filter_map(|(from, to)| {
            let is_both = cut.contains(&(*to, *from));
            let sign = if is_both { '|' } else { '→' };
            (!is_both || from < to).then(|| format!("n{} {sign} n{}", from + 1, to + 1))
        });
        shown.collect::<Vec<_>>().join(", ")
    }

    /// Starts a process for a node with `spawn`, which returns its number. No relay asks for the
    /// sender of a connection meanwhile.
    pub(super) fn starting<T>(
        &self,
        node: usize,
        spawn: impl FnOnce() -> io::Result<(T, u32)>,
    ) -> io::Result<T> {
        let mut state = self.shared.lock();
        let (process, number) = spawn()?;
        state.processes[node] = Some(number);
        Ok(process)
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.shared.lock().is_over = true;
        self.shared.changed.notify_all();
        // A relay that waits for a connection gets one and sees that it is over.
        for relay in &self.relays {
            let _ = TcpStream::connect(relay);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Passes connections on to the node at `address`.
    fn relay(self: &Arc<Self>, listener: &TcpListener, node: usize, address: SocketAddr) {
        for connection in listener.incoming() {
            if self.lock().is_over {
                return;
            }
            let Ok(connection) = connection else { continue };
            let shared = Arc::clone(self);
            spawn(move || shared.connect(&connection, node, address));
        }
    }

    /// Connects to the node, and passes everything on in both directions.
    fn connect(self: &Arc<Self>, dialler: &TcpStream, node: usize, address: SocketAddr) {
        let sender = self.sender(dialler);
        let (there, back) = (
            sender.map(|sender| (sender, node)),
            sender.map(|sender| (node, sender)),
        );
        // Both ways have to be open before there is a connection.
        self.wait(there);
        self.wait(back);
        let Ok(acceptor) = TcpStream::connect(address) else {
            return;
        };
        let _ = (dialler.set_nodelay(true), acceptor.set_nodelay(true));
        let (Ok(from), Ok(to)) = (acceptor.try_clone(), dialler.try_clone()) else {
            return;
        };
        let shared = Arc::clone(self);
        spawn(move || shared.pass(back, &from, &to));
        self.pass(there, dialler, &acceptor);
    }

    /// The node whose process has made a connection; `None` for a client.
    fn sender(&self, connection: &TcpStream) -> Option<usize> {
        let (port, relay) = (
            connection.peer_addr().ok()?.port(),
            connection.local_addr().ok()?.port(),
        );
        let state = self.lock();
        let socket = socket(port, relay)?;
        let has_socket = |process: &Option<u32>| process.is_some_and(|one| owns(one, &socket));
        let group_has_socket = |group: &Option<u32>| {
            group.is_some_and(|group| members(group).any(|one| owns(one, &socket)))
        };
        let nodes = || state.processes.iter();
        nodes()
            .position(has_socket)
            .or_else(|| nodes().position(group_has_socket))
    }

    /// Passes data on until one end closes.
    fn pass(&self, way: Option<Way>, mut from: &TcpStream, mut to: &TcpStream) {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let read = from.read(&mut buffer);
            self.wait(way);
            let written = match read {
                Ok(length) if length > 0 => to.write_all(&buffer[..length]),
                _ => break,
            };
            if written.is_err() {
                let _ = from.shutdown(Shutdown::Both);
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    }

    /// Waits while a way is cut.
    fn wait(&self, way: Option<Way>) {
        let Some(way) = way else { return };
        let mut state = self.lock();
        state.waiting += 1;
        let is_cut = |state: &mut State| state.cut.contains(&way) && !state.is_over;
        self.changed.wait_while(&mut state, is_cut);
        state.waiting -= 1;
    }
}

/// The ways that a partition of this shape cuts between `count` nodes.
fn ways(shape: Shape, chosen: &[usize], count: usize) -> BTreeSet<Way> {
    let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
    let is_in = |node: usize| chosen.contains(&node);
    // The number of steps between two nodes in a circle.
    let steps = |from: usize, to: usize| from.abs_diff(to).min(count - from.abs_diff(to));
    let bridge = chosen.first().copied().unwrap_or(0);
    // The half of a node, if all but the bridge are split into two.
    let half = |node: usize| (node + count - bridge) % count > count / 2;
    let is_cut = |from: usize, to: usize| match shape {
        Shape::Split => is_in(from) != is_in(to),
        Shape::Mute => is_in(from) && !is_in(to),
        Shape::Deaf => !is_in(from) && is_in(to),
        // With three nodes only the ends of a line have no link.
        Shape::Ring if count == 3 => from.abs_diff(to) == 2,
        Shape::Ring => steps(from, to) > (count / 2).div_ceil(2),
        Shape::Bridge => from != bridge && to != bridge && half(from) != half(to),
    };
    pairs.filter(|(from, to)| is_cut(*from, *to)).collect()
}

/// The number of the socket that is connected from `port` to the port `relay` of this machine.
fn socket(port: u16, relay: u16) -> Option<String> {
    let ends = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let mut end = || {
            let (_, port) = fields.next()?.rsplit_once(':')?;
            u16::from_str_radix(port, 16).ok()
        };
        Some((end()?, end()?))
    };
    CONNECTIONS.iter().find_map(|list| {
        #[expect(clippy::disallowed_methods, reason = "the system responds in a file")]
        let list = std::fs::read_to_string(list).ok()?;
        let mut lines = list.lines().skip(1);
        let line = lines.find(|line| ends(line) == Some((port, relay)))?;
        let number = line.split_whitespace().nth(9)?;
        Some(format!("socket:[{number}]"))
    })
}

/// Whether a process has this socket.
fn owns(process: u32, socket: &str) -> bool {
    #[expect(clippy::disallowed_methods, reason = "the system responds in a folder")]
    let files = std::fs::read_dir(format!("/proc/{process}/fd"));
    let mut files = files.into_iter().flatten().flatten();
    files.any(|file| std::fs::read_link(file.path()).is_ok_and(|link| link == Path::new(socket)))
}

fn spawn(task: impl FnOnce() + Send + 'static) {
    #[expect(
        clippy::disallowed_methods,
        reason = "these are real connections, and no simulation has them"
    )]
    std::thread::spawn(task);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row for each sender, with an `x` for each node that it reaches.
    fn picture(shape: Shape, chosen: &[usize], count: usize) -> Vec<String> {
        let cut = ways(shape, chosen, count);
        let row = |from| {
            let reaches = (0..count).map(|to| if cut.contains(&(from, to)) { '.' } else { 'x' });
            reaches.collect()
        };
        (0..count).map(row).collect()
    }

    #[test]
    fn shapes_cut_what_their_names_say() {
        assert_eq!(picture(Shape::Split, &[0], 3), ["x..", ".xx", ".xx"]);
        assert_eq!(picture(Shape::Mute, &[1], 3), ["xxx", ".x.", "xxx"]);
        assert_eq!(picture(Shape::Deaf, &[1], 3), ["x.x", "xxx", "x.x"]);
        assert_eq!(picture(Shape::Bridge, &[1], 3), ["xx.", "xxx", ".xx"]);
        let halves = ["xxx..", "xxx..", "xxxxx", "..xxx", "..xxx"];
        assert_eq!(picture(Shape::Bridge, &[2], 5), halves);
        assert_eq!(picture(Shape::Ring, &[], 3), ["xx.", "xxx", ".xx"]);
        for count in [4, 5, 7, 9] {
            let rows = picture(Shape::Ring, &[], count);
            let reached = |row: &String| row.matches('x').count();
            assert!(
                rows.iter()
                    .all(|row| (count / 2 + 1..count).contains(&reached(row)))
            );
            assert_eq!(
                rows.iter().collect::<BTreeSet<_>>().len(),
                count,
                "{rows:?}"
            );
        }
    }

    /// This process plays the first node and dials the second.
    #[test]
    fn what_is_sent_over_a_cut_link_arrives_when_it_is_mended() {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addresses = [node.local_addr().unwrap(); 2];
        let links = Links::to(addresses).unwrap();
        let started = links.starting(0, || Ok(((), std::process::id())));
        started.unwrap();
        let mut sender = TcpStream::connect(links.relays()[1]).unwrap();
        let (mut receiver, _) = node.accept().unwrap();
        let mut letter = [0];
        sender.write_all(b"a").unwrap();
        receiver.read_exact(&mut letter).unwrap();
        links.cut(Shape::Mute, &[0]);
        assert_eq!(links.in_words(), "n1 → n2");
        sender.write_all(b"b").unwrap();
        while links.shared.lock().waiting == 0 {
            std::thread::yield_now();
        }
        receiver.set_nonblocking(true).unwrap();
        let nothing = receiver.read(&mut letter).unwrap_err();
        assert_eq!(nothing.kind(), io::ErrorKind::WouldBlock);
        receiver.set_nonblocking(false).unwrap();
        // The other direction works.
        receiver.write_all(b"c").unwrap();
        sender.read_exact(&mut letter).unwrap();
        assert_eq!(&letter, b"c");
        links.heal();
        receiver.read_exact(&mut letter).unwrap();
        assert_eq!(&letter, b"b");
    }

    #[test]
    fn clients_reach_a_node_that_is_cut_off() {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let links = Links::to([node.local_addr().unwrap(); 2]).unwrap();
        links.cut(Shape::Split, &[1]);
        let mut client = TcpStream::connect(links.relays()[1]).unwrap();
        client.write_all(b"a").unwrap();
        let mut letter = [0];
        node.accept().unwrap().0.read_exact(&mut letter).unwrap();
        assert_eq!(&letter, b"a");
    }
}
