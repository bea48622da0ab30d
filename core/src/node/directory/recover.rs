//! A cluster that has lost its quorum for good continues with one survivor.
//!
//! A recovery reads what survives and builds a new node from it. It copies the survivor's state and
//! applies every entry of its log. An entry may have been acknowledged by a majority of which only
//! this node is left, and applying an unacknowledged entry breaks no promise. New entries follow in
//! a new term:
//!
//! * The survivor is the only member, and the cluster is in its next epoch.
//! * The revision jumps as in a restore, and all history is compacted. So no client sees two
//!   different states with one revision.
//! * A token admits the other machines again.
//!
//! The old files stay as they are until the new ones are complete. Then they move to a
//! subdirectory.
//!
//! Frames and certificates of the old epoch are refused from then on, in both directions. A
//! member of the old epoch stops writing when it reaches the recovered node. An old majority that
//! does not reach it serves its own clients, so the operator has to make sure that there is none.

use std::time::Duration;

use futures_util::future::join_all;

use super::identity::{credentials, find_authority, new_id, record_from_state, view_from_state};
use super::next_epoch::{Successor, admission, epoch_after, recovery};
use super::own_entries;
use super::revision_jump::first_revision;
use super::stored_view::view_of;
use super::surviving_log::SurvivingLog;
use super::survivor::other_members;
pub use super::survivor::{Extent, Heard, OtherMember, Survivor, judge};
use crate::ids::{Epoch, Identity, LogIndex, NodeId, Revision};
use crate::join::clock_skew::{check_clock, compare_clock};
use crate::join::identity_files::{IdentityFiles, IdentityParts};
use crate::join::joiner::Membership;
use crate::join::line::KubernetesHint;
use crate::join::standing::{Expulsion, Greeting, expulsion, greet_holders};
use crate::join::{JoinLine, Token, bootstrap};
use crate::membership::{MemberView, SharedView, addresses};
use crate::node::error::NodeError;
use crate::proto::store::command::Body;
use crate::proto::store::{Member, Role, TrustSet};
use crate::raft::rpc::peers::Peers;
use crate::raft::timing::config::{LONGEST_HEARTBEAT, Timing};
use crate::runtime::{self, BoxFuture, Lock, WallTime};
use crate::state::{self, Reader, Roster, State, cluster_time};
use crate::storage::data_dir::{Beginning, Directory, DirectoryError, NodeRecord};
use crate::storage::sqlite::{Databases, OpenMode};
use crate::storage::staging::{Origin, Staging};
use crate::tls::config::Credentials;
use crate::tls::handshake::NodeTls;
use crate::tls::peer::stored_hash;
use crate::tls::validity::PROGRAM_BEGAN;
use crate::tls::{Authority, NodeSubject, PrivateKey, Validity};

/// How long the others have to come back with the line.
const LINE_LIFE: Duration = Duration::from_secs(24 * 3600);
/// How long a member has to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The cluster's new epoch.
    pub epoch: Epoch,
    /// The revision that it begins with.
    pub revision: i64,
    /// The line with which the other machines join as new members.
    pub line: JoinLine,
    /// When the line expires.
    pub expires: WallTime,
    /// Whether the cluster has a new certificate authority: clients need new certificates too.
    pub new_authority: bool,
    /// Whether pages of the state failed their checksums. Their rows were copied nevertheless.
    pub repaired: bool,
}

/// Why there was no recovery.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory is not that of a node that could be recovered, or is in use.
    #[error(transparent)]
    Node(NodeError),
    /// The node is a spare.
    #[error("{0} is a spare: it holds no copy of the data to go on with")]
    NoData(String),
    /// The node ended before the cluster's first command was on its disk.
    #[error(
        "this copy ends before the first command of its cluster. If this node has created the cluster, start it. \
         If it has joined one, recover with another survivor, and add there: --other {name}={}:{}", .extent.term, .extent.index
    )]
    NoCluster {
        /// The node's name, or a placeholder if that is lost.
        name: String,
        /// The extent of its copy.
        extent: Extent,
    },
    /// Another survivor has more.
    #[error("{node} has a newer copy (term {}, index {}; here term {}, index {}): recover there", .theirs.term, .theirs.index, .ours.term, .ours.index)]
    Older {
        /// The other survivor.
        node: String,
        /// The extent of its copy.
        theirs: Extent,
        /// The extent of this copy.
        ours: Extent,
    },
    /// Other members hold data, and nothing is known of them. Contains their names.
    #[error(
        "nothing is known of the data of {0}, and they may be newer. Run `quorate recover` there, and repeat the \
         command here with the --other that it prints. Only if the data of a machine are lost for good, name it with --lost"
    )]
    Unknown(String),
    /// The directory does not say which member it belongs to.
    #[error(
        "the files are lost that say which member this directory belongs to. Repeat the command with --name and \
         the name of this machine's node: one of {0}"
    )]
    Nameless(String),
    /// There is a quorum after all, with this node or without it.
    #[error(
        "{responding} other voters answer, and with this node that is a quorum of {voters}: start it instead, nothing is lost"
    )]
    Alive {
        /// Other voters that answer.
        responding: usize,
        /// All voters.
        voters: usize,
    },
    /// The node cannot be started again, and its cluster may work without it.
    #[error(
        "this node has lost its key, its certificate or its log, its disk was put back to an older state, or its log contradicts the leader's. So it cannot return to its cluster, and {responding} other voters answer. \
         If `quorate status` there shows a leader, move this directory aside and join this machine anew. If it shows none, stop \
         them, and run `quorate recover` on every survivor, this one included: it finds the newest copy"
    )]
    CannotReturn {
        /// Other voters that answer.
        responding: usize,
    },
    /// The cluster has removed this node.
    #[error(
        "the cluster lives and has removed this node, so a recovery would make a second cluster. Move this directory aside, and join anew"
    )]
    Removed,
    /// Another survivor was recovered. Contains the new epoch.
    #[error(
        "the cluster was recovered elsewhere and runs in epoch {0}, so a recovery would make a second cluster. Move this directory aside, and join anew"
    )]
    Superseded(Epoch),
    /// A member runs and does not tell this node its position. Contains its name.
    #[error(
        "a node runs at the address of {0} and refuses this one, so the cluster may live without it. If `quorate status` there shows a leader, move this directory aside and join anew. Otherwise stop that node first"
    )]
    Refused(String),
    /// A member waits for its repair, and cannot say what its files hold. Contains its name.
    #[error(
        "{0} runs with damaged data, which may still be the newest. If `quorate status` there shows no leader, stop it, and run `quorate recover` there too"
    )]
    Flawed(String),
    /// Entries between state and log are lost.
    #[error(
        "the state ends with log entry {applied}, but the log begins after entry {purged}: the entries between them are lost here, \
         so this copy has a hole. Recover with another survivor, or put back an older copy of the whole directory"
    )]
    Hole {
        /// The last entry that the state contains.
        applied: u64,
        /// The last entry that was removed from the log.
        purged: u64,
    },
    /// The disk has no room for a second state.
    #[error(
        "a recovery writes a second copy of the state, which needs {} MiB of free disk space, and {} MiB are free. Nothing \
         was changed. Free some space, or copy the data directory to a larger disk and recover there", .needed.div_ceil(1 << 20), .free >> 20
    )]
    NoRoom {
        /// The bytes that are needed.
        needed: u64,
        /// The bytes that are free.
        free: u64,
    },
}

impl<E> From<E> for RecoverError
where
    NodeError: From<E>,
{
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}

/// A stopped node's directory, locked, with all that a recovery has to know of it.
pub struct StoppedNode {
    directory: Directory,
    place: Databases,
    /// The node's key, if it is not lost.
    key: Option<PrivateKey>,
    /// Key and certificate, if both are usable.
    credentials: Option<Credentials>,
    /// The cluster's signing key, if it is here.
    authority: Option<Authority>,
    view: MemberView,
    survivor: Survivor,
    log: SurvivingLog,
    /// The clocks of the members that responded.
    clocks: Vec<WallTime>,
    _lock: Lock,
}

impl StoppedNode {
    /// Examines a stopped node and changes none of its data. `name` is the node's, in case that is
    /// lost.
    ///
    /// # Errors
    /// When the directory is in use, is not that of a node, or holds no complete copy of the data.
    pub fn examine(directory: Directory, name: Option<&str>) -> Result<Self, RecoverError> {
        let record = match directory.look(Beginning::Existing) {
            Ok(Some(record)) if !record.holds_log => return Err(RecoverError::NoData(record.name)),
            Ok(Some(record)) => Ok(record),
            Ok(None) => {
                let directory = directory.shown();
                return Err(DirectoryError::Missing { directory }.into());
            }
            // The state may name the directory's owner, and it has everything that was applied.
            Err(
                lost @ (DirectoryError::IdentityLost { .. } | DirectoryError::LogMissing { .. }),
            ) => Err(lost),
            Err(error) => return Err(error.into()),
        };
        let lock = directory.enter()?;
        // The copy of an interrupted recovery would count as used space.
        Staging::new(&directory, Origin::Recover).discard()?;
        let place = directory.databases().accepting_damaged_pages();
        place.rewrite_wal(directory.disk(), &state::LAYOUT)?;
        let mut state = State::open(&place, OpenMode::MustExist)?;
        let log = SurvivingLog::examine(&directory)?;
        let extent = log.extent(state.applied().log_id)?;
        let committed = log.roster(&mut state, log.committed())?;
        let logged = log.roster(&mut state, LogIndex(u64::MAX))?;
        // A change of members that is not committed may never have happened for the others.
        let mut rosters = [&committed, &logged].into_iter();
        let Some(roster) = rosters.find(|roster| roster.cluster.is_some()).cloned() else {
            let name = record.map_or_else(|_lost| "NAME".to_owned(), |record| record.name);
            return Err(RecoverError::NoCluster { name, extent });
        };
        let files = IdentityFiles::of(&directory);
        let parts = files.parts().map_err(|error| directory.io(error))?;
        let record = match record {
            Ok(record) => record,
            Err(_lost) => {
                record_from_state(&roster, &parts, name).ok_or_else(|| nameless(&roster))?
            }
        };
        let others = other_members(&record, roster.members.iter().chain(&logged.members));
        let voters = roster.members.iter();
        let voters = voters
            .filter(|row| row.role == i32::from(Role::Voter))
            .map(|row| NodeId(row.id))
            .collect();
        let view = match parts.view.clone() {
            Some(view) => Some(view),
            None => view_from_state(roster, &record, &parts),
        };
        let view = view.ok_or_else(|| rejected("it names no cluster"))?;
        // The recovery applies the whole log, which may hold steps of a rotation.
        let keys = logged.cluster.as_ref().and_then(|it| it.keys.as_ref());
        let keys = keys.unwrap_or(&view.keys);
        let authority = find_authority(&parts.signers(&view), keys);
        let found = credentials(&record, &parts, authority.as_ref(), &view)?;
        let found = found.map(|(credentials, _)| credentials);
        let IdentityParts { key, .. } = parts;
        let survivor = Survivor {
            voters,
            can_return: found.is_some() && log.is_whole() && record.unfit.is_none(),
            record,
            extent,
            revision: log.revision(&mut state)?.0,
            holds_signer: authority.is_some(),
            others,
        };
        drop(state);
        Ok(Self {
            directory,
            place,
            key,
            credentials: found,
            authority,
            view,
            survivor,
            log,
            clocks: Vec::new(),
            _lock: lock,
        })
    }

    /// The survivor that was examined.
    #[must_use]
    pub fn survivor(&self) -> &Survivor {
        &self.survivor
    }

    /// The damage of the log and what a recovery drops because of it, for people.
    #[must_use]
    pub fn loss(&self) -> Option<String> {
        self.log.loss(self.survivor.extent)
    }

    /// Asks the other members, as far as they run and can be reached.
    ///
    /// # Errors
    /// When this node's certificate cannot be used, or a member refuses this node.
    pub fn ask_others(&mut self) -> BoxFuture<'_, Result<Vec<Heard>, RecoverError>> {
        Box::pin(async move {
            let running = self.ask_as_stranger().await?;
            let Some(credentials) = self.credentials.clone() else {
                return Ok(running);
            };
            let view = SharedView::new(self.view.clone());
            let tls = NodeTls::new(credentials, view.clone())?;
            let peers = Peers::new(
                self.survivor.record.identity,
                view,
                tls,
                Timing::new(LONGEST_HEARTBEAT / 2),
            );
            let peers = &peers;
            let asked = peers.others().into_iter().map(|node| async move {
                let report = peers.report(node, TIMEOUT).await?;
                let heard = Heard {
                    node,
                    extent: report.last.map(|id| Extent {
                        term: id.term,
                        index: id.index,
                    }),
                };
                Some(
                    match report.repair.is_some_and(|it| it.is_due) && heard.extent.is_none() {
                        true => Err(RecoverError::Flawed(peers.name(node))),
                        false => Ok((heard, WallTime::from_millis(report.wall_ms))),
                    },
                )
            });
            let responses = join_all(asked).await.into_iter().flatten();
            let (heard, clocks): (Vec<Heard>, _) = responses.collect::<Result<_, _>>()?;
            let refuses = |runs: &&Heard| heard.iter().all(|heard| heard.node != runs.node);
            if let Some(member) = running.iter().find(refuses) {
                return Err(RecoverError::Refused(self.view.name(member.node)));
            }
            self.clocks = clocks;
            Ok(heard)
        })
    }

    /// Finds out which members run. Without credentials this node learns no more of them.
    async fn ask_as_stranger(&self) -> Result<Vec<Heard>, RecoverError> {
        let greetings = greet_holders(&self.view, self.survivor.record.identity.node).await;
        match expulsion(&self.view, &greetings) {
            Some(Expulsion::Removed) => return Err(RecoverError::Removed),
            Some(Expulsion::Recovered(epoch)) => return Err(RecoverError::Superseded(epoch)),
            None => {}
        }
        let heard = greetings
            .into_iter()
            .map(|(node, greeting)| match greeting {
                Greeting::Node { .. } => Ok(Heard { node, extent: None }),
                Greeting::Untrusted => Err(RecoverError::Refused(self.view.name(node))),
            });
        heard.collect()
    }

    /// Returns this machine's time, by which the new certificate and the join line expire.
    ///
    /// # Errors
    /// When the certificates or the clocks of other members show that the time is wrong.
    pub fn check_clock(&self) -> Result<WallTime, RecoverError> {
        let now = runtime::wall();
        let authority = self.authority.as_ref().map(Authority::certificate);
        let authority = authority.map(Validity::of).transpose()?;
        // Without the signing key, both certificates are made anew.
        let own = self.credentials.as_ref().map(Credentials::validity);
        let certified = authority.map(|authority| Validity {
            not_before: own.map_or(PROGRAM_BEGAN, |own| own.not_before),
            ..authority
        });
        check_clock(now)
            .and_then(|()| compare_clock(now, certified, &self.clocks))
            .map_err(NodeError::Clock)?;
        Ok(now)
    }

    /// Checks that the disk has room for a second state.
    ///
    /// # Errors
    /// [`RecoverError::NoRoom`] if it has not.
    pub fn check_room(&self) -> Result<(), RecoverError> {
        let needed = self.place.bytes_to_copy(&state::LAYOUT)?;
        match self.directory.free_bytes() {
            Ok(free) if free < needed => Err(RecoverError::NoRoom { needed, free }),
            _ => Ok(()),
        }
    }

    /// The revision at which the recovered cluster would begin now: the `chosen` one, or that of
    /// the clock.
    ///
    /// # Errors
    /// When that revision is not above the survivor's, or is too high.
    pub fn check_revision(&self, chosen: Option<Revision>) -> Result<Revision, RecoverError> {
        let known = Revision(self.survivor.revision);
        Ok(first_revision(known, chosen, runtime::wall())?)
    }

    /// Makes this node the only member of the cluster's next epoch. That epoch begins at the
    /// `chosen` revision, or at that of the clock.
    ///
    /// # Errors
    /// When this machine's clock is wrong, the state is damaged beyond repair, or the disk fails or
    /// is full. The directory then holds the old node or the recovered one, never a mixture.
    pub fn recover(self, chosen: Option<Revision>) -> Result<Recovered, RecoverError> {
        let now = self.check_clock()?;
        self.check_room()?;
        let staging = Staging::new(&self.directory, Origin::Recover);
        Ok(staging.build(|staged| self.build(staged, chosen, now))?.1)
    }

    /// Writes the files of the recovered node to `staged`.
    fn build(
        &self,
        staged: &Directory,
        chosen: Option<Revision>,
        now: WallTime,
    ) -> Result<(NodeRecord, Recovered), RecoverError> {
        let NodeRecord { identity, name, .. } = &self.survivor.record;
        let new_authority = self.authority.is_none();
        let authority = match self.authority.clone() {
            Some(authority) => authority,
            None => {
                Authority::create(identity.cluster, bootstrap::key(), bootstrap::serial(), now)?
            }
        };
        let place = staged.databases();
        let repaired = self.place.copy_to(&state::LAYOUT, &place)?;
        let mut state = State::open(&place, OpenMode::MustExist)?;
        self.log.apply_to(&mut state)?;
        let roster = Reader::open(&place)?.roster()?;
        let cluster = roster.cluster.unwrap_or_default();
        let epoch = epoch_after(identity.epoch.0.max(cluster.epoch));
        let successor = self.successor(&roster.members);
        let node = successor.node;
        let token = Token::from_secret(*bootstrap::key().seed());
        // The line expires by the cluster's time, which may be ahead of this clock.
        let begins = cluster_time(roster.clock.millis(), now.millis(), cluster.created_at_ms);
        let expires = WallTime::from_millis(begins) + LINE_LIFE;
        let others = u32::try_from(roster.members.len().max(2) - 1).unwrap_or(u32::MAX);
        let bump = first_revision(state.revision(), chosen, now)?.0 - state.revision().0;
        let mut commands = vec![recovery(epoch, bump, node, &roster.members, now)];
        commands.extend(admission(&successor, &token, others, expires, now));
        if new_authority {
            commands.push(Body::TrustSet(TrustSet {
                cas: vec![authority.certificate().to_vec().into()],
                client_ca: authority.certificates().clients,
            }));
        }
        own_entries::write(&place, &mut state, node, commands)?;
        let view = view_of(Reader::open(&place)?.roster()?, &self.view, None);
        let view = view.ok_or_else(|| rejected("it names no cluster"))?;
        let own = write_identity_files(staged, view, successor, &authority)?;
        let recovered = Recovered {
            epoch,
            revision: state.revision().0,
            line: JoinLine {
                addresses: addresses(&own.peer_addresses),
                token,
                cluster: identity.cluster,
                pins: vec![authority.key().public().hash()],
                kubernetes: self.view.kubernetes.as_ref().map(KubernetesHint::of),
            },
            expires,
            new_authority,
            repaired,
        };
        let identity = Identity {
            epoch,
            node,
            ..*identity
        };
        Ok((NodeRecord::new(identity, name, true), recovered))
    }

    /// The survivor keeps its id if it still has the key that belongs to it. Otherwise it becomes a
    /// new member, because an id never gets another key.
    fn successor(&self, members: &[Member]) -> Successor {
        let record = &self.survivor.record;
        let row = members.iter().find(|row| row.id == record.identity.node.0);
        let is_known = |key: &PrivateKey| {
            row.is_some_and(|row| row.key_hash == stored_hash(key.public().hash()))
        };
        if let Some(key) = self.key.clone().filter(is_known) {
            return Successor {
                node: record.identity.node,
                key,
                admitted: None,
            };
        }
        let (node, key) = (NodeId(new_id()), bootstrap::key());
        let namesake = || members.iter().find(|row| row.name == record.name);
        let admitted = Member {
            id: node.0,
            name: record.name.clone(),
            role: Role::Voter.into(),
            key_hash: stored_hash(key.public().hash()),
            leaving: false,
            spare_only: false,
            ..row.or_else(namesake).cloned().unwrap_or_default()
        };
        Successor {
            node,
            key,
            admitted: Some(admitted),
        }
    }
}

/// Writes the keys, a certificate of the view's epoch, and the view. Returns the node's row.
fn write_identity_files(
    staged: &Directory,
    view: MemberView,
    Successor { node, key, .. }: Successor,
    authority: &Authority,
) -> Result<Member, NodeError> {
    let row = view.members.get(&node).cloned();
    let row = row.ok_or_else(|| rejected("it does not know this node"))?;
    let subject = NodeSubject::of_member(&row, view.epoch, view.index);
    let membership = Membership {
        node,
        certificate: bootstrap::sign(authority, &subject, key.public())?.into(),
        key,
        view,
    };
    let files = IdentityFiles::of(staged);
    let kept = files.keep_signers(std::slice::from_ref(authority));
    kept.and_then(|()| files.store(&membership))
        .map_err(|error| staged.io(error))?;
    Ok(row)
}

fn rejected(why: &str) -> NodeError {
    NodeError::Rejected(why.to_owned())
}

/// The error for a directory that does not say whose it is.
fn nameless(roster: &Roster) -> RecoverError {
    let holders = roster.members.iter();
    let holders = holders.filter(|row| row.role() != Role::Spare);
    let mut names: Vec<_> = holders.map(|row| row.name.as_str()).collect();
    names.sort_unstable();
    RecoverError::Nameless(names.join(", "))
}
