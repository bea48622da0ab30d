//! A batch of committed entries on its way into the state, in one SQLite transaction.
//!
//! A batch ends early when its responses or its pages of SQL grow large. If no client waits for a
//! response, as on a follower, the state reads nothing to build it.

use std::collections::VecDeque;

use super::observe;
use crate::event::Event;
use crate::proto::store;
use crate::proto::store::command::Body;
use crate::proto::store::sql_command::Action;
use crate::raft::convert;
use crate::raft::types::Entry;
use crate::runtime;
use crate::sql::Mvcc;
use crate::state::{Durability, Response, State, StateError, check, decode, is_brief};

/// Bytes of responses after which a batch ends. The response to a single entry may be larger.
const RESPONSE_BYTES: usize = 16 << 20;
/// Batches share one SQLite commit until their commands reach this many bytes. Most of their pages
/// then still fit the writer's cache.
const HELD_BYTES: usize = 4 << 20;
/// A batch with more entries than this is not brief.
const BRIEF_ENTRIES: usize = 16;
/// A change of more pages of SQL than this is not brief.
const BRIEF_PAGES: usize = 8;
/// A batch with more bytes of commands than this is not brief. A brief batch is applied inline, on
/// the thread that runs the rest of the node.
const BRIEF_BYTES: usize = 64 << 10;

/// The result of applying one part of a batch.
pub(crate) struct AppliedPart {
    /// The response to each entry, if a client waits for it.
    pub(crate) responses: Vec<Option<Response>>,
    /// The last of the entries.
    pub(crate) last: store::LogId,
    /// The bytes of their commands.
    pub(crate) bytes: usize,
    /// The entries that are yet to be applied.
    pub(crate) rest: Option<Batch>,
    pub(crate) revision: i64,
    pub(crate) about_the_cluster: bool,
    /// Events for a simulator. None in production.
    pub(crate) events: Vec<Event>,
}

/// Decoded entries that are applied together.
pub(crate) struct Batch {
    entries: VecDeque<DecodedEntry>,
}

struct DecodedEntry {
    id: store::LogId,
    command: Option<store::Command>,
    membership: Option<store::Membership>,
    bytes: usize,
    /// Whether a client waits for its response.
    awaited: bool,
}

impl Batch {
    pub(crate) fn new<T>(entries: &[(Entry, Option<T>)]) -> Result<Self, StateError> {
        let decoded = entries.iter().map(|(entry, responder)| {
            let id = convert::log_id_out(&entry.log_id);
            let command = entry.payload.command.clone();
            let membership = entry.payload.membership.as_ref();
            let command = command.map(|bytes| decode(id, bytes)).transpose()?;
            let bytes = entry.payload.weight();
            Ok(DecodedEntry {
                id,
                command,
                membership: membership.map(convert::membership_out),
                bytes,
                awaited: responder.is_some(),
            })
        });
        Ok(Self {
            entries: decoded.collect::<Result<_, StateError>>()?,
        })
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes).sum()
    }

    /// Whether applying takes a few microseconds only.
    pub(crate) fn is_brief(&self, mvcc: &Mvcc) -> bool {
        let brief = |command: &Option<store::Command>| {
            command.as_ref().is_none_or(|command| match &command.body {
                Some(Body::Sql(store::SqlCommand {
                    database,
                    action: Some(Action::Change(part)),
                })) => !part.more && part.patches.len() <= BRIEF_PAGES && mvcc.is_warm(database),
                _ => is_brief(command),
            })
        };
        self.entries.len() <= BRIEF_ENTRIES
            && self.bytes() <= BRIEF_BYTES
            && self
                .entries
                .iter()
                .all(|entry| brief(&entry.command) && entry.membership.is_none())
    }

    /// Applies the entries, or the first of them when their responses are large. It also stops
    /// after the entry at the index `pause_after`.
    pub(crate) fn apply(
        mut self,
        state: &mut State,
        may_hold: bool,
        pause_after: Option<u64>,
    ) -> Result<AppliedPart, StateError> {
        // A simulator compares states by what readers see.
        let compared = runtime::is_observed()
            && self
                .entries
                .back()
                .is_some_and(|entry| observe::is_compared(entry.id.index));
        let room = runtime::limit!("limit/batch.held-bytes", HELD_BYTES)
            .saturating_sub(state.held_weight());
        let mut batch = state.begin()?;
        let mut responses = Vec::with_capacity(self.entries.len());
        let (mut response_bytes, mut bytes, mut last) = (0, 0, store::LogId::default());
        let (mut about_the_cluster, mut events) = (false, Vec::new());
        let (sql_held, mut sql_bytes) = (batch.sql_bytes(), 0);
        while response_bytes < RESPONSE_BYTES
            && sql_bytes < HELD_BYTES
            && let Some(entry) = self.entries.pop_front()
        {
            let (command, membership) = (entry.command.as_ref(), entry.membership.as_ref());
            about_the_cluster |= membership.is_some()
                || command.is_some_and(|command| command.target() == store::Target::System);
            let sql_before = observe::sql_version(&batch, command)?;
            let response = if entry.awaited {
                batch.apply(entry.id, command, membership)?
            } else {
                batch.apply_without_response(entry.id, command, membership)?
            };
            if runtime::is_observed() {
                events.extend(observe::of_entry(entry.id, command, membership, &response));
                events.extend(observe::of_skip(&batch, command));
                let sql = sql_before.zip(observe::sql_version(&batch, command)?);
                events.extend(sql.and_then(|it| observe::of_sql(entry.id, command, &response, it)));
                // One audit is enough, because checksums give all nodes the proposer's pages.
                if entry.awaited && sql.is_some_and(|(before, after)| before != after) {
                    events.extend(observe::of_commit(&batch, entry.id, command)?);
                }
            }
            let response = entry.awaited.then_some(response);
            response_bytes += response.as_ref().map_or(0, Response::weight);
            responses.push(response);
            bytes += entry.bytes;
            sql_bytes = batch.sql_bytes().saturating_sub(sql_held);
            last = entry.id;
            if pause_after == Some(last.index) {
                break;
            }
        }
        let whole = self.entries.is_empty();
        bytes += sql_bytes;
        if may_hold && bytes < room && !compared {
            batch.hold(bytes)?;
        } else {
            batch.commit(Durability::Lazy)?;
        }
        if runtime::is_observed() {
            events.extend(observe::of_state(state, about_the_cluster));
        }
        Ok(AppliedPart {
            responses,
            last,
            bytes,
            rest: (!whole).then_some(self),
            revision: state.revision().0,
            about_the_cluster,
            events,
        })
    }
}

/// Whether this version can apply an entry.
///
/// # Errors
/// [`StateError::UnknownCommand`].
pub(crate) fn check_known(entry: &Entry) -> Result<(), StateError> {
    match &entry.payload.command {
        Some(command) => check(convert::log_id_out(&entry.log_id), command),
        None => Ok(()),
    }
}

/// Whether an entry has a command about users, roles or authentication.
pub(crate) fn changes_rights(entry: &Entry) -> bool {
    let id = convert::log_id_out(&entry.log_id);
    let command = entry.payload.command.clone();
    let command = command.and_then(|bytes| decode(id, bytes).ok());
    command.is_some_and(|command| command.target() == store::Target::Auth)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
    use crate::proto::store::command::Body;
    use crate::raft::types::{Payload, log_id};
    use crate::state::command;
    use crate::storage::sqlite::{Databases, OpenMode};

    /// Applies the commands from `index` on, and returns the sizes of the responses of each part.
    fn in_parts(
        state: &mut State,
        index: u64,
        bodies: Vec<Body>,
        awaited: bool,
    ) -> Vec<Vec<usize>> {
        let entry = |(index, body)| {
            let payload = Payload {
                command: Some(command(body).encode_to_vec().into()),
                membership: None,
            };
            let log_id = log_id(1, index);
            (Entry { log_id, payload }, awaited.then_some(()))
        };
        let entries: Vec<_> = (index..).zip(bodies).map(entry).collect();
        let (mut rest, mut parts) = (Some(Batch::new(&entries).unwrap()), Vec::new());
        while let Some(part) = rest.take() {
            let applied = part.apply(state, true, None).unwrap();
            let weights = applied.responses.iter();
            let weights = weights.map(|response| response.as_ref().map_or(0, Response::weight));
            parts.push(weights.collect());
            rest = applied.rest;
        }
        parts
    }

    #[test]
    fn a_batch_holds_few_bytes_of_responses_and_none_where_no_client_waits() {
        const LARGE: usize = 1 << 20;
        let put = |number: u64| PutRequest {
            key: vec![b'k', u8::try_from(number).unwrap()].into(),
            value: vec![1; LARGE].into(),
            ..PutRequest::default()
        };
        let everything = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let read_all = Body::Txn(TxnRequest {
            success: vec![RequestOp {
                request: Some(request_op::Request::RequestRange(everything.clone())),
            }],
            ..TxnRequest::default()
        });
        let read = |_| RequestOp {
            request: Some(request_op::Request::RequestRange(everything.clone())),
        };
        let write = RequestOp {
            request: Some(request_op::Request::RequestPut(put(9))),
        };
        let read_all_often = Body::Txn(TxnRequest {
            success: std::iter::once(write).chain((0..100).map(read)).collect(),
            ..TxnRequest::default()
        });
        let mut digests = Vec::new();
        for awaited in [true, false] {
            let directory = tempfile::tempdir().unwrap();
            let databases = Databases::new(directory.path(), None);
            let mut state = State::open(&databases, OpenMode::CreateIfMissing).unwrap();
            let puts = (1..5).map(put).map(Body::Put).collect();
            assert_eq!(in_parts(&mut state, 1, puts, awaited).len(), 1);
            let parts = in_parts(&mut state, 5, vec![read_all.clone(); 10], awaited);
            let lengths: Vec<usize> = parts.iter().map(Vec::len).collect();
            if awaited {
                assert_eq!(lengths, [4, 4, 2]);
                assert!(parts.iter().flatten().all(|response| *response > 4 * LARGE));
            } else {
                assert_eq!(lengths, [10]);
                assert!(parts.iter().flatten().all(|response| *response == 0));
            }
            // A command whose response is too large is applied all the same.
            let weights = in_parts(&mut state, 15, vec![read_all_often.clone()], awaited).concat();
            assert!(weights[0] < 1_000, "{weights:?}");
            assert_eq!(state.revision().0, 6);
            assert_eq!(state.applied().log_id.unwrap().index, 15);
            state.commit_held().unwrap();
            digests.push(state.snapshots().digest().unwrap());
        }
        assert_eq!(digests[0], digests[1]);
    }
}
