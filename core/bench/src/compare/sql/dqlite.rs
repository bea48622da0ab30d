//! Three processes of `dqlite-demo`, and the requests of dqlite's protocol that a writer needs.
//!
//! A message is a sequence of words of eight bytes. Its first word has the number of the others,
//! and its type. Numbers are little-endian. A text ends with a zero byte and is padded to a word.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{DATABASE, NODES, Written, connect, used_bytes};
use quorate_cli::processes::Port;

const START_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);
const PROTOCOL_VERSION: u64 = 1;
const OPEN: u8 = 3;
const EXECUTE: u8 = 8;
const FAILURE: u8 = 0;
const SQLITE_BUSY: u8 = 5;

/// The nodes. The first one leads. Dropping the value kills them.
pub(super) struct Cluster {
    children: Vec<Child>,
    /// For each node, the port of the database and that of the demo's own API.
    ports: Vec<Port>,
    first_directory: PathBuf,
}

impl Cluster {
    pub(super) async fn start(program: &Path, directory: &Path) -> io::Result<Self> {
        let mut cluster = Self {
            children: Vec::new(),
            ports: (0..2 * NODES)
                .map(|_| Port::take())
                .collect::<Result<_, _>>()?,
            first_directory: PathBuf::new(),
        };
        let address = |place: usize| format!("127.0.0.1:{}", cluster.ports[place].number);
        let began = Instant::now();
        for index in 0..NODES {
            let mut command = Command::new(program);
            command.args([
                "--db",
                &address(2 * index),
                "--api",
                &address(2 * index + 1),
            ]);
            if index > 0 {
                command.args(["--join", &address(0)]);
            }
            command.arg("--dir").arg(directory);
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            cluster.children.push(command.spawn()?);
            // The demo opens its API when it has its role. The third node makes all three voters.
            while TcpStream::connect(address(2 * index + 1)).await.is_err() {
                if began.elapsed() > START_LIMIT {
                    return Err(io::Error::other("a node of dqlite did not start"));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        cluster.first_directory = directory.join(address(0));
        Ok(cluster)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    /// The bytes of the leader's segments, without the zeros with which they were prepared.
    pub(super) fn log_bytes(&self) -> io::Result<u64> {
        let is_segment = |name: &str| name.starts_with("open-") || name.starts_with('0');
        used_bytes(&self.first_directory, is_segment, usize::MAX)
    }

    pub(super) async fn connect(&self) -> io::Result<Client> {
        let mut stream = connect(self.ports[0].number).await?;
        stream.write_u64_le(PROTOCOL_VERSION).await?;
        let mut client = Client(stream);
        let no_flags = vec![0; 8];
        let body = [text(DATABASE), no_flags, text("volatile")].concat();
        client.call(OPEN, &body).await?;
        Ok(client)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A connection to the leader, with the database open.
pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    pub(super) async fn execute(&mut self, sql: &str) -> io::Result<Written> {
        let first_database = vec![0; 8];
        self.call(EXECUTE, &[first_database, text(sql)].concat())
            .await
    }

    async fn call(&mut self, kind: u8, body: &[u8]) -> io::Result<Written> {
        let head = (body.len() as u64 / 8) | (u64::from(kind) << 32);
        self.0
            .write_all(&[&head.to_le_bytes(), body].concat())
            .await?;
        let words = self.0.read_u32_le().await?;
        let [kind, ..] = self.0.read_u32_le().await?.to_le_bytes();
        let mut body = vec![0; 8 * words as usize];
        self.0.read_exact(&mut body).await?;
        match (kind, body.split_first_chunk::<8>()) {
            (FAILURE, Some(([SQLITE_BUSY, ..], _))) => Ok(Written::Locked),
            (FAILURE, _) => {
                let message = String::from_utf8_lossy(body.get(8..).unwrap_or_default());
                Err(io::Error::other(message.trim_end_matches('\0')))
            }
            _ => Ok(Written::Committed),
        }
    }
}

fn text(text: &str) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize((text.len() + 1).next_multiple_of(8), 0);
    bytes
}
