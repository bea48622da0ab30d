//! Brings this node's row of the member table up to date after a start: its addresses may have
//! changed since it last ran.

use std::sync::Arc;

use tonic::Code;

use super::known_members::KnownMembers;
use super::leader_search::LeaderSearch;
use crate::node::lasting_failure::LastingFailure;
use crate::node::members::certificates::Certificates;
use crate::node::members::member_changes::MemberChanges;
use crate::proto::join::Description;
use crate::proto::store::Member;
use crate::raft::replica::Replica;
use crate::runtime;

/// Announces what this node is configured to be, until the member table says the same.
pub(crate) struct Announcer {
    pub(crate) replica: Arc<Replica>,
    pub(crate) members: Arc<KnownMembers>,
    pub(crate) changes: Arc<MemberChanges>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) search: Arc<LeaderSearch>,
}

impl Announcer {
    pub(crate) async fn run(self) {
        // The certificate names the hosts under which clients reach this node.
        let mut certificate_is_old = false;
        let mut failure = LastingFailure::default();
        loop {
            let view = self.members.view();
            let Some(row) = view.members.get(&self.replica.peers().identity().node) else {
                runtime::sleep(self.replica.timing().request_timeout()).await;
                continue;
            };
            let failure_domain = self.changes.failure_domain();
            let wanted = self.changes.description(failure_domain, row.leaving);
            let is_announced = is_announced(&wanted, row);
            if is_announced && !certificate_is_old || runtime::planted!("bug/address.not-announced")
            {
                return;
            }
            if !is_announced {
                let moved = wanted.client_addresses != row.client_addresses;
                if wanted.peer_addresses != row.peer_addresses {
                    // The leader cannot reach this node, and has to before it can lead it.
                    self.search.exchange_addresses().await;
                }
                match self.changes.describe(wanted).await {
                    Ok(()) => certificate_is_old |= moved,
                    // Only another configuration of this node can change that.
                    Err(status) if status.code() == Code::InvalidArgument => {
                        return tracing::warn!(
                            status = status.message(),
                            "the cluster does not take what this node says of itself"
                        );
                    }
                    Err(status) => {
                        tracing::debug!(
                            status = status.message(),
                            "the member table could not be brought up to date; it is tried again"
                        );
                        self.search.ask_who_leads().await;
                    }
                }
            }
            if certificate_is_old {
                match self.certificates.renew().await {
                    Ok(()) => {
                        certificate_is_old = false;
                        if failure.ends() {
                            tracing::info!("the certificate names the new addresses");
                        }
                    }
                    Err(error) => {
                        if failure.begins(&error) {
                            tracing::warn!(error, "the certificate still names the old addresses");
                        }
                    }
                }
            }
            runtime::sleep(self.replica.timing().heartbeat() * 10).await;
        }
    }
}

fn is_announced(wanted: &Description, row: &Member) -> bool {
    row.peer_addresses == wanted.peer_addresses
        && row.client_addresses == wanted.client_addresses
        && row.failure_domain == wanted.failure_domain
        && row.feature_level == wanted.feature_level
}
