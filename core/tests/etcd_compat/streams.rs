//! Watchers: what a stream has been sent, and what each of its watchers should have been.
//!
//! The two stores may group events into responses as they like. So the events of each watcher are
//! compared as one list, and every response has to keep two promises: it has all events of a
//! revision, unless the client wants fragments, and its header names no older revision than its
//! events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use libtest_mimic::Failed;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::watch_create_request::FilterType;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use quorate::proto::mvccpb::event::EventType;
use quorate::proto::mvccpb::{Event, KeyValue};
use quorate::runtime;
use tokio::sync::mpsc;

use super::dialling::channel;
use super::pair::{Answers, Node, Side, headed};

headed! { WatchResponse }

/// Far longer than any answer takes on an idle machine.
const BOUND: Duration = Duration::from_secs(60);

/// A stream at one store.
pub(crate) struct Stream {
    pub(crate) side: Side,
    requests: mpsc::UnboundedSender<WatchRequest>,
    answers: Answers<WatchResponse>,
    /// Watchers that were created or ended, in order.
    controls: VecDeque<WatchResponse>,
    /// Answers to requests for progress: the revisions.
    progress: VecDeque<i64>,
    events: BTreeMap<i64, Vec<Event>>,
    /// Watchers whose last response is to be continued.
    unfinished: BTreeSet<i64>,
}

impl Stream {
    pub(crate) fn open(node: &Node) -> Self {
        let (requests, mut received) = mpsc::unbounded_channel();
        let received = futures_util::stream::poll_fn(move |context| received.poll_recv(context));
        // A connection of its own: events that nobody reads yet hold other answers back.
        let client = WatchClient::new(channel(&node.address));
        let mut client = client.max_decoding_message_size(usize::MAX);
        let call = async move |request| client.watch(request).await;
        let answers = Answers::to(node.request(received), call);
        Self {
            side: node.side,
            requests,
            answers,
            controls: VecDeque::new(),
            progress: VecDeque::new(),
            events: BTreeMap::new(),
            unfinished: BTreeSet::new(),
        }
    }

    pub(crate) fn send(&self, request: RequestUnion) -> Result<(), Failed> {
        let request = WatchRequest {
            request_union: Some(request),
        };
        Ok(self.requests.send(request)?)
    }

    /// Reads one response.
    async fn hear(&mut self) -> Result<(), Failed> {
        let heard = runtime::timeout(BOUND, self.answers.next()).await;
        let heard = heard.map_err(|_| format!("{:?} is silent", self.side))?;
        let response = heard?;
        if response.created || response.canceled {
            self.controls.push_back(response);
            return Ok(());
        }
        let named = response.header.map_or(0, |header| header.revision);
        let Some(last) = response.events.last().map(revision) else {
            self.progress.push_back(named);
            return Ok(());
        };
        let events = self.events.entry(response.watch_id).or_default();
        let first = response.events.first().map_or(0, revision);
        let goes_on = self.unfinished.remove(&response.watch_id);
        if response.fragment {
            self.unfinished.insert(response.watch_id);
        }
        let is_new = events.last().is_none_or(|event| revision(event) < first);
        if last > named || !(is_new || goes_on) {
            return Err(format!("{:?}, revision {named}: {first} to {last}", self.side).into());
        }
        events.extend(response.events);
        Ok(())
    }

    /// The next watcher that was created or ended.
    pub(crate) async fn control(&mut self) -> Result<WatchResponse, Failed> {
        loop {
            if let Some(response) = self.controls.pop_front() {
                return Ok(response);
            }
            self.hear().await?;
        }
    }

    /// The events that a watcher was sent since the last call: `count` of them, or more if more
    /// have come already.
    pub(crate) async fn events(&mut self, id: i64, count: usize) -> Result<Vec<Event>, Failed> {
        while self.events.get(&id).map_or(0, Vec::len) < count {
            self.hear().await?;
        }
        Ok(self.events.remove(&id).unwrap_or_default())
    }

    /// Asks for progress when no answer may come: not now, and not later either.
    pub(crate) fn ask_in_vain(&mut self) -> Result<(), Failed> {
        if self.side == Side::Ours && !self.progress.is_empty() {
            return Err(format!("ours told its progress: {:?}", self.progress).into());
        }
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))
    }

    /// Waits until all watchers were sent everything up to a revision.
    ///
    /// etcd answers only if they were at that moment, so it is asked again.
    pub(crate) async fn until_progress(&mut self, present: i64) -> Result<(), Failed> {
        if self.side == Side::Etcd {
            // They belong to requests that were repeated.
            self.progress.clear();
        }
        loop {
            self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))?;
            let timeout = match self.side {
                Side::Etcd => Duration::from_millis(100),
                Side::Ours => BOUND,
            };
            let answered = runtime::timeout(timeout, async {
                while self.progress.is_empty() {
                    self.hear().await?;
                }
                Ok::<_, Failed>(())
            });
            match answered.await {
                Ok(heard) => heard?,
                Err(_) if self.side == Side::Etcd => continue,
                Err(_) => return Err("ours does not tell its progress".into()),
            }
            // An answer of etcd may belong to an earlier request.
            let told = self.progress.pop_front();
            if self.side == Side::Ours && told != Some(present) {
                return Err(format!("progress {told:?} at revision {present}").into());
            }
            if told == Some(present) {
                return Ok(());
            }
        }
    }
}

pub(crate) fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// A watcher as its client knows it.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    pub(crate) request: WatchCreateRequest,
    /// The first revision whose events were not compared yet.
    pub(crate) next: i64,
}

impl Watcher {
    /// The event as this watcher gets it.
    pub(crate) fn wants(&self, event: &Event) -> Option<Event> {
        let filtered = match event.r#type() {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        let is_wanted = revision(event) >= self.next
            && self.contains(&event.kv.as_ref()?.key)
            && !self.request.filters.contains(&filtered.into());
        is_wanted.then(|| Event {
            prev_kv: event.prev_kv.clone().filter(|_| self.request.prev_kv),
            ..event.clone()
        })
    }

    fn contains(&self, key: &Bytes) -> bool {
        // An empty key is the smallest one.
        let first = match &self.request.key[..] {
            b"" => b"\0",
            first => first,
        };
        match &self.request.range_end[..] {
            b"" => key[..] == *first,
            b"\0" => key[..] >= *first,
            end => key[..] >= *first && key[..] < *end,
        }
    }
}

/// Events in short, for people.
pub(crate) fn short(events: &[Event]) -> Vec<String> {
    let pair = |kv: &KeyValue| {
        let value = kv.value.slice(..kv.value.len().min(20));
        let (created, changed) = (kv.create_revision, kv.mod_revision);
        let (version, lease) = (kv.version, kv.lease);
        format!(
            "{:?}={value:?} @{created}..{changed} v{version} lease {lease}",
            kv.key
        )
    };
    let event = |event: &Event| {
        let was = event.prev_kv.as_ref().map(pair);
        let now = event.kv.as_ref().map(pair).unwrap_or_default();
        format!("{:?} {now} was {was:?}", event.r#type())
    };
    events.iter().map(event).collect()
}
