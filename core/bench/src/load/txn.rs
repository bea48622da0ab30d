//! Guarded creates and updates, as a Kubernetes API server sends them.

use super::{guarded, measure};
use crate::args::{Txn, TxnKind};
use crate::connections::{Client, Connections};
use crate::report::Report;
use crate::tally::Response;
use crate::worker::Worker;
use quorate_cli::exit::Failure;
use std::collections::BTreeMap;
use std::ops::Range;
use tonic::Status;

struct Transact {
    client: Client,
    kind: TxnKind,
    /// The keys that this client updates.
    keys: Range<u64>,
    /// The last known revision of each key.
    seen: BTreeMap<u64, i64>,
}

impl Worker for Transact {
    async fn step(&mut self, number: u64) -> Result<Response, Status> {
        let Client { kv, source } = &mut self.client;
        let id = match self.kind {
            TxnKind::Create => number,
            TxnKind::Update => self.keys.start + source.below(self.keys.end - self.keys.start),
        };
        let seen = self.seen.get(&id).copied().unwrap_or(0);
        let request = guarded::put(source.key(id), source.value(), seen);
        let (conflict, seen) = guarded::send(kv, request).await?;
        if self.kind == TxnKind::Update {
            self.seen.insert(id, seen);
        }
        Ok(Response { kind: 0, conflict })
    }
}

/// Sends transactions until the budget is spent.
pub(super) async fn run(txn: &Txn) -> Result<Report, Failure> {
    let settings = &txn.settings;
    let clients = Connections::open(settings).await?.clients(settings);
    let each = (settings.key_space / settings.clients as u64).max(1);
    let workers = (0..).zip(clients).map(|(number, client)| Transact {
        client,
        kind: txn.kind,
        keys: match txn.contend {
            true => 0..settings.key_space,
            false => number * each..(number + 1) * each,
        },
        seen: BTreeMap::new(),
    });
    let report = measure("txn", settings, &["txn"], workers.collect()).await?;
    Ok(report.with("kind", format!("{:?}", txn.kind).to_lowercase()))
}
