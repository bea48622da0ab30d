//! Checks of what peers send, before openraft sees it.
//!
//! openraft assumes that a message makes sense, and panics or writes nonsense if it does not. A
//! peer is authenticated, but may be broken or hostile.

use std::io;

use openraft::raft::{AppendEntriesRequest, VoteRequest};

use crate::ids::NodeId;
use crate::proto::peer;
use crate::raft::convert::{self, LAST_NUMBER};
use crate::raft::types::{Entry, LogId, Types, Vote, term_of};

/// An append from the wire. `own` is the vote that this node holds.
///
/// # Errors
/// When something is missing, a number is larger than the log can store, or entries do not follow
/// one another.
pub(super) fn append_in(
    leader: NodeId,
    message: &peer::AppendRequest,
    own: Option<&Vote>,
) -> io::Result<AppendEntriesRequest<Types>> {
    let entries = message.entries.iter().map(convert::entry_in);
    let append = AppendEntriesRequest::<Types> {
        vote: convert::leaders_vote(message.vote.as_ref(), own, leader)?,
        prev_log_id: message.previous.as_ref().map(convert::log_id_in),
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: message.committed.as_ref().map(convert::log_id_in),
    };
    // This id is written to the disk as the position of the leader.
    convert::numbered(message.durable.as_ref())?;
    let term = append.vote.leader_id.term;
    check_led(term, append.leader_commit)?;
    check_follow(term, append.prev_log_id, &append.entries)?;
    Ok(append)
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Checks that `id` is not of a later term than the leader that sends it.
///
/// # Errors
/// When it is of a later term.
pub(super) fn check_led(term: u64, id: Option<LogId>) -> io::Result<()> {
    match id {
        Some(id) if term_of(&id) > term => Err(invalid(format!(
            "an entry of term {} is not the leader's of term {term}",
            term_of(&id)
        ))),
        _ => Ok(()),
    }
}

/// The ids of the leader's own log that an append names.
pub(super) fn named_ids(message: &peer::AppendRequest) -> impl Iterator<Item = LogId> {
    let entries = message.entries.iter().map(|entry| entry.id);
    let ids = entries.chain([message.previous, message.committed, message.durable]);
    ids.flatten().map(|id| convert::log_id_in(&id))
}

/// Checks that the entries from the leader of `term` follow `previous` without a gap. A log with a
/// hole, or with an index beyond SQLite's integers, could not be read again.
///
/// # Errors
/// Says what is wrong with the first entry that does not follow.
fn check_follow(term: u64, previous: Option<LogId>, entries: &[Entry]) -> io::Result<()> {
    let place = |id: &LogId| (term_of(id), id.index);
    // The log begins with entry 0.
    let mut before = previous.as_ref().map(place);
    let refuse = |what: String| Err(invalid(what));
    if let Some((last_term, index)) = before
        && (index > LAST_NUMBER || last_term > term)
    {
        return refuse(format!("no entry is behind {index} of term {last_term}"));
    }
    for entry in entries {
        let (its_term, index) = place(&entry.log_id);
        let (least_term, expected) = before.map_or((0, 0), |(term, index)| (term, index + 1));
        if index != expected || index > LAST_NUMBER {
            return refuse(format!("entry {index} came where {expected} was expected"));
        }
        if its_term < least_term || its_term > term {
            return refuse(format!(
                "entry {index} is of term {its_term}, behind one of {least_term}, in term {term}"
            ));
        }
        before = Some((its_term, index));
    }
    Ok(())
}

/// A request for a vote from the wire. `own` is the vote that this node holds.
///
/// # Errors
/// When something is missing, a number is too large, or the vote is not for the candidate itself.
pub(super) fn vote_in(
    candidate: NodeId,
    message: &peer::VoteRequest,
    own: Option<&Vote>,
) -> io::Result<VoteRequest<Types>> {
    Ok(VoteRequest {
        vote: convert::candidates_vote(message.vote.as_ref(), own, candidate)?,
        last_log_id: convert::numbered(message.last.as_ref())?,
        leadership_transfer: message.leadership_transfer,
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::Config;
    use prost::Message as _;

    use super::*;
    use crate::proto::store;
    use crate::raft::types;

    /// Whether a node accepts entries of these terms and indexes after `previous` from the leader
    /// of term 5.
    fn are_taken(previous: Option<(u64, u64)>, entries: &[(u64, u64)]) -> bool {
        let id = |(term, index)| store::LogId { term, index };
        let message = peer::AppendRequest {
            vote: Some(store::Vote {
                term: 5,
                node: 1,
                committed: true,
            }),
            previous: previous.map(id),
            entries: entries
                .iter()
                .map(|at| store::Entry {
                    id: Some(id(*at)),
                    ..store::Entry::default()
                })
                .collect(),
            ..peer::AppendRequest::default()
        };
        let append = append_in(NodeId(1), &message, None);
        if let Ok(append) = &append {
            assert_eq!(append.entries.len(), entries.len());
        }
        append.is_ok()
    }

    #[test]
    fn entries_that_do_not_follow_one_another_are_refused() {
        let end = LAST_NUMBER;
        assert!(are_taken(None, &[]));
        assert!(are_taken(None, &[(0, 0), (1, 1), (5, 2)]));
        assert!(are_taken(Some((3, 7)), &[]));
        assert!(are_taken(Some((3, 7)), &[(3, 8), (5, 9)]));
        assert!(are_taken(Some((5, end - 1)), &[(5, end)]));
        assert!(are_taken(Some((5, end)), &[]));
        let refused: [(_, &[(u64, u64)]); 12] = [
            // Holes, and entries that are there already.
            (None, &[(1, 1)]),
            (Some((3, 7)), &[(3, 9)]),
            (Some((3, 7)), &[(3, 7)]),
            (Some((3, 7)), &[(3, 8), (3, 10)]),
            (Some((3, 7)), &[(3, 8), (3, 8)]),
            // Terms that fall, or have not begun.
            (Some((3, 7)), &[(2, 8)]),
            (Some((3, 7)), &[(4, 8), (3, 9)]),
            (Some((3, 7)), &[(6, 8)]),
            (Some((6, 7)), &[]),
            // Numbers under which nothing can be stored.
            (Some((5, end)), &[(5, end + 1)]),
            (Some((5, u64::MAX)), &[(5, 0)]),
            (Some((5, u64::MAX)), &[]),
        ];
        for (previous, entries) in refused {
            assert!(!are_taken(previous, entries), "{previous:?} {entries:?}");
        }
    }

    #[test]
    fn message_that_no_leader_of_its_term_can_send_is_refused() {
        let id = |term, index| Some(types::log_id(term, index));
        assert!(check_led(5, None).is_ok() && check_led(5, id(5, 9)).is_ok());
        assert!(check_led(5, id(6, 9)).is_err());
        let vote = |term, node, committed| store::Vote {
            term,
            node,
            committed,
        };
        let leads = |vote: store::Vote| convert::leaders_vote(Some(&vote), None, NodeId(1)).is_ok();
        assert!(leads(vote(5, 1, true)));
        assert!(!leads(vote(5, 2, true)) && !leads(vote(5, 1, false)));
        assert!(convert::leaders_vote(None, None, NodeId(1)).is_err());
    }

    #[test]
    fn numbers_that_the_log_cannot_store_are_refused() {
        let taken = |term, durable: (u64, u64)| {
            let message = peer::AppendRequest {
                vote: Some(store::Vote {
                    term,
                    node: 1,
                    committed: true,
                }),
                durable: Some(store::LogId {
                    term: durable.0,
                    index: durable.1,
                }),
                ..peer::AppendRequest::default()
            };
            append_in(NodeId(1), &message, None).is_ok()
        };
        assert!(taken(5, (5, LAST_NUMBER)) && taken(LAST_NUMBER, (5, 7)));
        assert!(!taken(LAST_NUMBER + 1, (5, 7)));
        assert!(!taken(5, (LAST_NUMBER + 1, 7)));
        assert!(!taken(5, (5, LAST_NUMBER + 1)));

        let asked = |term, last: (u64, u64)| {
            let message = peer::VoteRequest {
                vote: Some(store::Vote {
                    term,
                    node: 1,
                    committed: false,
                }),
                last: Some(store::LogId {
                    term: last.0,
                    index: last.1,
                }),
                ..peer::VoteRequest::default()
            };
            vote_in(NodeId(1), &message, None).is_ok()
        };
        assert!(asked(LAST_NUMBER, (5, LAST_NUMBER)));
        assert!(!asked(LAST_NUMBER + 1, (5, 7)));
        assert!(!asked(6, (5, LAST_NUMBER + 1)));
    }

    fn number() -> impl Strategy<Value = u64> {
        let ends = vec![LAST_NUMBER - 1, LAST_NUMBER, LAST_NUMBER + 1, u64::MAX];
        prop_oneof![6 => 0..9_u64, 1 => select(ends)]
    }

    fn id() -> impl Strategy<Value = store::LogId> {
        (number(), number()).prop_map(|(term, index)| store::LogId { term, index })
    }

    /// An append that is almost valid: its entries mostly follow one another.
    fn append() -> impl Strategy<Value = peer::AppendRequest> {
        let vote = (number(), 0..3_u64, any::<bool>());
        let vote = vote.prop_map(|(term, node, committed)| store::Vote {
            term,
            node,
            committed,
        });
        let sets = vec(vec(number(), 0..4), 0..3);
        let membership =
            (sets, vec(number(), 0..3)).prop_map(|(sets, standbys)| store::Membership {
                voters: sets
                    .into_iter()
                    .map(|nodes| store::NodeSet { nodes })
                    .collect(),
                standbys,
            });
        let follows = prop_oneof![8 => Just(None), 1 => id().prop_map(Some)];
        let entry = (
            follows,
            option::of(vec(any::<u8>(), 0..9)),
            option::of(membership),
        );
        let ids = (option::of(id()), option::of(id()), option::of(id()));
        (option::of(vote), ids, vec(entry, 0..5)).prop_map(|(vote, ids, entries)| {
            let (previous, committed, durable) = ids;
            let first = previous.map_or(0, |id| id.index.wrapping_add(1));
            let term = previous.map_or(0, |id| id.term);
            let entry =
                |(number, (id, command, membership)): (u64, (Option<_>, Option<Vec<u8>>, _))| {
                    let next = store::LogId {
                        term,
                        index: first.wrapping_add(number),
                    };
                    store::Entry {
                        id: Some(id.unwrap_or(next)),
                        command: command.map(Into::into),
                        membership,
                    }
                };
            peer::AppendRequest {
                acknowledged: None,
                route: None,
                vote,
                previous,
                entries: (0..).zip(entries).map(entry).collect(),
                committed,
                durable,
                heartbeat_micros: 0,
                digest: None,
                quorum_missed_micros: 0,
            }
        })
    }

    proptest! {
        #![proptest_config(Config { cases: 4000, failure_persistence: None, ..Config::default() })]

        #[test]
        fn whatever_a_peer_sends_is_refused_or_makes_sense(
            message in append(),
            changes in vec((any::<Index>(), any::<u8>()), 0..3),
        ) {
            let mut bytes = message.encode_to_vec();
            for (place, value) in changes {
                if !bytes.is_empty() {
                    let place = place.index(bytes.len());
                    bytes[place] = value;
                }
            }
            let Ok(message) = peer::AppendRequest::decode(bytes.as_slice()) else {
                return Ok(());
            };
            if let Ok(append) = append_in(NodeId(1), &message, None) {
                let term = append.vote.leader_id.term;
                prop_assert!(term <= LAST_NUMBER && append.vote.leader_id.voted_for == NodeId(1));
                let mut before = append.prev_log_id;
                for entry in &append.entries {
                    let id = entry.log_id;
                    prop_assert!(before.is_none_or(|before| before.index + 1 == id.index));
                    prop_assert!(before.is_some() || id.index == 0);
                    prop_assert!(id.index <= LAST_NUMBER && term_of(&id) <= term);
                    prop_assert!(before.is_none_or(|before| term_of(&before) <= term_of(&id)));
                    before = Some(id);
                }
            }
            // The same numbers, as others would send them.
            let vote = peer::VoteRequest { route: None, vote: message.vote, last: message.previous, leadership_transfer: false };
            if let Ok(vote) = vote_in(NodeId(1), &vote, None) {
                prop_assert!(vote.last_log_id.is_none_or(|last| last.index <= LAST_NUMBER));
            }
            let stored = message.previous.zip(message.entries.into_iter().find_map(|entry| entry.membership));
            let _ = convert::stored_membership_in(stored.as_ref());
        }
    }
}
