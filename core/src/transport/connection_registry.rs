//! The open connections of a listener: unfinished handshakes, strangers, and all others.
//!
//! A newcomer is not refused because others have taken all room. A connection is cut instead: the
//! oldest one of the holder that has the most. The holder of a connection is its member or its
//! user, and otherwise the address that it comes from. A listener can also let the newcomer
//! wait, while it [asks](ConnectionRegistry::ask_for_room) other connections to end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::handler::Owner;
use super::{Holder, ServerOptions};
use crate::runtime::Instant;

/// Rate limit for log lines about rejected handshakes: a burst of 20, then one a second. Without it
/// a stranger could fill the disk.
const MOST_LINES: u32 = 20;
const LINE_EARNED_IN: Duration = Duration::from_secs(1);
/// A node that was removed dials for as long as it runs. A rejection for the same reason from the
/// same machine is not logged again for this long.
const SAME_AGAIN: Duration = Duration::from_secs(3_600);
/// The most machines and reasons that are remembered for that.
const MOST_REASONS: usize = 64;

/// Connections without an owner may fill one part in this many of a full listener. Within that part
/// they are safe, so that a newcomer has time to show who it is.
const NEWCOMERS_PART: usize = 8;

/// How long a connection that was asked for its room may stay without a request, and with one.
/// A client in use sends a request meanwhile, and the response tells it that the connection ends.
const IDLE_GRACE: Duration = Duration::from_secs(1);
const BUSY_GRACE: Duration = Duration::from_secs(120);

/// How a connection has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// With a GOAWAY. Requests in progress may finish within a time limit.
    Drain,
    /// At once.
    Cut,
}

/// The open connections of one listener, by number.
#[derive(Debug)]
pub(super) struct ConnectionRegistry {
    most_handshakes: usize,
    most_per_member: usize,
    most_strangers: usize,
    connections: Mutex<Connections>,
}

#[derive(Debug, Default)]
struct Connections {
    open: BTreeMap<u64, Open>,
    /// Connections whose handshake is not finished. Numbers grow, so the oldest is first.
    handshakes: BTreeSet<u64>,
    strangers: BTreeSet<u64>,
    refused: RefusalLog,
}

/// An open connection.
#[derive(Debug)]
struct Open {
    /// Tells the connection to end. Each has its own sender, because every connection would lock
    /// and poll a shared signal at every request.
    stop: oneshot::Sender<Ending>,
    address: Holder,
    owner: Owner,
    /// The connection and each of its requests in progress have a strong reference.
    activity: Weak<AtomicU64>,
    /// When the connection was asked for its room.
    asked: Option<Instant>,
}

/// The rate limiter for log lines about rejected handshakes.
#[derive(Debug, Default)]
struct RefusalLog {
    /// The tokens of the rate limit that are used up.
    lines: u32,
    /// The start of the current interval.
    since: Option<Instant>,
    /// Rejections since the last line that were not logged.
    unlogged: u64,
    /// When a machine was last named with a reason in the log.
    reasons: BTreeMap<String, Instant>,
}

impl RefusalLog {
    /// Whether this reason was logged recently. If not, it counts as logged from now on.
    fn was_logged(&mut self, reason: String, now: Instant) -> bool {
        self.reasons.retain(|_, logged| now - *logged < SAME_AGAIN);
        if self.reasons.contains_key(&reason) {
            return true;
        }
        if self.reasons.len() < MOST_REASONS {
            self.reasons.insert(reason, now);
        }
        false
    }
}

impl Open {
    fn holder(&self) -> &Holder {
        self.owner.get().unwrap_or(&self.address)
    }
}

impl Connections {
    fn end(&mut self, number: u64, ending: Ending) {
        self.handshakes.remove(&number);
        self.strangers.remove(&number);
        if let Some(open) = self.open.remove(&number) {
            // A connection that has just ended has no receiver.
            let _ = open.stop.send(ending);
        }
    }

    /// Among these connections, the oldest one of the holder that has the most.
    fn greediest<'a>(&self, numbers: impl IntoIterator<Item = &'a u64>) -> Option<u64> {
        let mut holders = BTreeMap::new();
        for number in numbers {
            let holder = self.open.get(number)?.holder();
            holders.entry(holder).or_insert((0, Reverse(*number))).0 += 1_usize;
        }
        holders.into_values().max().map(|(_, oldest)| oldest.0)
    }

    fn cut(&mut self, number: Option<u64>) {
        if let Some(number) = number {
            self.end(number, Ending::Cut);
        }
    }
}

impl ConnectionRegistry {
    /// Creates a registry with the limits of a listener.
    pub(super) fn new(options: &ServerOptions) -> Self {
        Self {
            most_handshakes: options.max_handshakes as usize,
            most_per_member: options.max_connections_per_member as usize,
            most_strangers: options.strangers.max_connections as usize,
            connections: Mutex::default(),
        }
    }

    /// Registers a connection from `address`. The returned receiver completes when the connection
    /// should end. When there are too many unfinished handshakes, one of them is cut: an honest
    /// handshake takes a moment, so the oldest is most likely an idle one.
    pub(super) fn enter(&self, number: u64, address: Holder) -> oneshot::Receiver<Ending> {
        let mut connections = self.connections.lock();
        if connections.handshakes.len() >= self.most_handshakes {
            let greediest = connections.greediest(&connections.handshakes);
            connections.cut(greediest);
        }
        let (sender, stop) = oneshot::channel();
        let open = Open {
            stop: sender,
            address,
            owner: Owner::default(),
            activity: Weak::new(),
            asked: None,
        };
        connections.open.insert(number, open);
        connections.handshakes.insert(number);
        stop
    }

    /// Cuts a connection of a full listener for a newcomer from `address`. Returns false if the
    /// newcomer would only replace a client of its own machine.
    pub(super) fn make_room(&self, address: &Holder) -> bool {
        let mut connections = self.connections.lock();
        let open = connections.open.iter();
        let (unowned, owned): (Vec<_>, Vec<_>) = open.partition(|(_, it)| it.owner.get().is_none());
        let greediest = |among: &[(&u64, &Open)]| {
            connections.greediest(among.iter().map(|(number, _)| *number))
        };
        let is_other = |number: &u64| connections.open[number].holder() != address;
        let is_crowded = unowned.len() > connections.open.len() / NEWCOMERS_PART;
        let victim = greediest(&owned).filter(|it| !is_crowded && is_other(it));
        let victim = victim.or_else(|| greediest(&unowned));
        connections.cut(victim);
        victim.is_some()
    }

    /// Asks some more connections of a full listener to end: those without an owner first, and then
    /// the oldest of the holder that has the most. Ends those whose time of grace is over.
    pub(super) fn ask_for_room(&self, now: Instant) {
        let mut connections = self.connections.lock();
        let (mut counts, mut unasked, mut overdue) = (BTreeMap::new(), Vec::new(), Vec::new());
        let part = connections.open.len().div_ceil(NEWCOMERS_PART);
        for (number, open) in connections.open.iter_mut().rev() {
            let is_owned = open.owner.get().is_some();
            let is_busy = is_owned && open.activity.strong_count() > 1;
            let grace = if is_busy { BUSY_GRACE } else { IDLE_GRACE };
            let newer = counts.entry(open.holder().clone()).or_insert(0_usize);
            *newer += 1;
            match open.asked {
                Some(asked) => overdue.extend((now.since(asked) >= grace).then_some(*number)),
                None => unasked.push(((is_owned, Reverse(*newer)), open)),
            }
        }
        unasked.sort_by_key(|(rank, _)| *rank);
        for (_, open) in unasked.into_iter().take(part) {
            open.asked = Some(now);
        }
        for number in overdue {
            connections.end(number, Ending::Drain);
        }
    }

    /// Whether a connection should end after its next response.
    pub(super) fn is_asked(&self, number: u64) -> bool {
        self.connections
            .lock()
            .open
            .get(&number)
            .is_some_and(|open| open.asked.is_some())
    }

    /// Lets the registry see whether a connection has a request in progress.
    pub(super) fn watch(&self, number: u64, activity: Weak<AtomicU64>) {
        if let Some(open) = self.connections.lock().open.get_mut(&number) {
            open.activity = activity;
        }
    }

    /// Notes that a connection has finished its handshake. Ends the oldest connection of a member
    /// that has too many.
    pub(super) fn finish_handshake(&self, number: u64, owner: &Owner) {
        let mut connections = self.connections.lock();
        connections.handshakes.remove(&number);
        if let Some(open) = connections.open.get_mut(&number) {
            open.owner = Owner::clone(owner);
        }
        let Some(member) = owner.get() else { return };
        let its = connections
            .open
            .iter()
            .filter(|(_, it)| it.holder() == member);
        let its: Vec<_> = its.map(|(number, _)| *number).collect();
        if its.len() > self.most_per_member {
            connections.end(its[0], Ending::Drain);
        }
    }

    /// Notes that a connection is a stranger's. Cuts one such connection if there are too many.
    pub(super) fn add_stranger(&self, number: u64) {
        let mut connections = self.connections.lock();
        if connections.open.contains_key(&number) {
            connections.strangers.insert(number);
        }
        if connections.strangers.len() > self.most_strangers {
            let greediest = connections.greediest(&connections.strangers);
            connections.cut(greediest);
        }
    }

    /// Removes a connection that has ended.
    pub(super) fn leave(&self, number: u64) {
        self.connections.lock().end(number, Ending::Cut);
    }

    /// Counts a handshake with the machine `remote` that was rejected for a reason. Returns none
    /// when it should not be logged, and otherwise the number of rejections that were not logged
    /// before it.
    pub(super) fn refused(&self, remote: &str, reason: &str, now: Instant) -> Option<u64> {
        let mut connections = self.connections.lock();
        let refused = &mut connections.refused;
        let since = *refused.since.get_or_insert(now);
        let earned = now.since(since).as_secs() / LINE_EARNED_IN.as_secs();
        if earned > 0 {
            let earned = u32::try_from(earned).unwrap_or(u32::MAX);
            refused.lines = refused.lines.saturating_sub(earned);
            refused.since = Some(now);
        }
        // Each connection has a port of its own.
        let machine = remote.rsplit_once(':').map_or(remote, |(host, _)| host);
        if refused.lines == MOST_LINES || refused.was_logged(format!("{machine}: {reason}"), now) {
            refused.unlogged += 1;
            return None;
        }
        refused.lines += 1;
        Some(std::mem::take(&mut refused.unlogged))
    }

    /// Tells all connections to end.
    pub(super) fn end_all(&self) {
        let all = std::mem::take(&mut *self.connections.lock());
        for open in all.open.into_values() {
            let _ = open.stop.send(Ending::Drain);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;
    use crate::transport::tests::options;

    fn registry(max_handshakes: u32) -> ConnectionRegistry {
        ConnectionRegistry::new(&ServerOptions {
            max_handshakes,
            ..options()
        })
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn refusals_without_end_write_few_lines() {
        let registry = registry(1);
        let mut machines = 0;
        let mut said = |now| {
            let refused = (0..1_000).filter_map(|_| {
                machines += 1;
                registry.refused(&format!("machine-{machines}:1"), "reason", now)
            });
            refused.collect::<Vec<_>>()
        };
        assert_eq!(said(at(0)), [0; 20]);
        assert_eq!(said(at(3)), [980, 0, 0]);
        assert!(said(at(3)).is_empty());
        assert_eq!(said(at(1_000)).len(), 20);
    }

    /// As long as a removed node runs, it dials every second.
    #[test]
    fn refusal_that_repeats_is_logged_once() {
        let registry = registry(1);
        let refused = |second: u64, reason| {
            let remote = format!("10.0.0.1:{}", 1_000 + second);
            registry.refused(&remote, reason, at(second))
        };
        let said = (0..3_600).filter_map(|second| refused(second, "removed"));
        assert_eq!(said.collect::<Vec<_>>(), [0]);
        assert_eq!(refused(3_599, "of another epoch"), Some(3_599));
        assert_eq!(refused(3_600, "removed"), Some(0));
    }

    /// Opens a connection from the machine `host`, and finishes its handshake.
    fn open(
        registry: &ConnectionRegistry,
        number: u64,
        host: &str,
        owner: Option<Holder>,
    ) -> oneshot::Receiver<Ending> {
        let stop = registry.enter(number, Holder::address(host));
        let owner = Owner::new(owner.map(Into::into).unwrap_or_default());
        registry.finish_handshake(number, &owner);
        stop
    }

    /// The places of the connections that were told to end since the last call.
    fn ended(stops: &mut [oneshot::Receiver<Ending>]) -> Vec<(usize, Ending)> {
        let stops = stops.iter_mut().enumerate();
        let ended = stops.filter_map(|(place, stop)| Some((place, stop.try_recv().ok()?)));
        ended.collect()
    }

    #[test]
    fn member_with_too_many_connections_loses_its_oldest() {
        let registry = ConnectionRegistry::new(&ServerOptions {
            max_connections_per_member: 2,
            ..options()
        });
        let members = [Some(2), None, None, None, Some(1), Some(1), Some(1)];
        let members = members.map(|id| id.map(|id| Holder::Member(NodeId(id))));
        let stops = (0..).zip(members);
        let mut stops: Vec<_> = stops.map(|(at, it)| open(&registry, at, "a", it)).collect();
        assert_eq!(ended(&mut stops), [(4, Ending::Drain)]);
    }

    #[test]
    fn the_oldest_handshake_of_the_busiest_address_makes_room() {
        let registry = registry(3);
        let enter = |number, host| registry.enter(number, Holder::address(host));
        let mut stops = vec![
            enter(0, "a:1"),
            enter(1, "b:1"),
            enter(2, "b:2"),
            enter(3, "b:3"),
        ];
        assert_eq!(ended(&mut stops), [(1, Ending::Cut)]);
        registry.finish_handshake(2, &Owner::default());
        stops.push(enter(4, "c:1"));
        assert_eq!(ended(&mut stops), [], "there was room");
        stops.push(enter(5, "d:1"));
        assert_eq!(ended(&mut stops), [(0, Ending::Cut)]);
        registry.end_all();
        assert_eq!(stops[2].try_recv(), Ok(Ending::Drain));
    }

    #[test]
    fn strangers_of_one_address_cannot_cut_a_joiner_of_another() {
        let mut options = options();
        options.strangers.max_connections = 3;
        let registry = ConnectionRegistry::new(&options);
        let stranger = |(number, host)| {
            let stop = open(&registry, number, host, None);
            registry.add_stranger(number);
            stop
        };
        let mut stops: Vec<_> = (0..).zip(["a", "b", "b", "b", "b"]).map(stranger).collect();
        assert_eq!(ended(&mut stops), [(1, Ending::Cut), (2, Ending::Cut)]);
    }

    #[test]
    fn a_full_listener_cuts_callers_without_a_user_and_then_the_greediest_user() {
        let registry = registry(1);
        let user = |name: &str| Some(Holder::User(name.into()));
        let owners = [user("root"), user("ann"), user("ann"), None];
        let stops = (0..).zip(owners);
        let mut stops: Vec<_> = stops.map(|(at, it)| open(&registry, at, "a", it)).collect();
        for place in [3, 1] {
            assert!(registry.make_room(&Holder::address("a")));
            assert_eq!(ended(&mut stops), [(place, Ending::Cut)]);
        }
    }

    #[test]
    fn a_waiting_newcomer_ends_strangers_first_and_lets_a_request_finish() {
        let registry = registry(1);
        let user = |name: &str| Some(Holder::User(name.into()));
        let stops = (0..).zip([user("ann"), user("ann"), user("ann"), None]);
        let mut stops: Vec<_> = stops.map(|(at, it)| open(&registry, at, "a", it)).collect();
        let requests = std::sync::Arc::default();
        let _request = std::sync::Arc::clone(&requests);
        for number in [0, 3] {
            registry.watch(number, std::sync::Arc::downgrade(&requests));
        }
        let rounds = [0, 1, 2, 3, 4, 121].map(|second| {
            registry.ask_for_room(at(second));
            ended(&mut stops).first().map(|(place, _)| *place)
        });
        assert_eq!(rounds, [None, Some(3), None, Some(1), Some(2), Some(0)]);
    }

    #[test]
    fn without_users_a_newcomer_replaces_only_a_client_of_another_machine() {
        let registry = registry(1);
        let client = |number| open(&registry, number, "a", Some(Holder::address("a")));
        let mut stops = [0, 1].map(client);
        assert!(!registry.make_room(&Holder::address("a")));
        assert!(registry.make_room(&Holder::address("b")));
        assert_eq!(ended(&mut stops), [(0, Ending::Cut)]);
    }
}
