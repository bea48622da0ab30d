//! Connects a client to a server of the etcd API.

use quorate::transport::{Channel, ChannelOptions, PlainDial};
use std::time::Duration;

/// A channel to `address`, with more timeout than any step takes on an idle machine.
pub(crate) fn channel(address: &str) -> Channel {
    let options = ChannelOptions {
        connect_timeout: Duration::from_secs(10),
        call_timeout: Duration::from_secs(30),
        keepalive_interval: Duration::from_secs(60),
        keepalive_timeout: Duration::from_secs(10),
        backoff_min: Duration::from_millis(1),
        backoff_max: Duration::from_millis(100),
    };
    Channel::new(PlainDial::new(address), options)
}
