//! The state machine's responses on the wire between nodes.

use std::io;

use crate::etcd_error::EtcdError;
use crate::proto::peer::command_response::Kind;
use crate::proto::peer::{CommandResponse, Nothing, Rejected};
use crate::state::{Rejection, Response, SystemResponse};

/// To the wire.
#[must_use]
pub fn response_out(response: Response) -> CommandResponse {
    let encoded = match response {
        // `ResponseTooLarge` never reaches a client. The proposer has turned it into
        // `ProposeError::Unknown`.
        Response::Blank | Response::ResponseTooLarge => Kind::Blank(Nothing {}),
        Response::Put(response) => Kind::Put(response),
        Response::DeleteRange(response) => Kind::DeleteRange(response),
        Response::Txn(response) => Kind::Txn(response),
        Response::Compact(response) => Kind::Compact(response),
        Response::LeaseGrant(response) => Kind::LeaseGrant(response),
        Response::LeaseRevoke(response) => Kind::LeaseRevoke(response),
        Response::System(SystemResponse::Done) => Kind::Done(Nothing {}),
        Response::System(SystemResponse::Admitted(member)) => Kind::Admitted(member),
        Response::Rejected(rejection) => Kind::Rejected(rejection_out(&rejection)),
    };
    CommandResponse {
        kind: Some(encoded),
    }
}

/// From the wire.
///
/// # Errors
/// When a newer node gave a response that this version does not know.
pub fn response_in(encoded: CommandResponse) -> io::Result<Response> {
    let unknown = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "a response that this version does not know",
        )
    };
    Ok(match encoded.kind.ok_or_else(unknown)? {
        Kind::Blank(_) => Response::Blank,
        Kind::Put(response) => Response::Put(response),
        Kind::DeleteRange(response) => Response::DeleteRange(response),
        Kind::Txn(response) => Response::Txn(response),
        Kind::Compact(response) => Response::Compact(response),
        Kind::LeaseGrant(response) => Response::LeaseGrant(response),
        Kind::LeaseRevoke(response) => Response::LeaseRevoke(response),
        Kind::Done(_) => Response::System(SystemResponse::Done),
        Kind::Admitted(member) => Response::System(SystemResponse::Admitted(member)),
        Kind::Rejected(rejected) => {
            Response::Rejected(rejection_in(&rejected).ok_or_else(unknown)?)
        }
    })
}

/// Each reason for a rejection and its number on the wire, which never changes.
const REASONS: [(u32, Rejection); 45] = [
    (1, Rejection::KeyNotProvided),
    (2, Rejection::KeyNotFound),
    (3, Rejection::ValueProvided),
    (4, Rejection::LeaseProvided),
    (5, Rejection::TooManyOperations),
    (6, Rejection::DuplicateKey),
    (7, Rejection::InvalidSort),
    (8, Rejection::Compacted),
    (9, Rejection::FutureRevision),
    (10, Rejection::LeaseNotFound),
    (11, Rejection::LeaseExists),
    (12, Rejection::ExpiryOutdated),
    (13, Rejection::ClusterExists),
    (14, Rejection::MemberNotFound),
    (15, Rejection::MemberIdUsed),
    (16, Rejection::MemberNameTaken),
    (17, Rejection::TokenUnknown),
    (18, Rejection::TokenExpired),
    (19, Rejection::TokenUsedUp),
    (20, Rejection::TokenForAnother),
    (21, Rejection::TokenExists),
    (22, Rejection::RecoveryOutdated),
    (30, Rejection::Rotating),
    (31, Rejection::CertificateUnknown),
    (32, Rejection::TooManyCertificates),
    (40, Rejection::NoSpace),
    (41, Rejection::Corrupt),
    (50, Rejection::Auth(EtcdError::UserEmpty)),
    (51, Rejection::Auth(EtcdError::RoleEmpty)),
    (52, Rejection::Auth(EtcdError::PermissionNotGiven)),
    (53, Rejection::Auth(EtcdError::InvalidAuthManagement)),
    (54, Rejection::Auth(EtcdError::AuthOldRevision)),
    (55, Rejection::Auth(EtcdError::RequestTooLarge)),
    (56, Rejection::Auth(EtcdError::RootUserNotExist)),
    (57, Rejection::Auth(EtcdError::RootRoleNotExist)),
    (58, Rejection::Auth(EtcdError::UserAlreadyExists)),
    (59, Rejection::Auth(EtcdError::UserNotFound)),
    (60, Rejection::Auth(EtcdError::RoleAlreadyExists)),
    (61, Rejection::Auth(EtcdError::RoleNotFound)),
    (62, Rejection::Auth(EtcdError::RoleNotGranted)),
    (63, Rejection::Auth(EtcdError::PermissionNotGranted)),
    (64, Rejection::Auth(EtcdError::PermissionDenied)),
    (130, Rejection::SqlExists),
    (131, Rejection::SqlUnknown),
    (132, Rejection::SqlOutdated),
];

/// The number of the reason that has a text.
const MALFORMED: u32 = 23;

fn rejection_out(rejection: &Rejection) -> Rejected {
    let reason = REASONS
        .iter()
        .find(|(_, known)| known == rejection)
        .map(|(number, _)| *number);
    let detail = if let Rejection::Malformed(what) = rejection {
        (*what).to_owned()
    } else {
        String::new()
    };
    Rejected {
        reason: reason.unwrap_or(MALFORMED),
        detail,
    }
}

fn rejection_in(rejected: &Rejected) -> Option<Rejection> {
    if rejected.reason == MALFORMED {
        // The text of the peer is for people only. This side keeps the kind.
        return Some(Rejection::Malformed("refused by the leader"));
    }
    REASONS
        .iter()
        .find(|(number, _)| *number == rejected.reason)
        .map(|(_, rejection)| rejection.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb::PutResponse;

    #[test]
    fn every_response_survives_the_wire() {
        let rejections = REASONS
            .iter()
            .map(|(_, rejection)| Response::Rejected(rejection.clone()));
        let others = [
            Response::Blank,
            Response::Put(PutResponse::default()),
            Response::System(SystemResponse::Done),
        ];
        for response in rejections.chain(others) {
            assert_eq!(
                response_in(response_out(response.clone())).unwrap(),
                response
            );
        }
    }

    #[test]
    fn reasons_have_one_number_each() {
        let numbers: std::collections::BTreeSet<_> =
            REASONS.iter().map(|(number, _)| number).collect();
        assert_eq!(numbers.len(), REASONS.len());
        assert!(!numbers.contains(&MALFORMED));
    }

    #[test]
    fn what_is_not_known_is_an_error() {
        assert!(response_in(CommandResponse { kind: None }).is_err());
        let rejected = Rejected {
            reason: 9_999,
            detail: String::new(),
        };
        assert!(
            response_in(CommandResponse {
                kind: Some(Kind::Rejected(rejected))
            })
            .is_err()
        );
    }
}
