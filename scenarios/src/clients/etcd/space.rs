//! Clients that raise the alarm `NOSPACE`, and the operator who ends it.

use std::time::Duration;

use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::etcd::{Op, Plain, Put, Request, Response};

use super::client::Client;
use super::shared::Phase;
use crate::scenario::RequestKind as Kind;

/// How often the operator looks whether a client was refused.
const ROUND: Duration = Duration::from_millis(200);
/// The least time between two alarms that a client raises, so that most writes succeed.
const PAUSE: Duration = Duration::from_secs(4);

/// Raises the alarm by hand or with a value as large as the quota, and then writes elsewhere.
pub(super) async fn exhaust(mut client: Client) -> Option<()> {
    if client.shared.phase() != Phase::Faults {
        return None;
    }
    let quota = client.shared.state().recording.conditions.quota;
    let request = match quota.filter(|_| !client.one_in(3)) {
        Some(bytes) => {
            let value = format!("{}+{}", client.value(false), bytes + 1);
            Request::Kv(Op::Put(Put::of(client.key(), value, 0)))
        }
        None => Request::Plain(Plain::Arm),
    };
    client.call(request).await;
    client.move_on();
    let key = client.key();
    let put = client.plain_put(key);
    client.kv(Op::Put(put)).await;
    client.shared.state().lacks_space = true;
    runtime::sleep(PAUSE).await;
    Some(())
}

/// Whether this run can meet an alarm that does not end by itself.
pub(super) fn needs_operator(client: &Client) -> bool {
    let has_quota = client.shared.state().recording.conditions.quota.is_some();
    has_quota || client.shared.plan.kinds.contains(&Kind::Alarm)
}

/// Frees space whenever a client was refused for lack of it.
pub(super) async fn operate(mut client: Client) {
    while client.is_active() {
        runtime::sleep(ROUND).await;
        let is_needed = std::mem::take(&mut client.shared.state().lacks_space);
        if is_needed && free(&mut client).await.is_none() {
            client.shared.state().lacks_space = true;
            client.move_on();
        }
    }
}

/// Leaves the cluster with room and without an alarm, if that works before the deadline.
pub(super) async fn clean_up(client: &mut Client, deadline: Instant) {
    while runtime::now() < deadline && free(client).await.is_none() {
        client.move_on();
        runtime::sleep(ROUND).await;
    }
}

/// Compacts, defragments, and ends every alarm, as etcd's manual says.
async fn free(client: &mut Client) -> Option<()> {
    let revision = {
        let mut state = client.shared.state();
        let revision = state.recording.conditions.quota.map(|_| state.observed);
        state.compacted = state.compacted.max(revision.unwrap_or_default());
        revision
    };
    if let Some(revision) = revision {
        // The revision may be compacted already.
        client
            .call_with_valid_token(Request::Compact(revision, false))
            .await;
        client
            .call_with_valid_token(Request::Plain(Plain::Defragment))
            .await?;
    }
    let (_, Response::Ids(members)) = client
        .call_with_valid_token(Request::Plain(Plain::Alarms))
        .await?
    else {
        return None;
    };
    for member in members {
        client
            .call_with_valid_token(Request::Disarm(member))
            .await?;
    }
    Some(())
}
