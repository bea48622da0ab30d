//! How a member changes its row of the member table, leaves, and is removed. The leader decides;
//! any node may be asked.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::Status;

use super::admission::{InviteError, propose};
use super::status_board::StatusBoard;
use super::token_bucket::TokenBucket;
use crate::ids::NodeId;
use crate::membership::address::MOST_ADDRESSES;
use crate::membership::{self, MemberView, Role, may_be_claimed};
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::admin::{Done, RemoveNodeRequest};
use crate::proto::join::Description;
use crate::proto::store::command::Body;
use crate::proto::store::{Member, MemberUpdate};
use crate::runtime::{self, watch};

/// How long a removal may take. A standby that votes instead has to be stable for ten seconds
/// first.
const REMOVAL: Duration = Duration::from_secs(40);
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// The longest failure domain or address in bytes. A longer one is a mistake.
const LONGEST: usize = 255;
/// A spare-only member may change its row this often at once, and once more in each such time. Each
/// change costs every member an fsync, and the leader its append streams.
const SPARE_ONLY_CHANGES: (u32, Duration) = (8, Duration::from_secs(60));

/// Changes rows of the member table.
pub(crate) struct MemberChanges {
    node: Arc<NodeContext>,
    status: Arc<StatusBoard>,
    /// This node's failure domain: the configured one, or the one that an operator has set since.
    failure_domain: Mutex<String>,
    /// Held while a row is read, changed and written.
    row_changes: tokio::sync::Mutex<()>,
    /// The rate of changes of each spare-only member.
    gates: Mutex<BTreeMap<NodeId, TokenBucket>>,
    /// Set when the voters say that this node was removed while it was away.
    was_removed: watch::Sender<bool>,
}

impl MemberChanges {
    pub(crate) fn new(node: Arc<NodeContext>, status: Arc<StatusBoard>) -> Self {
        Self {
            failure_domain: Mutex::new(node.config.failure_domain.clone()),
            row_changes: tokio::sync::Mutex::new(()),
            gates: Mutex::default(),
            was_removed: watch::channel(false).0,
            node,
            status,
        }
    }

    pub(crate) fn failure_domain(&self) -> String {
        self.failure_domain.lock().clone()
    }

    /// This node's description of itself, from its configuration.
    pub(crate) fn description(&self, failure_domain: String, leaving: bool) -> Description {
        let config = &self.node.config;
        Description {
            peer_addresses: self.node.peer_port.addresses(),
            client_addresses: config.advertise_client.clone(),
            failure_domain,
            feature_level: crate::state::FEATURE_LEVEL,
            leaving,
            incarnation: self.node.replica.peers().incarnations().own(),
        }
    }

    /// Changes this node's failure domain. The change lasts until the node is configured otherwise.
    ///
    /// # Errors
    /// When the cluster rejects the change.
    pub(crate) async fn set_failure_domain(&self, failure_domain: String) -> Result<(), Status> {
        self.describe(self.description(failure_domain.clone(), false))
            .await?;
        *self.failure_domain.lock() = failure_domain;
        Ok(())
    }

    /// Opens the peer port to the network if this node is alone and finds its address itself, and
    /// writes the address into the member table. Returns the address if this call opened it.
    ///
    /// # Errors
    /// When the address cannot be listened on, or the cluster does not take the change.
    pub(crate) async fn open_peer_port(&self) -> Result<Option<SocketAddr>, Status> {
        let view = self.node.members.newest_view();
        // If the node has other members and is still on loopback, so are they.
        if self.node.config.find_address.is_none() || view.members.len() > 1 {
            return Ok(None);
        }
        let opened = self.node.peer_port.open().await.map_err(|error| {
            Status::failed_precondition(format!(
                "{error}. Restart this node with --listen-peer HOST:PORT"
            ))
        })?;
        let wanted = self.description(self.failure_domain(), false);
        let mut rows = view.members.values();
        if rows.all(|row| row.peer_addresses == wanted.peer_addresses) {
            return Ok(opened);
        }
        // A node that has just started may not lead yet.
        let deadline = runtime::now() + self.node.replica.timing().request_timeout();
        loop {
            match self.describe(wanted.clone()).await {
                Err(_) if runtime::now() < deadline => runtime::sleep(LOOK_AGAIN).await,
                outcome => return outcome.map(|()| opened),
            }
        }
    }

    /// Takes this node out of the cluster and returns when it is out. Leadership and role go to
    /// others first.
    ///
    /// # Errors
    /// When this node is the only member, or the removal does not finish in time. A repeated call
    /// continues the removal.
    pub(crate) async fn leave(&self) -> Result<Done, Status> {
        let name = self.node.config.name.clone();
        if self.node.members.view().members.len() == 1 {
            return Err(Status::failed_precondition(
                "this node is the only member: it holds the only copy of the data. Let another join first, or stop this one and keep its directory",
            ));
        }
        self.describe(self.description(self.failure_domain(), true))
            .await?;
        match runtime::timeout(REMOVAL, self.wait_until_removed()).await {
            Ok(()) => Ok(Done {
                text: format!("{name} has left the cluster"),
            }),
            Err(_) => Err(Status::unavailable(format!(
                "{name} is leaving, and the cluster is not done yet: `quorate status` says what it waits for"
            ))),
        }
    }

    /// Completes when this node has been removed from its cluster.
    pub(crate) async fn wait_until_removed(&self) {
        let me = self.node.identity().node;
        let removed = |view: &Arc<MemberView>| view.tombstones.contains_key(&me);
        let mut views = self.node.replica.peers().shared_view().subscribe();
        let mut was_removed = self.was_removed.subscribe();
        // An error would mean that a sender was dropped, but this node holds both.
        tokio::select! {
            biased;
            _ = views.wait_for(removed) => {}
            _ = was_removed.wait_for(|was_removed| *was_removed) => {}
        }
    }

    /// Notes a removal of which no member view can tell this node any more.
    pub(crate) fn note_removal(&self) {
        self.was_removed
            .send_if_modified(|known| !std::mem::replace(known, true));
    }

    /// Changes this node's row of the member table, through the leader.
    ///
    /// # Errors
    /// When no leader is known, or the leader rejects the description.
    pub(crate) async fn describe(&self, description: Description) -> Result<(), Status> {
        match self.node.leader.decider()? {
            Decider::Here => {
                let me = self.node.identity().node;
                self.describe_here(me, description).await
            }
            Decider::There(mut leader) => {
                let request = self.node.in_time(description);
                leader.describe(request).await.map(drop)
            }
        }
    }

    /// As the leader: changes the row of `node` to what the node says of itself.
    pub(crate) async fn describe_here(
        &self,
        node: NodeId,
        description: Description,
    ) -> Result<(), Status> {
        check(&description).map_err(Status::invalid_argument)?;
        let view = self.node.members.newest_view();
        if let Some(row) = view.members.get(&node).filter(|row| row.spare_only) {
            let wanted = described(row.clone(), description.clone());
            if wanted == *row {
                return Ok(());
            }
            if wanted.leaving == row.leaving && !self.may_change_now(node, &view) {
                return Err(Status::resource_exhausted(
                    "this node has changed its addresses or failure domain too often: try again in a minute",
                ));
            }
        }
        self.change_row(node, |row| described(row, description))
            .await
    }

    /// Counts a change of a spare-only member. Returns whether it is within the allowed rate.
    fn may_change_now(&self, node: NodeId, view: &MemberView) -> bool {
        let ((burst, span), now) = (SPARE_ONLY_CHANGES, runtime::now());
        let mut gates = self.gates.lock();
        gates.retain(|node, _| view.members.contains_key(node));
        let gate = gates
            .entry(node)
            .or_insert_with(|| TokenBucket::new(burst, span, now));
        gate.pass(now)
    }

    /// Reads a row of the member table, changes it and writes it back, with no other change of this
    /// leader's in between.
    pub(crate) async fn change_row(
        &self,
        node: NodeId,
        change: impl FnOnce(Member) -> Member,
    ) -> Result<(), Status> {
        let _one_at_a_time = self.row_changes.lock().await;
        let view = self.node.members.newest_view();
        let row = view.members.get(&node).cloned();
        let row = row.ok_or_else(|| Status::failed_precondition("not a member"))?;
        let changed = change(row.clone());
        // Many calls of a spare-only member may have waited for the lock.
        if row.spare_only && (row.leaving || changed == row) {
            return Ok(());
        }
        let update = MemberUpdate {
            member: Some(changed),
        };
        let accepted = propose(&self.node.replica, Body::MemberUpdate(update)).await;
        accepted.map(drop).map_err(|error| match error {
            InviteError::Rejected(_) => Status::failed_precondition(error.to_string()),
            _ => Status::unavailable(error.to_string()),
        })
    }

    /// Removes a member, through the leader.
    ///
    /// # Errors
    /// When there is no such member, when the member does not respond and the removal is not
    /// forced, or when the cluster would lose its quorum.
    pub(crate) async fn remove(&self, request: RemoveNodeRequest) -> Result<Done, Status> {
        self.node.refuse_as_spare()?;
        match self.node.leader.decider()? {
            Decider::Here => self.remove_here(request).await,
            Decider::There(mut leader) => {
                let mut request = self.node.in_time(request);
                let timeout = REMOVAL + self.node.replica.timing().request_timeout();
                request.set_timeout(timeout);
                Ok(leader.remove(request).await?.into_inner())
            }
        }
    }

    /// Removes the member `name`, so that another node can take that name.
    ///
    /// # Errors
    /// When the member still responds, and as for [`Self::remove`].
    pub(crate) async fn remove_lost(&self, name: &str) -> Result<Done, Status> {
        let (view, peers) = (self.node.members.view(), self.node.replica.peers());
        if let Some(row) = find(name, view.members.values()) {
            let (node, timeout) = (NodeId(row.id), self.node.replica.timing().request_timeout());
            if row.name != name {
                return Err(Status::invalid_argument(format!(
                    "give the member's name, {}",
                    row.name
                )));
            }
            if node == self.node.identity().node || peers.report(node, timeout).await.is_some() {
                return Err(Status::failed_precondition(format!(
                    "{name} still runs, and mends damaged data by itself. To replace it all the same, stop it, and repeat this command on another member"
                )));
            }
        }
        self.remove(RemoveNodeRequest {
            node: name.to_owned(),
            force: true,
            strict: false,
        })
        .await
    }

    /// As the leader: marks the member as leaving and waits until it is removed. The planner
    /// demotes the member one safe step at a time.
    pub(crate) async fn remove_here(&self, request: RemoveNodeRequest) -> Result<Done, Status> {
        let view = self.node.members.newest_view();
        let typed = request.node.as_str();
        let Some(row) = find(typed, view.members.values()) else {
            let id = u64::from_str_radix(typed, 16).unwrap_or(0);
            let mut removed = view.tombstones.values();
            return match removed.find(|old| old.name == typed || old.id == id) {
                Some(old) => Ok(Done {
                    text: format!("{typed} was removed before{}", still_valid(&view, old.id)),
                }),
                None => Err(Status::not_found(format!("no member is called {typed:?}"))),
            };
        };
        if view.members.len() == 1 {
            return Err(Status::failed_precondition(
                "it is the only member: it holds the only copy of the data",
            ));
        }
        let node = NodeId(row.id);
        let status = self.status_with(node).await?;
        let responds = status
            .nodes
            .iter()
            .any(|seen| seen.id == node.to_string() && seen.contact == "responding");
        if !responds && !request.force {
            return Err(Status::failed_precondition(format!(
                "{} does not answer. If it will never come back, remove it with --force. Keep its data directory until another machine has taken its place",
                row.name
            )));
        }
        if request.strict && !keeps_quorum(&status, &node.to_string()) {
            return Err(Status::unavailable(
                "too few of the other voters respond for a quorum",
            ));
        }
        if !row.leaving {
            self.change_row(node, |row| Member {
                leaving: true,
                ..row
            })
            .await?;
        }
        self.wait_removed(node, &row.name).await
    }

    /// Waits for a status that has this member. An election or a join shows one round later.
    async fn status_with(&self, node: NodeId) -> Result<Arc<membership::Status>, Status> {
        let id = node.to_string();
        let assessed = async {
            loop {
                match self.status.latest() {
                    Some(status) if status.nodes.iter().any(|seen| seen.id == id) => return status,
                    _ => runtime::sleep(LOOK_AGAIN).await,
                }
            }
        };
        let waited = runtime::timeout(self.node.replica.timing().request_timeout(), assessed).await;
        waited.map_err(|_| Status::unavailable("the leader is changing: try again"))
    }

    async fn wait_removed(&self, node: NodeId, name: &str) -> Result<Done, Status> {
        let removed = async {
            while !self.node.members.view().tombstones.contains_key(&node) {
                runtime::sleep(LOOK_AGAIN).await;
            }
        };
        match runtime::timeout(REMOVAL, removed).await {
            Ok(()) => Ok(Done {
                text: format!(
                    "{name} is removed: the members refuse its own key{}",
                    still_valid(&self.node.members.view(), node.0)
                ),
            }),
            Err(_) => {
                let status = self.status.latest();
                let waits = status.map_or_else(
                    || "a new leader".to_owned(),
                    |status| status.planner_says.clone(),
                );
                Err(Status::unavailable(format!(
                    "{name} is leaving; the cluster waits for: {waits}. Ask again to go on waiting"
                )))
            }
        }
    }
}

/// A row with what its member says of itself. No client is sent to a spare-only member.
fn described(row: Member, description: Description) -> Member {
    Member {
        peer_addresses: description.peer_addresses,
        client_addresses: match row.spare_only {
            true => Vec::new(),
            false => description.client_addresses,
        },
        failure_domain: description.failure_domain,
        feature_level: description.feature_level,
        leaving: row.leaving || description.leaving,
        ..row
    }
}

/// The warning for the removal of a node that has held the signing key. Empty for other nodes.
fn still_valid(view: &MemberView, node: u64) -> &'static str {
    match view.keys.holders.contains(&node) {
        true => {
            ". But it has held the cluster's signing key, which stays valid: whoever has its disk can issue \
             certificates for any client, root included, and for members. Unless the disk is in safe hands, \
             run `quorate rotate-ca --now`"
        }
        false => "",
    }
}

/// Whether the voters that respond are a quorum without this member.
fn keeps_quorum(status: &membership::Status, id: &str) -> bool {
    let voters = status
        .nodes
        .iter()
        .filter(|node| node.role == Role::Voter && node.id != id);
    let responding = voters
        .clone()
        .filter(|node| node.contact == "responding")
        .count();
    responding > voters.count() / 2
}

fn find<'a>(
    typed: &str,
    mut members: impl Iterator<Item = &'a Member> + Clone,
) -> Option<&'a Member> {
    let id = u64::from_str_radix(typed, 16).ok();
    let by_name = members.clone().find(|row| row.name == typed);
    by_name.or_else(|| members.find(|row| Some(row.id) == id))
}

fn check(description: &Description) -> Result<(), &'static str> {
    let texts = || {
        description
            .peer_addresses
            .iter()
            .chain(&description.client_addresses)
    };
    if texts().count() > MOST_ADDRESSES {
        return Err("a node has 16 addresses at most");
    }
    if !texts().all(|address| may_be_claimed(address)) {
        return Err("an address cannot be used");
    }
    let mut all = texts().chain([&description.failure_domain]);
    if all.any(|text| text.len() > LONGEST || text.chars().any(char::is_control)) {
        return Err("an address or a failure domain is too long, or cannot be printed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ClusterId;
    use crate::tls::name::node_dns;

    #[test]
    fn a_member_is_found_by_name_before_it_is_found_by_id() {
        let member = |id, name: &str| Member {
            id,
            name: name.to_owned(),
            ..Member::default()
        };
        let members = [member(0xa, "b"), member(0xb, "c")];
        let found = |typed| find(typed, members.iter()).map(|row| row.id);
        assert_eq!(found("b"), Some(0xa));
        assert_eq!(found("c"), Some(0xb));
        assert_eq!(found("a"), Some(0xa));
        assert_eq!(found("d"), None);
    }

    #[test]
    fn senseless_descriptions_are_refused() {
        let fine = Description::default();
        assert_eq!(check(&fine), Ok(()));
        let long = Description {
            failure_domain: "x".repeat(LONGEST + 1),
            ..Description::default()
        };
        let many = Description {
            peer_addresses: vec!["a:1".to_owned(); MOST_ADDRESSES + 1],
            ..Description::default()
        };
        assert!(check(&long).is_err() && check(&many).is_err());
        let with = |address: &str| Description {
            client_addresses: vec![address.to_owned()],
            ..Description::default()
        };
        assert_eq!(check(&with("https://node-2.lan:2379")), Ok(()));
        // The member's certificate would be valid for the name of another node.
        let victim = node_dns(ClusterId(1), NodeId(1));
        assert!(check(&with(&format!("{victim}:1"))).is_err());
        assert!(check(&with("nowhere")).is_err());
    }
}
