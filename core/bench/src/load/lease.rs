//! Lease keep-alives: each client holds a lease and a stream.

use super::measure;
use crate::bench::args::Lease;
use crate::bench::connections::Connections;
use crate::bench::report::Report;
use crate::bench::tally::Response;
use crate::bench::worker::Worker;
use crate::exit::{Context, Exit, Failure};
use futures_util::stream;
use quorate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

struct Keep {
    id: i64,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl Worker for Keep {
    async fn step(&mut self, _number: u64) -> Result<Response, Status> {
        let request = LeaseKeepAliveRequest { id: self.id };
        let gone = || Status::unavailable("the keep-alive stream ended");
        self.requests.send(request).await.map_err(|_| gone())?;
        match self.responses.message().await?.ok_or_else(gone)? {
            response if response.ttl > 0 => Ok(Response::default()),
            _ => Err(Status::not_found("the lease is gone")),
        }
    }
}

impl Keep {
    async fn open(connections: &Connections, client: usize, ttl: u32) -> Result<Self, Status> {
        let mut lease = connections.of(client).lease();
        let grant = LeaseGrantRequest {
            ttl: i64::from(ttl),
            id: 0,
        };
        let id = lease.lease_grant(grant).await?.into_inner().id;
        let (requests, receiver) = mpsc::channel(1);
        // A server may respond to the call only after it has read a request, so the stream starts
        // with one.
        let first = requests.try_send(LeaseKeepAliveRequest { id });
        first.expect("a new channel has room");
        let stream = stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|request| (request, receiver))
        });
        let mut responses = lease.lease_keep_alive(stream).await?.into_inner();
        responses.message().await?;
        Ok(Self {
            id,
            requests,
            responses,
        })
    }
}

/// Keeps the leases alive until the budget is spent.
pub(super) async fn run(Lease { settings, ttl }: &Lease) -> Result<Report, Failure> {
    let connections = Connections::open(settings).await?;
    let mut workers = Vec::new();
    for client in 0..settings.clients {
        let keep = Keep::open(&connections, client, *ttl).await;
        workers.push(keep.context(Exit::Failed, "granting a lease")?);
    }
    let leases: Vec<_> = workers.iter().map(|keep| keep.id).collect();
    let report = measure("lease", settings, &["keep_alive"], workers).await?;
    let mut lease = connections.of(0).lease();
    for id in leases {
        // Errors are ignored: a lease that is not revoked here expires.
        let _ = lease.lease_revoke(LeaseRevokeRequest { id }).await;
    }
    Ok(report)
}
