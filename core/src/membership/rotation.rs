//! The next step of a rotation of the CAs, and its status for operators.
//!
//! The step follows from the member view and the members' reports. So every leader continues where
//! the last one has stopped. `core/store/src/state/keys.rs` has the phases.
//!
//! A phase ends only when every member has done its part. A member that missed the new CA could
//! never authenticate the others again. The operator skips an absent member by removing it, which
//! also ends its own key.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::status::NodeStatus;
use super::view::MemberView;
use crate::ids::NodeId;
use crate::proto::peer::KeyReport;
use crate::proto::store::{Member, Role, Rotation, RotationPhase};
use crate::runtime::WallTime;

/// What the leader has to do for a rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// Create the next CAs, in place of any that have signed nothing yet.
    Create,
    /// Give the next keys to this voter.
    HandOver(NodeId),
    /// End the present phase.
    Advance,
    /// Wait for these members.
    WaitFor(Vec<NodeId>),
    /// Wait until the clients' time is over.
    WaitUntil(WallTime),
}

/// The next step. `None` without a rotation. `reports` has the last report of each member, and a
/// fresh one of the `leader`.
#[must_use]
pub fn plan_rotation(
    view: &MemberView,
    leader: NodeId,
    reports: &BTreeMap<NodeId, KeyReport>,
    now: WallTime,
) -> Option<RotationStep> {
    let rotation = view.keys.rotation.as_ref()?;
    let new = view.keys.newest()?.generation;
    let report = |row: &Member| reports.get(&NodeId(row.id)).copied().unwrap_or_default();
    let those = |lacks: &dyn Fn(&Member) -> bool| -> Vec<NodeId> {
        let rows = view.members.values().filter(|row| lacks(row));
        rows.map(|row| NodeId(row.id)).collect()
    };
    let advance_after = |late: Vec<NodeId>| match late.is_empty() {
        true => RotationStep::Advance,
        false => RotationStep::WaitFor(late),
    };
    let leaving = those(&|row| row.leaving);
    let has_key = reports.get(&leader).is_some_and(|own| own.holds == new);
    Some(match rotation.phase() {
        RotationPhase::Unspecified => return None,
        // A member that is being removed may be a stolen one, and must not get the new key.
        RotationPhase::Requested | RotationPhase::Trust if !leaving.is_empty() => {
            RotationStep::WaitFor(leaving)
        }
        RotationPhase::Requested => RotationStep::Create,
        RotationPhase::Trust if !has_key || !removed_holders(view).is_empty() => {
            RotationStep::Create
        }
        RotationPhase::Trust => {
            let lacks_key = |row: &Member| row.role() == Role::Voter && report(row).holds != new;
            let ready = those(&|row| lacks_key(row) && report(row).trusts == new);
            match ready.first() {
                Some(voter) => RotationStep::HandOver(*voter),
                None => advance_after(those(&|row| report(row).trusts != new)),
            }
        }
        RotationPhase::Renew => advance_after(those(&|row| report(row).shows != new)),
        RotationPhase::Clients if rotation.grace_ms > 0 && now < clients_until(rotation) => {
            RotationStep::WaitUntil(clients_until(rotation))
        }
        RotationPhase::Clients => RotationStep::Advance,
    })
}

fn clients_until(rotation: &Rotation) -> WallTime {
    WallTime::from_millis(rotation.clients_from_ms) + Duration::from_millis(rotation.grace_ms)
}

/// The names of removed nodes that have held the signing key.
fn removed_holders(view: &MemberView) -> Vec<String> {
    let is_member = |id| view.members.contains_key(&NodeId(id));
    let name = |node: NodeId| match view.tombstones.get(&node) {
        Some(tombstone) => tombstone.name.clone(),
        None => node.to_string(),
    };
    let removed = view.keys.removed_holders(is_member);
    removed.map(NodeId).map(name).collect()
}

/// The cluster's CAs, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct KeyStatus {
    /// The phase of the rotation in progress: `requested`, `trust`, `renew` or `clients`.
    pub rotation: Option<&'static str>,
    /// The names of the members that the rotation waits for.
    pub waits_for: Vec<String>,
    /// Those of them that are lost.
    pub absent: Vec<String>,
    /// When clients of the old CA are cut off, in milliseconds since the Unix epoch.
    pub clients_until_ms: Option<u64>,
    /// The names of removed nodes whose copy of the signing key is valid.
    pub removed_holders: Vec<String>,
}

impl KeyStatus {
    /// The status by the member view. The rotation waits for the members `late`.
    #[must_use]
    pub fn of(view: &MemberView, late: &[NodeId], nodes: &[NodeStatus]) -> Self {
        let phase = view.keys.phase();
        let late = late.iter().filter(|_| !view.keys.admits_nodes());
        let waits_for: Vec<String> = late.map(|node| view.name(*node)).collect();
        let lost = nodes.iter().filter(|node| node.contact == "lost");
        let absent = lost.map(|node| node.name.clone());
        let rotation = view.keys.rotation.as_ref();
        let grace = rotation.filter(|_| phase == RotationPhase::Clients);
        Self {
            rotation: match phase {
                RotationPhase::Unspecified => None,
                RotationPhase::Requested => Some("requested"),
                RotationPhase::Trust => Some("trust"),
                RotationPhase::Renew => Some("renew"),
                RotationPhase::Clients => Some("clients"),
            },
            absent: absent.filter(|name| waits_for.contains(name)).collect(),
            waits_for,
            clients_until_ms: grace.map(|rotation| clients_until(rotation).millis()),
            removed_holders: removed_holders(view),
        }
    }
}

/// The lines of `quorate status`. There are none while all is well.
impl fmt::Display for KeyStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(until) = self.clients_until_ms.map(WallTime::from_millis) {
            writeln!(
                f,
                "  CA rotation: the members use the new CA. Clients need new certificates by {until}"
            )?;
        } else if let Some(phase) = self.rotation {
            write!(f, "  CA rotation: in the phase {phase}")?;
            if !self.waits_for.is_empty() {
                write!(f, ", waits for {}", self.waits_for.join(", "))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::RotationStep::{Advance, Create, HandOver, WaitFor, WaitUntil};
    use super::*;
    use crate::ids::{ClusterId, Epoch};
    use crate::proto::store::Authorities;

    const NEW: u64 = 7;

    /// The voters 1 and 2 and the standby 3, in a rotation to the generation [`NEW`].
    fn view(phase: RotationPhase) -> MemberView {
        let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
        for (id, role) in [(1, Role::Voter), (2, Role::Voter), (3, Role::Standby)] {
            let row = Member {
                id,
                role: role.into(),
                ..Member::default()
            };
            view.members.insert(NodeId(id), row);
        }
        view.keys.current = Some(Authorities::default());
        view.keys.rotation = Some(Rotation {
            phase: phase.into(),
            other: Some(Authorities {
                generation: NEW,
                ..Authorities::default()
            }),
            clients_from_ms: 90,
            ..Rotation::default()
        });
        view
    }

    /// The step of the leader 1 at the time 100. A member reports `t` if it trusts the new CAs, `h`
    /// if it holds their keys, and `s` if it shows their certificates.
    fn step(view: &MemberView, said: [&str; 3]) -> RotationStep {
        let report = |said: &str| {
            let of = |letter| if said.contains(letter) { NEW } else { 0 };
            KeyReport {
                trusts: of('t'),
                holds: of('h'),
                shows: of('s'),
            }
        };
        let reports = (1..).map(NodeId).zip(said.map(report)).collect();
        plan_rotation(view, NodeId(1), &reports, WallTime::from_millis(100)).unwrap()
    }

    #[test]
    fn the_new_cas_sign_when_all_trust_them_and_only_voters_get_the_key() {
        let view = view(RotationPhase::Trust);
        assert_eq!(step(&view, ["th", "", "t"]), WaitFor(vec![NodeId(2)]));
        assert_eq!(step(&view, ["th", "t", "t"]), HandOver(NodeId(2)));
        assert_eq!(step(&view, ["th", "th", ""]), WaitFor(vec![NodeId(3)]));
        assert_eq!(step(&view, ["th", "th", "t"]), Advance);
    }

    #[test]
    fn a_key_that_the_leader_lacks_or_a_removed_node_has_is_replaced() {
        let mut view = view(RotationPhase::Trust);
        assert_eq!(step(&view, ["t", "th", "t"]), Create);
        view.keys.holders = vec![1, 9];
        assert_eq!(step(&view, ["th", "th", "t"]), Create);
    }

    #[test]
    fn no_key_is_made_or_sent_while_a_member_is_being_removed() {
        for phase in [RotationPhase::Requested, RotationPhase::Trust] {
            let mut view = view(phase);
            view.members.get_mut(&NodeId(2)).unwrap().leaving = true;
            assert_eq!(step(&view, ["th", "t", "t"]), WaitFor(vec![NodeId(2)]));
        }
    }

    #[test]
    fn the_old_cas_go_when_all_members_have_renewed_and_the_clients_time_is_over() {
        let renewing = view(RotationPhase::Renew);
        assert_eq!(step(&renewing, ["s", "s", "t"]), WaitFor(vec![NodeId(3)]));
        assert_eq!(step(&renewing, ["s", "s", "s"]), Advance);
        let mut view = view(RotationPhase::Clients);
        let later = WaitUntil(WallTime::from_millis(101));
        for (grace_ms, expected) in [(11, later), (10, Advance), (0, Advance)] {
            view.keys.rotation.as_mut().unwrap().grace_ms = grace_ms;
            assert_eq!(step(&view, ["", "", ""]), expected);
        }
    }
}
