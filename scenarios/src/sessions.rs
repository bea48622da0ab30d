//! The part of a client that uses leases and a lock.

use std::time::Duration;

use quorate::etcd_error::EtcdError;
use quorate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::request_op::Request;
use quorate::proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use quorate::proto::v3lockpb::lock_client::LockClient;
use quorate::proto::v3lockpb::{LockRequest, UnlockRequest};
use quorate::transport::{Channel, ResponseTimeout};
use quorate_jepsen_style::client::Answer;
use quorate_jepsen_style::generator::Ask;
use quorate_jepsen_style::history::Value;
use tonic::Status;

use crate::client::failure;
use crate::locks::NO_TOKEN;

/// The lock, and what is written under it.
const LOCK: &str = "lock";
const GUARDED: &str = "guarded";

/// The time to live of the lease under a lock, in seconds.
const LOCK_TTL: i64 = 3;
/// How long a client waits for the lock. This is longer than its lease lives.
const LOCK_TIMEOUT: Duration = Duration::from_secs(8);

/// The lock's key of a client that holds it, or has held it.
#[derive(Debug, Default)]
pub(crate) struct Session {
    key: Vec<u8>,
}

impl Session {
    /// Performs a request on leases or on the lock. `None` if it is of another kind.
    pub(crate) async fn invoke(&mut self, channel: Channel, ask: &Ask) -> Option<Answer> {
        let lease = ask.key.as_integer().unwrap_or_default();
        let number = ask.input.as_integer().unwrap_or_default();
        let answer = match ask.function.as_str() {
            "grant" => grant(channel, lease, number).await,
            "keepalive" => keep_alive(channel, lease).await,
            "revoke" => revoke(channel, lease).await,
            "alive" => is_alive(channel, lease).await,
            "acquire" => self.acquire(channel).await,
            "guarded" => self.write(channel, number).await,
            "release" => self.release(channel).await,
            _ => return None,
        };
        Some(answer.unwrap_or_else(|status| failure(&status)))
    }

    /// Waits for the lock. Answers the revision at which its key was created.
    async fn acquire(&mut self, channel: Channel) -> Result<Answer, Status> {
        let request = LeaseGrantRequest {
            id: 0,
            ttl: LOCK_TTL,
        };
        let granted = LeaseClient::new(channel.clone()).lease_grant(request).await;
        let lease = match granted {
            Ok(granted) => granted.into_inner().id,
            // A lease without a key harms nobody.
            Err(status) => return Ok(Answer::failed(status.message())),
        };
        let mut request = tonic::Request::new(LockRequest {
            name: LOCK.into(),
            lease,
        });
        request
            .extensions_mut()
            .insert(ResponseTimeout(LOCK_TIMEOUT));
        let acquired = match LockClient::new(channel.clone()).lock(request).await {
            Ok(acquired) => acquired.into_inner(),
            // The client has waited for longer than its lease lived.
            Err(status) if status.message().contains("session is expired") => {
                return Ok(Answer::failed(status.message()));
            }
            Err(status) => return Err(status),
        };
        self.key = acquired.key.to_vec();
        let then = RangeRequest {
            key: self.key.clone().into(),
            revision: acquired.header.map_or(0, |header| header.revision),
            ..RangeRequest::default()
        };
        let found = KvClient::new(channel).range(then).await?.into_inner();
        let created = found.kvs.first().map(|kv| kv.create_revision);
        Ok(Answer::ok(created.unwrap_or(NO_TOKEN)))
    }

    /// Writes if this client still holds the lock.
    async fn write(&mut self, channel: Channel, token: i64) -> Result<Answer, Status> {
        let put = PutRequest {
            key: GUARDED.into(),
            value: token.to_string().into(),
            ..PutRequest::default()
        };
        let request = TxnRequest {
            compare: vec![Compare {
                target: CompareTarget::Create.into(),
                key: self.key.clone().into(),
                target_union: Some(TargetUnion::CreateRevision(token)),
                ..Compare::default()
            }],
            success: vec![RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };
        let written = KvClient::new(channel).txn(request).await?.into_inner();
        Ok(if written.succeeded {
            Answer::ok(token)
        } else {
            Answer::failed("the lock has another holder")
        })
    }

    async fn release(&mut self, channel: Channel) -> Result<Answer, Status> {
        let key = self.key.clone().into();
        LockClient::new(channel)
            .unlock(UnlockRequest { key })
            .await?;
        Ok(Answer::ok(Value::Nil))
    }
}

fn key(lease: i64) -> String {
    format!("lease/{lease}")
}

/// Grants a lease and gives it a key.
async fn grant(channel: Channel, id: i64, ttl: i64) -> Result<Answer, Status> {
    let mut leases = LeaseClient::new(channel.clone());
    let granted = leases.lease_grant(LeaseGrantRequest { id, ttl }).await?;
    let put = PutRequest {
        key: key(id).into(),
        lease: id,
        ..PutRequest::default()
    };
    KvClient::new(channel).put(put).await?;
    Ok(Answer::ok(granted.into_inner().ttl))
}

async fn keep_alive(channel: Channel, id: i64) -> Result<Answer, Status> {
    let requests = futures_util::stream::iter([LeaseKeepAliveRequest { id }]);
    let mut leases = LeaseClient::new(channel);
    let mut answers = leases.lease_keep_alive(requests).await?.into_inner();
    let answer = answers.message().await?;
    let answer = answer.ok_or_else(|| Status::unknown("the stream ended without an answer"))?;
    Ok(Answer::ok(answer.ttl))
}

async fn revoke(channel: Channel, id: i64) -> Result<Answer, Status> {
    let revoked = LeaseClient::new(channel)
        .lease_revoke(LeaseRevokeRequest { id })
        .await;
    match revoked {
        Ok(_) => Ok(Answer::ok(Value::Nil)),
        Err(status) if status.message() == EtcdError::LeaseNotFound.text() => {
            Ok(Answer::failed(status.message()))
        }
        Err(status) => Err(status),
    }
}

async fn is_alive(channel: Channel, id: i64) -> Result<Answer, Status> {
    let request = RangeRequest {
        key: key(id).into(),
        ..RangeRequest::default()
    };
    Ok(match KvClient::new(channel).range(request).await {
        Ok(found) => Answer::ok(found.into_inner().count > 0),
        Err(status) => failure(&status).of_read(),
    })
}
