//! What the world of real processes can run.

use std::time::Duration;

use quorate_sim::faults::Kind;
use quorate_sim::options::Tls;

use super::file::{Wrong, line_of, wrong};
use super::{Expect, Listed, Refusal, Scenario, Sql, Target};
use crate::scenario::engine::PROCESS_FAULTS;

impl Scenario {
    /// This scenario for the world of real processes. A swarm then draws only what that world has,
    /// and SQL and TLS are left out if only some seeds have them.
    /// `text` is the scenario's file, if its lines still describe the scenario.
    ///
    /// # Errors
    /// With the first fault or setting that the scenario names and the world lacks.
    pub fn for_processes(&self, text: Option<&str>) -> Result<Self, Refusal> {
        let mut scenario = self.clone();
        let (cluster, faults) = (&mut scenario.cluster, &mut scenario.faults);
        cluster.reserve.get_or_insert(0);
        cluster.domains.get_or_insert(0);
        faults.points.get_or_insert(false);
        faults.aimed.get_or_insert(false);
        cluster
            .tls
            .retain(|tls| *tls == Tls::Off || !self.cluster.tls.contains(&Tls::Off));
        if faults.swarm {
            (faults.faultless, scenario.time.idle) = (None, Duration::ZERO);
            let lacking = Kind::all().filter(|kind| !PROCESS_FAULTS.contains(kind));
            faults.except.extend(lacking);
        }
        if scenario.sql.percent < 100 {
            scenario.sql = Sql::default();
        }
        match scenario.check_for_processes() {
            Ok(()) => Ok(scenario),
            Err(wrong) => Err(Refusal {
                source: scenario.arguments,
                line: text.and_then(|text| line_of(&wrong, text)),
                reason: wrong.to_string(),
            }),
        }
    }

    fn check_for_processes(&self) -> Result<(), Wrong> {
        // A rollback of all disks needs no repair afterwards, because no cluster survives it.
        let mut stand_in = self.clone();
        let is_rollback =
            |fault: &&mut Listed| fault.kind == Kind::StaleImage && fault.on == [Target::All];
        for rollback in stand_in.listed.iter_mut().filter(is_rollback) {
            rollback.kind = Kind::Kill;
        }
        stand_in.check(&PROCESS_FAULTS)?;
        let cluster = &self.cluster;
        let settings = [
            ("store", self.store.is_some()),
            ("bug", self.bug.is_some()),
            ("expect", self.expect != Expect::Convergence),
            ("disaster", self.disaster.is_some()),
            ("cluster.reserve", cluster.reserve != Some(0)),
            ("cluster.domains", cluster.domains != Some(0)),
            ("cluster.snapshot-every", cluster.snapshot_every.is_some()),
            ("cluster.standbys", cluster.standbys.is_some()),
            ("cluster.keep", cluster.keep.is_some()),
            ("cluster.kubernetes", cluster.kubernetes),
            ("cluster.tls", cluster.tls.iter().any(|it| *it != Tls::Off)),
            ("time.idle", !self.time.idle.is_zero()),
            ("sql.workloads", !self.sql.workloads.is_empty()),
            ("branches", !self.branches.is_empty()),
            ("point", !self.points.is_empty()),
            ("faults.aimed", self.faults.aimed != Some(false)),
            (
                "fault.when",
                self.listed
                    .iter()
                    .flat_map(Listed::sequence)
                    .any(|it| it.when.is_some()),
            ),
            ("faults.points", self.faults.points != Some(false)),
        ];
        match settings.into_iter().find(|(_, is_set)| *is_set) {
            Some((key, _)) => Err(wrong(
                key,
                "is allowed only in the simulated worlds, madsim and turmoil",
            )),
            None => Ok(()),
        }
    }
}
