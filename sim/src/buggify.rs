//! The fault points of the node. [`quorate_simulator::buggify`] decides what happens at them.

/// All points of core. A soak reports those at which nothing ever happened.
pub const POINTS: [&str; 29] = [
    "buggify/append.response-lost",
    "buggify/apply.begun",
    "buggify/apply.committed",
    "buggify/certificate.signed",
    "buggify/join.admitted",
    "buggify/join.judged",
    "buggify/leadership.hand-over",
    "buggify/leadership.heir-chosen",
    "buggify/leadership.planned",
    "buggify/log.taken",
    "buggify/log.written",
    "buggify/read.index-named",
    "buggify/read.unsure",
    "buggify/role.log-given-up",
    "buggify/role.stores-made",
    "buggify/roles.decided",
    "buggify/rotation.decided",
    "buggify/snapshot.durable",
    "buggify/snapshot.installed",
    "buggify/snapshot.not-sent",
    "buggify/snapshot.opened",
    "buggify/snapshot.received",
    "buggify/sql.not-proposed",
    "buggify/sql.part-made",
    "buggify/sql.proposal-timed-out",
    "buggify/txn.between-reads",
    "buggify/view.not-taken",
    "buggify/view.taken",
    "buggify/watch.history-read",
];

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
        assert!(found.iter().map(String::as_str).eq(POINTS));
    }
}
