//! Requests to a single node: writes, reads and transfers of leadership.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate::node::NodeHandle;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::proto::store::command::Body;
use quorate::raft::replica::Replica;
use quorate::raft::timing::config::Timing;
use quorate::runtime::{self, WallTime};
use quorate::state::Response;
use quorate::transport::{Channel, ChannelOptions, PlainDial};

use super::service::invitation;
use super::{CLIENT_PORT, Cluster};
use crate::engine::Engine;
use crate::host::HostId;
use crate::world::SimulatedTime;

/// The longest time of a request. It is longer than the deadlines of a node.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A request that was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request was not accepted, for this reason.
    Refused(String),
    /// It is unknown whether the request takes effect.
    Unknown,
}

/// A channel to the etcd API of a node, over the simulated network. It connects when it is first
/// used. A call without a deadline of its own ends after `timeout`.
#[must_use]
pub fn client_channel(node: HostId, timeout: Duration) -> Channel {
    channel_to(&client_address(node), timeout)
}

/// The same for the client port at `address`.
pub(crate) fn channel_to(address: &str, timeout: Duration) -> Channel {
    Channel::new(PlainDial::new(address), channel_options(timeout))
}

pub(super) fn channel_options(timeout: Duration) -> ChannelOptions {
    ChannelOptions {
        connect_timeout: Duration::from_secs(1),
        call_timeout: timeout,
        keepalive_interval: Duration::from_secs(1),
        keepalive_timeout: Duration::from_secs(2),
        backoff_min: Duration::from_millis(50),
        backoff_max: Duration::from_millis(500),
    }
}

/// The address of a node's etcd API.
#[must_use]
pub fn client_address(node: HostId) -> String {
    format!("{}:{CLIENT_PORT}", node.ip())
}

impl<E: Engine> Cluster<'_, E> {
    /// Transfers leadership from one node to another.
    ///
    /// # Errors
    /// When the first node does not lead, or the second cannot take over.
    pub fn transfer_leadership(&mut self, from: u16, to: u16) -> Result<(), Failure> {
        let heir = self.up(to)?.identity().node;
        let moved = self.on(from, |replica| async move {
            replica.leadership().move_to(heir).await
        })?;
        moved.map_err(|error| Failure::Refused(format!("{error:?}")))
    }

    /// The present timing of a node. `None` unless it is up.
    #[must_use]
    pub fn timing_of(&self, number: u16) -> Option<Timing> {
        Some(self.replica(HostId::new(number))?.timing())
    }

    /// What `quorate status` prints at the leader, without findings. `None` without a leader.
    #[must_use]
    pub fn status_text(&self) -> Option<String> {
        let (_, leader) = self.leading_node()?;
        Some(leader.own_status()?.to_string())
    }

    /// Makes a join line at a node, and returns when it expires.
    ///
    /// # Errors
    /// When the node makes none.
    pub fn invite(&mut self, number: u16) -> Result<WallTime, Failure> {
        let made = self.with_node(number, |node| async move {
            node.invite(invitation(1, String::new())).await
        })?;
        let (_, token) = made.map_err(|error| Failure::Refused(error.to_string()))?;
        Ok(WallTime::from_millis(token.expires_at_ms))
    }

    /// Runs a task with the parts of a node to its end.
    ///
    /// # Errors
    /// When the node is not up, or the task does not end in time.
    pub fn with_node<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        number: u16,
        task: impl FnOnce(Arc<NodeHandle>) -> F,
    ) -> Result<T, Failure> {
        let task = task(self.up(number)?);
        let ended = self.world.run(HostId::new(number), TIMEOUT, task);
        ended.ok_or(Failure::Unknown)
    }

    /// The node of this number, or the refusal of a request to a node that is not up.
    fn up(&self, number: u16) -> Result<Arc<NodeHandle>, Failure> {
        let node = self.inner(HostId::new(number));
        node.ok_or_else(|| Failure::Refused(format!("n{number} is not up")))
    }

    /// Runs a task with a node's replica to its end.
    ///
    /// # Errors
    /// When the node is not up, or the task does not end in time.
    pub fn on<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        number: u16,
        ask: impl FnOnce(Arc<Replica>) -> F,
    ) -> Result<T, Failure> {
        self.with_node(number, |node| ask(Arc::clone(node.replica())))
    }

    /// Proposes a command through a node.
    ///
    /// # Errors
    /// When the command was not acknowledged.
    pub fn command(&mut self, number: u16, body: Body) -> Result<Response, Failure> {
        let response = self.on(number, |replica| async move { replica.command(body).await })?;
        response.map_err(|error| match error {
            quorate::raft::proposer::ProposeError::Unknown => Failure::Unknown,
            refused => Failure::Refused(refused.to_string()),
        })
    }

    /// Writes through a node.
    ///
    /// # Errors
    /// When the write was not acknowledged.
    pub fn put(&mut self, number: u16, key: &str, value: &str) -> Result<Response, Failure> {
        self.command(number, Body::Put(put_request(key, value)))
    }

    /// Writes through a node's etcd API, as a client does. A spare takes writes only there.
    ///
    /// # Errors
    /// When the write was not acknowledged. Even a refused write may have taken effect.
    pub fn put_as_client(&mut self, number: u16, key: &str, value: &str) -> Result<(), Failure> {
        self.put_within(number, key, value, TIMEOUT / 2)
    }

    /// The same for a client that waits for `timeout`.
    ///
    /// # Errors
    /// When the write was not acknowledged. Even a refused write may have taken effect.
    pub fn put_within(
        &mut self,
        number: u16,
        key: &str,
        value: &str,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let host = HostId::new(number);
        let request = put_request(key, value);
        let dialer = self.dialer();
        let asked = async move {
            let channel = dialer.client(host, timeout);
            KvClient::new(channel).put(request).await
        };
        match self.world.run(host, TIMEOUT, asked) {
            Some(Ok(_)) => Ok(()),
            Some(Err(status)) => Err(Failure::Refused(status.message().to_owned())),
            None => Err(Failure::Unknown),
        }
    }

    /// Writes `count` values through a node at once, each under another key. Returns how many were
    /// acknowledged.
    pub fn put_many(&mut self, number: u16, count: u32) -> u32 {
        self.put_numbered(number, 0..count)
    }

    /// The same for the keys with these numbers.
    pub(super) fn put_numbered(&mut self, number: u16, keys: std::ops::Range<u32>) -> u32 {
        let responded = self.on(number, |replica| async move {
            let put = |index: u32| {
                let body = Body::Put(put_request(&format!("many{index}"), "value"));
                let replica = Arc::clone(&replica);
                runtime::spawn(async move { replica.command(body).await.is_ok() })
            };
            let mut acknowledged = 0;
            for task in keys.map(put).collect::<Vec<_>>() {
                acknowledged += u32::from(task.await == Ok(true));
            }
            acknowledged
        });
        responded.unwrap_or(0)
    }

    /// Writes through all nodes except `avoided` until one acknowledges. An attempt with an unknown
    /// outcome is repeated, so that the value may be written twice. Only a test may do this, and
    /// never a node.
    ///
    /// # Errors
    /// When no node acknowledges the write within a minute.
    pub fn put_through(
        &mut self,
        avoided: u16,
        key: &str,
        value: &str,
    ) -> Result<Response, Failure> {
        let others = self.nodes_except(&[HostId::new(avoided)]);
        let deadline = self.world.now() + Duration::from_secs(60);
        loop {
            for host in &others {
                match self.put(host.number(), key, value) {
                    Ok(response) => return Ok(response),
                    Err(failure) if self.world.now() >= deadline => return Err(failure),
                    Err(_) => self.world.advance(self.timing.heartbeat()),
                }
            }
        }
    }

    /// A linearizable read through a node. None if the key does not exist or the read got no
    /// response.
    pub fn get(&mut self, number: u16, key: &str) -> Option<String> {
        let request = RangeRequest {
            key: key.to_owned().into(),
            ..RangeRequest::default()
        };
        let read = self.on(number, |replica| async move {
            replica.read_index()?.pass().await.ok()?;
            let response = replica
                .serving_readers()
                .await
                .ok()??
                .with(|reader| reader.range(&request))
                .ok()?;
            response
                .kvs
                .first()
                .map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
        });
        read.ok().flatten()
    }
}

fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}
