//! Range reads: etcd's rules over the tables of the keyspace.
//!
//! A read has two steps. The first finds the versions in the range, without their values. For the
//! current revision they are in `keys`, and for an older one each key is walked back to its version
//! at that time. Filters and sorts need no more than that, except for a sort by value. The second
//! step fetches the values that are returned.
//!
//! A read beside the writer does both steps in slices, each in a read transaction
//! of its own, because the write-ahead log has to keep what a running transaction sees. Versions
//! never change, so later slices find the state of the first one by looking back to its revision,
//! unless compaction has removed it meanwhile.

use bytes::Bytes;
use rusqlite::Connection;

use super::checksum::Label;
use super::counters::Counters;
use super::error::{ReadError, Rejection};
use super::keyspace::KeyVersion;
use super::scan::{Bounds, Extent, FoundVersion, Scanned, Slices, missing, scan, with_values};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use crate::proto::mvccpb::KeyValue;

/// The revisions that a read may see.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    /// The current revision, including the changes of a running transaction.
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// The revisions that positions leave out.
    pub(super) shift: i64,
}

impl View {
    /// For a read of committed data.
    pub(super) fn of(counters: &Counters) -> Self {
        Self {
            revision: counters.revision,
            compacted: counters.compacted,
            shift: counters.shift,
        }
    }
}

/// Whether a response says how many keys the range has in all, beyond the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Total {
    /// The response has the total, as in etcd. Counting visits each key of the range.
    Counted,
    /// The response says 0.
    Unknown,
}

/// Serves a range request. The connection must be in a transaction.
pub(super) fn range(
    connection: &Connection,
    view: View,
    request: &RangeRequest,
    total: Total,
    slices: &mut Slices<'_>,
) -> Result<RangeResponse, ReadError> {
    check_revision(view, request.revision)?;
    let bounds = Bounds::new(&request.key, &request.range_end);
    let is_past = request.revision > 0 && request.revision < view.revision;
    let revision = if is_past {
        request.revision
    } else {
        view.revision
    };
    let header = Some(ResponseHeader {
        revision: view.revision,
        ..ResponseHeader::default()
    });
    let keep = match request.limit {
        _ if request.count_only => 0,
        limit if limit > 0 && !needs_all(request) => rows_for_limit(limit),
        _ => usize::MAX,
    };
    // Count the whole range in the first slice, before later writes can change it. A read of a past
    // revision has to count the versions one by one.
    let counted = match total {
        Total::Unknown if !request.count_only => Some(0),
        _ if keep < usize::MAX && !is_past => Some(slices.count(connection, &bounds, revision)?),
        _ => None,
    };
    let extent = Extent {
        keep,
        counts: counted.is_none(),
    };
    let narrow = &|found: &mut _| narrow_versions(request, found);
    let Scanned { found, count } = scan(
        connection, &bounds, revision, view.shift, extent, narrow, slices,
    )?;
    let count = counted.unwrap_or(as_i64(count));
    if request.count_only {
        return Ok(RangeResponse {
            header,
            count,
            ..RangeResponse::default()
        });
    }
    let found = found.finish();
    let mut kvs = if request.keys_only && request.sort_target() != SortTarget::Value {
        found
            .into_iter()
            .map(|found| found.version.key_value(found.key, Bytes::new()))
            .collect()
    } else {
        let narrow = &|kvs: &mut _| narrow_values(request, kvs);
        with_values(connection, found, revision, narrow, slices)?
    };
    let more = request.limit > 0 && as_i64(kvs.len()) > request.limit;
    if more {
        kvs.truncate(rows_for_limit(request.limit) - 1);
    }
    if request.keys_only {
        kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    Ok(RangeResponse {
        header,
        kvs,
        more,
        count,
    })
}

/// Applies the filters of a request. Applies its order and limit too, unless they need the values.
fn narrow_versions(request: &RangeRequest, found: &mut Vec<FoundVersion>) {
    found.retain(|found| passes(request, &found.version));
    let order = Order::of(request);
    if order.by != SortTarget::Value {
        order.sort(found, |a, b| order.compare(a, b));
        if request.limit > 0 {
            found.truncate(rows_for_limit(request.limit));
        }
    }
}

/// Applies the order and limit of a request that sorts by value.
fn narrow_values(request: &RangeRequest, kvs: &mut Vec<KeyValue>) {
    let order = Order::of(request);
    if order.by == SortTarget::Value {
        order.sort(kvs, |a, b| a.value.cmp(&b.value));
        if request.limit > 0 {
            kvs.truncate(rows_for_limit(request.limit));
        }
    }
}

const POINT: &str = "SELECT head, created, version, lease, jump, steps, shift,
        (SELECT value FROM history WHERE position = head), (SELECT revision FROM mark)
     FROM keys WHERE key = ?1 AND version > 0";

/// Serves the most common read: one existing key at the current revision. It is a single statement
/// and needs no transaction. Returns `None` for every other read and for a missing key, and
/// [`range`] serves those.
///
/// The statement has no join, because SQLite plans a join by the bound values and prepares the
/// statement again for each execution. That would quadruple the cost of the read.
pub(super) fn point(
    connection: &Connection,
    request: &RangeRequest,
) -> Result<Option<RangeResponse>, ReadError> {
    let whole = !request.count_only && !request.keys_only;
    let is_present = request.range_end.is_empty() && request.revision <= 0;
    if !whole || !is_present || needs_all(request) {
        return Ok(None);
    }
    let mut statement = connection.prepare_cached(POINT)?;
    let mut rows = statement.query([&*request.key])?;
    let Some(row) = rows.next()? else {
        return Ok(None);
    };
    let newest = KeyVersion::from_row(row, 0)?;
    let value = row.get_ref(KeyVersion::COLUMNS)?.as_blob_or_null();
    let value = value.ok().flatten().ok_or_else(|| missing(newest.head))?;
    let value = Label::of(&request.key, &newest).open(value)?;
    let kv = newest.key_value(request.key.clone(), value);
    let header = Some(ResponseHeader {
        revision: row.get(KeyVersion::COLUMNS + 1)?,
        ..ResponseHeader::default()
    });
    Ok(Some(RangeResponse {
        header,
        kvs: vec![kv],
        more: false,
        count: 1,
    }))
}

/// Checks the revision of a read.
pub(super) fn check_revision(view: View, revision: i64) -> Result<(), Rejection> {
    match revision {
        revision if revision > view.revision => Err(Rejection::FutureRevision),
        revision if revision > 0 && revision < view.compacted => Err(Rejection::Compacted),
        _ => Ok(()),
    }
}

/// Whether the limit applies only after all versions are read. That is not the case for a sort
/// target without a sort order: there etcd takes the first keys up to the limit and then sorts
/// these.
fn needs_all(request: &RangeRequest) -> bool {
    let by_key_upwards =
        request.sort_target() == SortTarget::Key && request.sort_order() == SortOrder::Ascend;
    let sorted = request.sort_order() != SortOrder::None && !by_key_upwards;
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    sorted || bounds.iter().any(|&bound| bound != 0)
}

fn passes(request: &RangeRequest, version: &KeyVersion) -> bool {
    let within = |value: i64, low: i64, high: i64| {
        (low == 0 || value >= low) && (high == 0 || value <= high)
    };
    within(
        version.modified(),
        request.min_mod_revision,
        request.max_mod_revision,
    ) && within(
        version.created,
        request.min_create_revision,
        request.max_create_revision,
    )
}

struct Order {
    by: SortTarget,
    descending: bool,
}

impl Order {
    fn of(request: &RangeRequest) -> Self {
        Self {
            by: request.sort_target(),
            descending: request.sort_order() == SortOrder::Descend,
        }
    }

    fn compare(&self, a: &FoundVersion, b: &FoundVersion) -> std::cmp::Ordering {
        match self.by {
            SortTarget::Key | SortTarget::Value => a.key.cmp(&b.key),
            SortTarget::Version => a.version.version.cmp(&b.version.version),
            SortTarget::Create => a.version.created.cmp(&b.version.created),
            SortTarget::Mod => a.version.modified().cmp(&b.version.modified()),
        }
    }

    /// Sorts stably, so that equal items stay in the order of their keys in both directions.
    fn sort<T>(&self, items: &mut [T], compare: impl Fn(&T, &T) -> std::cmp::Ordering) {
        if self.descending {
            items.sort_by(|a, b| compare(b, a));
        } else if self.by != SortTarget::Key {
            items.sort_by(compare);
        }
    }
}

/// Number of versions to fetch for a limit. It is one more than the limit, to see whether there are
/// more.
fn rows_for_limit(limit: i64) -> usize {
    usize::try_from(limit)
        .unwrap_or(usize::MAX)
        .saturating_add(1)
}

fn as_i64(number: usize) -> i64 {
    i64::try_from(number).expect("a number of keys fits")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::scan::scan_sql;
    use super::*;
    use crate::proto::etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op,
    };
    use crate::proto::store::{LogId, command::Body};
    use crate::state::LAYOUT;
    use crate::state::{Durability, Reader, Response, State, command};
    use crate::storage::sqlite::{Databases, OpenMode, Synchronous};

    /// A state and its writer.
    struct Written {
        dir: tempfile::TempDir,
        state: State,
        index: u64,
    }

    impl Written {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let state =
                State::open(&Databases::new(dir.path(), None), OpenMode::CreateIfMissing).unwrap();
            let index = 0;
            Self { dir, state, index }
        }

        fn reader(&self) -> Reader {
            Reader::open(&Databases::new(self.dir.path(), None)).unwrap()
        }

        fn apply(&mut self, body: Body) {
            self.respond(body);
        }

        fn respond(&mut self, body: Body) -> Response {
            self.index += 1;
            let log_id = LogId {
                term: 1,
                index: self.index,
            };
            let mut batch = self.state.begin().unwrap();
            let response = batch.apply(log_id, Some(&command(body)), None).unwrap();
            batch.commit(Durability::Lazy).unwrap();
            response
        }
    }

    fn key(number: u8) -> Bytes {
        Bytes::from(vec![b'a' + number])
    }

    fn put(number: u8, value: u8) -> Body {
        Body::Put(PutRequest {
            key: key(number),
            value: vec![value].into(),
            ..PutRequest::default()
        })
    }

    /// Puts and deletes of eight keys.
    fn changes(times: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Body>> {
        let change = (0..8_u8, any::<u8>()).prop_map(|(number, value)| match value {
            0..80 => Body::DeleteRange(DeleteRangeRequest {
                key: key(number),
                ..DeleteRangeRequest::default()
            }),
            value => put(number, value),
        });
        prop::collection::vec(change, times)
    }

    prop_compose! {
        /// Ranges of at least two keys. `ago` says how many revisions back the read looks.
        fn requests()(
            first in 0..6_u8,
            keys in 2..9_u8,
            limit in prop::sample::select(vec![0, 1, 3, 3, 6]),
            [keys_only, descending] in any::<[bool; 2]>(),
            count_only in prop::bool::weighted(0.1),
            sort_target in 0..5_i32,
            sorted in prop::bool::weighted(0.3),
            ago in prop::option::weighted(0.3, 0..12_i64),
        ) -> (RangeRequest, Option<i64>) {
            let request = RangeRequest {
                key: key(first),
                range_end: key(first + keys),
                limit,
                keys_only,
                count_only,
                sort_target,
                sort_order: if sorted { 1 + i32::from(descending) } else { 0 },
                ..RangeRequest::default()
            };
            (request, ago)
        }
    }

    proptest! {
        /// A read in slices returns one revision, whatever is written in between.
        #[test]
        fn slices_of_a_read_are_of_one_revision(
            before in changes(0..40),
            (mut request, ago) in requests(),
            slice in 1..5_usize,
            mut meanwhile in changes(0..60),
        ) {
            let mut written = Written::new();
            before.into_iter().for_each(|change| written.apply(change));
            let reader = written.reader();
            let is_present = reader.revisions().unwrap().current.0;
            request.revision = ago.map_or(0, |ago| (is_present - ago).max(1));
            let whole = reader.range(&request).unwrap();
            let sliced = reader.in_slices_of(slice).range_while(&request, Total::Counted, &mut || {
                for change in meanwhile.split_off(meanwhile.len().saturating_sub(3)) {
                    written.apply(change);
                }
            });
            prop_assert_eq!(sliced.unwrap(), whole);
        }

        /// A read without the total returns the same keys.
        #[test]
        fn an_uncounted_read_returns_the_same_keys(
            before in changes(0..40),
            (mut request, ago) in requests(),
        ) {
            let mut written = Written::new();
            before.into_iter().for_each(|change| written.apply(change));
            let reader = written.reader();
            let is_present = reader.revisions().unwrap().current.0;
            request.revision = ago.map_or(0, |ago| (is_present - ago).max(1));
            let counted = reader.range(&request).unwrap();
            let uncounted = reader.range_with(&request, Total::Unknown).unwrap();
            let count = if request.count_only { counted.count } else { 0 };
            prop_assert_eq!(uncounted, RangeResponse { count, ..counted });
        }
    }

    /// A slice ends after a number of keys, or after a number of bytes.
    #[test]
    fn read_that_compaction_overtakes_is_made_anew_in_one() {
        for (bytes, keys) in [(1, 3), (3 << 20, 1000)] {
            compaction_overtakes_a_read(bytes, keys);
        }
    }

    fn compaction_overtakes_a_read(bytes: usize, keys: usize) {
        let mut written = Written::new();
        let put = |number, value: u8| {
            Body::Put(PutRequest {
                key: key(number),
                value: vec![value; bytes].into(),
                ..PutRequest::default()
            })
        };
        (0..8).for_each(|number| written.apply(put(number, 1)));
        let reader = written.reader().in_slices_of(keys);
        let request = RangeRequest {
            key: key(0),
            range_end: key(20),
            ..RangeRequest::default()
        };
        let mut pauses = 0;
        let response = reader.range_while(&request, Total::Counted, &mut || {
            pauses += 1;
            written.apply(put(7, 2));
            let revision = written.reader().revisions().unwrap().current.0;
            let physical = true;
            written.apply(Body::Compact(CompactionRequest { revision, physical }));
        });
        let response = response.unwrap();
        assert_eq!(pauses, 1, "the second time it is not let go of");
        assert_eq!((response.count, &response.kvs[7].value[..1]), (8, &[2][..]));
        assert_eq!(response.header.unwrap().revision, 10);
        let gone = RangeRequest {
            revision: 5,
            ..request
        };
        let refused = reader.range(&gone).unwrap_err();
        assert!(matches!(refused, ReadError::Rejected(Rejection::Compacted)));
    }

    #[test]
    fn a_missing_version_is_damage() {
        for gone in 0..2 {
            let mut written = Written::new();
            (0..2).for_each(|number| written.apply(put(number, 1)));
            let databases = Databases::new(written.dir.path(), None);
            let other = databases.writer(&LAYOUT, Synchronous::Normal, OpenMode::MustExist);
            let other = other.unwrap();
            let deleted = other.execute("DELETE FROM history WHERE key = ?1", [&*key(gone)]);
            assert_eq!(deleted, Ok(1));
            let read = written.reader().range(&RangeRequest {
                key: key(0),
                range_end: key(2),
                ..RangeRequest::default()
            });
            assert!(matches!(read, Err(ReadError::State(error)) if error.is_damage()));
        }
    }

    #[test]
    fn a_write_takes_effect_though_its_response_is_too_large() {
        let mut written = Written::new();
        for number in 0..70 {
            written.apply(Body::Put(PutRequest {
                key: key(number),
                value: vec![0; 1 << 20].into(),
                ..PutRequest::default()
            }));
        }
        let all = RangeRequest {
            key: key(0),
            range_end: key(70),
            ..RangeRequest::default()
        };
        let request = Some(request_op::Request::RequestRange(all.clone()));
        let read = Body::Txn(TxnRequest {
            success: vec![RequestOp { request }],
            ..TxnRequest::default()
        });
        let delete = Body::DeleteRange(DeleteRangeRequest {
            key: key(0),
            range_end: key(70),
            prev_kv: true,
        });
        assert!(matches!(written.respond(read), Response::ResponseTooLarge));
        assert!(matches!(
            written.respond(delete),
            Response::ResponseTooLarge
        ));
        assert_eq!(written.reader().range(&all).unwrap().count, 0);
    }

    /// With a join, or with the limit as a parameter, SQLite would prepare the statement again for
    /// each execution. A profile shows that, and no other test does.
    #[test]
    fn statements_of_reads_stay_prepared() {
        let dir = tempfile::tempdir().unwrap();
        let databases = Databases::new(dir.path(), None);
        let mut state = State::open(&databases, OpenMode::CreateIfMissing).unwrap();
        let mut batch = state.begin().unwrap();
        for index in 1..20 {
            let key = Bytes::from(format!("key {index}"));
            let put = command(Body::Put(PutRequest {
                key,
                ..PutRequest::default()
            }));
            let log_id = LogId { term: 1, index };
            batch.apply(log_id, Some(&put), None).unwrap();
        }
        batch.commit(Durability::Lazy).unwrap();
        let reader = Reader::open(&databases).unwrap();
        for index in 1..20_u8 {
            let key = Bytes::from(format!("key {index}"));
            let one = RangeRequest {
                key: key.clone(),
                ..RangeRequest::default()
            };
            assert_eq!(reader.range(&one).unwrap().kvs.len(), 1);
            let some = RangeRequest {
                range_end: Bytes::from_static(b"z"),
                limit: i64::from(index),
                ..one
            };
            assert!(!reader.range(&some).unwrap().kvs.is_empty());
        }
        let (between, _) = Bounds::Between(b"a", b"b").condition(None);
        for sql in [POINT.to_owned(), scan_sql(between)] {
            let statement = reader.connection().prepare_cached(&sql).unwrap();
            let runs = statement.get_status(rusqlite::StatementStatus::Run);
            let prepared = statement.get_status(rusqlite::StatementStatus::RePrepare);
            assert_eq!((runs, prepared), (19, 0), "{sql}");
        }
    }
}
