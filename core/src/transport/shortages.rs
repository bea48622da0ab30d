//! The pools that a node reports on, for `/readyz` and `quorate status`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Pool;
use crate::runtime::{self, Instant};

/// How long a refusal is reported.
const RECENT: Duration = Duration::from_secs(30);

/// Whom a pool serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Clients that the node has to serve. The node is not ready while such a pool is used up.
    Clients,
    /// Anybody. A stranger must not be able to make the node unready.
    Anybody,
}

/// The named pools of a node. A clone is another handle on the same list.
#[derive(Clone, Debug, Default)]
pub struct Shortages(Arc<Mutex<Watched>>);

#[derive(Debug, Default)]
struct Watched {
    pools: Vec<(&'static str, Audience, Pool)>,
    /// When a listener last had no room for a connection.
    listener_full: Option<Instant>,
}

impl Shortages {
    /// Adds a pool of the things called `name`, and returns it.
    #[must_use]
    pub fn watch(&self, name: &'static str, audience: Audience, pool: Pool) -> Pool {
        self.0.lock().pools.push((name, audience, pool.clone()));
        pool
    }

    /// Notes that a listener has cut or refused a connection for lack of room.
    pub fn note_listener_full(&self) {
        self.0.lock().listener_full = Some(runtime::now());
    }

    /// Names the pools for clients that are used up, if there are any.
    #[must_use]
    pub fn used_up(&self) -> Option<String> {
        let watched = self.0.lock();
        let pools = watched.pools.iter();
        let full = pools.filter(|(_, to, pool)| *to == Audience::Clients && pool.is_used_up());
        listed("the room is used up for", full.map(|(name, ..)| *name))
    }

    /// Names the pools that are used up, or else those that have refused a caller lately.
    #[must_use]
    pub fn report(&self) -> Option<String> {
        self.used_up().or_else(|| {
            let (watched, now) = (self.0.lock(), runtime::now());
            let pools = watched.pools.iter();
            let refusals = pools.map(|(name, _, pool)| (*name, pool.last_refusal()));
            let refusals = refusals.chain([("connections", watched.listener_full)]);
            let recent = refusals.filter(|(_, at)| at.is_some_and(|at| now.since(at) < RECENT));
            listed(
                "a caller has used up its share of",
                recent.map(|(name, _)| name),
            )
        })
    }
}

fn listed(beginning: &str, names: impl Iterator<Item = &'static str>) -> Option<String> {
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| format!("{beginning}: {}", names.join(", ")))
}
