//! A cluster of child processes on loopback.

use super::Program;
use super::node::{Node, NodeLocation};
use super::ports::Port;
use crate::client::{Channel, Endpoint};
use crate::exit::{Context, Exit, Failure};
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::{MemberListRequest, PutRequest, StatusRequest, StatusResponse};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a cluster may take until it serves. A cold disk is slow.
const START_LIMIT: Duration = Duration::from_secs(30);
/// The timeout of one request to a node. A later request may find a leader.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);
/// Written to check that writes work. No load uses this prefix.
const READY_KEY: &[u8] = b"/ready";

/// Nodes by position. A position without a process is a node that was killed or stopped.
pub(crate) struct Cluster {
    program: Program,
    places: Vec<NodeLocation>,
    nodes: Vec<Option<Node>>,
    _ports: Vec<Port>,
}

impl Cluster {
    /// Starts `size` nodes with fresh directories under `directory`, and waits until all of them
    /// serve writes.
    pub(crate) async fn start(
        program: Program,
        directory: &Path,
        size: usize,
    ) -> Result<Self, Failure> {
        Self::start_with(program, directory, size, |_| Vec::new()).await
    }

    /// As [`Self::start`], with further flags for the node at each position.
    pub(crate) async fn start_with(
        program: Program,
        directory: &Path,
        size: usize,
        flags: impl Fn(usize) -> Vec<String>,
    ) -> Result<Self, Failure> {
        let ports: Result<Vec<_>, _> = (0..2 * size).map(|_| Port::take()).collect();
        let ports = ports.context(Exit::Failed, "looking for a free port")?;
        let place = |index: usize| NodeLocation {
            name: format!("{}-{}", program.name(), index + 1),
            client_port: ports[2 * index].number,
            peer_port: ports[2 * index + 1].number,
            directory: directory.join(format!("{}-{}", program.name(), index + 1)),
            flags: flags(index),
        };
        let mut cluster = Self {
            places: (0..size).map(place).collect(),
            nodes: (0..size).map(|_| None).collect(),
            program,
            _ports: ports,
        };
        for index in 0..size {
            cluster.spawn(index)?;
            if matches!(cluster.program, Program::Quorate(_)) {
                // A Quorate node joins through a node that serves. Nodes of etcd find one another
                // only when all have started.
                cluster.serving(index).await?;
            }
        }
        cluster.ready().await?;
        cluster.all_vote().await?;
        Ok(cluster)
    }

    /// Waits until every node votes. Nodes are promoted one after another, and a cluster without
    /// enough voters does not survive a killed leader.
    async fn all_vote(&self) -> Result<(), Failure> {
        let start = Instant::now();
        while self.voters().await != Some(self.nodes.len()) {
            if start.elapsed() > START_LIMIT {
                let seconds = START_LIMIT.as_secs();
                let message = format!("not every node had a vote within {seconds} seconds");
                return Err(Failure::new(Exit::Failed, message));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// The number of voters, as the first node reports it.
    async fn voters(&self) -> Option<usize> {
        let channel = Channel::connect(&self.places[0].endpoint()).await.ok()?;
        let mut cluster = ClusterClient::with_origin(channel.clone(), channel.origin());
        let request = cluster.member_list(MemberListRequest { linearizable: true });
        let response = tokio::time::timeout(RESPONSE_LIMIT, request).await.ok()?;
        let members = response.ok()?.into_inner().members;
        Some(members.iter().filter(|member| !member.is_learner).count())
    }

    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.places.iter().map(NodeLocation::endpoint).collect()
    }

    /// The process ids of all running nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Node::pid).collect()
    }

    /// The process id of the node at `index`, if it runs.
    pub(crate) fn pid(&self, index: usize) -> Option<u32> {
        self.nodes[index].as_ref().map(Node::pid)
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.places[index].name
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(mut node) = self.nodes[index].take() {
            node.kill();
        }
    }

    /// Asks a node to stop and waits until it has.
    pub(crate) async fn stop(&mut self, index: usize) -> Result<(), Failure> {
        match self.nodes[index].take() {
            Some(mut node) => node.stop().await.map(drop),
            None => Ok(()),
        }
    }

    /// Asks all nodes to stop, one after the other.
    pub(crate) async fn stop_all(&mut self) -> Result<(), Failure> {
        for index in 0..self.nodes.len() {
            self.stop(index).await?;
        }
        Ok(())
    }

    /// Starts a node again on the directory that it had.
    pub(crate) fn spawn(&mut self, index: usize) -> Result<(), Failure> {
        let mut command = self.program.command(&self.places, index)?;
        command.args(&self.places[index].flags);
        self.nodes[index] = Some(Node::spawn(&self.places[index], command)?);
        Ok(())
    }

    /// Waits until every running node knows the same leader and serves a write.
    pub(crate) async fn ready(&mut self) -> Result<(), Failure> {
        for index in 0..self.nodes.len() {
            self.serving(index).await?;
        }
        Ok(())
    }

    /// Waits until the node at `index`, if it runs, knows a leader and serves a write.
    pub(crate) async fn serving(&mut self, index: usize) -> Result<(), Failure> {
        let start = Instant::now();
        while self.nodes[index].is_some() {
            if write(&self.places[index].endpoint()).await.is_some() {
                return Ok(());
            }
            self.refuse_dead(index)?;
            if start.elapsed() > START_LIMIT {
                let (name, seconds) = (self.name(index), START_LIMIT.as_secs());
                let message = format!("{name} did not serve within {seconds} seconds");
                return Err(Failure::new(Exit::Failed, message));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// The position of the leader, as soon as one of the running nodes reports itself as the
    /// leader.
    pub(crate) async fn leader(&self) -> Result<usize, Failure> {
        let start = Instant::now();
        loop {
            for (index, node) in self.nodes.iter().enumerate() {
                if node.is_some()
                    && self
                        .status(index)
                        .await
                        .is_some_and(|status| leads(&status))
                {
                    return Ok(index);
                }
            }
            if start.elapsed() > START_LIMIT {
                return Err(Failure::new(
                    Exit::Unreachable,
                    "no node says it is the leader",
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The status of the node at `index`, if it responds.
    pub(crate) async fn status(&self, index: usize) -> Option<StatusResponse> {
        let channel = Channel::connect(&self.places[index].endpoint())
            .await
            .ok()?;
        let mut maintenance = channel.maintenance();
        let response = maintenance.status(StatusRequest {});
        let response = tokio::time::timeout(RESPONSE_LIMIT, response).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// Fails with the last log lines if the process has ended by itself.
    fn refuse_dead(&mut self, index: usize) -> Result<(), Failure> {
        let Some(node) = &mut self.nodes[index] else {
            return Ok(());
        };
        match node.ended()? {
            None => Ok(()),
            Some(status) => {
                let (name, words) = (&self.places[index].name, node.last_words());
                let message = format!("{name} ended with {status}:\n{words}");
                Err(Failure::new(Exit::Failed, message))
            }
        }
    }
}

fn leads(status: &StatusResponse) -> bool {
    let own = status.header.as_ref().map(|header| header.member_id);
    own == Some(status.leader) && status.leader != 0
}

/// Writes the key that shows that writes work. Returns `None` if the write was not acknowledged.
async fn write(endpoint: &Endpoint) -> Option<()> {
    let channel = Channel::connect(endpoint).await.ok()?;
    let put = PutRequest {
        key: READY_KEY.into(),
        ..PutRequest::default()
    };
    let response = tokio::time::timeout(RESPONSE_LIMIT, async { channel.kv().put(put).await });
    response.await.ok()?.ok().map(drop)
}
