//! What a leader decides by its own clock takes effect only in an entry of its own term.
//!
//! The expiry and the checkpoint of a lease name the term of the leader that counted. A later
//! leader has given the lease its time again, and may have told a client so. The check does not
//! trust the command: it looks up the term of the entry in the node's durable log.

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Checks that commands that name a term are in entries of that term.
#[derive(Debug, Default)]
pub(super) struct OwnTerm;

impl Invariant for OwnTerm {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let (Event::LeaseCheckpointed { at, term, .. }
        | Event::LeaseRevoked {
            at,
            expired_in: Some(term),
            ..
        }) = *seen.event
        else {
            return Ok(());
        };
        // The ledger does not know the term of every entry, and a damaged log may hold any.
        match seen.ledger.standing(seen.host).reported_term(at) {
            Some(logged) if logged != term && !seen.ledger.is_excused(seen.host) => {
                let entry = (logged, at);
                Err(Violation::OtherTerm { term, entry })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{flushed, tell};
    use super::*;

    #[test]
    fn expiry_that_takes_effect_in_a_later_term_is_seen() {
        let expires_in = |term| {
            let revoked = Event::LeaseRevoked {
                at: 9,
                lease: 7,
                expired_in: Some(term),
            };
            tell(OwnTerm, 3, &[(1, flushed((3, 9))), (1, revoked)])
        };
        assert_eq!(expires_in(3), Ok(()));
        let entry = (3, 9);
        assert_eq!(expires_in(2), Err(Violation::OtherTerm { term: 2, entry }));
    }

    /// A node wrote the entries 50 to 55 of term 4, and lost its power before it reported them.
    #[test]
    fn entry_that_was_written_and_never_reported_has_no_known_term() {
        let opened = Event::LogOpened {
            node: 1,
            vote: None,
            last: Some((4, 55)),
        };
        let expires = |at, term| {
            let revoked = Event::LeaseRevoked {
                at,
                lease: 7,
                expired_in: Some(term),
            };
            let story = [(1, flushed((3, 49))), (1, opened.clone()), (1, revoked)];
            tell(OwnTerm, 3, &story)
        };
        assert_eq!(expires(53, 4), Ok(()));
        let entry = (4, 55);
        assert_eq!(expires(55, 3), Err(Violation::OtherTerm { term: 3, entry }));
    }
}
