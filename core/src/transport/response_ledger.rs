//! Decides which response gets memory, and which client loses it.
//!
//! A client that never reads must not harm the others. Four rules see to that:
//!
//! * **The client with the fewest bytes goes first.** Among equals the newest response does, so a
//!   burst that nobody reads does not bury what comes after it.
//! * **Modest clients have a reserve** beside the budget. One greedy client cannot delay them.
//! * **A client that reads nothing is cut** while others wait, and so is one that reads too slowly.
//! * **A full queue drops old responses of large clients**, and never a newcomer. A client is a
//!   connection. Hundreds that do not read can fill the queue before they are cut. A large response
//!   in the middle of such a burst looks like theirs. If it is dropped, its client asks again.
//!
//! Small responses could overtake a large one for ever. So the budget goes to no other response
//! while one starves.
//!
//! The ledger counts time in sweeps, which happen only while a response waits. A node that was not
//! scheduled for a while has made no sweeps, so it does not blame its clients for the pause.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::Holding;

/// The reserve is this part of the budget.
const RESERVE_PART: usize = 4;
/// A client is modest if the reserve has room for this many like it.
const MODEST_CLIENTS: usize = 8;
/// Waiting responses may take this many times the budget. They are in memory too, not yet encoded.
const WAITING_BUDGETS: usize = 4;
/// A client is cut when it has read nothing during this many sweeps in a row.
pub(super) const STALLED_SWEEPS: u32 = 4;
/// A response starves when it has waited during this many sweeps.
const STARVING_SWEEPS: u32 = 2 * STALLED_SWEEPS;
/// After this many sweeps a starving response no longer gives way to larger ones.
const STARVED_SWEEPS: u32 = 3 * STARVING_SWEEPS;

/// All counted responses of a node.
#[derive(Debug)]
pub(super) struct Ledger {
    budget: usize,
    /// A client is cut when it has not read a response to its end during this many sweeps.
    unread_sweeps: u32,
    /// The responses that have memory, by their numbers.
    held: BTreeMap<u64, Held>,
    waiting: BTreeMap<Ticket, Waiting>,
    /// The waiting response that is next to get a part of the budget, whatever its ticket.
    starving: Option<Ticket>,
    common_bytes: usize,
    reserve_bytes: usize,
    waiting_bytes: usize,
    /// The bytes of all responses that have ever had to wait.
    queued_bytes: u64,
    arrivals: u64,
}

/// Names a response. The smallest ticket gets memory first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    /// The bytes of all responses of its client when it arrived, its own included.
    client_bytes: usize,
    number: Reverse<u64>,
}

/// Completes when a waiting response has memory. Fails when it was dropped from the queue.
pub(super) type Turn = oneshot::Receiver<()>;

/// The bytes of one response, which count for its client until this is dropped.
#[derive(Debug)]
struct Claim {
    bytes: usize,
    client: Arc<Holding>,
}

#[derive(Debug)]
struct Waiting {
    claim: Claim,
    turn: oneshot::Sender<()>,
    /// [`Ledger::queued_bytes`] when it had entered the queue.
    queued_at: u64,
    sweeps: u32,
}

#[derive(Debug)]
struct Held {
    claim: Claim,
    pool: Pool,
    /// How much its client had read at the last sweep.
    read: u64,
    sweeps: u32,
    sweeps_without_reading: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pool {
    Common,
    Reserve,
}

impl Ledger {
    /// An empty ledger for `budget` bytes.
    pub(super) const fn new(budget: usize, unread_sweeps: u32) -> Self {
        Self {
            budget,
            unread_sweeps,
            held: BTreeMap::new(),
            waiting: BTreeMap::new(),
            starving: None,
            common_bytes: 0,
            reserve_bytes: 0,
            waiting_bytes: 0,
            queued_bytes: 0,
            arrivals: 0,
        }
    }

    /// Adds a response of `length` bytes. It has memory at once, or has to wait for its turn. One
    /// that is larger than the budget counts as the whole budget.
    pub(super) fn enter(&mut self, length: usize, client: &Arc<Holding>) -> (Ticket, Option<Turn>) {
        let bytes = length.min(self.budget);
        self.arrivals += 1;
        let ticket = Ticket {
            client_bytes: client.responses.fetch_add(bytes, Ordering::Relaxed) + bytes,
            number: Reverse(self.arrivals),
        };
        let client = Arc::clone(client);
        let claim = Claim { bytes, client };
        let is_first = self.waiting.keys().next().is_none_or(|head| ticket < *head);
        if is_first && let Some(pool) = self.pool_for(ticket, bytes) {
            self.hold(ticket, claim, pool);
            return (ticket, None);
        }
        let (turn, awaited) = oneshot::channel();
        self.queued_bytes += bytes as u64;
        let waiting = Waiting {
            claim,
            turn,
            queued_at: self.queued_bytes,
            sweeps: 0,
        };
        self.waiting.insert(ticket, waiting);
        self.waiting_bytes += bytes;
        while self.waiting_bytes > self.budget * WAITING_BUDGETS
            && let Some(dropped) = self.next_to_drop()
        {
            self.leave(dropped);
        }
        (ticket, Some(awaited))
    }

    /// Removes a response that was sent or given up, and passes its memory on.
    pub(super) fn leave(&mut self, ticket: Ticket) {
        if let Some(held) = self.held.remove(&ticket.number.0) {
            *self.bytes_in(held.pool) -= held.claim.bytes;
        }
        self.dequeue(ticket);
        self.serve_waiting();
    }

    /// Notes what each client has read. Returns the clients to cut: those that are overdue, the
    /// oldest first, until all waiting responses would fit.
    pub(super) fn sweep(&mut self) -> Vec<Arc<Holding>> {
        self.find_starving();
        let head = self.waiting.keys().next();
        let wants_reserve = head.is_some_and(|head| self.is_modest(*head));
        let mut wanted = (self.common_bytes + self.waiting_bytes).saturating_sub(self.budget);
        let mut overdue = Vec::new();
        for held in self.held.values_mut() {
            held.sweep();
            let is_overdue =
                held.sweeps_without_reading >= STALLED_SWEEPS || held.sweeps > self.unread_sweeps;
            if is_overdue && wanted > 0 && (held.pool == Pool::Common || wants_reserve) {
                wanted = wanted.saturating_sub(held.claim.bytes);
                overdue.push(Arc::clone(&held.claim.client));
            }
        }
        overdue
    }

    /// The waiting response with the largest product of its client's bytes and its age. Age counts
    /// the bytes that were queued behind it, so many small responses do not make a large one old.
    fn next_to_drop(&self) -> Option<Ticket> {
        let heaviest = self.waiting.iter().max_by_key(|(ticket, waiting)| {
            let age = self.queued_bytes - waiting.queued_at;
            age.saturating_mul(ticket.client_bytes as u64)
        });
        heaviest.map(|(ticket, _)| *ticket)
    }

    /// Chooses among the responses that have waited too long. The largest goes first, so that it
    /// does not wait for a whole burst of small ones. Among equals the oldest does.
    fn find_starving(&mut self) {
        for waiting in self.waiting.values_mut() {
            waiting.sweeps += 1;
        }
        let starving = (self.waiting.iter())
            .filter(|(_, waiting)| waiting.sweeps >= STARVING_SWEEPS)
            .max_by_key(|(ticket, waiting)| (waiting.urgency(), ticket.number));
        self.starving = starving.map(|(ticket, _)| *ticket);
        self.serve_waiting();
    }

    fn serve_waiting(&mut self) {
        while let Some((ticket, pool)) = self.next_that_fits()
            && let Some(Waiting { claim, turn, .. }) = self.dequeue(ticket)
        {
            self.hold(ticket, claim, pool);
            // If nobody listens, the response is about to leave.
            let _ = turn.send(());
        }
    }

    fn next_that_fits(&self) -> Option<(Ticket, Pool)> {
        let mut next = self.starving.iter().chain(self.waiting.keys().next());
        next.find_map(|ticket| {
            let bytes = self.waiting.get(ticket)?.claim.bytes;
            Some((*ticket, self.pool_for(*ticket, bytes)?))
        })
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<Waiting> {
        let waiting = self.waiting.remove(&ticket)?;
        self.waiting_bytes -= waiting.claim.bytes;
        self.starving.take_if(|starving| *starving == ticket);
        Some(waiting)
    }

    const fn is_modest(&self, ticket: Ticket) -> bool {
        ticket.client_bytes <= self.budget / RESERVE_PART / MODEST_CLIENTS
    }

    fn pool_for(&self, ticket: Ticket, bytes: usize) -> Option<Pool> {
        if self.is_modest(ticket) && self.reserve_bytes + bytes <= self.budget / RESERVE_PART {
            return Some(Pool::Reserve);
        }
        let may_take = self.starving.is_none_or(|starving| starving == ticket);
        (may_take && self.common_bytes + bytes <= self.budget).then_some(Pool::Common)
    }

    fn hold(&mut self, ticket: Ticket, claim: Claim, pool: Pool) {
        *self.bytes_in(pool) += claim.bytes;
        let held = Held {
            read: claim.client.read_bytes.get(),
            claim,
            pool,
            sweeps: 0,
            sweeps_without_reading: 0,
        };
        self.held.insert(ticket.number.0, held);
    }

    const fn bytes_in(&mut self, pool: Pool) -> &mut usize {
        match pool {
            Pool::Common => &mut self.common_bytes,
            Pool::Reserve => &mut self.reserve_bytes,
        }
    }
}

impl Waiting {
    const fn urgency(&self) -> usize {
        match self.sweeps >= STARVED_SWEEPS {
            true => usize::MAX,
            false => self.claim.bytes,
        }
    }
}

impl Held {
    fn sweep(&mut self) {
        let read = self.claim.client.read_bytes.get();
        self.sweeps = self.sweeps.saturating_add(1);
        self.sweeps_without_reading = match read == self.read {
            true => self.sweeps_without_reading.saturating_add(1),
            false => 0,
        };
        self.read = read;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let responses = &self.client.responses;
        responses.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
