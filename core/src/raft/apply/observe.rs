//! Events that tell a simulator what was applied. In production nothing here does anything.
//!
//! Replicas are compared while they run: each digests its whole state after the same entries. A
//! batch that contains such an entry ends with it. A digest reads everything, so these entries lie
//! further apart as the log grows.

use std::time::Duration;

use crate::event::{Event, SqlVersion};
use crate::proto::store::command::Body;
use crate::proto::store::sql_command::Action;
use crate::proto::store::{Command, LeaseTimeLeft, LogId, Membership};
use crate::runtime;
use crate::state::{Batch, Response, State, StateError, SystemResponse};

/// The least number of entries between two digests.
const LEAST_STEP: u64 = 64;

/// Whether states are compared after this entry.
pub(super) fn is_compared(index: u64) -> bool {
    let step = (index / 4).next_power_of_two().max(LEAST_STEP);
    index > 0 && index.is_multiple_of(step)
}

/// The events of one entry: changes of the cluster itself, and of leases.
pub(super) fn of_entry(
    id: LogId,
    command: Option<&Command>,
    membership: Option<&Membership>,
    response: &Response,
) -> Vec<Event> {
    let configured = membership.map(|membership| Event::Configured {
        at: (id.term, id.index),
        voters: membership
            .voters
            .iter()
            .map(|set| set.nodes.clone())
            .collect(),
        standbys: membership.standbys.clone(),
    });
    let body = command.and_then(|command| command.body.as_ref());
    let token = match (body, response) {
        (Some(Body::TokenAdd(add)), Response::System(SystemResponse::Done)) => {
            add.token.as_ref().map(|token| Event::TokenIssued {
                token: beginning(&token.id),
                uses: token.uses_left,
            })
        }
        // A node that was admitted before gets the same response again, and uses up no token.
        (Some(Body::MemberAdmit(admit)), Response::System(SystemResponse::Admitted(member)))
            if member.admitted_index == id.index =>
        {
            Some(Event::TokenUsed {
                token: beginning(&admit.token_id),
                node: member.id,
            })
        }
        _ => None,
    };
    let leases = match (body, response) {
        (Some(Body::LeaseGrant(grant)), Response::LeaseGrant(_)) => vec![Event::LeaseGranted {
            at: id.index,
            lease: grant.id,
            ttl: Duration::from_secs(grant.ttl_seconds.unsigned_abs()),
        }],
        (Some(Body::LeaseRevoke(revoke)), Response::LeaseRevoke(_)) => vec![Event::LeaseRevoked {
            at: id.index,
            lease: revoke.id,
            expired_in: Some(revoke.expired_in_term).filter(|term| *term != 0),
        }],
        (Some(Body::LeaseCheckpoint(checkpoint)), Response::System(_)) => {
            let event = |lease: &LeaseTimeLeft| Event::LeaseCheckpointed {
                at: id.index,
                lease: lease.id,
                term: checkpoint.counted_in_term,
                remaining: Some(Duration::from_secs(lease.seconds.unsigned_abs()))
                    .filter(|remaining| !remaining.is_zero()),
            };
            checkpoint.leases.iter().map(event).collect()
        }
        _ => Vec::new(),
    };
    configured.into_iter().chain(token).chain(leases).collect()
}

/// The event of an entry that skips revisions.
pub(super) fn of_skip(batch: &Batch<'_>, command: Option<&Command>) -> Option<Event> {
    let Body::SkipRevisions(skip) = command?.body.as_ref()? else {
        return None;
    };
    let last = batch.revision().0;
    Some(Event::RevisionsSkipped {
        first: last + 1 - i64::from(skip.count),
        last,
    })
}

/// The database that an SQL command names, as the batch has it now. `None` for other commands, and
/// without a simulator.
pub(super) fn sql_version(
    batch: &Batch<'_>,
    command: Option<&Command>,
) -> Result<Option<SqlVersion>, StateError> {
    let found = match command.and_then(|command| command.body.as_ref()) {
        Some(Body::Sql(sql)) if runtime::is_observed() => batch.sql_database(&sql.database)?,
        _ => None,
    };
    Ok(found.map(|found| SqlVersion {
        database: found.id,
        version: found.version,
        pages: found.pages,
    }))
}

/// The event of an entry that changes pages of an SQL database.
pub(super) fn of_sql(
    id: LogId,
    command: Option<&Command>,
    response: &Response,
    (before, after): (SqlVersion, SqlVersion),
) -> Option<Event> {
    let Body::Sql(sql) = command?.body.as_ref()? else {
        return None;
    };
    let Action::Change(change) = sql.action.as_ref()? else {
        return None;
    };
    Some(Event::SqlChanged {
        at: (id.term, id.index),
        change: change.id,
        named: SqlVersion {
            database: change.database_id,
            version: change.base,
            pages: change.pages,
        },
        part: change.part,
        is_last: !change.more,
        before,
        after,
        is_refused: matches!(response, Response::Rejected(_)),
    })
}

/// The audit of the database to which an entry has committed a change.
pub(super) fn of_commit(
    batch: &Batch<'_>,
    id: LogId,
    command: Option<&Command>,
) -> Result<Option<Event>, StateError> {
    let Some(Body::Sql(sql)) = command.and_then(|command| command.body.as_ref()) else {
        return Ok(None);
    };
    Ok(Some(Event::Audited {
        index: id.index,
        after: "the commit of SQL in",
        flaw: batch.sql_flaw(&sql.database)?,
    }))
}

/// The audit of a snapshot that was just installed. A state that cannot be read has none.
pub(super) fn of_install(state: &State) -> Option<Event> {
    Some(Event::Audited {
        flaw: runtime::is_observed().then(|| state.flaw())?.ok()?,
        index: state.applied().log_id?.index,
        after: "the snapshot up to",
    })
}

/// The events about the state after a batch. A state that cannot be read is not compared.
pub(super) fn of_state(state: &State, about_the_cluster: bool) -> Vec<Event> {
    let mut told = Vec::new();
    if about_the_cluster && let Ok((members, removed)) = state.members_and_removed() {
        told.push(Event::Members {
            index: state.applied().log_id.map_or(0, |id| id.index),
            roles: members.iter().map(|row| (row.id, row.role)).collect(),
            removed: removed.iter().map(|row| row.id).collect(),
        });
    }
    let index = state.applied().log_id.map_or(0, |id| id.index);
    // A batch that changes alarms, rights or voters is never held.
    if !state.is_holding()
        && let Ok(flaw) = state.memory_flaw()
    {
        let after = "the batch up to";
        told.push(Event::Audited { index, after, flaw });
    }
    if is_compared(index)
        && let Ok(digest) = state.snapshots().digest()
    {
        told.push(Event::Digested {
            index,
            digest: u128::from_be_bytes(digest.hash),
        });
    }
    told
}

fn beginning(id: &[u8]) -> u64 {
    id.iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_compared_ever_more_rarely_and_never_at_the_beginning() {
        let compared: Vec<u64> = (0..1100).filter(|index| is_compared(*index)).collect();
        assert_eq!(compared, [64, 128, 192, 256, 384, 512, 768, 1024]);
    }
}
