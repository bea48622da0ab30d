//! Users and roles in the database, and the commands that require rights.

use std::collections::BTreeMap;
use std::sync::Arc;

use rusqlite::{Connection, OptionalExtension, params};

use super::auth::{Auth, Rights, RoleKeys};
use super::change::Failure;
use super::checksum::{open_record, seal_record};
use super::command::target;
use super::error::StateError;
use super::key_set::End;
use crate::etcd_error::EtcdError;
use crate::proto::store::command::Body;
use crate::proto::store::{AuthSettings, Caller, Target, User, UserRole};

/// Checks that the caller of a command has the right to it. A kind of command that is not named
/// here requires the role `root`.
pub(super) fn check(
    auth: &Auth,
    connection: &Connection,
    caller: Option<&Caller>,
    body: &Body,
) -> Result<(), Failure> {
    if !auth.is_enabled() || is_internal(caller, body) {
        return Ok(());
    }
    let rights = auth.rights(caller)?;
    let lease = |id| check_lease(connection, &rights, id);
    match body {
        Body::Put(request) => rights.put(request, &lease),
        Body::DeleteRange(request) => Ok(rights.delete(request)?),
        Body::Txn(request) => rights.txn(request, &lease),
        Body::LeaseGrant(_) => Ok(()),
        Body::LeaseRevoke(request) => lease(request.id),
        _ => Ok(rights.root()?),
    }
}

/// Whether the command comes from the cluster, not from a client. Members authorize each other, the
/// leader revokes expired leases and checkpoints their time, and the operator of a node may turn
/// authentication off.
fn is_internal(caller: Option<&Caller>, body: &Body) -> bool {
    match body {
        Body::LeaseCheckpoint(_) => true,
        // The leader has checked the database's token. Users of the etcd API play no part.
        Body::Sql(_) => true,
        // A member raises its own alarms.
        Body::Alarm(_) => caller.is_none(),
        Body::LeaseRevoke(request) => request.expired_in_term != 0,
        Body::AuthDisable(request) => request.by_operator,
        body => target(body) == Target::System,
    }
}

/// Checks that a client may write every key of a lease. A lease may have very many keys, so this
/// skips the keys in each range that the client may write.
fn check_lease(connection: &Connection, rights: &Rights<'_>, lease: i64) -> Result<(), Failure> {
    let mut statement = connection.prepare_cached(
        "SELECT key FROM lease_keys WHERE lease = ?1 AND key >= ?2 ORDER BY key LIMIT 1",
    )?;
    let mut at: &[u8] = b"";
    loop {
        let key = statement
            .query_row(params![lease, at], |row| row.get::<_, Vec<u8>>(0))
            .optional()?;
        let Some(key) = key else {
            return Ok(());
        };
        match rights.writable_until(&key) {
            None => return Err(EtcdError::PermissionDenied.into()),
            Some(End::Never) => return Ok(()),
            Some(End::Before(end)) => at = end,
        }
    }
}

impl Auth {
    /// Reads users and roles.
    pub(super) fn read(connection: &Connection) -> Result<Self, StateError> {
        let mut auth = Self::default();
        auth.add(
            &rows(connection, "auth")?,
            &rows(connection, "users")?,
            &rows(connection, "user_roles")?,
        );
        Ok(auth)
    }

    /// Adds stored rows.
    pub(super) fn add(&mut self, settings: &[AuthSettings], users: &[User], roles: &[UserRole]) {
        self.settings = settings.last().copied().unwrap_or(self.settings);
        let users = users.iter().cloned();
        self.users
            .extend(users.map(|user| (user.name.clone(), Arc::new(user))));
        let roles = roles.iter().cloned();
        self.roles
            .extend(roles.map(|role| (role.name.clone(), Arc::new(role.into()))));
    }

    /// Writes what differs from `before`.
    pub(super) fn write(&self, connection: &Connection, before: &Self) -> Result<(), StateError> {
        if self.settings != before.settings {
            let sealed = seal_record("auth", &self.settings);
            connection.execute(
                "REPLACE INTO auth (name, body) VALUES ('settings', ?1)",
                [sealed],
            )?;
        }
        write_rows(connection, "users", &self.users, &before.users, |user| {
            seal_record("users", user)
        })?;
        let seal = |role: &RoleKeys| seal_record("user_roles", &role.role);
        write_rows(connection, "user_roles", &self.roles, &before.roles, seal)
    }
}

fn rows<M: prost::Message + Default>(
    connection: &Connection,
    table: &str,
) -> Result<Vec<M>, StateError> {
    let mut statement = connection.prepare(&format!("SELECT body FROM {table} ORDER BY name"))?;
    let mut rows = statement.query([])?;
    let mut messages = Vec::new();
    while let Some(row) = rows.next()? {
        messages.push(open_record(table, &super::scan::blob(row, 0)?)?);
    }
    Ok(messages)
}

/// Writes the rows that differ. An unchanged row is the same allocation.
fn write_rows<T>(
    connection: &Connection,
    table: &str,
    rows: &BTreeMap<String, Arc<T>>,
    before: &BTreeMap<String, Arc<T>>,
    seal: impl Fn(&T) -> Vec<u8>,
) -> Result<(), StateError> {
    for name in before.keys().filter(|name| !rows.contains_key(*name)) {
        connection.execute(&format!("DELETE FROM {table} WHERE name = ?1"), [name])?;
    }
    for (name, row) in rows {
        let is_same = before.get(name).is_some_and(|old| Arc::ptr_eq(old, row));
        if !is_same {
            let sql = format!("REPLACE INTO {table} (name, body) VALUES (?1, ?2)");
            connection.execute(&sql, params![name, seal(row)])?;
        }
    }
    Ok(())
}
