//! When to start and stop a program, as a pure function.
//!
//! The order among programs holds only for starts. No program is stopped because another failed.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::plan::Launch;
use crate::runtime::Instant;

/// The time between SIGTERM and SIGKILL.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// A program that has run for this long has its earlier ends forgotten.
pub(super) const STABLE: Duration = Duration::from_secs(60);
/// How long a program may take until its first successful probe.
const LONGEST_START: Duration = Duration::from_secs(180);
/// How long its probes may fail afterwards.
const LONGEST_SILENCE: Duration = Duration::from_secs(30);
/// How long they may fail while it uses CPU time. A restart would only add load to a slow machine,
/// but a program in an endless loop needs one.
const LONGEST_SLOWNESS: Duration = Duration::from_secs(600);
/// `status` names a program after this many failed probes in a row.
const NOTABLE_FAILURES: u32 = 3;
const LONGEST_BACKOFF: Duration = Duration::from_secs(30);

/// A condition for the start of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    Store,
    OwnApi,
    AnyApi,
    Runtime,
    Network,
    Registered,
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Store => "a leader of the store",
            Self::OwnApi => "this node's API server",
            Self::AnyApi => "an API server",
            Self::Runtime => "containerd",
            Self::Network => "the pod network",
            Self::Registered => "this member's Node",
        })
    }
}

/// A process that has not ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) fingerprint: [u8; 32],
    pub(super) started: Instant,
    /// The program's last successful probe.
    pub(super) alive: Option<Instant>,
    pub(super) activity: Activity,
    /// Whether the kernel has lost its rules. kube-proxy writes them all only at its start.
    pub(super) has_lost_rules: bool,
    /// When it was sent SIGTERM.
    pub(super) terminated: Option<Instant>,
    /// [`Launch::epoch`] at its start.
    pub(super) epoch: u64,
    /// Whether the other members are ready for its restart.
    pub(super) has_turn: bool,
}

/// What a program does while its probes fail.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    /// Failed probes in a row.
    failures: u32,
    cpu_time: u64,
    /// When it had last used CPU time between two failed probes.
    worked: Option<Instant>,
}

impl Activity {
    /// Takes the outcome of a probe, and the program's CPU time after it.
    pub(super) fn note(&mut self, succeeded: bool, cpu_time: u64, now: Instant) {
        self.failures = if succeeded { 0 } else { self.failures + 1 };
        if self.failures > 1 && cpu_time > self.cpu_time {
            self.worked = Some(now);
        }
        self.cpu_time = cpu_time;
    }
}

/// What is known of one program.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) run: Option<Run>,
    /// The fingerprint of the settings that the next two fields are about.
    pub(super) settings: [u8; 32],
    /// How often it has ended by itself since it was last stable.
    pub(super) ends: u32,
    /// When and how it last ended by itself.
    pub(super) last_end: Option<(Instant, String)>,
}

/// The next step for a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Start,
    /// Sends SIGTERM, for this reason.
    Terminate(&'static str),
    Kill,
}

/// The next step for a program that should run as `wanted`, or not at all.
pub(super) fn decide(
    wanted: Option<&Launch>,
    seen: &Seen,
    facts: &BTreeSet<Fact>,
    now: Instant,
) -> Option<Action> {
    let Some(run) = seen.run else {
        let backoff = Duration::from_secs(1 << seen.ends.saturating_sub(1).min(5));
        let last_end = seen.last_end.as_ref();
        let is_due = last_end.is_none_or(|(at, _)| now - *at >= backoff.min(LONGEST_BACKOFF));
        return (is_due && missing(wanted?, facts).is_none()).then_some(Action::Start);
    };
    if let Some(terminated) = run.terminated {
        let is_late = now - terminated >= GRACE;
        return is_late.then_some(Action::Kill);
    }
    let Some(wanted) = wanted else {
        return Some(Action::Terminate("it is not wanted any more"));
    };
    if wanted.fingerprint != run.fingerprint {
        return Some(Action::Terminate("its settings or keys have changed"));
    }
    if run.epoch < wanted.epoch && run.has_turn {
        return Some(Action::Terminate(
            "a member was removed, or Secrets have a key",
        ));
    }
    if run.has_lost_rules {
        return Some(Action::Terminate("the kernel has lost its rules"));
    }
    let works = run
        .activity
        .worked
        .is_some_and(|at| now - at < LONGEST_SILENCE);
    let is_silent = match run.alive {
        alive if works => now - alive.unwrap_or(run.started) >= LONGEST_SLOWNESS,
        Some(alive) => now - alive >= LONGEST_SILENCE,
        None => now - run.started >= LONGEST_START,
    };
    (is_silent && wanted.liveness.is_some()).then_some(Action::Terminate("its probes fail"))
}

/// The first fact that a start waits for.
fn missing(launch: &Launch, facts: &BTreeSet<Fact>) -> Option<Fact> {
    let mut needs = launch.needs.iter().copied();
    needs.find(|fact| !facts.contains(fact))
}

/// What the operator should know about a program. `None` if it is well.
pub(super) fn problem(launch: &Launch, seen: &Seen, facts: &BTreeSet<Fact>) -> Option<String> {
    match (seen.run, missing(launch, facts), &seen.last_end) {
        (None, Some(fact), _) => Some(format!("waits for {fact}")),
        (None, None, Some((_, how))) if seen.ends == 1 => Some(format!("has ended: {how}")),
        (.., Some((_, how))) if seen.ends > 1 => {
            Some(format!("has ended {} times in a row: {how}", seen.ends))
        }
        (Some(run), ..) if run.epoch < launch.epoch => {
            Some("restarts soon, to end the watches of a removed member or to use the key of the Secrets".to_owned())
        }
        (Some(run), ..) if run.alive.is_some() && run.activity.failures >= NOTABLE_FAILURES => {
            Some("is slow or hangs: its probes fail".to_owned())
        }
        (Some(run), ..) if run.alive.is_some() || launch.liveness.is_none() => None,
        _ => Some("starts".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::host::Request;
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_start(Duration::from_secs(seconds))
    }

    fn launch() -> Launch {
        Launch {
            arguments: Vec::new(),
            fingerprint: [1; 32],
            needs: &[Fact::Store],
            liveness: Some(Request::get("127.0.0.1:1".parse().unwrap(), None, "/")),
            epoch: 1,
        }
    }

    #[test]
    fn start_waits_for_its_facts_and_its_backoff() {
        let (launch, facts) = (launch(), BTreeSet::from([Fact::Store]));
        let none = BTreeSet::new();
        assert_eq!(decide(Some(&launch), &Seen::default(), &none, at(0)), None);
        for (ends, backoff) in [(1, 1), (2, 2), (5, 16), (6, 30), (u32::MAX, 30)] {
            let seen = Seen {
                run: None,
                settings: launch.fingerprint,
                ends,
                last_end: Some((at(0), "exit status 1".to_owned())),
            };
            let step = |seconds| decide(Some(&launch), &seen, &facts, at(seconds));
            assert_eq!(step(backoff - 1), None);
            assert_eq!(step(backoff), Some(Action::Start));
            assert!(
                problem(&launch, &seen, &facts)
                    .unwrap()
                    .contains("status 1")
            );
        }
    }

    #[test]
    fn only_its_own_silence_or_a_change_stops_a_program() {
        let step = |run: Run, seconds| {
            let seen = Seen {
                run: Some(run),
                ..Seen::default()
            };
            decide(Some(&launch()), &seen, &BTreeSet::new(), at(seconds))
        };
        let mut run = Run {
            fingerprint: [1; 32],
            started: at(0),
            alive: None,
            activity: Activity::default(),
            has_lost_rules: false,
            terminated: None,
            epoch: 0,
            has_turn: false,
        };
        assert_eq!(step(run, 179), None);
        run.alive = Some(at(10));
        assert_eq!(step(run, 39), None);
        assert!(matches!(step(run, 40), Some(Action::Terminate(_))));
        let stopped_at = |works_until: u64| {
            let mut run = run;
            (11..).find(|&second| {
                run.activity
                    .note(false, works_until.min(second), at(second));
                step(run, second).is_some()
            })
        };
        assert_eq!([0, 100, 9000].map(stopped_at), [40, 130, 610].map(Some));
        run.has_turn = true;
        assert!(matches!(step(run, 30), Some(Action::Terminate(_))));
        run.epoch = 1;
        assert_eq!(step(run, 30), None);
        run.fingerprint = [2; 32];
        assert!(matches!(step(run, 11), Some(Action::Terminate(_))));
        run.terminated = Some(at(11));
        assert_eq!([step(run, 15), step(run, 16)], [None, Some(Action::Kill)]);
    }
}
