//! A member's part in a round: the leader's request, the view at its index, and the outcome.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::proto::peer::digest_report::Outcome;
use crate::proto::peer::{DigestReport, DigestRequest, Nothing, StateDigest};
use crate::state::{Digester, State, StateError};

/// The term of a leader, and the number of its round.
pub(super) type Round = (u64, u64);

/// The newest round of one Raft instance. Clones share it, and may keep the state open.
#[derive(Clone, Default)]
pub(in crate::raft) struct OwnDigest(Arc<Mutex<Assignment>>);

#[derive(Default)]
struct Assignment {
    round: Round,
    index: u64,
    stage: Stage,
    /// The digest of a majority of the voters.
    agreed: Option<StateDigest>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Unasked,
    /// The state has not reached the index.
    Waiting,
    Opened(Box<Result<Digester, StateError>>),
    Reading,
    Done(Outcome),
}

impl OwnDigest {
    /// Takes the request of the leader of `term`, before the entries that came with it are applied.
    pub(in crate::raft) fn follow(&self, term: u64, request: &DigestRequest) {
        let (mut own, round) = (self.0.lock(), (term, request.round));
        // A heartbeat and an append may overtake each other.
        if own.round < round {
            *own = Assignment {
                round,
                index: request.index,
                stage: Stage::Waiting,
                agreed: None,
            };
        }
    }

    /// Responds to that request, after Raft has accepted its sender as the leader.
    pub(in crate::raft) fn respond(
        &self,
        term: u64,
        request: &DigestRequest,
        is_copy: bool,
    ) -> Option<DigestReport> {
        let mut own = self.0.lock();
        if own.round != (term, request.round) {
            return None;
        }
        own.agreed = request.agreed;
        let outcome = match own.stage {
            Stage::Done(outcome) => Some(outcome),
            _ => None,
        };
        Some(DigestReport {
            round: request.round,
            outcome,
            is_copy,
        })
    }

    /// The index after which applying has to pause for [`Self::open_view`].
    pub(in crate::raft) fn awaited(&self) -> Option<u64> {
        let own = self.0.lock();
        matches!(own.stage, Stage::Waiting).then_some(own.index)
    }

    /// Opens a view of `state` if it is at the awaited index.
    pub(in crate::raft) fn open_view(&self, state: &mut State) {
        let round = self.round();
        let Some(index) = self.awaited() else { return };
        // Appends need the lock, so it is not held while the disk works.
        let stage = match state.applied().log_id {
            Some(id) if id.index == index => Stage::Opened(Box::new(
                state
                    .commit_held()
                    .and_then(|()| state.snapshots().digester()),
            )),
            Some(id) if id.index > index => Stage::Done(Outcome::Missed(Nothing {})),
            _ => return,
        };
        self.advance(round, stage);
    }

    /// Takes the view, with its round and its index.
    pub(super) fn take_view(&self) -> Option<(Round, u64, Result<Digester, StateError>)> {
        let mut own = self.0.lock();
        match std::mem::replace(&mut own.stage, Stage::Reading) {
            Stage::Opened(view) => Some((own.round, own.index, *view)),
            other => {
                own.stage = other;
                None
            }
        }
    }

    /// Whether the view of `round` was taken here, and its outcome is still wanted.
    pub(super) fn is_reading(&self, round: Round) -> bool {
        let own = self.0.lock();
        own.round == round && matches!(own.stage, Stage::Reading)
    }

    pub(super) fn finish(&self, round: Round, outcome: Outcome) {
        self.advance(round, Stage::Done(outcome));
    }

    /// The index of the round and whether this member agrees with the majority, if that is known.
    pub(super) fn agreement(&self) -> Option<(u64, bool)> {
        let own = self.0.lock();
        let Stage::Done(Outcome::Digest(digest)) = own.stage else {
            return None;
        };
        let agreed = own.agreed.filter(|agreed| agreed.format == digest.format)?;
        Some((own.index, agreed == digest))
    }

    fn round(&self) -> Round {
        self.0.lock().round
    }

    fn advance(&self, round: Round, stage: Stage) {
        let mut own = self.0.lock();
        if own.round == round {
            own.stage = stage;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_of_another_round_term_or_format_is_ignored() {
        let request = |round, format| DigestRequest {
            round,
            index: 9,
            agreed: Some(StateDigest { format, hash: 1 }),
        };
        let own = OwnDigest::default();
        own.follow(5, &request(2, 0));
        own.finish((5, 2), Outcome::Digest(StateDigest::default()));
        assert_eq!(own.agreement(), None, "Raft has not accepted the sender");
        for (term, round, format, expected) in [
            (4, 2, 0, None),
            (5, 1, 0, None),
            (5, 2, 1, None),
            (5, 2, 0, Some((9, false))),
            (6, 2, 0, None),
        ] {
            own.follow(term, &request(round, format));
            own.respond(term, &request(round, format), false);
            assert_eq!(own.agreement(), expected);
        }
    }
}
