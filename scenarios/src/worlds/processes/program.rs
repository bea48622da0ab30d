//! The program under test, and its command line.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_sim::cluster::client_address;
use quorate_sim::host::HostId;

use super::machine::data_directory;
use super::network::PEER_PORT;
use super::sandbox::tool;

/// A program whose processes make a cluster. As text it is `quorate=PATH` or `etcd=PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// The binary of the node.
    Quorate(PathBuf),
    /// The binary of etcd 3.7.
    Etcd(PathBuf),
}

impl Program {
    /// The `quorate` beside this program, or else the one in `PATH`.
    #[must_use]
    pub fn usual() -> Self {
        let beside = std::env::current_exe().map(|own| own.with_file_name("quorate"));
        let beside = beside.ok().filter(|path| path.is_file());
        Self::Quorate(beside.unwrap_or_else(|| "quorate".into()))
    }

    /// Whether the program is etcd.
    #[must_use]
    pub const fn is_etcd(&self) -> bool {
        matches!(self, Self::Etcd(_))
    }

    pub(super) fn path(&self) -> &Path {
        let (Self::Quorate(path) | Self::Etcd(path)) = self;
        path
    }

    /// The arguments that start a node. `peers` has every node with the address at which the others
    /// reach it. `join_line` is for the first start of a node that joins.
    pub(super) fn arguments(
        &self,
        host: HostId,
        peers: &[(HostId, String)],
        join_line: Option<&str>,
    ) -> Vec<String> {
        let (data, client) = (data_directory(host), client_address(host));
        let listen = format!("{}:{PEER_PORT}", host.ip());
        let own = peers.iter().find(|(peer, _)| *peer == host);
        let advertised = own.map_or(&listen, |(_, address)| address);
        let line = if self.is_etcd() {
            let members = peers.iter().map(|(peer, at)| format!("{peer}=http://{at}"));
            let members = Vec::from_iter(members).join(",");
            // The clients of a simulation ping every second, which etcd forbids by default.
            format!(
                "--listen-client-urls http://{client} --advertise-client-urls http://{client} \
                 --listen-peer-urls http://{listen} --initial-advertise-peer-urls \
                 http://{advertised} --initial-cluster {members} --log-level warn \
                 --bcrypt-cost 4 --grpc-keepalive-min-time 100ms"
            )
        } else {
            let command = match join_line {
                Some(line) => format!("join {line}"),
                None if Path::new(&data).exists() => "start --existing".to_owned(),
                None => "start".to_owned(),
            };
            format!(
                "{command} --listen-client {client} --insecure-client --listen-peer {listen} \
                 --advertise-peer {advertised}"
            )
        };
        let line = format!("{line} --name {host} --data-dir {data}");
        line.split(' ').map(str::to_owned).collect()
    }

    /// Asks a running `quorate` for a join line.
    pub(super) fn join_line(&self, member: HostId) -> Result<String, String> {
        let data = data_directory(member);
        let output = tool(self.path(), ["add-node", "-o", "json", "--data-dir", &data])?;
        let response: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
        let line = response["line"].as_str().map(str::to_owned);
        line.ok_or_else(|| "add-node printed no join line".to_owned())
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.is_etcd() { "etcd" } else { "quorate" };
        write!(f, "{name}={}", self.path().display())
    }
}

impl FromStr for Program {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some(("quorate", path)) => Ok(Self::Quorate(path.into())),
            Some(("etcd", path)) => Ok(Self::Etcd(path.into())),
            _ => Err("write quorate=PATH or etcd=PATH".to_owned()),
        }
    }
}
