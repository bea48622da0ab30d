//! `Auth`: users, roles, and whether clients have to authenticate.
//!
//! Passwords are hashed and compared on the node that is asked. The log has only hashes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tonic::Status;

use super::backend::Backend;
use super::convert::header;
use super::kv::propose;
use super::password;
use crate::etcd_error::EtcdError;
use crate::proto::authpb::Permission;
use crate::proto::authpb::permission::Type;
use crate::proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use crate::proto::store::command::Body;
use crate::proto::store::{AuthDisable, Caller, PasswordChange, UserAdd};
use crate::runtime;
use crate::state::ROOT;

/// The text of etcd's error when a password is given for a user without one. The error has no gRPC
/// code of its own.
const NO_PASSWORD: &str = "auth: authentication failed, password was given for no password user";
/// The error of etcd when its nodes verify tokens and sign none.
const VERIFY_ONLY: &str = "auth: token signing attempted with verify-only key";

/// Gives a command about users to the state machine, which checks the rights of the caller.
async fn change<B: Backend>(backend: &B, body: Body) -> Result<Option<ResponseHeader>, Status> {
    propose(backend, body).await?;
    Ok(header(backend, backend.revision()))
}

/// Generates the calls that consist of one command and whose response has only a header.
macro_rules! changes {
    ($($call:ident: $request:ty => $body:expr, $response:ident;)+) => {
        $(pub(super) async fn $call<B: Backend>(
            backend: &B,
            request: $request,
        ) -> Result<$response, Status> {
            let header = change(backend, $body(request)).await?;
            Ok($response { header })
        })+
    };
}

changes! {
    enable: AuthEnableRequest => Body::AuthEnable, AuthEnableResponse;
    disable: AuthDisableRequest => |_| Body::AuthDisable(AuthDisable::default()), AuthDisableResponse;
    user_delete: AuthUserDeleteRequest => Body::UserDelete, AuthUserDeleteResponse;
    user_grant_role: AuthUserGrantRoleRequest => Body::UserGrantRole, AuthUserGrantRoleResponse;
    user_revoke_role: AuthUserRevokeRoleRequest => Body::UserRevokeRole, AuthUserRevokeRoleResponse;
    role_add: AuthRoleAddRequest => Body::RoleAdd, AuthRoleAddResponse;
    role_delete: AuthRoleDeleteRequest => Body::RoleDelete, AuthRoleDeleteResponse;
    role_grant_permission: AuthRoleGrantPermissionRequest => Body::RoleGrantPermission, AuthRoleGrantPermissionResponse;
    role_revoke_permission: AuthRoleRevokePermissionRequest => Body::RoleRevokePermission, AuthRoleRevokePermissionResponse;
}

/// Responds to every caller, as etcd does.
pub(super) async fn status<B: Backend>(
    backend: &B,
    _: AuthStatusRequest,
) -> Result<AuthStatusResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let auth = backend.auth();
    Ok(AuthStatusResponse {
        header: header(backend, backend.revision()),
        enabled: auth.is_enabled(),
        auth_revision: auth.revision(),
    })
}

/// Exchanges a password for a token. The token names the auth revision at which the password was
/// right, so a password that is changed meanwhile invalidates the token.
pub(super) async fn authenticate<B: Backend>(
    backend: &B,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let auth = backend.auth();
    if !auth.is_enabled() {
        return Err(EtcdError::AuthNotEnabled.into());
    }
    let AuthenticateRequest { name, password } = request;
    let user = auth.user(&name).ok_or(EtcdError::AuthFailed)?;
    if user.no_password {
        return Err(Status::unknown(NO_PASSWORD));
    }
    let hash = user.password_hash.clone();
    let is_right = move || password::is_right(&password, &hash);
    if !backend.hashing(is_right).await {
        tracing::warn!(user = name, "a client gave a wrong password");
        return Err(EtcdError::AuthFailed.into());
    }
    let owner = Caller {
        user: name,
        revision: auth.revision(),
    };
    let token = backend.issue_token(&owner);
    Ok(AuthenticateResponse {
        header: header(backend, backend.revision()),
        token: token.ok_or_else(|| Status::unknown(VERIFY_ONLY))?,
    })
}

async fn hash<B: Backend>(backend: &B, password: String) -> Result<Vec<u8>, Status> {
    if password.len() > password::LONGEST {
        return Err(Status::unknown(password::TOO_LONG));
    }
    let mut salt = [0; 16];
    runtime::secret(&mut salt);
    Ok(backend
        .hashing(move || password::hash(&password, salt))
        .await)
}

pub(super) async fn user_add<B: Backend>(
    backend: &B,
    request: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    if request.name.is_empty() {
        return Err(EtcdError::UserEmpty.into());
    }
    let no_password = request.options.is_some_and(|options| options.no_password);
    let password_hash = if no_password {
        Vec::new()
    } else {
        hash::<B>(backend, request.password).await?
    };
    let add = UserAdd {
        name: request.name,
        password_hash: password_hash.into(),
        no_password,
    };
    let header = change(backend, Body::UserAdd(add)).await?;
    Ok(AuthUserAddResponse { header })
}

/// The user's present hash if it fits `password`, and otherwise a new one. The state machine ends
/// the user's tokens only when the hash changes.
async fn keep_or_hash<B: Backend>(
    backend: &B,
    user: &str,
    password: String,
) -> Result<Vec<u8>, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let present = backend
        .auth()
        .user(user)
        .map(|user| user.password_hash.to_vec());
    if let Some(present) = present
        && password.len() <= password::LONGEST
    {
        let password = password.clone();
        let kept = move || password::is_right(&password, &present).then_some(present);
        if let Some(kept) = backend.hashing(kept).await {
            return Ok(kept);
        }
    }
    hash::<B>(backend, password).await
}

/// As in etcd, a request without a password may bring a bcrypt hash in base64. With neither, the
/// user cannot log in with a password any more.
pub(super) async fn user_change_password<B: Backend>(
    backend: &B,
    request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    let password_hash = if request.password.is_empty() {
        let decoded = STANDARD.decode(&request.hashed_password);
        decoded.map_err(|_| Status::unknown(NO_PASSWORD))?
    } else {
        keep_or_hash::<B>(backend, &request.name, request.password).await?
    };
    let change_to = PasswordChange {
        name: request.name,
        password_hash: password_hash.into(),
    };
    let header = change(backend, Body::PasswordChange(change_to)).await?;
    Ok(AuthUserChangePasswordResponse { header })
}

pub(super) async fn user_get<B: Backend>(
    backend: &B,
    request: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    backend.permits(|rights| rights.see_user(&request.name))?;
    let auth = backend.auth();
    let user = auth.user(&request.name).ok_or(EtcdError::UserNotFound)?;
    Ok(AuthUserGetResponse {
        header: header(backend, backend.revision()),
        roles: user.roles.clone(),
    })
}

pub(super) async fn user_list<B: Backend>(
    backend: &B,
    _: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    Ok(AuthUserListResponse {
        header: header(backend, backend.revision()),
        users: backend.auth().user_names().cloned().collect(),
    })
}

pub(super) async fn role_get<B: Backend>(
    backend: &B,
    request: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    backend.permits(|rights| rights.see_role(&request.role))?;
    let auth = backend.auth();
    let role = auth.role(&request.role).ok_or(EtcdError::RoleNotFound)?;
    let perm = if role.name == ROOT {
        // This is how etcd shows a right to everything.
        vec![Permission {
            perm_type: Type::Readwrite.into(),
            key: bytes::Bytes::new(),
            range_end: bytes::Bytes::from_static(b"\0"),
        }]
    } else {
        role.permissions.clone()
    };
    Ok(AuthRoleGetResponse {
        header: header(backend, backend.revision()),
        perm,
    })
}

pub(super) async fn role_list<B: Backend>(
    backend: &B,
    _: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    Ok(AuthRoleListResponse {
        header: header(backend, backend.revision()),
        roles: backend.auth().role_names().cloned().collect(),
    })
}
