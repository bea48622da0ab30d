//! Authentication between nodes and of clients: keys, certificates and handshakes.
//!
//! Each cluster is its own certificate authority (CA). A node makes its own key and gets a
//! certificate that names cluster, epoch, node, the log index of its admission, and whether it may
//! vote. All traffic between nodes is mutual TLS 1.3, and there is nothing to configure. The client
//! port has a CA of its own, so no certificate of one port opens the other.
//!
//! | file | what it holds |
//! |---|---|
//! | `key.rs` | [`PrivateKey`]: an Ed25519 key made from 32 given bytes |
//! | `name.rs` | [`PeerIdentity`]: the content of a node's certificate, and the DNS names of nodes |
//! | `authority.rs` | [`Authority`]: creates the CAs and issues the certificates of members |
//! | `client_authority.rs` | [`ClientAuthority`]: the CA of the client port, with P-256 keys |
//! | `client_port.rs` | [`ClientPort`]: handshakes with clients, by that CA or by the operator's files |
//! | `kubernetes.rs` | the certificates of Kubernetes |
//! | `user_request.rs` | a person's request for a certificate of Kubernetes |
//! | `secrets_key.rs` | the key that encrypts the Secrets of Kubernetes |
//! | `request.rs` | certificate signing requests: creation and strict checks |
//! | `validity.rs` | dates of certificates, and when to renew them |
//! | `peer.rs` | authorization of a peer by the member view, as pure functions |
//! | `verifier.rs` | the verifiers for rustls: chains and signatures, then `peer.rs` |
//! | `signature_cache.rs` | verifies each signature of a certificate once |
//! | `pem.rs` | keys and certificates as PEM |
//! | `provider.rs` | rustls on the runtime's clock and randomness, and the algorithms of each port |
//! | `config.rs` | the configurations for peers, strangers, joiners and clients |
//! | `handshake.rs` | handshakes on the runtime's streams |
//!
//! # What is switched off
//!
//! *Resumption.* A resumed session skips the verifier of client certificates, so an old ticket
//! would let a removed node in. The server sends no tickets and takes no early data, and neither
//! side stores sessions.
//!
//! *Choice.* Only TLS 1.3 is allowed, and between members only X25519 and Ed25519. There is no
//! negotiation to attack, and no message varies in length with a key, which keeps simulations
//! repeatable.
//!
//! # Why a certificate names log indexes
//!
//! A node that was cut off does not know members that were admitted or promoted meanwhile. If it
//! rejected them, and its old peers were removed, it would stay alone for ever. So a certificate
//! names the log index of the admission, and the index since which its owner may vote. A node that
//! has not applied that index yet accepts the calls by which a leader replicates that index.

pub mod authority;
pub mod client_authority;
pub mod client_port;
pub mod config;
pub mod handshake;
pub mod key;
pub mod kubernetes;
pub mod name;
pub mod peer;
pub mod pem;
pub mod provider;
pub mod request;
pub mod secrets_key;
pub mod signature_cache;
#[cfg(test)]
mod tests;
pub mod user_request;
pub mod validity;
pub mod verifier;

pub use authority::{Authority, NodeSubject, Serial};
pub use client_authority::{ApiKey, ClientAuthority};
pub use client_port::ClientPort;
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
    /// A file of the operator cannot be used. The text names the file and the reason.
    #[error("{0}")]
    File(String),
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
