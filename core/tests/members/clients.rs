//! Clients of the etcd API, with and without certificates, and a member of another cluster.

use std::fs;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::ids::{ClusterId, Epoch};
use quorate::join::bootstrap;
use quorate::join::identity_files::IdentityFiles;
use quorate::membership::SharedView;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use quorate::proto::store::Member;
use quorate::runtime::{self, Stream};
use quorate::tls::config::{Credentials, api_client, peer_client};
use quorate::tls::handshake::NodeTls;
use quorate::tls::name::server_name;
use quorate::tls::pem::certificates_from_pem;
use quorate::transport::{Channel, Dial};
use rustls::ClientConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tonic::{Request, Status};

use super::world::{World, block_on, options, rest};

fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}

/// Repeats a put until it is acknowledged, because a leader may just have died.
pub(crate) fn put(world: &World, name: &str, key: &str, value: &str) {
    let mut client = KvClient::new(world.channel(name));
    block_on(async {
        let start = Instant::now();
        while client.put(put_request(key, value)).await.is_err() {
            assert!(
                start.elapsed() < Duration::from_secs(60),
                "no put was acknowledged"
            );
            rest().await;
        }
    });
}

pub(crate) fn get(world: &World, name: &str, key: &str) -> Option<String> {
    let mut client = KvClient::new(world.channel(name));
    block_on(async {
        let start = Instant::now();
        loop {
            let request = RangeRequest {
                key: key.to_owned().into(),
                ..RangeRequest::default()
            };
            match client.range(request).await {
                Ok(answer) => {
                    let kvs = answer.into_inner().kvs;
                    let value = kvs.first().map(|kv| kv.value.to_vec());
                    return value.map(|value| String::from_utf8(value).unwrap());
                }
                Err(status) => {
                    assert!(
                        start.elapsed() < Duration::from_secs(60),
                        "no read was answered: {status}"
                    );
                    rest().await;
                }
            }
        }
    })
}

pub(crate) fn plain_put(channel: Channel) -> Result<(), String> {
    let mut client = KvClient::new(channel);
    let answer = block_on(async { client.put(put_request("key", "value")).await });
    answer.map(drop).map_err(|status| status.to_string())
}

/// Turns authentication on, with `root` as the only user.
pub(crate) fn enable_authentication(channel: Channel, password: &str) {
    let mut auth = AuthClient::new(channel);
    let root = || "root".to_owned();
    let user = AuthUserAddRequest {
        name: root(),
        password: password.to_owned(),
        ..AuthUserAddRequest::default()
    };
    let grant = AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    block_on(async {
        auth.user_add(user).await.unwrap();
        auth.user_grant_role(grant).await.unwrap();
        auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    });
}

/// The token for the password of `root`.
pub(crate) fn login(channel: Channel, password: &str) -> String {
    let request = AuthenticateRequest {
        name: "root".to_owned(),
        password: password.to_owned(),
    };
    let mut auth = AuthClient::new(channel);
    let answer = block_on(async { auth.authenticate(request).await });
    answer.unwrap().into_inner().token
}

pub(crate) fn with_token<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    let token = token.parse().unwrap();
    request.metadata_mut().insert("token", token);
    request
}

pub(crate) fn put_with_token(channel: Channel, token: &str) -> Result<(), String> {
    let request = with_token(put_request("key", "value"), token);
    let mut client = KvClient::new(channel);
    let answer = block_on(async { client.put(request).await });
    answer.map(drop).map_err(|status| status.to_string())
}

/// Renews a lease of a minute. Returns its time to live by the renewal, and the time that was
/// granted by a question for it.
pub(crate) fn hold_lease_with_token(channel: Channel, token: &str) -> Result<(i64, i64), String> {
    let mut client = LeaseClient::new(channel);
    let held = block_on(async {
        let grant = LeaseGrantRequest { id: 0, ttl: 60 };
        let granted = client.lease_grant(with_token(grant, token)).await?;
        let id = granted.into_inner().id;
        let renewals = tokio_stream::once(LeaseKeepAliveRequest { id });
        let answers = client.lease_keep_alive(with_token(renewals, token)).await?;
        let renewed = answers.into_inner().message().await?;
        let question = LeaseTimeToLiveRequest { id, keys: false };
        let left = client.lease_time_to_live(with_token(question, token));
        let granted = left.await?.into_inner().granted_ttl;
        Ok((renewed.map_or(0, |renewed| renewed.ttl), granted))
    });
    held.map_err(|status: Status| status.to_string())
}

pub(crate) struct TlsDial {
    address: String,
    pub(crate) config: Arc<ClientConfig>,
}

impl Dial for TlsDial {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let stream = runtime::connect(&self.address).await?;
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let stream = connector.connect(server_name("localhost"), stream).await?;
        Ok(Box::new(stream))
    }
}

/// A TLS configuration with the files from `client-cert`.
pub(crate) fn certified(world: &World, node: &str, client: &str) -> TlsDial {
    let file = |name: String| fs::read_to_string(world.path("certificates").join(name)).unwrap();
    let trusted = certificates_from_pem(&file("ca.crt".to_owned())).unwrap();
    let chain = certificates_from_pem(&file(format!("{client}.crt"))).unwrap();
    let key = PrivateKeyDer::from_pem_slice(file(format!("{client}.key")).as_bytes()).unwrap();
    TlsDial {
        address: format!("127.0.0.1:{}", world.client_port(node)),
        config: api_client(&trusted, chain, key).unwrap(),
    }
}

/// A channel that shows the certificate of `client`.
pub(crate) fn certified_channel(world: &World, node: &str, client: &str) -> Channel {
    Channel::new(certified(world, node, client), options())
}

pub(crate) fn put_with_certificate(world: &World, node: &str, client: &str) -> Result<(), String> {
    plain_put(certified_channel(world, node, client))
}

/// An HTTP/2 connection that the server has accepted, without any call.
pub(crate) struct Open {
    stream: Box<dyn Stream>,
    runtime: tokio::runtime::Runtime,
}

impl Open {
    /// Begins HTTP/2 on the stream that `dial` yields. `None` if the server refuses.
    pub(crate) fn new(dial: impl Future<Output = io::Result<Box<dyn Stream>>>) -> Option<Self> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        let stream = runtime.block_on(dial).ok()?;
        let mut open = Self { stream, runtime };
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        open.runtime.block_on(open.stream.write_all(preface)).ok()?;
        open.responds().then_some(open)
    }

    /// Whether the server acknowledges a ping. The server's own pings are acknowledged meanwhile.
    pub(crate) fn responds(&mut self) -> bool {
        let ping = |flags, payload: &[u8]| [&[0, 0, 8, 6, flags, 0, 0, 0, 0], payload].concat();
        let stream = &mut self.stream;
        let exchange = async {
            stream.write_all(&ping(0, &[0; 8])).await?;
            loop {
                stream.flush().await?;
                let mut header = [0; 9];
                stream.read_exact(&mut header).await?;
                let mut payload = vec![0; usize::from(header[1]) << 8 | usize::from(header[2])];
                stream.read_exact(&mut payload).await?;
                match header[3..5] {
                    [6, 1] => return io::Result::Ok(()),
                    [6, 0] => stream.write_all(&ping(1, &payload)).await?,
                    _ => {}
                }
            }
        };
        self.runtime.block_on(exchange).is_ok()
    }

    /// Waits until the server ends the connection.
    pub(crate) fn ends(mut self) {
        crate::running::eventually("the connection ends", || !self.responds());
    }
}

/// A connection with the certificate of `client`. `None` if the node refuses it.
pub(crate) fn open(world: &World, node: &str, client: &str) -> Option<Open> {
    Open::new(certified(world, node, client).dial())
}

/// A channel on which the node `from` forwards requests to the node `to`.
pub(crate) fn forwarding_channel(world: &World, from: &str, to: &str) -> Channel {
    let files = IdentityFiles::new(runtime::disk(), &world.path(from));
    let kept = files.read().unwrap().unwrap();
    let mut members = kept.view.members.iter();
    let (&node, _) = members.find(|(_, member)| member.name == to).unwrap();
    let tls = NodeTls::new(kept.credentials, SharedView::new(kept.view));
    Channel::new(tls.unwrap().dial(node).forwarding(), options())
}

/// The error that a client gets if its certificate is refused.
pub(crate) fn refusal(world: &World, node: &str, client: &str) -> String {
    let dial = certified(world, node, client);
    block_on(async {
        // In TLS 1.3 the client finishes its handshake before the server checks the client's
        // certificate.
        let mut stream = dial.dial().await.unwrap();
        let mut answer = [0; 64];
        stream.read(&mut answer).await.unwrap_err().to_string()
    })
}

/// Reads a key as etcdctl does on a Unix socket, with the path as `:authority`. Returns the type of
/// the first frame of the response.
pub(crate) fn range_with_a_path_for_a_host(socket: &Path) -> u8 {
    let stream = UnixStream::connect(socket).unwrap();
    let timeout = Some(Duration::from_secs(30));
    stream.set_read_timeout(timeout).unwrap();
    range_with_authority(stream, socket.to_str().unwrap())
}

/// Reads a key with any text as `:authority`. Returns the type of the first frame of the response.
pub(crate) fn range_with_authority(mut stream: impl io::Read + io::Write, authority: &str) -> u8 {
    const HEADERS: u8 = 1;
    // :method POST, :scheme http, then :path, :authority, content-type and te.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [
        (4, &b"/etcdserverpb.KV/Range"[..]),
        (1, authority.as_bytes()),
        (31, b"application/grpc"),
    ] {
        block.extend([0x40 | name, u8::try_from(value.len()).unwrap()]);
        block.extend(value);
    }
    block.extend(b"\x40\x02te\x08trailers");
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        let mut frame = vec![0, 0, length, kind, flags, 0, 0, 0, stream];
        frame.extend(payload);
        frame
    };
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(4, 0, 0, &[]));
    bytes.extend(frame(HEADERS, 4, 1, &block));
    // A message of two bytes that reads the empty key.
    bytes.extend(frame(0, 1, 1, &[0, 0, 0, 0, 2, 0x0a, 0]));
    stream.write_all(&bytes).unwrap();
    loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header).unwrap();
        let mut payload = vec![0; usize::from(header[1]) << 8 | usize::from(header[2])];
        stream.read_exact(&mut payload).unwrap();
        if header[8] == 1 && header[3] != 8 {
            return header[3];
        }
    }
}

/// Connects to the peers' port with a certificate of another cluster's CA, and waits whether
/// anything but an alert comes.
pub(crate) fn as_foreign_member(address: &str) -> io::Result<Vec<u8>> {
    let member = Member {
        id: 7,
        ..Member::default()
    };
    let founded = bootstrap::found(ClusterId(7), Epoch(1), member);
    let founded = founded.unwrap();
    let membership = founded.membership;
    let authority = founded.authority.certificate().clone();
    let credentials = Credentials::new(membership.key, membership.certificate, authority).unwrap();
    let config = peer_client(&credentials, SharedView::new(membership.view));
    let connector = TlsConnector::from(config.unwrap());
    block_on(async {
        let stream = runtime::connect(address).await?;
        let mut stream = connector.connect(server_name("localhost"), stream).await?;
        stream
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .await?;
        let mut answer = vec![0; 64];
        let read = stream.read(&mut answer).await?;
        answer.truncate(read);
        Ok(answer)
    })
}
