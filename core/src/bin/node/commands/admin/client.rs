//! Calls the node on the same machine.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate::proto::admin::admin_client::AdminClient;
use quorate::runtime::Stream;
use quorate::storage::file_names::IDENTITY;
use quorate::transport::{Channel, ChannelOptions, Dial};
use tokio::net::UnixStream;

use super::last_failure;
use super::path::SocketPath;
use crate::exit::{Exit, Failure};
use crate::machine::installed;

/// The timeout of a response. It is longer than any request that the cluster has to commit,
/// removals included.
const RESPONSE_LIMIT: Duration = Duration::from_secs(60);
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Calls a node's admin service.
pub(crate) type Client = AdminClient<Channel>;

/// How long a node that has just started may take until its socket appears.
const APPEARS_WITHIN: Duration = Duration::from_secs(2);
const LOOKS_AGAIN: Duration = Duration::from_millis(50);

/// Connects to the running node whose data is in `data_dir`.
pub(crate) async fn connect(data_dir: &Path) -> Result<Client, Failure> {
    let deadline = tokio::time::Instant::now() + APPEARS_WITHIN;
    let path = loop {
        match reach(data_dir).await {
            Ok(path) => break path,
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied
                    || tokio::time::Instant::now() >= deadline =>
            {
                return Err(absent(data_dir, &error));
            }
            Err(_) => tokio::time::sleep(LOOKS_AGAIN).await,
        }
    };
    let options = ChannelOptions {
        connect_timeout: CONNECT_LIMIT,
        call_timeout: RESPONSE_LIMIT,
        keepalive_interval: CONNECT_LIMIT,
        keepalive_timeout: CONNECT_LIMIT,
        backoff_min: CONNECT_LIMIT,
        backoff_max: CONNECT_LIMIT,
    };
    Ok(AdminClient::new(Channel::new(SocketDial(path), options)))
}

async fn reach(data_dir: &Path) -> io::Result<SocketPath> {
    let path = SocketPath::open(data_dir)?;
    UnixStream::connect(path.short()).await?;
    Ok(path)
}

fn absent(data_dir: &Path, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        io::ErrorKind::PermissionDenied => Exit::Failed,
        _ => Exit::Unreachable,
    };
    let directory = data_dir.display();
    let message = match last_failure::read(data_dir) {
        Some(why) => format!("no node runs on {directory}. Its last start failed: {why}"),
        None if installed::is_service() && exit == Exit::Unreachable => {
            let hint = match data_dir.join(IDENTITY).exists() {
                true => "`journalctl -u quorate` says why the service does not run",
                false => {
                    "The directory holds no node. This machine has not joined a cluster or has left it, or the volume is not mounted"
                }
            };
            format!("no node runs on {directory}. {hint}")
        }
        None => format!(
            "no node runs on {directory}, or it is not yours: {error}. Name its directory with --data-dir"
        ),
    };
    Failure::new(exit, message)
}

/// Runs one conversation with the node whose data is in `data_dir`.
pub(crate) fn call<T>(
    data_dir: &Path,
    conversation: impl AsyncFnOnce(Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    quorate_cli::block_on(async { conversation(connect(data_dir).await?).await })
}

struct SocketDial(SocketPath);

impl Dial for SocketDial {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(UnixStream::connect(self.0.short()).await?))
    }
}
