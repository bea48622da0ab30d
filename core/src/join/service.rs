//! The service for nodes that want to join. It decides nothing. The request goes to the leader with
//! the exporter of its connection, and an [`Inviter`] judges it there.
//!
//! Strangers can open connections, so their use of this service is bounded. The transport caps
//! connections, headers, messages and the time of a handshake, and a [`Gate`] limits the rate of
//! requests that reach the leader.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::Status;

use super::clock_skew::Gap;
use super::inviter::{
    Effect, Facts, Inviter, LONGEST_NAME, Leadership, Proposal, UNDECIDED, try_again,
};
use super::token::TokenId;
use crate::ids::NodeId;
use crate::membership::Signer;
use crate::membership::view::MemberView;
use crate::proto::join::{
    Admitted, HelloReply, HelloRequest, RelayedSubmit, SubmitReply, SubmitRequest,
};
use crate::proto::store::{MemberAdmit, Token};
use crate::runtime::{Instant, WallTime};
use crate::tls::handshake::{Exporter, Peer};
use crate::tls::{NodeSubject, PublicKey};
use crate::transport::grpc::{Call, Served, Service, unknown_method};
use crate::transport::{Holder, Permit, Pool};

/// The facts that a decision depends on, as a node looks them up.
#[derive(Clone, Debug)]
pub struct Known {
    /// Members, tombstones, cluster, epoch.
    pub view: Arc<MemberView>,
    /// The names of members that have not responded for a long time.
    pub lost: Vec<String>,
    /// The token that was asked for, if the state has it.
    pub token: Option<Token>,
    /// The highest wall time that was ever replicated.
    pub highest: WallTime,
    /// When the cluster was created, by the clock of its first node.
    pub created: WallTime,
    /// The time by the members' clocks, or by the node's own if it does not decide.
    pub now: WallTime,
    /// The feature level that every member must support.
    pub feature_level: u32,
    /// Whether this node decides.
    pub leadership: Leadership,
    /// Whether this node can sign certificates.
    pub signer: Signer,
}

impl Known {
    fn facts(&self) -> Facts<'_> {
        Facts {
            view: &self.view,
            lost: &self.lost,
            token: self.token.as_ref(),
            highest: self.highest,
            created: self.created,
            now: self.now,
            feature_level: self.feature_level,
            leadership: self.leadership,
            signer: self.signer,
        }
    }
}

/// The node behind the service.
pub trait Host: Send + Sync + 'static {
    /// Looks up the present facts, and the token of this id.
    fn look_up(&self, token: TokenId) -> impl Future<Output = Known> + Send;

    /// Waits until this node has applied everything that was committed before the call. Returns
    /// false when no quorum confirms that in time.
    fn catch_up(&self) -> impl Future<Output = bool> + Send;

    /// Proposes an admission and waits until it is applied here.
    fn propose(&self, admission: MemberAdmit) -> impl Future<Output = Proposal> + Send;

    /// Signs a certificate and the response with it; none when the signing key is not here.
    fn sign(
        &self,
        subject: NodeSubject,
        key: PublicKey,
        view: &MemberView,
    ) -> impl Future<Output = Option<Admitted>> + Send;

    /// Lets the leader decide. `None` when no leader is known, or when it does not respond.
    fn relay(&self, request: RelayedSubmit) -> impl Future<Output = Option<SubmitReply>> + Send;

    /// The node's monotonic clock.
    fn clock(&self) -> Instant;
}

/// Decides a request, here or at the leader.
pub async fn decide<H: Host>(host: &H, request: SubmitRequest, exporter: Exporter) -> SubmitReply {
    let known = host.look_up(token_of(&request)).await;
    if known.leadership == Leadership::Elsewhere {
        let relayed = RelayedSubmit {
            request: Some(request),
            exporter: exporter.to_vec().into(),
        };
        return host.relay(relayed).await.unwrap_or_else(|| {
            tracing::info!("a node asked to join, and the cluster has no leader at the moment");
            *try_again("the cluster has no leader at the moment")
        });
    }
    decide_here(host, &request, &exporter, &known).await
}

/// Decides a request that another member relayed. The request is not relayed again, or two members
/// that each take the other for the leader would pass it back and forth.
pub async fn decide_relayed<H: Host>(host: &H, relayed: RelayedSubmit) -> SubmitReply {
    let (Some(request), Ok(exporter)) =
        (relayed.request, Exporter::try_from(&relayed.exporter[..]))
    else {
        return *try_again("the request was damaged on its way to the leader");
    };
    let known = host.look_up(token_of(&request)).await;
    decide_here(host, &request, &exporter, &known).await
}

fn token_of(request: &SubmitRequest) -> TokenId {
    PublicKey::from_slice(&request.token_key).map_or(TokenId([0; 8]), |key| TokenId::of(&key))
}

/// Checks a request. A refusal is final, so it is never based on a stale state: a new leader may
/// not have applied the token yet, or the admission that used it up. A new admission needs no such
/// care, because the state machine judges it again.
async fn begin<H: Host>(
    host: &H,
    request: &SubmitRequest,
    exporter: &Exporter,
    known: &Known,
) -> (Option<Inviter>, Effect) {
    let begun = Inviter::begin(request, exporter, &known.facts());
    if !begun.1.is_refusal_by_state() {
        return begun;
    }
    if !host.catch_up().await {
        return (None, Effect::Reply(try_again(UNDECIDED)));
    }
    let known = host.look_up(token_of(request)).await;
    Inviter::begin(request, exporter, &known.facts())
}

async fn decide_here<H: Host>(
    host: &H,
    request: &SubmitRequest,
    exporter: &Exporter,
    known: &Known,
) -> SubmitReply {
    let (inviter, mut effect) = begin(host, request, exporter, known).await;
    loop {
        effect = match (effect, &inviter) {
            (Effect::Reply(reply), _) => {
                let outcome = reply.outcome.as_ref().map_or_else(String::new, words);
                tracing::info!(node = %NodeId(request.node), name = shown(&request.name), outcome, "a node asked to join");
                return *reply;
            }
            (Effect::Propose(admission), Some(inviter)) => {
                inviter.proposed(host.propose(*admission).await)
            }
            (Effect::Sign { subject, key }, Some(inviter)) => {
                let now = host.look_up(TokenId([0; 8])).await;
                Effect::Reply(inviter.signed(host.sign(subject, key, &now.view).await))
            }
            (Effect::Propose(_) | Effect::Sign { .. }, None) => {
                Effect::Reply(try_again("nothing was decided"))
            }
        };
    }
}

/// Makes an unchecked name safe for the log: cut to the longest valid name, and escaped to one
/// line.
fn shown(name: &str) -> String {
    let cut: String = name.chars().take(LONGEST_NAME).collect();
    cut.escape_debug().to_string()
}

/// An outcome for the log, without certificate and view.
fn words(outcome: &crate::proto::join::submit_reply::Outcome) -> String {
    use crate::proto::join::submit_reply::Outcome;
    match outcome {
        Outcome::Admitted(_) => "admitted".to_owned(),
        Outcome::Refused(refused) => format!("refused: {}", refused.text),
        Outcome::TryAgain(later) => format!("undecided: {}", later.text),
    }
}

/// How long a request to join counts for its sender.
const GATE_SPAN: Duration = Duration::from_secs(5);

/// Limits the rate of requests to join. Each request holds a unit of a [`Pool`] for five seconds.
#[derive(Debug)]
pub struct Gate {
    pool: Pool,
    passed: Mutex<VecDeque<(Instant, Permit)>>,
}

impl Default for Gate {
    /// One sender gets twenty requests a second: a whole rack may join from behind one address.
    /// Every sender gets the two requests of a joiner.
    fn default() -> Self {
        Self {
            pool: Pool::new(200, 2),
            passed: Mutex::default(),
        }
    }
}

impl Gate {
    /// Counts a request of `sender`.
    ///
    /// # Errors
    /// When the sender has made too many.
    pub fn pass(&self, sender: &Holder, now: Instant) -> Result<(), Status> {
        let mut passed = self.passed.lock();
        while passed.pop_front_if(|(until, _)| *until <= now).is_some() {}
        let refused = |_| Status::resource_exhausted("too many requests to join");
        passed.push_back((now + GATE_SPAN, self.pool.take(sender, 1).map_err(refused)?));
        Ok(())
    }
}

/// The service.
#[derive(Debug)]
pub struct JoinService<H> {
    host: Arc<H>,
    gate: Gate,
}

impl<H: Host> JoinService<H> {
    /// Serves the joiners of `host`.
    pub fn new(host: Arc<H>) -> Self {
        let gate = Gate::default();
        Self { host, gate }
    }

    fn admit_call(&self, address: &Holder) -> Result<(), Status> {
        self.gate.pass(address, self.host.clock())
    }
}

impl<H: Host> Service for JoinService<H> {
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a> {
        Box::pin(async move {
            self.admit_call(call.address())?;
            match path {
                "/quorate.join.v1.Join/Hello" => call.unary(|it| self.hello(it)).await,
                "/quorate.join.v1.Join/Submit" => call.unary(|it| self.submit(peer, it)).await,
                _ => Err(unknown_method(path)),
            }
        })
    }
}

impl<H: Host> JoinService<H> {
    async fn hello(&self, request: HelloRequest) -> Result<HelloReply, Status> {
        let known = self.host.look_up(TokenId([0; 8])).await;
        let theirs = request.wall_ms;
        if let Some(gap) = Gap::between(WallTime::from_millis(theirs), known.now)
            && theirs != 0
        {
            tracing::info!(
                "a machine whose clock is {gap} this one asked to join: it goes no further"
            );
        }
        if request.cluster != known.view.cluster.0 {
            return Err(Status::failed_precondition("this is another cluster"));
        }
        Ok(HelloReply {
            cluster: known.view.cluster.0,
            epoch: known.view.epoch.0,
            feature_level: known.feature_level,
            wall_ms: known.now.millis(),
            removed: known.view.tombstones.contains_key(&NodeId(request.node)),
        })
    }

    async fn submit(&self, peer: &Peer, request: SubmitRequest) -> Result<SubmitReply, Status> {
        let &Peer::Stranger { exporter } = peer else {
            return Err(Status::failed_precondition(
                "joining needs a connection of its own",
            ));
        };
        Ok(decide(&*self.host, request, exporter).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_address_leaves_room_for_a_joiner_at_another() {
        let gate = Gate::default();
        let passed = |address, millis| {
            let now = Instant::from_start(Duration::from_millis(millis));
            let passes = |_: &u32| gate.pass(&Holder::address(address), now).is_ok();
            (0..1_000).filter(passes).count()
        };
        assert_eq!(passed("flood:1", 0), 100);
        assert_eq!(passed("flood:2", 4_999), 0);
        assert_eq!(passed("joiner:1", 4_999), 50);
        assert_eq!(passed("flood:3", 10_000), 100);
    }
}
