//! Checks that one scheduler and one controller-manager are at work.
//!
//! Each passes its probe also while it waits for its Lease. So the leader of the store watches
//! whether the Leases change, which needs no agreement between clocks.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::context::Context;
use super::host::Program;
use super::nodes::get;
use super::purpose::Purpose;
use crate::runtime;

/// The part under which `status` names the problem.
pub(super) const PART: &str = "leader election";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const INTERVAL: Duration = Duration::from_secs(10);
/// A Lease is abandoned after so many intervals without a change. A failover takes two.
const ROUNDS: u32 = 4;
const PROGRAMS: [Program; 2] = [Program::Scheduler, Program::ControllerManager];

/// The last version of each program's Lease, and how often it was seen again.
#[derive(Default)]
struct Seen([(Value, u32); 2]);

impl Seen {
    /// Takes a list of Leases. Returns the programs of which no instance leads.
    fn update(&mut self, leases: &[Value]) -> Vec<&'static str> {
        let mut idle = Vec::new();
        for (name, (last, rounds)) in PROGRAMS.map(Program::name).into_iter().zip(&mut self.0) {
            let lease = leases.iter().find(|it| it["metadata"]["name"] == name);
            let version = lease.map_or(&Value::Null, |it| &it["metadata"]["resourceVersion"]);
            *rounds = if version == last {
                rounds.saturating_add(1)
            } else {
                0
            };
            last.clone_from(version);
            idle.extend((*rounds >= ROUNDS).then_some(name));
        }
        idle
    }
}

pub(super) async fn run(context: Arc<Context>) {
    let mut seen = Seen::default();
    loop {
        runtime::sleep(INTERVAL).await;
        if !context.node.replica().leads() {
            seen = Seen::default();
            context.note(PART, None);
        } else if let Ok(Some(list)) = get::<Value>(&context, Purpose::Admin, LEASES).await
            && let Some(leases) = list["items"].as_array()
        {
            let idle = seen.update(leases).join(" and no ");
            let line = format!("no {idle} is at work: see kubernetes/logs on the control planes");
            context.note(PART, (!idle.is_empty()).then_some(line));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_that_is_missing_or_never_changes_is_abandoned() {
        let mut seen = Seen::default();
        let mut round = |version: u32| {
            seen.update(&[serde_json::json!({"metadata": {"name": "kube-scheduler", "resourceVersion": version}})])
        };
        let counts = [1, 1, 1, 1, 1, 2].map(|version| round(version).len());
        assert_eq!(counts, [0, 0, 0, 1, 2, 1]);
    }
}
