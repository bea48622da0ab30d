//! One HTTP/1.1 request on a connection of its own.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Method;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST};
use hyper_util::rt::TokioIo;
use quorate::kubernetes::host::{API_NAME, Credential, Request};
use quorate::runtime::Stream;
use quorate::tls::provider::{api_crypto, clock};
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The largest response: the list of a few hundred Nodes.
const MOST_BYTES: usize = 16 << 20;

/// Returns the status code and the body.
pub(super) async fn send(request: Request) -> io::Result<(u16, Vec<u8>)> {
    let plain = TcpStream::connect(request.address).await?;
    plain.set_nodelay(true)?;
    let stream: Box<dyn Stream> = match &request.authority {
        Some(authority) => {
            let config = config(authority, request.credential.as_ref());
            let connector = TlsConnector::from(Arc::new(config.map_err(io::Error::other)?));
            let name = ServerName::try_from(API_NAME).map_err(io::Error::other)?;
            Box::new(connector.connect(name, plain).await?)
        }
        None => Box::new(plain),
    };
    let kind = if request.method == Method::PATCH {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let message = hyper::Request::builder()
        .method(request.method)
        .uri(request.path)
        .header(HOST, request.address.to_string())
        .header(ACCEPT, "application/json, */*")
        .header(CONTENT_TYPE, kind)
        .body(Full::new(Bytes::from(request.body)));
    let message = message.map_err(io::Error::other)?;
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    let exchange = async move {
        let response = sender.send_request(message).await;
        let (head, body) = response.map_err(io::Error::other)?.into_parts();
        let mut body = Limited::new(body, MOST_BYTES);
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }
        Ok((head.status.as_u16(), bytes))
    };
    // The connection is no task of its own, so a timeout of the caller closes it.
    let driver = async {
        let _ = connection.await;
        std::future::pending::<io::Result<(u16, Vec<u8>)>>().await
    };
    tokio::select! {
        biased;
        outcome = exchange => outcome,
        never = driver => never,
    }
}

fn config(authority: &[u8], own: Option<&Credential>) -> Result<ClientConfig, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(authority.into())?;
    let builder = ClientConfig::builder_with_details(api_crypto(), clock())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots);
    match own {
        Some(own) => {
            builder.with_client_auth_cert(vec![own.certificate.clone()], own.key.to_pkcs8())
        }
        None => Ok(builder.with_no_client_auth()),
    }
}
