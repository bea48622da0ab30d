mod findings;

use super::*;
use crate::membership::{
    Arrival, Configuration, Health, MemberFacts, OwnTerm, Policy, RaftFacts, SaidOfLog, Signer,
    plan_assessed,
};
use crate::runtime::Instant;

/// A status of nodes given as (id, role, failure domain, alive). The first one leads.
fn status(nodes: &[(u64, Role, &str, bool)]) -> Status {
    status_with(nodes, Signer::Held, &BTreeMap::new())
}

/// The same with reports of the nodes. All of them hold the signing key or lack it.
fn status_with(
    nodes: &[(u64, Role, &str, bool)],
    signer: Signer,
    reports: &BTreeMap<NodeId, NodeReport>,
) -> Status {
    let policy = Policy::production();
    let now = Instant::from_start(Duration::from_secs(10));
    let mut health = Health::new();
    let mut members = Vec::new();
    for (id, role, domain, alive) in nodes {
        let since = if *alive {
            now - Duration::from_secs(2)
        } else {
            Instant::default()
        };
        health.watch(NodeId(*id), Arrival::Established, since);
        if *alive {
            health.heard(
                NodeId(*id),
                role.receives_log().then_some(0),
                &policy,
                now - Duration::from_millis(100),
            );
        }
        if *role == Role::Spare {
            let no_log = SaidOfLog {
                as_of: 1,
                holds_log: false,
            };
            health.note_spare(NodeId(*id), 1);
            health.said_of_log(NodeId(*id), no_log);
        }
        members.push(store::Member {
            id: *id,
            name: format!("node-{id:x}"),
            role: role.to_stored() as i32,
            peer_addresses: vec![format!("10.0.0.{id}:7400")],
            failure_domain: (*domain).to_owned(),
            ..store::Member::default()
        });
    }
    let facts: Vec<MemberFacts> = members
        .iter()
        .filter_map(|member| MemberFacts::from_stored(member, signer))
        .collect();
    let leader = NodeId(nodes[0].0);
    let assessment = Assessment::assess(&facts, &health, leader, &policy, now);
    let raft = RaftFacts {
        leader,
        configuration: Configuration::Uniform,
        own_term: OwnTerm::Applied,
    };
    Status::compute(
        ClusterId(0xc1),
        Epoch(1),
        &members,
        reports,
        &assessment,
        &plan_assessed(&assessment, raft, &policy),
    )
}

#[test]
fn three_voters_are_only_highly_available_while_they_live() {
    let well = status(&[
        (1, Role::Voter, "", true),
        (2, Role::Voter, "", true),
        (3, Role::Voter, "", true),
    ]);
    assert_eq!(well.availability, Availability::HighlyAvailable);
    let wounded = status(&[
        (1, Role::Voter, "", true),
        (2, Role::Voter, "", true),
        (3, Role::Voter, "", false),
    ]);
    assert_eq!(wounded.availability, Availability::Available);
    assert_eq!(
        wounded.voters,
        VoterStatus {
            total: 3,
            alive: 2,
            needed: 2,
            survives: Some(0)
        }
    );
    let lost = status(&[
        (1, Role::Voter, "", true),
        (2, Role::Voter, "", false),
        (3, Role::Voter, "", false),
    ]);
    assert_eq!(lost.availability, Availability::Unavailable);
    assert_eq!(lost.voters.survives, None);
}

#[test]
fn the_text_reads_like_that_of_microk8s() {
    let status = status(&[
        (1, Role::Voter, "east", true),
        (2, Role::Voter, "east", true),
        (3, Role::Voter, "west", false),
        (4, Role::Spare, "west", true),
    ]);
    assert_eq!(
        status.to_string(),
        "quorate is running\n\
         high-availability: no\n  \
         leader: node-1\n  \
         datastore voter nodes: node-1=10.0.0.1:7400 node-2=10.0.0.2:7400 node-3=10.0.0.3:7400 (lost)\n  \
         datastore standby nodes: none\n  \
         datastore spare nodes: node-4=10.0.0.4:7400\n  \
         voters: 2 of 3 alive, 2 needed\n  \
         survives: 0 more failure(s)\n  \
         survives the loss of any failure domain: no\n  \
         planner: node-4 becomes standby (more standbys)"
    );
}

#[test]
fn lost_signing_key_is_shown_when_all_voters_have_said_that_they_lack_it() {
    let status = |signer, reported: &[u64]| {
        let reports = reported
            .iter()
            .map(|id| (NodeId(*id), NodeReport::default()));
        status_with(
            &[(1, Role::Voter, "", true), (2, Role::Voter, "", true)],
            signer,
            &reports.collect(),
        )
    };
    assert!(status(Signer::Held, &[1, 2]).signing_key);
    assert!(
        status(Signer::Missing, &[1]).signing_key,
        "node 2 may have it"
    );
    let lost = status(Signer::Missing, &[1, 2]);
    assert!(!lost.signing_key);
    assert!(
        findings::text(&lost).contains("no machine can join"),
        "{lost}"
    );
}

#[test]
fn what_nodes_said_of_themselves_is_shown() {
    let mut status = status(&[(1, Role::Voter, "", true), (2, Role::Voter, "", true)]);
    assert!(!status.to_string().contains("certificates"));
    let told = |millis| NodeReport {
        certificate_expires_ms: Some(millis),
        ..NodeReport::default()
    };
    status.nodes[0].report = told(1_764_000_001_000);
    status.nodes[1].report = NodeReport {
        other_aims: Some("voters 1/1/3".to_owned()),
        ..told(1_764_000_000_000)
    };
    let text = findings::text(&status);
    assert!(
        text.contains("the first to expire is that of node-2, at 2025-11-24T16:00:00Z"),
        "{text}"
    );
    assert!(
        text.contains("node-2: would aim at something else as a leader (voters 1/1/3)"),
        "{text}"
    );
}

#[test]
fn round_trips_are_shown_and_a_distant_member_is_slow() {
    let mut status = status(&[1, 2, 3].map(|id| (id, Role::Voter, "", true)));
    status.nodes[0].report.heartbeat_ms = Some(50.0);
    status.nodes[1].report.round_trip_ms = Some(0.31);
    status.nodes[2].report.round_trip_ms = Some(600.0);
    let text = status.to_string();
    for line in [
        "high-availability: yes\n",
        "voter nodes: node-1=10.0.0.1:7400 node-2=10.0.0.2:7400 node-3=10.0.0.3:7400 (slow)\n",
        "round trips from the leader: node-2 0.3 ms, node-3 600.0 ms; heartbeat 50 ms\n",
    ] {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn a_domain_that_holds_a_majority_is_a_single_point_of_failure() {
    let crowded = status(&[
        (1, Role::Voter, "east", true),
        (2, Role::Voter, "east", true),
        (3, Role::Voter, "west", true),
    ]);
    assert!(!crowded.failure_domains.survives_any);
    let spread = status(&[
        (1, Role::Voter, "east", true),
        (2, Role::Voter, "west", true),
        (3, Role::Voter, "cellar", true),
    ]);
    assert!(spread.failure_domains.survives_any);
}

/// Checks that every written field is in the schema, and that every required field is written.
fn matches(schema: &serde_json::Value, value: &serde_json::Value, at: &str) {
    let Some(properties) = schema["properties"].as_object() else {
        return;
    };
    let fields = value.as_object().expect(at);
    for (name, field) in fields {
        let described = properties.get(name);
        let described = described.unwrap_or_else(|| panic!("{at}.{name} is not described"));
        match field.as_array() {
            Some(items) => items
                .iter()
                .for_each(|item| matches(&described["items"], item, name)),
            None => matches(described, field, name),
        }
    }
    for required in schema["required"].as_array().expect(at) {
        let name = required.as_str().expect("a name");
        assert!(fields.contains_key(name), "{at}.{name} is missing");
    }
}

#[test]
fn the_schema_describes_every_field() {
    let schema = include_str!("../../../docs/status.schema.json");
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    let status = status(&[
        (10, Role::Voter, "east", true),
        (11, Role::Spare, "west", false),
    ]);
    let value = serde_json::to_value(&status).unwrap();
    matches(&schema, &value, "status");
    let all = schema["properties"].as_object().unwrap().len();
    // The schema has two more fields, which the command adds: `reason` and `kubernetes`.
    assert_eq!(value.as_object().unwrap().len() + 2, all);
}

#[test]
fn the_json_is_what_the_documentation_says() {
    let status = status(&[(10, Role::Voter, "east", true)]);
    let json = serde_json::to_string_pretty(&status).unwrap();
    insta::assert_snapshot!(json, @r#"
    {
      "cluster": "c1",
      "epoch": 1,
      "availability": "available",
      "high_availability": false,
      "alarms": [],
      "findings": [],
      "leader": "a",
      "voters": {
        "total": 1,
        "alive": 1,
        "needed": 1,
        "survives": 0
      },
      "failure_domains": {
        "survives_any": false,
        "copies": {
          "east": 1
        }
      },
      "signing_key": true,
      "keys": {
        "rotation": null,
        "waits_for": [],
        "absent": [],
        "clients_until_ms": null,
        "removed_holders": []
      },
      "nodes": [
        {
          "id": "a",
          "name": "node-a",
          "role": "voter",
          "contact": "responding",
          "silent_ms": 0,
          "caught_up": true,
          "lag": 0,
          "failure_domain": "east",
          "peer_addresses": [
            "10.0.0.10:7400"
          ],
          "client_addresses": [],
          "leaving": false,
          "data": null,
          "compared_ms": null,
          "version": null,
          "trouble": null,
          "disk_full": null,
          "sync_ms": null,
          "round_trip_ms": null,
          "heartbeat_ms": null,
          "clock_ahead_ms": null,
          "certificate_expires_ms": null,
          "cert_file_expires_ms": null,
          "revision": null,
          "compacted_revision": null,
          "database_bytes": null,
          "other_aims": null
        }
      ],
      "planner": {
        "reason": "settled"
      },
      "planner_says": "nothing to do"
    }
    "#);
}

#[test]
fn another_node_reads_what_the_leader_has_written() {
    let mut sent = status(&[(1, Role::Voter, "", true), (2, Role::Standby, "", false)]);
    sent.keys.waits_for = vec!["a".to_owned(), "b".to_owned()];
    sent.keys.absent = vec!["b".to_owned()];
    let received = ReceivedStatus::parse(&serde_json::to_string(&sent).unwrap());
    assert!(received.is_lost(NodeId(2)) && !received.is_lost(NodeId(1)));
    assert_eq!(received.keys.waits_for, sent.keys.waits_for);
    assert_eq!(received.keys.absent, sent.keys.absent);
}
