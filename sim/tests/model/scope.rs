//! The bounds of one search, the steps that it tries, and the properties that it checks.

use std::sync::OnceLock;

use quorate::ids::{ClusterId, Epoch, NodeId};
use quorate::membership::{MemberView, Role};
use quorate::proto::store::Member;
use stateright::{Model, Property};

use crate::cluster::{Cluster, spend};
use crate::log::Id;
use crate::process::{Phase, Process};

/// The process of the second copy. Each other process has the number of its member.
pub(crate) const COPY: usize = 5;

pub(crate) const ONE_LEADER: &str = "one leader in a term";
pub(crate) const WRITES_STAY: &str = "no acknowledged write is lost";
pub(crate) const STATES_EQUAL: &str = "members never differ in silence";
pub(crate) const ONLY_COPY_STAYS: &str = "an only copy is never discarded";

/// A part of the design that a search can switch off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safeguard {
    Divergence,
    Restriction,
    SkippedTerms,
    Incarnations,
    /// A refused copy never starts again.
    Mark,
    Fence,
    FenceVote,
    FenceDemand,
    /// The fence is a new entry, and not a read index.
    FenceEntry,
    Outline,
}

/// What has happened in a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fact {
    TwoLeaders,
    /// A leader has committed a log that contradicts a write which the cluster owes.
    LostWrite,
    /// A follower has accepted an append, and has applied other entries than its leader.
    SilentDifference,
    /// A repair has not kept applied entries that the leader lacks.
    OnlyCopyDiscarded,
    /// An older image has passed while a peer that relies on it was silent, a restriction has
    /// ended early, or a copy has first started while the original was hidden.
    Limit,
    /// The original responds to no question about its incarnation.
    OriginalHidden,
    ImageRefused,
    CopyRefused,
    Diverged,
    Repaired,
    OnlyCopyKept,
    VoteOutlivedRepair,
}

/// How often each step may happen. Each election and each fence adds a write of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) elections: u8,
    pub(crate) writes: u8,
    pub(crate) damages: u8,
    pub(crate) images: u8,
    pub(crate) fences: u8,
}

/// The bounds of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) voters: usize,
    pub(crate) budget: Budget,
    /// The members that may campaign, be damaged, and have an image taken.
    pub(crate) candidates: &'static [usize],
    pub(crate) damaged: &'static [usize],
    pub(crate) imaged: &'static [usize],
    /// The image of this member starts beside the original, and not in its place.
    pub(crate) cloned: Option<usize>,
    /// Whether a run ends before [`Fact::Limit`].
    pub(crate) stops_at_limit: bool,
    pub(crate) without: Option<Safeguard>,
    /// Some run has to reach each of these facts.
    pub(crate) reaches: &'static [Fact],
    pub(crate) view: OnceLock<MemberView>,
}

/// What a process does next. A `usize` is the process that it calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Campaign { term: u8 },
    GetVote(usize),
    Win,
    Write,
    Append(usize),
    Damage,
    TakeImage,
    StartImage,
    HideOriginal,
    Check { reached: u8, stale: bool },
    EndRestriction,
    AskForFence(usize),
    Mend(usize, Id),
}

impl Scope {
    pub(crate) fn lacks(&self, safeguard: Safeguard) -> bool {
        self.without == Some(safeguard)
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = usize> {
        (0..self.voters).chain(self.cloned.map(|_| COPY))
    }

    pub(crate) fn member(&self, process: usize) -> usize {
        self.cloned.filter(|_| process == COPY).unwrap_or(process)
    }

    /// Whether the member may ever run the rollback check.
    pub(crate) fn recalls(&self, member: usize) -> bool {
        self.imaged.contains(&member)
    }

    pub(crate) fn is_quorum(&self, counts: impl Fn(usize) -> bool) -> bool {
        (0..self.voters).filter(|it| counts(*it)).count() > self.voters / 2
    }

    pub(crate) fn view(&self) -> &MemberView {
        self.view.get_or_init(|| {
            let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
            for node in (0..self.voters).map(node_id) {
                let role = Role::Voter.to_stored().into();
                view.members.insert(
                    node,
                    Member {
                        id: node.0,
                        role,
                        ..Member::default()
                    },
                );
            }
            view
        })
    }

    fn offer_steps(&self, cluster: &Cluster, node: usize, mut offer: impl FnMut(bool, Step)) {
        let (it, me, left) = (&cluster.nodes[node], self.member(node), cluster.left);
        let campaigns = left.elections > 0 && it.is_in_raft() && self.candidates.contains(&me);
        offer(
            campaigns,
            Step::Campaign {
                term: it.disk.term + 1,
            },
        );
        offer(it.has_vote_of(me), Step::Win);
        offer(left.writes > 0 && it.phase == Phase::Leader, Step::Write);
        offer(
            left.damages > 0 && it.is_in_raft() && self.damaged.contains(&me),
            Step::Damage,
        );
        offer(
            left.images > 0 && it.is_in_raft() && self.recalls(me) && cluster.image.is_none(),
            Step::TakeImage,
        );
        offer(
            cluster.image.is_some_and(|(of, _)| of == node),
            Step::StartImage,
        );
        offer(it.longest.is_some(), Step::EndRestriction);
        if it.phase == Phase::Starting {
            offer(node == COPY, Step::HideOriginal);
            for reached in (1..1 << self.voters).filter(|set| set >> me & 1 == 0) {
                offer(
                    true,
                    Step::Check {
                        reached,
                        stale: false,
                    },
                );
                offer(
                    true,
                    Step::Check {
                        reached,
                        stale: true,
                    },
                );
            }
        }
        for peer in self
            .processes()
            .filter(|peer| self.member(*peer) != me && cluster.nodes[*peer].is_in_raft())
        {
            let (term, leads) = (
                cluster.nodes[peer].disk.term,
                cluster.nodes[peer].phase == Phase::Leader,
            );
            offer(
                campaigns && term > it.disk.term,
                Step::Campaign { term: term + 1 },
            );
            match it.phase {
                Phase::Candidate(_) => offer(true, Step::GetVote(peer)),
                Phase::Leader => offer(true, Step::Append(peer)),
                Phase::Flawed(Some(asked)) if asked.0 == term => {
                    offer(leads, Step::Mend(peer, asked));
                }
                Phase::Flawed(_) => offer(leads, Step::AskForFence(peer)),
                _ => {}
            }
        }
    }
}

impl Model for Scope {
    type State = Cluster;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::new(self)]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Self::Action>) {
        for node in self.processes() {
            self.offer_steps(cluster, node, |is_possible, step| {
                if is_possible {
                    actions.push((node, step));
                }
            });
        }
    }

    fn next_state(&self, before: &Cluster, (node, step): Self::Action) -> Option<Cluster> {
        let mut it = *before;
        match step {
            Step::Campaign { term } => it.campaign(self, node, term)?,
            Step::GetVote(voter) => it.vote(self, node, voter)?,
            Step::Win => it.win(self, node)?,
            Step::Write => {
                spend(&mut it.left.writes)?;
                it.write(node);
            }
            Step::Append(follower) => it.append(self, node, follower)?,
            Step::Damage => {
                spend(&mut it.left.damages)?;
                it.leave(node);
            }
            Step::TakeImage => {
                spend(&mut it.left.images)?;
                it.image = Some((node, it.nodes[node].disk));
            }
            Step::StartImage => {
                let place = if self.cloned == Some(node) {
                    COPY
                } else {
                    node
                };
                it.nodes[place] = Process::new(Phase::Starting, it.image.take()?.1);
            }
            Step::HideOriginal => it.note(Fact::OriginalHidden, true),
            Step::Check { reached, stale } => it.check(self, node, reached, stale)?,
            Step::EndRestriction => {
                if it.nodes[node].longest.take()? > it.nodes[node].disk.log.last() {
                    it.pass_limit(self);
                }
            }
            Step::AskForFence(leader) => it.ask_for_fence(self, node, leader)?,
            Step::Mend(leader, asked) => it.mend(self, node, leader, asked)?,
        }
        it.normalize(self);
        (it != *before).then_some(it)
    }

    fn within_boundary(&self, cluster: &Cluster) -> bool {
        !(self.stops_at_limit && cluster.saw(Fact::Limit))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        let mut properties = vec![
            always(ONE_LEADER, |_, it| !it.saw(Fact::TwoLeaders)),
            always(WRITES_STAY, |_, it| !it.saw(Fact::LostWrite)),
            always(STATES_EQUAL, |_, it| !it.saw(Fact::SilentDifference)),
            always(ONLY_COPY_STAYS, |_, it| !it.saw(Fact::OnlyCopyDiscarded)),
        ];
        properties.extend(self.reaches.iter().map(|fact| match fact {
            Fact::ImageRefused => sometimes("image refused", |_, it| it.saw(Fact::ImageRefused)),
            Fact::CopyRefused => sometimes("copy refused", |_, it| it.saw(Fact::CopyRefused)),
            Fact::Diverged => sometimes("diverged", |_, it| it.saw(Fact::Diverged)),
            Fact::Repaired => sometimes("repaired", |_, it| it.saw(Fact::Repaired)),
            Fact::OnlyCopyKept => sometimes("only copy kept", |_, it| it.saw(Fact::OnlyCopyKept)),
            Fact::VoteOutlivedRepair => {
                sometimes("late vote", |_, it| it.saw(Fact::VoteOutlivedRepair))
            }
            other => unreachable!("{other:?} is no goal"),
        }));
        properties
    }
}

pub(crate) fn node_id(member: usize) -> NodeId {
    NodeId(member as u64 + 1)
}
