//! The status of the cluster as its leader computes it, and this node's own report for the leader.

use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::certificates::Certificates;
use super::role_transition::RoleTransition;
use super::signing_key::SigningKey;
use crate::ids::NodeId;
use crate::membership::Signer;
use crate::membership::findings::{self, Finding, LeaderFacts};
use crate::membership::rotation::KeyStatus;
use crate::membership::status::{Availability, NodeReport, Status};
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::admin::{AvailabilityCode, StatusReply, StatusRequest};
use crate::proto::peer::{KeyReport, ReportResponse};
use crate::runtime::BoxFuture;
use crate::runtime::{self, WallTime};
use crate::state::alarms;
use crate::tls::Validity;
use crate::transport::Shortages;

/// Gets the state of Kubernetes as JSON, within a bounded time. `None` if it does not run.
pub(crate) type AskKubernetes = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// The cluster's health as this node knows it, and the node's own report.
pub(crate) struct StatusBoard {
    node: Arc<NodeContext>,
    role: Arc<RoleTransition>,
    signing_key: Arc<SigningKey>,
    certificates: Arc<Certificates>,
    /// The members that a rotation of the CAs waits for, while this node leads.
    late: Mutex<Vec<NodeId>>,
    /// The cluster as this node sees it, while it leads.
    latest: Mutex<Option<Arc<Status>>>,
    /// This node's settings for the planner, as text.
    aims: String,
    /// The pools of this node.
    pub(crate) shortages: Shortages,
    /// Set on a node that runs Kubernetes, for the status page.
    pub(crate) kubernetes: OnceLock<AskKubernetes>,
    /// The command by which operators run this program, for the status page.
    pub(crate) command: OnceLock<String>,
}

impl StatusBoard {
    pub(crate) fn new(
        node: Arc<NodeContext>,
        role: Arc<RoleTransition>,
        signing_key: Arc<SigningKey>,
        certificates: Arc<Certificates>,
    ) -> Self {
        let beat = node.config.timing.heartbeat().as_millis();
        Self {
            aims: format!("{}, heartbeat {beat} ms", node.config.policy.aims()),
            node,
            role,
            signing_key,
            certificates,
            late: Mutex::default(),
            latest: Mutex::default(),
            shortages: Shortages::default(),
            kubernetes: OnceLock::new(),
            command: OnceLock::new(),
        }
    }

    /// The cluster as this node sees it. `None` unless it leads.
    pub(crate) fn latest(&self) -> Option<Arc<Status>> {
        self.latest.lock().clone()
    }

    /// What this node has mended from its peers, and has yet to mend.
    pub(crate) fn repairs(&self) -> crate::proto::peer::RepairReport {
        self.role.repair.report()
    }

    /// The latest status as a reply message. `None` unless this node leads.
    pub(crate) fn latest_reply(&self) -> Option<StatusReply> {
        let status = Status::clone(&*self.latest()?);
        let readers = self.node.replica.committed()?;
        let alarms = readers.with(|reader| alarms(reader.connection())).ok()?;
        let mut status = status.with_alarms(&alarms);
        status.findings = self.findings(&status);
        Some(status_reply(&status))
    }

    fn findings(&self, status: &Status) -> Vec<Finding> {
        let roster = self.node.members.roster().unwrap_or_default();
        let keys = roster.and_then(|roster| roster.cluster?.keys);
        let keys = keys.unwrap_or_default();
        let facts = LeaderFacts {
            now: runtime::wall(),
            quota_bytes: self.node.config.quota_bytes,
            compacts: self.node.config.retention.is_some(),
            issued: &keys.issued,
        };
        findings::find(status, &facts)
    }

    /// The names of members that have not responded to this leader for a long time.
    pub(crate) fn lost(&self) -> Vec<String> {
        let latest = self.latest();
        let nodes = latest.iter().flat_map(|status| &status.nodes);
        let lost = nodes.filter(|node| node.contact == "lost");
        lost.map(|node| node.name.clone()).collect()
    }

    /// Keeps a new status, or none because this node does not lead.
    pub(crate) fn set(&self, mut status: Option<Status>) {
        let view = self.node.members.view();
        let mut late = self.late.lock();
        match &mut status {
            Some(status) => status.keys = KeyStatus::of(&view, &late, &status.nodes),
            None => late.clear(),
        }
        let (replica, term) = (&self.node.replica, self.node.replica.term());
        for member in view.members.keys() {
            if let (Some(status), Some((data, at))) = (
                &mut status,
                replica.peers().comparison().verdict(term, *member),
            ) {
                status.note_comparison(*member, data, runtime::now() - at);
            }
        }
        *self.latest.lock() = status.map(Arc::new);
    }

    /// Notes the members that a rotation of the CAs waits for.
    pub(crate) fn set_late(&self, late: Vec<NodeId>) {
        *self.late.lock() = late;
    }

    /// How far this node has followed a rotation. It reports only what would survive a crash.
    pub(crate) fn key_report(&self) -> KeyReport {
        let Ok(view) = self.node.members.keep() else {
            return KeyReport::default();
        };
        let newest = view.keys.newest();
        let trusted = newest.filter(|cas| view.trusted.iter().any(|ca| ca[..] == cas.members[..]));
        let held = newest.filter(|cas| self.signing_key.find(cas).is_some());
        let shown = view.keys.current.as_ref();
        let shown = shown.filter(|_| self.certificates.are_current(&view));
        let [trusts, holds, shows] =
            [trusted, held, shown].map(|cas| cas.map_or(0, |it| it.generation));
        KeyReport {
            trusts,
            holds,
            shows,
        }
    }

    /// This node's settings for the planner, as text. They should be the same on every node.
    pub(crate) fn aims(&self) -> &str {
        &self.aims
    }

    /// The status of the cluster, as its leader sees it.
    ///
    /// # Errors
    /// When there is no leader, or it does not respond.
    pub(crate) async fn status(&self) -> Result<StatusReply, tonic::Status> {
        let mut reply = match self.latest_reply() {
            Some(status) => status,
            None => self.leaders_status().await?,
        };
        reply.text.push_str(&format!(
            "\n  this node's certificate: {}",
            self.certificate_in_words()
        ));
        if !self.node.record.holds_log() && reply.text.contains("`quorate ") {
            reply
                .text
                .push_str("\n  this node holds no data: run these commands on a voter");
        }
        Ok(reply)
    }

    /// The status while no leader responds, for this `reason`.
    pub(crate) async fn without_leader(&self, reason: &str) -> StatusReply {
        let (replica, view) = (&self.node.replica, self.node.members.view());
        let own = NodeReport {
            clock_floor: self.signing_key.clocks.behind(),
            problem: replica.problem().reason(),
            disk_full: Some(replica.problem().is_full()),
            lacks_raft: self.node.record.holds_log() && replica.raft().is_none(),
            repair: self.role.repair.report(),
            ..NodeReport::default()
        };
        let (me, newer) = (self.node.identity().node, replica.problem().newer_epoch());
        let asked = view.holders(me).into_iter().map(|node| async move {
            let report = replica
                .peers()
                .report(node, replica.timing().election().1 * 2)
                .await?;
            Some((
                node,
                report.last.is_none() && report.repair.is_some_and(|it| it.is_due),
            ))
        });
        let running = join_all(asked).await.into_iter().flatten().collect();
        let found = findings::find_without_leader(&view, me, &own, &running, newer);
        let json = serde_json::json!({
            "availability": "unavailable",
            "high_availability": false,
            "leader": null,
            "reason": reason,
            "findings": found,
        });
        StatusReply {
            json: json.to_string(),
            text: format!(
                "quorate is running, without a quorum\nhigh-availability: no\n  leader: none\n  {reason}\n{}",
                findings::lines(&found)
            ),
            availability: AvailabilityCode::Unavailable.into(),
        }
    }

    async fn leaders_status(&self) -> Result<StatusReply, tonic::Status> {
        let Ok(Decider::There(mut leader)) = self.node.leader.decider() else {
            return Err(tonic::Status::unavailable(format!(
                "this node knows of no leader{}",
                self.problem()
            )));
        };
        let response = leader.status(self.node.in_time(StatusRequest {})).await;
        let response = response.map_err(|status| {
            let (view, leader) = (self.node.members.view(), self.node.leader.get());
            let row = leader.and_then(|leader| view.members.get(&leader));
            let name = row.map_or("the node", |row| &row.name);
            tonic::Status::unavailable(format!(
                "{name}, which led when it was last heard, does not answer: {}{}",
                status.message(),
                self.problem()
            ))
        })?;
        Ok(response.into_inner())
    }

    /// Reasons that may keep this node from its leader, to be appended to an error.
    fn problem(&self) -> String {
        let problem = self.node.replica.problem().reason();
        let problem = problem.map(|why| format!("; {why}")).unwrap_or_default();
        if self.certificate_validity().not_after < runtime::wall() {
            let certificate = self.certificate_in_words();
            return format!("{problem}; this node's certificate: {certificate}");
        }
        problem
    }

    fn certificate_validity(&self) -> Validity {
        self.node.replica.peers().tls().validity()
    }

    fn certificate_in_words(&self) -> String {
        self.certificate_validity().in_words(runtime::wall())
    }

    /// This node's report of itself, for the leader.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) async fn report(&self) -> std::io::Result<ReportResponse> {
        let view = self.node.members.view();
        let report = self.node.sql_guard.report().await?;
        let expires = self.certificate_validity().not_after;
        let problem = Some(report.problem.clone()).filter(|problem| !problem.is_empty());
        let problems = problem.into_iter().chain(self.shortages.report());
        let port = self.certificates.client_port();
        let file_expires = port.and_then(|port| port.file_expires());
        Ok(ReportResponse {
            holds_log: self.role.may_hold_log(),
            holds_signer: self.signing_key.signer() == Signer::Held,
            certificate_expires_ms: expires.millis(),
            clock_floor_ms: self.signing_key.clocks.behind().map_or(0, WallTime::millis),
            cert_file_expires_ms: file_expires.map_or(0, WallTime::millis),
            keys: view.keys.rotation.is_some().then(|| self.key_report()),
            repair: Some(self.role.repair.report()),
            view_index: view.index.0,
            aims: self.aims.clone(),
            problem: problems.collect::<Vec<_>>().join("; "),
            leader: match report.leader {
                // A spare has no part in Raft, so it reports the leader from its member view.
                0 => view.leader.map_or(0, |leader| leader.0),
                leader => leader,
            },
            ..report
        })
    }
}

fn status_reply(status: &Status) -> StatusReply {
    StatusReply {
        json: serde_json::to_string_pretty(status).expect("keys are strings"),
        text: status.to_string(),
        availability: match status.availability {
            Availability::HighlyAvailable => AvailabilityCode::HighlyAvailable,
            Availability::Available => AvailabilityCode::Available,
            Availability::ReadOnly => AvailabilityCode::ReadOnly,
            Availability::Unavailable => AvailabilityCode::Unavailable,
        }
        .into(),
    }
}
