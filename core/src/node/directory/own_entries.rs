//! Writes a new log without Raft, for a node that is the only member of its cluster.

use std::collections::BTreeSet;

use prost::Message as _;

use crate::ids::NodeId;
use crate::node::error::NodeError;
use crate::proto::store::command::Body;
use crate::proto::store::{self, Caller, Command};
use crate::raft::convert;
use crate::raft::log::segments::{Piggyback, SegmentLog, Step};
use crate::raft::types::{self, Entry, Payload, Vote};
use crate::runtime;
use crate::state::{Durability, ROOT, Response, State, command};
use crate::storage::sqlite::{Databases, OpenMode};

/// Writes the entry with which Raft begins a log. It makes `me` the only voter.
pub(super) fn write_first(databases: &Databases, me: NodeId) -> Result<(), NodeError> {
    let first = Entry {
        log_id: types::log_id(0, 0),
        payload: Payload {
            command: None,
            membership: Some(types::membership(vec![[me].into()], BTreeSet::new())),
        },
    };
    write_log(databases, me, &[Step::Append(vec![first])])
}

/// Applies `commands` to `state` in a new term, and writes a log that holds only them. The first
/// entry also makes `me` the only voter. The earlier entries count as purged, so a node that joins
/// gets a snapshot.
pub(super) fn write(
    databases: &Databases,
    state: &mut State,
    me: NodeId,
    commands: Vec<Body>,
) -> Result<(), NodeError> {
    let last = state.applied().log_id.unwrap_or_default();
    let term = last.term + 1;
    let membership = types::membership(vec![[me].into()], BTreeSet::new());
    // Only the owner of the directory can give these commands, so they need no password.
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
        if let Response::Rejected(why) = batch.apply(id, Some(&command), stored.as_ref())? {
            return Err(NodeError::Rejected(why.to_string()));
        }
        entries.push(Entry {
            log_id: types::log_id(term, index),
            payload: Payload {
                command: Some(command.encode_to_vec().into()),
                membership,
            },
        });
    }
    batch.commit(Durability::Lazy)?;
    state.make_durable()?;
    let steps = [
        Step::PurgeTo(types::log_id(last.term, last.index)),
        Step::Vote(Vote::new_committed(term, me)),
        Step::Append(entries),
    ];
    write_log(databases, me, &steps)
}

fn write_log(databases: &Databases, me: NodeId, steps: &[Step]) -> Result<(), NodeError> {
    let (mut segment_log, _) =
        SegmentLog::open(runtime::disk(), databases, OpenMode::CreateIfMissing, me)?;
    segment_log.write(steps, &Piggyback::default())?;
    // Damage in the last batch would pass as a torn write, and no peer knows these entries.
    segment_log.write(&[], &Piggyback::default())?;
    Ok(())
}
