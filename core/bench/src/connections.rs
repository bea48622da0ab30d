//! The connections of one run, and the clients on them.

use super::connection::{Connection, User};
use super::settings::Settings;
use super::source::Source;
use quorate_base::proto::etcdserverpb::StatusRequest;
use quorate_base::proto::etcdserverpb::kv_client::KvClient;
use quorate_cli::client::{Endpoint, leads};
use quorate_cli::exit::{Exit, Failure};
use std::sync::Arc;

/// At least one connection. The clients take the connections in turn.
pub(super) struct Connections(Vec<Connection>);

/// A client of the KV service, with its own random source.
pub(super) struct Client {
    pub(super) kv: KvClient<Connection>,
    pub(super) source: Source,
}

impl Connections {
    /// Opens the connections that the settings ask for.
    pub(super) async fn open(settings: &Settings) -> Result<Self, Failure> {
        let mut endpoints = settings.endpoints()?;
        if settings.leader {
            endpoints = vec![leader(settings, endpoints).await?];
        }
        Self::to(settings, &endpoints, settings.connections()).await
    }

    /// Opens `count` connections to `endpoints` in turn, and logs the user in.
    pub(super) async fn to(
        settings: &Settings,
        endpoints: &[Endpoint],
        count: usize,
    ) -> Result<Self, Failure> {
        let (mut login, mut user) = (settings.login.request()?, None);
        let mut connections = Vec::new();
        for endpoint in endpoints.iter().cycle().take(count) {
            let channel = settings.tls.connect(endpoint).await?;
            if let Some(login) = login.take() {
                user = Some(Arc::new(User::log_in(&channel, login).await?));
            }
            let user = user.clone();
            connections.push(Connection { channel, user });
        }
        Ok(Self(connections))
    }

    /// The connection of client number `client`.
    pub(super) fn of(&self, client: usize) -> &Connection {
        &self.0[client % self.0.len()]
    }

    /// Creates the number of clients that the settings ask for.
    pub(super) fn clients(&self, settings: &Settings) -> Vec<Client> {
        let kvs = self.0.iter().cycle().map(Connection::kv);
        let clients = kvs.zip(Source::many(settings, settings.clients));
        clients.map(|(kv, source)| Client { kv, source }).collect()
    }
}

/// The endpoint that reports itself as the leader.
async fn leader(settings: &Settings, endpoints: Vec<Endpoint>) -> Result<Endpoint, Failure> {
    let mut message = "no endpoint says it is the leader".to_owned();
    for endpoint in endpoints {
        let status = async {
            let one = Connections::to(settings, std::slice::from_ref(&endpoint), 1).await?;
            Ok::<_, Failure>(one.of(0).maintenance().status(StatusRequest {}).await?)
        };
        match status.await {
            Ok(status) if leads(status.get_ref()) => return Ok(endpoint),
            Ok(_) => {}
            Err(failure) => message += &format!("; {failure}"),
        }
    }
    Err(Failure::new(Exit::Unreachable, message))
}
