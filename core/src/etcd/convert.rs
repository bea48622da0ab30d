//! Conversion of headers and errors between the node and the etcd API.

use tonic::{Code, Status};

use super::Backend;
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::state::{ReadError, Rejection, StateError};

/// The header of a response at `revision`.
pub(super) fn header<B: Backend>(backend: &B, revision: Revision) -> Option<ResponseHeader> {
    let identity = backend.identity();
    Some(ResponseHeader {
        cluster_id: identity.cluster.0,
        member_id: identity.member.0,
        revision: revision.0,
        raft_term: backend.term().0,
    })
}

/// Completes the header of the state machine, which knows only the revision.
pub(super) fn fill<B: Backend>(backend: &B, head: &mut Option<ResponseHeader>) {
    let revision = head.as_ref().map_or(0, |head| head.revision);
    *head = header(backend, Revision(revision));
}

/// The error for a command that the state machine rejected.
pub(super) fn rejected(rejection: &Rejection) -> Status {
    let error = match rejection {
        Rejection::KeyNotProvided => EtcdError::EmptyKey,
        Rejection::KeyNotFound => EtcdError::KeyNotFound,
        Rejection::ValueProvided => EtcdError::ValueProvided,
        Rejection::LeaseProvided => EtcdError::LeaseProvided,
        Rejection::TooManyOperations => EtcdError::TooManyOperations,
        Rejection::DuplicateKey => EtcdError::DuplicateKey,
        Rejection::InvalidSort => EtcdError::InvalidSortOption,
        Rejection::Compacted => EtcdError::Compacted,
        Rejection::FutureRevision => EtcdError::FutureRevision,
        Rejection::LeaseNotFound => EtcdError::LeaseNotFound,
        Rejection::LeaseExists => EtcdError::LeaseExists,
        Rejection::Auth(error) => *error,
        Rejection::NoSpace => EtcdError::NoSpace,
        Rejection::Corrupt => EtcdError::Corrupt,
        // etcd has no error for this rejection, so the text is our own.
        other => return Status::failed_precondition(format!("etcdserver: {other}")),
    };
    error.into()
}

/// Replaces an error's code with `Unknown`, unless the call was cancelled or timed out.
pub(super) fn uncoded(status: Status) -> Status {
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded => status,
        _ => Status::unknown(status.message()),
    }
}

/// The error for a failed read.
pub(super) fn read_failed(error: ReadError) -> Status {
    match error {
        ReadError::Rejected(rejection) => rejected(&rejection),
        ReadError::TooLong => Status::resource_exhausted(format!("etcdserver: {error}")),
        // Raft is being restarted here. Another node can respond.
        ReadError::State(StateError::Closed) => EtcdError::Stopped.into(),
        // Another node can respond. The error was logged already, and clients retry at once.
        ReadError::State(error) => {
            tracing::debug!(%error, "a read failed");
            EtcdError::Stopped.into()
        }
    }
}
