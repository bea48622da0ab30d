//! The client port. A node with data answers itself; a spare forwards every request, serializable
//! reads included, because it has no data.
//!
//! A spare forwards under its own certificate. So it forwards only requests that have an
//! [`Endpoint`], and over connections on which the receiver serves nothing else.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body::{Frame, SizeHint};
use tonic::{Code, Status};
use tower_service::Service as _;

use super::etcd_backend::EtcdBackend;
use super::forwarding_slots::{ForwardingSlots, Slot};
use crate::etcd::{AllowedHosts, ClientApi, Endpoint, not_found};
use crate::etcd_error::EtcdError;
use crate::node::directory::node_record::RecordFile;
use crate::node::discovery::known_members::KnownMembers;
use crate::raft::replica::Replica;
use crate::transport::grpc::ended;
use crate::transport::{
    Body, Channel, ChannelBody, Connection, FORWARDED_USER, Handler, LongLived, ProvenUser,
    Request, ResponseTimeout, deadline, name_client, was_not_sent,
};

/// How long the head of an answer may take when the caller states no deadline. A unary answer's
/// head comes with the answer, which is late in a fail-over and very late after a physical
/// compaction, and the member bounds whatever else it does. A connection that is dead ends a call
/// long before.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// Headers of HTTP/1.1 connections, which have no place in HTTP/2.
const HOP_BY_HOP: [&str; 5] = [
    "connection",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
    "host",
];

/// Sends a client's request to the services here, or to a member that holds data.
pub(crate) struct ClientGateway {
    pub(crate) replica: Arc<Replica>,
    pub(crate) record: Arc<RecordFile>,
    pub(crate) members: Arc<KnownMembers>,
    pub(crate) api: Arc<ClientApi<EtcdBackend>>,
    pub(crate) slots: ForwardingSlots,
    pub(crate) hosts: AllowedHosts,
}

impl ClientGateway {
    async fn forward(&self, request: Request) -> Result<http::Response<Body>, Status> {
        let peers = self.replica.peers();
        let holders = self.members.holders();
        let slot = self.slots.take().ok_or(EtcdError::TooManyRequests)?;
        let connection = slot.connection;
        let channel = |node| peers.forwarding_channel(node, connection);
        pass_on(holders.into_iter().map(channel), request, slot).await
    }
}

/// Passes a request on to the first of the members with data that can be reached. Once it is sent
/// it is never sent again.
async fn pass_on(
    members: impl Iterator<Item = Channel>,
    request: Request,
    slot: Slot,
) -> Result<http::Response<Body>, Status> {
    for mut member in members {
        match member.reach().await {
            Ok(()) => {
                let request = prepared(request);
                let has_deadline = request.headers().contains_key(deadline::HEADER);
                let answer = member.call(request).await;
                let answer = answer.map_err(|status| to_etcd_error(status, has_deadline))?;
                let kind = answer.headers().get(CONTENT_TYPE);
                let is_json = kind.is_some_and(|kind| kind == "application/json");
                return Ok(answer.map(|body| {
                    let passed = Passed {
                        body: Some(body),
                        has_deadline,
                        is_json,
                        _slot: slot,
                    };
                    Body::from(tonic::body::Body::new(passed))
                }));
            }
            Err(error) => tracing::debug!(%error, "a member with data cannot be reached"),
        }
    }
    Err(EtcdError::NoLeader.into())
}

/// The client's error when a call to a member failed on the way. Once the call may have been sent,
/// its outcome is unknown.
fn to_etcd_error(status: Status, has_deadline: bool) -> Status {
    match status.code() {
        _ if was_not_sent(&status) => EtcdError::NoLeader.into(),
        Code::DeadlineExceeded if has_deadline => EtcdError::DeadlineExceeded.into(),
        Code::DeadlineExceeded | Code::Unavailable => EtcdError::TimeoutDueToConnectionLost.into(),
        // The client's own doing.
        _ => status,
    }
}

/// An answer that is passed on. Where it breaks off, trailers say why, instead of a reset that says
/// nothing.
struct Passed {
    body: Option<ChannelBody>,
    has_deadline: bool,
    /// Clients of the JSON API read no trailers. They would take the part for the whole.
    is_json: bool,
    _slot: Slot,
}

impl http_body::Body for Passed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        Poll::Ready(frame.map(|frame| {
            let frame = frame.or_else(|status| {
                self.body = None;
                ended(&to_etcd_error(status, self.has_deadline))
            })?;
            let trailers = frame.trailers_ref().filter(|_| self.is_json);
            trailers
                .and_then(Status::from_header_map)
                .map_or(Ok(frame), Err)
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body
            .as_ref()
            .is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.body.as_ref();
        body.map_or_else(|| SizeHint::with_exact(0), http_body::Body::size_hint)
    }
}

/// Names the user of a request that is passed on, if a certificate proves who it is. A client that
/// names a user itself proves nothing.
fn name_user(headers: &mut HeaderMap, peer: &impl ProvenUser) {
    let user = peer.user(headers);
    let user = user.and_then(|user| HeaderValue::from_bytes(user.as_bytes()).ok());
    headers.remove(FORWARDED_USER);
    if let Some(user) = user {
        headers.insert(FORWARDED_USER, user);
    }
}

fn prepared(request: Request) -> http::Request<tonic::body::Body> {
    let mut request = request.map(tonic::body::Body::new);
    *request.version_mut() = http::Version::HTTP_2;
    if !request.headers().contains_key(deadline::HEADER) {
        // An answer that has begun may go on for as long as its caller listens; a connection that
        // is dead ends it.
        request.extensions_mut().insert(LongLived);
        request
            .extensions_mut()
            .insert(ResponseTimeout(RESPONSE_TIMEOUT));
    }
    for name in HOP_BY_HOP {
        request.headers_mut().remove(name);
    }
    let trailers = HeaderValue::from_static("trailers");
    request.headers_mut().entry("te").or_insert(trailers);
    // The member's own scheme and name are put before the path.
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map_or_else(http::Uri::default, http::Uri::from);
    request
}

impl<P: ProvenUser> Handler<P> for ClientGateway {
    async fn handle(
        self: Arc<Self>,
        connection: Arc<Connection<P>>,
        mut request: Request,
    ) -> http::Response<Body> {
        if let Some(refusal) = self.hosts.refuse_web_page(&request) {
            return refusal;
        }
        let Some(endpoint) = Endpoint::of(&request) else {
            return not_found(&request);
        };
        // A new standby cannot answer calls until it has caught up. Its pages say so.
        let is_ready = || self.replica.committed().is_some() && self.replica.has_caught_up();
        let is_served = self.record.holds_log() && (endpoint == Endpoint::Page || is_ready());
        // Each node has metrics of its own.
        if is_served || endpoint == Endpoint::Metrics {
            return Arc::clone(&self.api).handle(connection, request).await;
        }
        name_user(request.headers_mut(), &connection.peer);
        name_client(request.headers_mut(), &connection);
        let answered = self.forward(request);
        answered.await.unwrap_or_else(Status::into_http)
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::{BodyExt as _, Full};
    use tokio::sync::{Notify, oneshot};

    use super::*;
    use crate::runtime::{self, Task};
    use crate::tls::handshake::ApiPeer;
    use crate::transport::{
        ChannelOptions, Http1, Plain, PlainDial, ServerOptions, Strangers, Windows, serve,
    };

    /// Answers when it may, with a head at once for a path that asks for it.
    #[derive(Default)]
    struct Member {
        calls: AtomicUsize,
        gate: Arc<Notify>,
    }

    impl Handler<()> for Member {
        async fn handle(
            self: Arc<Self>,
            _: Arc<Connection<()>>,
            request: Request,
        ) -> http::Response<Body> {
            self.calls.fetch_add(1, Ordering::SeqCst);
            let path = request.uri().path();
            if let Some(kind) = path.strip_prefix("/head/") {
                let gate = Arc::clone(&self.gate);
                let never = futures_util::stream::once(async move {
                    gate.notified().await;
                    Ok::<_, Status>(Frame::data(Bytes::from_static(b"late")))
                });
                let body = http_body_util::StreamBody::new(never);
                let head = http::Response::builder().header(CONTENT_TYPE, kind);
                return head.body(tonic::body::Body::new(body).into()).unwrap();
            }
            self.gate.notified().await;
            http::Response::new(Body::page("an answer"))
        }
    }

    /// Has no data.
    struct Spare(Vec<Channel>);

    impl Handler<()> for Spare {
        async fn handle(
            self: Arc<Self>,
            _: Arc<Connection<()>>,
            request: Request,
        ) -> http::Response<Body> {
            let slot = ForwardingSlots::new().take().unwrap();
            let answered = pass_on(self.0.iter().cloned(), request, slot);
            answered.await.unwrap_or_else(Status::into_http)
        }
    }

    #[test]
    fn only_a_certificate_names_the_user_of_a_forwarded_request() {
        let named = |peer: &dyn Fn(&mut HeaderMap)| {
            let mut headers = HeaderMap::new();
            headers.insert(FORWARDED_USER, HeaderValue::from_static("root"));
            peer(&mut headers);
            let user = headers.get(FORWARDED_USER);
            user.map(|user| user.to_str().unwrap().to_owned())
        };
        let alice = ApiPeer::Client {
            user: Some("alice".to_owned()),
        };
        let certified = named(&|headers| name_user(headers, &alice));
        assert_eq!(certified.as_deref(), Some("alice"));
        assert_eq!(named(&|headers| name_user(headers, &())), None);
    }

    struct Served {
        address: String,
        task: Task<()>,
        stop: oneshot::Sender<()>,
    }

    async fn served<H: Handler<()>>(handler: Arc<H>) -> Served {
        let listener = runtime::listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address();
        let options = ServerOptions {
            name: "test",
            max_connections: 10,
            max_connections_per_member: 10,
            max_handshakes: 10,
            strangers: Strangers::NONE,
            max_concurrent_streams: 10,
            max_requests: 1_000,
            windows: Windows::CLIENT,
            max_header_bytes: 16 * 1024,
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(600),
            keepalive_interval: Duration::from_secs(60),
            keepalive_timeout: Duration::from_secs(10),
            drain_timeout: Duration::ZERO,
            http1: Http1::Refused,
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = async { drop(stopped.await) };
        Served {
            address,
            task: runtime::spawn(serve(listener, Plain, handler, options, stopped)),
            stop,
        }
    }

    /// Stops a server, which cuts its connections.
    async fn cut(served: Served) {
        served.stop.send(()).unwrap();
        served.task.await.unwrap();
    }

    fn channel(address: &str, call_timeout: Duration) -> Channel {
        let options = ChannelOptions {
            connect_timeout: Duration::from_secs(10),
            call_timeout,
            keepalive_interval: Duration::from_secs(60),
            keepalive_timeout: Duration::from_secs(10),
            backoff_min: Duration::from_millis(1),
            backoff_max: Duration::from_millis(10),
        };
        Channel::new(PlainDial::new(address), options)
    }

    /// A member, a spare that passes on to it and gives calls among members a very short time, and
    /// a client of the spare.
    async fn chain() -> (Arc<Member>, Served, Served, Channel) {
        let member = Arc::new(Member::default());
        let data = served(Arc::clone(&member)).await;
        let gone = served(Arc::new(Member::default())).await;
        let closed = gone.address.clone();
        cut(gone).await;
        let short = Duration::from_millis(20);
        let others = vec![channel(&closed, short), channel(&data.address, short)];
        let spare = served(Arc::new(Spare(others))).await;
        let client = channel(&spare.address, Duration::from_secs(60));
        (member, data, spare, client)
    }

    fn call(
        client: &Channel,
        path: &str,
        deadline: Option<&str>,
    ) -> impl Future<Output = Result<http::Response<ChannelBody>, Status>> + Send + 'static {
        let mut request = http::Request::post(path)
            .body(tonic::body::Body::new(Full::new(Bytes::new())))
            .unwrap();
        if let Some(deadline) = deadline {
            let deadline = HeaderValue::from_str(deadline).unwrap();
            request.headers_mut().insert(deadline::HEADER, deadline);
        }
        let mut client = client.clone();
        async move { client.call(request).await }
    }

    /// Waits until `condition` holds.
    async fn until(condition: impl Fn() -> bool) {
        while !condition() {
            runtime::sleep(Duration::from_millis(1)).await;
        }
    }

    fn said(headers: &HeaderMap) -> (Code, String) {
        let status = Status::from_header_map(headers).unwrap();
        (status.code(), status.message().to_owned())
    }

    #[tokio::test]
    async fn answer_may_take_longer_than_calls_among_members() {
        let (member, _data, _spare, client) = chain().await;
        let answer = runtime::spawn(call(&client, "/late", None));
        until(|| member.calls.load(Ordering::SeqCst) == 1).await;
        runtime::sleep(Duration::from_millis(200)).await;
        member.gate.notify_one();
        let answer = answer.await.unwrap().unwrap();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "an answer");
    }

    #[tokio::test]
    async fn lost_connection_is_an_unknown_outcome_and_the_call_is_not_repeated() {
        let (member, data, _spare, client) = chain().await;
        let answer = runtime::spawn(call(&client, "/late", None));
        until(|| member.calls.load(Ordering::SeqCst) == 1).await;
        cut(data).await;
        let answer = answer.await.unwrap().unwrap();
        let text = "etcdserver: request timed out, possibly due to connection lost";
        assert_eq!(said(answer.headers()), (Code::Unavailable, text.to_owned()));
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
        // Now no member can be reached.
        let answer = call(&client, "/late", None).await.unwrap();
        let text = "etcdserver: no leader";
        assert_eq!(said(answer.headers()), (Code::Unavailable, text.to_owned()));
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn answer_that_breaks_off_says_why() {
        let (member, data, _spare, client) = chain().await;
        let answer = call(&client, "/head/application/grpc", None).await.unwrap();
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
        cut(data).await;
        let body = answer.into_body().collect().await.unwrap();
        let text = "etcdserver: request timed out, possibly due to connection lost";
        assert_eq!(
            said(body.trailers().unwrap()),
            (Code::Unavailable, text.to_owned())
        );
    }

    #[tokio::test]
    async fn json_that_breaks_off_does_not_seem_complete() {
        let (_member, data, _spare, client) = chain().await;
        let answer = call(&client, "/head/application/json", None).await.unwrap();
        cut(data).await;
        assert!(answer.into_body().collect().await.is_err());
    }

    #[test]
    fn deadline_of_the_caller_is_told_as_such() {
        let late = || Status::deadline_exceeded("no answer in time");
        let own = to_etcd_error(late(), true);
        assert_eq!(own.message(), "etcdserver: context deadline exceeded");
        let ours = to_etcd_error(late(), false);
        assert_eq!(ours.code(), Code::Unavailable);
    }
}
