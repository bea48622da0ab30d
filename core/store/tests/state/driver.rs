//! A state in a temporary directory, with a counter instead of a log.

use bytes::Bytes;
use quorate_base::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse,
};
use quorate_base::proto::store::{LeaseGrant, LogId, command::Body};
use quorate_store::state::{
    self, Durability, Listening, ReadError, Reader, Response, RevisionEvents, State,
};
use quorate_store::storage::sqlite::{Databases, OpenMode};

pub(crate) struct Driver {
    dir: tempfile::TempDir,
    pub(crate) state: State,
    pub(crate) reader: Reader,
    pub(crate) index: u64,
}

impl Driver {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let place = place(&dir);
        let state = State::open(&place, OpenMode::CreateIfMissing).unwrap();
        Self {
            state,
            reader: Reader::open(&place).unwrap(),
            dir,
            index: 0,
        }
    }

    pub(crate) fn place(&self) -> Databases {
        place(&self.dir)
    }

    /// Closes everything and opens it again, as after the death of the process.
    pub(crate) fn reopen(self) -> Self {
        let Self {
            dir,
            state,
            reader,
            index,
        } = self;
        drop((state, reader));
        let place = place(&dir);
        let state = State::open(&place, OpenMode::MustExist).unwrap();
        Self {
            state,
            // From now on a read of more than three keys takes several transactions.
            reader: Reader::open(&place).unwrap().in_slices_of(3),
            dir,
            index,
        }
    }

    /// Applies one entry in a batch of its own.
    pub(crate) fn apply(&mut self, body: impl Into<Body>) -> Response {
        self.apply_with_events(body).0
    }

    pub(crate) fn apply_with_events(
        &mut self,
        body: impl Into<Body>,
    ) -> (Response, Vec<RevisionEvents>) {
        self.state.listen(Listening::EventsWithPrevious);
        self.index += 1;
        let mut batch = self.state.begin().unwrap();
        let response = batch
            .apply(log_id(self.index), Some(&state::command(body.into())), None)
            .unwrap();
        let events = batch.take_events();
        batch.commit(Durability::Lazy).unwrap();
        (response, events)
    }

    /// Applies one entry whose answer no client waits for.
    pub(crate) fn apply_without_response(&mut self, body: impl Into<Body>) -> Response {
        self.index += 1;
        let (id, command) = (log_id(self.index), state::command(body.into()));
        let mut batch = self.state.begin().unwrap();
        let response = batch
            .apply_without_response(id, Some(&command), None)
            .unwrap();
        batch.commit(Durability::Lazy).unwrap();
        response
    }

    /// Applies all entries in one batch.
    pub(crate) fn apply_all(&mut self, bodies: &[Body]) -> Vec<Response> {
        let mut batch = self.state.begin().unwrap();
        let mut responses = Vec::new();
        for body in bodies {
            self.index += 1;
            responses.push(
                batch
                    .apply(
                        log_id(self.index),
                        Some(&state::command(body.clone())),
                        None,
                    )
                    .unwrap(),
            );
        }
        batch.commit(Durability::Lazy).unwrap();
        responses
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        self.reader.range(request)
    }

    /// All existing keys with their values.
    pub(crate) fn everything(&self) -> Vec<(Bytes, Bytes)> {
        let all = RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            ..RangeRequest::default()
        };
        self.range(&all)
            .unwrap()
            .kvs
            .into_iter()
            .map(|kv| (kv.key, kv.value))
            .collect()
    }
}

pub(crate) fn log_id(index: u64) -> LogId {
    LogId { term: 1, index }
}

pub(crate) fn put(key: &str, value: &str) -> Body {
    Body::Put(PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..PutRequest::default()
    })
}

pub(crate) fn delete(key: &str) -> Body {
    Body::DeleteRange(DeleteRangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..DeleteRangeRequest::default()
    })
}

pub(crate) fn compact(revision: i64) -> Body {
    Body::Compact(CompactionRequest {
        revision,
        physical: false,
    })
}

pub(crate) fn grant(id: i64) -> Body {
    Body::LeaseGrant(LeaseGrant {
        id,
        ttl_seconds: 60,
    })
}

fn place(dir: &tempfile::TempDir) -> Databases {
    Databases::new(dir.path(), None)
}
