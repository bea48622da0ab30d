//! The connections of one run, and the clients on them.

use super::settings::Settings;
use super::source::Source;
use crate::client::{Channel, leader};
use crate::exit::Failure;
use quorate::proto::etcdserverpb::kv_client::KvClient;

/// At least one connection. The clients take the connections in turn.
pub(super) struct Connections(Vec<Channel>);

/// A client of the KV service, with its own random source.
pub(super) struct Client {
    pub(super) kv: KvClient<Channel>,
    pub(super) source: Source,
}

impl Connections {
    pub(super) async fn open(settings: &Settings) -> Result<Self, Failure> {
        let mut endpoints = settings.endpoints()?;
        if settings.leader {
            endpoints = vec![endpoints[leader(&endpoints).await?].clone()];
        }
        let mut channels = Vec::new();
        for endpoint in endpoints.iter().cycle().take(settings.connections()) {
            channels.push(Channel::connect(endpoint).await?);
        }
        Ok(Self(channels))
    }

    /// The connection of client number `client`.
    pub(super) fn of(&self, client: usize) -> &Channel {
        &self.0[client % self.0.len()]
    }

    /// Creates the number of clients that the settings ask for.
    pub(super) fn clients(&self, settings: &Settings) -> Vec<Client> {
        let kvs = self.0.iter().cycle().map(Channel::kv);
        let clients = kvs.zip(Source::many(settings, settings.clients));
        clients.map(|(kv, source)| Client { kv, source }).collect()
    }
}
