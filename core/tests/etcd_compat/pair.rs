//! A real etcd and our store, which get the same calls.
//!
//! Each call goes to etcd first and then to the next node of ours, as soon as that node has caught
//! up with the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use libtest_mimic::Failed;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::{AuthStatusRequest, ResponseHeader};
use quorate::runtime;
use quorate::transport::{Channel, LongLived, ResponseTimeout};
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status, Streaming};

use super::dialling::channel;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Etcd,
    Ours,
}

/// A node that is asked, by a client that may have a token.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) side: Side,
    pub(crate) channel: Channel,
    /// Where the node serves its clients.
    pub(crate) address: String,
    pub(crate) token: Option<String>,
}

impl Node {
    pub(crate) fn new(side: Side, address: &str) -> Self {
        Self {
            side,
            channel: channel(address),
            address: address.to_owned(),
            token: None,
        }
    }

    /// A request with the token of the client.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let token = token.parse().expect("tokens are text");
            request.metadata_mut().insert("token", token);
        }
        request
    }
}

/// The answers to a call that goes on. etcd begins to answer with the first message, which may be
/// long after the call.
pub(crate) struct Answers<T> {
    opening: JoinHandle<Result<Streaming<T>, Status>>,
    open: Option<Streaming<T>>,
}

impl<T: Send + 'static> Answers<T> {
    /// Makes a call that may take as long as it likes.
    pub(crate) fn to<Q, F>(mut request: Request<Q>, call: impl FnOnce(Request<Q>) -> F) -> Self
    where
        F: Future<Output = Result<Response<Streaming<T>>, Status>> + Send + 'static,
    {
        let extensions = request.extensions_mut();
        extensions.insert(LongLived);
        extensions.insert(ResponseTimeout(Duration::from_secs(3600)));
        let opening = call(request);
        Self {
            opening: tokio::spawn(async { opening.await.map(Response::into_inner) }),
            open: None,
        }
    }

    /// The next message. Nothing is lost when the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<T, Failed> {
        let open = match &mut self.open {
            Some(open) => open,
            none => none.insert((&mut self.opening).await??),
        };
        Ok(open.message().await?.ok_or("a stream ended")?)
    }
}

/// An answer with a header.
pub(crate) trait Headed: Debug + PartialEq {
    fn header(&mut self) -> Option<&mut ResponseHeader>;

    /// Removes what has no defined order or depends on the clock.
    fn settle(&mut self) {}
}

/// Generates [`Headed`] for messages of the API, or for one that has to be settled.
macro_rules! headed {
    ($($answer:ident)+) => {
        $(headed!($answer, |_| ());)+
    };
    ($answer:ident, $settle:expr) => {
        impl crate::pair::Headed for $answer {
            fn header(&mut self) -> Option<&mut quorate::proto::etcdserverpb::ResponseHeader> {
                self.header.as_mut()
            }

            fn settle(&mut self) {
                let settle: fn(&mut Self) = $settle;
                settle(self);
            }
        }
    };
}
pub(crate) use headed;

/// Generates an enum of the requests to a service, with a method that sends one to both stores.
macro_rules! service {
    ($calls:ident, $client:ident: $($call:ident($request:ident) $method:ident)+) => {
        #[derive(Clone, Debug)]
        pub(crate) enum $calls {
            $($call($request),)+
        }

        impl $calls {
            pub(crate) async fn send(self, pair: &mut Pair) -> Result<(), Failed> {
                match &self {
                    $(Self::$call(request) => {
                        let call = async |node: Node| {
                            let mut client = $client::new(node.channel.clone());
                            let answer = client.$method(node.request(request.clone())).await;
                            answer.map(tonic::Response::into_inner)
                        };
                        pair.ask(&self, call).await.map(drop)
                    })+
                }
            }
        }
    };
}
pub(crate) use service;

/// An answer as it is compared: without ids and terms, or the code and the text of the error.
pub(crate) type Told<T> = Result<T, (Code, String)>;

pub(crate) fn told<T: Headed>(answer: Result<T, Status>) -> Told<T> {
    let mut answer = answer.map_err(|status| (status.code(), status.message().to_owned()))?;
    if let Some(header) = answer.header() {
        assert_ne!(header.cluster_id, 0);
        assert_ne!(header.member_id, 0);
        assert_ne!(header.raft_term, 0);
        *header = ResponseHeader {
            revision: header.revision,
            ..ResponseHeader::default()
        };
    }
    answer.settle();
    Ok(answer)
}

/// Waits until a node answers, and has applied what any node has acknowledged.
pub(crate) async fn ready(channel: &Channel) -> Result<(), Failed> {
    let mut auth = AuthClient::new(channel.clone());
    for _ in 0..600 {
        // Everybody may ask this, and the answer is linearizable.
        if auth.auth_status(AuthStatusRequest {}).await.is_ok() {
            return Ok(());
        }
        runtime::sleep(Duration::from_millis(50)).await;
    }
    Err("a server did not come up".into())
}

/// Both stores.
pub(crate) struct Pair {
    etcd: Node,
    ours: Vec<Node>,
    turn: usize,
    /// The newest revision that an answer has named.
    pub(crate) present: i64,
    /// The revisions of all compactions.
    pub(crate) compactions: BTreeSet<i64>,
    /// The tokens of the client that makes the next calls, at etcd and at ours.
    pub(crate) tokens: [Option<String>; 2],
    /// How often each kind of call had each outcome.
    seen: BTreeMap<String, usize>,
}

impl Pair {
    pub(crate) async fn new(etcd: &str, ours: &[&str]) -> Result<Self, Failed> {
        let pair = Self {
            etcd: Node::new(Side::Etcd, etcd),
            ours: ours
                .iter()
                .map(|address| Node::new(Side::Ours, address))
                .collect(),
            turn: 0,
            present: 1,
            compactions: BTreeSet::new(),
            tokens: [None, None],
            seen: BTreeMap::new(),
        };
        for node in pair.ours.iter().chain([&pair.etcd]) {
            ready(&node.channel).await?;
        }
        Ok(pair)
    }

    /// The nodes whose turn it is.
    pub(crate) async fn nodes(&mut self) -> Result<[Node; 2], Failed> {
        let ours = self.ours[self.turn % self.ours.len()].clone();
        self.turn += 1;
        ready(&ours.channel).await?;
        let mut nodes = [self.etcd.clone(), ours];
        for (node, token) in nodes.iter_mut().zip(&self.tokens) {
            node.token.clone_from(token);
        }
        Ok(nodes)
    }

    /// Waits until every node of ours has caught up with the others.
    pub(crate) async fn catch_up(&self) -> Result<(), Failed> {
        for node in &self.ours {
            ready(&node.channel).await?;
        }
        Ok(())
    }

    /// Whether ours has nodes that do not lead.
    pub(crate) fn has_followers(&self) -> bool {
        self.ours.len() > 1
    }

    /// Makes a call and compares the answers. `what` is shown when they differ.
    pub(crate) async fn ask<T: Headed>(
        &mut self,
        what: &impl Debug,
        call: impl AsyncFn(Node) -> Result<T, Status>,
    ) -> Result<Told<T>, Failed> {
        let [etcd, ours] = self.nodes().await?;
        let expected = told(call(etcd).await);
        let answer = told(call(ours).await);
        self.compare(what, &expected, answer)
    }

    /// Compares answers, and counts them by the first word of `what`.
    pub(crate) fn compare<T: Headed>(
        &mut self,
        what: &impl Debug,
        expected: &Told<T>,
        mut answer: Told<T>,
    ) -> Result<Told<T>, Failed> {
        if *expected != answer {
            return Err(self.differs(what, expected, &answer));
        }
        let outcome = match &mut answer {
            Ok(answer) => {
                let revision = answer.header().map_or(0, |header| header.revision);
                self.present = self.present.max(revision);
                "answered"
            }
            Err((_, text)) => text.as_str(),
        };
        let what = format!("{what:?}");
        let kind = what.split(|letter: char| !letter.is_alphanumeric()).next();
        let counted = format!("{}: {outcome}", kind.unwrap_or_default());
        *self.seen.entry(counted).or_default() += 1;
        Ok(answer)
    }

    pub(crate) fn differs(
        &self,
        what: &impl Debug,
        expected: &impl Debug,
        answer: &impl Debug,
    ) -> Failed {
        let (turn, present) = (self.turn, self.present);
        format!(
            "call {turn}, at revision {present}: {what:#?}\netcd: {expected:#?}\nours: {answer:#?}"
        )
        .into()
    }

    /// Checks that each of these kinds of call was answered often enough. A comparison of errors
    /// only, or of nothing, would prove little.
    pub(crate) fn check_coverage(&self, kinds: &[&str], often: usize) -> Result<(), Failed> {
        eprintln!("{} calls: {:#?}", self.turn, self.seen);
        for kind in kinds {
            let key = format!("{kind}: answered");
            if self.seen.get(&key).is_none_or(|count| *count < often) {
                return Err(format!("too few: {key} in {:#?}", self.seen).into());
            }
        }
        Ok(())
    }
}
