//! How clients connect to the ports of nodes: in plain text, or over TLS with a certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate::proto::admin::ClientCertificateRequest;
use quorate::runtime::{self, Stream};
use quorate::tls::ApiKey;
use quorate::tls::config::api_client;
use quorate::transport::{Channel, Dial};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::requests::channel_options;
use super::{Cluster, RETRY, client_address};
use crate::engine::Engine;
use crate::host::HostId;
use crate::options::Tls;

/// The common name of a client that is no user.
pub const NOBODY: &str = "nobody";

/// The life of a client's certificate. It outlasts the leaps of a cluster that ages.
const LIFE_MS: u64 = 600 * 24 * 3_600_000;

/// The way in which one client connects. The default is plain text.
#[derive(Debug, Clone, Default)]
pub struct Dialer(Option<Arc<ClientConfig>>);

impl Dialer {
    /// Opens a connection to `address`.
    ///
    /// # Errors
    /// When nobody listens there, or the handshake fails.
    pub async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let stream = runtime::connect(address).await?;
        let Some(config) = self.0.clone() else {
            return Ok(stream);
        };
        let socket: SocketAddr = address.parse().map_err(io::Error::other)?;
        let handshake = TlsConnector::from(config).connect(socket.ip().into(), stream);
        Ok(Box::new(handshake.await?))
    }

    /// A channel to the etcd API of a node.
    pub(super) fn client(&self, node: HostId, timeout: Duration) -> Channel {
        self.channel(client_address(node), timeout)
    }

    pub(super) fn channel(&self, address: String, timeout: Duration) -> Channel {
        Channel::new(Destination(self.clone(), address), channel_options(timeout))
    }
}

struct Destination(Dialer, String);

impl Dial for Destination {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        self.0.connect(&self.1).await
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// How a client without a user connects, once the cluster has formed.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }

    /// How a client connects whose certificate has this common name. The cluster issues the
    /// certificate, unless its ports have no TLS.
    ///
    /// # Errors
    /// When the cluster issues none in time.
    pub fn dialer_of(&mut self, name: &'static str) -> Result<Dialer, String> {
        self.dialer_for(name, LIFE_MS)
    }

    pub(super) fn dialer_for(&mut self, name: &'static str, ttl_ms: u64) -> Result<Dialer, String> {
        if self.options.tls == Tls::Off {
            return Ok(Dialer::default());
        }
        let leader = self.leader().ok_or("there is no leader")?;
        let config = self.with_node(leader, move |node| async move {
            let key = ApiKey::generate()?;
            let request = ClientCertificateRequest {
                name: name.to_owned(),
                public_key: key.spki().into(),
                ttl_ms,
            };
            let issued = loop {
                match node.issue_client_certificate(request.clone()).await {
                    Ok(issued) => break issued,
                    Err(_) => runtime::sleep(RETRY).await,
                }
            };
            let trusted = Vec::from_iter(issued.trusted_cas.iter().map(|it| it.to_vec().into()));
            api_client(
                &trusted,
                vec![issued.certificate.to_vec().into()],
                key.to_pkcs8(),
            )
        });
        let config = config.map_err(|why| format!("{name} gets no certificate: {why:?}"))?;
        Ok(Dialer(Some(config.map_err(|error| error.to_string())?)))
    }
}
