//! Finds problems in the status of a cluster, and says what to do about them.
//!
//! The findings are ordered by urgency, so the advice of the first one is the operator's next step.
//! The table of findings in `core/docs/operations.md` has the same thresholds.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::advice::{Remedy, advise};
use super::status::{Agreement, Alarm, Availability, NodeReport, NodeStatus, Status};
use super::view::MemberView;
use crate::ids::{Epoch, NodeId};
use crate::proto::store::{IssuedCertificate, Member, Role};
use crate::runtime::WallTime;

/// Expiry of tokens and certificates depends on clocks.
const CLOCK_LIMIT_MS: u64 = 1_000;

/// Each write waits for an fsync.
const SYNC_LIMIT_MS: f64 = 100.0;

/// Thirty days. A member renews its own certificate four months before the end.
const CERTIFICATE_WARNING_MS: u64 = 30 * 24 * 3_600_000;

/// The most revisions of a store that was never compacted.
const NEVER_COMPACTED_LIMIT: i64 = 10_000;

/// The most revisions since the last compaction. Kubernetes keeps up to ten minutes of history, so
/// it stays below this limit up to 1,600 writes a second.
const HISTORY_LIMIT: i64 = 1_000_000;

/// The part of the quota from which a database is nearly full, in percent.
const QUOTA_WARNING_PERCENT: u64 = 80;

/// A member that has sent a report within this time runs. The leader asks once a second.
const REPORT_LIFE_MS: u64 = 3_500;

/// The advice when the sound voters are no quorum.
const RECOVER: &str = "Too few sound voters are left for a repair. Stop all nodes, and run `quorate recover` on each: it finds the newest copy";

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind, for programs.
    pub kind: Kind,
    /// The name of the member. `None` if the finding concerns the whole cluster.
    pub member: Option<String>,
    /// What is wrong.
    #[serde(rename = "trouble")]
    pub problem: String,
    /// What the operator should do.
    pub advice: String,
    #[serde(skip)]
    remedy: Remedy,
}

/// The kinds of findings, the most urgent first. A cause stands before its effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The cluster was recovered without this node.
    OldEpoch,
    /// A member's disk is nearly full.
    FullDisk,
    /// A member cannot run Raft on its disk.
    FailedDisk,
    /// Too few voters respond.
    NoQuorum,
    /// A member keeps acknowledged writes that the cluster has lost.
    LostWrites,
    /// A member's data are damaged, and not mended yet.
    Damaged,
    /// The data of members differ.
    DifferentData,
    /// An alarm is raised.
    Alarm,
    /// A member reports any other problem.
    Trouble,
    /// A member has not responded for a long time.
    LostMember,
    /// No voter has the signing key.
    NoSigningKey,
    /// A rotation of the CAs waits for lost members.
    Rotation,
    /// A second copy of a member was started lately.
    SecondCopy,
    /// A member has mended its data lately.
    Mended,
    /// The last fsync of a member was slow.
    SlowDisk,
    /// The round trip from the leader to a member is long.
    LongLink,
    /// A member's clock is in the past, or differs from most others.
    Clock,
    /// A certificate expires soon, or has expired.
    Certificate,
    /// History grows and nobody compacts it.
    NoCompaction,
    /// The database is near its quota.
    Quota,
    /// The SQL databases are near their limit on some disk.
    SqlBudget,
    /// A start has dropped the last batch of a log.
    DroppedBatch,
    /// The cluster has two members.
    TwoMembers,
    /// The data are in exactly two failure domains.
    TwoDomains,
    /// A member has other settings for the planner than the leader.
    Settings,
    /// A removed node has held the signing key.
    ExposedKey,
}

/// What the leader knows beside the status.
#[derive(Clone, Copy, Debug)]
pub struct LeaderFacts<'a> {
    /// The leader's clock.
    pub now: WallTime,
    /// The leader's quota in bytes, if it has one.
    pub quota_bytes: Option<u64>,
    /// Whether the leader compacts automatically.
    pub compacts: bool,
    /// The certificates that the cluster has issued to clients.
    pub issued: &'a [IssuedCertificate],
}

/// All problems that `status` shows, the most urgent first.
#[must_use]
pub fn find(status: &Status, facts: &LeaderFacts<'_>) -> Vec<Finding> {
    let usual_clock = usual_clock(status);
    let now = facts.now.millis().saturating_add_signed(usual_clock);
    let leads = |node: &&NodeStatus| status.leader.as_ref() == Some(&node.id);
    let leader = status.nodes.iter().find(leads);
    let mut found = vec![
        quorum(status, facts),
        undecided(status),
        signing_key(status),
        rotation(status),
        exposed_key(status),
        shape(status),
        leader.and_then(|leader| history(leader, facts)),
        leader.and_then(|leader| quota(leader, facts)),
        sql_budget(status),
        client_certificates(facts.issued, now),
    ];
    found.extend(status.alarms.iter().map(alarm).map(Some));
    for node in &status.nodes {
        let runs = runs(node, facts);
        let trouble = trouble(&node.name, &node.report).filter(|_| runs);
        found.extend([trouble.or_else(|| lost(node, runs)), settings(node)]);
        found.extend([lost_writes(node), second_copy(node), mended(node)]);
        found.extend([different(node), dropped_batch(status, node)]);
        // The report of any other member is out of date.
        if responds(node) {
            let clock = past_clock(&node.name, &node.report).or_else(|| clock(node, usual_clock));
            found.extend([disk(node), link(node), clock]);
            found.extend([own_certificate(node, now), certificate_file(node, now)]);
        }
    }
    with_advice(found, Some(status))
}

/// The problems of the node `me`, which reaches no leader. `own` is its report, and `newer` the
/// epoch of a recovery that has left it out. `running` says of each member that responds whether
/// it waits for a repair.
#[must_use]
pub fn find_without_leader(
    view: &MemberView,
    me: NodeId,
    own: &NodeReport,
    running: &BTreeMap<NodeId, bool>,
    newer: Option<Epoch>,
) -> Vec<Finding> {
    if let Some(epoch) = newer {
        return with_advice(vec![Some(old_epoch(epoch))], None);
    }
    let (voters, holders) = (view.voters(), view.holders(me));
    let silent = holders.iter().filter(|node| !running.contains_key(node));
    let is_flawed =
        |node: &&NodeId| running.get(node) == Some(&true) || **node == me && own.repair.is_due;
    let flawed = Vec::from_iter(voters.iter().filter(is_flawed).map(|node| view.name(*node)));
    let problem = match flawed.is_empty() {
        true => "this node reaches no leader".to_owned(),
        false => format!(
            "this node reaches no leader, and the data of {} wait for a repair",
            flawed.join(" and ")
        ),
    };
    let remedy = match view.members.get(&me).map(Member::role) {
        Some(Role::Spare) => "Check this machine's network, and ask a voter for its status".into(),
        _ if flawed.len() * 2 >= voters.len() => RECOVER.into(),
        // The only voter needs no other member.
        _ if view.voters() == [me].into() => Remedy::RestoreQuorum(Vec::new()),
        _ => Remedy::RestoreQuorum(silent.map(|node| view.name(*node)).collect()),
    };
    let quorum = Finding::of_cluster(Kind::NoQuorum, problem, remedy);
    with_advice(
        vec![
            trouble(&view.name(me), own),
            Some(quorum),
            past_clock(&view.name(me), own),
        ],
        None,
    )
}

fn with_advice(found: Vec<Option<Finding>>, status: Option<&Status>) -> Vec<Finding> {
    let mut found: Vec<Finding> = found.into_iter().flatten().collect();
    found.sort_by_key(|finding| finding.kind);
    for finding in &mut found {
        finding.advice = advise(&finding.remedy, status);
    }
    found
}

/// The lines of `quorate status` for `findings`. The first advice is marked as the next step.
#[must_use]
pub fn lines(findings: &[Finding]) -> String {
    let line = |(place, finding): (usize, &Finding)| {
        let (subject, problem, advice) = (finding.subject(), &finding.problem, &finding.advice);
        match place {
            0 => format!("  {subject}: {problem}\n    next step: {advice}\n"),
            _ => format!("  {finding}\n"),
        }
    };
    findings.iter().enumerate().map(line).collect()
}

impl Finding {
    fn subject(&self) -> &str {
        self.member.as_deref().unwrap_or("cluster")
    }

    fn of_cluster(kind: Kind, problem: String, remedy: impl Into<Remedy>) -> Self {
        Self {
            kind,
            member: None,
            problem,
            advice: String::new(),
            remedy: remedy.into(),
        }
    }

    fn of(node: &NodeStatus, kind: Kind, problem: String, remedy: impl Into<Remedy>) -> Self {
        Self {
            member: Some(node.name.clone()),
            ..Self::of_cluster(kind, problem, remedy)
        }
    }
}

/// One line of `quorate status`.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.subject();
        write!(f, "{subject}: {}. {}", self.problem, self.advice)
    }
}

fn responds(node: &NodeStatus) -> bool {
    node.contact == "responding"
}

/// Whether a member's process runs. It may send reports although it acknowledges no heartbeat.
fn runs(node: &NodeStatus, facts: &LeaderFacts<'_>) -> bool {
    let age = |at: WallTime| at.millis().abs_diff(facts.now.millis());
    // The last report of a dead member may be a moment newer than its last heartbeat.
    let limit = REPORT_LIFE_MS.min(node.silent_ms / 2);
    responds(node) || node.report.received.is_some_and(|at| age(at) < limit)
}

fn old_epoch(epoch: Epoch) -> Finding {
    let problem = format!(
        "it was recovered without this node and is in epoch {epoch}, so this node takes no writes"
    );
    let advice = "Stop this node, move its data directory aside, and join the recovered cluster anew. Keep the directory: it may have \
                  writes that the recovered cluster lacks. If the recovery was a mistake, stop the recovered nodes and restart this one";
    Finding::of_cluster(Kind::OldEpoch, problem, advice)
}

fn quorum(status: &Status, facts: &LeaderFacts<'_>) -> Option<Finding> {
    (status.availability == Availability::Unavailable).then(|| {
        let holders = status.nodes.iter().filter(|node| node.role.holds_data());
        let silent = holders.filter(|node| !runs(node, facts));
        let flawed = status
            .nodes
            .iter()
            .filter(|node| node.role.votes() && !responds(node) && node.report.repair.is_due);
        let remedy = match flawed.count() * 2 >= status.voters.total {
            true => RECOVER.into(),
            false => Remedy::RestoreQuorum(silent.map(|node| node.name.clone()).collect()),
        };
        Finding::of_cluster(Kind::NoQuorum, "too few voters respond".to_owned(), remedy)
    })
}

fn alarm(Alarm { member, alarm }: &Alarm) -> Finding {
    let (meaning, remedy) = match *alarm {
        "NOSPACE" => ("its database has reached its quota", Remedy::EndNoSpace),
        _ => (
            "a client has reported its data as damaged",
            Remedy::EndCorrupt,
        ),
    };
    let problem = format!("alarm {alarm} of {member}: {meaning}");
    Finding::of_cluster(Kind::Alarm, problem, remedy)
}

fn signing_key(status: &Status) -> Option<Finding> {
    (!status.signing_key).then(|| {
        let problem = "no voter that responds has the signing key, so no machine can join, and no certificate is renewed";
        Finding::of_cluster(Kind::NoSigningKey, problem.to_owned(), Remedy::RestoreSigningKey)
    })
}

fn rotation(status: &Status) -> Option<Finding> {
    let absent = &status.keys.absent;
    (!absent.is_empty()).then(|| {
        let problem = format!(
            "the rotation of the CAs waits for lost members ({})",
            absent.join(", ")
        );
        Finding::of_cluster(Kind::Rotation, problem, Remedy::SkipAbsent(absent.clone()))
    })
}

fn exposed_key(status: &Status) -> Option<Finding> {
    let holders = status.keys.removed_holders.join(", ");
    (!holders.is_empty()).then(|| {
        let problem = format!("removed nodes have held the signing key ({holders})");
        Finding::of_cluster(Kind::ExposedKey, problem, Remedy::ReplaceSigningKey)
    })
}

/// The problem that the member `name` reports of itself.
fn trouble(name: &str, report: &NodeReport) -> Option<Finding> {
    let receives = || {
        report
            .repair
            .is_due
            .then(|| "it receives its data anew".to_owned())
    };
    let problem = report.problem.clone().or_else(receives)?;
    let (kind, advice) = if report.disk_full == Some(true) {
        (
            Kind::FullDisk,
            "Delete other files from its disk, or grow the volume. The node then continues by itself",
        )
    } else if report.repair.has_given_up {
        (
            Kind::Damaged,
            "Stop it and replace its disk. Otherwise it tries again a day after the first of these repairs",
        )
    } else if report.repair.is_due {
        (
            Kind::Damaged,
            "Keep its data directory. It mends itself while the other voters have a quorum. If too few sound voters are left, save a snapshot if you can, stop all nodes, and run `quorate recover` on each",
        )
    } else if report.lacks_raft {
        (
            Kind::FailedDisk,
            "Check its disk, and whether the file system has become read-only. The node continues by itself when it can write",
        )
    } else {
        (Kind::Trouble, "If that lasts, read its log")
    };
    Some(Finding {
        member: Some(name.to_owned()),
        ..Finding::of_cluster(kind, problem, advice)
    })
}

fn lost_writes(node: &NodeStatus) -> Option<Finding> {
    let kept = node.report.repair.only_copies.join(" and ");
    (!kept.is_empty()).then(|| {
        let problem = format!("the cluster has lost acknowledged writes, and {kept} has their only copy");
        let advice = "Read unshared-entries.txt there, and write again what is still needed. Then move that directory away";
        Finding::of(node, Kind::LostWrites, problem, advice)
    })
}

fn second_copy(node: &NodeStatus) -> Option<Finding> {
    let address = node.report.second_copy.as_ref()?;
    let problem = format!("a second copy of it was started at {address}, and was refused");
    let advice = "Stop the service on that machine. Its log says how it can join as a new member";
    Some(Finding::of(node, Kind::SecondCopy, problem, advice))
}

fn mended(node: &NodeStatus) -> Option<Finding> {
    let repair = &node.report.repair;
    (!repair.is_due && !repair.recent.is_empty()).then(|| {
        let problem = format!(
            "it has mended itself within the last day: {}",
            repair.recent
        );
        Finding::of(
            node,
            Kind::Mended,
            problem,
            "If that happens again, check its disk",
        )
    })
}

fn settings(node: &NodeStatus) -> Option<Finding> {
    let other = node.report.other_aims.as_ref()?;
    let problem = format!("would aim at something else as a leader ({other})");
    Some(Finding::of(
        node,
        Kind::Settings,
        problem,
        "Give every node the same flags",
    ))
}

/// Finds a number of members or domains that survives less than it seems to.
fn shape(status: &Status) -> Option<Finding> {
    let copies = &status.failure_domains.copies;
    if status.nodes.len() == 2 {
        let problem = "two machines survive no failure of the one that votes".to_owned();
        let advice = Remedy::AddMachine("a third machine");
        return Some(Finding::of_cluster(Kind::TwoMembers, problem, advice));
    }
    if copies.len() != 2 {
        return None;
    }
    let votes = |domain: &&String| {
        let voters = status.nodes.iter().filter(|node| node.role.votes());
        voters
            .filter(|node| node.failure_domain == **domain)
            .count()
    };
    let larger = copies.keys().max_by_key(votes)?;
    let problem = format!(
        "the data are in two failure domains, and the loss of {larger} stops the cluster, however many machines each has"
    );
    let advice =
        Remedy::AddMachine("a machine in a third place, with a --failure-domain of its own");
    Some(Finding::of_cluster(Kind::TwoDomains, problem, advice))
}

fn history(leader: &NodeStatus, facts: &LeaderFacts<'_>) -> Option<Finding> {
    let compacted = leader.report.compacted_revision?.max(0);
    let kept = leader.report.revision?.saturating_sub(compacted);
    let limit = match compacted {
        0 => NEVER_COMPACTED_LIMIT,
        _ => HISTORY_LIMIT,
    };
    (kept >= limit && !facts.compacts).then(|| {
        let problem = format!("no compaction has dropped any of the last {kept} revisions");
        let advice =
            "Start every node with --auto-compaction-retention 1h, or history will fill the quota";
        Finding::of_cluster(Kind::NoCompaction, problem, advice)
    })
}

fn quota(leader: &NodeStatus, facts: &LeaderFacts<'_>) -> Option<Finding> {
    let bytes = leader.report.bytes_in_use?;
    let percent = bytes.saturating_mul(100).checked_div(facts.quota_bytes?)?;
    (percent >= QUOTA_WARNING_PERCENT).then(|| {
        let problem = format!("the database has reached {percent} % of its quota");
        let advice = Remedy::FreeSpace;
        Finding::of_cluster(Kind::Quota, problem, advice)
    })
}

fn sql_budget(status: &Status) -> Option<Finding> {
    let (node, sql) = status.least_sql_budget()?;
    (sql.live_bytes > sql.live_limit_bytes / 100 * QUOTA_WARNING_PERCENT).then(|| {
        let problem = "its disk leaves the SQL databases little or no room to grow".to_owned();
        Finding::of(
            node,
            Kind::SqlBudget,
            problem,
            "Delete rows and run VACUUM, drop a database, or grow the volume",
        )
    })
}

/// Counts the clients whose newest certificate expires soon. The finding has no names, because
/// they are those of users, and the status page needs no user.
fn client_certificates(issued: &[IssuedCertificate], now_ms: u64) -> Option<Finding> {
    let mut newest = BTreeMap::<&str, u64>::new();
    for certificate in issued.iter().filter(|certificate| !certificate.revoked) {
        let expires = newest.entry(&certificate.name).or_default();
        *expires = certificate.expires_at_ms.max(*expires);
    }
    let left = newest.values().filter_map(|at| at.checked_sub(now_ms));
    let left: Vec<u64> = left.filter(|left| *left < CERTIFICATE_WARNING_MS).collect();
    let (count, first) = (left.len(), span(*left.iter().min()?));
    let problem = format!("{count} certificate(s) of clients expire soon, the first in {first}");
    let advice = Remedy::RenewClients;
    Some(Finding::of_cluster(Kind::Certificate, problem, advice))
}

fn lost(node: &NodeStatus, runs: bool) -> Option<Finding> {
    (node.contact == "lost").then(|| {
        let silent = span(node.silent_ms);
        let (problem, remedy) = match runs {
            true => (
                format!("it runs, but has taken no part in Raft for {silent}"),
                "Read in its log what it waits for".into(),
            ),
            false => (
                format!("it has not responded for {silent}"),
                Remedy::BringBack(node.name.clone()),
            ),
        };
        Finding::of(node, Kind::LostMember, problem, remedy)
    })
}

fn different(node: &NodeStatus) -> Option<Finding> {
    (node.data == Some(Agreement::Differs)).then(|| {
        let problem = "its data differ from those of a majority of the voters".to_owned();
        let advice =
            "Keep it running: it replaces its data by itself. Check its disk and its memory";
        Finding::of(node, Kind::DifferentData, problem, advice)
    })
}

fn undecided(status: &Status) -> Option<Finding> {
    let nodes = status
        .nodes
        .iter()
        .filter(|node| node.data == Some(Agreement::Undecided));
    let names = Vec::from_iter(nodes.map(|node| node.name.as_str())).join(", ");
    let problem = format!(
        "the members' data differ, and no majority confirms those of {names}. Nothing is discarded"
    );
    let advice = "Start every member that is down. If that decides nothing, save a snapshot at each member, and restore the one with the right data";
    (!names.is_empty()).then(|| Finding::of_cluster(Kind::DifferentData, problem, advice))
}

fn dropped_batch(status: &Status, node: &NodeStatus) -> Option<Finding> {
    node.report.dropped_batch.then(|| {
let problem = "at its start, the last batch of its log was torn or damaged and was dropped";
let advice = match node.role.votes() && status.voters.total == 1 {
true => "That is harmless after a power cut. Otherwise the newest writes may be lost: check the disk, and restart the clients that cache keys",
false => "That is harmless after a power cut. Otherwise check the disk",
};
Finding::of(node, Kind::DroppedBatch, problem.to_owned(), advice)
})
}

fn disk(node: &NodeStatus) -> Option<Finding> {
    let took = node.report.sync_ms.filter(|took| *took > SYNC_LIMIT_MS)?;
    let problem = format!("its disk is slow: the last fsync took {took:.0} ms");
    let advice =
        "If that lasts, stop other writers to that disk, or move the data directory to an SSD";
    Some(Finding::of(node, Kind::SlowDisk, problem, advice))
}

fn link(node: &NodeStatus) -> Option<Finding> {
    let took = node
        .report
        .round_trip_ms
        .filter(|_| node.report.is_slow())?;
    let problem = format!("its link is long: a round trip from the leader takes {took:.0} ms");
    let advice = "Keep most voters and the clients near the leader, or move the leader with etcdctl's move-leader";
    Some(Finding::of(node, Kind::LongLink, problem, advice))
}

/// How far most clocks of members with data are ahead of the leader's, in milliseconds. The
/// leader's clock may be the wrong one.
fn usual_clock(status: &Status) -> i64 {
    let holders = status.nodes.iter().filter(|node| node.role.holds_data());
    let mut ahead: Vec<i64> = holders
        .filter(|node| node.report.clock_floor.is_none())
        .filter_map(|node| node.report.clock_ahead_ms)
        .collect();
    ahead.sort_unstable();
    let middle = ahead.len().saturating_sub(1) / 2;
    ahead.get(middle).copied().unwrap_or(0)
}

fn past_clock(name: &str, report: &NodeReport) -> Option<Finding> {
    let problem = format!(
        "its clock is wrong: it shows a time before {}, when its certificate began. Nothing is signed by that clock",
        report.clock_floor?
    );
    let advice = "Set it, as with `timedatectl set-ntp true`. If it is right, move node.crt out of a voter's data directory and restart that voter";
    Some(Finding {
        member: Some(name.to_owned()),
        ..Finding::of_cluster(Kind::Clock, problem, advice)
    })
}

fn clock(node: &NodeStatus, usual: i64) -> Option<Finding> {
    let ahead = node.report.clock_ahead_ms?.saturating_sub(usual);
    (ahead.unsigned_abs() > CLOCK_LIMIT_MS).then(|| {
        let side = if ahead < 0 { "behind" } else { "ahead of" };
        let off = span(ahead.unsigned_abs());
        let problem = format!("its clock is {off} {side} the others'");
        let advice = "Synchronize it by NTP, as with `timedatectl set-ntp true`";
        Finding::of(node, Kind::Clock, problem, advice)
    })
}

fn own_certificate(node: &NodeStatus, now_ms: u64) -> Option<Finding> {
    let end = near_end(node.report.certificate_expires_ms?, now_ms)?;
    let problem = format!("its certificate {end}, and it has not been renewed");
    let advice = "Check its clock, and read in its log why the renewal fails";
    Some(Finding::of(node, Kind::Certificate, problem, advice))
}

fn certificate_file(node: &NodeStatus, now_ms: u64) -> Option<Finding> {
    let end = near_end(node.report.cert_file_expires_ms?, now_ms)?;
    let problem = format!("the certificate of its --cert-file {end}");
    let advice = "Replace the file: the node takes the new one without a restart";
    Some(Finding::of(node, Kind::Certificate, problem, advice))
}

/// The end of a certificate in words, if it is near or past.
fn near_end(expires_ms: u64, now_ms: u64) -> Option<String> {
    match expires_ms.checked_sub(now_ms) {
        None => Some(format!("expired {} ago", span(now_ms - expires_ms))),
        Some(left) => (left < CERTIFICATE_WARNING_MS).then(|| format!("expires in {}", span(left))),
    }
}

/// A number of milliseconds in the unit that people would use.
fn span(millis: u64) -> String {
    let whole = |unit: u64| millis.saturating_add(unit / 2) / unit;
    match whole(1_000) {
        seconds @ 0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", whole(60_000)),
        7_200..172_800 => format!("{} h", whole(3_600_000)),
        _ => format!("{} days", whole(86_400_000)),
    }
}
