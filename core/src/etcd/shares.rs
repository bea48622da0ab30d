//! The pools of the etcd API, and whose share a call counts for.
//!
//! | authentication | caller | its share |
//! |---|---|---|
//! | on | a valid user | one for all connections of the user, at every port |
//! | on | anybody else | one for each connection, in small pools of their own; a call ends after [`ANONYMOUS_LIFE`] |
//! | off | anybody | one for each connection |
//!
//! A spare names the connections of its clients, so each of them has a share of its own. [`Pool`]
//! has the rule: one caller gets half of a pool, and every caller gets a minimum.

use std::sync::Arc;
use std::time::Duration;

use super::gateway;
use crate::etcd_error::EtcdError;
use crate::transport::Audience::{self, Anybody, Clients};
use crate::transport::{
    Connection, Holder, Permit, Pool, Request, Shortages, UNCOUNTED_BYTES, call_weight,
};

/// Calls that end by themselves.
const SHORT_CALLS: usize = 32_768;
/// Calls that last as long as their client wants. Each takes about 10 KiB.
const LONG_CALLS: usize = 49_152;
/// Calls of each kind without a valid user.
const ANONYMOUS_CALLS: usize = 1_024;
/// The calls of each kind that every caller gets.
const LEAST_CALLS: usize = 8;

/// The streams of one connection. The pools refuse a call before a client would queue it.
pub(crate) const MAX_STREAMS: u32 = 65_536;
const _: () = assert!((SHORT_CALLS + LONG_CALLS) / 2 + 2 * ANONYMOUS_CALLS < MAX_STREAMS as usize);
const _: () = assert!(SHORT_CALLS < LONG_CALLS && LONG_CALLS < MAX_STREAMS as usize);

/// How long a call without a valid user may last while authentication is on.
pub(super) const ANONYMOUS_LIFE: Duration = Duration::from_secs(10);

/// The methods whose calls may last for ever.
const LONG_METHODS: [&str; 6] = [
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    "/v3electionpb.Election/Observe",
    "/grpc.health.v1.Health/Watch",
];

/// How long a call may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    /// The call ends by itself.
    Short,
    /// The call lasts as long as its client wants.
    Long,
}

impl Length {
    /// The length of a gRPC or JSON request.
    pub(crate) fn of(request: &Request) -> Self {
        let path = request.uri().path();
        let method = gateway::method(path).map_or(path, |method| method.path);
        if LONG_METHODS.contains(&method) {
            Self::Long
        } else {
            Self::Short
        }
    }
}

/// Slots for calls. Long calls cannot use up the slots of short ones.
pub(crate) struct CallSlots {
    short: Pool,
    long: Pool,
}

impl CallSlots {
    /// Slots for the clients of a node. `names` are those of short and long calls in reports.
    pub(crate) fn for_clients(shortages: &Shortages, names: [&'static str; 2]) -> Self {
        Self::new(shortages, Clients, names, [SHORT_CALLS, LONG_CALLS])
    }

    fn new(
        shortages: &Shortages,
        to: Audience,
        names: [&'static str; 2],
        sizes: [usize; 2],
    ) -> Self {
        let pool =
            |kind: usize| shortages.watch(names[kind], to, Pool::new(sizes[kind], LEAST_CALLS));
        Self {
            short: pool(0),
            long: pool(1),
        }
    }

    /// The pool for calls of this length.
    pub(crate) const fn pool(&self, length: Length) -> &Pool {
        match length {
            Length::Short => &self.short,
            Length::Long => &self.long,
        }
    }

    /// Takes the slot of `request`.
    ///
    /// # Errors
    /// When `holder` has used up its share.
    pub(crate) fn take(&self, holder: &Holder, request: &Request) -> Result<Permit, EtcdError> {
        let pool = self.pool(Length::of(request));
        pool.take(holder, call_weight(request))
    }
}

/// The pools that all clients of a node share.
pub(super) struct Pools {
    calls: CallSlots,
    /// Also for the health pages and the metrics.
    pub(super) anonymous_calls: CallSlots,
    /// Bytes of JSON that are being received.
    json: Pool,
    anonymous_json: Pool,
    /// Bytes of watchers.
    pub(super) watchers: Pool,
    /// Bytes of changes that streams keep while they wait for their clients.
    pub(super) deliveries: Pool,
    /// Renewals of leases in large batches.
    pub(super) renewals: Pool,
    /// Snapshots that are being sent. Each keeps a view of the database open.
    pub(super) snapshots: Pool,
    /// Writes in flight. One caller at each of five nodes cannot fill the leader's proposer.
    pub(super) proposals: Pool,
    /// Long reads that run or are queued for a thread.
    pub(super) scans: Pool,
    /// One password at a time for each connection or user, so that they take turns in `passwords`.
    logins: Pool,
    /// Passwords that are hashed or queued for a thread, by address.
    passwords: Pool,
}

impl Pools {
    /// One caller gets room for at least one JSON object of `object_bytes`.
    pub(super) fn new(shortages: &Shortages, object_bytes: usize) -> Self {
        let json = 64.max((3 * object_bytes) >> 20);
        let anonymous = ["calls without a user", "streams without a user"];
        let bytes = |mebibytes: usize| Pool::new(mebibytes << 20, UNCOUNTED_BYTES);
        Self {
            calls: CallSlots::for_clients(shortages, ["calls", "streams"]),
            anonymous_calls: CallSlots::new(shortages, Anybody, anonymous, [ANONYMOUS_CALLS; 2]),
            json: shortages.watch("JSON requests", Clients, bytes(json)),
            anonymous_json: shortages.watch("JSON requests without a user", Anybody, bytes(8)),
            watchers: shortages.watch("watchers", Clients, bytes(64)),
            deliveries: Pool::new(64 << 20, 0),
            renewals: Pool::new(1 << 20, 0),
            snapshots: shortages.watch("snapshots", Clients, Pool::new(4, 0)),
            proposals: Pool::new(1_600, 1),
            scans: Pool::new(8, 0),
            logins: Pool::new(0, 1),
            passwords: Pool::new(3, 0),
        }
    }
}

/// What is known about the caller.
pub(super) enum Standing<'a> {
    /// Authentication is off.
    Unchecked,
    /// The caller has proved that it is this user.
    User(&'a str),
    /// Authentication is on, and it has no valid user.
    Anonymous,
}

/// The share of the caller of one call.
#[derive(Clone)]
pub(super) struct Share {
    pub(super) pools: Arc<Pools>,
    pub(super) holder: Holder,
    pub(super) is_anonymous: bool,
    address: Holder,
}

impl Share {
    /// Also tells the listener whom the connection belongs to.
    pub(super) fn new(
        pools: &Arc<Pools>,
        connection: &Connection,
        standing: &Standing<'_>,
    ) -> Self {
        // A follower renews the leases of all its clients as root.
        let is_member = matches!(connection.holder, Holder::Member(_));
        let holder = match standing {
            Standing::User(user) if !is_member => Holder::User((*user).into()),
            _ => connection.holder.clone(),
        };
        match standing {
            Standing::Unchecked => connection.belongs_to(&connection.address),
            Standing::User(_) => connection.belongs_to(&holder),
            Standing::Anonymous => {}
        }
        Self {
            pools: Arc::clone(pools),
            holder,
            is_anonymous: matches!(standing, Standing::Anonymous),
            address: connection.address.clone(),
        }
    }

    /// Takes the slot of `request`.
    ///
    /// # Errors
    /// When the caller has used up its share.
    pub(super) fn call(&self, request: &Request) -> Result<Permit, EtcdError> {
        if self.is_anonymous {
            self.pools.anonymous_calls.take(&self.holder, request)
        } else {
            self.pools.calls.take(&self.holder, request)
        }
    }

    /// An empty permit for the bytes of a JSON request.
    pub(super) fn json(&self) -> Permit {
        if self.is_anonymous {
            self.pools.anonymous_json.empty_permit(&self.holder)
        } else {
            self.pools.json.empty_permit(&self.holder)
        }
    }

    /// Waits for the turn to run a long read.
    pub(super) async fn scan(&self) -> Permit {
        self.pools.scans.turn(&self.holder).await
    }

    /// Waits for the turn to hash a password. Addresses take turns, and so do the callers of each.
    pub(super) async fn password(&self) -> [Permit; 2] {
        let login = self.pools.logins.turn(&self.holder).await;
        [login, self.pools.passwords.turn(&self.address).await]
    }
}
