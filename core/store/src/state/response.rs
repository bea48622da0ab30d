//! The responses to log entries.

use prost::Message as _;

use super::error::Rejection;
use crate::proto::etcdserverpb::{
    CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseRevokeResponse, PutResponse,
    TxnResponse,
};
use crate::proto::store::Member;

/// The response to one log entry. Headers have only the revision, because the node and the term are
/// not part of the state.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The entry had no command.
    Blank,
    /// A key was put.
    Put(PutResponse),
    /// A range was deleted.
    DeleteRange(DeleteRangeResponse),
    /// A transaction took one of its branches.
    Txn(TxnResponse),
    /// A transaction or a delete ran, and its response is too large to be sent.
    ResponseTooLarge,
    /// History up to a revision is compacted.
    Compact(CompactionResponse),
    /// A lease was granted.
    LeaseGrant(LeaseGrantResponse),
    /// A lease and its keys were deleted.
    LeaseRevoke(LeaseRevokeResponse),
    /// The cluster's tables changed.
    System(SystemResponse),
    /// Nothing changed, for a reason that is the same on every replica.
    Rejected(Rejection),
}

impl Response {
    /// Approximate size in bytes.
    #[must_use]
    pub fn weight(&self) -> usize {
        let read = match self {
            Self::Put(response) => response.encoded_len(),
            Self::DeleteRange(response) => response.encoded_len(),
            Self::Txn(response) => response.encoded_len(),
            _ => 0,
        };
        read + size_of::<Self>()
    }
}

/// The response to a command about the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum SystemResponse {
    /// The command was executed.
    Done,
    /// The node is a member, because of this command or an earlier equal one.
    Admitted(Member),
}
