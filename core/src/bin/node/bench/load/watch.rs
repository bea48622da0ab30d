//! Watch fan-out: every watcher sees every put. The latency is the time from the start of a put to
//! its event at one watcher.

use super::costed;
use super::put::put_request;
use super::watch_board::Board;
use crate::bench::connections::Connections;
use crate::bench::report::Report;
use crate::bench::servers::Usage;
use crate::bench::settings::Settings;
use crate::bench::source::{Source, end_of, number_in};
use crate::bench::tally::{Answer, Tally};
use crate::exit::{Context, Exit, Failure};
use futures_util::stream::{self, Stream, StreamExt};
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate::runtime::watch;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Streaming;

const MAX_WATCHERS: usize = 100_000;
const MAX_PUTS: u64 = 10_000_000;
/// How long a watcher waits for missing events after the last put.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The watchers and the pace of the puts.
#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct FanOut {
    watchers: usize,
    streams: usize,
    rate: u32,
}

impl FanOut {
    /// `streams` 0 gives each watcher a stream of its own. At `rate` 0 the next put waits until
    /// every watcher has the event of the last one.
    pub(in crate::bench) fn check(
        watchers: usize,
        streams: usize,
        rate: u32,
    ) -> Result<Self, Failure> {
        let mut errors = Vec::new();
        if !(1..=MAX_WATCHERS).contains(&watchers) {
            errors.push(format!("--watchers is 1 to {MAX_WATCHERS}"));
        }
        let streams = if streams == 0 { watchers } else { streams };
        if !watchers.is_multiple_of(streams) {
            errors.push("--streams divides --watchers".into());
        }
        if !errors.is_empty() {
            return Err(Failure::usage(&errors));
        }
        Ok(Self {
            watchers,
            streams,
            rate,
        })
    }
}

/// Opens the watchers, puts until the budget is spent, and waits for the events.
pub(in crate::bench) async fn watch(
    settings: &Settings,
    fan_out: FanOut,
) -> Result<Report, Failure> {
    let settings = Settings {
        clients: fan_out.watchers,
        total: settings.total.min(MAX_PUTS),
        ..settings.clone()
    };
    let connections = Connections::open(&settings).await?;
    let board = Arc::new(Board::new(settings.total));
    let (end, _) = watch::channel(None);
    let before = Usage::read_all(&settings.server_pids)?;
    let mut streams = Vec::with_capacity(fan_out.streams);
    for stream in 0..fan_out.streams {
        let watchers = fan_out.watchers / fan_out.streams;
        let opened = open(&connections, stream, watchers, &settings.prefix).await;
        streams.push(opened.context(Exit::Failed, "opening a watch")?);
    }
    let after = Usage::read_all(&settings.server_pids)?;
    let mut tasks = Vec::with_capacity(streams.len());
    for stream in streams {
        let observer = observe(
            stream,
            board.clone(),
            settings.prefix.clone(),
            end.subscribe(),
        );
        tasks.push(tokio::spawn(observer));
    }
    costed(&settings, async {
        let start = Instant::now();
        let (sent, failed) = put_all(&settings, &connections, &board, fan_out).await;
        // Observers may have ended with an error before.
        let _ = end.send(Some(sent));
        let (mut sum, mut last) = (Tally::new(&["event"]), start);
        for task in tasks {
            let (tally, last_event) = task.await.context(Exit::Failed, "a watcher")?;
            sum.merge(tally);
            last = last.max(last_event);
        }
        let expected = sent * fan_out.watchers as u64;
        let missing = expected.saturating_sub(sum.all().count());
        let mut report = Report::new("watch", &settings, &sum, last - start)
            .with("streams", fan_out.streams)
            .with("puts", sent)
            .with("put_errors", failed)
            .with("missing_events", missing);
        if !after.is_empty() {
            let grown = Usage::resident(&after).saturating_sub(Usage::resident(&before));
            report = report.with(BYTES_PER_WATCHER, grown / fan_out.watchers as u64);
        }
        Ok(report)
    })
    .await
}

/// The field with the memory that one more watcher takes in all servers together.
pub(in crate::bench) const BYTES_PER_WATCHER: &str = "bytes_per_watcher";

/// A watch stream and the number of its watchers.
struct Opened {
    responses: Streaming<WatchResponse>,
    watchers: u64,
}

/// Opens stream number `stream` and waits until its watchers are confirmed. Events of earlier puts
/// might be missed.
async fn open(
    connections: &Connections,
    stream: usize,
    watchers: usize,
    prefix: &str,
) -> Result<Opened, tonic::Status> {
    let requests = vec![create(prefix); watchers];
    let mut client = connections.of(stream).watch();
    let mut responses = client.watch(held_open(requests)).await?.into_inner();
    for _ in 0..watchers {
        responses.message().await?;
    }
    Ok(Opened {
        responses,
        watchers: watchers as u64,
    })
}

/// A stream that sends its requests and then stays open. Closing it would end the watches.
pub(super) fn held_open<T: Send + 'static>(
    requests: Vec<T>,
) -> impl Stream<Item = T> + Send + 'static {
    stream::iter(requests).chain(stream::pending())
}

fn create(prefix: &str) -> WatchRequest {
    let create = WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: end_of(prefix),
        ..WatchCreateRequest::default()
    };
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

async fn put_all(
    settings: &Settings,
    connections: &Connections,
    board: &Board,
    FanOut { watchers, rate, .. }: FanOut,
) -> (u64, u64) {
    let mut kv = connections.of(0).kv();
    let mut source = Source::single(settings);
    let start = Instant::now();
    let (mut sent, mut failed) = (0, 0);
    for number in 0..settings.total {
        if rate > 0 {
            let due = start + Duration::from_secs_f64(number as f64 / f64::from(rate));
            tokio::time::sleep_until(due.into()).await;
        }
        if start.elapsed() >= settings.duration {
            break;
        }
        board.begin(number);
        let request = put_request(source.key(number), source.value());
        match kv.put(request).await {
            Ok(_) => sent += 1,
            Err(_) => failed += 1,
        }
        if rate == 0 {
            // After the time limit the run goes on. Missing events are reported in the end.
            let arrived = board.seen(sent * watchers as u64);
            let _ = tokio::time::timeout(settings.timeout, arrived).await;
        }
    }
    (sent, failed)
}

/// Counts events until all of them have arrived or none has for a while. `end` names the number of
/// puts when the last one is answered. Returns the events and the time of the last one.
async fn observe(
    mut opened: Opened,
    board: Arc<Board>,
    prefix: String,
    mut end: watch::Receiver<Option<u64>>,
) -> (Tally, Instant) {
    let mut tally = Tally::new(&["event"]);
    let (mut seen, mut last) = (0, Instant::now());
    loop {
        let puts = *end.borrow_and_update();
        if puts.is_some_and(|puts| seen >= puts * opened.watchers) {
            break;
        }
        let message = tokio::select! {
            biased;
            message = opened.responses.message() => message,
            _ = end.changed(), if puts.is_none() => continue,
            () = tokio::time::sleep(TIMEOUT), if puts.is_some() => break,
        };
        let events = match message {
            Ok(Some(message)) => message.events,
            Ok(None) => {
                tally.failed("the watch ended");
                break;
            }
            Err(status) => {
                tally.failed(&status);
                break;
            }
        };
        last = Instant::now();
        for event in events {
            let number = event.kv.and_then(|kv| number_in(&kv.key, &prefix));
            if let Some(latency) = number.and_then(|number| board.see(number)) {
                tally.answered(0, Answer::Done, latency);
                seen += 1;
            }
        }
    }
    (tally, last)
}
