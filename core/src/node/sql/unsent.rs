//! Counts large responses until they have left for another member.
//!
//! A link may be slower than the statements of a database. Those then wait, so that their results
//! do not pile up in the leader's memory.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::BodyStream;

use super::service::SqlService;
use crate::proto::admin::sql_request::Caller;
use crate::proto::admin::{SqlReply, SqlRequest};
use crate::transport::{Body, Holder, Permit, Response};

/// Smaller responses do not count. The limit on calls bounds them.
const LARGE_BYTES: usize = 512 << 10;

/// The place of a large response in its database's share.
#[derive(Default)]
pub(crate) struct Unsent(Option<Arc<Permit>>);

/// HTTP/2 keeps bytes after their body is dropped, so the bytes own the place.
struct Counted {
    bytes: Bytes,
    _place: Arc<Permit>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Unsent {
    /// Keeps the place until all of `response` is sent.
    pub(crate) fn attach(self, response: Response) -> Response {
        let Some(place) = self.0 else { return response };
        let count = move |bytes| {
            Bytes::from_owner(Counted {
                bytes,
                _place: Arc::clone(&place),
            })
        };
        response
            .map(|body| Body::stream(BodyStream::new(body).map_ok(move |it| it.map_data(&count))))
    }
}

impl SqlService {
    /// Serves a request that another member has passed on.
    pub(crate) async fn serve_member(
        self: &Arc<Self>,
        request: SqlRequest,
        unsent: &mut Unsent,
    ) -> SqlReply {
        let caller = request.caller.clone();
        let reply = self.serve(request).await;
        if let Some(Caller::Token(text) | Caller::Database(text)) = caller
            && reply.body.len() > LARGE_BYTES
        {
            let database = Holder::User(text.split('.').next().unwrap_or_default().into());
            unsent.0 = Some(Arc::new(self.engine.unsent.turn(&database).await));
        }
        reply
    }
}
