//! Authorization at the peers' port: which caller may use which service.
//!
//! | caller | what it may call |
//! |---|---|
//! | a stranger | the join service |
//! | a spare | [`SPARE_CALLS`], and the etcd API to forward its clients' requests |
//! | a spare that joined with `--role spare` | [`SPARE_CALLS`] |
//! | a standby | everything but [`LEADER_CALLS`] |
//! | a voter | everything |
//!
//! A connection on which a member forwards requests reaches only the etcd API, whatever the
//! member's role is.
//!
//! A node that is behind may not know a leader yet, or may have it as a spare in its old member
//! view. The leader's certificate then proves that it may lead (`tls/peer.rs`). It may make
//! [`LEADER_CALLS`], which bring the missing entries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tonic::Status;

use crate::ids::NodeId;
use crate::membership::{MemberView, SharedView};
use crate::proto::store::Role;
use crate::runtime::BoxFuture;
use crate::tls::PeerIdentity;
use crate::tls::handshake::{Peer, Purpose};
use crate::tls::peer::{Standing, judge, judge_api_client, may_lead};
use crate::transport::grpc::{self, Service};
use crate::transport::{
    Connection, Handler, JOIN_MESSAGE_BYTES, Limits, OWN_SERVICES, PEER_MESSAGE_BYTES, Request,
    Response, handle_forwarded,
};

/// The calls of a candidate or leader. They change this node's log, its member view and its role.
const LEADER_CALLS: [&str; 7] = [
    "/quorate.peer.v1.Peer/Append",
    "/quorate.peer.v1.Peer/Vote",
    "/quorate.peer.v1.Peer/PreVote",
    "/quorate.peer.v1.Peer/InstallSnapshot",
    "/quorate.peer.v1.Peer/TransferLeader",
    "/quorate.join.v1.Membership/Show",
    "/quorate.join.v1.Membership/HandOverSigner",
];

/// A starting node asks its peers what they remember of it. It may also ask a node that does not
/// know it yet.
const RECALL: &str = "/quorate.peer.v1.Peer/Recall";

/// The leader asks a node for its state.
const REPORT: &str = "/quorate.peer.v1.Peer/Report";

/// The calls of our own services that a spare may make. They change nothing but its own row of the
/// member table.
const SPARE_CALLS: [&str; 7] = [
    "/quorate.join.v1.Membership/Relay",
    "/quorate.join.v1.Membership/Renew",
    "/quorate.join.v1.Membership/Status",
    "/quorate.join.v1.Membership/Describe",
    "/quorate.join.v1.Membership/Probe",
    RECALL,
    REPORT,
];

/// Checks by the member view whether a node may call `path`.
///
/// # Errors
/// The reason why it may not.
fn authorize(view: &MemberView, peer: &PeerIdentity, path: &str) -> Result<(), Status> {
    let standing = judge(view, peer).map_err(denied)?;
    if !path.starts_with(OWN_SERVICES) {
        return judge_api_client(view, peer).map_err(denied);
    }
    let role = view.members.get(&peer.node).map(|row| row.role);
    let by_role = match standing {
        Standing::AheadOfUs => path == RECALL,
        Standing::Member if role == Some(Role::Spare.into()) => SPARE_CALLS.contains(&path),
        Standing::Member => !LEADER_CALLS.contains(&path),
    };
    let as_leader = || (path == REPORT || LEADER_CALLS.contains(&path)) && may_lead(view, peer);
    if by_role || as_leader() {
        Ok(())
    } else {
        Err(denied(format!(
            "node {} may not call {path}: its role does not allow it, or is not known here yet",
            peer.node
        )))
    }
}

fn denied(why: impl std::fmt::Display) -> Status {
    Status::permission_denied(why.to_string())
}

/// Our own services at the peers' port.
pub struct Services {
    /// Raft, for members.
    pub raft: Box<dyn Service>,
    /// All other calls of members.
    pub membership: Box<dyn Service>,
    /// The only service for strangers.
    pub join: Box<dyn Service>,
}

/// Lets each caller at the peers' port reach the services that it may use.
pub struct AccessControl {
    view: SharedView,
    services: Services,
    etcd: Arc<dyn Handler>,
    /// Called for each authorized call of a member.
    accepted: fn(NodeId),
    /// The memory of each member's messages, over all its connections. A member that uses up its
    /// own budget takes nothing from the others.
    budgets: Mutex<BTreeMap<NodeId, Arc<Limits>>>,
}

impl AccessControl {
    /// Combines our own services with the etcd API for members that forward requests. `accepted`
    /// is called for each authorized call of a member.
    #[must_use]
    pub fn new(
        view: SharedView,
        services: Services,
        etcd: Arc<dyn Handler>,
        accepted: fn(NodeId),
    ) -> Self {
        Self {
            view,
            services,
            etcd,
            accepted,
            budgets: Mutex::default(),
        }
    }

    /// The budget that all connections of `node` share.
    fn budget(&self, node: NodeId) -> Arc<Limits> {
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(budget) = budgets.get(&node) {
            return Arc::clone(budget);
        }
        // An unused budget equals a new one.
        budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        let budget = Limits::of_one_caller(PEER_MESSAGE_BYTES);
        Arc::clone(budgets.entry(node).or_insert(budget))
    }

    async fn route(self: Arc<Self>, connection: Arc<Connection>, request: Request) -> Response {
        let node = match &connection.peer {
            Peer::Stranger { .. } => {
                // The listener limits the number of calls of strangers.
                let limits = Limits::of_one_caller(JOIN_MESSAGE_BYTES);
                return grpc::serve(&*self.services.join, limits, &connection, request).await;
            }
            Peer::Client { .. } | Peer::NodeAsClient(_) => {
                return denied("this port is not for clients").into_http();
            }
            Peer::Node { identity, purpose } => {
                let path = request.uri().path();
                if *purpose == Purpose::Forwarding && path.starts_with(OWN_SERVICES) {
                    return denied("a forwarded request reaches only the etcd API").into_http();
                }
                // Authorized at each call, because the member's role may have changed since the
                // handshake.
                if let Err(status) = authorize(&self.view.get(), identity, path) {
                    return status.into_http();
                }
                identity.node
            }
        };
        (self.accepted)(node);
        let service = match request.uri().path() {
            path if path.starts_with("/quorate.peer.") => &self.services.raft,
            path if path.starts_with(OWN_SERVICES) => &self.services.membership,
            _ => return handle_forwarded(Arc::clone(&self.etcd), &connection, request).await,
        };
        grpc::serve(&**service, self.budget(node), &connection, request).await
    }
}

impl Handler for AccessControl {
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        Box::pin(self.route(connection, request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, Epoch, LogIndex};
    use crate::proto::store::Member;
    use crate::tls::PrivateKey;
    use crate::tls::peer::stored_hash;

    const PUT: &str = "/etcdserverpb.KV/Put";
    const PROPOSE: &str = "/quorate.peer.v1.Peer/Propose";
    const REMOVE: &str = "/quorate.join.v1.Membership/Remove";
    const SHOW: &str = "/quorate.join.v1.Membership/Show";

    /// Node 2, admitted at index 3. Its certificate lets it vote from the index `votes` on.
    fn peer(votes: u64) -> PeerIdentity {
        PeerIdentity {
            cluster: ClusterId(1),
            epoch: Epoch(1),
            node: NodeId(2),
            admitted: LogIndex(3),
            votes: LogIndex(votes),
            key: PrivateKey::from_seed([1; 32]).public(),
        }
    }

    /// A view that has not applied the admission of node 2.
    fn behind() -> MemberView {
        MemberView::empty(ClusterId(1), Epoch(1), Vec::new())
    }

    /// A view of index 10 in which node 2 has this role.
    fn with_role(role: Role) -> MemberView {
        let member = Member {
            id: 2,
            role: role.into(),
            key_hash: stored_hash(peer(0).key.hash()),
            ..Member::default()
        };
        let mut view = behind();
        view.index = LogIndex(10);
        view.members.insert(NodeId(2), member);
        view
    }

    fn is_open(view: &MemberView, votes: u64, path: &str) -> bool {
        authorize(view, &peer(votes), path).is_ok()
    }

    #[test]
    fn a_spare_may_change_nothing_but_its_own_row() {
        let view = with_role(Role::Spare);
        assert!(is_open(&view, 0, PUT));
        assert!(SPARE_CALLS.iter().all(|path| is_open(&view, 0, path)));
        for closed in [
            PROPOSE,
            REMOVE,
            "/quorate.join.v1.Membership/IssueClientCertificate",
        ] {
            assert!(!is_open(&view, 0, closed), "{closed}");
        }
    }

    #[test]
    fn a_worker_may_not_use_the_etcd_api() {
        let mut view = with_role(Role::Spare);
        view.members.get_mut(&NodeId(2)).unwrap().spare_only = true;
        let refused = authorize(&view, &peer(0), PUT).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied);
        assert!(refused.message().contains("--role spare"), "{refused}");
        assert!(SPARE_CALLS.iter().all(|path| is_open(&view, 0, path)));
    }

    /// A node that has not applied a spare's admission, or knows it as a spare, must not follow it.
    #[test]
    fn a_node_that_was_never_promoted_cannot_lead() {
        let views = [behind(), with_role(Role::Spare), with_role(Role::Standby)];
        for (view, path) in views
            .iter()
            .flat_map(|view| LEADER_CALLS.map(|path| (view, path)))
        {
            assert!(!is_open(view, 0, path), "{path} at index {}", view.index);
        }
        assert!(is_open(&behind(), 0, RECALL));
        assert!(!is_open(&behind(), 0, PROPOSE));
        assert!(!is_open(&behind(), 0, PUT));
    }

    /// Without this, a node that was cut off would never learn of voters that were promoted
    /// meanwhile.
    #[test]
    fn a_leader_that_this_node_does_not_know_yet_may_lead_it() {
        for view in [behind(), with_role(Role::Spare), with_role(Role::Standby)] {
            let calls = LEADER_CALLS.iter().chain([&REPORT]);
            assert!(calls.clone().all(|path| is_open(&view, 11, path)));
        }
        for view in [behind(), with_role(Role::Spare)] {
            assert!(!is_open(&view, 11, REMOVE));
        }
    }

    #[test]
    fn a_demoted_voter_cannot_lead_nodes_that_have_applied_its_demotion() {
        assert!(is_open(&with_role(Role::Voter), 5, SHOW));
        assert!(!is_open(&with_role(Role::Spare), 5, SHOW));
        assert!(is_open(&with_role(Role::Voter), 0, SHOW));
    }

    #[test]
    fn a_voter_may_make_every_call() {
        let view = with_role(Role::Voter);
        let calls = LEADER_CALLS.into_iter().chain(SPARE_CALLS);
        for path in calls.chain([PROPOSE, REMOVE, PUT]) {
            assert!(is_open(&view, 0, path), "{path}");
        }
    }

    struct Unused;

    impl Service for Unused {
        fn call<'a>(&'a self, _: &'a str, _: &'a Peer, _: grpc::Call<'a>) -> grpc::Served<'a> {
            unreachable!("no call is made")
        }
    }

    impl Handler for Unused {
        fn handle(self: Arc<Self>, _: Arc<Connection>, _: Request) -> BoxFuture<'static, Response> {
            unreachable!("no call is made")
        }
    }

    #[test]
    fn all_connections_of_a_member_share_one_budget() {
        let services = Services {
            raft: Box::new(Unused),
            membership: Box::new(Unused),
            join: Box::new(Unused),
        };
        let view = SharedView::new(behind());
        let access = AccessControl::new(view, services, Arc::new(Unused), |_| ());
        let budget = access.budget(NodeId(1));
        assert!(Arc::ptr_eq(&budget, &access.budget(NodeId(1))));
        drop(access.budget(NodeId(2)));
        drop(access.budget(NodeId(3)));
        let kept = access.budgets.lock().unwrap();
        assert_eq!(kept.keys().collect::<Vec<_>>(), [&NodeId(1), &NodeId(3)]);
    }
}
