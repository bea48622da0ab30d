//! Each kind of problem is found from its threshold on, and not before.

use super::status;
use crate::membership::findings::{Kind, LeaderFacts, find};
use crate::membership::status::{Agreement, NodeReport};
use crate::membership::{Role, Status};
use crate::proto::store::IssuedCertificate;
use crate::runtime::WallTime;

const NOW_MS: u64 = 1_764_000_000_000;
const DAY_MS: u64 = 86_400_000;

const FACTS: LeaderFacts<'static> = LeaderFacts {
    now: WallTime::from_millis(NOW_MS),
    quota_bytes: Some(1_000),
    compacts: false,
    issued: &[],
};

fn three() -> Status {
    status(&[1, 2, 3].map(|id| (id, Role::Voter, "", true)))
}

fn kinds(status: &Status, facts: &LeaderFacts<'_>) -> Vec<Kind> {
    find(status, facts).iter().map(|found| found.kind).collect()
}

/// The text of `status` with its findings.
pub(super) fn text(status: &Status) -> String {
    let findings = find(status, &FACTS);
    Status {
        findings,
        ..status.clone()
    }
    .to_string()
}

/// The lines of all findings.
fn lines(status: &Status, facts: &LeaderFacts<'_>) -> String {
    let found = find(status, facts);
    found
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_report_is_trouble_only_beyond_its_threshold() {
    type Change = fn(&mut NodeReport);
    let table: [(Change, Option<Kind>); 14] = [
        (|it| it.clock_floor = Some(FACTS.now), Some(Kind::Clock)),
        (|it| it.sync_ms = Some(100.0), None),
        (|it| it.sync_ms = Some(101.0), Some(Kind::SlowDisk)),
        (|it| it.round_trip_ms = Some(50.0), None),
        (|it| it.round_trip_ms = Some(51.0), Some(Kind::LongLink)),
        (
            |it| it.certificate_expires_ms = Some(NOW_MS + 30 * DAY_MS),
            None,
        ),
        (
            |it| it.certificate_expires_ms = Some(NOW_MS + 29 * DAY_MS),
            Some(Kind::Certificate),
        ),
        (
            |it| it.cert_file_expires_ms = Some(NOW_MS - 1),
            Some(Kind::Certificate),
        ),
        (|it| it.bytes_in_use = Some(799), None),
        (|it| it.bytes_in_use = Some(800), Some(Kind::Quota)),
        (|it| history(it, -1, 9_999), None),
        (|it| history(it, -1, 10_000), Some(Kind::NoCompaction)),
        (|it| history(it, 5, 1_000_004), None),
        (|it| history(it, 5, 1_000_005), Some(Kind::NoCompaction)),
    ];
    for (row, (change, expected)) in table.into_iter().enumerate() {
        let mut status = three();
        change(&mut status.nodes[0].report);
        assert_eq!(kinds(&status, &FACTS), expected.as_slice(), "row {row}");
    }
}

fn history(report: &mut NodeReport, compacted: i64, revision: i64) {
    (report.compacted_revision, report.revision) = (Some(compacted), Some(revision));
}

#[test]
fn a_long_history_is_no_trouble_while_the_leader_compacts() {
    let mut status = three();
    history(&mut status.nodes[0].report, -1, 5_000_000);
    let facts = LeaderFacts {
        compacts: true,
        ..FACTS
    };
    assert_eq!(lines(&status, &facts), "");
}

#[test]
fn the_wrong_clock_is_named_also_if_it_is_the_leaders() {
    let mut status = three();
    for (node, ahead) in status.nodes.iter_mut().zip([0, -5_400_000, -5_400_900]) {
        node.report.clock_ahead_ms = Some(ahead);
    }
    status.findings = find(&status, &FACTS);
    let text = status.to_string();
    let wrong = "\n  node-1: its clock is 90 min ahead of the others'\n    next step: Synchronize";
    assert!(text.contains(wrong), "{text}");
    assert_eq!(text.matches("its clock is").count(), 1, "{text}");
}

#[test]
fn two_failure_domains_are_trouble_and_three_are_not() {
    let four = |last| {
        status(&[
            (1, Role::Voter, "west", true),
            (2, Role::Voter, "east", true),
            (3, Role::Voter, "east", true),
            (4, Role::Standby, last, true),
        ])
    };
    let text = lines(&four("west"), &FACTS);
    assert!(
        text.contains("the loss of east stops the cluster"),
        "{text}"
    );
    assert_eq!(lines(&four("cellar"), &FACTS), "");
}

#[test]
fn the_old_report_of_a_lost_member_is_not_judged() {
    let mut status = status(&[1, 2, 3].map(|id| (id, Role::Voter, "", id < 3)));
    status.nodes[2].report.sync_ms = Some(900.0);
    assert_eq!(kinds(&status, &FACTS), [Kind::LostMember]);
}

#[test]
fn only_the_newest_valid_certificate_of_a_client_counts() {
    let certificate = |name: &str, expires_at_ms, revoked| IssuedCertificate {
        name: name.to_owned(),
        expires_at_ms,
        revoked,
        ..IssuedCertificate::default()
    };
    let issued = [
        certificate("renewed", NOW_MS + DAY_MS, false),
        certificate("renewed", NOW_MS + 365 * DAY_MS, false),
        certificate("revoked", NOW_MS + DAY_MS, true),
        certificate("expired", NOW_MS - 1, false),
        certificate("forgotten", NOW_MS + 3 * DAY_MS, false),
    ];
    let facts = LeaderFacts {
        issued: &issued,
        ..FACTS
    };
    let text = lines(&three(), &facts);
    let expected = "cluster: 1 certificate(s) of clients expire soon, the first in 3 days.";
    assert!(text.starts_with(expected), "{text}");
    assert!(!text.contains("forgotten"), "{text}");
}

#[test]
fn the_numbers_of_a_lying_member_cause_no_overflow() {
    for ahead in [i64::MIN, i64::MAX] {
        let mut status = three();
        for node in &mut status.nodes[..2] {
            node.report.clock_ahead_ms = Some(ahead);
            node.report.certificate_expires_ms = Some(1);
        }
        status.nodes[2].report.clock_ahead_ms = Some(0);
        assert!(kinds(&status, &FACTS).contains(&Kind::Clock));
    }
}

#[test]
fn without_a_quorum_the_only_command_is_recover() {
    let mut status = status(&[1, 2, 3].map(|id| (id, Role::Voter, "", id == 1)));
    status.signing_key = false;
    status.keys.absent = vec!["node-2".to_owned()];
    status.keys.removed_holders = vec!["stolen".to_owned()];
    let text = text(&status);
    let commands: Vec<_> = text.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands, ["quorate recover --lost node-2 --lost node-3"]);
    assert_eq!(kinds(&status, &FACTS)[0], Kind::NoQuorum);
}

#[test]
fn a_member_that_reports_a_failed_disk_is_not_taken_for_dead() {
    let mut status = status(&[1, 2, 3].map(|id| (id, Role::Voter, "", id < 3)));
    for (age_ms, is_full, expected) in [
        (1_000, true, Kind::FullDisk),
        (1_000, false, Kind::FailedDisk),
        (9_000, true, Kind::LostMember),
    ] {
        status.nodes[2].report = NodeReport {
            problem: Some("the log cannot be written".to_owned()),
            disk_full: Some(is_full),
            lacks_raft: true,
            received: Some(WallTime::from_millis(NOW_MS - age_ms)),
            ..NodeReport::default()
        };
        assert_eq!(kinds(&status, &FACTS), [expected]);
    }
}

#[test]
fn no_join_is_advised_while_no_machine_can_join() {
    let mut status = status(&[1, 2, 3].map(|id| (id, Role::Voter, "", id < 3)));
    assert!(text(&status).contains("add-node --replace node-3"));
    status.keys.rotation = Some("trust");
    assert!(!text(&status).contains("add-node"));
}

#[test]
fn different_data_are_a_finding_and_end_high_availability() {
    for data in [Agreement::Agrees, Agreement::Differs, Agreement::Undecided] {
        let mut status = three();
        status.note_comparison(crate::ids::NodeId(2), data, std::time::Duration::ZERO);
        assert_eq!(status.high_availability, data == Agreement::Agrees);
        assert_eq!(
            kinds(&status, &FACTS) == [Kind::DifferentData],
            data != Agreement::Agrees
        );
    }
}
