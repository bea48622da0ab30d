//! A client, which runs transactions and asks for unknown outcomes.
//!
//! It keeps its stream for many transactions, and with it the page cache of its session. It mostly
//! stays at its node, also on the wrong side of a cut.

use std::sync::Arc;
use std::time::Duration;

use quorate::runtime;
use quorate_jepsen_style::history::Value;
use quorate_jepsen_style::random::Random;
use quorate_sim::cluster::SqlPort;

use super::record::{Call, Clock, Error, NOT_SENT, Recorder, Statement, WITHDRAWN};
use super::script;
use super::stream::{Head, Stream};
use super::transaction::{Style, Transaction, ballast};
use crate::scenario::{Sql, SqlWorkload};

/// More bytes than one part of a change holds in production.
const LARGE_BYTES: u64 = 560_000;

/// The requests of a long transaction, and the pause after each. A node allows 30 s and 1 s.
const LONG: (usize, Duration) = (30, Duration::from_millis(500));
/// The longest pause between two transactions of a stream.
const LONGEST_PAUSE: Duration = Duration::from_secs(90);

/// The pause of a client that only reads.
const READ_EVERY: Duration = Duration::from_millis(400);

pub(super) struct Client {
    recorder: Arc<Recorder>,
    clock: Clock,
    ports: Vec<SqlPort>,
    stream: Stream,
    random: Random,
    process: u32,
    /// A transaction id that the next call uses again, or asks for.
    earlier_id: Option<u32>,
    /// Whether the client never takes the write turn.
    is_reader: bool,
}

impl Client {
    pub(super) fn new(
        recorder: Arc<Recorder>,
        clock: Clock,
        ports: Vec<SqlPort>,
        stream: Stream,
        random: Random,
    ) -> Self {
        Self {
            process: recorder.process(),
            recorder,
            clock,
            ports,
            stream,
            random,
            earlier_id: None,
            is_reader: false,
        }
    }

    /// Makes calls until `after_heal` has passed since the heal. One in `scripts` is a script.
    pub(super) async fn work(mut self, settings: Sql, scripts: u64, after_heal: Duration) {
        let mut end = runtime::now() + after_heal;
        loop {
            if !self.recorder.heal.has_happened() {
                end = runtime::now() + after_heal;
            } else if runtime::now() >= end {
                return;
            }
            self.recorder.heal.vary(&mut self.random);
            // The clients begin together, so that they wait for the turn and share log entries.
            if !self.one_in(3) {
                runtime::next_round(settings.pause * settings.clients * 3 / 2).await;
            }
            runtime::sleep(Duration::from_micros(self.random.below(10_000))).await;
            let Some(left) = self.recorder.state().draws_left.checked_sub(1) else {
                continue;
            };
            self.recorder.state().draws_left = left;
            let workload = self.random.among(&settings.workloads).copied();
            Box::pin(self.call(workload.expect("a run with SQL has a workload"), scripts)).await;
        }
    }

    /// Reads at one node until the heal. At a deposed leader any other client soon hangs in a
    /// write.
    pub(super) async fn read(mut self, workload: SqlWorkload) {
        self.is_reader = true;
        while !self.recorder.heal.has_happened() && self.recorder.state().draws_left > 0 {
            runtime::sleep(READ_EVERY).await;
            let call = self.begin();
            let transaction = Transaction::draw(workload, false, call.number(), &mut self.random);
            self.transact(call, transaction).await;
        }
    }

    /// Holds the write turn for long if it `is_holder`, and else waits for it. Then leaves the
    /// stream idle for the rest of `time`, and uses it again.
    pub(super) async fn idle(mut self, is_holder: bool, time: Duration) {
        let end = runtime::now() + time;
        if !is_holder {
            runtime::sleep(LONG.1).await;
        }
        let mut requests = if is_holder { LONG.0 } else { 1 };
        loop {
            let (call, is_last) = (self.begin(), runtime::now() >= end);
            let transaction = Transaction::long(call.number(), std::mem::replace(&mut requests, 1));
            self.transact(call, transaction).await;
            if is_last {
                return;
            }
            runtime::sleep(end.since(runtime::now()).min(LONGEST_PAUSE)).await;
        }
    }

    /// Writes and reads in each workload, and then reads the whole database. Each transaction is
    /// repeated until it succeeds, but all together take no longer than `bound`. First of all, each
    /// node is asked for the rows of the scripts.
    pub(super) async fn audit(mut self, workloads: &[SqlWorkload], bound: Duration) {
        let deadline = runtime::now() + bound;
        let (mut asked, mut is_read) = (0, false);
        while asked < self.ports.len() || !is_read {
            if runtime::now() >= deadline {
                return;
            }
            if asked >= self.ports.len() {
                runtime::sleep(Duration::from_millis(200)).await;
            }
            self.stream.port = self.ports[asked % self.ports.len()].clone();
            is_read |= self
                .run(
                    self.begin(),
                    "script-rows",
                    vec![script::execute(script::ALL_ROWS)],
                )
                .await;
            asked += 1;
        }
        let drawn = workloads.iter().flat_map(|it| [(*it, true), (*it, false)]);
        for drawn in Vec::from_iter(drawn.map(Some).chain([None])) {
            loop {
                let call = self.begin();
                let transaction = match drawn {
                    Some((workload, writes)) => {
                        Transaction::draw(workload, writes, call.number(), &mut self.random)
                    }
                    None => Transaction::audit(),
                };
                if self.transact(call, transaction).await {
                    break;
                }
                if runtime::now() >= deadline {
                    return;
                }
                runtime::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    async fn call(&mut self, workload: SqlWorkload, scripts: u64) {
        let mut call = self.begin();
        let (number, earlier_id) = (call.number(), self.earlier_id.take());
        if let Some(id) = earlier_id.filter(|_| self.one_in(2)) {
            (call.operation.function, call.id) = ("outcome".into(), Some(id));
            call.operation.input = i64::from(id).into();
            call.takes_turn = true;
            call.stream_used = self.stream.used.take();
            let committed = self.stream.outcome(id).await;
            self.end(call, committed.map(Value::from), false);
            return;
        }
        if earlier_id.is_none() && self.one_in(scripts) {
            let requests = script::draw(number, &mut self.random);
            call.takes_turn = true;
            self.run(call, "script", requests).await;
            return;
        }
        let writes = earlier_id.is_some() || self.random.below(5) < 3;
        let mut transaction = Transaction::draw(workload, writes, number, &mut self.random);
        if writes && transaction.style != Style::Single && self.one_in(20) {
            let is_large = std::mem::take(&mut self.recorder.state().has_large);
            let large = is_large.then(|| ballast(number, LARGE_BYTES));
            transaction.statements.extend(large);
        }
        call.id = earlier_id.or_else(|| (writes && self.one_in(3)).then_some(number));
        call.is_stale = !writes && self.one_in(3);
        self.transact(call, transaction).await;
    }

    fn begin(&self) -> Call {
        Call::new(self.process, "", self.recorder.moment(self.clock))
    }

    /// Runs a script on a stream of its own and records it. Returns whether it has got results.
    async fn run(
        &mut self,
        mut call: Call,
        function: &str,
        requests: Vec<serde_json::Value>,
    ) -> bool {
        let head = Head {
            closes: true,
            ..Head::default()
        };
        let results = self.stream.fork().pipeline(requests.clone(), head).await;
        (call.operation.function, call.script.requests) = (function.into(), requests);
        let result = results.map(|results| call.script.results = results);
        let (is_ok, may_commit) = (result.is_ok(), call.takes_turn);
        self.end(call, result.map(|()| Value::Nil), may_commit);
        is_ok
    }

    /// Runs a transaction and records it. Returns whether it has succeeded.
    async fn transact(&mut self, mut call: Call, transaction: Transaction) -> bool {
        let function = match (transaction.function, call.is_stale) {
            ("txn", true) => "stale-txn",
            ("read", true) => "stale-read",
            (function, _) => function,
        };
        (call.operation.function, call.writes) = (function.into(), transaction.writes);
        call.operation.input = transaction.input.clone();
        // A stream is stale always or never, and an unused id would stay with its stream.
        let has_own_stream = call.is_stale || call.id.is_some();
        let closes = has_own_stream || self.one_in(8);
        let kept = has_own_stream.then(|| self.take_stream());
        call.stream_used = self.stream.used.take();
        let mut has_ended = false;
        let sent = self.send(&mut call, &transaction, closes, &mut has_ended);
        let result = Box::pin(sent).await.map(|()| transaction.output(&call));
        if let Some(mut kept) = kept {
            kept.port = self.stream.port.clone();
            self.stream = kept;
        }
        let is_ok = result.is_ok();
        self.end(call, result, transaction.writes && has_ended);
        is_ok
    }

    /// Sends the requests of a transaction. `has_ended` is set before the request that commits.
    async fn send(
        &mut self,
        call: &mut Call,
        transaction: &Transaction,
        closes: bool,
        has_ended: &mut bool,
    ) -> Result<(), Error> {
        let may_take_turn = !self.is_reader && !call.is_stale && !call.is("audit");
        let begin = match self.random.below(3) {
            0 if may_take_turn => "BEGIN IMMEDIATE",
            1 if !transaction.writes => "BEGIN TRANSACTION READONLY",
            _ => "BEGIN",
        };
        let is_immediate = begin == "BEGIN IMMEDIATE" && transaction.style != Style::Single;
        call.takes_turn = transaction.writes || is_immediate;
        call.upgrades =
            transaction.writes && !is_immediate && transaction.statements[0].starts_with("SELECT");
        let statements = &transaction.statements[..];
        let (before, rest, after) = match transaction.style {
            Style::Single => (None, statements.to_vec(), None),
            Style::OneShot => (Some(begin), statements.to_vec(), Some("COMMIT")),
            Style::Interactive => {
                for (place, statement) in statements.chunks(1).enumerate() {
                    let before = (place == 0).then_some(begin);
                    self.request(call, (before, statement, None), false).await?;
                    self.wander();
                    if call.is("long") && place > 0 {
                        runtime::sleep(LONG.1).await;
                    }
                }
                if self.one_in(40) {
                    call.is_lost = true;
                    self.take_stream();
                    return Err(Error::new(WITHDRAWN, "the client went away"));
                }
                let Some(rest) = transaction.decide(call).filter(|_| !self.one_in(12)) else {
                    let rollback = (None, &[][..], Some("ROLLBACK"));
                    self.request(call, rollback, closes).await?;
                    return Err(Error::new(WITHDRAWN, "the client rolled back"));
                };
                (None, rest, Some("COMMIT"))
            }
        };
        *has_ended = true;
        self.request(call, (before, &rest[..], after), closes).await
    }

    /// Sends statements between those that begin and end a transaction, and notes their results.
    async fn request(
        &mut self,
        call: &mut Call,
        (before, statements, after): (Option<&str>, &[String], Option<&str>),
        closes: bool,
    ) -> Result<(), Error> {
        let mut all = Vec::from_iter(before.map(str::to_owned));
        all.extend_from_slice(statements);
        all.extend(after.map(str::to_owned));
        let head = Head {
            is_stale: call.is_stale,
            id: call.id,
            closes,
            is_cursor: !call.takes_turn && !closes && !call.is("audit") && self.one_in(3),
        };
        if head.is_cursor {
            self.stream.used = Some(call.span().0);
        }
        call.may_commit = call.takes_turn;
        call.nodes.insert(self.stream.port.host);
        let response = self.stream.batch(&all, head).await;
        let results = response.as_deref().unwrap_or_default();
        for (place, sql) in (usize::from(before.is_some())..).zip(statements) {
            let result = results.get(place).cloned();
            call.statements.push(Statement {
                sql: sql.clone(),
                result: result.map(|result| result.map_err(|error| error.code)),
            });
        }
        response?.into_iter().try_for_each(|it| it.map(drop))
    }

    fn end(&mut self, mut call: Call, result: Result<Value, Error>, may_commit: bool) {
        let ended = (self.recorder.moment(self.clock), self.stream.port.host);
        call.end(ended, result, may_commit);
        // An id is used until its outcome is known, and sometimes once more.
        let is_in_doubt = call.error.is_some() && call.told().is_none();
        self.earlier_id = call.id.filter(|_| is_in_doubt || self.one_in(5));
        match &call.error {
            Some(error) if error.code == NOT_SENT || self.recorder.heal.has_happened() => {
                self.move_on();
            }
            _ => self.wander(),
        }
        self.recorder.keep(call, &mut self.process);
    }

    /// Begins a new stream, and returns the old one.
    fn take_stream(&mut self) -> Stream {
        let new = self.stream.fork();
        std::mem::replace(&mut self.stream, new)
    }

    fn wander(&mut self) {
        if self.one_in(16) {
            self.move_on();
        }
    }

    fn move_on(&mut self) {
        let port = self.random.among(&self.ports);
        self.stream.port = port.expect("a cluster has a node").clone();
    }

    fn one_in(&mut self, number: u64) -> bool {
        self.random.below(number) == 0
    }
}
