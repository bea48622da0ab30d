//! The rounds in which a leader compares the members' digests, and its verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ids::NodeId;
use crate::membership::status::Agreement;
use crate::proto::peer::digest_report::Outcome;
use crate::proto::peer::{DigestReport, DigestRequest, StateDigest};
use crate::runtime::Instant;

/// A member that has not responded for this long is away.
const AWAY: Duration = Duration::from_secs(5);

/// How soon the next round should begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A member that differed may be mended.
    AtOnce,
    /// The leader is new, or a member has started or returned.
    Soon,
    Routine,
    /// A member still reads. A new round would discard its work.
    Late,
}

/// What a leader knows of its members' states in one term.
#[derive(Debug, Default)]
pub struct Comparison {
    term: u64,
    request: Option<DigestRequest>,
    members: BTreeMap<NodeId, Member>,
}

#[derive(Debug, Default)]
struct Member {
    heard: Instant,
    /// Whether its state is an unconfirmed copy of another member's.
    is_copy: bool,
    /// Whether the member was away after its digest of this round.
    has_returned: bool,
    /// The outcome in this round, and when it arrived.
    outcome: Option<(Outcome, Instant)>,
    /// The last verdict, and when its digest arrived. It stays until another round replaces it.
    verdict: Option<(Agreement, Instant)>,
}

impl Comparison {
    /// The request for the appends of `term`.
    pub(in crate::raft) fn request(&self, term: u64) -> Option<DigestRequest> {
        self.request.filter(|_| self.term == term)
    }

    /// The last verdict of `term` on a member, and its time.
    #[must_use]
    pub fn verdict(&self, term: u64, node: NodeId) -> Option<(Agreement, Instant)> {
        self.members
            .get(&node)?
            .verdict
            .filter(|_| self.term == term)
    }

    /// Begins a round. No entry behind `index` may be committed yet.
    pub(super) fn begin(&mut self, term: u64, index: u64) {
        let round = self.request(term).map_or(1, |last| last.round + 1);
        if self.term != term {
            self.members.clear();
        }
        (self.term, self.request) = (
            term,
            Some(DigestRequest {
                round,
                index,
                agreed: None,
            }),
        );
        for member in self.members.values_mut() {
            (member.outcome, member.has_returned) = (None, false);
        }
    }

    /// Notes a member's response to an append of `term`.
    pub(in crate::raft) fn note(
        &mut self,
        term: u64,
        node: NodeId,
        report: DigestReport,
        now: Instant,
    ) {
        if self
            .request(term)
            .is_none_or(|request| request.round != report.round)
        {
            return;
        }
        let member = self.members.entry(node).or_default();
        member.has_returned |= member.outcome.is_some() && now - member.heard >= AWAY;
        (member.heard, member.is_copy) = (now, report.is_copy);
        if member.outcome.map(|(known, _)| known) != report.outcome {
            member.outcome = report.outcome.map(|outcome| (outcome, now));
        }
    }

    /// Forgets the nodes that hold no state any more.
    pub(super) fn retain(&mut self, holds_state: impl Fn(NodeId) -> bool) {
        self.members.retain(|node, _| holds_state(*node));
    }

    /// Judges the digests of this `format`. A joint configuration has two sets of `voters`.
    pub(super) fn judge(&mut self, voters: &[BTreeSet<NodeId>], format: u32) {
        let hash_of = |member: &Member| match member.outcome? {
            (Outcome::Digest(digest), at) if digest.format == format => Some((digest.hash, at)),
            _ => None,
        };
        let mut groups = BTreeMap::<u64, BTreeSet<NodeId>>::new();
        for (node, member) in &self.members {
            if let Some((hash, _)) = hash_of(member) {
                groups.entry(hash).or_default().insert(*node);
            }
        }
        let has_witness = |group: &BTreeSet<NodeId>| {
            let originals = group.iter().filter(|node| !self.members[node].is_copy);
            let is_unanimous = groups.len() == 1 && voters.iter().all(|set| set.is_subset(group));
            originals.count() > 1 || is_unanimous && group.len() > 1
        };
        let decides = |group: &BTreeSet<NodeId>| {
            let is_majority =
                |set: &BTreeSet<NodeId>| 2 * set.intersection(group).count() > set.len();
            // The only voter may be the damaged one, so it overrules nobody without a second copy.
            voters.iter().all(is_majority) && (has_witness(group) || self.members.len() == 1)
        };
        let agreed = groups
            .iter()
            .find(|(_, group)| decides(group))
            .map(|(hash, _)| *hash);
        if let Some(request) = &mut self.request {
            request.agreed = agreed
                .filter(|hash| has_witness(&groups[hash]))
                .map(|hash| StateDigest { format, hash });
        }
        for member in self.members.values_mut() {
            member.verdict = match (hash_of(member), agreed) {
                (Some((hash, at)), Some(agreed)) if hash == agreed => Some((Agreement::Agrees, at)),
                (Some((_, at)), Some(_)) => Some((Agreement::Differs, at)),
                (Some((_, at)), None) if groups.len() > 1 => Some((Agreement::Undecided, at)),
                _ => member.verdict,
            };
        }
    }

    /// How soon the leader of `term` should begin the next round.
    pub(super) fn urgency(&self, term: u64, now: Instant) -> Urgency {
        let mut present = self
            .members
            .values()
            .filter(|member| now - member.heard < AWAY);
        let is_new =
            |it: &Member| it.has_returned || matches!(it.outcome, Some((Outcome::Missed(_), _)));
        let differed = |it: &Member| {
            it.verdict
                .is_some_and(|(last, _)| last != Agreement::Agrees)
        };
        if self.request(term).is_none() {
            Urgency::Soon
        } else if present.clone().any(|member| member.outcome.is_none()) {
            Urgency::Late
        } else if present
            .clone()
            .any(|member| is_new(member) && differed(member))
        {
            Urgency::AtOnce
        } else if present.any(is_new) {
            Urgency::Soon
        } else {
            Urgency::Routine
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the digest of one node, from 0. A capital has another format, and `-` is
    /// none. `@` is an unconfirmed copy of `a`. Returns the agreed letter, and a sign for each
    /// verdict.
    fn judged(digests: &str, voters: &[&[u64]]) -> String {
        let mut comparison = Comparison::default();
        comparison.begin(1, 9);
        for (node, letter) in (0..).zip(digests.bytes()) {
            let digest = StateDigest {
                format: letter.is_ascii_uppercase().into(),
                hash: if letter == b'@' { b'a' } else { letter }.into(),
            };
            let outcome = (letter != b'-').then_some(Outcome::Digest(digest));
            comparison.note(
                1,
                NodeId(node),
                DigestReport {
                    round: 1,
                    outcome,
                    is_copy: letter == b'@',
                },
                Instant::default(),
            );
            // Reports of other rounds and terms count for nothing.
            for (term, round) in [(1, 0), (0, 1)] {
                comparison.note(
                    term,
                    NodeId(node),
                    DigestReport {
                        round,
                        outcome: None,
                        is_copy: false,
                    },
                    Instant::default(),
                );
            }
        }
        comparison.judge(
            &Vec::from_iter(
                voters
                    .iter()
                    .map(|set| set.iter().copied().map(NodeId).collect()),
            ),
            0,
        );
        let signs = comparison
            .members
            .values()
            .map(|member| match member.verdict {
                Some((Agreement::Agrees, _)) => '=',
                Some((Agreement::Differs, _)) => '!',
                Some((Agreement::Undecided, _)) => '?',
                None => '-',
            });
        let agreed = comparison
            .request
            .unwrap()
            .agreed
            .map_or('-', |it| char::from(it.hash as u8));
        format!("{agreed} {}", String::from_iter(signs))
    }

    #[test]
    fn only_a_majority_of_the_voters_with_two_copies_overrules_a_member() {
        let three: &[&[u64]] = &[&[0, 1, 2]];
        for (digests, voters, expected) in [
            ("baa", three, "a !=="),
            ("aa-b", three, "a ==-!"),
            ("a@b", three, "- ???"),
            ("a@-", three, "- ---"),
            ("a@@", three, "a ==="),
            ("abc", three, "- ???"),
            ("ab-", three, "- ??-"),
            ("ab-aa", three, "- ??-??"),
            ("aBB", three, "- ---"),
            ("aaB", three, "a ==-"),
            ("aabb", &[&[0, 1, 2], &[1, 2, 3]], "- ????"),
            ("a", &[&[0]], "- ="),
            ("ab", &[&[0]], "- ??"),
            ("aba", &[&[0]], "a =!="),
        ] {
            assert_eq!(judged(digests, voters), expected, "{digests}");
        }
    }
}
