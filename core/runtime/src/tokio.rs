//! The production runtime: tokio, and the operating system's clocks, network, disk and randomness.
//!
//! This is the only file of the library that uses tokio's time, net and spawn. Files are in
//! `std_disk.rs`.
#![expect(
    clippy::disallowed_methods,
    reason = "this is the one place where the real world is asked for what the Runtime promises"
)]

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, mpsc};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ::tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use ::tokio::sync::oneshot;
use ::tokio::task::{JoinError, JoinHandle};

use super::std_disk::StdDisk;
use super::{
    BoxFuture, Disk, Instant, Job, JobQueue, Listener, Runtime, Sleep, Stream, TaskEnd, TaskHandle,
    WallTime,
};

/// The production runtime.
#[derive(Clone, Copy, Debug)]
pub struct TokioRuntime {
    /// Reads the wall clock.
    pub wall: fn() -> WallTime,
    /// Returns the disk.
    pub disk: fn() -> Arc<dyn Disk>,
}

impl TokioRuntime {
    /// The runtime of every thread that has entered no other. A test may replace its fields.
    pub const REAL: Self = Self {
        wall: system_time,
        disk: || Arc::new(StdDisk),
    };
}

/// The moment when the process first asked for the time.
static START: OnceLock<std::time::Instant> = OnceLock::new();

/// TCP keepalive: a silent peer is probed after this time, even if nothing waits for it.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// A connection ends when sent data are not acknowledged for this long. The kernel's default of 15
/// minutes is too long when a cable is pulled.
const USER_TIMEOUT: Duration = Duration::from_secs(20);

impl Runtime for TokioRuntime {
    fn now(&self) -> Instant {
        Instant::from_start(START.get_or_init(std::time::Instant::now).elapsed())
    }

    fn wall(&self) -> WallTime {
        (self.wall)()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(::tokio::time::sleep(duration))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> Box<dyn TaskHandle> {
        Box::new(TokioTask(::tokio::spawn(task)))
    }

    fn random(&self) -> u64 {
        let mut bytes = [0; 8];
        self.secret(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    fn secret(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the operating system has a random generator");
    }

    fn listen<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = match socket_path(address) {
                Some(path) => SocketFile::listen(path)?,
                None => {
                    let listener = TcpListener::bind(address).await?;
                    // tokio's backlog of 128 loses a burst. The kernel lowers this to its limit.
                    rustix::net::listen(&listener, i32::MAX)?;
                    TokioListener::Tcp(listener)
                }
            };
            Ok(Box::new(listener) as _)
        })
    }

    fn connect<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            if let Some(path) = socket_path(address) {
                return Ok(Box::new(UnixStream::connect(path).await?) as _);
            }
            let stream = TcpStream::connect(address).await?;
            tune(&stream)?;
            Ok(Box::new(stream) as _)
        })
    }

    fn blocking(&self, job: Job) -> BoxFuture<'static, ()> {
        let running = ::tokio::task::spawn_blocking(job);
        Box::pin(async {
            match running.await.map_err(JoinError::try_into_panic) {
                Ok(()) => {}
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // Blocking jobs are cancelled only when tokio shuts down, and then nothing is
                // polled.
                Err(Err(_cancelled)) => std::future::pending().await,
            }
        })
    }

    fn worker(&self, name: &str) -> Arc<dyn JobQueue> {
        Arc::new(ThreadWorker::start(name))
    }

    fn disk(&self) -> Arc<dyn Disk> {
        (self.disk)()
    }
}

fn system_time() -> WallTime {
    // A clock before 1970 was never set. Zero is just as wrong and does not panic.
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = since_epoch.unwrap_or_default().as_millis();
    WallTime::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}

/// Sends small messages at once (`TCP_NODELAY`), and detects a dead peer within seconds.
fn tune(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(5))?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    let millis = u32::try_from(USER_TIMEOUT.as_millis()).expect("a constant below 2^32");
    sockopt::set_tcp_user_timeout(stream, millis)?;
    Ok(())
}

/// The path in `unix:PATH` or in `unix://PATH`, which etcd's clients write; `None` for any other
/// address.
#[must_use]
pub fn socket_path(address: &str) -> Option<&Path> {
    let path = address.strip_prefix("unix:")?;
    Some(Path::new(path.strip_prefix("//").unwrap_or(path)))
}

/// Accepts TCP or Unix connections.
#[derive(Debug)]
enum TokioListener {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A listener on a Unix socket.
    Unix(UnixListener, SocketFile),
}

impl Listener for TokioListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async move {
            match self {
                Self::Tcp(listener) => {
                    let (stream, from) = listener.accept().await?;
                    tune(&stream)?;
                    Ok((Box::new(stream) as _, from.to_string()))
                }
                Self::Unix(listener, file) => {
                    let (stream, _) = listener.accept().await?;
                    Ok((Box::new(stream) as _, file.address()))
                }
            }
        })
    }

    fn local_address(&self) -> String {
        match self {
            Self::Tcp(listener) => listener
                .local_addr()
                .map(|address| address.to_string())
                .unwrap_or_default(),
            Self::Unix(_, file) => file.address(),
        }
    }
}

/// The file of a Unix socket. It is removed when its listener is dropped.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    /// Device and inode. If another socket is at the same path by now, it is not removed.
    made: (u64, u64),
}

impl SocketFile {
    /// Listens at `path` for the current user alone. The socket gets mode 0600 before any process
    /// can connect, and missing parent directories get 0700. The socket of a dead process is
    /// replaced, and any other file is left alone.
    fn listen(path: &Path) -> io::Result<TokioListener> {
        use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
        let address = SocketAddrUnix::new(path)?;
        if let Some(parent) = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
        {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(parent)?;
        }
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        match net::bind(&socket, &address) {
            Err(rustix::io::Errno::ADDRINUSE) => {
                Self::remove_dead(path)?;
                net::bind(&socket, &address)?;
            }
            bound => bound?,
        }
        // The socket is bound and does not listen yet, so no process can connect before the mode is
        // set.
        fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        let meta = fs::symlink_metadata(path)?;
        net::listen(&socket, 1024)?;
        let file = Self {
            path: path.to_owned(),
            made: (meta.dev(), meta.ino()),
        };
        let listener = std::os::unix::net::UnixListener::from(socket);
        Ok(TokioListener::Unix(UnixListener::from_std(listener)?, file))
    }

    /// Removes the socket of a process that died without closing it.
    fn remove_dead(path: &Path) -> io::Result<()> {
        let in_use = || io::Error::from(io::ErrorKind::AddrInUse);
        if !fs::symlink_metadata(path)?.file_type().is_socket() {
            return Err(in_use());
        }
        match std::os::unix::net::UnixStream::connect(path) {
            Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => {
                fs::remove_file(path)
            }
            _ => Err(in_use()),
        }
    }

    fn address(&self) -> String {
        format!("unix:{}", self.path.display())
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let found = fs::symlink_metadata(&self.path);
        if found.is_ok_and(|meta| (meta.dev(), meta.ino()) == self.made) {
            // If this fails, the next start replaces the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// A tokio task.
#[derive(Debug)]
struct TokioTask(JoinHandle<()>);

impl Future for TokioTask {
    type Output = Result<(), TaskEnd>;
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_err(|end| {
            if end.is_panic() {
                TaskEnd::Panicked
            } else {
                TaskEnd::Aborted
            }
        })
    }
}

impl TaskHandle for TokioTask {
    fn abort(&self) {
        self.0.abort();
    }
}

/// A thread that runs jobs in order. It ends when the last handle is dropped and the queue is
/// empty.
#[derive(Clone, Debug)]
struct ThreadWorker(mpsc::Sender<Job>);

impl ThreadWorker {
    fn start(name: &str) -> Self {
        let (sender, jobs) = mpsc::channel::<Job>();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || jobs.into_iter().for_each(|job| job()))
            .expect("the operating system can start a thread");
        Self(sender)
    }
}

impl JobQueue for ThreadWorker {
    fn run(&self, job: Job) -> BoxFuture<'static, ()> {
        let (sender, outcome) = oneshot::channel();
        let job = Box::new(move || {
            // The caller may have stopped waiting. The job runs all the same.
            let _ = sender.send(std::panic::catch_unwind(std::panic::AssertUnwindSafe(job)));
        });
        let queued = self.0.send(job);
        queued.expect("the thread lives as long as a handle");
        Box::pin(async {
            if let Err(panic) = outcome.await.expect("the thread runs every queued job") {
                std::panic::resume_unwind(panic);
            }
        })
    }
}

/// Lets the other tasks run, also those whose sockets have become ready. This works in every
/// runtime: outside tokio the task only wakes itself.
pub async fn yield_now() {
    ::tokio::task::yield_now().await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract;

    fn block_on<T>(work: impl Future<Output = T>) -> T {
        let runtime = ::tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(work)
    }

    #[test]
    fn a_socket_is_this_users_alone_and_goes_with_its_listener() {
        use std::os::unix::fs::PermissionsExt as _;
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("run/client.socket");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        for address in [
            format!("unix:{}", path.display()),
            format!("unix://{}", path.display()),
        ] {
            block_on(async {
                let listener = crate::listen(&address).await.unwrap();
                assert_eq!(listener.local_address(), format!("unix:{}", path.display()));
                assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
                let (accepted, dialled) =
                    ::tokio::join!(listener.accept(), crate::connect(&address));
                assert!(accepted.is_ok() && dialled.is_ok());
                let second = crate::listen(&address).await.err().unwrap();
                assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
            });
            assert!(!path.exists(), "it was left behind");
        }
    }

    #[test]
    fn a_dead_socket_is_replaced_and_a_file_is_not() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("client.socket");
        let address = format!("unix:{}", path.display());
        // A process that is killed leaves its socket behind.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        block_on(async { drop(crate::listen(&address).await.unwrap()) });
        fs::write(&path, "a letter").unwrap();
        let refused = block_on(crate::listen(&address)).err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        assert_eq!(fs::read_to_string(&path).unwrap(), "a letter");
    }

    #[test]
    fn tokio_keeps_the_contract() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (name, case) in contract::suite() {
            println!("contract: {name}");
            let runtime = ::tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(case(directory.path().join(name), "127.0.0.1".to_owned()));
        }
    }
}
