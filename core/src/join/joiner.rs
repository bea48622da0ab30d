//! The joining side of the conversation, as a pure machine: what happened goes in, what to do comes
//! out.
//!
//! The order of effects makes a join safe to interrupt:
//!
//! 1. The node id and key are drawn and *on disk* before anything is sent. Whatever happens later,
//!    the node asks again as itself, and the cluster gives the same response to a repeated request
//!    of the same node and key.
//! 2. Certificate and member view are on disk before the join is called done.
//! 3. A refusal is final and changes nothing in the cluster, so the id and key are deleted: a
//!    failed join leaves nothing behind. Silence is not a refusal. The id and key are kept then,
//!    because the request may have been carried out.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::clock_skew::Gap;
use super::line::JoinLine;
use super::signed_response;
use super::token::Claim;
use crate::ids::{ClusterId, Epoch, NodeId};
use crate::membership::address::Address;
use crate::membership::view::MemberView;
use crate::proto::join::submit_reply::Outcome;
use crate::proto::join::{
    Admitted, HelloReply, Refusal, Refused, RoleWanted, SubmitReply, SubmitRequest,
};
use crate::runtime::WallTime;
use crate::tls::handshake::Exporter;
use crate::tls::{PeerIdentity, PrivateKey, Validity, name, request};

/// The most ids that a join tries. Ids are random, so repeated collisions are no coincidence.
const MOST_DRAWS: u32 = 3;
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
const LONGEST_BACKOFF: Duration = Duration::from_secs(10);

/// The node as it wants to be in the member table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// The node's human-readable name.
    pub name: String,
    /// Where members will reach it.
    pub peer_addresses: Vec<Address>,
    /// Where clients will reach it.
    pub client_addresses: Vec<Address>,
    /// The failure domain: nodes that share it are expected to fail together.
    pub failure_domain: String,
    /// The role that it asks for.
    pub role: RoleWanted,
    /// The feature level that it supports.
    pub feature_level: u32,
}

/// A node id and key that may be known to the cluster already. They stay on disk from before the
/// first request until the join ends.
#[derive(Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The cluster that is joined.
    pub cluster: ClusterId,
    /// The id.
    pub node: NodeId,
    /// The seed of its key.
    pub seed: Zeroizing<[u8; 32]>,
}

impl std::fmt::Debug for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Attempt(node {} of cluster {})", self.node, self.cluster)
    }
}

/// Everything that a node keeps of its join.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The joiner's id.
    pub node: NodeId,
    /// The joiner's key.
    pub key: PrivateKey,
    /// The certificate for it.
    pub certificate: CertificateDer<'static>,
    /// The member view that the node received.
    pub view: MemberView,
}

/// The content of the data directory when the join began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing of a cluster.
    Nothing,
    /// An earlier attempt that did not end.
    Attempt(Attempt),
    /// A member's identity.
    Member {
        /// The cluster that it belongs to.
        cluster: ClusterId,
        /// The member's id.
        node: NodeId,
    },
}

/// An event for the joiner.
#[derive(Clone, Debug)]
pub enum Input {
    /// The join begins.
    Started(Found),
    /// A node id and a seed were drawn.
    Drawn {
        /// Never zero.
        node: NodeId,
        /// 32 random bytes.
        seed: Zeroizing<[u8; 32]>,
    },
    /// The last write is durable.
    Durable,
    /// A member whose CA has a pinned key responds.
    Connected {
        /// Bytes that only the two ends of the connection know.
        exporter: Exporter,
    },
    /// The member responded to the hello.
    Hello {
        /// The member's reply.
        hello: HelloReply,
        /// This machine's wall clock when the reply arrived.
        now: WallTime,
    },
    /// The member responded to the request.
    Responded {
        /// The member's reply.
        reply: SubmitReply,
        /// This machine's wall clock when the reply arrived.
        now: WallTime,
    },
    /// The connection could not be made, or broke off.
    Broken {
        /// The error as text.
        reason: String,
    },
    /// The backoff is over.
    BackedOff,
    /// The operator's timeout is over.
    TimeIsUp {
        /// The last error, if it was not reported yet.
        problem: Option<String>,
    },
}

/// An action for the driver.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Draw an id and a seed.
    Draw,
    /// Write the attempt to disk, durably.
    Save(Attempt),
    /// Dial this address as a stranger.
    Connect(Address),
    /// Say hello.
    SendHello,
    /// Ask to be admitted.
    Submit(Box<SubmitRequest>),
    /// Wait for this backoff, then continue.
    BackOff(Duration),
    /// Write the membership to disk, durably, and delete the attempt.
    Store(Box<Membership>),
    /// Remove the attempt from the disk.
    Forget,
    /// The node is a member.
    Done(NodeId),
    /// The join has failed.
    Fail(JoinFailure),
}

/// Why a join failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinFailure {
    /// The directory belongs to another cluster.
    #[error(
        "the data directory belongs to node {node} of cluster {cluster}: name another one, or move this one aside"
    )]
    OtherCluster {
        /// That cluster.
        cluster: ClusterId,
        /// That node.
        node: NodeId,
    },
    /// The cluster said no. Nothing was changed, and nothing is left behind.
    #[error("the cluster refused: {text}")]
    Refused {
        /// The reason.
        why: Refusal,
        /// The member's explanation.
        text: String,
    },
    /// The cluster needs a newer version.
    #[error(
        "the cluster needs feature level {needed}, this version understands {known}: upgrade it first"
    )]
    TooOld {
        /// The cluster's level.
        needed: u32,
        /// The level of this version.
        known: u32,
    },
    /// The clocks are too far apart. A new certificate might not be valid yet, on this machine or
    /// on the others.
    #[error("this machine's clock is {0} the cluster's: set it, then join again")]
    ClockOff(Gap),
    /// The response is not one that a member of this cluster would send.
    #[error("the response makes no sense: {0}")]
    BadResponse(&'static str),
    /// No member could be reached, or none decided, in time.
    #[error("no member could be reached in time:{}", list(attempts))]
    OutOfTime {
        /// The last problem with each address.
        attempts: Vec<(Address, String)>,
    },
}

fn list(attempts: &[(Address, String)]) -> String {
    attempts
        .iter()
        .map(|(address, reason)| format!("\n  {address}: {reason}"))
        .collect()
}

/// Where the conversation stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    New,
    Drawing,
    Saving,
    Connecting,
    Greeting,
    Asking,
    BackingOff,
    Storing,
    Ended,
}

/// The joining side.
#[derive(Debug)]
pub struct Joiner {
    line: JoinLine,
    wish: Wish,
    state: State,
    attempt: Option<Attempt>,
    draws: u32,
    /// Whether a request may have been carried out.
    asked: bool,
    position: usize,
    backoff: Duration,
    exporter: Exporter,
    problems: Vec<(Address, String)>,
}

impl Joiner {
    /// Begins a conversation; the line has at least one address.
    #[must_use]
    pub fn new(line: JoinLine, wish: Wish) -> Self {
        Self {
            line,
            wish,
            state: State::New,
            attempt: None,
            draws: 0,
            asked: false,
            position: 0,
            backoff: FIRST_BACKOFF,
            exporter: [0; 32],
            problems: Vec::new(),
        }
    }

    /// Handles one event. An event that does not fit the state is late and ignored.
    pub fn step(&mut self, input: Input) -> Vec<Effect> {
        match (self.state, input) {
            (State::Ended, _) => Vec::new(),
            (_, Input::TimeIsUp { problem }) => self.out_of_time(problem),
            (State::New, Input::Started(found)) => self.begin(found),
            (State::Drawing, Input::Drawn { node, seed }) => {
                let attempt = Attempt {
                    cluster: self.line.cluster,
                    node,
                    seed,
                };
                self.attempt = Some(attempt.clone());
                self.enter(State::Saving, Effect::Save(attempt))
            }
            (State::Saving, Input::Durable) | (State::BackingOff, Input::BackedOff) => {
                self.connect()
            }
            (State::Connecting, Input::Connected { exporter }) => {
                self.exporter = exporter;
                self.enter(State::Greeting, Effect::SendHello)
            }
            (State::Greeting, Input::Hello { hello, now }) => self.ask(&hello, now),
            (State::Asking, Input::Responded { reply, now }) => self.on_reply(reply, now),
            (State::Connecting | State::Greeting | State::Asking, Input::Broken { reason }) => {
                self.next_address(reason)
            }
            (State::Storing, Input::Durable) => {
                let node = self
                    .attempt
                    .as_ref()
                    .map_or(NodeId(0), |attempt| attempt.node);
                self.enter(State::Ended, Effect::Done(node))
            }
            _ => Vec::new(),
        }
    }

    fn enter(&mut self, state: State, effect: Effect) -> Vec<Effect> {
        self.state = state;
        vec![effect]
    }

    fn begin(&mut self, found: Found) -> Vec<Effect> {
        match found {
            Found::Nothing => self.draw(),
            Found::Attempt(attempt) if attempt.cluster == self.line.cluster => {
                // The earlier request may have been carried out. Only the same node id and key can
                // find out.
                self.asked = true;
                self.attempt = Some(attempt);
                self.connect()
            }
            Found::Member { cluster, node } if cluster == self.line.cluster => {
                self.enter(State::Ended, Effect::Done(node))
            }
            Found::Attempt(Attempt { cluster, node, .. }) | Found::Member { cluster, node } => self
                .enter(
                    State::Ended,
                    Effect::Fail(JoinFailure::OtherCluster { cluster, node }),
                ),
        }
    }

    fn draw(&mut self) -> Vec<Effect> {
        self.draws += 1;
        self.enter(State::Drawing, Effect::Draw)
    }

    fn connect(&mut self) -> Vec<Effect> {
        let address = self.address().clone();
        self.enter(State::Connecting, Effect::Connect(address))
    }

    fn address(&self) -> &Address {
        &self.line.addresses[self.position % self.line.addresses.len()]
    }

    fn ask(&mut self, hello: &HelloReply, now: WallTime) -> Vec<Effect> {
        if let Some(gap) = Gap::between(now, WallTime::from_millis(hello.wall_ms)) {
            return self.fail(JoinFailure::ClockOff(gap));
        }
        if hello.feature_level > self.wish.feature_level {
            let failure = JoinFailure::TooOld {
                needed: hello.feature_level,
                known: self.wish.feature_level,
            };
            return self.fail(failure);
        }
        let request = self.request(Epoch(hello.epoch));
        self.asked = true;
        self.enter(State::Asking, Effect::Submit(Box::new(request)))
    }

    fn request(&self, epoch: Epoch) -> SubmitRequest {
        let attempt = self
            .attempt
            .as_ref()
            .expect("an attempt is saved before a member is dialled");
        let key = PrivateKey::from_seed(*attempt.seed);
        let csr = request::create(&key, self.line.cluster, attempt.node)
            .expect("our own names can be written");
        let role = self.wish.role;
        let claim = Claim {
            cluster: self.line.cluster,
            exporter: &self.exporter,
            csr: &csr,
            node: attempt.node,
            role,
        };
        let texts = |addresses: &[Address]| addresses.iter().map(ToString::to_string).collect();
        SubmitRequest {
            cluster: self.line.cluster.0,
            epoch: epoch.0,
            node: attempt.node.0,
            name: self.wish.name.clone(),
            peer_addresses: texts(&self.wish.peer_addresses),
            client_addresses: texts(&self.wish.client_addresses),
            failure_domain: self.wish.failure_domain.clone(),
            feature_level: self.wish.feature_level,
            role: role.into(),
            token_key: self.line.token.public_key().0.to_vec().into(),
            proof: self.line.token.prove(&claim).to_vec().into(),
            csr: csr.into(),
        }
    }

    fn on_reply(&mut self, reply: SubmitReply, now: WallTime) -> Vec<Effect> {
        match reply.outcome {
            Some(Outcome::Admitted(admitted)) => match self.check(&admitted) {
                // The member that signed need not be the one that said hello. Other nodes would
                // refuse a certificate that is not valid yet.
                Ok(membership) => {
                    let validity = Validity::of(&membership.certificate).ok();
                    match validity.and_then(|validity| validity.not_good_yet(now)) {
                        Some(why) => self.ask_later(why, LONGEST_BACKOFF),
                        None => self.enter(State::Storing, Effect::Store(Box::new(membership))),
                    }
                }
                // The attempt is kept: the cluster may have admitted this node after all.
                Err(reason) => {
                    self.enter(State::Ended, Effect::Fail(JoinFailure::BadResponse(reason)))
                }
            },
            Some(Outcome::Refused(Refused { why, .. }))
                if why == i32::from(Refusal::IdTaken) && self.draws < MOST_DRAWS =>
            {
                let mut effects = vec![Effect::Forget];
                effects.extend(self.draw());
                effects
            }
            Some(Outcome::Refused(Refused { why, text })) => {
                let why = Refusal::try_from(why).unwrap_or(Refusal::Unspecified);
                self.asked = false;
                self.fail(JoinFailure::Refused { why, text })
            }
            Some(Outcome::TryAgain(later)) => {
                let pause = Duration::from_millis(later.after_ms).min(LONGEST_BACKOFF);
                self.ask_later(later.text, pause)
            }
            None => self.next_address("an empty response".to_owned()),
        }
    }

    /// Checks an admission, although it came over a connection to a member. Otherwise this node
    /// would not notice a wrong certificate, but every peer would refuse it.
    fn check(&self, admitted: &Admitted) -> Result<Membership, &'static str> {
        let attempt = self.attempt.as_ref().ok_or("nothing was asked")?;
        let key = PrivateKey::from_seed(*attempt.seed);
        let certificate = CertificateDer::from(admitted.certificate.to_vec());
        let identity = PeerIdentity::from_certificate(&certificate)
            .map_err(|_| "the certificate cannot be read")?;
        if (identity.cluster, identity.node, identity.key)
            != (self.line.cluster, attempt.node, key.public())
        {
            return Err("the certificate is for another node");
        }
        let view = prost::Message::decode(admitted.view.clone()).ok();
        let view = view.and_then(|view| MemberView::from_message(view).ok());
        let mut view = view.ok_or("the member view cannot be used")?;
        // Only the pinned CA vouches for the response. A voter brings further CAs with its next
        // view, which needs a higher index than this one.
        view.trusted.retain(|ca| {
            name::public_key(ca).is_ok_and(|key| self.line.pins.contains(&key.hash()))
        });
        view.index = view.index.min(identity.admitted);
        if view.cluster != self.line.cluster
            || view.epoch != identity.epoch
            || view.trusted.is_empty()
        {
            return Err("the member view is of another cluster");
        }
        if !view
            .trusted
            .iter()
            .any(|ca| name::is_signed_by(&certificate, ca))
        {
            return Err("the certificate is not signed by the CA that the join line names");
        }
        let mut keys = view
            .trusted
            .iter()
            .filter_map(|ca| name::public_key(ca).ok());
        if !keys.any(|ca| signed_response::is_signed_by(admitted, ca)) {
            return Err("the member view is not signed by the CA that the join line names");
        }
        Ok(Membership {
            node: attempt.node,
            key,
            certificate,
            view,
        })
    }

    fn ask_later(&mut self, reason: String, pause: Duration) -> Vec<Effect> {
        self.problem(reason);
        self.position += 1;
        self.enter(State::BackingOff, Effect::BackOff(pause))
    }

    fn next_address(&mut self, reason: String) -> Vec<Effect> {
        self.problem(reason);
        self.position += 1;
        if !self.position.is_multiple_of(self.line.addresses.len()) {
            return self.connect();
        }
        let backoff = self.backoff;
        self.backoff = (self.backoff * 2).min(LONGEST_BACKOFF);
        self.enter(State::BackingOff, Effect::BackOff(backoff))
    }

    fn problem(&mut self, reason: String) {
        let address = self.address().clone();
        self.problems.retain(|(other, _)| *other != address);
        self.problems.push((address, reason));
    }

    fn out_of_time(&mut self, problem: Option<String>) -> Vec<Effect> {
        // The last call was cut short, so an earlier response of the same member says more.
        let has_responded = self
            .problems
            .iter()
            .any(|(other, _)| other == self.address());
        if let Some(reason) = problem.filter(|_| !has_responded) {
            self.problem(reason);
        }
        let attempts = std::mem::take(&mut self.problems);
        self.fail(JoinFailure::OutOfTime { attempts })
    }

    /// Ends without a membership; the id and key are deleted unless a request may have been carried
    /// out.
    fn fail(&mut self, failure: JoinFailure) -> Vec<Effect> {
        self.state = State::Ended;
        let forget = self.attempt.is_some() && !self.asked;
        forget
            .then_some(Effect::Forget)
            .into_iter()
            .chain([Effect::Fail(failure)])
            .collect()
    }
}

#[cfg(test)]
mod tests;
