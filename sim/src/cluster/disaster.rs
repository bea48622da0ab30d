//! Disasters that no cluster survives by itself, and the new history that an operator begins after
//! them. The new cluster has to hold what the old one had acknowledged.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::etcd_file::{Export, Import, Sealing};
use quorate::node::config::NodeConfig;
use quorate::node::recover::StoppedNode;
use quorate::node::restore::{EncryptedSecrets, restore};
use quorate::proto::etcdserverpb::{
    AuthRoleDeleteRequest, AuthUserDeleteRequest, DeleteRangeRequest, RangeRequest,
};
use quorate::proto::store::LeaseRevoke;
use quorate::proto::store::command::Body;
use quorate::runtime;
use quorate::state::Reader;
use quorate::storage::data_dir::Directory;
use serde::{Deserialize, Serialize};

use super::Cluster;
use super::members::Goal;
use super::service::SharedOperator;
use crate::disk::CrashMode;
use crate::engine::Engine;
use crate::host::HostId;
use crate::trace::Place;
use crate::world::World;

/// The number of writes that are acknowledged just before a disaster.
const LAST_WRITES: u32 = 20;

/// What is lost, and so what an operator has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disaster {
    /// All machines lose their power, and all but the leader their disks. The survivor is
    /// recovered, and the others join it.
    LostQuorum,
    /// All disks are lost. A snapshot is restored on one machine, and the others join it.
    LostCluster,
}

/// The command with which an operator begins a new history on a machine.
pub(super) enum Rescue {
    /// Recovers the node, and gives the join line to these machines.
    Recover(Vec<HostId>),
    /// Restores this snapshot file.
    Restore(Vec<u8>),
}

impl Rescue {
    /// Runs the command on the current machine.
    pub(super) fn perform(
        self,
        config: &NodeConfig,
        operator: &SharedOperator,
    ) -> Result<(), String> {
        match self {
            Self::Recover(others) => {
                let directory = Directory::new(runtime::disk(), config.data_dir.clone());
                let recovered = StoppedNode::examine(directory, None)
                    .map_err(text)?
                    .recover(None);
                let line = recovered.map_err(text)?.line;
                let lines = others.into_iter().map(|host| (host, line.clone()));
                operator.lock().own.extend(lines);
            }
            Self::Restore(file) => {
                let mut file = Import::open(Cursor::new(file), Sealing::Hashed).map_err(text)?;
                restore(config, &mut file, None, &EncryptedSecrets::Refuse).map_err(text)?;
            }
        }
        Ok(())
    }
}

/// A lease of so many seconds does not expire in a run.
const LASTING: i64 = 10_000;

/// The revision of a store, and what it holds that cannot expire: keys, leases, users, roles and
/// SQL databases.
struct Contents {
    revision: i64,
    values: BTreeMap<String, String>,
}

impl<E: Engine> Cluster<'_, E> {
    /// Lets a disaster strike a cluster that has converged and has no clients, and begins a new
    /// history.
    ///
    /// # Errors
    /// When the new cluster does not converge within `bound`, or has other data than the old one.
    pub fn overcome(&mut self, disaster: Disaster, bound: Duration) -> Result<(), String> {
        let leader = self.leader().ok_or("there is no leader")?;
        if self.put_many(leader, LAST_WRITES) < LAST_WRITES {
            return Err(format!("n{leader} did not take the last writes"));
        }
        let (first, mut others) = (HostId::new(leader), self.nodes.clone());
        others.retain(|host| *host != first);
        let before = self.contents(first)?;
        let (rescue, count) = match disaster {
            Disaster::LostQuorum => (Rescue::Recover(others.clone()), "recovered"),
            Disaster::LostCluster => (Rescue::Restore(self.snapshot(first)?), "restored"),
        };
        for host in self.nodes.clone() {
            let _ = self.world.crash(host, CrashMode::Torn);
            if host != first || disaster == Disaster::LostCluster {
                let _ = self.world.wipe(host);
            }
        }
        let observer = self.world.observer();
        observer.begin_history(match disaster {
            Disaster::LostQuorum => observer.highest_applied(),
            Disaster::LostCluster => 0,
        });
        {
            let mut operator = self.operator.lock();
            operator.own.clear();
            operator.later.extend(&self.nodes);
            operator.rescue = Some((first, rescue));
        }
        for host in self.nodes.clone() {
            if host != first && disaster == Disaster::LostCluster {
                self.request(host, Goal::Join);
            }
            let _ = self.world.start(host);
        }
        // The new cluster begins with one voter, and changes while the others get their votes.
        self.form(bound).map_err(text)?;
        self.finish_changes(bound).map_err(text)?;
        for node in self.status().iter().filter(|node| node.keeps_log) {
            let after = self.contents(node.host)?;
            before
                .check(&after)
                .map_err(|what| format!("{} {what}", node.host))?;
        }
        self.world.count(Place::Host(first), count, String::new());
        self.converge(bound).map_err(text)
    }

    /// Removes what the model of new clients cannot inherit: users, roles, leases, the keys of
    /// `folder`, and the SQL databases but that of the probes. Returns the compacted revision.
    ///
    /// # Errors
    /// When the leader does not take a command.
    pub fn clear_for_new_clients(&mut self, folder: &str) -> Result<i64, String> {
        let mut commands = vec![Body::DeleteRange(DeleteRangeRequest {
            key: format!("{folder}/").into(),
            range_end: format!("{folder}0").into(),
            prev_kv: false,
        })];
        let cleared = self.on(
            self.leader().ok_or("there is no leader")?,
            |replica| async move {
                let (auth, readers) = (replica.auth(), replica.readers().await.ok()??);
                commands.extend(
                    auth.user_names()
                        .cloned()
                        .map(|name| Body::UserDelete(AuthUserDeleteRequest { name })),
                );
                commands.extend(
                    auth.role_names()
                        .cloned()
                        .map(|role| Body::RoleDelete(AuthRoleDeleteRequest { role })),
                );
                for lease in readers.with(Reader::leases).ok()? {
                    commands.push(Body::LeaseRevoke(LeaseRevoke {
                        id: lease.id.0,
                        ..LeaseRevoke::default()
                    }));
                }
                commands.extend(super::sql::removals(&readers)?);
                let responses =
                    join_all(commands.into_iter().map(|body| replica.command(body))).await;
                responses
                    .iter()
                    .all(Result::is_ok)
                    .then_some(replica.feed()?.compacted().0)
            },
        );
        cleared
            .ok()
            .flatten()
            .ok_or("the leader has not cleared the store".to_owned())
    }

    fn contents(&mut self, host: HostId) -> Result<Contents, String> {
        let everything = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let read = self.on(host.number(), |replica| async move {
            replica.read_index()?.pass().await.ok()?;
            let readers = replica.serving_readers().await.ok()??;
            let revision = replica.revision()?.0;
            let found = readers.with(|reader| reader.range(&everything)).ok()?;
            let mut leases = readers.with(Reader::leases).ok()?;
            leases.retain(|lease| lease.ttl_seconds >= LASTING);
            let lasts = |id| id == 0 || leases.iter().any(|lease| lease.id.0 == id);
            let mut values = BTreeMap::new();
            for kv in found.kvs.iter().filter(|kv| lasts(kv.lease)) {
                values.insert(format!("key {:?}", kv.key), format!("{kv:?}"));
            }
            for lease in &leases {
                let ttl = lease.ttl_seconds.to_string();
                values.insert(format!("lease {}", lease.id.0), ttl);
            }
            let auth = replica.auth();
            for name in auth.user_names() {
                let user = auth.user(name).map(|it| (&it.roles, &it.password_hash));
                values.insert(format!("user {name}"), format!("{user:?}"));
            }
            for name in auth.role_names() {
                values.insert(format!("role {name}"), format!("{:?}", auth.role(name)));
            }
            values.extend(super::sql::contents(&readers)?);
            Some(Contents { revision, values })
        });
        read.ok().flatten().ok_or(format!("{host} cannot be read"))
    }

    fn snapshot(&mut self, host: HostId) -> Result<Vec<u8>, String> {
        let file = self.on(host.number(), |replica| async move {
            let mut export = Export::new(replica.snapshots().await.ok()??.versions().ok()?);
            let mut file = Vec::new();
            while let Some(bytes) = export.advance().ok()? {
                file.extend_from_slice(&bytes);
            }
            Some(file)
        });
        file.ok()
            .flatten()
            .ok_or(format!("{host} makes no snapshot"))
    }
}

impl Contents {
    /// Checks the contents of the next history against these.
    fn check(&self, after: &Self) -> Result<(), String> {
        let mut keys = self.values.keys().chain(after.values.keys());
        if let Some(key) = keys.find(|key| self.values.get(*key) != after.values.get(*key)) {
            return Err(format!(
                "holds something else as {key} than was acknowledged"
            ));
        }
        // Clients that know the old history must not take the new one for its continuation.
        if after.revision <= self.revision {
            return Err(format!(
                "is at revision {}, which the old history had",
                after.revision
            ));
        }
        Ok(())
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_key_new_key_and_old_revision_are_seen() {
        let contents = |revision, keys: &[u8]| Contents {
            revision,
            values: keys
                .iter()
                .map(|key| (key.to_string(), String::new()))
                .collect(),
        };
        let before = contents(5, b"ab");
        assert_eq!(before.check(&contents(900, b"ab")), Ok(()));
        for wrong in [
            contents(900, b"a"),
            contents(900, b"abc"),
            contents(5, b"ab"),
        ] {
            assert!(before.check(&wrong).is_err());
        }
    }
}
