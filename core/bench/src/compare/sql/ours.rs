//! Three nodes of ours with SQL ports, and a client of libSQL's protocol.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{DATABASE, NODES, Written, connect, used_bytes};
use quorate_cli::exit::{Context, Exit, Failure};
use quorate_cli::processes::{self, NodeLocation, Port, Program, Quorate};

/// The nodes, with one database.
pub(super) struct Cluster {
    pub(super) nodes: processes::Cluster,
    leader: usize,
    leader_directory: PathBuf,
    ports: Vec<Port>,
    token: String,
}

impl Cluster {
    pub(super) async fn start(program: &Path, directory: &Path) -> Result<Self, Failure> {
        let ports: io::Result<Vec<_>> = (0..NODES).map(|_| Port::take()).collect();
        let ports = ports.context(Exit::Failed, "looking for a free port")?;
        let quorate = || Quorate(program.to_owned());
        let with_sql = WithSql(quorate(), ports.iter().map(|port| port.number).collect());
        let nodes = processes::Cluster::start(with_sql, directory, NODES).await?;
        let token = quorate().ask(nodes.place(0), &["sql", "create", DATABASE])?;
        let leader = nodes.leader().await?;
        Ok(Self {
            leader,
            leader_directory: nodes.place(leader).directory.clone(),
            token: token.trim().to_owned(),
            nodes,
            ports,
        })
    }

    /// The bytes of the leader's segments, without the zeros that fill the block of each batch.
    pub(super) fn log_bytes(&self) -> io::Result<u64> {
        used_bytes(&self.leader_directory, |name| name.ends_with(".wal"), 4096)
    }

    /// Connects to the leader's client port.
    pub(super) async fn connect_for_keys(&self) -> io::Result<BufReader<TcpStream>> {
        let endpoint = self.nodes.place(self.leader).client.to_string();
        let port = endpoint.rsplit(':').next().unwrap_or_default();
        connect(port.parse().map_err(io::Error::other)?).await
    }

    /// Connects to the leader, as the clients of dqlite do.
    pub(super) async fn connect(&self) -> io::Result<Client> {
        let token = &self.token;
        Ok(Client {
            stream: connect(self.ports[self.leader].number).await?,
            head: format!("POST /v2/pipeline HTTP/1.1\r\nAuthorization: Bearer {token}\r\n"),
        })
    }
}

/// Our program, with the SQL port of each node.
struct WithSql(Quorate, Vec<u16>);

impl Program for WithSql {
    fn command(&self, places: &[NodeLocation], index: usize) -> Result<Command, Failure> {
        let mut command = self.0.command(places, index)?;
        command.arg(format!("--listen-sql=127.0.0.1:{}", self.1[index]));
        command.arg("--sql-max-database-mib=65536");
        Ok(command)
    }
}

/// A connection to an SQL port.
pub(super) struct Client {
    stream: BufReader<TcpStream>,
    head: String,
}

impl Client {
    /// Runs a statement on a stream of its own, as `@libsql/client` does.
    pub(super) async fn execute(&mut self, sql: &str) -> io::Result<Written> {
        let requests = json!([{"type": "execute", "stmt": {"sql": sql}}, {"type": "close"}]);
        let body = json!({ "requests": requests }).to_string();
        let reply = call(&mut self.stream, &self.head, &body).await?;
        match serde_json::from_str::<Value>(&reply)?["results"][0]["type"].as_str() {
            Some("ok") => Ok(Written::Committed),
            _ if reply.contains("locked") => Ok(Written::Locked),
            _ => Err(io::Error::other(reply)),
        }
    }
}

/// Writes a small key through the JSON gateway.
pub(super) async fn put(port: &mut BufReader<TcpStream>) -> io::Result<()> {
    let reply = call(
        port,
        "POST /v3/kv/put HTTP/1.1\r\n",
        r#"{"key":"a2V5","value":"dmFsdWU="}"#,
    )
    .await?;
    reply
        .contains("revision")
        .then_some(())
        .ok_or_else(|| io::Error::other(reply))
}

/// Sends a request of HTTP/1.1 that begins with `head`, and returns the body of the response.
async fn call(stream: &mut BufReader<TcpStream>, head: &str, body: &str) -> io::Result<String> {
    let length = body.len();
    let request = format!("{head}Host: localhost\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await?;
    let (mut line, mut length) = (String::new(), None);
    while stream.read_line(&mut line).await? > "\r\n".len() {
        if let Some(number) = line.strip_prefix("content-length:") {
            length = number.trim().parse().ok();
        }
        line.clear();
    }
    let mut body = vec![0; length.ok_or_else(|| io::Error::other("no whole response"))?];
    stream.read_exact(&mut body).await?;
    String::from_utf8(body).map_err(io::Error::other)
}
