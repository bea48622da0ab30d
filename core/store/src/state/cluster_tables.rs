//! The cluster's own tables: identity, members, tombstones, tokens, trusted certificate
//! authorities.
//!
//! Each row is an encoded message. The time comes from the commands alone:
//! [`cluster_time`](mod@super::cluster_time) says how.

use bytes::Bytes;
use prost::Message;
use rusqlite::{Connection, OptionalExtension, params};

use super::alarms;
use super::change::Failure;
use super::checksum::{open_record, seal_record};
use super::counters::Counters;
use super::error::{Rejection, StateError};
use super::keys;
use super::kubernetes;
use super::position::{HIGHEST_JUMP, Position};
use super::response::SystemResponse;
use super::snapshot_view::Records;
use crate::proto::store::command::Body;
use crate::proto::store::{
    Cluster, ClusterInit, KeyChange, Keys, KubernetesChange, LogId, Member, MemberAdmit,
    MemberRemove, MemberUpdate, Recovery, Role, RoleChange, Token, TokenAdd, TokenRevoke,
    Tombstone, TrustSet,
};

/// Expired tokens are kept while there are fewer tokens than this. If a wrong clock let them
/// expire, they become valid again when a node with a correct clock leads.
const KEPT_TOKENS: usize = 32;

/// Executes a command about the cluster. A rejected command changes nothing but the time.
pub(super) fn apply(
    connection: &Connection,
    counters: &mut Counters,
    log_id: LogId,
    body: &Body,
) -> Result<SystemResponse, Failure> {
    let mut system = System {
        connection,
        tables: Tables { connection },
        counters,
        index: log_id.index,
    };
    match body {
        Body::ClusterInit(command) => system.init(command),
        Body::MemberAdmit(command) => system.admit(command),
        Body::MemberUpdate(command) => system.update(command),
        Body::MemberRemove(command) => system.remove(command),
        Body::RoleChange(command) => system.change_roles(command),
        Body::TokenAdd(command) => system.add_token(command),
        Body::TokenRevoke(command) => system.revoke_token(command),
        Body::Recovery(command) => system.recover(command),
        Body::SkipRevisions(command) => system.skip_revisions(command.count),
        Body::TrustSet(command) => system.trust(command),
        Body::KeyChange(command) => system.change_keys(command),
        Body::KubernetesChange(command) => system.change_kubernetes(command),
        Body::Alarm(request) => {
            alarms::change(connection, request)?;
            Ok(SystemResponse::Done)
        }
        _ => Err(Rejection::Malformed("not a command about the cluster").into()),
    }
}

/// Replaces the tables with those of a received snapshot.
pub(super) fn replace(connection: &Connection, records: &Records) -> Result<(), StateError> {
    for table in ["cluster", "members", "tombstones", "tokens", "trusted"] {
        connection.execute(&format!("DELETE FROM {table}"), [])?;
    }
    let tables = Tables { connection };
    records
        .cluster
        .iter()
        .try_for_each(|row| tables.put_cluster(row))?;
    records
        .members
        .iter()
        .try_for_each(|row| tables.put_member(row))?;
    records
        .tombstones
        .iter()
        .try_for_each(|row| tables.put_tombstone(row))?;
    records
        .tokens
        .iter()
        .try_for_each(|row| tables.put_token(row))?;
    tables.put_trusted(&records.trusted)
}

struct System<'b> {
    connection: &'b Connection,
    tables: Tables<'b>,
    counters: &'b mut Counters,
    index: u64,
}

impl System<'_> {
    /// Notes the time of a command, and returns the cluster's time.
    fn tick(&mut self, at_ms: u64) -> Result<u64, StateError> {
        let cluster = cluster(self.connection)?;
        let created = cluster.map_or(0, |cluster| cluster.created_at_ms);
        Ok(self.counters.tick(at_ms, created))
    }

    fn init(&mut self, command: &ClusterInit) -> Result<SystemResponse, Failure> {
        self.tick(command.at_ms)?;
        if let Some(cluster) = cluster(self.connection)? {
            let same = cluster.cluster_id == command.cluster_id;
            return if same {
                Ok(SystemResponse::Done)
            } else {
                Err(Rejection::ClusterExists.into())
            };
        }
        let first = command
            .first
            .as_ref()
            .ok_or(Rejection::Malformed("a cluster without a first member"))?;
        let identity = Cluster {
            cluster_id: command.cluster_id,
            epoch: command.epoch,
            created_at_ms: command.at_ms,
            keys: keys::first(&command.trusted_cas, &command.client_ca, 0, vec![first.id]),
            kubernetes: None,
        };
        self.tables.put_cluster(&identity)?;
        self.tables.put_member(&Member {
            admitted_index: self.index,
            admitted_at_ms: command.at_ms,
            ..first.clone()
        })?;
        self.tables.put_trusted(&command.trusted_cas)?;
        Ok(SystemResponse::Done)
    }

    /// Uses the token and adds the member, both or neither. A node that did not get the response
    /// repeats its request with the same key, and is told that it is a member.
    fn admit(&mut self, command: &MemberAdmit) -> Result<SystemResponse, Failure> {
        let now = self.tick(command.at_ms)?;
        let asked = command
            .member
            .as_ref()
            .ok_or(Rejection::Malformed("an admission without a member"))?;
        if let Some(known) = member(self.connection, asked.id)? {
            let same = known.key_hash == asked.key_hash;
            return if same {
                Ok(SystemResponse::Admitted(known))
            } else {
                Err(Rejection::MemberIdUsed.into())
            };
        }
        if asked.id == 0
            || self.has(
                "SELECT 1 FROM tombstones WHERE id = ?1",
                asked.id.cast_signed(),
            )?
        {
            return Err(Rejection::MemberIdUsed.into());
        }
        let mut token =
            token(self.connection, &command.token_id)?.ok_or(Rejection::TokenUnknown)?;
        judge_token(&token, asked, now)?;
        self.check_name(asked)?;
        token.uses_left -= 1;
        self.tables.put_token(&token)?;
        let role = if asked.role() == Role::Unspecified {
            Role::Spare
        } else {
            asked.role()
        };
        let admitted = Member {
            role: role.into(),
            admitted_index: self.index,
            admitted_at_ms: command.at_ms,
            spare_only: asked.spare_only || token.spare_only,
            ..asked.clone()
        };
        self.tables.put_member(&admitted)?;
        Ok(SystemResponse::Admitted(admitted))
    }

    /// Updates a member. Its role, its key, and when it was admitted stay as they are. A member
    /// that is leaving stays so, because a late update may have been proposed before it began to
    /// leave.
    fn update(&mut self, command: &MemberUpdate) -> Result<SystemResponse, Failure> {
        let asked = command
            .member
            .as_ref()
            .ok_or(Rejection::Malformed("an update without a member"))?;
        let known = member(self.connection, asked.id)?.ok_or(Rejection::MemberNotFound)?;
        self.check_name(asked)?;
        self.tables.put_member(&Member {
            role: known.role,
            admitted_index: known.admitted_index,
            admitted_at_ms: known.admitted_at_ms,
            key_hash: known.key_hash,
            leaving: known.leaving || asked.leaving,
            ..asked.clone()
        })?;
        Ok(SystemResponse::Done)
    }

    fn remove(&mut self, command: &MemberRemove) -> Result<SystemResponse, Failure> {
        let now = self.tick(command.at_ms)?;
        let Some(known) = member(self.connection, command.id)? else {
            let removed = self.has(
                "SELECT 1 FROM tombstones WHERE id = ?1",
                command.id.cast_signed(),
            )?;
            return if removed {
                Ok(SystemResponse::Done)
            } else {
                Err(Rejection::MemberNotFound.into())
            };
        };
        if known.role() != Role::Spare {
            return Err(Rejection::Malformed("a member with a role cannot be removed").into());
        }
        self.forget_tombstones(now)?;
        self.leave_tombstone(&known, command.keep_until_ms)?;
        Ok(SystemResponse::Done)
    }

    fn change_roles(&mut self, command: &RoleChange) -> Result<SystemResponse, Failure> {
        let mut changed = Vec::new();
        for change in &command.roles {
            if Role::try_from(change.role).is_ok_and(|role| role == Role::Unspecified)
                || Role::try_from(change.role).is_err()
            {
                return Err(Rejection::Malformed("a role that does not exist").into());
            }
            let known = member(self.connection, change.id)?.ok_or(Rejection::MemberNotFound)?;
            changed.push(Member {
                role: change.role,
                ..known
            });
        }
        changed
            .iter()
            .try_for_each(|member| self.tables.put_member(member))?;
        Ok(SystemResponse::Done)
    }

    /// Adds a token. Repeating the command changes nothing, and a use of the token in between stays
    /// counted.
    fn add_token(&mut self, command: &TokenAdd) -> Result<SystemResponse, Failure> {
        let now = self.tick(command.at_ms)?;
        let new = command
            .token
            .as_ref()
            .ok_or(Rejection::Malformed("no token"))?;
        let keys = cluster(self.connection)?.and_then(|cluster| cluster.keys);
        if keys.is_some_and(|keys| !keys.admits_nodes()) {
            return Err(Rejection::Rotating.into());
        }
        if let Some(known) = token(self.connection, &new.id)? {
            let same = known.public_key == new.public_key;
            return if same {
                Ok(SystemResponse::Done)
            } else {
                Err(Rejection::TokenExists.into())
            };
        }
        let known = tokens(self.connection)?;
        if known.len() >= KEPT_TOKENS {
            for old in known.iter().filter(|old| old.expires_at_ms <= now) {
                self.tables.forget_token(&old.id)?;
            }
        }
        self.tables.put_token(new)?;
        Ok(SystemResponse::Done)
    }

    fn revoke_token(&mut self, command: &TokenRevoke) -> Result<SystemResponse, Failure> {
        token(self.connection, &command.id)?.ok_or(Rejection::TokenUnknown)?;
        self.tables.forget_token(&command.id)?;
        Ok(SystemResponse::Done)
    }

    /// Recovers from a lost quorum: one survivor continues alone. The last revision that the lost
    /// majority acknowledged is unknown, so the revision jumps beyond that. All earlier history is
    /// compacted, so that clients which resume a watch are told to read everything again.
    fn recover(&mut self, command: &Recovery) -> Result<SystemResponse, Failure> {
        self.tick(command.at_ms)?;
        let mut known =
            cluster(self.connection)?.ok_or(Rejection::Malformed("recovery of no cluster"))?;
        let revision = self
            .counters
            .revision
            .checked_add(command.revision_bump)
            .filter(|&revision| revision > self.counters.revision && revision <= HIGHEST_JUMP);
        let (true, Some(revision)) = (command.epoch > known.epoch, revision) else {
            return Err(Rejection::RecoveryOutdated.into());
        };
        if let Some(keys) = known.keys.as_mut().filter(|keys| !keys.admits_nodes()) {
            keys::recover(keys, command.at_ms);
            self.tables.replace_trusted(&keys.member_cas())?;
        }
        self.tables.put_cluster(&Cluster {
            epoch: command.epoch,
            ..known
        })?;
        for &id in &command.lost_nodes {
            if let Some(lost) = member(self.connection, id)? {
                // The certificates of the lost node are unknown, so its tombstone stays for ever.
                self.leave_tombstone(&lost, u64::MAX)?;
            }
        }
        self.counters.jump(revision);
        Ok(SystemResponse::Done)
    }

    /// Unlike the jump of a recovery, this compacts nothing. So watches and old reads go on.
    fn skip_revisions(&mut self, count: u32) -> Result<SystemResponse, Failure> {
        let revision = self.counters.revision + i64::from(count);
        if revision - self.counters.shift > Position::LAST_STEP / 2 {
            return Err(Rejection::RecoveryOutdated.into());
        }
        self.counters.revision = revision;
        Ok(SystemResponse::Done)
    }

    fn trust(&mut self, command: &TrustSet) -> Result<SystemResponse, Failure> {
        if command.cas.is_empty() {
            return Err(Rejection::Malformed("a cluster that trusts no CA").into());
        }
        self.tables.replace_trusted(&command.cas)?;
        if let Some(known) = cluster(self.connection)? {
            let keys = keys::first(&command.cas, &command.client_ca, self.index, self.ids()?);
            self.tables.put_cluster(&Cluster { keys, ..known })?;
        }
        Ok(SystemResponse::Done)
    }

    /// Changes the facts about the CAs. The trusted CAs and the tokens follow from those facts.
    fn change_keys(&mut self, command: &KeyChange) -> Result<SystemResponse, Failure> {
        self.tick(command.at_ms)?;
        let mut known = cluster(self.connection)?.unwrap_or_default();
        let keys: &mut Keys = known
            .keys
            .as_mut()
            .ok_or(Rejection::Malformed("a cluster without CAs"))?;
        keys::change(keys, command, self.index, &self.ids()?)?;
        if !keys.admits_nodes() {
            self.connection.execute("DELETE FROM tokens", [])?;
        }
        self.tables.replace_trusted(&keys.member_cas())?;
        self.tables.put_cluster(&known)?;
        Ok(SystemResponse::Done)
    }

    fn change_kubernetes(&self, command: &KubernetesChange) -> Result<SystemResponse, Failure> {
        let (Some(mut known), Some(change)) = (cluster(self.connection)?, &command.change) else {
            return Err(Rejection::Malformed("no change, or no cluster").into());
        };
        let facts = known.kubernetes.get_or_insert_default();
        let changed = kubernetes::change(facts, change, &members(self.connection)?);
        changed.map_err(Rejection::Malformed)?;
        self.tables.put_cluster(&known)?;
        Ok(SystemResponse::Done)
    }

    /// The ids of all members.
    fn ids(&self) -> Result<Vec<u64>, StateError> {
        let members = members(self.connection)?;
        Ok(members.iter().map(|member| member.id).collect())
    }

    fn check_name(&self, asked: &Member) -> Result<(), Failure> {
        let taken = !asked.name.is_empty()
            && members(self.connection)?
                .iter()
                .any(|other| other.id != asked.id && other.name == asked.name);
        if taken {
            Err(Rejection::MemberNameTaken.into())
        } else {
            Ok(())
        }
    }

    fn leave_tombstone(&self, member: &Member, keep_until_ms: u64) -> Result<(), StateError> {
        let tombstone = Tombstone {
            id: member.id,
            name: member.name.clone(),
            removed_index: self.index,
            keep_until_ms,
        };
        self.connection.execute(
            "DELETE FROM members WHERE id = ?1",
            [member.id.cast_signed()],
        )?;
        alarms::forget(self.connection, member.id)?;
        let mut known = cluster(self.connection)?.unwrap_or_default();
        if let Some(facts) = &mut known.kubernetes {
            kubernetes::forget(facts, member);
            self.tables.put_cluster(&known)?;
        }
        self.tables.put_tombstone(&tombstone)
    }

    /// Deletes tombstones whose last certificate has expired. Ids are random, so the id of a
    /// removed node is not used again.
    fn forget_tombstones(&self, now: u64) -> Result<(), StateError> {
        for old in tombstones(self.connection)?
            .iter()
            .filter(|old| old.keep_until_ms < now)
        {
            self.connection.execute(
                "DELETE FROM tombstones WHERE id = ?1",
                [old.id.cast_signed()],
            )?;
        }
        Ok(())
    }

    fn has(&self, sql: &str, id: i64) -> Result<bool, StateError> {
        Ok(self.connection.prepare_cached(sql)?.exists([id])?)
    }
}

/// Writes rows without checking any rule.
struct Tables<'b> {
    connection: &'b Connection,
}

impl Tables<'_> {
    fn forget_token(&self, id: &[u8]) -> Result<(), StateError> {
        self.connection
            .execute("DELETE FROM tokens WHERE id = ?1", [id])?;
        Ok(())
    }

    fn put_cluster(&self, cluster: &Cluster) -> Result<(), StateError> {
        self.connection.execute(
            "REPLACE INTO cluster (id, body) VALUES (1, ?1)",
            [seal_record("cluster", cluster)],
        )?;
        Ok(())
    }

    fn put_member(&self, member: &Member) -> Result<(), StateError> {
        self.connection.execute(
            "REPLACE INTO members (id, body) VALUES (?1, ?2)",
            params![member.id.cast_signed(), seal_record("members", member)],
        )?;
        Ok(())
    }

    fn put_token(&self, token: &Token) -> Result<(), StateError> {
        self.connection.execute(
            "REPLACE INTO tokens (id, body) VALUES (?1, ?2)",
            params![&*token.id, seal_record("tokens", token)],
        )?;
        Ok(())
    }

    fn replace_trusted(&self, cas: &[Bytes]) -> Result<(), StateError> {
        self.connection.execute("DELETE FROM trusted", [])?;
        self.put_trusted(cas)
    }

    fn put_trusted(&self, cas: &[Bytes]) -> Result<(), StateError> {
        for ca in cas {
            self.connection
                .execute("REPLACE INTO trusted (ca) VALUES (?1)", [&**ca])?;
        }
        Ok(())
    }

    fn put_tombstone(&self, tombstone: &Tombstone) -> Result<(), StateError> {
        self.connection.execute(
            "REPLACE INTO tombstones (id, body) VALUES (?1, ?2)",
            params![
                tombstone.id.cast_signed(),
                seal_record("tombstones", tombstone)
            ],
        )?;
        Ok(())
    }
}

fn judge_token(token: &Token, asked: &Member, now: u64) -> Result<(), Rejection> {
    if token.expires_at_ms <= now {
        return Err(Rejection::TokenExpired);
    }
    if token.uses_left == 0 {
        return Err(Rejection::TokenUsedUp);
    }
    if !token.node_name.is_empty() && token.node_name != asked.name {
        return Err(Rejection::TokenForAnother);
    }
    Ok(())
}

/// The cluster's identity; `None` until its first command is applied.
pub fn cluster(connection: &Connection) -> Result<Option<Cluster>, StateError> {
    one(connection, "cluster", "SELECT body FROM cluster", [])
}

/// All members, by id.
pub fn members(connection: &Connection) -> Result<Vec<Member>, StateError> {
    let mut members: Vec<Member> = all(connection, "members", "SELECT body FROM members")?;
    members.sort_by_key(|member| member.id);
    Ok(members)
}

/// One member.
pub fn member(connection: &Connection, id: u64) -> Result<Option<Member>, StateError> {
    one(
        connection,
        "members",
        "SELECT body FROM members WHERE id = ?1",
        [id.cast_signed()],
    )
}

/// Tombstones: removed nodes whose certificates may still be valid, by id.
pub fn tombstones(connection: &Connection) -> Result<Vec<Tombstone>, StateError> {
    let mut tombstones: Vec<Tombstone> =
        all(connection, "tombstones", "SELECT body FROM tombstones")?;
    tombstones.sort_by_key(|tombstone| tombstone.id);
    Ok(tombstones)
}

/// All tokens that are not revoked, including used and expired ones, by id.
pub fn tokens(connection: &Connection) -> Result<Vec<Token>, StateError> {
    all(connection, "tokens", "SELECT body FROM tokens ORDER BY id")
}

/// One token.
pub fn token(connection: &Connection, id: &[u8]) -> Result<Option<Token>, StateError> {
    one(
        connection,
        "tokens",
        "SELECT body FROM tokens WHERE id = ?1",
        [id],
    )
}

/// The trusted certificate authorities.
pub fn trusted(connection: &Connection) -> Result<Vec<Bytes>, StateError> {
    let mut statement = connection.prepare_cached("SELECT ca FROM trusted ORDER BY ca")?;
    let rows = statement.query_map([], |row| super::scan::blob(row, 0))?;
    Ok(rows.collect::<Result<_, _>>()?)
}

fn one<M: Message + Default>(
    connection: &Connection,
    table: &str,
    sql: &str,
    parameters: impl rusqlite::Params,
) -> Result<Option<M>, StateError> {
    let body = connection
        .prepare_cached(sql)?
        .query_row(parameters, |row| super::scan::blob(row, 0))
        .optional()?;
    body.map(|sealed| open_record(table, &sealed)).transpose()
}

fn all<M: Message + Default>(
    connection: &Connection,
    table: &str,
    sql: &str,
) -> Result<Vec<M>, StateError> {
    let mut statement = connection.prepare_cached(sql)?;
    let mut rows = statement.query([])?;
    let mut messages = Vec::new();
    while let Some(row) = rows.next()? {
        messages.push(open_record(table, &super::scan::blob(row, 0)?)?);
    }
    Ok(messages)
}
