//! A cluster that has lost its quorum for good goes on with one survivor.
//!
//! Everything in the survivor's log is taken as committed: an entry may have been acknowledged by a
//! majority of which this node is all that is left, and applying one that was not acknowledged
//! breaks no promise. Behind it come entries of our own making, in a term of their own: the
//! survivor is the only member and votes; the cluster is in its next epoch; a billion is added to
//! the revision and everything before is compacted, so that no client takes two different states of
//! one revision for the same; and there is a token for those who come back. They are written to the
//! log and applied to the state before the node starts, which then finds a cluster of one that
//! works.
//!
//! Log, state, certificate, member view and identity are replaced one after the other, and a node
//! that has some of the old and some of the new would be worst of all: alone in its log, and still
//! welcome to the old members. So a file says that a recovery has begun, from before the first of
//! them until after the last: no node starts in between, and the recovery is begun anew, from
//! whatever is there, in a further epoch.
//!
//! Frames and certificates of the old epoch are refused from then on, in both directions. A
//! recovery cannot stop an old majority that still runs somewhere from serving its own clients. The
//! operator has to make sure that there is none.

use std::time::Duration;

use futures_util::future::join_all;

use super::identity::{credentials, find_authority, new_id, record_from_state, view_from_state};
use super::next_epoch::{Successor, admission, epoch_after, recovery};
use super::own_entries::{self, OwnEntryError};
use super::surviving_log::SurvivingLog;
use super::survivor::other_members;
pub use super::survivor::{Extent, Heard, OtherMember, Survivor, judge};
use crate::ids::{Epoch, Identity, LogIndex, NodeId};
use crate::join::clock_skew::{check_clock, compare_clock};
use crate::join::driver::is_answered;
use crate::join::identity_files::{IdentityFiles, IdentityParts};
use crate::join::joiner::Membership;
use crate::join::{JoinLine, Token, bootstrap};
use crate::membership::{MemberView, SharedView, addresses};
use crate::node::NodeError;
use crate::node::discovery::known_members::view_of;
use crate::proto::store::command::Body;
use crate::proto::store::{Member, Role, TrustSet};
use crate::raft::peers::Peers;
use crate::runtime::BoxFuture;
use crate::runtime::{self, Lock, WallTime};
use crate::state::{self, Reader, Roster, State, StateError, cluster_time};
use crate::storage::data_dir::{Beginning, Directory, DirectoryError, NodeRecord};
use crate::storage::sqlite::{Databases, OpenMode};
use crate::tls::config::Credentials;
use crate::tls::handshake::NodeTls;
use crate::tls::peer::stored_hash;
use crate::tls::validity::PROGRAM_BEGAN;
use crate::tls::{Authority, NodeSubject, PrivateKey, Validity};

/// How long the others have to come back with the line.
const LINE_LIFE: Duration = Duration::from_secs(24 * 3600);
/// How long a member has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The cluster's new life.
    pub epoch: Epoch,
    /// The revision that it begins with.
    pub revision: i64,
    /// With it the others come back, as new members.
    pub line: JoinLine,
    /// When the line expires.
    pub expires: WallTime,
    /// Whether the cluster has a new certificate authority: clients need new certificates too.
    pub new_authority: bool,
    /// Whether pages of the state failed their checksums, so that it was written anew.
    pub repaired: bool,
}

/// Why there was no recovery.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory is not that of a node that could be recovered, or is in use.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// It holds no data.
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
        "{answering} other voters answer, and with this node that is a quorum of {voters}: start it instead, nothing is lost"
    )]
    Alive {
        /// Other voters that answer.
        answering: usize,
        /// All voters.
        voters: usize,
    },
    /// The node cannot be started again, and its cluster may work without it.
    #[error(
        "this node has lost its key, its certificate or its log, or its certificate has expired, or its disk was put back to an older state. So it cannot return to its cluster, and {answering} other voters answer. \
         If `quorate status` there shows a leader, move this directory aside and join this machine anew. If it shows none, stop \
         them, and run `quorate recover` on every survivor, this one included: it finds the newest copy"
    )]
    CannotReturn {
        /// Other voters that answer.
        answering: usize,
    },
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
    /// The state did not take a command that every state takes.
    #[error("the state refused: {0}")]
    State(String),
}

impl From<DirectoryError> for RecoverError {
    fn from(error: DirectoryError) -> Self {
        Self::Node(error.into())
    }
}

impl From<StateError> for RecoverError {
    fn from(error: StateError) -> Self {
        Self::Node(NodeError::Start(error.into()))
    }
}

impl From<crate::storage::sqlite::DatabaseError> for RecoverError {
    fn from(error: crate::storage::sqlite::DatabaseError) -> Self {
        Self::Node(NodeError::Start(error.into()))
    }
}

impl From<OwnEntryError> for RecoverError {
    fn from(error: OwnEntryError) -> Self {
        match error {
            OwnEntryError::Stores(error) => Self::Node(error.into()),
            OwnEntryError::Refused(rejection) => Self::State(rejection.to_string()),
        }
    }
}

impl From<crate::tls::TlsError> for RecoverError {
    fn from(error: crate::tls::TlsError) -> Self {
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
    /// The clocks of the members that answered.
    clocks: Vec<WallTime>,
    _lock: Lock,
}

/// Members refuse an expired certificate, so a live cluster would seem dead to its owner.
fn is_unexpired(credentials: &Credentials) -> bool {
    runtime::wall() <= credentials.validity().not_after
}

impl StoppedNode {
    /// Examines a stopped node and changes none of its data. Opening its databases may run a
    /// checkpoint of their write-ahead logs. `name` is the node's, in case that is lost.
    ///
    /// # Errors
    /// When the directory is in use, is not that of a node, or holds no complete copy of the data.
    pub fn examine(directory: Directory, name: Option<&str>) -> Result<Self, RecoverError> {
        let record = match directory.look(Beginning::Existing) {
            Ok(Some(record)) if !record.holds_log => return Err(RecoverError::NoData(record.name)),
            Ok(Some(record)) => Ok(record),
            Ok(None) => {
                let directory = directory.path().display().to_string();
                return Err(DirectoryError::Missing { directory }.into());
            }
            // The state may tell whose it is, and contains everything that was applied.
            Err(
                lost @ (DirectoryError::IdentityLost { .. } | DirectoryError::LogMissing { .. }),
            ) => Err(lost),
            Err(error) => return Err(error.into()),
        };
        let lock = directory.enter()?;
        let place = Databases::new(directory.path(), directory.disk().vfs());
        let place = place.accepting_damaged_pages();
        place.rewrite_wal(directory.disk(), &state::LAYOUT)?;
        let mut state = State::open(&place, OpenMode::MustExist)?;
        let log = SurvivingLog::examine(&directory, &place)?;
        let extent = log.extent(&place, state.applied().log_id)?;
        let committed = log.roster(&place, &mut state, log.committed())?;
        let logged = log.roster(&place, &mut state, LogIndex(u64::MAX))?;
        // A change of members that is not committed may never have happened for the others.
        let mut rosters = [&committed, &logged].into_iter();
        let Some(roster) = rosters.find(|roster| roster.cluster.is_some()).cloned() else {
            let name = record.map_or_else(|_lost| "NAME".to_owned(), |record| record.name);
            return Err(RecoverError::NoCluster { name, extent });
        };
        let files = IdentityFiles::new(directory.shared_disk(), directory.path());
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
        let view = view.ok_or_else(|| RecoverError::State("it names no cluster".to_owned()))?;
        let authority = find_authority(&parts, &view);
        let found = credentials(&record, &parts, authority.as_ref(), &view)?;
        let found = found.map(|(credentials, _)| credentials);
        let IdentityParts { key, .. } = parts;
        let survivor = Survivor {
            voters,
            can_return: found.as_ref().is_some_and(is_unexpired)
                && log.is_whole()
                && !record.outdated,
            record,
            extent,
            revision: state.revision().0,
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

    /// Asks the other members, as far as they run and can be reached.
    ///
    /// # Errors
    /// When this node's certificate cannot be used.
    pub fn ask_others(&mut self) -> BoxFuture<'_, Result<Vec<Heard>, RecoverError>> {
        Box::pin(async move {
            let Some(credentials) = self.credentials.clone().filter(is_unexpired) else {
                return Ok(self.ask_as_stranger().await);
            };
            let view = SharedView::new(self.view.clone());
            let tls = NodeTls::new(credentials, view)?;
            let peers = Peers::new(self.survivor.record.identity, tls, TIMEOUT);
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
                Some((heard, WallTime::from_millis(report.wall_ms)))
            });
            let answers = join_all(asked).await.into_iter().flatten();
            let (heard, clocks) = answers.unzip();
            self.clocks = clocks;
            Ok(heard)
        })
    }

    /// Finds out which members run. Without credentials this node learns no more of them.
    async fn ask_as_stranger(&self) -> Vec<Heard> {
        let me = self.survivor.record.identity.node;
        let others = self.view.members.iter().filter(|(node, _)| **node != me);
        let asked = others.map(|(node, row)| async move {
            let answers = is_answered(&self.view, &row.peer_addresses).await;
            answers.then_some(Heard {
                node: *node,
                extent: None,
            })
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns this machine's time, by which the new certificate and the join line expire.
    ///
    /// # Errors
    /// When the certificates or the clocks of other members show that it is wrong.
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

    /// Makes this node the only member of the cluster's next life.
    ///
    /// # Errors
    /// When this machine's clock is wrong, or the state is damaged beyond repair. When a store or a
    /// file cannot be written; then the node does not start, and the recovery is to be repeated.
    pub fn recover(&mut self) -> Result<Recovered, RecoverError> {
        let now = self.check_clock()?;
        let me = self.survivor.record.identity;
        let (authority, new_authority) = match self.authority.clone() {
            Some(authority) => (authority, false),
            None => {
                let (key, serial) = (bootstrap::key(), bootstrap::serial());
                (Authority::create(me.cluster, key, serial, now)?, true)
            }
        };
        let repaired = self.place.repair(&state::LAYOUT)?;
        let lost = self.directory.begin_recovery(self.others()?)?;
        let mut state = State::open(&self.place, OpenMode::MustExist)?;
        self.log.apply_to(&self.place, &mut state)?;
        let log_mode = self.log.replace(&self.directory, &mut state)?;
        // The log may contain an earlier recovery that was cut off.
        let roster = Reader::open(&self.place)?.roster()?;
        let known = roster.cluster.as_ref().map_or(0, |cluster| cluster.epoch);
        let epoch = epoch_after(me.epoch.0.max(known));
        let successor = self.successor(&roster.members);
        let token = Token::from_secret(*bootstrap::key().seed());
        // The cluster's time may be ahead of this clock, and expiry is judged by it.
        let created = roster.cluster.as_ref();
        let created = created.map_or(0, |cluster| cluster.created_at_ms);
        let begins = cluster_time(roster.clock.millis(), now.millis(), created);
        let expires = WallTime::from_millis(begins) + LINE_LIFE;
        let mut commands = vec![recovery(epoch, successor.node, &roster.members, now)];
        commands.extend(admission(&successor, &token, lost.max(1), expires, now));
        if new_authority {
            commands.push(Body::TrustSet(TrustSet {
                cas: vec![authority.certificate().to_vec().into()],
            }));
        }
        own_entries::write(&self.place, log_mode, &mut state, successor.node, commands)?;
        let revision = state.revision().0;
        let view = self.keep_identity(epoch, &successor, &authority, new_authority)?;
        self.directory.end_recovery()?;
        let own = view.members.get(&successor.node);
        Ok(Recovered {
            epoch,
            revision,
            line: JoinLine {
                addresses: own.map_or_else(Vec::new, |row| addresses(&row.peer_addresses)),
                token,
                cluster: me.cluster,
                pins: vec![authority.key().public().hash()],
            },
            expires,
            new_authority,
            repaired,
        })
    }

    /// How many members there are besides this one.
    fn others(&self) -> Result<u32, RecoverError> {
        let members = Reader::open(&self.place)?.roster()?.members;
        Ok(u32::try_from(members.len().saturating_sub(1)).unwrap_or(u32::MAX))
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

    /// A certificate of the new epoch, the view that goes with it, and last of all the identity.
    fn keep_identity(
        &self,
        epoch: Epoch,
        successor: &Successor,
        authority: &Authority,
        new_authority: bool,
    ) -> Result<MemberView, RecoverError> {
        let (node, key) = (successor.node, successor.key.clone());
        let roster = Reader::open(&self.place)?.roster()?;
        let view = view_of(roster, &self.view, None);
        let view = view.ok_or_else(|| RecoverError::State("it names no cluster".to_owned()))?;
        let row = view.members.get(&node);
        let row =
            row.ok_or_else(|| RecoverError::State("it does not know this node".to_owned()))?;
        let subject = NodeSubject::of_member(row, epoch, view.index);
        let certificate = bootstrap::sign(authority, &subject, key.public())?;
        let files = IdentityFiles::new(self.directory.shared_disk(), self.directory.path());
        let keep = || {
            if new_authority {
                files.keep_signer(authority)?;
            }
            files.store(&Membership {
                node,
                key,
                certificate: certificate.into(),
                view: view.clone(),
            })
        };
        keep().map_err(|error| RecoverError::from(self.directory.io(error)))?;
        self.directory.write_identity(&NodeRecord {
            identity: Identity {
                epoch,
                node,
                ..self.survivor.record.identity
            },
            // Whatever its log lacks is given up.
            elects_from: LogIndex(0),
            outdated: false,
            ..self.survivor.record.clone()
        })?;
        Ok(view)
    }
}

/// The error for a directory that does not say whose it is.
fn nameless(roster: &Roster) -> RecoverError {
    let holders = roster.members.iter();
    let holders = holders.filter(|row| row.role() != Role::Spare);
    let mut names: Vec<_> = holders.map(|row| row.name.as_str()).collect();
    names.sort_unstable();
    RecoverError::Nameless(names.join(", "))
}
