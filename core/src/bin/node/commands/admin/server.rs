//! Serves the admin service on the node's socket.

use std::convert::Infallible;
use std::io;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate::node::NodeHandle;
use quorate::node::admin_service::AdminService;
use quorate::tls::handshake::Peer;
use quorate::transport::{Connection, Limits, RequestBody, grpc};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

use super::path::SocketPath;
use crate::exit::{Context, Exit, Failure};

/// The largest number of commands that are served at the same time.
const MOST_CONNECTIONS: usize = 32;
/// The largest requests are statements of the SQL shell, which have a lower limit of their own.
const MESSAGE_BYTES: usize = 32 << 20;
/// A silent command gets a ping after this time, and as long to respond. A statement or an import
/// may take much longer.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Serves commands until the process ends. The socket file stays behind, and the next start
/// replaces it.
pub(crate) fn serve(data_dir: &Path, node: Arc<NodeHandle>) -> Result<(), Failure> {
    let path = SocketPath::make(data_dir).context(Exit::DataDirectory, "the admin directory")?;
    let listener = listen(&path).context(Exit::DataDirectory, path.shown())?;
    tokio::spawn(accept(listener, Arc::new(AdminService::new(node))));
    Ok(())
}

fn listen(path: &SocketPath) -> io::Result<UnixListener> {
    let short = path.short();
    match UnixListener::bind(&short) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            // The data directory is locked, so a socket file of an earlier process can be replaced.
            // Root may have started that process, and then this user may not connect. A socket that
            // still responds is left alone.
            match StdUnixStream::connect(&short).map_err(|error| error.kind()) {
                Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::PermissionDenied) => {
                    std::fs::remove_file(&short)?;
                    UnixListener::bind(&short)
                }
                _ => Err(error),
            }
        }
        bound => bound,
    }
}

async fn accept(listener: UnixListener, admin: Arc<AdminService>) {
    let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    loop {
        let place = Arc::clone(&places).acquire_owned().await;
        match listener.accept().await {
            Ok((stream, _)) if is_ours(&stream) => {
                let admin = Arc::clone(&admin);
                tokio::spawn(async move {
                    converse(stream, admin).await;
                    drop(place);
                });
            }
            Ok(_) => tracing::warn!("another user's command was refused"),
            Err(error) => {
                tracing::warn!(%error, "a command could not be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Whether the caller is the user that runs the node, or root.
fn is_ours(stream: &UnixStream) -> bool {
    let own = rustix::process::getuid().as_raw();
    stream
        .peer_cred()
        .is_ok_and(|peer| peer.uid() == own || peer.uid() == 0)
}

async fn converse(stream: UnixStream, admin: Arc<AdminService>) {
    if tokio::time::timeout(KEEPALIVE, stream.readable())
        .await
        .is_err()
    {
        return;
    }
    let connection = Arc::new(Connection::new("admin".to_owned(), Peer::ANONYMOUS));
    let service = service_fn(move |request: http::Request<Incoming>| {
        let request = request.map(RequestBody::new);
        let (admin, connection) = (Arc::clone(&admin), Arc::clone(&connection));
        let limits = Limits::of_one_caller(MESSAGE_BYTES);
        async move { Ok::<_, Infallible>(grpc::serve(&*admin, limits, &connection, request).await) }
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .max_concurrent_streams(8)
        .max_header_list_size(16 * 1024);
    let served = builder.serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "a command's connection failed");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Root may connect to every socket, so the second case is tested only when another user runs
    /// this.
    #[tokio::test]
    async fn socket_of_an_earlier_process_is_replaced_also_if_it_was_another_users() {
        let data_dir = tempfile::tempdir().unwrap();
        let path = SocketPath::make(data_dir.path()).unwrap();
        for mode in [0o600, 0o000] {
            drop(listen(&path).unwrap());
            fs::set_permissions(path.short(), PermissionsExt::from_mode(mode)).unwrap();
            drop(listen(&path).unwrap());
        }
        let _listener = listen(&path).unwrap();
        assert!(listen(&path).is_err(), "it is in use");
    }
}
