//! Decides whether a survivor of a lost quorum may go on alone.

use std::collections::{BTreeMap, BTreeSet};

use super::recover::RecoverError;
use crate::ids::NodeId;
use crate::membership::assessment::quorum;
use crate::proto::store::{Member, Role};
use crate::storage::data_dir::NodeRecord;

/// How far a copy of the data goes; compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The term of its last entry.
    pub term: u64,
    /// The index of its last entry.
    pub index: u64,
}

/// The identity and data of a survivor.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The node's record in `identity.json`.
    pub record: NodeRecord,
    /// Whether it can prove its identity to the other members, and has a log that is whole and not
    /// outdated. If not, it cannot return to its cluster.
    pub can_return: bool,
    /// How far its log goes.
    pub extent: Extent,
    /// The revision of its state with every entry that can be read.
    pub revision: i64,
    /// Whether it holds the cluster's signing key.
    pub holds_signer: bool,
    /// The other members that it knows.
    pub others: Vec<OtherMember>,
    /// The voters, as far as it knows.
    pub voters: BTreeSet<NodeId>,
}

/// Another member, as the survivor knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherMember {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// Whether it has a copy of the data.
    pub holds_data: bool,
}

/// Another member's response.
#[derive(Clone, Debug)]
pub struct Heard {
    /// The member's id.
    pub node: NodeId,
    /// How far its log goes; none for a member without data.
    pub extent: Option<Extent>,
}

/// The members besides the survivor. `rows` may have several versions of a member, and it holds
/// data if it does in any of them.
pub(crate) fn other_members<'r>(
    own: &NodeRecord,
    rows: impl Iterator<Item = &'r Member>,
) -> Vec<OtherMember> {
    let mut others = BTreeMap::new();
    for row in rows.filter(|row| row.id != own.identity.node.0) {
        let other = others.entry(row.id).or_insert_with(|| OtherMember {
            node: NodeId(row.id),
            name: row.name.clone(),
            holds_data: false,
        });
        other.holds_data |= row.role() != Role::Spare;
    }
    others.into_values().collect()
}

/// Whether this survivor may go on alone. `given` are the extents that other survivors showed, and
/// `lost` the names of members whose data are lost for good.
///
/// # Errors
/// When another copy is newer, when a copy is unaccounted for, or when there is a quorum.
pub fn judge(
    survivor: &Survivor,
    heard: &[Heard],
    given: &[(String, Extent)],
    lost: &[String],
) -> Result<(), RecoverError> {
    let votes = |node: NodeId| survivor.voters.contains(&node);
    let responding = heard.iter().filter(|heard| votes(heard.node)).count();
    if !survivor.can_return && responding > 0 {
        return Err(RecoverError::CannotReturn { responding });
    }
    let with_this = responding + usize::from(votes(survivor.record.identity.node));
    if with_this >= quorum(survivor.voters.len()) && survivor.voters.len() > 1 {
        return Err(RecoverError::Alive {
            responding,
            voters: survivor.voters.len(),
        });
    }
    let name = |node: NodeId| {
        let mut others = survivor.others.iter();
        others
            .find(|other| other.node == node)
            .map_or_else(|| node.to_string(), |other| other.name.clone())
    };
    let told = heard
        .iter()
        .filter_map(|heard| Some((name(heard.node), heard.extent?)));
    let newest = told
        .chain(given.iter().cloned())
        .max_by_key(|(_, extent)| *extent);
    match newest {
        Some((node, theirs)) if theirs > survivor.extent => Err(RecoverError::Older {
            node,
            theirs,
            ours: survivor.extent,
        }),
        _ => all_are_known(survivor, heard, given, lost),
    }
}

/// Checks that no other copy is left out: the newest one may be there.
fn all_are_known(
    survivor: &Survivor,
    heard: &[Heard],
    given: &[(String, Extent)],
    lost: &[String],
) -> Result<(), RecoverError> {
    let is_known = |other: &&OtherMember| {
        let mut responses = heard.iter().filter(|heard| heard.node == other.node);
        // Without its key this node learns only that the other one runs.
        responses.any(|heard| heard.extent.is_some() || survivor.can_return)
            || given.iter().any(|(name, _)| *name == other.name)
            || lost.contains(&other.name)
    };
    let others = survivor.others.iter().filter(|other| other.holds_data);
    let unknown = others.filter(|other| !is_known(other));
    let unknown: Vec<_> = unknown.map(|other| other.name.as_str()).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(RecoverError::Unknown(unknown.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, Epoch, Identity, LogIndex};

    fn survivor(term: u64, index: u64) -> Survivor {
        let identity = Identity {
            cluster: ClusterId(1),
            epoch: Epoch(1),
            node: NodeId(1),
        };
        Survivor {
            record: NodeRecord {
                identity,
                name: "a".to_owned(),
                holds_log: true,
                elects_from: LogIndex(0),
                unfit: None,
            },
            can_return: true,
            extent: Extent { term, index },
            revision: 1,
            holds_signer: true,
            others: vec![OtherMember {
                node: NodeId(2),
                name: "b".to_owned(),
                holds_data: true,
            }],
            voters: (1..=5).map(NodeId).collect(),
        }
    }

    fn heard(term: u64, index: u64) -> Heard {
        Heard {
            node: NodeId(2),
            extent: Some(Extent { term, index }),
        }
    }

    #[test]
    fn only_the_newest_copy_goes_on() {
        let ours = survivor(4, 90);
        assert!(judge(&ours, &[heard(4, 90)], &[], &[]).is_ok());
        assert!(
            judge(&ours, &[heard(3, 200)], &[], &[]).is_ok(),
            "terms come first"
        );
        for newer in [heard(4, 91), heard(5, 1)] {
            let refused = judge(&ours, &[newer], &[], &[]).unwrap_err();
            assert!(matches!(&refused, RecoverError::Older { node, .. } if node == "b"));
        }
        let given = [("c".to_owned(), Extent { term: 5, index: 1 })];
        assert!(matches!(
            judge(&ours, &[], &given, &[]),
            Err(RecoverError::Older { .. })
        ));
    }

    #[test]
    fn every_other_copy_has_to_be_accounted_for() {
        let ours = survivor(4, 90);
        let refused = judge(&ours, &[], &[], &[]).unwrap_err();
        assert!(matches!(&refused, RecoverError::Unknown(names) if names == "b"));
        assert!(judge(&ours, &[], &[], &["b".to_owned()]).is_ok());
        let given = [("b".to_owned(), Extent { term: 4, index: 7 })];
        assert!(judge(&ours, &[], &given, &[]).is_ok());
        let spare = Survivor {
            others: vec![OtherMember {
                holds_data: false,
                ..ours.others[0].clone()
            }],
            ..ours
        };
        assert!(judge(&spare, &[], &[], &[]).is_ok());
    }

    #[test]
    fn a_cluster_that_still_has_a_quorum_is_not_recovered() {
        let heard = |nodes: &[u64]| {
            let one = |node: &u64| Heard {
                node: NodeId(*node),
                extent: Some(Extent { term: 1, index: 1 }),
            };
            nodes.iter().map(one).collect::<Vec<_>>()
        };
        assert!(judge(&survivor(4, 90), &heard(&[2]), &[], &[]).is_ok());
        assert!(
            judge(&survivor(4, 90), &heard(&[2, 9]), &[], &[]).is_ok(),
            "a spare has no vote"
        );
        assert!(matches!(
            judge(&survivor(4, 90), &heard(&[2, 3]), &[], &[]),
            Err(RecoverError::Alive {
                responding: 2,
                voters: 5
            })
        ));
    }

    #[test]
    fn a_survivor_without_its_key_leaves_the_cluster_to_those_that_answer() {
        let without_key = Survivor {
            can_return: false,
            ..survivor(4, 90)
        };
        assert!(judge(&without_key, &[], &[], &["b".to_owned()]).is_ok());
        assert!(matches!(
            judge(&without_key, &[heard(1, 1)], &[], &[]),
            Err(RecoverError::CannotReturn { responding: 1 })
        ));
    }

    #[test]
    fn a_member_holds_data_if_it_does_before_or_after_an_uncommitted_change() {
        let own = survivor(1, 1).record;
        let row = |id, name: &str, role: Role| Member {
            id,
            name: name.to_owned(),
            role: role.into(),
            ..Member::default()
        };
        let rows = [
            row(2, "demoted", Role::Voter),
            row(3, "promoted", Role::Spare),
            row(4, "spare", Role::Spare),
            row(2, "demoted", Role::Spare),
            row(3, "promoted", Role::Voter),
            row(own.identity.node.0, &own.name, Role::Voter),
        ];
        let others = other_members(&own, rows.iter()).into_iter();
        let others: Vec<_> = others.map(|one| (one.node.0, one.holds_data)).collect();
        assert_eq!(others, [(2, true), (3, true), (4, false)]);
    }
}
