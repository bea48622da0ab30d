//! The entries and snapshots of a leader whose disk never fails.
//!
//! The model of a database is the list of pages that SQLite has written to its overlay. It owes
//! nothing to patches or to the store. One plain SQLite confirms the rows of each version.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::bytes::Bytes;
use quorate::proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, PutRequest,
};
use quorate::proto::store::command::Body;
use quorate::proto::store::sql_command::Action;
use quorate::proto::store::{Command, LogId, SqlChange, SqlCommand, SqlCreate, SqlNothing};
use quorate::sql::hrana::{Statement, Value};
use quorate::sql::{Limits, Mode, Pages, Session, SqlError, Stack, patch, script};
use quorate::state::reader_pool::Readers;
use quorate::state::{Digest, Durability, Response, SnapshotReader, SqlView, State, command};
use quorate::storage::sqlite::OpenMode;
use rand::RngExt as _;
use rusqlite::Connection;

use super::history::{End, History, demand, demand_no};

/// The names of the databases.
pub(super) const NAMES: [&str; 2] = ["a", "b"];
/// The least number of entries.
const ENTRIES: usize = 80;

const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, x);
    CREATE TABLE child (t REFERENCES t ON DELETE CASCADE, x, noise DEFAULT (randomblob(8)), at DEFAULT CURRENT_TIMESTAMP);
    CREATE TRIGGER copy AFTER INSERT ON t BEGIN INSERT INTO child (t, x) VALUES (new.id, length(new.x));
        SELECT CASE new.x WHEN '; END;' THEN 1 END; END;";

/// Everything that does not depend on time or chance.
const ROWS: &str = "SELECT
    (SELECT ifnull(group_concat(id || ':' || x ORDER BY id), '') FROM t) || '/' ||
    (SELECT ifnull(group_concat(t || ':' || x ORDER BY t), '') FROM child) || '/' ||
    (SELECT group_concat(sql ORDER BY name) FROM sqlite_schema);";

/// The pages of each database.
type Databases = BTreeMap<&'static str, Vec<Bytes>>;

/// An entry, and what it leads to.
pub(super) struct Entry {
    pub(super) id: LogId,
    pub(super) command: Command,
    pub(super) response: Response,
    pub(super) databases: Databases,
    pub(super) digest: Digest,
}

/// What a follower may get.
#[derive(Default)]
pub(super) struct Script {
    pub(super) entries: Vec<Entry>,
    /// The messages of snapshots, by the number of entries that each covers.
    pub(super) snapshots: BTreeMap<usize, Vec<Bytes>>,
}

struct Leader<'a, 'h> {
    history: &'a mut History<'h>,
    state: State,
    readers: Arc<Readers>,
    term: u64,
    /// How many of 24 steps change no page, and after how many entries a snapshot goes on.
    others: u32,
    send_every: u32,
    databases: Databases,
    /// The plain SQLite of each database that has tables.
    shadows: BTreeMap<&'static str, Connection>,
    /// Sessions outlive their commits, so their page caches have to follow.
    sessions: BTreeMap<&'static str, Session>,
    /// Snapshots are read while later entries are applied.
    sending: BTreeMap<usize, SnapshotReader>,
    script: Script,
}

impl Script {
    pub(super) fn draw(history: &mut History<'_>) -> Result<Self, End> {
        history.begin("the leader");
        let mut leader = Leader {
            state: State::open(&history.place, OpenMode::CreateIfMissing)?,
            readers: Arc::new(Readers::open(&history.place)?),
            others: history.one_of(&[4, 22]),
            send_every: history.one_of(&[1, 2, 4]),
            history,
            term: 1,
            databases: Databases::new(),
            shadows: BTreeMap::new(),
            sessions: BTreeMap::new(),
            sending: BTreeMap::new(),
            script: Self::default(),
        };
        while leader.script.entries.len() < ENTRIES {
            leader.step()?;
        }
        while !leader.sending.is_empty() {
            leader.send()?;
        }
        Ok(leader.script)
    }
}

/// A command about a database.
fn about(name: &str, action: Action) -> Body {
    let (database, action) = (name.to_owned(), Some(action));
    Body::Sql(SqlCommand { database, action })
}

pub(super) fn content(pages: &dyn Pages) -> Result<Vec<Bytes>, SqlError> {
    (1..=pages.count()).map(|page| pages.page(page)).collect()
}

impl Leader<'_, '_> {
    fn step(&mut self) -> Result<(), End> {
        let name = NAMES[usize::from(self.history.rng.random_ratio(1, 5))];
        let Some(view) = SqlView::open(&self.readers, name)? else {
            self.databases.insert(name, Vec::new());
            let (id, token_hash) = (self.history.rng.random(), Bytes::new());
            return self.apply(about(name, Action::Create(SqlCreate { id, token_hash })));
        };
        match self.history.rng.random_range(0..24) {
            0 => {
                self.history.count("database dropped");
                self.databases.remove(name);
                self.shadows.remove(name);
                self.sessions.remove(name);
                self.apply(about(name, Action::Remove(SqlNothing {})))
            }
            drawn if drawn <= self.others => self.other_entry(),
            _ => self.transaction(name, Arc::new(view)),
        }
    }

    /// Applies an entry that changes no page.
    fn other_entry(&mut self) -> Result<(), End> {
        let rng = &mut self.history.rng;
        let body = match rng.random_range(0..10) {
            0 => about(NAMES[0], Action::TokenHash(vec![rng.random(); 32].into())),
            1 => Body::Compact(CompactionRequest {
                revision: self.state.revision().0,
                physical: false,
            }),
            2 | 3 => Body::Alarm(AlarmRequest {
                action: rng.random_range(1..=2),
                member_id: 0,
                alarm: AlarmType::Nospace.into(),
            }),
            4 => Body::DeleteRange(DeleteRangeRequest {
                key: vec![rng.random_range(1..4)].into(),
                ..DeleteRangeRequest::default()
            }),
            _ => Body::Put(PutRequest {
                key: vec![rng.random_range(1..4)].into(),
                value: vec![rng.random(); rng.random_range(0..3_000)].into(),
                ..PutRequest::default()
            }),
        };
        self.apply(body)
    }

    fn statements(&mut self) -> String {
        let (number, rng) = (self.script.entries.len(), &mut self.history.rng);
        let length = rng.random_range(1..9_000);
        let insert = format!(
            "INSERT INTO t (x) VALUES (printf('%.{length}c', '{}'));",
            number % 10
        );
        match rng.random_range(0..16) {
            0 => format!("ALTER TABLE child ADD COLUMN c{number};"),
            1 => "CREATE INDEX IF NOT EXISTS i ON t (substr(x, 1, 20));".to_owned(),
            2 => "DROP INDEX IF EXISTS i;".to_owned(),
            3 | 4 => format!("{insert} DELETE FROM t WHERE id % 4 > 0; VACUUM;"),
            // These rows do not fit the page cache of a session.
            5 => format!("BEGIN; {} ROLLBACK;", insert.repeat(60)),
            6 | 7 => format!("DELETE FROM t WHERE id % 2 = {number} % 2;"),
            8..11 => format!("UPDATE t SET x = '{number}' || x WHERE id % 3 = {number} % 3;"),
            11 => format!("BEGIN; {insert} {insert} COMMIT;"),
            _ => insert,
        }
    }

    fn transaction(&mut self, name: &'static str, view: Arc<SqlView>) -> Result<(), End> {
        let is_first = !self.shadows.contains_key(name);
        let sql = if is_first {
            SCHEMA.to_owned()
        } else {
            self.statements()
        };
        let mut session = match self.sessions.remove(name) {
            Some(session) => session,
            None => Session::open(view.clone(), Limits::default())?,
        };
        session.begin(view.clone(), Mode::Write);
        run(&mut session, &sql)?;
        if let Some(layer) = session.end()? {
            let parts = patch::parts(view.database(), &*view, &layer, self.history.rng.random())?;
            let pages = content(&Stack {
                below: view,
                layer: Arc::new(layer),
            })?;
            if !self.commit(name, &parts, pages)? {
                return Ok(());
            }
        }
        self.sessions.insert(name, session);
        if is_first {
            self.shadows.insert(name, Connection::open_in_memory()?);
        }
        self.shadows[name].execute_batch(&sql)?;
        let value = self.shadows[name].query_row(ROWS, [], |row| row.get(0))?;
        let view = Arc::new(SqlView::open(&self.readers, name)?.expect("it was compared"));
        let mut fresh = Session::open(view.clone(), Limits::default())?;
        fresh.begin(view, Mode::Read);
        let rows = run(&mut fresh, &format!("PRAGMA foreign_key_check; {ROWS}"))?;
        demand!(
            rows == [Value::Text { value }],
            "plain SQLite has other rows after {sql}"
        );
        demand_no(self.state.flaw()?)
    }

    /// Applies the parts of a change that leads to `pages`. Returns whether all have counted.
    fn commit(
        &mut self,
        name: &'static str,
        parts: &[SqlChange],
        pages: Vec<Bytes>,
    ) -> Result<bool, End> {
        let entry = |part: &SqlChange| about(name, Action::Change(part.clone()));
        let (last, earlier) = parts.split_last().expect("a change has a part");
        let mut is_whole = true;
        for part in earlier {
            self.apply(entry(part))?;
            match self.history.rng.random_range(0..24) {
                0 | 5 => {
                    self.history.count("change abandoned");
                    return Ok(false);
                }
                1 => (self.term, is_whole) = (self.term + 1, false),
                2 | 3 => self.other_entry()?,
                4 if part.part > 0 => self.apply(entry(part))?,
                _ => {}
            }
        }
        if is_whole {
            self.history.count(if last.part > 0 {
                "commit in parts"
            } else {
                "commit in one part"
            });
            if pages.len() < self.databases[name].len() {
                self.history.count("database shrunk");
            }
            self.databases.insert(name, pages);
        }
        self.apply(entry(last))?;
        if is_whole && self.history.rng.random_ratio(1, 8) {
            self.apply(entry(&parts[0]))?;
            let response = self.script.entries.last().map(|entry| &entry.response);
            demand!(
                matches!(response, Some(Response::Rejected(_))),
                "an outdated part counts"
            );
        }
        Ok(is_whole)
    }

    /// Applies an entry that has to lead to the present model.
    fn apply(&mut self, body: Body) -> Result<(), End> {
        let index = self.script.entries.len() + 1;
        let id = LogId {
            term: self.term,
            index: index as u64,
        };
        let (mut batch, command) = (self.state.begin()?, command(body));
        let response = batch.apply(id, Some(&command), None)?;
        batch.commit(Durability::Lazy)?;
        self.state.compact_step(self.history.one_of(&[2, 100]))?;
        let (databases, digest) = (self.databases.clone(), self.state.snapshots().digest()?);
        let entry = Entry {
            id,
            command,
            response,
            databases,
            digest,
        };
        let views = entry.compare(&self.readers)?;
        self.script.entries.push(entry);
        let rarity = [2, 16 * self.send_every][self.sending.len().min(1)];
        if self.history.rng.random_ratio(1, rarity) {
            let is_staged = views.iter().any(|view| view.database().staged.is_some());
            self.history.count(if is_staged {
                "snapshot between parts"
            } else {
                "snapshot"
            });
            self.sending.insert(index, self.state.snapshots().open()?);
        }
        match self.history.rng.random_ratio(1, self.send_every) {
            true => self.send(),
            false => Ok(()),
        }
    }

    /// Reads one more message of each snapshot.
    fn send(&mut self) -> Result<(), End> {
        for (index, mut reader) in std::mem::take(&mut self.sending) {
            if let Some(message) = reader.next_message()? {
                self.script
                    .snapshots
                    .entry(index)
                    .or_default()
                    .push(message);
                self.sending.insert(index, reader);
            }
        }
        Ok(())
    }
}

impl Entry {
    /// Checks that `readers` see the databases after this entry, and returns their views.
    pub(super) fn compare(&self, readers: &Arc<Readers>) -> Result<Vec<SqlView>, End> {
        let mut views = Vec::new();
        for name in NAMES {
            views.extend(SqlView::open(readers, name)?);
        }
        self.confirm(&views).map(|()| views)
    }

    /// Checks that `views` are the databases after this entry.
    pub(super) fn confirm(&self, views: &[SqlView]) -> Result<(), End> {
        let index = self.id.index;
        let names = views.iter().map(|view| &view.database().name);
        demand!(
            names.eq(self.databases.keys()),
            "entry {index} leaves wrong databases"
        );
        for (view, (name, pages)) in views.iter().zip(&self.databases) {
            demand!(
                content(view)? == *pages,
                "entry {index} leaves wrong pages in {name}"
            );
        }
        Ok(())
    }
}

/// Runs statements that each end with a semicolon, and returns all their values.
fn run(session: &mut Session, sql: &str) -> Result<Vec<Value>, SqlError> {
    let mut values = Vec::new();
    for statement in script::split(sql).0 {
        let result = session.run(statement, &Statement::default(), &mut (16 << 20))?;
        values.extend(result.rows.concat());
    }
    Ok(values)
}
