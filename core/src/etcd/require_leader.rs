//! etcd's metadata `hasleader`: the caller prefers an error to a node that has no leader.

use super::backend::Backend;
use crate::transport::Request;

/// Whether a call ends when its node has lost the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Required,
    NotRequired,
}

impl Leader {
    pub(super) fn of(request: &Request) -> Self {
        match request.headers().get("hasleader") {
            Some(value) if value == "true" => Self::Required,
            _ => Self::NotRequired,
        }
    }

    /// Completes when the call has to end.
    pub(super) async fn missed(self, backend: &impl Backend) {
        match self {
            Self::Required => backend.leader_lost().await,
            Self::NotRequired => std::future::pending().await,
        }
    }
}
