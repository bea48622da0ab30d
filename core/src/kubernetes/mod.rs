//! Runs the unmodified programs of Kubernetes beside a node.
//!
//! A *worker* is a spare-only member. Every other member is a *control plane*, whatever its role in
//! Raft. The replicated state has the settings, the public keys, and each member's *seat*: its
//! address, its versions and its pod subnet. All else follows from the member view, which is on
//! disk, so a cold start needs no API server.
//!
//! | file | what it holds |
//! |---|---|
//! | `host.rs` | [`Host`]: processes, HTTP requests and network settings of a machine |
//! | `local.rs` | [`Local`]: the settings of one node |
//! | `error.rs` | [`Error`]: whether a retry helps, or only the operator |
//! | `context.rs` | what the tasks share |
//! | `purpose.rs` | who gets which certificate |
//! | `secrets.rs` | the private keys that control planes share |
//! | `encryption.rs` | the key of the Secrets, from its creation to its use |
//! | `signer.rs` | signs approved requests for client certificates |
//! | `arguments.rs` | [`Argument`]: a further argument for a program |
//! | `rollout.rs`, `change_tests.rs` | changes the settings, one member at a time; tests |
//! | `progress.rs` | whether programs have followed a change; restarts of API servers in turn |
//! | `credential.rs` | a program's key and certificate |
//! | `provision.rs` | a task that obtains the seat, the secrets and the credentials |
//! | `plan.rs` | files and command lines, as a pure function |
//! | `control_plane.rs`, `pods.rs` | the two halves of a plan |
//! | `drop_ins.rs` | [`DropIns`]: the operator's additions to generated files |
//! | `decide.rs` | when to start and stop a program, as a pure function |
//! | `supervisor.rs` | a task that carries out the plan |
//! | `balancer.rs` | passes connections on to an API server that is ready |
//! | `network.rs` | a task that sets routes and rules, and restores lost ones |
//! | `paths.rs` | a task that probes the network paths from this member |
//! | `connectivity.rs` | which paths of the cluster are blocked, and what opens them |
//! | `api_address.rs` | the address that follows a ready control plane |
//! | `pause_image.rs` | a task that checks that a pod could start |
//! | `nodes.rs` | watches, drains and deletes Node objects |
//! | `elections.rs` | whether a scheduler and a controller-manager are at work |
//! | `addons` | manifests that the leader keeps applied |
//! | `service.rs` | the calls of members and of the operator |
//! | `status.rs` | the lines of `quorate status` |

pub mod addons;
mod api_address;
mod arguments;
mod balancer;
#[cfg(test)]
mod change_tests;
mod connectivity;
mod context;
mod control_plane;
mod credential;
mod decide;
mod drop_ins;
mod elections;
mod encryption;
mod error;
pub mod host;
mod local;
mod network;
mod nodes;
mod paths;
mod pause_image;
mod plan;
mod pods;
mod progress;
mod provision;
mod purpose;
mod rollout;
mod secrets;
mod service;
mod signer;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

pub use arguments::Argument;
pub use control_plane::{CONTROLLERS_PORT, SCHEDULER_PORT};
pub use drop_ins::DropIns;
pub use error::Error;
pub use host::Host;
pub use local::{Local, Options, Pods};
pub use plan::{ADMIN_CONFIG, REMOTE_CONFIG};
pub use pods::{DNS_ADDRESS, HEALTH_PORT, KUBELET_PORT, RUNTIME_SOCKET};
pub use status::Reporter;
pub use supervisor::Ending;

use crate::node::NodeHandle;
use crate::proto::admin::AddonRequest;
use crate::proto::admin::{ConfigureRequest, ConfigureResponse};
use crate::runtime::{self, BoxFuture, Listener, Task};
use crate::transport::grpc::Service;
use context::{Context, Seated};
use service::KubernetesService;
use supervisor::Supervisor;

/// The Kubernetes of one node. No failure in it ends the node.
pub struct Kubernetes {
    context: Arc<Context>,
    tasks: Vec<Task<()>>,
    supervisor: Task<()>,
    end: oneshot::Sender<Ending>,
    /// The node has only a weak reference.
    service: Arc<KubernetesService>,
}

impl Kubernetes {
    /// Starts the tasks, and returns at once. `balancer` listens at [`Local::balancer`]. A
    /// simulation has none, because its programs open no connections.
    #[must_use]
    pub fn start(
        node: Arc<NodeHandle>,
        host: Arc<dyn Host>,
        local: Local,
        balancer: Option<Box<dyn Listener>>,
    ) -> Self {
        let context = Arc::new(Context::new(node, host, local));
        let shared = || Arc::clone(&context);
        let service = Arc::new(KubernetesService::new(shared()));
        let attached: Arc<dyn Service> = service.clone();
        context.node.attach_kubernetes(&attached);
        let weak = Arc::downgrade(&context);
        context.node.show_kubernetes(move || {
            let context = weak.upgrade();
            Box::pin(async move { Some(status::gather(&*context?).await.json) })
        });
        let mut tasks = vec![
            runtime::spawn(elections::run(shared())),
            runtime::spawn(addons::reconciler::run(shared())),
            runtime::spawn(rollout::run(shared())),
            runtime::spawn(rollout::add_names(shared())),
            runtime::spawn(progress::take_turns(shared())),
            runtime::spawn(encryption::run(shared())),
            runtime::spawn(signer::run(shared())),
            runtime::spawn(provision::run(shared())),
            runtime::spawn(balancer::probe(shared())),
            runtime::spawn(network::run(shared())),
            runtime::spawn(paths::run(shared())),
            runtime::spawn(pause_image::run(shared())),
            runtime::spawn(api_address::run(shared())),
            runtime::spawn(nodes::run(shared())),
        ];
        let serve = |listener| runtime::spawn(balancer::serve(shared(), listener));
        tasks.extend(balancer.map(serve));
        let (end, ended) = oneshot::channel();
        Self {
            tasks,
            supervisor: runtime::spawn(Supervisor::new(shared()).run(ended)),
            end,
            service,
            context,
        }
    }

    /// Waits until the cluster has this node's settings, so that a later start needs no flag.
    ///
    /// # Errors
    /// With the last obstacle, after `timeout`.
    pub async fn wait_for_seat(&self, timeout: Duration) -> Result<(), Error> {
        let (context, deadline) = (&self.context, runtime::now() + timeout);
        while Seated::of(&context.view(), context.me()).is_none() {
            if runtime::now() >= deadline {
                let obstacle = context.findings().setup_error.clone();
                return Err(
                    obstacle.unwrap_or_else(|| Error::transient("the cluster does not respond"))
                );
            }
            runtime::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Stores the change of an add-on, as `quorate enable` and `quorate disable` do.
    ///
    /// # Errors
    /// On a worker, without an API server, and for an invalid manifest.
    pub fn change_addon(&self, request: AddonRequest) -> BoxFuture<'_, Result<(), tonic::Status>> {
        Box::pin(async { self.service.change_addon(request).await.map(drop) })
    }

    /// A handle that gathers the state of the cluster, and does not keep the node alive.
    #[must_use]
    pub fn reporter(&self) -> Reporter {
        Reporter(Arc::downgrade(&self.context))
    }

    /// Replaces the keys of the cluster, as `quorate rotate-kubernetes-keys` does.
    ///
    /// # Errors
    /// Without keys or a quorum, and while a removed voter has the signing key.
    pub fn rotate_keys(&self) -> BoxFuture<'_, Result<(), tonic::Status>> {
        Box::pin(async { self.service.rotate().await.map(drop) })
    }

    /// Reads the settings or begins a rollout, as `quorate kubernetes set` does.
    ///
    /// # Errors
    /// For invalid settings, during another rollout, and without a quorum.
    pub fn configure(
        &self,
        request: ConfigureRequest,
    ) -> BoxFuture<'_, Result<ConfigureResponse, Error>> {
        Box::pin(rollout::configure(&self.context, request))
    }

    /// The key of the Secrets, as `quorate kubernetes secrets-key` prints it.
    ///
    /// # Errors
    /// When this member does not have the key, and does not create it.
    pub fn secrets_key(&self, creates: bool) -> BoxFuture<'_, Result<String, Error>> {
        Box::pin(encryption::export(&self.context, creates))
    }

    /// Stops the programs. Call this before the node stops, because the API server needs it.
    pub fn stop(self, ending: Ending) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            for task in &self.tasks {
                task.abort();
            }
            api_address::release(&self.context).await;
            // A supervisor that has panicked has dropped its processes, which kills them.
            let _ = self.end.send(ending);
            let _ = self.supervisor.await;
        })
    }
}
