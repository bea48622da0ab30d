//! Authentication and authorization of clients.
//!
//! Every call requires the [`Right`] of its path, and gets the node only wrapped in [`Guarded`].
//! The wrapper names the client in each command, so that the state machine checks the command. It
//! checks each read itself. A new method of [`Backend`] does not compile until this file says which
//! right the method requires.
//!
//! A call that is served from this node's state first waits at a barrier: [`Backend::read_barrier`]
//! or [`Backend::local_barrier`]. The wrapper judges the right again after each of them.
//!
//! While authentication is off, everybody may do everything.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;

use super::ApiSettings;
use super::backend::{Backend, BarrierError, History, Identity, NodeStatus, WriteError};
use super::shares::{Pools, Share, Standing};
use crate::etcd_error::EtcdError;
use crate::etcd_file::Export;
use crate::ids::{LeaseId, NodeId, Revision, Term};
use crate::paths::Right;
use crate::proto::etcdserverpb::{AlarmMember, Member, RangeRequest, RangeResponse};
use crate::proto::store::{Caller, Command};
use crate::state::{
    Auth, Feed, Interest, KeyspaceHash, ReadError, Response, Rights, TimeLeft, Total,
};
use crate::transport::deadline::within;
use crate::transport::{Connection, Shortages, forwarded_index};

/// The headers in which etcd's clients send a token: the library, and programs that speak HTTP.
const TOKEN_HEADERS: [&str; 2] = ["token", "authorization"];

/// How long a write waits while its caller has its whole share of writes in flight.
const PROPOSAL_WAIT: Duration = Duration::from_secs(5);

/// The credentials that a request carries, and what they proved when the request arrived.
pub(super) struct Claim {
    credentials: Credentials,
    caller: Result<Option<Caller>, EtcdError>,
    pub(super) share: Share,
}

impl Claim {
    pub(super) async fn new(
        backend: &impl Backend,
        pools: &Arc<Pools>,
        connection: &Connection,
        headers: &HeaderMap,
    ) -> Self {
        let credentials = Credentials::new(connection, headers);
        let caller = credentials.caller(backend).await;
        let auth = backend.auth();
        let is_valid = |user| auth.user(user).is_some() && rights(&auth, &caller).is_ok();
        let standing = match &caller {
            _ if !auth.is_enabled() => Standing::Unchecked,
            Ok(Some(Caller { user, .. })) if is_valid(user) => Standing::User(user),
            _ => Standing::Anonymous,
        };
        let share = Share::new(pools, connection, &standing);
        Self {
            credentials,
            caller,
            share,
        }
    }
}

struct Credentials {
    token: Option<String>,
    /// The name in a client certificate.
    certified: Option<String>,
    /// The highest log index of the spare that has forwarded the request, or zero.
    index: u64,
}

impl Credentials {
    /// As in etcd, a request is judged by its token if it has one, and otherwise by its
    /// certificate.
    fn new(connection: &Connection, headers: &HeaderMap) -> Self {
        let token = TOKEN_HEADERS.iter().find_map(|name| headers.get(*name));
        Self {
            // A token that is not text is invalid. As in etcd, HTTP clients may put `Bearer` before
            // the token.
            token: token.map(|token| {
                let token = token.to_str().unwrap_or_default();
                token.strip_prefix("Bearer ").unwrap_or(token).to_owned()
            }),
            certified: connection.user(headers).map(str::to_owned),
            index: forwarded_index(headers).unwrap_or_default(),
        }
    }

    async fn caller(&self, backend: &impl Backend) -> Result<Option<Caller>, EtcdError> {
        if let Some(token) = &self.token {
            let mut caller = backend.token_owner(token);
            if caller.is_none() {
                backend.meet_token(token).await;
                caller = backend.token_owner(token);
            }
            return caller.map(Some).ok_or(EtcdError::InvalidAuthToken);
        }
        let user = self.certified.clone();
        Ok(user.map(|user| Caller { user, revision: 0 }))
    }
}

/// Lets a client use a node within its rights. The client is named even while authentication is
/// off. Authentication may be on when a command is applied, and it may be turned on while a stream
/// is open.
///
/// # Errors
/// etcd's error when the client is not authenticated or has no right to make the call.
pub(super) async fn admit<B: Backend>(
    backend: &Arc<B>,
    claim: &Claim,
    right: Right,
) -> Result<Guarded<B>, EtcdError> {
    let guarded = |caller| Guarded {
        backend: Arc::clone(backend),
        caller,
        right,
        index: claim.credentials.index,
        // Only a stream of watchers looks at its token again.
        token: claim
            .credentials
            .token
            .clone()
            .filter(|_| right == Right::Watcher),
        share: claim.share.clone(),
    };
    // The client port forwards such a call. This one was forwarded by another node.
    if !backend.has_caught_up() {
        return Err(BarrierError::Behind.into());
    }
    if right == Right::Anyone {
        return Ok(guarded(Ok(None)));
    }
    let mut caller = claim.caller.clone();
    let mut judged = judge(&backend.auth(), &caller, right);
    if judged.is_err() && backend.read_barrier().await.is_ok() {
        // A client must not be refused only because this node lags. The node may not have applied
        // the client's rights yet, or the admission of the token's signer.
        caller = claim.credentials.caller(backend.as_ref()).await;
        judged = judge(&backend.auth(), &caller, right);
    }
    match judged {
        Err(refused) if right != Right::Watcher => Err(refused),
        _ => Ok(guarded(caller)),
    }
}

fn judge(
    auth: &Auth,
    caller: &Result<Option<Caller>, EtcdError>,
    right: Right,
) -> Result<(), EtcdError> {
    if !auth.is_enabled() {
        return Ok(());
    }
    let rights = rights(auth, caller)?;
    match right {
        Right::Anyone | Right::Watcher | Right::User => Ok(()),
        Right::Root => rights.root(),
    }
}

/// Checks the right to everything.
pub(super) fn to_everything(rights: &Rights<'_>) -> Result<(), EtcdError> {
    rights.root()
}

/// The rights of a client, or etcd's error if it has shown no valid token.
fn rights<'a>(
    auth: &'a Auth,
    caller: &Result<Option<Caller>, EtcdError>,
) -> Result<Rights<'a>, EtcdError> {
    let caller = caller.as_ref().map_err(|error| *error)?;
    auth.rights(caller.as_ref()).map_err(|error| match error {
        // A new password invalidates the tokens of the old one.
        EtcdError::AuthOldRevision => EtcdError::InvalidAuthToken,
        error => error,
    })
}

/// A node as one client may use it.
pub(super) struct Guarded<B> {
    backend: Arc<B>,
    /// The error if the client has shown a wrong token.
    caller: Result<Option<Caller>, EtcdError>,
    /// The right that the call requires.
    right: Right,
    /// The log index that the node must have applied before it reads for this call.
    index: u64,
    /// The token of a stream of watchers.
    token: Option<String>,
    share: Share,
}

impl<B: Backend> Guarded<B> {
    /// Checks the rights of the client, and returns the users and roles that the check used.
    fn check(
        &self,
        needs: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<Arc<Auth>, EtcdError> {
        let auth = self.backend.auth();
        if auth.is_enabled() {
            needs(&rights(&auth, &self.caller)?)?;
        }
        Ok(auth)
    }

    /// Judges the call after a barrier. The client was admitted by older users and roles.
    fn admit_again(&self) -> Result<(), BarrierError> {
        match self.right {
            Right::Anyone | Right::Watcher => Ok(()),
            right => judge(&self.auth(), &self.caller, right).map_err(BarrierError::Refused),
        }
    }

    /// Waits at the local barrier, for a method that fails with a [`ReadError`].
    async fn before_scan(&self) -> Result<(), ReadError> {
        Ok(self.local_barrier(0).await.map_err(EtcdError::from)?)
    }

    /// Renewing a lease requires the right to write each of its keys.
    async fn check_renewal(&self, id: LeaseId) -> Result<(), EtcdError> {
        let _turn = self.share.scan().await;
        let keys = self.backend.lease_keys(id).await;
        let keys = keys.map_err(|_| EtcdError::Stopped)?;
        self.permits(|rights| keys.iter().try_for_each(|key| rights.write(key, b"")))
    }

    /// Whether the client may do everything, so that keys need not be looked at.
    fn is_free(&self) -> bool {
        let auth = self.backend.auth();
        let is_root = |caller: &Option<Caller>| {
            let rights = auth.rights(caller.as_ref());
            rights.is_ok_and(|rights| rights.root().is_ok())
        };
        !auth.is_enabled() || self.caller.as_ref().is_ok_and(is_root)
    }
}

impl<B: Backend> Backend for Guarded<B> {
    fn auth(&self) -> Arc<Auth> {
        self.backend.auth()
    }

    fn settings(&self) -> ApiSettings {
        self.backend.settings()
    }

    fn permits(
        &self,
        needs: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        self.check(needs).map(drop)
    }

    fn check_token(&self) -> Result<(), EtcdError> {
        let has_ended = |token: &String| self.backend.token_owner(token).is_none();
        if self.auth().is_enabled() && self.token.as_ref().is_some_and(has_ended) {
            return Err(EtcdError::InvalidAuthToken);
        }
        Ok(())
    }

    fn has_caught_up(&self) -> bool {
        self.backend.has_caught_up()
    }

    async fn local_barrier(&self, index: u64) -> Result<(), BarrierError> {
        self.backend.local_barrier(index.max(self.index)).await?;
        self.admit_again()
    }

    /// The state machine checks the rights, because they may change before the command is applied.
    async fn propose(&self, command: Command) -> Result<Response, WriteError> {
        let caller = self.caller.clone().unwrap_or_default();
        let turn = self.share.pools.proposals.turn(&self.share.holder);
        let turn = within(Some(PROPOSAL_WAIT), turn).await;
        let _turn = turn.map_err(|_elapsed| WriteError::Overloaded)?;
        self.backend.propose(Command { caller, ..command }).await
    }

    async fn range(&self, request: RangeRequest, total: Total) -> Result<RangeResponse, ReadError> {
        let (key, end) = (request.key.clone(), request.range_end.clone());
        let checked = self.check(|rights| rights.read(&key, &end))?;
        let _turn = if end.is_empty() {
            None
        } else {
            Some(self.share.scan().await)
        };
        let response = self.backend.range(request, total).await?;
        if !Arc::ptr_eq(&checked, &self.backend.auth()) {
            // The right may have been revoked before some of the data in the response was written.
            self.check(|rights| rights.read(&key, &end))?;
        }
        Ok(response)
    }

    async fn current_revision(&self) -> Result<Revision, ReadError> {
        self.backend.current_revision().await
    }

    /// Reading the keys of a lease requires the right to read each of them.
    async fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
        let _turn = self.share.scan().await;
        let keys = self.backend.lease_keys(id).await?;
        self.check(|rights| keys.iter().try_for_each(|key| rights.read(key, b"")))?;
        Ok(keys)
    }

    /// As in etcd, a user sees the leases only if it may read the keys of all of them.
    async fn leases(&self) -> Result<Vec<LeaseId>, ReadError> {
        let turn = self.share.scan().await;
        let leases = self.backend.leases().await?;
        drop(turn);
        if !self.is_free() {
            for id in &leases {
                self.lease_keys(*id).await?;
            }
        }
        Ok(leases)
    }

    /// Renews the leases before the first one that the client may not renew.
    async fn renew_leases(&self, ids: &[LeaseId]) -> Result<Vec<Option<i64>>, EtcdError> {
        // The stream may have outlived this node's state, and with it the users.
        if !self.has_caught_up() {
            return Err(BarrierError::Behind.into());
        }
        let mut permitted = if self.is_free() { ids.len() } else { 0 };
        while let Some(id) = ids.get(permitted) {
            match self.check_renewal(*id).await {
                Ok(()) => permitted += 1,
                Err(refused) if permitted == 0 => return Err(refused),
                Err(_) => break,
            }
        }
        self.backend.renew_leases(&ids[..permitted]).await
    }

    // The methods below reveal no keys, or their callers check the permissions.

    /// A caller that sends changes to a client must check [`Backend::permits`] first.
    fn feed(&self) -> Option<Feed> {
        self.backend.feed()
    }

    /// A caller that sends changes to a client must check [`Backend::permits`] first.
    async fn history(
        &self,
        first: Revision,
        interest: Option<Interest>,
    ) -> Result<History, ReadError> {
        let _turn = self.share.scan().await;
        self.backend.history(first, interest).await
    }

    async fn lease_time_left(&self, id: LeaseId) -> Result<Option<TimeLeft>, EtcdError> {
        self.local_barrier(0).await?;
        self.backend.lease_time_left(id).await
    }

    async fn read_barrier(&self) -> Result<(), BarrierError> {
        self.backend.read_barrier().await?;
        self.admit_again()
    }

    async fn leader_lost(&self) {
        self.backend.leader_lost().await;
    }

    fn identity(&self) -> Identity {
        self.backend.identity()
    }

    fn shortages(&self) -> &Shortages {
        self.backend.shortages()
    }

    fn term(&self) -> Term {
        self.backend.term()
    }

    fn revision(&self) -> Revision {
        self.backend.revision()
    }

    fn leader(&self) -> Option<NodeId> {
        self.backend.leader()
    }

    async fn members(&self) -> Result<Vec<Member>, EtcdError> {
        self.local_barrier(0).await?;
        self.backend.members().await
    }

    async fn remove_member(&self, id: NodeId) -> Result<(), EtcdError> {
        self.check(to_everything)?;
        self.backend.remove_member(id).await
    }

    async fn status(&self) -> Result<NodeStatus, EtcdError> {
        self.local_barrier(0).await?;
        self.backend.status().await
    }

    fn alarms(&self) -> Vec<AlarmMember> {
        self.backend.alarms()
    }

    async fn swept(&self, revision: Revision) -> Result<(), EtcdError> {
        self.backend.swept(revision).await
    }

    async fn defragment(&self) -> Result<(), EtcdError> {
        self.local_barrier(0).await?;
        self.backend.defragment().await
    }

    async fn hash(&self, revision: Revision) -> Result<KeyspaceHash, ReadError> {
        self.before_scan().await?;
        let _turn = self.share.scan().await;
        self.backend.hash(revision).await
    }

    /// The right may have been taken away while the call waited for the state.
    async fn export(&self) -> Result<Export, ReadError> {
        self.before_scan().await?;
        let export = self.backend.export().await?;
        self.check(to_everything)?;
        Ok(export)
    }

    async fn advance(&self, export: Export) -> Result<(Export, Option<Bytes>), ReadError> {
        self.backend.advance(export).await
    }

    async fn move_leader(&self, to: NodeId) -> Result<(), EtcdError> {
        self.local_barrier(0).await?;
        self.backend.move_leader(to).await
    }

    fn issue_token(&self, owner: &Caller) -> Option<String> {
        self.backend.issue_token(owner)
    }

    fn token_owner(&self, token: &str) -> Option<Caller> {
        self.backend.token_owner(token)
    }

    async fn hashing<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _turn = self.share.password().await;
        self.backend.hashing(work).await
    }
}
