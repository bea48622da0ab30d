//! Watch fan-out: every watcher sees every put. The latency is the time from the start of a put to
//! its event at one watcher.

use super::costed;
use super::watch_board::Board;
use crate::args::Watch;
use crate::connection::{Connection, RENEWALS};
use crate::connections::Connections;
use crate::limits::Limits;
use crate::report::Report;
use crate::servers::Usage;
use crate::settings::Settings;
use crate::source::{Source, end_of, number_in};
use crate::tally::{Response, Tally};
use futures_util::stream::{self, StreamExt};
use quorate_base::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_base::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_cli::exit::{Context, Exit, Failure};
use quorate_runtime::watch;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::{Status, Streaming};

const MAX_WATCHERS: u64 = 100_000;
const MAX_PUTS: u64 = 10_000_000;
/// How long a watcher waits for missing events after the last put.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The field with the memory that one more watcher takes in all servers together.
pub(crate) const BYTES_PER_WATCHER: &str = "bytes_per_watcher";

/// Opens the watchers, puts until the budget is spent, and waits for the events.
pub(super) async fn run(load: &Watch) -> Result<Report, Failure> {
    let watchers = load.watchers as u64;
    let streams = match load.streams {
        0 => load.watchers,
        streams => streams,
    };
    let divides = load.watchers.is_multiple_of(streams);
    Limits::default()
        .within("watchers", watchers, 1, MAX_WATCHERS)
        .require(divides, "--streams divides --watchers")
        .finish()?;
    let settings = Settings {
        clients: load.watchers,
        connections: load.settings.connections(),
        total: load.settings.total.min(MAX_PUTS),
        ..load.settings.clone()
    };
    let connections = Connections::open(&settings).await?;
    let board = Arc::new(Board::new(settings.total));
    let (end, _) = watch::channel(None);
    let before = Usage::read_all(&settings.server_pids)?;
    let (each, mut tasks) = (load.watchers / streams, Vec::new());
    for stream in 0..streams {
        let opened = open(connections.of(stream), of_prefix(&settings.prefix), each).await?;
        let prefix = settings.prefix.clone();
        let observer = observe(opened, each as u64, board.clone(), prefix, end.subscribe());
        tasks.push(tokio::spawn(observer));
    }
    let after = Usage::read_all(&settings.server_pids)?;
    costed(&settings, async {
        let start = Instant::now();
        let (sent, failed) = put_all(&settings, connections.of(0), &board, load.rate).await;
        // Observers may have ended with an error before.
        let _ = end.send(Some(sent));
        let (mut sum, mut last) = (Tally::new(&["event"]), start);
        for task in tasks {
            let (tally, last_event) = task.await.context(Exit::Failed, "a watcher")?;
            sum.merge(tally);
            last = last.max(last_event);
        }
        let missing = (sent * watchers).saturating_sub(sum.all().count());
        let mut report = Report::new("watch", &settings, &sum, last - start)
            .with("streams", streams)
            .with("puts", sent)
            .with("put_errors", failed)
            .with("missing_events", missing);
        if !after.is_empty() {
            let grown = Usage::resident(&after).saturating_sub(Usage::resident(&before));
            report = report.with(BYTES_PER_WATCHER, grown / watchers);
        }
        Ok(report)
    })
    .await
}

/// Opens a stream with `watchers` equal watchers. Waits until the server has confirmed them,
/// because they might miss the events of earlier puts.
pub(super) async fn open(
    connection: &Connection,
    create: WatchCreateRequest,
    watchers: usize,
) -> Result<Streaming<WatchResponse>, Failure> {
    let what = "opening a watch";
    for _ in 0..RENEWALS {
        let begun = Instant::now();
        let renewed = match open_once(connection, create.clone(), watchers).await {
            Ok(responses) => return Ok(responses),
            Err(refusal) => connection.renew(refusal, begun).await,
        };
        renewed.context(Exit::Failed, what)?;
    }
    open_once(connection, create, watchers)
        .await
        .context(Exit::Failed, what)
}

async fn open_once(
    connection: &Connection,
    create: WatchCreateRequest,
    watchers: usize,
) -> Result<Streaming<WatchResponse>, Status> {
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // The end of the request stream would end the watches.
    let requests = stream::iter(vec![request; watchers]).chain(stream::pending());
    let mut responses = connection.watch().watch(requests).await?.into_inner();
    for _ in 0..watchers {
        // A server refuses a watcher by a response, and not by a status.
        if let Some(refusal) = responses.message().await?.filter(|it| it.canceled) {
            return Err(Status::cancelled(refusal.cancel_reason));
        }
    }
    Ok(responses)
}

/// A watcher of all keys that start with `prefix`.
pub(super) fn of_prefix(prefix: &str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: end_of(prefix),
        ..WatchCreateRequest::default()
    }
}

/// Puts `rate` keys a second. At rate 0 each put waits until every watcher has seen the last one.
/// Returns the numbers of successful and failed puts.
async fn put_all(
    settings: &Settings,
    connection: &Connection,
    board: &Board,
    rate: u32,
) -> (u64, u64) {
    let mut kv = connection.kv();
    let mut source = Source::single(settings);
    let start = Instant::now();
    let (mut sent, mut failed) = (0, 0);
    for number in 0..settings.total {
        if rate > 0 {
            let due = start + Duration::from_secs_f64(number as f64 / f64::from(rate));
            tokio::time::sleep_until(due.into()).await;
        }
        if start.elapsed() >= settings.duration() {
            break;
        }
        board.begin(number);
        match kv.put(source.put(number)).await {
            Ok(_) => sent += 1,
            Err(_) => failed += 1,
        }
        if rate == 0 {
            // After the time limit the run goes on. Missing events are reported in the end.
            let arrived = board.seen(sent * settings.clients as u64);
            let _ = tokio::time::timeout(settings.timeout(), arrived).await;
        }
    }
    (sent, failed)
}

/// Counts events until all of them have arrived or none has for a while. `end` names the number of
/// puts after the last response. Returns the events and the time of the last event.
async fn observe(
    mut responses: Streaming<WatchResponse>,
    watchers: u64,
    board: Arc<Board>,
    prefix: String,
    mut end: watch::Receiver<Option<u64>>,
) -> (Tally, Instant) {
    let mut tally = Tally::new(&["event"]);
    let (mut seen, mut last) = (0, Instant::now());
    loop {
        let puts = *end.borrow_and_update();
        if puts.is_some_and(|puts| seen >= puts * watchers) {
            break;
        }
        let message = tokio::select! {
            biased;
            message = responses.message() => message,
            _ = end.changed(), if puts.is_none() => continue,
            () = tokio::time::sleep(TIMEOUT), if puts.is_some() => break,
        };
        let events = match message {
            Ok(Some(message)) => message.events,
            ended => {
                tally.failed(&ended.map_or_else(|s| s.to_string(), |_| "the watch ended".into()));
                break;
            }
        };
        last = Instant::now();
        for event in events {
            let number = event.kv.and_then(|kv| number_in(&kv.key, &prefix));
            if let Some(latency) = number.and_then(|number| board.see(number)) {
                tally.record(Response::default(), latency);
                seen += 1;
            }
        }
    }
    (tally, last)
}
