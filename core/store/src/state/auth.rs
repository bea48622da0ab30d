//! Users, their roles, and what they may do, as in etcd.
//!
//! [`Auth`] holds all users and roles in memory. It is immutable: a command makes a new one, which
//! the [`SharedAuth`] of the node then shows to every task that checks a request. The state machine
//! checks each command by the [`Auth`] of the entry before it, so no command passes with rights
//! that were taken away.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message as _;

use super::key_set::{End, KeySet, cover, furthest};
use crate::etcd_error::EtcdError;
use crate::proto::authpb::Permission;
use crate::proto::authpb::permission::Type;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::proto::store::command::Body;
use crate::proto::store::{AuthSettings, Caller, User, UserRole};

/// The user that always exists while authentication is on, and the role that may do everything.
pub const ROOT: &str = "root";

/// The largest user and the largest role, in bytes. Each is one message of a snapshot.
const LARGEST_RECORD: usize = 512 << 10;

/// All users and roles, and whether clients have to authenticate.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    pub(super) settings: AuthSettings,
    pub(super) users: BTreeMap<String, Arc<User>>,
    pub(super) roles: BTreeMap<String, Arc<RoleKeys>>,
}

/// A role with the keys that it may read and write.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RoleKeys {
    pub(super) role: UserRole,
    read: KeySet,
    write: KeySet,
}

impl From<UserRole> for RoleKeys {
    fn from(role: UserRole) -> Self {
        let keys = |wanted: Type| {
            let permissions = role.permissions.iter().filter(move |permission| {
                Type::try_from(permission.perm_type)
                    .is_ok_and(|granted| granted == wanted || granted == Type::Readwrite)
            });
            KeySet::new(permissions.map(|permission| (&permission.key, &permission.range_end)))
        };
        Self {
            read: keys(Type::Read),
            write: keys(Type::Write),
            role,
        }
    }
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            settings: AuthSettings {
                // As in etcd.
                revision: 1,
                ..AuthSettings::default()
            },
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

/// The present [`Auth`] of a node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedAuth(Arc<RwLock<Arc<Auth>>>);

impl SharedAuth {
    /// The users and roles as of the last applied entry.
    #[must_use]
    pub fn get(&self) -> Arc<Auth> {
        Arc::clone(&self.0.read())
    }

    pub(super) fn set(&self, auth: &Arc<Auth>) {
        *self.0.write() = Arc::clone(auth);
    }
}

/// The permissions of a client.
#[derive(Clone, Debug)]
pub struct Rights<'a>(Scope<'a>);

#[derive(Clone, Debug)]
enum Scope<'a> {
    /// Everything: authentication is off, or the user has the role `root`.
    All,
    /// The permissions that the user's roles grant.
    Roles {
        user: &'a User,
        /// The user's roles, as far as they exist.
        roles: Vec<&'a RoleKeys>,
    },
    /// Nothing: a certificate names a user that does not exist.
    Unknown,
}

/// The kind of access to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

impl Auth {
    /// Whether clients have to authenticate.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.settings.enabled
    }

    /// The number of the last change of users and roles.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.settings.revision
    }

    /// One user.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(AsRef::as_ref)
    }

    /// One role.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&UserRole> {
        self.roles.get(name).map(|role| &role.role)
    }

    /// The names of all users, in order.
    pub fn user_names(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// The names of all roles, in order.
    pub fn role_names(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns the permissions of a caller.
    ///
    /// # Errors
    /// When no caller is named, or when the password was changed after the caller authenticated.
    pub fn rights(&self, caller: Option<&Caller>) -> Result<Rights<'_>, EtcdError> {
        if !self.is_enabled() {
            return Ok(Rights(Scope::All));
        }
        let caller = caller.ok_or(EtcdError::UserEmpty)?;
        let user = self.user(&caller.user);
        // A certificate proves the name whatever the password is.
        let by_password = caller.revision != 0;
        let tokens_from = user.map_or(u64::MAX, |user| {
            user.tokens_from.max(self.settings.tokens_from)
        });
        if by_password && caller.revision < tokens_from {
            return Err(EtcdError::AuthOldRevision);
        }
        Ok(Rights(match user {
            None => Scope::Unknown,
            Some(user) if has_root(user) => Scope::All,
            Some(user) => Scope::Roles {
                user,
                roles: user
                    .roles
                    .iter()
                    .filter_map(|name| self.roles.get(name).map(AsRef::as_ref))
                    .collect(),
            },
        }))
    }

    /// Returns the state after a command about users, roles or authentication, or `None` if the
    /// command changes nothing.
    ///
    /// # Errors
    /// etcd's error for a command that is not possible.
    pub(super) fn after(&self, body: &Body) -> Result<Option<Self>, EtcdError> {
        let mut next = self.clone();
        let has_changed = match body {
            Body::AuthEnable(_) => next.enable()?,
            Body::AuthDisable(_) => next.disable(),
            Body::UserAdd(request) => {
                next.add_user(&request.name, &request.password_hash, request.no_password)?
            }
            Body::UserDelete(request) => next.delete_user(&request.name)?,
            Body::PasswordChange(request) => {
                next.change_password(&request.name, &request.password_hash)?
            }
            Body::UserGrantRole(request) => next.grant_role(&request.user, &request.role)?,
            Body::UserRevokeRole(request) => next.revoke_role(&request.name, &request.role)?,
            Body::RoleAdd(request) => next.add_role(&request.name)?,
            Body::RoleDelete(request) => next.delete_role(&request.role)?,
            Body::RoleGrantPermission(request) => {
                next.grant_permission(&request.name, request.perm.as_ref())?
            }
            Body::RoleRevokePermission(request) => {
                next.revoke_permission(&request.role, &request.key, &request.range_end)?
            }
            _ => false,
        };
        Ok(has_changed.then_some(next))
    }

    fn enable(&mut self) -> Result<bool, EtcdError> {
        let root = self.user(ROOT).ok_or(EtcdError::RootUserNotExist)?;
        if !has_root(root) {
            return Err(EtcdError::RootRoleNotExist);
        }
        // etcd does not count this as a change of users.
        Ok(!std::mem::replace(&mut self.settings.enabled, true))
    }

    fn disable(&mut self) -> bool {
        if !self.settings.enabled {
            return false;
        }
        self.settings.enabled = false;
        self.settings.tokens_from = self.count();
        true
    }

    fn add_user(&mut self, name: &str, hash: &Bytes, no_password: bool) -> Result<bool, EtcdError> {
        if name.is_empty() {
            return Err(EtcdError::UserEmpty);
        }
        if self.users.contains_key(name) {
            return Err(EtcdError::UserAlreadyExists);
        }
        let tokens_from = self.count();
        self.set_user(User {
            name: name.to_owned(),
            password_hash: hash.clone(),
            no_password,
            roles: Vec::new(),
            tokens_from,
        })
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, EtcdError> {
        if self.is_enabled() && name == ROOT {
            return Err(EtcdError::InvalidAuthManagement);
        }
        self.users.remove(name).ok_or(EtcdError::UserNotFound)?;
        self.count();
        Ok(true)
    }

    fn change_password(&mut self, name: &str, hash: &Bytes) -> Result<bool, EtcdError> {
        let mut user = self.user(name).ok_or(EtcdError::UserNotFound)?.clone();
        let revision = self.count();
        // The same hash is the same password, so its tokens and their watches go on.
        if hash.is_empty() || user.password_hash != *hash {
            user.tokens_from = revision;
        }
        if !user.no_password {
            user.password_hash = hash.clone();
        }
        self.set_user(user)
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<bool, EtcdError> {
        let mut user = self.user(name).ok_or(EtcdError::UserNotFound)?.clone();
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(EtcdError::RoleNotFound);
        }
        let Err(place) = user
            .roles
            .binary_search_by(|known| known.as_str().cmp(role))
        else {
            return Ok(false);
        };
        user.roles.insert(place, role.to_owned());
        self.count();
        self.set_user(user)
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<bool, EtcdError> {
        if self.is_enabled() && name == ROOT && role == ROOT {
            return Err(EtcdError::InvalidAuthManagement);
        }
        let mut user = self.user(name).ok_or(EtcdError::UserNotFound)?.clone();
        if !drop_role(&mut user, role) {
            return Err(EtcdError::RoleNotGranted);
        }
        self.count();
        self.set_user(user)
    }

    fn add_role(&mut self, name: &str) -> Result<bool, EtcdError> {
        if name.is_empty() {
            return Err(EtcdError::RoleEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(EtcdError::RoleAlreadyExists);
        }
        self.count();
        self.set_role(UserRole {
            name: name.to_owned(),
            permissions: Vec::new(),
        })
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, EtcdError> {
        if self.is_enabled() && name == ROOT {
            return Err(EtcdError::InvalidAuthManagement);
        }
        self.roles.remove(name).ok_or(EtcdError::RoleNotFound)?;
        for user in self.users.values_mut() {
            if user.roles.iter().any(|role| role == name) {
                drop_role(Arc::make_mut(user), name);
            }
        }
        self.count();
        Ok(true)
    }

    fn grant_permission(
        &mut self,
        name: &str,
        permission: Option<&Permission>,
    ) -> Result<bool, EtcdError> {
        let permission = permission.ok_or(EtcdError::PermissionNotGiven)?;
        let (key, end) = (&permission.key, &permission.range_end);
        let is_range = end.is_empty() || end == &b"\0"[..] || end > key;
        if key.is_empty() || !is_range {
            return Err(EtcdError::InvalidAuthManagement);
        }
        let mut role = self.role(name).ok_or(EtcdError::RoleNotFound)?.clone();
        let permissions = &mut role.permissions;
        let known = |known: &&mut Permission| (&known.key, &known.range_end) == (key, end);
        if let Some(known) = permissions.iter_mut().find(known) {
            known.perm_type = permission.perm_type;
        } else {
            // As etcd lists them: by their first keys, and then in the order of the grants.
            let place = permissions.partition_point(|known| known.key <= *key);
            permissions.insert(place, permission.clone());
        }
        self.count();
        self.set_role(role)
    }

    fn revoke_permission(
        &mut self,
        name: &str,
        key: &Bytes,
        end: &Bytes,
    ) -> Result<bool, EtcdError> {
        let mut role = self.role(name).ok_or(EtcdError::RoleNotFound)?.clone();
        let before = role.permissions.len();
        role.permissions
            .retain(|known| (&known.key, &known.range_end) != (key, end));
        if role.permissions.len() == before {
            return Err(EtcdError::PermissionNotGranted);
        }
        self.count();
        self.set_role(role)
    }

    /// Counts a change, and returns its number.
    fn count(&mut self) -> u64 {
        self.settings.revision += 1;
        self.settings.revision
    }

    fn set_user(&mut self, user: User) -> Result<bool, EtcdError> {
        check_size(user.encoded_len())?;
        self.users.insert(user.name.clone(), Arc::new(user));
        Ok(true)
    }

    fn set_role(&mut self, role: UserRole) -> Result<bool, EtcdError> {
        check_size(role.encoded_len())?;
        let name = role.name.clone();
        self.roles.insert(name, Arc::new(role.into()));
        Ok(true)
    }
}

fn check_size(bytes: usize) -> Result<(), EtcdError> {
    if bytes > LARGEST_RECORD {
        return Err(EtcdError::RequestTooLarge);
    }
    Ok(())
}

fn has_root(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// Takes a role from a user. Returns whether the user had it.
fn drop_role(user: &mut User, role: &str) -> bool {
    let before = user.roles.len();
    user.roles.retain(|known| known != role);
    user.roles.len() < before
}

impl Rights<'_> {
    /// Checks that the client may read a range, which is given as in a request.
    ///
    /// # Errors
    /// When the client may not see the role.
    pub fn read(&self, key: &[u8], range_end: &[u8]) -> Result<(), EtcdError> {
        self.reach(Access::Read, key, range_end)
    }

    /// Checks that the client may write a range, which is given as in a request.
    ///
    /// # Errors
    /// When the client may not see the role.
    pub fn write(&self, key: &[u8], range_end: &[u8]) -> Result<(), EtcdError> {
        self.reach(Access::Write, key, range_end)
    }

    /// Checks that the client has the role `root`.
    ///
    /// # Errors
    /// When the client lacks the role.
    pub fn root(&self) -> Result<(), EtcdError> {
        match &self.0 {
            Scope::All => Ok(()),
            Scope::Roles { .. } => Err(EtcdError::PermissionDenied),
            Scope::Unknown => Err(EtcdError::UserNotFound),
        }
    }

    /// Checks that the client may see a user: itself, or any if it has the role `root`.
    ///
    /// # Errors
    /// When the client may not see the role.
    pub fn see_user(&self, name: &str) -> Result<(), EtcdError> {
        match &self.0 {
            Scope::Roles { user, .. } if user.name == name => Ok(()),
            _ => self.root(),
        }
    }

    /// Checks that the client may see a role: one of its own, or any if it has the role `root`.
    ///
    /// # Errors
    /// When the client may not see the role.
    pub fn see_role(&self, name: &str) -> Result<(), EtcdError> {
        match &self.0 {
            Scope::Roles { user, .. } if user.roles.iter().any(|role| role == name) => Ok(()),
            _ => self.root(),
        }
    }

    /// Checks a put. `lease` checks that the client may write every key of a lease, because a
    /// client may attach keys only to a lease that it may revoke.
    pub(super) fn put<E: From<EtcdError>>(
        &self,
        request: &PutRequest,
        lease: &impl Fn(i64) -> Result<(), E>,
    ) -> Result<(), E> {
        self.write(&request.key, b"")?;
        if request.lease != 0 {
            lease(request.lease)?;
        }
        if request.prev_kv {
            self.read(&request.key, b"")?;
        }
        Ok(())
    }

    pub(super) fn delete(&self, request: &DeleteRangeRequest) -> Result<(), EtcdError> {
        self.write(&request.key, &request.range_end)?;
        if request.prev_kv {
            self.read(&request.key, &request.range_end)?;
        }
        Ok(())
    }

    /// Checks a transaction: all compares and both branches, taken or not, as in etcd.
    pub(super) fn txn<E: From<EtcdError>>(
        &self,
        request: &TxnRequest,
        lease: &impl Fn(i64) -> Result<(), E>,
    ) -> Result<(), E> {
        for compare in &request.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        let mut operations = request.success.iter().chain(&request.failure);
        operations.try_for_each(|operation| self.operation(operation, lease))
    }

    fn operation<E: From<EtcdError>>(
        &self,
        operation: &RequestOp,
        lease: &impl Fn(i64) -> Result<(), E>,
    ) -> Result<(), E> {
        match &operation.request {
            Some(Request::RequestRange(range)) => Ok(self.read(&range.key, &range.range_end)?),
            Some(Request::RequestPut(put)) => self.put(put, lease),
            Some(Request::RequestDeleteRange(delete)) => Ok(self.delete(delete)?),
            Some(Request::RequestTxn(txn)) => self.txn(txn, lease),
            None => Ok(()),
        }
    }

    /// Checks a transaction that only reads.
    ///
    /// # Errors
    /// When the client may not read one of its ranges, or when the transaction attaches a lease.
    pub fn read_only(&self, request: &TxnRequest) -> Result<(), EtcdError> {
        self.txn(request, &|_| Err(EtcdError::PermissionDenied))
    }

    /// The end of the range around `key` that the client may write; `None` if it may not write
    /// `key`.
    pub(super) fn writable_until(&self, key: &[u8]) -> Option<&End> {
        match &self.0 {
            Scope::All => Some(&End::Never),
            Scope::Roles { roles, .. } => furthest(sets(roles, Access::Write), key),
            Scope::Unknown => None,
        }
    }

    fn reach(&self, access: Access, key: &[u8], range_end: &[u8]) -> Result<(), EtcdError> {
        let is_allowed = match &self.0 {
            Scope::All => true,
            Scope::Roles { roles, .. } => cover(&sets(roles, access), key, range_end),
            Scope::Unknown => false,
        };
        if is_allowed {
            Ok(())
        } else {
            Err(EtcdError::PermissionDenied)
        }
    }
}

fn sets<'s>(roles: &'s [&RoleKeys], access: Access) -> impl Iterator<Item = &'s KeySet> + Clone {
    roles.iter().map(move |role| match access {
        Access::Read => &role.read,
        Access::Write => &role.write,
    })
}
