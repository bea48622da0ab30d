//! Log entries that are applied in one SQLite transaction.
//!
//! While the batch runs, the counters are in memory. They are written once, together with the id of
//! the last entry, just before the commit. Dropping a batch without a commit undoes all of it,
//! counters included.
//!
//! A batch can also be *held*: its transaction stays open and the next batch continues it, so that
//! a page which several batches change is written once. Readers see nothing of a held batch before
//! [`State::commit_held`]. If a client gets its response from a held batch, its next read must
//! either follow that commit or use [`State::range_held`].

use std::sync::Arc;

use quorate_sql::Mvcc;
use quorate_sql::store::Visible;

use super::alarms::Raised;
use super::auth::{Auth, SharedAuth};
use super::change::{Change, Failure, Listening, ResponseReader};
use super::counters::{self, Counters};
use super::error::{Rejection, StateError};
use super::feed::{FeedWriter, LeaseChange, Published};
use super::keyspace::Keyspace;
use super::reader::{Lease, Roster};
use super::response::{Response, SystemResponse};
use super::{State, auth_tables, cluster_tables, command, compact, lease, sql_space, validate};
use crate::ids::{LeaseId, Revision};
use crate::proto::etcdserverpb::{CompactionResponse, ResponseHeader};
use crate::proto::mvccpb::Event;
use crate::proto::store::{Caller, Command, LogId, Membership, SqlDatabase, Target, command::Body};
use crate::storage::sqlite::DatabaseConnection;

/// The durability of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The commit survives the death of the process. A power failure may undo it, and the log then
    /// repeats it.
    Lazy,
    /// The commit is a durable point: it survives a power failure, and so do all commits before it.
    Durable,
}

/// The changes of one revision, in their order.
pub type RevisionEvents = (Revision, Vec<Event>);

/// A transaction that is open between two batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldTransaction {
    /// The counters before the transaction.
    pub(super) counters_before: Counters,
    /// The sum of the weights of its batches.
    pub(super) weight: usize,
}

/// An open transaction on the state.
pub struct Batch<'s> {
    connection: &'s DatabaseConnection,
    keyspace: Keyspace<'s>,
    mvcc: &'s Mvcc,
    /// When readers may see the commands of SQL in this batch. `None` without such commands.
    sql_visible: Option<Visible>,
    counters: &'s mut Counters,
    membership: &'s mut Option<(LogId, Membership)>,
    auth: &'s mut Arc<Auth>,
    shared_auth: &'s SharedAuth,
    /// Users and roles before the batch, if it changes them.
    auth_before: Option<Arc<Auth>>,
    raised: &'s mut Raised,
    /// The alarms before the transaction.
    raised_before: Raised,
    durable: &'s mut Option<LogId>,
    listening: Listening,
    feed: &'s FeedWriter,
    /// Whether this batch collects its events for the feed.
    feeds: bool,
    lease_changes: Vec<LeaseChange>,
    /// The counters before the transaction. They are restored if the batch is dropped.
    counters_before: Counters,
    held: &'s mut Option<HeldTransaction>,
    lost: &'s mut bool,
    /// The membership to store with the commit.
    new_membership: Option<(LogId, Membership)>,
    events: Vec<RevisionEvents>,
    system_changed: bool,
    open: bool,
}

impl<'s> Batch<'s> {
    pub(super) fn begin(state: &'s mut State) -> Result<Self, StateError> {
        state.check_not_lost()?;
        let connection = &state.connection;
        connection.check_writable()?;
        let counters_before = match &state.held {
            Some(held) => held.counters_before,
            None => {
                connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
                state.counters
            }
        };
        let feeds = state.listening == Listening::Nothing;
        let listening = if feeds {
            state.feed.listening()
        } else {
            state.listening
        };
        Ok(Self {
            connection,
            feed: &state.feed,
            feeds: feeds && listening != Listening::Nothing,
            lease_changes: Vec::new(),
            keyspace: Keyspace::new(connection),
            mvcc: state.databases.sql(),
            sql_visible: None,
            counters_before,
            held: &mut state.held,
            lost: &mut state.lost,
            counters: &mut state.counters,
            membership: &mut state.membership,
            auth: &mut state.auth,
            shared_auth: &state.shared_auth,
            auth_before: None,
            raised_before: state.raised,
            raised: &mut state.raised,
            durable: &mut state.durable,
            listening,
            new_membership: None,
            events: Vec::new(),
            system_changed: false,
            open: true,
        })
    }

    /// Applies the next entry: a command, a membership, both or neither. After an error the batch
    /// can only be dropped.
    pub fn apply(
        &mut self,
        log_id: LogId,
        command: Option<&Command>,
        membership: Option<&Membership>,
    ) -> Result<Response, StateError> {
        self.entry(log_id, command, membership, ResponseReader::Client)
    }

    /// Like [`Batch::apply`], for an entry whose response no client waits for. Data that only the
    /// response needs are not read, so a transaction with many reads takes no more memory than its
    /// puts.
    pub fn apply_without_response(
        &mut self,
        log_id: LogId,
        command: Option<&Command>,
        membership: Option<&Membership>,
    ) -> Result<Response, StateError> {
        self.entry(log_id, command, membership, ResponseReader::None)
    }

    fn entry(
        &mut self,
        log_id: LogId,
        command: Option<&Command>,
        membership: Option<&Membership>,
        reader: ResponseReader,
    ) -> Result<Response, StateError> {
        assert!(
            self.counters
                .log_id
                .is_none_or(|last| last.index < log_id.index && last.term <= log_id.term),
            "entries are applied in order: {log_id:?} after {:?}",
            self.counters.log_id
        );
        let response = match command {
            Some(command) => {
                let body = command::open(log_id, command)?;
                match self.command(log_id, command.caller.as_ref(), body, reader) {
                    Ok(response) => response,
                    Err(Failure::Rejected(rejection)) => Response::Rejected(rejection),
                    Err(Failure::State(error)) => return Err(error),
                }
            }
            None => Response::Blank,
        };
        if let Some(membership) = membership {
            self.new_membership = Some((log_id, membership.clone()));
        }
        self.counters.log_id = Some(log_id);
        Ok(response)
    }

    /// The changes of the entries, one element for each new revision; empty without a listener.
    /// They may be published after the commit.
    pub fn take_events(&mut self) -> Vec<RevisionEvents> {
        std::mem::take(&mut self.events)
    }

    /// The cluster's own tables, with the entries of this batch.
    pub fn roster(&self) -> Result<Roster, StateError> {
        Roster::read(self.connection, self.counters)
    }

    /// The revision after the entries so far.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.counters.revision)
    }

    /// About how many bytes the commit will write for pages of SQL, with those of held batches. A
    /// patch of a few bytes rewrites its page, so the size of an entry says little about that.
    #[must_use]
    pub fn sql_bytes(&self) -> usize {
        self.mvcc.uncommitted_pages() * 2 * quorate_sql::PAGE_BYTES
    }

    /// The SQL database of this name, with the entries of this batch.
    pub fn sql_database(&self, name: &str) -> Result<Option<SqlDatabase>, StateError> {
        Ok(quorate_sql::store::database(self.connection, name)?)
    }

    /// The first flaw in the pages of an SQL database, with the entries of this batch.
    ///
    /// # Errors
    /// When the pages cannot be read. The batch can then only be dropped.
    pub fn sql_flaw(&self, name: &str) -> Result<Option<String>, StateError> {
        match self.sql_database(name)? {
            Some(database) => Ok(quorate_sql::first_flaw(self.connection, &database)?),
            None => Ok(None),
        }
    }

    /// Ends the batch and leaves its transaction open for the next one, as the module documentation
    /// explains. `weight` is added to [`State::held_weight`]. A batch that changes the cluster's
    /// tables or the users is committed instead, because these are read in many places at any time.
    ///
    /// # Errors
    /// The errors of that commit.
    pub fn hold(mut self, weight: usize) -> Result<(), StateError> {
        if self.system_changed
            || self.sql_visible == Some(Visible::AfterCommit)
            || self.new_membership.is_some()
            || self.auth_before.is_some()
        {
            return self.commit(Durability::Lazy);
        }
        self.open = false;
        let held = self.held.get_or_insert(HeldTransaction {
            counters_before: self.counters_before,
            weight: 0,
        });
        held.weight += weight;
        if self.sql_visible.is_some() {
            self.mvcc.show();
        }
        self.publish();
        Ok(())
    }

    /// Ends the batch and commits it, together with all held ones. From now on the readers of this
    /// node find what the batches wrote.
    pub fn commit(mut self, durability: Durability) -> Result<(), StateError> {
        self.counters.write(self.connection)?;
        if let Some((log_id, membership)) = &self.new_membership {
            counters::write_membership(self.connection, *log_id, membership)?;
        }
        if self.auth_before.is_some() {
            // The new rights are published before the commit, so that nobody reads with a revoked
            // right what was written after its revocation.
            self.shared_auth.set(self.auth);
        }
        self.connection.prepare_cached("COMMIT")?.execute([])?;
        self.mvcc.committed();
        self.open = false;
        *self.held = None;
        if let Some(membership) = self.new_membership.take() {
            *self.membership = Some(membership);
        }
        self.publish();
        if durability == Durability::Durable {
            *self.durable = super::durable_point(self.connection, self.counters)?;
        }
        Ok(())
    }

    /// Shows the changes to the readers of the feed. The log has the changes, so no crash can undo
    /// them.
    fn publish(&mut self) {
        let published = Published {
            events: if self.feeds {
                std::mem::take(&mut self.events)
            } else {
                Vec::new()
            },
            leases: std::mem::take(&mut self.lease_changes),
            is_complete: self.feeds,
            compacted: Revision(self.counters.compacted),
            written: self.keyspace.written,
        };
        self.feed
            .publish(published, Revision(self.counters.revision));
    }

    fn command(
        &mut self,
        log_id: LogId,
        caller: Option<&Caller>,
        body: &Body,
        reader: ResponseReader,
    ) -> Result<Response, Failure> {
        auth_tables::check(self.auth, self.connection, caller, body)?;
        self.raised.check(body)?;
        if !matches!(
            body,
            Body::Put(_)
                | Body::DeleteRange(_)
                | Body::Txn(_)
                | Body::LeaseGrant(_)
                | Body::LeaseRevoke(_)
        ) {
            return match body {
                Body::Compact(request) => {
                    compact::compact(self.counters, request.revision)?;
                    let header = Some(ResponseHeader {
                        revision: self.counters.revision,
                        ..ResponseHeader::default()
                    });
                    Ok(Response::Compact(CompactionResponse { header }))
                }
                Body::LeaseCheckpoint(request) => {
                    lease::checkpoint(self.connection, log_id, request)?;
                    self.lease_changes.extend(lease_changes(log_id, body));
                    Ok(Response::System(SystemResponse::Done))
                }
                Body::Sql(sql) => {
                    let apply =
                        || quorate_sql::store::apply(self.connection, log_id, sql, self.mvcc);
                    let visible = self.sql_visible.get_or_insert(Visible::AtOnce);
                    let applied =
                        sql_space::counted(self.connection, apply).map_err(StateError::from)?;
                    if applied.map_err(Rejection::from)? == Visible::AfterCommit {
                        *visible = Visible::AfterCommit;
                    }
                    Ok(Response::System(SystemResponse::Done))
                }
                body if command::target(body) == Target::Auth => {
                    if let Some(next) = self.auth.after(body)? {
                        next.write(self.connection, self.auth)?;
                        let before = std::mem::replace(self.auth, Arc::new(next));
                        self.auth_before.get_or_insert(before);
                    }
                    Ok(Response::System(SystemResponse::Done))
                }
                body => {
                    let response =
                        cluster_tables::apply(self.connection, self.counters, log_id, body)?;
                    self.system_changed = true;
                    if matches!(
                        body,
                        Body::Alarm(_) | Body::MemberRemove(_) | Body::Recovery(_)
                    ) {
                        *self.raised = Raised::read(self.connection)?;
                    }
                    Ok(Response::System(response))
                }
            };
        }
        let before = self.counters.revision;
        let mut change = Change::new(&mut self.keyspace, self.counters, self.listening, reader);
        let response = change.apply(log_id, body)?;
        self.lease_changes.extend(lease_changes(log_id, body));
        if change.has_too_many_events() {
            // The feed has a hole here, and watchers that read history are told to list the keys
            // again.
            self.feeds = false;
            self.listening = Listening::Nothing;
            self.events.clear();
        }
        let events = change.finish();
        let added = self.counters.revision.wrapping_sub(before);
        assert!(
            added == 1 || added == 0 && events.is_empty(),
            "a command makes one revision, or changes no key: {added} after {before}"
        );
        if !events.is_empty() {
            self.events.push((Revision(self.counters.revision), events));
        }
        Ok(response)
    }
}

/// The changes of leases that a command makes when it succeeds.
fn lease_changes(log_id: LogId, body: &Body) -> Vec<LeaseChange> {
    match body {
        Body::LeaseGrant(request) => vec![LeaseChange::Granted(Lease {
            id: LeaseId(request.id),
            ttl_seconds: request.ttl_seconds,
            remaining_seconds: None,
            granted_at: log_id.index,
        })],
        Body::LeaseRevoke(request) => vec![LeaseChange::Revoked(LeaseId(request.id))],
        Body::LeaseCheckpoint(request) => {
            let shortened = request.leases.iter().filter(|lease| lease.seconds > 0);
            shortened
                .map(|lease| LeaseChange::Shortened(LeaseId(lease.id)))
                .collect()
        }
        _ => Vec::new(),
    }
}

impl Change<'_, '_> {
    /// Applies a command of the keyspace. A rejected command has written nothing.
    fn apply(&mut self, log_id: LogId, body: &Body) -> Result<Response, Failure> {
        match body {
            Body::Put(request) => {
                validate::put(request)?;
                // Within a transaction these two checks have the opposite order, as in etcd.
                self.check_lease(request)?;
                self.check_kept(request)?;
                Ok(Response::Put(self.put(request)?))
            }
            Body::DeleteRange(request) => {
                validate::delete_range(request)?;
                self.check_deletes_fit(&[request])?;
                let response = self.delete_range(request)?;
                Ok(self.if_complete(Response::DeleteRange(response)))
            }
            Body::Txn(request) => {
                validate::txn(request)?;
                let response = self.txn(request)?;
                Ok(self.if_complete(Response::Txn(response)))
            }
            Body::LeaseGrant(request) => Ok(Response::LeaseGrant(self.grant(log_id, request)?)),
            Body::LeaseRevoke(request) => Ok(Response::LeaseRevoke(self.revoke(log_id, request)?)),
            _ => Err(Rejection::Malformed("not a command of the keyspace").into()),
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        if self.open {
            // The batches that were held before this one are undone too, although clients already
            // got their responses.
            *self.lost |= self.held.take().is_some();
            // A lost state writes nothing more, and its readers must not go back in time.
            if self.sql_visible.is_some() && !*self.lost {
                self.mvcc.reset();
            }
            *self.counters = self.counters_before;
            if let Some(before) = self.auth_before.take() {
                self.shared_auth.set(&before);
                *self.auth = before;
            }
            *self.raised = self.raised_before;
            // If this fails too, the connection is broken, and the next BEGIN reports it.
            let _ = self.connection.execute_batch("ROLLBACK");
        }
    }
}
