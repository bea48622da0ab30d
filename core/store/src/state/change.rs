//! The change that one command makes to the keyspace: puts and deletes with the same revision.

use bytes::Bytes;

use super::counters::Counters;
use super::error::{Rejection, StateError};
use super::feed::{event_weight, largest_change};
use super::keyspace::{KeyVersion, Keyspace, NewVersion};
use super::position::Position;
use super::range::View;
use super::response::Response;
use super::scan::{self, Bounds};
use super::validate::MOST_TXN_OPERATIONS;
use crate::etcd_error::EtcdError;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, ResponseHeader,
};
use crate::proto::mvccpb::{Event, KeyValue, event::EventType};
use crate::runtime::{limit, planted};

/// The detail in which changes are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening {
    /// There is no watcher, so nothing is collected.
    Nothing,
    /// Events without the previous versions.
    Events,
    /// Events with the previous version of each key.
    EventsWithPrevious,
}

/// Whether a client waits for the response to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseReader {
    /// A client waits, so the response is complete.
    Client,
    /// No client waits, so data that only the response needs are not read. The resulting state is
    /// the same.
    None,
}

/// Why an operation of a command failed: with a response for the client, or with a failure of this
/// node.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self::State(error.into())
    }
}

impl From<EtcdError> for Failure {
    fn from(error: EtcdError) -> Self {
        Self::Rejected(Rejection::Auth(error))
    }
}

/// Keys are deleted in pages of this size, so that a delete of everything needs little memory.
const DELETE_PAGE: usize = 512;

/// Size of a response in memory, in bytes, after which no more is read for it. Small requests could
/// otherwise read the whole keyspace a thousand times, all of it in memory at once.
pub const LONGEST_RESPONSE: usize = 64 << 20;

/// Changes that a revision reserves for the transaction's own puts, and for deletes of the keys
/// that it has put. A transaction puts each key at most once, and has three lists of operations.
const OWN_CHANGES: i64 = 2 * 3 * MOST_TXN_OPERATIONS as i64;

/// A change in progress. All its versions get the revision after the current one. If nothing is
/// changed, there is no new revision.
pub(super) struct Change<'b, 'c> {
    pub(super) keyspace: &'b mut Keyspace<'c>,
    pub(super) counters: &'b mut Counters,
    listening: Listening,
    reader: ResponseReader,
    /// Size of the transaction's response so far.
    response_bytes: usize,
    /// Whether data beyond [`LONGEST_RESPONSE`] were requested and left out.
    left_out: bool,
    changes: i64,
    events: Vec<Event>,
    /// Size of the events so far.
    event_bytes: usize,
}

impl<'b, 'c> Change<'b, 'c> {
    pub(super) fn new(
        keyspace: &'b mut Keyspace<'c>,
        counters: &'b mut Counters,
        listening: Listening,
        reader: ResponseReader,
    ) -> Self {
        Self {
            keyspace,
            counters,
            listening,
            reader,
            response_bytes: 0,
            left_out: false,
            changes: 0,
            events: Vec::new(),
            event_bytes: 0,
        }
    }

    /// Whether data that only the response needs shall be read.
    pub(super) fn reads_response(&mut self) -> bool {
        let reads_response = self.reader == ResponseReader::Client;
        let fits = !self.left_out && self.response_bytes <= LONGEST_RESPONSE;
        self.left_out |= reads_response && !fits;
        reads_response && fits
    }

    /// Adds to the size of the transaction's response.
    pub(super) fn add_to_response(&mut self, bytes: usize) {
        self.response_bytes += bytes;
    }

    /// Reads no more for the response, because a part of it is too large.
    pub(super) fn give_response_up(&mut self) {
        self.left_out = true;
    }

    /// The response, unless a part of it was left out because of its size.
    pub(super) fn if_complete(&self, response: Response) -> Response {
        if self.left_out {
            Response::ResponseTooLarge
        } else {
            response
        }
    }

    /// The revision that an operation of this change sees.
    pub(super) fn revision(&self) -> i64 {
        self.counters.revision + i64::from(self.changes > 0)
    }

    pub(super) fn view(&self) -> View {
        View {
            revision: self.revision(),
            ..View::of(self.counters)
        }
    }

    pub(super) fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision: self.revision(),
            ..ResponseHeader::default()
        })
    }

    /// Makes the new revision the current one, if there are changes, and returns the events.
    pub(super) fn finish(self) -> Vec<Event> {
        self.counters.revision = self.revision();
        self.events
    }

    /// Puts a key. The caller has checked the preconditions.
    pub(super) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, StateError> {
        let before = self.keyspace.newest(&request.key)?;
        let existing = before.filter(KeyVersion::exists);
        let tells_previous = request.prev_kv && self.reads_response();
        let old_value = match &existing {
            Some(existing)
                if tells_previous
                    || request.ignore_value
                    || self.listening == Listening::EventsWithPrevious =>
            {
                Some(self.keyspace.value(&request.key, existing)?)
            }
            _ => None,
        };
        let value = match (&old_value, request.ignore_value) {
            (Some(old), true) => old.clone(),
            _ => request.value.clone(),
        };
        let lease = match &existing {
            Some(existing) if request.ignore_lease => existing.lease,
            _ => request.lease,
        };
        let position = self.next_position();
        let created = existing
            .filter(|_| !planted!("bug/put.create-revision-moves"))
            .map_or(self.revision(), |existing| existing.created);
        let version = existing.map_or(1, |existing| existing.version + 1);
        let new = NewVersion {
            position,
            shift: self.counters.shift,
            key: &request.key,
            value: &value,
            created,
            version,
            lease,
        };
        self.keyspace.add(&new, before.as_ref())?;
        self.counters.live += i64::from(existing.is_none());
        let previous = existing
            .zip(old_value)
            .map(|(existing, value)| existing.key_value(request.key.clone(), value));
        if self.listening != Listening::Nothing {
            let kv = KeyValue {
                key: request.key.clone(),
                create_revision: created,
                mod_revision: self.revision(),
                version,
                value,
                lease,
            };
            self.tell(EventType::Put, kv, previous.clone());
        }
        Ok(PutResponse {
            header: self.header(),
            prev_kv: previous.filter(|_| tells_previous),
        })
    }

    /// Deletes the existing keys of a range. The caller has checked with
    /// [`Change::check_deletes_fit`] that they fit one revision.
    pub(super) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, StateError> {
        let bounds = Bounds::new(&request.key, &request.range_end);
        let mut response = DeleteRangeResponse::default();
        if let Bounds::One(key) = bounds {
            if let Some(existing) = self.keyspace.existing(key)? {
                response
                    .prev_kvs
                    .extend(self.delete(&request.key, &existing, request.prev_kv)?);
                response.deleted = 1;
            }
        } else {
            let mut last: Option<Bytes> = None;
            loop {
                let page = scan::existing_keys(
                    self.keyspace.connection(),
                    &bounds,
                    last.as_deref(),
                    limit!("limit/page.keys", DELETE_PAGE),
                )?;
                for (key, existing) in &page {
                    response
                        .prev_kvs
                        .extend(self.delete(key, existing, request.prev_kv)?);
                    response.deleted += 1;
                }
                match page.into_iter().next_back() {
                    Some((key, _)) => last = Some(key),
                    None => break,
                }
            }
        }
        response.header = self.header();
        Ok(response)
    }

    /// Checks that the keys of a lease fit one revision.
    ///
    /// # Errors
    /// When the keys do not fit.
    pub(super) fn check_lease_fits(&self, lease: i64) -> Result<(), Failure> {
        let room = Position::CHANGES - OWN_CHANGES;
        if self.counters.live <= room {
            return Ok(());
        }
        let mut statement = self
            .keyspace
            .connection()
            .prepare_cached("SELECT count(*) FROM lease_keys WHERE lease = ?1")?;
        if statement.query_row([lease], |row| row.get::<_, i64>(0))? > room {
            return Err(Rejection::TooManyOperations.into());
        }
        Ok(())
    }

    /// Deletes all keys of a lease, in their order.
    pub(super) fn delete_attached(&mut self, lease: i64) -> Result<(), StateError> {
        loop {
            let page: Vec<Bytes> = {
                let mut statement = self
                    .keyspace
                    .connection()
                    .prepare_cached("SELECT key FROM lease_keys WHERE lease = ?1 ORDER BY key")?;
                let keys = statement.query_map([lease], |row| scan::blob(row, 0))?;
                keys.take(limit!("limit/page.keys", DELETE_PAGE))
                    .collect::<Result<_, _>>()?
            };
            if page.is_empty() {
                return Ok(());
            }
            for key in page {
                let existing = self.keyspace.existing(&key)?;
                let existing = existing.ok_or_else(|| {
                    StateError::Damaged(format!("lease {lease:x} holds a key that does not exist"))
                })?;
                self.delete(&key, &existing, false)?;
            }
        }
    }

    fn delete(
        &mut self,
        key: &Bytes,
        existing: &KeyVersion,
        is_requested: bool,
    ) -> Result<Option<KeyValue>, StateError> {
        let is_returned = is_requested && self.reads_response();
        let wanted = is_returned || self.listening == Listening::EventsWithPrevious;
        let previous = if wanted {
            Some(existing.key_value(key.clone(), self.keyspace.value(key, existing)?))
        } else {
            None
        };
        let position = self.next_position();
        let tombstone = NewVersion {
            position,
            shift: self.counters.shift,
            key,
            value: &[],
            created: 0,
            version: 0,
            lease: 0,
        };
        self.keyspace.add(&tombstone, Some(existing))?;
        self.counters.live -= 1;
        if self.listening != Listening::Nothing {
            let kv = KeyValue {
                key: key.clone(),
                mod_revision: self.revision(),
                ..KeyValue::default()
            };
            self.tell(EventType::Delete, kv, previous.clone());
        }
        Ok(previous.filter(|_| is_returned).inspect(|kv| {
            self.add_to_response(size_of::<KeyValue>() + kv.key.len() + kv.value.len());
        }))
    }

    fn next_position(&mut self) -> Position {
        let step = self.counters.revision + 1 - self.counters.shift;
        let position = Position::new(step, self.changes);
        self.changes += 1;
        position
    }

    /// Rejects deletes of more keys than fit one revision.
    pub(super) fn check_deletes_fit(&self, deletes: &[&DeleteRangeRequest]) -> Result<(), Failure> {
        let room = Position::CHANGES - OWN_CHANGES;
        if self.counters.live <= room {
            return Ok(());
        }
        let mut keys = 0;
        for request in deletes {
            keys += scan::count(
                self.keyspace.connection(),
                &Bounds::new(&request.key, &request.range_end),
            )?;
        }
        if keys > room {
            Err(Rejection::TooManyOperations.into())
        } else {
            Ok(())
        }
    }

    /// Whether the events take more memory than watchers may have. They are dropped then.
    pub(super) fn has_too_many_events(&self) -> bool {
        self.event_bytes > largest_change()
    }

    fn tell(&mut self, kind: EventType, kv: KeyValue, prev_kv: Option<KeyValue>) {
        let prev_kv = prev_kv.filter(|_| self.listening == Listening::EventsWithPrevious);
        let event = Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv,
        };
        self.event_bytes += event_weight(&event);
        if self.has_too_many_events() {
            // A delete of everything would otherwise have the whole keyspace in memory.
            self.events = Vec::new();
            self.listening = Listening::Nothing;
        } else {
            self.events.push(event);
        }
    }
}
