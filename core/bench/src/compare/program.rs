//! The two programs of a comparison.

use quorate_cli::client::Endpoint;
use quorate_cli::exit::Failure;
use quorate_cli::processes::{self, NodeLocation, Quorate};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A datastore, with the path of its program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Etcd(PathBuf),
    Quorate(PathBuf),
}

impl Program {
    /// Returns etcd if it exists and runs. A bare name is looked up in PATH.
    pub(super) fn etcd(path: &Path) -> Option<Self> {
        let found = Self::Etcd(path.to_owned());
        found.version().is_some().then_some(found)
    }

    /// The program's version, in one line.
    pub(super) fn version(&self) -> Option<String> {
        let (Self::Etcd(path) | Self::Quorate(path)) = self;
        let output = Command::new(path).arg("--version").output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        let line = text.lines().next()?.trim();
        (output.status.success() && !line.is_empty()).then(|| line.to_owned())
    }
}

impl processes::Program for Program {
    fn name(&self) -> &'static str {
        match self {
            Self::Etcd(_) => "etcd",
            Self::Quorate(_) => "quorate",
        }
    }

    /// Nodes of etcd find one another only when all have started.
    fn joins(&self) -> bool {
        matches!(self, Self::Quorate(_))
    }

    fn command(&self, places: &[NodeLocation], index: usize) -> Result<Command, Failure> {
        match self {
            Self::Etcd(path) => Ok(etcd(path, places, index)),
            Self::Quorate(path) => Quorate(path.clone()).command(places, index),
        }
    }
}

fn etcd(path: &Path, places: &[NodeLocation], index: usize) -> Command {
    let place = &places[index];
    let url = |endpoint: &Endpoint| format!("http://{endpoint}");
    let cluster: Vec<String> = places
        .iter()
        .map(|place| format!("{}={}", place.name, url(&place.peer)))
        .collect();
    let mut command = Command::new(path);
    command
        .args(["--name", &place.name, "--data-dir"])
        .arg(&place.directory)
        .args(["--listen-client-urls", &url(&place.client)])
        .args(["--advertise-client-urls", &url(&place.client)])
        .args(["--listen-peer-urls", &url(&place.peer)])
        .args(["--initial-advertise-peer-urls", &url(&place.peer)])
        .args(["--initial-cluster", &cluster.join(",")])
        .args(["--initial-cluster-state", "new", "--log-level", "error"]);
    command
}
