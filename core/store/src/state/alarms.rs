//! Alarms, which keep the cluster from taking writes until a command ends them.
//!
//! A node raises `NOSPACE` for itself when its database is larger than its quota. Every replica
//! then rejects the same commands, whatever its own size. Commands that free space still work.

use rusqlite::{Connection, params};

use super::error::{Rejection, StateError};
use super::space;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::store::command::Body;

/// The alarms that are raised, as the writer needs them for each command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Raised {
    no_space: bool,
    corrupt: bool,
}

impl Raised {
    pub(super) fn read(connection: &Connection) -> Result<Self, StateError> {
        let alarms = alarms(connection)?;
        let is_raised = |kind| alarms.iter().any(|alarm| alarm.alarm() == kind);
        Ok(Self {
            no_space: is_raised(AlarmType::Nospace),
            corrupt: is_raised(AlarmType::Corrupt),
        })
    }

    /// Checks that a command is allowed. The cluster's own commands always are.
    ///
    /// # Errors
    /// The alarm that forbids the command.
    pub(super) fn check(self, body: &Body) -> Result<(), Rejection> {
        let is_allowed = match body {
            Body::Put(_) | Body::Txn(_) | Body::LeaseGrant(_) => false,
            Body::DeleteRange(_) | Body::Compact(_) | Body::LeaseRevoke(_) => !self.corrupt,
            // The quota is about keys. SQL databases have limits of their own.
            Body::Sql(_) => !self.corrupt,
            _ => true,
        };
        match self {
            _ if is_allowed => Ok(()),
            Self { corrupt: true, .. } => Err(Rejection::Corrupt),
            Self { no_space: true, .. } if space::adds(body) => Err(Rejection::NoSpace),
            _ => Ok(()),
        }
    }
}

/// Raises or ends an alarm. Doing it again changes nothing.
pub(super) fn change(connection: &Connection, request: &AlarmRequest) -> Result<(), StateError> {
    let sql = match request.action() {
        AlarmAction::Activate if request.alarm() != AlarmType::None => {
            "REPLACE INTO alarms (member, alarm) VALUES (?1, ?2)"
        }
        AlarmAction::Deactivate => "DELETE FROM alarms WHERE member = ?1 AND alarm = ?2",
        AlarmAction::Activate | AlarmAction::Get => return Ok(()),
    };
    let row = params![request.member_id.cast_signed(), request.alarm];
    connection.prepare_cached(sql)?.execute(row)?;
    Ok(())
}

/// Ends the alarms of a member that is removed.
pub(super) fn forget(connection: &Connection, member: u64) -> Result<(), StateError> {
    connection.execute(
        "DELETE FROM alarms WHERE member = ?1",
        [member.cast_signed()],
    )?;
    Ok(())
}

/// Replaces all alarms with those of a received snapshot.
pub(super) fn replace(connection: &Connection, alarms: &[AlarmMember]) -> Result<(), StateError> {
    connection.execute("DELETE FROM alarms", [])?;
    alarms.iter().try_for_each(|alarm| {
        let raised = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        change(connection, &raised)
    })
}

/// All alarms, by member.
pub fn alarms(connection: &Connection) -> Result<Vec<AlarmMember>, StateError> {
    let mut statement =
        connection.prepare_cached("SELECT member, alarm FROM alarms ORDER BY member, alarm")?;
    let alarms = statement.query_map([], |row| {
        Ok(AlarmMember {
            member_id: row.get::<_, i64>(0)?.cast_unsigned(),
            alarm: row.get(1)?,
        })
    })?;
    Ok(alarms.collect::<Result<_, _>>()?)
}
