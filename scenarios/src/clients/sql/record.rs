//! The record of all calls of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::etcd::{Excuses, Time};
use quorate_jepsen_style::history::{Details, History, Moment, Operation, Outcome, Process, Value};
use quorate_sim::host::HostId;

use super::operator::Tenants;
use super::script::Script;
use crate::clients::heal::Heal;

/// The rows of a result. Each value is text, and NULL is the empty one.
pub(super) type Rows = Vec<Vec<String>>;

/// The code of a request of which no byte was sent.
pub(super) const NOT_SENT: &str = "NOT_SENT";
/// The code of a request that was sent and got no response.
pub(super) const NO_RESPONSE: &str = "NO_RESPONSE";
/// The code of a transaction that its client has rolled back or abandoned.
pub(super) const WITHDRAWN: &str = "WITHDRAWN";
/// The code of a request of which only the earlier transactions have committed.
pub(super) const PARTLY_COMMITTED: &str = "PARTLY_COMMITTED";

/// The error of a request or of a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Error {
    pub(super) code: String,
    pub(super) message: String,
}

impl Error {
    pub(super) fn new(code: &str, message: &str) -> Self {
        Self {
            code: code.to_owned(),
            message: message.to_owned(),
        }
    }

    /// Whether a commit with this error may have taken effect.
    pub(super) fn is_open(&self) -> bool {
        ["OUTCOME_UNKNOWN", PARTLY_COMMITTED, NO_RESPONSE].contains(&self.code.as_str())
    }
}

/// A statement with its rows or the code of its error. Without a response it has no rows and
/// no error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) sql: String,
    pub(super) result: Option<Result<Rows, String>>,
}

/// A transaction, a question for an outcome, or a command of the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Call {
    /// The order of its invocation is the number of the call, which the table of commits has.
    pub(super) operation: Operation,
    /// The statements of a transaction, without those that begin and end it.
    pub(super) statements: Vec<Statement>,
    pub(super) writes: bool,
    pub(super) is_stale: bool,
    /// The transaction id that it had or asked for.
    pub(super) id: Option<u32>,
    pub(super) error: Option<Error>,
    /// The pipeline, if the call is a script.
    pub(super) script: Script,
    /// The nodes that got its requests.
    pub(super) nodes: BTreeSet<HostId>,
    /// When the call before it on its stream began, if that may have left the stream on one node.
    pub(super) stream_used: Option<Time>,
    /// Whether it may have taken the write turn of the clients' database.
    pub(super) takes_turn: bool,
    /// Whether it reads before it takes the turn.
    pub(super) upgrades: bool,
    /// Whether its text leaves open that it commits something.
    pub(super) may_commit: bool,
    /// Whether its client has lost or left the stream, perhaps inside a transaction.
    pub(super) is_lost: bool,
}

impl Call {
    pub(super) fn new(process: u32, function: &str, invoked: Moment) -> Self {
        let operation = Operation {
            process: Process::Client(process),
            function: function.into(),
            key: Value::Nil,
            input: Value::Nil,
            output: Value::Nil,
            outcome: Outcome::Ok,
            invoked,
            ended: None,
            details: None,
        };
        Self {
            operation,
            statements: Vec::new(),
            writes: false,
            is_stale: false,
            id: None,
            error: None,
            script: Script::default(),
            nodes: BTreeSet::new(),
            stream_used: None,
            takes_turn: false,
            upgrades: false,
            may_commit: true,
            is_lost: false,
        }
    }

    /// Notes the result. `may_commit` says whether the last request could change something.
    pub(super) fn end(
        &mut self,
        (ended, node): (Moment, HostId),
        result: Result<Value, Error>,
        may_commit: bool,
    ) {
        let mut details = Details {
            node: node.to_string().into(),
            ..Details::default()
        };
        self.nodes.insert(node);
        match result {
            Ok(output) => self.operation.output = output,
            Err(error) => {
                self.operation.outcome = match may_commit && error.is_open() {
                    true => Outcome::Unknown,
                    false => Outcome::Failed,
                };
                details.error = format!("{}: {}", error.code, error.message).into();
                self.is_lost |= error.is_open()
                    || [NOT_SENT, "UNAVAILABLE", "STREAM_EXPIRED"].contains(&&*error.code);
                self.error = Some(error);
            }
        }
        (self.operation.ended, self.operation.details) = (Some(ended), Some(Box::new(details)));
    }

    /// When the call began and ended.
    pub(super) fn span(&self) -> (Time, Time) {
        let Operation { invoked, ended, .. } = self.operation;
        (invoked.nanoseconds, ended.unwrap_or(invoked).nanoseconds)
    }

    pub(super) fn number(&self) -> u32 {
        self.operation.invoked.order
    }

    pub(super) fn is(&self, function: &str) -> bool {
        self.operation.function.as_str() == function
    }

    /// The rows of a statement, if it has returned any.
    pub(super) fn rows(&self, place: usize) -> Option<&Rows> {
        self.statements.get(place)?.result.as_ref()?.as_ref().ok()
    }

    /// The number of commits that the transaction has found.
    pub(super) fn found(&self) -> Option<usize> {
        self.rows(0)?.first()?.first()?.parse().ok()
    }

    /// What the response said about the id: whether a transaction had committed with it before.
    pub(super) fn told(&self) -> Option<bool> {
        match self.error.as_ref().map(|error| error.code.as_str()) {
            Some("ALREADY_COMMITTED") => Some(true),
            Some("GIVEN_UP") => Some(false),
            _ => self.operation.output.as_bool(),
        }
    }
}

/// All calls of the clients of SQL. Times are on the clock of the trace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// In the order of their invocations.
    pub(super) calls: Vec<Call>,
    /// Why the databases could not be created.
    pub(super) unprepared: Option<String>,
    /// When and where faults may make calls fail.
    pub(crate) excuses: Excuses,
}

impl Record {
    /// The calls as operations.
    #[must_use]
    pub fn history(&self) -> History {
        let operations = self.calls.iter().map(|call| call.operation.clone());
        operations.collect()
    }

    /// How often each function has succeeded and each error has come, by names such as
    /// `sql-transfer` and `sql-given-up`.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for call in &self.calls {
            let name = match &call.error {
                Some(error) => error.code.to_lowercase().replace('_', "-"),
                None => call.operation.function.as_str().to_owned(),
            };
            *counts.entry(format!("sql-{name}")).or_default() += 1;
        }
        counts
    }
}

/// The clock of the trace, as a task on one machine continues it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock(Duration, Instant);

impl Clock {
    pub(super) fn showing(now: Duration) -> Self {
        Self(now, runtime::now())
    }
}

/// What the clients of a run share.
pub(super) struct Recorder {
    pub(super) heal: Heal,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) record: Record,
    /// How many more transactions may be drawn.
    pub(super) draws_left: u64,
    /// Whether a transaction of more than 128 pages is still to come.
    pub(super) has_large: bool,
    pub(super) tenants: Tenants,
    events: u32,
    processes: u32,
}

impl Recorder {
    pub(super) fn new(operations: Option<u64>, has_large: bool, heal: Heal) -> Self {
        let state = State {
            draws_left: operations.unwrap_or(u64::MAX),
            has_large,
            ..State::default()
        };
        Self {
            heal,
            state: Mutex::new(state),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The moment of the next event.
    pub(super) fn moment(&self, Clock(shown, since): Clock) -> Moment {
        let mut state = self.state();
        state.events += 1;
        let time = shown + (runtime::now() - since);
        Moment {
            order: state.events,
            nanoseconds: u64::try_from(time.as_nanos()).unwrap_or(u64::MAX),
        }
    }

    /// A process that no call has used yet.
    pub(super) fn process(&self) -> u32 {
        let mut state = self.state();
        state.processes += 1;
        state.processes - 1
    }

    /// Keeps a call that has ended. After an unknown outcome its `process` is replaced.
    pub(super) fn keep(&self, call: Call, process: &mut u32) {
        if call.operation.outcome == Outcome::Unknown {
            *process = self.process();
        }
        self.state().record.calls.push(call);
    }

    pub(super) fn record(&self) -> Record {
        let mut record = std::mem::take(&mut self.state().record);
        record.calls.sort_by_key(Call::number);
        record
    }
}
