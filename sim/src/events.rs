//! The names of the node's events: its fault points, its reports and its recovery paths.

use self::Frequency::{Routine, Step};
use self::Source::{Failure, Point, Recovery, Report};
use crate::buggify::event_name;

/// How the node tells of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A fault point at which a task may wait, or the machine may lose its power.
    Point,
    /// A fault point at which an operation may fail.
    Failure,
    /// A report to the invariants.
    Report,
    /// A report that a recovery path has run.
    Recovery,
}

/// Whether an event deserves a fault of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frequency {
    /// Faults by the clock meet the event often enough, or another event has the same moment.
    Routine,
    /// A step of an operation that has several. A search aims at these.
    Step,
}

/// Each event: the name of its count, its source, its frequency and its meaning.
#[rustfmt::skip]
pub const EVENTS: &[(&str, Source, Frequency, &str)] = &[
    ("buggify/append.response-lost", Failure, Routine, "A leader has a follower's response to new entries"),
    ("buggify/apply.begun", Point, Routine, "A batch of entries is about to be applied"),
    ("buggify/apply.committed", Point, Routine, "The state has committed a batch"),
    ("buggify/certificate.kept", Point, Step, "A node has stored its new certificates"),
    ("buggify/certificate.signed", Point, Step, "A node has a new certificate, and has not stored it"),
    ("buggify/fence.received", Point, Step, "A node has the leader's consent to an empty log"),
    ("buggify/join.admitted", Point, Step, "The leader has committed a joiner's admission"),
    ("buggify/join.judged", Point, Step, "The leader has checked a joiner's token"),
    ("buggify/kubernetes.not-written", Failure, Routine, "The supervisor writes a file"),
    ("buggify/kubernetes.pruning", Point, Step, "The leader has applied an add-on and is about to prune it"),
    ("buggify/kubernetes.writing", Point, Step, "The supervisor is about to write a file"),
    ("buggify/leadership.hand-over", Point, Step, "A leader is about to transfer its leadership"),
    ("buggify/leadership.heir-chosen", Point, Step, "A leader has chosen its successor"),
    ("buggify/leadership.planned", Point, Step, "The planner wants another leader"),
    ("buggify/log.recycling", Point, Step, "Segments of the log are about to be recycled or prepared"),
    ("buggify/log.taken", Point, Routine, "The log's writer has taken a batch"),
    ("buggify/log.written", Point, Routine, "The log's writer has synced a batch"),
    ("buggify/read.index-named", Point, Routine, "A read has its index"),
    ("buggify/read.unsure", Failure, Routine, "A read is about to trust its index"),
    ("buggify/repair.files-moved", Point, Step, "A repair has moved the old files, and has not recorded that"),
    ("buggify/role.log-given-up", Point, Step, "A node that becomes a spare has closed its log"),
    ("buggify/role.stores-made", Point, Step, "A spare that becomes a standby has made its files"),
    ("buggify/roles.decided", Point, Step, "The planner has decided a change of roles"),
    ("buggify/rotation.advanced", Point, Step, "A step of a CA rotation is committed"),
    ("buggify/rotation.decided", Point, Step, "The leader has decided a step of a CA rotation"),
    ("buggify/scan.begun", Point, Routine, "A node has a view of its state, and is about to digest it"),
    ("buggify/signer.noted", Point, Step, "The leader is about to send the signing key"),
    ("buggify/snapshot.durable", Point, Step, "The state is durable for a snapshot"),
    ("buggify/snapshot.installed", Point, Step, "A node has replaced its state by a snapshot"),
    ("buggify/snapshot.not-sent", Failure, Routine, "A leader is about to open the stream of a snapshot"),
    ("buggify/snapshot.opened", Point, Step, "A leader begins to send a snapshot"),
    ("buggify/snapshot.received", Point, Step, "A node has a whole snapshot, and has not installed it"),
    ("buggify/sql.not-proposed", Failure, Routine, "A change of SQL is about to be proposed"),
    ("buggify/sql.part-made", Point, Routine, "A part of a commit of SQL is ready"),
    ("buggify/sql.proposal-timed-out", Failure, Routine, "A change of SQL waits for its proposal"),
    ("buggify/txn.between-reads", Point, Routine, "A transaction that only reads has read one range"),
    ("buggify/view.not-taken", Failure, Routine, "A node is shown a member view"),
    ("buggify/view.taken", Point, Step, "A node has taken a member view"),
    ("buggify/watch.history-read", Point, Routine, "A watch has read old changes"),
    ("applied", Report, Routine, "Entries were applied"),
    ("audited", Report, Routine, "A node has checked what its state means"),
    ("call-accepted", Report, Routine, "A call of a member was accepted"),
    ("configured", Report, Step, "A configuration of voters was applied"),
    ("digested", Report, Routine, "The digest of the state was computed"),
    ("installed", Report, Step, "A snapshot was installed"),
    ("kubernetes-addon-changed", Report, Routine, "An operator has enabled or disabled an add-on"),
    ("kubernetes-cleaned", Report, Routine, "A removed member has cleaned its machine"),
    ("kubernetes-encryption-begun", Report, Step, "An operator has asked to encrypt the Secrets"),
    ("kubernetes-file-lost", Report, Routine, "A file of Kubernetes was deleted behind its supervisor"),
    ("kubernetes-keys-rotated", Report, Step, "An operator has replaced the keys of Kubernetes"),
    ("kubernetes-network-lost", Report, Routine, "A machine has lost its routes"),
    ("kubernetes-node-lost", Report, Routine, "The Node of a member was deleted"),
    ("kubernetes-rules-lost", Report, Routine, "A machine has lost the rules for Services"),
    ("kubernetes-settings-changed", Report, Step, "An operator has begun or undone a rollout"),
    ("lease-checkpointed", Report, Routine, "The time left of a lease was applied"),
    ("lease-granted", Report, Routine, "The grant of a lease was applied"),
    ("lease-revoked", Report, Routine, "The end of a lease was applied"),
    ("led", Report, Step, "A node has become the leader"),
    ("log-flushed", Report, Routine, "Entries are durable"),
    ("log-given-up", Report, Step, "A node has deleted its log"),
    ("log-opened", Report, Step, "A node has opened its log"),
    ("log-purged", Report, Step, "The beginning of a log was removed"),
    ("log-set-aside", Report, Step, "A repair begins to move log and state aside"),
    ("log-truncated", Report, Step, "The end of a log is about to be removed"),
    ("members", Report, Routine, "The member table was read or changed"),
    ("planned", Report, Routine, "The planner has begun a round"),
    ("removed-node-refused", Report, Routine, "A removed member was refused"),
    ("revisions-skipped", Report, Routine, "The revisions of a dropped batch were skipped"),
    ("scan-found-damage", Report, Step, "A scan or a comparison has found damage"),
    ("scanned", Report, Routine, "A node has scanned its files for a comparison"),
    ("sql-changed", Report, Routine, "A commit of SQL was applied"),
    ("sql-refused", Report, Step, "A commit of SQL was refused when it was applied"),
    ("sql-shown", Report, Routine, "A client of SQL was shown a commit"),
    ("sql-shrunk", Report, Step, "A commit has made an SQL database smaller"),
    ("sql-staged", Report, Step, "A part of a commit of SQL was applied, and is not the last"),
    ("sql-stored", Report, Routine, "A node has measured its pages of SQL"),
    ("sql-turn-taken", Report, Routine, "A writer of SQL has got its turn"),
    ("sql-turn-used", Report, Routine, "A writer of SQL has committed in its turn"),
    ("token-issued", Report, Routine, "A join token was applied"),
    ("token-used", Report, Step, "The use of a join token was applied"),
    ("vote-saved", Report, Step, "A vote is durable"),
    ("files set aside", Recovery, Step, "A recovery path"),
    ("joint configuration finished", Recovery, Step, "A recovery path"),
    ("last batch dropped", Recovery, Step, "A recovery path"),
    ("leadership transferred", Recovery, Step, "A recovery path"),
    ("memory compared and found older", Recovery, Step, "A recovery path"),
    ("old reader of SQL expired", Recovery, Step, "A recovery path"),
    ("raft started again", Recovery, Step, "A recovery path"),
    ("read waited for what was committed before", Recovery, Step, "A recovery path"),
    ("second copy refused", Recovery, Step, "A recovery path"),
    ("state rebuilt from the log", Recovery, Step, "A recovery path"),
    ("voter found to be without a log", Recovery, Step, "A recovery path"),
    ("writes refused by a full disk", Recovery, Step, "A recovery path"),
    ("writes taken again after a full disk", Recovery, Step, "A recovery path"),
];

/// The names of the counts of events from these sources.
pub fn counts(sources: &[Source]) -> impl Iterator<Item = &'static str> {
    let wanted = EVENTS.iter().filter(|event| sources.contains(&event.1));
    wanted.map(|event| event.0)
}

/// The counts of all fault points. A soak reports those at which nothing ever happened.
pub fn points() -> impl Iterator<Item = &'static str> {
    counts(&[Point, Failure])
}

/// The names by which triggers wait for events, each with its frequency.
pub fn names() -> impl Iterator<Item = (&'static str, Frequency)> {
    EVENTS.iter().map(|event| (event_name(event.0), event.2))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The names of points in the sources of core.
    #[expect(clippy::disallowed_methods, reason = "reads sources")]
    fn in_core(directory: &Path, found: &mut BTreeSet<String>) {
        for entry in fs::read_dir(directory).expect("sources") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                in_core(&path, found);
            } else {
                let text = fs::read_to_string(&path).expect("text");
                let names = text.split("\"buggify/").skip(1);
                let names = names.filter_map(|rest| rest.split('"').next());
                found.extend(names.map(|name| format!("buggify/{name}")));
            }
        }
    }

    #[test]
    fn every_point_of_core_is_known_here() {
        let mut found = BTreeSet::new();
        in_core(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/src"),
            &mut found,
        );
        assert!(found.iter().map(String::as_str).eq(points()));
    }
}
