//! Conversions between openraft's types and our protobuf, in which everything is stored and sent.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;

use super::log::segments::PeerPosition;
use super::types::{self, Entry, LogId, Membership, Payload, StoredMembership, Vote};
use crate::ids::NodeId;
use crate::proto::store;

/// The largest valid index or term. SQLite's integers end one above it, and openraft may add one.
pub const LAST_NUMBER: u64 = i64::MAX as u64 - 1;

/// A peer's term is rejected when it exceeds this node's term by more than this.
///
/// Each election takes the next term. A node that adopted a term near the maximum would spread it,
/// and no leader could be elected any more. At ten elections a second this bound is 13 years away.
const FURTHEST_TERM: u64 = 1 << 32;

/// The error for a message that decodes but makes no sense.
fn malformed(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("malformed message: {what}"),
    )
}

/// To the wire.
#[must_use]
pub fn log_id_out(id: &LogId) -> store::LogId {
    store::LogId {
        term: types::term_of(id),
        index: id.index,
    }
}

/// From the wire.
#[must_use]
pub fn log_id_in(id: &store::LogId) -> LogId {
    types::log_id(id.term, id.index)
}

/// From the wire. A peer that remembers nothing sends the lowest position.
///
/// # Errors
/// When the position is impossible: a number is too large, or the entry's term is above `term`.
pub fn position_in(term: u64, last: Option<store::LogId>) -> io::Result<PeerPosition> {
    let last = last.unwrap_or_default();
    if term.max(last.index) > LAST_NUMBER || last.term > term {
        return Err(malformed("a position that no node can have"));
    }
    let last = (last.term, last.index);
    Ok(PeerPosition { term, last })
}

/// The log id of a position, in its wire form.
#[must_use]
pub fn last_of(position: PeerPosition) -> store::LogId {
    let (term, index) = position.last;
    store::LogId { term, index }
}

/// To the wire.
#[must_use]
pub fn vote_out(vote: &Vote) -> store::Vote {
    store::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for.0,
        committed: vote.committed,
    }
}

/// From the wire.
#[must_use]
pub fn vote_in(vote: &store::Vote) -> Vote {
    let node = NodeId(vote.node);
    if vote.committed {
        Vote::new_committed(vote.term, node)
    } else {
        Vote::new(vote.term, node)
    }
}

/// The vote of another node, which must be present. `own` is the vote that this node holds.
///
/// # Errors
/// When it is missing, or its term is too large or too far beyond this node's own.
pub fn required_vote(vote: Option<&store::Vote>, own: Option<&Vote>) -> io::Result<Vote> {
    let vote = vote.ok_or_else(|| malformed("no vote"))?;
    // A node that has no term yet takes the cluster's.
    let furthest = own
        .map(|own| own.leader_id.term)
        .filter(|term| *term > 0)
        .map_or(LAST_NUMBER, |term| term.saturating_add(FURTHEST_TERM));
    if vote.term > furthest.min(LAST_NUMBER) {
        return Err(malformed("a term that no election can have reached"));
    }
    Ok(vote_in(vote))
}

/// Decodes the vote in a response to the node `me`. openraft adopts it if it is higher than its
/// own.
///
/// # Errors
/// As [`required_vote`], or when the vote names this node in a term that it has not reached. A
/// leader that adopted such a vote would take itself for a candidate and a leader at the same time.
pub fn vote_in_response(
    vote: Option<&store::Vote>,
    own: Option<&Vote>,
    me: NodeId,
) -> io::Result<Vote> {
    let vote = required_vote(vote, own)?;
    let latest = own.map_or(0, |own| own.leader_id.term);
    if vote.leader_id.voted_for == me && vote.leader_id.term > latest {
        return Err(malformed("a vote of this node that it has never cast"));
    }
    Ok(vote)
}

/// The vote by which `leader` leads.
///
/// # Errors
/// As [`required_vote`], or when the vote is not a committed vote for `leader`.
pub fn leaders_vote(
    vote: Option<&store::Vote>,
    own: Option<&Vote>,
    leader: NodeId,
) -> io::Result<Vote> {
    let vote = required_vote(vote, own)?;
    if !vote.committed || vote.leader_id.voted_for != leader {
        return Err(malformed("not the vote of a leader that sends this"));
    }
    Ok(vote)
}

/// The vote that `candidate` asks for.
///
/// # Errors
/// As [`required_vote`], or when the vote is for another node or claims to be committed. A node
/// that adopts a committed vote follows the node that it names.
pub fn candidates_vote(
    vote: Option<&store::Vote>,
    own: Option<&Vote>,
    candidate: NodeId,
) -> io::Result<Vote> {
    let vote = required_vote(vote, own)?;
    if vote.committed || vote.leader_id.voted_for != candidate {
        return Err(malformed("not the vote of a candidate that sends this"));
    }
    Ok(vote)
}

/// A log id of another node, which may be written to the disk here.
///
/// # Errors
/// When a number is too large.
pub fn numbered(id: Option<&store::LogId>) -> io::Result<Option<LogId>> {
    match id {
        Some(id) if id.term.max(id.index) > LAST_NUMBER => {
            Err(malformed("a log id with a number that is too large"))
        }
        id => Ok(id.map(log_id_in)),
    }
}

/// To the wire.
#[must_use]
pub fn membership_out(membership: &Membership) -> store::Membership {
    let voters = membership.get_joint_config().iter();
    store::Membership {
        voters: voters
            .map(|set| store::NodeSet {
                nodes: set.iter().map(|node| node.0).collect(),
            })
            .collect(),
        standbys: membership.learner_ids().map(|node| node.0).collect(),
    }
}

/// From the wire.
#[must_use]
pub fn membership_in(membership: &store::Membership) -> Membership {
    let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let voters = membership
        .voters
        .iter()
        .map(|voters| set(&voters.nodes))
        .collect();
    types::membership(voters, set(&membership.standbys))
}

/// From the form in which the state keeps it.
#[must_use]
pub fn stored_membership_in(
    stored: Option<&(store::LogId, store::Membership)>,
) -> StoredMembership {
    match stored {
        Some((id, membership)) => {
            StoredMembership::new(Some(log_id_in(id)), membership_in(membership))
        }
        None => StoredMembership::default(),
    }
}

/// To the wire.
#[must_use]
pub fn entry_out(entry: &Entry) -> store::Entry {
    store::Entry {
        id: Some(log_id_out(&entry.log_id)),
        command: entry.payload.command.clone(),
        membership: entry.payload.membership.as_ref().map(membership_out),
    }
}

/// Copies a command into memory of its own. prost returns a slice of the whole message. An entry of
/// a few hundred bytes in the log's memory would otherwise keep a buffer of 8,000 bytes alive.
#[must_use]
pub fn command_in(slice: &Bytes) -> Bytes {
    Bytes::copy_from_slice(slice)
}

/// From the wire.
///
/// # Errors
/// When it has no id.
pub fn entry_in(entry: &store::Entry) -> io::Result<Entry> {
    let id = entry
        .id
        .ok_or_else(|| malformed("an entry without an id"))?;
    let payload = Payload {
        command: entry.command.as_ref().map(command_in),
        membership: entry.membership.as_ref().map(membership_in),
    };
    Ok(Entry {
        log_id: log_id_in(&id),
        payload,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    #[test]
    fn an_entry_does_not_keep_the_message_that_it_came_in() {
        let entry = store::Entry {
            id: Some(store::LogId { term: 1, index: 7 }),
            command: Some(Bytes::from_static(b"a command")),
            membership: None,
        };
        let message = Bytes::from(entry.encode_to_vec());
        let decoded = store::Entry::decode(message.clone()).unwrap();
        let kept = entry_in(&decoded).unwrap();
        drop(decoded);
        assert_eq!(kept.payload.command.as_deref(), Some(&b"a command"[..]));
        assert!(message.is_unique(), "the entry still points into it");
    }

    fn sample() -> Entry {
        let voters = vec![
            BTreeSet::from([NodeId(1), NodeId(2)]),
            BTreeSet::from([NodeId(2), NodeId(0xdead_beef)]),
        ];
        Entry {
            log_id: types::log_id(3, 70_000),
            payload: Payload {
                command: Some(Bytes::from_static(b"command")),
                membership: Some(types::membership(voters, BTreeSet::from([NodeId(9)]))),
            },
        }
    }

    #[test]
    fn entry_survives_the_wire() {
        for payload in [
            sample().payload,
            Payload::default(),
            Payload {
                command: Some(Bytes::new()),
                membership: None,
            },
        ] {
            let entry = Entry {
                payload,
                ..sample()
            };
            let bytes = entry_out(&entry).encode_to_vec();
            assert_eq!(
                entry_in(&store::Entry::decode(&bytes[..]).unwrap()).unwrap(),
                entry
            );
        }
    }

    /// Old disks must stay readable for ever. A change of these bytes is a change of the format.
    #[test]
    fn stored_bytes_are_golden() {
        let hex = |bytes: Vec<u8>| {
            bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        insta::assert_snapshot!(hex(entry_out(&sample()).encode_to_vec()), @"0a06080310f0a2041207636f6d6d616e641a130a040a0201020a080a0602effdb6f50d120109");
        insta::assert_snapshot!(hex(vote_out(&Vote::new_committed(7, NodeId(5))).encode_to_vec()), @"080710051801");
        insta::assert_snapshot!(hex(log_id_out(&types::log_id(2, 300)).encode_to_vec()), @"080210ac02");
    }

    #[test]
    fn term_that_no_election_can_have_reached_is_refused() {
        let taken = |own: Option<u64>, term| {
            let own = own.map(|term| Vote::new(term, NodeId(1)));
            let vote = store::Vote {
                term,
                ..store::Vote::default()
            };
            required_vote(Some(&vote), own.as_ref()).is_ok()
        };
        assert!(taken(Some(7), 0) && taken(Some(7), 7 + FURTHEST_TERM));
        assert!(!taken(Some(7), 8 + FURTHEST_TERM) && !taken(Some(7), LAST_NUMBER));
        assert!(taken(None, LAST_NUMBER) && !taken(None, LAST_NUMBER + 1));
        assert!(taken(Some(LAST_NUMBER), LAST_NUMBER) && !taken(Some(LAST_NUMBER), u64::MAX));
        assert!(taken(Some(0), 9 + FURTHEST_TERM), "it has no term yet");
    }

    #[test]
    fn response_cannot_tell_a_node_of_its_own_votes() {
        let own = Vote::new_committed(3, NodeId(1));
        let taken = |term, node| {
            let vote = store::Vote {
                term,
                node,
                committed: false,
            };
            vote_in_response(Some(&vote), Some(&own), NodeId(1)).is_ok()
        };
        assert!(taken(3, 1) && taken(2, 1) && taken(9, 2));
        assert!(!taken(4, 1));
    }

    #[test]
    fn candidate_asks_for_itself_and_claims_nothing() {
        let taken = |node, committed| {
            let vote = store::Vote {
                term: 5,
                node,
                committed,
            };
            candidates_vote(Some(&vote), None, NodeId(1)).is_ok()
        };
        assert!(taken(1, false));
        assert!(!taken(2, false) && !taken(1, true));
    }

    #[test]
    fn position_that_no_node_can_have_is_refused() {
        let taken = |term, (last, index)| {
            let last = store::LogId { term: last, index };
            position_in(term, Some(last)).is_ok()
        };
        assert!(taken(5, (5, 9)) && taken(5, (0, 0)) && taken(LAST_NUMBER, (1, LAST_NUMBER)));
        assert!(!taken(5, (6, 9)));
        assert!(!taken(u64::MAX, (1, 9)) && !taken(5, (5, u64::MAX)));
    }

    #[test]
    fn entry_without_id_is_refused() {
        assert!(entry_in(&store::Entry::default()).is_err());
    }
}
