//! TLS handshakes on a runtime's streams.
//!
//! Members and strangers connect to the same port, and ALPN tells them apart. The client's first
//! message selects the configuration, so a stranger reaches only the join service.

use std::io;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::Acceptor;
use rustls::{AlertDescription, CertificateError, ClientConfig, ConnectionCommon, ServerConfig};
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client, server};

use super::config::{self, Credentials, FORWARD_PROTOCOL, JOIN_PROTOCOL, PEER_PROTOCOL};
use super::key::{KeyHash, PrivateKey};
use super::name::{ANY_MEMBER, PeerIdentity, cluster_dns, issuer_among, node_dns, server_name};
use super::peer::{judge, may_stay};
use super::{TlsError, Validity};
use crate::ids::{ClusterId, LogIndex, NodeId};
use crate::membership::{MemberView, SharedView};
use crate::runtime::{self, BoxFuture, Stream, WallTime};

/// The label under which both ends of a joiner's connection export the bytes that its proof signs.
const EXPORTER_LABEL: &[u8] = b"EXPORTER-quorate-join-1";

/// The size of a stream's write buffer: the content of one TLS record.
const BUFFER_BYTES: usize = 16 * 1024;

/// Buffers a TLS stream. HTTP/2 writes a message in several parts and then flushes. Without the
/// buffer each part would become a TLS record and a packet of its own.
pub(super) fn buffered(stream: impl Stream) -> Box<dyn Stream> {
    Box::new(BufWriter::with_capacity(BUFFER_BYTES, stream))
}

/// Bytes that only the two ends of one connection know, and that no relay can choose.
pub type Exporter = [u8; 32];

/// The identity of the other side, from the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A client of the etcd API.
    Client {
        /// The common name in its certificate, by which etcd knows a user.
        user: Option<String>,
    },
    /// A node of this cluster, at the peers' port.
    Node {
        /// The content of its certificate.
        identity: PeerIdentity,
        /// Whose calls the connection carries.
        purpose: Purpose,
    },
    /// A peer without a certificate, which may only ask to join.
    Stranger {
        /// The bytes that its proof has to sign.
        exporter: Exporter,
    },
}

impl Peer {
    /// A client without a certificate.
    pub const ANONYMOUS: Self = Self::Client { user: None };

    /// The member at the other end of a connection to the peers' port.
    #[must_use]
    pub const fn member(&self) -> Option<NodeId> {
        match self {
            Self::Node { identity, .. } => Some(identity.node),
            Self::Client { .. } | Self::Stranger { .. } => None,
        }
    }
}

/// A connection whose handshake has ended.
pub(crate) struct Accepted {
    /// The stream for HTTP.
    pub(crate) stream: Box<dyn Stream>,
    /// The other side.
    pub(crate) peer: Peer,
    /// Completes when the other side loses its authorization.
    pub(crate) unauthorized: BoxFuture<'static, ()>,
}

impl Accepted {
    /// A connection whose peer has no authorization to lose.
    pub(crate) fn for_good(stream: Box<dyn Stream>, peer: Peer) -> Self {
        Self {
            stream,
            peer,
            unauthorized: Box::pin(std::future::pending()),
        }
    }
}

/// Whose calls a connection between members carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The calls of the member itself.
    Own,
    /// The requests of its clients. They reach only the etcd API.
    Forwarding,
}

impl Purpose {
    const fn protocol(self) -> &'static [u8] {
        match self {
            Self::Own => PEER_PROTOCOL,
            Self::Forwarding => FORWARD_PROTOCOL,
        }
    }
}

/// The TLS configuration of a node. Clones share it, so that all of them use a renewed certificate.
#[derive(Clone, Debug)]
pub struct NodeTls {
    view: SharedView,
    configurations: Arc<RwLock<Arc<Configurations>>>,
}

#[derive(Debug)]
struct Configurations {
    credentials: Credentials,
    peer_server: Arc<ServerConfig>,
    stranger_server: Arc<ServerConfig>,
    peer_client: Arc<ClientConfig>,
}

impl Configurations {
    fn new(credentials: Credentials, view: &SharedView) -> Result<Self, TlsError> {
        Ok(Self {
            peer_server: config::peer_server(&credentials, view.clone())?,
            stranger_server: config::stranger_server(&credentials)?,
            peer_client: config::peer_client(&credentials, view.clone())?,
            credentials,
        })
    }
}

impl NodeTls {
    /// Uses these credentials, and authorizes others by `view`.
    pub fn new(credentials: Credentials, view: SharedView) -> Result<Self, TlsError> {
        let configurations = Configurations::new(credentials, &view)?;
        Ok(Self {
            view,
            configurations: Arc::new(RwLock::new(Arc::new(configurations))),
        })
    }

    /// Uses `credentials` for new connections. Open connections keep the old certificate.
    pub fn renew(&self, credentials: Credentials) -> Result<(), TlsError> {
        let renewed = Arc::new(Configurations::new(credentials, &self.view)?);
        *self.configurations.write() = renewed;
        Ok(())
    }

    /// The certificate in use.
    #[must_use]
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.configurations().credentials.certificate().clone()
    }

    /// The certificate of the CA that has issued the certificate in use.
    #[must_use]
    pub fn issuer(&self) -> CertificateDer<'static> {
        self.configurations().credentials.authority().clone()
    }

    /// Whether the certificate in use says that this node may vote.
    #[must_use]
    pub fn may_vote(&self) -> bool {
        let identity = PeerIdentity::from_certificate(&self.certificate());
        identity.is_ok_and(|identity| identity.votes > LogIndex(0))
    }

    /// The dates between which the certificate in use is valid.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.configurations().credentials.validity()
    }

    /// The private key of this node.
    #[must_use]
    pub fn key(&self) -> PrivateKey {
        self.configurations().credentials.key().clone()
    }

    /// Dials `node` at the addresses that the member view has at that moment.
    #[must_use]
    pub fn dial(&self, node: NodeId) -> NodeDial {
        NodeDial {
            tls: self.clone(),
            node,
            purpose: Purpose::Own,
        }
    }

    /// The member that listens at `address`. `None` if the handshake fails.
    pub(crate) async fn identify(&self, address: &str) -> Option<NodeId> {
        let mut stream = self.dial_at(address, ANY_MEMBER, Purpose::Own).await.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?.first()?;
        let node = PeerIdentity::from_certificate(certificate).ok()?.node;
        // Without HTTP/2's preface the member would log a failed handshake.
        let _ = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        let _ = stream.shutdown().await;
        Some(node)
    }

    async fn dial_at(
        &self,
        address: &str,
        name: &str,
        purpose: Purpose,
    ) -> io::Result<client::TlsStream<Box<dyn Stream>>> {
        let stream = runtime::connect(address).await?;
        let connector = TlsConnector::from(Arc::clone(&self.configurations().peer_client));
        let connector = connector.with_alpn(vec![purpose.protocol().to_vec()]);
        let connected = connector.connect(server_name(name), stream).await;
        connected.map_err(explained)
    }

    fn configurations(&self) -> Arc<Configurations> {
        Arc::clone(&self.configurations.read())
    }

    /// Runs the accepting side of the handshake with a member or a stranger.
    pub(crate) async fn accept_peer(&self, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let protocol = handshake
            .client_hello()
            .alpn()
            .and_then(|mut protocols| protocols.next())
            .map(<[u8]>::to_vec);
        let configurations = self.configurations();
        match protocol.as_deref() {
            Some(PEER_PROTOCOL | FORWARD_PROTOCOL) => {
                let stream = handshake
                    .into_stream(Arc::clone(&configurations.peer_server))
                    .await
                    .map_err(explained_for_member)?;
                accepted_member(&self.view, stream)
            }
            Some(JOIN_PROTOCOL) => {
                let stream = handshake
                    .into_stream(Arc::clone(&configurations.stranger_server))
                    .await
                    .map_err(explained)?;
                let exporter = exporter(stream.get_ref().1)?;
                Ok(Accepted::for_good(
                    buffered(stream),
                    Peer::Stranger { exporter },
                ))
            }
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "neither a member nor a joiner",
            )),
        }
    }
}

/// Authorizes a member whose handshake has ended. The verifier has checked the certificate, but
/// cannot pass the identity on.
fn accepted_member(
    view: &SharedView,
    stream: server::TlsStream<Box<dyn Stream>>,
) -> io::Result<Accepted> {
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = certificates
        .first()
        .ok_or_else(|| io::Error::other("a member without a certificate"))?;
    let identity = PeerIdentity::from_certificate(certificate).map_err(io::Error::other)?;
    let mut views = view.subscribe();
    let view = view.get();
    judge(&view, &identity).map_err(io::Error::other)?;
    let issuer = issuer_among(certificate, &view.trusted).cloned();
    let purpose = match stream.get_ref().1.alpn_protocol() {
        Some(PEER_PROTOCOL) => Purpose::Own,
        _ => Purpose::Forwarding,
    };
    let unauthorized = async move {
        let is_refused = |view: &Arc<MemberView>| {
            let is_trusted = issuer.as_ref().is_some_and(|ca| view.trusted.contains(ca));
            !may_stay(view, &identity, is_trusted)
        };
        if views.wait_for(is_refused).await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    Ok(Accepted {
        stream: buffered(stream),
        peer: Peer::Node { identity, purpose },
        unauthorized: Box::pin(unauthorized),
    })
}

/// Dials one node and rejects every other.
#[derive(Clone, Debug)]
pub struct NodeDial {
    tls: NodeTls,
    node: NodeId,
    purpose: Purpose,
}

impl NodeDial {
    /// The same dial, for connections that carry the requests of clients.
    #[must_use]
    pub fn forwarding(self) -> Self {
        Self {
            purpose: Purpose::Forwarding,
            ..self
        }
    }

    /// Tries the node's addresses with staggered starts, as RFC 8305 does. So a silent address
    /// delays neither the others nor one that this node learns meanwhile.
    pub(crate) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        const STAGGER: std::time::Duration = std::time::Duration::from_millis(100);
        let name = &node_dns(self.tls.view.get().cluster, self.node);
        let mut error = io::Error::new(
            io::ErrorKind::AddrNotAvailable,
            format!("no address of node {} is known", self.node),
        );
        let (mut tried, mut attempts) = (Vec::new(), FuturesUnordered::new());
        loop {
            let mut addresses = self.tls.view.addresses_of(self.node).into_iter();
            if let Some(address) = addresses.find(|it| !tried.contains(it)) {
                tried.push(address.clone());
                attempts.push(async move {
                    (
                        self.tls.dial_at(&address, name, self.purpose).await,
                        address,
                    )
                });
            }
            match runtime::timeout(STAGGER, attempts.next()).await {
                Ok(Some((Ok(stream), address))) => {
                    self.tls.view.note_reached(self.node, &address);
                    return Ok(buffered(stream));
                }
                Ok(Some((Err(failed), _))) => error = failed,
                Ok(None) => return Err(error),
                Err(_) => {}
            }
        }
    }
}

/// Connects as a stranger to a member of `cluster` whose CA has one of these key hashes.
pub async fn connect_as_stranger(
    address: &str,
    cluster: ClusterId,
    pins: Vec<KeyHash>,
) -> io::Result<(client::TlsStream<Box<dyn Stream>>, Exporter)> {
    let configuration = config::joiner_client(pins).map_err(io::Error::other)?;
    let stream = runtime::connect(address).await?;
    let name = server_name(&cluster_dns(cluster));
    let connector = TlsConnector::from(configuration);
    let stream = connector.connect(name, stream).await?;
    let exporter = exporter(stream.get_ref().1)?;
    Ok((stream, exporter))
}

const NOT_ACCEPTED: &str = "the other side does not accept this node's certificate";

/// Explains a failed handshake to people. The other side sends an alert without a reason, so only
/// the errors of this side are explained in full.
#[must_use]
pub fn explain(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(rustls::Error::InvalidCertificate(found)) => match found {
            CertificateError::Other(refusal) => refusal.0.to_string(),
            CertificateError::UnknownIssuer => {
                "its certificate was not issued by the CA that is trusted".to_owned()
            }
            CertificateError::Revoked => "its certificate was revoked".to_owned(),
            CertificateError::ExpiredContext { not_after, .. } => format!(
                "its certificate expired at {}, or a clock is wrong",
                in_utc(*not_after)
            ),
            CertificateError::NotValidYetContext { not_before, .. } => format!(
                "its certificate is not valid before {}: a clock is wrong",
                in_utc(*not_before)
            ),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "it is another node, or of another cluster".to_owned()
            }
            _ => error.to_string(),
        },
        Some(rustls::Error::AlertReceived(
            AlertDescription::CertificateUnknown | AlertDescription::UnknownCA,
        )) => NOT_ACCEPTED.to_owned(),
        _ => error.to_string(),
    }
}

/// As [`explained`], for a caller that is a member. A member from before a recovery expects
/// another epoch, so it ends the handshake before this node can reject it.
fn explained_for_member(error: io::Error) -> io::Error {
    let error = explained(error);
    if error.to_string() != NOT_ACCEPTED {
        return error;
    }
    let old =
        "If it is a node of an epoch before a recovery, move its directory aside and join it anew";
    io::Error::new(error.kind(), format!("{NOT_ACCEPTED}. {old}"))
}

fn in_utc(time: UnixTime) -> WallTime {
    WallTime::from_millis(time.as_secs().saturating_mul(1_000))
}

/// The error with the text of [`explain`], for the log.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that map_err wants"
)]
pub(super) fn explained(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), explain(&error))
}

/// Exports the bytes that only both ends of this connection can derive.
fn exporter<D>(connection: &ConnectionCommon<D>) -> io::Result<Exporter> {
    connection
        .export_keying_material([0; 32], EXPORTER_LABEL, None)
        .map_err(io::Error::other)
}
