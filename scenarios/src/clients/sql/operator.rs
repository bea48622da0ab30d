//! Creates and drops other databases while the clients run, each time on another node.
//!
//! A name is used again after its database was dropped. The new database has to be empty, and the
//! old token must open nothing. After an error the name is given up, because its command may still
//! take effect.

use std::sync::{Arc, Weak};

use quorate::node::NodeHandle;
use quorate::proto::admin::{ManageSqlRequest, SqlTask};
use quorate::runtime;
use quorate_jepsen_style::history::Value;
use quorate_sim::cluster::{Dialer, Errand, SqlPort};
use quorate_sim::host::HostId;
use tonic::Code;

use super::record::{Call, Clock, Error, NO_RESPONSE, Recorder};
use super::stream::{Head, Stream, TIMEOUT};

/// The most names of a run. A node allows sixteen databases.
const NAMES: u32 = 12;

/// The databases that no errand works on at the moment.
#[derive(Default)]
pub(super) struct Tenants {
    /// Each name, with the token of its database if it has one.
    idle: Vec<(String, Option<String>)>,
    names: u32,
    process: Option<u32>,
}

/// One errand on one node.
struct Visit {
    dialer: Dialer,
    recorder: Arc<Recorder>,
    host: HostId,
    node: Weak<NodeHandle>,
    clock: Clock,
    process: u32,
}

/// Errands that create or drop one database each, until the heal.
pub(super) fn errand(recorder: Arc<Recorder>, dialer: Dialer) -> Errand {
    Box::new(move |host, node, now| {
        let (recorder, dialer) = (Arc::clone(&recorder), dialer.clone());
        Box::pin(async move {
            let process = recorder.state().tenants.process.take();
            let mut visit = Visit {
                process: process.unwrap_or_else(|| recorder.process()),
                dialer,
                recorder,
                host,
                node,
                clock: Clock::showing(now),
            };
            visit.run().await;
            visit.recorder.state().tenants.process = Some(visit.process);
        })
    })
}

impl Visit {
    async fn run(&mut self) -> Option<()> {
        let (name, token) = self.take_tenant()?;
        let token = if let Some(token) = token {
            self.query("use", &name, &token, "SELECT 1").await;
            let new = self.manage("token", SqlTask::Token, &name).await?;
            // A write passes no read index first.
            self.query("use-dropped", &name, &token, "INSERT INTO first VALUES (1)")
                .await;
            self.manage("drop", SqlTask::Remove, &name).await?;
            self.query("use-dropped", &name, &new, "SELECT 1").await;
            None
        } else {
            let token = self.manage("create", SqlTask::Create, &name).await?;
            self.query("use", &name, &token, "CREATE TABLE first (x)")
                .await;
            Some(token)
        };
        self.recorder.state().tenants.idle.push((name, token));
        Some(())
    }

    fn take_tenant(&self) -> Option<(String, Option<String>)> {
        let mut state = self.recorder.state();
        if self.recorder.heal.has_happened() || state.draws_left == 0 {
            return None;
        }
        let tenants = &mut state.tenants;
        // The first database is left alone, so that one is idle for the whole run.
        if let Some(idle) = tenants.idle.pop_if(|(name, _)| name != "tenant-1") {
            return Some(idle);
        }
        tenants.names += 1;
        (tenants.names <= NAMES).then(|| (format!("tenant-{}", tenants.names), None))
    }

    /// Gives a command as the admin socket does, and returns what the operator reads.
    async fn manage(&mut self, function: &str, task: SqlTask, name: &str) -> Option<String> {
        let (node, call) = (self.node.upgrade()?, self.begin(function, name));
        let request = ManageSqlRequest {
            task: task.into(),
            database: name.to_owned(),
            token: quorate::sql::store::FIRST_TOKEN.to_owned(),
            ..ManageSqlRequest::default()
        };
        let result = match runtime::timeout(TIMEOUT, node.manage_sql(request)).await {
            Ok(Ok(done)) => Ok(done.text),
            Ok(Err(status)) if status.code() == Code::Aborted => {
                Err(Error::new("REFUSED", status.message()))
            }
            Ok(Err(status)) => Err(Error::new("OUTCOME_UNKNOWN", status.message())),
            Err(_) => Err(Error::new(NO_RESPONSE, "no response in time")),
        };
        self.end(call, result.clone().map(drop));
        result.ok()
    }

    async fn query(&mut self, function: &str, name: &str, token: &str, sql: &str) {
        let call = self.begin(function, name);
        let mut stream = Stream::new(
            SqlPort::of(&self.dialer, self.host, TIMEOUT),
            token.to_owned(),
        );
        let head = Head {
            closes: true,
            ..Head::default()
        };
        let results = stream.batch(&[sql.to_owned()], head).await;
        let result = results.and_then(|all| all.into_iter().try_for_each(|it| it.map(drop)));
        self.end(call, result);
    }

    fn begin(&self, function: &str, name: &str) -> Call {
        let mut call = Call::new(self.process, function, self.recorder.moment(self.clock));
        call.operation.key = name.into();
        call
    }

    fn end(&mut self, mut call: Call, result: Result<(), Error>) {
        let ended = (self.recorder.moment(self.clock), self.host);
        call.end(ended, result.map(|()| Value::Nil), true);
        self.recorder.keep(call, &mut self.process);
    }
}
