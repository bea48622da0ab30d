//! Tells a restarted member from a second copy of it.
//!
//! A cloned disk gives two processes one key and one vote. So each start draws a number, its
//! *incarnation*, and names it in its calls. A node that sees a new number asks the member at the
//! address that it knows. If another incarnation responds there, the caller is a second copy and is
//! refused. Silence admits the caller, because a member may have moved.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tonic::{Code, Status};

use crate::ids::NodeId;
use crate::proto::peer::{IdentifyRequest, IdentifyResponse};
use crate::raft::rpc::peers::{Peers, with_timeout};
use crate::runtime::{self, Instant};

/// How long `status` tells of a second copy that has ended.
const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// The incarnations of this node and of its peers.
#[derive(Default)]
pub struct Incarnations {
    own: OnceLock<u64>,
    peers: Mutex<BTreeMap<NodeId, Known>>,
    /// The voter that has refused this node as a second copy.
    refused_by: Mutex<Option<NodeId>>,
}

/// What is known of one peer.
#[derive(Clone, Default)]
struct Known {
    admitted: Option<u64>,
    /// Held while the peer is asked, so that its calls cause one question at a time.
    asking: Arc<tokio::sync::Mutex<()>>,
    /// When and at which address a second copy has ended.
    copy: Option<(Instant, String)>,
}

/// When a call waits until the caller's incarnation is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// If another incarnation is admitted. An election must not wait for a first contact.
    IfChanged,
    /// Unless this incarnation is admitted.
    IfNew,
    /// In any case: the call changes the member's address or its log.
    Always,
}

impl Check {
    /// Whether a call of the incarnation `caller` waits, while `admitted` is the known one.
    #[must_use]
    pub fn waits(self, admitted: Option<u64>, caller: u64) -> bool {
        match self {
            Self::IfChanged => admitted.is_some_and(|it| it != caller),
            Self::IfNew => admitted != Some(caller),
            Self::Always => true,
        }
    }
}

impl Incarnations {
    /// The incarnation of this node.
    #[must_use]
    pub fn own(&self) -> u64 {
        *self.own.get_or_init(|| {
            let mut bytes = [0; 8];
            runtime::secret(&mut bytes);
            u64::from_le_bytes(bytes).max(1)
        })
    }

    /// The address that a second copy of `node` has named, if one has ended lately.
    #[must_use]
    pub fn copy_of(&self, node: NodeId) -> Option<String> {
        let (at, address) = self.known(node).copy?;
        (runtime::now() - at < SHOWN_FOR).then_some(address)
    }

    /// Takes the voter that has refused this node since the last call.
    pub fn take_refusal(&self) -> Option<NodeId> {
        self.refused_by.lock().take()
    }

    /// Admits this incarnation of `node`, and no other one.
    pub(in crate::raft) fn admit(&self, node: NodeId, incarnation: u64) {
        self.peers.lock().entry(node).or_default().admitted = Some(incarnation);
    }

    pub(in crate::raft) fn retain(&self, is_member: impl Fn(&NodeId) -> bool) {
        self.peers.lock().retain(|node, _| is_member(node));
    }

    /// Responds to the question of `node`, and notes if that process ends as a second copy.
    pub(in crate::raft) fn respond(
        &self,
        node: NodeId,
        request: &IdentifyRequest,
    ) -> IdentifyResponse {
        if !request.ends_at.is_empty() {
            let address = request
                .ends_at
                .chars()
                .filter(char::is_ascii_graphic)
                .take(255);
            self.peers.lock().entry(node).or_default().copy =
                Some((runtime::now(), address.collect()));
        }
        IdentifyResponse {
            incarnation: self.own(),
        }
    }

    fn known(&self, node: NodeId) -> Known {
        self.peers.lock().entry(node).or_default().clone()
    }
}

impl Peers {
    /// Checks that a call of `node` comes from the only running incarnation of that member. A
    /// `caller` of 0 names no incarnation, and passes.
    ///
    /// # Errors
    /// With the code `AlreadyExists`, when another incarnation responds.
    pub async fn check_incarnation(
        self: &Arc<Self>,
        node: NodeId,
        caller: u64,
        check: Check,
    ) -> Result<(), Status> {
        let known = self.incarnations().known(node);
        if caller == 0 || !check.waits(known.admitted, caller) {
            if caller != 0
                && known.admitted.is_none()
                && let Ok(turn) = known.asking.try_lock_owned()
            {
                drop(self.settle(node, caller, turn));
            }
            return Ok(());
        }
        let turn = known.asking.lock_owned().await;
        if !check.waits(self.incarnations().known(node).admitted, caller) {
            return Ok(());
        }
        match self.settle(node, caller, turn).await {
            Ok(running) if running == caller => Ok(()),
            Ok(_) => Err(Status::already_exists("another copy of this member runs")),
            Err(_) => Err(Status::unavailable("this node stops")),
        }
    }

    /// Admits the incarnation of `node` that responds, or else `caller`. The task goes on when the
    /// caller gives up, so that the next call finds the result.
    fn settle(
        self: &Arc<Self>,
        node: NodeId,
        caller: u64,
        turn: tokio::sync::OwnedMutexGuard<()>,
    ) -> runtime::Task<u64> {
        let peers = Arc::clone(self);
        runtime::spawn(async move {
            let running = peers.identify(node, String::new()).await.unwrap_or(caller);
            peers.incarnations().admit(node, running);
            drop(turn);
            running
        })
    }

    async fn identify(&self, node: NodeId, ends_at: String) -> Option<u64> {
        let limit = self.pace().timing_to(node).election().1 * 2;
        let request = IdentifyRequest {
            route: Some(self.route(node)),
            ends_at,
        };
        let mut client = self.client(node);
        let response = runtime::timeout(limit, client.identify(with_timeout(request, limit))).await;
        Some(response.ok()?.ok()?.get_ref().incarnation)
    }

    /// Notes the error of a call to `node`, if a voter has refused this node as a second copy.
    pub fn note_refusal(&self, node: NodeId, error: &Status) {
        if error.code() == Code::AlreadyExists && self.view().voters().contains(&node) {
            *self.incarnations().refused_by.lock() = Some(node);
        }
    }

    /// Tells the members that hold data that this second copy at `address` ends. A refusal alone
    /// proves nothing to them: it may have hit a late message of a dead process.
    pub async fn announce_end_of_copy(&self, address: &str) {
        let holders = self.view().holders(self.identity().node).into_iter();
        join_all(holders.map(|node| self.identify(node, address.to_owned()))).await;
    }
}
