//! `quorate start` and `quorate join`: run a node until it is asked to stop.

use crate::commands::admin;
use crate::commands::admin::cluster::{Role, span};
use crate::commands::join_line::LineSource;
use crate::commands::next_steps::NextSteps;
use crate::exit::{Context, Exit, Failure};
use crate::kubernetes::{Checked, Joining, configure, has_kubernetes};
use crate::machine::systemd::Systemd;
use crate::machine::{fd_limit, file_modes, installed, log, own_address};
use crate::print::{self, say};
use crate::settings::config::{Config, DEFAULT_DATA_DIR};
use crate::settings::{LogFormat, Settings};
use clap::Args;
use quorate::join::driver::JoinError;
use quorate::join::joiner::JoinFailure;
use quorate::kubernetes::Ending;
use quorate::membership::{Address, addresses, are_local};
use quorate::node::config::NodeConfig;
use quorate::node::{self, CLIENT_SCANS, Node, NodeError, Wipe};
use quorate::proto::join::RoleWanted;
use quorate::raft::stores::StartError;
use quorate::storage::data_dir::{Beginning, Directory, DirectoryError};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long a node that has left its cluster still answers commands.
const FAREWELL: Duration = Duration::from_millis(300);
/// How long a stopped node waits for blocking jobs. Some functions of SQL cannot be interrupted.
const LAST_JOBS: Duration = Duration::from_secs(5);
/// How long `--prepare` waits until the cluster has stored this node's settings of Kubernetes.
const SEAT_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of threads for blocking work: as many for the node as for its clients, and as many
/// for SQL. They start on demand and end when idle. Each SQL database may use two further ones.
const BLOCKING_THREADS: usize = 3 * CLIENT_SCANS;

/// The long help of `quorate start`.
pub(crate) const ABOUT: &str = "\
Run a node, and create a new cluster if there is none.

A new cluster of one node is created only if the data directory does not exist, or with \
--bootstrap if it is empty. A node that has run before continues with its data. Any other \
directory is rejected, with a message that says what to do: a volume that was not mounted must \
not become a new, empty cluster. Services should use --existing, which never creates a cluster.

Every setting can be a flag, an environment variable or a line of a TOML file (--config) with \
the flag's name without the leading dashes. A flag wins over a variable, and a variable over the \
file. SIGTERM and SIGINT transfer leadership and stop the node cleanly.";

/// The long help of `quorate join`.
pub(crate) const ABOUT_JOIN: &str = "\
Run a new node and make it part of the cluster whose `quorate add-node` printed the line.

The node creates its own key. It trusts only the cluster whose fingerprint is in the line, and \
proves that it holds the token without sending it. The cluster assigns the role: voter, standby \
or spare. After the join the command keeps running as the node. Later, start the node with \
`quorate start`. If a join fails, run the same line again on the same directory.

Without --listen-peer the node listens on port 2380, at the address from which this machine \
reaches the cluster.

The line may also come from a file, a variable or standard input. A line that is given as an \
argument stands in the list of processes only for a moment.";

/// `quorate start`
#[derive(Debug, Args)]
pub(crate) struct StartArguments {
    #[command(flatten)]
    pub(super) file: ConfigFile,
    /// Create a new cluster in a directory that is missing or empty.
    #[arg(long, conflicts_with = "existing")]
    bootstrap: bool,
    /// Never create a cluster: the directory must hold a node's data.
    #[arg(long)]
    existing: bool,
    /// Stop as soon as the cluster is created, so that a service can start the node.
    #[arg(long, conflicts_with = "existing")]
    prepare: bool,
    #[command(flatten)]
    pub(super) settings: Settings,
}

/// `quorate join`
#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    #[command(flatten)]
    pub(super) line: LineSource,
    /// The role that the node asks for; its token may allow less.
    #[arg(long, value_enum, default_value_t = Role::Any)]
    role: Role,
    /// Join as a worker, which runs pods and holds no data. The same as --role spare.
    #[arg(long, conflicts_with = "role")]
    worker: bool,
    /// Replace the data of another cluster, or of a member that was removed. The old data are
    /// deleted after the cluster has admitted this node. The data of a node that is still a member
    /// are kept.
    #[arg(long)]
    wipe: bool,
    /// Stop as soon as the node has joined, so that a service can start it.
    #[arg(long)]
    prepare: bool,
    /// How long to keep trying: a number with s, m, h or d behind it.
    #[arg(long, default_value = "60s", value_parser = span)]
    timeout: Duration,
    #[command(flatten)]
    pub(super) file: ConfigFile,
    #[command(flatten)]
    pub(super) settings: Settings,
}

/// The configuration file.
#[derive(Debug, Args)]
pub(crate) struct ConfigFile {
    /// A TOML file of settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
}

impl ConfigFile {
    /// Fills the settings that were not typed from the file.
    pub(crate) fn complete(&self, settings: Settings) -> Result<Settings, Failure> {
        Ok(match &self.config {
            Some(path) => settings.or(Settings::from_file(path)?),
            None => settings,
        })
    }
}

/// `quorate start`
pub(crate) fn start(arguments: StartArguments) -> Result<(), Failure> {
    let beginning = match (arguments.bootstrap, arguments.existing) {
        (true, _) => Beginning::Bootstrap,
        (_, true) => Beginning::Existing,
        _ => Beginning::Usual,
    };
    let mut data_dir = arguments.settings.data_dir.clone();
    let outcome = arguments
        .file
        .complete(arguments.settings)
        .and_then(|settings| {
            data_dir.clone_from(&settings.data_dir);
            let (config, kubernetes) = configure(settings, None)?;
            run(config, kubernetes, arguments.prepare, async move |config| {
                Node::start(config, beginning)
                    .await
                    .map_err(|error| refusal(&error))
            })
        });
    if let Err(failure) = &outcome
        && !arguments.bootstrap
    {
        let data_dir = data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into());
        admin::last_failure::keep(&data_dir, Some(failure));
    }
    outcome
}

/// `quorate join`
pub(crate) fn join(arguments: JoinArguments) -> Result<(), Failure> {
    let line = arguments.line.read()?;
    let joining = Joining {
        hint: line.kubernetes,
        is_worker: arguments.worker || arguments.role == Role::Spare,
        address: line
            .kubernetes
            .and_then(|_| own_address::find(&line.addresses)),
    };
    let settings = arguments.file.complete(arguments.settings)?;
    let expects_store = line.kubernetes.is_none() && settings.kubernetes.is_none();
    let (mut config, kubernetes) = configure(settings, Some(joining))?;
    choose_address(&mut config.node, &line.addresses)?;
    if !line.addresses.iter().all(own_address::is_here) {
        check_reach(&line.addresses, &config.node.advertise_peer)?;
    }
    let role = match joining.is_worker {
        false => RoleWanted::Any,
        true => RoleWanted::Spare,
    };
    let wipe = if arguments.wipe {
        Wipe::Everything
    } else {
        Wipe::Refuse
    };
    run(config, kubernetes, arguments.prepare, async move |config| {
        let members = line.addresses.iter().map(ToString::to_string);
        say!(
            "Contacting cluster at {}",
            members.collect::<Vec<_>>().join(", ")
        );
        let directory = Directory::new(quorate::runtime::disk(), config.data_dir.clone());
        let before = directory.look(Beginning::Existing).ok().flatten();
        let joined = node::join(&config, line, role, wipe, arguments.timeout);
        let identity = joined.await.map_err(|error| refusal(&error))?;
        let (cluster, node) = (identity.cluster, identity.node);
        if before.is_some_and(|record| record.identity == identity) {
            say!(
                "This is node {node} of cluster {cluster} already. It starts with the data that it has."
            );
        } else {
            say!("Joined cluster {cluster} as node {node}.");
        }
        // The new member is a spare so far, so no quorum waits for it.
        if expects_store && has_kubernetes(&config.data_dir) {
            let command = installed::command();
            let advice = format!(
                "the cluster has got Kubernetes since this line was printed. To start this member, run: {command} start --kubernetes"
            );
            return Err(Failure::new(Exit::Usage, advice));
        }
        Node::start(config, Beginning::Existing)
            .await
            .map_err(|error| refusal(&error))
    })
}

/// Gives a node without a configured peer address the one from which it reaches `members`. The join
/// writes it into the member table, and the start opens it.
fn choose_address(node: &mut NodeConfig, members: &[Address]) -> Result<(), Failure> {
    let Some(find_address) = node.find_address.filter(|_| !are_local(members)) else {
        return Ok(());
    };
    let ip = find_address(members).ok_or_else(|| refusal(&NodeError::NoAddress))?;
    let address = node.listen_peer.parse::<SocketAddr>();
    let mut address = address.context(Exit::Usage, "--listen-peer")?;
    address.set_ip(ip);
    // A node that joined and cannot listen would leave a member behind that never responds.
    let advice = format!("cannot listen on {address} (--listen-peer chooses another address)");
    drop(TcpListener::bind(address).context(Exit::InUse, advice)?);
    node.advertise_peer = vec![address.to_string()];
    Ok(())
}

/// Rejects loopback addresses when the members are on other machines. Each member that dials a
/// loopback address reaches itself, so no member would ever reach this node.
fn check_reach(members: &[Address], own: &[String]) -> Result<(), Failure> {
    let elsewhere = members.iter().find(|address| !address.is_loopback());
    match elsewhere {
        Some(member) if are_local(&addresses(own)) => Err(Failure::new(
            Exit::Usage,
            format!(
                "the members are on other machines ({member}) and cannot reach this node at {}, a loopback address: give --listen-peer \
                 HOST:PORT, an address at which they reach this machine, or --listen-peer 0.0.0.0:PORT and --advertise-peer HOST:PORT",
                own.join(", ")
            ),
        )),
        _ => Ok(()),
    }
}

/// Half of the processors, at least one. The log and the state have threads of their own, and on a
/// small machine handing work between threads costs more than it saves. Measured with puts of 64
/// clients on three nodes and two cores: one thread instead of two saves 7 % CPU per operation and
/// raises throughput by a sixth.
fn worker_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| (processors.get() / 2).clamp(1, 8))
}

fn run<F>(
    mut config: Config,
    kubernetes: Option<Checked>,
    stops_at_once: bool,
    begin: F,
) -> Result<(), Failure>
where
    F: AsyncFnOnce(NodeConfig) -> Result<Node, Failure>,
{
    let is_read_by_people = config.log.format == LogFormat::Text && !installed::is_service();
    log::begin(config.log);
    let connections = &mut config.node.max_client_connections;
    *connections = fd_limit::room_for(*connections, config.node.sql.listen.is_some());
    let mut runtime = match worker_threads() {
        // Everything runs on the main thread, so no other thread must be woken.
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut runtime = tokio::runtime::Builder::new_multi_thread();
            runtime.worker_threads(threads);
            runtime
        }
    };
    let runtime = runtime
        .max_blocking_threads(BLOCKING_THREADS + 2 * config.node.sql.limits.databases)
        .thread_stack_size(quorate::sql::THREAD_STACK_BYTES)
        .enable_all()
        .build()
        .context(Exit::Failed, "starting the runtime")?;
    let outcome = runtime.block_on(async {
        let stop = StopSignals::listen()?;
        let insecure = config.insecure_client;
        let (name, data_dir) = (config.node.name.clone(), config.node.data_dir.clone());
        let runs = kubernetes.as_ref().map(Checked::runs);
        let kubernetes = match kubernetes {
            Some(checked) => Some(checked.listen().await?),
            None => None,
        };
        let mut node = begin(config.node).await?;
        if let Err(error) = file_modes::restrict(&data_dir) {
            tracing::warn!(%error, "other users of this machine may be able to read files in the data directory");
        }
        if insecure {
            tracing::warn!("clients of other machines connect without a certificate (--insecure-client, or --cert-file without --client-cert-auth)");
        }
        // Before the admin socket, so that no command sees this node without its Kubernetes.
        let kubernetes = kubernetes.map(|listening| listening.start(node.handle()));
        let kubernetes = kubernetes.transpose()?;
        node.handle().show_command(installed::command());
        admin::serve(&data_dir, node.handle())?;
        admin::last_failure::keep(&data_dir, None);
        let (client, peer) = (node.client_address(), node.peer_address());
        tracing::info!(node = %node.identity().node, name, client, peer, "serving");
        let systemd = Systemd::ready();
        // The next steps are for somebody who keeps the node running in a terminal.
        if is_read_by_people && !stops_at_once && systemd.is_none() {
            print::text(&NextSteps::of(&node, &name, &data_dir, runs).text());
        }
        let seated = match &kubernetes {
            Some(kubernetes) if stops_at_once => kubernetes.wait_for_seat(SEAT_TIMEOUT).await,
            _ => Ok(()),
        };
        let handle = node.handle();
        let (gone, failed) = tokio::select! {
            biased;
            () = std::future::ready(()), if stops_at_once => (false, None),
            signal = stop.received() => {
                tracing::info!(signal, "stopping");
                (false, None)
            }
            () = handle.wait_gone() => {
                tracing::info!("this node was removed from its cluster; stopping");
                (true, None)
            }
            error = node.failed() => {
                tracing::error!(%error, "this node cannot continue; stopping");
                (false, Some(error))
            }
        };
        if let Some(systemd) = systemd {
            systemd.stopping();
        }
        if gone {
            // The client that asked this node to leave still waits for the response.
            tokio::time::sleep(FAREWELL).await;
        }
        if let Some(kubernetes) = kubernetes {
            let ending = if gone { Ending::Removed } else { Ending::Stopped };
            kubernetes.stop(ending).await;
        }
        node.stop().await;
        if gone {
            let vacated = handle.directory().vacate();
            vacated.context(Exit::DataDirectory, "marking the directory as left")?;
        }
        tracing::info!("stopped");
        let exit = match seated {
            Err(quorate::kubernetes::Error::Transient(_)) => Exit::Unreachable,
            _ => Exit::Failed,
        };
        seated.context(exit, "Kubernetes is not set up")?;
        failed.map_or(Ok(()), |error| Err(refusal(&error)))
    });
    runtime.shutdown_timeout(LAST_JOBS);
    outcome
}

/// The signals that stop a node.
struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Must run before the node starts, so that no early signal is lost.
    fn listen() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).context(Exit::Failed, "listening for signals");
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    async fn received(mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// The exit code for a node that did not start.
fn refusal(error: &NodeError) -> Failure {
    let exit = match error {
        NodeError::Directory(DirectoryError::InUse { .. }) => Exit::InUse,
        NodeError::Directory(DirectoryError::Left { .. }) => Exit::Removed,
        NodeError::Listen { error, .. } if error.kind() == io::ErrorKind::AddrInUse => Exit::InUse,
        NodeError::Listen { .. } => Exit::Failed,
        NodeError::NoAddress => Exit::Unreachable,
        NodeError::Start(StartError::Raft(_))
        | NodeError::Tls(_)
        | NodeError::Waits(_)
        | NodeError::Rejected(_)
        | NodeError::Jump(_)
        | NodeError::Clock(_) => Exit::Failed,
        NodeError::Directory(_)
        | NodeError::Start(_)
        | NodeError::Join(
            JoinError::Disk(_) | JoinError::Failed(JoinFailure::OtherCluster { .. }),
        ) => Exit::DataDirectory,
        NodeError::Join(JoinError::Failed(JoinFailure::OutOfTime { .. })) => Exit::Unreachable,
        NodeError::Join(JoinError::Failed(_)) => Exit::Refused,
    };
    Failure::new(exit, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_on_other_machines_must_be_able_to_dial_back() {
        let line = |texts: &[&str]| -> Vec<Address> {
            let parsed = texts.iter().map(|text| Address::parse(text).unwrap());
            parsed.collect()
        };
        let checked = |members: &[&str], own: &str| check_reach(&line(members), &[own.to_owned()]);
        for (members, own) in [
            (&["127.0.0.1:1"][..], "127.0.0.1:2"),
            (&["127.0.0.1:1"], "10.0.0.2:2"),
            (&["10.0.0.1:1"], "10.0.0.2:2"),
            (&["10.0.0.1:1"], "node-2.lan:2"),
        ] {
            checked(members, own).unwrap();
        }
        for members in [&["10.0.0.1:1"][..], &["127.0.0.1:1", "10.0.0.1:1"]] {
            let refused = checked(members, "127.0.0.1:2380").unwrap_err();
            let text = refused.to_string();
            assert!(
                text.contains("10.0.0.1:1") && text.contains("--advertise-peer"),
                "{text}"
            );
        }
    }
}
