//! Each simulated store gets the verdicts that its isolation implies.

use quorate_jepsen_style::check::Verdict;
use quorate_jepsen_style::check::cycles::{
    Anomaly, CycleKind, Findings, IsolationLevel, Layer, list_append, rw_register,
};

use crate::generate::{Shape, Store, Workload, generate};

fn judge(seed: u64, store: Store, workload: Workload) -> Findings {
    let shape = Shape {
        processes: 8,
        keys: 3,
        writes_per_key: 12,
        ..Shape::usual(workload, 400)
    };
    let history = generate(seed, store, &shape);
    match workload {
        Workload::ListAppend => list_append(&history),
        Workload::Register => rw_register(&history),
    }
    .expect("what is generated can be judged")
}

fn passes(findings: &Findings, level: IsolationLevel) -> bool {
    findings.verdict(level) == Verdict::Pass
}

#[test]
fn a_strict_store_always_passes() {
    for seed in 0..150 {
        for workload in [Workload::ListAppend, Workload::Register] {
            let findings = judge(seed, Store::Strict, workload);
            assert!(
                findings.anomalies().is_empty(),
                "seed {seed}, {workload:?}: {findings:?}"
            );
        }
    }
}

#[test]
fn a_lagging_replica_is_serializable_but_not_strictly() {
    for seed in 0..60 {
        for workload in [Workload::ListAppend, Workload::Register] {
            let findings = judge(seed, Store::Lagging, workload);
            assert!(
                passes(&findings, IsolationLevel::Serializable),
                "seed {seed}, {workload:?}: {findings:?}"
            );
            assert!(
                !passes(&findings, IsolationLevel::StrictSerializable),
                "seed {seed}, {workload:?}"
            );
        }
    }
}

#[test]
fn snapshots_allow_write_skew_only() {
    for seed in 0..60 {
        let findings = judge(seed, Store::Snapshot, Workload::ListAppend);
        assert!(
            passes(&findings, IsolationLevel::StrongSnapshotIsolation),
            "seed {seed}: {findings:?}"
        );
        let skew = Anomaly::Cycle(CycleKind::G2Item, Layer::Value);
        assert!(
            findings.anomalies().contains_key(&skew),
            "seed {seed}: {findings:?}"
        );
    }
}

#[test]
fn a_store_without_conflict_detection_loses_updates() {
    let mut seeds_with_a_loss = [0; 2];
    for seed in 0..60 {
        for (workload, losses) in [Workload::ListAppend, Workload::Register]
            .into_iter()
            .zip(&mut seeds_with_a_loss)
        {
            let findings = judge(seed, Store::Careless, workload);
            let lost = findings.anomalies().contains_key(&Anomaly::LostUpdate);
            *losses += u32::from(lost);
            let passes = passes(&findings, IsolationLevel::SnapshotIsolation);
            // A list shows the order of appends, so other anomalies may be found without a lost
            // update.
            assert!(
                !passes || !lost && workload == Workload::Register,
                "seed {seed}, {workload:?}"
            );
        }
    }
    // In a few runs no two transactions read and write the same key at a time.
    assert!(
        seeds_with_a_loss.iter().all(|losses| *losses > 50),
        "{seeds_with_a_loss:?}"
    );
}
