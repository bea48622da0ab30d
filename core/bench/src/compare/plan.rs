//! The measurements and the target for each figure.

use super::target::Target;

/// A load and its targets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) name: &'static str,
    /// The arguments of `quorate-bench` that run the load.
    pub(super) line: &'static str,
    /// The target for each of [`MEASURES`].
    targets: [Target; 4],
}

/// The figures of every load, with their decimals.
const MEASURES: [(&str, usize); 4] = [
    ("operations/s", 0),
    ("p50 ms", 2),
    ("p99 ms", 2),
    ("CPU µs/operation", 0),
];

/// One line of the table.
#[derive(Clone, Debug)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) target: Target,
    /// Decimals shown.
    pub(super) decimals: usize,
}

/// The loads, in the order in which they are run. A load has 64 clients unless it names a number.
static CASES: [Case; 12] = [
    case(
        "put 256 B, 1 client",
        "put --clients 1",
        [NONE, Target::AtMostTimes(0.4), NONE, LESS_CPU],
    ),
    case("put 256 B, 16 clients", "put --clients 16", faster(4.0)),
    case("put 256 B, 64 clients", "put", faster(4.0)),
    case("put 256 B, 256 clients", "put --clients 256", faster(4.0)),
    case(
        "txn create 1 KiB, 64 clients",
        "txn --kind create --value-size 1024 --prefix /txn/create/",
        TRANSACTIONS,
    ),
    case(
        "txn update 1 KiB, 64 clients",
        "txn --kind update --value-size 1024 --prefix /txn/update/ --key-space 10000",
        TRANSACTIONS,
    ),
    case(
        "get linearizable, 64 clients",
        "get --key-space 10000 --preload 10000",
        faster(1.5),
    ),
    case(
        "get serializable, 64 clients",
        "get --key-space 10000 --preload 10000 --serializable",
        faster(1.2),
    ),
    case(
        "range of 100 keys, 64 clients",
        "range --prefix /range/ --preload 100 --limit 0",
        [Target::AtLeastTimes(1.5), NONE, NONE, NONE],
    ),
    case(
        "mixed as from Kubernetes, 32 clients",
        "mixed --clients 32",
        faster(2.5),
    ),
    case(
        "events to 1,000 watchers",
        "watch --prefix /watched/ --watchers 1000 --rate 0",
        [Target::AtLeastTimes(1.5), NONE, NO_SLOWER, NONE],
    ),
    case(
        "lease keep-alive, 64 clients",
        "lease",
        [Target::AtLeastTimes(1.0), NONE, NONE, NONE],
    ),
];

const NONE: Target = Target::None;
const NO_SLOWER: Target = Target::AtMostTimes(1.0);
const LESS_CPU: Target = Target::AtMostTimes(0.6);
const TRANSACTIONS: [Target; 4] = [
    Target::AtLeastTimes(3.5),
    NONE,
    Target::AtMostTimes(0.5),
    LESS_CPU,
];

/// The usual targets: `times` the throughput of etcd, with less CPU time.
const fn faster(times: f64) -> [Target; 4] {
    [Target::AtLeastTimes(times), NONE, NONE, LESS_CPU]
}

const fn case(name: &'static str, line: &'static str, targets: [Target; 4]) -> Case {
    Case {
        name,
        line,
        targets,
    }
}

impl Case {
    /// The lines of the table for this load, in the order of [`MEASURES`].
    pub(super) fn figures(&self) -> [Figure; 4] {
        std::array::from_fn(|measure| Figure {
            name: format!("{}: {}", self.name, MEASURES[measure].0),
            target: self.targets[measure],
            decimals: MEASURES[measure].1,
        })
    }
}

pub(super) const START: &str = "one node, start to first write, ms";
pub(super) const IDLE_MEMORY: &str = "memory per node, idle, MB";
pub(super) const LOADED_MEMORY: &str = "memory per node, 100,000 keys of 1 KiB, MB";
pub(super) const LIST_MEMORY: &str = "peak memory, one node lists 1,000,000 small keys, MB";
pub(super) const WATCHER_MEMORY: &str = "memory per watcher, 10,000 on 100 streams, KB";
pub(super) const IDLE_CPU: &str = "idle, % of a core per node";
pub(super) const IDLE_WRITTEN: &str = "idle, bytes written, all nodes";
pub(super) const WRITTEN_SINGLE: &str = "bytes written per put, 1 client, all nodes";
pub(super) const WRITTEN_MANY: &str = "bytes written per put, 64 clients, all nodes";
pub(super) const QUIET_NEW: &str = "quiet cluster, new, GB written a day, all nodes";
pub(super) const QUIET_USED: &str = "quiet cluster, log recycled, GB written a day, all nodes";
pub(super) const KILLED: &str = "leader killed to next write, ms";
pub(super) const STOPPED: &str = "leader stopped to next write, ms";

const OTHERS: [(&str, Target, usize); 13] = [
    (START, Target::AtMost(300.0), 0),
    (IDLE_MEMORY, Target::AtMost(20.0), 1),
    (LOADED_MEMORY, Target::AtMost(64.0), 1),
    (LIST_MEMORY, Target::AtMost(300.0), 0),
    (WATCHER_MEMORY, Target::AtMost(4.0), 2),
    (IDLE_CPU, Target::AtMostTimes(0.3), 2),
    (IDLE_WRITTEN, Target::AtMost(0.0), 0),
    (WRITTEN_SINGLE, Target::AtMostTimes(1.0), 0),
    (WRITTEN_MANY, Target::AtMostTimes(0.8), 0),
    (QUIET_NEW, Target::None, 1),
    (QUIET_USED, Target::AtMostTimes(0.15), 1),
    (KILLED, Target::AtMost(600.0), 0),
    (STOPPED, Target::AtMost(50.0), 0),
];

/// The figures that the user wants.
#[derive(Clone, Debug)]
pub(super) struct Selection(Vec<String>);

impl Selection {
    /// The figures whose names contain one of these texts, or all figures if there are none.
    pub(super) fn new(texts: &[String]) -> Self {
        Self(texts.to_vec())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|text| name.contains(text))
    }

    /// The loads with at least one wanted figure.
    pub(super) fn cases(&self) -> impl Iterator<Item = &'static Case> {
        let wanted = move |case: &&Case| case.figures().iter().any(|figure| self.has(&figure.name));
        CASES.iter().filter(wanted)
    }

    /// The lines of the table, in order.
    pub(super) fn figures(&self) -> Vec<Figure> {
        let others = OTHERS.map(|(name, target, decimals)| Figure {
            name: name.into(),
            target,
            decimals,
        });
        let all = CASES.iter().flat_map(Case::figures).chain(others);
        all.filter(|figure| self.has(&figure.name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_load_is_a_valid_command_line_with_the_clients_of_its_name() {
        for Case { name, line, .. } in &CASES {
            let load = crate::args::Load::parse(line, "--clients 64").unwrap();
            let clients = format!(", {} client", load.settings().clients);
            assert!(
                name.contains(&clients) || name.ends_with("watchers"),
                "{name}"
            );
        }
    }

    #[test]
    fn a_text_selects_the_loads_and_the_lines_with_it() {
        let all = Selection::new(&[]);
        assert_eq!(all.cases().count(), CASES.len());
        assert_eq!(all.figures().len(), 4 * CASES.len() + OTHERS.len());
        let some = Selection::new(&["mixed".into(), "keep-alive, 64 clients: p99".into()]);
        let names: Vec<_> = some.cases().map(|case| case.name).collect();
        assert_eq!(names.len(), 2, "{names:?}");
        assert_eq!(some.figures().len(), 5);
        assert!(!some.has(START));
    }
}
