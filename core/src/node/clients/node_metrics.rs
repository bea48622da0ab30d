//! A node's own metrics on the page `/metrics`: Raft, the disks, the cluster.
//!
//! Only the leader reports cluster-wide metrics, so that a sum or a maximum over all
//! nodes is right.

use std::sync::Arc;

use super::overview::Overview;
use super::process_metrics::write_process;
use crate::membership::status::Agreement;
use crate::membership::{Role, Status};
use crate::metrics::{Exposition, Kind};
use crate::node::context::NodeContext;
use crate::node::members::admission::Admission;
use crate::node::members::status_board::StatusBoard;
use crate::node::sql::SqlService;
use crate::proto::admin::AvailabilityCode;
use crate::proto::etcdserverpb::{AlarmMember, AlarmType};
use crate::raft::proposer::Proposer;
use crate::raft::types::LogId;
use crate::runtime;
use crate::sql;
use crate::state::{self, Reader, StateError};
use crate::storage::file_names::LOG_HEAD;

/// Writes the metrics of a node.
pub(crate) struct NodeMetrics {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) status: Arc<StatusBoard>,
    pub(crate) admission: Arc<Admission>,
    /// The data of the status page.
    pub(crate) overview: Arc<Overview>,
    pub(crate) sql: Arc<SqlService>,
}

impl NodeMetrics {
    pub(crate) async fn write(&self, page: &mut Exposition, alarms: &[AlarmMember]) {
        self.write_obstacles(page, alarms);
        self.write_leader(page).await;
        self.write_proposals(page);
        self.write_disks(page);
        self.write_peers(page);
        self.write_own(page);
        self.sql.write_metrics(page);
        self.write_sql_space(page);
        self.write_state(page).await;
        write_cluster(page, self.status.latest().as_deref());
        runtime::blocking(|| {
            let mut process = Exposition::default();
            write_process(&*runtime::disk(), &mut process);
            process
        })
        .await
        .append_to(page);
    }

    async fn write_leader(&self, page: &mut Exposition) {
        let replica = &self.node.replica;
        let has_leader = if replica.raft().is_some() {
            replica.leadership().for_clients().is_some()
        } else {
            // A node without Raft asks the leader whether that has a quorum.
            let reply = self.status.status().await;
            reply.is_ok_and(|reply| reply.availability() != AvailabilityCode::Unavailable)
        };
        let name = "etcd_server_has_leader";
        let help = "Whether this node has a leader.";
        page.gauge(name, help, u8::from(has_leader));
        let name = "etcd_server_is_leader";
        let leads = has_leader && replica.leads();
        page.gauge(name, "Whether this node leads.", u8::from(leads));
        let name = "etcd_server_leader_changes_seen_total";
        let help = "How many leaders this node has followed since it was started.";
        page.counter(name, help, replica.leaders_seen().unwrap_or_default());
    }

    /// What keeps this node from writing.
    fn write_obstacles(&self, page: &mut Exposition, alarms: &[AlarmMember]) {
        let writes = alarms.is_empty() && self.node.replica.problem().reason().is_none();
        let help = "Whether no alarm and no problem of its own keeps this node from writing.";
        page.gauge("quorate_takes_writes", help, u8::from(writes));
        let help = "Whether this node passes its clients' requests to another member.";
        page.gauge("quorate_forwards", help, u8::from(self.node.forwards()));
        let help = "Whether this node lists the alarm, for the cluster or for its own disk.";
        let mut raised = page.metric("quorate_alarm", Kind::Gauge, help);
        for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
            let is_raised = alarms.iter().any(|alarm| alarm.alarm() == kind);
            raised.add(&[("alarm", kind.as_str_name())], u8::from(is_raised));
        }
        if let Ok(free) = self.node.record.directory().free_bytes() {
            let help = "Free space of the file system with the data directory.";
            page.gauge("quorate_disk_free_bytes", help, free);
        }
    }

    fn write_proposals(&self, page: &mut Exposition) {
        let replica = &self.node.replica;
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let name = "etcd_server_proposals_committed_total";
        let help = "The last log entry that this node knows to be committed.";
        page.gauge(name, help, index(replica.known_committed()));
        let applied = replica.metrics().and_then(|metrics| metrics.last_applied);
        let name = "etcd_server_proposals_applied_total";
        page.gauge(name, "The last log entry that was applied.", index(applied));
        let proposer = replica.proposer();
        let pending = proposer.as_ref().map_or(0, Proposer::pending);
        let name = "etcd_server_proposals_pending";
        page.gauge(name, "Proposals that wait for their outcome.", pending);
        let failed = proposer.as_ref().map_or(0, Proposer::failed);
        let name = "etcd_server_proposals_failed_total";
        let help = "Proposals that failed or whose outcome is unknown.";
        page.counter(name, help, failed);
    }

    fn write_disks(&self, page: &mut Exposition) {
        let databases = self.node.replica.databases();
        let name = "etcd_disk_wal_fsync_duration_seconds";
        let help = "How long writes to the Raft log took, each with its fsync.";
        page.metric(name, Kind::Histogram, help)
            .add_histogram(&[], &databases.commit_times(LOG_HEAD));
        let name = "etcd_disk_backend_commit_duration_seconds";
        let help = "How long commits to the state database took.";
        page.metric(name, Kind::Histogram, help)
            .add_histogram(&[], &databases.commit_times(state::LAYOUT.file));
        let help = "Last batches of the Raft log that were torn or damaged at a start.";
        page.counter(
            "quorate_log_dropped_batches_total",
            help,
            self.node.replica.dropped_batches().count(),
        );
        let name = "quorate_log_bytes";
        let bytes = self.node.replica.upkeep().log_bytes().unwrap_or_default();
        page.gauge(name, "Size of the entries in the Raft log.", bytes);
        let repairs = self.status.repairs();
        let help = "How often this node has replaced its data from its peers.";
        page.counter("quorate_repairs_total", help, repairs.count);
        let help = "Whether this node's data wait for a repair, or for its end.";
        page.gauge("quorate_repair_due", help, u8::from(repairs.is_due));
    }

    fn write_sql_space(&self, page: &mut Exposition) {
        let space = self.node.sql_guard.space().unwrap_or_default();
        let help = "Space that the newest versions of all SQL databases need.";
        page.gauge("quorate_sql_live_bytes", help, space.live);
        let help = "Space beyond which the SQL databases do not grow.";
        page.gauge("quorate_sql_live_limit_bytes", help, space.live_limit);
        let help = "Space of all pages of SQL: live, old and staged ones.";
        page.gauge("quorate_sql_stored_bytes", help, space.stored);
        let help = "Space of the temporary files of SQL.";
        page.gauge("quorate_sql_temporary_bytes", help, space.temporary);
        let help = "Limit of the stored and the temporary space together.";
        page.gauge("quorate_sql_budget_bytes", help, space.budget);
    }

    fn write_peers(&self, page: &mut Exposition) {
        let peers = self.node.replica.peers();
        let name = "etcd_network_peer_round_trip_time_seconds";
        let help = "How long heartbeats took to other members and back, while this node led.";
        let mut round_trips = page.metric(name, Kind::Histogram, help);
        for node in peers.others() {
            let to = node.to_string();
            round_trips.add_histogram(&[("To", &to)], &peers.round_trips_to(node));
        }
        let name = "etcd_network_peer_sent_failures_total";
        let help = "Calls of Raft to other members that failed.";
        let mut failures = page.metric(name, Kind::Counter, help);
        for (node, count) in peers.failed_calls() {
            failures.add(&[("To", &node.to_string())], count);
        }
    }

    /// The version, the role and the certificate.
    fn write_own(&self, page: &mut Exposition) {
        let me = self.node.identity().node;
        let view = self.node.members.view();
        let own = view.members.get(&me);
        let mut info = page.metric("quorate_info", Kind::Gauge, "This node.");
        let labels = [
            ("name", own.map_or("", |row| &row.name)),
            ("version", env!("CARGO_PKG_VERSION")),
        ];
        info.add(&labels, 1);
        let role = own.and_then(|row| Role::from_stored(row.role));
        let help = "The role of this node: 1 for the one that it has.";
        let mut roles = page.metric("quorate_role", Kind::Gauge, help);
        for known in [Role::Voter, Role::Standby, Role::Spare] {
            let has = u8::from(role == Some(known));
            roles.add(&[("role", &known.to_string())], has);
        }
        let expires = self.node.replica.peers().tls().validity().not_after;
        let name = "quorate_certificate_expiry_timestamp_seconds";
        let help = "When this node's certificate expires, as Unix time.";
        page.gauge(name, help, expires.seconds());
    }

    /// Writes the metrics of the state machine. A spare has none.
    async fn write_state(&self, page: &mut Exposition) {
        let replica = &self.node.replica;
        if !replica.disk_stalls() {
            // Scrapes are rare enough for a commit each. After an error the figures are older.
            drop(replica.readers().await);
        }
        let Some(readers) = replica.committed() else {
            return;
        };
        let read = runtime::blocking(move || {
            readers.with(|reader: &Reader| {
                let compacted = reader.revisions()?.compacted;
                let (keys, leases) = (reader.live_keys()?, reader.leases()?.len());
                let databases = sql::store::databases(reader.connection())?;
                Ok::<_, StateError>((compacted, keys, leases, databases))
            })
        });
        let Ok((compacted, keys, leases, databases)) = read.await else {
            return;
        };
        let name = "etcd_debugging_mvcc_compact_revision";
        page.gauge(name, "The revision of the last compaction.", compacted.0);
        page.gauge("etcd_debugging_mvcc_keys_total", "Keys that exist.", keys);
        page.gauge("quorate_leases", "Leases that exist.", leases);
        page.gauge(
            "quorate_sql_databases",
            "SQL databases that exist.",
            databases.len(),
        );
        let pages = databases.iter().map(|it| u64::from(it.pages)).max();
        let bytes = pages.unwrap_or_default() * sql::PAGE_BYTES as u64;
        let help = "Size of the largest SQL database.";
        page.gauge("quorate_sql_largest_database_bytes", help, bytes);
        let now = runtime::wall().millis();
        let tokens = self.admission.tokens().unwrap_or_default();
        let is_valid =
            |token: &&crate::proto::store::Token| token.uses_left > 0 && token.expires_at_ms > now;
        let valid = tokens.iter().filter(is_valid).count();
        page.gauge("quorate_tokens", "Tokens that admit a new node.", valid);
    }
}

/// Writes the leader's metrics of the cluster. Other nodes write the names without values.
fn write_cluster(page: &mut Exposition, status: Option<&Status>) {
    let mut gauge = |name, help, value: Option<usize>| {
        let mut samples = page.metric(name, Kind::Gauge, help);
        if let Some(value) = value {
            samples.add(&[], value);
        }
    };
    let voters = status.map(|status| status.voters);
    let help = "Voters of the cluster. Only the leader reports what concerns the whole cluster.";
    gauge("quorate_voters", help, voters.map(|voters| voters.total));
    let help = "Voters that respond and are caught up.";
    gauge(
        "quorate_voters_alive",
        help,
        voters.map(|voters| voters.alive),
    );
    let help = "Voters that make a quorum.";
    gauge(
        "quorate_voters_needed",
        help,
        voters.map(|voters| voters.needed),
    );
    let help = "How many more voters may fail before the cluster stops.";
    let survives = voters.map(|voters| voters.survives.unwrap_or_default());
    gauge("quorate_survivable_failures", help, survives);
    let help = "Whether the cluster survives the loss of any one failure domain.";
    let domains = status.map(|status| usize::from(status.failure_domains.survives_any));
    gauge("quorate_survives_any_failure_domain", help, domains);
    let nodes = status.map_or(&[][..], |status| &status.nodes);
    let name = "quorate_member_responds";
    let mut responds = page.metric(name, Kind::Gauge, "Whether the member responds.");
    for node in nodes {
        let value = u8::from(node.silent_ms == 0);
        responds.add(&[("member", &node.name)], value);
    }
    let name = "quorate_member_lag_entries";
    let help = "Log entries that the member is behind.";
    let mut lags = page.metric(name, Kind::Gauge, help);
    for node in nodes {
        if let Some(lag) = node.lag {
            lags.add(&[("member", &node.name)], lag);
        }
    }
    let help = "Whether the last comparison has found that the member's data differ from others.";
    let mut differs = page.metric("quorate_member_data_differ", Kind::Gauge, help);
    for node in nodes {
        differs.add(
            &[("member", &node.name)],
            u8::from(node.data.is_some_and(|it| it != Agreement::Agrees)),
        );
    }
    let help = "The time since the member's files were scanned and its data compared.";
    let mut ages = page.metric("quorate_member_comparison_age_seconds", Kind::Gauge, help);
    for node in nodes {
        if let Some(millis) = node.compared_ms {
            ages.add(&[("member", &node.name)], millis / 1000);
        }
    }
    let name = "quorate_member_sync_seconds";
    let help = "How long the member's last write to the Raft log took.";
    let mut syncs = page.metric(name, Kind::Gauge, help);
    for node in nodes {
        if let Some(millis) = node.report.sync_ms {
            syncs.add(&[("member", &node.name)], millis / 1000.0);
        }
    }
}
