//! The models and checkers by name. [`TABLE`] has the models of linearizability, and the library
//! names all other checkers.

use quorate_jepsen_style::check::etcd::{EtcdApi, Recording};
use quorate_jepsen_style::check::linear::{Bounds, Linearizability, Linearization, Partition};
use quorate_jepsen_style::check::{Report, Verdict, guarded, named, names};
use quorate_jepsen_style::deadline;
use quorate_jepsen_style::history::{History, Process, Value};
use quorate_jepsen_style::model::lock::{Ends, Lock};
use quorate_jepsen_style::model::{Model, kv, map, register};

/// Options for judging.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) bounds: Bounds,
    pub(crate) partition: Partition,
    pub(crate) shrink: bool,
    pub(crate) initial: Value,
    /// Whether to find the order of all operations, for a page.
    pub(crate) has_order: bool,
}

/// The verdict on a history.
pub(crate) struct Judged {
    pub(crate) report: Report,
    /// The order that explains the responses. `None` if it was not asked for, if the checker finds
    /// none, or if the time has ended.
    pub(crate) order: Option<Linearization>,
}

/// Judges one history.
pub(crate) type Judge = Box<dyn Fn(&History, &Settings) -> Judged + Send + Sync>;

/// A function that judges a history with one model.
type Judging = fn(&History, &Settings) -> Judged;

/// The models by name.
const TABLE: &[(&str, Judging)] = &[
    ("register", |history, settings| {
        let initial = settings.initial.clone();
        linear(register::Register::starting(initial), history, settings)
    }),
    ("cas-register", |history, settings| {
        let initial = settings.initial.clone();
        linear(register::CasRegister::starting(initial), history, settings)
    }),
    ("kv", |history, settings| {
        linear(kv::KeyValue, history, settings)
    }),
    ("map", |history, settings| {
        linear(map::MultiKeyMap, history, settings)
    }),
    ("lock", |history, settings| {
        linear(Lock::ending(Ends::ByRelease), history, settings)
    }),
    ("expiring-lock", |history, settings| {
        linear(Lock::ending(Ends::ByExpiry), history, settings)
    }),
];

/// Whether `name` is a model, whose histories are searched. All other checkers do not search.
pub(crate) fn is_searched(name: &str) -> bool {
    TABLE.iter().any(|(known, _)| *known == name)
}

/// Whether the model called `name` has an initial value.
pub(crate) fn has_initial(name: &str) -> bool {
    ["register", "cas-register"].contains(&name)
}

/// Returns the model or checker called `name`.
pub(crate) fn find(name: &str) -> Option<Judge> {
    if let Some((_, judge)) = TABLE.iter().find(|(known, _)| *known == name) {
        return Some(Box::new(judge));
    }
    if name == "etcd-api" {
        return Some(Box::new(etcd_api));
    }
    let checker = named(name)?;
    Some(Box::new(move |history: &History, _: &Settings| Judged {
        report: guarded(checker.as_ref(), history),
        order: None,
    }))
}

/// The help text with all names.
pub(crate) fn help() -> String {
    let models = TABLE.iter().map(|(name, _)| *name);
    let names: Vec<&str> = models.chain(names()).collect();
    format!(
        "the model or checker: {} (list-append and rw-register take an isolation level after a colon, for example \
         list-append:snapshot-isolation)",
        names.join(", ")
    )
}

/// Judges a recording of the etcd API. Its order comes from the revisions, without a search.
fn etcd_api(history: &History, settings: &Settings) -> Judged {
    let report = guarded(&EtcdApi, history);
    let order = || {
        let mut found = Recording::of(history).ok()?.order();
        // A recording numbers only the operations of clients.
        let is_call = |index: &usize| history.operations()[*index].process != Process::Nemesis;
        let calls = Vec::from_iter((0..history.len()).filter(is_call));
        for placed in found.objects.iter_mut().flat_map(|one| &mut one.order) {
            placed.operation = calls[placed.operation];
        }
        Some(found)
    };
    // The verdict is unknown if the replay has panicked, and the order needs the same replay.
    let has_order = settings.has_order && report.verdict != Verdict::Unknown;
    Judged {
        order: has_order.then(order).flatten(),
        report,
    }
}

fn linear<M: Model>(model: M, history: &History, settings: &Settings) -> Judged {
    let checker = Linearizability::of(model)
        .within(settings.bounds.clone())
        .partitioned(settings.partition);
    let mut report = guarded(&checker, history);
    if settings.shrink && report.verdict == Verdict::Fail {
        report = shrunk(&checker, history, report);
    }
    let order = || {
        let found = deadline::within(deadline::current(), || checker.linearize(history));
        found.ok()?.ok()
    };
    Judged {
        order: settings.has_order.then(order).flatten(),
        report,
    }
}

/// Adds the operations that cause a failure, unless the time has ended. All numbers of operations
/// in the report stay those of the whole history.
fn shrunk<M: Model>(checker: &Linearizability<M>, history: &History, mut report: Report) -> Report {
    let small = checker.shrink(history, 2000);
    if guarded(checker, &small).verdict != Verdict::Fail {
        return report;
    }
    report.evidence.push(format!(
        "The operations that cause the failure ({} of {}):",
        small.len(),
        history.len()
    ));
    let lines = small.operations().iter();
    report
        .evidence
        .extend(lines.map(|operation| format!("  {operation}")));
    report
}
