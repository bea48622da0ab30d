//! Clients that write each key once and record the outcome.

use super::ledger::{Ledger, Outcome, value_of};
use crate::client::{Channel, Endpoint};
use quorate::proto::etcdserverpb::PutRequest;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// A client that waited this long asks another node. The outcome of its write stays unknown.
const RESPONSE_LIMIT: Duration = Duration::from_secs(3);
/// The backoff before the next node is tried. The nodes may be electing a leader.
const PAUSE: Duration = Duration::from_millis(5);

/// Runs client number `client` until `stop` is set. The clients begin at different endpoints. A
/// client never retries a write, because the write may have taken effect.
pub(super) async fn write(client: u16, endpoints: &[Endpoint], ledger: &Ledger, stop: &Cell<bool>) {
    let mut keys = (0_u64..).map(|number| format!("/demo/{client:03}/{number:09}"));
    let endpoints = endpoints.iter().cycle().skip(client.into());
    for endpoint in endpoints.take_while(|_| !stop.get()) {
        if let Ok(channel) = Channel::connect(endpoint).await {
            for key in keys.by_ref().take_while(|_| !stop.get()) {
                let begun = Instant::now();
                let outcome = put(&channel, &key).await;
                ledger.record(key, outcome, begun);
                if outcome == Outcome::Unknown {
                    break;
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn put(channel: &Channel, key: &str) -> Outcome {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value_of(key).into(),
        ..PutRequest::default()
    };
    match tokio::time::timeout(RESPONSE_LIMIT, channel.kv().put(put)).await {
        Ok(Ok(_)) => Outcome::Acknowledged,
        Ok(Err(_)) | Err(_) => Outcome::Unknown,
    }
}
