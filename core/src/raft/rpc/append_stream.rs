//! A stream of appends to one peer that stays open.
//!
//! A leader makes the same call twenty to a thousand times a second. On an open stream each costs a
//! message and a response. A call of its own would also cost headers, a task and a deadline on both
//! sides.

use futures_util::stream::unfold;
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use super::peers::Client;
use crate::proto::peer::{AppendRequest, AppendResponse};
use crate::transport::LongLived;

/// An open stream with no append in flight. [`Self::ask`] consumes the stream and returns it with
/// the response. A cancelled call thus drops the stream, and its late response cannot be mistaken
/// for the response to the next append.
pub struct AppendStream {
    appends: mpsc::Sender<AppendRequest>,
    responses: Streaming<AppendResponse>,
}

impl AppendStream {
    /// Opens a stream to the peer of `client` with its first append, which does not wait for the
    /// peer's headers. Over a slow link that would take a second round trip, and a heartbeat has no
    /// time for it.
    ///
    /// # Errors
    /// When the peer is not reached or refuses.
    pub async fn open(
        client: &mut Client,
        append: AppendRequest,
    ) -> Result<(AppendResponse, Self), Status> {
        let (appends, outgoing) = mpsc::channel(1);
        // The new channel has room for one message.
        let _ = appends.try_send(append);
        let outgoing = unfold(outgoing, |mut outgoing| async {
            let append = outgoing.recv().await?;
            Some((append, outgoing))
        });
        let mut request = Request::new(outgoing);
        request.extensions_mut().insert(LongLived);
        let responses = client.append(request).await?.into_inner();
        Self { appends, responses }.receive().await
    }

    /// Sends `append`, waits for the response, and returns the stream with it.
    ///
    /// # Errors
    /// When the stream has ended, with the peer's reason if it gave one.
    pub async fn ask(self, append: AppendRequest) -> Result<(AppendResponse, Self), Status> {
        // If the stream has ended, the reason comes instead of a response.
        let _ = self.appends.send(append).await;
        self.receive().await
    }

    async fn receive(mut self) -> Result<(AppendResponse, Self), Status> {
        let response = self.responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the peer ended the stream"))?;
        Ok((response, self))
    }
}
