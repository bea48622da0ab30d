//! The network between simulated machines, with its faults.
//!
//! The engines find machines and make connections. All that happens on a connection is our own
//! code, so that a fault means the same over both engines. Neither engine's network has the faults
//! that a distributed system has to survive. madsim refuses at once where a real network loses
//! packets, knows no half-closed or half-open connection, and never makes a writer wait. turmoil's
//! streams never go on after a loss, and a crash closes every connection.
//!
//! `rule` says as data what happens on which links. `connection` is the state that both ends of a
//! connection share, with the bytes on their way. `stream` is one end. `dhcp` has the addresses
//! that change.
//!
//! The promises of TCP are kept. Bytes arrive once and in order, or the stream breaks. A link that
//! is cut loses nothing: what was sent arrives in a burst when the link is back. TCP hides
//! duplicated and reordered packets, so these do not exist here.

mod connection;
mod dhcp;
mod rule;
mod stream;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use rand::rngs::SmallRng;

pub use self::dhcp::Dhcp;
pub use self::rule::{Effect, Hosts, Rule, RuleId, Rules, Verdict, bridge, groups, majority_ring};
pub use self::stream::LinkStream;

use self::connection::{Connection, Side, WakeAfter};
use crate::disk::Disk;
use crate::engine::Engine;
use crate::host::HostId;
use crate::seed::Seed;
use crate::trace::Trace;

/// The network of a world. All clones are the same network.
#[derive(Clone)]
pub struct Network {
    inner: Arc<Mutex<Inner>>,
    trace: Trace,
}

/// The dialling machine with the number of its end, and the machine and port that it dials.
type Addresses = ((HostId, u64), (HostId, u16));

struct Inner {
    dhcp: Dhcp,
    rules: Rules,
    rng: SmallRng,
    connections: BTreeMap<u64, Weak<Connection>>,
    /// Connections that only one end has asked for yet.
    half_made: BTreeMap<Addresses, Arc<Connection>>,
    next: u64,
    machines: BTreeMap<HostId, Disk>,
    /// Readers that wait until the rules change, by connection and side.
    blocked: BTreeMap<(u64, Side), Waker>,
    /// Diallers that wait until their link is open.
    dialling: Vec<Waker>,
    next_port: BTreeMap<HostId, u16>,
    carried: Carried,
}

/// How much was sent, since the world began or between two moments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Carried {
    /// The number of writes. Behind TLS this is the number of records.
    pub messages: u64,
    /// The number of bytes.
    pub bytes: u64,
}

impl std::ops::Sub for Carried {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            messages: self.messages - earlier.messages,
            bytes: self.bytes - earlier.bytes,
        }
    }
}

impl Network {
    /// A network without faults and without machines.
    #[must_use]
    pub fn new(seed: Seed, trace: Trace) -> Self {
        let inner = Inner {
            dhcp: Dhcp::default(),
            rules: Rules::default(),
            rng: seed.rng(),
            connections: BTreeMap::new(),
            half_made: BTreeMap::new(),
            next: 0,
            machines: BTreeMap::new(),
            blocked: BTreeMap::new(),
            dialling: Vec::new(),
            next_port: BTreeMap::new(),
            carried: Carried::default(),
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
            trace,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Takes all further draws from another seed.
    pub(crate) fn reseed(&self, seed: Seed) {
        self.lock().rng = seed.rng();
    }

    pub(crate) fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Plugs a machine in. Its disk says whether the machine has power.
    pub fn plug(&self, host: HostId, disk: Disk) {
        self.lock().machines.insert(host, disk);
    }

    /// The addresses that may change.
    pub fn dhcp(&self) -> MappedMutexGuard<'_, Dhcp> {
        MutexGuard::map(self.lock(), |inner| &mut inner.dhcp)
    }

    /// Lets the connections between two machines deliver nothing any more.
    pub fn silence(&self, one: HostId, other: HostId) {
        self.between(one, other).iter().for_each(|it| it.silence());
    }

    /// Adds rules.
    pub fn add(&self, rules: impl IntoIterator<Item = Rule>) -> Vec<RuleId> {
        let mut inner = self.lock();
        let ids = rules
            .into_iter()
            .map(|rule| inner.rules.add(rule))
            .collect();
        inner.wake_all();
        ids
    }

    /// Adds a rule that is no fault but the speed of a link.
    pub fn add_speed(&self, rule: Rule) {
        self.lock().rules.add_speed(rule);
    }

    /// How many messages or connections each effect has struck.
    #[must_use]
    pub fn struck(&self) -> BTreeMap<&'static str, u64> {
        self.lock().rules.struck().clone()
    }

    /// How much was sent so far.
    #[must_use]
    pub fn carried(&self) -> Carried {
        self.lock().carried
    }

    /// Removes rules.
    pub fn remove(&self, ids: &[RuleId]) {
        let mut inner = self.lock();
        ids.iter().for_each(|id| inner.rules.remove(*id));
        inner.wake_all();
    }

    /// Removes all faults. Connections that were reset or silenced stay so.
    pub fn heal(&self) {
        let mut inner = self.lock();
        inner.rules.heal();
        inner.wake_all();
    }

    /// Whether nothing passes from one machine to another.
    #[must_use]
    pub fn is_blocked(&self, from: HostId, to: HostId) -> bool {
        self.lock().rules.is_blocked(from, to)
    }

    /// Resets the connections between two machines, so that both ends learn it. Returns how many
    /// there were.
    pub fn reset(&self, one: HostId, other: HostId, now: Duration) -> usize {
        let connections = self.between(one, other);
        connections
            .iter()
            .for_each(|connection| connection.reset(now));
        connections.len()
    }

    /// Makes the connections between two machines half open: `forgetful` loses them, and the other
    /// machine is not notified. Returns the number of connections.
    pub fn half_open(&self, forgetful: HostId, other: HostId, now: Duration) -> usize {
        let connections = self.between(forgetful, other);
        for connection in &connections {
            connection
                .sides_on(forgetful)
                .for_each(|side| connection.half_open(side, now));
        }
        connections.len()
    }

    /// Silences the connections of a machine that has lost its power.
    pub fn power_lost(&self, host: HostId) {
        self.for_each_end(host, Connection::lose);
        self.forget_half_made(host);
    }

    /// Forgets connections whose other end will never be made.
    fn forget_half_made(&self, host: HostId) {
        self.lock()
            .half_made
            .retain(|(dialler, acceptor), _| dialler.0 != host && acceptor.0 != host);
    }

    /// A machine has its power again. It resets peers that still send to its former process.
    pub fn power_back(&self, host: HostId, now: Duration) {
        self.for_each_end(host, |connection, side| connection.respond(side, now));
    }

    /// Closes the connections of a machine whose process has ended, as its kernel does.
    pub fn process_ended(&self, host: HostId, now: Duration) {
        self.for_each_end(host, |connection, side| {
            connection.close(side, now, Duration::ZERO);
        });
        self.forget_half_made(host);
    }

    fn connections(&self) -> Vec<Arc<Connection>> {
        let mut inner = self.lock();
        inner
            .connections
            .retain(|_, connection| connection.strong_count() > 0);
        inner
            .connections
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    fn of(&self, host: HostId) -> Vec<Arc<Connection>> {
        let mut connections = self.connections();
        connections.retain(|connection| connection.sides_on(host).next().is_some());
        connections
    }

    /// Acts on each end of a connection that is on this machine.
    fn for_each_end(&self, host: HostId, act: impl Fn(&Connection, Side)) {
        for connection in self.of(host) {
            for side in connection.sides_on(host) {
                act(&connection, side);
            }
        }
    }

    fn between(&self, one: HostId, other: HostId) -> Vec<Arc<Connection>> {
        let mut connections = self.of(one);
        connections.retain(|connection| connection.sides_on(other).next().is_some());
        connections
    }

    fn is_dark(&self, host: HostId) -> bool {
        self.lock().is_dark(host)
    }

    /// Whether nothing reaches `side` now.
    fn is_deaf(&self, connection: &Connection, side: Side) -> bool {
        self.is_blocked(connection.host(side.peer()), connection.host(side))
    }

    /// Whether nothing reaches `side` now. If so, `waker` is called when the rules change.
    fn is_closed_to(&self, connection: &Connection, side: Side, waker: &Waker) -> bool {
        let (from, to) = connection.link_from(side.peer());
        let mut inner = self.lock();
        if inner.rules.is_forgotten(from, to) {
            connection.silence();
        }
        let blocked = inner.rules.is_blocked(from, to);
        if blocked {
            inner.blocked.insert((connection.id(), side), waker.clone());
        }
        blocked
    }

    fn write(
        &self,
        connection: &Connection,
        side: Side,
        bytes: &[u8],
        now: Duration,
        wake_after: WakeAfter,
    ) {
        let (from, to) = connection.link_from(side);
        let mut inner = self.lock();
        inner.carried.messages += 1;
        inner.carried.bytes += bytes.len() as u64;
        if inner.rules.is_forgotten(from, to) {
            connection.silence();
        }
        let Inner { rules, rng, .. } = &mut *inner;
        let verdict = rules.verdict(from, to, rng);
        let reachable = !rules.is_blocked(from, to) && !rules.is_blocked(to, from);
        let responds = reachable && !inner.is_dark(to);
        drop(inner);
        connection.write(side, bytes, now, verdict, responds, wake_after);
    }

    fn shut(&self, connection: &Connection, side: Side, now: Duration) {
        let (from, to) = connection.link_from(side);
        connection.shut(side, now, self.delay(from, to));
    }

    fn closed(&self, connection: &Connection, side: Side, now: Duration) {
        let host = connection.host(side);
        if self.is_dark(host) {
            connection.lose(side);
        } else {
            connection.close(side, now, self.delay(host, connection.host(side.peer())));
        }
    }

    fn delay(&self, from: HostId, to: HostId) -> Duration {
        let mut inner = self.lock();
        let Inner { rules, rng, .. } = &mut *inner;
        match rules.verdict(from, to, rng) {
            Verdict::Passes { delay, .. } => delay,
            Verdict::GivenUp => Duration::from_secs(1),
        }
    }

    /// The connection between these addresses. The first end that asks makes it.
    fn connection(&self, addresses: Addresses) -> Arc<Connection> {
        let mut inner = self.lock();
        if let Some(connection) = inner.half_made.remove(&addresses) {
            return connection;
        }
        inner.next += 1;
        let id = inner.next;
        let connection = Arc::new(Connection::new(id, addresses.0.0, addresses.1.0));
        inner.connections.insert(id, Arc::downgrade(&connection));
        inner.half_made.insert(addresses, Arc::clone(&connection));
        connection
    }

    /// A port of `host` that was not given out before.
    pub(crate) fn free_port(&self, host: HostId) -> u16 {
        let mut inner = self.lock();
        let port = inner.next_port.entry(host).or_insert(30_000);
        *port += 1;
        *port
    }

    /// Waits while the link between two machines is cut or the other machine has no power, as TCP
    /// retries a connect. Fails if a rule refuses connections.
    async fn await_way(&self, from: HostId, to: HostId) -> io::Result<()> {
        poll_fn(|context| {
            let mut inner = self.lock();
            if inner.rules.refuses(from, to) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()));
            }
            let dark = inner
                .machines
                .get(&to)
                .is_none_or(|disk| !disk.is_powered());
            if dark || inner.rules.is_blocked(from, to) || inner.rules.is_blocked(to, from) {
                inner.dialling.push(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Connects a machine to a port of another one.
    pub(crate) async fn connect<E: Engine>(
        &self,
        from: HostId,
        to: HostId,
        port: u16,
    ) -> io::Result<LinkStream<E::Socket, E>> {
        self.await_way(from, to).await?;
        let round_trip = self.delay(from, to) + self.delay(to, from);
        if !round_trip.is_zero() {
            E::wait(round_trip).await;
            self.await_way(from, to).await?;
        }
        let (socket, number) = E::connect(to, port).await?;
        let connection = self.connection(((from, number), (to, port)));
        Ok(LinkStream::new(
            socket,
            self.clone(),
            connection,
            Side::Dialler,
        ))
    }

    /// The next connection to a port of a machine, and its dialler.
    pub(crate) async fn accept<E: Engine>(
        &self,
        host: HostId,
        port: u16,
        acceptor: &E::Acceptor,
    ) -> io::Result<(LinkStream<E::Socket, E>, (HostId, u64))> {
        let (socket, from) = E::accept(acceptor).await?;
        let connection = self.connection((from, (host, port)));
        Ok((
            LinkStream::new(socket, self.clone(), connection, Side::Acceptor),
            from,
        ))
    }

    /// Wakes all that wait for a machine to come back.
    pub(crate) fn machine_changed(&self) {
        self.lock().wake_all();
    }
}

impl Inner {
    fn is_dark(&self, host: HostId) -> bool {
        let disk = self.machines.get(&host);
        disk.is_some_and(|disk| !disk.is_powered())
    }

    fn wake_all(&mut self) {
        for waker in std::mem::take(&mut self.blocked)
            .into_values()
            .chain(std::mem::take(&mut self.dialling))
        {
            waker.wake();
        }
    }
}
