//! Conversion between the judge's types and etcd's messages about keys and watchers.

use bytes::Bytes;
use quorate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate::proto::etcdserverpb::watch_create_request::FilterType;
use quorate::proto::etcdserverpb::{self as pb, request_op, response_op};
use quorate::proto::mvccpb;
use quorate::transport::was_not_sent;
use quorate_jepsen_style::check::etcd::{
    Compare, Delete, Error, Event, Field, Found, Header, KeyValue, Notice, Op, Put, Range,
    Relation, Response, Target, Txn, Watcher,
};
use tonic::Status;

/// The byte that fills a long value. A recording has `name+length` for such a value.
const FILLER: char = '.';

pub(super) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn filled(value: &str) -> Bytes {
    match value
        .split_once('+')
        .and_then(|(name, length)| Some((name, length.parse().ok()?)))
    {
        Some((name, length)) => {
            let mut value = name.as_bytes().to_vec();
            value.resize(length, FILLER as u8);
            value.into()
        }
        None => bytes(value),
    }
}

fn shortened(value: &[u8]) -> String {
    let whole = text(value);
    match whole.trim_end_matches(FILLER) {
        name if name.len() < whole.len() => format!("{name}+{}", whole.len()),
        _ => whole,
    }
}

pub(super) fn range(range: &Range) -> pb::RangeRequest {
    let order = match range.sort {
        None => SortOrder::None,
        Some(_) if range.descending => SortOrder::Descend,
        Some(_) => SortOrder::Ascend,
    };
    let target = match range.sort {
        None | Some(Field::Key) => SortTarget::Key,
        Some(Field::Version) => SortTarget::Version,
        Some(Field::Created) => SortTarget::Create,
        Some(Field::Modified) => SortTarget::Mod,
        Some(Field::Value) => SortTarget::Value,
    };
    pb::RangeRequest {
        key: bytes(&range.keys.key),
        range_end: bytes(&range.keys.end),
        limit: range.limit,
        revision: range.revision,
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_modified,
        max_mod_revision: range.max_modified,
        min_create_revision: range.min_created,
        max_create_revision: range.max_created,
    }
}

pub(super) fn put(put: &Put) -> pb::PutRequest {
    pb::PutRequest {
        key: bytes(&put.key),
        value: filled(&put.value),
        lease: put.lease,
        prev_kv: put.previous,
        ignore_value: put.keep_value,
        ignore_lease: put.keep_lease,
    }
}

pub(super) fn delete(delete: &Delete) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: bytes(&delete.keys.key),
        range_end: bytes(&delete.keys.end),
        prev_kv: delete.previous,
    }
}

pub(super) fn txn(txn: &Txn) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: txn.compares.iter().map(compare).collect(),
        success: txn.then.iter().map(inner).collect(),
        failure: txn.otherwise.iter().map(inner).collect(),
    }
}

fn inner(op: &Op) -> pb::RequestOp {
    let request = match op {
        Op::Get(op) => request_op::Request::RequestRange(range(op)),
        Op::Put(op) => request_op::Request::RequestPut(put(op)),
        Op::Delete(op) => request_op::Request::RequestDeleteRange(delete(op)),
        Op::Txn(op) => request_op::Request::RequestTxn(txn(op)),
    };
    pb::RequestOp {
        request: Some(request),
    }
}

fn compare(Compare(keys, relation, target): &Compare) -> pb::Compare {
    let result = match relation {
        Relation::Equal => CompareResult::Equal,
        Relation::NotEqual => CompareResult::NotEqual,
        Relation::Less => CompareResult::Less,
        Relation::Greater => CompareResult::Greater,
    };
    let (target, operand) = match target {
        Target::Version(number) => (CompareTarget::Version, TargetUnion::Version(*number)),
        Target::Created(number) => (CompareTarget::Create, TargetUnion::CreateRevision(*number)),
        Target::Modified(number) => (CompareTarget::Mod, TargetUnion::ModRevision(*number)),
        Target::Lease(number) => (CompareTarget::Lease, TargetUnion::Lease(*number)),
        Target::Value(value) => (CompareTarget::Value, TargetUnion::Value(filled(value))),
    };
    pb::Compare {
        result: result.into(),
        target: target.into(),
        key: bytes(&keys.key),
        range_end: bytes(&keys.end),
        target_union: Some(operand),
    }
}

pub(super) fn watcher(watcher: &Watcher) -> pb::WatchCreateRequest {
    let filters = [
        (watcher.no_puts, FilterType::Noput),
        (watcher.no_deletes, FilterType::Nodelete),
    ];
    pb::WatchCreateRequest {
        key: bytes(&watcher.keys.key),
        range_end: bytes(&watcher.keys.end),
        start_revision: watcher.start,
        progress_notify: watcher.notify,
        filters: filters
            .into_iter()
            .filter_map(|(is_set, filter)| is_set.then_some(filter.into()))
            .collect(),
        prev_kv: watcher.previous,
        watch_id: watcher.id,
        fragment: watcher.fragments,
    }
}

pub(super) fn header(header: Option<pb::ResponseHeader>) -> Header {
    let header = header.unwrap_or_default();
    Header {
        cluster: header.cluster_id.cast_signed(),
        member: header.member_id.cast_signed(),
        revision: header.revision,
        term: header.raft_term.cast_signed(),
    }
}

pub(super) fn key_value(kv: &mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: text(&kv.key),
        value: shortened(&kv.value),
        created: kv.create_revision,
        modified: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
    }
}

pub(super) fn response(response: &response_op::Response) -> (Header, Response) {
    let found = |kvs: &[mvccpb::KeyValue], count, more| Found {
        kvs: kvs.iter().map(key_value).collect(),
        count,
        more,
    };
    match response {
        response_op::Response::ResponseRange(got) => (
            header(got.header),
            Response::Get(found(&got.kvs, got.count, got.more)),
        ),
        response_op::Response::ResponsePut(got) => (
            header(got.header),
            Response::Put(got.prev_kv.as_ref().map(key_value)),
        ),
        response_op::Response::ResponseDeleteRange(got) => (
            header(got.header),
            Response::Delete(found(&got.prev_kvs, got.deleted, false)),
        ),
        response_op::Response::ResponseTxn(got) => {
            let inner = got.responses.iter().map(|inner| {
                match inner.response.as_ref().map(self::response) {
                    Some((header, response)) => (header.revision, response),
                    None => (0, Response::Done),
                }
            });
            (
                header(got.header),
                Response::Txn(got.succeeded, inner.collect()),
            )
        }
    }
}

pub(super) fn notice(response: pb::WatchResponse) -> Notice {
    let event = |event: &mvccpb::Event| Event {
        deleted: event.r#type() == mvccpb::event::EventType::Delete,
        kv: event.kv.as_ref().map(key_value).unwrap_or_default(),
        previous: event.prev_kv.as_ref().map(key_value),
    };
    Notice {
        header: header(response.header),
        id: response.watch_id,
        created: response.created,
        canceled: response.canceled,
        compacted: response.compact_revision,
        fragment: response.fragment,
        events: response.events.iter().map(event).collect(),
        reason: response.cancel_reason,
    }
}

pub(super) fn error(status: &Status) -> Error {
    Error {
        code: format!("{:?}", status.code()),
        text: status.message().to_owned(),
        not_sent: was_not_sent(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_form_of_a_value_hides_no_difference() {
        let long = filled("v1+9");
        assert_eq!(
            (&long[..], shortened(&long).as_str()),
            (&b"v1......."[..], "v1+9")
        );
        assert_eq!(shortened(&long[..8]), "v1+8");
        assert_eq!(shortened(b"v1..x...."), "v1..x+9");
        assert_eq!(shortened(&filled("v1")), "v1");
    }
}
