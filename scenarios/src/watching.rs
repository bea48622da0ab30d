//! Watchers of every node, during a whole run and until the last write.
//!
//! Each node has a client with two watchers on a stream, one of all keys and one of the first
//! register. The client of each even-numbered node asks for progress again and again, as a
//! kube-apiserver does. One more client wanders from node to node. When a stream ends, its client
//! opens the next one from the revisions after the last events, as every client of etcd does. If
//! that revision is compacted, it lists all keys and watches from there, as Kubernetes does.
//!
//! Three things are judged: that a client was sent every change once and in order, that a list has
//! what these changes have made, and that no client of a member is silent. After the cluster has
//! converged a last write is made, and each of them has to see it within [`SEEN_WITHIN`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, Stream};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use quorate::proto::mvccpb::{Event, event::EventType};
use quorate::runtime::{self, Instant};
use quorate::transport::{Channel, LongLived};
use quorate_jepsen_style::check::watch::{
    Begin, Change, ChangeKind, Response, Sent, Watch, watches,
};
use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::Value;
use quorate_sim::cluster::client_channel;
use quorate_sim::host::HostId;
use tonic::{Request, Status};

use crate::workload::{BEHIND, PREFIX};

/// How soon every watcher sees a write in a cluster that is well.
pub const SEEN_WITHIN: Duration = Duration::from_secs(2);

/// The keys of the watchers on a stream. The first one sees every change.
const WATCHERS: [(&str, &str); 2] = [(PREFIX, BEHIND), ("register/0", "register/1")];

/// How often a client asks for progress.
const PROGRESS: Duration = Duration::from_millis(500);

/// How long a wandering client watches a node.
const STAYS: Duration = Duration::from_secs(1);
/// How long it then watches none. Nodes sweep compacted history every second.
const STAYS_AWAY: Duration = Duration::from_millis(2_500);

/// How long a client waits before it opens its next stream.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a client waits for an answer, and for a connection that does not answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The events and lists that one watcher received.
#[derive(Clone, Debug, Default)]
pub struct Followed {
    /// The events, stream by stream.
    pub streams: Vec<Watch>,
    /// The lists that it has read because it was too far behind.
    pub lists: Vec<Listing>,
    /// When the responses and the lists arrived, in order.
    pub arrivals: Vec<Arrival>,
    /// The revision up to which each watcher was told everything.
    last: [i64; WATCHERS.len()],
    /// Whether it was sent changes that were not newer than `last`. Then the client gives up: a
    /// node that repeats itself without end would keep the run from ending.
    has_given_up: bool,
}

/// The arrival of a response or a list.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The place of the response's stream, or `None` for a list.
    pub stream: Option<usize>,
    /// The node that sent it.
    pub node: HostId,
    /// The time since the client began.
    pub at: Duration,
}

impl Followed {
    /// The arrival of the response or the list with this number, from 0.
    fn arrival(&self, stream: Option<usize>, number: usize) -> Option<&Arrival> {
        self.arrivals
            .iter()
            .filter(|one| one.stream == stream)
            .nth(number)
    }

    /// The arrival of the first wrong response of each stream that has one.
    fn wrong<'a>(&'a self, truth: &'a [Change]) -> impl Iterator<Item = &'a Arrival> {
        self.streams
            .iter()
            .enumerate()
            .filter_map(move |(place, stream)| {
                let right = Vec::from_iter(1..=stream.responses.len()).partition_point(|count| {
                    let mut beginning = stream.clone();
                    beginning.responses.truncate(*count);
                    watches(truth, &[beginning]).verdict != Verdict::Fail
                });
                self.arrival(Some(place), right)
            })
    }

    /// Notes a response to a watcher, whose events are kept in the stream at `place`.
    fn note(&mut self, watcher: usize, place: usize, response: &Response) {
        let reached = match response {
            Response::Changes(changes) => {
                let revisions = changes.iter().map(|sent| sent.change.revision);
                let newest = revisions.max().unwrap_or_default();
                self.has_given_up |= newest <= self.last[watcher];
                newest
            }
            Response::Progress(revision) => *revision,
        };
        self.last[watcher] = self.last[watcher].max(reached);
        self.streams[place].responses.push(response.clone());
    }
}

/// All keys at one revision: the revision in which each was written, and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The revision.
    pub revision: i64,
    /// The keys.
    pub keys: BTreeMap<Value, (i64, Value)>,
}

/// A client that watches one node, or one after the other.
#[derive(Clone, Debug)]
pub struct Follower {
    nodes: Vec<HostId>,
    followed: Arc<Mutex<Followed>>,
}

/// The result of all watchers at the end of a run.
#[derive(Clone, Debug, Default)]
pub struct Watched {
    /// Every change of the run, if the archive has it.
    pub truth: Option<Vec<Change>>,
    /// The events and lists that each watcher received.
    pub followed: Vec<Followed>,
    /// The nodes whose watchers did not see the last write in time.
    pub silent: Vec<HostId>,
}

impl Follower {
    /// A client that watches `node`.
    #[must_use]
    pub fn new(node: HostId) -> Self {
        Self::wandering(vec![node])
    }

    /// A client that watches each of these nodes for a moment, and then no node for a while.
    /// Meanwhile history is compacted up to the revision from which it goes on, and swept.
    #[must_use]
    pub fn wandering(nodes: Vec<HostId>) -> Self {
        Self {
            nodes,
            followed: Arc::default(),
        }
    }

    /// The node that is always watched, if there is one.
    #[must_use]
    pub fn node(&self) -> Option<HostId> {
        match self.nodes[..] {
            [node] => Some(node),
            _ => None,
        }
    }

    fn followed(&self) -> MutexGuard<'_, Followed> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The revision up to which the client was told everything.
    #[must_use]
    pub fn last(&self) -> i64 {
        self.followed().last[0]
    }

    /// The first revision that the next stream asks for.
    #[must_use]
    pub fn resumes_from(&self) -> i64 {
        let last = self.followed().last;
        last.into_iter().min().unwrap_or_default() + 1
    }

    /// Everything that it was told so far.
    #[must_use]
    pub fn so_far(&self) -> Followed {
        self.followed().clone()
    }

    /// How often it had to list all keys.
    #[must_use]
    pub fn listings(&self) -> u64 {
        self.followed().lists.len() as u64
    }

    /// Watches until the machine of the clients is gone, or a node repeats itself.
    pub async fn follow(self) {
        let began = runtime::now();
        if let Some(node) = self.node() {
            let channel = channel(node);
            while !self.followed().has_given_up {
                // Why a stream ended does not matter: the next one begins where it was.
                let _ = self.stream(node, &channel, began).await;
                runtime::sleep(PAUSE).await;
            }
        }
        let nodes = self.nodes.iter().cycle();
        for node in nodes.take_while(|_| !self.followed().has_given_up) {
            let channel = channel(*node);
            let _ = runtime::timeout(STAYS, self.stream(*node, &channel, began)).await;
            runtime::sleep(STAYS_AWAY).await;
        }
    }

    async fn stream(&self, node: HostId, channel: &Channel, began: Instant) -> Result<(), Status> {
        let arrival = |stream| Arrival {
            stream,
            node,
            at: runtime::now() - began,
        };
        let starts = self.followed().last.map(|last| last + 1);
        // Each request for progress wakes the stream, so that some clients do without.
        let progress = node.number().is_multiple_of(2).then_some(PROGRESS);
        let mut answers = open_all(channel, starts, progress).await?;
        // Where the events of each watcher are kept.
        let mut places = [None; WATCHERS.len()];
        while let Some(answer) = answers.message().await? {
            if answer.canceled {
                if answer.compact_revision > 0 {
                    let listing = list(channel).await?;
                    let mut followed = self.followed();
                    followed.last = [listing.revision; WATCHERS.len()];
                    followed.lists.push(listing);
                    followed.arrivals.push(arrival(None));
                }
                break;
            }
            let mut followed = self.followed();
            let watcher = usize::try_from(answer.watch_id - 1).ok();
            let watcher = watcher.filter(|watcher| *watcher < WATCHERS.len());
            if let Some(watcher) = watcher.filter(|_| answer.created) {
                places[watcher] = Some(followed.streams.len());
                followed.streams.push(begun(node, watcher, starts[watcher]));
                continue;
            }
            let mut response = response(&answer);
            // A watcher may begin at the compacted revision, whose previous values are gone.
            if let (Response::Changes(changes), Some(watcher)) = (&mut response, watcher) {
                let start = starts[watcher];
                for sent in changes
                    .iter_mut()
                    .filter(|sent| sent.change.revision == start)
                {
                    sent.previous.take_if(|previous| previous.is_nil());
                }
            }
            // Progress without an id is that of the whole stream.
            let meant = watcher.map_or(0..WATCHERS.len(), |watcher| watcher..watcher + 1);
            for watcher in meant {
                if let Some(place) = places[watcher] {
                    followed.note(watcher, place, &response);
                    followed.arrivals.push(arrival(Some(place)));
                }
            }
            if followed.has_given_up {
                break;
            }
        }
        Ok(())
    }
}

/// A watcher that was told nothing yet.
fn begun(node: HostId, watcher: usize, start: i64) -> Watch {
    let (first, end) = WATCHERS[watcher];
    Watch {
        name: format!("watcher of {first} at {node} from revision {start}"),
        keys: (first.into(), end.into()),
        without: None,
        start,
        begin: if start == 1 {
            Begin::Fresh
        } else {
            Begin::Resumed
        },
        responses: Vec::new(),
    }
}

/// Reads all keys.
pub(crate) async fn list(channel: &Channel) -> Result<Listing, Status> {
    let request = RangeRequest {
        key: PREFIX.into(),
        range_end: BEHIND.into(),
        ..RangeRequest::default()
    };
    let answer = KvClient::new(channel.clone()).range(request).await?;
    let answer = answer.into_inner();
    let keys = answer.kvs.iter();
    Ok(Listing {
        revision: answer.header.map_or(0, |header| header.revision),
        keys: keys
            .map(|kv| (text(&kv.key), (kv.mod_revision, text(&kv.value))))
            .collect(),
    })
}

/// Watches all keys.
pub(crate) async fn open(
    channel: &Channel,
    start: i64,
) -> Result<tonic::Streaming<WatchResponse>, Status> {
    watch(channel, stream::iter([create(0, start)])).await
}

/// Opens a stream with all [`WATCHERS`]. It may ask for progress again and again.
async fn open_all(
    channel: &Channel,
    starts: [i64; WATCHERS.len()],
    progress: Option<Duration>,
) -> Result<tonic::Streaming<WatchResponse>, Status> {
    let creates = starts.into_iter().enumerate();
    let creates = stream::iter(creates.map(|(watcher, start)| create(watcher, start)));
    let asked = stream::iter(progress).cycle().then(async |pause| {
        runtime::sleep(pause).await;
        RequestUnion::ProgressRequest(WatchProgressRequest {})
    });
    watch(channel, creates.chain(asked)).await
}

fn create(watcher: usize, start_revision: i64) -> RequestUnion {
    let (key, range_end) = WATCHERS[watcher];
    RequestUnion::CreateRequest(WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision,
        prev_kv: true,
        watch_id: i64::try_from(watcher).expect("there are few") + 1,
        ..WatchCreateRequest::default()
    })
}

async fn watch(
    channel: &Channel,
    requests: impl Stream<Item = RequestUnion> + Send + 'static,
) -> Result<tonic::Streaming<WatchResponse>, Status> {
    let requests = requests.map(|request| WatchRequest {
        request_union: Some(request),
    });
    // The stream of requests stays open, as that of every client does.
    let mut request = Request::new(requests.chain(stream::pending()));
    request.extensions_mut().insert(LongLived);
    let required = "true".parse().expect("the word is ASCII");
    request.metadata_mut().insert("hasleader", required);
    let mut client = WatchClient::new(channel.clone());
    Ok(client.watch(request).await?.into_inner())
}

pub(crate) fn channel(node: HostId) -> Channel {
    client_channel(node, TIMEOUT)
}

fn text(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into_owned().into()
}

pub(crate) fn response(answer: &WatchResponse) -> Response {
    if answer.events.is_empty() {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        return Response::Progress(revision);
    }
    Response::Changes(answer.events.iter().filter_map(sent).collect())
}

fn sent(event: &Event) -> Option<Sent> {
    let kv = event.kv.as_ref()?;
    let (kind, value) = match event.r#type() {
        EventType::Put => (ChangeKind::Put, text(&kv.value)),
        EventType::Delete => (ChangeKind::Delete, Value::Nil),
    };
    let previous = event.prev_kv.as_ref();
    Some(Sent {
        change: Change {
            revision: kv.mod_revision,
            key: text(&kv.key),
            kind,
            value,
        },
        previous: Some(previous.map_or(Value::Nil, |previous| text(&previous.value))),
    })
}

/// Judges the watchers of a run. Their clients began at `began` on the clock of the report.
#[must_use]
pub fn judge(watched: &Watched, began: Duration) -> Report {
    let located = |report: Report, arrival: Option<&Arrival>| match arrival {
        Some(arrival) => report.at(began + arrival.at).on(arrival.node),
        None => report,
    };
    let Some(truth) = &watched.truth else {
        return Report::unknown("the changes were not read after the run");
    };
    let streams = watched
        .followed
        .iter()
        .flat_map(|followed| &followed.streams);
    let told = watches(truth, &streams.cloned().collect::<Vec<_>>());
    // Before silence, because a client that has given up is silent too.
    if told.verdict == Verdict::Fail {
        let wrong = watched.followed.iter().flat_map(|one| one.wrong(truth));
        return located(told, wrong.min_by_key(|arrival| arrival.at));
    }
    if let Some(one) = watched.followed.iter().find(|one| one.has_given_up) {
        let report = Report::fail("a watcher was sent a response without a new change");
        return located(report, one.arrivals.last());
    }
    if let Some(first) = watched.silent.first() {
        let silent = watched.silent.iter().map(ToString::to_string);
        let nodes = silent.collect::<Vec<_>>().join(", ");
        let within = SEEN_WITHIN.as_secs();
        return Report::fail(format!(
            "the watchers of {nodes} did not see the last write within {within} s"
        ))
        .on(first);
    }
    for followed in &watched.followed {
        let mut lists = followed.lists.iter().enumerate();
        if let Some((number, wrong)) =
            lists.find(|(_, list)| **list != listed(truth, list.revision))
        {
            let revision = wrong.revision;
            let expected = listed(truth, revision);
            let report = Report::fail(format!("the list at revision {revision} is wrong"))
                .with_witness([format!("{:?} instead of {:?}", wrong.keys, expected.keys)]);
            return located(report, followed.arrival(None, number));
        }
    }
    let lists = watched.followed.iter().flat_map(|followed| &followed.lists);
    told.with("lists", lists.count())
}

/// All keys at a revision, as the changes have made them.
fn listed(truth: &[Change], revision: i64) -> Listing {
    let mut keys = BTreeMap::new();
    for change in truth.iter().filter(|change| change.revision <= revision) {
        match change.kind {
            ChangeKind::Put => {
                let written = (change.revision, change.value.clone());
                keys.insert(change.key.clone(), written);
            }
            ChangeKind::Delete => drop(keys.remove(&change.key)),
        }
    }
    Listing { revision, keys }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(watched: &Watched) -> Report {
        super::judge(watched, Duration::ZERO)
    }

    fn change(revision: i64) -> Change {
        Change {
            revision,
            key: "register/0".into(),
            kind: ChangeKind::Put,
            value: revision.into(),
        }
    }

    fn watched(told: &[i64]) -> Watched {
        let tell = |revision: &i64| Sent {
            change: change(*revision),
            previous: None,
        };
        let responses = told.iter().map(|revision| vec![tell(revision)]);
        let stream = Watch {
            name: "one".to_owned(),
            keys: (PREFIX.into(), BEHIND.into()),
            without: None,
            start: 1,
            begin: Begin::Fresh,
            responses: responses.map(Response::Changes).collect(),
        };
        Watched {
            truth: Some((2..6).map(change).collect()),
            followed: vec![Followed {
                streams: vec![stream],
                ..Followed::default()
            }],
            silent: Vec::new(),
        }
    }

    #[test]
    fn a_watcher_that_misses_a_change_or_is_silent_fails_the_run() {
        assert_eq!(judge(&watched(&[2, 3, 4, 5])).verdict, Verdict::Pass);
        assert_eq!(judge(&watched(&[2, 4, 5])).verdict, Verdict::Fail);
        assert_eq!(judge(&watched(&[2, 3, 3, 4, 5])).verdict, Verdict::Fail);
        let silent = Watched {
            silent: vec![HostId::new(1)],
            ..watched(&[2, 3, 4, 5])
        };
        assert_eq!(judge(&silent).verdict, Verdict::Fail);
        assert_eq!(judge(&Watched::default()).verdict, Verdict::Unknown);
    }

    #[test]
    fn a_client_gives_up_at_the_first_repeated_change_and_the_verdict_names_it() {
        let mut watched = watched(&[2, 3, 4, 5, 5]);
        let followed = &mut watched.followed[0];
        let responses = std::mem::take(&mut followed.streams[0].responses);
        for response in &responses {
            assert!(!followed.has_given_up);
            followed.note(0, 0, response);
        }
        assert!(followed.has_given_up);
        let repeated = judge(&watched);
        assert_eq!(repeated.verdict, Verdict::Fail);
        watched.silent.push(HostId::new(1));
        assert_eq!(judge(&watched), repeated);
    }

    #[test]
    fn a_client_that_has_given_up_fails_the_run_even_if_the_checker_finds_nothing() {
        let mut watched = watched(&[2, 3, 4, 5]);
        watched.followed[0].note(0, 0, &Response::Changes(Vec::new()));
        assert_eq!(judge(&watched).verdict, Verdict::Fail);
    }

    #[test]
    fn a_list_that_lacks_a_change_fails_the_run() {
        let listing = |revision, value: i64| Listing {
            revision,
            keys: [("register/0".into(), (value, value.into()))].into(),
        };
        let judged = |listing| {
            let mut watched = watched(&[2, 3, 4, 5]);
            watched.followed[0].lists.push(listing);
            judge(&watched).verdict
        };
        assert_eq!(judged(listing(4, 4)), Verdict::Pass);
        assert_eq!(judged(listing(4, 3)), Verdict::Fail);
    }
}
