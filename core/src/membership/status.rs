//! The status of the cluster for operators. It is computed from what the leader observes, never
//! from the configuration alone.
//!
//! `high-availability: yes` means that the cluster survives the loss of any one node *now*. Three
//! voters in the member table are not enough for that when one of them is dead.
//!
//! # The JSON
//!
//! Ids are hexadecimal strings, because a JSON number cannot hold 64 bits exactly. Spans are in
//! milliseconds.
//!
//! ```json
//! {
//!   "cluster": "9f2c4e1a77b3d605",        // the cluster's id
//!   "epoch": 1,                           // grows when a survivor of a lost quorum goes on alone
//!   "availability": "highly_available",   // or "available" (survives no failure),
//!                                         // "read_only" (an alarm, or the leader's disk is full),
//!                                         // or "unavailable" (no quorum)
//!   "high_availability": true,
//!   "alarms": [{"member": "rack-1", "alarm": "NOSPACE"}],
//!   "findings": [{                        // the most urgent first
//!     "kind": "slow_disk", "member": "rack-1", "trouble": "…", "advice": "…"
//!   }],
//!   "leader": "a",                        // null when the responding node knows of none
//!   "voters": {
//!     "total": 3, "alive": 3, "needed": 2,
//!     "survives": 1                       // further voters that may fail; null without a quorum
//!   },
//!   "failure_domains": {
//!     "survives_any": true,               // whether a quorum remains when any one domain fails
//!     "copies": {"east": 2, "west": 1}    // copies of the data in each
//!   },
//!   "signing_key": true,                  // false when no voter has the key to admit machines
//!   "keys": {
//!     "rotation": "trust",                // the phase of a rotation of the CAs, or null
//!     "waits_for": ["c"], "absent": ["c"],
//!     "clients_until_ms": null,           // when clients of the old CA are cut off
//!     "removed_holders": []               // removed nodes whose copy of the signing key is valid
//!   },
//!   "nodes": [{
//!     "id": "a", "name": "rack-1", "role": "voter",
//!     "contact": "responding",            // or "silent", or "lost"
//!     "silent_ms": 0,
//!     "caught_up": true, "lag": 0,        // lag is null for a node without a log
//!     "failure_domain": "east",
//!     "peer_addresses": ["10.0.0.1:7400"],
//!     "client_addresses": ["10.0.0.1:7379"],
//!     "leaving": false,
//!     "data": "agrees",                   // or "differs", or "undecided"; null until compared
//!     "compared_ms": 12000,               // the age of that comparison
//!     "version": "0.1.0",                 // these are null until the node has reported
//!     "trouble": null,                    // why it takes no writes
//!     "disk_full": false,                 // whether its disk is nearly full
//!     "sync_ms": 0.8,                     // the duration of its last sync of the log
//!     "round_trip_ms": 0.3,               // from the leader; null for the leader itself
//!     "heartbeat_ms": 50.0,               // the interval from which its timeouts follow
//!     "clock_ahead_ms": 3,                // of the leader's
//!     "certificate_expires_ms": 1795555555000,
//!     "cert_file_expires_ms": null,       // of the certificate in its `--cert-file`
//!     "revision": 42, "compacted_revision": 7, "database_bytes": 65536,
//!     "other_aims": null                  // its settings, if they differ from the leader's
//!   }],
//!   "planner": {"reason": "settled"},     // or {"step": "…"}; see `Reason` for details
//!   "planner_says": "nothing to do"       // the same as text
//! }
//! ```

mod received;

mod sql;

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use serde::Serialize;

pub use self::received::{AwaitedMembers, ReceivedStatus};
pub use self::sql::SqlStatus;
use super::assessment::{AssessedMember, Assessment, quorum};
use super::findings::{self, Finding};
use super::health::Contact;
use super::plan::{Plan, Reason, by_name};
use super::role::{Duty, Role, Signer};
use super::rotation::KeyStatus;
use crate::ids::{ClusterId, Epoch, NodeId};
use crate::proto::etcdserverpb::AlarmMember;
use crate::proto::store;
use crate::runtime::WallTime;

/// A member with a longer round trip is shown as slow. Default timeouts grow from here on.
const ROUND_TRIP_LIMIT_MS: f64 = 50.0;

/// How many failures the cluster survives now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    /// Any one node may fail.
    HighlyAvailable,
    /// The cluster works, but the next lost voter stops it.
    Available,
    /// A quorum is available, but an alarm is raised or the leader's disk has no room for writes.
    ReadOnly,
    /// No quorum of voters is available.
    Unavailable,
}

/// The status of a cluster, as its leader sees it.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    /// The cluster's id.
    pub cluster: String,
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// How many failures the cluster survives now.
    pub availability: Availability,
    /// Whether any one node may fail.
    pub high_availability: bool,
    /// The alarms that keep the cluster from taking writes.
    pub alarms: Vec<Alarm>,
    /// All problems, the most urgent first. [`Self::compute`] leaves it empty.
    pub findings: Vec<Finding>,
    /// The leader.
    pub leader: Option<String>,
    /// The votes.
    pub voters: VoterStatus,
    /// The failure domains.
    pub failure_domains: DomainStatus,
    /// Whether the cluster has its signing key, as far as its voters have reported. Without the key
    /// no machine can join, and no certificate is renewed.
    pub signing_key: bool,
    /// The CAs and their rotation. [`Self::compute`] leaves it empty.
    pub keys: KeyStatus,
    /// Every member, by id.
    pub nodes: Vec<NodeStatus>,
    /// The planner's step, or what it waits for.
    pub planner: PlannerStatus,
    /// The same as text.
    pub planner_says: String,
}

/// An alarm that is raised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Alarm {
    /// The name of its member, or the id if there is no such member.
    pub member: String,
    /// `NOSPACE` or `CORRUPT`.
    pub alarm: &'static str,
}

/// Voters, alive and needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct VoterStatus {
    /// All voters.
    pub total: usize,
    /// Voters that respond and are caught up.
    pub alive: usize,
    /// The quorum.
    pub needed: usize,
    /// How many more voters may fail. `None` without a quorum.
    pub survives: Option<usize>,
}

/// How the data is spread over failure domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DomainStatus {
    /// Whether a quorum remains when any one domain fails.
    pub survives_any: bool,
    /// Copies of the data in each domain.
    pub copies: BTreeMap<String, usize>,
}

/// One member.
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    /// The member's id.
    pub id: String,
    /// The member's name.
    pub name: String,
    /// The member's role.
    pub role: Role,
    /// `responding`, `silent` or `lost`.
    pub contact: &'static str,
    /// How long it has been silent. Zero for one that responds.
    pub silent_ms: u64,
    /// Whether it was caught up with the log lately.
    pub caught_up: bool,
    /// Log entries behind, when it last responded.
    pub lag: Option<u64>,
    /// The member's failure domain.
    pub failure_domain: String,
    /// The addresses for members.
    pub peer_addresses: Vec<String>,
    /// The addresses for clients.
    pub client_addresses: Vec<String>,
    /// Whether it is leaving.
    pub leaving: bool,
    /// The result of the last comparison of its data. `None` before this leader has made one.
    pub data: Option<Agreement>,
    /// The age of that comparison.
    pub compared_ms: Option<u64>,
    /// The member's last report of itself.
    #[serde(flatten)]
    pub report: NodeReport,
}

/// How the data of a member compare with those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Agreement {
    /// A majority of the voters has the same data.
    Agrees,
    /// A majority of the voters agrees on other data.
    Differs,
    /// Members differ, and no majority shows which of them are right.
    Undecided,
}

/// A node's report of itself. Empty until the node has responded to this leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct NodeReport {
    /// The version that it runs.
    pub version: Option<String>,
    /// Why it takes no writes, if so.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
    /// Whether its disk is nearly full.
    pub disk_full: Option<bool>,
    /// Whether it has lately dropped the last batch of its log. A finding shows that.
    #[serde(skip)]
    pub dropped_batch: bool,
    /// The duration of its last sync of the log, in milliseconds. With three voters, a write waits
    /// for the second fastest.
    pub sync_ms: Option<f64>,
    /// The round trip from the leader to it, in milliseconds.
    pub round_trip_ms: Option<f64>,
    /// The heartbeat interval from which its timeouts follow, in milliseconds.
    pub heartbeat_ms: Option<f64>,
    /// How far its clock is ahead of the leader's.
    pub clock_ahead_ms: Option<i64>,
    /// Set if it knows that its clock is wrong: a past time that the clock has not reached.
    #[serde(skip)]
    pub clock_floor: Option<WallTime>,
    /// When its certificate expires, in milliseconds since the Unix epoch.
    pub certificate_expires_ms: Option<u64>,
    /// The same for the certificate in its `--cert-file`, if it has one.
    pub cert_file_expires_ms: Option<u64>,
    /// The member's current revision, if it has a state.
    pub revision: Option<i64>,
    /// The member's compacted revision; -1 before the first compaction.
    pub compacted_revision: Option<i64>,
    /// The size of its state database, in bytes.
    pub database_bytes: Option<u64>,
    /// The space of SQL on its disk, if it stores any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<SqlStatus>,
    /// The member's settings for the planner, if they differ from the leader's.
    pub other_aims: Option<String>,
    /// What it has mended from its peers, and has yet to mend. The findings show this.
    #[serde(skip)]
    pub repair: crate::proto::peer::RepairReport,
    /// The address of a second copy of it that has ended lately.
    #[serde(skip)]
    pub second_copy: Option<String>,
    /// The bytes of its state database that count for the quota.
    #[serde(skip)]
    pub bytes_in_use: Option<u64>,
    /// Whether it has a log and does not run Raft.
    #[serde(skip)]
    pub lacks_raft: bool,
    /// When the report arrived, by the leader's clock.
    #[serde(skip)]
    pub received: Option<WallTime>,
}

impl NodeReport {
    pub(super) fn is_slow(&self) -> bool {
        let round_trip = self.round_trip_ms;
        round_trip.is_some_and(|took| took > ROUND_TRIP_LIMIT_MS)
    }
}

/// The planner's response as data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum PlannerStatus {
    /// The planner takes a step.
    Step {
        /// The step as text.
        step: String,
    },
    /// The reason to wait.
    Wait(Reason),
}

impl Status {
    /// The responding member whose disk limits SQL.
    pub(super) fn least_sql_budget(&self) -> Option<(&NodeStatus, SqlStatus)> {
        let responding = self
            .nodes
            .iter()
            .filter(|node| node.contact == "responding");
        responding
            .filter_map(|node| Some((node, node.report.sql?)))
            .min_by_key(|(_, sql)| sql.budget_bytes)
    }

    /// Computes the status. `members` adds names and addresses; members that `assessment` lacks are
    /// left out.
    #[must_use]
    pub fn compute(
        cluster: ClusterId,
        epoch: Epoch,
        members: &[store::Member],
        reports: &BTreeMap<NodeId, NodeReport>,
        assessment: &Assessment,
        plan: &Plan,
    ) -> Self {
        let mut voters = voter_status(assessment);
        // A voter under repair may take part in Raft, but it is no sound copy of the data.
        let counting = assessment
            .with_role(Role::Voter)
            .filter(|voter| voter.counts());
        let unsound = counting
            .filter_map(|voter| reports.get(&voter.id))
            .filter(|it| it.repair.is_due)
            .count();
        voters.survives = voters.survives.map(|it| it.saturating_sub(unsound));
        let leaders = reports.get(&assessment.leader);
        let is_full = leaders.and_then(|report| report.disk_full);
        let availability = match voters.survives {
            None => Availability::Unavailable,
            Some(_) if is_full == Some(true) => Availability::ReadOnly,
            Some(0) => Availability::Available,
            Some(_) => Availability::HighlyAvailable,
        };
        let assessed = members
            .iter()
            .filter_map(|member| Some((member, assessment.member(NodeId(member.id))?)));
        let name = by_name(members);
        Self {
            cluster: cluster.to_string(),
            epoch,
            availability,
            high_availability: availability == Availability::HighlyAvailable,
            alarms: Vec::new(),
            findings: Vec::new(),
            leader: Some(assessment.leader.to_string()),
            voters,
            failure_domains: domain_status(assessment),
            signing_key: has_signing_key(reports, assessment),
            keys: KeyStatus::default(),
            nodes: assessed
                .map(|(member, state)| {
                    let report = reports.get(&NodeId(member.id)).cloned();
                    node_status(member, state, report.unwrap_or_default())
                })
                .collect(),
            planner: match plan {
                Plan::Step(step) => PlannerStatus::Step {
                    step: step.text(&name),
                },
                Plan::Wait(reason) => PlannerStatus::Wait(reason.clone()),
            },
            planner_says: match plan {
                Plan::Step(step) => step.text(&name),
                Plan::Wait(reason) => reason.text(&name),
            },
        }
    }

    /// Adds the result of the last comparison of a member's data, and its age.
    pub fn note_comparison(&mut self, member: NodeId, data: Agreement, age: Duration) {
        let id = member.to_string();
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) else {
            return;
        };
        (node.data, node.compared_ms) = (Some(data), u64::try_from(age.as_millis()).ok());
        if data != Agreement::Agrees && self.high_availability {
            (self.availability, self.high_availability) = (Availability::Available, false);
        }
    }

    /// Adds the alarms of the replicated state.
    #[must_use]
    pub fn with_alarms(mut self, alarms: &[AlarmMember]) -> Self {
        for alarm in alarms {
            let id = NodeId(alarm.member_id).to_string();
            let node = self.nodes.iter().find(|node| node.id == id);
            self.alarms.push(Alarm {
                member: node.map_or(id, |node| node.name.clone()),
                alarm: alarm.alarm().as_str_name(),
            });
            self.high_availability = false;
            if self.availability != Availability::Unavailable {
                self.availability = Availability::ReadOnly;
            }
        }
        self
    }

    /// The certificate that expires first, with its member. None before any member has reported.
    fn first_certificate_to_expire(&self) -> Option<(WallTime, &str)> {
        let told = self.nodes.iter().filter_map(|node| {
            let expires = node.report.certificate_expires_ms?;
            Some((WallTime::from_millis(expires), node.name.as_str()))
        });
        told.min()
    }

    /// The name of the leader. `None` without a quorum: the node leads nobody then.
    fn leader_name(&self) -> Option<&str> {
        let leads = |node: &&NodeStatus| self.leader.as_ref() == Some(&node.id);
        let has_quorum = self.availability != Availability::Unavailable;
        let leader = self.nodes.iter().find(leads).filter(|_| has_quorum);
        leader.map(|node| node.name.as_str())
    }

    /// The round trips to the responding members that hold data or are slow, and the leader's
    /// heartbeat interval. `None` before a round trip is known.
    fn round_trips(&self) -> Option<String> {
        let shown = self.nodes.iter().filter(|node| {
            node.contact == "responding" && (node.role.holds_data() || node.report.is_slow())
        });
        let each = shown.filter_map(|node| {
            let took = node.report.round_trip_ms?;
            Some(format!("{} {took:.1} ms", node.name))
        });
        let each = Some(each.collect::<Vec<_>>()).filter(|each| !each.is_empty())?;
        let leads = |node: &&NodeStatus| self.leader.as_ref() == Some(&node.id);
        let heartbeat = self.nodes.iter().find(leads)?.report.heartbeat_ms?;
        Some(format!("{}; heartbeat {heartbeat:.0} ms", each.join(", ")))
    }

    fn addresses(&self, role: Role) -> String {
        let mut line = String::new();
        for node in self.nodes.iter().filter(|node| node.role == role) {
            let _ = write!(line, " {}", node.name);
            if let Some(address) = node.peer_addresses.first() {
                let _ = write!(line, "={address}");
            }
            match node.contact {
                "responding" if !node.caught_up && role != Role::Spare => {
                    line.push_str(" (behind)");
                }
                "responding" if node.report.is_slow() => line.push_str(" (slow)"),
                "responding" => {}
                contact => {
                    let _ = write!(line, " ({contact})");
                }
            }
        }
        if line.is_empty() {
            " none".to_owned()
        } else {
            line
        }
    }
}

/// The text that `quorate status` prints, shaped like that of MicroK8s.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running = match self.availability {
            Availability::Unavailable => "quorate is running, without a quorum",
            Availability::ReadOnly => "quorate is running, and takes no writes",
            Availability::Available | Availability::HighlyAvailable => "quorate is running",
        };
        writeln!(f, "{running}")?;
        writeln!(
            f,
            "high-availability: {}",
            if self.high_availability { "yes" } else { "no" }
        )?;
        writeln!(f, "  leader: {}", self.leader_name().unwrap_or("none"))?;
        writeln!(f, "  datastore voter nodes:{}", self.addresses(Role::Voter))?;
        writeln!(
            f,
            "  datastore standby nodes:{}",
            self.addresses(Role::Standby)
        )?;
        writeln!(f, "  datastore spare nodes:{}", self.addresses(Role::Spare))?;
        let VoterStatus {
            total,
            alive,
            needed,
            survives,
        } = self.voters;
        writeln!(f, "  voters: {alive} of {total} alive, {needed} needed")?;
        match survives {
            Some(survives) => writeln!(f, "  survives: {survives} more failure(s)")?,
            None => writeln!(f, "  survives: nothing, the quorum is lost")?,
        }
        if self.failure_domains.copies.len() > 1 {
            let survives = if self.failure_domains.survives_any {
                "yes"
            } else {
                "no"
            };
            writeln!(f, "  survives the loss of any failure domain: {survives}")?;
        }
        write!(f, "{}", self.keys)?;
        if let Some(round_trips) = self.round_trips() {
            writeln!(f, "  round trips from the leader: {round_trips}")?;
        }
        if let Some((node, sql)) = self.least_sql_budget() {
            writeln!(f, "  SQL on {}: {sql}", node.name)?;
        }
        f.write_str(&findings::lines(&self.findings))?;
        if let Some((expires, name)) = self.first_certificate_to_expire() {
            writeln!(
                f,
                "  certificates: the first to expire is that of {name}, at {expires}"
            )?;
        }
        write!(f, "  planner: {}", self.planner_says)
    }
}

fn voter_status(assessment: &Assessment) -> VoterStatus {
    let voters = assessment.voters();
    VoterStatus {
        total: voters.len(),
        alive: assessment.alive(&voters),
        needed: quorum(voters.len()),
        survives: assessment.survives(&voters),
    }
}

/// Whether some voter holds the signing key, or a responding voter has not reported yet.
fn has_signing_key(reports: &BTreeMap<NodeId, NodeReport>, assessment: &Assessment) -> bool {
    let mut voters = assessment.with_role(Role::Voter);
    voters.any(|voter| {
        let responds = voter.contact == Contact::Responding;
        voter.signer == Signer::Held || responds && !reports.contains_key(&voter.id)
    })
}

fn domain_status(assessment: &Assessment) -> DomainStatus {
    let mut copies: BTreeMap<String, usize> = BTreeMap::new();
    for member in assessment
        .members()
        .filter(|member| member.role.holds_data())
    {
        *copies.entry(member.failure_domain.clone()).or_default() += 1;
    }
    let voters = assessment.voters();
    let needed = quorum(voters.len());
    let left_without = |domain: &String| {
        assessment
            .with_role(Role::Voter)
            .filter(|member| member.counts() && member.failure_domain != *domain)
            .count()
    };
    DomainStatus {
        survives_any: copies.keys().all(|domain| left_without(domain) >= needed),
        copies,
    }
}

fn node_status(member: &store::Member, state: &AssessedMember, report: NodeReport) -> NodeStatus {
    let (contact, silent) = match state.contact {
        Contact::Responding => ("responding", Duration::ZERO),
        Contact::Silent(span) => ("silent", span),
        Contact::Lost(span) => ("lost", span),
    };
    NodeStatus {
        id: state.id.to_string(),
        name: member.name.clone(),
        role: state.role,
        contact,
        silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
        caught_up: state.caught_up,
        lag: state.lag,
        failure_domain: state.failure_domain.clone(),
        peer_addresses: member.peer_addresses.clone(),
        client_addresses: member.client_addresses.clone(),
        leaving: state.duty == Duty::Leaving,
        data: None,
        compared_ms: None,
        report,
    }
}

#[cfg(test)]
mod tests;
