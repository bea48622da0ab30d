//! The content of `identity.json`: which node of which cluster a data directory belongs to.

use super::FORMAT;
use crate::ids::{ClusterId, Epoch, Identity, LogIndex, NodeId};

/// The node to which a data directory belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// Node, cluster and epoch.
    pub identity: Identity,
    /// The node's name.
    pub name: String,
    /// Whether the node has a log and a state. A spare has neither.
    pub holds_log: bool,
    /// The node does not stand for election before its log reaches this index. A log that starts
    /// again from the beginning holds old configurations, and in one of them the node may have been
    /// the only voter.
    pub elects_from: LogIndex,
    /// Why the node must not run on these data.
    pub unfit: Option<Unfit>,
}

/// Why a node's data do not fit its cluster any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The data are older than what other nodes count on. A repair ends this.
    #[error("the disk was put back to an older state, or has lost data")]
    Outdated,
    /// The node has committed entries that the cluster has lost. A repair ends this.
    #[error("the cluster has lost writes that this node holds, and has gone on without them")]
    Diverged,
    /// The state has another digest than that of the majority. A repair ends this.
    #[error("its data differ from those of a majority of the voters")]
    Differs,
    /// The same member runs on another directory. Only a new owner ends this.
    #[error(
        "this directory is a second copy of a member that runs elsewhere. To add this machine, \
         move the directory aside, and join under another --name. If the other copy is gone for \
         good, move the directory aside, and run `quorate add-node --replace` with this node's \
         name on another member"
    )]
    SecondCopy,
}

/// `identity.json` as it is stored. Ids are strings, because JSON numbers lose the last digits of
/// 64 bits.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct IdentityFile {
    format: i32,
    cluster: String,
    epoch: u64,
    node: String,
    name: String,
    holds_log: bool,
    elects_from: u64,
    outdated: bool,
    /// Absent unless it is set, so that the checksums of older files hold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    diverged: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    second_copy: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    differs: bool,
    /// Covers the other fields.
    checksum: u32,
}

/// The field that `identity.json` has in every format.
#[derive(serde::Deserialize)]
struct Header {
    format: i32,
}

impl IdentityFile {
    fn expected_checksum(&self) -> u32 {
        let rest = Self {
            checksum: 0,
            ..self.clone()
        };
        crc32fast::hash(&serde_json::to_vec(&rest).expect("strings and numbers"))
    }
}

/// Why a record cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RecordError {
    /// The record is damaged, for this reason.
    Damaged(String),
    /// The record has this format, which is not ours.
    OtherFormat(i32),
}

impl NodeRecord {
    /// The record of a node whose directory has just been filled.
    #[must_use]
    pub fn new(identity: Identity, name: &str, holds_log: bool) -> Self {
        Self {
            identity,
            name: name.to_owned(),
            holds_log,
            elects_from: LogIndex(0),
            unfit: None,
        }
    }

    /// Reads the content of `identity.json`.
    pub(super) fn decode(content: &[u8]) -> Result<Self, RecordError> {
        if content.is_empty() {
            return Err(RecordError::Damaged("the file is empty".to_owned()));
        }
        let damaged = |error: serde_json::Error| RecordError::Damaged(error.to_string());
        let Header { format } = serde_json::from_slice(content).map_err(damaged)?;
        if format != FORMAT {
            return Err(RecordError::OtherFormat(format));
        }
        let file: IdentityFile = serde_json::from_slice(content).map_err(damaged)?;
        if file.checksum != file.expected_checksum() {
            return Err(RecordError::Damaged("it fails its checksum".to_owned()));
        }
        let id = |text: &str| match u64::from_str_radix(text, 16) {
            Ok(id) if id != 0 => Ok(id),
            _ => Err(RecordError::Damaged(format!("{text:?} is not an id"))),
        };
        Ok(Self {
            identity: Identity {
                cluster: ClusterId(id(&file.cluster)?),
                epoch: Epoch(file.epoch),
                node: NodeId(id(&file.node)?),
            },
            name: file.name,
            holds_log: file.holds_log,
            elects_from: LogIndex(file.elects_from),
            unfit: match (file.diverged, file.outdated) {
                _ if file.second_copy => Some(Unfit::SecondCopy),
                _ if file.differs => Some(Unfit::Differs),
                (true, _) => Some(Unfit::Diverged),
                (false, outdated) => outdated.then_some(Unfit::Outdated),
            },
        })
    }

    /// The content of `identity.json`.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut file = IdentityFile {
            format: FORMAT,
            cluster: self.identity.cluster.to_string(),
            epoch: self.identity.epoch.0,
            node: self.identity.node.to_string(),
            name: self.name.clone(),
            holds_log: self.holds_log,
            elects_from: self.elects_from.0,
            outdated: self.unfit == Some(Unfit::Outdated),
            diverged: self.unfit == Some(Unfit::Diverged),
            differs: self.unfit == Some(Unfit::Differs),
            second_copy: self.unfit == Some(Unfit::SecondCopy),
            checksum: 0,
        };
        file.checksum = file.expected_checksum();
        serde_json::to_vec_pretty(&file).expect("strings and numbers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_changes_a_record() {
        let record = NodeRecord {
            identity: Identity {
                cluster: ClusterId(0x5ca1_ab1e),
                epoch: Epoch(3),
                node: NodeId(0xbead),
            },
            name: "rack-1".to_owned(),
            holds_log: true,
            elects_from: LogIndex(70),
            unfit: None,
        };
        let written = record.encode();
        assert_eq!(NodeRecord::decode(&written), Ok(record.clone()));
        for bit in 0..written.len() * 8 {
            let mut flipped = written.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = NodeRecord::decode(&flipped) {
                assert_eq!(read, record, "bit {bit}");
            }
        }
    }

    #[test]
    fn damage_is_described_in_words() {
        let damage = |content: &[u8]| match NodeRecord::decode(content) {
            Err(RecordError::Damaged(detail)) => detail,
            other => panic!("{other:?}"),
        };
        assert_eq!(damage(b""), "the file is empty");
        assert!(damage(br#"{"format": 1}"#).contains("missing field"));
        assert!(damage(b"{").contains("line 1"));
        let newer = br#"{"format": 2, "something": "else"}"#;
        assert_eq!(NodeRecord::decode(newer), Err(RecordError::OtherFormat(2)));
    }
}
