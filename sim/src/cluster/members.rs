//! The work of an operator on members. Each request is repeated until it is done.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate::ids::NodeId;
use quorate::node::NodeHandle;
use quorate::proto::admin::RemoveNodeRequest;

use super::service::{NodeState, STARTING, SharedOperator, invitation};
use super::{Cluster, RETRY};
use crate::engine::Engine;
use crate::faults::{Damage, Fault, MemberChange};
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::trace::Place;
use crate::world::{Outcome, Pending, SimulatedTime, World};

/// A member may leave only if more than this many members have no change pending. This many usually
/// vote.
const FEWEST_MEMBERS: usize = 3;
/// How long an operator waits for a change before asking again.
const REPEAT_AFTER: Duration = Duration::from_secs(20);

/// The files without which a node cannot reach its peers, and so cannot mend itself.
const IDENTITY_FILES: [&str; 4] = ["node.key", "node.crt", "members.view", "identity.json"];
/// Part of the response to a machine whose join line has been used.
const USED_UP: &str = "used up";
/// Part of the error of a machine whose join line is older than the cluster's CA.
const OUTDATED: &str = "make a new one";
/// Part of the response to a machine whose name belongs to a member. The machine has been admitted
/// before, and has lost its identity with its disk.
const TAKEN: &str = "is taken";
/// The count of nodes with damage that needs an operator.
const FOUND: &str = "damage-found";
/// Why a member is neither damaged nor killed for good.
const NEEDED: &str = "the voters cannot spare it";

/// A change of the members that was asked for and is not done.
pub(super) struct MemberRequest {
    pub(super) host: HostId,
    pub(super) what: Goal,
    /// The request to a node that has no response yet.
    asked: Option<Pending<bool>>,
    /// When the request is repeated.
    again: Duration,
}

impl MemberRequest {
    /// The member that will never respond again, if there is one.
    const fn dead(&self) -> Option<u64> {
        match self.what {
            Goal::Remove(id) | Goal::Replace(id) => Some(id),
            Goal::Join | Goal::Leave(_) => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Join,
    /// The member of this id leaves gracefully.
    Leave(u64),
    /// The machine of this member is dead, and the member is removed.
    Remove(u64),
    /// This member has lost its data. It is removed, and its machine joins as a new member.
    Replace(u64),
}

impl<E: Engine> Cluster<'_, E> {
    /// Begins a change of the members, if it is possible now. The change is done later, while the
    /// cluster runs.
    pub fn change(&mut self, change: &MemberChange) -> Outcome {
        match *change {
            MemberChange::Join => self.join_one(),
            MemberChange::JoinTwice => self.join_two(),
            MemberChange::RotateCa => self.rotate(),
            MemberChange::Renumber(host) => self.renumber(host),
            MemberChange::TradeAddresses(order) => self.trade_addresses(order),
            MemberChange::Move(_) if self.options.dhcp => {
                Outcome::Skipped("no address is configured")
            }
            MemberChange::Move(host) => self.move_address(host),
            MemberChange::Clone(host) => self.clone_in_calm(host),
            MemberChange::Leave(host) => self.let_go(host, Goal::Leave),
            MemberChange::Restart(host) => self.restart(host),
            MemberChange::Lead(host) => self.ask_to_lead(host),
            MemberChange::Remove(host) => {
                let outcome = self.let_go(host, Goal::Remove);
                if outcome == Outcome::Installed {
                    let _ = self.world.kill(host);
                }
                outcome
            }
        }
    }

    /// Damages a machine, unless the voters cannot spare its member. A machine that has lost
    /// everything is replaced.
    pub fn damage(&mut self, damage: Damage, lasts: Duration) -> Outcome {
        let host = damage.host();
        let is_changing = self.changes.iter().any(|request| request.host == host);
        let Some(member) = self.running_member(host).filter(|_| !is_changing) else {
            return Outcome::Skipped("is not up, or about to change");
        };
        if !self.can_spare(member) {
            return Outcome::Skipped(NEEDED);
        }
        let outcome = Fault::Damage(damage).inject(self.world, lasts);
        if outcome == Outcome::Installed {
            self.damaged.insert(member);
            if matches!(damage, Damage::Wiped(_)) {
                self.request_replacement(host, member);
            }
        }
        outcome
    }

    /// Whether the voters keep a quorum if this member is lost for good, beside those that are dead
    /// or damaged. A plan of faults cannot know this in advance: the cluster may have fewer voters
    /// than at first.
    fn can_spare(&self, member: u64) -> bool {
        let dead = self.changes.iter().filter_map(MemberRequest::dead);
        let lost = dead.chain(self.damaged.iter().copied()).chain([member]);
        self.world.observer().survives(&lost.collect())
    }

    /// Replaces a node, as the error message of a node that refuses to start advises. The member is
    /// removed, and its machine joins with an empty disk. The change is done later, while the
    /// cluster runs.
    pub fn replace(&mut self, number: u16) {
        let host = HostId::new(number);
        let member = self.member(host);
        let _ = self.world.kill(host);
        let _ = self.world.wipe(host);
        if let Some(id) = member {
            self.request_replacement(host, id);
        }
        let _ = self.world.start(host);
    }

    /// The member that lives on a machine, or was the last one there. The invariants do not know a
    /// spare, because it has never opened a log.
    pub(super) fn member(&self, host: HostId) -> Option<u64> {
        let running = self.running_member(host);
        running.or_else(|| self.world.observer().member(host))
    }

    /// The member whose node is up on a machine.
    fn running_member(&self, host: HostId) -> Option<u64> {
        self.inner(host).map(|inner| inner.identity().node.0)
    }

    /// Replaces nodes over suspect disks that have lost their identity, or have given up after
    /// many repairs. All other damage has to be mended without an operator.
    fn replace_beyond_repair(&mut self) {
        for host in self.world.suspect().clone() {
            let is_lost = |why: &String| IDENTITY_FILES.iter().any(|file| why.contains(file));
            let has_given_up = self
                .inner(host)
                .is_some_and(|node| node.repairs().has_given_up);
            let why = has_given_up.then(|| "it has given up".to_owned());
            if let Some(why) = why.or(self.refusal(host).filter(is_lost)) {
                self.world.count(Place::Host(host), FOUND, why);
                self.replace(host.number());
            }
        }
    }

    /// Waits until all changes of the members are done.
    ///
    /// # Errors
    /// With the first change that is not done within `bound`.
    pub fn finish_changes(&mut self, bound: Duration) -> Result<(), NotYet> {
        let deadline = self.world.now() + bound;
        loop {
            match self.changes_done() {
                Err(reason) if self.world.now() >= deadline => return Err(reason),
                Err(_) => {
                    self.probe();
                    self.world.advance(RETRY);
                }
                Ok(()) => return Ok(()),
            }
        }
    }

    pub(super) fn changes_done(&mut self) -> Result<(), NotYet> {
        if self.is_healed {
            self.replace_beyond_repair();
        }
        self.clones_are_refused()?;
        self.remove_liars();
        self.drive_changes();
        let Some(request) = self.changes.first() else {
            return self.rotation_done();
        };
        let what = match request.what {
            Goal::Join => "joined",
            Goal::Leave(_) => "left",
            Goal::Remove(_) => "been removed",
            Goal::Replace(_) => "been replaced",
        };
        Err(NotYet::Unchanged(request.host, what))
    }

    /// Starts the first machine without a member, so that it joins.
    fn join_one(&mut self) -> Outcome {
        let mut machines = self.options.machines();
        let Some(host) = machines.find(|host| !self.nodes.contains(host)) else {
            return Outcome::Skipped("all machines are members");
        };
        self.nodes.push(host);
        self.operator.lock().later.insert(host);
        self.request(host, Goal::Join);
        self.world.start(host)
    }

    /// Starts two machines without members, and gives both the same line.
    fn join_two(&mut self) -> Outcome {
        let machines = self.options.machines();
        let free = machines.filter(|host| !self.nodes.contains(host));
        let rivals: BTreeSet<HostId> = free.take(2).collect();
        if rivals.len() < 2 || !self.operator.lock().rivals.is_empty() {
            return Outcome::Skipped("there are no two free machines");
        }
        self.operator.lock().rivals = rivals;
        let _ = self.join_one();
        self.join_one()
    }

    /// Restarts a node at another address.
    fn move_address(&mut self, host: HostId) -> Outcome {
        let outcome = self.restart(host);
        if outcome == Outcome::Installed {
            *self.operator.lock().moves.entry(host).or_default() += 1;
            let address = self.operator.lock().peer_address(host);
            self.world
                .count(Place::Host(host), "address-changed", address);
        }
        outcome
    }

    /// Tells a node to stop gracefully. Its service starts it again.
    fn restart(&mut self, host: HostId) -> Outcome {
        if self.inner(host).is_none() || !self.operator.lock().stop(host) {
            return Outcome::Skipped("is not up");
        }
        self.world
            .count(Place::Host(host), "restarted", String::new());
        Outcome::Installed
    }

    /// Asks the leader to transfer leadership, and does not wait for the response.
    fn ask_to_lead(&mut self, heir: HostId) -> Outcome {
        let leader = self.leader().map(HostId::new);
        let Some((leader, replica)) = leader.and_then(|host| Some((host, self.replica(host)?)))
        else {
            return Outcome::Skipped("there is no leader");
        };
        let Some(inner) = self.inner(heir).filter(|_| heir != leader) else {
            return Outcome::Skipped("is not up, or leads");
        };
        let node = inner.identity().node;
        let _not_awaited =
            self.world.spawn(
                leader,
                async move { replica.leadership().move_to(node).await },
            );
        self.world
            .count(Place::Host(heir), "asked-to-lead", String::new());
        Outcome::Installed
    }

    /// Lets a member go, if enough others stay.
    fn let_go(&mut self, host: HostId, how: fn(u64) -> Goal) -> Outcome {
        let worker = self.nodes.iter().filter(|it| self.is_worker(**it)).count();
        let staying = (self.nodes.len() - self.changes.len()).saturating_sub(worker);
        if !self.nodes.contains(&host) || self.changes.iter().any(|request| request.host == host) {
            return Outcome::Skipped("is no member, or about to change");
        }
        if staying <= FEWEST_MEMBERS && !self.is_worker(host) {
            return Outcome::Skipped("too few would stay");
        }
        let dies = matches!(how(0), Goal::Remove(_));
        // Two dead members may be a majority of the voters.
        if dies && self.changes.iter().any(|request| request.dead().is_some()) {
            return Outcome::Skipped("another one is dead already");
        }
        let Some(member) = self.running_member(host) else {
            return Outcome::Skipped("is not up");
        };
        if dies && !self.can_spare(member) {
            return Outcome::Skipped(NEEDED);
        }
        self.request(host, how(member));
        Outcome::Installed
    }

    /// Plans to replace a member. The machine needs a join line of its own, because the cluster's
    /// first line names only the first member, which may be the lost one.
    fn request_replacement(&mut self, host: HostId, member: u64) {
        let mut operator = self.operator.lock();
        operator.own.remove(&host);
        operator.later.insert(host);
        drop(operator);
        self.request(host, Goal::Replace(member));
    }

    pub(super) fn request(&mut self, host: HostId, what: Goal) {
        self.changes.push(MemberRequest {
            host,
            what,
            asked: None,
            again: self.world.now(),
        });
    }

    /// Finishes the changes that are done, and repeats the requests for the others.
    pub(super) fn drive_changes(&mut self) {
        self.drive_rotation();
        for mut request in std::mem::take(&mut self.changes) {
            if self.is_done(&request) {
                self.finish(&request);
                continue;
            }
            let responded = request.asked.as_ref().and_then(Pending::take);
            if responded.is_some() {
                request.asked = None;
            }
            if request.asked.is_none() || self.world.now() >= request.again {
                request.asked = self.ask(&request);
                request.again = self.world.now() + REPEAT_AFTER;
            }
            self.changes.push(request);
        }
    }

    /// Whether a change is done. A machine has joined when its node is up. A member is gone when a
    /// node that is up has its tombstone. A replacement needs both.
    fn is_done(&self, request: &MemberRequest) -> bool {
        let joined = || self.inner(request.host).is_some();
        match request.what {
            Goal::Join => joined(),
            Goal::Leave(_) if joined() && self.is_cleaning(request.host) => false,
            Goal::Leave(id) | Goal::Remove(id) => self.is_gone(id, request.host),
            Goal::Replace(id) => self.is_gone(id, request.host) && joined(),
        }
    }

    fn is_gone(&self, id: u64, machine: HostId) -> bool {
        let knows = |host: &HostId| {
            let view = self.inner(*host).map(|inner| inner.view().get());
            view.is_some_and(|view| view.tombstones.contains_key(&NodeId(id)))
        };
        let mut others = self.nodes.iter().filter(|host| **host != machine);
        others.any(knows)
    }

    fn finish(&mut self, request: &MemberRequest) {
        let done = match request.what {
            Goal::Join => "member-joined",
            Goal::Leave(_) => "member-left",
            Goal::Remove(_) => "member-removed",
            Goal::Replace(_) => "member-replaced",
        };
        self.world
            .count(Place::Host(request.host), done, String::new());
        self.operator.lock().rivals.remove(&request.host);
        if matches!(request.what, Goal::Leave(_) | Goal::Remove(_)) {
            // The data of a former member is of no use. The machine can join again, as another
            // member.
            let _ = self.world.kill(request.host);
            let _ = self.world.wipe(request.host);
            self.nodes.retain(|host| *host != request.host);
            let mut operator = self.operator.lock();
            operator.own.remove(&request.host);
            operator.later.insert(request.host);
        }
    }

    /// Asks a node for a change. A leaving member is asked itself. For any other change a member
    /// that stays is asked.
    fn ask(&mut self, request: &MemberRequest) -> Option<Pending<bool>> {
        let going = |host: &HostId| self.changes.iter().any(|other| other.host == *host);
        // A spare may change nothing.
        let holds_log = |host: &HostId| self.inner(*host).is_some_and(|inner| inner.holds_log());
        let able = |host: &&HostId| **host != request.host && !going(host) && holds_log(host);
        let at = match request.what {
            Goal::Leave(_) => request.host,
            Goal::Join | Goal::Remove(_) | Goal::Replace(_) => *self.nodes.iter().find(able)?,
        };
        let inner = self.inner(at)?;
        let (host, operator) = (request.host, Arc::clone(&self.operator));
        let what = request.what;
        // A machine that lost its power after it was admitted and before it had stored its identity
        // needs another line.
        let refusal = self.refusal(host).unwrap_or_default();
        let refused = |with| refusal.contains(with);
        if refused(TAKEN) || refused(USED_UP) || refused(OUTDATED) {
            // The operator acts on a refusal once. Otherwise each new line would be taken away
            // again, before the machine has tried it.
            let waiting = NodeState::Starting(STARTING.to_owned());
            self.registry.lock().insert(host, waiting);
        }
        let namesake = refused(TAKEN).then(|| host.to_string());
        if refused(OUTDATED) {
            operator.lock().own.remove(&host);
        }
        if refused(USED_UP) {
            operator.lock().own.remove(&host);
            if operator.lock().rivals.remove(&host) {
                self.world
                    .count(Place::Host(host), "second-join-refused", String::new());
            }
        }
        let asking = async move {
            match what {
                Goal::Join => make_line(&inner, host, &operator).await,
                Goal::Leave(_) => inner.leave().await.is_ok(),
                Goal::Remove(id) => remove(&inner, id).await,
                Goal::Replace(id) => {
                    let removed = remove(&inner, id).await;
                    if let Some(name) = namesake {
                        remove_named(&inner, &name).await;
                    }
                    let has_line = operator.lock().own.contains_key(&host);
                    removed && (has_line || make_line(&inner, host, &operator).await)
                }
            }
        };
        Some(self.world.spawn(at, asking))
    }
}

/// Makes a join line for one machine.
async fn make_line(inner: &NodeHandle, host: HostId, operator: &SharedOperator) -> bool {
    if operator.lock().rivals.contains(&host) {
        return make_line_for_rivals(inner, host, operator).await;
    }
    let made = inner.invite(invitation(1, host.to_string())).await;
    made.map(|(line, _)| operator.lock().own.insert(host, line))
        .is_ok()
}

/// Makes one line for both rivals, unless they have it.
async fn make_line_for_rivals(inner: &NodeHandle, host: HostId, operator: &SharedOperator) -> bool {
    if operator.lock().own.contains_key(&host) {
        return true;
    }
    let Ok((line, _)) = inner.invite(invitation(1, String::new())).await else {
        return false;
    };
    let mut operator = operator.lock();
    for rival in operator.rivals.clone() {
        operator.own.entry(rival).or_insert_with(|| line.clone());
    }
    true
}

/// Removes a member that is dead.
pub(super) async fn remove(inner: &NodeHandle, id: u64) -> bool {
    let request = RemoveNodeRequest {
        strict: false,
        node: NodeId(id).to_string(),
        force: true,
    };
    inner.remove(request).await.is_ok()
}

/// Removes members of this name. They are earlier identities of a machine that has lost its disk.
async fn remove_named(inner: &NodeHandle, name: &str) {
    let view = inner.view().get();
    for row in view.members.values().filter(|row| row.name == name) {
        let _asked_again = remove(inner, row.id).await;
    }
}
