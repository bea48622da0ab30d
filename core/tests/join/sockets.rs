//! The join conversation over real sockets and TLS, with files on a real disk.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use quorate::join::bootstrap::{Founded, found, serial, sign};
use quorate::join::driver::{JoinError, join};
use quorate::join::identity_files::IdentityFiles;
use quorate::join::inviter::{Leadership, Proposal};
use quorate::join::joiner::{Found, JoinFailure, Wish};
use quorate::join::service::{Host, JoinService, Known};
use quorate::join::{Claim, JoinLine, Token, TokenId, signed_response};
use quorate::membership::{Address, MemberView, SharedView, Signer};
use quorate::node::access::{AccessControl, Services};
use quorate::proto::join::join_client::JoinClient;
use quorate::proto::join::submit_reply::Outcome;
use quorate::proto::join::{
    Admitted, HelloRequest, RelayedSubmit, RoleWanted, SubmitReply, SubmitRequest,
};
use quorate::proto::store;
use quorate::runtime::{self, Instant, Task, WallTime};
use quorate::state::Rejection;
use quorate::tls::config::Credentials;
use quorate::tls::handshake::{Exporter, NodeDial, NodeTls, connect_as_stranger, explain};
use quorate::tls::name::node_dns;
use quorate::tls::peer::stored_hash;
use quorate::tls::{Authority, KeyHash, NodeSubject, PrivateKey, PublicKey};
use quorate::transport::{
    Channel, ChannelOptions, Connection, Dial, Handler, Http1, JOIN_MESSAGE_BYTES, Request,
    Response, Secure, ServerOptions, Strangers, Windows, serve,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Status;

use super::limits::swallowing;

pub(super) const CLUSTER: ClusterId = ClusterId(0xc1);
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A leader with a state that the test chooses.
struct Leader {
    founded: Founded,
    state: Mutex<(MemberView, Option<store::Token>)>,
    /// A token that is committed and not applied yet.
    unapplied: Mutex<Option<store::Token>>,
}

impl Host for Leader {
    async fn look_up(&self, token: TokenId) -> Known {
        let (view, stored) = self.state.lock().unwrap().clone();
        Known {
            view: Arc::new(view),
            lost: Vec::new(),
            token: stored.filter(|stored| stored.id == token.0[..]),
            highest: runtime::wall(),
            created: WallTime::default(),
            now: runtime::wall(),
            feature_level: 1,
            leadership: Leadership::Here,
            signer: Signer::Held,
        }
    }

    async fn catch_up(&self) -> bool {
        if let Some(token) = self.unapplied.lock().unwrap().take() {
            self.state.lock().unwrap().1 = Some(token);
        }
        true
    }

    async fn propose(&self, admission: store::MemberAdmit) -> Proposal {
        let mut state = self.state.lock().unwrap();
        let (view, token) = &mut *state;
        let Some(token) = token.as_mut().filter(|token| token.uses_left > 0) else {
            return Proposal::Rejected(Rejection::TokenUsedUp);
        };
        token.uses_left -= 1;
        view.index.0 += 1;
        let member = store::Member {
            admitted_index: view.index.0,
            ..admission.member.unwrap()
        };
        view.members.insert(NodeId(member.id), member.clone());
        Proposal::Admitted(member)
    }

    async fn sign(
        &self,
        subject: NodeSubject,
        key: PublicKey,
        view: &MemberView,
    ) -> Option<Admitted> {
        let authority = &self.founded.authority;
        let certificate = sign(authority, &subject, key).ok()?;
        Some(signed_response::sign(authority, certificate, view))
    }

    async fn relay(&self, _request: RelayedSubmit) -> Option<SubmitReply> {
        None
    }

    fn clock(&self) -> Instant {
        runtime::now()
    }
}

pub(super) struct Cluster {
    pub(super) address: Address,
    token: Token,
    pin: KeyHash,
    leader: Arc<Leader>,
    view: SharedView,
    server: Task<()>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.server.abort();
    }
}

pub(super) async fn cluster() -> Cluster {
    let first = store::Member {
        id: 0xa,
        name: "a".to_owned(),
        ..Default::default()
    };
    let founded = found(CLUSTER, Epoch(1), first).unwrap();
    let token = Token::from_secret([9; 32]);
    let stored = store::Token {
        id: token.id().0.to_vec().into(),
        public_key: token.public_key().0.to_vec().into(),
        uses_left: 1,
        expires_at_ms: (runtime::wall() + Duration::from_secs(3_600)).millis(),
        ..Default::default()
    };
    let membership = founded.membership.clone();
    let authority = founded.authority.certificate().clone();
    let pin = founded.authority.key().public().hash();
    let mut view = membership.view.clone();
    view.index = LogIndex(10);
    let credentials = Credentials::new(membership.key, membership.certificate, authority).unwrap();
    let shared = SharedView::new(view.clone());
    let tls = NodeTls::new(credentials, shared.clone()).unwrap();
    let leader = Arc::new(Leader {
        founded,
        state: Mutex::new((view, Some(stored))),
        unapplied: Mutex::default(),
    });
    let join = Box::new(JoinService::new(Arc::clone(&leader)));
    let doors = Arc::new(AccessControl::new(
        shared.clone(),
        Services {
            join,
            ..swallowing()
        },
        Arc::new(Silence),
        |_, _| (),
    ));
    let listener = runtime::listen("127.0.0.1:0").await.unwrap();
    let address = Address::parse(&listener.local_address()).unwrap();
    let server = runtime::spawn(async move {
        serve(
            listener,
            Secure::Peers(tls),
            doors,
            options(),
            Box::pin(std::future::pending()),
        )
        .await;
    });
    Cluster {
        address,
        token,
        pin,
        leader,
        view: shared,
        server,
    }
}

pub(crate) fn options() -> ServerOptions {
    ServerOptions {
        name: "peer",
        max_connections: 64,
        max_connections_per_member: 2,
        max_handshakes: 64,
        strangers: Strangers {
            max_connections: 2,
            max_concurrent_streams: 1,
            life: Duration::from_secs(5),
        },
        max_concurrent_streams: 1_000,
        max_requests: 1_000,
        windows: Windows::CLIENT,
        max_header_bytes: 16 * 1024,
        handshake_timeout: Duration::from_secs(5),
        idle_timeout: Duration::from_secs(60),
        keepalive_interval: Duration::from_secs(10),
        keepalive_timeout: Duration::from_secs(10),
        drain_timeout: Duration::from_secs(1),
        http1: Http1::Refused,
    }
}

fn line(cluster: &Cluster) -> JoinLine {
    JoinLine {
        addresses: vec![cluster.address.clone()],
        token: cluster.token.clone(),
        cluster: CLUSTER,
        pins: vec![cluster.pin],
        kubernetes: None,
    }
}

fn wish(name: &str) -> Wish {
    Wish {
        name: name.to_owned(),
        peer_addresses: vec![Address::parse("127.0.0.1:7400").unwrap()],
        client_addresses: vec![Address::parse("127.0.0.1:7379").unwrap()],
        failure_domain: String::new(),
        role: RoleWanted::Any,
        feature_level: 1,
    }
}

fn files(directory: &Path) -> IdentityFiles {
    IdentityFiles::new(runtime::disk(), directory)
}

#[tokio::test]
async fn a_machine_joins_over_tls_and_is_a_member_ever_after() {
    let cluster = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let files = files(&directory.path().join("data"));
    let text = line(&cluster).encode();
    let node = join(JoinLine::parse(&text).unwrap(), wish("b"), &files, TIMEOUT)
        .await
        .unwrap();

    let kept = files.read().unwrap().unwrap();
    assert_eq!(kept.view.members.len(), 2);
    assert!(kept.view.members.contains_key(&node));
    assert_eq!(
        files.found().unwrap(),
        Found::Member {
            cluster: CLUSTER,
            node
        }
    );
    assert_eq!(
        cluster
            .leader
            .state
            .lock()
            .unwrap()
            .1
            .as_ref()
            .unwrap()
            .uses_left,
        0
    );

    let again = join(line(&cluster), wish("b"), &files, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(again, node);
}

#[tokio::test]
async fn a_refused_machine_keeps_nothing() {
    let cluster = cluster().await;
    cluster.leader.state.lock().unwrap().1 = None;
    let directory = tempfile::tempdir().unwrap();
    let files = files(directory.path());
    let failed = join(line(&cluster), wish("b"), &files, TIMEOUT).await;
    let Err(JoinError::Failed(JoinFailure::Refused { text, .. })) = failed else {
        panic!("{failed:?}")
    };
    assert_eq!(
        text,
        "the token is unknown: it was revoked, or expired long ago"
    );
    assert_eq!(files.found().unwrap(), Found::Nothing);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_new_leader_applies_its_log_before_it_refuses_a_token() {
    let cluster = cluster().await;
    let token = cluster.leader.state.lock().unwrap().1.take();
    *cluster.leader.unapplied.lock().unwrap() = token;
    let directory = tempfile::tempdir().unwrap();
    let files = files(directory.path());
    let joined = join(line(&cluster), wish("b"), &files, TIMEOUT).await;
    joined.unwrap();
}

#[tokio::test]
async fn a_wrong_pin_ends_before_anything_is_asked() {
    let cluster = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let files = files(directory.path());
    let line = JoinLine {
        pins: vec![KeyHash([1; 32])],
        ..line(&cluster)
    };
    let failed = join(line, wish("b"), &files, Duration::from_millis(300)).await;
    let Err(JoinError::Failed(JoinFailure::OutOfTime { attempts })) = failed else {
        panic!("{failed:?}")
    };
    assert!(
        attempts[0].1.contains("a man in the middle"),
        "{attempts:?}"
    );
    assert_eq!(cluster.leader.state.lock().unwrap().0.members.len(), 1);
    assert_eq!(files.found().unwrap(), Found::Nothing);
}

/// Collects the log lines of this thread while it exists.
struct Log {
    written: Arc<Mutex<Vec<u8>>>,
    _heard: tracing::subscriber::DefaultGuard,
    /// With a single subscriber, tracing decides for all threads which lines are wanted, by the
    /// thread that logs first. That may be another test's.
    _second: tracing::Dispatch,
}

impl Log {
    fn listen() -> Self {
        let written = Arc::new(Mutex::new(Vec::new()));
        let to = Arc::clone(&written);
        let writer = move || Writer(Arc::clone(&to));
        let subscriber = tracing_subscriber::fmt().with_writer(writer).finish();
        Self {
            written,
            _heard: tracing::subscriber::set_default(subscriber),
            _second: tracing_subscriber::fmt().with_writer(std::io::sink).into(),
        }
    }

    /// The number of lines with all these words.
    fn lines(&self, words: &[&str]) -> usize {
        let written = self.written.lock().unwrap();
        let text = String::from_utf8_lossy(&written);
        let holds = |line: &&str| words.iter().all(|word| line.contains(word));
        text.lines().filter(holds).count()
    }
}

struct Writer(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A connection of a machine that is not a member.
pub(super) async fn stranger(cluster: &Cluster) -> (JoinClient<Channel>, Exporter) {
    let address = cluster.address.as_str();
    let (stream, exporter) = connect_as_stranger(address, CLUSTER, vec![cluster.pin])
        .await
        .unwrap();
    let options = ChannelOptions {
        connect_timeout: TIMEOUT,
        call_timeout: TIMEOUT,
        keepalive_interval: TIMEOUT,
        keepalive_timeout: TIMEOUT,
        backoff_min: TIMEOUT,
        backoff_max: TIMEOUT,
    };
    let dial = Once(Mutex::new(Some(Box::new(stream))));
    (JoinClient::new(Channel::new(dial, options)), exporter)
}

struct Once(Mutex<Option<Box<dyn runtime::Stream>>>);

impl Dial for Once {
    async fn dial(&self) -> std::io::Result<Box<dyn runtime::Stream>> {
        let stream = self.0.lock().unwrap().take();
        stream.ok_or_else(|| std::io::ErrorKind::NotConnected.into())
    }
}

/// A program with a valid token requests more than a node is given.
#[tokio::test]
async fn foreign_names_and_the_rights_of_a_ca_are_refused_by_the_member() {
    let cluster = cluster().await;
    let log = Log::listen();
    let node = NodeId(0xb);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let own = node_dns(CLUSTER, node);
    let request = |change: &dyn Fn(&mut rcgen::CertificateParams)| {
        let mut parameters = rcgen::CertificateParams::new(vec![own.clone()]).unwrap();
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        let name = format!("{:016x}", node.0);
        parameters
            .distinguished_name
            .push(rcgen::DnType::CommonName, name);
        change(&mut parameters);
        parameters.serialize_request(&key).unwrap().der().to_vec()
    };
    let foreign = |parameters: &mut rcgen::CertificateParams| {
        let name = "kubernetes".try_into().unwrap();
        parameters
            .subject_alt_names
            .push(rcgen::SanType::DnsName(name));
    };
    let authority = |parameters: &mut rcgen::CertificateParams| {
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    };
    let before = cluster.leader.state.lock().unwrap().clone();
    for (csr, words) in [
        (request(&foreign), "names that are not the node's own"),
        (request(&authority), "the rights of a CA"),
    ] {
        let (mut client, exporter) = stranger(&cluster).await;
        let role = RoleWanted::Any;
        let claim = Claim {
            cluster: CLUSTER,
            exporter: &exporter,
            csr: &csr,
            node,
            role,
        };
        let submitted = client.submit(SubmitRequest {
            cluster: CLUSTER.0,
            epoch: 1,
            node: node.0,
            name: "b".to_owned(),
            peer_addresses: vec!["127.0.0.1:7400".to_owned()],
            feature_level: 1,
            role: role.into(),
            token_key: cluster.token.public_key().0.to_vec().into(),
            proof: cluster.token.prove(&claim).to_vec().into(),
            csr: csr.clone().into(),
            ..SubmitRequest::default()
        });
        let reply = submitted.await.unwrap().into_inner();
        let Some(Outcome::Refused(refused)) = reply.outcome else {
            panic!("{reply:?}")
        };
        assert!(refused.text.contains(words), "{refused:?}");
        assert_eq!(log.lines(&["asked to join", words]), 1);
    }
    assert_eq!(before, *cluster.leader.state.lock().unwrap());
}

/// The name of a joining machine can neither add lines to the member's log nor make one very long.
#[tokio::test]
async fn a_strangers_name_is_cut_and_escaped_in_the_log() {
    let cluster = cluster().await;
    let log = Log::listen();
    let (mut client, _) = stranger(&cluster).await;
    let name = format!("x\n2026-01-01 ERROR forged \u{1b}[2J{}", "y".repeat(2_000));
    let request = SubmitRequest {
        cluster: CLUSTER.0,
        epoch: 1,
        node: 0xb,
        name,
        ..SubmitRequest::default()
    };
    client.submit(request).await.unwrap();
    assert_eq!(log.lines(&["asked to join", "forged", "yyy"]), 1);
    assert_eq!(
        log.lines(&["yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy"]),
        0
    );
    assert_eq!(log.lines(&["\u{1b}[2J"]), 0);

    let long = SubmitRequest {
        name: "z".repeat(JOIN_MESSAGE_BYTES),
        ..SubmitRequest::default()
    };
    let refused = client.submit(long).await.unwrap_err();
    assert_eq!(
        refused.code(),
        tonic::Code::ResourceExhausted,
        "{refused:?}"
    );
    assert_eq!(log.lines(&["asked to join"]), 1);
}

#[tokio::test]
async fn a_member_says_that_a_clock_is_an_hour_off() {
    let cluster = cluster().await;
    let log = Log::listen();
    let hour = Duration::from_secs(3_600);
    for (wall, lines) in [
        (runtime::wall(), 0),
        (runtime::wall() + hour / 2, 0),
        (runtime::wall() - hour * 2, 1),
    ] {
        let (mut client, _) = stranger(&cluster).await;
        let hello = client.hello(HelloRequest {
            cluster: CLUSTER.0,
            node: 0,
            wall_ms: wall.millis(),
        });
        hello.await.unwrap();
        assert_eq!(
            log.lines(&["whose clock is 120 minutes behind this one"]),
            lines
        );
    }
}

/// Two additional members, and a listener with the authorization rules of one of them.
pub(super) struct Members {
    pub(super) cluster: Cluster,
    pub(super) view: MemberView,
}

impl Members {
    pub(super) async fn of(cluster: Cluster) -> Self {
        let (mut view, _) = cluster.leader.state.lock().unwrap().clone();
        for node in [0xb, 0xc] {
            let row = store::Member {
                id: node,
                key_hash: stored_hash(key_of(node).public().hash()),
                admitted_index: 5,
                ..store::Member::default()
            };
            view.members.insert(NodeId(node), row);
        }
        Self { cluster, view }
    }

    /// Tells the cluster's first node of the other members, and them where it is.
    pub(super) async fn introduced() -> Self {
        let mut members = Self::of(cluster().await).await;
        members.view.index = LogIndex(11);
        assert!(members.cluster.view.offer(members.view.clone()));
        let row = members.view.members.get_mut(&NodeId(0xa)).unwrap();
        row.peer_addresses = vec![members.cluster.address.to_string()];
        members
    }

    /// Dials the cluster's first node as `node`.
    pub(super) fn dial_as(&self, node: u64) -> NodeDial {
        let view = SharedView::new(self.view.clone());
        self.tls(node, view).dial(NodeId(0xa))
    }

    /// The TLS configuration of a member.
    fn tls(&self, node: u64, view: SharedView) -> NodeTls {
        let authority = &self.cluster.leader.founded.authority;
        let subject = NodeSubject {
            epoch: Epoch(1),
            node: NodeId(node),
            admitted: LogIndex(5),
            votes: LogIndex(0),
            spare_only: false,
        };
        let key = key_of(node);
        let certificate = sign(authority, &subject, key.public()).unwrap();
        let authority = authority.certificate().clone();
        NodeTls::new(
            Credentials::new(key, certificate.into(), authority).unwrap(),
            view,
        )
        .unwrap()
    }
}

fn key_of(node: u64) -> PrivateKey {
    PrivateKey::from_seed([u8::try_from(node).unwrap(); 32])
}

/// A member listens at another member's address.
#[tokio::test]
async fn an_impostor_with_a_genuine_certificate_is_not_taken_for_whom_was_dialled() {
    let mut members = Members::of(cluster().await).await;
    let (victim, impostor, dialler) = (0xa, 0xb, 0xc);
    let view = SharedView::new(members.view.clone());
    let its_tls = members.tls(impostor, view.clone());
    let doors = AccessControl::new(view, swallowing(), Arc::new(Silence), |_, _| ());
    let listener = runtime::listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address();
    let server = runtime::spawn(async move {
        let stop = Box::pin(std::future::pending());
        serve(
            listener,
            Secure::Peers(its_tls),
            Arc::new(doors),
            options(),
            stop,
        )
        .await;
    });
    for node in [victim, impostor] {
        let row = members.view.members.get_mut(&NodeId(node)).unwrap();
        row.peer_addresses = vec![address.clone()];
    }
    let tls = members.tls(dialler, SharedView::new(members.view.clone()));
    tls.dial(NodeId(impostor)).dial().await.unwrap();
    let error = tls.dial(NodeId(victim)).dial().await.err().unwrap();
    assert_eq!(explain(&error), "it is another node, or of another cluster");
    server.abort();
}

/// Serves nothing, because only the handshake counts.
struct Silence;

impl Handler for Silence {
    fn handle(
        self: Arc<Self>,
        _connection: Arc<Connection>,
        _request: Request,
    ) -> runtime::BoxFuture<'static, Response> {
        Box::pin(async move { Status::unimplemented("nothing").into_http() })
    }
}

#[tokio::test]
async fn removal_ends_a_members_connection() {
    ends_the_connection(|view| drop(view.members.remove(&NodeId(0xc)))).await;
}

/// With a stolen CA key, a worker could have given itself the right to lead.
#[tokio::test]
async fn a_dropped_ca_ends_a_workers_connection() {
    let other = Authority::create(CLUSTER, key_of(1), serial(), runtime::wall()).unwrap();
    ends_the_connection(|view| {
        view.members.get_mut(&NodeId(0xc)).unwrap().spare_only = true;
        view.trusted = vec![other.certificate().clone()];
    })
    .await;
}

/// Checks that node 0xc loses its connection and gets no new one when the view changes like this.
async fn ends_the_connection(change: impl FnOnce(&mut MemberView)) {
    let members = Members::of(cluster().await).await;
    let view = SharedView::new(members.view.clone());
    let secure = Secure::Peers(members.tls(0xb, view.clone()));
    let listener = runtime::listen("127.0.0.1:0").await.unwrap();
    let mut known = members.view.clone();
    known.members.get_mut(&NodeId(0xb)).unwrap().peer_addresses = vec![listener.local_address()];
    let server = runtime::spawn(async move {
        let stop = Box::pin(std::future::pending());
        serve(listener, secure, Arc::new(Silence), options(), stop).await;
    });
    let dial = members.tls(0xc, SharedView::new(known)).dial(NodeId(0xb));
    let connect = async || {
        let mut stream = dial.dial().await?;
        stream
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .await?;
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await?;
        stream.flush().await?;
        // The server sends its settings, so it has accepted the connection.
        stream.read_exact(&mut [0; 9]).await?;
        Ok::<_, std::io::Error>(stream)
    };
    let mut stream = connect().await.unwrap();
    let mut later = members.view.clone();
    later.index.0 += 1;
    change(&mut later);
    assert!(view.offer(later));
    let ended = async {
        let mut bytes = [0; 64];
        while stream.read(&mut bytes).await.is_ok_and(|count| count > 0) {}
    };
    tokio::time::timeout(TIMEOUT, ended).await.unwrap();
    assert!(connect().await.is_err());
    server.abort();
}

#[tokio::test]
async fn the_signing_key_is_kept_and_deleted() {
    let cluster = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let files = files(directory.path());
    let founded = &cluster.leader.founded;
    let signers = || files.parts().unwrap().signers(&founded.membership.view);
    assert!(signers().is_empty());
    files
        .keep_signers(std::slice::from_ref(&founded.authority))
        .unwrap();
    assert_eq!(signers()[0].key().public().hash(), cluster.pin);
    assert_eq!(
        signers()[0].certificates(),
        founded.authority.certificates()
    );
    files.forget_signer().unwrap();
    assert!(signers().is_empty());
}
