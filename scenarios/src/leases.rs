//! Leases: clients grant them, renew some of them for a while, and look whether they are alive.
//!
//! Each lease has a key, which shows whether the lease is alive. Under faults a lease may live
//! longer: a new leader gives it its time again, and a leader that stood still gives time back. So
//! only leases that were granted in the calm after the faults have to end on time.

use std::time::Duration;

use quorate_jepsen_style::check::lease::Leases;
use quorate_jepsen_style::check::{Checker, Report, Verdict};
use quorate_jepsen_style::generator::{Ask, Context, Generator, Next};
use quorate_jepsen_style::history::{History, Operation, Value};

use crate::scenario::Workload;
use crate::usage::Usage;
use crate::workload::Anyone;

/// Clients that use leases.
pub const LEASES: Usage = Usage {
    functions: &["grant", "keepalive", "alive"],
    requests: Some(requests),
    judge,
};

/// The shortest and the longest time to live, in seconds.
const TTL: (u64, u64) = (3, 8);
/// The leases in this slot are short, and nobody renews or revokes them. So one expires in each
/// calm.
const LEFT_ALONE: usize = 0;
/// How often a lease is seen gone before the next one takes its place.
const SEEN_GONE: u32 = 3;

/// How much faster the clock of a leader may run than that of the clients, over a lease.
const DRIFT: Duration = Duration::from_millis(100);
/// How late a lease may end in a calm cluster: the leader looks once a second.
const CALM_DELAY: Duration = Duration::from_secs(2);
/// The time after the faults in which leaders may still change.
const SETTLES: Duration = Duration::from_secs(10);

fn requests(workload: &Workload) -> Box<dyn Generator> {
    let slots = (0..workload.registers).map(|_| Slot::default()).collect();
    Box::new(Anyone(Requests { slots, newest: 0 }))
}

/// The requests, with the leases that are in use.
struct Requests {
    slots: Vec<Slot>,
    newest: i64,
}

/// A lease in use, or none.
#[derive(Default)]
struct Slot {
    lease: Option<i64>,
    /// Its grant is not answered yet, so its key may still come.
    is_pending: bool,
    /// How often it will be renewed at most.
    renewals: u64,
    /// How often it was seen gone.
    gone: u32,
}

impl Generator for Requests {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        let Some(client) = context.client() else {
            return Next::Blocked;
        };
        let slots = self.slots.iter().enumerate();
        let ready = slots.filter(|(_, slot)| !slot.is_pending);
        let ready: Vec<usize> = ready.map(|(place, _)| place).collect();
        let Some(drawn) = context.random.among(&ready) else {
            return Next::Blocked;
        };
        let slot = &mut self.slots[*drawn];
        let is_left_alone = *drawn == LEFT_ALONE;
        let ask = match slot.lease {
            None => {
                self.newest += 1;
                *slot = Slot {
                    lease: Some(self.newest),
                    is_pending: true,
                    renewals: context.random.below(6),
                    gone: 0,
                };
                let longest = if is_left_alone { TTL.0 } else { TTL.1 };
                let ttl = TTL.0 + context.random.below(longest - TTL.0 + 1);
                let ttl = i64::try_from(ttl).unwrap_or_default();
                Ask::new("grant").of(self.newest).with(ttl)
            }
            Some(lease) if is_left_alone => Ask::new("alive").of(lease),
            Some(lease) => match context.random.below(20) {
                0 => Ask::new("revoke").of(lease),
                1..10 if slot.renewals > 0 => {
                    slot.renewals -= 1;
                    Ask::new("keepalive").of(lease)
                }
                _ => Ask::new("alive").of(lease),
            },
        };
        Next::Ask(client, ask)
    }

    fn completed(&mut self, operation: &Operation) {
        let is_this =
            |slot: &&mut Slot| slot.lease.map(Value::from).as_ref() == Some(&operation.key);
        let Some(slot) = self.slots.iter_mut().find(is_this) else {
            return;
        };
        match operation.function.as_str() {
            // Without an answer the key may come at any time, so the lease is not used.
            "grant" => {
                slot.is_pending = false;
                slot.lease = slot.lease.filter(|_| operation.is_ok());
            }
            _ if is_seen_gone(operation) => {
                slot.gone += 1;
                if slot.gone >= SEEN_GONE {
                    slot.lease = None;
                }
            }
            _ => {}
        }
    }
}

fn judge(history: &History, calm_since: Duration) -> Report {
    let whole = Leases {
        drift: DRIFT,
        // Nothing is late.
        delay: Duration::MAX,
    };
    let report = whole.check(history);
    if report.verdict != Verdict::Pass {
        return report;
    }
    let calm = Leases {
        drift: DRIFT,
        delay: CALM_DELAY,
    };
    let settled = granted_since(history, calm_since + SETTLES);
    let report = calm.check(&settled);
    let has_expired = |lease: &Vec<&Operation>| {
        let is_revoke = |operation: &&Operation| operation.function.as_str() == "revoke";
        lease.iter().copied().any(is_seen_gone) && !lease.iter().any(is_revoke)
    };
    if report.verdict != Verdict::Fail && !settled.by_key().values().any(has_expired) {
        return Report::unknown("no lease was granted and seen to expire in the calm");
    }
    report
}

fn is_seen_gone(operation: &Operation) -> bool {
    operation.function.as_str() == "alive"
        && operation.is_ok()
        && operation.output.as_bool() == Some(false)
}

/// The operations on leases that were granted from this time on.
fn granted_since(history: &History, since: Duration) -> History {
    let since = u64::try_from(since.as_nanos()).unwrap_or(u64::MAX);
    let leases = history.by_key();
    let granted = |operation: &&Operation| {
        leases[&operation.key]
            .iter()
            .any(|other| other.function.as_str() == "grant" && other.invoked.nanoseconds >= since)
    };
    History::new(history.clients().filter(granted).cloned().collect())
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;

    use super::*;

    /// A lease of three seconds that is granted at a time and seen alive until another.
    fn history(granted: u64, alive: u64) -> History {
        let event = |at: u64, kind: &str, function: &str, value: &str| {
            let at = at * 1_000_000_000;
            format!(
                r#"{{"process":0,"type":"{kind}","f":"{function}","key":1,"time":{at},"value":{value}}}"#
            )
        };
        let lines = [
            event(granted, "invoke", "grant", "3"),
            event(granted, "ok", "grant", "3"),
            event(alive, "invoke", "alive", "null"),
            event(alive, "ok", "alive", "true"),
            event(alive + 1, "invoke", "alive", "null"),
            event(alive + 1, "ok", "alive", "false"),
        ];
        read(lines.join("\n").as_bytes(), None).unwrap()
    }

    #[test]
    fn a_lease_may_live_longer_under_faults_and_not_in_the_calm() {
        let calm = Duration::from_secs(20);
        assert_eq!(judge(&history(0, 3), calm).verdict, Verdict::Unknown);
        assert_eq!(judge(&history(0, 19), calm).verdict, Verdict::Unknown);
        assert_eq!(judge(&history(40, 44), calm).verdict, Verdict::Pass);
        assert_eq!(judge(&history(40, 49), calm).verdict, Verdict::Fail);
        assert_eq!(judge(&history(0, 1), calm).verdict, Verdict::Fail);
    }

    #[test]
    fn run_that_ends_before_a_lease_of_the_calm_expires_is_unknown() {
        let verdict = |granted, alive| {
            let mut operations = history(granted, alive).into_operations();
            operations.pop();
            judge(&History::new(operations), Duration::from_secs(20)).verdict
        };
        assert_eq!(verdict(40, 42), Verdict::Unknown);
        assert_eq!(verdict(40, 49), Verdict::Fail);
    }
}
