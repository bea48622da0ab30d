//! Clients that lock, campaign, wait, give up and let go, in the same queues.
//!
//! Ours differs from etcd on purpose in three ways:
//!
//! * A client that returns to its place in a queue writes its key again, so that an earlier call of
//!   it cannot delete the key any more. Here etcd gets the same write from the test.
//! * A campaign whose key was deleted while it waited fails. etcd calls the client the leader.
//! * A call whose key was deleted and created again while it waited fails, too. So here no client
//!   returns to a queue in which it still waits.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use libtest_mimic::Failed;
use proptest::prelude::*;
use proptest::sample::select;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::{
    AuthStatusRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest,
    ResponseHeader,
};
use quorate::proto::mvccpb::KeyValue;
use quorate::proto::v3electionpb::election_client::ElectionClient;
use quorate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use quorate::proto::v3lockpb::lock_client::LockClient;
use quorate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use quorate::runtime;
use quorate::transport::ResponseTimeout;
use tokio::task::JoinHandle;
use tonic::{Response, Status};

use super::changes::{self, Lease};
use super::pair::{Answers, Headed, Node, Pair, Told, headed, service, told};
use super::{draw, kv};

headed! { UnlockResponse LeaderResponse ProclaimResponse ResignResponse }

/// How many steps a seed has.
const STEPS: usize = 500;

/// Far longer than any answer takes on an idle machine.
const BOUND: Duration = Duration::from_secs(60);

/// The queues. The last one is below the first.
const NAMES: [&str; 3] = ["q", "", "q/r"];

/// Leases that exist at first, and one that does not.
const LEASES: [i64; 5] = [1, 2, 3, 0xabc, 9];

#[derive(Clone, Debug)]
enum Step {
    Enter(Call),
    GiveUp(usize),
    Lock(Lock),
    /// A request with one of the keys that campaigns have returned.
    Lead(usize, Election),
    Write(kv::Request),
    Lease(Lease),
}

service! { Lock, LockClient: Unlock(UnlockRequest) unlock }
service! { Election, ElectionClient:
    Leader(LeaderRequest) leader
    Proclaim(ProclaimRequest) proclaim
    Resign(ResignRequest) resign
}

/// A call that may have to wait for its turn.
#[derive(Clone, Debug)]
enum Call {
    Lock(LockRequest),
    Campaign(CampaignRequest),
}

#[derive(Clone, Debug, PartialEq)]
enum Answer {
    Lock(LockResponse),
    Campaign(CampaignResponse),
}

impl Headed for Answer {
    fn header(&mut self) -> Option<&mut ResponseHeader> {
        match self {
            Self::Lock(answer) => answer.header.as_mut(),
            Self::Campaign(answer) => answer.header.as_mut(),
        }
    }
}

impl Call {
    fn place(&self) -> (&Bytes, i64) {
        match self {
            Self::Lock(request) => (&request.name, request.lease),
            Self::Campaign(request) => (&request.name, request.lease),
        }
    }

    async fn make(self, node: Node) -> Result<Answer, Status> {
        let long_timeout = ResponseTimeout(Duration::from_secs(3600));
        match self {
            Self::Lock(request) => {
                let mut request = node.request(request);
                request.extensions_mut().insert(long_timeout);
                let answer = LockClient::new(node.channel).lock(request).await?;
                Ok(Answer::Lock(answer.into_inner()))
            }
            Self::Campaign(request) => {
                let mut request = node.request(request);
                request.extensions_mut().insert(long_timeout);
                let answer = ElectionClient::new(node.channel).campaign(request).await?;
                Ok(Answer::Campaign(answer.into_inner()))
            }
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let name = || select(NAMES.to_vec()).prop_map(Bytes::from);
    let lease = || select(LEASES.to_vec());
    let value = || select(vec!["a", "b"]).prop_map(Bytes::from);
    let call = prop_oneof![
        (name(), lease()).prop_map(|(name, lease)| Call::Lock(LockRequest { name, lease })),
        (name(), lease(), value()).prop_map(|(name, lease, value)| {
            Call::Campaign(CampaignRequest { name, lease, value })
        }),
    ];
    // A key of a client, or one that belongs to nobody.
    let key = prop_oneof![
        9 => (name(), lease()).prop_map(|(name, lease)| key(&name, lease)),
        2 => Just(Bytes::from("q/plain")),
        1 => Just(Bytes::new()),
    ];
    let put = Just(kv::Request::Put(PutRequest {
        key: "q/plain".into(),
        ..PutRequest::default()
    }));
    let delete = Just(kv::Request::Delete(DeleteRangeRequest {
        key: "q/plain".into(),
        ..DeleteRangeRequest::default()
    }));
    let revoked = lease().prop_map(Lease::Revoke);
    let granted = lease().prop_filter_map("it never exists", |id| {
        (id != 9).then_some(Lease::Grant(LeaseGrantRequest { id, ttl: 3600 }))
    });
    let lead = prop_oneof![
        3 => name().prop_map(|name| Election::Leader(LeaderRequest { name })),
        4 => value().prop_map(|value| {
            Election::Proclaim(ProclaimRequest { leader: None, value })
        }),
        2 => Just(Election::Resign(ResignRequest { leader: None })),
    ];
    prop_oneof![
        12 => call.prop_map(Step::Enter),
        2 => (0..4_usize).prop_map(Step::GiveUp),
        12 => key.prop_map(|key| Step::Lock(Lock::Unlock(UnlockRequest { key }))),
        9 => (0..9_usize, lead).prop_map(|(which, request)| Step::Lead(which, request)),
        1 => put.prop_map(Step::Write),
        2 => delete.prop_map(Step::Write),
        1 => revoked.prop_map(Step::Lease),
        3 => granted.prop_map(Step::Lease),
    ]
}

/// The key of a client in a queue.
fn key(name: &Bytes, lease: i64) -> Bytes {
    [&name[..], format!("/{lease:x}").as_bytes()]
        .concat()
        .into()
}

pub(crate) async fn compare(pair: &mut Pair, seed: u8) -> Result<(), Failed> {
    let mut queues = Queues::default();
    for name in NAMES {
        let nodes = pair.nodes().await?;
        let observers = nodes.each_ref().map(|node| Observer::start(node, name));
        queues.observers.insert(name, observers);
    }
    for id in LEASES.into_iter().filter(|id| *id != 9) {
        let grant = LeaseGrantRequest { id, ttl: 3600 };
        changes::send(pair, Lease::Grant(grant)).await?;
    }
    for step in draw(&step(), seed, STEPS) {
        queues.take(pair, step).await?;
        queues.serve(pair).await?;
        queues.observe(pair).await?;
    }
    pair.check_coverage(
        &["Lock", "Campaign", "Unlock", "Leader", "Proclaim", "Resign"],
        5,
    )
}

/// A call that waits at both stores.
struct Waiting {
    call: Call,
    key: Bytes,
    /// The revision at which the key was created.
    since: i64,
    answers: [JoinHandle<Result<Answer, Status>>; 2],
}

#[derive(Default)]
struct Queues {
    waiting: Vec<Waiting>,
    /// The leader keys that campaigns have returned.
    led: Vec<LeaderKey>,
    observers: BTreeMap<&'static str, [Observer; 2]>,
}

impl Queues {
    async fn take(&mut self, pair: &mut Pair, step: Step) -> Result<(), Failed> {
        match step {
            Step::Enter(call) => self.enter(pair, call).await,
            Step::GiveUp(which) => self.give_up(pair, which).await,
            Step::Write(request) => kv::send(pair, request).await.map(drop),
            Step::Lease(request) => changes::send(pair, request).await,
            Step::Lock(request) => request.send(pair).await,
            Step::Lead(which, mut request) => {
                let known = self.led.get(which).cloned();
                match &mut request {
                    Election::Leader(_) => {}
                    Election::Proclaim(ProclaimRequest { leader, .. })
                    | Election::Resign(ResignRequest { leader }) => *leader = known,
                }
                request.send(pair).await
            }
        }
    }

    /// Begins a call at both stores and waits until it has its place.
    async fn enter(&mut self, pair: &mut Pair, call: Call) -> Result<(), Failed> {
        let (name, lease) = call.place();
        let key = key(name, lease);
        if self.waiting.iter().any(|waiting| waiting.key == key) {
            return Ok(());
        }
        let [etcd, ours] = pair.nodes().await?;
        let mut writes = 1;
        if let Some(before) = find(&etcd, &key).await? {
            if let Call::Campaign(request) = &call {
                writes += i64::from(before.value != request.value);
            }
            let touch = PutRequest {
                key: key.clone(),
                lease,
                ignore_value: true,
                ..PutRequest::default()
            };
            KvClient::new(etcd.channel.clone()).put(touch).await?;
        }
        let [expected, answer] =
            [&etcd, &ours].map(|node| tokio::spawn(call.clone().make(node.clone())));
        let entered = pair.present + writes;
        for (node, answer) in [(&etcd, &expected), (&ours, &answer)] {
            while !answer.is_finished() && revision(node).await? < entered {
                runtime::sleep(Duration::from_millis(1)).await;
            }
        }
        pair.present = revision(&etcd).await?;
        let since = find(&etcd, &key).await?.map_or(0, |kv| kv.create_revision);
        let answers = [expected, answer];
        self.waiting.push(Waiting {
            call,
            key,
            since,
            answers,
        });
        Ok(())
    }

    /// Drops a call that waits. Its key is deleted then.
    async fn give_up(&mut self, pair: &mut Pair, which: usize) -> Result<(), Failed> {
        if which >= self.waiting.len() {
            return Ok(());
        }
        let nodes = pair.nodes().await?;
        if find(&nodes[0], &self.waiting[which].key).await?.is_none() {
            // etcd deletes the key again, and does not say when.
            return Ok(());
        }
        let waiting = self.waiting.remove(which);
        for (node, answer) in nodes.iter().zip(waiting.answers) {
            answer.abort();
            while find(node, &waiting.key).await?.is_some() {
                runtime::sleep(Duration::from_millis(1)).await;
            }
        }
        pair.present = revision(&nodes[0]).await?;
        Ok(())
    }

    /// Compares the answers to all calls whose turn has come.
    async fn serve(&mut self, pair: &mut Pair) -> Result<(), Failed> {
        let [etcd, _] = pair.nodes().await?;
        for waiting in std::mem::take(&mut self.waiting) {
            let (name, _) = waiting.call.place();
            let before = RangeRequest {
                key: [&name[..], b"/"].concat().into(),
                range_end: [&name[..], b"0"].concat().into(),
                max_create_revision: waiting.since - 1,
                ..RangeRequest::default()
            };
            let mut client = KvClient::new(etcd.channel.clone());
            let before = client.range(before).await?.into_inner();
            if waiting.since > 1 && !before.kvs.is_empty() {
                if waiting.answers.iter().any(JoinHandle::is_finished) {
                    let [expected, answer] = waiting.answers.map(|answer| answer.is_finished());
                    return Err(pair.differs(&waiting.call, &expected, &answer));
                }
                self.waiting.push(waiting);
                continue;
            }
            let own = find(&etcd, &waiting.key).await?;
            let is_lost = waiting.since > 0 && own.is_none();
            let [expected, answer] = waiting.answers;
            let expected = told(runtime::timeout(BOUND, expected).await??);
            let answer = told(runtime::timeout(BOUND, answer).await??);
            if is_lost && matches!(waiting.call, Call::Campaign(_)) {
                assert!(answer.is_err());
                continue;
            }
            if let Ok(Answer::Campaign(won)) = pair.compare(&waiting.call, &expected, answer)? {
                self.led.splice(0..0, won.leader);
                self.led.truncate(8);
            }
        }
        Ok(())
    }

    /// Waits until all observers have seen the present leaders.
    async fn observe(&mut self, pair: &mut Pair) -> Result<(), Failed> {
        for (name, observers) in &mut self.observers {
            let request = LeaderRequest {
                name: Bytes::from_static(name.as_bytes()),
            };
            let Ok(leader) = leader(pair, request).await? else {
                continue;
            };
            for observer in observers {
                while observer.last != leader.kv {
                    observer.hear().await?;
                }
            }
        }
        Ok(())
    }
}

async fn leader(pair: &mut Pair, request: LeaderRequest) -> Result<Told<LeaderResponse>, Failed> {
    let call = async |node: Node| {
        let mut client = ElectionClient::new(node.channel.clone());
        let answer = client.leader(node.request(request.clone())).await;
        answer.map(Response::into_inner)
    };
    pair.ask(&request, call).await
}

async fn find(node: &Node, key: &Bytes) -> Result<Option<KeyValue>, Failed> {
    let request = RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    };
    let answer = KvClient::new(node.channel.clone()).range(request).await?;
    Ok(answer.into_inner().kvs.pop())
}

async fn revision(node: &Node) -> Result<i64, Failed> {
    let mut client = AuthClient::new(node.channel.clone());
    let status = client.auth_status(AuthStatusRequest {}).await?;
    Ok(status
        .into_inner()
        .header
        .map_or(0, |header| header.revision))
}

/// Hears of every leader of an election.
struct Observer {
    answers: Answers<LeaderResponse>,
    last: Option<KeyValue>,
}

impl Observer {
    fn start(node: &Node, name: &'static str) -> Self {
        let request = node.request(LeaderRequest { name: name.into() });
        let mut client = ElectionClient::new(node.channel.clone());
        let call = async move |request| client.observe(request).await;
        Self {
            answers: Answers::to(request, call),
            last: None,
        }
    }

    async fn hear(&mut self) -> Result<(), Failed> {
        self.last = runtime::timeout(BOUND, self.answers.next()).await??.kv;
        Ok(())
    }
}
