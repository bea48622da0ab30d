//! Random requests to the KV service in their two other forms: as JSON over HTTP, and ranges as
//! streams.
//!
//! JSON answers are compared without ids and terms, and errors without the field `error`, which
//! only etcd 3.5 and earlier have. The order of equal keys in a sorted range is undefined, and etcd
//! 3.7 leaves out the leases of answers with keys only. So ranges are sorted by key here, and none
//! has keys only.
//!
//! One difference is intended. A stream with a sort target and no order is refused here. etcd 3.7
//! answers it with other keys than it gives for the same request as a `Range`.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use libtest_mimic::Failed;
use quorate::proto::etcdserverpb::compare::TargetUnion;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::range_request::SortTarget;
use quorate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    request_op,
};
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Status;

use super::draw;
use super::kv::{Answer, Request, flat_request};
use super::pair::{Node, Pair};

/// How many requests a seed has.
const REQUESTS: usize = 1200;

/// Sends the requests of a seed. Every second range is a stream.
pub(crate) async fn compare(pair: &mut Pair, seed: u8) -> Result<(), Failed> {
    let mut answered = 0;
    for (number, mut request) in (0..).zip(draw(&flat_request(), seed, REQUESTS)) {
        request.resolve(pair.present);
        match &mut request {
            Request::Range(range) => simplify(range),
            Request::Txn(txn) => {
                for operation in txn.success.iter_mut().chain(&mut txn.failure) {
                    if let Some(request_op::Request::RequestRange(range)) = &mut operation.request {
                        simplify(range);
                    }
                }
            }
            _ => {}
        }
        match &request {
            Request::Range(range) if number % 2 == 0 => {
                let call = async |node: Node| streamed(&node, range).await.map(Answer::Range);
                drop(pair.ask(&request, call).await?);
            }
            _ => answered += usize::from(by_json(pair, &request).await?),
        }
    }
    if answered < REQUESTS / 2 {
        return Err(format!("only {answered} requests were answered in JSON").into());
    }
    pair.check_coverage(&["Range"], 50)?;
    sorted_stream(pair).await
}

/// Checks the intended difference: our sorted stream equals the range, and etcd's does not.
async fn sorted_stream(pair: &mut Pair) -> Result<(), Failed> {
    let [etcd, ours] = pair.nodes().await?;
    if streams_in_order(&etcd).await? {
        return Err("etcd streams a sorted range correctly now: compare the two directly".into());
    }
    if !streams_in_order(&ours).await? {
        return Err("our sorted stream differs from our range".into());
    }
    Ok(())
}

/// Whether the stream of a hundred keys, sorted by revision, equals their range.
async fn streams_in_order(node: &Node) -> Result<bool, Failed> {
    let mut kv = KvClient::new(node.channel.clone());
    for number in (0..100).rev() {
        let put = PutRequest {
            key: format!("sorted/{number:03}").into(),
            ..PutRequest::default()
        };
        kv.put(put).await?;
    }
    let range = RangeRequest {
        key: "sorted/".into(),
        range_end: "sorted0".into(),
        sort_target: SortTarget::Mod.into(),
        ..RangeRequest::default()
    };
    let whole = kv.range(range.clone()).await?.into_inner().kvs;
    Ok(whole.len() == 100 && streamed(node, &range).await?.kvs == whole)
}

fn simplify(range: &mut RangeRequest) {
    (range.sort_target, range.keys_only) = (0, false);
}

/// The answer to a range that comes in pieces, as one.
async fn streamed(node: &Node, range: &RangeRequest) -> Result<RangeResponse, Status> {
    let mut kv = KvClient::new(node.channel.clone());
    let mut pieces = kv
        .range_stream(node.request(range.clone()))
        .await?
        .into_inner();
    let mut whole = RangeResponse::default();
    while let Some(piece) = pieces.message().await? {
        let piece = piece.range_response.unwrap_or_default();
        whole.kvs.extend(piece.kvs);
        whole.header = piece.header.or(whole.header);
        whole.more |= piece.more;
        whole.count = whole.count.max(piece.count);
    }
    Ok(whole)
}

/// Sends a request to both stores as JSON. Returns whether it succeeded.
async fn by_json(pair: &mut Pair, request: &Request) -> Result<bool, Failed> {
    let [etcd, ours] = pair.nodes().await?;
    let (path, body) = encoded(request);
    let expected = post(&etcd.address, path, &body).await?;
    let answer = post(&ours.address, path, &body).await?;
    if expected != answer {
        return Err(pair.differs(&(path, &body), &expected, &answer));
    }
    let (status, value) = answer;
    let revision = value["header"]["revision"].as_str();
    let revision = revision.and_then(|revision| revision.parse().ok());
    pair.present = pair.present.max(revision.unwrap_or(0));
    Ok(status == 200)
}

/// The status and the JSON of the answer to a POST, without what is not compared.
async fn post(address: &str, path: &str, body: &Value) -> io::Result<(u16, Value)> {
    let body = body.to_string();
    let length = body.len();
    // A server does not split its answer into chunks for this version.
    let request = format!("POST {path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let parts = answer.split_once("\r\n\r\n");
    let status = answer
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    let ((_, text), status) = parts
        .zip(status)
        .ok_or_else(|| io::Error::other(format!("no answer: {answer:?}")))?;
    let mut value: Value = serde_json::from_str(text)?;
    if let Some(fields) = value.as_object_mut() {
        fields.remove("error");
    }
    if let Some(header) = value.get_mut("header").and_then(Value::as_object_mut) {
        for name in ["cluster_id", "member_id", "raft_term"] {
            header.remove(name);
        }
    }
    Ok((status, value))
}

/// The path and the body of a request.
fn encoded(request: &Request) -> (&'static str, Value) {
    match request {
        Request::Range(range) => ("/v3/kv/range", range_as_json(range)),
        Request::Put(put) => ("/v3/kv/put", put_as_json(put)),
        Request::Delete(delete) => ("/v3/kv/deleterange", delete_as_json(delete)),
        Request::Txn(txn) => ("/v3/kv/txn", txn_as_json(txn)),
        Request::Compact(compact) => {
            let body = json!({
                "revision": compact.revision.to_string(),
                "physical": compact.physical,
            });
            ("/v3/kv/compaction", body)
        }
    }
}

fn base64(bytes: &Bytes) -> Value {
    STANDARD.encode(bytes).into()
}

fn range_as_json(range: &RangeRequest) -> Value {
    let orders = ["NONE", "ASCEND", "DESCEND"];
    let order = orders[usize::try_from(range.sort_order).unwrap()];
    let mut fields = json!({
        "key": base64(&range.key),
        "range_end": base64(&range.range_end),
        // Numbers may be strings or not.
        "limit": range.limit,
        "sort_order": order,
        "serializable": range.serializable,
        "count_only": range.count_only,
    });
    for (name, revision) in [
        ("revision", range.revision),
        ("min_mod_revision", range.min_mod_revision),
        ("max_mod_revision", range.max_mod_revision),
        ("min_create_revision", range.min_create_revision),
        ("max_create_revision", range.max_create_revision),
    ] {
        if revision != 0 {
            fields[name] = revision.to_string().into();
        }
    }
    fields
}

fn put_as_json(put: &PutRequest) -> Value {
    json!({
        "key": base64(&put.key),
        "value": base64(&put.value),
        "lease": put.lease.to_string(),
        "prev_kv": put.prev_kv,
        "ignore_value": put.ignore_value,
        "ignore_lease": put.ignore_lease,
    })
}

fn delete_as_json(delete: &DeleteRangeRequest) -> Value {
    json!({
        "key": base64(&delete.key),
        "range_end": base64(&delete.range_end),
        "prev_kv": delete.prev_kv,
    })
}

fn txn_as_json(txn: &TxnRequest) -> Value {
    let operations = |branch: &[RequestOp]| -> Value {
        let operation = |operation: &RequestOp| match &operation.request {
            Some(request_op::Request::RequestRange(range)) => {
                json!({ "request_range": range_as_json(range) })
            }
            Some(request_op::Request::RequestPut(put)) => json!({ "requestPut": put_as_json(put) }),
            Some(request_op::Request::RequestDeleteRange(delete)) => {
                json!({ "request_delete_range": delete_as_json(delete) })
            }
            Some(request_op::Request::RequestTxn(txn)) => {
                json!({ "request_txn": txn_as_json(txn) })
            }
            None => json!({}),
        };
        branch.iter().map(operation).collect()
    };
    json!({
        "compare": txn.compare.iter().map(compare_as_json).collect::<Value>(),
        "success": operations(&txn.success),
        "failure": operations(&txn.failure),
    })
}

fn compare_as_json(compare: &Compare) -> Value {
    let mut fields = Map::new();
    let results = ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
    let result = results[usize::try_from(compare.result).unwrap()];
    fields.insert("result".to_owned(), result.into());
    fields.insert("key".to_owned(), base64(&compare.key));
    fields.insert("range_end".to_owned(), base64(&compare.range_end));
    let number = |number: &i64| Value::from(number.to_string());
    let operand = compare.target_union.as_ref().map(|operand| match operand {
        TargetUnion::Version(version) => ("VERSION", "version", number(version)),
        TargetUnion::CreateRevision(revision) => ("CREATE", "create_revision", number(revision)),
        TargetUnion::ModRevision(revision) => ("MOD", "mod_revision", number(revision)),
        TargetUnion::Value(value) => ("VALUE", "value", base64(value)),
        TargetUnion::Lease(lease) => ("LEASE", "lease", number(lease)),
    });
    if let Some((target, name, operand)) = operand {
        fields.insert("target".to_owned(), target.into());
        fields.insert(name.to_owned(), operand);
    }
    fields.into()
}
