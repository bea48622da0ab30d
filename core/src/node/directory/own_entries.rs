//! Writes log entries without Raft, for a node that is the only member of its cluster.

use std::collections::BTreeSet;

use prost::Message as _;

use crate::ids::NodeId;
use crate::proto::store::command::Body;
use crate::proto::store::{self, Caller, Command};
use crate::raft::convert;
use crate::raft::journal::{Journal, Piggyback, Step};
use crate::raft::stores::StartError;
use crate::raft::types::{self, Entry, Payload, Vote};
use crate::state::{Durability, ROOT, Rejection, Response, State, StateError, command};
use crate::storage::sqlite::{DatabaseError, Databases, OpenMode};

/// Why the entries were not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OwnEntryError {
    /// The log or the state cannot be written.
    #[error(transparent)]
    Stores(#[from] StartError),
    /// The state rejected a command.
    #[error("the state refused: {0}")]
    Refused(Rejection),
}

impl From<StateError> for OwnEntryError {
    fn from(error: StateError) -> Self {
        Self::Stores(error.into())
    }
}

impl From<DatabaseError> for OwnEntryError {
    fn from(error: DatabaseError) -> Self {
        Self::Stores(error.into())
    }
}

/// Writes the commands behind the last applied entry, in a term of their own, and applies them. The
/// first one also makes `me` the only voter.
pub(crate) fn write(
    place: &Databases,
    log: OpenMode,
    state: &mut State,
    me: NodeId,
    commands: Vec<Body>,
) -> Result<(), OwnEntryError> {
    let (mut journal, contents) = Journal::open(place, log)?;
    let applied = state.applied().log_id;
    let last = applied.unwrap_or_default();
    let voted = contents.vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.term) + 1;
    let mut steps = Vec::new();
    if contents.last.as_ref().map(convert::log_id_out) != applied {
        // A snapshot was installed, and the log was not cut before the node ended. No follower may
        // be sent the entries that the snapshot replaces.
        steps.push(Step::TruncateFrom(last.index + 1));
        steps.push(Step::PurgeTo(types::log_id(last.term, last.index)));
    }
    let membership = types::membership(vec![BTreeSet::from([me])], BTreeSet::new());
    // Nobody else can have given these commands, so they need no password.
    let root = Caller {
        user: ROOT.to_owned(),
        revision: 0,
    };
    let mut entries = Vec::new();
    let mut batch = state.begin()?;
    for (index, body) in (last.index + 1..).zip(commands) {
        let command = Command {
            caller: Some(root.clone()),
            ..command(body)
        };
        let membership = entries.is_empty().then(|| membership.clone());
        let id = store::LogId { term, index };
        let stored = membership.as_ref().map(convert::membership_out);
        match batch.apply(id, Some(&command), stored.as_ref())? {
            Response::Rejected(rejection) => return Err(OwnEntryError::Refused(rejection)),
            _ => entries.push(Entry {
                log_id: types::log_id(term, index),
                payload: Payload {
                    command: Some(command.encode_to_vec().into()),
                    membership,
                },
            }),
        }
    }
    steps.push(Step::Vote(Vote::new_committed(term, me)));
    steps.push(Step::Append(entries));
    // The log first: a node does not start on a state that is ahead of its log.
    journal.write(&steps, &Piggyback::default())?;
    batch.commit(Durability::Lazy)?;
    state.make_durable()?;
    Ok(())
}
