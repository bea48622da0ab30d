//! A mix of the requests that a Kubernetes API server sends: guarded creates, updates and deletes,
//! single gets, lists with a limit, and open watches. Values have 1 to 4 KiB, and keys 300 bytes
//! unless the user says otherwise. The keys are below `--prefix`, because a real Kubernetes could
//! not read such objects in its own `/registry/`.

use super::{guarded, measure, watch};
use crate::args::Mixed;
use crate::connections::{Client, Connections};
use crate::report::Report;
use crate::source::{padded, range_of};
use crate::tally::Response;
use crate::worker::Worker;
use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_base::proto::etcdserverpb::{RangeRequest, TxnRequest};
use quorate_cli::exit::{Context, Exit, Failure};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;
use tonic::Status;

const RESOURCES: [&str; 5] = ["pods", "leases", "configmaps", "events", "endpointslices"];
const KINDS: &[&str] = &["get", "list", "create", "update", "delete"];
const USUAL_KEY_SIZE: usize = 300;

/// The next action of a client. The order is that of [`KINDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    List,
    Create,
    Update,
    Delete,
}

/// Shares in percent.
const SHARES: [(Action, u64); 5] = [
    (Action::Get, 40),
    (Action::List, 10),
    (Action::Create, 8),
    (Action::Update, 36),
    (Action::Delete, 6),
];

struct ApiServer {
    client: Client,
    prefix: String,
    key_size: usize,
    limit: u32,
    /// The objects of all clients. A get may ask for any of them.
    objects: u64,
    /// The objects that this client writes, with the last known revision of each.
    own: Range<u64>,
    seen: BTreeMap<u64, i64>,
}

impl ApiServer {
    fn draw(&mut self) -> Action {
        let mut roll = self.client.source.below(100);
        for (action, share) in SHARES {
            if roll < share {
                return action;
            }
            roll -= share;
        }
        unreachable!("the shares add up to a hundred")
    }

    fn key(&self, id: u64) -> Bytes {
        let resource = prefix(&self.prefix, id as usize);
        let namespace = id / RESOURCES.len() as u64 % 50;
        padded(
            format!("{resource}namespace-{namespace}/object-{id:09}"),
            self.key_size,
        )
    }

    /// Sends a range request. A read has no conflict, so this returns `false`.
    async fn read(&mut self, request: RangeRequest) -> Result<bool, Status> {
        self.client.kv.range(request).await.map(|_| false)
    }

    /// Sends a guarded transaction, and returns whether its compare failed.
    async fn write(&mut self, id: u64, request: TxnRequest) -> Result<bool, Status> {
        let (conflict, seen) = guarded::send(&mut self.client.kv, request).await?;
        self.seen.insert(id, seen);
        Ok(conflict)
    }

    async fn put(&mut self, id: u64, seen: i64) -> Result<bool, Status> {
        let size = 1024 + self.client.source.below(3 * 1024 + 1) as usize;
        let request = guarded::put(self.key(id), self.client.source.value_of(size), seen);
        self.write(id, request).await
    }

    /// Creates this client's objects before the measurement.
    async fn create_own(mut self) -> Result<Self, Status> {
        for id in self.own.clone() {
            self.put(id, 0).await?;
        }
        Ok(self)
    }
}

impl Worker for ApiServer {
    async fn step(&mut self, _number: u64) -> Result<Response, Status> {
        let action = self.draw();
        let id = self.own.start + self.client.source.below(self.own.end - self.own.start);
        let seen = self.seen.get(&id).copied().unwrap_or(0);
        let conflict = match action {
            Action::Get => {
                let any = self.client.source.below(self.objects);
                let get = RangeRequest {
                    key: self.key(any),
                    ..RangeRequest::default()
                };
                self.read(get).await?
            }
            Action::List => {
                let resource = self.client.source.below(RESOURCES.len() as u64) as usize;
                self.read(range_of(&prefix(&self.prefix, resource), self.limit))
                    .await?
            }
            Action::Create => self.put(id, 0).await?,
            Action::Update => self.put(id, seen).await?,
            Action::Delete => self.write(id, guarded::delete(self.key(id), seen)).await?,
        };
        let kind = action as usize;
        Ok(Response { kind, conflict })
    }
}

/// The key prefix of a resource. The numbers wrap around.
fn prefix(root: &str, resource: usize) -> String {
    format!("{root}registry/{}/", RESOURCES[resource % RESOURCES.len()])
}

/// Runs the mix until the budget is spent.
pub(super) async fn run(mixed: &Mixed) -> Result<Report, Failure> {
    let settings = &mixed.settings;
    let connections = Connections::open(settings).await?;
    let key_size = match settings.key_size {
        0 => USUAL_KEY_SIZE,
        size => size,
    };
    let each = (mixed.objects / settings.clients as u64).max(1);
    let objects = each * settings.clients as u64;
    let clients = (0..).zip(connections.clients(settings));
    let workers = clients.map(|(number, client)| ApiServer {
        client,
        prefix: settings.prefix.clone(),
        key_size,
        limit: mixed.limit,
        objects,
        own: number * each..(number + 1) * each,
        seen: BTreeMap::new(),
    });
    let workers = try_join_all(workers.map(ApiServer::create_own)).await;
    let workers = workers.context(Exit::Failed, "creating the objects")?;
    let events = Arc::new(AtomicU64::new(0));
    // The watches count events until this set is dropped.
    let mut watching = JoinSet::new();
    for number in 0..mixed.watches {
        let mut create = watch::of_prefix(&prefix(&settings.prefix, number));
        create.prev_kv = true;
        let mut stream = watch::open(connections.of(number), create, 1).await?;
        let events = events.clone();
        watching.spawn(async move {
            while let Ok(Some(message)) = stream.message().await {
                events.fetch_add(message.events.len() as u64, Ordering::Relaxed);
            }
        });
    }
    let mut report = measure("mixed", settings, KINDS, workers).await?;
    let events_per_second = events.load(Ordering::Relaxed) as f64 / report.seconds;
    report.value_size = "1024-4096".into();
    Ok(report
        .with("key_size", key_size)
        .with("objects", objects)
        .with("watches", mixed.watches)
        .with("watch_events_per_second", events_per_second.round()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_are_parts_of_a_hundred_in_the_order_of_the_kinds() {
        assert_eq!(SHARES.iter().map(|(_, share)| share).sum::<u64>(), 100);
        for (position, (action, _)) in SHARES.into_iter().enumerate() {
            assert_eq!(action as usize, position);
            assert_eq!(format!("{action:?}").to_lowercase(), KINDS[position]);
        }
    }
}
