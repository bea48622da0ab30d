//! The envelope of a replicated command: which commands this version writes and understands.

use bytes::Bytes;
use prost::Message;

use super::error::StateError;
use crate::proto::store::sql_command::Action;
use crate::proto::store::{Command, LogId, Target, command::Body};

/// Layout of the envelope.
pub const FORMAT: u32 = 1;

/// The newest kind of command that this version understands.
pub const FEATURE_LEVEL: u32 = 6;

/// Puts a command into its envelope.
#[must_use]
pub fn command(body: Body) -> Command {
    let target = target(&body);
    // These commands need feature level 2. A level 1 binary stops when it finds one in the log.
    let is_of_level_2 =
        target == Target::Auth || matches!(body, Body::LeaseCheckpoint(_) | Body::Alarm(_));
    Command {
        format: FORMAT,
        feature_level: match &body {
            Body::KubernetesChange(it) => super::kubernetes::feature_level(it.change.as_ref()),
            Body::Sql(sql) if matches!(sql.action, Some(Action::Token(_))) => 5,
            Body::Sql(_) => 3,
            Body::SkipRevisions(_) => 4,
            _ if is_of_level_2 => 2,
            _ => 1,
        },
        target: target.into(),
        body: Some(body),
        caller: None,
    }
}

/// Decodes the command of a log entry. Bytes that are no command stop the node, as an unknown
/// command does.
pub fn decode(log_id: LogId, bytes: Bytes) -> Result<Command, StateError> {
    Command::decode(bytes).map_err(|error| unknown(log_id, &format!("not a command: {error}")))
}

/// Checks that this version can apply the command in `bytes`. An unknown command in the log stops
/// every node, so this is checked before a command enters the log. `log_id` is for the error
/// message.
///
/// # Errors
/// When the command is unknown, with the reason.
pub fn check(log_id: LogId, bytes: &Bytes) -> Result<(), StateError> {
    open(log_id, &decode(log_id, bytes.clone())?).map(drop)
}

/// The content of a command that this version knows. An unknown command is never skipped: the node
/// would have a different state from the others at the same log index.
pub(super) fn open(log_id: LogId, command: &Command) -> Result<&Body, StateError> {
    if command.format != FORMAT {
        return Err(unknown(
            log_id,
            &format!("format {}, known is {FORMAT}", command.format),
        ));
    }
    if command.feature_level > FEATURE_LEVEL {
        return Err(unknown(
            log_id,
            &format!(
                "feature level {}, known is {FEATURE_LEVEL}",
                command.feature_level
            ),
        ));
    }
    let body = command
        .body
        .as_ref()
        .ok_or_else(|| unknown(log_id, "a kind of command without a name here"))?;
    if command.target != i32::from(target(body)) {
        return Err(unknown(log_id, &format!("target {}", command.target)));
    }
    Ok(body)
}

/// Whether a command takes microseconds, however large the state is: it reads and writes single
/// keys.
#[must_use]
pub fn is_brief(command: &Command) -> bool {
    use crate::proto::etcdserverpb::request_op::Request;
    match &command.body {
        Some(Body::Put(_)) => true,
        Some(Body::Txn(txn)) => {
            let mut operations = txn.success.iter().chain(&txn.failure);
            txn.compare
                .iter()
                .all(|compare| compare.range_end.is_empty())
                && operations.all(|operation| match &operation.request {
                    Some(Request::RequestPut(_)) => true,
                    Some(Request::RequestRange(range)) => range.range_end.is_empty(),
                    Some(Request::RequestDeleteRange(range)) => range.range_end.is_empty(),
                    Some(Request::RequestTxn(_)) | None => false,
                })
        }
        _ => false,
    }
}

pub(super) fn target(body: &Body) -> Target {
    match body {
        Body::Put(_)
        | Body::DeleteRange(_)
        | Body::Txn(_)
        | Body::Compact(_)
        | Body::LeaseGrant(_)
        | Body::LeaseRevoke(_)
        | Body::LeaseCheckpoint(_) => Target::Keyspace,
        Body::ClusterInit(_)
        | Body::MemberAdmit(_)
        | Body::MemberUpdate(_)
        | Body::MemberRemove(_)
        | Body::RoleChange(_)
        | Body::TokenAdd(_)
        | Body::TokenRevoke(_)
        | Body::Recovery(_)
        | Body::TrustSet(_)
        | Body::SkipRevisions(_)
        | Body::KeyChange(_)
        | Body::KubernetesChange(_)
        | Body::Alarm(_) => Target::System,
        Body::AuthEnable(_)
        | Body::AuthDisable(_)
        | Body::UserAdd(_)
        | Body::UserDelete(_)
        | Body::PasswordChange(_)
        | Body::UserGrantRole(_)
        | Body::UserRevokeRole(_)
        | Body::RoleAdd(_)
        | Body::RoleDelete(_)
        | Body::RoleGrantPermission(_)
        | Body::RoleRevokePermission(_) => Target::Auth,
        Body::Sql(_) => Target::Sql,
    }
}

fn unknown(log_id: LogId, detail: &str) -> StateError {
    StateError::UnknownCommand {
        index: log_id.index,
        detail: detail.to_owned(),
    }
}
