//! Traffic over the whole etcd API, drawn from a seed and recorded for
//! [the judge that replays it](quorate_jepsen_style::check::etcd).
//!
//! The clients know only addresses and the runtime. So they run in a simulation, and in production
//! against real processes or etcd. The cluster should be new, and nobody else may change its keys.
//!
//! | file | noun |
//! |---|---|
//! | `plan` | what the seed draws: kinds of requests, sizes, and the node's [`Limits`] |
//! | `actions` | the calls of each kind |
//! | `draws` | random operations on keys |
//! | `registers` | puts and gets for the judge that trusts no revision |
//! | `racing` | reads that overlap writes of their key |
//! | `sessions` | renewers, locks and elections |
//! | `users` | changes of rights, and the calls of clients with few rights |
//! | `transfers` | transfers of leadership |
//! | `watching` | observers and other watchers |
//! | `space` | the quota, its alarm, and the operator who ends the alarm |
//! | `probing` | status and serializable reads at each node |
//! | `idling` | calls and streams that outlast the timeouts of a node |
//! | `client` | a client, which records its calls |
//! | `shared` | what clients share |
//! | `calls`, `messages` | requests and responses as etcd's messages |
//! | `json` | the same messages through the JSON gateway |
//! | `metadata` | headers, deadlines and encodings |
//! | `link` | the connection to an [`Endpoint`] |

mod actions;
mod calls;
mod client;
mod draws;
mod idling;
mod json;
mod link;
mod messages;
mod metadata;
mod plan;
mod probing;
mod racing;
mod registers;
mod sessions;
mod shared;
mod space;
mod transfers;
mod users;
mod watching;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::etcd::{
    Access, Admin, Conditions, Error, Excuses, Header, Keys, Op, Plain, Put, Range, Recording,
    Request, Response,
};
use quorate_sim::cluster::Dialer;
use quorate_sim::seed::Seed;

pub use self::link::Endpoint;
pub use self::plan::{Limits, stated};

pub(crate) use self::client::{PASSWORDS, ROOT};
pub(crate) use self::registers::REGISTERS;

use self::client::{ANN, Client, Identity};
use self::draws::all_of;
use self::link::Link;
use self::plan::Plan;
use self::shared::{Phase, Shared, State, nanoseconds};
use crate::clients::heal::Heal;
use crate::scenario::{Times, Workload};

/// How long a cluster without faults may take to be prepared. Links of 600 ms need half of it.
const PREPARED_WITHIN: Duration = Duration::from_secs(60);
/// A node saves its committed index no more often than this, with a margin.
const COMMIT_SAVED_EVERY: Duration = Duration::from_millis(1_100);
/// How long the clients may take for what they have begun.
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// How long the observers may take for the last revision. The judge allows them less.
const SEEN_WITHIN: Duration = Duration::from_secs(3);
/// How long the last short lease may take to expire. The judge allows it less.
const EXPIRED_WITHIN: Duration = Duration::from_secs(20);
/// How long a token of a node or of etcd lives by default.
const TOKEN_LIFE: Duration = Duration::from_secs(300);

/// The users that may have a certificate.
pub const CERTIFIED: [&str; 2] = [ROOT, ANN];

/// The cluster under test, and what it promises in this run.
#[derive(Debug, Clone)]
pub struct Target {
    /// All nodes, also those that may join later.
    pub endpoints: Vec<Endpoint>,
    /// The limits that are lowered in its nodes. Real processes have none.
    pub limits: Limits,
    /// Whether the servers are etcd.
    pub is_etcd: bool,
    /// How a client without a user connects. If certificates name users, [`CERTIFIED`] follow.
    pub dialers: Vec<Dialer>,
    /// When and where faults may make calls fail.
    pub excuses: Excuses,
    /// How much faster or slower a node's clock may run, in millionths. `None` without a bound.
    pub drift_per_million: Option<u64>,
    /// The longest election timeout.
    pub election_timeout: Duration,
    /// How long that timeout may grow on slow links and disks.
    pub stretched_election_timeout: Duration,
    /// The present time on the clock of the run, which the recording continues.
    pub now: Duration,
}

/// The clients of a run, before the faults begin.
pub struct Traffic {
    root: Client,
    workload: Workload,
}

impl Traffic {
    /// How long a world waits for [`Traffic::prepare`].
    pub const READY_WITHIN: Duration = Duration::from_secs(90);

    /// Reads the keys, adds the users, and waits until every member that responds has all that.
    /// No fault may strike before it returns.
    ///
    /// # Errors
    /// With the call that the cluster did not perform in time.
    pub async fn prepare(target: Target, workload: Workload, seed: Seed) -> Result<Self, String> {
        let mut random = plan::random(seed);
        let mut plan = Plan::draw(&workload, &mut random);
        // The clients speak only HTTP/2, and etcd's gateway may not.
        if target.is_etcd {
            plan.metadata = 0;
        }
        let shared = Shared {
            links: target
                .endpoints
                .into_iter()
                .map(|it| Link::new(it, &target.dialers, target.is_etcd))
                .collect(),
            plan,
            token_life: target.limits.token_life(),
            started: runtime::now(),
            started_at: target.now,
            state: Mutex::default(),
        };
        let mut root = Client {
            shared: Arc::new(shared),
            random,
            node: 0,
            identity: Identity::User(ROOT),
        };
        let (shared, deadline) = (Arc::clone(&root.shared), runtime::now() + PREPARED_WITHIN);
        let list = Request::Kv(Op::Get(Range::of(Keys::all())));
        let Some((header, Response::Get(found))) = insist(&mut root, list, deadline).await? else {
            return Err("the cluster has refused to list its keys".to_owned());
        };
        {
            let mut state = shared.state();
            (state.observed, state.draws_left) =
                (header.revision, workload.operations.unwrap_or(u64::MAX));
            state.recording.conditions = Conditions {
                is_etcd: target.is_etcd,
                excuses: target.excuses,
                drift_per_million: target.drift_per_million.map(|drift| drift.max(1)),
                leases_restart: target.limits.restarts_leases(),
                election_timeout: nanoseconds(target.election_timeout),
                stretched_election_timeout: nanoseconds(target.stretched_election_timeout),
                token_life: nanoseconds(shared.token_life.unwrap_or(TOKEN_LIFE) * 9 / 10),
                largest_revision: target.limits.largest_revision(),
                quota: target.limits.quota(),
                retention: target.limits.retention(),
                revision: header.revision,
                keys: found.kvs,
                ..Conditions::default()
            };
        }
        let lasting = shared.state().number();
        shared.state().leases.push(lasting);
        let first = [
            Request::Plain(Plain::Members),
            Request::Grant(lasting, sessions::LASTING),
        ];
        let users = first_users(shared.plan.authentication)
            .into_iter()
            .map(Request::Admin);
        for request in first.into_iter().chain(users) {
            insist(&mut root, request, deadline).await?;
        }
        shared.state().needs_tokens = shared.plan.authentication;
        write_and_read_everywhere(&mut root, deadline).await?;
        let prepared = shared.now();
        shared.state().recording.conditions.prepared = prepared;
        // A node saves its committed index with later entries, and so keeps all this in a crash.
        runtime::sleep(COMMIT_SAVED_EVERY).await;
        for _ in 0..2 {
            write_and_read_everywhere(&mut root, deadline).await?;
        }
        read_registers(&mut root, deadline).await?;
        Ok(Self { root, workload })
    }

    /// Runs the clients through the faults, and for `time.healed` after the heal. Their last calls
    /// are repeated for `time.converge` at most. At the end authentication is off again.
    pub async fn run(mut self, time: Times, heal: Heal) -> Recording {
        let shared = Arc::clone(&self.root.shared);
        let observers = self.start(&heal);
        while !heal.has_happened() {
            runtime::sleep(Duration::from_millis(50)).await;
        }
        let healed = shared.now();
        shared.state().phase = Phase::Healed;
        runtime::sleep(time.healed).await;
        shared.state().phase = Phase::Ending;
        shared
            .until(ENDS_WITHIN, |state| state.tasks <= observers)
            .await;

        // A cluster that does not serve is a matter of liveness, which the caller judges.
        let (root, deadline) = (&mut self.root, runtime::now() + time.converge + time.idle);
        if space::needs_operator(root) {
            space::clean_up(root, deadline).await;
        }
        if !time.idle.is_zero() {
            idling::idle(root, time.idle).await;
        }
        if shared.plan.authentication {
            // The checks after the run have no user, so this gets its own time.
            turn_authentication_off(root, deadline.max(runtime::now() + ENDS_WITHIN)).await;
        }
        if read_registers(root, deadline).await.is_ok()
            && write_and_read_everywhere(root, deadline).await.is_ok()
        {
            await_expiries(root).await;
        }
        shared.state().phase = Phase::Closing;
        shared.until(SEEN_WITHIN, |state| state.tasks == 0).await;
        shared.state().phase = Phase::Closed;
        shared.until(ENDS_WITHIN, |state| state.tasks == 0).await;

        let mut recording = std::mem::take(&mut shared.state().recording);
        recording.conditions.healed = Some(healed);
        recording.calls.sort_by_key(|call| call.began);
        recording
    }

    /// Starts all clients. Returns the number of observers.
    fn start(&mut self, heal: &Heal) -> usize {
        let (root, clients) = (&mut self.root, self.workload.clients);
        let (nodes, wander) = (root.shared.links.len(), root.shared.plan.observers_wander);
        let observers = if wander { 2 } else { nodes };
        let needs_operator = space::needs_operator(root);
        let mut at = |place: usize| root.twin_at(place % nodes);
        let mut tasks: Vec<runtime::BoxFuture<'static, ()>> = Vec::new();
        for place in 0..observers {
            tasks.push(Box::pin(watching::observer(at(place))));
        }
        for place in 0..nodes {
            tasks.push(Box::pin(probing::probe(at(place))));
        }
        if needs_operator {
            tasks.push(Box::pin(space::operate(at(0))));
        }
        for place in 0..clients as usize {
            tasks.push(Box::pin(actions::work(
                at(place),
                self.workload.pause * clients,
                heal.clone(),
            )));
        }
        tasks.into_iter().for_each(|task| root.spawn(task));
        observers
    }
}

/// The calls that create the users and their first rights.
fn first_users(authentication: bool) -> Vec<Admin> {
    let [one, two] = users::ROLES.map(str::to_owned);
    let mut calls = vec![
        Admin::AddUser(ANN.to_owned(), PASSWORDS[0].to_owned()),
        Admin::AddRole(one.clone()),
        Admin::AddRole(two),
        Admin::Permit(one.clone(), Keys::below("a"), Access::Both),
        Admin::Permit(one.clone(), Keys::below("b"), Access::Read),
        Admin::GrantRole(ANN.to_owned(), one),
    ];
    if authentication {
        calls.push(Admin::AddUser(ROOT.to_owned(), PASSWORDS[0].to_owned()));
        calls.push(Admin::GrantRole(ROOT.to_owned(), ROOT.to_owned()));
        calls.push(Admin::Enable);
    }
    calls
}

/// Makes a call again and again at any node, until it succeeds or is refused (`None`).
async fn insist(
    client: &mut Client,
    request: Request,
    deadline: Instant,
) -> Result<Option<(Header, Response)>, String> {
    let is_final = |error: &Error| !error.is_outage() && !error.is_of_token();
    while runtime::now() < deadline {
        match Box::pin(client.try_call(request.clone())).await {
            Some(Ok(reply)) => return Ok(Some(reply)),
            Some(Err(error)) if is_final(&error) => return Ok(None),
            _ => client.move_on(),
        }
        client.idle(200).await;
    }
    Err(format!("no node has performed {request:?}"))
}

/// Reads each register, and then all of them in one transaction.
async fn read_registers(client: &mut Client, deadline: Instant) -> Result<(), String> {
    let all = all_of(registers::reads().into());
    for op in registers::reads().into_iter().chain([all]) {
        insist(client, Request::Kv(op), deadline).await?;
    }
    Ok(())
}

/// Writes at any node, and then reads at each one that responds.
async fn write_and_read_everywhere(client: &mut Client, deadline: Instant) -> Result<(), String> {
    let put = Put::of("mark", client.value(false), 0);
    insist(client, Request::Kv(Op::Put(put)), deadline).await?;
    let read = || Op::Get(Range::of(Keys::one("mark")));
    insist(client, Request::Kv(read()), deadline).await?;
    let readers = (0..client.shared.links.len()).map(|node| {
        let mut reader = client.twin_at(node);
        async move { reader.kv(read()).await }
    });
    join_all(readers).await;
    Ok(())
}

/// Waits until the keys of short leases are gone. If they stay, a read shows that to the judge.
async fn await_expiries(client: &mut Client) {
    let are_gone = |state: &State| {
        let lasts = |lease| lease == 0 || state.leases.first() == Some(&lease);
        !state.recording.conditions.are_leases_punctual()
            || state.keys.values().all(|kv| lasts(kv.lease))
    };
    client.shared.until(EXPIRED_WITHIN, are_gone).await;
    client.kv(Op::Get(Range::of(Keys::all()))).await;
}

async fn turn_authentication_off(root: &mut Client, deadline: Instant) {
    let mut stranger = root.fork(Identity::Nobody);
    // A call without a response may have succeeded, and then root cannot log in any more.
    loop {
        root.call_with_valid_token(Request::Admin(Admin::Disable))
            .await;
        let asked = insist(&mut stranger, Request::Admin(Admin::IsEnabled), deadline).await;
        if !matches!(asked, Ok(Some((_, Response::Flag(true))))) {
            break;
        }
        root.node = stranger.node;
        root.idle(200).await;
    }
    root.shared.state().needs_tokens = false;
}
