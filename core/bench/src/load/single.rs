//! Loads of single, unconditional requests: puts, gets and ranges.

use crate::args::Keys;
use crate::connections::{Client, Connections};
use crate::settings::Settings;
use crate::source::Source;
use crate::tally::Response;
use crate::worker::{Worker, drive};
use quorate_base::proto::etcdserverpb::request_op::Request;
use quorate_base::proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use quorate_cli::exit::{Context, Exit, Failure};
use std::time::Duration;
use tonic::Status;

/// Puts in one transaction of a preload. etcd takes at most 128.
const PRELOAD_PUTS: u64 = 100;

/// The request that a client repeats.
#[derive(Clone)]
pub(super) enum Call {
    /// Puts, with the least time from the beginning of one to the next.
    Put(Keys, Duration),
    /// This request, for a random key.
    Get(RangeRequest),
    Range(RangeRequest),
    RangeStream(RangeRequest),
    /// The next transaction of those that put this number of keys.
    Preload(u64),
}

impl Call {
    /// Connects the clients of a load that consists of this call.
    pub(super) async fn workers(self, settings: &Settings) -> Result<Vec<(Client, Self)>, Failure> {
        let clients = Connections::open(settings).await?.clients(settings);
        Ok(clients.into_iter().map(|one| (one, self.clone())).collect())
    }
}

impl Worker for (Client, Call) {
    fn period(&self) -> Duration {
        match self.1 {
            Call::Put(_, period) => period,
            _ => Duration::ZERO,
        }
    }

    async fn step(&mut self, number: u64) -> Result<Response, Status> {
        let (Client { kv, source }, call) = self;
        match call {
            Call::Put(Keys::Sequential, _) => drop(kv.put(source.put(number)).await?),
            Call::Put(Keys::Random, _) => {
                let number = source.key_number();
                kv.put(source.put(number)).await?;
            }
            Call::Get(request) => {
                let number = source.key_number();
                request.key = source.key(number);
                kv.range(request.clone()).await?;
            }
            Call::Range(request) => drop(kv.range(request.clone()).await?),
            Call::RangeStream(request) => {
                let mut pieces = kv.range_stream(request.clone()).await?.into_inner();
                while pieces.message().await?.is_some() {}
            }
            Call::Preload(keys) => drop(kv.txn(puts(source, number, *keys)).await?),
        }
        Ok(Response::default())
    }
}

/// Transaction `number` of a preload of `keys` keys.
fn puts(source: &mut Source, number: u64, keys: u64) -> TxnRequest {
    let first = number * PRELOAD_PUTS;
    let puts = (first..keys.min(first + PRELOAD_PUTS)).map(|key| RequestOp {
        request: Some(Request::RequestPut(source.put(key))),
    });
    TxnRequest {
        success: puts.collect(),
        ..TxnRequest::default()
    }
}

/// Puts the first `keys` keys of the prefix, outside any measurement.
pub(super) async fn preload(settings: &Settings, keys: u64) -> Result<(), Failure> {
    if keys == 0 {
        return Ok(());
    }
    let settings = Settings {
        total: keys.div_ceil(PRELOAD_PUTS),
        seconds: 600,
        clients: 16,
        connections: 16,
        ..settings.clone()
    };
    let workers = Call::Preload(keys).workers(&settings).await?;
    let tally = drive(&settings, &["txn"], workers).await?;
    let is_late = tally.all().count() < settings.total;
    let late = is_late.then(|| "it took too long".to_owned());
    let error = tally.first_error.or(late);
    error
        .map_or(Ok(()), Err)
        .context(Exit::Failed, "loading keys first")
}
