//! A lock: clients acquire it through the service `Lock`, write under it, and release it.
//!
//! Each acquisition has a lease of its own that nobody renews. So a client loses the lock while it
//! waits, or while it is slow, and must notice: its writes compare the lock's key in the same
//! transaction. The revision at which that key was created is the fencing token.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::check::lock::{FencedLock, Holders};
use quorate_jepsen_style::check::{Checker, Report};
use quorate_jepsen_style::generator::{Ask, Context, Generator, Next};
use quorate_jepsen_style::history::{History, Operation, Process};

use crate::usage::Usage;

/// Clients that use a lock.
pub const LOCKS: Usage = Usage {
    functions: &["acquire", "guarded", "release"],
    requests: Some(|_| Box::new(Requests::default())),
    judge,
};

/// The token of an acquisition whose key did not exist any more when it was answered.
pub(crate) const NO_TOKEN: i64 = 0;

/// The longest time that a client does nothing while it holds the lock. The lease ends earlier.
const IDLES: Duration = Duration::from_secs(5);

/// The requests, with the lock as its holders know it.
#[derive(Default)]
struct Requests {
    holders: BTreeMap<Process, Holder>,
}

struct Holder {
    token: i64,
    /// How many writes it will make.
    writes: u64,
    /// It does nothing before this time.
    from: Option<Duration>,
}

impl Generator for Requests {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        let now = context.now;
        let is_ready = |process: &Process| {
            let holder = self.holders.get(process);
            holder.is_none_or(|holder| holder.from.is_none_or(|from| from <= now))
        };
        let clients = context.free.iter().copied();
        let clients = clients.filter(|process| *process != Process::Nemesis);
        let ready: Vec<Process> = clients.filter(is_ready).collect();
        let Some(client) = context.random.among(&ready).copied() else {
            let idle = self.holders.values().filter_map(|holder| holder.from);
            return idle
                .filter(|from| *from > now)
                .min()
                .map_or(Next::Blocked, Next::Wait);
        };
        let ask = match self.holders.get_mut(&client) {
            None => Ask::new("acquire"),
            Some(holder) if holder.writes > 0 => {
                holder.writes -= 1;
                // Now and then a client is stopped between two writes.
                if holder.from.is_none() && context.random.below(4) == 0 {
                    let most = u64::try_from(IDLES.as_millis()).unwrap_or_default();
                    holder.from = Some(now + Duration::from_millis(context.random.below(most)));
                }
                Ask::new("guarded").with(holder.token)
            }
            Some(holder) => Ask::new("release").with(holder.token),
        };
        Next::Ask(client, ask)
    }

    fn completed(&mut self, operation: &Operation) {
        match (operation.function.as_str(), operation.output.as_integer()) {
            ("acquire", Some(token)) if operation.is_ok() => {
                let holder = Holder {
                    token,
                    // A different number for each acquisition.
                    writes: 1 + token.unsigned_abs() % 4,
                    from: None,
                };
                self.holders.insert(operation.process, holder);
            }
            // A rejected write says that the lock is lost.
            ("guarded", _) if operation.is_ok() => {}
            _ => drop(self.holders.remove(&operation.process)),
        }
    }
}

fn judge(history: &History, _: Duration) -> Report {
    let has_no_key = |operation: &&Operation| {
        let token = operation.output.as_integer();
        operation.function.as_str() == "acquire" && operation.is_ok() && token == Some(NO_TOKEN)
    };
    if let Some(operation) = history.clients().find(has_no_key) {
        return Report::fail("a client got the lock, and its lease had ended")
            .with_witness([operation.to_string()])
            .blaming(operation);
    }
    let lock = FencedLock {
        holders: Holders::MayOverlap,
    };
    lock.check(history)
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::check::Verdict;
    use quorate_jepsen_style::history::read::read;

    use super::*;

    fn verdict(token: i64) -> Verdict {
        let history = format!(
            r#"{{"process":0,"type":"invoke","f":"acquire"}}
{{"process":0,"type":"ok","f":"acquire","value":{token}}}
{{"process":0,"type":"invoke","f":"guarded","value":{token}}}
{{"process":0,"type":"ok","f":"guarded","value":{token}}}
"#
        );
        let history = read(history.as_bytes(), None).unwrap();
        judge(&history, Duration::ZERO).verdict
    }

    #[test]
    fn a_lock_without_its_key_fails_the_run() {
        assert_eq!(verdict(5), Verdict::Pass);
        assert_eq!(verdict(NO_TOKEN), Verdict::Fail);
    }
}
