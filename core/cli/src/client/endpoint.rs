//! The address of a server for clients.

use std::fmt::{self, Display};
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    host: String,
    port: u16,
}

impl Endpoint {
    /// A port of 127.0.0.1.
    pub fn local(port: u16) -> Self {
        Self {
            host: "127.0.0.1".into(),
            port,
        }
    }

    /// Reads `host:port`, with or without `http://`.
    ///
    /// # Errors
    /// With a line for the user.
    pub fn parse(typed: &str) -> Result<Self, String> {
        let rest = typed.strip_prefix("http://").unwrap_or(typed);
        let (host, port) = rest
            .rsplit_once(':')
            .ok_or_else(|| format!("{typed}: an endpoint is host:port"))?;
        let port = port
            .parse()
            .map_err(|_| format!("{typed}: the port is not a number up to 65535"))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || host.contains('/') {
            return Err(format!("{typed}: an endpoint is host:port over plain HTTP"));
        }
        Ok(Self {
            host: host.into(),
            port,
        })
    }

    /// The name or the IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Opens a TCP connection.
    ///
    /// # Errors
    /// When the server does not accept it in time.
    pub async fn dial(&self) -> io::Result<TcpStream> {
        let connecting = TcpStream::connect((self.host(), self.port));
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await??;
        // Requests are small and wait for their responses. Nagle's algorithm would delay them.
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// Whether only processes of this machine can connect to a host. An IPv6 address may be in
/// brackets.
pub fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
