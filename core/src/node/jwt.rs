//! JSON Web Tokens (RFC 7519) in place of this cluster's own tokens, as etcd's `--auth-token jwt`.
//!
//! Any holder of the private key can sign tokens: another program, or a node that has checked a
//! user's password. A node with only the public key verifies tokens and issues none.
#![expect(
    clippy::disallowed_methods,
    reason = "ring takes random numbers for signatures from the system alone"
)]

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self, Ed25519KeyPair, KeyPair as _, RsaKeyPair, UnparsedPublicKey};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::proto::store::Caller;
use crate::runtime::WallTime;

/// The key and the method by which tokens are signed.
pub struct Jwt {
    /// The name of the method, as in RFC 7518.
    method: &'static str,
    verifier: Verifier,
    signer: Option<Signer>,
    /// How long an issued token is valid.
    life: Duration,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jwt({})", self.method)
    }
}

enum Verifier {
    Secret(hmac::Key),
    Public(UnparsedPublicKey<Vec<u8>>),
}

enum Signer {
    Secret(hmac::Key),
    Rsa(Box<RsaKeyPair>, &'static dyn signature::RsaEncoding),
    Ecdsa(signature::EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// A kind of signature, with the algorithms for both sides.
#[derive(Clone, Copy)]
enum Algorithm {
    Hmac(hmac::Algorithm),
    Rsa(
        &'static dyn signature::VerificationAlgorithm,
        &'static dyn signature::RsaEncoding,
    ),
    Ecdsa(
        &'static dyn signature::VerificationAlgorithm,
        &'static signature::EcdsaSigningAlgorithm,
    ),
    Ed25519,
}

const METHODS: [(&str, Algorithm); 12] = [
    ("HS256", Algorithm::Hmac(hmac::HMAC_SHA256)),
    ("HS384", Algorithm::Hmac(hmac::HMAC_SHA384)),
    ("HS512", Algorithm::Hmac(hmac::HMAC_SHA512)),
    (
        "RS256",
        Algorithm::Rsa(
            &signature::RSA_PKCS1_2048_8192_SHA256,
            &signature::RSA_PKCS1_SHA256,
        ),
    ),
    (
        "RS384",
        Algorithm::Rsa(
            &signature::RSA_PKCS1_2048_8192_SHA384,
            &signature::RSA_PKCS1_SHA384,
        ),
    ),
    (
        "RS512",
        Algorithm::Rsa(
            &signature::RSA_PKCS1_2048_8192_SHA512,
            &signature::RSA_PKCS1_SHA512,
        ),
    ),
    (
        "PS256",
        Algorithm::Rsa(
            &signature::RSA_PSS_2048_8192_SHA256,
            &signature::RSA_PSS_SHA256,
        ),
    ),
    (
        "PS384",
        Algorithm::Rsa(
            &signature::RSA_PSS_2048_8192_SHA384,
            &signature::RSA_PSS_SHA384,
        ),
    ),
    (
        "PS512",
        Algorithm::Rsa(
            &signature::RSA_PSS_2048_8192_SHA512,
            &signature::RSA_PSS_SHA512,
        ),
    ),
    (
        "ES256",
        Algorithm::Ecdsa(
            &signature::ECDSA_P256_SHA256_FIXED,
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
        ),
    ),
    (
        "ES384",
        Algorithm::Ecdsa(
            &signature::ECDSA_P384_SHA384_FIXED,
            &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
        ),
    ),
    ("EdDSA", Algorithm::Ed25519),
];

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    typ: String,
}

/// The claims of etcd's tokens. Other claims are ignored.
#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The auth revision at which the password was checked. Other programs may write it with a
    /// decimal point.
    revision: f64,
    /// Seconds since 1970, as is `not_before`.
    #[serde(rename = "exp", skip_serializing_if = "Option::is_none")]
    expires: Option<f64>,
    #[serde(rename = "nbf", skip_serializing_if = "Option::is_none")]
    not_before: Option<f64>,
}

impl Jwt {
    /// Reads the keys of `method`, which are PEM files, or for `HS…` a secret in `private`.
    ///
    /// # Errors
    /// When the method is unknown, or a key is missing, malformed or of another method.
    pub fn new(
        method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
        life: Duration,
    ) -> Result<Self, String> {
        let known = METHODS.iter().find(|(name, _)| *name == method);
        let (method, algorithm) = *known.ok_or_else(|| {
            let names = METHODS.map(|(name, _)| name).join(", ");
            format!("sign-method={method}: one of {names}")
        })?;
        if let Algorithm::Hmac(algorithm) = algorithm {
            let secret = private.filter(|secret| !secret.is_empty());
            let secret = secret.ok_or("priv-key= is needed: a file with the secret")?;
            let key = hmac::Key::new(algorithm, secret);
            return Ok(Self {
                method,
                verifier: Verifier::Secret(key.clone()),
                signer: Some(Signer::Secret(key)),
                life,
            });
        }
        let signer = private.map(|pem| signer(algorithm, pem)).transpose()?;
        let derived = signer.as_ref().and_then(Signer::public_key);
        let given = public.map(public_key).transpose()?;
        if let (Some(given), Some(derived)) = (&given, &derived)
            && given != derived
        {
            return Err("pub-key= is not that of priv-key=".to_owned());
        }
        let public = given.or(derived).ok_or("pub-key= or priv-key= is needed")?;
        Ok(Self {
            method,
            verifier: Verifier::Public(UnparsedPublicKey::new(algorithm.verifying(), public)),
            signer,
            life,
        })
    }

    /// Creates a token. `None` without a private key.
    pub(crate) fn issue(&self, owner: &Caller, now: WallTime) -> Option<String> {
        let signer = self.signer.as_ref()?;
        let header = Header {
            alg: self.method.to_owned(),
            typ: "JWT".to_owned(),
        };
        #[expect(
            clippy::cast_precision_loss,
            reason = "JSON has no other numbers, and etcd reads them so"
        )]
        let claims = Claims {
            username: owner.user.clone(),
            revision: owner.revision as f64,
            expires: Some((now + self.life).millis().div_ceil(1_000) as f64),
            not_before: None,
        };
        let signed = format!("{}.{}", encoded(&header), encoded(&claims));
        let signature = signer.sign(signed.as_bytes())?;
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// The owner of a token, if it is valid.
    pub(crate) fn owner(&self, token: &str, now: WallTime) -> Option<Caller> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        // The token must not choose the method: a forger could use the public key as a secret.
        if decoded::<Header>(header)?.alg != self.method {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let is_signed = match &self.verifier {
            Verifier::Secret(key) => hmac::verify(key, signed.as_bytes(), &signature),
            Verifier::Public(key) => key.verify(signed.as_bytes(), &signature),
        };
        is_signed.ok()?;
        let claims: Claims = decoded(claims)?;
        #[expect(
            clippy::cast_precision_loss,
            reason = "milliseconds of a date are exact"
        )]
        let now = now.millis() as f64 / 1_000.0;
        let has_begun = claims.not_before.is_none_or(|from| from <= now);
        let is_over = claims.expires.is_some_and(|expires| expires <= now);
        // Revision 0 is reserved for a user whom a certificate authenticates.
        if !has_begun || is_over || claims.revision < 1.0 {
            return None;
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is positive, and a revision that is too large is a wrong one"
        )]
        let revision = claims.revision as u64;
        Some(Caller {
            user: claims.username,
            revision,
        })
    }
}

impl Algorithm {
    fn verifying(self) -> &'static dyn signature::VerificationAlgorithm {
        match self {
            Self::Rsa(verifying, _) | Self::Ecdsa(verifying, _) => verifying,
            Self::Hmac(_) | Self::Ed25519 => &signature::ED25519,
        }
    }
}

/// Reads a private key.
fn signer(algorithm: Algorithm, pem: &[u8]) -> Result<Signer, String> {
    let key = PrivateKeyDer::from_pem_slice(pem);
    let key = key.map_err(|error| format!("priv-key=: {error}"))?;
    let refused = |error| format!("priv-key= does not fit the method: {error}");
    let form = || "priv-key= is not in PKCS #8 form: `openssl pkcs8 -topk8 -nocrypt` converts it";
    match (algorithm, &key) {
        (Algorithm::Rsa(_, encoding), key) => {
            let pair = match key {
                PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
                PrivateKeyDer::Pkcs8(key) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()),
                _ => return Err(form().to_owned()),
            };
            Ok(Signer::Rsa(Box::new(pair.map_err(refused)?), encoding))
        }
        (Algorithm::Ecdsa(_, signing), PrivateKeyDer::Pkcs8(key)) => {
            let (key, random) = (key.secret_pkcs8_der(), SystemRandom::new());
            let pair = signature::EcdsaKeyPair::from_pkcs8(signing, key, &random);
            pair.map(Signer::Ecdsa).map_err(refused)
        }
        (Algorithm::Ed25519, PrivateKeyDer::Pkcs8(key)) => {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.secret_pkcs8_der());
            pair.map(Signer::Ed25519).map_err(refused)
        }
        _ => Err(form().to_owned()),
    }
}

/// Reads a public key or a certificate, and returns the key without its envelope.
fn public_key(pem: &[u8]) -> Result<Vec<u8>, String> {
    if let Ok(certificate) = CertificateDer::from_pem_slice(pem) {
        let (_, certificate) = X509Certificate::from_der(&certificate)
            .map_err(|error| format!("pub-key= is damaged: {error}"))?;
        return Ok(certificate.public_key().subject_public_key.data.to_vec());
    }
    let info = SubjectPublicKeyInfoDer::from_pem_slice(pem);
    let info = info.map_err(|error| format!("pub-key=: {error}"))?;
    let (_, info) = SubjectPublicKeyInfo::from_der(&info)
        .map_err(|error| format!("pub-key= is damaged: {error}"))?;
    Ok(info.subject_public_key.data.to_vec())
}

impl Signer {
    fn public_key(&self) -> Option<Vec<u8>> {
        Some(match self {
            Self::Secret(_) => return None,
            Self::Rsa(pair, _) => pair.public_key().as_ref().to_vec(),
            Self::Ecdsa(pair) => pair.public_key().as_ref().to_vec(),
            Self::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
        })
    }

    /// Signs `message`. `None` if the system gives no random numbers.
    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Secret(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Self::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let signed = pair.sign(*encoding, &random, message, &mut signature);
                signed.ok().map(|()| signature)
            }
            Self::Ecdsa(pair) => {
                let signature = pair.sign(&random, message).ok()?;
                Some(signature.as_ref().to_vec())
            }
            Self::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }
}

fn encoded(part: &impl Serialize) -> String {
    let json = serde_json::to_vec(part).expect("names and numbers are JSON");
    URL_SAFE_NO_PAD.encode(json)
}

fn decoded<T: for<'de> Deserialize<'de>>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// A public key, and a token that `openssl` has signed with its private half.
    const PUBLIC: &str = "-----BEGIN PUBLIC KEY-----\n\
        MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA2AEWk0wQhYWFnuqEl/JX\n\
        SaBNZnyPdGDFuC/AVZyKbHlCKFqPgKSeg9aINaYJeTbZwPgh7ix9yMBS2lOTnOVm\n\
        3GG7JIzMT82NqZnlFHpBvOPN4BJAcI/JYWkbM7LOPg9sF5rxy5Rv/x2ZAznoz82S\n\
        YqNyoTfOT3MbV5+ezexIL7/cE7PHmcYst14/VgEtvYfmYLZIZjIkG0e60HvKv/Kp\n\
        VSzFOINJ9KFH7/BEEuc9K3GtCIXdGIUysQmWzc5aY0seuJNXJmxKYGQC+PO920oU\n\
        Xbn/NY2MIVEzDItshGTda5xKc7VMm+Gxhy+i5BRfxgZGtZ3MDzXSsAeACcL9U0sC\n\
        tQIDAQAB\n\
        -----END PUBLIC KEY-----\n";
    const FOREIGN: &str = "eyJhbGciOiAiUlMyNTYiLCAidHlwIjogIkpXVCJ9.\
        eyJ1c2VybmFtZSI6ICJhbm4iLCAicmV2aXNpb24iOiA3fQ.\
        atcuk8ueouXWhVkHtjYD9iQTFeH3BtjjT00YR2i64dzwTTXkoGQNz6kFzF9VIynVP840HU_s75ci1G_ZPvKp\
        UuGnCZWu9uY7qu6VUDmWOBS1vqlc7IV8VSGiNkdLODUpjSN4wdu_9g6ZAjRfrRIaa9N-dcrRrE9-\
        8a252woUs4Yq9K2a5GX25tcmJT_nu1oWm4R6Kh0Gp20BMsy4qlU7sX1VEqns4-NjeN-\
        4VQv6lry3QFGTXrMHblGamV7L3mdJo8CcWYvg3eSv6lHnvFKayicagYhws0Svgb87x6hbvROLyQEiQkJbCrR\
        wT9_poqpR57Z0eruPO13xY-_ZVegApw";

    #[test]
    fn a_certificate_serves_as_the_public_key() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key);
        let (public, private) = (certificate.unwrap().pem(), key.serialize_pem());
        let signer = Jwt::new("ES256", None, Some(private.as_bytes()), MINUTE).unwrap();
        let verifier = Jwt::new("ES256", Some(public.as_bytes()), None, MINUTE).unwrap();
        let token = signer.issue(&ann(), at(1)).unwrap();
        assert_eq!(verifier.owner(&token, at(2)), Some(ann()));
    }

    fn at(seconds: u64) -> WallTime {
        WallTime::from_millis(seconds * 1_000)
    }

    fn ann() -> Caller {
        Caller {
            user: "ann".to_owned(),
            revision: 7,
        }
    }

    fn pem(document: &[u8]) -> String {
        let text = base64::engine::general_purpose::STANDARD.encode(document);
        format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n")
    }

    /// A method with a new private key.
    fn with_key(method: &str) -> Jwt {
        let random = SystemRandom::new();
        let ecdsa = |signing| {
            let key = signature::EcdsaKeyPair::generate_pkcs8(signing, &random).unwrap();
            pem(key.as_ref())
        };
        let private = match method {
            "ES256" => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            "ES384" => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            "EdDSA" => pem(Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref()),
            _ => "a secret".to_owned(),
        };
        Jwt::new(method, None, Some(private.as_bytes()), MINUTE).unwrap()
    }

    #[test]
    fn token_is_valid_until_it_expires_and_with_its_own_key_only() {
        for method in ["HS256", "HS384", "HS512", "ES256", "ES384", "EdDSA"] {
            let jwt = with_key(method);
            let token = jwt.issue(&ann(), at(1_000)).unwrap();
            assert_eq!(jwt.owner(&token, at(1_059)), Some(ann()), "{method}");
            assert_eq!(jwt.owner(&token, at(1_060)), None, "{method}");
            let other = with_key("ES256");
            assert_eq!(other.owner(&token, at(1_000)), None, "{method}");
            for place in (0..token.len()).step_by(5) {
                let mut changed = token.clone().into_bytes();
                changed[place] = if changed[place] == b'A' { b'B' } else { b'A' };
                let changed = String::from_utf8(changed).unwrap();
                // The last bits of a part may be unused, and then they have to be zero.
                assert_eq!(jwt.owner(&changed, at(1_000)), None, "{method} {place}");
            }
        }
    }

    #[test]
    fn token_of_another_program_is_valid_and_none_is_issued() {
        let jwt = Jwt::new("RS256", Some(PUBLIC.as_bytes()), None, MINUTE).unwrap();
        assert_eq!(jwt.owner(FOREIGN, at(1_000)), Some(ann()));
        assert_eq!(jwt.issue(&ann(), at(1_000)), None);
        let strict = Jwt::new("RS512", Some(PUBLIC.as_bytes()), None, MINUTE).unwrap();
        assert_eq!(strict.owner(FOREIGN, at(1_000)), None, "another method");
    }

    #[test]
    fn token_has_to_name_a_revision() {
        let jwt = with_key("HS256");
        let unproven = Caller {
            revision: 0,
            ..ann()
        };
        let token = jwt.issue(&unproven, at(1_000)).unwrap();
        assert_eq!(jwt.owner(&token, at(1_000)), None);
    }

    #[test]
    fn public_key_is_no_secret() {
        // Whoever has the public key could sign with it, if the token chose the method.
        let forger = Jwt::new("HS256", None, Some(PUBLIC.as_bytes()), MINUTE).unwrap();
        let token = forger.issue(&ann(), at(1_000)).unwrap();
        let jwt = Jwt::new("RS256", Some(PUBLIC.as_bytes()), None, MINUTE).unwrap();
        assert_eq!(jwt.owner(&token, at(1_000)), None);
    }

    #[test]
    fn wrong_keys_are_refused_with_a_reason() {
        let refused = |method, public: Option<&str>, private: Option<&str>| {
            let [public, private] = [public, private].map(|key| key.map(str::as_bytes));
            Jwt::new(method, public, private, MINUTE).unwrap_err()
        };
        assert!(refused("none", Some(PUBLIC), None).contains("sign-method=none"));
        assert!(refused("RS256", None, None).contains("needed"));
        assert!(refused("HS256", Some(PUBLIC), None).contains("priv-key= is needed"));
        assert!(refused("RS256", Some("text"), None).contains("pub-key="));
        assert!(refused("RS256", None, Some(PUBLIC)).contains("priv-key="));
        let private = pem(Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
            .unwrap()
            .as_ref());
        assert!(refused("ES256", None, Some(&private)).contains("does not fit"));
        assert!(refused("EdDSA", Some(PUBLIC), Some(&private)).contains("not that of"));
    }
}
