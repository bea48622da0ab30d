//! The bytes of the log's files. Numbers are little-endian, and checksums are CRC-32.
//!
//! ```text
//! segment = header, padding, batch, batch, …, zeros or bytes of an earlier use
//! header  = magic, salt, owner, block size, segment number, segment size, checksum
//! batch   = opening record, record, record, …, padding to the end of the block
//! record  = checksum (4), length of the content (4), kind (1), content
//! ```
//!
//! The checksum of a record also covers the log's salt, the segment number and the offset. So a
//! record is valid only at the position that it was written for: never in a recycled segment, and
//! never after a misdirected write. The salt is secret, so no value of a client passes as a record.
//!
//! The opening record has a checksum over the checksums of its batch. Two torn batches at the same
//! position therefore never add up to a valid one.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;

use super::PeerPosition;
use crate::ids::NodeId;
use crate::proto::store;
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, Payload, Vote, log_id, term_of};

const MAGIC: &[u8; 8] = b"QRATLOG1";
/// The bytes of a record before its content.
const FRAME_BYTES: usize = 9;
/// The bytes of an opening record.
const OPENING_BYTES: usize = FRAME_BYTES + 4 * 8;
/// The bytes of an entry without a command: its id and two lengths.
const LEAST_ENTRY_BYTES: usize = FRAME_BYTES + 2 * 8 + 2 * 4;

const OPENING: u8 = 1;
const BEGIN: u8 = 2;
const ENTRY: u8 = 3;
const VOTE: u8 = 4;
const TRUNCATE: u8 = 5;
const PURGE: u8 = 6;
const COMMITTED: u8 = 7;
const PEER: u8 = 8;

/// A byte of the log. Positions are ordered as they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The number of the segment, counted from 1.
    pub(super) segment: u64,
    pub(super) offset: u64,
}

impl Position {
    pub(super) fn plus(self, bytes: usize) -> Self {
        Self {
            offset: self.offset + bytes as u64,
            ..self
        }
    }
}

/// The bytes of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) at: Position,
    pub(super) bytes: usize,
}

/// The beginning of a segment. The file `log.head` is a copy of the newest segment's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// A random number that all segments of one log share.
    pub(super) salt: u64,
    /// The id of the node whose log this is.
    pub(super) owner: u64,
    /// Batches begin at multiples of this number of bytes.
    pub(super) block: u64,
    pub(super) segment: u64,
    /// The size with which the segment was prepared. A large batch may have extended the file.
    pub(super) bytes: u64,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let numbers = [self.salt, self.owner, self.block, self.segment, self.bytes];
        put_numbers(&mut bytes, &numbers);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    /// Reads the header at the beginning of `file`; none if it is damaged.
    pub(super) fn decode(file: &[u8]) -> Option<Self> {
        let mut rest = Bytes::copy_from_slice(file.get(MAGIC.len()..)?.first_chunk::<40>()?);
        let [salt, owner, block, segment, bytes] = take_numbers(&mut rest)?;
        let header = Self {
            salt,
            owner,
            block,
            segment,
            bytes,
        };
        (block.is_power_of_two() && file.starts_with(&header.encode())).then_some(header)
    }

    /// The position of the first batch in a segment of this log.
    pub(super) fn first_batch(&self, segment: u64) -> Position {
        Position {
            segment,
            offset: self.block,
        }
    }

    /// Rounds `bytes` up to whole blocks.
    pub(super) fn padded(&self, bytes: usize) -> usize {
        bytes.next_multiple_of(self.block as usize)
    }

    /// The checksum of a record at `at`. `covered` is its length, kind and content.
    fn checksum(&self, at: Position, covered: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for number in [self.salt, at.segment, at.offset] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(covered);
        hasher.finalize()
    }
}

/// One change of the log.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Record {
    /// Begins a segment, and names the indexes of the entries that earlier segments hold.
    Begin(Range<u64>),
    Entry(Entry),
    Vote(Vote),
    TruncateFrom(u64),
    PurgeTo(LogId),
    Committed(LogId),
    Peer(NodeId, PeerPosition),
}

impl Record {
    /// Appends kind and content.
    fn put(&self, out: &mut Vec<u8>) {
        let mut put = |kind, numbers: &[u64]| {
            out.push(kind);
            put_numbers(out, numbers);
        };
        match self {
            Self::Begin(indexes) => put(BEGIN, &[indexes.start, indexes.end]),
            Self::Entry(Entry { log_id, payload }) => {
                put(ENTRY, &[term_of(log_id), log_id.index]);
                let membership = payload.membership.as_ref().map(convert::membership_out);
                put_optional(out, membership.map(|one| one.encode_to_vec()).as_deref());
                put_optional(out, payload.command.as_deref());
            }
            Self::Vote(vote) => {
                let vote = convert::vote_out(vote);
                put(VOTE, &[vote.term, vote.node, vote.committed.into()]);
            }
            Self::TruncateFrom(index) => put(TRUNCATE, &[*index]),
            Self::PurgeTo(id) => put(PURGE, &[term_of(id), id.index]),
            Self::Committed(id) => put(COMMITTED, &[term_of(id), id.index]),
            Self::Peer(node, PeerPosition { term, last }) => {
                put(PEER, &[node.0, *term, last.0, last.1]);
            }
        }
    }

    fn take(kind: u8, content: &mut Bytes) -> Option<Self> {
        let take_id = |content: &mut Bytes| take_numbers(content).map(|[t, i]| log_id(t, i));
        Some(match kind {
            BEGIN => take_numbers(content).map(|[start, end]| Self::Begin(start..end))?,
            ENTRY => {
                let log_id = take_id(content)?;
                let membership = take_optional(content)?.map(store::Membership::decode);
                let membership = membership.transpose().ok()?;
                let payload = Payload {
                    membership: membership.as_ref().map(convert::membership_in),
                    command: take_optional(content)?,
                };
                Self::Entry(Entry { log_id, payload })
            }
            VOTE => {
                let [term, node, committed] = take_numbers(content)?;
                Self::Vote(convert::vote_in(&store::Vote {
                    term,
                    node,
                    committed: committed != 0,
                }))
            }
            TRUNCATE => take_numbers(content).map(|[index]| Self::TruncateFrom(index))?,
            PURGE => Self::PurgeTo(take_id(content)?),
            COMMITTED => Self::Committed(take_id(content)?),
            PEER => {
                let [node, term, last_term, index] = take_numbers(content)?;
                let last = (last_term, index);
                Self::Peer(NodeId(node), PeerPosition { term, last })
            }
            _ => return None,
        })
    }

    /// Reads the record that `bytes` begin with, which were read at `at`; none if it is damaged.
    pub(super) fn decode(log: &Header, at: Position, bytes: &Bytes) -> Option<Self> {
        let (_, kind, mut content) = unframe(log, at, bytes)?;
        Self::take(kind, &mut content)
    }
}

/// The first record of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Opening {
    /// The end of the batch before this one. It was synced before this batch was written.
    pub(super) synced: Position,
    /// The bytes of the batch without its padding.
    pub(super) bytes: usize,
    /// A checksum over the checksums of the other records.
    digest: u64,
}

impl Opening {
    /// Reads the opening record that `bytes` begin with; none if there is no valid one.
    pub(super) fn decode(log: &Header, at: Position, bytes: &Bytes) -> Option<Self> {
        let (_, OPENING, mut content) = unframe(log, at, &slice(bytes, 0..OPENING_BYTES)?)? else {
            return None;
        };
        let [segment, offset, bytes, digest] = take_numbers(&mut content)?;
        Some(Self {
            synced: Position { segment, offset },
            bytes: usize::try_from(bytes).ok()?,
            digest,
        })
    }

    /// The records of the batch that `bytes` begin with; none unless all of them are valid.
    pub(super) fn records(
        &self,
        log: &Header,
        at: Position,
        bytes: &Bytes,
    ) -> Option<Vec<(Record, Extent)>> {
        let (mut records, mut digest) = (Vec::new(), crc32fast::Hasher::new());
        let mut next = OPENING_BYTES;
        while next < self.bytes {
            let at = at.plus(next);
            let (checksum, kind, mut content) = unframe(log, at, &slice(bytes, next..self.bytes)?)?;
            let bytes = FRAME_BYTES + content.len();
            digest.update(&checksum.to_le_bytes());
            records.push((Record::take(kind, &mut content)?, Extent { at, bytes }));
            next += bytes;
        }
        let is_whole = u64::from(digest.finalize()) == self.digest;
        is_whole.then_some(records)
    }
}

/// If `bytes` begin with a damaged batch that followed `synced`, the most entries that it had.
/// Either its opening record or the record behind that has to be valid.
pub(super) fn remains(log: &Header, at: Position, synced: Position, bytes: &Bytes) -> Option<u32> {
    let length = if let Some(opening) = Opening::decode(log, at, bytes) {
        (opening.synced == synced).then_some(opening.bytes)?
    } else {
        let end_of = |start: &usize| {
            let rest = (*start < bytes.len()).then(|| bytes.slice(*start..))?;
            Some(start + FRAME_BYTES + unframe(log, at.plus(*start), &rest)?.2.len())
        };
        std::iter::successors(end_of(&OPENING_BYTES), end_of).last()?
    };
    Some(
        u32::try_from(length.saturating_sub(OPENING_BYTES) / LEAST_ENTRY_BYTES).unwrap_or(u32::MAX),
    )
}

/// About the bytes of a batch of `records`.
pub(super) fn estimate(records: &[Record]) -> usize {
    let bytes = records.iter().map(|record| match record {
        Record::Entry(entry) => entry.payload.weight(),
        _ => OPENING_BYTES,
    });
    OPENING_BYTES + bytes.sum::<usize>()
}

/// The padded batch of `records` for the position `at`, and where each record is.
pub(super) fn encode_batch(
    log: &Header,
    at: Position,
    synced: Position,
    records: &[Record],
) -> (Vec<u8>, Vec<Extent>) {
    let mut batch = Vec::with_capacity(log.padded(estimate(records)));
    batch.resize(OPENING_BYTES, 0);
    let (mut extents, mut digest) = (Vec::new(), crc32fast::Hasher::new());
    for record in records {
        let (start, at) = (batch.len(), at.plus(batch.len()));
        digest.update(&frame(log, at, &mut batch, |out| record.put(out)));
        let bytes = batch.len() - start;
        extents.push(Extent { at, bytes });
    }
    let (bytes, digest) = (batch.len() as u64, digest.finalize().into());
    let mut opening = Vec::with_capacity(OPENING_BYTES);
    frame(log, at, &mut opening, |out| {
        out.push(OPENING);
        put_numbers(out, &[synced.segment, synced.offset, bytes, digest]);
    });
    batch[..OPENING_BYTES].copy_from_slice(&opening);
    batch.resize(log.padded(batch.len()), 0);
    (batch, extents)
}

/// Appends a record whose kind and content `put` writes. Returns its checksum.
fn frame(log: &Header, at: Position, out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) -> [u8; 4] {
    let start = out.len();
    out.put_u64(0);
    put(out);
    let record = &mut out[start..];
    let length = length_of(record.len() - FRAME_BYTES);
    record[4..8].copy_from_slice(&length.to_le_bytes());
    let checksum = log.checksum(at, &record[4..]).to_le_bytes();
    record[..4].copy_from_slice(&checksum);
    checksum
}

/// Checksum, kind and content of the record that `bytes` begin with, if it is valid at `at`.
fn unframe(log: &Header, at: Position, bytes: &Bytes) -> Option<(u32, u8, Bytes)> {
    let mut frame = bytes.get(..FRAME_BYTES)?;
    let (checksum, length, kind) = (frame.get_u32_le(), frame.get_u32_le(), frame.get_u8());
    let end = FRAME_BYTES.checked_add(length as usize)?;
    let is_valid = log.checksum(at, bytes.get(4..end)?) == checksum;
    is_valid.then(|| (checksum, kind, bytes.slice(FRAME_BYTES..end)))
}

fn slice(bytes: &Bytes, range: Range<usize>) -> Option<Bytes> {
    (range.end <= bytes.len()).then(|| bytes.slice(range))
}

fn length_of(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("an entry fits a message, which has a few MiB")
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
}

fn take_numbers<const N: usize>(content: &mut Bytes) -> Option<[u64; N]> {
    (content.len() >= N * 8).then(|| std::array::from_fn(|_| content.get_u64_le()))
}

/// Writes the length plus one and the bytes, or 0 for none.
fn put_optional(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    out.put_u32_le(bytes.map_or(0, |bytes| length_of(bytes.len() + 1)));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn take_optional(content: &mut Bytes) -> Option<Option<Bytes>> {
    match (content.try_get_u32_le().ok()? as usize).checked_sub(1) {
        None => Some(None),
        Some(length) => (length <= content.len()).then(|| Some(content.split_to(length))),
    }
}
