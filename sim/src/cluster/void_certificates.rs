//! Certificates of clients that must open no port any more.

use std::time::Duration;

use quorate::proto::etcdserverpb::StatusRequest;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::transport::Channel;
use rand::RngExt as _;

use super::Cluster;
use super::requests::TIMEOUT;
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::options::Tls;
use crate::trace::Place;
use crate::world::World as _;

const NAME: &str = "void";
/// Longer than the clocks of the machines differ.
const LIFE_HOURS: u8 = 2;

impl<E: Engine> Cluster<'_, E> {
    /// Lets a client use every node, and then revokes its certificate or lets it expire. A
    /// revocation also has to end the open connections. The cluster must have converged.
    ///
    /// # Errors
    /// When a node does not serve the client at first, or still does `bound` afterwards.
    pub fn refuses_void_certificate(&mut self, bound: Duration) -> Result<(), NotYet> {
        let Some(leader) = self.leader().filter(|_| self.options.tls == Tls::Mutual) else {
            return Ok(());
        };
        let lacks = |what| NotYet::Unchanged(HostId::new(leader), what);
        let dialer = self.dialer_for(NAME, u64::from(LIFE_HOURS) * 3_600_000);
        let dialer = dialer.map_err(|_| lacks("issued a certificate"))?;
        let mut hosts = self.nodes.clone();
        hosts.retain(|host| !self.is_worker(*host));
        let dial = || Vec::from_iter(hosts.iter().map(|it| (*it, dialer.client(*it, TIMEOUT))));
        let mut channels = dial();
        if let Some((host, _)) = channels.iter().find(|it| !self.serves(it)) {
            return Err(NotYet::Unchanged(*host, "accepted a new certificate"));
        }
        if self
            .world
            .seed()
            .labelled("void certificate")
            .rng()
            .random_ratio(1, 3)
        {
            self.leap(2 * i64::from(LIFE_HOURS));
            channels = dial();
        } else {
            let revoked = self.with_node(leader, |node| async move {
                node.revoke_client_certificate(NAME.to_owned()).await
            });
            revoked
                .ok()
                .and_then(Result::ok)
                .ok_or(lacks("revoked a certificate"))?;
            self.advance(bound);
        }
        if let Some((host, _)) = channels.iter().find(|it| self.serves(it)) {
            return Err(NotYet::Unchanged(*host, "refused a void certificate"));
        }
        self.world
            .count(Place::World, "void-certificate-refused", String::new());
        Ok(())
    }

    fn serves(&mut self, (host, channel): &(HostId, Channel)) -> bool {
        let mut client = MaintenanceClient::new(channel.clone());
        let call = async move { client.status(StatusRequest {}).await.is_ok() };
        self.world.run(*host, TIMEOUT, call) == Some(true)
    }
}
