//! A client: one task that calls one node at a time as one user, and records each call.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate::runtime;
use quorate_jepsen_style::check::etcd::{
    Admin, Call, Error, Header, Login, Op, Refusal, Request, Response, Time,
};
use quorate_jepsen_style::random::Random;
use quorate_sim::cluster::NOBODY;
use tonic::Code;

use super::CERTIFIED;
use super::calls::{Extra, perform};
use super::link::{Line, Link, TIMEOUT};
use super::messages;
use super::metadata::Metadata;
use super::shared::{Phase, Shared, Token};

/// The user with all rights, and the one whose rights change.
pub(crate) const ROOT: &str = "root";
pub(super) const ANN: &str = "ann";
/// The passwords. Root keeps the first one.
pub(crate) const PASSWORDS: [&str; 2] = ["first", "second"];

pub(super) type Reply = Result<(Header, Response), Error>;

/// Who a client is while authentication is on.
#[derive(Debug, Clone)]
pub(super) enum Identity {
    Nobody,
    /// A user, whose clients share one token and log in again when it is refused.
    User(&'static str),
    /// The holder of one token.
    Holder(Token),
}

pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    pub(super) random: Random,
    /// The place of its node among the links.
    pub(super) node: usize,
    pub(super) identity: Identity,
}

/// A call that has begun.
pub(super) struct Begun {
    pub(super) at: Time,
    pub(super) token: Option<Token>,
    pub(super) metadata: Metadata,
    /// The place of its dialer, and so of its certificate.
    dialer: usize,
    /// The number of its connection, or why there is none.
    pub(super) connection: Result<u32, Error>,
}

impl Client {
    /// Another client at the same node, with random numbers of its own.
    pub(super) fn fork(&mut self, identity: Identity) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            random: Random::new(self.random.bits()),
            node: self.node,
            identity,
        }
    }

    /// A fork with the same identity.
    pub(super) fn twin(&mut self) -> Self {
        self.fork(self.identity.clone())
    }

    /// A twin that calls this node.
    pub(super) fn twin_at(&mut self, node: usize) -> Self {
        let mut twin = self.twin();
        twin.node = node;
        twin
    }

    /// Starts a task that the end of the run waits for.
    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        let shared = Arc::clone(&self.shared);
        shared.state().tasks += 1;
        runtime::spawn_detached(Box::pin(async move {
            task.await;
            shared.state().tasks -= 1;
        }));
    }

    pub(super) fn link(&self) -> &Link {
        &self.shared.links[self.node]
    }

    pub(super) fn line<'a>(&'a self, begun: &'a Begun) -> Line<'a> {
        Line {
            channel: self.link().channel(begun.dialer),
            token: begun.token.as_ref().map(|token| token.text.as_str()),
            metadata: &begun.metadata,
            is_long: false,
        }
    }

    pub(super) fn move_on(&mut self) {
        self.node = self.below(self.shared.links.len() as u64) as usize;
    }

    pub(super) fn is_active(&self) -> bool {
        self.shared.phase() < Phase::Ending
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.random.below(end)
    }

    /// Whether something happens that does once in so many times. It never does for 0.
    pub(super) fn one_in(&mut self, times: u64) -> bool {
        times > 0 && self.below(times) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Sleeps for a random time of at most so many milliseconds.
    pub(super) async fn idle(&mut self, millis: u64) {
        runtime::sleep(Duration::from_millis(self.below(millis + 1))).await;
    }

    /// Logs in if the client needs a token, connects, and notes the time. `None` if the login has
    /// failed.
    pub(super) async fn begin(&mut self) -> Option<Begun> {
        let needs_token = self.shared.state().needs_tokens;
        let has_certificate = needs_token && self.link().has_certificates() && self.one_in(2);
        let token = match self.identity.clone() {
            Identity::User(user) if has_certificate => {
                return Some(self.begin_with(None, user).await);
            }
            Identity::User(user) if needs_token => {
                let known = self.shared.state().tokens.get(user).cloned();
                let token = match known {
                    Some(token) => token,
                    None => self.login(user).await?,
                };
                self.shared.state().tokens.insert(user, token.clone());
                Some(token)
            }
            Identity::Holder(token) => Some(token),
            Identity::User(_) | Identity::Nobody => None,
        };
        // A token counts instead of the certificate, also of one with more rights.
        let is_ann = token.as_ref().is_some_and(|token| token.login.user == ANN);
        Some(
            self.begin_with(token, if is_ann { ROOT } else { NOBODY })
                .await,
        )
    }

    async fn begin_with(&mut self, token: Option<Token>, common_name: &str) -> Begun {
        let metadata = Metadata::draw(self.shared.plan.metadata, &mut self.random);
        let (at, link) = (self.shared.now(), self.link());
        let place = CERTIFIED
            .iter()
            .position(|it| *it == common_name && link.has_certificates());
        let dialer = place.map_or(0, |place| place + 1);
        let connection = match link.channel(dialer).reach().await {
            Ok(()) => Ok(link.connection(dialer)),
            Err(status) => Err(messages::error(&status)),
        };
        Begun {
            at,
            token,
            metadata,
            dialer,
            connection,
        }
    }

    /// Asks for a token. Ann does not know which of her passwords is the present one.
    pub(super) async fn login(&mut self, user: &'static str) -> Option<Token> {
        if user == ROOT {
            return self.login_with(user, PASSWORDS[0]).await;
        }
        let first = self.below(2) as usize;
        match self.login_with(user, PASSWORDS[first]).await {
            None => self.login_with(user, PASSWORDS[1 - first]).await,
            token => token,
        }
    }

    async fn login_with(&mut self, user: &str, password: &str) -> Option<Token> {
        let begun = self.begin_with(None, NOBODY).await;
        let request = Request::Admin(Admin::Login(user.to_owned(), password.to_owned()));
        let (reply, extra) = self.send(&begun, request).await;
        let login = Login {
            user: user.to_owned(),
            began: begun.at,
            ended: self.shared.now(),
        };
        let text = extra.token.clone();
        *self.shared.state().logins.entry(text).or_default() += 1;
        reply.ok().map(|_| Token {
            text: extra.token,
            login,
        })
    }

    /// Makes a call and records it. `None` unless it has succeeded.
    pub(super) fn call(&mut self, request: Request) -> BoxFuture<'_, Option<(Header, Response)>> {
        Box::pin(async move { self.try_call(request).await?.ok() })
    }

    /// Like [`call`](Self::call), but logs in and repeats the call once if the token is refused. On
    /// a long link a short token expires between any two calls.
    pub(super) async fn call_with_valid_token(
        &mut self,
        request: Request,
    ) -> Option<(Header, Response)> {
        match Box::pin(self.try_call(request.clone())).await? {
            Err(error) if error.is_of_token() => self.call(request).await,
            reply => reply.ok(),
        }
    }

    pub(super) fn kv(&mut self, op: Op) -> BoxFuture<'_, Option<(Header, Response)>> {
        self.call(Request::Kv(op))
    }

    /// Makes a call and records it. `None` if the login before it has failed.
    pub(super) async fn try_call(&mut self, request: Request) -> Option<Reply> {
        self.call_within(TIMEOUT, request).await
    }

    /// The same for a client that waits for this time.
    pub(super) async fn call_within(
        &mut self,
        timeout: Duration,
        request: Request,
    ) -> Option<Reply> {
        let mut begun = self.begin().await?;
        begun.metadata.timeout = timeout;
        begun.metadata.has_deadline &= !matches!(request, Request::Observe(_));
        Some(self.send(&begun, request).await.0)
    }

    async fn send(&self, begun: &Begun, request: Request) -> (Reply, Extra) {
        let mut extra = Extra::default();
        let reply = match &begun.connection {
            Ok(_) => {
                let (sent, timeout) = (runtime::now(), begun.metadata.timeout);
                let reply = Box::pin(perform(self.line(begun), &request, &mut extra)).await;
                let may_wait =
                    timeout < TIMEOUT || matches!(request, Request::Lock(_) | Request::Campaign(_));
                // The node's clock may be faster.
                let is_over = may_wait && runtime::now() - sent >= timeout * 5 / 6;
                reply.map_err(|status| match status.code() {
                    Code::DeadlineExceeded | Code::Cancelled if is_over => Error::abandoned(),
                    _ => messages::error(&status),
                })
            }
            Err(error) => Err(error.clone()),
        };
        self.note_members(&extra.urls);
        self.record(begun, self.same_connection(begun), request, reply.clone());
        (reply, extra)
    }

    /// The connection of a call, if no other one was dialed since the call began.
    pub(super) fn same_connection(&self, begun: &Begun) -> Option<u32> {
        Some(self.link().connection(begun.dialer)).filter(|newest| begun.connection == Ok(*newest))
    }

    pub(super) fn record(
        &self,
        begun: &Begun,
        connection: Option<u32>,
        request: Request,
        result: Reply,
    ) {
        if result.as_ref().is_err_and(Error::is_of_token) {
            self.forget_token(begun);
        }
        let name = begun
            .dialer
            .checked_sub(1)
            .map_or(NOBODY, |place| CERTIFIED[place]);
        let certificate = self
            .link()
            .has_certificates()
            .then(|| Login::certificate(name));
        let call = Call {
            node: self.link().endpoint.name.clone(),
            connection,
            login: begun
                .token
                .as_ref()
                .map(|token| token.login.clone())
                .or(certificate),
            metadata: begun.metadata.to_string(),
            request,
            began: begun.at,
            ended: self.shared.now(),
            result,
        };
        let mut state = self.shared.state();
        state.newest = state
            .newest
            .max(call.header().map_or(0, |header| header.revision));
        state.lacks_space |= call
            .result
            .as_ref()
            .is_err_and(|error| error.is(Refusal::NO_SPACE));
        state.recording.calls.push(call);
    }

    /// Makes the next call of the user log in again.
    pub(super) fn forget_token(&self, begun: &Begun) {
        self.shared
            .state()
            .tokens
            .retain(|_, known| Some(&*known) != begun.token.as_ref());
    }

    fn note_members(&self, urls: &[(String, i64)]) {
        let members = &mut self.shared.state().recording.conditions.members;
        for (url, id) in urls {
            let address = url.rsplit('/').next();
            let link = self
                .shared
                .links
                .iter()
                .find(|link| Some(link.endpoint.address.as_str()) == address);
            let member = link.map(|link| (link.endpoint.name.clone(), *id));
            if let Some(member) = member.filter(|member| !members.contains(member)) {
                members.push(member);
            }
        }
    }
}
