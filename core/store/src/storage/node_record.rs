//! The content of `identity.json`: which node of which cluster a data directory belongs to, or that
//! a new cluster is being created there.

use crate::ids::{ClusterId, Epoch, Identity, LogIndex, NodeId};

/// The layout of the directory and of `identity.json` that this program writes.
pub(super) const FORMAT: u32 = 1;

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
    /// Whether the data were found to be older than what other nodes count on. This stays set until
    /// another node owns the directory.
    pub outdated: bool,
}

/// A command that creates a new cluster. Until it has ended, `identity.json` names the command and
/// no node. A start begins anew only where the same command was interrupted. Otherwise it could
/// serve an empty store where the data of a file were to be, or where a volume is not mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// The first start of a node.
    Start,
    /// The same in a directory that existed and was empty.
    Bootstrap,
    /// `quorate restore`.
    Restore,
}

impl Founding {
    /// The command as it is typed.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Start => "quorate start",
            Self::Bootstrap => "quorate start --bootstrap",
            Self::Restore => "quorate restore",
        }
    }

    /// Reads the content of `identity.json`. `None` if no such command has written it.
    pub(super) fn decode(content: &[u8]) -> Option<Self> {
        let mut all = [Self::Start, Self::Bootstrap, Self::Restore].into_iter();
        all.find(|founding| founding.encode() == content)
    }

    /// The content of `identity.json`.
    pub(super) fn encode(self) -> Vec<u8> {
        format!("{{\"unfinished\": \"{}\"}}\n", self.command()).into_bytes()
    }
}

/// `identity.json` as it is stored. Ids are strings, because JSON numbers lose the last digits of
/// 64 bits.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct IdentityFile {
    format: u32,
    #[serde(default)]
    cluster: String,
    #[serde(default)]
    epoch: u64,
    #[serde(default)]
    node: String,
    #[serde(default)]
    name: String,
    /// Never left out. A node without a log deletes what is left of one.
    #[serde(default)]
    holds_log: Option<bool>,
    #[serde(default)]
    elects_from: u64,
    #[serde(default)]
    outdated: bool,
    /// Covers everything else. Files of the first versions have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
}

impl IdentityFile {
    fn expected_checksum(&self) -> u32 {
        let rest = Self {
            checksum: None,
            ..self.clone()
        };
        crc32fast::hash(&serde_json::to_vec(&rest).expect("strings and numbers"))
    }
}

/// Why a record cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RecordError {
    /// It is damaged, for this reason.
    Damaged(String),
    /// A newer program wrote it, in this format.
    Newer(u32),
}

impl NodeRecord {
    /// Reads the content of `identity.json`.
    pub(super) fn decode(content: &[u8]) -> Result<Self, RecordError> {
        if content.is_empty() {
            return Err(RecordError::Damaged("the file is empty".to_owned()));
        }
        let file: IdentityFile = serde_json::from_slice(content)
            .map_err(|error| RecordError::Damaged(error.to_string()))?;
        if file.format > FORMAT {
            return Err(RecordError::Newer(file.format));
        }
        let damaged = |detail: &str| RecordError::Damaged(detail.to_owned());
        if file
            .checksum
            .is_some_and(|checksum| checksum != file.expected_checksum())
        {
            return Err(damaged("the file is not as it was written"));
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
            holds_log: file
                .holds_log
                .ok_or_else(|| damaged("holds_log is missing"))?,
            elects_from: LogIndex(file.elects_from),
            outdated: file.outdated,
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
            holds_log: Some(self.holds_log),
            elects_from: self.elects_from.0,
            outdated: self.outdated,
            checksum: None,
        };
        file.checksum = Some(file.expected_checksum());
        serde_json::to_vec_pretty(&file).expect("strings and numbers")
    }

    /// The name in a record that need not be whole; empty when it has none.
    pub(super) fn name_in(content: &[u8]) -> String {
        let file = serde_json::from_slice::<IdentityFile>(content);
        file.map(|file| file.name).unwrap_or_default()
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
            outdated: false,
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
        assert!(damage(br#"{"format": 1}"#).contains("is not an id"));
        assert!(damage(b"{").contains("line 1"));
        let newer = br#"{"format": 2, "something": "else"}"#;
        assert_eq!(NodeRecord::decode(newer), Err(RecordError::Newer(2)));
    }
}
