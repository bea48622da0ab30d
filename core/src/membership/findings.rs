//! Finds problems in the status of a cluster, and says what to do about them.
//!
//! A finding never changes the exit code of `quorate status`: the cluster still takes writes. The
//! table of findings in `core/docs/operations.md` has the same thresholds.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::status::{NodeStatus, Status};
use crate::proto::store::IssuedCertificate;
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
    pub advice: &'static str,
}

/// The kinds of findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A member has not responded for a long time.
    LostMember,
    /// The last fsync of a member was slow.
    SlowDisk,
    /// The round trip from the leader to a member is long.
    LongLink,
    /// A member's clock differs from most others.
    Clock,
    /// A certificate expires soon, or has expired.
    Certificate,
    /// History grows and nobody compacts it.
    NoCompaction,
    /// The database is near its quota.
    Quota,
    /// The cluster has two members.
    TwoMembers,
    /// The data are in exactly two failure domains.
    TwoDomains,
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

/// All problems that `status` shows: those of the cluster, then those of each member.
#[must_use]
pub fn find(status: &Status, facts: &LeaderFacts<'_>) -> Vec<Finding> {
    let usual_clock = usual_clock(status);
    let now = facts.now.millis().saturating_add_signed(usual_clock);
    let leads = |node: &&NodeStatus| status.leader.as_ref() == Some(&node.id);
    let leader = status.nodes.iter().find(leads);
    let mut found = vec![
        shape(status),
        leader.and_then(|leader| history(leader, facts)),
        leader.and_then(|leader| quota(leader, facts)),
        client_certificates(facts.issued, now),
    ];
    for node in &status.nodes {
        found.push(lost(node));
        // The report of any other member is out of date.
        if responds(node) {
            found.extend([disk(node), link(node), clock(node, usual_clock)]);
            found.extend([own_certificate(node, now), certificate_file(node, now)]);
        }
    }
    found.into_iter().flatten().collect()
}

impl Finding {
    fn of_cluster(kind: Kind, problem: String, advice: &'static str) -> Self {
        Self {
            kind,
            member: None,
            problem,
            advice,
        }
    }

    fn of(node: &NodeStatus, kind: Kind, problem: String, advice: &'static str) -> Self {
        Self {
            member: Some(node.name.clone()),
            ..Self::of_cluster(kind, problem, advice)
        }
    }
}

/// One line of `quorate status`.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.member.as_deref().unwrap_or("cluster");
        write!(f, "{subject}: {}. {}", self.problem, self.advice)
    }
}

fn responds(node: &NodeStatus) -> bool {
    node.contact == "responding"
}

/// Finds a number of members or domains that survives less than it seems to.
fn shape(status: &Status) -> Option<Finding> {
    let copies = &status.failure_domains.copies;
    if status.nodes.len() == 2 {
        let problem = "two machines survive no failure of the one that votes".to_owned();
        let advice = "Add a third machine with `quorate add-node`";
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
    let advice = "Add a machine in a third place, with a --failure-domain of its own";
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
    let bytes = leader.report.database_bytes?;
    let percent = bytes.saturating_mul(100).checked_div(facts.quota_bytes?)?;
    (percent >= QUOTA_WARNING_PERCENT).then(|| {
        let problem = format!("the database has reached {percent} % of its quota");
        let advice = "Delete keys, compact and defragment, or raise --quota-backend-bytes";
        Finding::of_cluster(Kind::Quota, problem, advice)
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
    let advice =
        "See `quorate client-cert list`, and issue new ones with `quorate client-cert NAME`";
    Some(Finding::of_cluster(Kind::Certificate, problem, advice))
}

fn lost(node: &NodeStatus) -> Option<Finding> {
    (node.contact == "lost").then(|| {
        let problem = format!("it has not responded for {}", span(node.silent_ms));
        let advice =
            "Start it again. If it is gone for good, run `quorate remove-node NAME --force`";
        Finding::of(node, Kind::LostMember, problem, advice)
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
    let advice = "Keep most voters and the clients near the leader, or move the leader with `etcdctl move-leader`";
    Some(Finding::of(node, Kind::LongLink, problem, advice))
}

/// How far most clocks of members with data are ahead of the leader's, in milliseconds. The
/// leader's clock may be the wrong one.
fn usual_clock(status: &Status) -> i64 {
    let holders = status.nodes.iter().filter(|node| node.role.holds_data());
    let mut ahead: Vec<i64> = holders
        .filter_map(|node| node.report.clock_ahead_ms)
        .collect();
    ahead.sort_unstable();
    let middle = ahead.len().saturating_sub(1) / 2;
    ahead.get(middle).copied().unwrap_or(0)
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
