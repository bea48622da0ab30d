//! How the Secrets of Kubernetes are encrypted in the keyspace. An API server writes the provider
//! and the name of the key before each encrypted value.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::error::ReadError;
use super::reader::Reader;
use crate::proto::etcdserverpb::RangeRequest;

/// The beginning of the names of the encryption keys that Quorate creates.
pub const KEY_PREFIX: &str = "quorate-";
const SECRETS: &str = "/registry/secrets/";
const SECRETS_END: &str = "/registry/secrets0";
/// The Secrets in one read. Each may have a megabyte.
const PAGE: i64 = 8;

/// The Secrets of a keyspace.
#[derive(Debug, Default)]
pub struct StoredSecrets {
    /// The keys of the Secrets that Quorate has had encrypted, by the name of the encryption key.
    pub encrypted: BTreeMap<String, Vec<Bytes>>,
    /// The namespace and the name of each plain Secret.
    pub plain: Vec<(String, String)>,
    /// Whether a Secret is encrypted by a configuration of the operator.
    pub has_foreign: bool,
}

impl StoredSecrets {
    /// Reads the current version of each Secret.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn read(reader: &Reader) -> Result<Self, ReadError> {
        let mut secrets = Self::default();
        let mut request = RangeRequest {
            key: SECRETS.into(),
            range_end: SECRETS_END.into(),
            limit: PAGE,
            ..RangeRequest::default()
        };
        loop {
            let page = reader.range(&request)?;
            for pair in &page.kvs {
                secrets.add(&pair.key, &pair.value);
                request.key = [&pair.key[..], b"\0"].concat().into();
            }
            if !page.more {
                return Ok(secrets);
            }
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match Vec::from_iter(value.splitn(6, |byte| *byte == b':'))[..] {
            [b"k8s", b"enc", b"secretbox", _, name, _]
                if name.starts_with(KEY_PREFIX.as_bytes()) =>
            {
                self.encrypted
                    .entry(text(name))
                    .or_default()
                    .push(Bytes::copy_from_slice(key));
            }
            [b"k8s", b"enc", ..] => self.has_foreign = true,
            _ => {
                if let Some((namespace, name)) = text(&key[SECRETS.len()..]).split_once('/') {
                    self.plain.push((namespace.to_owned(), name.to_owned()));
                }
            }
        }
    }
}
