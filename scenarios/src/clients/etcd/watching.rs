//! Streams of watchers: the observers that show the order of all writes, and watchers with options.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use prost::Message as _;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{WatchCancelRequest, WatchProgressRequest, WatchRequest};
use quorate::runtime;
use quorate_jepsen_style::check::etcd::{
    Error, Event, Header, Keys, Message, Notice, Op, Range, Refusal, Request, Response, Time,
    Watcher,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::client::{Begun, Client, Identity, ROOT};
use super::link::{Line, decode};
use super::messages;
use super::shared::Phase;

/// How long a client waits for a message before it looks whether it has something else to do.
pub(super) const TURN: Duration = Duration::from_millis(150);
/// How long a wandering observer stays at a node.
const STAYS: Duration = Duration::from_secs(1);

/// An open stream. It is recorded as one call when it is closed.
pub(super) struct Stream {
    begun: Begun,
    connection: Option<u32>,
    requires_leader: bool,
    requests: mpsc::UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
    messages: Vec<(Time, Message)>,
    error: Option<Error>,
}

fn encode(request: RequestUnion) -> Bytes {
    WatchRequest {
        request_union: Some(request),
    }
    .encode_to_vec()
    .into()
}

impl Stream {
    /// Opens a stream with its first watcher, because etcd responds only to that.
    pub(super) async fn open(
        client: &mut Client,
        first: Watcher,
        requires_leader: bool,
    ) -> Option<Self> {
        let mut begun = client.begin().await?;
        (begun.metadata.requires_leader, begun.metadata.has_deadline) = (requires_leader, false);
        let (requests, mut queued) = mpsc::unbounded_channel();
        let _ = requests.send(encode(RequestUnion::CreateRequest(messages::watcher(
            &first,
        ))));
        let messages = vec![(client.shared.now(), Message::Create(first))];
        let queued = futures_util::stream::poll_fn(move |context| queued.poll_recv(context));
        let line = Line {
            is_long: true,
            ..client.line(&begun)
        };
        let opened = line.open("Watch/Watch", queued.boxed()).await;
        let connection = client.same_connection(&begun);
        match opened {
            Ok(responses) => Some(Self {
                begun,
                connection,
                requires_leader,
                requests,
                responses,
                messages,
                error: None,
            }),
            Err(status) => {
                client.record(
                    &begun,
                    connection,
                    Request::Watch(requires_leader),
                    Err(messages::error(&status)),
                );
                None
            }
        }
    }

    pub(super) fn send(&mut self, client: &Client, message: Message) {
        let request = match &message {
            Message::Create(watcher) => RequestUnion::CreateRequest(messages::watcher(watcher)),
            &Message::Cancel(watch_id) => {
                RequestUnion::CancelRequest(WatchCancelRequest { watch_id })
            }
            Message::AskProgress | Message::Notice(_) => {
                RequestUnion::ProgressRequest(WatchProgressRequest {})
            }
        };
        self.messages.push((client.shared.now(), message));
        // A broken stream shows when it is read.
        let _ = self.requests.send(encode(request));
    }

    /// The next response. `None` if none comes in one turn, or if the stream has ended.
    pub(super) async fn next(&mut self, client: &Client) -> Option<Notice> {
        let next = runtime::timeout(TURN, self.responses.message())
            .await
            .ok()?;
        // A node that stops in order may end a stream without an error.
        let next =
            next.and_then(|next| next.ok_or_else(|| Status::unavailable("the stream has ended")));
        match next.and_then(|next| decode(&[next])).map(messages::notice) {
            Ok(notice) => {
                if [Refusal::BAD_TOKEN, Refusal::OLD_TOKEN]
                    .iter()
                    .any(|refusal| notice.reason.ends_with(refusal.1))
                {
                    client.forget_token(&self.begun);
                }
                let at = client.shared.now();
                self.messages.push((at, Message::Notice(notice.clone())));
                let mut state = client.shared.state();
                state.newest = state.newest.max(notice.header.revision);
                Some(notice)
            }
            Err(status) => {
                self.error.get_or_insert(messages::error(&status));
                None
            }
        }
    }

    /// Reads responses for so long, or until the stream ends.
    pub(super) async fn follow(&mut self, client: &Client, time: Duration) {
        let deadline = runtime::now() + time;
        while self.error.is_none() && runtime::now() < deadline {
            self.next(client).await;
        }
    }

    pub(super) fn close(self, client: &Client) {
        let reply = (
            Header::default(),
            Response::Watch(self.messages, self.error),
        );
        client.record(
            &self.begun,
            self.connection,
            Request::Watch(self.requires_leader),
            Ok(reply),
        );
    }
}

/// Watches all keys until the end of the run. After a break it resumes behind its last event, as
/// every client of etcd does.
pub(super) async fn observer(mut client: Client) {
    let shared = Arc::clone(&client.shared);
    let mut seen = shared.state().observed;
    let is_over = |seen| {
        let state = shared.state();
        state.phase == Phase::Closed || state.phase == Phase::Closing && seen >= state.newest
    };
    let observed = || shared.state().observed;
    while !is_over(observed()) {
        let all = Watcher {
            start: seen + 1,
            ..plain_watcher(1, Keys::all())
        };
        let leaves = runtime::now() + STAYS;
        let stays = || {
            !shared.plan.observers_wander
                || runtime::now() < leaves
                || shared.phase() >= Phase::Ending
        };
        if let Some(mut stream) =
            Stream::open(&mut client, all, shared.plan.observers_require_leader).await
        {
            while stream.error.is_none() && stays() && !is_over(seen) {
                match stream.next(&client).await {
                    Some(notice) if notice.canceled => {
                        seen = observed();
                        break;
                    }
                    Some(notice) => seen = seen.max(learn(&client, notice.events)),
                    None => {}
                }
            }
            stream.close(&client);
        }
        if shared.plan.observers_wander {
            client.move_on();
        }
        client.idle(300).await;
    }
}

/// Shares the events of an observer with all clients. Returns their last revision, or 0.
fn learn(client: &Client, events: Vec<Event>) -> i64 {
    let mut state = client.shared.state();
    let (known, last) = (
        state.observed,
        events.last().map_or(0, |event| event.kv.modified),
    );
    for event in events.into_iter().filter(|event| event.kv.modified > known) {
        if event.deleted {
            state.deleted = event.kv.modified;
            state.keys.remove(&event.kv.key);
        } else {
            state.keys.insert(event.kv.key.clone(), event.kv);
        }
    }
    state.observed = known.max(last);
    last
}

/// A watcher of all changes of these keys from now on.
pub(super) fn plain_watcher(id: i64, keys: Keys) -> Watcher {
    Watcher {
        id,
        keys,
        ..Watcher::default()
    }
}

fn watcher(client: &mut Client, id: i64) -> Watcher {
    let filter = client.below(8);
    let first = client.shared.state().recording.conditions.revision + 1;
    Watcher {
        id,
        keys: if client.one_in(5) {
            Keys::between("a", "\0")
        } else {
            client.keys()
        },
        start: if client.one_in(2) {
            client.revision().max(first)
        } else {
            0
        },
        previous: client.one_in(2),
        no_puts: filter == 0,
        no_deletes: filter == 1,
        fragments: client.one_in(3),
        notify: client.one_in(3),
    }
}

/// A stream on which watchers come and go for some seconds, and that is asked for progress.
pub(super) async fn watch(mut client: Client) -> Option<()> {
    let (first, requires_leader) = (watcher(&mut client, 1), client.one_in(2));
    let mut stream = Stream::open(&mut client, first, requires_leader).await?;
    let mut last_id = 1;
    if client.one_in(3) {
        last_id = catch_up_under_load(&mut client, &mut stream).await;
    }
    for _ in 0..client.below(12) {
        let message = match client.below(6) {
            0 if last_id > 1 => Message::Cancel(1 + client.below(last_id as u64 - 1) as i64),
            0..3 if last_id < 4 => {
                last_id += 1;
                Message::Create(watcher(&mut client, last_id))
            }
            _ => Message::AskProgress,
        };
        let is_new = matches!(message, Message::Create(_));
        stream.send(&client, message);
        // A new watcher is still behind the others.
        if is_new && client.one_in(2) {
            stream.send(&client, Message::AskProgress);
        }
        if client.is_active() {
            let time = Duration::from_millis(client.pick(&[0, 0, 100, 700]));
            stream.follow(&client, time).await;
        }
    }
    // Progress shows whether the last events are missing.
    stream.send(&client, Message::AskProgress);
    stream.follow(&client, TURN).await;
    stream.close(&client);
    Some(())
}

/// Adds a watcher that gets every new event, and then watchers from the past. Asks for progress
/// while those catch up and other clients write without a pause. Returns the last id.
async fn catch_up_under_load(client: &mut Client, stream: &mut Stream) -> i64 {
    const LAST_ID: i64 = 4;
    for _ in 0..3 {
        let mut writer = client.twin();
        client.spawn(Box::pin(async move {
            for _ in 0..4 {
                let key = writer.key();
                let put = writer.plain_put(key);
                if writer.kv(Op::Put(put)).await.is_none() {
                    break;
                }
            }
        }));
    }
    let start_before = |client: &Client, revisions: i64| {
        let state = client.shared.state();
        let oldest = state.compacted.max(state.recording.conditions.revision + 1);
        oldest.max(state.newest - revisions)
    };
    let ahead = Watcher {
        start: start_before(client, 0),
        ..plain_watcher(2, Keys::between("a", "\0"))
    };
    stream.send(client, Message::Create(ahead));
    for id in 3..=LAST_ID {
        let start = start_before(client, 60);
        let watcher = watcher(client, id);
        client.idle(20).await;
        stream.send(client, Message::Create(Watcher { start, ..watcher }));
        stream.send(client, Message::AskProgress);
    }
    LAST_ID
}

/// Creates one watcher, and reads its responses up to the first one about progress.
pub(super) async fn glance(client: &mut Client, watcher: Watcher) -> Option<()> {
    let mut stream = Stream::open(client, Watcher { id: 1, ..watcher }, false).await?;
    stream.send(client, Message::AskProgress);
    let goes_on =
        |notice: Notice| !notice.canceled && (notice.created || !notice.events.is_empty());
    for _ in 0..8 {
        if !stream.next(client).await.is_some_and(goes_on) {
            break;
        }
    }
    stream.close(client);
    Some(())
}

/// Keeps a stream open until its token has expired, and then asks for another watcher. At last it
/// shows an expired token that no node has seen in use.
pub(super) async fn outlive_token(mut client: Client) -> Option<()> {
    let life = client.shared.token_life?;
    let unused = client.login(ROOT).await?;
    // Two tokens of one millisecond would be the same text.
    runtime::sleep(life / 10).await;
    client.identity = Identity::Holder(client.login(ROOT).await?);
    let keys = Keys::one(client.key());
    let watcher = |id| plain_watcher(id, keys.clone());
    let mut stream = Stream::open(&mut client, watcher(1), false).await?;
    stream.follow(&client, life + life / 4).await;
    client.kv(Op::Get(Range::of(keys.clone()))).await;
    stream.send(&client, Message::Create(watcher(2)));
    stream.follow(&client, TURN).await;
    stream.close(&client);
    runtime::sleep(life / 2).await;
    if client.shared.state().logins[&unused.text] > 1 {
        return Some(());
    }
    client.identity = Identity::Holder(unused);
    client.move_on();
    client.kv(Op::Get(Range::of(keys))).await.map(drop)
}
