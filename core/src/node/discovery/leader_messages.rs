//! Messages from the leader to single members beside Raft: the member view and the signing key.

use std::sync::Arc;

use tonic::Request;

use super::known_members::KnownMembers;
use crate::ids::NodeId;
use crate::membership::SaidOfLog;
use crate::node::members::signing_key::SigningKey;
use crate::proto::join::SignerHandOver;
use crate::proto::join::membership_client::MembershipClient;
use crate::raft::replica::Replica;
use crate::transport::Channel;

/// Sends them.
pub(crate) struct LeaderMessages {
    pub(crate) replica: Arc<Replica>,
    pub(crate) members: Arc<KnownMembers>,
    pub(crate) signing_key: Arc<SigningKey>,
}

impl LeaderMessages {
    fn in_time<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.replica.timing().request_timeout());
        request
    }

    /// Shows the newest member view to a member that does not receive the log. Returns what the
    /// member then says of its own log.
    ///
    /// # Errors
    /// When it does not answer.
    pub(crate) async fn show_view(&self, to: NodeId) -> Result<SaidOfLog, String> {
        let view = self.members.newest_view();
        let request = self.in_time(view.to_message());
        let shown = self.replica.peers().membership(to).show(request).await;
        let taken = shown.map_err(|status| status.message().to_owned())?;
        Ok(SaidOfLog {
            as_of: view.index.0,
            holds_log: taken.into_inner().holds_log,
        })
    }

    /// Tells a member that has just been removed, over a connection that still stands. This is only
    /// a courtesy: members reject the removed node whether it knows or not.
    pub(crate) async fn say_farewell(&self, mut member: MembershipClient<Channel>) {
        let mut request = Request::new(self.members.newest_view().to_message());
        request.set_timeout(self.replica.timing().heartbeat() * 4);
        drop(member.show(request).await);
    }

    /// Gives the signing key to a member that is about to vote.
    ///
    /// # Errors
    /// When the key is not here, or the member does not take it.
    pub(crate) async fn send_signing_key(&self, to: NodeId) -> Result<(), String> {
        let authority = self
            .signing_key
            .get()
            .ok_or("this node does not hold the cluster's signing key")?;
        let request = self.in_time(SignerHandOver {
            seed: authority.key().seed().to_vec().into(),
            certificate: authority.certificate().to_vec().into(),
        });
        let peers = self.replica.peers();
        // Before the member takes the key, it asks this node for a certificate that lets it vote.
        let _sending = self.signing_key.send_to(to);
        let taken = peers.membership(to).hand_over_signer(request).await;
        taken
            .map(drop)
            .map_err(|status| status.message().to_owned())
    }
}
