//! The leader's status requests to the members.
//!
//! Each request is a task of its own. A distant or slow member thus responds in a later round of
//! the planner, and delays neither the planner nor the reports of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;

use super::status_board::StatusBoard;
use crate::ids::NodeId;
use crate::membership::health::SaidOfLog;
use crate::membership::status::{NodeReport, SqlStatus};
use crate::node::discovery::known_members::KnownMembers;
use crate::proto::peer::{RepairReport, ReportResponse};
use crate::raft::replica::Replica;
use crate::raft::timing::config::LONGEST_ROUND_TRIP;
use crate::runtime::{self, Task};
use crate::storage::repairs::MOST_ONLY_COPIES;

/// The most characters of a text in a report.
const LONGEST_TEXT: usize = 1000;

/// A status request to one member.
pub(super) struct Inquiry {
    pub(super) replica: Arc<Replica>,
    pub(super) members: Arc<KnownMembers>,
    pub(super) status: Arc<StatusBoard>,
    pub(super) node: NodeId,
    /// Whether the member is in Raft's membership.
    pub(super) receives_log: bool,
    /// The log index that the member's view has to reach.
    pub(super) news_of: u64,
}

/// What an [`Inquiry`] has found.
pub(super) struct MemberResponse {
    /// The log index of the member's view. `None` if the member names another leader, or has just
    /// been sent a view.
    pub(super) informed: Option<u64>,
    pub(super) said_of_log: SaidOfLog,
    pub(super) holds_signer: bool,
    pub(super) report: NodeReport,
}

impl Inquiry {
    /// Gets the member's report, and sends it the member view if it needs that.
    async fn run(self) -> Option<MemberResponse> {
        let (peers, node) = (self.replica.peers(), self.node);
        let me = peers.identity().node;
        let report = match (node == me, self.receives_log) {
            (true, _) => self.status.report().await.ok()?,
            (false, true) => peers.report(node, LONGEST_ROUND_TRIP).await?,
            (false, false) => peers.measured_report(node).await?,
        };
        // A member that receives the log learns the member view from it, with three exceptions. A
        // standby may not have begun its log yet. A member may have been made a spare by an entry
        // that it no longer receives. A member's rollback check may wait for former voters that are
        // gone.
        let uninformed = !self.receives_log || report.last.is_none() || report.compares_memory;
        let mut response = MemberResponse {
            informed: (report.leader == me.0).then_some(report.view_index),
            said_of_log: SaidOfLog {
                as_of: report.view_index,
                holds_log: report.holds_log,
            },
            holds_signer: report.holds_signer,
            report: self.told(&report),
        };
        if node != me && uninformed && response.informed.is_none_or(|index| index < self.news_of) {
            match self.members.show_view(node).await {
                // A member ignores a view that is not newer than its own, which may name another
                // leader. So only its next report shows that it knows this one.
                Ok(said) => (response.informed, response.said_of_log) = (None, said),
                Err(error) => {
                    tracing::debug!(%node, error, "a spare could not be shown the members");
                }
            }
        }
        Some(response)
    }

    /// A report that has just arrived, as the status shows it.
    fn told(&self, report: &ReportResponse) -> NodeReport {
        let signed = |time: u64| i64::try_from(time).unwrap_or(i64::MAX);
        let millis = |time: Duration| (time.as_secs_f64() * 1e6).round() / 1e3;
        let pace = self.replica.peers().pace();
        // Every state has at least revision 1.
        let has_state = report.revision > 0;
        let repair = report.repair.clone().unwrap_or_default();
        NodeReport {
            repair: RepairReport {
                recent: printable(&repair.recent),
                only_copies: repair
                    .only_copies
                    .iter()
                    .take(MOST_ONLY_COPIES)
                    .map(|it| printable(it))
                    .collect(),
                ..repair
            },
            second_copy: self.replica.peers().incarnations().copy_of(self.node),
            version: Some(printable(&report.version)),
            problem: (!report.problem.is_empty()).then(|| printable(&report.problem)),
            disk_full: Some(report.disk_full),
            dropped_batch: report.dropped_batch,
            // A node that has synced nothing yet reports zero.
            sync_ms: Some(report.last_sync_micros)
                .filter(|micros| *micros > 0)
                .map(|micros| millis(Duration::from_micros(micros))),
            round_trip_ms: pace.round_trip(self.node).map(millis),
            heartbeat_ms: Some(millis(pace.timing_to(self.node).heartbeat())),
            clock_ahead_ms: Some(signed(report.wall_ms) - signed(runtime::wall().millis())),
            clock_floor: (report.clock_floor_ms > 0)
                .then(|| runtime::WallTime::from_millis(report.clock_floor_ms)),
            // A node that cannot read its own certificate reports zero.
            certificate_expires_ms: Some(report.certificate_expires_ms).filter(|at| *at > 0),
            cert_file_expires_ms: Some(report.cert_file_expires_ms).filter(|at| *at > 0),
            revision: has_state.then_some(report.revision),
            compacted_revision: has_state.then_some(report.compacted),
            database_bytes: has_state.then_some(report.database_bytes),
            bytes_in_use: has_state.then_some(report.database_bytes_in_use),
            sql: report.sql.and_then(SqlStatus::of),
            lacks_raft: report.holds_log && report.term == 0,
            received: Some(runtime::wall()),
            other_aims: Some(printable(&report.aims))
                .filter(|said| !said.is_empty() && said != self.status.aims()),
        }
    }
}

/// A member's text, cut and without control characters. It reaches the operator's terminal, and a
/// long one would make the status too large to be sent.
fn printable(text: &str) -> String {
    let letters = text.chars().take(LONGEST_TEXT);
    let letters = letters.map(|letter| if letter.is_control() { ' ' } else { letter });
    letters.collect()
}

/// The task of an [`Inquiry`], which ends when this is dropped.
struct InFlight(Task<Option<MemberResponse>>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The status requests in flight, at most one for each member.
#[derive(Default)]
pub(super) struct MemberReports {
    in_flight: BTreeMap<NodeId, InFlight>,
    /// The members that were asked since the last [`collect`](Self::collect).
    new: Vec<NodeId>,
}

impl MemberReports {
    /// Sends a request.
    pub(super) fn start(&mut self, inquiry: Inquiry) {
        let node = inquiry.node;
        let task = runtime::spawn(Box::pin(inquiry.run()));
        self.in_flight.insert(node, InFlight(task));
        self.new.push(node);
    }

    /// Whether a request to `node` is in flight.
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.in_flight.contains_key(&node)
    }

    /// Ends the request to `node`, whose response would be out of date.
    pub(super) fn cancel(&mut self, node: NodeId) {
        self.in_flight.remove(&node);
    }

    /// Ends the requests to all nodes for which `is_member` is false.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.in_flight.retain(|node, _| is_member(*node));
    }

    /// Takes the responses that have arrived. Waits up to `limit` for those to new requests.
    pub(super) async fn collect(&mut self, limit: Duration) -> Vec<(NodeId, MemberResponse)> {
        let (new, mut responses) = (std::mem::take(&mut self.new), Vec::new());
        let arrived = std::future::poll_fn(|context| {
            self.in_flight.retain(|node, InFlight(task)| {
                let Poll::Ready(ended) = task.poll_unpin(context) else {
                    return true;
                };
                responses.extend(ended.ok().flatten().map(|response| (*node, response)));
                false
            });
            match new.iter().any(|node| self.in_flight.contains_key(node)) {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }
        });
        let _the_rest_comes_later = runtime::timeout(limit, arrived).await;
        responses
    }
}
