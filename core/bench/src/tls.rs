//! TLS to the endpoints, with the flags of `etcdctl`.

use clap::Args;
use quorate_cli::client::{Channel, Endpoint};
use quorate_cli::exit::{Context, Exit, Failure};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The files of a client, in PEM.
#[derive(Clone, Debug, Args)]
pub(super) struct Tls {
    /// Connect with TLS, and verify the servers by the CA certificates in this file.
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client's certificate.
    #[arg(long, value_name = "FILE", requires_all = ["key", "cacert"])]
    cert: Option<PathBuf>,
    /// The private key of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

impl Tls {
    /// Reads an endpoint. Fails if its scheme contradicts the flags.
    pub(super) fn endpoint(&self, typed: &str) -> Result<Endpoint, String> {
        match (typed.split_once("://"), &self.cacert) {
            (Some(("https", rest)), Some(_)) => Endpoint::parse(rest),
            (Some(("https", _)), None) => Err(format!("{typed} needs --cacert")),
            (Some(_), Some(_)) => Err(format!("{typed}: with --cacert the scheme is https")),
            _ => Endpoint::parse(typed),
        }
    }

    /// Connects, with TLS if there is a CA.
    pub(super) async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Failure> {
        let Some(authorities) = &self.cacert else {
            return Channel::connect(endpoint).await;
        };
        let connector = TlsConnector::from(Arc::new(self.config(authorities)?));
        let name = ServerName::try_from(endpoint.host().to_owned());
        let name = name.context(Exit::Usage, endpoint)?;
        let connecting = async {
            let handshake = connector.connect(name, endpoint.dial().await?);
            let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
            Channel::over(stream, &format!("https://{endpoint}")).await
        };
        let what = format!("connecting to {endpoint}");
        Box::pin(connecting).await.context(Exit::Unreachable, what)
    }

    fn config(&self, authorities: &Path) -> Result<ClientConfig, Failure> {
        let mut roots = RootCertStore::empty();
        for authority in certificates(authorities)? {
            roots.add(authority).context(Exit::Usage, "--cacert")?;
        }
        #[expect(
            deprecated,
            reason = "rustls advises aws-lc-rs, and the node uses ring"
        )]
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ClientConfig::builder_with_provider(ring).with_safe_default_protocol_versions();
        let builder = builder.context(Exit::Failed, "setting up TLS")?;
        let builder = builder.with_root_certificates(roots);
        let mut config = match self.cert.as_ref().zip(self.key.as_ref()) {
            Some((chain, key)) => {
                let key = PrivateKeyDer::from_pem_file(key).context(Exit::Usage, key.display())?;
                let config = builder.with_client_auth_cert(certificates(chain)?, key);
                config.context(Exit::Usage, "--cert and --key")?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(none) if none.is_empty() => Err("no certificate").context(Exit::Usage, file.display()),
        read => read.context(Exit::Usage, file.display()),
    }
}
