//! A resource that callers share, so that none of them can use up what the others need.
//!
//! One rule serves every pool. *A holder may take more while it then holds no more than was free,
//! or no more than the minimum.* A single holder thus gets half of the pool, a second one half of
//! the rest, and so on. Network switches share their buffers in this way (Choudhury and Hahne,
//! "Dynamic queue length thresholds", 1998).
//!
//! The minimum is granted even when nothing is free, so no crowd can lock a newcomer out. A pool is
//! therefore bounded by its capacity plus one minimum for each holder. The limit on connections
//! bounds the number of holders.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::etcd_error::EtcdError;
use crate::ids::NodeId;
use crate::runtime::{self, Instant};

/// A pool is used up when less than one part in this many is free. That takes five holders.
const LAST_PART: usize = 16;

/// The caller whose share something counts for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A member, on all its connections.
    Member(NodeId),
    /// A user, on all its connections.
    User(Arc<str>),
    /// A connection, here or at a spare.
    Connection(u64),
    /// A machine, on all its connections.
    Address(Arc<str>),
}

impl Holder {
    /// The machine at `remote`, which is `host:port`.
    #[must_use]
    pub fn address(remote: &str) -> Self {
        let host = remote.rsplit_once(':').map_or(remote, |(host, _)| host);
        Self::Address(host.into())
    }
}

/// Units of a resource, such as calls or bytes. A clone is another handle on the same pool.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    capacity: usize,
    minimum: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    used: usize,
    /// Has no entry for a holder without units.
    held: BTreeMap<Holder, usize>,
    /// The holders that wait, in the order of their turns. None of their first calls fits.
    waiting: VecDeque<(Holder, VecDeque<Waiter>)>,
    refused: Option<Instant>,
}

/// A call that waits, and the units that it needs.
type Waiter = (oneshot::Sender<Permit>, usize);

/// Units of a pool. They return to it when the permit is dropped.
#[derive(Debug)]
pub struct Permit {
    pool: Pool,
    holder: Holder,
    units: usize,
}

impl Pool {
    /// An unused pool of `capacity` units, in which every holder gets at least `minimum`.
    #[must_use]
    pub fn new(capacity: usize, minimum: usize) -> Self {
        Self(Arc::new(Shared {
            capacity,
            minimum,
            state: Mutex::default(),
        }))
    }

    /// Takes `units` for `holder`.
    ///
    /// # Errors
    /// "Too many requests" when they would exceed the holder's share.
    pub fn take(&self, holder: &Holder, units: usize) -> Result<Permit, EtcdError> {
        let mut permit = self.empty_permit(holder);
        permit.grow(units)?;
        Ok(permit)
    }

    /// Waits for one unit. Holders that wait take turns, however many calls each has queued.
    pub async fn turn(&self, holder: &Holder) -> Permit {
        self.wait(holder, 1).await
    }

    /// As [`Self::turn`], for any number of units. The calls of one holder keep their order, so
    /// small ones cannot starve a large one.
    pub async fn wait(&self, holder: &Holder, units: usize) -> Permit {
        let granted = {
            let mut state = self.0.state.lock();
            let own = state.waiting.iter().find(|(other, _)| other == holder);
            let is_first = own.is_none_or(|(_, queue)| queue.iter().all(|it| it.0.is_closed()));
            if units == 0 || is_first && self.add(&mut state, holder, units) {
                return self.permit(holder, units);
            }
            let (grant, granted) = oneshot::channel();
            match state.waiting.iter_mut().find(|(other, _)| other == holder) {
                Some((_, queue)) => {
                    if queue.len() == queue.capacity() {
                        // Cancelled calls must not make the queue grow.
                        queue.retain(|(grant, _)| !grant.is_closed());
                    }
                    queue.push_back((grant, units));
                }
                None => state
                    .waiting
                    .push_back((holder.clone(), [(grant, units)].into())),
            }
            granted
        };
        granted.await.expect("a waiting call stays in its queue")
    }

    /// A permit without units, which can [grow](Permit::grow).
    #[must_use]
    pub fn empty_permit(&self, holder: &Holder) -> Permit {
        self.permit(holder, 0)
    }

    /// The units that are taken.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.state.lock().used
    }

    /// Whether a newcomer would get little more than the minimum.
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.0.capacity.saturating_sub(self.used()) < self.0.capacity / LAST_PART
    }

    /// When a holder was last refused.
    #[must_use]
    pub fn last_refusal(&self) -> Option<Instant> {
        self.0.state.lock().refused
    }

    fn permit(&self, holder: &Holder, units: usize) -> Permit {
        Permit {
            pool: self.clone(),
            holder: holder.clone(),
            units,
        }
    }

    /// Counts `units` for `holder` if the rule allows it.
    fn add(&self, state: &mut State, holder: &Holder, units: usize) -> bool {
        let held = state.held.get(holder).unwrap_or(&0).saturating_add(units);
        let free = self.0.capacity.saturating_sub(state.used);
        let is_allowed = held <= free.max(self.0.minimum);
        if is_allowed && units > 0 {
            state.used += units;
            state.held.insert(holder.clone(), held);
        }
        is_allowed || units == 0
    }

    /// Counts the units of the next waiting call that may have them.
    fn next_turn(&self, state: &mut State) -> Option<(oneshot::Sender<Permit>, Permit)> {
        let mut place = 0;
        while let Some((holder, queue)) = state.waiting.get_mut(place) {
            while queue.pop_front_if(|(grant, _)| grant.is_closed()).is_some() {}
            let holder = holder.clone();
            let units = queue.front().map_or(0, |(_, units)| *units);
            if queue.is_empty() {
                state.waiting.remove(place);
            } else if self.add(state, &holder, units) {
                let (_, mut queue) = state.waiting.remove(place)?;
                let turn = (queue.pop_front()?.0, self.permit(&holder, units));
                if !queue.is_empty() {
                    state.waiting.push_back((holder, queue));
                }
                return Some(turn);
            } else {
                place += 1;
            }
        }
        None
    }
}

impl Permit {
    /// Takes further units.
    ///
    /// # Errors
    /// "Too many requests" when they would exceed the holder's share.
    pub fn grow(&mut self, units: usize) -> Result<(), EtcdError> {
        let mut state = self.pool.0.state.lock();
        if !self.pool.add(&mut state, &self.holder, units) {
            state.refused = Some(runtime::now());
            return Err(EtcdError::TooManyRequests);
        }
        self.units += units;
        Ok(())
    }

    /// Returns `units` to the pool, or all if the permit has fewer.
    pub fn shrink(&mut self, units: usize) {
        let units = units.min(self.units);
        if units == 0 {
            return;
        }
        self.units -= units;
        let mut state = self.pool.0.state.lock();
        state.used -= units;
        match state.held.get_mut(&self.holder) {
            Some(held) if *held > units => *held -= units,
            _ => drop(state.held.remove(&self.holder)),
        }
        let turns: Vec<_> = std::iter::from_fn(|| self.pool.next_turn(&mut state)).collect();
        // A call that was cancelled just now drops its permit, which takes the lock.
        drop(state);
        for (grant, permit) in turns {
            drop(grant.send(permit));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink(self.units);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Takes units one by one until the pool refuses.
    fn greedy(pool: &Pool, number: u64) -> Permit {
        let mut permit = pool.empty_permit(&Holder::Connection(number));
        while permit.grow(1).is_ok() {}
        permit
    }

    #[test]
    fn a_small_call_waits_behind_a_large_one_of_its_holder() {
        let (pool, holder) = (Pool::new(16, 0), Holder::Connection(1));
        let permit = pool.take(&holder, 6).unwrap();
        let mut calls = [7, 1].map(|units| Box::pin(pool.wait(&holder, units)));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        drop(permit);
        assert_eq!(calls.map(|call| call.now_or_never().unwrap().units), [7, 1]);
    }

    #[test]
    fn each_greedy_holder_gets_half_of_the_rest_and_never_less_than_the_minimum() {
        let pool = Pool::new(64, 3);
        let permits: Vec<_> = (0..4).map(|number| greedy(&pool, number)).collect();
        assert!(!pool.is_used_up());
        let later: Vec<_> = (4..7).map(|number| greedy(&pool, number)).collect();
        let units = permits.iter().chain(&later).map(|permit| permit.units);
        assert_eq!(units.collect::<Vec<_>>(), [32, 16, 8, 4, 3, 3, 3]);
        assert!(pool.is_used_up());
        drop((permits, later));
        assert_eq!(pool.used(), 0);
        assert!(pool.0.state.lock().held.is_empty());
    }

    #[test]
    fn a_long_queue_of_one_holder_delays_another_by_one_turn() {
        let pool = Pool::new(1, 0);
        let (many, one) = (Holder::Connection(1), Holder::Connection(2));
        let mut permit = pool.take(&many, 1).unwrap();
        let holders = [&many, &many, &many, &many, &one];
        let mut calls: Vec<_> = holders.map(|holder| Box::pin(pool.turn(holder))).into();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        // A cancelled call costs no turn.
        drop(calls.remove(0));
        let mut served = Vec::new();
        while !calls.is_empty() {
            drop(permit);
            let mut polled = calls.iter_mut().enumerate();
            let next = polled.find_map(|(place, call)| Some((place, call.now_or_never()?)));
            let (place, next) = next.expect("a call has got the unit");
            drop(calls.remove(place));
            served.push(next.holder.clone());
            permit = next;
        }
        assert_eq!(served, [&many, &one, &many, &many].map(Holder::clone));
    }
}
