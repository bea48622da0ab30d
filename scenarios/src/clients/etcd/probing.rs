//! The probe of a node: it asks for what the node answers on its own, also without a quorum.

use std::time::Duration;

use quorate::runtime;
use quorate_jepsen_style::check::etcd::{Keys, Op, Plain, Range, Request};

use super::client::{Client, Identity};

const PAUSE: Duration = Duration::from_millis(400);
/// A node that joins forwards at first, and then begins to answer from its own state. That moment
/// is short, so the probe reads often and so many times at most.
const EAGER: (Duration, u32) = (Duration::from_millis(8), 250);

pub(super) async fn probe(mut client: Client) {
    let mut stranger = client.fork(Identity::Nobody);
    let (mut eager_reads, mut was_down) = (EAGER.1, false);
    let has_draws = |client: &Client| client.shared.state().draws_left > 0;
    while client.is_active() && has_draws(&client) {
        if client.call(Request::Status).await.is_none() {
            was_down = true;
            runtime::sleep(PAUSE / 2).await;
            continue;
        }
        if was_down {
            client.call(Request::Plain(Plain::Members)).await;
        }
        while is_forwarded(&mut client).await && was_down && eager_reads > 0 {
            eager_reads -= 1;
            runtime::sleep(EAGER.0).await;
        }
        was_down = false;
        if client.shared.plan.authentication && client.one_in(3) {
            is_forwarded(&mut stranger).await;
        }
        runtime::sleep(PAUSE).await;
    }
}

/// Makes a serializable read. Returns whether a member at another address has answered it.
async fn is_forwarded(client: &mut Client) -> bool {
    let read = Range {
        serializable: true,
        ..Range::of(Keys::one(client.key()))
    };
    let Some((header, _)) = client.kv(Op::Get(read)).await else {
        return false;
    };
    let own = (client.link().endpoint.name.clone(), header.member);
    !client
        .shared
        .state()
        .recording
        .conditions
        .members
        .contains(&own)
}
