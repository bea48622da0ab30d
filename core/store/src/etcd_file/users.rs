//! Users and roles as etcd stores them.

use bytes::Bytes;
use prost::Message;

use crate::proto::authpb::{Permission, UserAddOptions};
use crate::proto::store::{User, UserRole};

/// The hash of a password is in it, so it has no debug output.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct StoredUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    password_hash: Bytes,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredRole {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<Permission>,
}

pub(super) fn encode_user(user: &User) -> Vec<u8> {
    let stored = StoredUser {
        name: user.name.clone(),
        password_hash: user.password_hash.clone(),
        roles: user.roles.clone(),
        options: Some(UserAddOptions {
            no_password: user.no_password,
        }),
    };
    stored.encode_to_vec()
}

/// Reads a user, as of an auth revision. `None` when the bytes are no user.
pub(super) fn decode_user(stored: Bytes, revision: u64) -> Option<User> {
    let stored = StoredUser::decode(stored).ok()?;
    let mut roles = stored.roles;
    roles.sort_unstable();
    roles.dedup();
    (!stored.name.is_empty()).then(|| User {
        name: stored.name,
        password_hash: stored.password_hash,
        no_password: stored.options.is_some_and(|options| options.no_password),
        roles,
        tokens_from: revision,
    })
}

pub(super) fn encode_role(role: &UserRole) -> Vec<u8> {
    let stored = StoredRole {
        name: role.name.clone(),
        permissions: role.permissions.clone(),
    };
    stored.encode_to_vec()
}

/// Reads a role. `None` when the bytes are no role.
pub(super) fn decode_role(stored: Bytes) -> Option<UserRole> {
    let stored = StoredRole::decode(stored).ok()?;
    let mut permissions = stored.permissions;
    // Permissions with the same first key stay in the order of their grants.
    permissions.sort_by(|a, b| a.key.cmp(&b.key));
    (!stored.name.is_empty()).then_some(UserRole {
        name: stored.name,
        permissions,
    })
}
