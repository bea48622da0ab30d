//! Downgrades. etcd prepares its data for the previous version. No earlier version reads this
//! store's data, so every target is refused with etcd's errors. As in etcd, a cancellation succeeds
//! when there is nothing to cancel.

use tonic::Status;

use super::ETCD_CLUSTER_VERSION;
use super::backend::Backend;
use super::convert::header;
use crate::etcd_error::EtcdError;
use crate::proto::etcdserverpb::downgrade_request::DowngradeAction;
use crate::proto::etcdserverpb::{DowngradeRequest, DowngradeResponse};

pub(super) async fn downgrade<B: Backend>(
    backend: &B,
    request: DowngradeRequest,
) -> Result<DowngradeResponse, Status> {
    let error = match request.action() {
        DowngradeAction::Cancel => {
            return Ok(DowngradeResponse {
                header: header(backend, backend.revision()),
                version: minor(ETCD_CLUSTER_VERSION).to_owned(),
            });
        }
        DowngradeAction::Validate | DowngradeAction::Enable if is_version(&request.version) => {
            EtcdError::InvalidDowngradeTargetVersion
        }
        DowngradeAction::Validate | DowngradeAction::Enable => {
            EtcdError::WrongDowngradeVersionFormat
        }
    };
    Err(error.into())
}

/// A version without its last number.
fn minor(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(minor, _)| minor)
}

/// Whether this is a version like 3.5 or 3.5.0.
fn is_version(text: &str) -> bool {
    let parts: Vec<&str> = text.split('.').collect();
    let is_number = |part: &&str| part.parse::<u32>().is_ok() && !part.starts_with('+');
    (2..=3).contains(&parts.len()) && parts.iter().all(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_two_or_three_numbers() {
        assert!(is_version("3.5") && is_version("3.5.0"));
        for wrong in ["", "3", "3.x", "3.5.0.1", "v3.5", "3.+5"] {
            assert!(!is_version(wrong), "{wrong}");
        }
    }
}
