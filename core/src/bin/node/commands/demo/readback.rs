//! The content of a node.

use crate::client::{Channel, Endpoint};
use crate::exit::Failure;
use prost::Message;
use quorate::proto::etcdserverpb::{HashKvRequest, RangeRequest};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

/// The range of all keys, as etcd's clients write it.
const ALL: &[u8] = &[0];

/// Everything on one node at one revision.
pub(super) struct Content {
    /// The keys with their values.
    pub(super) keys: BTreeMap<String, String>,
    /// The hash of all keys with values, revisions, versions and leases, in order, and of the
    /// history. The revision follows the hash.
    pub(super) digest: String,
}

impl Content {
    /// The read is linearizable, so the node has applied every acknowledged write before it
    /// responds.
    pub(super) async fn read(endpoint: &Endpoint) -> Result<Self, Failure> {
        let channel = Channel::connect(endpoint).await?;
        let request = RangeRequest {
            key: ALL.into(),
            range_end: ALL.into(),
            ..RangeRequest::default()
        };
        let all = channel.kv().range(request).await?.into_inner();
        let revision = all.header.map_or(0, |header| header.revision);
        let mut maintenance = channel.maintenance();
        let history = maintenance.hash_kv(HashKvRequest { revision }).await?;
        let (mut keys, mut hash) = (BTreeMap::new(), DefaultHasher::new());
        hash.write_u32(history.get_ref().hash);
        for pair in all.kvs {
            hash.write(&pair.encode_length_delimited_to_vec());
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            keys.insert(text(&pair.key), text(&pair.value));
        }
        let digest = format!("digest {:016x}, revision {revision}", hash.finish());
        Ok(Self { keys, digest })
    }
}
