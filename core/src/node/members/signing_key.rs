//! The signing key: the private keys of the cluster's CAs. Voters hold it, and a standby that is
//! about to vote. During a rotation a voter holds the next one too.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tonic::Status;

use super::admission::change_keys;
use super::member_clocks::MemberClocks;
use crate::ids::NodeId;
use crate::join::identity_files::IdentityFiles;
use crate::membership::{Role, Signer};
use crate::node::context::NodeContext;
use crate::proto::join::SignerHandOver;
use crate::proto::store::Authorities;
use crate::proto::store::key_change::Change;
use crate::raft::rpc::peers::with_timeout;
use crate::runtime;
use crate::tls::Authority;

/// The signing keys, in memory and on disk.
pub(crate) struct SigningKey {
    node: Arc<NodeContext>,
    /// The source of the time by which the keys sign.
    pub(super) clocks: Arc<MemberClocks>,
    files: IdentityFiles,
    /// The newest first.
    held: Mutex<Vec<Authority>>,
    sent_to: Recipient,
}

/// The standby that is being sent the key. Zero for none.
#[derive(Default)]
struct Recipient(AtomicU64);

/// Marks the key as being sent. The guard is also dropped when the call is cancelled, so that a
/// standby that did not respond gets no voter's certificate later.
struct Sending<'a>(&'a AtomicU64);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Recipient {
    /// Notes that the key is being sent to a standby, until the returned value is dropped. The
    /// standby is about to vote, so a certificate that it gets meanwhile carries the right to vote.
    fn set(&self, node: NodeId) -> Sending<'_> {
        self.0.store(node.0, Ordering::Relaxed);
        Sending(&self.0)
    }

    fn is(&self, node: NodeId) -> bool {
        self.0.load(Ordering::Relaxed) == node.0
    }
}

impl SigningKey {
    pub(crate) fn new(
        node: Arc<NodeContext>,
        clocks: Arc<MemberClocks>,
        files: IdentityFiles,
        held: Vec<Authority>,
    ) -> Self {
        Self {
            node,
            clocks,
            files,
            held: Mutex::new(held),
            sent_to: Recipient::default(),
        }
    }

    /// These CAs with their keys, if the keys are here.
    pub(crate) fn find(&self, cas: &Authorities) -> Option<Authority> {
        self.held.lock().iter().find(|held| held.is(cas)).cloned()
    }

    /// The CAs that sign now, if their keys are here.
    pub(crate) fn get(&self) -> Option<Authority> {
        self.find(self.node.members.view().keys.current.as_ref()?)
    }

    /// As [`Self::get`], for a call that has to sign.
    pub(crate) fn require(&self) -> Result<Authority, Status> {
        let missing = || Status::unavailable("this node does not hold the cluster's signing key");
        self.get().ok_or_else(missing)
    }

    /// Whether the key that signs now is here.
    pub(crate) fn signer(&self) -> Signer {
        match self.get() {
            Some(_) => Signer::Held,
            None => Signer::Missing,
        }
    }

    /// Gives the key to a member that votes or is about to vote.
    ///
    /// # Errors
    /// When this node lacks the key, or the member does not take it.
    pub(crate) async fn hand_over(&self, to: NodeId) -> Result<(), String> {
        let authority = self.require().map_err(|it| it.message().to_owned())?;
        // Before the member takes the key, it asks this node for a certificate that lets it vote.
        let _sending = self.sent_to.set(to);
        self.send(&authority, to, Role::holds_data).await
    }

    /// Gives the key of the next CAs to a voter.
    ///
    /// # Errors
    /// When this node lacks that key, or the voter does not take it.
    pub(crate) async fn hand_over_next(&self, to: NodeId) -> Result<(), String> {
        let view = self.node.members.view();
        let next = view.keys.newest().and_then(|cas| self.find(cas));
        let next = next.ok_or("this node does not hold the next signing key")?;
        self.send(&next, to, Role::votes).await
    }

    /// Sends a key to a member whose role is `allowed`. The cluster notes the holder first, so that
    /// no copy of the key is unknown.
    async fn send(
        &self,
        authority: &Authority,
        to: NodeId,
        allowed: fn(Role) -> bool,
    ) -> Result<(), String> {
        if !self.node.members.view().keys.holders.contains(&to.0) {
            let noted = change_keys(&self.node, Change::Holder(to.0), runtime::wall()).await;
            noted.map_err(|error| error.to_string())?;
        }
        runtime::fault_point!("buggify/signer.noted");
        // The handshake compares the peer's key with its row. A peer without a row is accepted by
        // its certificate alone, which a stolen CA key can forge.
        let view = self.node.members.newest_view();
        let role = view
            .members
            .get(&to)
            .and_then(|row| Role::from_stored(row.role));
        if !role.is_some_and(allowed) {
            return Err("its role does not allow it to hold the signing key".to_owned());
        }
        let key = SignerHandOver {
            seed: authority.key().seed().to_vec().into(),
            certificate: authority.certificate().to_vec().into(),
            client_key: authority
                .clients()
                .key()
                .to_pkcs8()
                .secret_der()
                .to_vec()
                .into(),
        };
        let peers = self.node.replica.peers();
        let request = with_timeout(key, peers.pace().timing_to(to).request_timeout());
        let taken = peers.membership(to).hand_over_signer(request).await;
        taken
            .map(drop)
            .map_err(|status| status.message().to_owned())
    }

    /// Whether `node` is being sent the key.
    pub(crate) fn is_sent_to(&self, node: NodeId) -> bool {
        self.sent_to.is(node)
    }

    /// Keeps a key, on disk first. Keys that the member view does not name are dropped.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn keep(&self, new: Authority) -> io::Result<()> {
        let mut held = self.held.lock();
        let view = self.node.members.view();
        let is_named = |old: &&Authority| view.keys.authorities().any(|cas| old.is(cas));
        let others = held
            .iter()
            .filter(|old| old.certificate() != new.certificate());
        let mut all: Vec<_> = others.filter(is_named).cloned().collect();
        all.insert(0, new);
        // The next key may have arrived before the present one.
        all.sort_by_key(|key| view.keys.current.as_ref().is_some_and(|cas| key.is(cas)));
        self.files.keep_signers(&all)?;
        *held = all;
        Ok(())
    }

    /// Deletes the keys that are older than the one that signs now.
    pub(crate) fn delete_old(&self) {
        let mut held = self.held.lock();
        let view = self.node.members.view();
        let signs = |key: &Authority| view.keys.current.as_ref().is_some_and(|cas| key.is(cas));
        let Some(current) = held.iter().position(signs).filter(|at| at + 1 < held.len()) else {
            return;
        };
        match self.files.keep_signers(&held[..=current]) {
            Ok(()) => held.truncate(current + 1),
            Err(error) => tracing::warn!(%error, "the old signing key cannot be deleted here"),
        }
    }

    /// Deletes all keys, because this node does not vote any more.
    pub(crate) fn delete(&self) {
        if std::mem::take(&mut *self.held.lock()).is_empty() {
            return;
        }
        match self.files.forget_signer() {
            Ok(()) => tracing::info!("the cluster's signing key was deleted here"),
            Err(error) => {
                tracing::error!(%error, "the cluster's signing key cannot be deleted here");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn standby_that_did_not_respond_in_time_gets_no_certificate_for_a_voter() {
        let sent_to = Recipient::default();
        let standby = NodeId(2);
        let unanswered = async {
            let _sending = sent_to.set(standby);
            assert!(sent_to.is(standby));
            std::future::pending::<()>().await;
        };
        let limit = Duration::from_millis(1);
        assert!(runtime::timeout(limit, unanswered).await.is_err());
        assert!(!sent_to.is(standby));
    }
}
