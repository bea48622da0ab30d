//! A cluster of child processes on loopback.

use super::node::Node;
use super::{NodeLocation, Port, Program};
use crate::client::{Channel, Endpoint, leads};
use crate::exit::{Context, Exit, Failure};
use quorate_base::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_base::proto::etcdserverpb::{MemberListRequest, PutRequest, StatusRequest};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a cluster may take until it serves. A cold disk is slow.
const START_LIMIT: Duration = Duration::from_secs(30);
/// Longer than any orderly stop.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// The timeout of one attempt. A later attempt may find a leader.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);
/// Written to check that writes work. No load uses this prefix.
const READY_KEY: &[u8] = b"/ready";

/// Nodes by position. A position without a process is a node that was killed or stopped. Every
/// method panics for a position that the cluster does not have.
pub struct Cluster {
    program: Box<dyn Program>,
    places: Vec<NodeLocation>,
    nodes: Vec<Option<Node>>,
    _ports: Vec<Port>,
}

impl Cluster {
    /// Starts `size` nodes with fresh directories under `directory`, and waits until all of them
    /// serve writes and vote.
    ///
    /// # Errors
    /// When a node does not start, serve or vote in time.
    pub async fn start(
        program: impl Program + 'static,
        directory: &Path,
        size: usize,
    ) -> Result<Self, Failure> {
        let ports: Result<Vec<_>, _> = (0..2 * size).map(|_| Port::take()).collect();
        let ports = ports.context(Exit::Failed, "looking for a free port")?;
        let place = |index: usize| NodeLocation {
            name: format!("{}-{}", program.name(), index + 1),
            client: Endpoint::local(ports[2 * index].number),
            peer: Endpoint::local(ports[2 * index + 1].number),
            directory: directory.join(format!("{}-{}", program.name(), index + 1)),
        };
        let mut cluster = Self {
            places: (0..size).map(place).collect(),
            nodes: (0..size).map(|_| None).collect(),
            program: Box::new(program),
            _ports: ports,
        };
        for index in 0..size {
            cluster.spawn(index)?;
            if cluster.program.joins() || index + 1 == size {
                cluster.ready().await?;
            }
        }
        // Nodes are promoted one after another, and too few voters do not survive a killed leader.
        let all_vote = async || (cluster.voters().await? == size).then_some(());
        wait_for("a vote of every node", START_LIMIT, all_vote).await?;
        Ok(cluster)
    }

    /// The number of voters, as the first node reports it.
    async fn voters(&self) -> Option<usize> {
        let channel = Channel::connect(&self.places[0].client).await.ok()?;
        let mut cluster = ClusterClient::with_origin(channel.clone(), channel.origin());
        let request = cluster.member_list(MemberListRequest { linearizable: true });
        let members = request.await.ok()?.into_inner().members;
        Some(members.iter().filter(|member| !member.is_learner).count())
    }

    /// The name, the addresses and the directory of a node.
    pub fn place(&self, index: usize) -> &NodeLocation {
        &self.places[index]
    }

    /// The client addresses of all nodes.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.places.iter().map(|it| it.client.clone()).collect()
    }

    /// The process ids of all running nodes, in the order of their positions.
    pub fn pids(&self) -> Vec<u32> {
        let running = self.nodes.iter().flatten();
        running.map(|node| node.child.id()).collect()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    /// Asks a node to stop and waits until it has.
    ///
    /// # Errors
    /// When the node does not stop in time. It is killed then.
    pub async fn stop(&mut self, index: usize) -> Result<(), Failure> {
        if let Some(mut node) = self.nodes[index].take() {
            node.terminate();
            wait_for("the end of a node", STOP_LIMIT, async || node.ended()).await?;
        }
        Ok(())
    }

    /// Asks all nodes to stop, one after the other.
    ///
    /// # Errors
    /// As [`Self::stop`].
    pub async fn stop_all(&mut self) -> Result<(), Failure> {
        for index in 0..self.nodes.len() {
            self.stop(index).await?;
        }
        Ok(())
    }

    /// Starts a node on its directory.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn spawn(&mut self, index: usize) -> Result<(), Failure> {
        let place = &self.places[index];
        let command = self.program.command(&self.places, index)?;
        let node = Node::spawn(command, place.directory.with_extension("log"));
        self.nodes[index] = Some(node.context(Exit::Failed, format!("starting {}", place.name))?);
        Ok(())
    }

    /// Waits until every running node serves a write.
    ///
    /// # Errors
    /// When a node does not serve in time, or with the last lines of a node that has ended.
    pub async fn ready(&mut self) -> Result<(), Failure> {
        for (place, node) in self.places.iter().zip(&mut self.nodes) {
            let Some(node) = node else { continue };
            let serves = async || match node.ended() {
                Some(how) => Some(Err(how).context(Exit::Failed, &place.name)),
                None => write(&place.client).await.map(Ok),
            };
            wait_for(&format!("a write at {}", place.name), START_LIMIT, serves).await??;
        }
        Ok(())
    }

    /// The position of the leader.
    ///
    /// # Errors
    /// When no node reports itself as the leader in time.
    pub async fn leader(&self) -> Result<usize, Failure> {
        let mut places = self.places.iter().enumerate().cycle();
        let ask_next = async || {
            let (index, place) = places.next()?;
            let channel = Channel::connect(&place.client).await.ok()?;
            let status = channel.maintenance().status(StatusRequest {}).await.ok()?;
            leads(status.get_ref()).then_some(index)
        };
        wait_for("a leader", START_LIMIT, ask_next).await
    }
}

/// Repeats `attempt` until it returns something.
///
/// # Errors
/// After `limit`, with a message that names `what`.
pub async fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, Failure> {
    let start = Instant::now();
    while start.elapsed() <= limit {
        if let Ok(Some(found)) = tokio::time::timeout(RESPONSE_LIMIT, attempt()).await {
            return Ok(found);
        }
        tokio::time::sleep(POLL).await;
    }
    let message = format!("waited {} seconds in vain for {what}", limit.as_secs());
    Err(Failure::new(Exit::Failed, message))
}

/// Writes the key that shows that writes work. Returns `None` if the write was not acknowledged.
async fn write(endpoint: &Endpoint) -> Option<()> {
    let channel = Channel::connect(endpoint).await.ok()?;
    let put = PutRequest {
        key: READY_KEY.into(),
        ..PutRequest::default()
    };
    channel.kv().put(put).await.ok().map(drop)
}
