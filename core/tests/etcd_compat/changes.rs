//! Several clients write, hold leases, compact, and watch on three streams.
//!
//! The events that each watcher should be sent follow from the whole history, which one more
//! watcher at each store collects.
//!
//! Ours differs from etcd on purpose in three ways:
//!
//! * An event has the previous version of its key even if that was compacted after the watcher was
//!   created.
//! * If a transaction changes a key twice, the second event has the version that the first one
//!   made. In etcd it has the one before the transaction.
//! * A request for progress is answered as soon as the watchers have caught up. etcd forgets it if
//!   they have not.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::stream;
use libtest_mimic::Failed;
use proptest::prelude::*;
use proptest::sample::select;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, WatchCancelRequest,
    WatchCreateRequest,
};
use quorate::proto::mvccpb::Event;
use quorate::transport::Channel;
use tokio_stream::StreamExt as _;
use tonic::{Response, Status};

use super::draw;
use super::kv::{self, NOW, flag};
use super::pair::{Node, Pair, Side, headed, told};
use super::streams::{Stream, Watcher, revision, short};

headed! { LeaseGrantResponse LeaseRevokeResponse LeaseKeepAliveResponse }
// Time passes between the two calls, and etcd has no order of keys.
headed!(LeaseTimeToLiveResponse, |answer| {
    answer.ttl = answer.ttl.signum();
    answer.keys.sort();
});
// Only etcd's leader has an order.
headed!(LeaseLeasesResponse, |answer| answer
    .leases
    .sort_by_key(|lease| lease.id));

/// How many steps a seed has.
const STEPS: usize = 1200;

/// The stream whose watchers may begin in the future. The watchers of the others may begin in the
/// past.
const AHEAD: usize = 2;

#[derive(Clone, Debug)]
enum Step {
    Write(kv::Request),
    Lease(Lease),
    Watch(usize, WatchCreateRequest),
    Cancel(usize, i64),
    Progress,
}

/// A request to the Lease service.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lease {
    Grant(LeaseGrantRequest),
    Revoke(i64),
    Renew(i64),
    TimeToLive(LeaseTimeToLiveRequest),
    List,
}

pub(crate) async fn compare(pair: &mut Pair, seed: u8) -> Result<(), Failed> {
    let mut clients = Clients::connect(pair).await?;
    for step in draw(&step(), seed, STEPS) {
        clients.take(pair, step).await?;
    }
    clients.settle(pair).await?;
    let kinds = [
        "Grant",
        "Revoke",
        "Renew",
        "TimeToLive",
        "List",
        "Created",
        "Canceled",
        "Put",
        "Compact",
    ];
    pair.check_coverage(&["Compacted"], 1)?;
    pair.check_coverage(&kinds, 5)
}

/// Lets a lease with keys expire after some random steps. Watchers see the same deletions in one
/// revision, and the lease is gone in the same way.
pub(crate) async fn expire(pair: &mut Pair, seed: u8) -> Result<(), Failed> {
    const KEYS: [&str; 3] = ["expires/c", "expires/a", "expires/b"];
    let mut clients = Clients::connect(pair).await?;
    for step in draw(&step(), seed, STEPS / 10) {
        clients.take(pair, step).await?;
    }
    let id = 99;
    send(pair, Lease::Grant(LeaseGrantRequest { id, ttl: 10 })).await?;
    for key in KEYS {
        let put = PutRequest {
            key: key.into(),
            lease: id,
            ..PutRequest::default()
        };
        kv::send(pair, kv::Request::Put(put))
            .await?
            .map_err(|(_, text)| text)?;
    }
    clients.settle(pair).await?;
    let [etcd, ours] = &mut clients.whole;
    let expected = etcd.events(0, KEYS.len()).await?;
    let found = ours.events(0, KEYS.len()).await?;
    if expected != found {
        return Err(pair.differs(&"expiry", &short(&expected), &short(&found)));
    }
    clients.history.extend(expected);
    pair.catch_up().await?;
    let asked = LeaseTimeToLiveRequest { id, keys: true };
    for request in [
        Lease::TimeToLive(asked),
        Lease::Renew(id),
        Lease::Revoke(id),
        Lease::List,
    ] {
        send(pair, request).await?;
    }
    clients.settle(pair).await
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        50 => write().prop_map(Step::Write),
        15 => lease().prop_map(Step::Lease),
        10 => watch(),
        6 => (0..=AHEAD, -1_i64..8).prop_map(|(stream, id)| Step::Cancel(stream, id)),
        4 => Just(Step::Progress),
    ]
}

/// Any request to the KV service. Many puts attach a lease, and a few values are large.
fn write() -> impl Strategy<Value = kv::Request> {
    let put = (kv::put(), lease_id(), flag(50), flag(2));
    let put = put.prop_map(|(put, lease, is_attached, is_large)| {
        kv::Request::Put(PutRequest {
            lease: if is_attached && !put.ignore_lease {
                lease
            } else {
                put.lease
            },
            value: if is_large && !put.ignore_value {
                vec![b'x'; 500_000].into()
            } else {
                put.value.clone()
            },
            ..put
        })
    });
    let compact = kv::compact().prop_map(kv::Request::Compact);
    prop_oneof![15 => kv::flat_request(), 15 => put, 1 => compact]
}

fn lease_id() -> impl Strategy<Value = i64> {
    select(vec![1_i64, 2, 3, 4, -5])
}

pub(crate) fn lease() -> impl Strategy<Value = Lease> {
    let ttl = select(vec![600_i64, 3600, 3600, 9_000_000_000, 9_000_000_001]);
    prop_oneof![
        4 => (prop_oneof![9 => lease_id(), 1 => Just(0)], ttl).prop_map(|(id, ttl)| Lease::Grant(LeaseGrantRequest { id, ttl })),
        2 => prop_oneof![9 => lease_id(), 1 => Just(0)].prop_map(Lease::Revoke),
        2 => prop_oneof![9 => lease_id(), 1 => Just(0)].prop_map(Lease::Renew),
        4 => (lease_id(), any::<bool>())
            .prop_map(|(id, keys)| Lease::TimeToLive(LeaseTimeToLiveRequest { id, keys })),
        2 => Just(Lease::List),
    ]
}

fn watch() -> impl Strategy<Value = Step> {
    let past = prop_oneof![
        4 => Just(0),
        5 => (-30_i64..=0).prop_map(|offset| NOW + offset),
        1 => select(vec![1_i64, -1, i64::MIN]),
    ];
    let ahead = prop_oneof![1 => Just(0), 1 => (1_i64..20).prop_map(|offset| NOW + offset)];
    let start = prop_oneof![
        2 => (0..AHEAD, past),
        1 => (Just(AHEAD), ahead),
    ];
    let id = prop_oneof![3 => Just(0_i64), 1 => 1_i64..8, 1 => Just(-7)];
    let flags = (flag(50), flag(50), flag(50));
    let filters = prop::collection::vec(0..3_i32, 0..2);
    (start, kv::key(), kv::range_end(), id, flags, filters).prop_map(
        |((stream, start_revision), key, range_end, watch_id, flags, filters)| {
            let (prev_kv, fragment, progress_notify) = flags;
            let request = WatchCreateRequest {
                key,
                range_end,
                start_revision,
                progress_notify,
                filters,
                prev_kv,
                watch_id,
                fragment,
            };
            Step::Watch(stream, request)
        },
    )
}

/// A stream at both stores, and its watchers.
struct Watching {
    streams: [Stream; 2],
    watchers: BTreeMap<i64, Watcher>,
}

impl Watching {
    fn open(nodes: &[Node; 2]) -> Self {
        Self {
            streams: nodes.each_ref().map(Stream::open),
            watchers: BTreeMap::new(),
        }
    }

    fn send(&self, request: &RequestUnion) -> Result<(), Failed> {
        let mut streams = self.streams.iter();
        streams.try_for_each(|stream| stream.send(request.clone()))
    }

    /// Compares what the stores say about a watcher that was created or ended.
    async fn control(&mut self, pair: &mut Pair, what: &str) -> Result<Control, Failed> {
        let [etcd, ours] = &mut self.streams;
        let expected = Ok(etcd.control().await?);
        let answer = Ok(ours.control().await?);
        let answer = pair.compare(&format_args!("{what}"), &told(expected), told(answer))?;
        let answer = answer.map_err(|_| "it is no error")?;
        Ok(Control {
            id: answer.watch_id,
            is_canceled: answer.canceled,
        })
    }

    /// Waits until the watchers were sent what they should be, and compares it.
    async fn settle(
        &mut self,
        pair: &Pair,
        history: &[Event],
        twice: &BTreeSet<(i64, Bytes)>,
    ) -> Result<(), Failed> {
        let tells = self.tells_progress(pair.present);
        for stream in &mut self.streams {
            if tells {
                stream.until_progress(pair.present).await?;
            } else {
                stream.ask_in_vain()?;
            }
        }
        for (id, watcher) in &mut self.watchers {
            let begin = history.partition_point(|event| revision(event) < watcher.next);
            let expected = history[begin..].iter();
            let expected: Vec<_> = expected.filter_map(|event| watcher.wants(event)).collect();
            watcher.next = watcher.next.max(pair.present + 1);
            for stream in &mut self.streams {
                let mut expected = expected.clone();
                let mut found = stream.events(*id, expected.len()).await?;
                forget_previous(twice, found.iter_mut());
                let (is_etcd, start) = (stream.side == Side::Etcd, watcher.request.start_revision);
                let lacks = |event: &&mut Event| {
                    revision(event) <= compacted(pair) && (is_etcd || revision(event) == start)
                };
                let events = expected.iter_mut().chain(&mut found);
                events.filter(lacks).for_each(|event| event.prev_kv = None);
                if found != expected {
                    let what = (stream.side, id, &watcher.request);
                    return Err(pair.differs(&what, &short(&expected), &short(&found)));
                }
            }
        }
        Ok(())
    }

    /// Whether etcd tells the progress of this stream: there is a watcher, and none begins in the
    /// future.
    fn tells_progress(&self, present: i64) -> bool {
        let mut watchers = self.watchers.values();
        !self.watchers.is_empty()
            && watchers.all(|watcher| watcher.request.start_revision <= present)
    }
}

struct Control {
    id: i64,
    is_canceled: bool,
}

struct Clients {
    /// A watcher of everything at each store, and what both were sent.
    whole: [Stream; 2],
    history: Vec<Event>,
    /// Keys that one revision has changed more than once.
    twice: BTreeSet<(i64, Bytes)>,
    watching: Vec<Watching>,
}

impl Clients {
    async fn connect(pair: &mut Pair) -> Result<Self, Failed> {
        let mut all = Watching::open(&pair.nodes().await?);
        let everything = WatchCreateRequest {
            range_end: "\0".into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        all.send(&RequestUnion::CreateRequest(everything))?;
        all.control(pair, "Created").await?;
        let mut watching = Vec::new();
        for _ in 0..=AHEAD {
            watching.push(Watching::open(&pair.nodes().await?));
        }
        Ok(Self {
            whole: all.streams,
            history: Vec::new(),
            twice: BTreeSet::new(),
            watching,
        })
    }

    async fn take(&mut self, pair: &mut Pair, step: Step) -> Result<(), Failed> {
        match step {
            Step::Write(mut request) => {
                request.resolve(pair.present);
                if let kv::Request::Compact(_) = &request {
                    // Events that are on their way would lack the previous versions.
                    self.settle(pair).await?;
                }
                kv::send(pair, request).await.map(drop)
            }
            Step::Lease(request) => send(pair, request).await,
            Step::Watch(stream, request) => self.watch(pair, stream, request).await,
            Step::Cancel(stream, id) => {
                self.settle(pair).await?;
                self.cancel(pair, stream, id).await
            }
            Step::Progress => self.settle(pair).await,
        }
    }

    async fn watch(
        &mut self,
        pair: &mut Pair,
        stream: usize,
        mut request: WatchCreateRequest,
    ) -> Result<(), Failed> {
        kv::resolve(&mut request.start_revision, pair.present);
        self.settle(pair).await?;
        // A node of ours has to know the present to begin there.
        pair.nodes().await?;
        let watching = &mut self.watching[stream];
        watching.send(&RequestUnion::CreateRequest(request.clone()))?;
        let created = watching.control(pair, "Created").await?;
        if created.is_canceled {
            return Ok(());
        }
        let start = request.start_revision;
        let is_compacted = start > 0 && start < compacted(pair);
        let next = if start == 0 { pair.present + 1 } else { start };
        let watcher = Watcher { request, next };
        watching.watchers.insert(created.id, watcher);
        if is_compacted {
            watching.control(pair, "Compacted").await?;
            // Clients answer by a cancellation.
            self.cancel(pair, stream, created.id).await?;
        }
        Ok(())
    }

    async fn cancel(&mut self, pair: &mut Pair, stream: usize, id: i64) -> Result<(), Failed> {
        let watching = &mut self.watching[stream];
        let cancel = WatchCancelRequest { watch_id: id };
        watching.send(&RequestUnion::CancelRequest(cancel))?;
        if watching.watchers.remove(&id).is_some() {
            watching.control(pair, "Canceled").await?;
        }
        Ok(())
    }

    /// Waits until all watchers were sent everything that has happened, and compares it.
    async fn settle(&mut self, pair: &mut Pair) -> Result<(), Failed> {
        pair.catch_up().await?;
        let present = pair.present;
        let [etcd, ours] = &mut self.whole;
        etcd.until_progress(present).await?;
        ours.until_progress(present).await?;
        let mut expected = etcd.events(0, 0).await?;
        let mut found = ours.events(0, 0).await?;
        let mut seen = BTreeSet::new();
        let changed = expected.iter().map(place);
        self.twice
            .extend(changed.filter(|change| !seen.insert(change.clone())));
        forget_previous(&self.twice, expected.iter_mut().chain(&mut found));
        if expected != found {
            return Err(pair.differs(&"history", &short(&expected), &short(&found)));
        }
        self.history.extend(expected);
        for watching in &mut self.watching {
            watching.settle(pair, &self.history, &self.twice).await?;
        }
        Ok(())
    }
}

/// The revision and the key of an event.
fn place(event: &Event) -> (i64, Bytes) {
    let key = event.kv.as_ref().map(|kv| kv.key.clone());
    (revision(event), key.unwrap_or_default())
}

/// Drops the previous versions that are not compared.
fn forget_previous<'e>(
    twice: &BTreeSet<(i64, Bytes)>,
    events: impl Iterator<Item = &'e mut Event>,
) {
    let uncertain = events.filter(|event| twice.contains(&place(event)));
    uncertain.for_each(|event| event.prev_kv = None);
}

fn compacted(pair: &Pair) -> i64 {
    pair.compactions.last().copied().unwrap_or_default()
}

/// Sends a request to the Lease service of both stores.
pub(crate) async fn send(pair: &mut Pair, request: Lease) -> Result<(), Failed> {
    fn client(node: &Node) -> LeaseClient<Channel> {
        LeaseClient::new(node.channel.clone())
    }
    match request {
        Lease::Grant(grant) => {
            let call = async |node: Node| {
                let answer = client(&node).lease_grant(node.request(grant)).await?;
                let mut answer = answer.into_inner();
                if grant.id == 0 {
                    // Each store has chosen an id of its own.
                    assert!(answer.id > 0);
                    let id = std::mem::take(&mut answer.id);
                    let revoke = node.request(LeaseRevokeRequest { id });
                    client(&node).lease_revoke(revoke).await?;
                }
                Ok(answer)
            };
            pair.ask(&request, call).await.map(drop)
        }
        Lease::Revoke(id) => {
            let call = async |node: Node| {
                let revoke = node.request(LeaseRevokeRequest { id });
                client(&node)
                    .lease_revoke(revoke)
                    .await
                    .map(Response::into_inner)
            };
            pair.ask(&request, call).await.map(drop)
        }
        Lease::Renew(id) => {
            let call = async |node: Node| {
                let renewals = stream::iter([LeaseKeepAliveRequest { id }]);
                let answers = client(&node)
                    .lease_keep_alive(node.request(renewals))
                    .await?;
                let answer = answers.into_inner().next().await;
                answer.unwrap_or_else(|| Err(Status::internal("the stream ended")))
            };
            pair.ask(&request, call).await.map(drop)
        }
        Lease::TimeToLive(asked) => {
            let call = async |node: Node| {
                let asked = node.request(asked);
                client(&node)
                    .lease_time_to_live(asked)
                    .await
                    .map(Response::into_inner)
            };
            pair.ask(&request, call).await.map(drop)
        }
        Lease::List => {
            let call = async |node: Node| {
                let all = node.request(LeaseLeasesRequest {});
                client(&node)
                    .lease_leases(all)
                    .await
                    .map(Response::into_inner)
            };
            pair.ask(&request, call).await.map(drop)
        }
    }
}
