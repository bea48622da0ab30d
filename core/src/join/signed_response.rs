//! The response to a node that was admitted: its certificate and the members, signed by the CA.
//!
//! Any member may relay the response. Without the signature that member could name itself a voter
//! and the real voters removed, and the new node would follow it for good.

use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::membership::MemberView;
use crate::proto::join::Admitted;
use crate::tls::{Authority, PublicKey};

/// The signed bytes begin with this label, so that they cannot be those of a certificate.
const LABEL: &[u8] = b"quorate admission 1";

/// The certificate is part of the statement, so that the view of an earlier join cannot be
/// substituted.
fn statement(certificate: &[u8], view: &[u8]) -> Vec<u8> {
    [LABEL, &Sha256::digest(certificate), view].concat()
}

/// Makes the response for the owner of `certificate`, which is in DER.
#[must_use]
pub fn sign(authority: &Authority, certificate: Vec<u8>, view: &MemberView) -> Admitted {
    let view = view.to_message().encode_to_vec();
    let signature = authority.key().sign(&statement(&certificate, &view));
    Admitted {
        certificate: certificate.into(),
        view: view.into(),
        signature: signature.to_vec().into(),
    }
}

/// Whether the CA of this key has made the response.
pub(super) fn is_signed_by(response: &Admitted, ca: PublicKey) -> bool {
    ca.verifies(
        &statement(&response.certificate, &response.view),
        &response.signature,
    )
}
