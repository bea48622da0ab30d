//! The open connections of a listener: unfinished handshakes, strangers, and all others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{ServerOptions, lock};
use crate::ids::NodeId;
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

/// The open connections of one listener, by number.
#[derive(Debug)]
pub(super) struct ConnectionRegistry {
    most_handshakes: usize,
    most_per_member: usize,
    strangers: Arc<Semaphore>,
    connections: Mutex<Connections>,
}

#[derive(Debug, Default)]
struct Connections {
    open: BTreeMap<u64, Open>,
    /// Connections whose handshake is not finished. Numbers grow, so the oldest is first.
    handshakes: BTreeSet<u64>,
    refused: RefusalLog,
}

/// An open connection.
#[derive(Debug)]
struct Open {
    /// Tells the connection to end. Each has its own sender, because every connection would lock
    /// and poll a shared signal at every request.
    stop: oneshot::Sender<()>,
    /// The member whose connection it is. None before the handshake, and for everybody else.
    member: Option<NodeId>,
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

impl Connections {
    fn end(&mut self, number: u64) {
        self.handshakes.remove(&number);
        if let Some(open) = self.open.remove(&number) {
            // A connection that has just ended has no receiver.
            let _ = open.stop.send(());
        }
    }

    /// The connections of a member, the oldest first.
    fn of(&self, member: NodeId) -> impl Iterator<Item = u64> {
        let its = move |(_, open): &(&u64, &Open)| open.member == Some(member);
        self.open.iter().filter(its).map(|(number, _)| *number)
    }

    fn end_oldest_handshake(&mut self) -> bool {
        let oldest = self.handshakes.first().copied();
        if let Some(oldest) = oldest {
            self.end(oldest);
        }
        oldest.is_some()
    }
}

impl ConnectionRegistry {
    /// Creates a registry with the limits of a listener.
    pub(super) fn new(options: &ServerOptions) -> Self {
        Self {
            most_handshakes: options.max_handshakes as usize,
            most_per_member: options.max_connections_per_member as usize,
            strangers: Arc::new(Semaphore::new(options.strangers.max_connections as usize)),
            connections: Mutex::default(),
        }
    }

    /// Registers a connection. The returned receiver completes when the connection should end. When
    /// there are too many unfinished handshakes, the oldest one is cut: an honest handshake takes a
    /// moment, so the oldest is most likely an idle one.
    pub(super) fn enter(&self, number: u64) -> oneshot::Receiver<()> {
        let mut connections = lock(&self.connections);
        if connections.handshakes.len() >= self.most_handshakes {
            connections.end_oldest_handshake();
        }
        let (sender, stop) = oneshot::channel();
        let open = Open {
            stop: sender,
            member: None,
        };
        connections.open.insert(number, open);
        connections.handshakes.insert(number);
        stop
    }

    /// Cuts the connection with the oldest unfinished handshake. Returns false when there is none.
    pub(super) fn end_oldest_handshake(&self) -> bool {
        lock(&self.connections).end_oldest_handshake()
    }

    /// Notes that a connection has finished its handshake, and its member. Ends the oldest
    /// connection of a member that has too many.
    pub(super) fn finish_handshake(&self, number: u64, member: Option<NodeId>) {
        let mut connections = lock(&self.connections);
        connections.handshakes.remove(&number);
        let Some(member) = member else { return };
        if let Some(open) = connections.open.get_mut(&number) {
            open.member = Some(member);
        }
        let oldest = connections.of(member).next();
        if connections.of(member).count() > self.most_per_member
            && let Some(oldest) = oldest
        {
            connections.end(oldest);
        }
    }

    /// A permit for a stranger, held while the stranger stays. None when there are too many
    /// strangers.
    pub(super) fn stranger(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.strangers).try_acquire_owned().ok()
    }

    /// Removes a connection that has ended.
    pub(super) fn leave(&self, number: u64) {
        lock(&self.connections).end(number);
    }

    /// Counts a handshake with the machine `remote` that was rejected for a reason. Returns none
    /// when it should not be logged, and otherwise the number of rejections that were not logged
    /// before it.
    pub(super) fn refused(&self, remote: &str, reason: &str, now: Instant) -> Option<u64> {
        let mut connections = lock(&self.connections);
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
        let all = std::mem::take(&mut *lock(&self.connections));
        for open in all.open.into_values() {
            let _ = open.stop.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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

    #[test]
    fn member_with_too_many_connections_loses_its_oldest() {
        let registry = ConnectionRegistry::new(&ServerOptions {
            max_connections_per_member: 2,
            ..options()
        });
        let open = |number, member| {
            let stop = registry.enter(number);
            registry.finish_handshake(number, member);
            stop
        };
        let (greedy, other) = (Some(NodeId(1)), Some(NodeId(2)));
        let mut others = [open(1, other), open(2, None), open(3, None), open(4, None)];
        let mut greedy = [5, 6, 7].map(|number| open(number, greedy));
        assert_eq!(greedy[0].try_recv(), Ok(()));
        let mut stay = others.iter_mut().chain(&mut greedy[1..]);
        assert!(stay.all(|stop| stop.try_recv().is_err()));
    }

    #[test]
    fn the_one_that_shakes_hands_for_longest_makes_room() {
        let registry = registry(2);
        let mut stops: Vec<_> = (1..=3).map(|number| registry.enter(number)).collect();
        assert_eq!(stops[0].try_recv(), Ok(()));
        registry.finish_handshake(2, None);
        stops.push(registry.enter(4));
        assert!(
            stops[1..].iter_mut().all(|stop| stop.try_recv().is_err()),
            "there was room"
        );
        stops.push(registry.enter(5));
        assert_eq!(stops[2].try_recv(), Ok(()));
        registry.end_all();
        assert_eq!(stops[1].try_recv(), Ok(()));
    }
}
