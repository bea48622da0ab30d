//! Carries out the joiner's effects, over one connection at a time, until the operator's timeout.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use super::identity_files::IdentityFiles;
use super::joiner::{Effect, Input, JoinFailure, Joiner, Wish};
use super::line::JoinLine;
use crate::ids::NodeId;
use crate::membership::address::Address;
use crate::proto::join::join_client::JoinClient;
use crate::proto::join::{HelloRequest, SubmitRequest};
use crate::runtime::{self, Instant, Stream};
use crate::tls::handshake::{Exporter, connect_as_stranger, explain};
use crate::transport::{Channel, ChannelOptions, Dial};

/// The timeout from the first packet to the end of the handshake.
pub(super) const CONNECT: Duration = Duration::from_secs(3);
/// The timeout of one call. It includes the time to commit the admission.
const CALL: Duration = Duration::from_secs(10);

/// Why a join did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The conversation ended without a membership.
    #[error(transparent)]
    Failed(#[from] JoinFailure),
    /// The data directory cannot be read or written.
    #[error("the data directory: {0}")]
    Disk(#[from] io::Error),
}

/// Joins the cluster of `line` and stores the new identity in `files`. A repeated call, after a
/// crash or after success, continues from what `files` holds.
///
/// # Errors
/// When the cluster refuses, no leader decides within `timeout`, or the disk fails.
pub async fn join(
    line: JoinLine,
    wish: Wish,
    files: &IdentityFiles,
    timeout: Duration,
) -> Result<NodeId, JoinError> {
    let mut driver = Driver::<'_> {
        joiner: Joiner::new(line.clone(), wish),
        line,
        files,
        deadline: runtime::now() + timeout,
        client: None,
    };
    driver.run().await
}

type Client = JoinClient<Channel>;

pub(super) fn client(stream: TlsStream<Box<dyn Stream>>) -> Client {
    let options = ChannelOptions {
        connect_timeout: CONNECT,
        call_timeout: CALL,
        keepalive_interval: CONNECT,
        keepalive_timeout: CONNECT,
        backoff_min: CONNECT,
        backoff_max: CONNECT,
    };
    JoinClient::new(Channel::new(
        OneStream(Mutex::new(Some(Box::new(stream)))),
        options,
    ))
}

struct Driver<'a> {
    line: JoinLine,
    joiner: Joiner,
    files: &'a IdentityFiles,
    deadline: Instant,
    client: Option<Client>,
}

impl Driver<'_> {
    async fn run(&mut self) -> Result<NodeId, JoinError> {
        let mut input = Input::Started(self.files.found()?);
        loop {
            let mut next = None;
            for effect in self.joiner.step(input) {
                match effect {
                    Effect::Done(node) => return Ok(node),
                    Effect::Fail(failure) => return Err(failure.into()),
                    effect => next = self.act(effect).await?.or(next),
                }
            }
            input = match next {
                Some(next) if runtime::now() < self.deadline => next,
                // After the deadline, a finished disk write or a response is still used.
                Some(next @ (Input::Durable | Input::Responded { .. })) => next,
                Some(Input::Broken { reason }) => Input::TimeIsUp {
                    problem: Some(reason),
                },
                _ => Input::TimeIsUp { problem: None },
            };
        }
    }

    async fn act(&mut self, effect: Effect) -> io::Result<Option<Input>> {
        Ok(match effect {
            Effect::Draw => Some(draw()),
            Effect::Save(attempt) => {
                self.files.save(&attempt)?;
                Some(Input::Durable)
            }
            Effect::Connect(address) => Some(self.connect(&address).await),
            Effect::SendHello => Some(self.hello().await),
            Effect::Submit(request) => Some(self.submit(*request).await),
            Effect::BackOff(span) => {
                runtime::sleep(span.min(self.deadline.since(runtime::now()))).await;
                Some(Input::BackedOff)
            }
            Effect::Store(membership) => {
                self.files.store(&membership)?;
                Some(Input::Durable)
            }
            Effect::Forget => {
                self.files.forget()?;
                None
            }
            Effect::Done(_) | Effect::Fail(_) => None,
        })
    }

    async fn connect(&mut self, address: &Address) -> Input {
        self.client = None;
        let timeout = CONNECT.min(self.deadline.since(runtime::now()));
        let dialled =
            connect_as_stranger(address.as_str(), self.line.cluster, self.line.pins.clone());
        match runtime::timeout(timeout, dialled).await {
            Ok(Ok((stream, exporter))) => self.connected(stream, exporter),
            Ok(Err(error)) => Input::Broken {
                reason: explain(&error),
            },
            Err(elapsed) => Input::Broken {
                reason: format!("no response: {elapsed}"),
            },
        }
    }

    fn connected(&mut self, stream: TlsStream<Box<dyn Stream>>, exporter: Exporter) -> Input {
        self.client = Some(client(stream));
        Input::Connected { exporter }
    }

    async fn hello(&mut self) -> Input {
        let request = self.in_time(HelloRequest {
            cluster: self.line.cluster.0,
            node: 0,
            wall_ms: runtime::wall().millis(),
        });
        match self.client.as_mut() {
            None => lost(),
            Some(client) => match client.hello(request).await {
                Ok(hello) => Input::Hello {
                    hello: hello.into_inner(),
                    now: runtime::wall(),
                },
                Err(status) => Input::Broken {
                    reason: status.message().to_owned(),
                },
            },
        }
    }

    async fn submit(&mut self, request: SubmitRequest) -> Input {
        let request = self.in_time(request);
        match self.client.as_mut() {
            None => lost(),
            Some(client) => match client.submit(request).await {
                Ok(reply) => Input::Responded {
                    reply: reply.into_inner(),
                    now: runtime::wall(),
                },
                Err(status) => Input::Broken {
                    reason: status.message().to_owned(),
                },
            },
        }
    }

    fn in_time<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(CALL.min(self.deadline.since(runtime::now())));
        request
    }
}

fn lost() -> Input {
    Input::Broken {
        reason: "the connection is gone".to_owned(),
    }
}

fn draw() -> Input {
    let mut seed = Zeroizing::new([0; 32]);
    runtime::secret(&mut *seed);
    let mut bytes = [0; 8];
    loop {
        runtime::secret(&mut bytes);
        // Zero means "no node" everywhere.
        if bytes != [0; 8] {
            return Input::Drawn {
                node: NodeId(u64::from_be_bytes(bytes)),
                seed,
            };
        }
    }
}

/// A dialer that yields one connection and never reconnects, because a proof is bound to its
/// connection.
struct OneStream(Mutex<Option<Box<dyn Stream>>>);

impl Dial for OneStream {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let stream = self.0.lock().take();
        stream.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the connection is gone"))
    }
}
