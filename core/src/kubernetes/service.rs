//! The calls about Kubernetes. The node has authorized a member's call by the table of paths, and
//! passes an operator's call on only from the admin socket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::Status;

use super::context::{Context, OwnNode, Seated};
use super::purpose::Purpose;
use super::secrets::Secrets;
use super::{addons, api_address, encryption, nodes, progress, provision, rollout, status};
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::admin::{
    AddonRequest, Done, DrainRequest, KubernetesStatusReply, KubernetesStatusRequest,
    RotateKubernetesKeysRequest, SecretsKeyRequest,
};
use crate::proto::join::{
    CertifyReply, CertifyRequest, Enrolled, KubernetesSecrets, KubernetesSecretsRequest,
    ProgramsReply, ProgramsRequest, ProgressRequest,
};
use crate::proto::store::kubernetes_change::Change;
use crate::proto::store::{KubernetesKeys, Seat};
use crate::raft::rpc::server::sender;
use crate::runtime::{self, Instant};
use crate::state::kubernetes::grant;
use crate::tls::handshake::Peer;
use crate::transport::grpc::{Call, Served, Service, unknown_method};

/// The shortest time between two changes of a worker's seat. Each change writes to the log.
const SEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The service of one node.
pub(super) struct KubernetesService {
    context: Arc<Context>,
    /// When each worker last changed its seat, within [`SEAT_INTERVAL`].
    changed: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Service for KubernetesService {
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a> {
        Box::pin(async move {
            match path {
                "/quorate.join.v1.Membership/Enroll" => {
                    let from = sender(peer)?;
                    call.unary(|it| self.enroll(from, it)).await
                }
                "/quorate.join.v1.Membership/Progress" => {
                    call.unary(|_: ProgressRequest| async {
                        Ok(progress::own(&self.context).await)
                    })
                    .await
                }
                "/quorate.join.v1.Membership/Certify" => {
                    let from = sender(peer)?;
                    call.unary(|it| self.certify(from, it)).await
                }
                "/quorate.join.v1.Membership/ShareSecrets" => {
                    let from = sender(peer)?;
                    call.unary(|it| self.share_secrets(from, it)).await
                }
                "/quorate.join.v1.Membership/ClaimAddress" => {
                    let from = sender(peer)?;
                    call.unary(|it| api_address::grant(&self.context, from, it))
                        .await
                }
                "/quorate.join.v1.Membership/Programs" => {
                    let from = sender(peer)?;
                    call.unary(|it| self.programs(from, it)).await
                }
                "/quorate.admin.v1.Admin/KubernetesStatus" => {
                    call.unary(|it| self.status(it)).await
                }
                "/quorate.admin.v1.Admin/ChangeAddon" => {
                    call.unary(|it| self.change_addon(it)).await
                }
                "/quorate.admin.v1.Admin/Drain" => call.unary(|it| self.drain(it)).await,
                "/quorate.admin.v1.Admin/RotateKubernetesKeys" => {
                    call.unary(|_: RotateKubernetesKeysRequest| self.rotate())
                        .await
                }
                "/quorate.admin.v1.Admin/ConfigureKubernetes" => {
                    call.unary(|it| async { Ok(rollout::configure(&self.context, it).await?) })
                        .await
                }
                "/quorate.admin.v1.Admin/ExportSecretsKey" => {
                    call.unary(|it| self.export_key(it)).await
                }
                _ => Err(unknown_method(path)),
            }
        })
    }
}

impl KubernetesService {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let changed = Mutex::default();
        Self { context, changed }
    }

    async fn enroll(&self, from: NodeId, seat: Seat) -> Result<Enrolled, Status> {
        let view = self.context.node.newest_view();
        let (Some(kubernetes), Some(row)) = (&view.kubernetes, view.members.get(&from)) else {
            return Err(Status::unavailable("no Kubernetes, or no such member"));
        };
        let seat = grant(kubernetes, row, seat).map_err(Status::failed_precondition)?;
        if kubernetes.seats.contains(&seat) {
            return Ok(Enrolled {});
        }
        if row.spare_only && !self.may_change_seat(from) {
            return Err(Status::resource_exhausted("the seat changes too often"));
        }
        provision::propose(&self.context, Change::Seat(seat)).await?;
        Ok(Enrolled {})
    }

    fn may_change_seat(&self, worker: NodeId) -> bool {
        let now = runtime::now();
        let mut changed = self.changed.lock();
        changed.retain(|_, at| now - *at < SEAT_INTERVAL);
        let is_first = !changed.contains_key(&worker);
        changed.entry(worker).or_insert(now);
        is_first
    }

    async fn certify(&self, from: NodeId, request: CertifyRequest) -> Result<CertifyReply, Status> {
        let mut purposes = Purpose::ALL.into_iter();
        let purpose = purposes.find(|purpose| purpose.name() == request.purpose);
        let purpose = purpose.ok_or_else(|| Status::invalid_argument("an unknown purpose"))?;
        let now = self.context.node.clocks.signing_time().await?;
        let view = self.context.view();
        let member = Seated::of(&view, from);
        let member = member.ok_or_else(|| Status::unavailable("the caller has no seat here"))?;
        let secrets = self.secrets(member.keys);
        let secrets = secrets.ok_or_else(|| Status::unavailable("the keys are not here"))?;
        let issued = secrets.certify(&member, purpose, &request.public_key, now);
        let issued = issued.map_err(|error| Status::permission_denied(error.to_string()))?;
        Ok(CertifyReply {
            certificate: issued.to_vec().into(),
        })
    }

    fn secrets(&self, keys: &KubernetesKeys) -> Option<Arc<Secrets>> {
        let held = self.context.held().secrets.clone();
        held.filter(|secrets| secrets.are(keys))
    }

    /// Hands over only the keys that this node's view names. A view with new keys also has each
    /// removal before them, so a removed member never gets keys that were made after it.
    async fn share_secrets(
        &self,
        from: NodeId,
        request: KubernetesSecretsRequest,
    ) -> Result<KubernetesSecrets, Status> {
        let view = self.context.node.newest_view();
        if !is_control_plane(&view, from) {
            return Err(Status::permission_denied("the caller is no control plane"));
        }
        if !request.key_name.is_empty() {
            let key = encryption::find(&self.context, &request.key_name)?;
            let key = key.ok_or_else(|| Status::not_found("the key is not here"))?;
            return Ok(KubernetesSecrets {
                secrets_key: key.to_text().into(),
                ..KubernetesSecrets::default()
            });
        }
        let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
        let keys = keys.filter(|keys| keys.generation == request.generation);
        let keys = keys.ok_or_else(|| Status::unavailable("this node knows other keys"))?;
        if let Some(secrets) = self.secrets(keys) {
            return Ok(secrets.to_message());
        }
        // The caller replaces the keys if all members lack them, so the disk decides.
        let stored = provision::stored(&self.context, keys)?;
        let stored = stored.ok_or_else(|| Status::not_found("the keys are not here"))?;
        Ok(stored.to_message())
    }

    async fn programs(&self, from: NodeId, _: ProgramsRequest) -> Result<ProgramsReply, Status> {
        let mut reply = status::own(&self.context);
        if !is_control_plane(&self.context.view(), from) {
            // A line of log may hold anything.
            reply.troubles.clear();
        }
        Ok(reply)
    }

    async fn status(&self, _: KubernetesStatusRequest) -> Result<KubernetesStatusReply, Status> {
        Ok(status::gather(&self.context).await)
    }

    pub(super) async fn change_addon(&self, request: AddonRequest) -> Result<Done, Status> {
        let text = addons::commands::perform(&self.context, request).await?;
        Ok(Done { text })
    }

    async fn drain(&self, _: DrainRequest) -> Result<Done, Status> {
        // The last control plane cannot leave, so its pods stay.
        let (view, me) = (self.context.view(), self.context.me());
        let is_other = |node: &NodeId| *node != me && is_control_plane(&view, *node);
        let has_node = self.context.local.pods.is_some()
            && self.context.findings().own_node != OwnNode::Missing;
        let drains = has_node && view.members.keys().any(is_other);
        let text = match drains {
            true => nodes::drain(&self.context).await,
            false => String::new(),
        };
        Ok(Done { text })
    }

    async fn export_key(&self, request: SecretsKeyRequest) -> Result<Done, Status> {
        let text = encryption::export(&self.context, request.create).await?;
        Ok(Done { text })
    }

    pub(super) async fn rotate(&self) -> Result<Done, Status> {
        let view = self.context.node.newest_view();
        let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
        let keys = keys.ok_or_else(|| Status::failed_precondition("Kubernetes has no keys yet"))?;
        let is_member = |id| view.members.contains_key(&NodeId(id));
        if view.keys.removed_holders(is_member).next().is_some() {
            return Err(Status::failed_precondition(
                "a removed voter has the signing key, and could ask for the new keys with it: run `quorate rotate-ca --now` first",
            ));
        }
        provision::replace_keys(&self.context, keys.generation + 1).await?;
        Ok(Done {
            text: "Kubernetes has new keys, and each member restarts its programs. The key of the Secrets stays. Two things are left to do:\n\
                   * restart your pods that use the API, because their tokens are void. Built-in add-ons restart by themselves\n\
                   * replace each file from `quorate kubeconfig`"
                .to_owned(),
        })
    }
}

fn is_control_plane(view: &MemberView, node: NodeId) -> bool {
    view.members.get(&node).is_some_and(|row| !row.spare_only)
}
