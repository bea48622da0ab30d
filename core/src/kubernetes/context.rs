//! What the tasks of a node's Kubernetes share.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::balancer::Servers;
use super::credential::Credential;
use super::error::Error::{self, NeedsOperator};
use super::host::{Host, Request};
use super::local::Local;
use super::network::NetworkState;
use super::progress::Running;
use super::purpose::Purpose;
use super::secrets::Secrets;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::node::NodeHandle;
use crate::proto::store::{Kubernetes, KubernetesKeys, KubernetesSettings, Member, Seat};
use crate::runtime::{self, Access};
use crate::state::kubernetes::Ranges;
use crate::tls::secrets_key::SecretsKey;

/// The timeout of a probe.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// How often files that have disappeared are written again.
pub(super) const RESTORE_INTERVAL: Duration = Duration::from_secs(15);

/// What a member view says about one member that has a seat.
#[derive(Clone, Copy)]
pub(super) struct Seated<'v> {
    pub(super) view: &'v MemberView,
    /// The settings of this member. During a rollout they differ among the members.
    pub(super) settings: &'v KubernetesSettings,
    pub(super) ranges: Ranges,
    pub(super) keys: &'v KubernetesKeys,
    pub(super) seats: &'v [Seat],
    pub(super) row: &'v Member,
    pub(super) seat: Seat,
}

impl<'v> Seated<'v> {
    /// `None` until the cluster has keys and the member has a seat.
    pub(super) fn of(view: &'v MemberView, node: NodeId) -> Option<Self> {
        let Kubernetes {
            settings,
            keys,
            seats,
            rollout,
            ..
        } = view.kubernetes.as_ref()?;
        let rollout = rollout.as_ref().filter(|it| it.members.contains(&node.0));
        let settings = rollout.map_or(settings, |it| &it.settings).as_ref()?;
        Some(Self {
            view,
            settings,
            ranges: Ranges::of(settings).ok()?,
            keys: keys.as_ref()?,
            seats,
            row: view.members.get(&node)?,
            seat: *seats.iter().find(|seat| seat.node == node.0)?,
        })
    }
}

/// The address of a seat's API server, if it has one.
pub(super) fn api_server(seat: &Seat) -> Option<SocketAddrV4> {
    let port = u16::try_from(seat.api_port).ok()?;
    (seat.api_minor != 0).then(|| SocketAddrV4::new(seat.address.into(), port))
}

/// The state of this member's Node object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OwnNode {
    /// No API server has responded.
    #[default]
    Unknown,
    Missing,
    NotReady,
    Ready,
}

/// The keys that this node holds.
#[derive(Clone, Default)]
pub(super) struct Held {
    pub(super) secrets: Option<Arc<Secrets>>,
    pub(super) secrets_key: Option<SecretsKey>,
    pub(super) credentials: BTreeMap<Purpose, Credential>,
}

/// What the tasks have found out.
#[derive(Default)]
pub(super) struct Findings {
    /// Replaced as a whole, so that a comparison of pointers shows a change.
    pub(super) held: Arc<Held>,
    pub(super) running: Running,
    /// An API server that has started before this epoch has its turn to restart.
    pub(super) due_epoch: u64,
    pub(super) servers: Servers,
    pub(super) network: NetworkState,
    pub(super) own_node: OwnNode,
    pub(super) has_pause_image: bool,
    /// Why the last round of `provision` has failed.
    pub(super) setup_error: Option<Error>,
    /// A line for each part that is not well.
    pub(super) problems: BTreeMap<&'static str, String>,
}

/// The node, the machine and the findings.
pub(super) struct Context {
    pub(super) node: Arc<NodeHandle>,
    pub(super) host: Arc<dyn Host>,
    pub(super) local: Local,
    /// Held while the file of proposed secrets is in use.
    pub(super) proposing: tokio::sync::Mutex<()>,
    findings: Mutex<Findings>,
}

impl Context {
    pub(super) fn new(node: Arc<NodeHandle>, host: Arc<dyn Host>, local: Local) -> Self {
        Self {
            node,
            host,
            local,
            proposing: tokio::sync::Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub(super) fn me(&self) -> NodeId {
        self.node.identity().node
    }

    pub(super) fn view(&self) -> Arc<MemberView> {
        self.node.replica().peers().view()
    }

    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock()
    }

    pub(super) fn held(&self) -> Arc<Held> {
        Arc::clone(&self.findings().held)
    }

    /// Notes what is wrong with a part, or that nothing is. Returns whether that has changed.
    pub(super) fn note(&self, part: &'static str, problem: Option<String>) -> bool {
        let mut findings = self.findings();
        match problem {
            Some(new) => findings.problems.insert(part, new.clone()) != Some(new),
            None => findings.problems.remove(part).is_some(),
        }
    }

    /// Notes the outcome of a part's work, and logs an error that is new.
    pub(super) fn report(&self, part: &'static str, outcome: &Result<(), Error>) {
        let is_new = self.note(part, outcome.as_ref().err().map(Error::to_string));
        if is_new && let Err(error) = outcome {
            tracing::warn!(part, %error, "Kubernetes is not ready");
        }
    }

    /// As [`Self::report`], for a part that is starting. A transient error is normal then, and is
    /// not logged.
    pub(super) fn report_start(&self, part: &'static str, outcome: &Result<(), Error>) {
        match outcome {
            Err(Error::Transient(line)) => _ = self.note(part, Some(format!("starts: {line}"))),
            _ => self.report(part, outcome),
        }
    }

    /// Whether a request succeeds in time.
    pub(super) async fn probe(&self, request: Request) -> bool {
        let response = runtime::timeout(PROBE_TIMEOUT, self.host.request(request)).await;
        matches!(response, Ok(Ok((200, _))))
    }

    /// Reads a file of the directory. `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let path = self.local.directory.join(name);
        let read = runtime::disk().read(&path);
        read.map_err(|error| NeedsOperator(format!("cannot read {}: {error}", path.display())))
    }

    /// Replaces a private file of the directory, unless it has this content.
    pub(super) async fn write(&self, name: &str, content: Vec<u8>) -> Result<(), Error> {
        if self
            .read(name)
            .is_ok_and(|old| old.as_ref() == Some(&content))
        {
            return Ok(());
        }
        runtime::fault_point!("buggify/kubernetes.writing");
        if runtime::fails!("buggify/kubernetes.not-written") {
            return Err(NeedsOperator(format!("cannot write {name}")));
        }
        let (disk, path) = (runtime::disk(), self.local.directory.join(name));
        let written = runtime::blocking(move || -> io::Result<()> {
            if let Some(parent) = path.parent() {
                disk.create_directory(parent)?;
            }
            disk.write(&path, &content, Access::Private)
        });
        let written = written.await;
        written.map_err(|error| NeedsOperator(format!("cannot write {name}: {error}")))
    }

    /// Writes a file of the directory again if it is missing.
    pub(super) async fn restore(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        match self.read(name)? {
            Some(_) => Ok(()),
            None => self.write(name, content.to_vec()).await,
        }
    }

    /// Removes the files of a subdirectory that are not `wanted`. It is given `folder/name`.
    pub(super) fn prune(&self, folder: &str, wanted: impl Fn(&str) -> bool) -> Result<(), Error> {
        let (disk, directory) = (runtime::disk(), &self.local.directory);
        // The subdirectory does not exist before its first file.
        for name in disk.list(&directory.join(folder)).unwrap_or_default() {
            let name = format!("{folder}/{name}");
            if !wanted(&name) {
                let removed = disk.remove(&directory.join(&name));
                removed.map_err(|error| NeedsOperator(format!("cannot remove {name}: {error}")))?;
            }
        }
        Ok(())
    }
}
