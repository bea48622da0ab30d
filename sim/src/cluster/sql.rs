//! The SQL databases of a cluster: their port, their probe, and the commands of an operator.

use std::future::poll_fn;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate::node::NodeHandle;
use quorate::node::config::{SqlAddress, SqlConfig};
use quorate::proto::admin::{ManageSqlRequest, SqlTask};
use quorate::proto::store::SqlCommand;
use quorate::proto::store::command::Body;
use quorate::proto::store::sql_command::Action;
use quorate::runtime::{self, Access, BoxFuture};
use quorate::sql::{PAGE_BYTES, Pages as _, store};
use quorate::state::reader_pool::Readers;
use quorate::state::{SqlView, StateError};
use quorate::transport::Channel;
use serde_json::{Value, json};
use tonic::Status;
use tonic::codegen::{Body as _, Service as _, http};

use super::requests::TIMEOUT;
use super::service::Settings;
use super::{Cluster, Dialer, RETRY};
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::options::Tls;
use crate::trace::Digest;
use crate::world::SimulatedTime;

/// The SQL port of each machine.
const PORT: u16 = 6999;
/// The longest pause inside a transaction. A client that is gone holds the write turn for so long,
/// and the default would be a third of a run.
const IDLE: Duration = Duration::from_secs(1);
/// The time between two errands.
const ERRAND_EVERY: Duration = Duration::from_millis(1_500);
/// By then a cluster at rest has given up stalled changes, and has swept.
const SWEPT_WITHIN: Duration = Duration::from_secs(60);
/// Where an operator puts a file to import.
const IMPORTED: &str = "/imported.db";

/// Makes the task of an operator on a node that holds data. It gets the time of the world.
pub type Errand = Box<dyn Fn(HostId, Weak<NodeHandle>, Duration) -> BoxFuture<'static, ()> + Send>;

/// What the cluster does about SQL while time passes.
#[derive(Default)]
pub(super) struct Duties {
    /// The token of the probes' database. No client holds its write turn.
    pub(super) probe_token: Option<String>,
    errand: Option<Errand>,
    next_errand: Duration,
    errands: usize,
}

/// A connection to the SQL port of a node. It connects when it is first used.
#[derive(Debug, Clone)]
pub struct SqlPort {
    /// The machine of the node.
    pub host: HostId,
    channel: Channel,
}

impl SqlPort {
    /// The port of a node. A request ends after `timeout`.
    #[must_use]
    pub fn of(dialer: &Dialer, host: HostId, timeout: Duration) -> Self {
        let channel = dialer.channel(address(host), timeout);
        Self { host, channel }
    }

    /// Sends a pipeline or a cursor of libSQL's protocol, and returns the body of the response. A
    /// body that is not one value of JSON becomes a string. `id` names the transaction.
    ///
    /// # Errors
    /// When no whole response has arrived.
    pub async fn post(
        &self,
        token: &str,
        is_stale: bool,
        id: Option<u32>,
        pipeline: &Value,
    ) -> Result<Value, Status> {
        let prefix = if is_stale { "/stale" } else { "" };
        let path = if pipeline.get("batch").is_some() {
            "cursor"
        } else {
            "pipeline"
        };
        let mut request = http::Request::post(format!("{prefix}/v3/{path}"))
            .header("authorization", format!("Bearer {token}"));
        if let Some(id) = id {
            request = request.header("quorate-transaction-id", id);
        }
        let request = request.body(tonic::body::Body::new(pipeline.to_string()));
        let request = request.map_err(|error| Status::internal(error.to_string()))?;
        let mut body = self.channel.clone().call(request).await?.into_body();
        let mut text = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            text.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok(serde_json::from_slice(&text).unwrap_or_else(|_| String::from_utf8_lossy(&text).into()))
    }

    /// Runs statements on a new stream.
    ///
    /// # Errors
    /// With the response, or the reason why there is none.
    pub async fn run(self, token: String, sql: String) -> Result<(), String> {
        let pipeline = json!({"requests": [{"type": "sequence", "sql": sql}, {"type": "close"}]});
        match self.post(&token, false, None, &pipeline).await {
            Ok(body) if body["results"][0]["type"] == "ok" => Ok(()),
            Ok(body) => Err(body.to_string()),
            Err(status) => Err(status.message().to_owned()),
        }
    }
}

impl Duties {
    /// Makes attempts that say whether a node commits a transaction for a client on its own
    /// machine. They succeed in a run without SQL.
    pub(super) fn probe(
        &self,
        dialer: &Dialer,
        host: HostId,
        timeout: Duration,
    ) -> impl Fn() -> BoxFuture<'static, bool> + use<> {
        let (token, dialer) = (self.probe_token.clone(), dialer.clone());
        move || {
            let (token, dialer) = (token.clone(), dialer.clone());
            Box::pin(async move {
                let Some(token) = token else { return true };
                let sql = "UPDATE probes SET done = done + 1".to_owned();
                SqlPort::of(&dialer, host, timeout)
                    .run(token, sql)
                    .await
                    .is_ok()
            })
        }
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// Creates a database and its tables while no fault strikes, and returns its token. Only an
    /// imported file can have `auto_vacuum`, so a database that `shrinks` is imported.
    ///
    /// # Errors
    /// With the reason why the leader did not do it.
    pub fn create_database(
        &mut self,
        name: &str,
        shrinks: bool,
        schema: &str,
    ) -> Result<String, String> {
        let leader = self.leader().ok_or("there is no leader")?;
        let task = if shrinks {
            SqlTask::Import
        } else {
            SqlTask::Create
        };
        let request = ManageSqlRequest {
            task: task.into(),
            database: name.to_owned(),
            path: IMPORTED.to_owned(),
            ..ManageSqlRequest::default()
        };
        let (schema, dialer) = (schema.to_owned(), self.dialer());
        let created = self.with_node(leader, |node| async move {
            if shrinks {
                let written = runtime::disk().write(Path::new(IMPORTED), &empty(), Access::Public);
                written.map_err(|error| error.to_string())?;
            }
            let deadline = runtime::now() + TIMEOUT / 2;
            let token = loop {
                match node.manage_sql(request.clone()).await {
                    Ok(done) => break done.text,
                    // A new member may not have announced its feature level yet.
                    Err(_) if runtime::now() < deadline => runtime::sleep(RETRY).await,
                    Err(status) => return Err(status.message().to_owned()),
                }
            };
            let port = SqlPort::of(&dialer, HostId::new(leader), TIMEOUT / 2);
            port.run(token.clone(), schema).await.map(|()| token)
        });
        created.map_err(|failure| format!("{failure:?}"))?
    }

    /// Makes a transaction part of each probe of the [rule of progress](crate::progress).
    ///
    /// # Errors
    /// When the database of the probes cannot be created.
    pub fn probe_sql(&mut self) -> Result<(), String> {
        // After a disaster, the probes go on with the old database and its token.
        if self.sql.probe_token.is_some() {
            return Ok(());
        }
        let schema = "CREATE TABLE probes AS SELECT 0 AS done";
        self.sql.probe_token = Some(self.create_database("probes", false, schema)?);
        Ok(())
    }

    /// Waits until each node stores only the live pages of SQL. The clients must have ended.
    ///
    /// # Errors
    /// With the first node that keeps other pages.
    pub fn sweeps_sql(&mut self) -> Result<(), NotYet> {
        let deadline = self.world.now() + SWEPT_WITHIN;
        for host in self.nodes.clone() {
            while self.sql.probe_token.is_some()
                && let Some(node) = self.inner(host).filter(|node| node.holds_log())
            {
                match self.world.run(host, TIMEOUT, is_swept(node)) {
                    Some(Some(true)) => break,
                    _ if self.world.now() >= deadline => return Err(NotYet::KeepsOldPages(host)),
                    _ => self.world.advance(RETRY),
                }
            }
        }
        Ok(())
    }

    /// Starts an errand on one node after the other, while progress is demanded.
    pub fn send_errands(&mut self, errand: Errand) {
        self.sql.errand = Some(errand);
    }

    /// Starts the next errand if it is due.
    pub(super) fn send_errand(&mut self) {
        let now = self.world.now();
        let is_due = self.probing.is_some() && now >= self.sql.next_errand;
        let Some(errand) = self.sql.errand.as_ref().filter(|_| is_due) else {
            return;
        };
        let host = self.nodes[self.sql.errands % self.nodes.len()];
        self.sql.errands += 1;
        if let Some(node) = self.inner(host).filter(|node| node.holds_log()) {
            let task = errand(host, Arc::downgrade(&node), now);
            drop(self.world.spawn(host, task));
            self.sql.next_errand = now + ERRAND_EVERY;
        }
    }
}

async fn is_swept(node: Arc<NodeHandle>) -> Option<bool> {
    let compared = node.replica().readers().await.ok()??.with(|reader| {
        let count = "SELECT count(*) FROM sql_pages";
        let stored: u32 = reader.connection().query_row(count, [], |row| row.get(0))?;
        let live: u32 = store::databases(reader.connection())?
            .iter()
            .map(|it| it.pages)
            .sum();
        Ok::<_, StateError>(stored == live)
    });
    compared.ok()
}

fn address(host: HostId) -> String {
    format!("{}:{PORT}", host.ip())
}

/// The settings of a node about SQL.
pub(super) fn config(host: HostId, settings: &Settings) -> SqlConfig {
    let mut config = SqlConfig::default();
    config.limits.idle = IDLE;
    // No simulated time passes while a statement runs, so only its steps can end it.
    config.limits.steps = 5_000_000;
    config.limits.transaction_time = 30 * IDLE;
    config.listen = settings.sql.then(|| SqlAddress {
        address: address(host),
        is_secure: settings.tls != Tls::Off,
    });
    config
}

/// The name of each database, with a digest of its tokens and its pages.
pub(super) fn contents(readers: &Arc<Readers>) -> Option<Vec<(String, String)>> {
    let all = readers.with(|it| store::databases(it.connection()).map_err(StateError::from));
    let mut contents = Vec::new();
    for database in all.ok()? {
        let view = SqlView::open(readers, &database.name).ok()??;
        let mut digest = Digest::of(&database.token_hash);
        for token in &database.tokens {
            digest.update(&token.hash);
        }
        for number in 1..=view.count() {
            digest.update(&view.page(number).ok()?);
        }
        contents.push((format!("database {}", database.name), digest.to_string()));
    }
    Some(contents)
}

/// The commands that drop all databases but that of the probes.
pub(super) fn removals(readers: &Readers) -> Option<Vec<Body>> {
    let all = readers.with(|it| store::databases(it.connection()).map_err(StateError::from));
    let others = all.ok()?.into_iter().filter(|it| it.name != "probes");
    Some(
        others
            .map(|it| {
                Body::Sql(SqlCommand {
                    database: it.name,
                    action: Some(Action::Remove(Default::default())),
                })
            })
            .collect(),
    )
}

/// A file of SQLite without tables and with `auto_vacuum = FULL`.
fn empty() -> Vec<u8> {
    let mut page = b"SQLite format 3\0\x10\x00\x01\x01\x00\x40\x20\x20".to_vec();
    page.resize(PAGE_BYTES, 0);
    // The last bytes of the change counter, the size, the largest root page, the text encoding and
    // the counter for which the size is valid.
    for offset in [27, 31, 55, 59, 95] {
        page[offset] = 1;
    }
    // The schema has format 4. It is an empty leaf, whose cells would begin at the page's end.
    (page[47], page[100], page[105]) = (4, 0x0d, 0x10);
    page
}
