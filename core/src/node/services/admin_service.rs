//! The service for an operator's calls to a node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tonic::Status;

use crate::join::TokenId;
use crate::join::token::LONGEST_LIFE;
use crate::node::handle::NodeHandle;
use crate::node::members::admission::{Invitation, refusal};
use crate::proto::admin::{
    AddNodeReply, AddNodeRequest, ClientCertificate, ClientCertificateList,
    ClientCertificateRequest, DisableAuthRequest, Done, LeaveRequest,
    ListClientCertificatesRequest, ListTokensReply, ListTokensRequest, RemoveNodeRequest,
    RevokeClientCertificateRequest, RevokeTokenRequest, SetFailureDomainRequest, StatusReply,
    StatusRequest, TokenEntry,
};
use crate::proto::join::RoleWanted;
use crate::proto::store::command::Body;
use crate::proto::store::{AuthDisable, Token};
use crate::runtime;
use crate::tls::handshake::Peer;
use crate::transport::grpc::{Call, Served, Service, unknown_method};

/// The most uses of a token. This is more nodes than a cluster has.
const MOST_USES: u32 = 1_000;
/// How long `add-node` waits for the first start of Kubernetes.
const KUBERNETES_START: Duration = Duration::from_secs(10);

/// Serves an operator.
pub struct AdminService {
    node: Arc<NodeHandle>,
}

impl AdminService {
    /// Over this node.
    #[must_use]
    pub fn new(node: Arc<NodeHandle>) -> Self {
        Self { node }
    }
}

impl Service for AdminService {
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a> {
        Box::pin(async move {
            match path {
                "/quorate.admin.v1.Admin/Status" => call.unary(|it| self.status(it)).await,
                "/quorate.admin.v1.Admin/AddNode" => call.unary(|it| self.add_node(it)).await,
                "/quorate.admin.v1.Admin/ListTokens" => call.unary(|it| self.list_tokens(it)).await,
                "/quorate.admin.v1.Admin/RemoveNode" => call.unary(|it| self.remove_node(it)).await,
                "/quorate.admin.v1.Admin/IssueClientCertificate" => {
                    call.unary(|it| self.issue_client_certificate(it)).await
                }
                "/quorate.admin.v1.Admin/ListClientCertificates" => {
                    call.unary(|it| self.list_client_certificates(it)).await
                }
                "/quorate.admin.v1.Admin/RevokeClientCertificate" => {
                    call.unary(|it| self.revoke_client_certificate(it)).await
                }
                "/quorate.admin.v1.Admin/RotateCa" => {
                    call.unary(|it| self.node.rotate_ca(it)).await
                }
                "/quorate.admin.v1.Admin/Sql" => {
                    let sql = &self.node.sql;
                    call.unary(|it| async move { Ok(sql.route(it).await) })
                        .await
                }
                "/quorate.admin.v1.Admin/ManageSql" => {
                    call.unary(|it| self.node.sql.manage(it)).await
                }
                "/quorate.admin.v1.Admin/Leave" => call.unary(|it| self.leave(it)).await,
                "/quorate.admin.v1.Admin/SetFailureDomain" => {
                    call.unary(|it| self.set_failure_domain(it)).await
                }
                "/quorate.admin.v1.Admin/DisableAuth" => {
                    call.unary(|it| self.disable_auth(it)).await
                }
                "/quorate.admin.v1.Admin/RevokeToken" => {
                    call.unary(|it| self.revoke_token(it)).await
                }
                "/quorate.admin.v1.Admin/KubernetesStatus"
                | "/quorate.admin.v1.Admin/ChangeAddon"
                | "/quorate.admin.v1.Admin/ConfigureKubernetes"
                | "/quorate.admin.v1.Admin/ExportSecretsKey"
                | "/quorate.admin.v1.Admin/Drain"
                | "/quorate.admin.v1.Admin/RotateKubernetesKeys" => {
                    let service = self.node.kubernetes()?;
                    service.call(path, peer, call).await
                }
                _ => Err(unknown_method(path)),
            }
        })
    }
}

impl AdminService {
    async fn status(&self, _: StatusRequest) -> Result<StatusReply, Status> {
        let board = &self.node.status;
        match board.status().await {
            // Advice about a lost quorum would lead a former member to `recover`.
            Err(_) if self.node.wait_gone().now_or_never().is_some() => {
                Err(Status::failed_precondition(
                    "this node has left its cluster and stops: ask a member",
                ))
            }
            Err(error) => Ok(board.without_leader(error.message()).await),
            status => status,
        }
    }

    async fn add_node(&self, asked: AddNodeRequest) -> Result<AddNodeReply, Status> {
        self.node.context.refuse_as_spare()?;
        let ttl = Duration::from_millis(asked.ttl_ms);
        if ttl.is_zero() || ttl > LONGEST_LIFE {
            return Err(Status::invalid_argument(
                "a token lives for more than nothing and for 30 days at most",
            ));
        }
        if asked.uses == 0 || asked.uses > MOST_USES {
            return Err(Status::invalid_argument("a token has 1 to 1000 uses"));
        }
        self.wait_for_kubernetes().await?;
        let view = self.node.newest_view();
        let replaced = view
            .members
            .values()
            .find(|row| asked.replaces && row.name == asked.name);
        let removal = match asked.replaces {
            true => self.node.changes.remove_lost(&asked.name).await?.text,
            false => String::new(),
        };
        let role = if asked.spare_only || replaced.is_some_and(|row| row.spare_only) {
            RoleWanted::Spare
        } else {
            RoleWanted::Any
        };
        let invitation = Invitation {
            ttl,
            uses: asked.uses,
            role,
            name: asked.name,
        };
        let opened = self.node.changes.open_peer_port().await?;
        let (line, token) = self
            .node
            .admission
            .invite(invitation)
            .await
            .map_err(refusal)?;
        let alternatives = line.addresses.iter();
        let alternatives = alternatives.map(|address| line.only(address).encode());
        Ok(AddNodeReply {
            line: line.encode(),
            token_id: line.token.id().to_string(),
            expires_at_ms: token.expires_at_ms,
            uses: token.uses_left,
            alternatives: alternatives.collect(),
            addresses: line.addresses.iter().map(ToString::to_string).collect(),
            removal,
            opened: opened.map(|at| at.to_string()).unwrap_or_default(),
        })
    }

    /// Waits until the member view has a seat, if this node runs Kubernetes. An earlier join line
    /// would not tell the joining machine what it has to run.
    async fn wait_for_kubernetes(&self) -> Result<(), Status> {
        let is_known = || {
            let view = self.node.context.members.view();
            view.kubernetes
                .as_ref()
                .is_some_and(|it| !it.seats.is_empty())
        };
        let known = runtime::timeout(KUBERNETES_START, async {
            while self.node.kubernetes().is_ok() && !is_known() {
                runtime::sleep(KUBERNETES_START / 100).await;
            }
        });
        let late = |_| Status::unavailable("Kubernetes has not started yet: see `quorate status`");
        known.await.map_err(late)
    }

    async fn list_tokens(&self, _: ListTokensRequest) -> Result<ListTokensReply, Status> {
        self.node.context.refuse_as_spare()?;
        let tokens = self.node.admission.tokens();
        let tokens = tokens.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(ListTokensReply {
            tokens: tokens.into_iter().map(entry).collect(),
        })
    }

    async fn remove_node(&self, request: RemoveNodeRequest) -> Result<Done, Status> {
        self.node.changes.remove(request).await
    }

    async fn issue_client_certificate(
        &self,
        request: ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        self.node.client_certificates.issue(request).await
    }

    async fn list_client_certificates(
        &self,
        _: ListClientCertificatesRequest,
    ) -> Result<ClientCertificateList, Status> {
        let certificates = self.node.client_certificates.list().await?;
        Ok(ClientCertificateList { certificates })
    }

    async fn revoke_client_certificate(
        &self,
        request: RevokeClientCertificateRequest,
    ) -> Result<Done, Status> {
        self.node
            .revoke_client_certificate(request.certificate)
            .await
    }

    async fn leave(&self, _: LeaveRequest) -> Result<Done, Status> {
        self.node.changes.leave().await
    }

    async fn set_failure_domain(&self, request: SetFailureDomainRequest) -> Result<Done, Status> {
        let domain = request.failure_domain;
        let changes = &self.node.changes;
        changes.set_failure_domain(domain.clone()).await?;
        Ok(Done {
            text: format!(
                "this node's failure domain is {domain:?} until its next start. To keep it, set failure-domain in the node's settings too"
            ),
        })
    }

    /// A caller that may open the admin socket may also read the database, so no password is
    /// required.
    async fn disable_auth(&self, _: DisableAuthRequest) -> Result<Done, Status> {
        self.node.context.refuse_as_spare()?;
        let disable = Body::AuthDisable(AuthDisable { by_operator: true });
        let disabled = self.node.replica().command(disable).await;
        disabled.map_err(|error| refusal(error.into()))?;
        Ok(Done {
            text: "authentication is off: every client may do everything. Give root a new password with `etcdctl user passwd root`, then run \
                   `etcdctl auth enable`"
                .to_owned(),
        })
    }

    async fn revoke_token(&self, request: RevokeTokenRequest) -> Result<Done, Status> {
        self.node.context.refuse_as_spare()?;
        let typed = request.id;
        let id = TokenId::parse(&typed).ok_or_else(|| {
            Status::invalid_argument(format!(
                "{typed:?} is not a token's id: 16 hexadecimal digits"
            ))
        })?;
        self.node.admission.revoke(id).await.map_err(refusal)?;
        Ok(Done {
            text: format!("token {id} is revoked"),
        })
    }
}

fn entry(token: Token) -> TokenEntry {
    TokenEntry {
        id: TokenId::from_slice(&token.id).map_or_else(String::new, |id| id.to_string()),
        uses_left: token.uses_left,
        expires_at_ms: token.expires_at_ms,
        spare_only: token.spare_only,
        name: token.node_name,
        created_by: token.created_by,
    }
}
