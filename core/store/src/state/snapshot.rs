//! The state as a stream of small messages, for a node that needs entries which the log no longer
//! has.
//!
//! Building a snapshot copies nothing, because the state database is the snapshot. When another
//! node needs a snapshot, the messages are read while they are sent, each in a short transaction,
//! from a [view](super::snapshot_view) of the state at one entry. A slow follower delays neither
//! writes nor checkpoints, only the sweep that follows compaction.

use std::collections::VecDeque;

use bytes::Bytes;
use crc32fast::Hasher;
use prost::Message;

use super::auth::Auth;
use super::counters::Applied;
use super::error::StateError;
use super::snapshot_view::{Pins, Row, SnapshotView};
use crate::proto::store::snapshot_chunk::Content;
use crate::proto::store::{
    SnapshotChunk, SnapshotEnd, SnapshotHead, SnapshotLease, SnapshotRecords, SnapshotVersion,
    SnapshotVersions, User,
};
use crate::runtime::limit;
use crate::storage::sqlite::Databases;

/// The format of the stream.
pub const STREAM_FORMAT: u32 = 1;

/// Most bytes of keys and values in one message, without its framing.
const CHUNK_BYTES: usize = 240 << 10;

/// Most records of the cluster's tables in one message.
const CHUNK_RECORDS: usize = 256;

fn chunk_bytes() -> usize {
    limit!("limit/snapshot.bytes", CHUNK_BYTES)
}

/// Makes views of the state at one entry, on any thread.
#[derive(Clone, Debug)]
pub struct Snapshots {
    databases: Databases,
    pins: Pins,
}

impl Snapshots {
    pub(super) fn new(databases: Databases, pins: Pins) -> Self {
        Self { databases, pins }
    }

    pub(super) fn freeze(&self) -> Result<SnapshotView, StateError> {
        SnapshotView::new(&self.databases, &self.pins)
    }

    /// Begins a stream of the current state. The sweep deletes nothing until the stream is dropped.
    pub fn open(&self) -> Result<SnapshotReader, StateError> {
        let view = self.freeze()?;
        let ready = VecDeque::from_iter(first_contents(&view));
        Ok(SnapshotReader {
            view,
            ready,
            encoder: SnapshotEncoder::default(),
            ended: false,
        })
    }
}

/// A stream in progress.
pub struct SnapshotReader {
    view: SnapshotView,
    ready: VecDeque<Content>,
    encoder: SnapshotEncoder,
    ended: bool,
}

impl SnapshotReader {
    /// The last entry and membership in the stream.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.view.applied
    }

    /// The next message, a [`SnapshotChunk`]; `None` after the last.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, StateError> {
        if self.ended {
            return Ok(None);
        }
        if self.ready.is_empty() {
            self.read_page()?;
        }
        if self.ready.is_empty() {
            self.view.release_history();
            let piece = self.view.sql_piece(quorate_sql::Scope::Replica)?;
            self.ready.extend(piece.map(Content::Sql));
        }
        Ok(Some(match self.ready.pop_front() {
            Some(content) => self.encoder.message(content),
            None => {
                self.ended = true;
                self.encoder.end()
            }
        }))
    }

    /// Reads the next page. It fits one message, except that its last version may be long and is
    /// split.
    fn read_page(&mut self) -> Result<(), StateError> {
        let mut versions = Vec::new();
        let mut bytes = 0;
        for row in self.view.page(chunk_bytes(), |_, row| Ok(row))? {
            for version in cut(row) {
                let size = version.key.len() + version.value.len() + 64;
                if bytes + size > chunk_bytes() && !versions.is_empty() {
                    self.ready.push_back(Content::Versions(SnapshotVersions {
                        versions: std::mem::take(&mut versions),
                    }));
                    bytes = 0;
                }
                bytes += size;
                versions.push(version);
            }
        }
        if !versions.is_empty() {
            self.ready
                .push_back(Content::Versions(SnapshotVersions { versions }));
        }
        Ok(())
    }
}

/// Numbers the chunks, and keeps the totals for the final chunk.
#[derive(Default)]
pub struct SnapshotEncoder {
    sequence: u64,
    versions: u64,
    /// Checksum of the messages so far.
    checksum: Hasher,
}

impl SnapshotEncoder {
    /// Encodes the next message.
    pub fn message(&mut self, content: Content) -> Bytes {
        if let Content::Versions(versions) = &content {
            let ends = versions.versions.iter().filter(|piece| !piece.continued);
            self.versions += ends.count() as u64;
        }
        let chunk = SnapshotChunk {
            sequence: self.sequence,
            content: Some(content),
        };
        self.sequence += 1;
        let message = chunk.encode_to_vec();
        self.checksum.update(&message);
        message.into()
    }

    /// Encodes the last message.
    pub fn end(&mut self) -> Bytes {
        self.message(Content::End(SnapshotEnd {
            versions: self.versions,
            checksum: self.checksum.clone().finalize(),
        }))
    }
}

/// Splits a version into pieces of at most half a message.
fn cut(row: Row) -> impl Iterator<Item = SnapshotVersion> {
    let position = row.position.0;
    let mut value = row.value;
    let mut first = Some(SnapshotVersion {
        position,
        shift: row.shift,
        created: row.created,
        version: row.version,
        lease: row.lease,
        key: row.key,
        ..SnapshotVersion::default()
    });
    std::iter::from_fn(move || {
        let piece = first.take().or_else(|| {
            (!value.is_empty()).then(|| SnapshotVersion {
                position,
                ..SnapshotVersion::default()
            })
        })?;
        Some(SnapshotVersion {
            value: value.split_to(value.len().min(chunk_bytes() / 2)),
            continued: !value.is_empty(),
            ..piece
        })
    })
}

/// The head of the stream, and everything that has no versions.
fn first_contents(view: &SnapshotView) -> Vec<Content> {
    let (counters, records) = (&view.counters, &view.records);
    let (membership_id, membership) = view.applied.membership.clone().unzip();
    let has_users = records.auth != Auth::default();
    let mut contents = vec![Content::Head(SnapshotHead {
        format: STREAM_FORMAT,
        applied: counters.log_id,
        membership,
        membership_id,
        revision: counters.revision,
        compacted: counters.compacted,
        shift: counters.shift,
        swept: counters.swept.0,
        clock_ms: counters.clock,
    })];
    let mut push = |records| contents.push(Content::Records(records));
    push(SnapshotRecords {
        cluster: records.cluster.iter().cloned().collect(),
        trusted_cas: records.trusted.clone(),
        alarms: records.alarms.clone(),
        ..SnapshotRecords::default()
    });
    for members in records
        .members
        .chunks(limit!("limit/page.keys", CHUNK_RECORDS))
    {
        push(SnapshotRecords {
            members: members.to_vec(),
            ..SnapshotRecords::default()
        });
    }
    for tombstones in records
        .tombstones
        .chunks(limit!("limit/page.keys", CHUNK_RECORDS))
    {
        push(SnapshotRecords {
            tombstones: tombstones.to_vec(),
            ..SnapshotRecords::default()
        });
    }
    for tokens in records
        .tokens
        .chunks(limit!("limit/page.keys", CHUNK_RECORDS))
    {
        push(SnapshotRecords {
            tokens: tokens.to_vec(),
            ..SnapshotRecords::default()
        });
    }
    for leases in records
        .leases
        .chunks(limit!("limit/page.keys", CHUNK_RECORDS * 16))
    {
        let leases = leases
            .iter()
            .map(|lease| SnapshotLease {
                id: lease.id.0,
                ttl_seconds: lease.ttl_seconds,
                remaining_seconds: lease.remaining_seconds.unwrap_or_default(),
                granted_at: lease.granted_at,
            })
            .collect();
        push(SnapshotRecords {
            leases,
            ..SnapshotRecords::default()
        });
    }
    if has_users {
        push(SnapshotRecords {
            auth: vec![records.auth.settings],
            ..SnapshotRecords::default()
        });
    }
    for users in grouped(records.auth.users.values().map(|user| User::clone(user))) {
        push(SnapshotRecords {
            users,
            ..SnapshotRecords::default()
        });
    }
    for user_roles in grouped(records.auth.roles.values().map(|role| role.role.clone())) {
        push(SnapshotRecords {
            user_roles,
            ..SnapshotRecords::default()
        });
    }
    contents
}

/// Groups records of any size, so that each group fits one message. A single record may be larger
/// than a message.
fn grouped<M: Message>(records: impl Iterator<Item = M>) -> Vec<Vec<M>> {
    let (mut groups, mut bytes) = (Vec::<Vec<M>>::new(), 0);
    for record in records {
        bytes += record.encoded_len();
        match groups.last_mut() {
            Some(group) if bytes <= chunk_bytes() => group.push(record),
            _ => {
                bytes = record.encoded_len();
                groups.push(vec![record]);
            }
        }
    }
    groups
}
