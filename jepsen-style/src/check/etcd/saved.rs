//! A recording as a [`History`], which can be saved, shown on a page and judged again.
//!
//! The first operation is `conditions`. Every other one is a call, and its function is the call's
//! kind. A process stands for no particular client: each call gets the lowest one that is free.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::recording::{Call, Login, Recording, Time};
use super::request::{Admin, Op, Plain, Request};
use super::response::{Error, Response};
use super::words::{brief, json, require};
use crate::history::{Details, History, Moment, Operation, Outcome, Process, Value};

const CONDITIONS: &str = "conditions";
/// The beginning of the error of a call that was not sent.
const NOT_SENT: &str = "not sent, ";

#[derive(Serialize, Deserialize)]
struct Input {
    request: Request,
    #[serde(default)]
    login: Option<Login>,
    #[serde(default)]
    connection: Option<u32>,
    #[serde(default)]
    metadata: String,
}

impl Recording {
    /// The history with everything that the recording has.
    pub fn history(&self) -> History {
        let mut times: Vec<Time> = self
            .calls
            .iter()
            .flat_map(|call| [call.began, call.ended])
            .collect();
        times.sort_unstable();
        let moment = |nanoseconds: Time| Moment {
            order: 2 + times.partition_point(|time| *time < nanoseconds) as u32,
            nanoseconds,
        };
        let conditions = Operation {
            process: Process::Client(0),
            function: CONDITIONS.into(),
            key: Value::Nil,
            input: brief(json(&self.conditions)),
            output: Value::Nil,
            outcome: Outcome::Ok,
            invoked: Moment::at(0),
            ended: Some(Moment::at(1)),
            details: None,
        };
        // For each process, when it is free again.
        let mut free_from: Vec<Time> = Vec::new();
        let calls = self.calls.iter().map(|call| {
            let free = free_from.iter().position(|from| *from < call.began);
            let process = free.unwrap_or_else(|| {
                free_from.push(0);
                free_from.len() - 1
            });
            let operation = Operation {
                process: Process::Client(process as u32),
                invoked: moment(call.began),
                ended: Some(moment(call.ended)),
                ..operation(call)
            };
            free_from[process] = operation.returned().map_or(Time::MAX, |_| call.ended);
            operation
        });
        std::iter::once(conditions).chain(calls).collect()
    }

    /// Reads what [`Recording::history`] has made.
    ///
    /// # Errors
    /// With the first operation that is no call of the etcd API, or whose time is out of order.
    pub fn of(history: &History) -> Result<Self, String> {
        let mut operations = history.clients();
        let first = operations
            .next()
            .filter(|first| first.function.as_str() == CONDITIONS);
        let conditions = parse(
            &first
                .ok_or("the first operation is not `conditions`")?
                .input,
        )?;
        let calls = operations.map(|one| call(one).map_err(|error| format!("{error}: {one}")));
        let calls = calls.collect::<Result<_, _>>()?;
        check_times(history)?;
        Ok(Self { conditions, calls })
    }
}

/// The judge compares only times, so they must order the calls as the events do.
fn check_times(history: &History) -> Result<(), String> {
    let calls = history.clients().skip(1);
    let mut events = Vec::from_iter(calls.flat_map(|it| [(it.invoked, false), (it.end(), true)]));
    events.sort_unstable();
    let is_wrong = |pair: &&[(Moment, bool)]| {
        (pair[0].0.nanoseconds, pair[0].1) > (pair[1].0.nanoseconds, pair[1].1)
    };
    let wrong = events.windows(2).find(is_wrong).map(|pair| pair[1].0.order);
    wrong.map_or(Ok(()), |event| {
        Err(format!(
            "event {event} needs a later time than the one before"
        ))
    })
}

/// The operation of a call, without process and times.
fn operation(call: &Call) -> Operation {
    let input = Input {
        request: call.request.clone(),
        login: call.login.clone(),
        connection: call.connection,
        metadata: call.metadata.clone(),
    };
    let is_read = match &call.request {
        Request::Kv(op) => !op.may_write(),
        Request::Stream(_) | Request::Watch(_) | Request::Status => true,
        _ => false,
    };
    let (outcome, output, error) = match &call.result {
        Ok(reply) => (Outcome::Ok, brief(json(reply)), Value::Nil),
        Err(error) => {
            let is_open = call.is_unknown() && !is_read;
            let outcome = if is_open {
                Outcome::Unknown
            } else {
                Outcome::Failed
            };
            let before = if error.not_sent { NOT_SENT } else { "" };
            (
                outcome,
                Value::Nil,
                format!("{before}{}: {}", error.code, error.text).into(),
            )
        }
    };
    let key = match &call.request {
        Request::Kv(Op::Put(put)) => Some(put.key.as_str()),
        Request::Kv(Op::Get(range)) if range.keys.end.is_empty() => Some(range.keys.key.as_str()),
        _ => None,
    };
    Operation {
        process: Process::Nemesis,
        function: call.kind().as_str().into(),
        key: key.into(),
        input: brief(json(&input)),
        output,
        outcome,
        invoked: Moment::default(),
        ended: None,
        details: Some(Box::new(Details {
            error,
            node: call.node.as_str().into(),
            others: Vec::new(),
        })),
    }
}

fn call(operation: &Operation) -> Result<Call, String> {
    let input: Input = parse(&operation.input)?;
    let result = if operation.is_ok() {
        Ok(parse(&operation.output)?)
    } else {
        let said = operation.error().as_text().unwrap_or_default();
        let sent = said.strip_prefix(NOT_SENT);
        let (code, text) = sent
            .unwrap_or(said)
            .split_once(": ")
            .ok_or("the error has no code")?;
        Err(Error {
            code: code.to_owned(),
            text: text.to_owned(),
            not_sent: sent.is_some(),
        })
    };
    let node = operation
        .details
        .as_ref()
        .and_then(|details| details.node.as_text());
    let call = Call {
        node: node.unwrap_or_default().to_owned(),
        connection: input.connection,
        login: input.login,
        metadata: input.metadata,
        request: input.request,
        began: operation.invoked.nanoseconds,
        ended: operation.ended.ok_or("the call has no end")?.nanoseconds,
        result,
    };
    let kind = call.kind();
    require!(
        operation.function.as_str() == kind,
        "the request is a {kind}"
    );
    if let Ok((_, response)) = &call.result {
        require!(fits(&call.request, response), "no {kind} has this response");
    }
    Ok(call)
}

/// Whether a response is of the kind that a request gets.
fn fits(request: &Request, got: &Response) -> bool {
    match request {
        Request::Kv(Op::Get(_)) | Request::Stream(_) => matches!(got, Response::Get(_)),
        Request::Kv(Op::Put(_)) => matches!(got, Response::Put(_)),
        Request::Kv(Op::Delete(_)) => matches!(got, Response::Delete(_)),
        Request::Kv(Op::Txn(_)) => matches!(got, Response::Txn(..)),
        Request::Grant(..) | Request::Renew(_) => matches!(got, Response::Lease(..)),
        Request::TimeToLive(_) => matches!(got, Response::TimeToLive(..)),
        Request::Watch(_) => matches!(got, Response::Watch(..)),
        Request::Lock(_) | Request::Campaign(_) => matches!(got, Response::Place(..)),
        Request::Leader(_) | Request::Observe(_) => matches!(got, Response::Leaders(_)),
        Request::Status => matches!(got, Response::Status(..)),
        Request::HashKeys(_) => matches!(got, Response::Hash(..)),
        Request::Leases | Request::Plain(Plain::Members | Plain::Alarms) => {
            matches!(got, Response::Ids(_))
        }
        Request::Plain(Plain::Snapshot | Plain::Health) | Request::Admin(Admin::IsEnabled) => {
            matches!(got, Response::Flag(_))
        }
        Request::Admin(Admin::GetUser(_) | Admin::ListUsers | Admin::ListRoles) => {
            matches!(got, Response::Names(_))
        }
        Request::Admin(Admin::GetRole(_)) => matches!(got, Response::Permissions(_)),
        _ => *got == Response::Done,
    }
}

fn parse<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    serde_json::from_value(json(value)).map_err(|error| error.to_string())
}
