//! The messages of a client that sends a stream of them.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::Stream;
use prost::Message;
use tonic::Status;

use super::deadline::within;
use super::grpc::{cut_off, decode, fill, length, next, respond_stream};
use super::request_budget::{HEAD, UNCOUNTED_BYTES};
use super::{Body, Holding, Limits, Outgoing, Request, RequestBody};
use crate::runtime::{self, Instant};

/// Serves a call in which both sides send as many messages as they like. `call` gets the requests
/// and returns the answers, of which the next is made when the client has taken the one before.
pub fn bidirectional<Q, A, S>(
    request: Request,
    limits: &Arc<Limits>,
    holding: &Arc<Holding>,
    call: impl FnOnce(Messages<Q>) -> S,
) -> http::Response<Body>
where
    Q: Message + Default,
    A: Outgoing + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    let messages = Messages {
        body: request.into_body(),
        arrived: BytesMut::new(),
        due: None,
        has_ended: false,
        limits: Arc::clone(limits),
        holding: Arc::clone(holding),
        kind: PhantomData,
    };
    respond_stream(call(messages), limits, holding)
}

/// The requests of a call, one after the other.
pub struct Messages<Q> {
    body: RequestBody,
    /// Bytes that no message was made of yet.
    arrived: BytesMut,
    /// When the message whose first bytes have arrived must be complete.
    due: Option<Instant>,
    has_ended: bool,
    limits: Arc<Limits>,
    holding: Arc<Holding>,
    kind: PhantomData<fn() -> Q>,
}

impl<Q: Message + Default> Messages<Q> {
    /// Waits for the next message, for as long as it takes to begin. `None` when the client has
    /// sent its last one. The future may be dropped and called again: no byte is lost.
    ///
    /// # Errors
    /// When the client has gone away, or sends something else than a message that may be sent.
    pub async fn next(&mut self) -> Result<Option<Q>, Status> {
        if self.arrived.is_empty() && !self.begin().await? {
            return Ok(None);
        }
        let whole = match self.whole()? {
            Some(whole) => whole,
            None => {
                // Kept, because the caller may drop this future at each event and call again.
                let limit = self.limits.bounds().receive;
                let due = *self.due.get_or_insert_with(|| runtime::now() + limit);
                let received = within(Some(due - runtime::now()), self.receive()).await;
                received.map_err(|_elapsed| {
                    Status::deadline_exceeded("a request message did not arrive in time")
                })??
            }
        };
        self.due = None;
        self.limits.count_received(whole);
        decode(take(&mut self.arrived, whole)).map(Some)
    }

    /// Waits for the first bytes of a message. Returns false when there will be none.
    async fn begin(&mut self) -> Result<bool, Status> {
        if !self.has_ended {
            match next(&mut self.body).await? {
                Some(chunk) => self.arrived.extend_from_slice(&chunk),
                None => self.has_ended = true,
            }
        }
        Ok(!self.has_ended)
    }

    /// The length of the first message with its head, if all of it has arrived.
    fn whole(&self) -> Result<Option<usize>, Status> {
        if self.arrived.len() < HEAD {
            return Ok(None);
        }
        let whole = HEAD + length(&self.arrived, &self.limits)?;
        Ok((self.arrived.len() >= whole).then_some(whole))
    }

    /// Receives the rest of a message that has begun, and returns its length with its head.
    async fn receive(&mut self) -> Result<usize, Status> {
        let Self {
            body,
            arrived,
            limits,
            holding,
            ..
        } = self;
        while arrived.len() < HEAD {
            let chunk = next(body).await?.ok_or_else(cut_off)?;
            arrived.extend_from_slice(&chunk);
        }
        let whole = HEAD + length(arrived, limits)?;
        let mut room = limits.room(holding);
        room.claim(whole - HEAD).await?;
        room.grow(arrived.len()).await?;
        fill(arrived, whole, body, &mut room, false).await?;
        if room.is_beyond() {
            fill(arrived, whole, body, &mut room, true).await?;
        }
        Ok(whole)
    }
}

/// Takes the first message, which has `whole` bytes with its head. Neither the message nor the rest
/// keeps a large buffer alive: no budget counts it any more, and a stream may last for months.
fn take(arrived: &mut BytesMut, whole: usize) -> Bytes {
    let message = Bytes::copy_from_slice(&arrived[HEAD..whole]);
    if whole > UNCOUNTED_BYTES {
        *arrived = BytesMut::from(&arrived[whole..]);
    } else {
        arrived.advance(whole);
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_of_a_large_message_is_given_back() {
        let mut arrived = BytesMut::zeroed(HEAD + (1 << 20));
        arrived.extend_from_slice(b"next");
        assert_eq!(take(&mut arrived, HEAD + (1 << 20)).len(), 1 << 20);
        assert_eq!(arrived, "next");
        assert!(!arrived.try_reclaim(UNCOUNTED_BYTES));
    }
}
