//! A node without Raft: the real state machine and the real services, over the real transport on
//! loopback.
//!
//! It applies a proposal at once, unless the test makes proposals, read barriers or the leader
//! fail.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use quorate::etcd::{Backend, BarrierError, ClientApi, History, Identity, NodeStatus, WriteError};
use quorate::etcd_error::EtcdError;
use quorate::etcd_file::Export;
use quorate::ids::{ClusterId, LeaseId, NodeId, Revision, Term};
use quorate::proto::etcdserverpb::{AlarmMember, Member, RangeRequest, RangeResponse};
use quorate::proto::store::{Caller, Command, LogId};
use quorate::runtime::{self, Instant, Task};
use quorate::state::{
    self, Auth, Durability, Feed, KeyspaceHash, LeaseClock, ReadError, Reader, Rejection, Renewal,
    Response, SharedAuth, State, Sweep, TimeLeft, Total,
};
use quorate::storage::free_pages::Shrink;
use quorate::storage::sqlite::{Databases, OpenMode};
use quorate::transport::{
    Channel, Http1, Secure, ServerOptions, Shortages, Strangers, Windows, serve,
};
use tokio::sync::{Notify, Semaphore};

use crate::dialling::channel;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);
pub(crate) const NODE: NodeId = NodeId(0xa1);
pub(crate) const OTHER: NodeId = NodeId(0xa2);
pub(crate) const TERM: Term = Term(7);

/// The faults that a test has set.
pub(crate) struct Weather {
    pub(crate) propose: Option<WriteError>,
    pub(crate) barrier: Option<BarrierError>,
    /// Reads wait here if it is set.
    pub(crate) gate: Option<Arc<Semaphore>>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) alarms: Vec<AlarmMember>,
    pub(crate) learner: bool,
    /// Revisions that are applied and hidden from watchers.
    pub(crate) unpublished: i64,
    /// Leases count from here, whatever the clock says.
    pub(crate) seconds: u64,
}

pub(crate) struct Local {
    state: Mutex<State>,
    auth: SharedAuth,
    reader: Mutex<Reader>,
    weather: Mutex<Weather>,
    shortages: Shortages,
    /// Quorum rounds for renewals of leases.
    pub(crate) renewal_rounds: AtomicUsize,
    /// Notified when the node has been without a leader for too long.
    pub(crate) leader_lost: Notify,
    /// Pages of history that watchers have read.
    pub(crate) pages: AtomicUsize,
    pub(crate) proposals: AtomicUsize,
    pub(crate) barriers: AtomicUsize,
    /// Size of the largest answer to a read of the state.
    pub(crate) largest_read: AtomicUsize,
    // Keeps the files as long as the node.
    _directory: tempfile::TempDir,
}

impl Local {
    pub(crate) fn new() -> Arc<Self> {
        let directory = tempfile::tempdir().unwrap();
        let place = Databases::new(directory.path(), None);
        let mut state = State::open(&place, OpenMode::CreateIfMissing).unwrap();
        let auth = SharedAuth::default();
        state.show_auth(auth.clone());
        let reader = Reader::open(&place).unwrap();
        Arc::new(Self {
            state: Mutex::new(state),
            auth,
            reader: Mutex::new(reader),
            weather: Mutex::new(Weather {
                propose: None,
                barrier: None,
                gate: None,
                leader: Some(NODE),
                alarms: Vec::new(),
                learner: false,
                unpublished: 0,
                seconds: 0,
            }),
            shortages: Shortages::default(),
            renewal_rounds: AtomicUsize::new(0),
            leader_lost: Notify::new(),
            pages: AtomicUsize::new(0),
            proposals: AtomicUsize::new(0),
            barriers: AtomicUsize::new(0),
            largest_read: AtomicUsize::new(0),
            _directory: directory,
        })
    }

    /// A clock that was started with the leases at second 0.
    fn clock(&self) -> LeaseClock {
        let leases = self.reader.lock().unwrap().leases().unwrap();
        LeaseClock::start(leases, Instant::default())
    }

    fn now(&self) -> Instant {
        Instant::from_start(Duration::from_secs(self.weather().seconds))
    }

    pub(crate) fn weather(&self) -> MutexGuard<'_, Weather> {
        self.weather.lock().unwrap()
    }
}

impl Backend for Local {
    fn auth(&self) -> Arc<Auth> {
        self.auth.get()
    }

    fn issue_token(&self, owner: &Caller) -> Option<String> {
        Some(format!("{} {}", owner.revision, owner.user))
    }

    fn token_owner(&self, token: &str) -> Option<Caller> {
        let (revision, user) = token.split_once(' ')?;
        Some(Caller {
            user: user.to_owned(),
            revision: revision.parse().ok()?,
        })
    }

    async fn hashing<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn propose(&self, command: Command) -> Result<Response, WriteError> {
        let mut state = self.state.lock().unwrap();
        let index = self.proposals.fetch_add(1, Ordering::SeqCst) as u64 + 1;
        if let Some(error) = self.weather().propose {
            return Err(error);
        }
        let mut batch = state.begin().unwrap();
        let log_id = LogId {
            term: TERM.0,
            index,
        };
        let response = batch.apply(log_id, Some(&command), None).unwrap();
        batch.commit(Durability::Lazy).unwrap();
        Ok(response)
    }

    async fn read_barrier(&self) -> Result<(), BarrierError> {
        self.barriers.fetch_add(1, Ordering::SeqCst);
        let gate = self.weather().gate.clone();
        if let Some(gate) = gate {
            drop(gate.acquire().await.unwrap());
        }
        self.weather().barrier.map_or(Ok(()), Err)
    }

    async fn range(&self, request: RangeRequest, total: Total) -> Result<RangeResponse, ReadError> {
        let answer = self.reader.lock().unwrap().range_with(&request, total)?;
        let bytes = answer.kvs.iter().map(|kv| kv.key.len() + kv.value.len());
        self.largest_read.fetch_max(bytes.sum(), Ordering::SeqCst);
        Ok(answer)
    }

    fn feed(&self) -> Option<Feed> {
        Some(self.state.lock().unwrap().feed())
    }

    async fn history(
        &self,
        first: Revision,
        interest: Option<state::Interest>,
    ) -> Result<History, ReadError> {
        self.pages.fetch_add(1, Ordering::SeqCst);
        let reader = self.reader.lock().unwrap();
        match reader.changes_for(first, interest.as_ref()) {
            Err(ReadError::Rejected(Rejection::Compacted)) => {
                Ok(History::Compacted(reader.revisions()?.compacted))
            }
            changes => changes.map(History::Changes),
        }
    }

    async fn leader_lost(&self) {
        self.leader_lost.notified().await;
    }

    fn shortages(&self) -> &Shortages {
        &self.shortages
    }

    async fn renew_leases(&self, ids: &[LeaseId]) -> Result<Vec<Option<i64>>, EtcdError> {
        self.renewal_rounds.fetch_add(1, Ordering::SeqCst);
        let mut clock = self.clock();
        let renew = |id: &LeaseId| match clock.renew(*id, self.now()) {
            Renewal::Renewed { ttl_seconds, .. } => Some(ttl_seconds),
            Renewal::Ending | Renewal::Unknown => None,
        };
        Ok(ids.iter().map(renew).collect())
    }

    async fn lease_time_left(&self, id: LeaseId) -> Result<Option<TimeLeft>, EtcdError> {
        Ok(self.clock().time_left(id, self.now()))
    }

    async fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
        Ok(self.reader.lock().unwrap().lease_keys(id)?)
    }

    async fn leases(&self) -> Result<Vec<LeaseId>, ReadError> {
        Ok(self.clock().by_expiry())
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster: CLUSTER,
            member: NODE,
        }
    }

    fn term(&self) -> Term {
        TERM
    }

    fn revision(&self) -> Revision {
        let applied = self.state.lock().unwrap().revision();
        Revision(applied.0 + self.weather().unpublished)
    }

    fn leader(&self) -> Option<NodeId> {
        self.weather().leader
    }

    async fn members(&self) -> Result<Vec<Member>, EtcdError> {
        let member = |id: NodeId, name: &str| Member {
            id: id.0,
            name: name.to_owned(),
            peer_ur_ls: vec!["https://127.0.0.1:2380".to_owned()],
            client_ur_ls: vec!["http://127.0.0.1:2379".to_owned()],
            is_learner: false,
        };
        Ok(vec![member(NODE, "one"), member(OTHER, "two")])
    }

    async fn status(&self) -> Result<NodeStatus, EtcdError> {
        let (bytes, in_use) = self.reader.lock().unwrap().size().unwrap();
        Ok(NodeStatus {
            database_bytes: bytes,
            database_bytes_in_use: in_use,
            last_index: 9,
            applied_index: 8,
            learner: self.weather().learner,
            problems: vec![],
            ..NodeStatus::default()
        })
    }

    fn alarms(&self) -> Vec<AlarmMember> {
        let mut alarms = self.weather().alarms.clone();
        let reader = self.reader.lock().unwrap();
        alarms.extend(state::alarms(reader.connection()).unwrap());
        alarms
    }

    async fn remove_member(&self, _: NodeId) -> Result<(), EtcdError> {
        Ok(())
    }

    async fn swept(&self, _: Revision) -> Result<(), EtcdError> {
        while self.state.lock().unwrap().compact_step(100).unwrap() == Sweep::More {}
        Ok(())
    }

    async fn defragment(&self) -> Result<(), EtcdError> {
        let mut state = self.state.lock().unwrap();
        while state.give_back().unwrap() == Shrink::More {}
        Ok(())
    }

    async fn hash(&self, revision: Revision) -> Result<KeyspaceHash, ReadError> {
        let snapshots = self.state.lock().unwrap().snapshots();
        snapshots.hash_kv(revision)
    }

    async fn export(&self) -> Result<Export, ReadError> {
        let snapshots = self.state.lock().unwrap().snapshots();
        Ok(Export::new(snapshots.versions()?))
    }

    async fn advance(&self, mut export: Export) -> Result<(Export, Option<Bytes>), ReadError> {
        let bytes = export.advance()?;
        Ok((export, bytes))
    }

    async fn move_leader(&self, to: NodeId) -> Result<(), EtcdError> {
        if to != OTHER {
            return Err(EtcdError::BadLeaderTransferee);
        }
        self.weather().leader = Some(to);
        Ok(())
    }
}

/// A node with a server.
pub(crate) struct Served {
    pub(crate) node: Arc<Local>,
    pub(crate) address: String,
    task: Task<()>,
}

impl Served {
    pub(crate) async fn start() -> Self {
        let node = Local::new();
        let listener = runtime::listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address();
        let api = Arc::new(ClientApi::new(Arc::clone(&node)));
        let options = ServerOptions {
            name: "client",
            max_connections: 1000,
            max_connections_per_member: 16,
            max_handshakes: 1000,
            strangers: Strangers::NONE,
            max_concurrent_streams: 65_536,
            max_requests: 64,
            windows: Windows::CLIENT,
            max_header_bytes: 16 * 1024,
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(3600),
            keepalive_interval: Duration::from_secs(60),
            keepalive_timeout: Duration::from_secs(10),
            drain_timeout: Duration::from_secs(1),
            http1: Http1::Served,
        };
        let serving = serve(
            listener,
            Secure::Plain,
            api,
            options,
            Box::pin(std::future::pending()),
        );
        Self {
            node,
            address,
            task: runtime::spawn(serving),
        }
    }

    pub(crate) fn channel(&self) -> Channel {
        channel(&self.address)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.task.abort();
    }
}
