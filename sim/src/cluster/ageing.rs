//! Lets a cluster at rest outlive its certificates, its streams of SQL and its transaction ids.
//!
//! All wall clocks leap together, so the real lives are under test. `void_lines` has the expiry of
//! join tokens, `void_certificates` that of clients, and the judge of the etcd API that of user
//! tokens and leases.

use std::time::Duration;

use quorate::join::identity_files::IdentityFiles;
use quorate::runtime::{self, Disk as _, buggify};
use quorate::tls::Validity;
use rand::RngExt as _;
use serde_json::{Value, json};

use super::requests::TIMEOUT;
use super::{Cluster, SqlPort};
use crate::clock::MachineClock;
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::trace::Place;
use crate::world::{SimulatedTime as _, World as _};

const DAY_HOURS: i64 = 24;

/// Whether a certificate has a third of its life left, as its renewal promises.
pub(super) fn is_fresh(dates: Validity) -> bool {
    let (first, last) = (dates.not_before.millis(), dates.not_after.millis());
    (first..=last - (last - first) / 3).contains(&runtime::wall().millis())
}

impl<E: Engine> Cluster<'_, E> {
    /// Lets more than a year pass, if the options say so. The seed draws whether the nodes run
    /// meanwhile. The cluster must have converged, and has `bound` to do so after each leap.
    ///
    /// # Errors
    /// With the first thing that was not renewed, or did not expire in its time.
    pub fn age(&mut self, bound: Duration) -> Result<(), NotYet> {
        if !self.options.ages {
            return Ok(());
        }
        if self.sql.probe_token.is_some() {
            let failed = || NotYet::Aged("a request of SQL has failed".to_owned());
            self.outlive_sql().ok_or_else(failed)??;
        }
        let mut rng = self.world.seed().labelled("switched off").rng();
        // Each leap has its days, and whether the nodes are off. Certificates that are lost on day
        // 100 are renewed apart from the others, so that no restart for one hides another.
        let (leaps, count): (&[(i64, bool)], _) = match rng.random_ratio(1, 3) {
            true => (&[(400, true)], "aged-switched-off"),
            false if self.options.kubernetes => {
                (&[(100, true), (150, false), (120, false)], "aged-running")
            }
            false => (&[(250, false), (250, false)], "aged-running"),
        };
        for &(days, is_off) in leaps {
            let stopped = Vec::from_iter(self.nodes.iter().copied().filter(|_| is_off));
            for host in &stopped {
                let _ = self.world.kill(*host);
                let disk = self.world.machine(*host).disk();
                for file in disk.files() {
                    if file.contains("/kubernetes/pki/") && file.contains(".pem") && rng.random() {
                        let _ = disk.mount().remove(file.as_ref());
                    }
                }
            }
            self.leap(days * DAY_HOURS);
            for host in &stopped {
                let _ = self.world.start(*host);
            }
            let converged = self.converge(bound);
            converged.map_err(|why| NotYet::Aged(format!("{days} days later: {why}")))?;
        }
        self.world.count(Place::World, count, String::new());
        Ok(())
    }

    pub(super) fn leap(&mut self, hours: i64) {
        for host in self.world.hosts() {
            self.world
                .machine(host)
                .clock()
                .bump_wall(hours * 3_600_000);
        }
    }

    /// The first node that had a certificate from long before the run, and when. Nodes are checked
    /// only while [progress is demanded](Self::demand_progress).
    #[must_use]
    pub fn signed_in_past(&self) -> Option<(HostId, Duration)> {
        self.signed_in_past
    }

    /// Notes such a node. One that has lost its certificate cannot know that its clock is wrong.
    pub(super) fn check_signing_times(&mut self) {
        let earliest = MachineClock::new().wall(Duration::ZERO) - Duration::from_hours(24);
        let is_early = |host: &HostId| {
            self.replica(*host)
                .is_some_and(|it| it.peers().tls().validity().not_before < earliest)
        };
        let found = self
            .nodes
            .iter()
            .copied()
            .find(is_early)
            .filter(|_| self.damaged.is_empty());
        self.signed_in_past = self
            .signed_in_past
            .or(found.map(|host| (host, self.world.now())));
    }

    /// Checks that no node of a cluster that ages has missed a renewal.
    pub(super) fn certificates_are_fresh(&mut self) -> Result<(), NotYet> {
        if !self.options.ages {
            return Ok(());
        }
        for host in self.nodes.clone() {
            let are_fresh = self.with_node(host.number(), |node| async move {
                let server =
                    IdentityFiles::of(node.directory()).server_identity(&node.view().get());
                is_fresh(node.replica().peers().tls().validity())
                    && server.is_none_or(|it| Validity::of(&it.certificate).is_ok_and(is_fresh))
            });
            if !matches!(are_fresh, Ok(true)) {
                return Err(NotYet::Unchanged(host, "renewed its certificates"));
            }
        }
        Ok(())
    }

    /// `None` if a request fails.
    fn outlive_sql(&mut self) -> Option<Result<(), NotYet>> {
        let wrong = |why: String| Some(Err(NotYet::Aged(why)));
        let run = |sql| json!({"requests": [{"type": "sequence", "sql": sql}]});
        buggify::set_limit("limit/sql.idle-seconds", 3);
        for (sql, seconds) in [("BEGIN IMMEDIATE", 2), ("CREATE TEMP TABLE own (it)", 4)] {
            let baton = self.post(None, run(sql))?["baton"].as_str()?.to_owned();
            self.advance(Duration::from_secs(seconds));
            let late = self.post(None, json!({"baton": baton, "requests": []}))?;
            if late["code"] != "STREAM_EXPIRED" {
                return wrong(format!("{seconds} s after {sql} a stream gets {late}"));
            }
        }
        // An id lasts for a day. The commit of a later id removes it.
        for (id, hours, is_known) in [(1, 0, true), (2, 23, true), (3, 2, false)] {
            self.leap(hours);
            let done = self.post(Some(id), run("UPDATE probes SET done = done + 1"))?;
            done["results"][0].get("response")?;
            let asked = self.post(None, json!({"requests": [{"type": "outcome", "id": "1"}]}))?;
            if asked["results"][0]["response"]["committed"].as_bool()? != is_known {
                return wrong("a transaction id does not last for one day".to_owned());
            }
        }
        self.world.count(Place::World, "aged-sql", String::new());
        Some(Ok(()))
    }

    fn post(&mut self, id: Option<u32>, pipeline: Value) -> Option<Value> {
        let (token, leader) = (self.sql.probe_token.clone()?, HostId::new(self.leader()?));
        let dialer = self.dialer();
        let post = async move {
            SqlPort::of(&dialer, leader, TIMEOUT)
                .post(&token, false, id, &pipeline)
                .await
        };
        self.world.run(leader, TIMEOUT, post)?.ok()
    }
}
