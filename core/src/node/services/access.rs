//! Authorization at the peers' port, by the table of [`paths`].
//!
//! A connection on which a member forwards requests reaches only the etcd API, whatever the
//! member's role is. That check does not read the table, so a wrong row lends no identity.
//!
//! A node that is behind may not know a leader yet, or may have it as a spare in its old member
//! view. The leader's certificate then proves that it may lead (`tls/peer.rs`). It may make the
//! calls of [`Rank::Leader`], which bring the missing entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Status;

use crate::ids::NodeId;
use crate::membership::{MemberView, SharedView};
use crate::node::clients::index_stamps::{self, HighestIndex};
use crate::paths::{self, Callers, Rank};
use crate::proto::store::Role;
use crate::runtime::BoxFuture;
use crate::tls::PeerIdentity;
use crate::tls::handshake::{Peer, Purpose};
use crate::tls::peer::{PeerRefusal, Standing, judge, judge_api_client, may_lead};
use crate::transport::grpc::{self, Service};
use crate::transport::{
    Connection, Handler, JOIN_MESSAGE_BYTES, Limits, OWN_SERVICES, PEER_MESSAGE_BYTES, Request,
    Response, forwarded_index, handle_forwarded,
};

/// The largest message of a spare-only member, which sends only addresses and certificate requests.
/// A decoded message may take twenty times its size, and gzip makes a large one cheap to send.
const SPARE_ONLY_MESSAGE_BYTES: usize = 256 << 10;

/// Checks by the member view whether a node may call `path`.
///
/// # Errors
/// The reason why it may not.
fn authorize(view: &MemberView, peer: &PeerIdentity, path: &str) -> Result<(), Status> {
    let rank = match paths::callers(path) {
        Some(Callers::Nodes(rank)) => rank,
        Some(Callers::Metrics | Callers::Strangers) => return Err(grpc::unknown_method(path)),
        // The etcd API knows its JSON paths, and refuses unknown ones in their own protocol.
        Some(Callers::Api(..) | Callers::Page) | None if !path.starts_with(OWN_SERVICES) => {
            return judge_api_client(view, peer).map_err(not_forwarded);
        }
        _ => return Err(grpc::unknown_method(path)),
    };
    let standing = judge(view, peer).map_err(denied)?;
    let row = view.members.get(&peer.node);
    let is_trusted = row.is_some_and(|row| !row.spare_only);
    let is_allowed = match rank {
        Rank::Member => standing == Standing::Member,
        Rank::MemberOrLeader => standing == Standing::Member || may_lead(view, peer),
        Rank::Trusted => is_trusted,
        Rank::Newcomer => is_trusted || standing == Standing::AheadOfUs,
        Rank::Holder => row.is_some_and(|row| row.role != i32::from(Role::Spare)),
        Rank::Leader => may_lead(view, peer),
    };
    if is_allowed {
        Ok(())
    } else {
        Err(denied(format!(
            "node {} may not call {path}: its role does not allow it, or is not known here yet",
            peer.node
        )))
    }
}

/// The error for the client of a node that may not forward. The client's own rights are not in
/// question, and another node can serve it. Only a spare-only member never serves a client.
fn not_forwarded(refusal: PeerRefusal) -> Status {
    match refusal {
        PeerRefusal::SpareOnly(_) => denied(refusal),
        _ => Status::unavailable(format!(
            "etcdserver: the request cannot be forwarded: {refusal}"
        )),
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
    highest_index: HighestIndex,
    /// Called with the path of each authorized call of a member.
    accepted: fn(NodeId, &str),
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
        accepted: fn(NodeId, &str),
    ) -> Self {
        Self {
            view,
            services,
            etcd,
            highest_index: Arc::new(|| 0),
            accepted,
            budgets: Mutex::default(),
        }
    }

    /// Lets responses to spares name the log index that `highest_index` returns.
    pub(crate) fn with_index(self, highest_index: HighestIndex) -> Self {
        Self {
            highest_index,
            ..self
        }
    }

    /// Serves a request of another member's client.
    async fn serve_forwarded(&self, connection: &Connection, request: Request) -> Response {
        let keeps_index = forwarded_index(request.headers()).is_some();
        let response = handle_forwarded(Arc::clone(&self.etcd), connection, request).await;
        match keeps_index {
            true => index_stamps::stamp(response, Arc::clone(&self.highest_index)),
            false => response,
        }
    }

    /// The budget that all connections of `node` share.
    fn budget(&self, node: NodeId) -> Arc<Limits> {
        let mut budgets = self.budgets.lock();
        if let Some(budget) = budgets.get(&node) {
            return Arc::clone(budget);
        }
        // An unused budget equals a new one.
        budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        let view = self.view.get();
        let is_spare_only = view.members.get(&node).is_some_and(|row| row.spare_only);
        let budget = Limits::of_one_caller(match is_spare_only {
            true => SPARE_ONLY_MESSAGE_BYTES,
            false => PEER_MESSAGE_BYTES,
        });
        Arc::clone(budgets.entry(node).or_insert(budget))
    }

    async fn route(self: Arc<Self>, connection: Arc<Connection>, request: Request) -> Response {
        let node = match &connection.peer {
            Peer::Stranger { .. } => {
                let path = request.uri().path();
                if paths::callers(path) != Some(Callers::Strangers) {
                    return grpc::unknown_method(path).into_http();
                }
                // The listener limits the number of calls of strangers.
                let limits = Limits::of_one_caller(JOIN_MESSAGE_BYTES);
                return grpc::serve(&*self.services.join, limits, &connection, request).await;
            }
            Peer::Client { .. } => {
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
        (self.accepted)(node, request.uri().path());
        let service = match request.uri().path() {
            path if path.starts_with("/quorate.peer.") => &self.services.raft,
            path if path.starts_with(OWN_SERVICES) => &self.services.membership,
            _ => return self.serve_forwarded(&connection, request).await,
        };
        grpc::serve(&**service, self.budget(node), &connection, request).await
    }
}

impl Handler for AccessControl {
    fn note_listener_full(&self) {
        self.etcd.note_listener_full();
    }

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
    const RECALL: &str = "/quorate.peer.v1.Peer/Recall";
    const REPORT: &str = "/quorate.peer.v1.Peer/Report";
    const RELAY: &str = "/quorate.join.v1.Membership/Relay";

    /// The tests keep their own lists, so that a wrong row of the table fails them.
    const LEADER_CALLS: [&str; 7] = [
        "/quorate.peer.v1.Peer/Append",
        "/quorate.peer.v1.Peer/Vote",
        "/quorate.peer.v1.Peer/PreVote",
        "/quorate.peer.v1.Peer/InstallSnapshot",
        "/quorate.peer.v1.Peer/TransferLeader",
        SHOW,
        "/quorate.join.v1.Membership/HandOverSigner",
    ];
    const WORKER_CALLS: [&str; 9] = [
        "/quorate.peer.v1.Peer/Identify",
        REPORT,
        "/quorate.join.v1.Membership/Renew",
        "/quorate.join.v1.Membership/Status",
        "/quorate.join.v1.Membership/Describe",
        "/quorate.join.v1.Membership/Probe",
        "/quorate.join.v1.Membership/Enroll",
        "/quorate.join.v1.Membership/Certify",
        "/quorate.join.v1.Membership/Programs",
    ];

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
        let mut calls = WORKER_CALLS.iter().chain(&[RECALL, RELAY]);
        assert!(calls.all(|path| is_open(&view, 0, path)));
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
        for (path, _) in paths::PATHS {
            assert_eq!(
                is_open(&view, 0, path),
                WORKER_CALLS.contains(path),
                "{path}"
            );
        }
    }

    #[test]
    fn the_client_of_a_node_that_is_not_known_here_may_try_elsewhere() {
        let mut forgotten = behind();
        forgotten.index = LogIndex(10);
        for view in [behind(), forgotten] {
            let refused = authorize(&view, &peer(0), PUT).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::Unavailable);
        }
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
        let calls = LEADER_CALLS.into_iter().chain(WORKER_CALLS);
        for path in calls.chain([PROPOSE, REMOVE, RECALL, RELAY, PUT]) {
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
        let access = AccessControl::new(view, services, Arc::new(Unused), |_, _| ());
        let budget = access.budget(NodeId(1));
        assert!(Arc::ptr_eq(&budget, &access.budget(NodeId(1))));
        drop(access.budget(NodeId(2)));
        drop(access.budget(NodeId(3)));
        let kept = access.budgets.lock();
        assert_eq!(kept.keys().collect::<Vec<_>>(), [&NodeId(1), &NodeId(3)]);
    }
}
