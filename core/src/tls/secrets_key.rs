//! The key with which the API servers of Kubernetes encrypt Secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::runtime;
use crate::state::kubernetes_secrets::KEY_PREFIX;

/// The folder of these keys, in the directory of Kubernetes.
pub const FOLDER: &str = "secrets-keys";

/// A key of the provider `secretbox`, which has no limit on the number of its uses.
#[derive(Clone)]
pub struct SecretsKey(Zeroizing<[u8; 32]>);

impl SecretsKey {
    /// Creates a random key.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = Zeroizing::new([0; 32]);
        runtime::secret(&mut *bytes);
        Self(bytes)
    }

    /// Reads what [`Self::to_text`] wrote. `None` for anything else.
    #[must_use]
    pub fn from_text(text: &[u8]) -> Option<Self> {
        let bytes = BASE64.decode(text.trim_ascii()).ok()?;
        Some(Self(Zeroizing::new(bytes.try_into().ok()?)))
    }

    /// The key in base64, as an `EncryptionConfiguration` has it.
    #[must_use]
    pub fn to_text(&self) -> String {
        BASE64.encode(&self.0[..])
    }

    /// The name that each encrypted Secret carries. It has a hash of the key.
    #[must_use]
    pub fn name(&self) -> String {
        let hash = Sha256::digest(&self.0[..]);
        let hash = hash[..16]
            .iter()
            .fold(0, |all, byte| all << 8 | u128::from(*byte));
        format!("{KEY_PREFIX}{hash:032x}")
    }

    /// The path of its file, in the directory of Kubernetes.
    #[must_use]
    pub fn file(&self) -> String {
        format!("{FOLDER}/{}", self.name())
    }
}
