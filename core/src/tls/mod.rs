//! Authentication between nodes and of clients: keys, certificates and handshakes.
//!
//! Each cluster is its own certificate authority (CA). A node makes its own key and gets a
//! certificate that names cluster, epoch, node, the log index of its admission, and whether it may
//! vote. All traffic between nodes is mutual TLS 1.3, and there is nothing to configure.
//!
//! | file | what it holds |
//! |---|---|
//! | `key.rs` | [`PrivateKey`]: an Ed25519 key made from 32 given bytes |
//! | `name.rs` | [`PeerIdentity`]: the content of a node's certificate, and the DNS names of nodes |
//! | `authority.rs` | [`Authority`]: creates the CA and issues certificates |
//! | `request.rs` | certificate signing requests: creation and strict checks |
//! | `validity.rs` | dates of certificates, and when to renew them |
//! | `peer.rs` | authorization of a peer by the member view, as pure functions |
//! | `verifier.rs` | the verifiers for rustls: chains and signatures, then `peer.rs` |
//! | `signature_cache.rs` | verifies each signature of a certificate once |
//! | `pem.rs` | keys and certificates as PEM |
//! | `provider.rs` | rustls on the runtime's clock and randomness, with one curve and one signature algorithm |
//! | `config.rs` | the configurations for peers, strangers, joiners and clients |
//! | `handshake.rs` | handshakes on the runtime's streams |
//!
//! # What is switched off
//!
//! *Resumption.* A resumed session skips the verifier of client certificates, so an old ticket
//! would let a removed node in. The server sends no tickets and takes no early data, and neither
//! side stores sessions.
//!
//! *Choice.* Only TLS 1.3, X25519 and Ed25519 are allowed. There is no negotiation to attack, and
//! no message varies in length with a key, which keeps simulations repeatable.
//!
//! # Why a certificate names log indexes
//!
//! A node that was cut off does not know members that were admitted or promoted meanwhile. If it
//! rejected them, and its old peers were removed, it would stay alone for ever. So a certificate
//! names the log index of the admission, and the index since which its owner may vote. A node that
//! has not applied that index yet accepts the calls by which a leader replicates that index.

pub mod authority;
pub mod config;
pub mod handshake;
pub mod key;
pub mod name;
pub mod peer;
pub mod pem;
pub mod provider;
pub mod request;
pub mod signature_cache;
#[cfg(test)]
mod tests;
pub mod validity;
pub mod verifier;

pub use authority::{Authority, NodeSubject, Serial};
pub use key::{KeyHash, PrivateKey, PublicKey};
pub use name::PeerIdentity;
pub use peer::{PeerRefusal, Standing};
pub use validity::Validity;

/// An error with keys or certificates.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The input has the wrong format.
    #[error("not a valid {what}")]
    Malformed {
        /// The expected format.
        what: &'static str,
    },
    /// A certificate request asks for more than a node may have.
    #[error("the certificate request {0}")]
    Request(&'static str),
    /// The key does not belong to the certificate.
    #[error("the key does not belong to the certificate")]
    KeyMismatch,
    /// The library that writes certificates failed.
    #[error("cannot write a certificate: {0}")]
    Write(#[from] rcgen::Error),
    /// The TLS library failed.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}
