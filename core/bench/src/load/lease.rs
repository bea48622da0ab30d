//! Lease keep-alives: each client holds a lease and a stream.

use super::measure;
use crate::args::Lease;
use crate::connection::{Connection, RENEWALS};
use crate::connections::Connections;
use crate::report::Report;
use crate::tally::Response;
use crate::worker::Worker;
use futures_util::stream::{self, StreamExt as _};
use quorate_base::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use quorate_cli::exit::{Context, Exit, Failure};
use std::time::Instant;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

struct Keep {
    id: i64,
    connection: Connection,
    /// `None` before the first request, and after a request that has failed.
    stream: Option<(
        mpsc::Sender<LeaseKeepAliveRequest>,
        Streaming<LeaseKeepAliveResponse>,
    )>,
    /// When the last stream was opened. A stream keeps the token of that moment.
    opened: Instant,
}

impl Worker for Keep {
    async fn step(&mut self, _number: u64) -> Result<Response, Status> {
        for _ in 0..RENEWALS {
            match self.keep_alive().await {
                Ok(response) => return Ok(response),
                Err(refusal) => self.connection.renew(refusal, self.opened).await?,
            }
        }
        self.keep_alive().await
    }
}

impl Keep {
    /// Grants a lease and opens its stream.
    async fn open(connection: &Connection, ttl: u32) -> Result<Self, Status> {
        let grant = LeaseGrantRequest {
            ttl: i64::from(ttl),
            id: 0,
        };
        let mut keep = Self {
            id: connection.lease().lease_grant(grant).await?.into_inner().id,
            connection: connection.clone(),
            stream: None,
            opened: Instant::now(),
        };
        keep.step(0).await?;
        Ok(keep)
    }

    async fn keep_alive(&mut self) -> Result<Response, Status> {
        let request = LeaseKeepAliveRequest { id: self.id };
        let gone = || Status::unavailable("the keep-alive stream ended");
        let (requests, mut responses) = match self.stream.take() {
            Some((requests, responses)) => {
                requests.send(request).await.map_err(|_| gone())?;
                (requests, responses)
            }
            None => {
                self.opened = Instant::now();
                let (requests, mut later) = mpsc::channel(1);
                // A server may respond to the call only after it has read a request.
                let all =
                    stream::iter([request]).chain(stream::poll_fn(move |it| later.poll_recv(it)));
                let call = self.connection.lease().lease_keep_alive(all).await?;
                (requests, call.into_inner())
            }
        };
        let response = responses.message().await?.ok_or_else(gone)?;
        self.stream = Some((requests, responses));
        match response.ttl > 0 {
            true => Ok(Response::default()),
            false => Err(Status::not_found("the lease is gone")),
        }
    }
}

/// Keeps the leases alive until the budget is spent.
pub(super) async fn run(Lease { settings, ttl }: &Lease) -> Result<Report, Failure> {
    let connections = Connections::open(settings).await?;
    let mut workers = Vec::new();
    for client in 0..settings.clients {
        let keep = Keep::open(connections.of(client), *ttl).await;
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
