//! Appends to lists and transfers between accounts, as optimistic transactions of etcd.
//!
//! A client reads its keys at one revision, and then writes on condition that none has changed. The
//! checkers of these workloads know nothing of revisions. They look for cycles among the
//! transactions, and for a total that changes.

use std::collections::BTreeMap;

use quorate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::request_op::Request;
use quorate::proto::etcdserverpb::response_op::Response;
use quorate::proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate::transport::Channel;
use quorate_jepsen_style::check::Checker as _;
use quorate_jepsen_style::check::bank::{Bank, Overdraft};
use quorate_jepsen_style::check::cycles::{IsolationLevel, ListAppend};
use quorate_jepsen_style::client::Answer;
use quorate_jepsen_style::generator::{Ask, Generator, from_fn};
use quorate_jepsen_style::history::Value;

use crate::client::failure;
use crate::usage::Usage;
use crate::workload::Anyone;

/// Transactions that append to lists and read them.
pub const LIST_APPEND: Usage = Usage {
    functions: &["txn"],
    requests: Some(|workload| appends(workload.registers)),
    judge: |history, _| {
        ListAppend {
            level: IsolationLevel::StrictSerializable,
        }
        .check(history)
    },
};

/// Transfers between accounts, and reads of all of them.
pub const BANK: Usage = Usage {
    functions: &["transfer", "read"],
    requests: Some(|_| transfers()),
    judge: |history, _| {
        Bank {
            total: Some(ACCOUNTS * OPENING),
            overdraft: Overdraft::Forbidden,
        }
        .check(history)
    },
};

/// After so many appends the clients leave one list and begin another, so that reads stay short.
const APPENDS: i64 = 16;
const ACCOUNTS: i64 = 5;
/// The balance of an account that was never written.
const OPENING: i64 = 10;

fn appends(lists: u64) -> Box<dyn Generator> {
    let mut newest = 0;
    Box::new(Anyone(from_fn(move |context| {
        let steps = (0..=context.random.below(3)).map(|_| {
            let list = (newest / APPENDS + context.random.below(lists).cast_signed()).into();
            if context.random.below(2) == 0 {
                return Value::list(["r".into(), list, Value::Nil]);
            }
            newest += 1;
            Value::list(["append".into(), list, newest.into()])
        });
        Some(Ask::new("txn").with(Value::list(steps)))
    })))
}

fn transfers() -> Box<dyn Generator> {
    Box::new(Anyone(from_fn(|context| {
        let mut draw = |end: i64| context.random.below(end.unsigned_abs()).cast_signed();
        let from = draw(ACCOUNTS);
        let fields = [
            ("from", from),
            ("to", (from + 1 + draw(ACCOUNTS - 1)) % ACCOUNTS),
            ("amount", 1 + draw(5)),
        ];
        Some(match draw(3) {
            0 => Ask::new("read"),
            _ => Ask::new("transfer").with(Value::map(
                fields.map(|(name, number)| (name.into(), number.into())),
            )),
        })
    })))
}

/// Performs a request of these workloads. `None` if it is of another kind.
pub(crate) async fn invoke(kv: &mut KvClient<Channel>, ask: &Ask) -> Option<Answer> {
    let answer = match (ask.function.as_str(), ask.input.as_list()) {
        ("txn", Some(steps)) => append(kv, steps).await,
        ("transfer", _) => transfer(kv, &ask.input).await,
        ("read", _) => Snapshot::read(kv, (0..ACCOUNTS).collect())
            .await
            .map(|snapshot| {
                let balances = (0..ACCOUNTS)
                    .map(|account| (account.to_string().into(), snapshot.balance(account).into()));
                Answer::ok(Value::map(balances))
            }),
        _ => return None,
    };
    Some(answer.unwrap_or_else(|failed| failed))
}

async fn append(kv: &mut KvClient<Channel>, steps: &[Value]) -> Result<Answer, Answer> {
    let number = |step: &Value, place: usize| {
        step.as_list()
            .and_then(|parts| parts.get(place)?.as_integer())
    };
    let mut snapshot = Snapshot::read(
        kv,
        steps.iter().filter_map(|step| number(step, 1)).collect(),
    )
    .await?;
    let mut done = Vec::new();
    for step in steps {
        let key = number(step, 1).unwrap_or_default();
        let mut list = snapshot.numbers(key).to_vec();
        done.push(match number(step, 2) {
            Some(element) => {
                list.push(element);
                snapshot.written.insert(key, list);
                step.clone()
            }
            None => Value::list([
                "r".into(),
                key.into(),
                Value::list(list.into_iter().map(Value::from)),
            ]),
        });
    }
    snapshot.commit(kv).await?;
    Ok(Answer::ok(done))
}

async fn transfer(kv: &mut KvClient<Channel>, input: &Value) -> Result<Answer, Answer> {
    let [from, to, amount] = ["from", "to", "amount"].map(|name| {
        input
            .get(name)
            .and_then(Value::as_integer)
            .unwrap_or_default()
    });
    let mut snapshot = Snapshot::read(kv, vec![from, to]).await?;
    if snapshot.balance(from) < amount {
        return Err(Answer::failed("the account has too little"));
    }
    for (account, change) in [(from, -amount), (to, amount)] {
        snapshot
            .written
            .insert(account, vec![snapshot.balance(account) + change]);
    }
    snapshot.commit(kv).await?;
    Ok(Answer::ok(Value::Nil))
}

/// Keys at one revision, and the changes that a client makes to them. A value is a list of numbers.
#[derive(Default)]
struct Snapshot {
    /// The revision of each key's last change, and its value.
    read: BTreeMap<i64, (i64, Vec<i64>)>,
    written: BTreeMap<i64, Vec<i64>>,
}

fn name(key: i64) -> bytes::Bytes {
    format!("transactions/{key}").into()
}

fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

impl Snapshot {
    async fn read(kv: &mut KvClient<Channel>, keys: Vec<i64>) -> Result<Self, Answer> {
        let range = |key: &i64| {
            operation(Request::RequestRange(RangeRequest {
                key: name(*key),
                ..RangeRequest::default()
            }))
        };
        let request = TxnRequest {
            success: keys.iter().map(range).collect(),
            ..TxnRequest::default()
        };
        let found = kv
            .txn(request)
            .await
            .map_err(|status| failure(&status).of_read())?;
        let mut snapshot = Self::default();
        for (key, found) in keys.into_iter().zip(found.into_inner().responses) {
            let Some(Response::ResponseRange(mut found)) = found.response else {
                return Err(Answer::failed("the response is no range"));
            };
            let kv = found.kvs.pop().unwrap_or_default();
            let text = String::from_utf8_lossy(&kv.value);
            // No client writes a negative number, so the checkers report a damaged one.
            let numbers = text
                .split_whitespace()
                .map(|number| number.parse().unwrap_or(-1));
            snapshot
                .read
                .insert(key, (kv.mod_revision, numbers.collect()));
        }
        Ok(snapshot)
    }

    fn numbers(&self, key: i64) -> &[i64] {
        let read = self.read.get(&key).map(|(_, numbers)| numbers);
        self.written.get(&key).or(read).map_or(&[], Vec::as_slice)
    }

    fn balance(&self, account: i64) -> i64 {
        self.numbers(account).first().copied().unwrap_or(OPENING)
    }

    /// Writes the changes, unless a key has changed since it was read.
    async fn commit(self, kv: &mut KvClient<Channel>) -> Result<(), Answer> {
        if self.written.is_empty() {
            return Ok(());
        }
        let is_unchanged = |(key, (modified, _)): (i64, (i64, Vec<i64>))| Compare {
            key: name(key),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(modified)),
            ..Compare::default()
        };
        let put = |(key, numbers): (i64, Vec<i64>)| {
            let value = numbers
                .iter()
                .map(i64::to_string)
                .collect::<Vec<_>>()
                .join(" ")
                .into();
            operation(Request::RequestPut(PutRequest {
                key: name(key),
                value,
                ..PutRequest::default()
            }))
        };
        let request = TxnRequest {
            compare: self.read.into_iter().map(is_unchanged).collect(),
            success: self.written.into_iter().map(put).collect(),
            failure: Vec::new(),
        };
        let response = kv.txn(request).await.map_err(|status| failure(&status))?;
        match response.into_inner().succeeded {
            true => Ok(()),
            false => Err(Answer::failed("another transaction was faster")),
        }
    }
}
