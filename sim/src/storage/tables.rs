//! The model of the cluster's own tables: members, join tokens, CAs and certificates of clients.
//!
//! All replicas run the same rules, so no comparison of replicas shows a wrong rule. The faults
//! here are those of the log: a command arrives late, or twice. The real planner drives the
//! rotations. A follower gets only snapshots.

use std::collections::{BTreeMap, BTreeSet};

use prost::bytes::Bytes;
use quorate::ids::NodeId;
use quorate::membership::MemberView;
use quorate::membership::rotation::{RotationStep, plan_rotation};
use quorate::proto::etcdserverpb as api;
use quorate::proto::peer::KeyReport;
use quorate::proto::store::command::Body;
use quorate::proto::store::key_change::Change;
use quorate::proto::store::{self as rows, Keys, Member, Role, Token};
use quorate::runtime::WallTime;
use quorate::state::{self, Durability, Reader, Response, State, command};
use quorate::storage::sqlite::OpenMode;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::Counts;
use super::history::{End, History, demand, demand_no};
use crate::seed::Seed;

/// The time of every command, in milliseconds.
const NOW: u64 = 1_000;
/// The member that leads and stays.
const LEADER: u64 = 1;
/// The steps of the one history of a seed.
const STEPS: u32 = 2_000;

struct Tables<'a, 'h> {
    history: &'a mut History<'h>,
    state: State,
    reader: Reader,
    index: u64,
    /// Commands about members and tokens that may arrive again.
    sent: Vec<Body>,
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    tokens: BTreeMap<Bytes, Token>,
    certificates: Vec<rows::IssuedCertificate>,
    /// The CAs and keys on the disk of each node, also of a removed one.
    disks: BTreeMap<NodeId, KeyReport>,
    /// The generations whose key a removed member had when a rotation was asked for.
    exposed: BTreeSet<u64>,
}

/// Runs the history of a seed. The error tells the first broken promise.
pub(super) fn explore(seed: Seed, counts: &mut Counts) -> Result<(), String> {
    let mut uncounted = Counts::new();
    let follower = History::new(seed.labelled("follower"), &mut uncounted);
    let mut history = History::new(seed, counts);
    run(&mut history, &follower).map_err(|(End::Failed(why) | End::Broken(why))| why)?;
    history.count("histories");
    Ok(())
}

fn run(history: &mut History<'_>, follower: &History<'_>) -> Result<(), End> {
    let mut follower = State::open(&follower.place, OpenMode::CreateIfMissing)?;
    history.limit("limit/page.keys", &[1, 256]);
    let first = Member {
        id: LEADER,
        role: Role::Voter.into(),
        ..Member::default()
    };
    let mut tables = Tables {
        state: State::open(&history.place, OpenMode::CreateIfMissing)?,
        reader: Reader::open(&history.place)?,
        history,
        index: 0,
        sent: Vec::new(),
        members: [(LEADER, first.clone())].into(),
        removed: BTreeSet::new(),
        tokens: BTreeMap::new(),
        certificates: Vec::new(),
        disks: BTreeMap::new(),
        exposed: BTreeSet::new(),
    };
    tables.apply(Body::ClusterInit(rows::ClusterInit {
        cluster_id: 1,
        epoch: 1,
        first: Some(first),
        trusted_cas: vec!["first".into()],
        at_ms: NOW,
        client_ca: "first".into(),
    }))?;
    (0..STEPS).try_for_each(|step| {
        match tables.history.rng.random_range(0..10) {
            _ if step % 100 == 99 => tables.send(&mut follower),
            8.. => tables.fill(),
            0..2 => tables.rotate(),
            2 => tables.certify(),
            _ => tables.administer(),
        }?;
        tables.compare()
    })
}

impl Tables<'_, '_> {
    /// Returns whether the state has accepted the command.
    fn apply(&mut self, body: Body) -> Result<bool, End> {
        self.index += 1;
        let (id, mut batch) = (
            rows::LogId {
                term: 1,
                index: self.index,
            },
            self.state.begin()?,
        );
        let response = batch.apply(id, Some(&command(body)), None)?;
        batch.commit(Durability::Lazy)?;
        Ok(!matches!(response, Response::Rejected(_)))
    }

    /// Replaces an older state by a snapshot. Nothing of the older state may stay.
    fn send(&self, follower: &mut State) -> Result<(), End> {
        let mut snapshot = self.state.snapshots().open()?;
        while let Some(message) = snapshot.next_message()? {
            follower.stage(&message)?;
        }
        follower.install()?;
        let is_equal = follower.snapshots().digest()? == self.state.snapshots().digest()?;
        demand!(
            is_equal,
            "the snapshot of entry {} leaves another state",
            self.index
        );
        demand_no(follower.memory_flaw()?)
    }

    /// Adds or removes a row of a table that has no model here, for the snapshots.
    fn fill(&mut self) -> Result<(), End> {
        let id = self.history.one_of(&[1, 2, 3]);
        let name = id.to_string();
        let body = match self.history.rng.random_range(0..9) {
            8 => Body::Alarm(api::AlarmRequest {
                action: self.history.one_of(&[1, 2]),
                member_id: self.members.keys().copied().max().unwrap_or(LEADER),
                alarm: api::AlarmType::Nospace.into(),
            }),
            0 => Body::LeaseGrant(rows::LeaseGrant {
                id,
                ttl_seconds: 60,
            }),
            1 => Body::LeaseRevoke(rows::LeaseRevoke {
                id,
                ..Default::default()
            }),
            2 => Body::Put(api::PutRequest {
                key: name.into(),
                lease: id,
                ..Default::default()
            }),
            3 => Body::UserAdd(rows::UserAdd {
                name,
                no_password: true,
                ..Default::default()
            }),
            4 => Body::UserDelete(api::AuthUserDeleteRequest { name }),
            5 => Body::RoleAdd(api::AuthRoleAddRequest { name }),
            6 => Body::RoleDelete(api::AuthRoleDeleteRequest { role: name }),
            _ => Body::UserGrantRole(api::AuthUserGrantRoleRequest {
                user: name.clone(),
                role: name,
            }),
        };
        self.apply(body).map(drop)
    }

    fn change_keys(&mut self, change: Change) -> Result<bool, End> {
        self.apply(Body::KeyChange(rows::KeyChange {
            at_ms: NOW,
            change: Some(change),
        }))
    }

    fn keys(&self) -> Result<Keys, End> {
        let cluster = state::cluster(self.reader.connection())?;
        Ok(cluster.and_then(|it| it.keys).unwrap_or_default())
    }

    /// A value that no other command has.
    fn unique(&self) -> Bytes {
        self.index.to_string().into()
    }

    fn draw(&mut self) -> Option<Body> {
        let (unique, history) = (self.unique(), &mut *self.history);
        let others = Vec::from_iter(self.members.values().skip(1).cloned());
        let other = others.choose(&mut history.rng).cloned();
        let token = Bytes::from(history.one_of(&["one", "two"]));
        let name = history.one_of(&["a", "b", "c", "d"]).to_owned();
        let role = history
            .one_of(&[
                Role::Voter,
                Role::Voter,
                Role::Standby,
                Role::Spare,
                Role::Spare,
            ])
            .into();
        let [rarely, seldom] = [0; 2].map(|_| history.rng.random_ratio(1, 8));
        Some(match history.rng.random_range(0..16) {
            0..2 => {
                let token = Token {
                    id: token,
                    public_key: unique,
                    uses_left: history.one_of(&[1, 2, 3]),
                    expires_at_ms: NOW + history.one_of(&[0, 1, 1, 1]),
                    spare_only: rarely,
                    node_name: if seldom { name } else { String::new() },
                    ..Token::default()
                };
                Body::TokenAdd(rows::TokenAdd {
                    token: Some(token),
                    at_ms: NOW,
                })
            }
            2 => Body::TokenRevoke(rows::TokenRevoke { id: token }),
            3..7 => {
                let id = other.filter(|_| rarely).map_or(self.index + 1, |it| it.id);
                let member = Some(Member {
                    id,
                    name,
                    key_hash: unique,
                    ..Member::default()
                });
                Body::MemberAdmit(rows::MemberAdmit {
                    member,
                    token_id: token,
                    at_ms: NOW,
                })
            }
            7..9 => {
                let member = Member {
                    failure_domain: name,
                    leaving: rarely,
                    key_hash: unique,
                    ..other?
                };
                Body::MemberUpdate(rows::MemberUpdate {
                    member: Some(member),
                })
            }
            9..12 => Body::RoleChange(rows::RoleChange {
                roles: vec![rows::MemberRole {
                    id: other?.id,
                    role,
                }],
            }),
            12..14 => Body::MemberRemove(rows::MemberRemove {
                id: other?.id,
                at_ms: NOW,
                keep_until_ms: NOW,
            }),
            _ => self
                .sent
                .iter()
                .nth_back(history.rng.random_range(0..20))?
                .clone(),
        })
    }

    /// Applies a command about members or tokens to the state and to the model.
    fn administer(&mut self) -> Result<(), End> {
        let Some(body) = self.draw() else {
            return Ok(());
        };
        let is_allowed = self.expect(&body, &self.keys()?).is_some();
        let verb = if is_allowed { "rejects" } else { "accepts" };
        let agrees = self.apply(body.clone())? == is_allowed;
        demand!(agrees, "the state wrongly {verb} {body:?}");
        self.sent.push(body);
        Ok(())
    }

    /// Changes the model, unless the command has to be rejected.
    fn expect(&mut self, body: &Body, keys: &Keys) -> Option<()> {
        match body {
            Body::TokenAdd(rows::TokenAdd {
                token: Some(new), ..
            }) if keys.admits_nodes() => {
                let known = self
                    .tokens
                    .entry(new.id.clone())
                    .or_insert_with(|| new.clone());
                (known.public_key == new.public_key).then_some(())?;
            }
            Body::TokenRevoke(revoke) => drop(self.tokens.remove(&revoke.id)?),
            Body::MemberAdmit(admit) => self.admit(admit.member.clone()?, &admit.token_id)?,
            Body::MemberUpdate(rows::MemberUpdate { member: Some(new) }) => {
                let known = self.members.get_mut(&new.id)?;
                known.failure_domain.clone_from(&new.failure_domain);
                known.leaving |= new.leaving;
            }
            Body::RoleChange(change) => {
                self.members.get_mut(&change.roles[0].id)?.role = change.roles[0].role;
            }
            Body::MemberRemove(remove)
                if self
                    .members
                    .get(&remove.id)
                    .is_none_or(|it| it.role() == Role::Spare) =>
            {
                self.members.remove(&remove.id);
                self.removed.insert(remove.id);
                self.history.count("removal");
            }
            _ => return None,
        }
        Some(())
    }

    fn admit(&mut self, mut new: Member, token: &Bytes) -> Option<()> {
        if let Some(known) = self.members.get(&new.id) {
            return (known.key_hash == new.key_hash).then_some(());
        }
        let is_new =
            !self.removed.contains(&new.id) && self.members.values().all(|it| it.name != new.name);
        let token = self.tokens.get_mut(token).filter(|token| {
            is_new
                && token.expires_at_ms > NOW
                && ["", &new.name].contains(&token.node_name.as_str())
        })?;
        token.uses_left = token.uses_left.checked_sub(1)?;
        (new.role, new.spare_only) = (Role::Spare.into(), token.spare_only);
        self.members.insert(new.id, new);
        Some(())
    }

    /// Issues a certificate, revokes some, or asks for a rotation.
    fn certify(&mut self) -> Result<(), End> {
        let name = self.history.one_of(&["ann", "bob"]).to_owned();
        match self.history.rng.random_range(0..7) {
            0 => {
                let disks = self
                    .removed
                    .iter()
                    .filter_map(|id| self.disks.get(&NodeId(*id)));
                self.exposed.extend(disks.map(|disk| disk.holds));
                self.change_keys(Change::Request(rows::RotationRequest::default()))?;
            }
            1..4 => {
                let new = rows::IssuedCertificate {
                    serial: self.unique(),
                    name,
                    expires_at_ms: u64::MAX,
                    generation: self.keys()?.generation(),
                    revoked: false,
                };
                if self.change_keys(Change::Issue(new.clone()))? {
                    self.certificates.push(new);
                }
            }
            _ => {
                for certificate in self.certificates.iter_mut().filter(|it| it.name == name) {
                    certificate.revoked = true;
                    self.history.count("revocation");
                }
                self.change_keys(Change::Revoke(name))?;
            }
        }
        Ok(())
    }

    /// Lets some members catch up with the CAs, and mostly takes the planner's next step.
    fn rotate(&mut self) -> Result<(), End> {
        let keys = self.keys()?;
        let newest = keys.newest().map_or(0, |it| it.generation);
        for id in self.members.keys().filter(|_| self.history.rng.random()) {
            let disk = self.disks.entry(NodeId(*id)).or_default();
            (disk.trusts, disk.shows) = (newest, keys.generation());
        }
        let view = MemberView::from_message(quorate::proto::join::MemberView {
            cluster: 1,
            trusted_cas: keys.member_cas(),
            members: self.members.values().cloned().collect(),
            keys: Some(keys.clone()),
            ..Default::default()
        });
        let view = view.map_err(|error| End::Broken(error.to_string()))?;
        let step = plan_rotation(
            &view,
            NodeId(LEADER),
            &self.disks,
            WallTime::from_millis(NOW),
        );
        match step.filter(|_| self.history.rng.random_ratio(2, 3)) {
            Some(RotationStep::Create) => {
                let next = Some(rows::Authorities {
                    generation: 0,
                    members: self.unique(),
                    clients: self.unique(),
                });
                self.change_keys(Change::Add(rows::AuthoritiesAdd {
                    next,
                    holder: LEADER,
                    ..Default::default()
                }))?;
                self.disks.entry(NodeId(LEADER)).or_default().holds = self.index;
            }
            Some(RotationStep::HandOver(node)) => {
                self.change_keys(Change::Holder(node.0))?;
                self.disks.entry(node).or_default().holds = newest;
            }
            Some(RotationStep::Advance) => {
                self.may_end(keys.phase(), newest)?;
                let ended = rows::RotationAdvance {
                    phase: keys.phase().into(),
                    generation: newest,
                };
                for _ in 0..self.history.one_of(&[1, 2]) {
                    self.change_keys(Change::Advance(ended))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn may_end(&mut self, phase: rows::RotationPhase, new: u64) -> Result<(), End> {
        let disk = |id: &u64| self.disks.get(&NodeId(*id)).copied().unwrap_or_default();
        let (mut members, mut removed) =
            (self.members.keys().map(disk), self.removed.iter().map(disk));
        match phase {
            rows::RotationPhase::Trust => {
                demand!(
                    members.all(|it| it.trusts == new),
                    "a CA signs that a member does not trust"
                );
                demand!(
                    removed.all(|it| it.holds != new),
                    "a removed member has the next signing key"
                );
            }
            rows::RotationPhase::Renew => {
                demand!(
                    members.all(|it| it.shows == new),
                    "the CA of a member's certificate is dropped"
                );
            }
            _ => self.history.count("rotation"),
        }
        Ok(())
    }

    fn compare(&mut self) -> Result<(), End> {
        let (keys, index, stored) = (self.keys()?, self.index, self.reader.connection());
        self.tokens.retain(|_, _| keys.admits_nodes());
        self.certificates.retain(|it| {
            keys.authorities()
                .any(|cas| cas.generation == it.generation)
        });
        let is_safe = keys.rotation.is_some() || !self.exposed.contains(&keys.generation());
        demand!(is_safe, "a rotation has kept the key of a removed member");
        let is_orphan = |alarm: &api::AlarmMember| self.removed.contains(&alarm.member_id);
        demand!(
            !state::alarms(stored)?.iter().any(is_orphan),
            "an alarm outlives its member"
        );
        let undated = |row| Member {
            admitted_index: 0,
            admitted_at_ms: 0,
            ..row
        };
        let members = Vec::from_iter(state::members(stored)?.into_iter().map(undated));
        same(index, "members", &members, self.members.values())?;
        same(
            index,
            "tokens",
            &state::tokens(stored)?,
            self.tokens.values(),
        )?;
        same(
            index,
            "certificates",
            &keys.issued,
            self.certificates.iter(),
        )
    }
}

fn same<'a, Row: PartialEq + std::fmt::Debug>(
    index: u64,
    table: &str,
    stored: &'a [Row],
    model: impl Iterator<Item = &'a Row> + Clone,
) -> Result<(), End> {
    demand!(
        model.clone().eq(stored),
        "entry {index} leaves the {table} {stored:?}, not {:?}",
        Vec::from_iter(model)
    );
    Ok(())
}
