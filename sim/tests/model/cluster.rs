//! The state of the model, and its steps. A step returns `None` if it cannot happen.
//!
//! Any call may come at any time or never, which covers partitions and pauses. A call and its
//! response are one step. But the caller counts a vote or an acknowledgement for as long as it
//! stays in its term, whatever has become of the sender's disk.

use std::collections::BTreeMap;

use quorate::ids::NodeId;
use quorate::raft::log::segments::PeerPosition;
use quorate::raft::rollback::divergence::{Outline, OwnLog};
use quorate::raft::rollback::fence::Fence;
use quorate::raft::rollback::findings::{Findings, PeerReport, Verdict};
use quorate::raft::rollback::incarnations::Check;
use quorate::raft::types::Vote;
use quorate::runtime::Instant;

use crate::log::{Id, Log, wide};
use crate::process::{Disk, Phase, Process, TIMEOUT};
use crate::scope::{Budget, COPY, Fact, Safeguard, Scope, node_id};

/// More terms than the elections of any scope can use.
const SKIPPED_TERMS: u8 = 8;

/// The processes, and what only the checker knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) nodes: [Process; COPY + 1],
    pub(crate) left: Budget,
    /// A member, and an earlier state of its disk.
    pub(crate) image: Option<(usize, Disk)>,
    /// The acknowledged writes that have to survive.
    owed: Log,
    /// A bit for each term that has had a leader.
    led_terms: u64,
    skips: u8,
    /// A bit for each [`Fact`].
    facts: u16,
}

impl Cluster {
    /// Member 0 leads term 1, and all members have committed its first entry.
    pub(crate) fn new(scope: &Scope) -> Self {
        let mut cluster = Self {
            left: scope.budget,
            ..Self::default()
        };
        cluster.owed.push((1, 0));
        cluster.nodes[0].phase = Phase::Leader;
        cluster.nodes[0].disk = Disk {
            term: 1,
            log: cluster.owed,
            committed: 1,
            ..Disk::default()
        };
        for node in 1..scope.voters {
            cluster.nodes[node].phase = Phase::Voter;
            cluster.append(scope, 0, node);
        }
        cluster
    }

    pub(crate) fn saw(&self, fact: Fact) -> bool {
        self.facts >> fact as u16 & 1 == 1
    }

    pub(crate) fn note(&mut self, fact: Fact, holds: bool) {
        self.facts |= u16::from(holds) << fact as u16;
    }

    pub(crate) fn campaign(&mut self, scope: &Scope, node: usize, term: u8) -> Option<()> {
        require(self.allows(scope, node, self.nodes[node].disk.log.last()))?;
        spend(&mut self.left.elections)?;
        self.nodes[node].disk.term = term;
        self.nodes[node].phase = Phase::Candidate(1 << scope.member(node));
        Some(())
    }

    pub(crate) fn vote(&mut self, scope: &Scope, candidate: usize, voter: usize) -> Option<()> {
        let Disk { term, log, .. } = self.nodes[candidate].disk;
        require(self.nodes[voter].disk.term < term && self.allows(scope, voter, log.last()))?;
        require(self.admits(scope, voter, candidate, Check::IfChanged))?;
        (self.nodes[voter].phase, self.nodes[voter].disk.term) = (Phase::Voter, term);
        if let Phase::Candidate(votes) = &mut self.nodes[candidate].phase {
            *votes |= 1 << scope.member(voter);
        }
        Some(())
    }

    fn allows(&self, scope: &Scope, voter: usize, last: Id) -> bool {
        let voter = &self.nodes[voter];
        last >= voter.disk.log.last()
            && (Fence(wide(voter.disk.fence)).allows(wide(last))
                || scope.lacks(Safeguard::FenceDemand))
            && (voter.restriction_allows(last) || scope.lacks(Safeguard::Restriction))
    }

    /// The votes arrive.
    pub(crate) fn win(&mut self, scope: &Scope, node: usize) -> Option<()> {
        let candidate = self.nodes[node];
        require(scope.is_quorum(|member| candidate.has_vote_of(member)))?;
        for member in
            (0..scope.voters).filter(|it| scope.recalls(*it) && candidate.has_vote_of(*it))
        {
            self.nodes[node].disk.remember(member, (0, 0));
        }
        self.note(
            Fact::TwoLeaders,
            self.led_terms >> candidate.disk.term & 1 == 1,
        );
        self.led_terms |= 1 << candidate.disk.term;
        self.nodes[node].phase = Phase::Leader;
        self.write(node);
        Some(())
    }

    pub(crate) fn write(&mut self, leader: usize) -> Id {
        let disk = &mut self.nodes[leader].disk;
        disk.log.push((disk.term, leader as u8));
        disk.log.last()
    }

    pub(crate) fn append(&mut self, scope: &Scope, leader: usize, node: usize) -> Option<()> {
        let (sent, Process { phase, disk, .. }) = (self.nodes[leader].disk, self.nodes[node]);
        require(disk.term <= sent.term)?;
        if scope.cloned == Some(scope.member(leader))
            && (disk.term < sent.term || phase != Phase::Follower)
        {
            self.nodes[node].admits_copy = leader == COPY;
        }
        require(self.admits(scope, node, leader, Check::IfChanged))?;
        let vote = |term: u8| Vote::new(term.into(), node_id(leader));
        let own = OwnLog {
            vote: vote(disk.term),
            committed: disk.applied().log_ids().last(),
        };
        if own
            .divergence(&vote(sent.term), sent.log.log_ids())
            .is_some()
            && !scope.lacks(Safeguard::Divergence)
        {
            self.note(Fact::Diverged, true);
            self.leave(node);
            return Some(());
        }
        self.nodes[node].phase = Phase::Follower;
        self.nodes[node].disk.follow(&sent);
        self.nodes[node]
            .disk
            .remember(scope.member(leader), sent.log.last());
        self.nodes[leader]
            .disk
            .remember(scope.member(node), sent.log.last());
        self.commit(scope, leader);
        let [ours, theirs] = [node, leader].map(|it| self.nodes[it].disk.applied());
        self.note(Fact::SilentDifference, !ours.agrees(&theirs));
        Some(())
    }

    fn commit(&mut self, scope: &Scope, leader: usize) {
        let disk = &mut self.nodes[leader].disk;
        let Some(index) = (disk.committed + 1..=disk.log.len).rfind(|index| {
            let stored = (disk.term, (disk.term, *index));
            scope.is_quorum(|it| it == scope.member(leader) || disk.positions[it] >= stored)
        }) else {
            return;
        };
        disk.committed = index;
        let applied = disk.applied();
        self.note(Fact::LostWrite, !applied.agrees(&self.owed));
        if !self.saw(Fact::Limit) && applied.starts_with(&self.owed) {
            self.owed = applied;
        }
    }

    /// Whether `node` takes a call of `caller`. The known address is that of the original.
    fn admits(&mut self, scope: &Scope, node: usize, caller: usize, check: Check) -> bool {
        if scope.cloned != Some(scope.member(caller)) || scope.lacks(Safeguard::Incarnations) {
            return true;
        }
        let is_copy = caller == COPY;
        if check.waits(Some(self.nodes[node].admits_copy.into()), is_copy.into()) {
            self.nodes[node].admits_copy = is_copy && self.saw(Fact::OriginalHidden);
        }
        self.nodes[node].admits_copy == is_copy
    }

    /// The rollback check, which reaches the members in the bit set `reached`. With `stale`, those
    /// that do not lead have lost their positions in a power cut.
    pub(crate) fn check(
        &mut self,
        scope: &Scope,
        node: usize,
        reached: u8,
        stale: bool,
    ) -> Option<()> {
        let (me, held) = (scope.member(node), self.nodes[node].disk.held());
        let (mut reports, mut misses_witness) = (BTreeMap::new(), false);
        for peer in (0..scope.voters).filter(|peer| *peer != me) {
            let it = self.nodes[peer];
            let has_lost = stale && it.phase != Phase::Leader;
            let of_this_node = if has_lost {
                PeerPosition::default()
            } else {
                it.disk.remembered(me)
            };
            // A node that waits for its repair responds only with proof of a rollback.
            let is_mute = matches!(it.phase, Phase::Flawed(_)) && of_this_node <= held;
            if reached >> peer & 1 == 0 || is_mute {
                misses_witness |= it.disk.remembered(me) > held
                    || it.has_vote_of(me) && u64::from(it.disk.term) > held.term;
            } else if self.admits(scope, peer, node, Check::IfNew) {
                reports.insert(
                    node_id(peer),
                    PeerReport {
                        of_this_node,
                        own: it.disk.held(),
                        leader: None,
                    },
                );
            } else {
                self.note(Fact::CopyRefused, true);
                if !scope.lacks(Safeguard::Mark) {
                    self.nodes[node] = Process::default();
                }
                return Some(());
            }
        }
        match self.judge(scope, node, &reports) {
            Verdict::Undecided => return None,
            Verdict::Forgotten { .. } => {
                self.note(Fact::ImageRefused, true);
                self.leave(node);
            }
            Verdict::Passed if node != COPY && misses_witness => self.pass_limit(scope),
            Verdict::Passed => {}
        }
        if node == COPY && self.saw(Fact::OriginalHidden) && !self.saw(Fact::CopyRefused) {
            self.pass_limit(scope);
        }
        Some(())
    }

    /// Follows `RollbackCheck::run` from the responses on, when all waits are over.
    fn judge(
        &mut self,
        scope: &Scope,
        node: usize,
        reports: &BTreeMap<NodeId, PeerReport>,
    ) -> Verdict {
        let (me, process) = (node_id(scope.member(node)), &mut self.nodes[node]);
        let (held, view, began) = (process.disk.held(), scope.view(), Instant::default());
        let remembered = reports.iter().map(|(peer, it)| (*peer, it.of_this_node));
        let remembered = remembered.chain([(me, held)]).collect();
        let (mut findings, voters) = (Findings::default(), [view.voters()]);
        findings.note_own(reports, &voters);
        let verdict = findings.judge(
            held,
            &remembered,
            view,
            &voters,
            TIMEOUT,
            (began, began + TIMEOUT),
        );
        if verdict == Verdict::Passed {
            process.phase = Phase::Voter;
            process.disk.term = process.disk.term.max(findings.term as u8);
            if findings.may_have_missed_terms(&voters, me) && !scope.lacks(Safeguard::SkippedTerms)
            {
                // No two draws are equal.
                self.skips += 1;
                process.disk.term += SKIPPED_TERMS * self.skips;
            }
            findings.restriction.begin(began, TIMEOUT);
            let longest = findings
                .restriction
                .waits_for(began, held.last)
                .map(|it| reports[&it].own.last);
            process.longest = longest.map(|(term, index)| (term as u8, index as u8));
        }
        verdict
    }

    /// The run passes a limit that `raft.md` admits. From now on the cluster owes only the writes
    /// that a quorum still has in its logs or behind its fences.
    pub(crate) fn pass_limit(&mut self, scope: &Scope) {
        self.note(Fact::Limit, true);
        let keeps = |it: &Disk, owed: &Log| it.log.starts_with(owed) || it.fence >= owed.last();
        while !scope.is_quorum(|member| {
            let mut copies = scope
                .processes()
                .filter(|it| scope.member(*it) == member)
                .map(|it| &self.nodes[it]);
            copies.all(|it| it.phase == Phase::Absent || keeps(&it.disk, &self.owed))
        }) {
            self.owed = self.owed.prefix(self.owed.len - 1);
        }
    }

    pub(crate) fn leave(&mut self, node: usize) {
        (self.nodes[node].phase, self.nodes[node].longest) = (Phase::Flawed(None), None);
    }

    pub(crate) fn ask_for_fence(
        &mut self,
        scope: &Scope,
        node: usize,
        leader: usize,
    ) -> Option<()> {
        require(self.admits(scope, leader, node, Check::Always))?;
        spend(&mut self.left.fences)?;
        let Disk {
            term,
            log,
            committed,
            ..
        } = self.nodes[leader].disk;
        if scope.lacks(Safeguard::Fence) {
            self.nodes[node] = Process::new(Phase::Voter, Disk::default());
        } else if scope.lacks(Safeguard::FenceEntry) {
            let confirms =
                |it: usize| self.nodes[it].is_in_raft() && self.nodes[it].disk.term == term;
            require(committed == log.len && scope.is_quorum(confirms))?;
            self.begin_log(scope, node, &log);
        } else {
            self.nodes[node].phase = Phase::Flawed(Some(self.write(leader)));
        }
        Some(())
    }

    /// The leader responds as `fencing::give` does.
    pub(crate) fn mend(
        &mut self,
        scope: &Scope,
        node: usize,
        leader: usize,
        asked: Id,
    ) -> Option<()> {
        let disk = self.nodes[leader].disk;
        require(disk.term == asked.0 && disk.committed >= asked.1)?;
        require(disk.positions[scope.member(node)].1 < asked)?;
        self.begin_log(scope, node, &disk.applied());
        Some(())
    }

    /// Sets the old log aside. The leader's log `fenced` ends with the fence.
    fn begin_log(&mut self, scope: &Scope, node: usize, fenced: &Log) {
        let applied = self.nodes[node].disk.applied();
        let outline = Outline {
            term_ends: fenced.log_ids().collect(),
            base: None,
        };
        let is_kept = applied.log_ids().last().is_some_and(|id| outline.lacks(id))
            && !scope.lacks(Safeguard::Outline);
        self.note(Fact::Repaired, true);
        self.note(Fact::OnlyCopyKept, is_kept);
        self.note(
            Fact::OnlyCopyDiscarded,
            !is_kept && !fenced.starts_with(&applied),
        );
        let fence = fenced.last();
        let counts_vote = |it: &Process| it.has_vote_of(node) && it.disk.term > fence.0;
        self.note(Fact::VoteOutlivedRepair, self.nodes.iter().any(counts_vote));
        let term = if scope.lacks(Safeguard::FenceVote) {
            0
        } else {
            fence.0
        };
        self.nodes[node].phase = Phase::Voter;
        self.nodes[node].disk = Disk {
            term,
            fence,
            ..Disk::default()
        };
    }

    /// Clears the positions that no step will read, so that more states are equal.
    pub(crate) fn normalize(&mut self, scope: &Scope) {
        for member in (0..scope.voters).filter(|it| !scope.recalls(*it)) {
            for node in self.nodes.iter_mut().filter(|it| it.phase != Phase::Leader) {
                node.disk.positions[member] = (0, (0, 0));
            }
        }
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Takes one from a part of the budget.
pub(crate) fn spend(left: &mut u8) -> Option<()> {
    left.checked_sub(1).map(|rest| *left = rest)
}
